//! `rendezvip plan`: the owners of all VIPs, and the moves against a base.
//!
//! In: a directory, a base. Out: a report on stdout. Not here: choosing owners (`placement`),
//! reading files (`revision`).

mod acceptance;
mod bases;
mod checks;
mod claims;
mod doubts;
mod forecast;
mod forwarding;
mod github;
mod hazards;
mod human;
mod json;
mod kinds;
mod lingering;
mod lock;
mod markdown;
mod own_node;
mod playbook;
mod pools;
mod protection;
mod pull_request;
mod renames;
mod risks;
mod roster;
mod services;
mod settings;
mod several;
mod standbys;
mod status_merge;
mod undo;
mod waits;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::{ArgGroup, Args};

pub(crate) use acceptance::{TRAILER, trailer_for};
use bases::Bases;
pub(crate) use checks::Results;
pub(crate) use forecast::{Forecast, Plan};
pub(crate) use github::github;
pub(crate) use hazards::add_untried;
pub(crate) use human::human;
pub(crate) use json::json;
pub(crate) use lock::{Difference, differences, lock};
pub(crate) use markdown::{markdown, named, settings as settings_table};
use pull_request::PullRequest;
use risks::{FailOn, Risk};

use crate::shared::args::ManifestDir;
use crate::shared::clusters::{self, Clusters};
use crate::shared::exit::Exit;
use crate::shared::host_git::FETCH_LIMIT;
use crate::shared::revision;
use crate::shared::status_branch::{self, StatusBranch};
use crate::shared::status_lag::Lag;
use crate::terminal;
use crate::workstation::findings::{self, Report};
use crate::workstation::seats;
use rendezvip_agent::source::directory::Listing;
use rendezvip_agent::system::clock;
use rendezvip_manifest::Loaded;
use rendezvip_manifest::agent_file::STATUS_BRANCH;
use rendezvip_manifest::change;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::{Code, Diagnostic, in_order};
use rendezvip_status::lone;
use rendezvip_status::markdown::Markdown;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::Revision;

/// The time between two fetches while a plan waits for a report.
const REPORT_POLL: Duration = Duration::from_secs(3);

/// Show the owner of each VIP, and the moves that a change causes
///
/// The plan assumes that every declared node is alive and can serve all VIPs. With --live it
/// assumes that only the named nodes are alive; without a base to compare with, it then shows the
/// moves that the death of the others causes.
#[derive(Debug, Default, Args)]
#[command(group(ArgGroup::new("status").args(["running", "merge_into"]).conflicts_with("base")))]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    dir: ManifestDir,
    /// Compare with another directory, or with a revision such as origin/main. A range (A..B or
    /// A...B, as in git) compares two revisions instead of the files on disk
    #[arg(long, value_name = "DIR|REV|RANGE")]
    base: Option<String>,
    /// Compare with the running cluster: the live nodes and the current owners, from the status
    /// branch in the repository of DIR. A node that follows no repository asks its daemon
    #[arg(long)]
    running: bool,
    /// Plan a pull request: the merge of HEAD into this branch, against the running cluster. If the
    /// status branch cannot be read, compare with this branch and say so
    #[arg(long, value_name = "BRANCH")]
    merge_into: Option<String>,
    /// The name of the status branch. The branch of origin has priority over a local one
    #[arg(long, value_name = "BRANCH", default_value = STATUS_BRANCH, requires = "status")]
    status_branch: String,
    /// Read DIR from this revision instead of the disk
    #[arg(long, value_name = "REV")]
    revision: Option<String>,
    /// Put this path in front of the paths in findings, for annotations in a forge: usually the
    /// path of DIR in the repository
    #[arg(long, value_name = "PATH")]
    prefix: Option<String>,
    /// Assume that only these nodes are alive, before and after the change
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    live: Option<Vec<NodeName>>,
    /// Fetch the status branch first: from the remote `rendezvip-status` if the clone has one, or
    /// else from origin
    #[arg(long, requires = "status")]
    fetch: bool,
    /// Try the checks that no node runs yet, by connecting to the nodes from here. On a node, this
    /// includes checks of localhost. Not for changes by strangers, who choose the addresses
    #[arg(long, requires = "status")]
    try_checks: bool,
    /// Show only the moves and the number of VIPs per node, not the owner of every VIP (human,
    /// markdown)
    #[arg(long)]
    moves_only: bool,
    /// Plan only the cluster with this name, if DIR has several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: findings::Format,
    /// Exit with 1 if the plan has a risk of one of these kinds. For `risk`, a commit of the change
    /// can accept one with the trailer `Accept-Risk: KIND [POOL|VIP]...`
    #[arg(long, value_name = "KIND,…", value_parser = FailOn::parser(), value_delimiter = ',')]
    fail_on: Vec<FailOn>,
    /// Exit with 2 if something changed, even if no VIP moves; 0 without a change, 1 on an error
    #[arg(long)]
    detailed_exitcode: bool,
}

