//! The port of one node loses a part of all frames, in both directions, and the node stays a
//! member.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::Mac;
use rendezvip_lab::now;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::note::Reason;

use crate::in_a_lab;
use crate::support::repeats::in_time;
use crate::support::stages::{PATIENCE, moves, no_loss, one_owner, web, within};

/// Others have its VIPs within seconds, and clients lose nothing from then on. All nodes name the
/// culprit, with figures.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn node_with_bad_cable_loses_its_vips() {
    in_a_lab(|| {
        let mut stage = web();
        let (start, victim) = (now(), "edge-a");
        let (mac, had) = (stage.mac(victim), stage.vips_of(victim));
        for direction in [Direction::In, Direction::Out] {
            stage.cluster.segment.lose(victim, direction, Frames::All, 30).unwrap();
        }
        let left = |who: &BTreeMap<IpAddr, Mac>| {
            had.iter().all(|vip| who.get(vip).is_some_and(|owner| *owner != mac))
        };
        assert!(stage.bystander.wait(PATIENCE, left).is_some(), "{}", stage.logs());
        thread::sleep(Duration::from_millis(500));
        stage.client.mark();
        let is_named = |status: &Snapshot| {
            let member = status.members.iter().find(|member| member.node.as_str() == victim);
            let note = member
                .and_then(|member| member.note.as_ref())
                .filter(|note| note.reason == Reason::BadLink);
            note.is_some_and(|note| {
                note.message.starts_with("loses ") && note.message.contains(" % of what it sends")
            })
        };
        assert!(
            stage.cluster.wait_status("edge-b", PATIENCE, is_named).is_some(),
            "{}",
            stage.logs()
        );
        stage.watch();
        no_loss(&mut stage);
        let moved = moves(&stage, start);
        in_time!(
            start,
            moved.len() == had.len() && moved.values().all(|times| *times == 1),
            "{moved:?}\n{}",
            stage.logs()
        );
        one_owner(&stage, start);
        let vip = had.first().unwrap().to_string();
        let says = |command: &[&str], text: &str| {
            stage.command("edge-b", command).is_ok_and(|said| said.contains(text))
        };
        let explains = || says(&["why", &vip], "; it loses ") && says(&["why", &vip], "  edge-a: ");
        assert!(within(PATIENCE, explains), "{:?}", stage.command("edge-b", &["why", &vip]));
        assert!(within(PATIENCE, || says(&["history"], "edge-a loses ")));
    });
}
