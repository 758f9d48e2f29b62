//! Everyday faults with real packets: a dead switch port, a restart of the switch, and a next hop
//! that is silent for all nodes. The lab's git server needs no port, as on a management network.

use std::time::Duration;

use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::in_a_lab;
use crate::support::stages::{
    NODES, PATIENCE, WEB, await_status, no_moves, one_owner, run, start_up, taken_over, web,
};

const PAIR: [&str; 2] = ["edge-a", "edge-b"];

/// A pair without a gateway, in which `edge-a` has all VIPs.
fn pair(layout: Layout) -> Stage {
    let fields = "spec:\n  together: true\n  prefer: [edge-a]\n";
    Stage::new(&PAIR, layout, &[("pools/web.yaml", &WEB.replace("spec:\n", fields))]).unwrap()
}

fn assert_leaves_dead_port(stage: &mut Stage) {
    let damage = stage
        .strike("edge-a", PATIENCE, |cluster| {
            cluster.segment.lose("edge-a", Direction::In, Frames::All, 100)?;
            cluster.segment.lose("edge-a", Direction::Out, Frames::All, 100)
        })
        .unwrap();
    assert_eq!(damage.vips, stage.vips());
    taken_over(stage, &damage);
    println!("outage: {:?}", damage.outage);
}

#[test]
fn host_with_dead_port_loses_the_tie() {
    in_a_lab(|| {
        let layout = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..Layout::default() };
        let stage = &mut pair(layout);
        start_up(stage);
        for name in PAIR {
            await_status(stage, name, |status| {
                status
                    .members
                    .iter()
                    .all(|member| member.tie.as_ref().is_some_and(|tie| tie.is_armed()))
            });
        }
        assert_leaves_dead_port(stage);
    });
}

#[test]
fn dead_port_hands_over_by_second_path() {
    in_a_lab(|| {
        let layout = Layout { gossip_network: true, second_path: true, ..Layout::default() };
        let stage = &mut pair(layout);
        start_up(stage);
        assert_leaves_dead_port(stage);
    });
}

/// Heartbeats use only the second card, and the client is the only neighbour on the first.
fn assert_leaves_dead_service_port(nodes: &[&str], addresses: &str) {
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\n\
                 spec: {{activeActive: true, addresses: [{addresses}], prefer: [edge-a], failback: {{after: 1s}}}}\n"
    );
    let layout = Layout { gossip_network: true, ..Layout::default() };
    let stage = &mut Stage::new(nodes, layout, &[("pools/web.yaml", &pool)]).unwrap();
    start_up(stage);
    assert_leaves_dead_port(stage);
    await_status(stage, "edge-b", |status| {
        let mut notes = status.members.iter().filter_map(|member| member.note.as_ref());
        notes.any(|note| note.message.contains("no gateway or client on eth0"))
    });
    stage.cluster.segment.heal().unwrap();
    await_status(stage, "edge-a", |status| {
        status
            .vips
            .iter()
            .all(|vip| vip.actual.as_ref().is_some_and(|name| name.as_str() == "edge-a"))
    });
    assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
}

#[test]
fn vips_leave_a_dead_service_port() {
    in_a_lab(|| assert_leaves_dead_service_port(&PAIR, "10.99.0.100, 'fd99::100'"));
}

#[test]
fn three_nodes_notice_a_dead_service_port() {
    in_a_lab(|| assert_leaves_dead_service_port(&NODES, "10.99.0.100, 'fd99::100'"));
}

#[test]
#[ignore = "long: repeats the test above"]
fn dead_service_port_is_noticed_by_ipv6() {
    in_a_lab(|| assert_leaves_dead_service_port(&NODES, "'fd99::100'"));
}

#[test]
fn vips_return_with_the_switch() {
    in_a_lab(|| {
        let stage = &mut web();
        for name in NODES {
            stage.cluster.segment.pull_cable(name).unwrap();
        }
        std::thread::sleep(Duration::from_secs(2));
        let restarted = now();
        for name in NODES {
            stage.cluster.segment.plug_cable(name).unwrap();
        }
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
        println!("recovery: {:?}", now().since(restarted));
        one_owner(stage, restarted);
    });
}

fn await_failing_nodes(stage: &mut Stage, count: usize) {
    await_status(stage, "edge-a", |status: &Snapshot| {
        status.members.iter().filter(|member| !member.failing_checks.is_empty()).count() == count
    });
}

/// Each node has a VIP, so one would move whichever node notices first.
#[test]
#[ignore = "long: takes about 12 s"]
fn silent_next_hop_moves_nothing() {
    in_a_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_millis(300)), ..Layout::default() };
        let fields = "spec:\n  health: [{nextHop: 10.99.0.239%eth0}]\n  ifAllFail: takeOver\n";
        let pool = WEB.replace("spec:\n", fields);
        let stage = &mut Stage::new(&PAIR, layout, &[("pools/web.yaml", &pool)]).unwrap();
        run(stage.cluster.segment.client(), "ip address add 10.99.0.239/32 dev eth0");
        start_up(stage);
        await_failing_nodes(stage, 0);
        let began = now();
        run(stage.cluster.segment.client(), "ip address del 10.99.0.239/32 dev eth0");
        await_failing_nodes(stage, 2);
        run(stage.cluster.segment.client(), "ip address add 10.99.0.239/32 dev eth0");
        await_failing_nodes(stage, 0);
        stage.watch();
        no_moves(stage, began);
    });
}