/// The two sides of a plan, where they are not the files on disk and the running cluster.
struct Sides {
    /// The revision or directory to compare with, and the user's name for it.
    base: Option<(String, String)>,
    /// The revision with the change.
    revision: Option<String>,
}

/// Runs the command.
pub(crate) fn run(mut args: PlanArgs) -> Exit {
    args.dir.include_cluster();
    let args = &args;
    let head = args.revision.as_deref().unwrap_or("HEAD");
    let merged = args
        .merge_into
        .as_deref()
        .map(|target| PullRequest::merge(&args.dir, head, target))
        .transpose();
    let planned = merged.clone().and_then(|merged| plan_all(args, &sides(args, merged.as_ref())?));
    // A pipeline posts the output, and without any an outdated comment would stay.
    if let (Err(failure), findings::Format::Markdown) = (&planned, args.format) {
        let [message, help] =
            [&failure.message, &failure.help].map(|text| Markdown::sentence(text));
        let page = Markdown::new(
            "### rendezvip plan failed\n\n**{}**: {}; {}\n",
            &[&failure.code, &message, &help],
        );
        terminal::print(&page.into_string());
    }
    if let (Ok(Some(merged)), Some(target), findings::Format::Markdown) =
        (&merged, &args.merge_into, args.format)
    {
        terminal::print(&merged.footer(target).into_string());
        if let Ok(branch) = StatusBranch::open(&args.dir, &args.status_branch, None) {
            terminal::print(&branch.link().into_string());
        }
    }
    planned.unwrap_or_else(|failure| terminal::fail(&failure))
}

fn sides(args: &PlanArgs, merged: Option<&PullRequest>) -> Result<Sides, Failure> {
    if let Some((merged, target)) = merged.zip(args.merge_into.clone()) {
        return Ok(Sides {
            base: Some((merged.base.clone(), target)),
            revision: Some(merged.merged.clone()),
        });
    }
    let range = match &args.base {
        Some(base) if !Path::new(base).is_dir() => revision::range(&args.dir, base)?,
        _ => None,
    };
    let (from, to) = range.unzip();
    let base = args.base.clone().map(|name| (from.unwrap_or_else(|| name.clone()), name));
    Ok(Sides { base, revision: args.revision.clone().or(to) })
}

