//! The two nodes of a pair meet again after a fault. With `failback: manual`, the VIPs stay with
//! the node that clients use.

use rendezvip_manifest::desired::{Failback, Partition, TieBreaker};
use rendezvip_sim::{Breach, Firewall, Options, Port, Script, Site};

use crate::everyday::{MANAGED, available_pair, lengthen_lease, ms, strict_pair, with_standby};
use crate::sweep::sample;

/// The last of these VIPs but one is on the second segment.
const VIPS: usize = 6;
const ON_SECOND_SEGMENT: usize = 4;

const TWO_PATHS: Site = Site { has_second_path: true, ..MANAGED };

/// Odd and even seeds differ in whether the placement prefers the standby.
const SEEDS: [u64; 4] = [1, 2, 3, 4];

fn pair_with_ticket(seed: u64) -> Options {
    Options { tie_breaker: Some(TieBreaker::Git), ..available_pair(seed) }
}

fn servers(script: &Script) -> [Option<usize>; VIPS] {
    std::array::from_fn(|index| script.server(index))
}

/// Lets time pass, during which only this node answers for the first VIP.
#[track_caller]
fn assert_only_server(script: &mut Script, node: usize, millis: u64) {
    for _ in 0..millis * 10 {
        script.run(ms(1) / 10);
        assert_eq!(script.answering(0), [node]);
    }
}

/// Ends the run after the nodes have met. The node must have the first VIP.
#[track_caller]
fn assert_keeps(mut script: Script, node: usize, case: &str) {
    script.run(ms(12_000));
    assert_eq!((script.server(0), script.answering(0)), (Some(node), vec![node]), "{case}");
}

/// A pair with a standby, in which stalls have given the owner a much longer lease.
fn with_long_lease_at_owner(options: &Options) -> (Script, usize) {
    let (mut script, first) = with_standby(options, MANAGED);
    lengthen_lease(&mut script, first);
    if script.server(0) != Some(first) {
        script.stop(1 - first, ms(7_000));
        script.run(ms(25_000));
    }
    script.use_vips();
    assert_eq!(script.server(0), Some(first));
    (script, first)
}

fn give_both_the_longest_lease(script: &mut Script) {
    for node in [0, 1].repeat(4) {
        script.pause(node, ms(2_700));
        script.run(ms(35_000));
    }
}

/// A pool on two segments. One node has lost its first link for a while, and now serves only the
/// VIP on the second segment. Returns that node.
fn with_withheld_link(options: &Options) -> (Script, usize) {
    let mut script = Script::at_site(&Options { vips: VIPS, ..options.clone() }, TWO_PATHS);
    script.change_pools(|pool| pool.failback = Failback::Manual);
    let node = script.owner(ON_SECOND_SEGMENT).unwrap();
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(node, port);
        script.run(ms(12_000));
    }
    script.use_vips();
    let mut expected = [Some(1 - node); VIPS];
    expected[ON_SECOND_SEGMENT] = Some(node);
    assert_eq!(servers(&script), expected);
    (script, node)
}

/// The first heartbeat ends the beacons, and comes before the peer's eligibility.
#[test]
fn removed_filter_starts_no_vip() {
    for seed in sample(SEEDS) {
        for span in [300, 3_000] {
            let (mut script, owner) = with_standby(&available_pair(seed), MANAGED);
            script.set_firewall(1 - owner, Some(Firewall::Heartbeats));
            script.run(ms(span + seed * 25));
            script.set_firewall(1 - owner, None);
            assert_only_server(&mut script, owner, 1_000);
            assert_keeps(script, owner, &format!("seed {seed}, {span} ms"));
        }
    }
}

/// The fault is too short for the standby to notice that its port is dead.
#[test]
fn briefly_blocked_standby_gives_vips_back() {
    for seed in sample(SEEDS) {
        for span in [400, 620, 930] {
            let (mut script, owner) = with_standby(&available_pair(seed), MANAGED);
            script.set_port(1 - owner, Port::Blocked);
            script.run(ms(span));
            script.set_port(1 - owner, Port::Forwarding);
            assert_keeps(script, owner, &format!("seed {seed}, {span} ms"));
        }
    }
}

/// A move back would break the connections that the clients have opened since.
#[test]
fn dead_port_causes_no_failback() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_standby(&available_pair(seed), MANAGED);
        script.set_port(owner, Port::Blocked);
        script.run(ms(15_000));
        script.set_port(owner, Port::Forwarding);
        assert_keeps(script, 1 - owner, &format!("seed {seed}"));
    }
}

