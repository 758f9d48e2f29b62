//! `rendezvip node sync`: makes the declared nodes follow the Nodes of Kubernetes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::Args;

use super::documents;
use crate::shared::kubernetes::kubectl::Kubectl;
use crate::shared::kubernetes::nodes;
use crate::shared::kubernetes::release::Release;
use crate::workstation::edit::{Edit, HostWork, LISTED, Target, refusal};
use rendezvip_import::shell::quoted;
use rendezvip_manifest::agent_file::Source;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

#[derive(Debug, Args)]
pub(super) struct SyncArgs {
    /// Take the nodes from a Kubernetes cluster, through kubectl
    #[arg(long, required = true)]
    from_kubernetes: bool,
    /// The kubeconfig [default: that of kubectl]
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Declare only the Nodes with these labels, such as role=ingress
    #[arg(long, value_name = "LABELS")]
    node_selector: Option<String>,
    /// Leave these nodes as they are, such as hosts outside Kubernetes. Witnesses always stay
    #[arg(long, value_name = "NODE,…", value_delimiter = ',')]
    keep: Vec<NodeName>,
    /// Make the change although too few nodes run for a quorum
    #[arg(long)]
    without_quorum: bool,
}

type Names = BTreeSet<NodeName>;

/// The edits of one run.
#[derive(Default)]
struct Change {
    added: BTreeMap<NodeName, Node>,
    removed: Names,
    renumbered: BTreeMap<NodeName, IpAddr>,
    notes: Vec<String>,
}

pub(super) fn run(target: &Target, args: &SyncArgs) -> Result<(), Failure> {
    let mut edit = Edit::open_for_services(target)?.with_declared_nodes(super::WITH_ROSTER)?;
    for name in &args.keep {
        edit.node(name)?;
    }
    let kubectl = Kubectl::new(args.kubeconfig.as_deref());
    let selected = nodes::list(&kubectl, args.node_selector.as_deref())?;
    if selected.is_empty() {
        let help = "compare --node-selector with `kubectl get nodes --show-labels`";
        return Err(refusal("Kubernetes has no matching Node", help));
    }
    let all = nodes::list(&kubectl, None)?;
    let mut change = Change::of(&edit.desired, &selected, &all, &args.keep);
    if change.added.is_empty() && change.removed.is_empty() && change.renumbered.is_empty() {
        change.notes.push("Nothing to change.".to_owned());
        println!("{}", change.notes.join("\n"));
        return Ok(());
    }
    let release = Release::find(&kubectl)?;
    let mut running = running(&edit, &all, &change);
    if let Some(release) = &release {
        let pods = release.running_nodes(&kubectl)?;
        running.retain(|name| pods.contains(name.as_str()) || find(&all, name).is_none());
    }

    let declared: Names = edit.desired.nodes.keys().cloned().collect();
    if lack_of_quorum(&declared, &running).is_none() {
        change.split(&edit.desired, &running);
    }
    // A new node gets its vote only once it runs, so only the others can cost the quorum.
    let staying = &declared - &change.removed;
    let lack = lack_of_quorum(&declared, &running).or_else(|| lack_of_quorum(&staying, &running));
    if let Some(lack) = &lack {
        if !args.without_quorum {
            let help = "check `kubectl config current-context`, start the missing nodes, and run \
                        `git fetch` for their status; if they are gone, add --without-quorum";
            return Err(refusal(format!("the change would have no quorum: {lack}"), help));
        }
        change.notes.push(format!("warning: `strict` pools stop without a quorum: {lack}"));
    } else {
        change.warn_of_last_vote(&staying, &running);
    }

    for (name, address) in &change.renumbered {
        documents::renumber(&mut edit, name, *address)?;
    }
    documents::declare(&mut edit, &change.added)?;
    for name in &change.removed {
        documents::undeclare(&mut edit, name)?;
    }
    let work = change.work(release.as_ref(), &running, lack.is_some());
    edit.finish("Sync the nodes with Kubernetes", &change.summary(), &work)
}

fn find<'a>(nodes: &'a [nodes::Node], name: &NodeName) -> Option<&'a nodes::Node> {
    nodes.iter().find(|node| node.name == name.as_str())
}

/// The declared nodes that neither Kubernetes nor the clone's status shows as down.
fn running(edit: &Edit, all: &[nodes::Node], change: &Change) -> Names {
    let status = edit.status();
    let mut running = Names::new();
    for name in edit.desired.nodes.keys() {
        let is_up = match find(all, name) {
            Some(node) => !node.is_down && !change.renumbered.contains_key(name),
            None => !change.removed.contains(name),
        };
        let is_alive = status.as_ref().is_none_or(|status| {
            status.members.iter().any(|it| it.node == *name && it.state == MemberState::Alive)
        });
        if is_up && is_alive {
            running.insert(name.clone());
        }
    }
    running
}

/// Says which nodes are missing, unless more than half of `voters` run.
fn lack_of_quorum(voters: &Names, running: &Names) -> Option<String> {
    if voters.is_empty() {
        return Some("no declared node stays".to_owned());
    }
    let missing = voters - running;
    (missing.len() * 2 >= voters.len()).then(|| {
        let names = some(&missing, LISTED);
        format!("{} of {} nodes down, gone or renumbered ({names})", missing.len(), voters.len())
    })
}

