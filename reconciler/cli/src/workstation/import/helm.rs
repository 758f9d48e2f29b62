//! The tasks of a migration from MetalLB with Helm alone.

use super::kubernetes::action;
use rendezvip_import::draft::{Action, Draft, Release};
use rendezvip_import::helm::pools_file;
use rendezvip_import::kubernetes::{HelmDraft, VALUES_FILE};
use rendezvip_import::shell::quoted;
use rendezvip_manifest::{Loaded, SourceFile};
use rendezvip_types::name::PoolName;

const UPGRADE: &str = "helm upgrade rendezvip $CHART -n kube-system --reuse-values";

/// A changed annotation makes kubelet deliver the new manifests at once, instead of within minutes.
const DELIVER: &str = "kubectl -n kube-system annotate pods -l app.kubernetes.io/name=rendezvip \
                       --overwrite rendezvip/delivered=$(date +%s)";

/// The pools with today's Nodes as declared ones, which gives the owners for the report.
pub(super) fn load(draft: &Draft) -> Loaded {
    let mut files = Vec::new();
    for (path, text) in draft.files("MetalLB") {
        if !path.starts_with("hosts/") && !path.starts_with("helm/") {
            files.push(SourceFile { path, text: text.into_bytes() });
        }
    }
    rendezvip_manifest::load(&files)
}

/// Installs the chart beside MetalLB. `out` is the directory of the import.
pub(super) fn install(helm: &HelmDraft, out: &str) -> Vec<Action> {
    let enter = format!("cd {}", quoted(out));
    let mut actions = vec![action("All commands run in this directory.", &[&enter])];
    if !helm.label_commands.is_empty() {
        let task = "Label the Nodes that announce today. Future Nodes need these labels too.";
        actions.push(Action { commands: helm.label_commands.clone(), ..action(task, &[]) });
    }
    let key = "rendezvip keygen | kubectl -n kube-system create secret generic rendezvip \
               --from-file gossip.key=/dev/stdin";
    let install = format!(
        "helm install rendezvip $CHART -n kube-system -f {VALUES_FILE} --set image=$IMAGE --wait"
    );
    let task = "Open UDP port 7847 between the Nodes, and install the chart. docs/kubernetes.md \
                explains CHART and IMAGE.";
    actions.push(action(task, &[key, &install]));
    actions
}

/// The call of `rendezvip preflight` for a step, with the pools of the first `releases` releases.
pub(super) fn preflight(step: &str, pools: &[PoolName], releases: usize) -> String {
    let mut words = vec![step];
    words.extend(pools.iter().map(PoolName::as_str));
    format!("rendezvip preflight {} --values {}", words.join(" "), pools_file(releases))
}

/// Moves the pools of a release. The first release has the `number` 1.
pub(super) fn take(release: &Release, number: usize) -> Vec<Action> {
    let guard = |step| preflight(step, &release.pools, number);
    let switch = "The upgrade moves the addresses: each node silences MetalLB's speaker on its \
                  host. Connections to an address that changes its node are reset.";
    let upgrade = format!("{} && {UPGRADE} -f {}", guard("push"), pools_file(number));
    let mut actions = vec![action(switch, &[&upgrade, DELIVER])];
    for unguarded in &release.actions {
        let commands = unguarded.commands.iter().map(|it| format!("{} && {it}", guard("release")));
        actions.push(Action { commands: commands.collect(), ..unguarded.clone() });
    }
    actions.push(action("Continue once the nodes serve each address.", &[&guard("finish")]));
    actions
}

/// Undoes [`take`].
pub(super) fn give_back(release: &Release, number: usize) -> Vec<Action> {
    let upgrade = match number {
        1 => format!("{UPGRADE} --set-json 'pools=[]' --set cluster.allowEmpty=true"),
        _ => format!("{UPGRADE} -f {}", pools_file(number - 1)),
    };
    let task = "Remove the pool. Until then, the nodes silence the speakers.";
    let mut actions = release.reverse.clone();
    actions.push(action(task, &[&upgrade, DELIVER]));
    actions
}
