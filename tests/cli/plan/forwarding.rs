//! The plan promises open connections only what the nodes have seen.

use std::fs;

use super::Change;
use super::truth::says;

const POOL: &str = "addresses: [10.99.0.210]\n  attach: none\n  prefer: ";

/// A change that moves a VIP from edge-a to edge-b, which reports these findings.
fn move_to_node_with(obstacles: &str, is_bypassed: bool, paths: &str) -> Change {
    let change = Change::new();
    change.pool("mail", &format!("{POOL}[edge-a]"));
    change.commit_all();
    for node in ["edge-a", "edge-b", "edge-c"] {
        let mut facts = "conditions: [], state: alive".to_owned();
        if node == "edge-b" {
            facts += &format!(
                ", forwarding: {{obstacles: {{{obstacles}}}, bypassed: {is_bypassed}, \
                 paths: {{{paths}}}}}"
            );
        }
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: NodeStatus\nmetadata: {{name: {node}}}\n\
             status: {{{facts}}}\n"
        );
        change.write(&format!("vips/status/nodes/{node}.yaml"), &text);
    }
    change.commit("rendezvip/status");
    fs::remove_dir_all(change.dir().join("status")).expect("the status");
    change.pool("mail", &format!("{POOL}[edge-b]"));
    change
}

#[test]
fn only_a_used_path_is_promised() {
    for (paths, wanted) in [
        ("edge-a: {IPv4: works}", ["  none\n", "on edge-a for up to 10h."]),
        ("edge-a: {IPv6: works}", ["  none expected\n", "10h, if forwarded packets arrive"]),
    ] {
        let plan = move_to_node_with("", false, paths)
            .run("plan", &["--running", "--fail-on", "connections"]);
        says(&plan, &wanted);
        says(&plan, &["exit: 0"]);
    }
}

#[test]
fn obstacles_are_named_with_their_remedy() {
    for (obstacles, is_bypassed, paths, wanted) in [
        ("", false, "edge-a: {IPv4: blocked}", ["210) end", "port filter"]),
        ("IPv4: modules", false, "", ["210) end", "RV0331"]),
        ("IPv4: firewall", false, "", ["210) may end", "ct state untracked"]),
        ("", true, "edge-a: {IPv4: works}", ["210) may end", "kube-proxy"]),
        ("", false, "edge-c: {IPv4: blocked}", ["210) may end", "port filter"]),
    ] {
        let plan = move_to_node_with(obstacles, is_bypassed, paths)
            .run("plan", &["--running", "--fail-on", "connections"]);
        says(&plan, &wanted);
        assert!(plan.contains("exit: 1") && !plan.contains("stay on"), "{plan}");
    }
}
