//! Two nodes without a witness, and a pool of each kind: a single node still serves `available`
//! pools, but not `strict` ones.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::link::Mac;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::ConditionType;
use rendezvip_types::note::Reason;

use crate::handover::upgrade::last_release;
use crate::in_a_lab;
use crate::operation::history::{REPORTED, check_bounds};
use crate::support::stages::{
    PATIENCE, await_status, no_loss_except, one_claimant, run, settle, silent_at_most, start_up,
    within,
};

const PAIR: [&str; 2] = ["edge-a", "edge-b"];
const RELAY: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: relay}\nspec:\n  handover: {linger: 10h}\n  addresses: \
                     [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  partition: available\n  failback: {after: 1s}\n";
const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: \
                   [10.99.0.110-10.99.0.113]\n  failback: {after: 1s}\n";

fn pair() -> Stage {
    let pools = [("pools/relay.yaml", RELAY), ("pools/web.yaml", WEB)];
    let mut stage = Stage::new(&PAIR, Layout::default(), &pools).unwrap();
    start_up(&mut stage);
    stage
}

fn is_strict(vip: &IpAddr) -> bool {
    matches!(vip, IpAddr::V4(v4) if v4.octets()[3] >= 110)
}

fn available(vips: impl IntoIterator<Item = IpAddr>) -> BTreeSet<IpAddr> {
    vips.into_iter().filter(|vip| !is_strict(vip)).collect()
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn survivor_of_two_serves_available_pools() {
    in_a_lab(|| {
        let mut stage = pair();
        let (start, survivor) = (now(), stage.mac("edge-a"));
        let (own, hit) = (available(stage.vips_of("edge-a")), available(stage.vips_of("edge-b")));
        assert!(!own.is_empty() && !hit.is_empty(), "{own:?} {hit:?}");
        std::thread::sleep(REPORTED);
        stage.client.mark();
        stage.cluster.segment.power_off("edge-b").unwrap();
        let served =
            |who: &BTreeMap<IpAddr, Mac>| hit.iter().all(|vip| who.get(vip) == Some(&survivor));
        assert!(
            stage.bystander.wait(PATIENCE, served).is_some()
                && stage.client.answered(&hit, PATIENCE)
        );
        silent_at_most(&mut stage, &hit, Duration::from_millis(1_200));
        let interrupted = &stage.vips() - &own;
        no_loss_except(&mut stage, &interrupted);
        check_bounds(&mut stage, "edge-b", &hit);
        // It may answer for the strict pool until its lease ends.
        std::thread::sleep(Duration::from_millis(500));
        assert!(
            stage
                .bystander
                .claimants(now().before(Duration::from_millis(300)))
                .keys()
                .all(|vip| !is_strict(vip))
        );

        let told = stage.cluster.wait_status("edge-a", PATIENCE, |status| {
            let ready = status.conditions.iter().find(|it| it.kind == ConditionType::Ready);
            let alone = status.vips.iter().filter(|it| {
                it.note.as_ref().is_some_and(|note| note.reason == Reason::ServedAlone)
            });
            ready.is_some_and(|it| it.reason == "ServedAlone") && alone.count() == 7
        });
        assert!(told.is_some(), "{:?}", stage.cluster.status("edge-a"));
        assert!(
            within(PATIENCE, || stage.total("rendezvip_vips_served_alone") == 7),
            "{}",
            stage.logs()
        );
        let why = stage.command("edge-a", &["why", &hit.first().unwrap().to_string()]).unwrap();
        assert!(why.contains("served alone, without quorum: two owners are possible"), "{why}");

        stage.cluster.segment.power_on("edge-b").unwrap();
        stage.cluster.start("edge-b").unwrap();
        settle(&mut stage);
        one_claimant(&stage, start);
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn partitioned_pair_agrees_after_healing() {
    in_a_lab(|| {
        let mut stage = pair();
        let vips = available(stage.vips());
        let macs = PAIR.map(|name| stage.mac(name));
        let cut = now();
        stage.cluster.segment.partition(&["edge-a"], &["edge-b"]).unwrap();
        let both = || {
            let claims = stage.bystander.claims(cut);
            let claimed = |vip: &IpAddr, mac: Mac| {
                claims.iter().any(|one| one.claim.address == *vip && one.claim.mac == mac)
            };
            vips.iter().all(|vip| macs.iter().all(|mac| claimed(vip, *mac)))
        };
        assert!(within(PATIENCE, both), "two owners while the cut lasts, as in VRRP");
        std::thread::sleep(Duration::from_secs(2));
        let strict = stage.bystander.claims(now().before(Duration::from_secs(1)));
        assert!(strict.iter().all(|one| !is_strict(&one.claim.address)), "a strict pool never");

        stage.cluster.segment.heal().unwrap();
        std::thread::sleep(Duration::from_secs(2));
        let healed = now();
        stage.client.mark();
        std::thread::sleep(Duration::from_secs(2));
        let owners = |vip: &IpAddr| {
            let claims = stage.bystander.claims(healed);
            claims
                .iter()
                .filter(|one| one.claim.address == *vip)
                .map(|one| one.claim.mac)
                .collect::<BTreeSet<_>>()
        };
        let twice: Vec<&IpAddr> = vips.iter().filter(|vip| owners(vip).len() != 1).collect();
        assert!(twice.is_empty(), "{twice:?}\n{}", stage.logs());
        let strict_vips = &stage.vips() - &vips;
        no_loss_except(&mut stage, &strict_vips);
        settle(&mut stage);
    });
}

/// A pair with only an available pool. Its heartbeat is slow enough for a busy machine.
fn calm_pair(pool: &str) -> Stage {
    let mut stage = unstarted_calm_pair(pool);
    start_up(&mut stage);
    stage
}

fn unstarted_calm_pair(pool: &str) -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(400)), ..Layout::default() };
    Stage::new(&PAIR, layout, &[("pools/relay.yaml", pool)]).unwrap()
}

/// Gives a host a firewall that drops the incoming packets which match.
fn drop_input(stage: &Stage, name: &str, matches: &str) {
    let host = stage.cluster.segment.node(name).host();
    run(host, "nft add table ip firewall");
    run(host, "nft add chain ip firewall input { type filter hook input priority 0 ; }");
    run(host, &format!("nft add rule ip firewall input {matches} drop"));
}

#[track_caller]
fn await_cause(stage: &mut Stage, name: &str, words: &str) {
    await_status(stage, name, |status| {
        let ready = status.conditions.iter().find(|it| it.kind == ConditionType::Ready);
        ready.is_some_and(|ready| ready.message.contains(words))
    });
}

#[track_caller]
fn await_all_vips(stage: &mut Stage, name: &str) {
    let vips = stage.vips();
    let has_all = || stage.cluster.on_interface(name, &vips).unwrap() == vips;
    assert!(within(PATIENCE, has_all), "{}", stage.logs());
}

#[track_caller]
fn await_sole_owner(stage: &mut Stage, name: &str) {
    await_all_vips(stage, name);
    assert!(stage.client.answered(&stage.vips(), PATIENCE), "{}", stage.logs());
}

/// Heartbeats get lost in one direction, and then in both.
fn filter_heartbeats(stage: &mut Stage) {
    let began = now();
    let shares =
        |stage: &Stage| PAIR.map(|name| stage.cluster.on_interface(name, &stage.vips()).unwrap());
    let before = shares(stage);
    drop_input(stage, "edge-a", "ip protocol udp");
    await_cause(stage, "edge-a", "heartbeats from edge-b get lost");
    await_cause(stage, "edge-b", "heartbeats to edge-a get lost");
    drop_input(stage, "edge-b", "ip protocol udp");
    await_cause(stage, "edge-a", "heartbeats to and from edge-b get lost");
    std::thread::sleep(Duration::from_secs(2));
    assert_eq!(shares(stage), before, "{}", stage.logs());
    one_claimant(stage, began);
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn filtered_pair_has_one_owner() {
    in_a_lab(|| {
        let pools = [("pools/relay.yaml", RELAY)];
        let stage = &mut Stage::new(&PAIR, Layout::default(), &pools).unwrap();
        start_up(stage);
        let hit = stage.vips_of("edge-a");
        filter_heartbeats(stage);
        stage.client.mark();
        stage.cluster.segment.power_off("edge-a").unwrap();
        await_sole_owner(stage, "edge-b");
        silent_at_most(stage, &hit, Duration::from_secs(1));
    });
}

/// The owner still answers ARP for its VIPs, but no client reaches it.
#[test]
#[ignore = "long: waits for slow heartbeats"]
fn owner_without_ip_gives_way() {
    in_a_lab(|| {
        let stage = &mut calm_pair(&format!("{RELAY}  prefer: [edge-a]\n"));
        drop_input(stage, "edge-a", "iifname eth0");
        await_sole_owner(stage, "edge-b");
        let is_idle = || stage.cluster.on_interface("edge-a", &stage.vips()).unwrap().is_empty();
        assert!(within(PATIENCE, is_idle), "{}", stage.logs());
        await_cause(stage, "edge-b", "heartbeats and pings to edge-a get lost");
    });
}

/// Waits for an ARP reply or an announcement from a host that `is_sender` accepts.
#[track_caller]
fn await_claim(stage: &Stage, is_sender: impl Fn(Mac) -> bool) {
    let since = now();
    let has_claim = || stage.bystander.claims(since).iter().any(|seen| is_sender(seen.claim.mac));
    assert!(within(PATIENCE, has_claim), "the host does not answer");
}

/// After the owner's daemon has died, two hosts still answer ARP for its VIPs: a router with proxy
/// ARP, and the owner's kernel, whose fence was flushed.
#[test]
#[ignore = "long: waits for slow heartbeats"]
fn arp_replies_prevent_no_takeover() {
    in_a_lab(|| {
        let stage = &mut calm_pair(&format!("{RELAY}  prefer: [edge-a]\n"));
        for line in [
            "ip link add wan0 up type veth peer name wan1",
            "ip route add 10.99.0.100/30 dev wan0",
            "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.proxy_arp=1",
        ] {
            run(stage.cluster.segment.client(), line);
        }
        await_claim(stage, |mac| stage.cluster.segment.who(mac).is_none());
        drop_input(stage, "edge-b", "ip protocol udp");
        await_cause(stage, "edge-b", "heartbeats from edge-a get lost");

        // The cleanup helper must not run, so that the addresses stay.
        stage.cluster.segment.node("edge-a").host().stop_all().unwrap();
        stage.cluster.kill_daemon("edge-a").unwrap();
        let owner = stage.cluster.segment.node("edge-a").host();
        owner.kill_all().unwrap();
        let is_flushed = || {
            run(owner, "nft flush ruleset");
            run(owner, "nft list tables").is_empty()
        };
        assert!(within(PATIENCE, is_flushed));
        await_all_vips(stage, "edge-b");
        await_claim(stage, |mac| mac == stage.mac("edge-a"));
    });
}

/// Waits until each VIP is on exactly one node, and answers.
#[track_caller]
fn await_one_owner_each(stage: &mut Stage) {
    let vips = stage.vips();
    let is_shared_out = || {
        let [first, second] = PAIR.map(|name| stage.cluster.on_interface(name, &vips).unwrap());
        &first ^ &second == vips
    };
    assert!(within(PATIENCE, is_shared_out), "{}", stage.logs());
    assert!(stage.client.answered(&vips, PATIENCE), "{}", stage.logs());
}

/// This build and the last release both serve all VIPs during a partition. Then beacons decide if
/// heartbeats are filtered, and otherwise a meeting does.
fn assert_mixed_pair_agrees(are_heartbeats_filtered: bool) {
    let Some(earlier) = last_release() else { return };
    let stage = &mut unstarted_calm_pair(RELAY);
    stage.cluster.install("edge-a", &earlier);
    start_up(stage);
    stage.cluster.segment.partition(&["edge-a"], &["edge-b"]).unwrap();
    for name in PAIR {
        await_all_vips(stage, name);
        if are_heartbeats_filtered {
            drop_input(stage, name, "ip protocol udp");
        }
    }
    stage.cluster.segment.heal().unwrap();
    await_one_owner_each(stage);
}

#[test]
#[ignore = "long: waits for slow heartbeats"]
fn mixed_pair_agrees_by_beacons() {
    in_a_lab(|| assert_mixed_pair_agrees(true));
}

#[test]
#[ignore = "long: waits for slow heartbeats"]
fn mixed_pair_agrees_in_a_meeting() {
    in_a_lab(|| assert_mixed_pair_agrees(false));
}