/// The standby hears the rebooted host before it has taken over.
#[test]
fn quick_reboot_causes_no_failback() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_long_lease_at_owner(&available_pair(seed));
        script.power_cycle(owner, ms(400));
        assert_keeps(script, 1 - owner, &format!("seed {seed}"));
    }
}

/// Only the standby's lease ends during the cut.
#[test]
fn longer_lease_wins_no_vips() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_standby(&available_pair(seed), MANAGED);
        lengthen_lease(&mut script, 1 - owner);
        script.set_port(1 - owner, Port::Blocked);
        script.run(ms(1_000));
        script.set_port(1 - owner, Port::Forwarding);
        assert_keeps(script, owner, &format!("seed {seed}"));
    }
}

/// With a ticket, the lease outlasts the takeover of `available` VIPs.
#[test]
fn leased_node_causes_no_failback() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_long_lease_at_owner(&pair_with_ticket(seed));
        script.cut_from_git(1 - owner);
        script.set_port(owner, Port::Down);
        while script.server(0).is_none() {
            script.run(ms(10));
        }
        script.run(ms(200));
        script.set_port(owner, Port::Forwarding);
        assert_keeps(script, 1 - owner, &format!("seed {seed}"));
    }
}

/// The winner has no link to the clients while its peer boots and takes their VIPs.
#[test]
fn winner_leaves_vips_to_its_peer() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_standby(&pair_with_ticket(seed), MANAGED);
        script.power_cycle(1 - owner, ms(5_000));
        script.run(ms(3_000));
        script.cut_from_git(owner);
        script.set_port(owner, Port::Down);
        script.run(ms(10_000));
        assert_eq!(script.server(0), Some(1 - owner));
        script.set_port(owner, Port::Forwarding);
        assert_keeps(script, 1 - owner, &format!("seed {seed}"));
    }
}

/// After a power failure, the second host boots just before the first one wins the tie. It accepts
/// no view until the long lease on its disk has passed.
#[test]
fn winner_serves_while_its_peer_starts() {
    for early in sample(0..2) {
        let (mut script, _) = with_standby(&pair_with_ticket(1), MANAGED);
        give_both_the_longest_lease(&mut script);
        script.power_cycle(early, ms(2_000));
        script.power_cycle(1 - early, ms(5_500));
        script.run(ms(5_000));
        assert_only_server(&mut script, early, 6_000);
        assert_keeps(script, early, &format!("node {early}"));
    }
}

/// The survivor keeps its long lease for the sake of its strict VIPs, and has taken the `available`
/// ones without a view.
#[test]
fn survivor_serves_while_its_peer_restarts() {
    const AVAILABLE: usize = 1;
    let options = Options { available: Some(2), ..available_pair(1) };
    let mut script = Script::at_site(&options, MANAGED);
    give_both_the_longest_lease(&mut script);
    script.change_pools(|pool| {
        let owner = if pool.partition == Partition::Strict { "a" } else { "b" };
        pool.prefer = vec![owner.parse().unwrap()];
    });
    for node in 0..2 {
        // `resume` ends the damping that the stalls have caused.
        script.set_drained(node, false);
    }
    script.run(ms(5_000));
    assert_eq!([script.owner(0), script.owner(AVAILABLE)], [Some(0), Some(1)]);
    script.kill_daemon(1, ms(300));
    script.run(ms(200));
    for step in 0..600 {
        script.run(ms(10));
        assert!(script.is_reachable(AVAILABLE), "step {step}");
    }
}

/// The owner has a dead port on another card. Its first heartbeat says that it does not hear the
/// booting node, which is no sign of a firewall yet.
#[test]
fn first_heartbeat_starts_no_vip() {
    for seed in sample(1..=12) {
        let options = Options { vips: VIPS, available: Some(2), ..pair_with_ticket(seed) };
        let (mut script, owner) = with_standby(&options, TWO_PATHS);
        script.power_cycle(1 - owner, ms(15_000));
        script.run(ms(3_000));
        script.block_port(owner, 1, true);
        script.run(ms(13_000));
    }
}

