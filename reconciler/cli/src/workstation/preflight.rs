//! `rendezvip preflight`: guards each step of a migration from another load balancer.

mod obstacles;
mod values;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::shared::args::time_limit;
use crate::shared::exit::Exit;
use crate::shared::kubernetes::kubectl::Kubectl;
use crate::shared::kubernetes::release::Release;
use crate::shared::node_client::node_file;
use crate::shared::status_branch::{FETCH_INTERVAL, StatusBranch};
use crate::terminal;
use crate::workstation::edit::{Edit, LISTED, Target};
use obstacles::Facts;
use rendezvip_agent::system::clock;
use rendezvip_manifest::agent_file::{Kubernetes, STATUS_BRANCH};
use rendezvip_manifest::desired::Desired;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::{count, some};

/// A new node reports a missing kube-proxy after 10 s, and the status branch follows a little later.
const OBSERVATION: Duration = Duration::from_secs(20);

const NO_RELEASE: &str = "cannot find exactly one release with pods";

/// Check that no Kubernetes Service goes down in the next step of a migration from MetalLB
///
/// Run it while the nodes run, in a clone or with --values. Compares the pools with the nodes' status
/// and, through kubectl, with the Services. Changes nothing, and exits with 1 if the step is not safe.
#[derive(Debug, Args)]
pub(crate) struct Preflight {
    /// The step that you are about to take
    #[arg(value_enum)]
    step: Step,
    /// Check only the addresses of these pools [default: those of all Services]
    #[arg(value_name = "POOL")]
    pools: Vec<PoolName>,
    /// A node configuration, for nodes on the hosts [default: that of the installed chart]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Without git: take the pools from these Helm values, and the status from a pod
    #[arg(long, value_name = "FILE", conflicts_with = "config")]
    values: Option<PathBuf>,
    /// The kubeconfig [default: that of kubectl]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Time for the nodes to get ready
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time_limit)]
    timeout: Duration,
    #[command(flatten)]
    target: Target,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Step {
    /// Push a pool: a node must be able to serve each address. Watches the nodes for 20 s
    Push,
    /// End MetalLB's announcements: a node must serve each address, or wait for its release
    Release,
    /// Stop MetalLB: a node must serve each address
    Finish,
}

/// Runs the command.
pub(crate) fn run(args: &Preflight) -> Exit {
    match check(args) {
        Ok(vips) => {
            println!("Safe to continue: checked {} of Services.", count(vips, "VIP"));
            Exit::Fine
        }
        Err(failure) => terminal::fail(&failure),
    }
}

/// Returns the number of checked addresses.
fn check(args: &Preflight) -> Result<usize, Failure> {
    let kubectl = Kubectl::new(args.kubeconfig.as_deref());
    if let Some(path) = &args.values {
        let Some(release) = Release::find(&kubectl)? else {
            return Err(unsafe_step(NO_RELEASE, "install the chart first"));
        };
        let desired = values::desired(path, &release.manifests)?;
        check_pools(args, &desired)?;
        return watch(args, &kubectl, desired, || {
            release.status(&kubectl).map_err(|cause| {
                let help = "see `rendezvip status` in a pod; this command needs `kubectl exec`";
                unsafe_step(format!("cannot get the nodes' status: {cause}"), help)
            })
        });
    }
    let desired = Edit::open_for_services(&args.target)?.desired;
    check_pools(args, &desired)?;
    let cluster = desired.cluster.name.as_str();
    let branch = StatusBranch::open(&args.target.dir, STATUS_BRANCH, Some(cluster))?;
    watch(args, &kubectl, desired, || {
        branch.fetch(Duration::from_secs(30))?;
        let (_, status) = branch.read()?;
        Ok(status)
    })
}

fn check_pools(args: &Preflight, desired: &Desired) -> Result<(), Failure> {
    for name in &args.pools {
        if !desired.pools.get(name).is_some_and(|pool| pool.is_on_demand()) {
            let help = match args.values {
                Some(_) => "name a pool of the values",
                None => "import with --services, and name a pool in pools/",
            };
            return Err(unsafe_step(format!("{name} is no pool with `services`"), help));
        }
    }
    Ok(())
}

/// Reads the status until the step is safe, or the time is over.
fn watch(
    args: &Preflight,
    kubectl: &Kubectl,
    desired: Desired,
    read_status: impl Fn() -> Result<Snapshot, Failure>,
) -> Result<usize, Failure> {
    let facts = Facts::read(kubectl, desired, settings(args, kubectl)?, &args.pools)?;
    let start = clock::now();
    loop {
        let elapsed = clock::now().since(start);
        let result = read_status().and_then(|status| judge(&facts, &status, args.step));
        match result {
            Ok(()) if args.step != Step::Push || elapsed >= OBSERVATION => return Ok(facts.vips()),
            Err(failure) if elapsed >= args.timeout => return Err(failure),
            _ => std::thread::sleep(FETCH_INTERVAL),
        }
    }
}

fn judge(facts: &Facts, status: &Snapshot, step: Step) -> Result<(), Failure> {
    let obstacles = facts.obstacles(status, step);
    if obstacles.is_empty() {
        return Ok(());
    }
    let mut message = "this step could stop Services".to_owned();
    for (obstacle, services) in obstacles.iter().take(LISTED) {
        message += &format!("\n  {}: {obstacle}", some(services, 3));
    }
    Err(unsafe_step(message, "leave MetalLB as it is, fix the cause, and repeat the command"))
}

fn settings(args: &Preflight, kubectl: &Kubectl) -> Result<Kubernetes, Failure> {
    const HELP: &str = "install the chart, or name the nodes' configuration with --config FILE";
    let config = match &args.config {
        Some(path) => node_file(path).map_err(|error| unsafe_step(error.to_string(), HELP))?,
        None => match Release::find(kubectl)? {
            Some(release) => release.config,
            None => return Err(unsafe_step(NO_RELEASE, HELP)),
        },
    };
    config.kubernetes.ok_or_else(|| unsafe_step("the node configuration lacks `kubernetes`", HELP))
}

fn unsafe_step(message: impl Into<String>, help: &str) -> Failure {
    Failure::new("RV0696", message, help)
}
