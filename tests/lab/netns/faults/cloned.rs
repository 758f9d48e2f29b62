//! Two machines with the name of one node: a copy with its disk, key and addresses, and a node file
//! with a wrong name.

use std::fs;
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use ipnet::IpNet;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::hosts::other_programs::note_of;
use crate::in_a_patient_lab;
use crate::support::stages::{
    NODES, PATIENCE, WEB, no_loss, on_node, one_owner, settle, web, within,
};

/// The host on which the copy runs.
const SPARE: &str = "spare";

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else if entry.file_type().unwrap().is_file() {
            // The running daemon may replace a file meanwhile.
            let _ = fs::copy(entry.path(), target);
        }
    }
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn clone_of_running_node_makes_no_second_owner() {
    in_a_patient_lab(|| {
        let names = [&NODES[..], &[SPARE]].concat();
        let pools = [("pools/web.yaml", WEB), ("nodes/spare.yaml", "# not declared\n")];
        let mut stage = Stage::new(&names, Layout::default(), &pools).unwrap();
        NODES.iter().for_each(|name| stage.cluster.start(name).unwrap());
        settle(&mut stage);
        // Peers take over at once only VIPs that their owner has reported as served.
        std::thread::sleep(Duration::from_secs(3));

        let original = "edge-b";
        let [node, spare] = [original, SPARE].map(|name| stage.cluster.segment.node(name));
        let (its, own) = (node.seat(), spare.seat());
        let [source, target] = [node.disk(), spare.disk()];
        copy(&source, &target);
        let config = fs::read_to_string(stage.cluster.config(original)).unwrap();
        let config = config.replace(source.to_str().unwrap(), target.to_str().unwrap());
        fs::write(stage.cluster.config(SPARE), config).unwrap();
        on_node(&stage, SPARE, move |links| {
            for (address, other, prefix) in [
                (IpAddr::from(own.v4()), IpAddr::from(its.v4()), 16),
                (own.v6().into(), its.v6().into(), 64),
            ] {
                links.delete_address("eth0", IpNet::new(address, prefix).unwrap()).unwrap();
                links.add_address("eth0", IpNet::new(other, prefix).unwrap()).unwrap();
            }
        });

        // The two hosts have one address, so peers reach now one, now the other, and VIPs may move
        // back within half a second. Only two answers to one question prove two owners.
        let start = now();
        stage.cluster.start(SPARE).unwrap();
        std::thread::sleep(Duration::from_secs(4));
        let twice = stage.bystander.doubles(start);
        assert!(twice.is_empty(), "{twice:?}\n{}", stage.logs());
        stage.cluster.segment.power_off(SPARE).unwrap();
        let returned = within(PATIENCE, || stage.claimed() == *stage.wanted());
        assert!(returned, "{:?}\n{}", stage.claimed(), stage.logs());
    });
}

/// A stopped node is installed anew, and its file names a node that lives. Peers reach both
/// machines, each at the address that git declares for one of them.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn wrong_name_stops_no_other_node() {
    in_a_patient_lab(|| {
        let stage = &mut web();
        let [first, taken, renamed] = NODES;
        stage.cluster.stop_daemon(renamed).unwrap();
        let (config, start) = (stage.cluster.config(renamed), now());
        let right = fs::read_to_string(&config).unwrap();
        fs::write(&config, right.replace(&format!("node: {renamed}"), &format!("node: {taken}")))
            .unwrap();
        fs::remove_dir_all(stage.cluster.segment.node(renamed).disk().join("state")).unwrap();
        stage.cluster.start(renamed).unwrap();
        // The machine that had the name loses its lease once.
        std::thread::sleep(Duration::from_secs(5));
        stage.client.mark();
        let is_reported = |status: &Snapshot| {
            let note = note_of(status, taken);
            note.starts_with("NameShared")
                && ["10.99.0.11", "10.99.0.12"].iter().all(|address| note.contains(address))
        };
        let status = stage.cluster.wait_status(first, PATIENCE, is_reported);
        assert!(
            status.is_some(),
            "{:?}\n{}",
            stage.cluster.status(first).map(|it| it.members),
            stage.logs()
        );
        stage.watch();
        no_loss(stage);

        stage.cluster.stop_daemon(renamed).unwrap();
        fs::write(&config, right).unwrap();
        stage.cluster.start(renamed).unwrap();
        settle(stage);
        one_owner(stage, start);
    });
}
