//! Clusters in which each node has many peers. Their nodes decide once for a backlog of heartbeats,
//! and ask late peers less often.

use rendezvip_membership::timing::MANY_PEERS;
use rendezvip_sim::{Options, Script, Site};

use crate::everyday::{MANAGED, ms, strict_pair};
use crate::sweep::sample;

fn cluster(nodes: usize, seed: u64, loss: u32) -> Script {
    let options = Options { nodes, tie_breaker: None, loss: Some(loss), ..strict_pair(seed) };
    Script::at_site(&options, Site { has_management_network: false, ..MANAGED })
}

fn lapses(script: &Script, nodes: usize) -> u64 {
    (0..nodes).map(|node| script.engine(node).unwrap().protocol().lapses()).sum()
}

#[test]
fn stalled_node_decides_once_for_its_backlog() {
    let decisions_among = |peers: usize| {
        let mut script = cluster(peers + 1, 1, 0);
        let before = script.engine(0).unwrap().full_steps();
        script.stall(0, ms(150));
        script.run(ms(150));
        script.engine(0).unwrap().full_steps() - before
    };
    let (without, with) = (decisions_among(MANY_PEERS - 1), decisions_among(MANY_PEERS));
    assert!(with * 3 < without, "{with} steps with a backlog, and {without} without");
}

/// The node still gets the multicast of its former peers, which names a view that it lacks.
#[test]
fn removed_node_asks_for_no_view() {
    const NODES: usize = MANY_PEERS + 1;
    let mut script = cluster(NODES, 1, 0);
    let mut datagrams_of_commit = |nodes| {
        let before = script.report().datagrams;
        script.declare(&Vec::from_iter(0..nodes));
        script.report().datagrams - before
    };
    let (unchanged, removal) = (datagrams_of_commit(NODES), datagrams_of_commit(NODES - 1));
    assert!(removal < unchanged * 2, "{removal} datagrams, and {unchanged} without a removal");
}

/// The daemon looks only every few seconds whether it can leave the multicast group.
#[test]
fn node_stays_removed_without_a_view() {
    let mut script = cluster(4, 1, 0);
    script.declare(&[0, 1, 2]);
    let [member, removed] = [0, 3].map(|node| script.engine(node).unwrap());
    assert!(removed.protocol().accepted().is_none());
    assert!(removed.is_removed() && !member.is_removed());
}

/// Each node stalls again and again, so that most heartbeats arrive in backlogs.
#[test]
#[ignore = "long: simulates nine nodes"]
fn busy_nodes_change_their_voters() {
    const NODES: usize = 9;
    for seed in sample([1, 2, 3]) {
        let mut script = cluster(NODES, seed, 0);
        for voters in [NODES - 1, NODES] {
            script.declare(&Vec::from_iter(0..voters));
            for round in 0..1_000 {
                script.stall(round % NODES, ms(80));
                script.run(ms(10));
            }
            script.run(ms(1_000));
            let view = script.engine(0).unwrap().protocol().accepted().unwrap();
            assert_eq!((view.members().len(), &view.configuration().next), (voters, &None));
        }
        assert_eq!(script.report().violations, []);
    }
}

#[test]
#[ignore = "long: simulates up to 15 nodes"]
fn lossy_links_cost_no_lease() {
    for nodes in [MANY_PEERS + 1, 10, 15] {
        let mut script = cluster(nodes, 1, 100);
        script.run(ms(60_000));
        // The start counts too, because the leases have not adapted to the loss then.
        assert_eq!(lapses(&script, nodes), 0, "{nodes} nodes");
    }
    let nodes = MANY_PEERS + 1;
    assert!(lapses(&cluster(nodes, 1, 600), nodes) > 0, "the links lose nothing");
}
