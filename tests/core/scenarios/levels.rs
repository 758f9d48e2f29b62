//! Nodes of different builds share a cluster: its level is the lowest one, and unknown extensions
//! change nothing.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_sim::{Options, Script};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::note::Reason;
use rendezvip_wire::extension::{Kind, RESERVED};
use rendezvip_wire::level::Level;

use crate::everyday::{MANAGED, available_pair, strict_pair};
use crate::lan::{Lan, VIPS, generation};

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
        [(true, Level::PREVIOUS, vec!["edge-c".to_owned()]), (false, Level::OWN, Vec::new())]
    {
        lan.crash(2);
        lan.run(SECOND);
        assert_eq!(shown(&lan, 0), (Some(Level::OWN), Vec::new()), "a stopped node does not count");
        lan.previous_release = is_old.then_some(2);
        lan.boot(2, &web);
        lan.run(SECOND * 3);
        assert_eq!((shown(&lan, 0), lan.served()), ((Some(level), named), VIPS));
    }
}

/// The roster must not free seats while the last old node restarts, because it may stay old.
#[test]
fn stopped_node_keeps_its_lasting_level() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    for (is_old, level) in [(true, Level::PREVIOUS), (false, Level::OWN)] {
        lan.crash(2);
        lan.previous_release = is_old.then_some(2);
        lan.boot(2, &web);
        lan.run(SECOND * 3);
        lan.step(2, Event::Leave);
        for _ in 0..100 {
            lan.run(SECOND / 50);
            assert_eq!(lan.report(0).lasting_level, level);
        }
        assert_eq!(lan.report(0).level, Level::OWN);
    }
}

/// All nodes return to an earlier release, and are upgraded again. The judges watch each stop that
/// `may-stop` approves.
#[test]
fn rolling_upgrade_interrupts_nothing() {
    for options in [available_pair(1), strict_pair(1), Options::default()] {
        let mut script = Script::at_site(&options, MANAGED);
        for level in [Level::PREVIOUS, Level::OWN] {
            for node in 0..options.nodes {
                script.restart_with(node, level, SECOND * 2);
                script.run(SECOND * 9);
                let lowest = if node + 1 == options.nodes { level } else { Level::PREVIOUS };
                // A simulated build does not know its own level, so ask a node that hears the others.
                let asked = if level == Level::OWN { 0 } else { options.nodes - 1 };
                assert_eq!(script.status(asked).view.expect("a view").level, Some(lowest));
            }
        }
        assert_eq!(script.report().approved_stops, options.nodes as u64 * 2);
    }
}

/// Upgrades the first `upgraded` nodes of a cluster that is older than the last release. Fails if
/// two nodes ever answer for a VIP.
fn skip_a_release(options: &Options, upgraded: usize) -> Script {
    let mut script = Script::at_site(options, MANAGED);
    script.judge_only_safety();
    for node in 0..options.nodes {
        script.stop(node, SECOND * 100);
    }
    script.run(SECOND * 5);
    for node in 0..options.nodes {
        script.install(node, Level(Level::PREVIOUS.0 - 1));
    }
    script.run(SECOND * 115);
    for node in 0..upgraded {
        script.restart_with(node, Level::OWN, SECOND * 2);
        for _ in 0..2_000 {
            script.run(Duration::from_millis(10));
            assert!((0..options.vips).all(|vip| script.answering(vip).len() <= 1));
        }
    }
    script
}

/// The side with a quorum serves everything. Without one, the outdated node does.
#[test]
fn outdated_peer_shares_no_vip() {
    let trio = Options { available: Some(1), ..Options::default() };
    for (options, upgraded, servers) in [
        (available_pair(1), 1, 1..2),
        (strict_pair(1), 1, 1..2),
        (trio.clone(), 1, 1..3),
        (trio, 2, 0..2),
    ] {
        let script = skip_a_release(&options, upgraded);
        for vip in 0..options.vips {
            let server = script.server(vip);
            assert!(server.is_some_and(|node| servers.contains(&node)), "{options:?}: {server:?}");
        }
        let status = script.status(0);
        let note = status.members[upgraded].note.as_ref().expect("a note beside the peer");
        assert!(note.message.contains("upgrade all nodes to 0.7.0 first"), "{note:?}");
    }
}

#[test]
fn dead_outdated_peer_blocks_nothing() {
    let mut script = skip_a_release(&available_pair(1), 1);
    script.kill(1);
    script.run(SECOND * 8);
    assert_eq!(script.server(0), Some(0));
    assert!(!script.status(0).members[1].has_note(&Reason::ProtocolSkew));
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
