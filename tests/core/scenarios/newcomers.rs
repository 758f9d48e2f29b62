//! Neither the start nor the stop of a node takes a running cluster back to earlier manifests, or
//! applies an edit that only one directory has.

use std::time::Duration;

use rendezvip_manifest::desired::{Partition, TieBreaker};
use rendezvip_sim::{Backup, Files, Options, Script};
use rendezvip_status::{ConditionType, Truth};
use rendezvip_types::note::Reason;

use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);

/// A cluster whose second manifests run. They add a check, and prefer the other node.
struct Cluster {
    script: Script,
    first: Files,
    second: Files,
    /// The disk of node 1 before the change.
    backup: Backup,
}

impl Cluster {
    fn new(nodes: usize, is_available: bool) -> Self {
        let (mut script, _) = Script::with_directories(&Options {
            nodes,
            available: Some(is_available.into()),
            tie_breaker: Some(TieBreaker::None),
            ..Options::default()
        });
        let first = script.draft(|pool| {
            pool.health.clear();
            pool.prefer = vec!["a".parse().unwrap()];
        });
        copy_to_all(&mut script, nodes, &first);
        let backup = script.back_up(1);
        let second = script.draft(|pool| {
            pool.health = vec!["service".parse().unwrap()];
            pool.prefer = vec!["b".parse().unwrap()];
        });
        copy_to_all(&mut script, nodes, &second);
        Self { script, first, second, backup }
    }

    /// Node 1 dies. It boots 3 s after this returns, with an empty disk and the first files.
    fn reinstall(&mut self) {
        self.script.reinstall(1, SECOND * 8);
        self.script.copy_files(1, &self.first);
        self.script.run(SECOND * 5);
    }

    /// Like [`Self::reinstall`], but node 1 boots from its backup.
    fn restore(&mut self) {
        self.script.restore(1, &self.backup, SECOND * 8);
        self.script.run(SECOND * 5);
    }

    /// Node 0 restarts, and so unloads the first manifests.
    fn restart_survivor(&mut self) {
        self.script.stop(0, SECOND);
        self.script.run(SECOND * 8);
    }
}

const RETURNS: [fn(&mut Cluster); 2] = [Cluster::reinstall, Cluster::restore];

#[track_caller]
fn copy_to_all(script: &mut Script, nodes: usize, files: &Files) {
    for node in 0..nodes {
        script.copy_files(node, files);
    }
    script.run(SECOND * 6);
    for node in 0..nodes {
        assert_eq!(script.source(node).last_activated().unwrap().revision, files.revision());
        assert_eq!(script.source(node).notes(), []);
    }
}

/// Lets seconds pass, in which the node runs these files, and the VIP at most moves.
#[track_caller]
fn keeps_running(script: &mut Script, node: usize, files: &Files, seconds: u32) {
    let mut had_one_owner = true;
    for step in 0..seconds * 20 {
        script.run(SECOND / 20);
        assert_eq!(script.source(node).running(), Some(&files.revision()), "in step {step}");
        let owners = script.answering(0);
        assert!(had_one_owner || owners.len() == 1, "{owners:?} answer in step {step}");
        had_one_owner = owners.len() == 1;
    }
}

#[track_caller]
fn assert_reason(script: &Script, node: usize, reason: &str) {
    let status = script.status(node);
    let ready = status.bad_condition(ConditionType::Ready);
    assert!(ready.is_some_and(|ready| ready.reason == reason), "{ready:?}");
}

#[test]
fn newcomer_waits_and_is_no_standby() {
    for come_back in sample(RETURNS) {
        for has_restarted in [false, true] {
            let mut pair = Cluster::new(2, true);
            if has_restarted {
                pair.restart_survivor();
            }
            come_back(&mut pair);
            let Cluster { script, second, .. } = &mut pair;
            keeps_running(script, 0, second, 20);
            assert_eq!(script.answering(0), [0]);
            assert_reason(script, 1, "Behind");
            assert!(script.status(0).redundant.values().all(|it| it.status == Truth::False));
            assert!(!script.may_stop(0));

            script.copy_files(1, second);
            keeps_running(script, 0, second, 8);
            assert!(script.is_ready(0) && script.is_ready(1));
        }
    }
}

/// The VIP stays on the newcomer, which the later manifests prefer.
#[test]
fn later_manifests_return_with_their_node() {
    for come_back in RETURNS {
        let mut pair = Cluster::new(2, true);
        come_back(&mut pair);
        let Cluster { script, first, second, .. } = &mut pair;
        script.run(SECOND * 8);
        script.power_cycle(0, SECOND * 5);
        script.run(SECOND / 2);
        keeps_running(script, 1, first, 2);
        assert_reason(script, 1, "RolledBack");
        keeps_running(script, 0, second, 12);
        assert_eq!(script.answering(0), [1]);
        assert_reason(script, 1, "RolledBack");
    }
}

