//! `kind: Cluster`: the settings that all nodes share.
//!
//! In: a document. Out: [`Cluster`]. Not here: reading by a table (`table`), a second Cluster
//! (`cross`).

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::super::borders::{self, Borders};
use super::super::diagnostic::{Code, Location, Span, quoted};
use super::super::field::{Absent, Form, Word, pattern, words};
use super::super::listing::is_relative;
use super::super::reader::{Reader, place};
use super::super::table::{Row, digested, keep, row};
use super::super::tree::Node;
use super::labels;
use rendezvip_types::name::ClusterName;
use rendezvip_wire::level::Level;

/// The shortest and the longest heartbeat.
pub(crate) const HEARTBEAT: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_secs(10));

/// `failover.patience` of a Cluster that does not set it. keepalived's defaults wait as long.
pub const PATIENCE: Duration = Duration::from_secs(3);

/// The longest patience.
pub const LONGEST_PATIENCE: Duration = Duration::from_secs(30);

/// `kind: Cluster`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// `metadata.name`.
    pub name: ClusterName,
    /// How VIPs are spread over the nodes.
    pub placement: PlacementMode,
    /// How fast a dead node is noticed.
    pub failover: Failover,
    /// The third party that decides which of two nodes continues.
    #[serde(default, skip_serializing_if = "TieBreaker::is_none")]
    pub tie_breaker: TieBreaker,
    /// The source of the nodes, unless Node documents declare them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes_from: Option<NodesFrom>,
    /// The layout of the status files.
    #[serde(default, skip_serializing_if = "StatusLayout::is_full")]
    pub status_layout: StatusLayout,
    /// The directories of teams. They only decide whether a commit is valid, so they are in no
    /// digest.
    #[serde(default, skip_serializing_if = "Borders::is_empty")]
    pub borders: Borders,
    /// The repository may leave the cluster without a VIP. Only the check of a change reads it
    /// (`change`), so it is in no digest and in nothing that is stored.
    #[serde(skip)]
    pub allow_empty: bool,
    /// When the nodes load the commit. The rollout affects no VIP, so it is neither digested nor
    /// stored.
    #[serde(skip)]
    pub rollout: Rollout,
}

/// `spec.nodesFrom.kubernetes` of a Cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodesFrom {
    /// The labels that a Node needs.
    pub selector: BTreeMap<String, String>,
}

/// `spec.rollout` of a Cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    /// The clusters of the same repository that run a commit first.
    pub after: Vec<ClusterName>,
    /// For how long they have to run it without an incident.
    pub soak: Duration,
    /// The commit waits until another one sets this to false.
    pub hold: bool,
}

impl Default for Rollout {
    fn default() -> Self {
        Self { after: Vec::new(), soak: Duration::from_secs(1_800), hold: false }
    }
}

/// `spec.placement` of a Cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PlacementMode {
    /// Rendezvous order, with a cap of 1.25 times a node's share in each pool.
    #[default]
    Balanced,
    /// Rendezvous order alone: MetalLB's order at equal weights.
    Rendezvous,
}

impl Word for PlacementMode {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("balanced", Self::Balanced, "No node has more than 1.25 times its share of a pool."),
        ("rendezvous", Self::Rendezvous, "By hash alone, in MetalLB's order."),
    ];
}

/// `spec.tieBreaker` of a Cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TieBreaker {
    /// Two nodes need each other for a quorum.
    #[default]
    None,
    /// The node whose push the git server takes has a quorum by itself.
    Git,
    /// A node without a quorum takes VIPs of `available` pools only while its gateway answers.
    Gateway,
}

impl TieBreaker {
    fn is_none(&self) -> bool {
        *self == Self::None
    }
}

impl Word for TieBreaker {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("none", Self::None, "Two nodes need each other for a quorum."),
        ("git", Self::Git, "The git server lets one of two nodes continue. Never two owners."),
        (
            "gateway",
            Self::Gateway,
            "For `available` pools: take over only while the default gateway answers.",
        ),
    ];
}

/// A layout of the status files. Only nodes of 0.7.0 obey `spec.statusLayout`, but the value is part
/// of the digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StatusLayout {
    /// The files of pools and nodes repeat the cluster's revision and conditions.
    #[default]
    Full,
    /// Each fact is in one file.
    Compact,
}

impl StatusLayout {
    /// Whether the files have the repetitions.
    pub fn is_full(&self) -> bool {
        *self == Self::Full
    }
}

