//! The objects in the files: pools, advertisements, Services, nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::allocation::Allocation;
use super::speakers::{Speakers, Taint};
use super::yaml::Location;
use crate::draft::{Draft, Fate, NodeDraft};
use rendezvip_manifest::addresses::Range;
use rendezvip_manifest::selector::Selector;
use rendezvip_types::name::{InterfaceName, NodeName};

/// The content of all files.
#[derive(Default)]
pub(crate) struct Objects {
    /// Whether the pools become pools with `services`.
    pub is_on_demand: bool,
    /// Pools.
    pub pools: Vec<Pool>,
    /// L2Advertisements.
    pub advertisements: Vec<Advertisement>,
    /// Nodes.
    pub nodes: BTreeMap<NodeName, NodeDraft>,
    /// The taints of the nodes, and where the files have the nodes.
    pub taints: BTreeMap<NodeName, (Vec<Taint>, Location)>,
    /// The DaemonSet that announces.
    pub speakers: Speakers,
    /// The nodes on which no speaker runs.
    pub without_speaker: BTreeSet<NodeName>,
    /// Addresses of Services.
    pub used: BTreeMap<IpAddr, Used>,
    /// Whether the files list the Services of a whole cluster.
    pub has_all_services: bool,
    /// The Services that a cluster printed, by namespace and name.
    pub live: BTreeSet<(String, String)>,
    /// Services of a repository whose address no file has.
    pub unaddressed: Vec<Unaddressed>,
    /// Whether any file has an advertisement, for whatever protocol.
    pub advertised: bool,
    /// The first line of a BGP pool or peer in the configuration before 0.13.
    pub old_bgp: Option<Location>,
    /// The node that announces a Service, by namespace and name.
    pub announcers: BTreeMap<(String, String), NodeName>,
    /// The Nodes with a ready endpoint of a Service, by namespace and name.
    pub endpoints: BTreeMap<(String, String), BTreeSet<String>>,
    /// Kinds of other programs, by file, and the first line with one.
    pub others: BTreeMap<Arc<str>, (u32, BTreeSet<String>)>,
}

/// A pool.
pub(crate) struct Pool {
    /// The pool's name.
    pub name: String,
    /// The pool's namespace.
    pub namespace: String,
    /// The pool's labels.
    pub labels: BTreeMap<String, String>,
    /// The pool's first line.
    pub place: Location,
    /// Ranges and CIDRs.
    pub entries: Vec<(String, Location)>,
    /// `avoidBuggyIPs`.
    pub avoid_buggy: bool,
    /// `autoAssign`: Services get its addresses without asking for them.
    pub auto_assign: bool,
    /// `serviceAllocation`.
    pub allocation: Option<Allocation>,
    /// The kind of object that declares the pool.
    pub source: Source,
}

/// The kind of object that declares a pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    /// An IPAddressPool.
    Resource,
    /// An AddressPool, until 0.13.
    Legacy,
    /// The configuration before 0.13.
    Config,
}

impl Pool {
    /// Whether one of the pool's entries has the address.
    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        let mut ranges = self.entries.iter().filter_map(|(entry, _)| ends(entry));
        ranges.any(|range| (range.first..=range.last).contains(&address))
    }

    /// Whether MetalLB announces the pool without an advertisement.
    pub(crate) fn is_announced(&self) -> bool {
        self.source != Source::Resource
    }
}

/// An L2Advertisement.
pub(crate) struct Advertisement {
    /// The advertisement's name.
    pub name: String,
    /// The advertisement's namespace.
    pub namespace: String,
    /// The advertisement's first line.
    pub place: Location,
    /// `ipAddressPools`.
    pub pools: Vec<String>,
    /// `ipAddressPoolSelectors`.
    pub pool_selectors: Vec<Selector>,
    /// `nodeSelectors`.
    pub node_selectors: Vec<Selector>,
    /// `serviceSelectors`.
    pub service_selectors: Vec<Selector>,
    /// `preferredNodeSelectors`, each with its weight.
    pub preferred: Vec<(u32, Selector)>,
    /// `interfaces`.
    pub interfaces: Vec<InterfaceName>,
}

