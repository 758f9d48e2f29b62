//! The tasks of a migration whose nodes serve Kubernetes Services.

use rendezvip_import::draft::Action;
use rendezvip_import::kubernetes::{KubernetesDraft, VALUES_FILE};
use rendezvip_types::name::PoolName;

/// A task with its commands, which run on the workstation.
pub(super) fn action(task: &str, commands: &[&str]) -> Action {
    let commands = commands.iter().map(|command| (*command).to_owned()).collect();
    Action { node: None, task: task.to_owned(), commands }
}

/// Installs the chart beside MetalLB.
pub(super) fn install() -> Vec<Action> {
    let keys = [
        "mkdir -m 700 ../keys",
        "rendezvip keygen > ../keys/gossip.key",
        "ssh-keygen -t ed25519 -N '' -f ../keys/id_ed25519   # allow this key to write to the \
         repository",
        "ssh-keyscan SERVER > ../keys/known_hosts   # the git server",
        "kubectl -n kube-system create secret generic rendezvip --from-file ../keys",
    ];
    let helm = format!(
        "helm install rendezvip $CHART -n kube-system -f {VALUES_FILE} --set image=$IMAGE --wait"
    );
    let chart = "Install the chart. docs/kubernetes.md explains CHART and IMAGE, and the \
                 installation on the hosts, for which hosts/ has the files.";
    vec![
        action("Create the keys, which do not belong in the repository.", &keys),
        action(chart, &[&helm]),
    ]
}

/// A line that runs `command` only if the nodes are ready for this step of `rendezvip preflight`.
pub(super) fn guarded(step: &str, pools: &[PoolName], command: &str) -> String {
    let mut words = vec![step];
    words.extend(pools.iter().map(PoolName::as_str));
    format!("rendezvip preflight {} && {command}", words.join(" "))
}

/// Replaces MetalLB's controller if the command `guard` passes.
pub(super) fn take_assignment(kubernetes: &KubernetesDraft, guard: &str) -> Vec<Action> {
    let stop = "Stop MetalLB's controller first, because two allocators can assign one address \
                twice. MetalLB's chart calls it RELEASE-controller.";
    vec![
        action(stop, &[&format!("{guard} && {}", scale_controller(kubernetes, 0))]),
        allocate("Once its pod is gone, let the nodes assign addresses.", true),
    ]
}

/// Undoes [`take_assignment`].
pub(super) fn return_assignment(kubernetes: &KubernetesDraft) -> Vec<Action> {
    let start = "Start MetalLB's controller. It renumbers each Service whose address is in no \
                 IPAddressPool, so add new ranges there first.";
    vec![
        allocate("Stop the assignment by the nodes.", false),
        action(start, &[&scale_controller(kubernetes, 1)]),
    ]
}

fn scale_controller(kubernetes: &KubernetesDraft, replicas: u8) -> String {
    let namespace = &kubernetes.namespace;
    format!("kubectl -n {namespace} scale deployment controller --replicas {replicas}")
}

fn allocate(task: &str, is_on: bool) -> Action {
    let edit = format!("sed -i 's/allocate: {}/allocate: {is_on}/' {VALUES_FILE}", !is_on);
    let upgrade =
        format!("helm upgrade rendezvip $CHART -n kube-system -f {VALUES_FILE} --reuse-values");
    action(task, &[&edit, &upgrade, "kubectl -n kube-system rollout status daemonset rendezvip"])
}
