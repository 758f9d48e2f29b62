//! The result of an import: nodes, pools, checks and notes, and the manifests made of them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use crate::check_unit::CheckUnit;
use crate::kubernetes::{HelmDraft, KubernetesDraft, VALUES_FILE, services_line};
use crate::shell::hidden_files;
use crate::units::{ExitCode, RoleCommands};
use crate::{command_file, delay_unit};
use rendezvip_manifest::desired::{PlacementMode, PoolKind};
use rendezvip_manifest::services::Services;
use rendezvip_manifest::uplink::Uplink;
use rendezvip_manifest::virtual_mac::Macs;
use rendezvip_types::name::{CheckName, ClusterName, InterfaceName, NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;
pub(crate) use rendezvip_types::yaml::scalar;

/// The placeholder for the URL of the repository. No server has a name in `.example` (RFC 2606).
pub const URL: &str = "ssh://git@git.example/vips.git";

/// The start of the note on two nodes, and the decision for their single-instance pools.
const NO_MAJORITY: &str = "two nodes have no majority without each other";
const NEEDS_THIRD_MACHINE: &str = "While two nodes cannot reach each other, both serve. For a \
    service that must not run twice, replace `partition` in its pool with \
    `singleInstance: true`. Then add a third machine to nodes/ with `weight: 0`, or set \
    `tieBreaker: git` in cluster.yaml if the repository is on a third machine.";

/// The `.gitignore` of `hosts/`.
const GIT_IGNORE: &str =
    "# The commands of checks and hooks may contain passwords.\n*\n!.*ignore\n";

/// Maximum number of pools that a sentence names.
const NAMED_POOLS: usize = 6;

/// The result of an import.
#[derive(Debug)]
pub struct Draft {
    /// The cluster's name.
    pub cluster: ClusterName,
    /// Placement of the VIPs.
    pub placement: PlacementMode,
    /// The repository that the nodes follow, if it is known.
    pub url: Option<String>,
    /// `tieBreaker: git`.
    pub has_tie_breaker: bool,
    /// The settings of nodes that serve Kubernetes Services.
    pub kubernetes: Option<KubernetesDraft>,
    /// Present if the import writes the chart's values instead of manifests.
    pub helm: Option<HelmDraft>,
    /// The present program replies from packet sockets on the nodes. The fence drops these replies,
    /// so a pool moves as soon as the nodes load it.
    pub has_speakers: bool,
    /// Nodes by name.
    pub nodes: BTreeMap<NodeName, NodeDraft>,
    /// Pools by name.
    pub pools: BTreeMap<PoolName, PoolDraft>,
    /// The node configurations.
    pub hosts: BTreeMap<NodeName, HostDraft>,
    /// Everything that is lost or differs.
    pub notes: BTreeSet<Note>,
    /// How the present program gives up its addresses, a step for each group of pools that move
    /// together.
    pub releases: Vec<Release>,
    /// Work that the operator must do to get the present behaviour: the places of each task, by its
    /// title and its text.
    pub manual_steps: BTreeMap<(String, String), BTreeSet<String>>,
    /// Questions to answer before the first pool moves.
    pub decisions: Vec<Action>,
    /// The fate of the present program after the last pool.
    pub end: Option<Action>,
    /// Addresses that are served today and that no manifest has, each with the reason.
    pub left_out: BTreeMap<String, String>,
    /// Commands that need root, which hooks do not have, by the pool whose owner runs them.
    pub without_root: BTreeMap<PoolName, BTreeSet<String>>,
    /// The node that answers for each VIP today, if the files tell.
    pub owners: BTreeMap<Vip, Option<NodeName>>,
    /// No file names the nodes. They are examples, and so are the owners, which depend on the
    /// names.
    pub examples: bool,
}

/// A node.
#[derive(Debug, Clone)]
pub struct NodeDraft {
    /// Address at which peers reach the node.
    pub address: IpAddr,
    /// No file has the node's address, so `address` is a placeholder.
    pub stand_in: bool,
    /// Labels.
    pub labels: BTreeMap<String, String>,
}

/// How the present program stops answering for the VIPs of some pools.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// The pools. Their addresses are released together.
    pub pools: Vec<PoolName>,
    /// Steps, in this order.
    pub actions: Vec<Action>,
    /// How the program gets the addresses back, in this order.
    pub reverse: Vec<Action>,
}

