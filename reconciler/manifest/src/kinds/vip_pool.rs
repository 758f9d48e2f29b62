//! `kind: VipPool`: addresses that move between nodes.
//!
//! In: a document. Out: a draft of [`Pool`], its addresses not yet expanded. Not here: reading by a
//! table (`table`), addresses that two pools claim (`cross`).
//!
//! A new field is a member of [`Pool`], its default, and a row of the table.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::super::about::{self, About, Named};
use super::super::addresses::{self, Range, runs};
use super::super::check::{self, Check};
use super::super::diagnostic::{Code, Diagnostic, Location, Span, quoted};
use super::super::field::{Absent, Form, Word, pattern, words};
use super::super::neighbours;
use super::super::reader::{self, Reader, place, text_of};
use super::super::selector;
use super::super::sender;
use super::super::services::{self, MAX_PRIORITY, Reservation, Services};
use super::super::table::{Row, digested, keep, row};
use super::super::tree::{self, Value};
use super::super::uplink::{self, Uplink};
use super::super::virtual_mac::{self, Macs};
use super::cluster::LONGEST_PATIENCE;
use super::labels;
use super::node::Node;
use super::pool_kind::PoolKind;
use rendezvip_types::name::{CheckName, HostName, InterfaceName, NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

/// The default `handover.linger` of an active-active pool: a working day, so that an SSH session and
/// the connections of a database pool survive an upgrade.
pub const LINGER: Duration = Duration::from_secs(10 * 3600);

/// How long the old owner accepts traffic by default without any connection, for clients that
/// ignore announcements.
const ACCEPTS: Duration = Duration::from_secs(30);

/// `kind: VipPool`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pool {
    /// All addresses, expanded, ascending, each once.
    pub addresses: Vec<Vip>,
    /// Interfaces that may carry the VIPs, in order of preference. Empty: the interface whose
    /// subnet holds the address.
    pub interfaces: Vec<InterfaceName>,
    /// An interface without addresses of the nodes, for the VIPs in its subnets.
    pub uplink: Option<Uplink>,
    /// `nodeSelector.matchLabels`; empty selects every node.
    pub selector: BTreeMap<String, String>,
    /// Nodes that go before the order of the hash and before the cap, in order of preference.
    pub prefer: Vec<NodeName>,
    /// The rules for Kubernetes Services. See [`Pool::is_on_demand`].
    pub services: Option<Services>,
    /// Where the address is configured.
    pub attach: Attach,
    /// The MAC addresses that move with the VIPs. Only VIPs of a pool with `together` share one.
    pub macs: Macs,
    /// Which nodes serve the clients.
    pub spread: Spread,
    /// All addresses of the pool have one owner.
    pub together: bool,
    /// `activeActive`, as the pool declares it. See [`Pool::kind`].
    pub active_active: bool,
    /// `singleInstance`, as the pool declares it. See [`Pool::is_single_instance`].
    pub single_instance: bool,
    /// `coldStandby`, as the pool declares it. See [`Pool::has_cold_standbys`].
    pub cold_standby: bool,
    /// When a node that came back gets its VIPs back.
    pub failback: Failback,
    /// `handover.linger`, unless it is the default of an active-active pool. See [`Pool::linger`].
    pub linger: Option<Duration>,
    /// `handover.finish`: how long services on the old owner may take to stop before they start on
    /// the new one.
    pub finish: Duration,
    /// `failover.patience`, if the pool sets it.
    pub patience: Option<Duration>,
    /// Hosts use the VIPs as their gateway: connections that the owner routes also survive a
    /// planned move.
    pub gateway: bool,
    /// `source.to`: networks to which the owner sends from the VIP.
    pub sends_to: BTreeSet<IpNet>,
    /// `neighbours.ask`: hosts that a new owner treats like routers.
    pub neighbours: BTreeSet<IpAddr>,
    /// `neighbours.verify`: a new owner checks whether the routers followed.
    pub verifies: bool,
    /// Behaviour without a majority.
    pub partition: Partition,
    /// Checks that have to pass on the owner.
    pub health: Vec<CheckName>,
    /// The checks of `health` that the pool itself declares. The node configurations define the
    /// others.
    pub checks: BTreeMap<CheckName, Check>,
    /// The pool's owner while its checks fail everywhere.
    pub if_all_fail: IfAllFail,
    /// The owners stay as they are.
    pub suspend: bool,
    /// The description and the annotations. No decision depends on them.
    pub about: About,
    /// The names of the VIPs in DNS, the one for reverse lookups first. No decision depends on
    /// them.
    pub names: BTreeMap<Vip, Vec<HostName>>,
}

/// An active-active pool without addresses. `pool_kind` has the defaults of the other kinds.
impl Default for Pool {
    fn default() -> Self {
        Self {
            addresses: Vec::new(),
            interfaces: Vec::new(),
            uplink: None,
            selector: BTreeMap::new(),
            prefer: Vec::new(),
            services: None,
            attach: Attach::Interface,
            macs: Macs::new(),
            spread: Spread::None,
            together: false,
            active_active: false,
            single_instance: false,
            cold_standby: false,
            failback: Failback::After(Duration::from_secs(10)),
            linger: None,
            finish: Duration::ZERO,
            patience: None,
            gateway: false,
            sends_to: BTreeSet::new(),
            neighbours: BTreeSet::new(),
            verifies: true,
            partition: Partition::Strict,
            health: Vec::new(),
            checks: BTreeMap::new(),
            if_all_fail: IfAllFail::Keep,
            suspend: false,
            about: About::default(),
            names: BTreeMap::new(),
        }
    }
}

