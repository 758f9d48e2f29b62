//! `rendezvip undo` returns the whole cluster to the previous manifests, and keeps it there.

use std::time::Duration;

use rendezvip_manifest::desired::Partition;
use rendezvip_sim::{Options, Script};
use rendezvip_types::digest::Digest;

const SECOND: Duration = Duration::from_secs(1);

fn generations(script: &Script) -> [Option<Digest>; 3] {
    [0, 1, 2].map(|node| Some(script.engine(node)?.in_force()?.digest()))
}

/// A cluster whose last commit left its VIPs without an owner, and its generations before that.
fn harmed() -> (Script, [Option<Digest>; 3]) {
    let mut script = Script::new(&Options { available: Some(0), ..Options::default() });
    let good = generations(&script);
    script.change_pools(|pool| {
        pool.selector.insert("rack".to_owned(), "none".to_owned());
    });
    assert_eq!(script.owner(0), None);
    (script, good)
}

/// One node is off during the order, and later all restart.
#[test]
fn undo_needs_no_git_server() {
    let (mut script, good) = harmed();
    (0..3).for_each(|node| script.cut_from_git(node));
    script.stop(2, SECOND * 10);
    script.run(SECOND * 3);
    script.undo(0).unwrap();
    script.run(SECOND * 2);
    assert!(script.is_reachable(0));
    script.undo(1).unwrap();
    script.run(SECOND * 20);
    assert_eq!(generations(&script), good);

    (0..3).for_each(|node| script.stop(node, SECOND * 5));
    script.run(SECOND * 30);
    assert_eq!(generations(&script), good);
    assert!(script.is_reachable(0));
}

/// One node is reinstalled before the order, and one after it.
#[test]
fn reinstalled_nodes_follow_undo_and_revert() {
    let (mut script, good) = harmed();
    script.reinstall(2, SECOND);
    script.run(SECOND * 20);
    script.undo(0).unwrap();
    script.run(SECOND * 2);
    assert_eq!(generations(&script), good);

    script.reinstall(1, SECOND);
    script.change_pools(|pool| pool.linger = Some(SECOND * 7));
    assert_eq!(generations(&script), good);

    script.change_pools(|pool| pool.selector.clear());
    let reverted = generations(&script);
    assert_ne!(reverted, good);
    assert_eq!(reverted, [reverted[0]; 3]);
    assert!(script.is_reachable(0));
}

#[test]
fn changed_partition_is_not_undone() {
    let (mut script, _) = harmed();
    script.change_pools(|pool| pool.partition = Partition::Available);
    assert!(script.undo(0).unwrap_err().message.contains("`partition`"));
}