/// A task for the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Action {
    /// The host, if the action is done on one.
    pub node: Option<NodeName>,
    /// The task, in a sentence.
    pub task: String,
    /// Commands, if there are any.
    pub commands: Vec<String>,
}

/// A pool.
#[derive(Debug, Clone, Default)]
pub struct PoolDraft {
    /// Addresses, ranges and CIDRs, as in a manifest.
    pub addresses: Vec<String>,
    /// `avoidBuggyIPs`.
    pub avoid_buggy: bool,
    /// `services`.
    pub services: Option<Services>,
    /// `attach: none`. Without it, every listener of the host would answer at the VIPs.
    pub is_detached: bool,
    /// `interfaces`.
    pub interfaces: BTreeSet<InterfaceName>,
    /// The interface of each VIP on each host, where the files tell. Hosts may have different names
    /// for it.
    pub carriers: BTreeMap<Vip, BTreeMap<NodeName, InterfaceName>>,
    /// `nodeSelector.matchLabels`.
    pub selector: BTreeMap<String, String>,
    /// `prefer`.
    pub prefer: Vec<NodeName>,
    /// `virtualMac` or `virtualMacs`.
    pub macs: Macs,
    /// `together`.
    pub together: bool,
    /// `failback`, where it is not the default.
    pub failback: Option<FailbackDraft>,
    /// How long the present program waits for a silent owner.
    pub takeover_time: Duration,
    /// `partition: available`.
    pub available: bool,
    /// `health`.
    pub health: BTreeSet<CheckName>,
    /// Further entries of `health`: ports on which kube-proxy reports a local endpoint.
    pub endpoint_ports: BTreeSet<u16>,
    /// `ifAllFail: takeOver`
    pub takes_over: bool,
    /// `coldStandby: true`, which includes `ifAllFail: takeOver`.
    pub is_cold: bool,
    /// The kind of service behind the VIPs.
    pub kind: PoolKind,
    /// `uplink`.
    pub uplink: Option<Uplink>,
    /// `gateway`.
    pub is_gateway: bool,
    /// Problems that an operator must solve before the pool moves.
    pub unsolved: Vec<Unsolved>,
}

/// A reason why a pool may work worse than it does today.
#[derive(Debug, Clone)]
pub struct Unsolved {
    /// The thing that the pool may lack: `owner`, `failback` or `selector`.
    pub lacks: &'static str,
    /// The cause and the remedy.
    pub reason: String,
}

/// `failback`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailbackDraft {
    /// `manual`.
    Manual,
    /// `{after: …}`.
    After(Duration),
}

/// Content of a node configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HostDraft {
    /// `checks`.
    pub checks: BTreeMap<CheckName, CheckDraft>,
    /// The checks that a unit runs with privileges.
    pub check_units: BTreeMap<CheckName, CheckUnit>,
    /// Commands for `hooks.acquired`.
    pub acquired: Vec<String>,
    /// Commands for `hooks.released`.
    pub released: Vec<String>,
    /// Commands that control conntrackd, by the pool that they follow.
    pub conntrackd: BTreeMap<PoolName, RoleCommands>,
    /// Other commands that run as root, by the pool that they follow.
    pub root_hooks: BTreeMap<PoolName, RoleCommands>,
    /// The time for which the daemon waits at boot.
    pub start_delay: Option<Duration>,
}

/// A check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CheckDraft {
    /// A process or a program.
    pub probe: ProbeDraft,
    /// `interval`.
    pub interval: Duration,
    /// `timeout`.
    pub timeout: Duration,
    /// `fall`.
    pub fall: u32,
    /// `rise`.
    pub rise: u32,
    /// The origin of a check that runs the user's own command.
    pub script: Option<ScriptOrigin>,
}

/// The definition of a check's command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptOrigin {
    /// The file with the definition.
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    /// The user who runs the command today, if the file names one.
    pub user: Option<String>,
}

