//! The first backup of a VIP checks on the wire whether its owner answers.

use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::now;
use rendezvip_status::snapshot::{Snapshot, VipState};

use crate::in_an_idle_lab;
use crate::needs;
use crate::support::stages::{PATIENCE, calm};

fn note(status: &Snapshot, vip: IpAddr) -> Option<(VipState, String, String)> {
    let vip = status.vips.iter().find(|one| one.vip.address() == vip)?;
    let note = vip.note.as_ref()?;
    Some((vip.state, note.reason.to_string(), note.message.clone()))
}

#[test]
#[ignore = "long: takes about 30 s"]
fn unanswered_vip_is_reported_until_answered() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let (vip, mac) = stage
            .wanted()
            .iter()
            .find(|(vip, _)| vip.is_ipv4())
            .map(|(vip, mac)| (*vip, *mac))
            .unwrap();
        let owner = stage.name(mac);
        let Some(_) = needs::program("nftables", "nft") else { return };
        let nft = |rules: &str| {
            let mut nft = Command::new("nft");
            nft.arg(rules);
            let output = stage.cluster.segment.node(&owner).host().output(nft).unwrap();
            assert!(output.status.success(), "{output:?}");
        };
        // After the start each VIP is checked once, and all answer.
        std::thread::sleep(Duration::from_secs(6));
        let status = stage.cluster.status("edge-a").unwrap();
        assert!(
            status.vips.iter().all(|one| one.note.is_none() && one.state == VipState::Held),
            "{status:?}"
        );

        // The VIP returns to a kernel whose answers another program drops.
        stage.command(&owner, &["drain"]).unwrap();
        std::thread::sleep(Duration::from_secs(3));
        nft(&format!(
            "table arp mute {{ chain output {{ type filter hook output priority 0; arp saddr ip {vip} drop; }}; }}"
        ));
        let start = now();
        stage.command(&owner, &["resume"]).unwrap();
        let told = |status: &Snapshot| {
            note(status, vip).is_some_and(|(_, reason, said)| {
                reason == "Unresolved" && said.ends_with("nobody answered")
            })
        };
        let seen = stage.cluster.wait_status(&owner, PATIENCE, told);
        assert!(
            seen.is_some(),
            "{:?} after {:?}\n{}",
            stage.cluster.status(&owner),
            now().since(start),
            stage.logs()
        );
        nft("delete table arp mute");
        let cleared =
            stage.cluster.wait_status(&owner, PATIENCE, |status| note(status, vip).is_none());
        assert!(cleared.is_some(), "{:?}\n{}", stage.cluster.status(&owner), stage.logs());
    });
}
