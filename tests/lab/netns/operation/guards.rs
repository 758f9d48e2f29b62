//! Guards that say no, with real daemons. docs/internals/guards.md lists all guards.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{Snapshot, VipStatus};

use crate::in_a_patient_lab;
use crate::support::stages::{PATIENCE, WEB, calm, on, within};

/// Each of the three VIPs is in a subnet of the node, and the node serves it once `allow` is gone.
#[test]
fn allow_keeps_vips_off_the_host() {
    in_a_patient_lab(|| {
        let layout = Layout {
            gossip_network: true,
            heartbeat: Some(Duration::from_millis(500)),
            ..Layout::default()
        };
        let pool = |name: &str, vip: &str| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{activeActive: true, addresses: [{vip}]}}\n"
            )
        };
        let pools = pool("allowed", "10.99.0.100")
            + &pool("prefix", "10.99.1.100")
            + &pool("interface", "10.98.0.100");
        let mut stage = Stage::new(&["edge-a"], layout, &[("pools/all.yaml", &pools)]).unwrap();
        let config = stage.cluster.config("edge-a");
        let text = fs::read_to_string(&config).unwrap();
        let rest: String = text
            .lines()
            .filter(|line| !line.starts_with("allow:"))
            .flat_map(|line| [line, "\n"])
            .collect();

        let allow = "allow: {prefixes: [10.99.0.0/24, 10.98.0.0/16], interfaces: [eth0]}\n";
        for (allow, expected) in
            [(allow, &["10.99.0.100"][..]), ("", &["10.98.0.100", "10.99.0.100", "10.99.1.100"])]
        {
            fs::write(&config, format!("{rest}{allow}")).unwrap();
            stage.cluster.start("edge-a").unwrap();
            let expected: BTreeSet<IpAddr> =
                expected.iter().map(|vip| vip.parse().unwrap()).collect();
            let is_served = |status: &Snapshot| {
                let is_right = |vip: &VipStatus| {
                    let is_expected =
                        expected.contains(&vip.vip.to_string().parse::<IpAddr>().unwrap());
                    vip.actual.is_some() == is_expected && vip.desired.is_some() == is_expected
                };
                status.vips.len() == 3 && status.vips.iter().all(is_right)
            };
            assert!(
                stage.cluster.wait_status("edge-a", PATIENCE, is_served).is_some(),
                "{:?}",
                stage.cluster.status("edge-a")
            );
            let on_host = || {
                let mut found = &on(&stage, "edge-a", "eth0") | &on(&stage, "edge-a", "eth1");
                found.retain(|address| address.to_string().ends_with("00"));
                found
            };
            assert!(within(PATIENCE, || on_host() == expected), "{:?}", on_host());
            stage.cluster.stop_daemon("edge-a").unwrap();
        }
    });
}

/// A pipeline learns the reason long before its time limit.
#[test]
fn wait_fails_for_an_invalid_commit() {
    in_a_patient_lab(|| {
        let stage = calm();
        let invalid = WEB.replace("10.99.0.105", "10.99.0.300");
        let commit = stage
            .cluster
            .repository
            .push("A typo", &[("pools/web.yaml", &invalid)])
            .unwrap()
            .to_string();
        let waited = stage
            .cluster
            .ask("edge-a", &["wait", "--revision", &commit, "--timeout", "60s"])
            .unwrap();
        let error = String::from_utf8_lossy(&waited.stderr);
        assert_eq!(waited.status.code(), Some(1), "{error}");
        assert!(
            error.contains("the cluster refuses") && error.contains("pools/web.yaml"),
            "{error}"
        );
    });
}