/// The owner's lease has expired, but has not lapsed when it hears the winner.
#[test]
fn woken_owner_causes_no_failback() {
    for seed in sample(SEEDS) {
        for span in (600..1_900).step_by(300) {
            let options = Options { available: Some(0), ..pair_with_ticket(seed) };
            let (mut script, owner) = with_standby(&options, MANAGED);
            script.pause(owner, ms(span));
            script.run(ms(span - 1));
            let server = script.server(0).unwrap_or(owner);
            assert_keeps(script, server, &format!("seed {seed}, {span} ms"));
        }
    }
}

/// The owner's lease ends because no git server answers. That of the standby outlasts its pause.
#[test]
fn paused_standby_gets_no_vips() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_standby(&strict_pair(seed), MANAGED);
        lengthen_lease(&mut script, 1 - owner);
        script.cut_from_git(0);
        script.cut_from_git(1);
        script.pause(1 - owner, ms(1_700));
        assert_keeps(script, owner, &format!("seed {seed}"));
    }
}

/// The pool is on two segments, as that of a router. The former owner is a full successor again as
/// soon as its link returns.
#[test]
fn returned_link_serves_a_pool_with_together() {
    let (mut script, first) = with_standby(&Options { vips: VIPS, ..strict_pair(2) }, TWO_PATHS);
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(first, port);
        script.run(ms(12_000));
    }
    assert_eq!(servers(&script), [Some(1 - first); VIPS]);
    assert!(script.may_stop(1 - first));
    script.unplug(1 - first, 1);
    script.run(ms(1_000));
    assert_eq!(servers(&script), [Some(first); VIPS]);
}

/// The rebooted node had all VIPs but one, and now has only the link of that one.
#[test]
fn reboot_without_a_link_takes_no_vip() {
    let options = Options {
        vips: VIPS,
        available: Some(2),
        tie_breaker: Some(TieBreaker::None),
        ..strict_pair(1)
    };
    let mut script = Script::at_site(&options, TWO_PATHS);
    script.change_pools(|pool| pool.failback = Failback::Manual);
    let node = script.owner(ON_SECOND_SEGMENT).unwrap();
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(1 - node, port);
        script.run(ms(12_000));
    }
    script.unplug(node, 1);
    script.run(ms(3_000));
    script.set_carriers(node, true);
    script.run(ms(12_000));
    assert_eq!(script.server(ON_SECOND_SEGMENT), Some(1 - node));
    script.power_cycle(node, ms(8_000));
    script.set_port(node, Port::Down);
    script.run(ms(15_000));
    assert_eq!(script.server(ON_SECOND_SEGMENT), Some(1 - node));
}

/// Both hosts have just booted, and only the one with a working port learns of a client.
#[test]
fn peers_client_locates_a_dead_port() {
    for dead in sample(0..2) {
        let site = Site { has_gateway: false, ..TWO_PATHS };
        let (mut script, _) = with_standby(&strict_pair(1), site);
        script.change_pools(|pool| pool.failback = Failback::After(ms(2_000)));
        for node in 0..2 {
            script.set_port(node, Port::Down);
            script.power_cycle(node, ms(3_000));
        }
        script.run(ms(8_000));
        script.set_port(dead, Port::Blocked);
        script.set_port(1 - dead, Port::Forwarding);
        script.run(ms(6_000));
        assert_eq!(script.server(0), Some(1 - dead));
    }
}

/// A link that waits for failback gets no grace period when it fails again.
#[test]
fn failing_link_attracts_no_vips() {
    let (mut script, node) = with_withheld_link(&available_pair(1));
    let before = servers(&script);
    script.set_port(node, Port::Down);
    for _ in 0..300 {
        script.run(ms(1));
        assert_eq!(servers(&script), before);
    }
}

#[test]
fn link_waits_for_failback_after_a_lost_lease() {
    for filtered in 0..2 {
        let (mut script, _) = with_withheld_link(&available_pair(1));
        let before = servers(&script);
        script.set_firewall(filtered, Some(Firewall::Heartbeats));
        script.run(ms(3_000));
        script.set_firewall(filtered, None);
        script.run(ms(5_000));
        assert_eq!(servers(&script), before, "node {filtered}");
    }
}