/// The subject of a check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeDraft {
    /// `process`.
    Process(String),
    /// `exec`.
    Exec(Vec<String>),
    /// `tcp`.
    Tcp(String),
    /// `http`.
    Http(String),
}

/// A statement that is lost or that works differently.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// The file.
    pub file: String,
    /// The line, from 1.
    pub line: u32,
    /// Whether the statement is lost.
    pub fate: Fate,
    /// The explanation.
    pub message: String,
    /// Whether the note explains an entry of [`Draft::left_out`].
    pub is_left_out: bool,
}

impl Note {
    /// A note on this file and line.
    pub(crate) fn new(fate: Fate, (file, line): (&str, u32), message: String) -> Self {
        Self { file: file.to_owned(), line, fate, message, is_left_out: false }
    }
}

/// The result for a statement of the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// The manifests lack the statement.
    Lost,
    /// The manifests have the statement, and it works differently.
    Differs,
}

impl Fate {
    /// `not carried over` or `differs`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Lost => "not carried over",
            Self::Differs => "differs",
        }
    }
}

impl Draft {
    /// An empty draft.
    pub(crate) fn new(cluster: ClusterName) -> Self {
        Self {
            cluster,
            placement: PlacementMode::Balanced,
            url: None,
            has_tie_breaker: false,
            kubernetes: None,
            helm: None,
            has_speakers: false,
            nodes: BTreeMap::new(),
            pools: BTreeMap::new(),
            hosts: BTreeMap::new(),
            notes: BTreeSet::new(),
            releases: Vec::new(),
            manual_steps: BTreeMap::new(),
            decisions: Vec::new(),
            end: None,
            left_out: BTreeMap::new(),
            without_root: BTreeMap::new(),
            owners: BTreeMap::new(),
            examples: false,
        }
    }

    /// Adds a note.
    pub(crate) fn note(&mut self, fate: Fate, at: (&str, u32), message: impl Into<String>) {
        self.notes.insert(Note::new(fate, at, message.into()));
    }

    /// Adds a step without which the hosts would behave differently than today.
    pub(crate) fn require(&mut self, (file, line): (&str, u32), title: String, task: &str) {
        let places = self.manual_steps.entry((title, task.to_owned())).or_default();
        places.insert(format!("{file}:{line}"));
    }

    /// Adds advice on something that the files do not show. It does not block the migration.
    pub(crate) fn advise(&mut self, task: String) {
        let advice = Action { node: None, task, commands: Vec::new() };
        if !self.decisions.contains(&advice) {
            self.decisions.push(advice);
        }
    }

