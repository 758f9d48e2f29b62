//! Foreign hosts on the segment: one with the address of a VIP, and another cluster.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::frame::{Form, announcement};
use rendezvip_lab::link::Mac;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::VipState;

use crate::operation::history::same_lines_everywhere;
use crate::support::stages::{
    NODES, PATIENCE, WEB, calm, on, on_node, one_claimant, owner_of_v6, run, settle, web, within,
};
use crate::{in_a_patient_lab, in_an_idle_lab, needs};

const STRANGER: Mac = [2, 0, 0, 0, 0, 0x77];

fn state(stage: &Stage, vip: IpAddr) -> Option<VipState> {
    let status = stage.cluster.status("edge-a").ok()?;
    status.vips.iter().find(|one| one.vip.address() == vip).map(|one| one.state)
}

#[test]
fn log_and_doctor_name_a_foreign_host() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let vip = *stage.vips().first().unwrap();
        let claim = "02:00:00:00:00:77 claims it on eth0";
        let is_logged = within(PATIENCE, || {
            stage.bystander.send(&announcement(STRANGER, vip)).unwrap();
            stage.cluster.log_tail("edge-a").contains(claim)
        });
        assert!(is_logged, "{}", stage.logs());
        let doctor = stage.cluster.ask("edge-a", &["doctor", "--for", "100ms"]).unwrap();
        let findings = String::from_utf8_lossy(&doctor.stdout);
        assert!(findings.contains(&format!("{vip}: {claim}")), "{findings}");
    });
}

