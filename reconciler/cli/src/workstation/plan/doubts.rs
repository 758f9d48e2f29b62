//! Rules for changes whose effect depends on the hosts, the network or the services.
//!
//! Each rule returns a sentence if neither the repository nor the status shows that a served VIP
//! survives the change. `hazards` assigns the rules to the fields.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::forecast::{Forecast, Plan};
use super::risks::NAMED;
use super::waits::possible_owners;
use crate::workstation::routers;
use rendezvip_manifest::check::Check;
use rendezvip_manifest::desired::{Attach, Desired, IfAllFail, Partition, Pool, Profile, Spread};
use rendezvip_placement::senders::Senders;
use rendezvip_placement::{Eligibility, eligibility, interface_for};
use rendezvip_status::votes::Votes;
use rendezvip_types::duration::written;
use rendezvip_types::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// The advice for a shorter failover time.
const MEASURE: &str =
    "a host that stalls loses its lease, so compare with `rendezvip doctor` on each node";

/// The two sides of a plan.
pub(super) struct Change<'a> {
    pub before: &'a Forecast,
    pub after: &'a Forecast,
    /// The plan should have compared with the running cluster, and has no current status.
    lacks_status: bool,
    /// Checks that keep their name, and no longer try `::1`.
    narrowed_checks: BTreeSet<&'a CheckName>,
    /// VIPs that stop being the source address for some network.
    former_sources: BTreeSet<Vip>,
}

/// The pools of one VIP before and after a change. They may have different names.
pub(super) struct PoolChange<'a> {
    pub change: &'a Change<'a>,
    /// The name of the new pool.
    pub name: &'a PoolName,
    pub old: &'a Pool,
    pub new: &'a Pool,
}

impl<'a> Change<'a> {
    /// The change of a plan that has a base.
    pub(super) fn of(plan: &'a Plan) -> Option<Self> {
        let (before, _) = plan.base.as_ref()?;
        let after = &plan.after;
        let tried_both =
            &declared_checks(&before.desired, true) - &declared_checks(&before.desired, false);
        let narrowed_checks = &tried_both & &declared_checks(&after.desired, false);
        Some(Self {
            before,
            after,
            lacks_status: plan.not_running.is_some()
                || plan.lag.as_ref().is_some_and(|lag| lag.outdates_status()),
            narrowed_checks,
            former_sources: former_sources(&before.desired, &after.desired),
        })
    }

    /// The pools of a VIP that both sides declare.
    pub(super) fn pool_of(&'a self, vip: Vip) -> Option<PoolChange<'a>> {
        let old = self.before.desired.pools.get(self.before.ranking.declaring(vip)?)?;
        let name = self.after.ranking.declaring(vip)?;
        Some(PoolChange { change: self, name, old, new: self.after.desired.pools.get(name)? })
    }

    /// Whether the nodes that run now are a majority after the change, without a tie-breaker.
    fn keeps_majority(&self) -> bool {
        let runs = |node: &NodeName| {
            self.before.desired.nodes.contains_key(node) && !self.after.down.contains(node)
        };
        Votes::among(self.after.desired.nodes.keys(), runs).has_quorum()
    }

    /// Whether a majority of the nodes is known to run.
    fn has_majority(&self) -> bool {
        let nodes = self.before.desired.nodes.keys();
        let votes = Votes::among(nodes, |node| !self.before.down.contains(node));
        let is_assumed = self.before.has_unknown_owners();
        !self.lacks_status && (is_assumed || votes.has_quorum())
    }

    /// Whether a side has no nodes to compare, because its roster is unknown.
    fn lacks_roster(&self) -> bool {
        self.before.has_unknown_owners() || self.after.has_unknown_owners()
    }

    /// Whether a node has tuned its failover time to more than `limit`.
    fn needs_longer_than(&self, limit: std::time::Duration) -> bool {
        let mut nodes = self.after.desired.nodes.keys();
        self.before.desired.cluster.failover.adapts
            && nodes.any(|node| self.after.results.failover_time(node) > Some(limit))
    }
}

/// The names of the checks that pools declare with the host `localhost`, or with any other.
fn declared_checks(desired: &Desired, is_localhost: bool) -> BTreeSet<&CheckName> {
    let checks = desired.pools.values().flat_map(|pool| &pool.checks);
    checks.filter(|(_, check)| check.is_localhost == is_localhost).map(|(name, _)| name).collect()
}

/// The VIPs from which an owner of all pools stops sending to some network.
fn former_sources(before: &Desired, after: &Desired) -> BTreeSet<Vip> {
    let old = Senders::of(before, |_| true);
    let new = Senders::of(after, |_| true);
    let mut former = BTreeSet::new();
    for network in old.networks.keys().chain(new.networks.keys()) {
        let source = source_for(&old, network);
        if source != source_for(&new, network) {
            former.extend(source);
        }
    }
    former
}

/// The VIP of the smallest declared network that contains this one.
fn source_for(senders: &Senders, network: &IpNet) -> Option<Vip> {
    let mut around = std::iter::successors(Some(*network), IpNet::supernet);
    around.find_map(|larger| senders.networks.get(&larger).copied())
}

impl PoolChange<'_> {
    /// Whether the old pool's service may run on only one node.
    pub(super) fn ran_once(&self) -> bool {
        self.change.before.desired.runs_once(self.old)
    }

