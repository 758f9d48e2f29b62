//! Nodes of different builds share a cluster: its level is the lowest one, and unknown extensions
//! change nothing.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_manifest::desired::Desired;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_placement::generation::Generation;
use rendezvip_sim::{EARLIER_LEVELS, Options, Script};
use rendezvip_status::wall_time::WallTime;
use rendezvip_wire::extension::{Kind, RESERVED};
use rendezvip_wire::level::Level;

use crate::everyday::{MANAGED, available_pair, strict_pair};
use crate::lan::{Lan, NAMES, VIPS, generation, generation_with};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

/// The level in the status of a node, and the nodes that it names for an upgrade.
fn shown(lan: &Lan, node: usize) -> (Option<Level>, Vec<String>) {
    let view = lan.report(node).snapshot(WallTime::default(), Vec::new()).view.expect("a view");
    (view.level, view.to_upgrade.iter().map(ToString::to_string).collect())
}

/// edge-c returns to an earlier build, and is upgraded again.
#[test]
fn level_follows_the_oldest_node() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    assert_eq!(shown(&lan, 0), (Some(Level::OWN), Vec::new()));
    for (is_old, level, named) in
        [(true, Level::SECOND, vec!["edge-c".to_owned()]), (false, Level::OWN, Vec::new())]
    {
        lan.crash(2);
        lan.run(SECOND);
        assert_eq!(shown(&lan, 0), (Some(Level::OWN), Vec::new()), "a stopped node does not count");
        lan.second_level = is_old.then_some(2);
        lan.boot(2, &web);
        lan.run(SECOND * 3);
        assert_eq!((shown(&lan, 0), lan.served()), ((Some(level), named), VIPS));
    }
}

/// All nodes return to an earlier release, and are upgraded again. The judges watch each stop that
/// `may-stop` approves.
#[test]
fn rolling_upgrade_interrupts_nothing() {
    for earlier in sample(EARLIER_LEVELS) {
        for options in [available_pair(1), strict_pair(1), Options::default()] {
            let mut script = Script::at_site(&options, MANAGED);
            for level in [earlier, Level::OWN] {
                for node in 0..options.nodes {
                    script.restart_with(node, level, SECOND * 2);
                    script.run(SECOND * 9);
                    let lowest = if node + 1 == options.nodes { level } else { earlier };
                    assert_eq!(script.status(0).view.expect("a view").level, Some(lowest));
                }
            }
            assert_eq!(script.report().approved_stops, options.nodes as u64 * 2);
        }
    }
}

#[test]
fn later_build_is_understood() {
    let mut lan = Lan::serving(&generation(1));
    let (held, view) = (lan.held.clone(), lan.view(0));
    lan.edit = |heartbeat: &mut Heartbeat| {
        assert!(heartbeat.gossip.contains(&RESERVED.to_vec()));
        heartbeat.remove_extensions(Kind::Level);
        heartbeat.gossip.extend([
            Kind::Level.message(&[99, 2, 1, 2]),
            vec![0xfe, 99, 1],
            vec![0, 99],
        ]);
    };
    lan.run(SECOND * 3);
    assert_eq!((&lan.held, lan.view(0)), (&held, view));
    assert_eq!(shown(&lan, 0), (Some(Level::OWN), vec!["edge-a".to_owned()]));
}

/// Level 1 leaves `linger: 30s` out of the digest. After an upgrade, the nodes start from the
/// desired state that 0.1.0 has stored, and then read the same commit again.
#[test]
fn stored_digest_of_first_release_is_replaced() {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], handover: {linger: 30s}}\n";
    let own = generation_with(1, &NAMES, pool);
    let stored = Desired {
        digest: own.desired.first_digest(),
        incomplete_digest: None,
        ..Desired::clone(&own.desired)
    };
    assert_ne!(stored.digest, own.digest());
    let mut lan = Lan::serving(&Arc::new(Generation::new(Arc::new(stored), own.revision.clone())));
    let held = lan.held.clone();

    // The first node that has fetched restarts, and finds the others at the stored digest.
    lan.crash(2);
    lan.boot(2, &own);
    lan.run(SECOND * 15);
    assert_eq!(lan.held, held);

    lan.load(&own);
    lan.run(SECOND * 5);
    assert_eq!(lan.report(0).view.expect("a view").body().generation, own.digest());
    assert_eq!(lan.held, held);
}
