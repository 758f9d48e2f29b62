//! Frees seats for Local Services, in a cluster with more Nodes than seats.
//!
//! A seat that leaves takes its open connections with it. So it first becomes temporary, which
//! moves its addresses, and leaves once its connections have ended. Only a Service that is down
//! does not wait for that.
//!
//! The seats come to rest, because a seat leaves only if no claim results that could take another
//! seat, and because permanent seats are added and removed at different numbers.

use std::cmp::Reverse;
use std::time::Duration;

use super::demand::{Claim, Demands, working};
use super::facts::{Authority, Facts, Leased};
use super::seating::{MIN_SEATS, is_dispensable};
use super::{MAX_SEATS, REGULAR_SEATS, Roster, Seats};
use rendezvip_types::name::NodeName;
use rendezvip_wire::level::Level;

/// A cluster at rest keeps this number of seats free: enough for the two pods of a rolling update.
const MIN_FREE: usize = 2;

/// Addresses move to free a seat in advance only after this time without a change. So a Node that
/// only replaces another one moves none.
pub(super) const REST: Duration = Duration::from_secs(300);

/// The lease of a node that may free seats. An earlier release would fill them again.
fn authority(facts: &Facts) -> Option<&Leased> {
    match &facts.authority {
        Authority::Leased(leased) if leased.level >= Level::OWN => Some(leased),
        _ => None,
    }
}

/// Whether a seat with an earlier release keeps all seats as they are.
pub(super) fn awaits_upgrade(facts: &Facts) -> bool {
    matches!(facts.authority, Authority::Leased(_)) && authority(facts).is_none()
}

/// Whether clients may notice that this seat leaves. A Local Service without a pod on the Node
/// has no living connections there.
fn is_busy(facts: &Facts, name: &NodeName) -> bool {
    let Some(leased) = authority(facts).filter(|leased| leased.is_settled) else { return true };
    let mut vips = leased.traffic.get(name).cloned().unwrap_or_default();
    for service in facts.local_services.iter().filter(|service| !service.has_pod_on(name)) {
        vips.retain(|vip| !service.addresses.contains(vip));
    }
    !vips.is_empty()
}

/// The seats in the order in which they leave.
fn leaving_order<'a>(facts: &Facts, seats: &'a Seats) -> Vec<&'a NodeName> {
    let mut names: Vec<&NodeName> = seats.keys().collect();
    names.sort_by_cached_key(|name| {
        let machine = facts.machines.get(*name);
        (
            !seats[*name].draining,
            !seats[*name].temporary,
            facts.can_announce(name),
            is_busy(facts, name),
            facts.is_alive(name),
            !facts.is_marked(name),
            machine.is_some_and(|machine| machine.is_control_plane()),
            Reverse(machine.map(|machine| machine.created)),
        )
    });
    names
}

/// The seats that may all leave without becoming needed, in the order in which they leave.
fn unneeded<'a>(facts: &Facts, demands: &Demands<'_>, seats: &'a Seats) -> Vec<&'a NodeName> {
    let mut staying = working(facts, seats);
    let mut unneeded = Vec::new();
    for name in leaving_order(facts, seats) {
        if !demands.need(name, &staying) {
            staying.remove(name);
            unneeded.push(name);
        }
    }
    unneeded
}

/// Whether the seats and the size of the cluster have been the same for long, and no seat is away.
/// A seat that is away may return with an earlier release.
fn is_at_rest(facts: &Facts, seats: &Seats) -> bool {
    if !authority(facts).is_some_and(|it| seats.keys().all(|name| it.members.contains(name))) {
        return false;
    }
    let steady = facts.selected().into_iter().filter(|name| facts.has_run_for(name, REST));
    facts.unchanged_for >= REST && steady.count() > MAX_SEATS
}

/// The number of permanent seats that can announce addresses.
fn announcing(facts: &Facts, seats: &Seats) -> usize {
    seats.iter().filter(|(name, seat)| !seat.temporary && facts.can_announce(name)).count()
}