    /// The nodes that may own the VIP after the change, according to the forecast.
    fn candidates(&self, vip: Vip) -> impl Iterator<Item = &NodeName> {
        let after = self.change.after;
        after.desired.nodes.keys().filter(move |node| {
            !matches!(
                eligibility(&after.desired, after.member(node), node, self.name, vip),
                Eligibility::No(_)
            )
        })
    }

    /// Whether the forecast has a reason to expect a result of this check on the node.
    fn is_tried(&self, check: &CheckName, node: &NodeName) -> bool {
        let results = &self.change.after.results;
        if self.change.narrowed_checks.contains(check) {
            return false;
        }
        if results.passes(check, node).is_some() {
            return true;
        }
        if results.has_status() {
            return self
                .earlier_form(check)
                .is_some_and(|earlier| results.passes(earlier, node) == Some(true));
        }
        // A comparison of files assumes that the checks pass on which the VIP has already depended.
        let becomes_vital = self.new.if_all_fail == IfAllFail::Release
            && self.old.if_all_fail != IfAllFail::Release;
        !becomes_vital && (self.old.health.contains(check) || self.earlier_form(check).is_some())
    }

    /// A check of the old pool with the same probe, whose timeout is at most as long.
    fn earlier_form(&self, check: &CheckName) -> Option<&CheckName> {
        let new = self.new.checks.get(check)?;
        let (name, _) = self.old.checks.iter().find(|(_, old)| {
            old.probe == new.probe
                && old.is_localhost == new.is_localhost
                && old.timeout <= new.timeout
        })?;
        Some(name)
    }
}

/// The ticket of a pair belongs to the cluster's name.
pub(super) fn cluster_name(change: &Change<'_>) -> Option<String> {
    if change.before.desired.cluster.name == change.after.desired.cluster.name
        || change.has_majority()
    {
        return None;
    }
    Some("the cluster gets another name while no majority of its nodes is known to run".to_owned())
}

/// A shorter heartbeat shortens the lease, and a declared one ends the tuning.
pub(super) fn heartbeat(change: &Change<'_>) -> Option<String> {
    let old = change.before.desired.cluster.failover;
    let new = change.after.desired.cluster.failover;
    let ends_needed_tuning = !new.adapts && change.needs_longer_than(new.heartbeat * 2);
    if new.heartbeat >= old.heartbeat && !ends_needed_tuning {
        return None;
    }
    Some(format!("a heartbeat of {} shortens the failover time; {MEASURE}", written(new.heartbeat)))
}

