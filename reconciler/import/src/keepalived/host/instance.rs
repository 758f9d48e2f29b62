//! A `vrrp_instance` of one host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use super::Host;
use super::adverts::{Adverts, seconds};
use super::checks::{self, Scripts, Tracked};
use super::hooks::{self, Block};
use crate::draft::{Draft, Fate};
use crate::keepalived::directives::{ADDRESS, INSTANCE, SETTINGS};
use crate::keepalived::notes::{differs, lost, value};
use crate::keepalived::syntax::{Location, Statement};
use crate::keepalived::virtual_mac;
use crate::outcome::{Outcome, find};
use rendezvip_types::name::{CheckName, InterfaceName};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// keepalived's `priority` for a backup that sets none.
pub(crate) const DEFAULT_PRIORITY: u8 = 100;

/// `state`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    /// `MASTER`
    Master,
    /// `BACKUP`
    Backup,
}

/// A `vrrp_instance`.
#[derive(Debug, Clone)]
pub(crate) struct Instance {
    /// The instance's name.
    pub name: String,
    /// The instance's first line.
    pub place: Location,
    /// [`Statement::is_range`]
    pub is_range: bool,
    /// Whether keepalived runs one of its programs when it loses the instance.
    pub has_farewell: bool,
    /// `virtual_router_id`.
    pub router: u8,
    /// The directives for virtual MAC addresses.
    virtual_macs: virtual_mac::Directives,
    /// VIPs with `use_vmac` on their own line.
    with_mac: BTreeSet<Vip>,
    /// `priority`.
    pub priority: u8,
    /// The timing of the adverts.
    adverts: Adverts,
    /// `state`, if it is written.
    pub state: Option<State>,
    /// `interface`, or the default one.
    pub interface: InterfaceName,
    /// Addresses, each with its `dev`.
    pub vips: BTreeMap<Vip, (Option<InterfaceName>, Location)>,
    /// The spelling of each address in the file.
    pub written: BTreeMap<Vip, String>,
    /// The subnets of the addresses that have a prefix length.
    pub subnets: BTreeMap<Vip, IpNet>,
    /// The default routes among its `virtual_routes`.
    pub default_routes: Vec<DefaultRoute>,
    /// Addresses that cannot be VIPs.
    pub impossible: Vec<String>,
    /// `unicast_src_ip` or `mcast_src_ip`.
    pub source: Option<IpAddr>,
    /// `unicast_peer`.
    pub peers: Vec<IpAddr>,
    /// `nopreempt`, where keepalived heeds it.
    pub no_preempt: bool,
    /// `preempt_delay`, where keepalived heeds it.
    pub preempt_delay: Option<Duration>,
    /// Scripts, processes and interfaces that the instance tracks.
    pub tracked: Vec<Tracked>,
    /// Interfaces whose failure also makes the instance give up its VIPs on other interfaces.
    pub links: Vec<Tracked>,
    /// The checks made of `tracked` and `links`, each defined in [`Host::own`].
    pub checks: BTreeSet<CheckName>,
    /// The checks that have a weight.
    pub weighted: Vec<Weighted>,
    /// All checks that only lower the priority, also those of files, and where each is tracked.
    pub lowering: BTreeMap<CheckName, Location>,
}

/// A default route of the main table.
#[derive(Debug, Clone)]
pub(crate) struct DefaultRoute {
    /// `via`.
    pub gateway: IpAddr,
    /// `dev`, if the route names it.
    pub interface: Option<InterfaceName>,
}

/// A check that changes the priority.
#[derive(Debug, Clone)]
pub(crate) struct Weighted {
    /// The check.
    pub name: CheckName,
    /// The change.
    pub amount: u16,
    /// Whether the weight is added while the check passes, and not subtracted while it fails.
    pub is_bonus: bool,
}

impl Instance {
    /// An instance before its directives are read.
    fn new(block: &Statement, interface: InterfaceName, adverts: Adverts) -> Self {
        Self {
            name: block.word(1).unwrap_or_default().to_owned(),
            place: block.place.clone(),
            is_range: block.is_range,
            has_farewell: false,
            router: 0,
            virtual_macs: virtual_mac::Directives::read(block),
            with_mac: BTreeSet::new(),
            priority: 0,
            adverts,
            state: None,
            interface,
            vips: BTreeMap::new(),
            written: BTreeMap::new(),
            subnets: BTreeMap::new(),
            default_routes: Vec::new(),
            impossible: Vec::new(),
            source: None,
            peers: Vec::new(),
            no_preempt: false,
            preempt_delay: None,
            tracked: Vec::new(),
            links: Vec::new(),
            checks: BTreeSet::new(),
            weighted: Vec::new(),
            lowering: BTreeMap::new(),
        }
    }

