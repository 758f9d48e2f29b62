//! Faults that users of similar software have reported, on whole clusters and real kernels.
//!
//! Each test is one report. Outages may last twice as long as promised, because a machine that runs
//! tests is busy. No VIP may ever have two owners.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use rendezvip_lab::bystander::Seen;
use rendezvip_lab::frame::{Asker, Form, announcement, question};
use rendezvip_lab::link::Mac;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::segment::Segment;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::snapshot::{MemberState, VipState};
use rendezvip_types::time::Instant;

use crate::hosts::drift::{logs, slow};
use crate::support::privileges;
use crate::support::repeats::in_time;
use crate::support::stages::{
    NODES, OUTAGE, PATIENCE, WEB, announced, calm, no_loss, no_moves, on, on_node, one_claimant,
    owner_of_v6, returned, run, settle, stage, start_up, survived, taken_over, web, within,
};
use crate::{in_a_lab, in_a_patient_lab};

/// A lease outlasts a quarter of a heartbeat without a link: 125 ms here, of which the kernel's own
/// work takes some.
#[test]
#[ignore = "long: takes about 10 s"]
fn blinking_interface_keeps_its_vips() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        let owner = owner_of_v6(stage);
        let (mac, its, start) = (stage.mac(&owner), stage.vips_of(&owner), now());
        for round in 0..7 {
            on_node(stage, &owner, |links| links.down("eth0")).unwrap();
            std::thread::sleep(Duration::from_millis(50));
            let up = now();
            on_node(stage, &owner, |links| links.up("eth0")).unwrap();
            let told = within(PATIENCE, || announced(stage, mac, up).is_superset(&its));
            in_time!(
                start,
                told,
                "{round}: announced {:?} of {its:?}\n{}",
                announced(stage, mac, up),
                stage.logs()
            );
            assert!(stage.client.answered(&its, PATIENCE), "{round}: {:?}", stage.client.report());
            // Each blink meets another moment between two heartbeats.
            std::thread::sleep(Duration::from_millis(600));
        }
        no_moves(stage, start);
        one_claimant(stage, start);
    });
}

