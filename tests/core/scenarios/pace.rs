//! How often the nodes send, and which stalls their leases survive, with multicast and without it.

use std::net::IpAddr;
use std::time::Duration;

use rendezvip_engine::event::{Event, LocalInterface};
use rendezvip_lease::Forming;
use rendezvip_manifest::desired::{Failover, Profile};
use rendezvip_sim::{Faults, Options, run};
use rendezvip_wire::ethernet::MacAddr;

use super::lan::{
    GATEWAY, Lan, MORE, NAMES, VIPS, WEB, generation, generation_where, generation_with,
};

const DECLARED: Failover = Failover::declared(Duration::from_millis(100), Profile::Default);

/// Datagrams that a node of a calm cluster sends in a second, once it has formed.
fn rate(nodes: usize, failover: Failover) -> u64 {
    let [formed, later] = [30, 60].map(Duration::from_secs).map(|span| {
        let report = run(&Options {
            nodes,
            failover,
            span,
            faults: Faults::None,
            loss: Some(0),
            ..Options::default()
        });
        assert!(report.is_clean() && report.false_takeovers == 0);
        report.datagrams
    });
    (later - formed) / 30 / nodes as u64
}

#[test]
#[ignore = "long: repeats its story many times"]
fn rate_ignores_the_node_count() {
    for nodes in [3, 4, 6] {
        let rate = rate(nodes, Failover::default());
        assert!((19..=22).contains(&rate), "{nodes} nodes: {rate} a second");
    }
}

/// Two nodes do so too, and so does a cluster that declares its heartbeat.
#[test]
#[ignore = "long: repeats its story many times"]
fn small_cluster_sends_in_pairs() {
    // With an even number, half of the nodes begin one more pair, so that the acknowledgements of a
    // majority are fresh. Of four nodes, two pairs begin at both ends. Each saves an answer if its
    // heartbeats cross.
    for (nodes, failover, expected) in [
        (2, Failover::default(), 14..=17),
        (3, DECLARED, 19..=22),
        (4, DECLARED, 34..=40),
        (5, DECLARED, 39..=42),
    ] {
        let rate = rate(nodes, failover);
        assert!(expected.contains(&rate), "{nodes} nodes: {rate} a second");
    }
}

/// Switches may drop multicast after a while, and pass it again.
#[test]
fn dropped_multicast_costs_no_lease() {
    let mut lan = Lan::serving(&generation(1));
    let starts = lan.starts;
    let mut rest = |passes_multicast: bool| {
        lan.passes_multicast = passes_multicast;
        lan.run(Duration::from_secs(30));
        (lan.sent, lan.slack) = (0, Duration::MAX);
        lan.run(Duration::from_secs(10));
        assert_eq!((lan.starts, lan.gap), (starts, Duration::ZERO));
        ((lan.sent + 15) / 30, lan.slack.as_millis())
    };
    // The leases survive these stalls at any time (docs/internals/protocol.md).
    assert_eq!(rest(false), (20, 64));
    assert_eq!(rest(true), (20, 40));
    assert_eq!(rest(false), (20, 64));
}

/// An operator moves a host's address to a bridge and back. Short gaps look like storm control, and
/// a long one like a switch that passes no multicast.
#[test]
fn multicast_returns_after_an_interface_change() {
    for gap in [200, 14_000].map(Duration::from_millis) {
        let mut lan = resting();
        for name in ["br0", "eth0"] {
            lan.passes_multicast = false;
            lan.run(gap);
            lan.passes_multicast = true;
            let interface = LocalInterface {
                usable: true,
                mac: MacAddr([2, 0, 0, 0, 0, 0]),
                subnets: ["10.99.0.0/16".parse().unwrap()].into(),
                ..LocalInterface::default()
            };
            lan.step(0, Event::Interfaces([(name.parse().unwrap(), interface)].into()));
            lan.run(Duration::from_secs(2));
        }
        for second in 0..10 {
            assert_eq!(
                [0, 1, 2].map(|node| lan.report(node).multicast),
                [Some(true); 3],
                "{gap:?}, {second} s later"
            );
            lan.run(Duration::from_secs(1));
        }
    }
}