/// The profile `fast` tolerates shorter stalls.
pub(super) fn profile(change: &Change<'_>) -> Option<String> {
    match (
        change.before.desired.cluster.failover.profile,
        change.after.desired.cluster.failover.profile,
    ) {
        (Profile::Default, Profile::Fast) => {
            Some(format!("`profile: fast` shortens the failover time; {MEASURE}"))
        }
        _ => None,
    }
}

/// The patience limits the failover time that a node chooses.
pub(super) fn patience(change: &Change<'_>) -> Option<String> {
    let new = change.after.desired.cluster.failover.patience;
    if new >= change.before.desired.cluster.failover.patience || !change.needs_longer_than(new) {
        return None;
    }
    Some(format!(
        "a node has chosen a longer failover time than the new patience of {}; {MEASURE}",
        written(new)
    ))
}

/// Without a majority, the tie-breaker decides at once whether a node serves.
pub(super) fn tie_breaker(change: &Change<'_>) -> Option<String> {
    if change.before.desired.cluster.tie_breaker == change.after.desired.cluster.tie_breaker
        || change.has_majority()
    {
        return None;
    }
    Some("`tieBreaker` changes while no majority of the nodes is known to run".to_owned())
}

/// The forecast counts a new name as a node that runs.
pub(super) fn node_names(change: &Change<'_>) -> Option<String> {
    if change.lacks_roster() {
        return None;
    }
    let old = &change.before.desired.nodes;
    let new = &change.after.desired.nodes;
    let mut removed = Vec::new();
    let mut renamed = Vec::new();
    for (name, node) in old.iter().filter(|(name, _)| !new.contains_key(*name)) {
        removed.push(name);
        if !change.before.down.contains(name)
            && new.values().any(|other| other.address == node.address)
        {
            renamed.push(name);
        }
    }
    if !renamed.is_empty() {
        let names = some(renamed, NAMED);
        return Some(format!(
            "the change renames {names}, and a host takes part only under the name in its node configuration"
        ));
    }
    if !old.keys().eq(new.keys()) && !change.lacks_status && !change.has_majority() {
        let running: Vec<&str> = new
            .keys()
            .filter(|name| old.contains_key(*name) && !change.before.down.contains(*name))
            .map(|name| name.as_str())
            .collect();
        let mut doubt = "the declared nodes change while no majority of them runs".to_owned();
        if !running.is_empty() {
            doubt += &format!(
                "; if the others stay off, run `rendezvip form --nodes {}` after the merge",
                running.join(",")
            );
        }
        return Some(doubt);
    }
    // A quorum that is lost for certain is a risk of its own kind.
    let expects_quorum = new.len() - change.after.down.len() >= change.after.desired.quorum();
    if !removed.is_empty() && expects_quorum && (change.lacks_status || !change.keeps_majority()) {
        return Some(format!(
            "without {}, no majority of the nodes is known to run",
            some(removed, NAMED)
        ));
    }
    None
}

/// The status has the subnets of the hosts, but not their addresses.
pub(super) fn node_addresses(change: &Change<'_>) -> Option<String> {
    if change.lacks_roster() {
        return None;
    }
    let before = change.before;
    let known = before.results.subnets();
    let addresses = before.desired.nodes.values().map(|node| node.address.ip());
    let subnets: BTreeSet<IpNet> =
        addresses.map(|address| routers::subnet_of(address, &known)).collect();
    let mut doubtful = Vec::new();
    for (name, node) in &change.after.desired.nodes {
        let is_near = subnets.iter().any(|subnet| subnet.contains(&node.address.ip()));
        let is_doubtful = match before.desired.nodes.get(name) {
            Some(old) if old.address == node.address => false,
            Some(_) if !before.down.contains(name) => true,
            // No VIP depends on a node that is new or down, but another subnet is a likely typing
            // error.
            _ => !is_near,
        };
        if is_doubtful {
            doubtful.push(format!("{name} at `{}`", node.address));
        }
    }
    if doubtful.is_empty() {
        return None;
    }
    let doubtful = some(doubtful, NAMED);
    Some(format!(
        "no node has reached {doubtful} yet, and the nodes are now in {}",
        some(subnets, NAMED)
    ))
}

