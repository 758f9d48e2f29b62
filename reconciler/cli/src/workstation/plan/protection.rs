//! Rules for changes that stop nothing now, but make the next fault cost more.
//!
//! Each rule compares the two pools of a served VIP, so a renamed or split pool hides nothing.
//! `hazards` assigns the rules to the fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::doubts::{Change, PoolChange};
use super::forecast::Forecast;
use super::risks::{Kind, Risk, Verdict};
use rendezvip_manifest::check::Check;
use rendezvip_manifest::desired::{
    Attach, Desired, Failback, IfAllFail, Node, Partition, Pool, Spread, TieBreaker,
};
use rendezvip_membership::timing::Timing;
use rendezvip_placement::{Eligibility, Reason, eligibility};
use rendezvip_types::duration::written;
use rendezvip_types::name::{CheckName, NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// A failover time up to this long blocks no change, because clients retry within it.
const BRIEF: Duration = Duration::from_secs(1);

/// A check may take this long to notice a change. Operators tune checks within this range.
const PROMPT_CHECK: Duration = Duration::from_secs(10);

/// A protection that a VIP loses.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Loss {
    verdict: Verdict,
    sentence: String,
}

impl Loss {
    fn grave(sentence: impl Into<String>) -> Self {
        Self { verdict: Verdict::Blocks, sentence: sentence.into() }
    }

    fn slight(sentence: impl Into<String>) -> Self {
        Self { verdict: Verdict::Informs, sentence: sentence.into() }
    }

    fn grave_if(is_grave: bool, sentence: impl Into<String>) -> Self {
        if is_grave { Self::grave(sentence) } else { Self::slight(sentence) }
    }
}