    /// Gives these nodes a label, and returns the `nodeSelector` that matches them.
    pub(crate) fn label_nodes<'a>(
        &mut self,
        key: &str,
        nodes: impl IntoIterator<Item = &'a NodeName>,
    ) -> BTreeMap<String, String> {
        let label = BTreeMap::from([(key.to_owned(), "member".to_owned())]);
        for name in nodes {
            if let Some(node) = self.nodes.get_mut(name) {
                node.labels.extend(label.clone());
            }
        }
        label
    }

    /// Adds a note on an address that is served today and that no manifest has.
    pub(crate) fn leave_out(&mut self, address: &str, at: (&str, u32), reason: impl Into<String>) {
        let reason = reason.into();
        self.notes.insert(Note {
            is_left_out: true,
            ..Note::new(Fate::Lost, at, format!("{address}: {reason}"))
        });
        self.left_out.insert(address.to_owned(), reason);
    }

    /// Reports how the pools behave without a quorum, which the other program, `from`, does not
    /// need.
    pub(crate) fn weigh_majority(&mut self, from: &str, at: (&str, u32)) {
        match self.nodes.len() {
            0 | 1 => {}
            2 => {
                let note = format!(
                    "{NO_MAJORITY}, so the pools are `partition: available`: as with {from}, both \
                     nodes own the VIPs while they cannot reach each other"
                );
                self.note(Fate::Differs, at, note);
                let task = NEEDS_THIRD_MACHINE.to_owned();
                self.decisions.push(Action { node: None, task, commands: Vec::new() });
            }
            _ => {
                self.explain_available_pools(from);
                self.explain_strict_pools(from, at);
            }
        }
    }

    fn explain_available_pools(&mut self, from: &str) {
        if !self.pools.values().any(|pool| pool.available) {
            return;
        }
        let task = format!(
            "As with {from}, the last node alive serves pools with `partition: available`, and so \
             does each side of a broken network. To rule out split brain, remove that field. The \
             pool then stops unless more than half of the nodes run."
        );
        self.decisions.push(Action { node: None, task, commands: Vec::new() });
    }

    fn explain_strict_pools(&mut self, from: &str, at: (&str, u32)) {
        let strict: Vec<&PoolName> =
            self.pools.iter().filter(|(_, pool)| !pool.available).map(|(name, _)| name).collect();
        if strict.is_empty() {
            return;
        }
        let mut vip = "a VIP".to_owned();
        if strict.len() < self.pools.len() {
            vip += &format!(" of {}", some(strict, NAMED_POOLS));
        }
        let note = format!(
            "{from} serves with the last host alive; here no node takes {vip} over unless more \
             than half of the nodes are alive, or the pool is `partition: available`"
        );
        self.note(Fate::Differs, at, note);
        let task = format!(
            "Without more than half of the nodes, no node takes {vip} over, so there is no split \
             brain. To serve with the last node alive, as {from} does, and on both sides of a \
             broken network, choose `partition: available`."
        );
        let command = "grep -LE 'singleInstance:|partition:' pools/*.yaml | xargs -r sed -i \
                       's/^spec:$/spec:\\n  partition: available/'   # only to serve without a \
                       majority";
        self.decisions.push(Action { node: None, task, commands: vec![command.to_owned()] });
    }

    /// The nodes follow this repository. On a third machine, it breaks the tie of two nodes if a
    /// single-instance pool needs that. The other pools stay available without the git server.
    pub fn follow(&mut self, url: String, is_third_machine: bool) {
        self.url = Some(url);
        if !is_third_machine || !self.pools.values().any(|pool| pool.is_single_instance()) {
            return;
        }
        let weighed = self.notes.iter().find(|note| note.message.starts_with(NO_MAJORITY)).cloned();
        let Some(weighed) = weighed else { return };
        self.has_tie_breaker = true;
        for pool in self.pools.values_mut().filter(|pool| pool.is_single_instance()) {
            pool.available = false;
        }
        self.decisions.retain(|decision| decision.task != NEEDS_THIRD_MACHINE);
        self.notes.remove(&weighed);
        let message = format!(
            "{NO_MAJORITY}, so the cluster has `tieBreaker: git`: pools with `singleInstance` \
             have no split brain, but stop if a host fails while the git server is down; other \
             pools need no server, and both nodes serve them while they cannot reach each other"
        );
        self.notes.insert(Note { message, ..weighed });
    }

    /// Whether a host has a check or a hook. Their arguments may be passwords.
    pub(crate) fn has_commands(&self) -> bool {
        self.hosts.values().any(|host| {
            host.has_own_commands() || !host.root_hooks.is_empty() || !host.conntrackd.is_empty()
        })
    }

    /// Whether only its owner may read a file of [`Self::files`]. The mode of the imported copy
    /// does not tell who can read the original.
    pub fn is_private(&self, path: &str) -> bool {
        let Some(name) = path.strip_prefix("hosts/") else { return false };
        self.has_commands() && !name.starts_with('.') && !name.ends_with(".service")
    }

    /// The files, by path below the directory to write to.
    pub fn files(&self, from: &str) -> BTreeMap<String, String> {
        let mut files = BTreeMap::new();
        let placement = match self.placement {
            PlacementMode::Balanced => "balanced",
            PlacementMode::Rendezvous => "rendezvous   # MetalLB's order, so that owners stay",
        };
        let text = format!(
            "# Imported from {from}.\napiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: {}}}\nspec:\n  \
             placement: {placement}\n{}",
            scalar(self.cluster.as_str()),
            if self.has_tie_breaker { "  tieBreaker: git\n" } else { "" }
        );
        files.insert("cluster.yaml".to_owned(), text);
        for (name, node) in &self.nodes {
            files.insert(format!("nodes/{name}.yaml"), node.file(name));
        }
        for (name, pool) in &self.pools {
            files.insert(format!("pools/{name}.yaml"), pool.file(name));
        }
        if let Some(kubernetes) = &self.kubernetes {
            files.insert("helm/.rendezvipignore".to_owned(), String::new());
            files.insert(VALUES_FILE.to_owned(), kubernetes.values(self));
        }
        files.insert("hosts/.rendezvipignore".to_owned(), String::new());
        if self.has_commands() {
            files.insert("hosts/.gitignore".to_owned(), GIT_IGNORE.to_owned());
        }
        let plain = HostDraft::default();
        for name in self.nodes.keys() {
            let host = self.hosts.get(name).unwrap_or(&plain);
            let mut text = host.file(name, from, self.url.as_deref());
            if let Some(kubernetes) = &self.kubernetes {
                text += &kubernetes.host_lines();
            }
            files.insert(format!("hosts/{name}.yaml"), text);
            files.extend(host.scripts().map(|(hook, text)| (format!("hosts/{name}.{hook}"), text)));
            let units = host.unit_files(&self.pools).into_iter();
            files.extend(units.map(|(unit, text)| (format!("hosts/{name}.{unit}"), text)));
        }
        files
    }
}