impl Pool {
    /// Whether a node with failing checks would take the VIPs, and then start their service.
    pub fn has_cold_standbys(&self) -> bool {
        self.cold_standby && self.if_all_fail == IfAllFail::TakeOver
    }

    /// Whether the pool selects this node by its labels.
    pub fn selects(&self, node: &Node) -> bool {
        self.matches(&node.labels)
    }

    /// Whether the pool selects a node with these labels.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.selector.iter().all(|(key, value)| labels.get(key) == Some(value))
    }

    /// The failback that applies now. A suspended pool has no automatic one.
    pub const fn effective_failback(&self) -> Failback {
        if self.suspend { Failback::Manual } else { self.failback }
    }

    /// Whether a node serves an address of the pool only while it offers that address.
    pub const fn is_on_demand(&self) -> bool {
        self.services.is_some()
    }

    /// A check as the pool declares it, or its name if the node configurations define it.
    pub fn check_text(&self, name: &CheckName) -> String {
        self.checks.get(name).map_or_else(|| name.to_string(), Check::text)
    }

    /// A check for messages: its target, or its name if the node configuration defines it.
    pub fn check_label(&self, name: &CheckName) -> String {
        self.checks.get(name).map_or_else(|| name.to_string(), Check::target)
    }

    /// The uplink, if it carries this VIP.
    pub fn uplink_of(&self, vip: Vip) -> Option<&Uplink> {
        self.uplink.as_ref().filter(|uplink| uplink.holds(vip.address()))
    }

    /// The interfaces of `interfaces` and of `uplink`.
    pub fn named_interfaces(&self) -> impl Iterator<Item = &InterfaceName> {
        self.interfaces.iter().chain(self.uplink.as_ref().map(|uplink| &uplink.interface))
    }

    /// Nodes that serve a VIP at the same time all have its address, so a pool with `spread` uses
    /// `lo`.
    pub(in super::super) fn place_spread(&mut self) {
        if self.spread != Spread::None && self.attach == Attach::Interface {
            self.attach = Attach::Loopback;
        }
    }

    /// Sets `singleInstance`, and the defaults that only this kind has.
    fn declare_single_instance(&mut self) {
        self.single_instance = true;
        self.if_all_fail = IfAllFail::Release;
        self.failback = Failback::Manual;
    }

    /// The kind that the pool declares, or that its fields amount to.
    pub fn kind(&self) -> PoolKind {
        if self.single_instance {
            PoolKind::SingleInstance
        } else if self.active_active || self.spread != Spread::None || !self.is_single_instance() {
            PoolKind::ActiveActive
        } else {
            PoolKind::ActiveStandby
        }
    }

    /// How long connections stay open on the old owner after a planned move.
    pub fn linger(&self) -> Duration {
        self.linger.unwrap_or(LINGER)
    }

    /// Whether the service behind the pool must not run twice, so that a move cannot be undone.
    pub(crate) fn is_single_instance(&self) -> bool {
        self.single_instance || self.linger().is_zero() || !self.finish.is_zero()
    }

    /// How long the old owner accepts traffic after a move, with or without a connection. A
    /// declared `linger` other than the default applies in full.
    pub fn accepts(&self) -> Duration {
        self.linger.filter(|linger| *linger != LINGER).unwrap_or(ACCEPTS)
    }
}

/// `spec.attach` of a VipPool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Attach {
    /// On the interface of the owner; the kernel answers.
    #[default]
    Interface,
    /// On `lo` of every node; the owner's daemon answers.
    Loopback,
    /// Nowhere; the owner's daemon answers.
    None,
}

impl Word for Attach {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("interface", Self::Interface, "On the owner's interface."),
        ("loopback", Self::Loopback, "On `lo` of every node that may own it."),
        ("none", Self::None, "On no interface: another program takes the traffic."),
    ];
}

/// `spec.spread` of a VipPool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Spread {
    /// The owner serves all clients.
    #[default]
    None,
    /// Every eligible node serves some clients, by their address.
    Clients,
    /// Every eligible node serves some TCP connections, by the client's address and port.
    Flows,
}

impl Word for Spread {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("none", Self::None, "The owner serves all clients."),
        ("clients", Self::Clients, "Every eligible node serves some clients."),
        ("flows", Self::Flows, "Every eligible node serves some connections of each client."),
    ];
}

/// `spec.failback` of a VipPool: when VIPs return to a node. A later return compares as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Failback {
    /// Once the node has been eligible for this long.
    After(Duration),
    /// Never while another node serves them.
    Manual,
}

impl Failback {
    /// The VIPs return without a delay.
    pub const AT_ONCE: Self = Self::After(Duration::ZERO);

    /// The deadline of a wait that began at `since`.
    pub fn due_at(self, since: Instant) -> Instant {
        match self {
            Self::After(delay) => since + delay,
            Self::Manual => Instant::NEVER,
        }
    }
}

