//! Finds names that two machines use at the same time, such as a machine and its clone.
//!
//! In: the name, incarnation and source address of each authentic datagram. Out: [`SharedName`]s.
//! Not here: which of the machines the protocol follows (`membership`).
//!
//! Datagrams of a node that restarts come from its new incarnation alone. Two machines continue
//! with an incarnation each, or take turns with new ones, each from its own address. (Somebody who
//! replays recorded datagrams looks the same. The protocol ignores those, and a status that names
//! the address helps here, too.)

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_wire::seal::GOODBYE;

/// How long both machines must send. A datagram of an earlier incarnation may arrive late, but not
/// that late.
const OVERLAP: Duration = Duration::from_secs(3);
/// A machine that is silent for this long no longer counts.
const FORGET_AFTER: Duration = Duration::from_secs(10);
/// Interval between two searches.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of incarnations that are kept for a name.
const MAX_INCARNATIONS: usize = 16;

/// A name that two machines use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SharedName {
    /// The name.
    pub node: NodeName,
    /// Source addresses of the datagrams. A clone may have the same address.
    pub addresses: BTreeSet<IpAddr>,
}

impl fmt::Display for SharedName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        write!(f, "RV0711: two machines use the name {}, at {}", self.node, addresses.join(" and "))
    }
}

/// An incarnation of a sender.
#[derive(Debug)]
struct Incarnation {
    epoch: u64,
    counter: u64,
    /// A host with several interfaces may send from several addresses.
    addresses: BTreeSet<IpAddr>,
    first: Instant,
    last: Instant,
}

/// Every sender of the last seconds.
#[derive(Debug, Default)]
pub(crate) struct SharedNames {
    senders: BTreeMap<NodeName, Vec<Incarnation>>,
    look_at: Instant,
    found: Vec<SharedName>,
}

impl SharedNames {
    /// Takes note of an authentic datagram.
    pub(crate) fn received(
        &mut self,
        now: Instant,
        sender: &NodeName,
        epoch: u64,
        counter: u64,
        from: IpAddr,
    ) {
        // The cleanup helper sends the goodbye after its daemon, perhaps during the next start.
        if counter == GOODBYE {
            return;
        }
        let Some(known) = self.senders.get_mut(sender) else {
            self.senders.insert(sender.clone(), vec![Incarnation::new(now, epoch, counter, from)]);
            return;
        };
        match known.iter_mut().find(|one| one.epoch == epoch) {
            // A repeated datagram proves nothing.
            Some(one) if counter <= one.counter => {}
            Some(one) => {
                one.counter = counter;
                one.last = now;
                if !one.addresses.contains(&from) {
                    one.addresses.insert(from);
                }
            }
            None => {
                if known.len() == MAX_INCARNATIONS {
                    known.remove(0);
                }
                known.push(Incarnation::new(now, epoch, counter, from));
            }
        }
    }

    /// All shared names, if they changed since the last call.
    pub(crate) fn changed(&mut self, now: Instant) -> Option<&[SharedName]> {
        if now < self.look_at {
            return None;
        }
        self.look_at = now + LOOK_EVERY;
        self.senders.retain(|_, known| {
            known.retain(|one| now < one.last + FORGET_AFTER);
            !known.is_empty()
        });
        let shared =
            self.senders.iter().filter(|(_, known)| known.len() > 1 && are_two_machines(known));
        let found: Vec<SharedName> = shared
            .map(|(node, known)| SharedName {
                node: node.clone(),
                addresses: known.iter().flat_map(|one| one.addresses.iter().copied()).collect(),
            })
            .collect();
        if found == self.found {
            return None;
        }
        self.found = found;
        Some(&self.found)
    }
}

impl Incarnation {
    fn new(now: Instant, epoch: u64, counter: u64, from: IpAddr) -> Self {
        Self { epoch, counter, addresses: BTreeSet::from([from]), first: now, last: now }
    }
}

/// The time from the first to the last datagram of a sender.
struct Period {
    first: Instant,
    last: Instant,
}

impl Period {
    fn of(incarnation: &Incarnation) -> Self {
        Self { first: incarnation.first, last: incarnation.last }
    }

    fn overlaps(&self, other: &Self) -> bool {
        self.last.min(other.last) >= self.first.max(other.first) + OVERLAP
    }
}

fn any_two_overlap(mut periods: Vec<Period>) -> bool {
    while let Some(period) = periods.pop() {
        if periods.iter().any(|other| period.overlaps(other)) {
            return true;
        }
    }
    false
}

fn are_two_machines(known: &[Incarnation]) -> bool {
    if any_two_overlap(known.iter().map(Period::of).collect()) {
        return true;
    }
    // Machines that take turns: each address is in use all the time, and no incarnation uses two of
    // them.
    if known.iter().any(|one| one.addresses.len() > 1) {
        return false;
    }
    let mut by_address: BTreeMap<&IpAddr, Period> = BTreeMap::new();
    for one in known {
        for address in &one.addresses {
            let period = by_address.entry(address).or_insert(Period::of(one));
            period.first = period.first.min(one.first);
            period.last = period.last.max(one.last);
        }
    }
    any_two_overlap(by_address.into_values().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOME: &str = "10.99.0.10";
    const CLONE: &str = "10.99.0.99";

    /// Sends a datagram from each of these in turn, ten a second for as many seconds, and returns
    /// what is found at the end.
    fn found(seconds: u64, sender: impl Fn(u64) -> Vec<(u64, &'static str)>) -> Vec<String> {
        let node = NodeName::new("edge-a").unwrap();
        let mut names = SharedNames::default();
        let mut found = Vec::new();
        for tick in 0..seconds * 10 {
            let now = Instant::from_micros(tick * 100_000);
            for (epoch, from) in sender(tick) {
                names.received(now, &node, epoch, tick + 1, from.parse().unwrap());
            }
            if let Some(changed) = names.changed(now) {
                found = changed.iter().map(ToString::to_string).collect();
            }
        }
        found
    }

    #[test]
    fn clone_is_found_by_its_incarnation() {
        let both = "RV0711: two machines use the name edge-a, at 10.99.0.10 and 10.99.0.99";
        assert_eq!(found(5, |_| vec![(7, HOME), (9, CLONE)]), [both]);
        assert_eq!(
            found(5, |_| vec![(7, HOME), (9, HOME)]),
            ["RV0711: two machines use the name edge-a, at 10.99.0.10"]
        );
        assert!(
            found(20, |tick| if tick < 50 {
                vec![(7, HOME), (9, CLONE)]
            } else {
                vec![(9, CLONE)]
            })
            .is_empty()
        );
    }

    /// Each one's return ends the other's lease, so that it comes back with a newer epoch.
    #[test]
    fn machines_that_take_turns_are_found() {
        let turns =
            |tick: u64| vec![(tick / 5, if (tick / 5).is_multiple_of(2) { HOME } else { CLONE })];
        assert_eq!(found(5, turns).len(), 1);
    }

    #[test]
    fn single_machine_is_no_clone() {
        assert!(found(9, |tick| vec![(tick / 30, HOME)]).is_empty(), "restarts");
        assert!(found(9, |_| vec![(7, HOME), (7, CLONE)]).is_empty(), "two interfaces");
        assert!(
            found(9, |tick| vec![(tick / 45, if tick < 45 { HOME } else { CLONE })]).is_empty(),
            "a new address"
        );
        assert!(
            found(9, |tick| vec![(tick / 15, HOME), (tick / 15, CLONE)]).is_empty(),
            "both of it"
        );
    }
}
