//! A pair with `available` pools whose heartbeats do not arrive, although both hosts run.

use std::time::Duration;

use rendezvip_manifest::desired::{Failback, IfAllFail, Partition, Pool, TieBreaker};
use rendezvip_sim::{Firewall, Options, Port, Script};
use rendezvip_status::WallTime;
use rendezvip_status::snapshot::VipState;
use rendezvip_types::name::{CheckName, NodeName};
use rendezvip_types::note::Reason;
use rendezvip_types::time::Instant;
use rendezvip_wire::ethernet::MacAddr;

use crate::everyday::MANAGED;
use crate::sweep::sample;

const VIPS: usize = 6;
/// The hosts that drop incoming heartbeats.
const DIRECTIONS: [&[usize]; 3] = [&[0], &[1], &[0, 1]];

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn options() -> Options {
    Options {
        nodes: 2,
        vips: VIPS,
        available: Some(1),
        tie_breaker: Some(TieBreaker::None),
        loss: Some(0),
        ..Options::default()
    }
}

/// A pair whose first node owns all VIPs.
fn owner_and_standby(change: impl Fn(&mut Pool)) -> Script {
    let mut script = Script::new(&options());
    script.change_pools(|pool| {
        pool.prefer = vec![NodeName::new("a").unwrap()];
        change(pool);
    });
    assert_serves_all(&script, 0);
    script
}

fn owners(script: &Script) -> Vec<Vec<usize>> {
    (0..VIPS).map(|index| script.answering(index)).collect()
}

fn filter(script: &mut Script, hosts: &[usize]) {
    for host in hosts {
        script.set_firewall(*host, Some(Firewall::Heartbeats));
    }
}

fn remove_filters(script: &mut Script) {
    script.set_firewall(0, None);
    script.set_firewall(1, None);
}

#[track_caller]
fn assert_serves_all(script: &Script, node: usize) {
    assert_eq!(owners(script), [[node]; VIPS]);
    assert_one_owner(script);
}

/// Each VIP has one owner, and the client sends to it.
#[track_caller]
fn assert_one_owner(script: &Script) {
    for index in 0..VIPS {
        assert_eq!(script.answering(index), [script.client_sends_to(index).unwrap()], "{index}");
    }
}

#[track_caller]
fn assert_owners_stay(script: &mut Script, millis: u64) {
    let before = owners(script);
    for elapsed in 0..millis {
        script.run(ms(1));
        assert_eq!(owners(script), before, "after {elapsed} ms");
    }
}

fn note(script: &Script, node: usize) -> Option<String> {
    let notes = &script.engine(node)?.protocol().sender().record().notes;
    Some(notes.iter().find(|note| note.reason == Reason::HeartbeatsBlocked)?.message.clone())
}

#[test]
fn filtered_heartbeats_move_nothing() {
    for (hosts, direction) in
        sample(DIRECTIONS.into_iter().zip(["from b", "to b", "to and from b"]))
    {
        for mut script in [Script::new(&options()), owner_and_standby(|_| ())] {
            filter(&mut script, hosts);
            assert_owners_stay(&mut script, 5_000);
            let message = note(&script, 0).unwrap();
            assert!(message.starts_with(&format!("heartbeats {direction} get lost")), "{message}");
            remove_filters(&mut script);
            assert_owners_stay(&mut script, 5_000);
            assert!(script.is_ready(0) && script.is_ready(1) && note(&script, 0).is_none());
        }
    }
}

#[test]
fn death_behind_a_filter_is_noticed() {
    for hosts in DIRECTIONS {
        let mut script = owner_and_standby(|_| ());
        filter(&mut script, hosts);
        script.run(ms(3_000));
        script.kill(0);
        script.run(ms(600));
        assert_serves_all(&script, 1);
    }
}

/// The restarted standby knows neither the owner nor its MAC addresses.
#[test]
fn restart_behind_a_filter_moves_nothing() {
    for hosts in sample(DIRECTIONS) {
        let mut script = owner_and_standby(|_| ());
        filter(&mut script, hosts);
        script.power_cycle(1, ms(2_000));
        assert_owners_stay(&mut script, 10_000);
        script.kill(0);
        script.run(ms(600));
        assert_serves_all(&script, 1);
    }
}

/// Both nodes serve during a cut. Afterwards only frames pass, and exactly one node gives way.
#[test]
fn one_of_two_owners_gives_way() {
    for has_virtual_mac in [false, true] {
        let mut script = owner_and_standby(|pool| {
            if has_virtual_mac {
                let mac = MacAddr([0, 0, 0x5e, 0, 1, 7]);
                pool.together = true;
                pool.macs = pool.addresses.iter().map(|vip| (*vip, mac)).collect();
            }
        });
        script.cut(0, 1);
        script.run(ms(30_000));
        assert_eq!(owners(&script), [[0, 1]; VIPS]);
        filter(&mut script, &[0, 1]);
        script.reconnect(0, 1);
        assert_never_stops(&mut script, 0, 1_500);
        assert_serves_all(&script, 0);
        assert_owners_stay(&mut script, 3_000);
    }
}

