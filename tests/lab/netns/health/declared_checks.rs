//! Checks that a pool declares itself: they follow the service on each node, and the commit that
//! adds one moves nothing.

use std::collections::BTreeMap;
use std::net::{IpAddr, TcpListener};

use rendezvip_lab::now;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::{Snapshot, VipStatus};

use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, WEB, calm, moves, settle, within};

/// Commits the pool with this check, and waits until the cluster runs it.
pub(crate) fn declare(stage: &mut Stage, check: &str) {
    let pool = WEB.replace("  failback:", &format!("  health: [{check}]\n  failback:"));
    let commit =
        stage.cluster.repository.push("A check", &[("pools/web.yaml", &pool)]).unwrap().to_string();
    stage.command("edge-a", &["reconcile"]).unwrap();
    stage.command("edge-a", &["wait", "--revision", &commit, "--timeout", "30s"]).unwrap();
}

#[test]
fn declared_check_follows_the_service() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        let listen = |stage: &Stage, name: &str| {
            let host = stage.cluster.segment.node(name).host();
            host.run(|| TcpListener::bind("0.0.0.0:5432").unwrap())
        };
        let mut services: BTreeMap<&str, TcpListener> =
            NODES.map(|name| (name, listen(stage, name))).into();
        let start = now();
        declare(stage, "{tcp: \"node:5432\", fall: 1, rise: 1}");
        settle(stage);
        assert_eq!(moves(stage, start), BTreeMap::<IpAddr, usize>::new(), "{}", stage.logs());

        let (its, mac) = (stage.vips_of("edge-a"), stage.mac("edge-a"));
        drop(services.remove("edge-a"));
        let left =
            || its.iter().all(|vip| stage.claimed().get(vip).is_some_and(|owner| *owner != mac));
        let has_left = within(PATIENCE, left);
        assert!(has_left, "{}", stage.logs());
    });
}

/// The check has a wrong port. Only the state directories know the last owners once all daemons
/// have ended.
#[test]
fn failing_pool_outlives_all_daemons() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        declare(stage, "{tcp: \"node:5432\", fall: 1, rise: 1}");
        let is_served_by = |stage: &Stage, names: &[&str]| {
            let has = |vip: &VipStatus| {
                vip.actual.as_ref().is_some_and(|owner| names.contains(&owner.as_str()))
            };
            let is_served =
                |status: &Snapshot| !status.vips.is_empty() && status.vips.iter().all(has);
            stage.cluster.wait_status("edge-b", PATIENCE, is_served).is_some()
        };
        assert!(is_served_by(stage, &NODES), "{}", stage.logs());
        stage.cluster.stop_daemon("edge-a").unwrap();
        assert!(is_served_by(stage, &NODES[1..]), "{}", stage.logs());
        NODES[1..].iter().for_each(|name| stage.cluster.kill_daemon(name).unwrap());
        stage.start_all().unwrap();
        assert!(is_served_by(stage, &NODES), "{}", stage.logs());
    });
}