/// A rule that returns the protection that one VIP loses.
pub(super) type Rule = fn(&PoolChange<'_>, Vip) -> Option<Loss>;

/// One risk for each pool and protection that these VIPs lose.
pub(super) fn risks(change: &Change<'_>, served: &[Vip], rules: &[Rule]) -> Vec<Risk> {
    let mut at_stake: BTreeMap<(&PoolName, Loss), BTreeSet<Vip>> = BTreeMap::new();
    for &vip in served {
        let Some(pool) = change.pool_of(vip) else { continue };
        for loss in rules.iter().filter_map(|rule| rule(&pool, vip)) {
            at_stake.entry((pool.name, loss)).or_default().insert(vip);
        }
    }
    let mut risks = Vec::new();
    for ((pool, loss), vips) in at_stake {
        let vips = vips.into_iter().collect();
        let risk = Risk::at_stake(Kind::Protection, &loss.sentence, Some(pool), vips);
        risks.push(Risk { verdict: loss.verdict, ..risk });
    }
    risks
}

/// The number of nodes that can own VIPs of a pool at the same time.
fn most_owners(pool: &Pool) -> usize {
    if pool.together { 1 } else { pool.addresses.len() }
}

/// A service that may run only once must not start beside its owner.
pub(super) fn single_instance(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if !pool.ran_once() {
        return None;
    }
    let runs_once = pool.change.after.desired.runs_once(pool.new);
    let sentence = if !pool.change.before.desired.follows_primary(pool.old) && !runs_once {
        "the pool no longer waits for a silent owner, so a short pause moves its clients"
    } else if !runs_once {
        "the pool no longer treats its service as a single instance, so a pause of the owner \
         starts a second one"
    } else if most_owners(pool.new) > most_owners(pool.old) {
        "without `together: true`, the VIPs get different owners, and each of them starts the \
         single instance"
    } else {
        return None;
    };
    Some(Loss::grave(sentence))
}

/// VIPs that share an owner, such as both sides of a router, must stay in one such pool.
pub(super) fn together(pool: &PoolChange<'_>, vip: Vip) -> Option<Loss> {
    if !pool.old.together {
        return None;
    }
    let ranking = &pool.change.after.ranking;
    let mut others = pool.old.addresses.iter().filter(|other| **other != vip);
    let pool_of_other = others.find_map(|other| ranking.declaring(*other))?;
    if pool.new.together && pool_of_other == pool.name {
        return None;
    }
    Some(Loss::grave("VIPs that always had the same owner can get different ones"))
}

/// `strict` protects from split brain, and `available` from a lost quorum.
pub(super) fn partition(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let Change { before, after, .. } = pool.change;
    // A node that the same commit adds may not run yet.
    let staying =
        after.desired.nodes.keys().filter(|node| before.desired.nodes.contains_key(*node));
    let live = staying.filter(|node| !after.down.contains(*node)).count();
    match (pool.old.partition, pool.new.partition) {
        (Partition::Strict, Partition::Available) => {
            Some(Loss::grave("with `partition: available`, a network fault can cause split brain"))
        }
        (Partition::Available, Partition::Strict)
            if live <= after.desired.quorum() && !before.has_unknown_owners() =>
        {
            Some(Loss::grave("with `partition: strict`, the next failure of a node stops the pool"))
        }
        _ => None,
    }
}

/// One strict pool keeps a whole cluster with a roster from forming again by itself.
pub(super) fn recovery(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let old = &pool.change.before.desired;
    let new = &pool.change.after.desired;
    let is_lost =
        old.has_roster() && new.has_roster() && !old.has_strict_pool() && new.has_strict_pool();
    is_lost.then(|| {
        Loss::grave("with a `strict` pool, the cluster needs an operator after losing most nodes")
    })
}

/// Whether the status shows that no node passes a check.
fn fails_everywhere(change: &Change<'_>, check: &CheckName) -> bool {
    let nodes = change.after.desired.nodes.keys();
    let results: Vec<bool> =
        nodes.filter_map(|node| change.after.results.passes(check, node)).collect();
    !results.is_empty() && !results.contains(&true)
}

/// A check keeps VIPs away from hosts without the service. A check that fails everywhere protects
/// nothing, so the revert of a mistyped one passes.
pub(super) fn removed_check(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let removed = pool.old.health.iter().find(|check| {
        !has_same_probe(pool.new, pool.old, check) && !fails_everywhere(pool.change, check)
    })?;
    let sentence = format!(
        "without the check `{}`, a node can own the VIPs although its service is down",
        pool.old.check_text(removed)
    );
    // Another check may do the same job, unless the job is to tell a primary from its replicas.
    let is_replaced = pool.new.health.len() >= pool.old.health.len();
    Some(Loss::grave_if(!is_replaced || pool.ran_once(), sentence))
}

/// Whether `pool` has this check of `other`, possibly with other times.
fn has_same_probe(pool: &Pool, other: &Pool, check: &CheckName) -> bool {
    match other.checks.get(check) {
        Some(declared) => pool.checks.values().any(|own| own.probe == declared.probe),
        None => pool.health.contains(check),
    }
}

/// With `ifAllFail: keep`, the owner continues despite a wrong check, but has no successor.
pub(super) fn failing_check(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if pool.new.if_all_fail != IfAllFail::Keep {
        return None;
    }
    let mut added = pool.new.health.iter().filter(|check| !pool.old.health.contains(check));
    let failing = added.find(|check| fails_everywhere(pool.change, check))?;
    // A check that no node defines is a risk of another kind.
    let after = pool.change.after;
    if after.results.undefined(&after.desired).iter().any(|it| it.check == failing) {
        return None;
    }
    Some(Loss::grave(format!(
        "the check `{}` fails on every node that has run it, so no node takes over from a dead \
         owner",
        pool.new.check_text(failing)
    )))
}

/// `ifAllFail` decides what a fault costs that fails the checks of all nodes.
pub(super) fn last_resort(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if pool.old.health.is_empty() || pool.new.health.is_empty() {
        return None;
    }
    let consequence = match (pool.old.if_all_fail, pool.new.if_all_fail) {
        (IfAllFail::TakeOver, IfAllFail::Keep | IfAllFail::Release) if pool.ran_once() => {
            "no standby takes over, so no hook can promote one"
        }
        (IfAllFail::TakeOver, IfAllFail::Keep) => "no node takes over from a dead owner",
        (IfAllFail::TakeOver | IfAllFail::Keep, IfAllFail::Release) => "the pool stops",
        (IfAllFail::Keep, IfAllFail::TakeOver) if pool.ran_once() => {
            "a node without the service can take over"
        }
        (IfAllFail::Release, IfAllFail::Keep | IfAllFail::TakeOver) => {
            "clients are still sent to one of them"
        }
        _ => return None,
    };
    // The standbys of a single instance may fail its checks by design, so one fault is enough.
    let sentence = format!("while the checks fail on all nodes, {consequence}");
    Some(Loss::grave_if(pool.ran_once(), sentence))
}

/// The longest time for which a check passes after its service has begun to hang.
fn detection_time(check: &Check) -> Duration {
    check.interval.max(check.timeout).saturating_mul(check.fall)
}

/// The time for which a check still fails after its service has started or was promoted.
fn recovery_time(check: &Check) -> Duration {
    check.interval.saturating_mul(check.rise)
}

/// A VIP stays with a dead service until a check has failed often enough.
pub(super) fn slower_check(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    later_notice(pool, "a dead service", detection_time)
}

/// With `ifAllFail: release`, no node serves a VIP until the new primary has passed often enough.
pub(super) fn slower_recovery(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if pool.new.if_all_fail != IfAllFail::Release && !pool.ran_once() {
        return None;
    }
    later_notice(pool, "a new primary", recovery_time)
}

/// The gravest case of a check that needs more time to notice this event.
fn later_notice(pool: &PoolChange<'_>, event: &str, time: fn(&Check) -> Duration) -> Option<Loss> {
    let mut losses = Vec::new();
    for old in pool.old.checks.values() {
        let same_probe = pool.new.checks.values().filter(|new| new.probe == old.probe);
        let Some(after) = same_probe.map(time).min() else { continue };
        let before = time(old);
        if after > before {
            let sentence = format!(
                "the check `{}` notices {event} after {} instead of {}",
                old.text(),
                written(after),
                written(before)
            );
            losses.push(Loss::grave_if(after > PROMPT_CHECK && after / 2 >= before, sentence));
        }
    }
    // A grave loss sorts first.
    losses.into_iter().min()
}

/// The time for which the VIPs of a pool stay with a dead owner, by the manifests.
fn failover_time(desired: &Desired, pool: &Pool) -> Duration {
    Timing::new(desired.cluster.failover).silence.max(desired.wait(pool))
}

/// The heartbeat, the profile and the patience all set the length of the next outage.
pub(super) fn slower(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let old = failover_time(&pool.change.before.desired, pool.old);
    let new = failover_time(&pool.change.after.desired, pool.new);
    if new <= old {
        return None;
    }
    let sentence = format!("the failover time grows from {} to {}", written(old), written(new));
    Some(Loss::grave_if(new > BRIEF && new >= old * 2, sentence))
}

/// The patience keeps a single instance on an owner that only pauses.
pub(super) fn patience(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let old = pool.change.before.desired.wait(pool.old);
    let new = pool.change.after.desired.wait(pool.new);
    // `single_instance` reports a pool that stops being one.
    if new >= old || !pool.change.after.desired.runs_once(pool.new) {
        return None;
    }
    let sentence = format!(
        "the pool waits {} instead of {} for a paused owner, and then starts a second instance",
        written(new),
        written(old)
    );
    Some(Loss::grave_if(new < BRIEF, sentence))
}

/// With `failback: manual`, a fault causes one move instead of two.
pub(super) fn failback(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if pool.old.failback != Failback::Manual || pool.new.failback == Failback::Manual {
        return None;
    }
    let sentence = "without `failback: manual`, the pool moves again when a failed node returns";
    Some(Loss::grave_if(pool.ran_once(), sentence))
}

/// A linger of zero keeps all clients on one node. Any other keeps their connections open.
pub(super) fn linger(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let old = pool.old.linger();
    let new = pool.new.linger();
    if old.is_zero() && !new.is_zero() {
        return Some(Loss::grave(format!(
            "after a move, open connections stay on the old owner for up to {}, so clients use two nodes at once",
            written(new)
        )));
    }
    if new >= old {
        return None;
    }
    Some(Loss::slight(format!(
        "a planned move ends open connections after {} instead of {}",
        written(new),
        written(old)
    )))
}

/// `finish` lets a service stop on the old owner before it starts on the new one.
pub(super) fn finish(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if pool.new.finish >= pool.old.finish {
        return None;
    }
    let sentence = format!(
        "a planned move waits {} instead of {} for the service to stop, and then starts a second instance",
        written(pool.new.finish),
        written(pool.old.finish)
    );
    Some(Loss::grave_if(pool.new.finish.is_zero(), sentence))
}

/// Whether a node may own a pool while it is not drained.
fn may_own(node: &Node, pool: &Pool) -> bool {
    node.weight > 0 && pool.selects(node)
}

fn possible_owners(desired: &Desired, pool: &Pool) -> usize {
    desired.nodes.values().filter(|node| may_own(node, pool)).count()
}

/// A drain takes the last standby away for a while, and is routine. Other changes do so for good.
pub(super) fn last_standby(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let old = possible_owners(&pool.change.before.desired, pool.old);
    let new = possible_owners(&pool.change.after.desired, pool.new);
    (old > 1 && new == 1).then(|| Loss::grave("the pool loses its last standby"))
}

/// Why a node cannot own a VIP on one side of the plan. `None` if it can.
fn obstacle(side: &Forecast, node: &NodeName, vip: Vip) -> Option<Reason> {
    let Some(pool) = side.ranking.declaring(vip) else { return Some(Reason::NotDeclared) };
    match eligibility(&side.desired, side.member(node), node, pool, vip) {
        Eligibility::No(reason) => Some(reason),
        _ => None,
    }
}

/// A pool also loses its last standby if it demands a check or an interface that only one node has.
pub(super) fn unfit_standby(pool: &PoolChange<'_>, vip: Vip) -> Option<Loss> {
    let Change { before, after, .. } = pool.change;
    if pool.old.health == pool.new.health && pool.old.interfaces == pool.new.interfaces {
        return None;
    }
    let mut able_before =
        before.desired.nodes.keys().filter(|it| obstacle(before, it, vip).is_none());
    let able_after = after.desired.nodes.keys().filter(|it| obstacle(after, it, vip).is_none());
    if able_before.clone().count() < 2 || able_after.count() != 1 {
        return None;
    }
    able_before.find_map(|node| {
        let reason = obstacle(after, node, vip)?;
        let is_mistake = match &reason {
            // The standbys of a single instance may fail its checks by design. `failing_check`
            // reports a check that no node passes.
            Reason::CheckFails(check) => {
                !after.desired.runs_once(pool.new) && !fails_everywhere(pool.change, check)
            }
            Reason::NoInterface(_) | Reason::NoFamily { .. } | Reason::NoSubnet(_) => true,
            _ => false,
        };
        let why = reason.in_pool(pool.new);
        is_mistake.then(|| Loss::grave(format!("the pool loses its last standby ({node}: {why})")))
    })
}

/// A further interface takes the VIPs when the first one loses its link.
pub(super) fn spare_interface(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let has_fewer = pool.old.interfaces.len() > pool.new.interfaces.len().max(1);
    has_fewer.then(|| Loss::slight("the pool has fewer interfaces to use when a link fails"))
}

/// With `attach: loopback`, a standby's service can bind the VIP.
pub(super) fn loopback(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if pool.old.attach != Attach::Loopback || pool.new.attach != Attach::Interface {
        return None;
    }
    // `spread` implies `loopback`, so nobody may have relied on it.
    let was_chosen = pool.old.spread == Spread::None;
    let sentence =
        "standbys no longer have the VIPs on `lo`, so a service that binds one cannot start there";
    Some(Loss::grave_if(was_chosen, sentence))
}

/// With `gateway`, routed connections survive a planned move.
pub(super) fn gateway(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let is_removed = pool.old.gateway && !pool.new.gateway;
    is_removed
        .then(|| Loss::slight("without `gateway: true`, a planned move can end routed connections"))
}

/// A neighbour that ignores announcements follows a move only if the new owner sends it a request.
pub(super) fn neighbours(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if let Some(dropped) = pool.old.neighbours.difference(&pool.new.neighbours).next() {
        return Some(Loss::grave(format!(
            "`neighbours.ask` no longer has `{dropped}`, which may keep sending to a dead owner"
        )));
    }
    let stops_verifying = pool.old.verifies && !pool.new.verifies;
    stops_verifying.then(|| Loss::slight("no node notices a router that does not follow a move"))
}

/// The gateway tells the node behind a dead port from its peer.
pub(super) fn tie_breaker(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let Change { before, after, .. } = pool.change;
    let is_removed = before.desired.cluster.tie_breaker == TieBreaker::Gateway
        && after.desired.cluster.tie_breaker == TieBreaker::None;
    if !is_removed || after.desired.nodes.len() != 2 || pool.new.partition == Partition::Strict {
        return None;
    }
    Some(Loss::grave("without `tieBreaker: gateway`, a node that is cut off takes the VIPs too"))
}

/// Whether two pools name the same nodes in the same order, and leave them for the same reasons.
fn choose_alike(one: &Pool, other: &Pool) -> bool {
    !one.prefer.is_empty()
        && one.prefer == other.prefer
        && one.selector == other.selector
        && one.health == other.health
        && one.failback == other.failback
}

/// A router's LANs can be in several pools, which must choose the same node.
pub(super) fn same_router(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if !pool.old.gateway || choose_alike(pool.old, pool.new) {
        return None;
    }
    let Change { before, after, .. } = pool.change;
    for (name, old) in &before.desired.pools {
        let Some(new) = after.desired.pools.get(name) else { continue };
        let was_partner = name != pool.name && old.gateway && choose_alike(old, pool.old);
        if was_partner && !choose_alike(new, pool.new) {
            return Some(Loss::grave(format!(
                "the pool can now choose another router than pool {name}"
            )));
        }
    }
    None
}

/// A pool without a linger may have a service whose clients must all use one node.
pub(super) fn one_active_node(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    let gains_owners = most_owners(pool.old) == 1 && most_owners(pool.new) > 1;
    // Other rules report a single instance, and the end of `together`.
    if !gains_owners || !pool.old.linger().is_zero() || pool.ran_once() || pool.old.together {
        return None;
    }
    Some(Loss::slight("without `together: true`, the clients of the VIPs use different nodes"))
}

/// Without a check, only the selector keeps VIPs away from hosts that lack the service.
pub(super) fn wider_selection(pool: &PoolChange<'_>, _: Vip) -> Option<Loss> {
    if !pool.new.health.is_empty() || pool.new.is_on_demand() {
        return None;
    }
    let Change { before, after, .. } = pool.change;
    for (name, old) in &before.desired.nodes {
        let Some(new) = after.desired.nodes.get(name) else { continue };
        if !may_own(old, pool.old) && may_own(new, pool.new) {
            return Some(Loss::slight(format!(
                "{name} can now own the VIPs, and no check shows that it has the service"
            )));
        }
    }
    None
}