    /// Tracks the links that keepalived watches and a node would not. keepalived gives up all VIPs
    /// of an instance if one link is down, and a node only the VIPs on that link.
    fn track_links(&mut self, watched: BTreeSet<InterfaceName>) {
        for link in watched {
            let mut carriers =
                self.vips.values().map(|(dev, _)| dev.as_ref().unwrap_or(&self.interface));
            if carriers.any(|carrier| *carrier != link) {
                self.links.push(Tracked::link(link, &self.place));
            }
        }
    }

    /// The virtual MAC address that keepalived gives one of its VIPs.
    pub(crate) fn mac_of(&self, vip: Vip) -> Option<MacAddr> {
        let (dev, _) = self.vips.get(&vip)?;
        let is_elsewhere = dev.as_ref().is_some_and(|dev| *dev != self.interface);
        self.virtual_macs.mac_of(vip, is_elsewhere, self.with_mac.contains(&vip))
    }

    /// How long this host waits for a silent master.
    pub(crate) fn takeover_time(&self) -> Duration {
        self.adverts.takeover_time(self.best_priority(), self.is_ipv6())
    }

    /// The time of the adverts that a backup may miss.
    pub(crate) fn missed_adverts_time(&self) -> Duration {
        self.adverts.missed_time(self.is_ipv6())
    }

    fn is_ipv6(&self) -> bool {
        !self.vips.is_empty() && self.vips.keys().all(|vip| !vip.is_ipv4())
    }

    /// The weight of a check, unless it has none or reads a file.
    pub(crate) fn weight_of(&self, check: &CheckName) -> Option<&Weighted> {
        self.weighted.iter().find(|it| it.name == *check)
    }

    /// The priority while all checks pass.
    pub(crate) fn best_priority(&self) -> u8 {
        let bonus: u16 = self.weighted.iter().filter(|it| it.is_bonus).map(|it| it.amount).sum();
        self.changed(i32::from(bonus))
    }

    /// The priority while only this check fails.
    pub(crate) fn priority_without(&self, check: &Weighted) -> u8 {
        let others = self.weighted.iter().filter(|it| it.is_bonus && it.name != check.name);
        let bonus: u16 = others.map(|it| it.amount).sum();
        let malus = if check.is_bonus { 0 } else { check.amount };
        self.changed(i32::from(bonus) - i32::from(malus))
    }

    /// Only the owner of the addresses has priority 255, and no weight changes it.
    fn changed(&self, by: i32) -> u8 {
        match self.priority {
            u8::MAX => u8::MAX,
            priority => u8::try_from((i32::from(priority) + by).clamp(1, 254)).unwrap_or(priority),
        }
    }
}

