//! Chooses the nodes without a seat that write events, while no seat is there to do so.

use super::facts::Facts;
use rendezvip_types::name::NodeName;

/// Idle nodes may not reach each other, so a fixed number of them speaks. Some may have no daemon.
const SPEAKERS: usize = 3;

/// Whether this node reports the roster's obstacle although it has no seat.
pub fn speaks_without_seat(facts: &Facts) -> bool {
    let seats: Vec<&NodeName> =
        facts.roster_in_use().iter().flat_map(|roster| roster.seats.keys()).collect();
    if seats.iter().any(|name| facts.is_alive(name)) {
        return false;
    }
    let mut speakers = facts.selected();
    // A firewall may keep unselected Nodes away from the seats on purpose.
    if !speakers.iter().any(|name| facts.is_ready(name)) {
        speakers = facts.machines.keys().collect();
    }
    speakers.retain(|name| !seats.contains(name) && (facts.is_ready(name) || **name == facts.me));
    speakers.into_iter().take(SPEAKERS).any(|name| *name == facts.me)
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{World, name, names};
    use super::*;

    fn speakers(world: &World) -> Vec<u8> {
        let speaks = |number: &u8| {
            let me = name(*number);
            speaks_without_seat(&Facts { me, heard: names([*number]), ..world.facts.clone() })
        };
        (2..=9).filter(speaks).collect()
    }

    #[test]
    fn three_idle_nodes_speak_for_silent_seats() {
        let mut world = World::running(1);
        for number in 2..=9 {
            world.start(number);
        }
        assert!(speakers(&world).is_empty());
        world.kill(1);
        assert_eq!(speakers(&world), [2, 3, 4]);
    }
}
