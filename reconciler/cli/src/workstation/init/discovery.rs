//! Asks a Kubernetes cluster for the settings of `init --from-kubernetes`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;

use crate::shared::kubernetes::kubectl::{self, Kubectl};
use crate::shared::kubernetes::nodes::{self, EXCLUDE_LABEL, Node};
use crate::shared::kubernetes::platform::{Platform, Proxy, STRICT_ARP};
use crate::shared::kubernetes::{nodes_without_kubectl, services};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// Maximum number of Nodes or Services that a line names.
const NAMED: usize = 5;

/// The settings that follow from a cluster.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    pub nodes: Vec<(NodeName, IpAddr)>,
    /// The label selector that chose the nodes.
    pub selector: Option<String>,
    /// All addresses of all Nodes.
    pub taken: Vec<IpAddr>,
    /// Fields for `kubernetes` in the node configuration, each with its reason.
    pub fields: Vec<(&'static str, &'static str)>,
    /// Facts that need no action.
    pub notes: Vec<String>,
    /// Problems that only the user can fix, each with its remedy.
    tasks: Vec<String>,
}

impl Discovery {
    pub(super) fn of(kubeconfig: Option<&Path>, selector: Option<&str>) -> Result<Self, Failure> {
        let kubectl = Kubectl::new(kubeconfig);
        let mut found = Self { selector: selector.map(str::to_owned), ..Self::default() };
        let selected = match nodes::list(&kubectl, selector) {
            Ok(selected) => selected,
            Err(kubectl::Error::NotInstalled) => {
                found.add_nodes(&nodes_without_kubectl(kubeconfig, selector).map_err(unusable)?)?;
                found.add_unchecked("kubectl is not in PATH");
                return Ok(found);
            }
            Err(error) => return Err(unusable(error)),
        };
        found.add_nodes(&selected)?;
        found.check_kernels(&selected);
        // The flags of k3s are on its servers, which the selector may leave out.
        let all = match selector {
            Some(_) => nodes::list(&kubectl, None).map_err(unusable)?,
            None => selected,
        };
        found.taken = all.iter().flat_map(|node| node.addresses.clone()).collect();
        let platform = Platform::read(&kubectl);
        if !platform.unread.is_empty() {
            found.add_unchecked(&format!("kubectl cannot list {}", some(&platform.unread, NAMED)));
        }
        found.check_proxy(platform.proxy(&all));
        found.check_load_balancers(&kubectl, &platform.load_balancers(&all));
        Ok(found)
    }

    fn add_nodes(&mut self, nodes: &[Node]) -> Result<(), Failure> {
        let Some(first) = nodes.first() else {
            let help = "compare --node-selector with `kubectl get nodes --show-labels`";
            return Err(Failure::new("RV0680", "Kubernetes has no matching Node", help));
        };
        let is_common = |peer: &&IpAddr| nodes.iter().all(|it| it.address_like(**peer).is_some());
        let family = first.addresses.iter().find(is_common).or(first.addresses.first());
        for node in nodes {
            let refusal = |cause: String| {
                let message = format!("cannot use the Node {}: {cause}", node.name);
                Failure::new("RV0680", message, "leave it out with --node-selector")
            };
            let name = NodeName::new(&node.name).map_err(|error| refusal(error.to_string()))?;
            let Some(address) = family.and_then(|peer| node.address_like(*peer)) else {
                return Err(refusal("it has no address in the family of the others".to_owned()));
            };
            self.nodes.push((name, address));
            self.taken.extend(&node.addresses);
        }
        if let Some(names) = names(nodes, |node| node.is_down) {
            self.tasks.push(format!(
                "a new cluster waits for all its nodes; start {names}, or use `rendezvip node remove`"
            ));
        }
        self.check_labels(nodes);
        Ok(())
    }

    fn check_labels(&mut self, nodes: &[Node]) {
        let Some(names) = names(nodes, Node::has_exclude_label) else { return };
        let fact = format!("the label {EXCLUDE_LABEL} keeps addresses off {names}");
        match nodes.iter().filter(|node| !node.has_exclude_label()).count() {
            0 => self.fields.push(("ignoreExcludeLabel: true", "all nodes have the exclude label")),
            1 => self.tasks.push(format!(
                "{fact}, so there is no failover; remove it, or set \
                 `kubernetes.ignoreExcludeLabel: true`"
            )),
            _ => self.notes.push(fact),
        }
    }