/// Reads an instance.
pub(crate) fn read(block: &Statement, scripts: &Scripts, host: &mut Host, draft: &mut Draft) {
    let name = block.word(1).unwrap_or_default();
    if let Some(first) = host.lines.get(name) {
        let why = format!(
            "keepalived skips this block, as line {first} defines an instance of this name; if it \
             is for another host, import it as a file of its own"
        );
        return lost(block, &why, draft);
    }
    host.lines.insert(name.to_owned(), block.place.line);
    let mut found = Instance::new(block, host.interfaces.default.clone(), host.adverts);
    let mut no_preempt = None;
    let mut preempt_delay = None;
    let mut notify = Vec::new();
    let mut has_interface = false;
    let mut tracks_own_interface = true;
    let mut links = BTreeSet::new();
    for statement in &block.block {
        found.adverts.read(statement, draft);
        match statement.keyword() {
            // vrrp_parser.c: "state previously set as MASTER - ignoring BACKUP".
            "state" => {
                let state = state(statement, draft);
                if found.state != Some(State::Master) {
                    found.state = Some(state);
                }
            }
            "interface" => {
                if let Some(interface) = value(statement, "the default interface counts", draft) {
                    found.interface = host.interfaces.underlying(&interface);
                    has_interface = true;
                }
            }
            "virtual_router_id" => {
                found.router = value(statement, "it counts as 0", draft).unwrap_or(0)
            }
            "priority" => {
                found.priority = value(statement, "the default counts", draft).unwrap_or(0)
            }
            "virtual_ipaddress" | "virtual_ipaddress_excluded" => {
                links.extend(addresses(statement, &mut found, host, draft))
            }
            "unicast_peer" => peers(statement, &mut found, draft),
            "unicast_src_ip" | "mcast_src_ip" => {
                found.source = statement.word(1).and_then(address);
                if found.source.is_none() {
                    lost(statement, "not an address", draft);
                }
            }
            "nopreempt" => no_preempt = Some(statement),
            "preempt" => no_preempt = None,
            "preempt_delay" => preempt_delay = Some(statement),
            "virtual_routes" | "virtual_rules" => {
                let routes = statement.block.iter().filter_map(|entry| default_route(entry, host));
                found.default_routes.extend(routes);
                hooks::routes(statement, &found.name, host, draft)
            }
            "track_script" | "track_process" | "track_file" | "track_interface" => {
                found.tracked.extend(checks::tracked(statement, scripts, &host.interfaces, draft))
            }
            "dont_track_primary" => {
                tracks_own_interface = false;
                host.note(INSTANCE, statement, draft);
            }
            keyword if keyword.starts_with("notify") => notify.push(statement),
            _ => host.note(INSTANCE, statement, draft),
        }
    }
    let own = found.interface.clone();
    let mut links: BTreeSet<InterfaceName> =
        links.into_iter().map(|link| link.unwrap_or_else(|| own.clone())).collect();
    if !tracks_own_interface {
        links.remove(&own);
    } else if has_interface {
        links.insert(own);
    }
    found.track_links(links);
    found.has_farewell = notify.iter().any(|it| hooks::is_farewell(it));
    let instances = BTreeSet::from([found.name.clone()]);
    hooks::notify(&Block { within: INSTANCE, name: &found.name, instances }, &notify, host, draft);
    let is_master = found.state == Some(State::Master);
    if found.priority == 0 {
        // vrrp.c: the default for the initial master is that of the addresses' owner.
        found.priority = if is_master { u8::MAX } else { DEFAULT_PRIORITY };
    }
    // vrrp.c: "will not work with initial state MASTER - clearing"; the addresses' owner always
    // takes them back.
    if is_master || found.priority == u8::MAX {
        let how =
            "keepalived ignores it with `state MASTER` or priority 255, and so does the import";
        for ignored in [no_preempt, preempt_delay].into_iter().flatten() {
            differs(ignored, how, draft);
        }
    } else {
        found.no_preempt = no_preempt.is_some();
        found.preempt_delay = preempt_delay.and_then(|statement| seconds(statement.word(1)?));
    }
    host.instances.push(found);
}

fn state(statement: &Statement, draft: &mut Draft) -> State {
    match statement.word(1) {
        Some("MASTER") => State::Master,
        Some("BACKUP") => State::Backup,
        _ => {
            lost(statement, "neither MASTER nor BACKUP, so BACKUP counts, as in keepalived", draft);
            State::Backup
        }
    }
}

/// The address without the prefix length that keepalived accepts and ignores.
fn address(text: &str) -> Option<IpAddr> {
    text.split('/').next()?.parse().ok()
}

fn default_route(entry: &Statement, host: &Host) -> Option<DefaultRoute> {
    const EVERYWHERE: [&str; 5] = ["default", "default6", "0.0.0.0/0", "0/0", "::/0"];
    let after = |keyword: &str| entry.words.iter().skip_while(|word| *word != keyword).nth(1);
    let is_default = entry.words.iter().any(|word| EVERYWHERE.contains(&word.as_str()));
    if !is_default || after("table").is_some_and(|table| table != "main") {
        return None;
    }
    let gateway = after("via").or_else(|| after("gw"))?.parse().ok()?;
    let interface = after("dev").and_then(|name| name.parse().ok());
    Some(DefaultRoute {
        gateway,
        interface: interface.map(|name| host.interfaces.underlying(&name)),
    })
}

fn peers(block: &Statement, instance: &mut Instance, draft: &mut Draft) {
    for peer in &block.block {
        let mut words = peer.words.iter();
        while let Some(word) = words.next() {
            match address(word) {
                Some(address) => instance.peers.push(address),
                None if ["min_ttl", "max_ttl"].contains(&word.as_str()) => {
                    words.next();
                }
                None => lost(peer, "not an address", draft),
            }
        }
    }
}