fn plan_all(args: &PlanArgs, sides: &Sides) -> Result<Exit, Failure> {
    let base = sides.base.as_ref().map(|(base, _)| base.as_str());
    let listing = revision::listing_after(
        base,
        &args.dir,
        sides.revision.as_deref(),
        args.prefix.as_deref(),
    )?;
    let Clusters { each, findings: mut diagnostics } =
        clusters::divide(&listing, args.cluster.as_deref())?;
    let all =
        if args.cluster.is_some() { clusters::divide(&listing, None)?.each } else { each.clone() };
    let mut declared = Vec::new();
    let mut shared = BTreeSet::new();
    // Each warning appears once, at the first cluster that has it.
    let count = each.len();
    let mut warned = BTreeSet::new();
    for cluster in each {
        let mut loaded = cluster.listing.load();
        revision::check_loss(&mut loaded, &args.dir, sides.revision.as_deref());
        diagnostics.extend(loaded.diagnostics);
        let warnings = diagnostics
            .iter()
            .map(|it| format!("`{}`: {} ({})", it.place, it.full_message(), it.code));
        let warnings: Vec<String> =
            warnings.filter(|warning| warned.insert(warning.clone())).collect();
        let pools = loaded.desired.iter().flat_map(|desired| &desired.pools);
        shared.extend(
            pools
                .filter(|(name, _)| loaded.shared.contains(*name))
                .flat_map(|(_, pool)| pool.addresses.clone()),
        );
        declared.extend(loaded.desired.map(|desired| (cluster.name, desired, warnings)));
    }
    // A pool that seems to end may only have another name now.
    for warning in diagnostics.iter().filter(|it| it.code == Code::PassedOver) {
        eprintln!("{warning}");
    }
    let loaded = Loaded { diagnostics: in_order(diagnostics), ..Loaded::default() };
    if declared.len() < count {
        if matches!(args.format, findings::Format::Markdown) {
            terminal::print("### rendezvip plan: the nodes would refuse this commit\n\n");
        }
        print_findings(&listing, &loaded, args.format, "");
        return Ok(Exit::Bad);
    }
    let is_one_of_several = all.len() > 1;
    let mut plans = Vec::new();
    let mut bases = Bases::new(&args.dir, all);
    let fetch = || StatusBranch::open(&args.dir, &args.status_branch, None)?.fetch(FETCH_LIMIT);
    // One fetch serves all clusters.
    let fetched = args.fetch.then(fetch);
    let began = clock::wall();
    for (name, desired, warnings) in declared {
        let mut plan = loop {
            let running = (args.running || args.merge_into.is_some()).then(|| {
                fetched.clone().transpose()?;
                running(args, &desired, is_one_of_several.then_some(name.as_str()))
            });
            let plan = plan(args, sides, &mut bases, desired.clone(), running)?;
            if !awaits_report(args, &plan, began) {
                break plan;
            }
            std::thread::sleep(REPORT_POLL);
            if fetch().is_err() {
                break plan;
            }
        };
        plan.risks
            .extend(warnings.into_iter().map(|message| Risk::new(risks::Kind::Warnings, message)));
        plans.push((name, plan));
    }
    match args.format {
        // The GitLab and SARIF formats are for findings in files, and a move is none.
        format @ (findings::Format::Gitlab | findings::Format::Sarif) => {
            print_findings(&listing, &loaded, format, &several::headline(&plans));
        }
        format => terminal::print(&several::report(&plans, &shared, format, !args.moves_only)),
    }
    let risks = plans.iter().flat_map(|(_, plan)| &plan.risks);
    let refused: Vec<&Risk> =
        risks.filter(|risk| args.fail_on.iter().any(|it| it.applies_to(risk))).collect();
    print_refusals(args, &refused);
    let has_changes = plans.iter().any(|(_, plan)| plan.has_changes());
    Ok(match refused[..] {
        [] if args.detailed_exitcode && has_changes => Exit::Changes,
        [] => Exit::Fine,
        _ => Exit::Bad,
    })
}

/// The state of the running cluster. `cluster` chooses one of several on the status branch.
fn running(args: &PlanArgs, desired: &Desired, cluster: Option<&str>) -> Result<Running, Failure> {
    if args.running
        && let Some(node) = own_node::find(desired)
    {
        return own_node::running(&node);
    }
    let branch = StatusBranch::open(&args.dir, &args.status_branch, cluster)?;
    let (runs, snapshot) = branch.running()?;
    Ok(Running { is_held: branch.is_held()?, lag: branch.lag(&snapshot), runs, snapshot })
}

/// Whether a plan that fails for lack of a current status should wait for it. A merge queue starts
/// the next plan right after a merge, before the nodes have reported that merge.
fn awaits_report(args: &PlanArgs, plan: &Plan, began: WallTime) -> bool {
    let mut doubts = plan.risks.iter().filter(|risk| risk.kind == risks::Kind::Untried);
    args.fetch
        && plan.lag.as_ref().is_some_and(|lag| lag.is_report_imminent(began, clock::wall()))
        && doubts.any(|risk| args.fail_on.iter().any(|it| it.applies_to(risk)))
}