#[test]
#[ignore = "long: takes about 60 s"]
fn foreign_claim_is_defended_and_forgotten() {
    in_an_idle_lab(|| {
        let stage = &mut calm();
        let vip = *stage.vips().first().unwrap();
        let (owner, others) = (stage.wanted()[&vip], stage.wanted().clone());
        // The rounds of the start are over.
        std::thread::sleep(Duration::from_secs(5));
        let start = now();
        for _ in 0..25 {
            stage.bystander.send(&announcement(STRANGER, vip)).unwrap();
            std::thread::sleep(Duration::from_secs(1));
        }
        assert_eq!(state(stage, vip), Some(VipState::Conflict), "{}", stage.logs());
        let told = stage.bystander.claims(start).into_iter();
        let told =
            told.filter(|one| one.claim.form == Form::Announcement && one.claim.mac == owner);
        let mut defences: Vec<(IpAddr, u64)> =
            told.map(|one| (one.claim.address, one.at.since(start).as_millis() as u64)).collect();
        assert!(
            defences.iter().all(|(address, _)| *address == vip),
            "other VIPs are left alone: {defences:?}"
        );
        // The request and the reply of one defence leave together.
        defences.dedup_by_key(|(_, at)| *at / 500);
        let gaps: Vec<u64> = defences.windows(2).map(|pair| pair[1].1 - pair[0].1).collect();
        assert!((2..=3).contains(&defences.len()), "defended at {defences:?}");
        assert!(gaps.iter().all(|gap| *gap >= 9_900), "defended too often: {defences:?}");
        let cleared = within(Duration::from_secs(60), || {
            std::thread::sleep(Duration::from_millis(500));
            state(stage, vip) == Some(VipState::Held)
        });
        assert!(cleared, "{:?}\n{}", state(stage, vip), stage.logs());
        let moved = stage.bystander.claims(start).into_iter();
        let moved = moved
            .filter(|one| one.claim.mac != STRANGER && others[&one.claim.address] != one.claim.mac);
        assert_eq!(moved.count(), 0, "a VIP moved");
        let claimed =
            format!("a foreign host claims {vip} of web: 02:00:00:00:00:77 claims it on eth0");
        same_lines_everywhere(stage, &[&claimed]);
        // The host may still answer clients, and its next broadcast is no new incident.
        let history = stage.command("edge-a", &["history"]).unwrap();
        assert!(!history.contains("no foreign host claims"), "{history}");
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn two_clusters_share_one_segment() {
    in_a_patient_lab(|| {
        const THEIRS: [&str; 3] = ["other-1", "other-2", "other-3"];
        let names = ["edge-a", "edge-b", "edge-c", "other-1", "other-2", "other-3"];
        let gone = THEIRS.map(|name| format!("nodes/{name}.yaml"));
        let mut files = vec![("pools/web.yaml", WEB)];
        files.extend(gone.iter().map(|path| (path.as_str(), "")));
        let stage = &mut Stage::new(&names, Layout::default(), &files).unwrap();
        for name in ["edge-a", "edge-b", "edge-c"] {
            stage.cluster.start(name).unwrap();
        }
        let wanted = stage.wanted().clone();
        assert!(stage.bystander.wait(PATIENCE, |who| *who == wanted).is_some(), "{}", stage.logs());

        // The other cluster has its own name, key and repository, and declares one VIP of the first
        // cluster.
        let mut manifests = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: other}\n---\napiVersion: \
                             rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec: {activeActive: true, addresses: [10.99.0.100, \
                             10.99.0.200]}\n"
            .to_owned();
        let folder = stage.cluster.segment.node("other-1").disk().parent().unwrap().join("theirs");
        std::fs::create_dir_all(&folder).unwrap();
        let key = std::process::Command::new(rendezvip_lab::namespace::BINARY)
            .arg("keygen")
            .output()
            .unwrap();
        for name in THEIRS {
            let node = stage.cluster.segment.node(name);
            manifests.push_str(&format!(
                "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: {}}}\n",
                node.seat().v4()
            ));
            std::fs::write(node.disk().join("gossip.key"), &key.stdout).unwrap();
            let file = std::fs::read_to_string(stage.cluster.config(name)).unwrap();
            let (before, after) = file.split_once("source: {").unwrap();
            let (_, after) = after.split_once("}}\n").unwrap();
            let file = format!("{before}source: {{directory: {}}}\n{after}", folder.display());
            std::fs::write(stage.cluster.config(name), file).unwrap();
        }
        std::fs::write(folder.join("all.yaml"), manifests).unwrap();
        let (ours, own): (IpAddr, IpAddr) =
            ("10.99.0.100".parse().unwrap(), "10.99.0.200".parse().unwrap());
        let mut watched = stage.vips();
        watched.insert(own);
        stage.bystander.watch(&watched);
        stage.client.mark();
        let start = now();
        for name in THEIRS {
            stage.cluster.start(name).unwrap();
        }
        let theirs = THEIRS.map(|name| stage.mac(name));
        let serves = |who: &std::collections::BTreeMap<IpAddr, Mac>| {
            who.get(&own).is_some_and(|mac| theirs.contains(mac))
        };
        assert!(
            stage.bystander.wait(PATIENCE, serves).is_some(),
            "their own is not served\n{}",
            stage.logs()
        );
        std::thread::sleep(Duration::from_secs(5));
        let claims = stage.bystander.claims(start);
        let wrong = claims
            .iter()
            .find(|one| one.claim.address != own && wanted[&one.claim.address] != one.claim.mac);
        assert_eq!(
            wrong,
            None,
            "somebody else spoke for a VIP of the first cluster\n{}",
            stage.logs()
        );
        one_claimant(stage, start);
        let status = stage.cluster.status("edge-a").unwrap();
        assert_eq!(status.members.len(), 3);
        // Theirs knows why it does not have ours.
        let status = stage.cluster.status("other-1").unwrap();
        let vip = status.vips.iter().find(|one| one.vip.address() == ours).unwrap();
        assert_eq!((vip.actual.as_ref(), vip.state == VipState::Held), (None, false), "{vip:?}");
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn hand_placed_vip_moves_elsewhere() {
    in_a_patient_lab(|| {
        let stage = &mut web();
        // A node probes a VIP without an owner before it takes it. And a kernel gives up a new IPv6
        // address if another host asks for it (RFC 4862, section 5.4.3).
        std::thread::sleep(Duration::from_millis(1500));
        let owner = owner_of_v6(stage);
        let (mac, its) = (stage.mac(&owner), stage.vips_of(&owner));
        let start = now();
        for vip in its.clone() {
            on_node(stage, &owner, move |links| {
                // The daemon may restore the address between the two calls. Then try again.
                for _ in 0..50 {
                    let _ = links.delete_address("eth0", vip.into());
                    if links.add_address("eth0", vip.into()).is_ok() {
                        return;
                    }
                }
                panic!("the address cannot be had");
            });
        }
        // The kernel still answers for the address, besides the new owner of the VIP. Only a person
        // can resolve this conflict.
        let elsewhere = || {
            let claims = stage.bystander.claims(start);
            its.iter().all(|vip| {
                claims.iter().any(|one| one.claim.address == *vip && one.claim.mac != mac)
            })
        };
        assert!(
            within(Duration::from_secs(10), elsewhere),
            "{:?}\n{}",
            stage.claimed(),
            stage.logs()
        );
        assert_eq!(
            stage.cluster.on_interface(&owner, &its).unwrap(),
            its,
            "a stranger's address was removed"
        );
        for vip in its.clone() {
            on_node(stage, &owner, move |links| links.delete_address("eth0", vip.into())).unwrap();
        }
        settle(stage);
    });
}

/// During a migration from keepalived or MetalLB, the kernel of another host answers for the VIPs.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn vips_of_a_foreign_host_stay() {
    in_a_patient_lab(|| {
        const FOREIGN: &str = "keepalived";
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: many}\nspec:\n  activeActive: true\n  addresses: \
                    [10.99.32.0-10.99.33.143, \"fd99::2000-fd99::2013\"]\n";
        let names = ["edge-a", "edge-b", "edge-c", FOREIGN];
        let files = [("pools/many.yaml", pool), ("nodes/keepalived.yaml", "")];
        let stage = &mut Stage::new(&names, Layout::default(), &files).unwrap();
        stage.bystander.pause(true);
        stage.client.pause(true);
        let vips = stage.vips();
        assert_eq!(vips.len(), 420);
        // Every second VIP of each family belongs to the other host.
        let foreign: BTreeSet<IpAddr> = vips.iter().copied().step_by(2).collect();
        let host = stage.cluster.segment.node(FOREIGN);
        let add = |vip: &IpAddr| {
            format!(
                "address add {vip}/{} dev eth0 {}\n",
                if vip.is_ipv4() { 32 } else { 128 },
                if vip.is_ipv4() { "" } else { "nodad" }
            )
        };
        let batch = host.disk().join("addresses");
        std::fs::write(&batch, foreign.iter().map(add).collect::<String>()).unwrap();
        run(host.host(), &format!("ip -batch {}", batch.display()));
        let start = now();
        for name in NODES {
            stage.cluster.start(name).unwrap();
        }
        let ours = NODES.map(|name| stage.mac(name));
        // Counts claims on the wire, because a status names no more than 32 unserved VIPs of a
        // node.
        let claimed = |stage: &Stage| -> BTreeSet<IpAddr> {
            let claims = stage
                .bystander
                .claims(start)
                .into_iter()
                .filter(|one| ours.contains(&one.claim.mac));
            claims.map(|one| one.claim.address).filter(|vip| vips.contains(vip)).collect()
        };
        let free: BTreeSet<IpAddr> =
            vips.iter().copied().filter(|vip| !foreign.contains(vip)).collect();
        let all = within(PATIENCE, || free.is_subset(&claimed(stage)));
        assert!(all, "{} of {} are served\n{}", claimed(stage).len(), free.len(), stage.logs());
        // The nodes repeat their probes now and then, and must receive every answer.
        std::thread::sleep(Duration::from_secs(12));
        let taken: BTreeSet<IpAddr> = claimed(stage).intersection(&foreign).copied().collect();
        assert!(taken.is_empty(), "{} were taken: {taken:?}\n{}", taken.len(), stage.logs());
    });
}

/// The migration of a large host: the cluster starts while keepalived serves all VIPs, and takes
/// over when keepalived stops.
#[test]
#[ignore = "long: takes about 30 s"]
fn thousand_vips_follow_a_stopped_keepalived() {
    in_a_patient_lab(|| {
        const FOREIGN: &str = "foreign";
        let Some(keepalived) = needs::program("keepalived", "keepalived") else { return };
        let pool = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: many}\nspec:\n  activeActive: true\n  addresses: \
                    [10.99.32.0-10.99.35.231]\n";
        let names = ["edge-a", "edge-b", "edge-c", FOREIGN];
        let files = [("pools/many.yaml", pool), ("nodes/foreign.yaml", "")];
        let stage = &mut Stage::new(&names, Layout::default(), &files).unwrap();
        stage.bystander.pause(true);
        stage.client.pause(true);
        let vips = stage.vips();
        assert_eq!(vips.len(), 1_000);
        let disk = stage.cluster.segment.node(FOREIGN).disk();
        let addresses: String = vips.iter().map(|vip| format!("    {vip}/32\n")).collect();
        let config = format!(
            "vrrp_instance many {{\n  state MASTER\n  interface eth0\n  virtual_router_id 51\n  priority 255\n  \
             virtual_ipaddress {{\n    10.99.40.1/32\n  }}\n  virtual_ipaddress_excluded {{\n{addresses}  }}\n}}\n"
        );
        std::fs::write(disk.join("keepalived.conf"), config).unwrap();
        let mut command = std::process::Command::new(keepalived);
        command
            .args(["--dont-fork", "--log-console", "--vrrp", "--use-file"])
            .arg(disk.join("keepalived.conf"));
        command.arg("--pid").arg(disk.join("pid")).arg("--vrrp_pid").arg(disk.join("vrrp-pid"));
        let log = std::fs::File::create(disk.join("log")).unwrap();
        command.stdout(log.try_clone().unwrap()).stderr(log);
        let mut keepalived = stage.cluster.segment.node(FOREIGN).host().spawn(command).unwrap();
        let has_all = || on(stage, FOREIGN, "eth0").is_superset(&vips);
        assert!(
            within(PATIENCE, has_all),
            "{}",
            std::fs::read_to_string(disk.join("log")).unwrap()
        );

        let start = now();
        for name in NODES {
            stage.cluster.start(name).unwrap();
        }
        let claimed = |stage: &Stage| -> BTreeSet<IpAddr> {
            let claims = stage
                .bystander
                .claims(start)
                .into_iter()
                .filter(|one| one.claim.mac != stage.mac(FOREIGN));
            claims.map(|one| one.claim.address).filter(|vip| vips.contains(vip)).collect()
        };
        std::thread::sleep(Duration::from_secs(25));
        assert_eq!(claimed(stage).len(), 0, "taken while keepalived runs\n{}", stage.logs());
        let status = stage.cluster.status("edge-a").unwrap();
        assert!(status.vips.iter().all(|vip| vip.actual.is_none()), "{}", stage.logs());

        let stopped = now();
        nix::sys::signal::kill(
            nix::unistd::Pid::from_raw(keepalived.id().cast_signed()),
            nix::sys::signal::Signal::SIGTERM,
        )
        .unwrap();
        let all = within(Duration::from_secs(10), || claimed(stage).len() == vips.len());
        let took = now().since(stopped);
        assert!(all, "{} of {} are served\n{}", claimed(stage).len(), vips.len(), stage.logs());
        println!("all were announced {} ms after keepalived was stopped", took.as_millis());
        keepalived.wait().unwrap();
        one_claimant(stage, stopped);
    });
}