#[track_caller]
fn assert_never_stops(script: &mut Script, node: usize, millis: u64) {
    for elapsed in 0..millis {
        script.run(ms(1));
        let owners = owners(script);
        assert!(owners.iter().all(|nodes| nodes.contains(&node)), "{owners:?} after {elapsed} ms");
    }
}

/// Such a host still answers ARP and sends beacons.
#[test]
fn host_without_ip_loses_its_vips() {
    for (closed, open) in [(0, 1), (1, 0)] {
        let mut script = owner_and_standby(|_| ());
        script.set_firewall(closed, Some(Firewall::AllIp));
        script.run(ms(1_000));
        assert_serves_all(&script, open);
        assert_owners_stay(&mut script, 3_000);
    }
}

#[test]
fn failing_check_behind_a_filter_moves_vips() {
    for if_all_fail in sample([IfAllFail::Keep, IfAllFail::Release, IfAllFail::TakeOver]) {
        for hosts in sample(DIRECTIONS) {
            let mut script = owner_and_standby(|pool| {
                pool.health = [CheckName::new("service").unwrap()].into();
                pool.if_all_fail = if_all_fail;
            });
            filter(&mut script, hosts);
            script.run(ms(2_000));
            script.break_service(0);
            script.run(ms(500));
            assert_serves_all(&script, 1);
            assert_owners_stay(&mut script, 2_000);
        }
    }
}

/// Without beacons, or without any answered ping, the pair behaves as VRRP does.
#[test]
fn nodes_in_doubt_both_serve() {
    for firewall in [Firewall::HeartbeatsAndBeacons, Firewall::AllIp] {
        let mut script = owner_and_standby(|_| ());
        script.set_firewall(0, Some(firewall));
        script.set_firewall(1, Some(firewall));
        assert_never_stops(&mut script, 0, 400);
        assert_eq!(owners(&script), [[0, 1]; VIPS]);
    }
}

/// The owner's beacons still arrive on the second segment.
#[test]
fn beacons_split_no_pool_with_together() {
    let mut script = owner_and_standby(|pool| pool.together = true);
    filter(&mut script, &[0, 1]);
    script.block_port(0, 0, true);
    script.run(ms(400));
    assert_never_stops(&mut script, 1, 2_000);
}

#[test]
fn long_lists_span_several_beacons() {
    let mut script = Script::new(&Options { vips: 300, ..options() });
    // The pool of the link-local VIP is strict at first.
    script.change_pools(|pool| pool.partition = Partition::Available);
    filter(&mut script, &[0, 1]);
    script.run(ms(2_000));
    assert!((0..300).all(|index| script.answering(index).len() == 1));
}

#[test]
fn beacons_start_no_strict_vip() {
    let mut script = Script::new(&Options { available: Some(2), ..options() });
    filter(&mut script, &[0, 1]);
    script.run(ms(3_000));
    assert_eq!(owners(&script).concat().len(), VIPS / 2);
}

/// The seeds have git servers of different speeds.
#[test]
fn tie_moves_no_available_vip() {
    for seed in sample(1..=4) {
        for hosts in sample(DIRECTIONS) {
            let tie_breaker = Some(TieBreaker::Git);
            let mut script = Script::new(&Options { seed, tie_breaker, ..options() });
            filter(&mut script, hosts);
            assert_owners_stay(&mut script, 8_000);
            assert!(script.report().wins > 0);
            remove_filters(&mut script);
            assert_owners_stay(&mut script, 12_000);
        }
    }
}

#[test]
fn winner_replaces_a_failed_loser() {
    for fail in sample([Script::kill, Script::break_service]) {
        for hosts in sample(DIRECTIONS) {
            let mut script =
                Script::new(&Options { tie_breaker: Some(TieBreaker::Git), ..options() });
            script.change_pools(|pool| pool.health = [CheckName::new("service").unwrap()].into());
            filter(&mut script, hosts);
            script.run(ms(5_000));
            let winner = usize::from(script.engine(1).unwrap().protocol().decides_alone());
            assert!(owners(&script).contains(&vec![1 - winner]));
            let report = script.engine(winner).unwrap().report(Instant::ZERO);
            let status = report.snapshot(WallTime::default(), Vec::new());
            assert!(status.vips.iter().all(|vip| vip.state == VipState::Held), "{status:?}");
            fail(&mut script, 1 - winner);
            script.run(ms(600));
            assert_serves_all(&script, winner);
        }
    }
}