impl NodeDraft {
    /// A node at this address.
    pub(crate) const fn at(address: IpAddr) -> Self {
        Self { address, stand_in: false, labels: BTreeMap::new() }
    }

    /// A node without a known address. Its placeholder is a documentation address (RFC 5737) that
    /// is not `taken`.
    pub(crate) fn somewhere(taken: impl Fn(IpAddr) -> bool) -> Self {
        let documentation = Ipv4Addr::new(192, 0, 2, 1);
        let free = (documentation.to_bits()..)
            .map(|bits| IpAddr::from(Ipv4Addr::from_bits(bits)))
            .find(|it| !taken(*it));
        Self { stand_in: true, ..Self::at(free.unwrap_or(documentation.into())) }
    }

    fn file(&self, name: &NodeName) -> String {
        let name = scalar(name.as_str());
        let metadata = match &self.labels {
            labels if labels.is_empty() => format!("metadata: {{name: {name}}}\n"),
            labels => format!("metadata:\n  name: {name}\n  labels:\n{}", mapping("    ", labels)),
        };
        let address = match self.address {
            IpAddr::V4(v4) => v4.to_string(),
            IpAddr::V6(v6) => format!("\"[{v6}]\""),
        };
        let remark =
            if self.stand_in { "   # placeholder: enter the node's own address" } else { "" };
        format!(
            "apiVersion: rendezvip/v1\nkind: Node\n{metadata}spec:\n  address: {address}{remark}\n"
        )
    }
}

impl PoolDraft {
    pub(crate) fn is_single_instance(&self) -> bool {
        self.kind == PoolKind::SingleInstance
    }

    /// `failover.patience`, unless the default is right.
    fn patience(&self) -> Option<Duration> {
        const DEFAULT: Duration = Duration::from_secs(3);
        /// With its default timing, keepalived takes over within this time at any priority.
        const USUAL_TAKEOVER: Duration = Duration::from_secs(4);
        match self.kind {
            PoolKind::ActiveStandby => Some(self.takeover_time),
            PoolKind::SingleInstance => Some(self.takeover_time.max(DEFAULT)),
            PoolKind::ActiveActive => {
                (self.takeover_time > USUAL_TAKEOVER).then_some(self.takeover_time)
            }
        }
    }