/// `spec.partition` of a VipPool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Partition {
    /// Without a majority no node takes a VIP over: never two owners.
    #[default]
    Strict,
    /// As with VRRP: both sides of a partition may serve.
    Available,
}

impl Word for Partition {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        ("strict", Self::Strict, "No split brain: without a quorum, no node serves a VIP."),
        ("available", Self::Available, "Both sides of a partition may serve, as with VRRP."),
    ];
}

/// `spec.ifAllFail` of a VipPool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum IfAllFail {
    /// The last owner, while it is there.
    #[default]
    Keep,
    /// No node.
    Release,
    /// The last owner, and after it another node.
    TakeOver,
}

impl Word for IfAllFail {
    const WORDS: &'static [(&'static str, Self, &'static str)] = &[
        (
            "keep",
            Self::Keep,
            "The last owner keeps the VIPs. If it dies, no node serves them until a check passes.",
        ),
        ("release", Self::Release, "No node serves the VIPs until a check passes."),
        (
            "takeOver",
            Self::TakeOver,
            "The last owner keeps the VIPs. If it dies, another node takes them over.",
        ),
    ];
}

/// One entry of `addresses`.
#[derive(Debug, Clone)]
pub(in super::super) struct Entry {
    pub place: Location,
    pub text: String,
    pub range: Range,
}

/// A VipPool as its document has it.
#[derive(Debug)]
pub(in super::super) struct Draft {
    /// The place of the name, or else of the document.
    pub place: Location,
    /// The name as the file has it, valid or not.
    pub written_name: String,
    pub name: Option<PoolName>,
    /// The keys of `spec`.
    pub keys: Vec<(String, Span)>,
    pub addresses_place: Location,
    pub entries: Vec<Entry>,
    /// Every entry could be read.
    pub entries_complete: bool,
    pub avoid_buggy: bool,
    pub selector_place: Option<Location>,
    pub uplink_place: Option<Location>,
    /// `together`, if the document has it.
    pub together: Option<bool>,
    /// `handover.linger`, if the document has it.
    pub linger: Option<Duration>,
    /// `activeActive` with its place, if the document has it.
    pub active_active: Option<(bool, Location)>,
    /// The place of `singleInstance`, if it is true.
    pub single_instance_place: Option<Location>,
    pub handover_place: Option<Location>,
    pub services_place: Option<Location>,
    pub reservations: Vec<Reservation>,
    /// The place of each node in `prefer`.
    pub prefer_places: Vec<Location>,
    /// The networks of `source.to`.
    pub sends_to: Vec<(IpNet, Location)>,
    /// The names of addresses, which may be in other pools.
    pub names: Vec<Named>,
    pub virtual_macs: virtual_mac::Written,
    /// All other fields. The addresses and their MAC addresses are expanded later.
    pub fields: Pool,
}

impl Draft {
    /// Whether this node can own VIPs of the pool, according to both documents.
    pub(crate) fn can_be_owned_by(&self, node: &super::node::Node) -> bool {
        node.weight != 0 && self.fields.selects(node)
    }

    /// Refuses settings that contradict `services`.
    pub(crate) fn check_on_demand(&self, out: &mut Vec<Diagnostic>) {
        let Some(place) = &self.services_place else { return };
        let settings = [
            ("attach", self.fields.attach != Attach::None),
            ("together", self.together == Some(true)),
            ("activeActive: false", matches!(self.active_active, Some((false, _)))),
            ("singleInstance", self.fields.single_instance),
            ("gateway", self.fields.gateway),
            ("virtualMac", self.virtual_macs.of_pool.is_some()),
            ("virtualMacs", !self.virtual_macs.of_vips.is_empty()),
        ];
        for (setting, _) in settings.into_iter().filter(|(_, is_set)| *is_set) {
            let name = quoted(&self.written_name);
            let message =
                format!("pool {name} has `services`, which does not work with `{setting}`");
            let error = Diagnostic::new(Code::BadServices, &place.file, place.span, message);
            out.push(error.help(format!("remove `{setting}`")));
        }
    }

    /// A document of which nothing was read yet.
    pub(crate) fn at(place: Location) -> Self {
        Self {
            addresses_place: place.clone(),
            place,
            written_name: String::new(),
            keys: Vec::new(),
            name: None,
            entries: Vec::new(),
            entries_complete: false,
            avoid_buggy: false,
            selector_place: None,
            uplink_place: None,
            together: None,
            linger: None,
            active_active: None,
            single_instance_place: None,
            handover_place: None,
            services_place: None,
            reservations: Vec::new(),
            prefer_places: Vec::new(),
            sends_to: Vec::new(),
            names: Vec::new(),
            virtual_macs: virtual_mac::Written::default(),
            fields: Pool::default(),
        }
    }
}