/// Takes the next harmless step towards free seats. `waiting` Nodes need a seat, and find none.
pub(super) fn rearrange(facts: &Facts, demands: &Demands<'_>, waiting: usize, next: &mut Roster) {
    let seats = next.seats.clone();
    if !facts.is_crowded() {
        for (name, _) in seats.iter().filter(|(_, seat)| seat.temporary) {
            next.set_temporary(name, false, "each Node can have a seat");
        }
    } else if authority(facts).is_some() {
        let unneeded = unneeded(facts, demands, &seats);
        promote(facts, &unneeded, next);
        unseat_idle(facts, &unneeded, waiting, next);
        if next.seats == seats {
            demote(facts, &unneeded, waiting, next);
        }
    }
}

/// Makes temporary seats permanent if the other addresses have too few, or if there is room.
fn promote(facts: &Facts, unneeded: &[&NodeName], next: &mut Roster) {
    let seats = next.seats.clone();
    let has_room = seats.len() <= REGULAR_SEATS && is_at_rest(facts, &seats);
    for name in leaving_order(facts, &seats).into_iter().rev() {
        if !seats[name].temporary || seats[name].draining || !facts.is_alive(name) {
            continue;
        }
        if announcing(facts, &next.seats) < MIN_SEATS && facts.can_announce(name) {
            next.set_temporary(name, false, "too few other seats are");
        } else if has_room && unneeded.contains(&name) {
            next.set_temporary(name, false, "enough seats are free");
        }
    }
}

/// Unseats nodes without traffic. A permanent seat leaves only for a Node that waits.
fn unseat_idle(facts: &Facts, unneeded: &[&NodeName], waiting: usize, next: &mut Roster) {
    for &name in unneeded {
        let is_wanted = next.seats.len() + waiting > MAX_SEATS;
        let is_surplus = next.seats[name].temporary && next.seats.len() > REGULAR_SEATS;
        if (is_wanted || is_surplus)
            && !is_busy(facts, name)
            && is_dispensable(facts, &next.seats, name)
        {
            next.unseat(name, "it carries no traffic, and Local Services may need the seat");
        }
    }
}

/// Makes permanent seats temporary, so that they hand their addresses over.
fn demote(facts: &Facts, unneeded: &[&NodeName], waiting: usize, next: &mut Roster) {
    let (leaving, permanent): (Vec<&NodeName>, Vec<&NodeName>) =
        unneeded.iter().partition(|name| next.seats[**name].temporary);
    let wanted = next.seats.len() - leaving.len() + waiting;
    let surplus = if is_at_rest(facts, &next.seats) {
        let all_permanent = next.seats.values().filter(|seat| !seat.temporary).count();
        let beyond_regular = all_permanent.saturating_sub(REGULAR_SEATS);
        beyond_regular.max((wanted + MIN_FREE).saturating_sub(MAX_SEATS))
    } else {
        wanted.saturating_sub(MAX_SEATS)
    };
    for name in permanent.into_iter().take(surplus) {
        if !facts.can_announce(name) || announcing(facts, &next.seats) > MIN_SEATS {
            next.set_temporary(name, true, "it leaves once its connections have ended");
        }
    }
}

/// The seat that must leave at once, because a Service is down and no seat is free. It may be the
/// second seat of another Service, but never the only one.
pub(super) fn seat_to_exchange<'a>(
    facts: &Facts,
    demands: &Demands<'_>,
    claims: &[Claim<'_>],
    seats: &'a Seats,
) -> Option<&'a NodeName> {
    authority(facts)?;
    if seats.len() < MAX_SEATS || !claims.first()?.is_urgent {
        return None;
    }
    let working = working(facts, seats);
    let mut names = leaving_order(facts, seats);
    names.retain(|name| !demands.depend_on(name, &working) && is_dispensable(facts, seats, name));
    names.into_iter().min_by_key(|name| {
        (!seats[*name].draining, is_busy(facts, name), demands.need(name, &working))
    })
}

#[cfg(test)]
mod tests;