/// A further path may be the only one that works.
pub(super) fn other_addresses(change: &Change<'_>) -> Option<String> {
    for (name, old) in &change.before.desired.nodes {
        let Some(new) = change.after.desired.nodes.get(name) else { continue };
        if let Some(lost) = old.others.iter().find(|address| !new.others.contains(address)) {
            return Some(format!(
                "{name} loses the path over `{lost}`, which may be the only one that works"
            ));
        }
    }
    None
}

/// Hosts refer to a pool by its name. One that reports no followed pools may refer to any.
pub(super) fn pool_name(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let Change { before, after, .. } = pool.change;
    let old = before.ranking.declaring(vip)?;
    // `rendezvip move` gives one VIP a pool of its own, which is routine for a service that runs
    // everywhere.
    let is_routine = after.desired.pools.contains_key(old) && !pool.ran_once();
    let may_follow = |node| {
        let followed = before.results.host(node).and_then(|host| host.followed_pools.as_ref());
        followed.is_none_or(|pools| pools.contains(old))
    };
    if old == pool.name || is_routine || !before.desired.nodes.keys().any(may_follow) {
        return None;
    }
    Some(format!(
        "the VIPs leave pool {old}, so services that follow `rendezvip-pool@{old}.target` no \
         longer run for them"
    ))
}

/// The forecast assumes that a node can serve everything unless its status says otherwise.
pub(super) fn unknown_owner(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let Change { before, after, lacks_status, .. } = pool.change;
    let owner = after.owner_of(vip)?;
    if *lacks_status {
        let remaining = possible_owners(&after.desired, pool.new);
        if possible_owners(&before.desired, pool.old).is_subset(&remaining) {
            return None;
        }
        return Some(format!(
            "the pool loses a node, and no status shows that {} can serve it",
            some(remaining, NAMED)
        ));
    }
    if before.owner_of(vip) == Some(owner) || pool.change.lacks_roster() {
        return None;
    }
    if pool
        .candidates(vip)
        .any(|node| before.desired.nodes.contains_key(node) && !after.results.lacks_subnets(node))
    {
        return None;
    }
    Some(format!("no status shows that {} can take over", some(pool.candidates(vip), NAMED)))
}

/// A node can own a VIP without its service: if no healthy node is left, or if the check is gone.
pub(super) fn missing_service(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let Change { before, after, .. } = pool.change;
    let results = &after.results;
    let old_owner = before.owner_of(vip)?;
    let new_owner = after.owner_of(vip)?;
    // A check that has not run yet may choose another owner. `checks` judges that case.
    if pool.new.health.iter().any(|check| results.passes(check, new_owner).is_none()) {
        return None;
    }
    let servers: Vec<&NodeName> = match pool.new.spread {
        Spread::None => vec![new_owner],
        _ => pool.candidates(vip).collect(),
    };
    // With `takeOver`, a check is expected to fail until a hook on the new owner has run.
    let promotes =
        pool.old.if_all_fail == IfAllFail::TakeOver && pool.new.if_all_fail == IfAllFail::TakeOver;
    for check in pool.old.health.iter().chain(&pool.new.health) {
        let may_pass_later = promotes && pool.new.health.contains(check);
        if may_pass_later || results.passes(check, old_owner) != Some(true) {
            continue;
        }
        for server in &servers {
            let result = match results.passes(check, server) {
                Some(false) => "fails",
                None if pool.new.health.is_empty() => "has not run",
                _ => continue,
            };
            let declared = pool.old.checks.get(check).or(pool.new.checks.get(check));
            let text = declared.map_or_else(|| check.to_string(), Check::text);
            return Some(format!(
                "clients move to {server}, which {result} the check `{text}` that the current \
                 owner passes"
            ));
        }
    }
    None
}

