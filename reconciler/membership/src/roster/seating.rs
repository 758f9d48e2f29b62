//! The rules by which a cluster with a quorum gives and takes seats.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::demand::{Claim, Demands, Subject};
use super::facts::Facts;
use super::{MAX_SEATS, REGULAR_SEATS, Roster, Seat, Seats, room};
use rendezvip_types::name::NodeName;
use rendezvip_wire::level::Level;

/// A node gets a seat once gossip has found it alive for this time.
pub const ALIVE_FOR: Duration = Duration::from_secs(10);

/// A node loses its seat once gossip has found it dead for this time. A reboot is shorter.
pub(super) const DEAD_FOR: Duration = Duration::from_secs(300);

/// Dead and marked nodes may stay or return, so they keep the last three seats.
pub(super) const MIN_SEATS: usize = 3;

/// Why a node gets no seat, or loses it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NoSeat {
    /// Kubernetes has no such Node, or only a later one of the same name.
    Deleted,
    /// The Node lacks a label of `nodesFrom`.
    NotSelected,
    /// The Node has no usable address.
    NoAddress,
    /// The seat of this other node has the Node's address.
    AddressTaken(NodeName),
    /// Gossip does not reach the node.
    Silent,
    /// The machine may soon be gone.
    Marked,
    /// The cluster has more Nodes than seats, and nothing needs this one.
    NotNeeded,
    /// The node waits for another one to give up its seat.
    Full,
    /// No seat is free, and none leaves beside a node of the previous release.
    AwaitsUpgrade,
    /// Each seat is the only one of a Local Service or a pool.
    TooManyNeeded,
    /// A Local Service that is down needs the seat for another Node.
    GivesWay(String),
    /// Only time is missing.
    Waiting,
}

impl fmt::Display for NoSeat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deleted => f.write_str("Kubernetes has no Node for it"),
            Self::NotSelected => f.write_str("`nodesFrom` does not select its Node"),
            Self::NoAddress => {
                f.write_str("its Node has no address in the family of `gossip.bind`")
            }
            Self::AddressTaken(other) => write!(
                f,
                "the seat of {other} has its address; delete that Node if its machine is gone"
            ),
            Self::Silent => f.write_str(
                "it does not answer; check its daemon, gossip key, gossip port (UDP) and clock",
            ),
            Self::Marked => f.write_str("its Node is cordoned, or about to be removed"),
            Self::NotNeeded => f.write_str("the free seats are for Nodes that Local Services need"),
            Self::Full => write!(f, "all {MAX_SEATS} seats are taken; it gets the next free one"),
            Self::AwaitsUpgrade => write!(
                f,
                "all {MAX_SEATS} seats are taken; upgrade all nodes to {}, so that one gives way",
                Level::OWN.version()
            ),
            Self::TooManyNeeded => write!(
                f,
                "more than {MAX_SEATS} Nodes are needed at once; run the pods of Local Services \
                 on fewer Nodes, or use the policy Cluster"
            ),
            Self::GivesWay(subject) => write!(f, "{subject} needs its seat for another Node"),
            Self::Waiting => write!(
                f,
                "nodes with a quorum seat it once it has answered for {} s",
                ALIVE_FOR.as_secs()
            ),
        }
    }
}

/// The seat that a node could get beside `seats`, however briefly it has run.
pub(super) fn possible_seat(facts: &Facts, seats: &Seats, name: &NodeName) -> Result<Seat, NoSeat> {
    let seat = seat_if_free(facts, seats, name)?;
    if seats.len() >= MAX_SEATS { Err(NoSeat::Full) } else { Ok(seat) }
}

fn seat_if_free(facts: &Facts, seats: &Seats, name: &NodeName) -> Result<Seat, NoSeat> {
    let machine = facts.machines.get(name).ok_or(NoSeat::Deleted)?;
    if !facts.manifests().selects(&machine.labels) {
        return Err(NoSeat::NotSelected);
    }
    let address = facts.address_of(name).ok_or(NoSeat::NoAddress)?;
    if let Some((other, _)) = seats.iter().find(|(_, seat)| seat.address.ip() == address.ip()) {
        return Err(NoSeat::AddressTaken(other.clone()));
    }
    if !facts.is_alive(name) {
        return Err(NoSeat::Silent);
    }
    if machine.is_marked && !is_only_server(facts, seats, name) {
        return Err(NoSeat::Marked);
    }
    Ok(Seat::new(machine.uid.clone(), address, machine.labels.clone()))
}

/// Why a node that is not among `seats` has no seat.
pub fn why_no_seat(facts: &Facts, seats: &Seats, name: &NodeName) -> NoSeat {
    let of_candidate = || without_seat(facts, seats).remove(name).unwrap_or(NoSeat::Waiting);
    seat_if_free(facts, seats, name).err().unwrap_or_else(of_candidate)
}