/// Prints the risks that make the command fail, and how to accept them.
fn print_refusals(args: &PlanArgs, refused: &[&Risk]) {
    let has_commits = !refused.is_empty() && revision::repository(&args.dir).is_ok();
    let mut trailers = BTreeSet::new();
    for risk in refused {
        eprintln!("error: --fail-on: {}", risk.message);
        if has_commits && !args.fail_on.contains(&FailOn::Kind(risk.kind)) {
            let trailer = trailer_for(risk);
            eprintln!(
                "  = help: correct the change, or accept the risk with this line in a commit message: {trailer}"
            );
            trailers.insert(trailer);
        }
    }
    if !trailers.is_empty() && matches!(args.format, findings::Format::Markdown) {
        terminal::print(&markdown::next_step(&trailers).into_string());
    }
}

/// Prints the findings as `validate` does.
pub(crate) fn print_findings(
    listing: &Listing,
    loaded: &Loaded,
    format: findings::Format,
    success: &str,
) {
    let files: Vec<(&str, &[u8])> =
        listing.files.iter().map(|file| (file.path.as_str(), &file.text[..])).collect();
    let report = Report { diagnostics: &loaded.diagnostics, files: &files, success };
    terminal::print(&report.render(format, terminal::colour()));
}

/// The running cluster.
struct Running {
    /// The declared state that runs.
    runs: Desired,
    snapshot: Snapshot,
    /// Whether an operator holds new commits.
    is_held: bool,
    lag: Option<Lag>,
}

/// `running` is the state of the running cluster, if the plan is to compare with it.
fn plan(
    args: &PlanArgs,
    sides: &Sides,
    bases: &mut Bases<'_>,
    desired: Desired,
    running: Option<Result<Running, Failure>>,
) -> Result<Plan, Failure> {
    let (mut plan, base) = match running {
        Some(Ok(Running { runs, snapshot, is_held, lag })) => {
            let commit = snapshot.revision.as_ref().map(Revision::hex);
            let plan = Plan { is_held, lag, ..against_running(args, desired, runs, &snapshot)? };
            (undo::add(plan, bases, &snapshot), commit)
        }
        Some(Err(failure)) if args.running => return Err(failure),
        unread => {
            let mut plan = against_files(args, sides, bases, desired)?;
            plan.not_running =
                unread.and_then(Result::err).map(|failure| status_branch::why_unread(&failure));
            (plan, sides.base.as_ref().map(|(base, _)| base.clone()))
        }
    };
    plan.awaited
        .retain(|cluster| base.as_ref().is_none_or(|base| !bases.is_unchanged(base, cluster)));
    add_untried(&mut plan);
    // A pull request begins at its target branch, even if the cluster still runs an earlier commit.
    if let Some(start) = sides.base.as_ref().map(|(start, _)| start).or(base.as_ref())
        && !Path::new(start).is_dir()
    {
        let head = sides.revision.as_deref();
        playbook::add_changes(&mut plan, &args.dir, start, head);
        if args.merge_into.is_some() {
            plan.add_risks(status_merge::risk(&args.dir, start, head.unwrap_or("HEAD")));
        }
        acceptance::apply(&mut plan.risks, &args.dir, start, head.unwrap_or("HEAD"));
    }
    Ok(plan)
}

fn against_files(
    args: &PlanArgs,
    sides: &Sides,
    bases: &mut Bases<'_>,
    desired: Desired,
) -> Result<Plan, Failure> {
    let live = live(args);
    let base = match &sides.base {
        Some((from, name)) => {
            let (declared, found) = bases::base(bases, from, &desired)?;
            check_loss(&declared, &desired)?;
            Some((declared, short(&name.replacen(from, &found, 1))))
        }
        None => None,
    };
    let desired = match &base {
        Some((base, _)) => seats::after_declared(desired, base),
        None => desired,
    };
    check_live(live.as_ref(), &desired, base.as_ref().map(|(base, _)| base))?;
    let before = match base {
        Some((base, name)) => Some((base, live.clone(), name)),
        None if live.is_some() => Some((desired.clone(), None, "every node alive".to_owned())),
        None => None,
    };
    let (mut after, mut before) = forecasts(desired, live.as_ref(), before);
    if live.is_some() {
        after = after.without_the_others();
        before = before.map(|(before, name)| (before.without_the_others(), name));
    }
    Ok(Plan::new(after, before))
}

