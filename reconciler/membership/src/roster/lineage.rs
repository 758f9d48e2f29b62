//! Recognises a roster that a host has kept from another cluster. The cluster's name cannot tell,
//! because the chart gives every cluster the same one.

use super::Roster;
use super::facts::Machines;

/// Whether the roster that a daemon found on its disk belongs to another cluster.
///
/// `stored` is the roster of the ConfigMap, if the present key opens it. `has_other_key` says that
/// the disk was written under another key. That alone proves nothing: operators replace keys.
pub fn is_foreign(
    own: &Roster,
    stored: Option<&Roster>,
    machines: &Machines,
    has_other_key: bool,
) -> bool {
    let has_seat = |uid: &String| own.seats.values().any(|seat| seat.uid == *uid);
    let knows_a_node = machines.values().any(|machine| has_seat(&machine.uid));
    let Some(stored) = stored else { return has_other_key && !knows_a_node };
    let shares_a_seat = stored.seats.values().any(|seat| has_seat(&seat.uid));
    if has_other_key {
        // The cluster's own past cannot have later voters than its roster under the new key.
        return !shares_a_seat || own.era > stored.era;
    }
    // A backup of the ConfigMap may name only seats that have been replaced since.
    let is_stored_alive = machines.iter().any(|(name, machine)| {
        !machine.is_unready && stored.seats.get(name).is_some_and(|seat| seat.uid == machine.uid)
    });
    !shares_a_seat && is_stored_alive
}

#[cfg(test)]
mod tests {
    use super::super::fixture::World;
    use super::*;

    #[test]
    fn new_key_alone_is_not_foreign() {
        let world = World::running(3);
        for stored in [None, Some(world.roster())] {
            assert!(!is_foreign(world.roster(), stored, &world.facts.machines, true));
        }
    }

    #[test]
    fn younger_cluster_is_foreign() {
        let world = World::running(3);
        let machines = &world.facts.machines;
        let stored = Some(world.roster());
        let mut own = Roster { era: 1_000, ..world.roster().clone() };
        assert!(!is_foreign(&own, stored, machines, false), "the ConfigMap is a backup");
        assert!(is_foreign(&own, stored, machines, true));
        for seat in own.seats.values_mut() {
            seat.uid += " elsewhere";
        }
        assert!(is_foreign(&own, stored, machines, false), "the disk names no key");
        assert!(is_foreign(&own, None, machines, true));
        assert!(!is_foreign(world.roster(), Some(&own), machines, false));
    }
}