/// The selected Nodes without a seat.
pub fn without_seat(facts: &Facts, seats: &Seats) -> BTreeMap<NodeName, NoSeat> {
    let demands = Demands::new(facts);
    let claims = claims(facts, &demands, seats, Duration::ZERO);
    let has_regular_seat = lacks_regular_seats(facts, seats);
    let reason = |name: &NodeName| {
        let claim = claims.iter().find(|claim| claim.node == name);
        if claim.is_none() && !has_regular_seat {
            NoSeat::NotNeeded
        } else if seats.len() < MAX_SEATS {
            NoSeat::Waiting
        } else if claim.is_some() && room::awaits_upgrade(facts) {
            NoSeat::AwaitsUpgrade
        } else if claim.is_some_and(|claim| claim.is_urgent) && demands.depend_on_all(seats) {
            NoSeat::TooManyNeeded
        } else {
            NoSeat::Full
        }
    };
    let mut reasons = BTreeMap::new();
    for name in candidates(facts, seats) {
        let reason = seat_if_free(facts, seats, name).err().unwrap_or_else(|| reason(name));
        reasons.insert(name.clone(), reason);
    }
    reasons
}

/// The selected Nodes without a seat, best first. Marked ones come last, because they get a seat
/// only if the others cannot do their work.
pub(super) fn candidates<'a>(facts: &'a Facts, seats: &Seats) -> Vec<&'a NodeName> {
    let is_crowded = facts.is_crowded();
    let mut names = facts.selected();
    names.retain(|name| !seats.contains_key(*name));
    names.sort_by_cached_key(|name| {
        // The control plane announces nothing as a rule, but its votes outlast an autoscaler.
        let is_useful = facts.machines[*name].is_control_plane() || facts.can_announce(name);
        (facts.is_marked(name), is_crowded && !is_useful)
    });
    names
}

/// The candidates that only lack a free seat, and that gossip has found alive for this time.
fn fit_candidates<'a>(facts: &'a Facts, seats: &Seats, alive_for: Duration) -> Vec<&'a NodeName> {
    let mut names = candidates(facts, seats);
    names.retain(|name| {
        (alive_for.is_zero() || facts.has_run_for(name, alive_for))
            && seat_if_free(facts, seats, name).is_ok()
    });
    names
}

fn claims<'a>(
    facts: &'a Facts,
    demands: &Demands<'a>,
    seats: &Seats,
    alive_for: Duration,
) -> Vec<Claim<'a>> {
    demands.claims(seats, &fit_candidates(facts, seats, alive_for))
}

/// Whether a Node gets a seat without being needed. Defective seats await their successors.
fn lacks_regular_seats(facts: &Facts, seats: &Seats) -> bool {
    !facts.is_crowded() || seats.len() - defective(facts, seats).len() < REGULAR_SEATS
}

/// Whether a Local Service or a pool has this node, and no other live seat.
fn is_only_server(facts: &Facts, seats: &Seats, name: &NodeName) -> bool {
    let Some(machine) = facts.machines.get(name) else { return false };
    let mut others: Vec<_> = seats.iter().collect();
    others.retain(|(other, seat)| *other != name && !seat.draining && facts.is_alive(other));
    let has_only_pod = facts.local_services.iter().any(|service| {
        service.serves_on(name) && !others.iter().any(|(other, _)| service.serves_on(other))
    });
    has_only_pod
        || facts.manifests().pools.values().any(|pool| {
            pool.matches(&machine.labels) && !others.iter().any(|(_, it)| pool.matches(&it.labels))
        })
}

/// Whether the running seats are a majority without this one.
pub(super) fn is_dispensable(facts: &Facts, seats: &Seats, name: &NodeName) -> bool {
    let running = seats.keys().filter(|other| *other != name && facts.heard.contains(*other));
    running.count() * 2 > seats.len().saturating_sub(1)
}

/// Why a seat must go, whether its node runs or not.
fn defect(facts: &Facts, name: &NodeName, seat: &Seat) -> Option<NoSeat> {
    let Some(machine) = facts.machines.get(name).filter(|machine| machine.uid == seat.uid) else {
        return Some(NoSeat::Deleted);
    };
    (!facts.manifests().selects(&machine.labels)).then_some(NoSeat::NotSelected)
}

/// The seats that must go.
pub(super) fn defective(facts: &Facts, seats: &Seats) -> BTreeMap<NodeName, NoSeat> {
    let seats = seats.iter();
    seats.filter_map(|(name, seat)| Some((name.clone(), defect(facts, name, seat)?))).collect()
}

/// Copies the labels of the Nodes. A running node keeps its seat if its Node is created again.
pub(super) fn refresh(facts: &Facts, roster: &mut Roster) {
    for (name, seat) in &mut roster.seats {
        if let Some(machine) = facts.machines.get(name)
            && (machine.uid == seat.uid || facts.heard.contains(name))
        {
            seat.uid.clone_from(&machine.uid);
            seat.labels.clone_from(&machine.labels);
        }
    }
}