/// Every field of a VipPool.
pub(in super::super) static FIELDS: &[Row<Draft, Pool>] = &[
    row(
        "metadata.name",
        Form::Text(&pattern::NAME),
        Absent::Required,
        "The pool's name. A new name can move a pool whose VIPs are `together`, and no other.",
        "web",
        |r, _, node, draft| {
            text_of(node).clone_into(&mut draft.written_name);
            draft.place = place(r, node.span);
            draft.name = r.name(node, "a VipPool's name");
        },
        // `canonical` adds the name to the digest.
    ),
    row(
        "metadata.annotations",
        Form::Map(&pattern::LINE),
        Absent::Means("none"),
        "Free-form metadata, such as the team or a runbook: up to 32, each with up to 1,024 characters. See [names \
         and owners](#names-and-owners).",
        "{team: shop, runbook: \"https://wiki.example/shop\"}",
        |r, _, node, draft| draft.fields.about.annotations = about::annotations(r, node),
        // Annotations are not digested, because no decision depends on them.
    ),
    row(
        "spec.description",
        Form::Text(&pattern::LINE),
        Absent::Means("none"),
        "The pool's purpose, in one line of up to 1,024 characters.",
        "Public web shop",
        |r, _, node, draft| keep(&mut draft.fields.about.description, about::line(r, node, "the description")),
    ),
    digested(
        "spec.addresses",
        Form::Some(&pattern::ADDRESSES),
        Absent::Required,
        "The VIPs: addresses, ranges and CIDRs, IPv4 and IPv6.",
        "[10.99.0.100-10.99.0.105, 10.99.1.0/28, \"fd99::100\"]",
        |r, _, node, draft: &mut Draft| {
            draft.addresses_place = place(r, node.span);
            if let Some(items) = r.list(node, "addresses") {
                draft.entries = items.iter().filter_map(|item| entry(r, item)).collect();
                draft.entries_complete = draft.entries.len() == items.len();
            }
        },
        |pool: &Pool, lines| {
            for (first, last) in runs(&pool.addresses) {
                lines.add("vips", format_args!("{first}\t{last}"));
            }
        },
    ),
    row(
        "spec.names",
        Form::MapToSeveral(&pattern::HOST),
        Absent::Means("none"),
        "The names of the VIPs in DNS: for each address one name, or a list of up to 16. A reverse lookup finds the \
         first one. See [names and owners](#names-and-owners).",
        "{10.99.0.100: shop.example.com}",
        |r, _, node, draft| {
            draft.names = about::names(r, node);
            let names = |named: &Named| (named.vip, named.names.iter().map(|(name, _)| name.clone()).collect());
            draft.fields.names = draft.names.iter().filter(|named| !named.names.is_empty()).map(names).collect();
        },
    ),
    row(
        "spec.avoidBuggyIPs",
        Form::Boolean,
        Absent::Value("false"),
        "`true` skips IPv4 addresses that end in .0 or .255, as in MetalLB.",
        "true",
        |r, _, node, draft| keep(&mut draft.avoid_buggy, r.boolean(node, "avoidBuggyIPs")),
        // The digest covers this field through the expanded addresses.
    ),
    digested(
        "spec.interfaces",
        Form::Set(&pattern::INTERFACE),
        Absent::Means("the interface whose subnet holds the address"),
        "Interfaces that may carry the VIPs, in order of preference. If the interface with the VIP's subnet has no \
         link, another node takes over instead of another interface. The first one carries link-local VIPs.",
        "[eth0]",
        |r, _, node, draft| draft.fields.interfaces = plain(r.names(node, "interfaces", "an interface")),
        |pool, lines| lines.add_each("interface", &pool.interfaces),
    ),
    row(
        "spec.uplink",
        Form::Mapping,
        Absent::Means("none"),
        "An interface on which the nodes have no address. The owner adds its routes. See [routers](routers.md#uplink).",
        "{interface: wan0, subnets: [10.99.0.96/28], gateways: [10.99.0.97]}",
        |r, key, _, draft: &mut Draft| draft.uplink_place = Some(place(r, key.span)),
    ),
    digested(
        "spec.uplink.interface",
        Form::Text(&pattern::INTERFACE),
        Absent::Required,
        "Its name, the same on all nodes.",
        "wan0",
        |r, _, node, draft| {
            let new = |interface| Uplink { interface, subnets: BTreeSet::new(), gateways: BTreeSet::new() };
            draft.fields.uplink = r.name(node, "an interface").map(new);
        },
        |pool, lines| { if let Some(uplink) = &pool.uplink { lines.add("uplink", &uplink.interface); } },
    ),
    digested(
        "spec.uplink.subnets",
        Form::Some(&pattern::NETWORK),
        Absent::Required,
        "Its subnets. It carries the pool's VIPs in these.",
        "[10.99.0.96/28]",
        |r, _, node, draft| {
            let subnets = uplink::subnets(r, node);
            if let Some(uplink) = &mut draft.fields.uplink { uplink.subnets = subnets; }
        },
        |pool, lines| { if let Some(uplink) = &pool.uplink { lines.add_each("subnet", &uplink.subnets); } },
    ),
    digested(
        "spec.uplink.gateways",
        Form::Set(&pattern::ADDRESS),
        Absent::Means("no default route"),
        "The owner's default gateway for IPv4, for IPv6, or both.",
        "[10.99.0.97]",
        |r, _, node, draft| {
            let gateways = neighbours::hosts(r, node, "gateways");
            if let Some(uplink) = &mut draft.fields.uplink { uplink.gateways = gateways; }
        },
        |pool, lines| { if let Some(uplink) = &pool.uplink { lines.add_each("via", &uplink.gateways); } },
    ),
    row(
        "spec.nodeSelector",
        Form::Mapping,
        Absent::Means("every node"),
        "Selects the nodes that can own the pool.",
        "{matchLabels: {rack: r1}}",
        |r, key, _, draft| draft.selector_place = Some(place(r, key.span)),
    ),
    digested(
        "spec.nodeSelector.matchLabels",
        Form::Map(&pattern::LABEL),
        Absent::Means("every node"),
        "Only nodes with all of these labels can own the pool.",
        "{rack: r1}",
        |r, _, node, draft| draft.fields.selector = labels(r, node, "matchLabels"),
        |pool, lines| {
            for (key, value) in &pool.selector {
                lines.add("select", format_args!("{key}\t{value}"));
            }
        },
    ),
    digested(
        "spec.prefer",
        Form::Set(&pattern::NAME),
        Absent::Means("none"),
        "Preferred nodes, in this order. Other nodes still take over if these fail.",
        "[edge-a]",
        |r, _, node, draft| {
            let names = r.names::<NodeName>(node, "prefer", "a node");
            draft.prefer_places = names.iter().map(|(_, span)| place(r, *span)).collect();
            draft.fields.prefer = plain(names);
        },
        |pool, lines| lines.add_each("prefer", &pool.prefer),
    ),
    // This row comes before `attach`, whose default it changes.
    digested(
        "spec.services",
        Form::Mapping,
        Absent::Means("all addresses are always served"),
        "Kubernetes Services get their addresses from this pool, and nodes answer only for \
         addresses in use. `{}` is enough. Implies `attach: none`. See [services](#services).",
        "{namespaces: [shop]}",
        |r, key, _, draft: &mut Draft| {
            draft.services_place = Some(place(r, key.span));
            draft.fields.services = Some(Services::default());
            draft.fields.attach = Attach::None;
        },
        |pool: &Pool, lines| lines.flag("services", pool.is_on_demand()),
    ),
    digested(
        "spec.services.autoAssign",
        Form::Boolean,
        Absent::Means("`true`"),
        "With `false`, a Service gets an address only by a request or a reservation.",
        "false",
        |r, _, node, draft| {
            let services = draft.fields.services.get_or_insert_default();
            keep(&mut services.auto_assign, r.boolean(node, "autoAssign"));
        },
        |pool, lines| {
            if let Some(services) = &pool.services {
                lines.flag("onRequest", !services.auto_assign);
            }
        },
    ),
    digested(
        "spec.services.namespaces",
        Form::Set(&pattern::NAMESPACE),
        Absent::Means("every namespace"),
        "The namespaces whose Services may get addresses.",
        "[shop]",
        |r, _, node, draft| {
            let namespaces = services::namespaces(r, node);
            draft.fields.services.get_or_insert_default().namespaces = namespaces;
        },
        |pool, lines| {
            if let Some(services) = &pool.services {
                lines.add_each("namespace", &services.namespaces);
            }
        },
    ),
    digested(
        "spec.services.selectors",
        Form::Selectors,
        Absent::Means("any labels"),
        "A Service gets an address only if one entry matches its labels. A later change takes no \
         address away. See [which pool a Service gets](kubernetes-pools.md#which-pool-a-service-gets).",
        "[{matchLabels: {exposure: internal}}]",
        |r, _, node, draft: &mut Draft| {
            let selectors = selector::read_list(r, node);
            draft.fields.services.get_or_insert_default().selectors = selectors;
        },
        |pool: &Pool, lines| {
            if let Some(services) = &pool.services {
                lines.add_each("selector", &services.selectors);
            }
        },
    )
    .since(Level::OWN, |pool| pool.services.as_ref().is_some_and(|it| !it.selectors.is_empty())),
    digested(
        "spec.services.priority",
        Form::Integer(1, MAX_PRIORITY),
        Absent::Means("after all pools with a priority"),
        "The order in which a new Service tries the pools that admit it. 1 goes first.",
        "10",
        |r, _, node, draft: &mut Draft| {
            let priority = r.integer(node, "priority", 1..=MAX_PRIORITY);
            draft.fields.services.get_or_insert_default().priority = priority;
        },
        |pool: &Pool, lines| {
            if let Some(services) = &pool.services {
                lines.add_each("priority", services.priority);
            }
        },
    )
    .since(Level::OWN, |pool| pool.services.as_ref().is_some_and(|it| it.priority.is_some())),
    digested(
        "spec.services.reserve",
        Form::Map(&pattern::SERVICE),
        Absent::Means("none"),
        "Addresses that are kept for one Service each, which need not exist yet.",
        "{10.99.0.100: ingress/nginx}",
        |r, _, node, draft| {
            draft.reservations = services::reservations(r, node);
            let reserve = draft.reservations.iter().map(|it| (it.vip, it.service.clone()));
            draft.fields.services.get_or_insert_default().reserve = reserve.collect();
        },
        |pool, lines| {
            for (vip, service) in pool.services.iter().flat_map(|services| &services.reserve) {
                lines.add("reserve", format_args!("{vip}\t{service}"));
            }
        },
    ),
    digested(
        "spec.attach",
        Form::Words(words::<Attach>),
        Absent::Value("interface"),
        "Where the address is added: on the owner's interface, on `lo` of every node, or nowhere. See [attach](#attach).",
        "loopback",
        |r, _, node, draft| keep(&mut draft.fields.attach, r.word(node, "attach")),
        |pool, lines| lines.word("attach", pool.attach),
    ),
    digested(
        "spec.virtualMac",
        Form::Text(&pattern::MAC_OR_AUTO),
        Absent::Means("the owner's own MAC address"),
        "A MAC address that moves with the VIPs. `auto` derives one for each VIP, or one for a pool with `together`. Does \
         not work with `spread`. See [virtual MAC address](neighbours.md#a-virtual-mac-address).",
        "auto",
        |r, _, node, draft: &mut Draft| draft.virtual_macs.of_pool = virtual_mac::of_pool(r, node),
        |pool: &Pool, lines| { for (vip, mac) in &pool.macs { lines.add("mac", format_args!("{vip}\t{mac}")); } },
    ),
    row(
        "spec.virtualMacs",
        Form::Map(&pattern::MAC),
        Absent::Means("none"),
        "The virtual MAC addresses of single VIPs. They go before `virtualMac`.",
        "{10.99.0.100: \"00:00:5e:00:01:33\"}",
        |r, _, node, draft: &mut Draft| draft.virtual_macs.of_vips = virtual_mac::of_vips(r, node),
        // The row of `virtualMac` digests these addresses too.
    ),
    digested(
        "spec.spread",
        Form::Words(words::<Spread>),
        Absent::Value("none"),
        "Whether all eligible nodes serve the VIPs at the same time, each a share by its weight. Every node then has \
         the addresses on `lo`. Needs the kernel modules `nft_dup_ipv4`, `nft_dup_ipv6` and `nft_hash`. Do not use \
         this for single-instance services. See [spread](#spread).",
        "flows",
        |r, _, node, draft| keep(&mut draft.fields.spread, r.word(node, "spread")),
        |pool, lines| lines.word("spread", pool.spread),
    ),
    digested(
        "spec.together",
        Form::Boolean,
        Absent::Means("`true`, except in an active-active pool"),
        "`true` keeps all addresses of the pool on one node. With `false`, the hash spreads them over the nodes.",
        "true",
        |r, _, node, draft| draft.together = r.boolean(node, "together"),
        |pool, lines| lines.flag("together", pool.together),
    ),
    digested(
        "spec.activeActive",
        Form::Boolean,
        Absent::Means("active-standby, unless the pool has `services`, `spread`, `gateway` or a `linger` above zero"),
        "`true` if clients may use several nodes at once, as with a proxy. The defaults are then `together: false` \
         and `linger: 10h`, and a failover does not wait for a silent owner. See [three kinds of \
         service](choose.md#three-kinds-of-service).",
        "true",
        active_active,
        |pool: &Pool, lines| lines.flag("activeActive", pool.active_active),
    )
    .since(Level::OWN, |pool| pool.active_active),
    // Rows are read in this order, so the explicit fields below replace this row's defaults.
    digested(
        "spec.singleInstance",
        Form::Boolean,
        Absent::Value("false"),
        "`true` if the service must not run twice, such as a database primary. The pool then waits \
         for a silent owner (`failover.patience`), and its defaults are `together: true`, \
         `linger: 0s`, `ifAllFail: release` and `failback: manual`. Does not work with `partition: available` or \
         `spread`. See [single-instance services](services.md#single-instance-services).",
        "true",
        single_instance,
        |pool: &Pool, lines| lines.flag("singleInstance", pool.single_instance),
    ),
    digested(
        "spec.coldStandby",
        Form::Boolean,
        Absent::Value("false"),
        "`true` if the owner starts the checked service, so that the checks fail on all other \
         nodes. These nodes still count as standbys, and the default is `ifAllFail: takeOver`. If the \
         owner's service fails, a node that comes before it takes over, unless `failback` is `manual`.",
        "true",
        cold_standby,
        |pool: &Pool, lines| lines.flag("coldStandby", pool.cold_standby),
    )
    .since(Level::OWN, |pool| pool.cold_standby),
    digested(
        "spec.failback",
        Form::Words(|| vec![("manual", "VIPs stay where they are when a node comes back.")]),
        Absent::Value("{after: 10s}"),
        "Failback to a returning node. With `manual` instead of a mapping, VIPs stay where they are when a node \
         returns or is added. A new node can still change the others' limits, so a few VIPs may move; `plan` shows \
         them.",
        "manual",
        |r, _, node, draft| keep(&mut draft.fields.failback, failback_word(r, node)),
        |pool, lines| match pool.failback {
            unchanged if unchanged == Pool::default().failback => {}
            Failback::After(after) => lines.add("failback", after.as_millis()),
            Failback::Manual => lines.add("failback", "manual"),
        },
    ),
    row(
        "spec.failback.after",
        Form::Text(&pattern::DURATION),
        Absent::Value("10s"),
        "How long a returning node waits before it gets its VIPs back. It never delays a failover. A pool returns to \
         a node at most once in three minutes. If the node keeps failing, that time doubles, up to an hour. \
         `rendezvip resume` on that node ends the wait.",
        "5m",
        |r, _, node, draft| keep(&mut draft.fields.failback, r.duration(node, "after").map(Failback::After)),
    ),
    row(
        "spec.failover",
        Form::Mapping,
        Absent::Means("as in the Cluster"),
        "Handling of a silent owner.",
        "{patience: 10s}",
        |_, _, _, _| {},
    ),
    digested(
        "spec.failover.patience",
        Form::Text(&pattern::DURATION),
        Absent::Means("as in the Cluster"),
        "How long a silent owner may be merely [paused](faults.md#pauses), up to 30s. Its connections are not reset \
         before then. An active-standby or single-instance pool does not move before then.",
        "10s",
        |r, _, node, draft: &mut Draft| {
            draft.fields.patience = r.duration_within(node, "patience", Duration::ZERO, LONGEST_PATIENCE);
        },
        |pool: &Pool, lines| { if let Some(patience) = pool.patience { lines.add("patience", patience.as_millis()); } },
    ),
    row(
        "spec.handover",
        Form::Mapping,
        Absent::Means("as its fields say"),
        "Handling of open connections at a planned move.",
        "{linger: 5m}",
        |r, key, _, draft| draft.handover_place = Some(place(r, key.span)),
    ),
    digested(
        "spec.handover.linger",
        Form::Text(&pattern::DURATION),
        Absent::Means("`0s`, or `10h` in an active-active pool"),
        "How long TCP connections stay open after a planned move, each on the node that accepted it. `0s` ends them \
         at once, and makes a failover wait for `failover.patience`. See [connections](operations.md#open-connections).",
        "5m",
        |r, _, node, draft| draft.linger = r.duration(node, "linger"),
        |pool, lines| match pool.linger.map(|linger| linger.as_millis()) {
            None => {}
            Some(millis @ 30_000) => lines.append("linger", millis),
            Some(millis) => lines.add("linger", millis),
        },
    ),
    digested(
        "spec.handover.finish",
        Form::Text(&pattern::DURATION),
        Absent::Value("0s"),
        "How long services that [follow the pool](systemd.md#a-service-that-runs-only-where-the-vip-is) may take to \
         stop on the old node, before they start on the new one. Only services with `PartOf=` count. If the old \
         node's daemon stops too, as in an upgrade, the new node waits for its return, or for the whole time. \
         Any value above `0s` also makes a failover wait for `failover.patience`.",
        "30s",
        |r, _, node, draft| keep(&mut draft.fields.finish, r.duration(node, "finish")),
        |pool, lines| {
            if !pool.finish.is_zero() {
                lines.add("finish", pool.finish.as_millis());
            }
        },
    ),
    digested(
        "spec.gateway",
        Form::Boolean,
        Absent::Value("false"),
        "`true` if hosts use a VIP of the pool as their gateway. Open connections that the owner routes then survive \
         a planned move, too. See [gateway](#gateway).",
        "true",
        |r, _, node, draft| keep(&mut draft.fields.gateway, r.boolean(node, "gateway")),
        |pool, lines| lines.flag("gateway", pool.gateway),
    ),
    row(
        "spec.source",
        Form::Mapping,
        Absent::Means("the host's own address"),
        "The owner sends from the VIP: the lowest IPv4 and the lowest IPv6 address, if it has several. Does not work \
         with `spread` or `attach: none`. See [source](#source).",
        "{to: [198.51.100.0/24]}",
        |_, _, _, _| {},
    ),
    digested(
        "spec.source.to",
        Form::Several(&pattern::TARGET),
        Absent::Required,
        "New connections that the owner itself opens to these networks, or to `any`, leave from the VIP. If two pools \
         name networks that overlap, the smaller network wins. `validate` refuses the same network in two pools that \
         one node can own.",
        "any",
        |r, _, node, draft| {
            draft.sends_to = sender::networks(r, node);
            draft.fields.sends_to = draft.sends_to.iter().map(|(net, _)| *net).collect();
        },
        |pool, lines| lines.add_each("source", &pool.sends_to),
    ),
    row(
        "spec.neighbours",
        Form::Mapping,
        Absent::Value("{verify: true}"),
        "Routers and hosts that ignore announcements. See [neighbours](neighbours.md).",
        "{ask: [10.99.0.1]}",
        |_, _, _, _: &mut Draft| {},
    ),
    digested(
        "spec.neighbours.ask",
        Form::Set(&pattern::ADDRESS),
        Absent::Means("none"),
        "Up to 64 hosts on the segment that a new owner asks and verifies, beside its default gateways.",
        "[10.99.0.1, \"fe80::1\"]",
        |r, _, node, draft| draft.fields.neighbours = neighbours::hosts(r, node, "ask"),
        |pool, lines| lines.add_each("ask", &pool.neighbours),
    ),
    digested(
        "spec.neighbours.verify",
        Form::Boolean,
        Absent::Value("true"),
        "Whether a new owner pings these hosts and its default gateways from the VIP, to see that they followed.",
        "false",
        |r, _, node, draft| keep(&mut draft.fields.verifies, r.boolean(node, "verify")),
        |pool, lines| lines.flag("unverified", !pool.verifies),
    ),
    digested(
        "spec.partition",
        Form::Words(words::<Partition>),
        Absent::Value("strict"),
        "Behaviour without a quorum. `strict`: the owner stops, and no node takes over. `available`: each side of a \
         network partition may serve it. See [faults](faults.md#lost-quorum-and-split-brain).",
        "available",
        |r, _, node, draft| keep(&mut draft.fields.partition, r.word(node, "partition")),
        |pool, lines| lines.word("partition", pool.partition),
    ),
    digested(
        "spec.health",
        Form::Checks,
        Absent::Means("none"),
        "Checks that must pass on the owner: names of [checks](node.md#checks) in the node configurations, or [checks \
         of the pool](#health) itself.",
        "[https, {http: \"http://node:8008/primary\"}]",
        health,
        |pool: &Pool, lines| {
            for name in &pool.health {
                let check = pool.checks.get(name);
                lines.add("health", check.map_or_else(|| name.to_string(), Check::text));
                if check.is_some_and(Check::hides_localhost) {
                    lines.append("localhost", true);
                }
            }
        },
    ),
    digested(
        "spec.ifAllFail",
        Form::Words(words::<IfAllFail>),
        Absent::Value("keep"),
        "The pool's owner while its checks fail on every node: the last owner (`keep`), nobody (`release`), or the \
         last owner and after its death another node (`takeOver`). See [checks that fail \
         everywhere](#checks-that-fail-everywhere).",
        "release",
        |r, _, node, draft| keep(&mut draft.fields.if_all_fail, r.word(node, "ifAllFail")),
        |pool, lines| lines.word("ifAllFail", pool.if_all_fail),
    ),
    digested(
        "spec.suspend",
        Form::Boolean,
        Absent::Value("false"),
        "`true` freezes the current owners, whatever else you commit. Only a node that fails, drains or cannot carry \
         a VIP gives it up. A node that owns suspended VIPs in more than about fifteen /24 blocks keeps only some of \
         them.",
        "true",
        |r, _, node, draft| keep(&mut draft.fields.suspend, r.boolean(node, "suspend")),
        |pool, lines| lines.flag("suspend", pool.suspend),
    ),
];