/// The owner's interface for a VIP, and whether a subnet of that interface contains the VIP.
fn carrying_interface<'a>(
    side: &'a Forecast,
    pool: &Pool,
    vip: Vip,
) -> Option<(&'a InterfaceName, bool)> {
    let owner = side.member(side.owner_of(vip)?)?;
    let name = interface_for(pool, owner, vip)?;
    // The forecast gives the prefix /0 to a node without a status.
    let mut subnets = owner.interfaces.get(name)?.iter().filter(|subnet| subnet.prefix_len() > 0);
    Some((name, subnets.any(|subnet| subnet.contains(&vip.address()))))
}

/// A named interface carries a VIP even if the VIP's clients are on another segment.
pub(super) fn interface(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    if pool.old.interfaces == pool.new.interfaces {
        return None;
    }
    let (new, has_subnet) = carrying_interface(pool.change.after, pool.new, vip)?;
    let is_same =
        carrying_interface(pool.change.before, pool.old, vip).is_some_and(|(old, _)| old == new);
    let is_dropped = pool.old.interfaces.iter().any(|name| !pool.new.interfaces.contains(name));
    if has_subnet || (is_same && (pool.change.after.results.has_status() || !is_dropped)) {
        return None;
    }
    Some(
        "`interfaces` changes, and no status shows the subnet of the VIPs on the new interface"
            .to_owned(),
    )
}

/// Only the provider knows the right subnets and gateways.
pub(super) fn uplink(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let is_kept = match (pool.old.uplink_of(vip), pool.new.uplink_of(vip)) {
        (None, None) => true,
        (Some(old), Some(new)) => {
            let mut around = (0..=128)
                .filter_map(|length| Some(IpNet::new(vip.address(), length).ok()?.trunc()));
            let keeps_subnet =
                around.all(|net| old.subnets.contains(&net) == new.subnets.contains(&net));
            old.interface == new.interface && old.gateways.is_subset(&new.gateways) && keeps_subnet
        }
        _ => false,
    };
    if is_kept {
        return None;
    }
    Some(
        "no node has tried this change to the interface, a subnet or a gateway of `uplink`"
            .to_owned(),
    )
}

/// With `attach: none` the status is fine even if nothing takes the traffic.
pub(super) fn attach(pool: &PoolChange<'_>, _: Vip) -> Option<String> {
    if pool.new.attach != Attach::None || pool.old.attach == Attach::None {
        return None;
    }
    Some(
        "with `attach: none` no host has the address, so other software such as kube-proxy must take the traffic"
            .to_owned(),
    )
}

/// A pool with `services` serves an address only where a Service has endpoints for it.
pub(super) fn services(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let Change { before, after, .. } = pool.change;
    let facts = &after.results.services;
    if !pool.new.is_on_demand() {
        let doubt = "without `services`, nodes answer even where a Service has no endpoint";
        return pool.old.is_on_demand().then(|| doubt.to_owned());
    }
    if !pool.old.is_on_demand() && facts.users(&[vip]).is_empty() {
        return Some("with `services`, nodes answer only for the addresses of Services".to_owned());
    }
    let old_owner = before.owner_of(vip)?;
    if !facts.is_local(vip) || after.owner_of(vip)? == old_owner {
        return None;
    }
    Some(format!("Services with the policy Local may have no endpoint outside of {old_owner}"))
}

/// New rules may contradict the address that a Service has.
pub(super) fn service_rules(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let results = &pool.change.after.results;
    if !results.has_status() {
        let doubt = "`services` allows fewer Services, and no status shows which of them exist";
        return allows_fewer(pool, vip).then(|| doubt.to_owned());
    }
    let users = results.services.users(&[vip]);
    let service =
        users.into_iter().find(|it| allows(pool.old, it, vip) && !allows(pool.new, it, vip))?;
    Some(format!("`services` no longer allows the Service `{service}` its address"))
}

