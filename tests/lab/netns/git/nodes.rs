//! Commits that renumber or remove nodes.

use std::time::Duration;

use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::MemberStatus;
use rendezvip_types::note::Reason;

use crate::git::holds::{members_have, waits};
use crate::git::sites::runs;
use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, await_status, calm, run};

fn add_new_address(stage: &Stage, name: &str) {
    let node = stage.cluster.segment.node(name);
    let last = node.seat().v4().octets()[3];
    run(node.host(), &format!("ip address add 10.99.9.{last}/24 dev eth0"));
}

#[test]
#[ignore = "long: takes about 30 s"]
fn renumbering_waits_for_the_hosts() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let first = stage.cluster.repository.tip("main").unwrap();
        let mut files = stage.cluster.base_manifests();
        for (_, text) in &mut files {
            *text = text.replace("10.99.0.", "10.99.9.");
        }
        let files: Vec<_> = files.iter().map(|(path, text)| (&**path, &**text)).collect();
        let renumbered = stage.cluster.repository.push("Renumber", &files).unwrap();
        stage.cluster.stop_daemon("edge-c").unwrap();
        stage.cluster.start("edge-c").unwrap();
        let lacks_address = |member: &MemberStatus| {
            member.notes().any(|note| note.reason == Reason::NewAddressMissing)
        };
        await_status(stage, "edge-c", |status| {
            waits(status, renumbered)
                && members_have(status, 3, first)
                && status.members.iter().all(lacks_address)
        });
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());

        // A node that is off does not count as renumbered, even after five seconds of silence.
        stage.cluster.stop_daemon("edge-c").unwrap();
        add_new_address(stage, "edge-a");
        std::thread::sleep(Duration::from_secs(9));
        assert!(waits(&stage.cluster.status("edge-a").unwrap(), renumbered), "{}", stage.logs());
        stage.cluster.start("edge-c").unwrap();
        await_status(stage, "edge-c", |status| members_have(status, 3, first));

        add_new_address(stage, "edge-b");
        add_new_address(stage, "edge-c");
        await_status(stage, "edge-a", |status| {
            runs(renumbered)(status) && members_have(status, 3, renumbered)
        });
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    });
}

#[test]
#[ignore = "long: takes about 25 s"]
fn planned_removal_is_no_incident() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        stage.push("Remove edge-c", &[("nodes/edge-c.yaml", "")], "edge-a").unwrap();
        await_status(stage, "edge-a", |status| status.members.len() == 2);
        // Nodes record a death or a lost quorum only after the patience.
        std::thread::sleep(Duration::from_secs(15));
        let histories =
            NODES.map(|node| stage.command(node, &["history", "--format", "json"]).unwrap());
        assert!(!histories.concat().contains(r#""level":"incident""#), "{histories:#?}");
        assert!(
            histories[0].contains("edge-c left: it was removed from the manifests"),
            "{}",
            histories[0]
        );
    });
}
