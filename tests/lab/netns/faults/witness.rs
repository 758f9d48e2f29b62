//! Two nodes and a witness (weight 0): a safe quorum for strict pools if only two machines serve
//! them.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

use crate::support::stages::{
    NODES, OUTAGE, PATIENCE, WEB, no_loss, no_moves, one_claimant, returned, start_up, survived,
    within,
};
use crate::{in_a_lab, in_a_patient_lab};

const WITNESS: &str = "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-c}\nspec: {address: \
                       \"10.99.0.12:7847\", weight: 0}\n";

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn witness_gives_either_node_quorum() {
    in_a_lab(|| {
        let files = [("pools/web.yaml", WEB), ("nodes/edge-c.yaml", WITNESS)];
        let mut stage = Stage::new(&NODES, Layout::default(), &files).unwrap();
        let start = now();
        start_up(&mut stage);
        assert!(stage.vips_of("edge-c").is_empty(), "{:?}", stage.wanted());
        assert!(
            !stage.vips_of("edge-a").is_empty() && !stage.vips_of("edge-b").is_empty(),
            "{:?}",
            stage.wanted()
        );

        // The death of the witness costs nothing.
        stage.client.mark();
        let struck = now();
        stage.cluster.segment.power_off("edge-c").unwrap();
        std::thread::sleep(Duration::from_secs(2));
        no_loss(&mut stage);
        no_moves(&mut stage, struck);
        let healed = now();
        stage.cluster.segment.power_on("edge-c").unwrap();
        stage.cluster.start("edge-c").unwrap();
        returned(&mut stage, healed);

        // With the witness, either node has a majority; without it, neither.
        let damage = stage
            .strike("edge-a", PATIENCE, |cluster| cluster.segment.power_off("edge-a"))
            .unwrap();
        survived(&mut stage, &damage, OUTAGE);
        let (all, survivor) = (stage.vips(), stage.mac("edge-b"));
        assert!(
            all.iter().all(|vip| stage.claimed().get(vip) == Some(&survivor)),
            "{:?}",
            stage.claimed()
        );
        stage.cluster.segment.power_off("edge-c").unwrap();
        std::thread::sleep(Duration::from_secs(1));
        let silent = now();
        std::thread::sleep(Duration::from_secs(2));
        let claims: Vec<IpAddr> =
            stage.bystander.claims(silent).iter().map(|one| one.claim.address).collect();
        assert_eq!(claims, [] as [IpAddr; 0], "one of three serves a strict pool");

        let healed = now();
        for name in ["edge-a", "edge-c"] {
            stage.cluster.segment.power_on(name).unwrap();
            stage.cluster.start(name).unwrap();
        }
        returned(&mut stage, healed);
        assert_eq!(
            stage.bystander.last_claim(stage.mac("edge-c"), start),
            None,
            "the witness spoke for a VIP"
        );
        one_claimant(&stage, start);
    });
}

/// Makes every program that this thread starts believe that the kernel has no nftables.
fn hide_nftables() -> Result<(), seccompiler::Error> {
    let family = libc::NETLINK_NETFILTER as u64;
    let asks = SeccompCondition::new(2, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, family)?;
    let rules = BTreeMap::from([(libc::SYS_socket, vec![SeccompRule::new(vec![asks])?])]);
    let refused = SeccompAction::Errno(libc::EPROTONOSUPPORT as u32);
    let filter = SeccompFilter::new(
        rules,
        SeccompAction::Allow,
        refused,
        std::env::consts::ARCH.try_into()?,
    )?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

/// A node without a fence votes. It serves nothing, and says why if it should.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn node_without_nftables_votes() {
    in_a_patient_lab(|| {
        let files = [("pools/web.yaml", WEB), ("nodes/edge-c.yaml", WITNESS)];
        let mut stage = Stage::new(&NODES, Layout::default(), &files).unwrap();
        let start = now();
        stage.cluster.segment.node("edge-c").host().run(hide_nftables).unwrap();
        start_up(&mut stage);
        let noted = |status: &Snapshot| {
            let of_c = status.members.iter().find(|member| member.node.as_str() == "edge-c")?;
            of_c.note.as_ref().map(|note| note.message.clone())
        };
        assert_eq!(
            noted(&stage.cluster.status("edge-a").unwrap()),
            None,
            "a witness lacks nothing"
        );

        stage
            .push(
                "Let edge-c serve",
                &[("nodes/edge-c.yaml", &WITNESS.replace("weight: 0", "weight: 1"))],
                "edge-a",
            )
            .unwrap();
        let complains =
            |status: &Snapshot| noted(status).is_some_and(|note| note.contains("RV0305"));
        assert!(
            stage.cluster.wait_status("edge-a", PATIENCE, complains).is_some(),
            "{}",
            stage.logs()
        );

        // Two of three are a majority.
        stage.cluster.segment.power_off("edge-a").unwrap();
        let (all, survivor) = (stage.vips(), stage.mac("edge-b"));
        let serves_all =
            within(PATIENCE, || all.iter().all(|vip| stage.claimed().get(vip) == Some(&survivor)));
        assert!(serves_all, "{:?}\n{}", stage.claimed(), stage.logs());
        assert_eq!(
            stage.bystander.last_claim(stage.mac("edge-c"), start),
            None,
            "{}",
            stage.logs()
        );
    });
}
