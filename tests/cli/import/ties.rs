//! Hosts with the same priority never replace each other. The rows `equal-*` of the comparison
//! show that with keepalived itself.

use super::{assert_has, file, import_texts, instance};

/// The import of a file for each host, with these lines in its instance.
fn hosts(bodies: &[&str]) -> String {
    let text = |body| instance("web", 3, &format!("{body}\nvirtual_ipaddress {{\n10.5.0.9\n}}"));
    let texts: Vec<String> = bodies.iter().map(text).collect();
    let names = ["a.conf", "b.conf", "c.conf"];
    let files: Vec<_> = names.into_iter().zip(texts.iter().map(String::as_str)).collect();
    import_texts("keepalived", &files, &[])
}

#[test]
fn tie_has_no_failback() {
    for bodies in [
        &["state BACKUP\npriority 150"; 2][..],
        &["state MASTER\npriority 150"; 2],
        &["state MASTER\npriority 100", "state BACKUP\npriority 100"],
        &["preempt_delay 30"; 2],
        &["priority 150", "priority 150", "priority 100"],
        // The third host has no file.
        &[
            "state MASTER\npriority 100\nunicast_src_ip 10.5.0.1\nunicast_peer {\n10.5.0.2\n10.5.0.3\n}",
            "state BACKUP\nunicast_src_ip 10.5.0.2\nunicast_peer {\n10.5.0.1\n10.5.0.3\n}",
        ],
    ] {
        let report = hosts(bodies);
        assert_has(file(&report, "pools/web.yaml"), &["failback: manual"]);
        assert!(!report.contains("keepalived returns VIPs"), "{report}");
    }
}

#[test]
fn best_host_keeps_its_failback() {
    for bodies in [
        &["priority 101", "priority 100"][..],
        &["priority 150", "priority 100", "priority 100"],
        &["state MASTER\npriority 255"; 2],
        &["state MASTER\nunicast_src_ip 10.5.0.1\nunicast_peer {\n10.5.0.2\n}"],
    ] {
        let report = hosts(bodies);
        assert!(!file(&report, "pools/web.yaml").contains("failback"), "{report}");
    }
}

#[test]
fn shared_file_needs_a_copy() {
    let text = instance("web", 3, "virtual_ipaddress {\n10.5.0.9\n}");
    let nodes = ["--nodes", "a=10.5.0.1,b=10.5.0.2"];
    let report = import_texts("keepalived", &[("a.conf", &text)], &nodes);
    assert_has(&report, &["Solve first", "import a copy for that host too"]);
}
