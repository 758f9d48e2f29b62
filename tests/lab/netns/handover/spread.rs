//! Pools with `spread` through commits, upgrades and a saved ruleset, over IPv4 and IPv6.

use std::time::Duration;

use rendezvip_lab::namespace::BINARY;
use rendezvip_stage::stage::Stage;

use super::connections::{await_spread, go_on, moved_to, open, pool};
use super::copies::{send_to, wait_for_owner};
use super::leftovers::{calm_cluster, calm_cluster_of};
use super::upgrade::last_release;
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, await_status, on, run, within};

fn plain() -> String {
    pool("interface", "")
}

fn spread() -> String {
    pool("interface", "  spread: flows\n")
}

/// Commits the pool, and waits until all nodes run it.
fn commit(stage: &mut Stage, pool: &str) {
    let before = stage.cluster.status("edge-b").unwrap().digest;
    stage.push("Change the pool", &[("pools/web.yaml", pool)], "edge-b").unwrap();
    for name in NODES {
        await_status(stage, name, |status| status.digest != before);
    }
}

/// A drained node has open connections during a commit, and serves again afterwards.
fn drained_node_keeps_connections(stage: &mut Stage, next_pool: &str) {
    let connections = open(stage);
    stage.command("edge-a", &["drain"]).unwrap();
    wait_for_owner(stage, "edge-b");
    commit(stage, next_pool);
    // The client sends several requests on each connection meanwhile.
    std::thread::sleep(Duration::from_millis(500));
    stage.command("edge-a", &["resume"]).unwrap();
    await_spread(stage);
    moved_to(stage, "edge-a");
    let all_work = within(PATIENCE, || connections.report().all_go_on());
    assert!(all_work, "{:?}\n{}", connections.report(), stage.logs());
}

#[test]
fn old_connections_survive_new_spread() {
    in_an_idle_lab(|| drained_node_keeps_connections(&mut calm_cluster(&plain()), &spread()));
}

#[test]
fn old_connections_survive_a_renamed_pool() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&spread());
        await_spread(stage);
        drained_node_keeps_connections(stage, &spread().replace("name: web", "name: shop"));
    });
}

/// Clients also connect while each node is away. Both versions then have to find these connections.
#[test]
#[ignore = "long: takes about 30 s"]
fn spread_connections_survive_an_upgrade() {
    in_an_idle_lab(|| {
        let Some(earlier) = last_release() else { return };
        let stage = &mut calm_cluster_of(&earlier, &spread());
        await_spread(stage);
        let mut all = vec![open(stage)];
        for name in ["edge-c", "edge-a", "edge-b"] {
            assert!(stage.cluster.stop_daemon(name).unwrap().success());
            all.push(open(stage));
            stage.cluster.install(name, BINARY.as_ref());
            stage.cluster.start(name).unwrap();
            stage.resume_all(PATIENCE).unwrap();
            await_spread(stage);
            moved_to(stage, "edge-a");
            go_on(stage, name, &all.iter().collect::<Vec<_>>());
        }
    });
}

/// The client has not heard of the new owner, which may be slow to announce the VIPs.
#[test]
fn former_owner_keeps_spreading() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&spread());
        await_spread(stage);
        send_to(stage, "edge-a");
        let connections = open(stage);
        commit(stage, &spread().replace("[edge-a, edge-b]", "[edge-b, edge-a]"));
        moved_to(stage, "edge-b");
        go_on(stage, "the VIPs moved", &[&connections]);
        await_spread(stage);
    });
}

/// The share returns without an operator, and the address on `lo` replaces the local route that
/// kept the connections open.
#[test]
#[ignore = "long: takes about 15 s"]
fn restarted_server_returns_without_leftovers() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&spread());
        await_spread(stage);
        // A node that joined the new cluster late has used up its first failback.
        stage.resume_all(PATIENCE).unwrap();
        let connections = open(stage);
        assert!(stage.cluster.stop_daemon("edge-c").unwrap().success());
        stage.cluster.start("edge-c").unwrap();
        await_spread(stage);
        let host = stage.cluster.segment.node("edge-c").host();
        let routes = || run(host, "ip route show table all type local proto 118");
        assert!(within(PATIENCE, || routes().is_empty()), "{}", routes());
        moved_to(stage, "edge-a");
        go_on(stage, "restarted", &[&connections]);
    });
}

#[test]
fn vips_leave_standbys_after_spread() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&spread());
        await_spread(stage);
        commit(stage, &plain());
        for name in NODES {
            assert!(within(PATIENCE, || on(stage, name, "lo").is_empty()), "{name}");
        }
    });
}

/// The owner has the rules for `spread` and for a holder, and the holder those of a stopped daemon.
/// The client's host stands in for a node that boots.
#[test]
fn saved_ruleset_with_spread_loads() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&spread());
        await_spread(stage);
        let _connections = open(stage);
        assert!(stage.cluster.stop_daemon("edge-c").unwrap().success());
        for (name, expected) in [("edge-a", "jhash"), ("edge-c", "rendezvip-connections")] {
            let node = stage.cluster.segment.node(name);
            let ruleset = run(node.host(), "nft list ruleset");
            assert!(ruleset.contains(expected), "{ruleset}");
            let saved = node.disk().join("saved.nft");
            std::fs::write(&saved, ruleset).unwrap();
            run(stage.cluster.segment.client(), &format!("nft -c -f {}", saved.display()));
        }
    });
}

/// Announcements wait for the tables, and the kernel is slow to fill a set of unknown size.
#[test]
fn filled_sets_declare_their_size() {
    in_an_idle_lab(|| {
        let stage = &mut calm_cluster(&spread());
        await_spread(stage);
        let owner = stage.cluster.segment.node("edge-a").host();
        let table = run(owner, "nft list ruleset ip");
        let filled: Vec<&str> =
            table.split("\n\n").filter(|part| part.contains("elements = ")).collect();
        assert!(!filled.is_empty(), "{table}");
        for set in filled {
            assert!(set.contains("\tsize "), "{set}");
        }
    });
}
