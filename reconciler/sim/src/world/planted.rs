//! Each judge fires on a planted fault. The tests make sound engines look faulty: they lie to an
//! engine, or change a host behind its back. `flows` tests the judge of connections.

use std::time::Duration;

use rendezvip_announce::frames::announcement;
use rendezvip_announce::schedule::{Announcement, Form};
use rendezvip_engine::event::Event;
use rendezvip_engine::host::HostState;
use rendezvip_manifest::desired::{Failback, TieBreaker};
use rendezvip_types::time::Instant;

use super::{Script, WORN};
use crate::addresses::{LINK_LOCAL, check, interface, interface_name, mac, vip};
use crate::commits::Commit;
use crate::faults::Fault;
use crate::node::Trouble;
use crate::{Breach, Excuse, Faults, Finding, Firewall, Options, Port, Site};

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);

fn start(options: &Options) -> (Script, usize) {
    let site = Site { has_management_network: true, has_second_path: false, has_gateway: true };
    let mut script = Script::at_site(&Options { vips: 1, ..options.clone() }, site);
    script.use_vips();
    let owner = script.server(0).unwrap();
    (script, owner)
}

/// A cluster with one strict VIP, and its owner.
fn strict(nodes: usize) -> (Script, usize) {
    start(&Options { nodes, available: Some(0), ..Options::default() })
}

/// A pair with one `available` VIP, and its owner.
fn available(tie_breaker: TieBreaker) -> (Script, usize) {
    let tie_breaker = Some(tie_breaker);
    start(&Options { nodes: 2, available: Some(1), tie_breaker, ..Options::default() })
}

fn single_instance() -> (Script, usize) {
    let (mut script, owner) = strict(3);
    script.change_pools(|pool| pool.single_instance = true);
    (script, owner)
}

/// The engine believes that its check fails, although the service works.
fn fake_failing_check(script: &mut Script, node: usize) {
    script.world.step(node, Event::Check { check: check(0), passes: false });
    script.run(SECOND * 3);
}

/// No kernel has the VIP any more, and no engine is told.
fn lose_vip(script: &mut Script) {
    for kernel in &mut script.world.kernels {
        kernel.held.clear();
    }
}

/// The node's kernel starts the VIP, and no engine is told.
fn start_vip(script: &mut Script, node: usize) {
    script.world.kernels[node].starting = vec![vip(0)];
    script.world.allow(node);
}

#[test]
#[should_panic(expected = "SplitBrain")]
fn unexpected_finding_fails_a_script() {
    let (mut script, owner) = strict(2);
    start_vip(&mut script, 1 - owner);
}

#[test]
#[should_panic(expected = "SplitBrain")]
fn missing_finding_fails_a_script() {
    strict(2).0.expect(Finding::SplitBrain);
}

#[test]
fn second_owner_in_a_calm_pair() {
    for (mut script, owner) in [strict(2), available(TieBreaker::None)] {
        start_vip(&mut script, 1 - owner);
        script.expect(Finding::SplitBrain);
    }
}

#[test]
fn no_owner_after_healing() {
    let (mut script, _) = strict(2);
    lose_vip(&mut script);
    script.world.judge();
    script.expect(Finding::Unanswered);
}

#[test]
fn no_owner_after_a_trial() {
    let (mut script, _) = strict(2);
    lose_vip(&mut script);
    script.world.judge_trial(vec![0]);
    script.expect(Finding::Unanswered);
}

#[test]
fn survivor_serves_nothing_alone() {
    let (mut script, owner) = available(TieBreaker::None);
    script.kill(owner);
    script.run(SECOND);
    lose_vip(&mut script);
    script.world.judge_alone(owner, script.world.disturbed_at);
    script.expect(Finding::Unanswered);
}

#[test]
fn vip_stays_on_a_bad_cable() {
    let (mut script, _) = strict(3);
    script.world.options.faults = Faults::Cables;
    lose_vip(&mut script);
    start_vip(&mut script, WORN);
    script.world.heal();
    script.expect(Finding::Unanswered);
}

#[test]
fn vip_goes_back_and_forth() {
    let (mut script, _) = strict(2);
    for node in [0, 1].repeat(6) {
        lose_vip(&mut script);
        start_vip(&mut script, node);
    }
    script.expect(Finding::Restless);
}