fn active_active(r: &mut Reader<'_>, key: &tree::Key, node: &tree::Node, draft: &mut Draft) {
    if let Some(value) = r.boolean(node, "activeActive") {
        draft.active_active = Some((value, place(r, key.span)));
        draft.fields.active_active = value;
    }
}

fn single_instance(r: &mut Reader<'_>, key: &tree::Key, node: &tree::Node, draft: &mut Draft) {
    if r.boolean(node, "singleInstance") == Some(true) {
        draft.single_instance_place = Some(place(r, key.span));
        draft.fields.declare_single_instance();
    }
}

fn cold_standby(r: &mut Reader<'_>, _: &tree::Key, node: &tree::Node, draft: &mut Draft) {
    if r.boolean(node, "coldStandby") == Some(true) {
        draft.fields.cold_standby = true;
        draft.fields.if_all_fail = IfAllFail::TakeOver;
    }
}

/// `health`: names, and checks that are declared in place.
fn health(r: &mut Reader<'_>, _: &tree::Key, node: &tree::Node, draft: &mut Draft) {
    let items = r.list(node, "health").unwrap_or_default();
    let mut names = Vec::new();
    let mut seen = BTreeMap::new();
    for item in items {
        let name = match &item.value {
            Value::Mapping(_) => check::read_declared(r, item).map(|(name, check)| {
                draft.fields.checks.insert(name.clone(), check);
                name
            }),
            _ => r.name::<CheckName>(item, "a check"),
        };
        names.extend(name.and_then(|name| r.once(&mut seen, name, item.span, "health")));
    }
    draft.fields.health = plain(names);
    draft.fields.health.sort();
}

