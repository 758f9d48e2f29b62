//! Five hundred VIPs on three nodes, of which one dies: first announcements and heartbeats are not
//! delayed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSliceMut;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use nix::cmsg_space;
use nix::sys::socket::{
    ControlMessageOwned, MsgFlags, recvmsg, setsockopt, sockopt::ReceiveTimestampns,
};
use nix::sys::time::TimeSpec;
use rendezvip_lab::bystander::Seen;
use rendezvip_lab::frame::Form;
use rendezvip_lab::link::Mac;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::time::Instant;

use crate::support::repeats::in_time;
use crate::support::stages::{NODES, settle, within};
use crate::{in_a_lab, in_an_idle_lab, needs};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: many}\nspec:\n  activeActive: true\n  addresses: \
                    [10.99.32.0-10.99.33.143, \"fd99::2000-fd99::2063\"]\n  failback: {after: 1s}\n";

/// Time limit from the fault to the first announcement of the last VIP.
const ANNOUNCED: Duration = Duration::from_millis(1_500);

/// Interval of questions for this many VIPs. The tests look at unsolicited announcements.
fn many(layout: Layout) -> Stage {
    let mut stage = Stage::new(&NODES, layout, &[("pools/many.yaml", POOL)]).unwrap();
    stage.bystander.pace(Duration::from_millis(300));
    stage.client.pace(Duration::from_millis(300));
    assert_eq!(stage.vips().len(), 500);
    stage.start_all().unwrap();
    settle(&mut stage);
    stage
}

/// Powers a node off and waits until others have announced its VIPs. Returns the time of the fault
/// and of the last VIP's first announcement.
fn announced_after_death(stage: &mut Stage, victim: &str) -> (Instant, Option<Duration>) {
    let (hit, mac) = (stage.vips_of(victim), stage.mac(victim));
    stage.bystander.pause(true);
    let struck = now();
    stage.cluster.segment.power_off(victim).unwrap();
    let mut last = None;
    within(Duration::from_secs(5), || {
        let firsts = firsts(&announcements(stage, struck, mac), &hit);
        last =
            firsts.values().max().filter(|_| firsts.len() == hit.len()).map(|at| at.since(struck));
        last.is_some()
    });
    stage.bystander.pause(false);
    (struck, last)
}

/// Announcements by all others.
fn announcements(stage: &Stage, since: Instant, but: Mac) -> Vec<Seen> {
    let mut claims = stage.bystander.claims(since);
    claims.retain(|one| one.claim.form == Form::Announcement && one.claim.mac != but);
    claims
}

fn firsts(announcements: &[Seen], vips: &BTreeSet<IpAddr>) -> BTreeMap<IpAddr, Instant> {
    let mut firsts = BTreeMap::new();
    for one in announcements.iter().filter(|one| vips.contains(&one.claim.address)) {
        firsts.entry(one.claim.address).or_insert(one.at);
    }
    firsts
}

/// Receives all UDP datagrams that reach a node.
struct Ear(socket2::Socket);

impl Ear {
    fn at(stage: &Stage, name: &str) -> Self {
        let kind = socket2::Type::RAW.nonblocking();
        let open = move || {
            socket2::Socket::new(socket2::Domain::IPV4, kind, Some(socket2::Protocol::UDP)).unwrap()
        };
        let socket = stage.cluster.segment.node(name).host().run(open);
        setsockopt(&socket, ReceiveTimestampns, &true).unwrap();
        Self(socket)
    }

    /// Kernel timestamps of the gossip from `from`.
    fn heard(&self, from: Ipv4Addr) -> Vec<Instant> {
        let mut bytes = [0; 2_048];
        let mut times = Vec::new();
        loop {
            let mut slices = [IoSliceMut::new(&mut bytes)];
            let mut control = cmsg_space!(TimeSpec);
            let Ok(message) = recvmsg::<()>(
                self.0.as_raw_fd(),
                &mut slices,
                Some(&mut control),
                MsgFlags::empty(),
            ) else {
                return times;
            };
            let at = message.cmsgs().unwrap().find_map(|one| match one {
                ControlMessageOwned::ScmTimestampns(at) => Some(at),
                _ => None,
            });
            let at = at.expect("the kernel stamps what it receives");
            // The IPv4 header, without options, comes first.
            if bytes[12..16] == from.octets() && bytes[22..24] == 7847_u16.to_be_bytes() {
                times.push(Instant::from_micros(
                    at.tv_sec().cast_unsigned() * 1_000_000 + at.tv_nsec().cast_unsigned() / 1_000,
                ));
            }
        }
    }
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn takeover_of_many_vips_delays_no_heartbeat() {
    in_a_lab(|| {
        let stage = &mut many(Layout::default());
        let victim = NODES[0];
        let takers: Vec<&str> = NODES.into_iter().filter(|name| *name != victim).collect();
        let ears = [(takers[0], takers[1]), (takers[1], takers[0])]
            .map(|(at, from)| (Ear::at(stage, at), from));
        let lapses = stage.total("rendezvip_lapses_total");
        let hit = stage.vips_of(victim);
        let (died, last) = announced_after_death(stage, victim);
        std::thread::sleep(Duration::from_secs(1));
        let gap = |(ear, from): &(Ear, &str)| {
            let times = ear.heard(stage.cluster.segment.node(from).seat().v4());
            times.windows(2).map(|pair| pair[1].since(pair[0])).max().unwrap_or(Duration::MAX)
        };
        let gaps = ears.each_ref().map(gap);
        let is_soon = last.is_some_and(|last| last <= ANNOUNCED);
        let beats = gaps.iter().all(|gap| *gap <= Duration::from_millis(200));
        in_time!(
            died,
            is_soon,
            "the last of {} was announced after {last:?}\n{}",
            hit.len(),
            stage.logs()
        );
        in_time!(died, beats, "heartbeats came {gaps:?} apart\n{}", stage.logs());
        let status = stage.cluster.status(takers[0]).unwrap();
        let alive = |name: &str| {
            let member = status.members.iter().find(|one| one.node.as_str() == name);
            member.is_some_and(|one| one.state == MemberState::Alive)
        };
        in_time!(
            died,
            takers.iter().all(|name| alive(name)),
            "{:?}\n{}",
            status.members,
            stage.logs()
        );
        in_time!(
            died,
            stage.total("rendezvip_lapses_total") <= lapses,
            "a taker lost its lease\n{}",
            stage.logs()
        );
    });
}

/// After the first round, an interface sends fewer than 15 frames per second, and all rounds end
/// within a minute.
#[test]
#[ignore = "long: takes about 60 s"]
fn later_announcements_are_spread_out() {
    in_an_idle_lab(|| {
        // A node that loses its lease announces all its VIPs again.
        let stage =
            &mut many(Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() });
        let hit = stage.vips_of(NODES[0]);
        let (struck, _) = announced_after_death(stage, NODES[0]);
        std::thread::sleep((struck + Duration::from_secs(60)).since(now()));
        let all = announcements(stage, struck, stage.mac(NODES[0]));
        let mut told: BTreeMap<IpAddr, usize> = BTreeMap::new();
        let mut later: BTreeMap<Mac, Vec<Instant>> = BTreeMap::new();
        for one in &all {
            let vip = one.claim.address;
            let times = told.entry(vip).or_default();
            *times += 1;
            // The first round consists of both forms of ARP, or of one advertisement.
            if !hit.contains(&vip) || *times > if vip.is_ipv4() { 2 } else { 1 } {
                later.entry(one.claim.mac).or_default().push(one.at);
            }
        }
        for (mac, times) in &later {
            let crowded = times
                .windows(15)
                .find(|fifteen| fifteen[14].since(fifteen[0]) < Duration::from_secs(1));
            assert_eq!(crowded, None, "{} told too much in a second", stage.name(*mac));
        }
        let rounds = |vip: &IpAddr| if vip.is_ipv4() { 5 } else { 3 };
        let short = hit.iter().map(|vip| (vip, told.get(vip).copied().unwrap_or_default()));
        let short: Vec<_> = short.filter(|(vip, times)| *times < rounds(vip)).collect();
        assert!(
            short.is_empty(),
            "not told often enough within a minute: {short:?}\n{}",
            stage.logs()
        );
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn short_queue_loses_no_first_announcement() {
    in_a_lab(|| {
        let Some(tc) = needs::program("iproute2", "tc") else { return };
        let stage = &mut many(Layout::default());
        // A queue of 16 frames for ARP and IPv6, but not for gossip: the rest of a burst is
        // dropped.
        for name in ["edge-b", "edge-c"] {
            for line in [
                "qdisc add dev eth0 root handle 1: htb",
                "class add dev eth0 parent 1: classid 1:1 htb rate 2mbit",
                "qdisc add dev eth0 parent 1:1 pfifo limit 16",
                "filter add dev eth0 parent 1: protocol arp u32 match u32 0 0 flowid 1:1",
                "filter add dev eth0 parent 1: protocol ipv6 u32 match u32 0 0 flowid 1:1",
            ] {
                let mut tc = std::process::Command::new(&tc);
                tc.args(line.split(' '));
                let output = stage.cluster.segment.node(name).host().output(tc).unwrap();
                if !output.status.success() {
                    return needs::skip(format_args!(
                        "tc {line}: {}",
                        String::from_utf8_lossy(&output.stderr).trim_end()
                    ));
                }
            }
        }
        let (died, last) = announced_after_death(stage, "edge-a");
        let is_soon = last.is_some_and(|last| last <= ANNOUNCED);
        in_time!(died, is_soon, "the last was announced after {last:?}\n{}", stage.logs());
    });
}
