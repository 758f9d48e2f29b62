//! An imported pair of routers, whose VIP is the only address on the uplink.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use rendezvip_core::status::snapshot::Snapshot;
use rendezvip_lab::client::Client;
use rendezvip_lab::cluster::Cluster;
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_lab::routers::{self, SERVER};

use crate::hosts::drift::slow;
use crate::support::stages::{PATIENCE, run, within};
use crate::{in_a_patient_lab, needs};

const KEEPALIVED: &str = include_str!("../../../cli/cases/keepalived/router/keepalived.conf");
const PAIR: [&str; 2] = ["edge-a", "edge-b"];

/// Imports the configuration, gives each node its checks and hooks, and returns the pool.
fn import(cluster: &Cluster) -> String {
    let directory = Path::new(ROOT).join("import");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("keepalived.conf"), KEEPALIVED).unwrap();
    let mut command = Command::new(BINARY);
    command.args(["import", "keepalived", "keepalived.conf", "--out", "out"]);
    let output = command.current_dir(&directory).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    for name in PAIR {
        let prefix = format!("{}/out/hosts/{name}.", directory.display());
        for hook in ["acquired", "released"] {
            fs::set_permissions(format!("{prefix}{hook}"), Permissions::from_mode(0o755)).unwrap();
        }
        let imported = fs::read_to_string(format!("{prefix}yaml")).unwrap();
        let programs = &imported[imported.find("\nchecks:").unwrap()..];
        let own = fs::read_to_string(cluster.config(name)).unwrap();
        fs::write(cluster.config(name), own + &programs.replace("/etc/rendezvip/", &prefix))
            .unwrap();
    }
    fs::read_to_string(directory.join("out/pools/router.yaml")).unwrap()
}

/// Waits until a router has both VIPs and has run its hook, and the LAN reaches the server.
#[track_caller]
fn assert_routes(cluster: &Cluster, client: &Client, name: &str) {
    let has_both = |status: &Snapshot| {
        let owners = status.vips.iter().filter_map(|vip| vip.actual.as_ref());
        owners.filter(|owner| owner.as_str() == name).count() == 2
    };
    assert!(cluster.wait_status(name, PATIENCE, has_both).is_some(), "{}", cluster.log_tail(name));
    let has_route = || run(cluster.segment.node(name).host(), "ip route").contains("proto 120");
    assert!(within(PATIENCE, has_route), "{}", cluster.log_tail(name));
    assert!(client.answered(&[SERVER[0]].into(), PATIENCE), "{}", cluster.log_tail(name));
}

#[test]
fn imported_router_keeps_its_connections() {
    in_a_patient_lab(|| {
        let Some(radvd) = needs::program("radvd", "radvd") else { return };
        let Some(_) = needs::program("nftables", "nft") else { return };
        let mut cluster = Cluster::new(&PAIR, slow()).unwrap();
        let provider = routers::connect(&cluster, &radvd, |text| text).unwrap();
        serve(&provider, b's').unwrap();
        let mut files = cluster.base_manifests();
        files.push(("pools/router.yaml".to_owned(), import(&cluster)));
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        cluster.repository.push("Import the routers", &files).unwrap();
        for name in PAIR {
            cluster.start(name).unwrap();
        }
        let client = Client::start(cluster.segment.client()).unwrap();
        client.watch(&[SERVER[0]].into());
        // An available pool is served before the nodes have met, but a handover needs both.
        let has_met = |status: &Snapshot| {
            status.view.as_ref().is_some_and(|view| view.established && view.members.len() == 2)
                && status.members.iter().all(|member| member.failing_checks.is_empty())
        };
        assert!(
            cluster.wait_status("edge-a", PATIENCE, has_met).is_some(),
            "{}",
            cluster.log_tail("edge-a")
        );
        assert_routes(&cluster, &client, "edge-a");

        let open = OpenConnections::open(cluster.segment.client(), [SERVER[0]], 4).unwrap();
        cluster.tell("edge-a", &["drain"]).unwrap();
        assert_routes(&cluster, &client, "edge-b");
        let all_continue = || open.report().unanswered == 0 && open.report().all_go_on();
        assert!(within(PATIENCE, all_continue), "{:?}", open.report());
    });
}