/// Reads addresses. Returns the interfaces that they track, with `None` for the instance's own.
fn addresses(
    block: &Statement,
    instance: &mut Instance,
    host: &Host,
    draft: &mut Draft,
) -> BTreeSet<Option<InterfaceName>> {
    let mut links = BTreeSet::new();
    for statement in &block.block {
        let text = statement.keyword();
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let vip = match possible_vip(address, instance, host) {
            Ok(vip) => vip,
            Err(reason) => {
                draft.leave_out(address, statement.place.at(), reason);
                instance.impossible.push(address.to_owned());
                continue;
            }
        };
        if let Ok(subnet) = text.parse::<IpNet>() {
            instance.subnets.insert(vip, subnet.trunc());
        }
        let whole = if vip.is_ipv4() { "32" } else { "128" };
        if prefix.is_some_and(|prefix| prefix != whole) {
            let mut how = format!(
                "the interface gets it as /{whole}, without a route to the subnet; each host \
                 needs an address of its own there, unless it is the pool's `uplink`"
            );
            // Linux prefers the newest IPv6 address as a source, but the first IPv4 address.
            if !vip.is_ipv4() && !vip.is_link_local() {
                how += ". The owner no longer sends from it, so clients ignore the replies of a \
                        UDP server on `::` that chooses no source address; for such a server, add \
                        `source: {to: any}` to the pool";
            }
            draft.note(Fate::Differs, statement.place.at(), format!("{text}: {how}"));
        }
        let dev = address_options(statement, vip, instance, host, draft);
        if !statement.words.iter().any(|word| word == "no_track") {
            links.insert(dev.clone());
        }
        instance.vips.entry(vip).or_insert_with(|| (dev, statement.place.clone()));
        instance.written.insert(vip, address.to_owned());
    }
    links
}

/// The address as a VIP, or the reason to leave it with keepalived.
fn possible_vip(address: &str, instance: &Instance, host: &Host) -> Result<Vip, String> {
    const KEEP: &str = "keep its `vrrp_instance` with this address alone";
    let vip = address.parse::<Vip>().map_err(|why| {
        format!("not a possible VIP, as it is {why}; if other hosts use it, {KEEP}")
    })?;
    if !vip.is_link_local() {
        return Ok(vip);
    }
    // An instance that stayed for this address would keep the virtual MAC address too.
    let is_unique = host.instances.iter().all(|other| !other.vips.contains_key(&vip));
    if instance.virtual_macs.on_own && is_unique {
        return Ok(vip);
    }
    Err(format!(
        "link-local, as VRRP demands; if other hosts use it, add it to the pool, or {KEEP}"
    ))
}

/// Reads the options after an address, and returns the interface of `dev`.
fn address_options(
    statement: &Statement,
    vip: Vip,
    instance: &mut Instance,
    host: &Host,
    draft: &mut Draft,
) -> Option<InterfaceName> {
    let mut dev = None;
    let mut words = statement.words[1..].iter().map(String::as_str);
    while let Some(word) = words.next() {
        let has_value =
            ["dev", "brd", "broadcast", "scope", "label", "peer", "preferred_lft", "metric"]
                .contains(&word);
        let value = if has_value { words.next() } else { None };
        let option = value.map_or_else(|| word.to_owned(), |value| format!("{word} {value}"));
        let mut lost = |why: &str| {
            draft.note(Fate::Lost, statement.place.at(), format!("{option} of {vip}: {why}"))
        };
        match (word, find(SETTINGS, ADDRESS, word)) {
            ("dev", _) if value == Some("lo") => lost(
                "nobody announces an address that is only on `lo`, so it goes to the interface of \
                 the instance; set `attach: loopback` if services need it on `lo`",
            ),
            ("dev", _) => match value.and_then(|name| name.parse().ok()) {
                Some(name) => dev = Some(host.interfaces.underlying(&name)),
                None => lost("not the name of an interface, so that of the instance counts"),
            },
            ("use_vmac", Some(Outcome::Differs(how))) => {
                instance.with_mac.insert(vip);
                draft.note(
                    Fate::Differs,
                    statement.place.at(),
                    format!("use_vmac of {vip}: {how}"),
                );
            }
            (_, Some(Outcome::Lost(why) | Outcome::Differs(why))) => lost(why),
            (_, Some(Outcome::Idle | Outcome::Kept(_))) => {}
            (other, None) if other.parse::<IpAddr>().is_ok() || other.contains('/') => {
                lost(
                    "keepalived ignores what follows the first address of a line; write each \
                     address on its own line",
                );
            }
            (_, None) => lost("no counterpart"),
        }
    }
    dev
}