/// The moves against the running cluster.
fn against_running(
    args: &PlanArgs,
    desired: Desired,
    runs: Desired,
    snapshot: &Snapshot,
) -> Result<Plan, Failure> {
    check_loss(&runs, &desired)?;
    let defaults = crate::release_0_7::defaults(snapshot, &runs);
    let (desired, runs) = (desired.read_with(defaults), runs.read_with(defaults));
    let desired = seats::of_status(seats::after_declared(desired, &runs), snapshot);
    let runs = seats::of_status(runs, snapshot);
    // For a moment, a node that is no longer declared may still be a member.
    let counts =
        |name: &NodeName| desired.nodes.contains_key(name) || runs.nodes.contains_key(name);
    let alive = snapshot.members.iter().filter(|it| it.takes_vips() && counts(&it.node));
    let alive: BTreeSet<NodeName> = alive.map(|it| it.node.clone()).collect();
    // Newly declared nodes count as alive.
    let new = desired.nodes.keys().filter(|node| !runs.nodes.contains_key(*node));
    let live = live(args).unwrap_or_else(|| alive.iter().chain(new).cloned().collect());
    check_live(Some(&live), &desired, Some(&runs))?;
    let mut revision = snapshot
        .revision
        .as_ref()
        .map_or_else(|| "what runs".to_owned(), |it| format!("{}, which runs", it.short()));
    if let Some(caveat) = lone::caveat(snapshot) {
        revision += &format!(" ({caveat})");
    }
    let mut checks = Results::of_running(&runs, snapshot);
    let before = Forecast::running(runs, &checks, snapshot);
    checks.fail_undefined(&desired);
    if args.try_checks {
        checks.try_new(&desired);
    }
    let mut after = Forecast::with_results(desired, Some(&live), &checks);
    match args.live {
        Some(_) => after = after.without_the_others(),
        None => after.count_as_up(snapshot),
    }
    Ok(Plan::new(after, Some((before, revision))))
}

/// The plan of `--running` without other options, against any status of the cluster.
pub(crate) fn against_status(
    desired: Desired,
    runs: Desired,
    snapshot: &Snapshot,
) -> Result<Plan, Failure> {
    against_running(&PlanArgs::default(), desired, runs, snapshot)
}

/// The name that the user gave a base, with shortened hashes.
fn short(name: &str) -> String {
    name.split("..").map(short_revision).collect::<Vec<_>>().join("..")
}

/// Shortens the hash in `HASH` or `HASH~N`. Other revisions stay as they are.
fn short_revision(word: &str) -> String {
    match word.split_once('~') {
        Some((commit, back)) if is_full_hash(commit) => format!("{}~{back}", &commit[..12]),
        _ if is_full_hash(word) => word[..12].to_owned(),
        _ => word.to_owned(),
    }
}

fn is_full_hash(word: &str) -> bool {
    word.len() == 40 && word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn live(args: &PlanArgs) -> Option<BTreeSet<NodeName>> {
    args.live.as_ref().map(|live| live.iter().cloned().collect())
}

fn check_live(
    live: Option<&BTreeSet<NodeName>>,
    desired: &Desired,
    base: Option<&Desired>,
) -> Result<(), Failure> {
    let declared = |node: &&NodeName| {
        desired.nodes.contains_key(*node) || base.is_some_and(|base| base.nodes.contains_key(*node))
    };
    let Some(stranger) = live.and_then(|live| live.iter().find(|node| !declared(node))) else {
        return Ok(());
    };
    if seats::are_unknown(desired) {
        let message = format!("--live names {stranger}, but the nodes come from Kubernetes");
        return Err(Failure::new("RV0640", message, "add --running, which reads the roster"));
    }
    let known: Vec<&str> = desired.nodes.keys().map(NodeName::as_str).take(20).collect();
    let message = format!("--live names {stranger}, which is no declared node");
    Err(Failure::new("RV0640", message, format!("declared: {}", known.join(", "))))
}

/// The forecasts of both sides, and the name of the base.
fn forecasts(
    desired: Desired,
    live: Option<&BTreeSet<NodeName>>,
    before: Option<(Desired, Option<BTreeSet<NodeName>>, String)>,
) -> (Forecast, Option<(Forecast, String)>) {
    let before = before.map(|(desired, live, name)| (Forecast::new(desired, live.as_ref()), name));
    let after = Forecast::new(desired, live);
    (after, before)
}

/// Nodes that have VIPs refuse a revision that declares none.
fn check_loss(base: &Desired, desired: &Desired) -> Result<(), Failure> {
    match change::refusal(base.vips(), desired) {
        Some(Diagnostic { code, message, help, .. }) => {
            Err(Failure::new(code.as_str(), message, help.unwrap_or_default()))
        }
        None => Ok(()),
    }
}

/// Maximum number of pools that a line names.
const SHOWN_POOLS: usize = 5;

/// The name, or `-` without an owner.
fn name_or_nobody(node: Option<&NodeName>) -> &str {
    node.map_or("-", NodeName::as_str)
}

fn joined<'a>(nodes: impl Iterator<Item = &'a NodeName>) -> String {
    let nodes: Vec<&str> = nodes.map(NodeName::as_str).collect();
    if nodes.is_empty() { "-".to_owned() } else { nodes.join(", ") }
}

