//! The time of `plan` and `validate` for large repositories, including the start of the process.
//!
//! In: a number of rounds. Out: rows. Not here: the options (`scale`), the page (`report`).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::process::Command;

use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_lab::repository::{Repository, STATUS};
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::Plan;

use crate::lab::step;
use crate::results::{Book, Row};
use crate::{MANY, add, micros, pool};

/// Nodes of `plan`.
const PLANNED: usize = 100;

/// Clusters of `sites`, each with so many nodes and VIPs.
const SITES: usize = 100;
const NODES_OF_A_SITE: usize = 10;
const VIPS_OF_A_SITE: usize = 100;

const HEAD: &str = "apiVersion: rendezvip/v1\nkind";
const AT: &str = "2026-05-04T12:00:00Z";

type Files = Vec<(String, String)>;

fn push(
    repository: &Repository,
    message: &str,
    files: &[(String, String)],
) -> Result<git2::Oid, LabError> {
    repository
        .push(message, &files.iter().map(|(path, text)| (&**path, &**text)).collect::<Vec<_>>())
}

/// The output of a command that must succeed in the clone.
fn run(repository: &Repository, arguments: &[&str]) -> Result<Vec<u8>, LabError> {
    let output = Command::new(BINARY).args(arguments).arg(repository.clone_dir()).output();
    let succeeded = output.and_then(|output| match output.status.success() {
        true => Ok(output.stdout),
        false => Err(io::Error::other(String::from_utf8_lossy(&output.stderr))),
    });
    step("run `rendezvip`", succeeded)
}

fn time(
    book: &mut Book,
    repository: &Repository,
    case: &str,
    arguments: &[&str],
    rounds: usize,
) -> Result<(), LabError> {
    (1..=rounds).try_for_each(|round| {
        let start = now();
        run(repository, arguments)?;
        add(
            book,
            Row::new("rendezvip", case, MANY, "IPv4", round)
                .with("took_us", micros(now().since(start))),
        )
    })
}

fn node(number: usize, more: &str) -> (String, String) {
    let spec = format!("spec: {{address: 10.99.0.{}{more}}}", number + 1);
    (
        format!("nodes/{number}.yaml"),
        format!("{HEAD}: Node\nmetadata: {{name: node-{number:03}}}\n{spec}\n"),
    )
}

/// The status files of a cluster that runs this plan.
fn status(plan: &Plan) -> Files {
    let file = |kind: &str, folder: &str, name: &str, facts: &str| {
        let ready = format!(
            "{{type: Ready, status: 'True', reason: Running, message: '', lastTransitionTime: {AT}}}"
        );
        let text = format!(
            "{HEAD}: {kind}\nmetadata:\n  name: {name}\nstatus:\n  conditions:\n  - {ready}\n{facts}"
        );
        (format!("status/{folder}/{name}.yaml"), text)
    };
    let mut pools: BTreeMap<&str, String> = BTreeMap::new();
    for row in &plan.vips {
        let owner = row.owner.as_deref().unwrap_or_default();
        let lines = format!(
            "  - vip: {}\n    desired: {owner}\n    actual: {owner}\n    since: {AT}\n",
            row.vip
        );
        pools.entry(&row.pool).or_insert_with(|| "  vips:\n".to_owned()).push_str(&lines);
    }
    let host = "  state: alive\n  subnets:\n    eth0:\n    - 10.99.0.0/16\n";
    let nodes =
        (0..PLANNED).map(|number| file("NodeStatus", "nodes", &format!("node-{number:03}"), host));
    nodes.chain(pools.iter().map(|(name, vips)| file("PoolStatus", "pools", name, vips))).collect()
}

/// Starts the status branch with the files of a commit, as a node would.
fn publish(repository: &Repository, commit: git2::Oid) -> Result<git2::Oid, git2::Error> {
    let (git, node) = (
        git2::Repository::open(repository.clone_dir())?,
        git2::Signature::now("node-000", "node@lab.example")?,
    );
    let commit = git.find_commit(commit)?;
    git.commit(
        Some(&format!("refs/heads/{STATUS}")),
        &node,
        &node,
        "Status",
        &commit.tree()?,
        &[&commit],
    )
}

/// Ten thousand VIPs on a hundred nodes: the plan of the files, and that of a cordon against the
/// status.
pub(crate) fn large(book: &mut Book, rounds: usize) -> Result<(), LabError> {
    for pools in [100, 1_000] {
        let repository = Repository::new(&Path::new(ROOT).join(format!("plan-{pools}")))?;
        let each = MANY / pools;
        let mut files = vec![(
            "cluster.yaml".to_owned(),
            format!("{HEAD}: Cluster\nmetadata: {{name: lab}}\n"),
        )];
        files.extend((0..PLANNED).map(|number| node(number, "")));
        files.extend(
            (0..pools).map(|at| {
                (format!("pools/{at}.yaml"), pool(&format!("pool-{at}"), at * each, each))
            }),
        );
        push(&repository, "Many VIPs", &files)?;
        if pools == 100 {
            time(book, &repository, "plan", &["plan", "--format", "json"], rounds)?;
        }
        let plan = serde_json::from_slice(&run(&repository, &["plan", "--format", "json"])?);
        let mut files = status(&step("read the plan", plan.map_err(io::Error::other))?);
        let commit = push(&repository, "Status", &files)?;
        step("create the status branch", publish(&repository, commit).map_err(io::Error::other))?;
        files.iter_mut().for_each(|(_, text)| text.clear());
        files.push(node(7, ", cordon: true"));
        push(&repository, "Cordon a node", &files)?;
        time(
            book,
            &repository,
            &format!("plan, {pools} pools"),
            &["plan", "--running", "--format", "markdown"],
            rounds,
        )?;
    }
    Ok(())
}

/// Many clusters in one repository: checks of all, and the plan of a commit that changes each.
pub(crate) fn sites(book: &mut Book, rounds: usize) -> Result<(), LabError> {
    let repository = Repository::new(&Path::new(ROOT).join("sites"))?;
    let mut files = vec![("common/dns.yaml".to_owned(), pool("dns", VIPS_OF_A_SITE, 1))];
    for site in 0..SITES {
        let name = format!("site-{site:03}");
        let include = "spec: {include: [../common]}";
        files.push((
            format!("{name}/cluster.yaml"),
            format!("{HEAD}: Cluster\nmetadata: {{name: {name}}}\n{include}\n"),
        ));
        for node in 0..NODES_OF_A_SITE {
            let spec = format!(
                "metadata: {{name: {name}-{node}}}\nspec: {{address: 10.98.0.{}}}\n",
                node + 1
            );
            files.push((format!("{name}/nodes/{node}.yaml"), format!("{HEAD}: Node\n{spec}")));
        }
        files.push((format!("{name}/web.yaml"), pool("web", 0, VIPS_OF_A_SITE)));
    }
    push(&repository, "Many sites", &files)?;
    push(
        &repository,
        "Another resolver",
        &[("common/dns.yaml".to_owned(), pool("dns", VIPS_OF_A_SITE, 2))],
    )?;
    time(book, &repository, "sites, validate", &["validate"], rounds)?;
    time(book, &repository, "sites, plan", &["plan", "--base", "HEAD~1"], rounds)
}