    /// The field that gives the pool its kind, unless that kind is the default.
    fn kind_line(&self) -> &'static str {
        let is_active_by_default = self.services.is_some() || self.is_gateway;
        match self.kind {
            PoolKind::ActiveActive if is_active_by_default => "",
            PoolKind::ActiveActive => "  activeActive: true\n",
            // `singleInstance` needs a quorum. Without one, active-standby is the best protection.
            PoolKind::SingleInstance if !self.available => "  singleInstance: true\n",
            _ if is_active_by_default => "  handover: {linger: 0s}\n",
            _ => "",
        }
    }

    /// May this node own the pool?
    pub fn selects(&self, node: &NodeDraft) -> bool {
        self.selector.iter().all(|(key, value)| node.labels.get(key) == Some(value))
    }

    fn interfaces_line(&self) -> String {
        let mut interfaces: Vec<&InterfaceName> = self.interfaces.iter().collect();
        // A node puts link-local VIPs on the first interface of the list.
        if let Some((_, carriers)) = self.carriers.iter().find(|(vip, _)| vip.is_link_local()) {
            interfaces.sort_by_key(|name| !carriers.values().any(|carrier| carrier == *name));
        }
        format!("  interfaces: {}\n", list(interfaces.into_iter().map(InterfaceName::as_str)))
    }

    fn mac_lines(&self) -> String {
        let Some(first) = self.macs.values().next() else { return String::new() };
        let covers_all_vips = self.macs.len() == self.addresses.len();
        if covers_all_vips && self.macs.values().all(|mac| mac == first) {
            return format!("  virtualMac: \"{first}\"\n");
        }
        let mut text = "  virtualMacs:\n".to_owned();
        for (vip, mac) in &self.macs {
            text += &format!("    \"{vip}\": \"{mac}\"\n");
        }
        text
    }

    pub(crate) fn file(&self, name: &PoolName) -> String {
        let mut text = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {}}}\nspec:\n  addresses:\n",
            scalar(name.as_str())
        );
        for address in &self.addresses {
            text += &format!("    - {}\n", scalar(address));
        }
        if let Some(services) = &self.services {
            text += &services_line(services);
        }
        if self.is_detached {
            text += "  attach: none\n";
        }
        if self.avoid_buggy {
            text += "  avoidBuggyIPs: true\n";
        }
        if !self.interfaces.is_empty() {
            text += &self.interfaces_line();
        }
        if let Some(uplink) = &self.uplink {
            text += &uplink_lines(uplink);
        }
        if self.is_gateway {
            text += "  gateway: true\n";
        }
        text += &self.mac_lines();
        if !self.selector.is_empty() {
            text += &format!(
                "  nodeSelector:\n    matchLabels:\n{}",
                mapping("      ", &self.selector)
            );
        }
        if !self.prefer.is_empty() {
            text += &format!("  prefer: {}\n", list(self.prefer.iter().map(NodeName::as_str)));
        }
        if self.together {
            text += "  together: true\n";
        }
        match self.failback {
            Some(FailbackDraft::Manual) => text += "  failback: manual\n",
            Some(FailbackDraft::After(after)) => {
                text += &format!("  failback: {{after: {}}}\n", in_seconds(after))
            }
            // `singleInstance` would turn off the failback that the hosts have today.
            None if self.is_single_instance() => text += "  failback: {after: 10s}\n",
            None => {}
        }
        if self.available {
            text += "  partition: available\n";
        }
        let mut checks: Vec<String> =
            self.health.iter().map(|name| scalar(name.as_str()).to_string()).collect();
        for port in &self.endpoint_ports {
            // In nftables mode, kube-proxy listens only on the node's address.
            checks.push(format!("{{http: \"http://node:{port}/healthz\", rise: 1}}"));
        }
        if !checks.is_empty() {
            text += &format!("  health: [{}]\n", checks.join(", "));
        }
        if self.is_cold {
            text += "  coldStandby: true\n";
        } else if self.takes_over {
            text += "  ifAllFail: takeOver\n";
        }
        text += self.kind_line();
        if let Some(patience) = self.patience() {
            text += &format!("  failover: {{patience: {}}}\n", in_seconds(patience));
        }
        text
    }
}

fn uplink_lines(uplink: &Uplink) -> String {
    let subnets: Vec<String> = uplink.subnets.iter().map(ToString::to_string).collect();
    let gateways: Vec<String> = uplink.gateways.iter().map(ToString::to_string).collect();
    let mut text = format!("  uplink:\n    interface: {}\n", scalar(uplink.interface.as_str()));
    text += &format!("    subnets: {}\n", list(subnets.iter().map(String::as_str)));
    if !gateways.is_empty() {
        text += &format!("    gateways: {}\n", list(gateways.iter().map(String::as_str)));
    }
    text
}