/// Node, weight, VIPs before and after; `-` if the node is not declared.
fn spread_rows(plan: &Plan) -> Vec<[String; 4]> {
    if plan.has_unknown_owners() {
        return Vec::new();
    }
    let after = plan.after.spread();
    let before = plan.base.as_ref().map_or_else(BTreeMap::new, |(base, _)| base.spread());
    let nodes: BTreeSet<&NodeName> = before.keys().chain(after.keys()).copied().collect();
    let count = |count: Option<&usize>| count.map_or("-".to_owned(), usize::to_string);
    let mut rows = Vec::new();
    for node in nodes {
        let declared = plan.after.desired.nodes.get(node);
        let weight = match declared {
            Some(declared) if declared.cordon => format!("{}, cordoned", declared.weight),
            Some(declared) => declared.weight.to_string(),
            None => "-".to_owned(),
        };
        rows.push([node.to_string(), weight, count(before.get(node)), count(after.get(node))]);
    }
    rows
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, SocketAddr};

    use socket2::{Domain, Socket, Type};

    use super::*;
    use rendezvip_manifest::{SourceFile, load};
    use rendezvip_status::{WallTime, files};

    /// One node and one pool. The node is on loopback, which no manifest can declare.
    fn desired(pool: &str) -> Desired {
        let head = "---\napiVersion: rendezvip/v1\nmetadata: {name: a}\nkind:";
        let text = format!(
            "{head} Cluster\n{head} Node\nspec: {{address: 10.99.0.10}}\n\
             {head} VipPool\nspec: {{addresses: [10.99.0.100], {pool}}}\n"
        );
        let mut desired =
            load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into() }]).desired.unwrap();
        for node in desired.nodes.values_mut() {
            node.address.set_ip(Ipv4Addr::LOCALHOST.into());
        }
        desired
    }

    fn risks_of_check(port: u16, try_checks: bool) -> Vec<risks::Kind> {
        let node = "{apiVersion: rendezvip/v1, kind: NodeStatus, metadata: {name: a}, status: {conditions: [], state: alive}}";
        let status = [("nodes/a.yaml".to_owned(), node.to_owned())].into();
        let snapshot = files::parse(&status, "a".parse().unwrap(), WallTime::default()).unwrap();
        let next =
            desired(&format!("ifAllFail: release, health: [{{tcp: 'node:{port}', timeout: 30s}}]"));
        let args = PlanArgs { try_checks, ..PlanArgs::default() };
        let mut plan = against_running(&args, next, desired(""), &snapshot).unwrap();
        add_untried(&mut plan);
        plan.risks.iter().map(|risk| risk.kind).collect()
    }

    #[test]
    fn trying_a_check_decides_its_risk() {
        let server = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        server.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into()).unwrap();
        let port = server.local_addr().unwrap().as_socket().unwrap().port();
        assert_eq!(risks_of_check(port, true), [risks::Kind::Unserved]);
        server.listen(8).unwrap();
        assert_eq!(risks_of_check(port, false), [risks::Kind::Untried]);
        assert_eq!(risks_of_check(port, true), []);
    }
}