impl Word for StatusLayout {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("full", Self::Full, "Has no effect, and causes a warning."),
        ("compact", Self::Compact, "Each fact is in one file, so diffs are small."),
    ];
}

/// `spec.failover` of a Cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failover {
    /// The time between two heartbeats of a pair of nodes.
    pub heartbeat: Duration,
    /// How long a stall of a node may be before the others call it dead.
    pub profile: Profile,
    /// True if the repository declares no heartbeat. Each node then tunes its own lease.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adapts: bool,
    /// How long a silent host may be merely paused.
    #[serde(default = "default_patience", skip_serializing_if = "is_default_patience")]
    pub patience: Duration,
}

const fn default_patience() -> Duration {
    PATIENCE
}

fn is_default_patience(patience: &Duration) -> bool {
    *patience == PATIENCE
}

impl Failover {
    /// The repository declares this heartbeat.
    pub const fn declared(heartbeat: Duration, profile: Profile) -> Self {
        Self { heartbeat, profile, adapts: false, patience: PATIENCE }
    }
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_millis(100),
            profile: Profile::Default,
            adapts: true,
            patience: PATIENCE,
        }
    }
}

/// `spec.failover.profile` of a Cluster. The tolerated stall is the protocol's `Timing::slack`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Profile {
    /// Tolerates a stall of 0.6 heartbeats.
    #[default]
    Default,
    /// Tolerates a stall of 0.25 heartbeats, and finds a dead node sooner.
    Fast,
}

impl Word for Profile {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("default", Self::Default, "Tolerates a stall of 0.6 heartbeats."),
        ("fast", Self::Fast, "Tolerates a stall of 0.25 heartbeats."),
    ];
}

/// A Cluster as its document has it.
#[derive(Debug, Default)]
pub(in super::super) struct Draft {
    name: Option<ClusterName>,
    placement: PlacementMode,
    failover: Failover,
    pub tie_breaker: TieBreaker,
    status_layout: StatusLayout,
    allow_empty: bool,
    rollout: Rollout,
    nodes_from: Option<NodesFrom>,
    pub nodes_from_place: Option<Location>,
    pub heartbeat_place: Option<Location>,
    pub full_layout_place: Option<Location>,
    /// The places of the clusters in `rollout.after`.
    pub after_places: Vec<Location>,
    /// The entries of `include`, which decide which files are read and are no setting.
    pub include: Vec<(String, Span)>,
    pub borders: Vec<borders::Written>,
}

impl Draft {
    pub(crate) const fn patience(&self) -> Duration {
        self.failover.patience
    }
    /// Its name, if it could be read.
    pub(crate) fn name(&self) -> Option<&ClusterName> {
        self.name.as_ref()
    }

    /// The Cluster, if its name could be read.
    pub(crate) fn cluster(&self) -> Option<Cluster> {
        Some(Cluster {
            name: self.name.clone()?,
            placement: self.placement,
            failover: self.failover,
            tie_breaker: self.tie_breaker,
            nodes_from: self.nodes_from.clone(),
            status_layout: self.status_layout,
            borders: self.borders.iter().map(|it| (it.name.clone(), it.border.clone())).collect(),
            allow_empty: self.allow_empty,
            rollout: self.rollout.clone(),
        })
    }
}

fn include(r: &mut Reader<'_>, node: &Node) -> Vec<(String, Span)> {
    let mut entries = Vec::new();
    let mut seen = BTreeMap::new();
    for item in r.list(node, "include").unwrap_or_default() {
        let Some(text) = r.text(item, "an entry of include") else { continue };
        if !is_relative(text) {
            let help = "write a path relative to the directory of this file, such as `../common`";
            r.error(
                Code::BadInclude,
                item.span,
                format!("{} is not a relative path", quoted(text)),
                help,
            );
            continue;
        }
        entries.extend(r.once(&mut seen, text.to_owned(), item.span, "include"));
    }
    entries
}