impl HostDraft {
    fn file(&self, name: &NodeName, from: &str, url: Option<&str>) -> String {
        let url = match url {
            Some(url) => scalar(url).to_string(),
            None => format!(
                "{URL}   # placeholder: enter the URL of the repository that holds these manifests"
            ),
        };
        let mut text = format!(
            "# The configuration of node {name}, from {from}. Install it as /etc/rendezvip/node.yaml on that host.\n\
             # The .rendezvipignore in this directory keeps the file out of the manifests.\n\
             apiVersion: rendezvip/v1\nkind: Agent\nnode: {}\nsource:\n  git:\n    \
             url: {url}\n",
            scalar(name.as_str())
        );
        if !self.checks.is_empty() {
            text += "checks:\n";
        }
        for (name, check) in &self.checks {
            let probe = match &check.probe {
                ProbeDraft::Process(process) => format!("process: {}", scalar(process)),
                ProbeDraft::Exec(words) => {
                    format!("exec: {}", list(words.iter().map(String::as_str)))
                }
                ProbeDraft::Tcp(address) => format!("tcp: {}", scalar(address)),
                ProbeDraft::Http(url) => format!("http: {}", scalar(url)),
            };
            text += &format!(
                "  {}: {{{probe}, interval: {}, timeout: {}, fall: {}, rise: {}}}\n",
                scalar(name.as_str()),
                in_seconds(check.interval),
                in_seconds(check.timeout),
                check.fall,
                check.rise,
            );
        }
        if !(self.acquired.is_empty() && self.released.is_empty()) {
            text += "hooks:\n";
            for (hook, _) in self.scripts() {
                text += &format!("  {hook}: [/etc/rendezvip/{hook}]\n");
            }
        }
        text
    }

    /// Whether the node configuration has checks or hooks.
    pub fn has_own_commands(&self) -> bool {
        !(self.checks.is_empty() && self.acquired.is_empty() && self.released.is_empty())
    }