#[test]
fn views_never_end() {
    let (mut script, owner) = strict(2);
    for is_drained in [true, false].repeat(250) {
        script.set_drained(1 - owner, is_drained);
        script.run(MILLISECOND * 100);
    }
    script.world.judge();
    script.expect(Finding::TooManyViews);
}

#[test]
fn client_sends_to_the_standby() {
    let (mut script, owner) = strict(2);
    script.world.neighbours.cache.insert(vip(0), mac(1 - owner, 0));
    script.world.judge();
    script.expect(Breach::Unreached);
}

#[test]
fn newcomer_keeps_a_former_owner() {
    let (mut script, owner) = strict(2);
    script.world.ask_as_newcomer(Duration::ZERO, 0);
    script.run(SECOND);
    let before_move = std::mem::take(&mut script.world.neighbours.newcomer);
    script.set_drained(owner, true);
    script.run(SECOND);
    script.world.neighbours.newcomer = before_move;
    script.world.judge_newcomer();
    script.expect(Breach::Unreached);
}

#[test]
fn uplink_has_no_route() {
    let mut script = Script::new(&Options { nodes: 2, available: Some(0), ..Options::default() });
    script.change_pools(|pool| {
        pool.together = true;
        pool.uplink = Some(crate::pools::uplink());
    });
    script.world.judge_owners(0..6);
    assert!(script.report().is_clean());
    for kernel in &mut script.world.kernels {
        kernel.wanted.uplinks = HostState::default().uplinks;
    }
    script.world.judge_owners(0..6);
    script.expect(Breach::Unreached);
}

#[test]
fn link_local_vip_on_the_wrong_segment() {
    let mut script = Script::new(&Options { nodes: 1, vips: LINK_LOCAL + 1, ..Options::default() });
    let name = interface_name(1).clone();
    let claim = Announcement { iface: name.clone(), vip: vip(LINK_LOCAL), form: Form::Request };
    let frame = announcement(&claim, &interface(0, 1));
    script.world.transmit(0, vec![(name, frame.to_bytes())]);
    script.expect(Breach::Unreached);
}

/// An `available` VIP may have two owners, so only the judge of quorums notices this `form`.
#[test]
fn minority_forms_a_second_quorum() {
    let mut script = Script::new(&Options { available: Some(1), ..Options::default() });
    let lost = [0, 1].into();
    script.world.judge_second_quorum(&lost);
    script.isolate(2);
    script.run(SECOND * 30);
    script.form(&[2]);
    script.run(SECOND * 10);
    assert!(script.report().is_clean());
    script.world.judge_second_quorum(&lost);
    script.expect(Finding::SplitBrain);
}

#[test]
fn owner_ignores_its_check() {
    let (mut script, owner) = strict(2);
    script.world.machines[owner].troubles.insert(Trouble::Check(0));
    script.world.judge();
    script.expect(Breach::Unhealthy);
}

#[test]
fn move_during_a_harmless_change() {
    let (mut script, owner) = strict(2);
    script.forbid_moves();
    lose_vip(&mut script);
    start_vip(&mut script, 1 - owner);
    script.expect(Breach::Unexplained);
}

#[test]
fn move_after_another_nodes_death() {
    let (mut script, owner) = strict(3);
    script.kill((owner + 1) % 3);
    fake_failing_check(&mut script, owner);
    script.expect(Breach::Unexplained);
}

#[test]
fn move_after_another_nodes_isolation() {
    let (mut script, owner) = strict(3);
    script.isolate((owner + 1) % 3);
    fake_failing_check(&mut script, owner);
    script.expect(Breach::Unexplained);
}

#[test]
fn failback_before_its_time() {
    let (mut script, owner) = strict(3);
    script.change_pools(|pool| pool.failback = Failback::After(SECOND * 30));
    script.power_cycle(owner, SECOND);
    script.run(SECOND * 5);
    let successor = script.server(0).unwrap();
    fake_failing_check(&mut script, 3 - owner - successor);
    fake_failing_check(&mut script, successor);
    assert_eq!(script.server(0), Some(owner));
    script.expect(Breach::Unexplained);
}

#[test]
fn move_after_a_short_pause() {
    let (mut script, owner) = strict(3);
    script.pause(owner, MILLISECOND * 5);
    fake_failing_check(&mut script, owner);
    script.expect(Breach::Unexplained);
}

