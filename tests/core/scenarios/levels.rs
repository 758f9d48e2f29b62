//! Nodes of different builds share a cluster: its level is the lowest one, and unknown extensions
//! change nothing.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_manifest::desired::Desired;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_placement::generation::Generation;
use rendezvip_sim::{EARLIER_LEVELS, Options, Script};
use rendezvip_status::wall_time::WallTime;
use rendezvip_wire::extension::{Kind, RESERVED};
use rendezvip_wire::level::Level;

use crate::everyday::{MANAGED, available_pair, strict_pair};
use crate::lan::{Lan, MORE, NAMES, VIPS, generation, generation_with};
use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

/// The level in the status of a node, and the nodes that it names for an upgrade.
fn shown(lan: &Lan, node: usize) -> (Option<Level>, Vec<String>) {
    let view = lan.report(node).snapshot(WallTime::default(), Vec::new()).view.expect("a view");
    (view.level, view.to_upgrade.iter().map(ToString::to_string).collect())
}

/// edge-c returns to a build that names no level, and is upgraded again.
#[test]
fn level_follows_the_oldest_node() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    assert_eq!(shown(&lan, 0), (Some(Level::OWN), Vec::new()));
    for (is_old, level, named) in
        [(true, Level::FIRST, vec!["edge-c".to_owned()]), (false, Level::OWN, Vec::new())]
    {
        lan.crash(2);
        lan.run(SECOND);
        assert_eq!(shown(&lan, 0), (Some(Level::OWN), Vec::new()), "a stopped node does not count");
        lan.first_level = is_old.then_some(2);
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
        heartbeat.gossip.retain(|message| Kind::Level.content(message).is_none());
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

/// A commit with `linger: 30s`, as this build reads it and as one of level 1 does.
fn with_two_digests(edition: u32, names: &[&str]) -> [Arc<Generation>; 2] {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], handover: {linger: 30s}}\n";
    let own = generation_with(edition, names, pool);
    let first = Desired {
        digest: own.desired.first_digest(),
        incomplete_digest: None,
        ..Desired::clone(&own.desired)
    };
    assert_ne!(first.digest, own.digest());
    let first = Arc::new(Generation::new(Arc::new(first), own.revision.clone()));
    [own, first]
}

/// edge-c returns with a build of level 1.
fn put_back(lan: &mut Lan, first: &Arc<Generation>) {
    lan.crash(2);
    lan.first_level = Some(2);
    lan.boot(2, first);
    lan.run(SECOND * 15);
}

#[test]
fn digest_follows_the_level() {
    let [own, first] = with_two_digests(1, &NAMES);
    let mut lan = Lan::serving(&own);
    let (held, name) =
        (lan.held.clone(), |lan: &Lan| lan.report(0).view.expect("a view").body().generation);
    assert_eq!(name(&lan), own.digest());
    put_back(&mut lan, &first);
    assert_eq!((name(&lan), &lan.held), (first.digest(), &held));
    let snapshot = lan.report(0).snapshot(WallTime::default(), Vec::new());
    assert!(
        snapshot.members.iter().all(|member| member.digest == Some(own.digest())),
        "{:?}",
        snapshot.members
    );
}

/// Its goodbye must not change the digest before the voters have changed.
#[test]
fn node_of_first_level_can_be_removed() {
    let ([own, first], [own_next, first_next]) =
        (with_two_digests(1, &MORE[1..3]), with_two_digests(2, &MORE[1..2]));
    let mut lan = Lan::formed_among(3, &own);
    put_back(&mut lan, &first);
    lan.step(1, Event::Loaded(own_next));
    lan.step(2, Event::Loaded(first_next));
    lan.run(SECOND * 20);
    assert_eq!((lan.held[1].len(), lan.voters(1).current.len()), (VIPS, 1));
}

/// Only edge-b hears the node of level 1. The others must agree on a name all the same.
#[test]
fn commit_passes_beside_distant_first_level() {
    let ([own, first], [own_next, first_next]) =
        (with_two_digests(1, &NAMES), with_two_digests(2, &NAMES));
    let mut lan = Lan::serving(&own);
    put_back(&mut lan, &first);
    lan.cut(2, 0);
    lan.cut(0, 2);
    lan.run(SECOND * 5);
    [own_next.clone(), own_next, first_next]
        .into_iter()
        .enumerate()
        .for_each(|(node, it)| lan.step(node, Event::Loaded(it)));
    lan.run(SECOND * 5);
    assert_eq!((lan.runs(1), lan.served()), ("edition 2", VIPS));
}