/// Whether the VIP is taken from the Service that had reserved it, or from a namespace.
fn allows_fewer(pool: &PoolChange<'_>, vip: Vip) -> bool {
    let (Some(old), Some(new)) = (&pool.old.services, &pool.new.services) else { return false };
    if let Some(service) = old.reserve.get(&vip) {
        return !allows(pool.new, service, vip);
    }
    // An empty list allows all namespaces.
    !new.namespaces.is_empty()
        && (old.namespaces.is_empty() || !old.namespaces.is_subset(&new.namespaces))
}

fn allows(pool: &Pool, service: &str, vip: Vip) -> bool {
    let Some(rules) = &pool.services else { return true };
    rules.reserve.get(&vip).map_or_else(|| rules.serves(service), |owner| owner == service)
}

/// Networks filter unknown MAC addresses, and neighbours may insist on the one that they know.
pub(super) fn virtual_mac(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let new = pool.new.macs.get(&vip);
    if pool.old.macs.get(&vip) == new {
        return None;
    }
    let doubt = match new {
        Some(_) => "a switch or hypervisor may drop the frames of a new virtual MAC address",
        None => "a router with a static entry keeps sending to the removed virtual MAC address",
    };
    Some(doubt.to_owned())
}

/// Other hosts may accept connections only from the source address that they know.
pub(super) fn source(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    if !pool.change.former_sources.contains(&vip) {
        return None;
    }
    Some(
        "outgoing connections get another source address, which their destinations may refuse"
            .to_owned(),
    )
}

/// With `spread`, nodes serve that have only been on standby.
pub(super) fn spread(pool: &PoolChange<'_>, _: Vip) -> Option<String> {
    if pool.new.spread == Spread::None || pool.old.spread != Spread::None {
        return None;
    }
    Some(
        "`spread` needs the service and the kernel modules for forwarding on every node".to_owned(),
    )
}

/// A node that serves alone may be unable to win the ticket.
pub(super) fn partition(pool: &PoolChange<'_>, _: Vip) -> Option<String> {
    if pool.old.partition == pool.new.partition
        || pool.new.partition == Partition::Available
        || pool.change.has_majority()
    {
        return None;
    }
    Some("the pool becomes `strict` while no majority of the nodes is known to run".to_owned())
}

/// The forecast assumes that a check passes until a node has run it.
pub(super) fn checks(pool: &PoolChange<'_>, vip: Vip) -> Option<String> {
    let owner = pool.change.after.owner_of(vip)?;
    let old_owner = pool.change.before.owner_of(vip);
    let consequence = match pool.new.if_all_fail {
        IfAllFail::TakeOver => return None,
        IfAllFail::Keep if pool.candidates(vip).any(|node| Some(node) == old_owner) => {
            "no node can take over"
        }
        IfAllFail::Keep | IfAllFail::Release => "the pool stops",
    };
    let health = &pool.new.health;
    if pool.candidates(vip).any(|node| health.iter().all(|check| pool.is_tried(check, node))) {
        return None;
    }
    let name = health.iter().find(|check| !pool.is_tried(check, owner))?;
    let declared = pool.new.checks.get(name);
    let advice = if declared.is_some_and(Check::is_for_node) {
        "`rendezvip plan --running --try-checks` tries it"
    } else if declared.and_then(Check::address).is_some() {
        "`rendezvip plan --running --try-checks` tries it on a node, or from any host if you \
         write `node` for `localhost`"
    } else if pool.change.after.desired.runs_once(pool.new) {
        // With `takeOver`, a replica could own the VIP.
        "try it on the owner, and then accept the risk"
    } else {
        "first add it with `ifAllFail: takeOver`"
    };
    let text = pool.new.check_text(name);
    Some(format!("no node has run the check `{text}` yet, and {consequence} if it fails; {advice}"))
}