/// One node withholds the second segment, and is the only one with a full claim to the strict pool.
/// The other is a spare, and cannot withhold the first segment because of another pool.
#[test]
fn spare_stays_spare_after_a_lost_lease() {
    for filtered in sample(0..2) {
        for spare in 0..2 {
            let options = Options { vips: VIPS, available: Some(2), ..available_pair(1) };
            let mut script = Script::at_site(&options, TWO_PATHS);
            script.change_pools(|pool| {
                if pool.partition == Partition::Strict {
                    pool.failback = Failback::Manual;
                }
            });
            script.stop(spare, ms(7_000));
            script.run(ms(20_000));
            for is_blocked in [true, false] {
                script.block_port(1 - spare, 1, is_blocked);
                script.run(ms(12_000));
            }
            let before = servers(&script);
            assert_eq!([before[0], before[ON_SECOND_SEGMENT]], [Some(1 - spare), Some(spare)]);
            script.set_firewall(filtered, Some(Firewall::Heartbeats));
            script.run(ms(450));
            script.set_firewall(filtered, None);
            script.run(ms(5_000));
            assert_eq!(servers(&script), before, "filter on {filtered}, spare {spare}");
        }
    }
}

/// The pool is strict, and has no owner until both nodes run again.
#[test]
fn link_waits_for_failback_after_a_reboot() {
    let options = Options { available: Some(0), ..available_pair(1) };
    let (mut script, node) = with_withheld_link(&options);
    let before = servers(&script);
    script.power_cycle(node, ms(6_000));
    script.run(ms(15_000));
    assert_eq!(servers(&script), before);
}

/// The owner's heartbeats still arrive on the second path, but it receives none.
#[test]
fn deaf_owner_with_dead_port_loses_its_vips() {
    let (mut script, owner) = with_standby(&available_pair(1), TWO_PATHS);
    script.set_firewall(owner, Some(Firewall::Heartbeats));
    script.run(ms(3_000));
    script.set_port(owner, Port::Blocked);
    script.run(ms(2_000));
    assert_eq!(script.server(0), Some(1 - owner));
}

/// The loser of the tie still hears the winner's lease, and no beacons arrive.
#[test]
fn deaf_winner_without_link_loses_its_vips() {
    let (mut script, owner) = with_standby(&pair_with_ticket(1), TWO_PATHS);
    script.set_firewall(owner, Some(Firewall::Heartbeats));
    script.run(ms(5_000));
    script.set_port(owner, Port::Down);
    script.run(ms(2_000));
    assert_eq!(script.server(0), Some(1 - owner));
}

/// The node has announced its VIPs behind a dead port. Its peer returns before a client's reply.
#[test]
fn returning_peer_ends_no_pending_announcement() {
    for delay in sample([50, 300, 550, 800]) {
        let site = Site { has_gateway: false, ..TWO_PATHS };
        let (mut script, owner) = with_standby(&strict_pair(1), site);
        script.set_port(1 - owner, Port::Blocked);
        script.run(ms(3_000));
        script.stop(owner, ms(12_000 + delay));
        script.run(ms(11_990 + delay));
        script.set_port(1 - owner, Port::Forwarding);
        assert_keeps(script, 1 - owner, &format!("{delay} ms"));
    }
}

/// The owner cannot notice from heartbeats that its peer has served the VIPs meanwhile.
#[test]
fn deaf_owner_wins_its_clients_back() {
    for seed in sample(SEEDS) {
        let (mut script, owner) = with_standby(&available_pair(seed), MANAGED);
        script.set_firewall(owner, Some(Firewall::Heartbeats));
        script.run(ms(7_000));
        script.set_port(owner, Port::Blocked);
        script.run(ms(900 + seed * 10));
        script.set_port(owner, Port::Forwarding);
        script.run(ms(3_000));
        assert_eq!(script.answering(0), Vec::from_iter(script.server(0)), "seed {seed}");
    }
}

/// The rebooted node has just joined, so the meeting is not over.
#[test]
fn stop_during_a_meeting_loses_no_probe() {
    let (mut script, owner) = with_standby(&available_pair(1), MANAGED);
    script.power_cycle(owner, ms(3_000));
    script.run(ms(3_001));
    while script.engine(owner).unwrap().protocol().lease().is_none() {
        script.run(ms(1));
    }
    script.run(ms(40));
    script.stop(1 - owner, ms(9_000));
    script.run(ms(20));
    assert_eq!(script.server(0), Some(owner));
}

/// Beacons of the first segment have waited in the socket, and pings there get no reply.
#[test]
fn stale_beacons_blame_no_firewall() {
    for seed in sample(SEEDS) {
        let options = Options { vips: VIPS, ..available_pair(seed) };
        let mut script = Script::at_site(&options, MANAGED);
        script.change_pools(|pool| pool.failback = Failback::Manual);
        let owner = script.owner(ON_SECOND_SEGMENT).unwrap();
        script.pause(owner, ms(1_550));
        script.run(ms(700));
        script.set_port(owner, Port::Blocked);
        for _ in 0..3_000 {
            script.run(ms(1));
            assert_eq!(script.answering(ON_SECOND_SEGMENT), [1 - owner], "seed {seed}");
        }
    }
}