/// Unseats marked nodes if their loss would end the quorum. Returns whether a seat has changed.
pub(super) fn unseat_marked(facts: &Facts, roster: &mut Roster) -> bool {
    let before = roster.seats.len();
    let (mut marked, unmarked): (Vec<_>, Vec<_>) =
        roster.seats.keys().cloned().partition(|name| facts.is_marked(name));
    if unmarked.iter().filter(|name| facts.heard.contains(*name)).count() * 2 > before {
        return false;
    }
    marked.sort_by_key(|name| facts.heard.contains(name));
    for name in &marked {
        let is_needed = (facts.is_alive(name) && is_only_server(facts, &roster.seats, name))
            || (facts.heard.contains(name) && !is_dispensable(facts, &roster.seats, name));
        if roster.seats.len() > MIN_SEATS && !is_needed {
            roster.unseat(name, NoSeat::Marked);
        }
    }
    roster.seats.len() != before
}

/// Gives the free seats to nodes that answer steadily. Returns whether a seat has changed.
pub(super) fn seat_newcomers(facts: &Facts, roster: &mut Roster) -> bool {
    let before = roster.seats.len();
    fill(facts, roster, ALIVE_FOR, "its Node is selected, and gossip finds it alive");
    roster.seats.len() != before
}

/// Seats the needed Nodes, and then others for this `reason`.
pub(super) fn fill(facts: &Facts, roster: &mut Roster, alive_for: Duration, reason: &str) {
    for claim in claims(facts, &Demands::new(facts), &roster.seats, alive_for) {
        if let Ok(seat) = possible_seat(facts, &roster.seats, claim.node) {
            let temporary = matches!(claim.subject, Subject::Service(_))
                && !lacks_regular_seats(facts, &roster.seats);
            let reason = format!("{} needs it", claim.subject);
            roster.seat(claim.node, Seat { temporary, ..seat }, &reason);
        }
    }
    for name in fit_candidates(facts, &roster.seats, alive_for) {
        if !lacks_regular_seats(facts, &roster.seats) {
            break;
        }
        if let Ok(seat) = possible_seat(facts, &roster.seats, name) {
            roster.seat(name, seat, reason);
        }
    }
}

/// Unseats silent nodes that must go, or that have been dead for long.
pub(super) fn unseat_silent(facts: &Facts, roster: &mut Roster) {
    for (name, defect) in defective(facts, &roster.seats) {
        if !facts.heard.contains(&name) && roster.seats.len() > 1 {
            roster.unseat(&name, defect);
        }
    }
    for (name, liveness) in &facts.gossip {
        if !facts.is_alive(name) && liveness.lasted >= DEAD_FOR && roster.seats.len() > MIN_SEATS {
            roster.unseat(name, "gossip has found it dead for five minutes");
        }
    }
}

/// Drains the running nodes that must go, and unseats those that are drained already.
pub(super) fn unseat_running(facts: &Facts, roster: &mut Roster) {
    let mut leaving = leaving(facts, &roster.seats);
    if leaving.is_empty() {
        leaving.extend(make_room(facts, roster));
    }
    for (name, seat) in roster.seats.clone() {
        match (leaving.get(&name), seat.draining) {
            (None, false) => {}
            (Some(defect), true) => roster.unseat(&name, defect),
            (Some(defect), false) => {
                roster.note(&name, format!("draining: {defect}"));
                roster.seats.insert(name, Seat { draining: true, ..seat });
            }
            (None, true) => {
                roster.note(&name, "no longer draining: it keeps its seat".to_owned());
                roster.seats.insert(name, Seat { draining: false, ..seat });
            }
        }
    }
}

/// Frees seats that no client depends on. Returns a seat that must leave nevertheless.
fn make_room(facts: &Facts, roster: &mut Roster) -> Option<(NodeName, NoSeat)> {
    let demands = Demands::new(facts);
    let claims = claims(facts, &demands, &roster.seats, ALIVE_FOR);
    room::rearrange(facts, &demands, claims.len(), roster);
    let name = room::seat_to_exchange(facts, &demands, &claims, &roster.seats)?;
    Some((name.clone(), NoSeat::GivesWay(claims.first()?.subject.to_string())))
}

/// The defective seats that the cluster can do without. So a selector that matches no Node, or the
/// deletion of all Nodes, takes no seat.
fn leaving(facts: &Facts, seats: &Seats) -> BTreeMap<NodeName, NoSeat> {
    let defective = defective(facts, seats);
    if defective.is_empty() {
        return defective;
    }
    let has_sound_seat =
        seats.keys().any(|name| facts.heard.contains(name) && !defective.contains_key(name));
    let waiting = without_seat(facts, seats);
    let expects_successor = waiting.values().any(|reason| *reason == NoSeat::Waiting);
    let lacks_room = waiting.values().any(|reason| *reason == NoSeat::Full);

    let mut remaining = seats.clone();
    let mut leaving = BTreeMap::new();
    for (name, defect) in defective {
        let is_due = seats[&name].draining || !expects_successor;
        let has_successor = has_sound_seat || (lacks_room && leaving.is_empty());
        if is_due && has_successor && is_dispensable(facts, &remaining, &name) {
            remaining.remove(&name);
            leaving.insert(name, defect);
        }
    }
    leaving
}