/// A host that stalls again and again soon asks for longer leases.
#[test]
#[ignore = "long: needs much simulated time"]
fn stalling_host_keeps_its_lease() {
    let mut lan = resting();
    lan.stutter(0, Duration::from_secs(7), Duration::from_millis(50));
    lan.run(Duration::from_secs(60));
    let starts = lan.starts;
    lan.run(Duration::from_secs(500));
    assert_eq!(lan.starts, starts);
}

/// Three nodes that multicast has connected for long enough to have the short lease.
fn resting() -> Lan {
    let mut lan = Lan::serving(&generation(1));
    lan.passes_multicast = true;
    lan.run(Duration::from_secs(30));
    lan
}

/// How often each node wakes in a second after it has slept for more than a millisecond.
fn wakes(lan: &mut Lan) -> [usize; 3] {
    lan.steps = Some(Vec::new());
    lan.run(Duration::from_secs(10));
    [0, 1, 2].map(|node| {
        let steps: Vec<_> =
            lan.steps.iter().flatten().filter(|(of, _)| *of == node).map(|(_, at)| *at).collect();
        steps.windows(2).filter(|pair| pair[1] - pair[0] > Duration::from_millis(1)).count() / 10
    })
}

/// Waking up and deciding are what costs CPU time at rest.
#[test]
fn resting_node_seldom_wakes_or_decides() {
    let mut lan = resting();
    let before = lan.full_steps(0);
    let (wakes, full_steps) = (wakes(&mut lan), (lan.full_steps(0) - before) / 10);
    assert!(wakes.iter().all(|wakes| (14..20).contains(wakes)), "{wakes:?} wakes a second");
    assert!((1..=5).contains(&full_steps), "{full_steps} steps a second decide");
}

/// With so many VIPs, a node never runs out of owners to probe.
#[test]
fn owner_probes_wake_no_node() {
    let many = WEB.replace("10.99.1.9", "10.99.1.200");
    let (mut lan, generation) = (Lan::new(), generation_with(1, &NAMES, &many));
    lan.passes_multicast = true;
    lan.add_gateway();
    (0..3).for_each(|node| lan.step(node, Event::MayForm(generation.names(), Forming::All)));
    lan.load(&generation);
    lan.run(Duration::from_secs(120));
    lan.asked.clear();
    let wakes = wakes(&mut lan);
    let probes = lan
        .asked
        .iter()
        .filter(|(node, asked)| *node == 0 && *asked != IpAddr::from(GATEWAY))
        .count();
    assert!((16..=20).contains(&probes), "{probes} probes in ten seconds");
    assert!(wakes.iter().all(|wakes| *wakes <= 15), "{wakes:?} wakes a second");
}

/// The peers wait for D, less the age of the last heartbeat.
#[test]
#[ignore = "long: needs much simulated time"]
fn death_in_bursts_costs_77_ms_on_average() {
    let phases = (0..200).step_by(8);
    let gaps = phases.clone().map(|phase| {
        let mut lan = resting();
        lan.run(Duration::from_millis(phase));
        lan.kill(1);
        lan.run(Duration::from_secs(1));
        assert!(
            lan.answers() == VIPS && [0, 2].map(|node| lan.report(node).lapses) == [0, 0],
            "{phase} ms"
        );
        lan.gap
    });
    let mean = gaps.sum::<Duration>() / u32::try_from(phases.count()).unwrap();
    assert!((74..=79).contains(&mean.as_millis()), "{mean:?}");
}