/// The newcomer's manifests lack the check, and prefer the survivor. The later ones do not, so the
/// VIP has no reason to return.
#[test]
fn newcomer_stands_in_for_failed_service() {
    for has_restarted in [false, true] {
        let mut pair = Cluster::new(2, true);
        if has_restarted {
            pair.restart_survivor();
        }
        pair.reinstall();
        let Cluster { script, first, second, .. } = &mut pair;
        script.run(SECOND * 8);
        script.break_service(0);
        script.run(SECOND);
        keeps_running(script, 1, first, 8);
        assert_eq!(script.answering(0), [1]);
        assert_reason(script, 1, "RolledBack");
        script.fix_service(0);
        script.run(SECOND);
        keeps_running(script, 0, second, 4);
        assert_eq!(script.answering(0), [1]);
    }
}

/// The newcomer has served behind a firewall, so its manifests began to run last.
#[test]
fn serving_alone_makes_no_files_current() {
    let mut pair = Cluster::new(2, true);
    pair.reinstall();
    let Cluster { script, first, second, .. } = &mut pair;
    script.cut(0, 1);
    script.run(SECOND * 20);
    assert_eq!(script.source(1).running(), Some(&first.revision()));
    script.reconnect(0, 1);
    script.run(SECOND);
    keeps_running(script, 0, second, 8);
    assert_reason(script, 1, "Behind");
}

/// The newcomer has the files of the survivor's last view, and accepts that view.
#[test]
fn outdated_view_makes_no_files_current() {
    let Cluster { script, .. } = &mut Cluster::new(2, true);
    script.reinstall(1, SECOND * 8);
    script.run(SECOND * 5);
    let third = script.draft(|pool| pool.linger = Some(SECOND * 7));
    script.copy_files(0, &third);
    script.run(SECOND);
    keeps_running(script, 0, &third, 15);
    assert_eq!(script.answering(0), [0]);
}

/// The survivor has never seen the manifests of the backup.
#[test]
fn backup_overrules_no_reinstalled_survivor() {
    let mut pair = Cluster::new(2, true);
    pair.script.reinstall(0, SECOND);
    pair.script.run(SECOND * 10);
    pair.restore();
    keeps_running(&mut pair.script, 0, &pair.second, 12);
    assert_reason(&pair.script, 1, "Behind");
}

/// Three nodes, of which node 1 has the first files. Node 2 has died, and boots in 5 s.
fn trio_without_current_majority(is_available: bool) -> Cluster {
    let mut trio = Cluster::new(3, is_available);
    trio.reinstall();
    keeps_running(&mut trio.script, 0, &trio.second, 8);
    assert_reason(&trio.script, 1, "Behind");
    trio.script.power_cycle(2, SECOND * 15);
    trio.script.run(SECOND * 10);
    trio
}

#[test]
fn available_pools_need_no_newcomer() {
    let Cluster { script, second, .. } = &mut trio_without_current_majority(true);
    keeps_running(script, 0, second, 12);
    assert!(script.status(2).view.is_some_and(|view| view.established));
}

#[test]
fn newcomer_completes_a_needed_quorum() {
    let Cluster { script, first, second, .. } = &mut trio_without_current_majority(false);
    keeps_running(script, 0, first, 4);
    assert_reason(script, 0, "RolledBack");
    // A member that lags behind a majority leaves after a minute.
    script.run(SECOND * 70);
    keeps_running(script, 0, second, 1);
}

#[test]
fn edit_waits_through_restarts() {
    let Cluster { script, second, .. } = &mut Cluster::new(2, true);
    let edit = script.draft(|pool| pool.linger = Some(SECOND * 7));
    script.copy_files(0, &edit);
    keeps_running(script, 0, second, 1);
    script.pass_edit(0);
    for node in [1, 0] {
        script.stop(node, SECOND * 3);
        keeps_running(script, 0, second, 10);
    }
    script.kill(1);
    script.power_cycle(0, SECOND);
    script.run(SECOND * 8);
    keeps_running(script, 0, second, 1);
    assert!(script.source(0).notes()[0].message.contains("rendezvip rollout pass"));
    script.pass_edit(0);
    script.run(SECOND);
    keeps_running(script, 0, &edit, 1);
}

/// The host keeps its state, and gets old files while its daemon is stopped.
#[test]
fn old_files_wait_like_an_edit() {
    let Cluster { script, first, second, .. } = &mut Cluster::new(2, true);
    script.stop(1, SECOND * 4);
    script.run(SECOND * 3);
    script.copy_files(1, first);
    keeps_running(script, 0, second, 8);
    script.stop(0, SECOND * 3);
    keeps_running(script, 1, second, 8);
    copy_to_all(script, 2, first);
}

/// A node with the old files would serve the pool behind a cut, so the status must keep naming it.
#[test]
fn status_names_a_node_whose_pool_is_not_strict() {
    let Cluster { mut script, .. } = Cluster::new(3, true);
    let strict = script.draft(|pool| pool.partition = Partition::Strict);
    for node in [0, 1] {
        script.copy_files(node, &strict);
    }
    script.run(SECOND * 20);
    assert!(script.assessment(0).has(&Reason::Activating));
    for _ in 0..3 {
        script.run(SECOND * 60);
        let assessment = script.assessment(0);
        assert!(assessment.findings[0].message.starts_with("c is behind"), "{assessment:?}");
    }
    script.copy_files(2, &strict);
    script.run(SECOND * 20);
    assert!(!script.assessment(0).has(&Reason::Joining));
}