#[test]
fn forged_announcements_are_corrected() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        let owner = owner_of_v6(stage);
        let (mac, its) = (stage.mac(&owner), stage.vips_of(&owner));
        // One forged claim by an unused MAC: the client believes it until the owner announces the
        // VIP again.
        for vip in &its {
            let lie = now();
            stage.bystander.send(&announcement([2, 0, 0, 0, 0, 0x66], *vip)).unwrap();
            let told = within(Duration::from_secs(2), || announced(stage, mac, lie).contains(vip));
            assert!(told, "{vip} was not defended\n{}", stage.logs());
            assert!(stage.client.answered(&[*vip].into(), Duration::from_secs(2)));
        }
        settle(stage);
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn removed_address_is_restored() {
    in_a_patient_lab(|| {
        let stage = &mut web();
        let owner = owner_of_v6(stage);
        let (mac, its) = (stage.mac(&owner), stage.vips_of(&owner));
        let take_off = |stage: &Stage| {
            let gone = its.clone();
            on_node(stage, &owner, move |links| {
                // Between the rounds, an address may not be back yet.
                gone.iter()
                    .filter(|vip| links.delete_address("eth0", IpNet::from(**vip)).is_ok())
                    .count()
            })
        };
        let back = |stage: &mut Stage, since: Instant, what: &str| {
            let back = within(Duration::from_secs(2), || {
                stage.cluster.on_interface(&owner, &its).unwrap() == its
                    && announced(stage, mac, since) == its
            });
            let there = stage.cluster.on_interface(&owner, &its).unwrap();
            let told = announced(stage, mac, since);
            assert!(
                back,
                "{what}: {there:?} stand, {told:?} announced, of {its:?}\n{}",
                stage.logs()
            );
        };
        let start = now();
        assert_eq!(take_off(stage), its.len(), "each of them stood there\n{}", stage.logs());
        back(stage, start, "once");
        let told = stage.cluster.wait_status("edge-a", Duration::from_secs(2), |status| {
            let note = status
                .members
                .iter()
                .find(|one| one.node.as_str() == owner)
                .and_then(|one| one.note.as_ref());
            note.is_some_and(|note| its.iter().all(|vip| note.message.contains(&vip.to_string())))
        });
        assert!(
            told.is_some(),
            "{:?}\n{}",
            stage.cluster.status("edge-a").map(|it| it.members),
            stage.logs()
        );
        logs(stage, &owner, "removed a VIP", 1);
        let mut last = now();
        for _ in 0..10 {
            std::thread::sleep(Duration::from_millis(200));
            last = now();
            take_off(stage);
        }
        back(stage, last, "ten times");
        settle(stage);
        let others = stage
            .bystander
            .claims(start)
            .into_iter()
            .filter(|one| its.contains(&one.claim.address));
        assert!(
            others.into_iter().all(|one| one.claim.mac == mac),
            "its owner changed\n{}",
            stage.logs()
        );
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn vip_moves_when_kernel_refuses_it() {
    in_a_patient_lab(|| {
        let stage = &mut web();
        let owner = owner_of_v6(stage);
        let (mac, its) = (stage.mac(&owner), stage.vips_of(&owner));
        let (v6, v4): (BTreeSet<IpAddr>, BTreeSet<IpAddr>) =
            its.into_iter().partition(IpAddr::is_ipv6);
        stage.client.mark();
        let start = now();
        let host = stage.cluster.segment.node(&owner).host();
        host.run(|| std::fs::write("/proc/sys/net/ipv6/conf/eth0/disable_ipv6", "1")).unwrap();
        // The status stops naming an owner that cannot have the VIP, within 1 s.
        let denied = stage.cluster.wait_status("edge-a", Duration::from_secs(2), |status| {
            let of = |vip: &IpAddr| status.vips.iter().find(|one| one.vip.address() == *vip);
            v6.iter().all(|vip| {
                of(vip).is_some_and(|one| one.actual.as_ref().is_none_or(|at| at.as_str() != owner))
            })
        });
        assert!(denied.is_some(), "{:?}", stage.cluster.status("edge-a").map(|it| it.vips));
        let elsewhere = |who: &BTreeMap<IpAddr, Mac>| {
            v6.iter().all(|vip| who.get(vip).is_some_and(|taker| *taker != mac))
        };
        let moved = stage.bystander.wait((start + Duration::from_secs(4)).since(now()), elsewhere);
        assert!(moved.is_some(), "{:?}\n{}", stage.claimed(), stage.logs());
        let actual = stage.cluster.wait_status("edge-a", Duration::from_secs(2), |status| {
            let of = |vip: &IpAddr| status.vips.iter().find(|one| one.vip.address() == *vip);
            v6.iter().all(|vip| {
                of(vip).and_then(|one| one.actual.as_ref()).is_some_and(|at| at.as_str() != owner)
            })
        });
        assert!(actual.is_some(), "{:?}", stage.cluster.status("edge-a").map(|it| it.vips));
        stage.watch();
        let claimed = stage.claimed();
        assert!(
            v4.iter().all(|vip| claimed.get(vip) == Some(&mac)),
            "its IPv4 VIPs moved\n{}",
            stage.logs()
        );
        one_claimant(stage, start);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn service_network_failure_moves_its_vips() {
    in_a_lab(|| {
        const INSIDE: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: inside}\nspec: {activeActive: true, addresses: \
                              [10.98.0.100-10.98.0.108]}\n";
        let layout = Layout { gossip_network: true, ..Layout::default() };
        let stage = &mut Stage::new(&NODES, layout, &[("pools/web.yaml", WEB)]).unwrap();
        for name in NODES {
            let file = std::fs::read_to_string(stage.cluster.config(name)).unwrap();
            let wider = file
                .replace("interfaces: [eth0]", "interfaces: [eth0, eth1]")
                .replace("[10.99", "[10.98.0.0/16, 10.99");
            std::fs::write(stage.cluster.config(name), wider).unwrap();
        }
        start_up(stage);
        // Client and bystander are on the other network, so the nodes' own addresses show the
        // owners.
        stage
            .cluster
            .repository
            .push("A pool on the other interface", &[("pools/inside.yaml", INSIDE)])
            .unwrap();
        stage.command("edge-a", &["reconcile"]).unwrap();
        let inside = |stage: &Stage| NODES.map(|name| on(stage, name, "eth1"));
        let all = |stage: &Stage| {
            inside(stage).iter().map(BTreeSet::len).sum::<usize>() == 9 + NODES.len()
        };
        assert!(within(PATIENCE, || all(stage)), "{:?}\n{}", inside(stage), stage.logs());
        let before = inside(stage);
        assert!(before[0].len() > 1, "edge-a has one of them too: {before:?}");

        let damage = stage
            .strike("edge-a", PATIENCE, |cluster| cluster.segment.pull_cable("edge-a"))
            .unwrap();
        survived(stage, &damage, OUTAGE);
        let status = stage.cluster.status("edge-b").unwrap();
        let state =
            status.members.iter().find(|one| one.node.as_str() == "edge-a").map(|one| one.state);
        assert_eq!(state, Some(MemberState::Alive));
        assert_eq!(inside(stage), before, "VIPs of the other interface moved\n{}", stage.logs());
        let healed = now();
        stage.cluster.segment.plug_cable("edge-a").unwrap();
        returned(stage, healed);
        assert_eq!(inside(stage), before, "VIPs of the other interface moved\n{}", stage.logs());
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn commit_with_node_addresses_is_rejected() {
    in_a_lab(|| {
        const ALL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: all}\nspec:\n  activeActive: true\n  addresses: \
                           [10.99.0.0/24]\n";
        let stage = &mut web();
        let there = |stage: &Stage| NODES.map(|name| on(stage, name, "eth0"));
        let (start, before) = (now(), there(stage));
        stage.client.mark();
        stage.cluster.repository.push("All of it", &[("pools/all.yaml", ALL)]).unwrap();
        for name in NODES {
            stage.command(name, &["reconcile"]).unwrap();
            let stalled = stage.cluster.wait_status(name, Duration::from_secs(10), |status| {
                let stalled =
                    status.conditions.iter().find(|one| one.kind == ConditionType::Stalled);
                stalled.is_some_and(|one| {
                    one.status == Truth::True && one.message.contains("pools/all.yaml:5:15")
                })
            });
            assert!(
                stalled.is_some(),
                "{name}: {:?}",
                stage.cluster.status(name).map(|it| it.conditions)
            );
        }
        assert_eq!(there(stage), before);
        no_loss(stage);
        no_moves(stage, start);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn owner_answers_unusual_questions() {
    in_a_lab(|| {
        let pool = |attach: &str, v4: &str, v6: &str| {
            format!(
                "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {attach}}}\nspec:\n  activeActive: true\n  addresses: \
                 [\"{v4}\", \"{v6}\"]\n  attach: {attach}\n"
            )
        };
        let pools = [
            pool("interface", "10.99.0.100", "fd99::100"),
            pool("loopback", "10.99.0.110", "fd99::110"),
            pool("none", "10.99.0.120", "fd99::120"),
        ];
        let files = [
            ("a.yaml", pools[0].as_str()),
            ("b.yaml", pools[1].as_str()),
            ("c.yaml", pools[2].as_str()),
        ];
        let mut stage = Stage::new(&NODES, Layout::default(), &files).unwrap();
        stage.start_all().unwrap();
        // No interface has a VIP of `none`, so only ARP shows its owner.
        let wanted = stage.wanted().clone();
        assert!(stage.bystander.wait(PATIENCE, |who| *who == wanted).is_some(), "{}", stage.logs());
        stage.bystander.pause(true);
        stage.client.pause(true);
        // The announcements of the start end after 3 s.
        std::thread::sleep(Duration::from_secs(4));
        let mac = Segment::bystander_mac();
        let on_loopback: BTreeSet<IpAddr> =
            ["10.99.0.110".parse().unwrap(), "fd99::110".parse().unwrap()].into();
        for name in NODES {
            assert_eq!(on(&stage, name, "lo"), on_loopback, "{name}\n{}", stage.logs());
        }
        // Remove them from the node that answers and from the two that do not.
        for name in NODES {
            let gone = on_loopback.clone();
            on_node(&stage, name, move |links| {
                gone.iter().try_for_each(|vip| links.delete_address("lo", IpNet::from(*vip)))
            })
            .unwrap();
            let back = within(Duration::from_secs(2), || on(&stage, name, "lo") == on_loopback);
            assert!(back, "{name}\n{}", stage.logs());
        }
        // Restored addresses are announced again.
        std::thread::sleep(Duration::from_secs(4));
        for (vip, owner) in &wanted {
            let global = stage.cluster.segment.bystander_addresses()[usize::from(vip.is_ipv6())];
            let nobody: IpAddr = if vip.is_ipv4() { [0; 4].into() } else { [0_u16; 8].into() };
            // The kernel's reply to a unicast solicitation has the override flag only if the fence
            // may rewrite it.
            let overrides = privileges::allows_rewrites() || vip.to_string() != "fd99::100";
            let cases = [(nobody, None, (false, true)), (global, Some(*owner), (true, overrides))];
            for (from, to, flags) in cases {
                let start = now();
                let frame = question(Asker { mac, address: from }, *vip, to).unwrap();
                stage.bystander.send(&frame).unwrap();
                std::thread::sleep(Duration::from_millis(300));
                let answers: Vec<Seen> = stage
                    .bystander
                    .claims(start)
                    .into_iter()
                    .filter(|one| one.claim.address == *vip)
                    .collect();
                let [answer] = answers[..] else {
                    panic!("{vip} asked from {from}: {answers:?}\n{}", stage.logs());
                };
                assert_eq!(answer.claim.mac, *owner, "{vip} asked from {from}");
                in_time!(
                    start,
                    answer.at.since(start) < Duration::from_millis(100),
                    "{vip} asked from {from}: late"
                );
                if vip.is_ipv6() {
                    assert_eq!(answer.claim.flags, flags, "{vip} asked from {from}: S and O");
                }
            }
        }
    });
}

#[test]
fn foreign_claim_is_reported() {
    in_a_patient_lab(|| {
        let stage = &mut calm();
        let vip = *stage.vips().first().unwrap();
        let stranger: Mac = [2, 0, 0, 0, 0, 0x77];
        let told = vip.to_string();
        // The owner sees the claim; the others read of it in the owner's next record.
        let named = |stage: &Stage, node: &str, question: &[&str]| {
            stage.bystander.send(&announcement(stranger, vip)).unwrap();
            std::thread::sleep(Duration::from_millis(500));
            let said = stage.command(node, question).unwrap();
            said.to_lowercase().contains("02:00:00:00:00:77") && said.contains(&told)
        };
        for (node, question) in
            [("edge-a", ["status", "--format", "json"].as_slice()), ("edge-b", &["why", &told])]
        {
            let seen = within(Duration::from_secs(6), || named(stage, node, question));
            assert!(seen, "{node} does not name it\n{}", stage.logs());
        }
        let mac = stage.wanted()[&vip];
        assert!(
            stage.bystander.wait(PATIENCE, |who| who.get(&vip) == Some(&mac)).is_some(),
            "it moved"
        );
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn unrelated_commit_causes_no_frames() {
    in_a_lab(|| {
        const DB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: db}\nspec:\n  activeActive: true\n  addresses: \
                          [10.99.0.130-10.99.0.132]\n";
        let stage =
            &mut stage(Layout::default(), &[("pools/web.yaml", WEB), ("pools/db.yaml", DB)]);
        let web: BTreeSet<IpAddr> = stage
            .vips()
            .into_iter()
            .filter(|vip| !vip.to_string().starts_with("10.99.0.13"))
            .collect();
        // The announcements of the start end after 3 s.
        std::thread::sleep(Duration::from_secs(5));
        let (start, before) = (now(), stage.wanted().clone());
        stage.client.mark();
        stage.push("Remove pool db", &[("pools/db.yaml", "")], "edge-a").unwrap();
        let db: BTreeSet<IpAddr> =
            before.keys().filter(|vip| !web.contains(vip)).copied().collect();
        let gone = |name: &&str| stage.cluster.on_interface(name, &db).unwrap().is_empty();
        assert!(within(Duration::from_secs(5), || NODES.iter().all(gone)), "{}", stage.logs());
        let renamed = WEB.replace("name: web", "name: shop");
        stage
            .push("Rename web", &[("pools/web.yaml", ""), ("shop/shop.yaml", &renamed)], "edge-a")
            .unwrap();
        let follows = stage.cluster.wait_status("edge-a", PATIENCE, |status| {
            status.vips.len() == web.len()
                && status.vips.iter().all(|vip| vip.pool.as_str() == "shop")
        });
        assert!(follows.is_some(), "{}", stage.logs());
        stage.watch();
        no_loss(stage);
        let told: Vec<Seen> = stage
            .bystander
            .claims(start)
            .into_iter()
            .filter(|one| one.claim.form == Form::Announcement && web.contains(&one.claim.address))
            .collect();
        assert_eq!(told, [], "announced without a reason");
        assert!(
            web.iter().all(|vip| stage.claimed().get(vip) == before.get(vip)),
            "an owner changed"
        );
    });
}

#[test]
fn gateway_and_network_addresses_are_refused() {
    in_a_patient_lab(|| {
        const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: \
                            [10.99.0.0, 10.99.0.1, 10.99.0.100, 10.99.255.255]\n";
        let mut stage = Stage::new(&NODES, slow(), &[("pools/web.yaml", POOL)]).unwrap();
        for name in NODES {
            run(stage.cluster.segment.node(name).host(), "ip route add default via 10.99.0.1");
        }
        stage.start_all().unwrap();
        let served: IpAddr = "10.99.0.100".parse().unwrap();
        let owner = stage.wanted()[&served];
        assert!(
            stage.bystander.wait(PATIENCE, |who| who.get(&served) == Some(&owner)).is_some(),
            "{}",
            stage.logs()
        );
        let expected = [
            ("10.99.0.0", "network address"),
            ("10.99.0.1", "gateway"),
            ("10.99.255.255", "broadcast"),
        ];
        let refused = stage.cluster.wait_status("edge-a", Duration::from_secs(10), |status| {
            expected.iter().all(|(address, why)| {
                let vip = status.vips.iter().find(|one| one.vip.to_string() == *address);
                vip.is_some_and(|one| {
                    one.state == VipState::Refused
                        && one.actual.is_none()
                        && one.note.as_ref().is_some_and(|note| format!("{note:?}").contains(why))
                })
            })
        });
        assert!(refused.is_some(), "{:?}\n{}", stage.cluster.status("edge-a"), stage.logs());
        let since = now();
        stage.watch();
        let claimed: BTreeSet<IpAddr> =
            stage.bystander.claims(since).iter().map(|one| one.claim.address).collect();
        assert_eq!(claimed, [served].into());
    });
}

#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn node_restarts_without_git() {
    in_a_patient_lab(|| {
        let mut stage = web();
        let bare = stage.cluster.repository.bare().to_owned();
        let away = bare.with_extension("away");
        std::fs::rename(&bare, &away).unwrap();
        let start = now();
        let damage =
            stage.strike("edge-a", PATIENCE, |cluster| cluster.kill_daemon("edge-a")).unwrap();
        taken_over(&mut stage, &damage);
        stage.cluster.start("edge-a").unwrap();
        settle(&mut stage);
        std::fs::rename(&away, &bare).unwrap();
        one_claimant(&stage, start);
    });
}

/// Right after an interface comes up, the kernel sends no solicitation from an address that is
/// still tentative. It tries again a second later.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn ipv6_vip_answers_without_link_local_address() {
    in_a_lab(|| {
        // Enough VIPs for each node to own some.
        let pool = WEB.replace("fd99::100", "fd99::100-fd99::105");
        let mut stage =
            Stage::new(&NODES, Layout::default(), &[("pools/web.yaml", &pool)]).unwrap();
        for name in NODES {
            run(stage.cluster.segment.node(name).host(), "ip address flush dev eth0 scope link");
        }
        stage.start_all().unwrap();
        let vips: BTreeSet<IpAddr> = stage.vips().into_iter().filter(IpAddr::is_ipv6).collect();
        assert!(
            stage
                .bystander
                .wait(PATIENCE, |who| vips.iter().all(|vip| who.contains_key(vip)))
                .is_some()
        );
        let answered = stage.client.answered(&vips, Duration::from_millis(500));
        assert!(answered, "{:?}\n{}", stage.client.report(), stage.logs());
    });
}