/// A restart of the switch costs no patience, and the host's own cable leaves 0.4 s of it.
#[test]
fn move_after_a_pause_that_a_lost_link_does_not_explain() {
    for (is_switch, millis, may_move) in
        [(true, 1_500, false), (false, 250, false), (false, 1_500, true)]
    {
        let (mut script, owner) = single_instance();
        script.change_pools(|pool| pool.failback = Failback::Manual);
        for (port, span) in [(Port::Down, SECOND / 2), (Port::Forwarding, SECOND * 30)] {
            for node in (0..3).filter(|node| is_switch || *node == owner) {
                script.set_port(node, port);
            }
            script.run(span);
        }
        script.world.strike(Fault::Pause {
            node: owner,
            span: MILLISECOND * millis,
            in_step: false,
        });
        script.run(SECOND * 6);
        assert_eq!(script.server(0) != Some(owner), may_move, "{millis} ms, switch: {is_switch}");
        if !may_move {
            fake_failing_check(&mut script, owner);
            script.expect(Breach::Unexplained);
        }
    }
}

#[test]
fn available_vip_leaves_a_filtered_owner() {
    let (mut script, owner) = available(TieBreaker::Git);
    script.set_firewall(owner, Some(Firewall::Heartbeats));
    script.run(SECOND * 5);
    assert_eq!(script.server(0), Some(owner));
    fake_failing_check(&mut script, owner);
    script.expect(Breach::Unexplained);
}

#[test]
fn only_overlapping_faults_spare_the_run() {
    for (distance, overlaps) in [(SECOND * 8, true), (SECOND * 15, false)] {
        let (mut script, owner) = strict(3);
        script.power_cycle((owner + 1) % 3, SECOND);
        script.run(distance);
        script.kill((owner + 2) % 3);
        fake_failing_check(&mut script, owner);
        assert_eq!(script.report().is_clean(), overlaps);
        assert_eq!(script.report().overlaps, u64::from(overlaps));
        script.expect(if overlaps { Finding::NeedlessMove } else { Breach::Unexplained.into() });
    }
}

#[test]
fn deaths_at_one_instant_overlap() {
    let (mut script, _) = strict(3);
    script.kill(0);
    script.isolate(0);
    assert_eq!(script.report().overlaps, 0);
    script.kill(1);
    assert_eq!(script.report().overlaps, 1);
}

/// The judges are told of a short pause, and the engines get a reason to hand over.
#[test]
fn handover_within_the_patience() {
    let (mut script, owner) = single_instance();
    script.world.expect_patience(SECOND, false);
    script.set_drained(owner, true);
    script.run(SECOND);
    script.expect(Breach::Impatient);
    script.expect(Breach::EarlyHook);
}

#[test]
fn start_beside_a_running_service() {
    let (mut script, owner) = single_instance();
    script.isolate(owner);
    script.run(SECOND * 2);
    start_vip(&mut script, (owner + 1) % 3);
    script.expect(Breach::EarlyHook);
}

/// The history is rewritten after the node has checked it.
#[test]
fn rewritten_history_runs() {
    let (mut script, _) = strict(1);
    script.world.push_to_all(script.world.commit.next());
    while script.world.machines[0].edition == 0 {
        script.run(MILLISECOND);
    }
    script.world.branch.as_mut().unwrap().rewrite(1);
    script.run(SECOND);
    script.expect(Breach::Premature);
}

#[test]
fn outage_that_no_node_notices() {
    let (mut script, _) = strict(3);
    lose_vip(&mut script);
    script.run(SECOND * 8);
    script.expect(Breach::Unavailable);
    script.expect(Breach::FalseReady);
}

/// The pause keeps the engine from adding the address again at once.
#[test]
fn removed_address_gets_no_answer_until_it_is_back() {
    let (mut script, owner) = strict(3);
    script.pause(owner, MILLISECOND * 5);
    assert_eq!(script.server(0), Some(owner));
    script.world.strike(Fault::Flush(owner));
    assert_eq!(script.server(0), None);
    script.run(MILLISECOND * 10);
    assert_eq!(script.server(0), Some(owner));
}

/// The standby dies during a cut, and the client sends to it. That is an excuse only if the standby
/// has served the VIP.
#[test]
fn unseen_stop_needs_two_servers() {
    for has_served in [true, false] {
        let (mut script, owner) = available(TieBreaker::None);
        script.set_drained(1 - owner, !has_served);
        script.cut(0, 1);
        script.run(SECOND * 10);
        script.kill(1 - owner);
        for _ in 0..8_000 {
            script.world.neighbours.cache.insert(vip(0), mac(1 - owner, 0));
            script.run(MILLISECOND);
        }
        assert_eq!(script.report().excused.contains_key(&Excuse::UnseenStop), has_served);
        if !has_served {
            script.expect(Breach::Unavailable);
        }
    }
}

