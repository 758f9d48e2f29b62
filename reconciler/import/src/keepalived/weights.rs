//! Keeps the tolerance of checks that only lower a host's priority.
//!
//! Such a check does not make the master give up. A backup takes the VIPs once it has ignored three
//! adverts with a lower priority than its own, and never if it has `nopreempt`.

use std::collections::BTreeSet;
use std::time::Duration;

use super::host::checks::MAX_RUNS;
use super::host::instance::Instance;
use super::routers::Member;
use crate::draft::{CheckDraft, Draft, Fate, PoolDraft};
use rendezvip_manifest::desired::PoolKind;
use rendezvip_types::name::CheckName;

/// The instances of other hosts that could replace this one as the master.
fn rivals<'a>((host, instance): Member<'a>, members: &[Member<'a>]) -> Vec<&'a Instance> {
    let others = members.iter().filter(|(at, it)| *at != host && it.router == instance.router);
    others.map(|(_, other)| *other).collect()
}

/// The `fall` with which a check outlasts the failures that keepalived outlasts.
pub(crate) fn fall(
    name: &CheckName,
    check: &CheckDraft,
    member: Member<'_>,
    members: &[Member<'_>],
    draft: &mut Draft,
) -> u32 {
    let (_, instance) = member;
    let Some(place) = instance.lowering.get(name) else { return check.fall };
    let rivals = rivals(member, members);
    let preempting = rivals.iter().filter(|rival| !rival.no_preempt);
    let delay = preempting.map(|rival| rival.preempt_delay.unwrap_or_default()).min();
    let tolerance = instance.missed_adverts_time() + delay.unwrap_or_default();
    let further = runs_in(tolerance, check.interval);
    if further == 0 {
        return check.fall;
    }
    let fall = check.fall.saturating_add(further).min(MAX_RUNS);
    let message = format!(
        "{name}: keepalived tolerates a lowered priority for {} s, so the check has `fall: {fall}`",
        tolerance.as_secs_f64()
    );
    draft.note(Fate::Differs, place.at(), message);
    if fall - check.fall < further {
        let task = "keepalived tolerates its failure for longer than the greatest `fall`. Raise \
                    its `interval` in hosts/.";
        draft.require(place.at(), format!("Slow down the check {name}"), task);
    }
    fall
}

/// The nearest whole number of intervals. Rounding up would delay a failover by most of a long
/// interval, although a single failed run then moves the VIPs in keepalived too.
fn runs_in(time: Duration, interval: Duration) -> u32 {
    let runs = (time + interval / 2).as_millis() / interval.as_millis();
    u32::try_from(runs).unwrap_or(u32::MAX)
}

/// Sets `ifAllFail`, and adds a step for each check that moves the VIPs here but not today.
///
/// If all hosts of a database have `nopreempt`, its pool leaves the weighted checks out, because a
/// promotion cannot be undone. Other pools keep them, and so fail over when their service dies.
pub(crate) fn apply(members: &[Member<'_>], pool: &mut PoolDraft, draft: &mut Draft) {
    let mut lowered = members.to_vec();
    lowered.retain(|(_, instance)| !instance.lowering.is_empty());
    if lowered.is_empty() {
        return;
    }
    let stays = pool.kind == PoolKind::SingleInstance
        && members.iter().all(|(_, instance)| instance.no_preempt && !has_weighted_file(instance));
    pool.takes_over = !stays;
    if stays {
        let mut unweighted = BTreeSet::new();
        for (_, instance) in members {
            let checks = instance.checks.iter();
            unweighted.extend(checks.filter(|name| !instance.lowering.contains_key(*name)));
        }
        pool.health.retain(|name| unweighted.contains(name));
    }
    for member in lowered {
        report(member, members, pool, draft);
    }
}

/// A file is more than a weight, because a low enough number in it fails the instance.
fn has_weighted_file(instance: &Instance) -> bool {
    instance.lowering.keys().any(|name| instance.weight_of(name).is_none())
}

fn report(member: Member<'_>, members: &[Member<'_>], pool: &PoolDraft, draft: &mut Draft) {
    let (_, instance) = member;
    let rivals = rivals(member, members);
    for (name, place) in &instance.lowering {
        let is_left_out = !pool.takes_over && !pool.health.contains(name);
        if !is_left_out && instance.weight_of(name).is_some() {
            let message = format!(
                "{name}: whatever its weight, a node where it fails owns the VIPs only while it \
                 fails on all others too; if a hook promotes a database there, see \
                 docs/services.md"
            );
            draft.note(Fate::Differs, place.at(), message);
        }
        let cause = if is_never_preempted(instance, &rivals) {
            "With `nopreempt`, keepalived moves nothing when a weighted check fails."
        } else if is_too_light(name, instance, &rivals) {
            "Its weight is too small to rank a backup above the master, so keepalived moves \
             nothing when it fails."
        } else {
            continue;
        };
        let remedy = if is_left_out {
            "A move would promote a database, so the pool leaves the check out. To fail over when \
             it fails, add it to `health` in the pool, and set `ifAllFail: takeOver`."
        } else {
            "Here the VIPs move. If they must stay, remove the check from `health` in the pool."
        };
        let title = format!("Decide whether the check {name} moves the VIPs");
        draft.require(place.at(), title, &format!("{cause} {remedy}"));
    }
}

/// Whether all other hosts have `nopreempt`. Without their files, this host is the best guess.
fn is_never_preempted(master: &Instance, rivals: &[&Instance]) -> bool {
    if rivals.is_empty() { master.no_preempt } else { rivals.iter().all(|rival| rival.no_preempt) }
}

/// Whether a master keeps the VIPs while only this check fails. A tie is enough for that.
fn is_too_light(name: &CheckName, master: &Instance, rivals: &[&Instance]) -> bool {
    let Some(weight) = master.weight_of(name) else { return false };
    let preempting = rivals.iter().filter(|rival| !rival.no_preempt);
    let best = preempting.map(|rival| rival.best_priority()).max();
    best.is_some_and(|best| master.priority_without(weight) >= best)
}