/// Bursts give way to turns as the round trip grows, and come back. Meanwhile each node asks a
/// distant peer now and then.
#[test]
#[ignore = "long: repeats its story many times"]
fn near_node_keeps_the_short_lease() {
    for one_way in (500..=4_500).step_by(500).map(Duration::from_micros) {
        let mut lan = resting();
        lan.distances.insert(2, one_way);
        lan.run(Duration::from_secs(10));
        (lan.sent, lan.slack) = (0, Duration::MAX);
        lan.run(Duration::from_secs(10));
        let times = [0, 1, 2].map(|node| lan.report(node).failover.0.as_millis());
        let (rate, slack) = (lan.sent / 30, lan.slack.as_millis());
        assert!(
            times == [110; 3] && rate <= 23 && slack >= 30,
            "{one_way:?}: {times:?}, {rate} a second, {slack} ms"
        );
        lan.distances.clear();
        lan.run(Duration::from_secs(5));
        assert!(wakes(&mut lan).iter().all(|wakes| *wakes < 20), "{one_way:?}");
    }
}

/// On slow hosts, the round trips are close to the limit for bursts. Here only the first node finds
/// both peers near enough.
#[test]
fn unequal_round_trips_cost_no_datagrams() {
    let mut lan = resting();
    lan.distances.extend([1, 2].map(|node| (node, Duration::from_micros(1_200))));
    lan.run(Duration::from_secs(3));
    lan.sent = 0;
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.sent / 60, 20, "datagrams per second and node");
}

/// Peers miss no heartbeat of a node that stands still for less than D minus a round. Its lease may
/// have ended by then.
#[test]
#[ignore = "long: repeats its story many times"]
fn first_stall_moves_no_vip() {
    for phase in (0..200).step_by(11) {
        let mut lan = resting();
        let starts = lan.starts;
        lan.stutter(0, Duration::from_millis(31_945 + phase), Duration::from_millis(42));
        lan.run(Duration::from_secs(33));
        assert_eq!(lan.starts, starts, "{phase} ms into three rounds");
    }
}

/// A hypervisor stops all guests for about D. None of them has slept long enough to be sure that it
/// stalled.
#[test]
#[ignore = "long: repeats its story many times"]
fn short_pause_of_all_nodes_moves_no_vip() {
    for (phase, length) in
        (0..70).step_by(10).flat_map(|phase| (30..130).step_by(12).map(move |it| (phase, it)))
    {
        let mut lan = resting();
        let (starts, view) = (lan.starts, lan.view(0));
        lan.run(Duration::from_millis(phase));
        (0..3).for_each(|node| lan.pause(node, Duration::from_millis(length + 3 * node as u64)));
        lan.run(Duration::from_secs(1));
        assert_eq!(
            (lan.starts, lan.view(0)),
            (starts, view),
            "{length} ms, {phase} ms into the round"
        );
    }
}

/// A hypervisor stops all guests at once. No node has left another out, so all go on as before.
#[test]
fn stall_of_all_nodes_moves_no_vip() {
    let mut lan = Lan::serving(&generation(1));
    let (starts, view) = (lan.starts, lan.view(0));
    (0..3).for_each(|node| lan.stutter(node, Duration::from_secs(7), Duration::from_millis(900)));
    lan.run(Duration::from_secs(30));
    assert_eq!((lan.starts, lan.view(0)), (starts, view));
}

/// Faults rarely come alone, and a longer lease survives more of them. With `profile: fast` it
/// stays short.
#[test]
fn lease_is_longer_after_a_change_of_members() {
    let is_short = |profile: &str| {
        let spec = format!("metadata: {{name: lab}}\nspec: {{failover: {{profile: {profile}}}}}\n");
        let generation = generation_where(1, &MORE[..4], WEB, |text| {
            text.replace("metadata: {name: lab}\n", &spec)
        });
        let mut lan = Lan::formed_among(4, &generation);
        lan.passes_multicast = true;
        lan.run(Duration::from_secs(30));
        let rest = |lan: &mut Lan| {
            lan.slack = Duration::MAX;
            lan.run(Duration::from_secs(8));
            lan.slack < Duration::from_millis(42)
        };
        let before = rest(&mut lan);
        lan.kill(3);
        lan.run(Duration::from_secs(1));
        [before, rest(&mut lan)]
    };
    assert_eq!(is_short("default"), [true, false]);
    assert_eq!(is_short("fast"), [true, true]);
}
