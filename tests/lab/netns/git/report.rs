//! `rendezvip report` with the status branch that real nodes write.

use std::process::Command;
use std::time::Duration;

use git2::Oid;
use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_stage::cluster::{Cluster, Layout};

use crate::in_an_idle_lab;
use crate::support::stages::stage;

/// Nodes write the status branch at most every 15 s.
const PATIENCE: Duration = Duration::from_secs(120);

fn pool(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{activeActive: true, {spec}}}\n"
    )
}

/// Waits until the report of a commit has all these parts. With this settle time, only the next
/// change ends a report.
#[track_caller]
pub(crate) fn reports(cluster: &Cluster, commit: Oid, parts: &[&str]) {
    let start = now();
    loop {
        let mut report = Command::new(BINARY);
        report.args(["report", "--fetch", "--settle", "1h", "--revision", &commit.to_string()]);
        let output = report.current_dir(cluster.repository.clone_dir()).output().unwrap();
        let page = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if parts.iter().all(|part| page.contains(part)) {
            return;
        }
        assert!(now().since(start) < PATIENCE, "{parts:#?}\n{page}");
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[test]
#[ignore = "long: takes about 30 s"]
fn report_tells_what_the_nodes_did() {
    in_an_idle_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
        let stage = stage(
            layout,
            &[("pools/web.yaml", &pool("web", "addresses: [10.99.0.100], prefer: [edge-a]"))],
        );
        let cluster = &stage.cluster;
        reports(
            cluster,
            cluster.repository.tip("main").unwrap(),
            &["| web | - | edge-a | edge-a |"],
        );

        let web = "addresses: [10.99.0.100-10.99.0.101], prefer: [edge-b]";
        let good = cluster
            .repository
            .push("Move and add", &[("pools/web.yaml", &pool("web", web))])
            .unwrap();
        let rows =
            ["| edge-a | edge-b | edge-b | at most ", "| - | edge-b | edge-b | none (new VIP) |"];
        reports(cluster, good, &rows);

        let (typo, mail) = (
            pool("web", &format!("{web}, health: [hapoxy]")),
            pool("mail", "addresses: [172.20.8.25]"),
        );
        let bad = cluster
            .repository
            .push("Two slips", &[("pools/web.yaml", &typo), ("pools/mail.yaml", &mail)])
            .unwrap();
        reports(
            cluster,
            bad,
            &["no node serves 1 VIP of pool mail", "the check `hapoxy` fails on every node"],
        );
        reports(cluster, good, &["✅ rendezvip report: 1 VIP moved, 1 was added, as planned"]);
    });
}
