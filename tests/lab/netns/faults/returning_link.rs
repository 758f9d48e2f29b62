//! A host of an `available` pair whose link goes down and comes back.

use std::time::Duration;

use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::handover::connections::moved_to;
use crate::in_a_patient_lab;
use crate::support::stages::{run, start_up};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  \
                    activeActive: true\n  addresses: [10.99.0.100]\n  partition: available\n  prefer: [edge-a, edge-b]\n  \
                    failback: manual\n";

/// The host takes the VIP when its link is back, and receives a heartbeat right afterwards.
#[test]
#[ignore = "long: waits for a failback that must not come"]
fn returning_link_causes_no_failback() {
    in_a_patient_lab(|| {
        let pools = [("pools/web.yaml", POOL)];
        let stage = &mut Stage::new(&["edge-a", "edge-b"], Layout::default(), &pools).unwrap();
        start_up(stage);
        moved_to(stage, "edge-a");
        run(stage.cluster.segment.node("edge-a").host(), "ip link set eth0 down");
        moved_to(stage, "edge-b");
        run(stage.cluster.segment.node("edge-a").host(), "ip link set eth0 up");
        std::thread::sleep(Duration::from_secs(3));
        let owner = stage.cluster.status("edge-b").unwrap().vips[0].actual.clone();
        assert_eq!(owner.unwrap().as_str(), "edge-b", "{}", stage.logs());
    });
}
