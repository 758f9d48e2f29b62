//! The rules by which a cluster with a quorum gives and takes seats.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::facts::Facts;
use super::{MAX_SEATS, Roster, Seat, Seats};
use rendezvip_types::name::NodeName;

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
    /// No seat is free.
    Full,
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
            Self::Full => write!(
                f,
                "all {MAX_SEATS} seats are taken; choose the nodes with `matchLabels` in `nodesFrom`"
            ),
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
    if seats.len() >= MAX_SEATS {
        return Err(NoSeat::Full);
    }
    Ok(Seat { uid: machine.uid.clone(), address, labels: machine.labels.clone(), draining: false })
}

/// Why a node that is not among `seats` has no seat.
pub fn why_no_seat(facts: &Facts, seats: &Seats, name: &NodeName) -> NoSeat {
    possible_seat(facts, seats, name).err().unwrap_or(NoSeat::Waiting)
}

/// The selected Nodes without a seat.
pub fn without_seat(facts: &Facts, seats: &Seats) -> BTreeMap<NodeName, NoSeat> {
    let names = candidates(facts, seats).into_iter();
    names.map(|name| (name.clone(), why_no_seat(facts, seats, name))).collect()
}

/// The selected Nodes without a seat, best first. Marked ones come last, because they get a seat
/// only if the others cannot do their work.
pub(super) fn candidates<'a>(facts: &'a Facts, seats: &Seats) -> Vec<&'a NodeName> {
    let mut names = facts.selected();
    names.retain(|name| !seats.contains_key(*name));
    names.sort_by_key(|name| is_marked(facts, name));
    names
}

fn is_marked(facts: &Facts, name: &NodeName) -> bool {
    facts.machines.get(name).is_some_and(|machine| machine.is_marked)
}

/// Whether a Local Service or a pool has this node, and no other live seat.
fn is_only_server(facts: &Facts, seats: &Seats, name: &NodeName) -> bool {
    let Some(machine) = facts.machines.get(name) else { return false };
    let mut others: Vec<_> = seats.iter().collect();
    others.retain(|(other, seat)| *other != name && !seat.draining && facts.is_alive(other));
    let has_only_pod = facts.local_servers.iter().any(|servers| {
        servers.contains(name) && !others.iter().any(|(other, _)| servers.contains(*other))
    });
    has_only_pod
        || facts.manifests().pools.values().any(|pool| {
            pool.matches(&machine.labels) && !others.iter().any(|(_, it)| pool.matches(&it.labels))
        })
}

/// Whether the running seats are a majority without this one.
fn is_dispensable(facts: &Facts, seats: &Seats, name: &NodeName) -> bool {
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
        roster.seats.keys().cloned().partition(|name| is_marked(facts, name));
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
    for name in candidates(facts, &roster.seats) {
        if facts.gossip.get(name).is_some_and(|it| it.is_alive && it.lasted >= ALIVE_FOR)
            && let Ok(seat) = possible_seat(facts, &roster.seats, name)
        {
            roster.seat(name, seat, "its Node is selected, and gossip finds it alive");
        }
    }
    roster.seats.len() != before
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
    let leaving = leaving(facts, &roster.seats);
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

/// The defective seats that the cluster can do without. So a selector that matches no Node, or the
/// deletion of all Nodes, takes no seat.
fn leaving(facts: &Facts, seats: &Seats) -> BTreeMap<NodeName, NoSeat> {
    let defective = defective(facts, seats);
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
