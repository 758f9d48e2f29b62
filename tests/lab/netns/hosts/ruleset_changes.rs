//! Counts the nftables transactions of running nodes. Each one makes `iptables-save` and
//! `nft list ruleset` start over.

use std::time::Duration;

use rendezvip_agent::host::fence::{Coverage, Fence};
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::handover::connections::{go_on, moved_to, open, served, served_as};
use crate::kernel::leases::generation;
use crate::support::repeats::in_time;
use crate::support::stages::{NODES, PATIENCE, WEB, calm, run, settle, start_up, within};
use crate::{in_a_lab, in_an_idle_lab, needs};

/// The bound in docs/internals/footprint.md.
const MAX_IN_A_FAILOVER: u32 = 12;

/// Longer than the interval at which nodes count their connections.
const REST: Duration = Duration::from_secs(3);

const DROP_MULTICAST: &str = "nft table ip host { chain in { type filter hook input priority 0; pkttype multicast drop; }; }";

fn generations(stage: &Stage) -> Vec<u32> {
    stage.cluster.segment.nodes().iter().map(|node| node.host().run(generation)).collect()
}

/// False, after printing the reason, on a kernel that renews leases only by transactions.
fn has_egress_hooks(stage: &Stage) -> bool {
    let coverage = stage.cluster.segment.bystander().run(|| Fence::open().unwrap().coverage());
    if coverage != Coverage::AllFrames {
        needs::skip("this kernel has no egress hooks");
    }
    coverage == Coverage::AllFrames
}

/// Waits until no node has made a transaction for a while.
#[track_caller]
fn come_to_rest(stage: &Stage) -> Vec<u32> {
    let mut last = generations(stage);
    let mut changed_at = now();
    let rests = within(PATIENCE, || {
        let present = generations(stage);
        if present != last {
            last = present;
            changed_at = now();
        }
        now().since(changed_at) >= REST
    });
    assert!(rests, "the nodes keep making transactions: {last:?}");
    last
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn spread_owner_makes_no_transaction() {
    in_a_lab(|| {
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  \
                    addresses: [10.99.0.104, \"fd99::100\"]\n  spread: flows\n";
        let stage = &mut served_as(pool);
        if !has_egress_hooks(stage) {
            return;
        }
        let before = come_to_rest(stage);
        let began = now();
        let connections = open(stage);
        std::thread::sleep(REST);
        go_on(stage, "at rest", &[&connections]);
        let after = generations(stage);
        in_time!(
            began,
            after == before,
            "generations {before:?}, then {after:?}\n{}",
            stage.logs()
        );
    });
}

/// A pair with a tie-breaker has a long lease, and the fast profile renews one just before its end.
#[test]
#[ignore = "long: takes about 10 s"]
fn long_leases_make_no_transaction() {
    in_an_idle_lab(|| {
        let with_git = Layout { cluster: "  tieBreaker: git\n".to_owned(), ..Layout::default() };
        let fast =
            Layout { fast: true, heartbeat: Some(Duration::from_millis(370)), ..Layout::default() };
        for layout in [with_git, fast] {
            let stage = &mut Stage::new(&NODES[..2], layout, &[("pools/web.yaml", WEB)]).unwrap();
            if !has_egress_hooks(stage) {
                return;
            }
            for name in stage.names() {
                // Without multicast, acknowledgements differ most in age.
                run(stage.cluster.segment.node(&name).host(), DROP_MULTICAST);
            }
            start_up(stage);
            come_to_rest(stage);
        }
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn failover_makes_few_transactions() {
    in_a_lab(|| {
        let stage = &mut served("interface", "");
        if !has_egress_hooks(stage) {
            return;
        }
        let _connections = open(stage);
        let before = come_to_rest(stage);
        let began = now();
        stage.cluster.kill_daemon(NODES[0]).unwrap();
        moved_to(stage, NODES[1]);
        let after = come_to_rest(stage);
        println!("generations {before:?}, then {after:?}");
        for (before, after) in before.into_iter().zip(after) {
            in_time!(began, after - before <= MAX_IN_A_FAILOVER, "{} transactions", after - before);
        }
    });
}

#[test]
#[ignore = "long: takes about 10 s"]
fn status_names_renewals_by_transactions() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        if !has_egress_hooks(stage) {
            return;
        }
        run(stage.cluster.segment.node(NODES[0]).host(), "ip link set lo down");
        let warns =
            |status: &Snapshot| format!("{:?}", status.members[0]).contains("nftables transaction");
        assert!(stage.cluster.wait_status(NODES[1], PATIENCE, warns).is_some(), "{}", stage.logs());
        run(stage.cluster.segment.node(NODES[0]).host(), "ip link set lo up");
        assert!(
            stage.cluster.wait_status(NODES[1], PATIENCE, |it| !warns(it)).is_some(),
            "{}",
            stage.logs()
        );
        settle(stage);
    });
}