/// Without a gateway, only the client's silence shows the dead port. The new owner forgets that
/// client when it does not reply.
#[test]
fn dead_port_stays_noticed() {
    let (mut script, owner) = with_standby(&strict_pair(1), Site { has_gateway: false, ..MANAGED });
    script.set_port(1 - owner, Port::Blocked);
    script.kill(owner);
    script.run(ms(120_000));
    assert_eq!(script.owner(0), Some(1 - owner));
    assert!(!script.is_ready(1 - owner));
}

/// Another pool makes the node withhold its first link, which the pool with `together` needs too.
#[test]
fn withheld_link_serves_a_pool_with_together() {
    let options = Options { vips: 12, available: Some(5), ..strict_pair(1) };
    let mut script = Script::at_site(&options, TWO_PATHS);
    script.change_pools(|pool| {
        pool.failback = Failback::Manual;
        pool.together = pool.partition == Partition::Strict;
    });
    let node = script.owner(ON_SECOND_SEGMENT).unwrap();
    for port in [Port::Down, Port::Forwarding] {
        script.set_port(node, port);
        script.run(ms(12_000));
    }
    script.unplug(1 - node, 1);
    script.run(ms(1_000));
    assert_eq!([script.server(0), script.server(10)], [Some(node); 2]);
    // The link also attracts VIPs of the other pool. docs/internals/evidence.md lists this fault.
    script.expect(Breach::Unexplained);
}

/// The nodes share a pool, and both serve all of it while the switch restarts. Beacons then return
/// each VIP to its owner. Only the node without a firewall has compared the standings.
#[test]
fn deaf_peer_wins_no_shared_pool() {
    for seed in sample(SEEDS) {
        for deaf in 0..2 {
            let options = Options { vips: VIPS, ..available_pair(seed) };
            let mut script = Script::at_site(&options, Site { has_gateway: false, ..MANAGED });
            script.change_pools(|pool| pool.failback = Failback::Manual);
            script.use_vips();
            script.set_firewall(deaf, Some(Firewall::Heartbeats));
            for (port, span) in
                [(Port::Down, 3_000), (Port::Blocked, 4_000), (Port::Forwarding, 12_000)]
            {
                script.set_port(0, port);
                script.set_port(1, port);
                script.run(ms(span + seed * 5));
            }
            let before = servers(&script);
            script.set_firewall(deaf, None);
            script.run(ms(3_000));
            assert_eq!(servers(&script), before, "seed {seed}, node {deaf}");
        }
    }
}

/// Neither node bids while it can serve nothing. The standby's link returns a moment earlier, which
/// is enough for a push to a fast git server.
#[test]
fn restarted_switch_keeps_the_owner() {
    for seed in sample(1..=8) {
        for downtime in [3_000, 30_000] {
            let (mut script, owner) = with_standby(&strict_pair(seed), MANAGED);
            for node in 0..2 {
                script.unplug(node, 1);
                script.set_port(node, Port::Down);
            }
            script.run(ms(downtime));
            script.set_port(1 - owner, Port::Forwarding);
            script.run(ms(50));
            script.set_port(owner, Port::Forwarding);
            assert_keeps(script, owner, &format!("seed {seed}, {downtime} ms"));
        }
    }
}

/// On real kernels, the booted host may hear the owner 300 ms before the two agree on a view. The
/// firewall stands for that delay. An announcement would reset connections.
#[test]
fn late_port_attracts_no_client() {
    for seed in sample(1..=8) {
        let (mut script, owner) = with_standby(&available_pair(seed), MANAGED);
        script.power_cycle(1 - owner, ms(5_000));
        script.set_port(1 - owner, Port::Blocked);
        script.run(ms(20_000 + seed * 130));
        script.set_firewall(owner, Some(Firewall::Heartbeats));
        script.set_port(1 - owner, Port::Forwarding);
        for step in 0..3_000 {
            script.run(ms(1) / 10);
            assert_eq!(script.client_sends_to(0), Some(owner), "seed {seed}, step {step}");
        }
        script.set_firewall(owner, None);
        assert_keeps(script, owner, &format!("seed {seed}"));
    }
}