#[test]
fn outage_after_an_approved_stop() {
    let (mut script, owner) = strict(3);
    script.stop(owner, SECOND * 60);
    script.run(SECOND);
    lose_vip(&mut script);
    script.run(MILLISECOND * 800);
    script.expect(Breach::UnsafeStop);
}

/// The engine gets manifests without the last VIP, and its source does not know of that.
#[test]
fn hold_returns_to_earlier_manifests() {
    let mut script = Script::new(&Options { nodes: 2, available: Some(1), ..Options::default() });
    script.kill(1);
    script.change_pools(|_| {});
    script.world.watch_served(0, 6, |_, _| true);
    script.hold(0);
    script.run(SECOND);
    assert!(script.report().is_clean());
    let earlier = Commit { vips: 5, ..script.world.first_commit.clone() };
    script.world.step(0, Event::Loaded(earlier.generation()));
    script.run(SECOND);
    script.world.judge_rollbacks();
    script.expect(Breach::Dropped);
    script.expect(Breach::SilentRollback);
}

/// The standbys are drained behind the judges' back, just after the status was read.
#[test]
fn redundant_pool_does_not_fail_over() {
    let (mut script, owner) = strict(3);
    script.world.options.faults = Faults::Revisions;
    script.kill(owner);
    for node in 0..3 {
        script.world.step(node, Event::Drain);
    }
    script.run(SECOND);
    script.expect(Breach::FalseRedundant);
}

#[test]
fn healthy_cluster_refuses_a_stop() {
    let (mut script, owner) = strict(3);
    fake_failing_check(&mut script, (owner + 1) % 3);
    fake_failing_check(&mut script, (owner + 2) % 3);
    script.world.judge();
    script.expect(Breach::RefusedStop);
}

#[test]
fn lease_ends_in_a_flawless_cluster() {
    let (mut script, owner) = strict(3);
    script.world.machines[(owner + 1) % 3].clock.offset += 10_000_000;
    script.run(SECOND);
    script.expect(Breach::LostLease);
}

#[test]
fn short_stalls_end_too_many_leases() {
    let (mut script, owner) = strict(3);
    script.world.options.faults = Faults::Stalls;
    let standby = (owner + 1) % 3;
    for _ in 0..10 {
        assert!(script.report().is_clean());
        script.pause(standby, MILLISECOND);
        script.world.machines[standby].clock.offset += 10_000_000;
        script.run(SECOND * 10);
    }
    script.expect(Breach::LostLease);
}

/// Three seats whose first calm episode has just begun.
fn churning() -> Script {
    let mut script = Script::with_roster(&Options { available: Some(1), ..Options::default() });
    script.world.continue_churn();
    while !script.world.churn.is_calm() {
        script.run(MILLISECOND * 100);
    }
    script
}

#[test]
fn unread_roster_leaves_voters_stuck() {
    let mut script = churning();
    for machine in &mut script.world.machines {
        machine.git_away = true;
    }
    script.run(SECOND * 15);
    script.expect(Breach::StuckVoters);
}

#[test]
fn outage_between_rosters_is_noticed() {
    let mut script = churning();
    for _ in 0..1_500 {
        lose_vip(&mut script);
        script.run(MILLISECOND);
    }
    script.expect(Breach::Unavailable);
}

#[test]
fn roster_excuses_no_second_owner() {
    let mut script = churning();
    for node in script.world.installed() {
        start_vip(&mut script, node);
    }
    script.expect(Finding::SplitBrain);
}

/// The judge takes a running node for one that was destroyed long ago.
fn misdate_host() -> Script {
    let mut script = Script::with_roster(&Options { nodes: 2, ..Options::default() });
    script.run(SECOND * 300);
    script.world.former_names.add(script.world.commit.name(0), Instant::ZERO, 0);
    script.world.commit.edition += 100;
    script.expect(Breach::Unforgotten);
    script
}

#[test]
fn former_name_in_an_engine_is_noticed() {
    misdate_host().world.judge_memories();
}

#[test]
fn former_name_in_a_datagram_is_noticed() {
    misdate_host().run(SECOND * 30);
}