/// Every field of a Cluster.
pub(in super::super) static FIELDS: &[Row<Draft, Cluster>] = &[
    digested(
        "metadata.name",
        Form::Text(&pattern::NAME),
        Absent::Required,
        "The cluster's name. Nodes ignore messages from clusters with another name, even if the key is the same.",
        "lab",
        |r, _, node, draft| draft.name = r.name(node, "a Cluster's name"),
        |cluster, lines| lines.add("cluster", &cluster.name),
    ),
    digested(
        "spec.placement",
        Form::Words(words::<PlacementMode>),
        Absent::Value("balanced"),
        "The placement strategy. `balanced` limits each node to 1.25 times its share of a pool. `rendezvous` has no \
         limit and chooses nodes in the same order as MetalLB.",
        "rendezvous",
        |r, _, node, draft| keep(&mut draft.placement, r.word(node, "placement")),
        |cluster, lines| lines.word("placement", cluster.placement),
    ),
    row(
        "spec.failover",
        Form::Mapping,
        Absent::Value("{profile: default}"),
        "Timing of failure detection. While a change reaches the nodes one at a time, the longer time applies.",
        "{heartbeat: 200ms}",
        |_, _, _, _| {},
    ),
    digested(
        "spec.failover.heartbeat",
        Form::Text(&pattern::DURATION),
        Absent::Means("100ms, or 50ms by multicast"),
        "Interval between the heartbeats of each two nodes, 20ms to 10s. All failover times scale with it. Without \
         it, each node [tunes its own failover time](faults.md#times).",
        "200ms",
        |r, _, node, draft| {
            keep(
                &mut draft.failover.heartbeat,
                r.duration_within(node, "heartbeat", HEARTBEAT.0, HEARTBEAT.1),
            );
            draft.failover.adapts = false;
            draft.heartbeat_place = Some(place(r, node.span));
        },
        |cluster, lines| {
            let Failover { heartbeat, adapts, .. } = cluster.failover;
            if heartbeat != Failover::default().heartbeat {
                lines.add("heartbeat", heartbeat.as_millis());
            } else if !adapts {
                // Declaring the default value ends the tuning.
                lines.append("heartbeat", heartbeat.as_millis());
            }
        },
    ),
    digested(
        "spec.failover.profile",
        Form::Words(words::<Profile>),
        Absent::Value("default"),
        "`fast` keeps a short failover time on a host that stalls, and tolerates only 25 ms there. `default` is as \
         fast on calm hosts. See [times](faults.md#times).",
        "fast",
        |r, _, node, draft| keep(&mut draft.failover.profile, r.word(node, "profile")),
        |cluster, lines| lines.word("profile", cluster.failover.profile),
    ),
    digested(
        "spec.failover.patience",
        Form::Text(&pattern::DURATION),
        Absent::Value("3s"),
        "How long a silent host may be merely [paused](faults.md#pauses), up to 30s. Its connections are not reset and \
         its single-instance pools do not move before then. Also the longest failover time that a node chooses.",
        "10s",
        |r, _, node, draft: &mut Draft| {
            keep(
                &mut draft.failover.patience,
                r.duration_within(node, "patience", Duration::ZERO, LONGEST_PATIENCE),
            );
        },
        |cluster: &Cluster, lines| {
            if cluster.failover.patience != PATIENCE {
                lines.add("patience", cluster.failover.patience.as_millis());
            }
        },
    ),
    digested(
        "spec.tieBreaker",
        Form::Words(words::<TieBreaker>),
        Absent::Value("none"),
        "Decides which of [two hosts](two-hosts.md) continues. `git` lets one of them serve all pools. `gateway` keeps a \
         node that its default gateway does not answer from taking over `available` pools.",
        "git",
        |r, _, node, draft: &mut Draft| keep(&mut draft.tie_breaker, r.word(node, "tieBreaker")),
        |cluster: &Cluster, lines| lines.word("tieBreaker", cluster.tie_breaker),
    ),
    digested(
        "spec.nodesFrom",
        Form::Mapping,
        Absent::Means("Node documents declare the nodes"),
        "Takes up to 15 nodes from Kubernetes, as they come and go. The cluster then has no Node \
         documents and no `tieBreaker`, and all pools have `services`.",
        "{kubernetes: {}}",
        |r, key, _, draft: &mut Draft| {
            draft.nodes_from_place = Some(place(r, key.span));
            draft.nodes_from = Some(NodesFrom::default());
        },
        |cluster: &Cluster, lines| lines.flag("nodesFrom", cluster.nodes_from.is_some()),
    ),
    row(
        "spec.nodesFrom.kubernetes",
        Form::Mapping,
        Absent::Required,
        "The Nodes of the Kubernetes cluster in the node configuration. `{}` selects all.",
        "{}",
        |_, _, _, _| {},
    ),
    digested(
        "spec.nodesFrom.kubernetes.matchLabels",
        Form::Map(&pattern::LABEL),
        Absent::Means("every Node"),
        "Only Nodes with all of these labels take part.",
        "{role: ingress}",
        |r, _, node, draft| {
            draft.nodes_from = Some(NodesFrom { selector: labels(r, node, "matchLabels") });
        },
        |cluster, lines| {
            for (key, value) in cluster.nodes_from.iter().flat_map(|from| &from.selector) {
                lines.add("selectNode", format_args!("{key}\t{value}"));
            }
        },
    ),
    digested(
        "spec.statusLayout",
        Form::Words(words::<StatusLayout>),
        Absent::Means("`compact`"),
        "Has no effect once all nodes are upgraded, because they write only the compact [status files](status-branch.md#files).",
        "compact",
        |r, _, node, draft: &mut Draft| {
            let layout = r.word(node, "statusLayout");
            if layout == Some(StatusLayout::Full) {
                draft.full_layout_place = Some(place(r, node.span));
            }
            keep(&mut draft.status_layout, layout);
        },
        |cluster: &Cluster, lines| lines.word("statusLayout", cluster.status_layout),
    ),
    row(
        "spec.allowEmpty",
        Form::Boolean,
        Absent::Value("false"),
        "`true` allows a commit that leaves the cluster without a VIP. Otherwise the nodes refuse it and keep their \
         VIPs ([RV0218](errors.md#rv0218)).",
        "true",
        |r, _, node, draft| keep(&mut draft.allow_empty, r.boolean(node, "allowEmpty")),
    ),
    row(
        "spec.rollout",
        Form::Mapping,
        Absent::Means("each commit at once"),
        "Delays a commit until [other clusters have run it](sites.md#one-site-at-a-time). Nodes read this \
         setting from the new commit. Remove it there to skip the wait.",
        "{after: [staging], soak: 30m}",
        |_, _, _, _| {},
    ),
    row(
        "spec.rollout.after",
        Form::Set(&pattern::NAME),
        Absent::Means("none"),
        "Clusters of the same repository that run a commit first.",
        "[staging]",
        |r, _, node, draft| {
            let names = r.names::<ClusterName>(node, "after", "a cluster");
            draft.after_places = names.iter().map(|(_, span)| place(r, *span)).collect();
            draft.rollout.after = names.into_iter().map(|(name, _)| name).collect();
        },
    ),
    row(
        "spec.rollout.soak",
        Form::Text(&pattern::DURATION),
        Absent::Value("30m"),
        "Time for which each of them must run the commit with all VIPs served and without an incident. `0s` does not wait.",
        "10m",
        |r, _, node, draft| keep(&mut draft.rollout.soak, r.duration(node, "soak")),
    ),
    row(
        "spec.rollout.hold",
        Form::Boolean,
        Absent::Value("false"),
        "`true` keeps the nodes at the commit that they run, until a later one leaves it out.",
        "true",
        |r, _, node, draft| keep(&mut draft.rollout.hold, r.boolean(node, "hold")),
    ),
    row(
        "spec.include",
        Form::Set(&pattern::RELATIVE),
        Absent::Means("none"),
        "Directories and files of the same repository whose manifests also belong to this cluster. Paths are relative \
         to the directory of this file, stay inside the repository, and contain no other `Cluster`. [Clusters \
         share](sites.md#share-manifests) them.",
        "[../common]",
        |r, _, node, draft| draft.include = include(r, node),
    ),
    row(
        "spec.borders",
        Form::Mapping,
        Absent::Means("any file may declare anything"),
        "The directories of [teams](teams.md), by name. Their files may declare only pools. See [borders](#borders).",
        "{shop: {directory: teams/shop, addresses: [10.99.1.0/28]}}",
        |r, _, node, draft: &mut Draft| draft.borders = borders::read(r, node),
    )
    .since(Level::OWN, |cluster: &Cluster| !cluster.borders.is_empty()),
    row(
        "spec.borders.*",
        Form::Mapping,
        Absent::Means("none"),
        "The border of one team.",
        "{directory: teams/shop, addresses: [10.99.1.0/28]}",
        |_, _, _, _| {},
    ),
    row(
        "spec.borders.*.directory",
        Form::Text(&pattern::RELATIVE),
        Absent::Required,
        "The team's directory, relative to that of this file: below it, or in `include`. It need not exist yet.",
        "teams/shop",
        |_, _, _, _| {},
    ),
    row(
        "spec.borders.*.addresses",
        Form::Some(&pattern::ADDRESSES),
        Absent::Required,
        "The addresses, ranges and CIDRs that only this directory may use. They may be of any size.",
        "[10.99.1.0/28, \"fd99:1::/64\"]",
        |_, _, _, _| {},
    ),
];