impl Change {
    fn of(
        desired: &Desired,
        selected: &[nodes::Node],
        all: &[nodes::Node],
        keep: &[NodeName],
    ) -> Self {
        let mut change = Self::default();
        let has_own_network = has_own_network(desired, all);
        if has_own_network {
            let note = "No node is declared with its address in Kubernetes, so all addresses stay.";
            change.notes.push(note.to_owned());
        }
        for (name, node) in desired.nodes.iter().filter(|(name, _)| !keep.contains(name)) {
            if let Some(found) = find(selected, name) {
                if !has_own_network
                    && !node.addresses().any(|address| found.addresses.contains(&address))
                    && let Some(address) = found.address_like(node.address.ip())
                {
                    change.renumbered.insert(name.clone(), address);
                }
            } else if node.weight == 0 {
                change.notes.push(format!("Keeps {name}, which is a witness."));
            } else {
                change.removed.insert(name.clone());
            }
        }
        for found in selected {
            if desired.nodes.keys().any(|name| name.as_str() == found.name) {
                continue;
            }
            let result = if has_own_network {
                Err("use `rendezvip node add NAME=ADDRESS`".to_owned())
            } else {
                change.add(desired, found)
            };
            if let Err(cause) = result {
                change.notes.push(format!("Skips {}: {cause}.", found.name));
            }
        }
        change
    }

    /// The new node gets those of its labels by which pools select.
    fn add(&mut self, desired: &Desired, found: &nodes::Node) -> Result<(), String> {
        let name = NodeName::new(&found.name).map_err(|error| error.to_string())?;
        if found.is_down {
            return Err("the Node is not ready".to_owned());
        }
        let address = desired.nodes.values().find_map(|peer| found.address_like(peer.address.ip()));
        let address = address.ok_or("the Node has no address in the family of the others")?;
        let mut labels = found.labels.clone();
        labels.retain(|key, _| desired.pools.values().any(|pool| pool.selector.contains_key(key)));
        let address = SocketAddr::new(address, documents::common_port(desired));
        self.added.insert(name, Node { labels, ..Node::at(address) });
        Ok(())
    }

    /// Leaves half of a replacement to the next run if the quorum would depend on new nodes.
    fn split(&mut self, desired: &Desired, running: &Names) {
        let names = desired.nodes.keys().chain(self.added.keys());
        let after: Names = names.filter(|name| !self.removed.contains(*name)).cloned().collect();
        let is_replacement = !self.added.is_empty() && !self.removed.is_empty();
        if !is_replacement || lack_of_quorum(&after, running).is_none() {
            return;
        }
        let new_names = some(self.added.keys(), LISTED);
        // A new node may have the address of the node that it replaces.
        self.added.retain(|_, new| desired.nodes.values().all(|old| old.address != new.address));
        let rest = if self.added.is_empty() {
            format!("add {new_names}")
        } else {
            format!("remove {}", some(std::mem::take(&mut self.removed), LISTED))
        };
        self.notes.push(format!(
            "One change could cost the quorum, so this is the first of two. Once `rendezvip status` \
             shows that the cluster runs it, repeat this command to {rest}."
        ));
    }

    fn warn_of_last_vote(&mut self, staying: &Names, running: &Names) {
        let all = staying.len() + self.added.len();
        let up = staying.intersection(running).count() + self.added.len();
        if up <= all / 2 + 1 {
            self.notes.push(format!(
                "warning: with {up} of {all} nodes up, the next failure leaves no majority"
            ));
        }
    }

    fn summary(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (name, node) in &self.added {
            lines.push(format!("Adds {name} at {}.", node.address.ip()));
        }
        for (name, address) in &self.renumbered {
            lines.push(format!("Changes the address of {name} to {address}."));
        }
        for name in &self.removed {
            lines.push(format!("Removes {name}, which matches no Node."));
        }
        lines.extend(self.notes.iter().cloned());
        lines
    }

    fn work(&self, release: Option<&Release>, running: &Names, lacks_quorum: bool) -> HostWork {
        let mut before = Vec::new();
        let mut after = Vec::new();
        let leaving = &self.removed & running;
        if !leaving.is_empty() {
            before.push(format!(
                "# Keep {} running until the status no longer lists them: they need this change to \
                 hand over their votes.",
                some(&leaving, LISTED)
            ));
            if release.is_some() {
                before.push(
                    "# If the chart's values restrict the pods, narrow them only then.".to_owned(),
                );
            }
        }
        if !self.added.is_empty() {
            let names = some(self.added.keys(), LISTED);
            match release {
                Some(_) => {
                    before.push(format!("# If the chart's values restrict the pods, add {names}."))
                }
                None => {
                    after.push(format!("# Install and start {names}, with the same gossip key."))
                }
            }
        }
        if lacks_quorum {
            let advice = "# If no quorum returns, run `rendezvip status` on a declared node. It \
                          prints the remedy, such as the `form` command.";
            after.push(advice.to_owned());
        }
        HostWork::Several { before, helm: release.and_then(helm_upgrade), after }
    }
}

/// Whether the nodes send their heartbeats on a network that Kubernetes does not know.
fn has_own_network(desired: &Desired, all: &[nodes::Node]) -> bool {
    let mut matches = Vec::new();
    for (name, node) in &desired.nodes {
        matches.extend(find(all, name).map(|found| found.addresses.contains(&node.address.ip())));
    }
    !matches.is_empty() && !matches.contains(&true)
}

/// The command that delivers the manifests, unless the pods follow git.
fn helm_upgrade(release: &Release) -> Option<String> {
    if matches!(release.config.source, Source::Git(_)) {
        return None;
    }
    Some(format!(
        "rendezvip init --bundle | helm upgrade {} $CHART -n {} --reuse-values --set-file manifests=-",
        quoted(&release.name),
        quoted(&release.namespace)
    ))
}