fn plain<T>(names: Vec<(T, Span)>) -> Vec<T> {
    names.into_iter().map(|(name, _)| name).collect()
}

fn entry(r: &mut Reader<'_>, node: &tree::Node) -> Option<Entry> {
    if let Value::Mapping(_) = &node.value {
        let message = "an address is a text, not a mapping";
        let help = "an IPv6 address that begins or ends with `:` needs quotes: \"fd99::\"";
        r.error(Code::WrongType, node.span, message, help);
        return None;
    }
    let text = r.text(node, "an address")?;
    match addresses::parse(text) {
        Ok(range) => Some(Entry { place: place(r, node.span), text: text.to_owned(), range }),
        Err(fault) => {
            r.error(fault.code, node.span, fault.message, fault.help);
            None
        }
    }
}

/// `failback` without a mapping: only `manual` is valid.
fn failback_word(r: &mut Reader<'_>, node: &tree::Node) -> Option<Failback> {
    const HELP: &str = "write `failback: {after: 10s}` or `failback: manual`";
    let text = r.word_text(node, "failback", HELP)?;
    if text == "manual" {
        return Some(Failback::Manual);
    }
    let help = match reader::duration(text) {
        Ok(_) => format!("write `failback: {{after: {text}}}`"),
        Err(_) => HELP.to_owned(),
    };
    r.error(Code::UnknownWord, node.span, format!("failback cannot be {}", quoted(text)), help);
    None
}
