//! A global IPv6 VIP on hosts whose only IPv6 address is link-local.

use std::time::Duration;

use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, run, settle, within};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: [\"fd99::100\"]\n  interfaces: [eth0]\n";

/// Such a host has no route for its replies until the pool declares the subnet.
#[test]
fn refusal_names_the_working_remedy() {
    in_an_idle_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
        let stage = &mut Stage::new(&NODES, layout, &[("pools/web.yaml", POOL)]).unwrap();
        for node in stage.cluster.segment.nodes() {
            run(node.host(), "ip -6 address flush dev eth0 scope global");
        }
        stage.start_all().unwrap();
        let why = || {
            String::from_utf8(stage.cluster.ask("edge-a", &["why", "fd99::100"]).unwrap().stdout)
                .unwrap()
        };
        assert!(within(PATIENCE, || why().contains("`uplink`")), "{}", why());

        let pool = format!("{POOL}  uplink: {{interface: eth0, subnets: [\"fd99::/64\"]}}\n");
        stage.push("Declare the subnet", &[("pools/web.yaml", &pool)], Some("edge-a")).unwrap();
        settle(stage);
        assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
    });
}