/// The loser still hears the winner's lease if only the winner has the filter.
#[test]
fn loser_serves_when_winners_check_fails() {
    for if_all_fail in sample([IfAllFail::Keep, IfAllFail::Release]) {
        for hosts in sample(DIRECTIONS) {
            let mut script =
                Script::new(&Options { tie_breaker: Some(TieBreaker::Git), ..options() });
            script.change_pools(|pool| {
                pool.prefer = vec![NodeName::new("a").unwrap()];
                pool.health = [CheckName::new("service").unwrap()].into();
                pool.if_all_fail = if_all_fail;
            });
            filter(&mut script, hosts);
            script.run(ms(5_000));
            assert_serves_all(&script, 0);
            script.break_service(0);
            script.run(ms(500));
            assert_never_stops(&mut script, 1, 8_000);
            assert_serves_all(&script, 1);
            remove_filters(&mut script);
            script.run(ms(8_000));
            assert_serves_all(&script, 1);
        }
    }
}

/// Spanning tree: the former owner's port forwards seconds after it has a carrier. The host has
/// taken all VIPs by then.
#[test]
fn late_port_causes_no_failback() {
    for reboots in sample([true, false]) {
        for phase in sample((0..100).step_by(17)) {
            let mut script = owner_and_standby(|pool| pool.failback = Failback::Manual);
            script.cut(0, 1);
            if reboots {
                script.power_cycle(0, ms(3_000 + phase * 3));
            } else {
                script.set_carriers(0, false);
                script.run(ms(3_000));
                script.set_carriers(0, true);
            }
            script.run(ms(8_000 + phase));
            assert_eq!(owners(&script), [[0, 1]; VIPS]);
            script.reconnect(0, 1);
            assert_never_stops(&mut script, 1, 15_000);
            assert_serves_all(&script, 1);
        }
    }
}

/// The commit needs both nodes, so the pool stays available until the second one is back.
#[test]
fn pending_strict_pool_stays_served() {
    let mut script = owner_and_standby(|_| ());
    script.power_cycle(1, ms(20_000));
    script.run(ms(1_000));
    script.change_pools(|pool| pool.partition = Partition::Strict);
    assert_serves_all(&script, 0);
    let mut outage = 0;
    for _ in 0..15_000 {
        script.run(ms(1));
        outage += u32::from(script.answering(0).is_empty());
    }
    assert!(outage < 400, "{outage} ms");
    script.kill(1);
    script.run(ms(1_000));
    assert_eq!(script.owner(0), None, "the pool is strict now");
}

/// The owner's port passes nothing for a moment, so the standby takes over. The owner must learn of
/// that before the standby gives way, or it would not announce the VIPs again.
#[test]
fn client_returns_after_a_short_block() {
    for span in sample((500..1_000).step_by(50)) {
        let mut script = Script::at_site(&options(), MANAGED);
        script.change_pools(|pool| pool.prefer = vec![NodeName::new("a").unwrap()]);
        filter(&mut script, &[0, 1]);
        script.run(ms(200));
        script.set_port(0, Port::Blocked);
        script.run(ms(span));
        script.set_port(0, Port::Forwarding);
        script.run(ms(1_000));
        assert_one_owner(&script);
    }
}

/// A strict VIP stops while it moves, so its owner claims first. Both nodes have three VIPs, and by
/// name the other one would win.
#[test]
fn owner_of_strict_vips_wins_the_tie() {
    for hosts in sample(DIRECTIONS) {
        let mut script = strict_and_available_owner();
        filter(&mut script, hosts);
        for _ in 0..8_000 {
            script.run(ms(1));
            assert_eq!(script.answering(0), [1], "{hosts:?}");
        }
        assert_one_owner(&script);
    }
}

/// A pair with a tie-breaker. The second node has the strict VIPs, and the first one the others.
fn strict_and_available_owner() -> Script {
    let options = Options { available: Some(2), tie_breaker: Some(TieBreaker::Git), ..options() };
    let mut script = Script::new(&options);
    script.change_pools(|pool| {
        let owner = if pool.partition == Partition::Strict { "b" } else { "a" };
        pool.prefer = vec![NodeName::new(owner).unwrap()];
    });
    script
}

/// The winner cannot tell this loser from one that drops the clients' packets too.
#[test]
fn winner_replaces_deaf_loser_without_beacons() {
    let mut script = strict_and_available_owner();
    assert_eq!(script.answering(1), [0]);
    script.set_firewall(0, Some(Firewall::HeartbeatsAndBeacons));
    script.run(ms(8_000));
    assert_never_stops(&mut script, 1, 1_000);
}

/// The loser hears the winner, which leaves the `available` VIPs to it.
#[test]
fn loser_sees_the_winners_strict_vips() {
    let mut script = strict_and_available_owner();
    filter(&mut script, &[1]);
    script.run(ms(8_000));
    assert_eq!([script.answering(0), script.answering(1)], [[1], [0]]);
    let winner = script.engine(1).unwrap().protocol();
    assert_eq!(winner.sender().record().started, Some(winner.accepted().unwrap().id()));
    let report = script.engine(0).unwrap().report(Instant::ZERO);
    let status = report.snapshot(WallTime::default(), Vec::new());
    let of_winner = status.vips.iter().filter(|vip| vip.actual.as_ref() == Some(winner.me()));
    assert_eq!(of_winner.count(), VIPS / 2, "{status:?}");
}