impl Advertisement {
    /// Whether the advertisement applies to all pools.
    pub(crate) const fn covers_all(&self) -> bool {
        self.pools.is_empty() && self.pool_selectors.is_empty()
    }

    /// Whether the advertisement applies to the pool.
    pub(crate) fn covers(&self, pool: &Pool) -> bool {
        self.covers_all() || self.pools.contains(&pool.name) || self.finds(pool)
    }

    /// Whether a selector of the advertisement matches the pool.
    pub(crate) fn finds(&self, pool: &Pool) -> bool {
        self.pool_selectors.iter().any(|selector| selector.selects(&pool.labels))
    }

    /// Whether both advertisements announce from the same nodes, on the same interfaces.
    pub(crate) fn is_like(&self, other: &Self) -> bool {
        self.node_selectors == other.node_selectors
            && self.interfaces == other.interfaces
            && self.preferred == other.preferred
    }

    /// Whether the advertisement applies to a Service with this address.
    pub(crate) fn serves(&self, used: &Used) -> bool {
        let is_selected = |labels: &BTreeMap<String, String>| {
            self.service_selectors.iter().any(|it| it.selects(labels))
        };
        self.service_selectors.is_empty() || used.labels.iter().any(is_selected)
    }
}

/// An address in use.
pub(crate) struct Used {
    /// The first address of its Service, by which MetalLB elects the node.
    pub first: IpAddr,
    /// The labels of each Service with this address.
    pub labels: Vec<BTreeMap<String, String>>,
    /// The first line of the first Service with this address.
    pub place: Location,
    /// The Service's namespace and name.
    pub service: (String, String),
    /// The namespaces of all Services with this address.
    pub namespaces: BTreeSet<String>,
    /// The Service's `loadBalancerClass`.
    pub class: Option<String>,
    /// Whether only nodes with an endpoint of the Service may announce the address.
    pub is_local: bool,
    /// The Service's `selector`.
    pub pod_selector: BTreeMap<String, String>,
    /// Ports on which the nodes answer with status 200 if they have an endpoint.
    pub health_ports: BTreeSet<u16>,
}

impl Objects {
    /// The used addresses of a pool.
    pub(crate) fn used_in<'a>(&'a self, pool: &'a Pool) -> impl Iterator<Item = &'a Used> {
        self.used.iter().filter(|(address, _)| pool.contains(**address)).map(|(_, used)| used)
    }

    /// The node that announces an address today, if a ServiceL2Status tells.
    pub(crate) fn announcer(&self, address: IpAddr) -> Option<&NodeName> {
        self.announcers.get(&self.used.get(&address)?.service)
    }

    /// Notes what was skipped in a file.
    pub(crate) fn end_of_file(&mut self, file: &str, draft: &mut Draft) {
        if let Some((line, kinds)) = self.others.remove(file) {
            let kinds: Vec<String> = kinds.into_iter().collect();
            let message =
                format!("objects that are not MetalLB's are skipped: {}", kinds.join(", "));
            draft.note(Fate::Lost, (file, line), message);
        }
    }
}

/// A Service of a repository whose address no file has.
pub(crate) struct Unaddressed {
    /// The Service's namespace, if the file has it.
    pub namespace: Option<String>,
    /// The Service's name.
    pub name: String,
    /// The Service's first line.
    pub place: Location,
    /// The pool that the Service asks for. `None` stands for any pool with `autoAssign`.
    pub pool: Option<String>,
}

impl Unaddressed {
    /// Whether the Service's address may be in the pool.
    pub(crate) fn may_use(&self, pool: &Pool) -> bool {
        self.pool.as_ref().map_or(pool.auto_assign, |name| *name == pool.name)
    }
}

/// The first and the last address of an entry, however wide it is.
pub(crate) fn ends(entry: &str) -> Option<Range> {
    if let Ok(net) = entry.trim().parse::<IpNet>() {
        return Some(Range { first: net.network(), last: net.broadcast() });
    }
    let (first, last) = entry.split_once('-').unwrap_or((entry, entry));
    Some(Range { first: first.trim().parse().ok()?, last: last.trim().parse().ok()? })
}