    /// The limits are those of docs/install.md.
    fn check_kernels(&mut self, nodes: &[Node]) {
        let between = |from, to| {
            names(nodes, |node| {
                // RHEL 9 has the egress hook of Linux 5.16.
                let floor = if node.kernel.contains(".el9") { (5, 16) } else { (0, 0) };
                node.kernel_version().is_some_and(|it| (from..to).contains(&it.max(floor)))
            })
        };
        if let Some(names) = between((0, 0), (5, 10)) {
            self.tasks.push(format!(
                "Linux is older than 5.10 on {names}, which may vote but serve no address; upgrade \
                 the kernel"
            ));
        }
        if let Some(names) = between((5, 10), (5, 16)) {
            self.tasks.push(format!(
                "Linux is older than 5.16 on {names}, where rendezvip can keep kube-proxy from \
                 loading more than about 2,000 rules; upgrade the kernel unless the cluster is small"
            ));
        }
        if let Some(names) = between((5, 16), (6, 9)) {
            self.notes.push(format!(
                "Linux is older than 6.9 on {names}, so nothing there should run `nft flush ruleset`"
            ));
        }
    }

    fn check_proxy(&mut self, proxy: Proxy) {
        match proxy {
            Proxy::Runs => {}
            Proxy::AnswersArp => self.tasks.push(STRICT_ARP.to_owned()),
            Proxy::Absent(reason) => {
                self.fields.push(("waitForKubeProxy: false", reason));
                let cost =
                    "without kube-proxy, moves may end connections, and `spread` may not work";
                self.notes.push(cost.to_owned());
            }
            Proxy::Unseen => {
                let task = "no kube-proxy is visible; unless `curl localhost:10256/healthz` works \
                            on the nodes, set `kubernetes.waitForKubeProxy: false`";
                self.tasks.push(task.to_owned());
            }
        }
    }

    fn check_load_balancers(&mut self, kubectl: &Kubectl, known: &[(&str, &str)]) {
        for (product, remedy) in known {
            self.tasks.push(format!("{product} also serves Services; {remedy}"));
        }
        let Ok(addresses) = services::addresses(kubectl) else {
            return self.add_unchecked("kubectl cannot list services");
        };
        let without_class = addresses.iter().filter(|address| address.class.is_none());
        let names: BTreeSet<&String> = without_class.map(|address| &address.service).collect();
        if known.is_empty() && !names.is_empty() {
            self.tasks.push(format!(
                "another load balancer has given addresses to {}; turn it off and add them to the \
                 pool, or set `kubernetes.class` to run beside it",
                some(names, NAMED)
            ));
        }
    }

    fn add_unchecked(&mut self, cause: &str) {
        self.tasks.push(format!(
            "{cause}, so some checks did not run; look up your platform in docs/kubernetes.md"
        ));
    }

    /// The paragraphs for the user.
    pub(super) fn report(&self) -> String {
        let mut facts = Vec::new();
        for (field, reason) in &self.fields {
            facts.push(format!("{reason}, so the nodes get `kubernetes.{field}`"));
        }
        facts.extend(self.notes.iter().cloned());
        let mut text = String::new();
        for (title, lines) in [("Found in Kubernetes", &facts), ("Before you install", &self.tasks)]
        {
            if !lines.is_empty() {
                text += &format!("\n{title}:\n  - {}\n", lines.join("\n  - "));
            }
        }
        text
    }
}

/// The names of the Nodes with a property, if any has it.
fn names(nodes: &[Node], applies: impl Fn(&Node) -> bool) -> Option<String> {
    let names: Vec<&String> = nodes.iter().filter(|it| applies(it)).map(|it| &it.name).collect();
    (!names.is_empty()).then(|| some(names, NAMED))
}

/// `init` has one code for all arguments that it cannot use.
fn unusable(error: kubectl::Error) -> Failure {
    Failure { code: "RV0680", ..error.into() }
}