    fn hooks(&self) -> [(&'static str, &Vec<String>); 2] {
        [("acquired", &self.acquired), ("released", &self.released)]
    }

    /// The programs of its checks and hooks that the service does not see on the host. A file that
    /// a check only reads is none.
    pub fn hidden_programs(&self) -> BTreeSet<&str> {
        let words = self.checks.values().flat_map(|check| match &check.probe {
            ProbeDraft::Exec(words) => &words[..],
            ProbeDraft::Process(_) | ProbeDraft::Tcp(_) | ProbeDraft::Http(_) => &[],
        });
        let commands = words
            .chain(&self.acquired)
            .chain(&self.released)
            .filter(|command| !command.starts_with("test "));
        commands.flat_map(|command| hidden_files(command)).collect()
    }

    /// The name and the text of each systemd unit for this host, which has these pools, and of
    /// each unit's file of commands.
    pub fn unit_files(&self, pools: &BTreeMap<PoolName, PoolDraft>) -> Vec<(String, String)> {
        let mut files = Vec::new();
        for (name, text) in self.units(pools) {
            let (text, commands) = command_file::split(&name, &text);
            files.extend(commands.map(|commands| (command_file::name(&name), commands)));
            files.push((name, text));
        }
        files
    }

    fn units(&self, pools: &BTreeMap<PoolName, PoolDraft>) -> Vec<(String, String)> {
        let code_of = |name: &PoolName| match pools.get(name) {
            Some(pool) if pool.is_single_instance() => ExitCode::Counts,
            _ => ExitCode::Ignored,
        };
        let conntrackd = self.conntrackd.iter().flat_map(|(pool, it)| it.conntrackd_units(pool));
        let hooks =
            self.root_hooks.iter().flat_map(|(pool, it)| it.script_units(pool, code_of(pool)));
        let checks = self.check_units.iter().map(|(name, it)| it.file(name));
        let delay = self.start_delay.map(|it| (delay_unit::NAME.to_owned(), delay_unit::text(it)));
        conntrackd.chain(hooks).chain(checks).chain(delay).collect()
    }

    /// The name and the script of each hook that has commands.
    pub fn scripts(&self) -> impl Iterator<Item = (&'static str, String)> {
        self.hooks().into_iter().filter(|(_, lines)| !lines.is_empty()).map(|(hook, lines)| {
            let script = format!(
                "#!/bin/sh\n# Install it as /etc/rendezvip/{hook}, with the group rendezvip and \
                 mode 0750.\n# The arguments are VIPs of any pool, so each line looks for a VIP of \
                 its own pool.\n{}\n",
                lines.join("\n")
            );
            (hook, script)
        })
    }
}

/// Divides pools into the steps of a migration. A few pools move one at a time. With more pools,
/// the first one moves alone, and all others in a second step.
pub(crate) fn together<T>(all: &[T]) -> impl Iterator<Item = &[T]> {
    const FEW: usize = 4;
    let (first, rest) = all.split_at(all.len().min(1));
    let size = if all.len() > FEW { rest.len() } else { 1 };
    first.chunks(1).chain(rest.chunks(size))
}

/// The name of a node of which only the address is known.
pub(crate) fn name_of_address(address: IpAddr) -> NodeName {
    let text = format!("node-{}", address.to_string().replace(['.', ':'], "-"));
    let text = text.trim_end_matches('-').to_owned();
    // Digits, hexadecimal letters and inner dashes are always a subdomain.
    NodeName::new(&text).unwrap_or_else(|_| fallback("node"))
}

/// Converts a name of another program to a valid one. Uses `fallback_name` if no character is left.
pub(crate) fn named<T: std::str::FromStr>(text: &str, fallback_name: &str) -> T {
    let lower: String = text
        .to_lowercase()
        .chars()
        .map(|sign| {
            if sign.is_ascii_lowercase() || sign.is_ascii_digit() || sign == '.' {
                sign
            } else {
                '-'
            }
        })
        .collect();
    let labels: Vec<&str> =
        lower.split('.').map(|label| label.trim_matches('-')).filter(|l| !l.is_empty()).collect();
    let text: String = labels.join(".").chars().take(60).collect();
    let text = text.trim_matches(['-', '.']);
    text.parse().unwrap_or_else(|_| fallback(fallback_name))
}

/// Like [`named`], but appends a number if the name is taken.
pub(crate) fn free_name<T: std::str::FromStr>(
    text: &str,
    fallback_name: &str,
    is_free: impl Fn(&T) -> bool,
) -> T {
    let name = named(text, fallback_name);
    if is_free(&name) { name } else { numbered_name(text, fallback_name, is_free) }
}

/// The first free name among `TEXT-2`, `TEXT-3` and so on.
pub(crate) fn numbered_name<T: std::str::FromStr>(
    text: &str,
    fallback_name: &str,
    is_free: impl Fn(&T) -> bool,
) -> T {
    // `named` would cut the number off a long text.
    let stem: String = text.chars().take(50).collect();
    let mut names = (2..).map(|number| named(&format!("{stem}-{number}"), fallback_name));
    names.find(is_free).expect("there are more numbers than names")
}

/// All items, separated by commas.
pub(crate) fn joined<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

fn fallback<T: std::str::FromStr>(name: &str) -> T {
    match name.parse() {
        Ok(name) => name,
        Err(_) => unreachable!("{name} is a name"),
    }
}

pub(crate) fn list<'a>(items: impl Iterator<Item = &'a str>) -> String {
    format!("[{}]", items.map(scalar).collect::<Vec<_>>().join(", "))
}

fn mapping(indent: &str, entries: &BTreeMap<String, String>) -> String {
    entries
        .iter()
        .map(|(key, value)| format!("{indent}{}: {}\n", scalar(key), scalar(value)))
        .collect()
}

/// A duration in seconds, as keepalived's files have it, so that people recognise the number.
fn in_seconds(duration: Duration) -> String {
    match duration.as_millis() {
        ms if ms % 1000 == 0 => format!("{}s", ms / 1000),
        ms => format!("{ms}ms"),
    }
}
