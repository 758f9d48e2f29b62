//! The history: the same lines on every node and in a clone, durations that a client confirms, and
//! one message for each incident.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_lab::stalls::LONG;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::history::record::Level;
use rendezvip_status::history::{Event, Kind, Timeline};

use crate::support::repeats::in_time;
use crate::support::stages::{
    NODES, PATIENCE, WEB, calm, resume_and_settle, run, settle, stage, start_up, within,
};
use crate::{in_a_lab, in_a_patient_lab, in_an_idle_lab};

/// The heartbeat interval, 20 ms for the client's own interval and for the margin of the bound, and
/// a stall of the former owner.
const SLACK: Duration = Duration::from_millis(100 + 20).saturating_add(LONG);

/// A node that is cut off still answers until its lease ends, and nobody else can know that.
const LEASE: Duration = Duration::from_millis(165);

fn events(stage: &Stage, node: &str) -> Vec<Event> {
    let json = stage.command(node, &["history", "--format", "json"]).unwrap();
    serde_json::from_str::<Timeline>(&json).unwrap().events
}

/// Time until every node knows which VIPs the others serve. A node that takes over a VIP earlier
/// records no former owner.
pub(crate) const REPORTED: Duration = Duration::from_secs(3);

/// The bound of each move of these VIPs away from `victim` is at least as long as the client's
/// silence, and hardly longer.
pub(crate) fn check_bounds(stage: &mut Stage, victim: &str, its: &BTreeSet<IpAddr>) {
    let since = stage.client.marked();
    let missed: BTreeMap<IpAddr, Duration> =
        stage.client.report().into_iter().map(|(vip, service)| (vip, service.longest)).collect();
    let other = stage.names().into_iter().find(|name| name != victim).unwrap();
    let moves = |stage: &Stage| {
        let all = events(stage, &other).into_iter();
        let mut moves: Vec<Event> =
            all.filter(|it| it.from.as_ref().is_some_and(|from| from.as_str() == victim)).collect();
        let last = moves.last().map(|last| last.incident.clone());
        moves.retain(|it| Some(&it.incident) == last.as_ref());
        moves
    };
    let is_complete = || moves(stage).iter().filter_map(|it| it.count).sum::<usize>() == its.len();
    assert!(within(PATIENCE, is_complete), "{:#?}\n{}", moves(stage), stage.logs());
    for event in moves(stage) {
        let bound =
            Duration::from_millis(event.unanswered_ms.expect("the former owner was heard").into());
        let longest = event.vips.iter().map(|vip| missed[&vip.address()]).max().unwrap();
        println!("{}: the client missed {longest:?}", event.message);
        // The client itself may have stalled.
        in_time!(
            since,
            bound + LONG >= longest,
            "{event:?}: the client missed {longest:?}\n{}",
            stage.logs()
        );
        in_time!(
            since,
            bound <= longest + SLACK,
            "{event:?}: the client missed only {longest:?}\n{}",
            stage.logs()
        );
    }
}

/// Waits until all nodes tell the same history, in which each of these texts is in one line and no
/// other.
#[track_caller]
pub(crate) fn same_lines_everywhere(stage: &mut Stage, wanted: &[&str]) {
    let lines = |stage: &Stage| NODES.map(|name| stage.command(name, &["history"]).unwrap());
    let has = |text: &str| {
        wanted.iter().all(|wanted| text.lines().filter(|line| line.contains(wanted)).count() == 1)
    };
    let mut last = lines(stage);
    let agree = within(PATIENCE, || {
        let now = lines(stage);
        let same = now.iter().all(|text| *text == now[0]) && now == last && has(&now[0]);
        last = now;
        same
    });
    assert!(agree, "{wanted:#?}\n{}\n{}\n{}\n{}", last[0], last[1], last[2], stage.logs());
}

/// No node hears another for some seconds, as when a switch restarts. All lose their leases, and
/// their VIPs come back.
fn switch_restarts(stage: &mut Stage) {
    let began = rendezvip_agent::system::clock::wall();
    stage.client.mark();
    stage.cluster.segment.partition(&["edge-a"], &["edge-b", "edge-c"]).unwrap();
    stage.cluster.segment.partition(&["edge-b"], &["edge-c"]).unwrap();
    // Within the patience of 3 s, it would be a pause.
    std::thread::sleep(Duration::from_millis(4_500));
    stage.cluster.segment.heal().unwrap();
    resume_and_settle(stage);
    let missed = stage.client.report();
    let lost = NODES
        .map(|name| format!("{name} dropped out of the cluster: it stalled or reached no quorum"));
    let alone = NODES.map(|name| format!("{name} has no quorum: 1 of 3 nodes"));
    let again = NODES.map(|name| format!("{name} has a quorum again, after"));
    let wanted: Vec<&str> =
        [&lost, &alone, &again].into_iter().flatten().map(String::as_str).collect();
    same_lines_everywhere(stage, &wanted);
    let events = events(stage, "edge-b");
    for vip in stage.vips() {
        let about = events
            .iter()
            .filter(|it| it.time >= began && it.vips.iter().any(|one| one.address() == vip));
        let bound = about
            .filter_map(|event| event.unanswered_ms)
            .max()
            .map(|millis| Duration::from_millis(millis.into()));
        let longest = missed[&vip].longest;
        println!("{vip}: the client missed {longest:?}, and the history says {bound:?}");
        let holds =
            bound.is_some_and(|bound| bound + LONG >= longest && bound <= longest + SLACK + LEASE);
        in_time!(
            stage.client.marked(),
            holds && longest > Duration::from_secs(2),
            "{vip}: {longest:?}, {bound:?}: {events:#?}\n{}",
            stage.logs()
        );
    }
}

/// A cluster in which each node checks a file of its own.
fn checked(layout: Layout) -> Stage {
    let pool = WEB.replace("  failback:", "  health: [ready]\n  failback:");
    let mut stage = Stage::new(&NODES, layout, &[("pools/web.yaml", &pool)]).unwrap();
    for name in NODES {
        let file = ready(&stage, name);
        std::fs::write(&file, "").unwrap();
        let check = format!(
            "checks: {{ready: {{file: {}, interval: 100ms, fall: 1, rise: 1}}}}\n",
            file.display()
        );
        let config = stage.cluster.config(name);
        std::fs::write(&config, std::fs::read_to_string(&config).unwrap() + &check).unwrap();
    }
    start_up(&mut stage);
    stage
}

fn ready(stage: &Stage, name: &str) -> PathBuf {
    stage.cluster.segment.node(name).disk().join("ready")
}

/// Writes a hook that adds each incident to [`messages`], and returns its node configuration.
fn incident_hook() -> String {
    let program = PathBuf::from(ROOT).join("tell");
    let script = format!("#!/bin/sh\nread json\necho \"$1|$json\" >> {ROOT}/told\n");
    crate::executable::write(&program, script);
    format!("hooks: {{incident: [{}]}}\n", program.display())
}

/// The text and the JSON of each incident message in the whole cluster, one message per line.
fn messages() -> String {
    std::fs::read_to_string(PathBuf::from(ROOT).join("told")).unwrap_or_default()
}

/// edge-a reports its own fault, and only heartbeats tell it who has taken its VIPs.
#[test]
#[ignore = "long: takes about 30 s"]
fn slow_heartbeats_keep_the_message_whole() {
    in_a_lab(|| {
        let heartbeat = Some(Duration::from_secs(2));
        let mut stage = checked(Layout { agent: incident_hook(), heartbeat, ..Layout::default() });
        std::thread::sleep(REPORTED);

        std::fs::remove_file(ready(&stage, "edge-a")).unwrap();
        let fault = "the check ready fails on edge-a";
        assert!(within(PATIENCE, || messages().contains(fault)), "{}", stage.logs());
        assert!(messages().contains(&format!("{fault}; edge-b, edge-c took ")), "{}", messages());
    });
}

#[test]
#[ignore = "long: takes about 55 s"]
#[expect(clippy::too_many_lines, reason = "one story, in order")]
fn bad_night_reads_the_same_everywhere() {
    in_a_lab(|| {
        let stage = &mut checked(Layout { agent: incident_hook(), ..Layout::default() });

        std::thread::sleep(REPORTED);
        // A host dies and returns.
        let damage = stage
            .strike("edge-a", PATIENCE, |cluster| cluster.segment.power_off("edge-a"))
            .unwrap();
        assert!(damage.taken_over, "{}", stage.logs());
        let its = stage.vips_of("edge-a");
        check_bounds(stage, "edge-a", &its);
        stage.cluster.segment.power_on("edge-a").unwrap();
        stage.cluster.start("edge-a").unwrap();
        settle(stage);

        // A commit is refused.
        let files = stage.cluster.repository.files("main");
        let pool = String::from_utf8(files["pools/web.yaml"].clone()).unwrap();
        let broken = pool.replace("10.99.0.100-", "10.99.0.300-");
        let commit = stage
            .cluster
            .repository
            .push("A typing error", &[("pools/web.yaml", &broken)])
            .unwrap();
        NODES.iter().for_each(|name| _ = stage.command(name, &["reconcile"]).unwrap());
        let stalls = |status: &rendezvip_status::Snapshot| {
            status
                .conditions
                .iter()
                .any(|it| it.kind == ConditionType::Stalled && it.status == Truth::True)
        };
        assert!(
            stage.cluster.wait_status("edge-b", PATIENCE, stalls).is_some(),
            "{}",
            stage.logs()
        );
        stage.push("Corrected", &[("pools/web.yaml", &pool)], "edge-b").unwrap();
        settle(stage);

        let file = ready(stage, "edge-b");
        // Before a node stops, the others must know that it has notified people of the incident.
        assert!(
            within(PATIENCE, || messages().contains("is refused")),
            "{}\n{}",
            messages(),
            stage.logs()
        );
        stage.watch();

        // A node is drained.
        stage.client.mark();
        stage.command("edge-b", &["drain", "--wait"]).unwrap();
        stage.watch();
        stage.command("edge-b", &["resume"]).unwrap();
        settle(stage);

        // A service fails, on a node that others know as the owner again.
        std::thread::sleep(REPORTED);
        let damage = stage.strike("edge-b", PATIENCE, |_| std::fs::remove_file(&file)).unwrap();
        assert!(damage.taken_over, "{}", stage.logs());
        std::fs::write(&file, "").unwrap();
        settle(stage);

        // Every daemon restarts.
        for name in NODES {
            stage.cluster.stop_daemon(name).unwrap();
            stage.cluster.start(name).unwrap();
            resume_and_settle(stage);
        }

        let lines = |stage: &Stage| {
            NODES.map(|name| stage.command(name, &["history", "--since", "12h"]).unwrap())
        };
        let mut last = lines(stage);
        let agree = within(PATIENCE, || {
            let now = lines(stage);
            let same = now.iter().all(|text| *text == now[0]) && now == last;
            last = now;
            same && last[0].matches("is a member").count() >= 7
        });
        assert!(agree, "{}\n{}\n{}\n{}", last[0], last[1], last[2], stage.logs());
        println!("{}", last[0]);
        for wanted in [
            "edge-a went down: it sends no heartbeats",
            "from edge-a: nobody answered for at most",
            "edge-b is drained",
            "edge-b takes VIPs again, after",
            "the check ready fails on edge-b",
            "the check ready passes on edge-b again, after",
            "edge-c was stopped",
            &format!("main@sha1:{} is refused: ", &commit.to_string()[..12]),
        ] {
            assert_eq!(
                last[0].lines().filter(|line| line.contains(wanted)).count().min(1),
                1,
                "{wanted}\n{}",
                last[0]
            );
        }

        // Another node's disk is lost. If the VIPs that just came back moved again at once, that
        // would look like two owners.
        std::thread::sleep(REPORTED);
        stage.cluster.stop_daemon("edge-c").unwrap();
        std::fs::remove_dir_all(stage.cluster.segment.node("edge-c").disk().join("state")).unwrap();
        stage.cluster.start("edge-c").unwrap();
        settle(stage);
        let has_all =
            || stage.command("edge-c", &["history"]).unwrap().contains("edge-a went down");
        assert!(within(PATIENCE, has_all), "{}", stage.logs());

        // A clone shows the same lines, and the summary lists the incidents.
        let clone = stage.cluster.repository.clone_dir().to_owned();
        let of_clone = || {
            let mut command = Command::new(BINARY);
            command.args(["history", "--fetch", "--repo"]).arg(&clone);
            String::from_utf8(command.output().unwrap().stdout).unwrap()
        };
        let same = || of_clone() == stage.command("edge-a", &["history"]).unwrap();
        assert!(within(PATIENCE * 2, same), "{}\n{}", of_clone(), stage.logs());
        let files = stage.cluster.repository.files(rendezvip_lab::repository::STATUS);
        let summary = String::from_utf8(files["status/SUMMARY.md"].clone()).unwrap();
        let (_, incidents) = summary.split_once("## Latest incidents\n\n").unwrap_or_default();
        assert!(incidents.starts_with("- ") && incidents.contains("edge-a went down"), "{summary}");

        // One message for each incident in the whole cluster.
        let told = messages();
        let about = |text: &str| told.lines().filter(|line| line.starts_with(text)).count();
        assert_eq!((about("edge-a went down"), about("main@sha1:")), (1, 1), "{told}");
        assert!(
            told.contains("; nobody answered for at most") && told.contains("\"kind\":\"died\""),
            "{told}"
        );
        assert_eq!(about("the check ready fails on edge-b; "), 1, "{told}");
        switch_restarts(stage);
    });
}

/// Heartbeats use another network, so the node itself lives on. Its VIPs move because of a fault.
#[test]
#[ignore = "long: default heartbeats need an idle machine"]
fn failed_interface_is_an_incident() {
    in_a_patient_lab(|| {
        let mut stage =
            stage(Layout { gossip_network: true, ..Layout::default() }, &[("pools/web.yaml", WEB)]);
        std::thread::sleep(REPORTED);
        let link = |stage: &Stage, state: &str| {
            run(stage.cluster.segment.node("edge-b").host(), &format!("ip link set eth0 {state}"));
        };
        link(&stage, "down");
        let is_move =
            |event: &Event| event.from.as_ref().is_some_and(|from| from.as_str() == "edge-b");
        assert!(
            within(PATIENCE, || events(&stage, "edge-a").iter().any(is_move)),
            "{}",
            stage.logs()
        );
        same_lines_everywhere(&mut stage, &["the interface eth0 of edge-b is down"]);
        let events = events(&stage, "edge-a");
        let down = events.iter().find(|event| event.kind == Kind::InterfaceDown).unwrap();
        let moved: Vec<&Event> = events.iter().filter(|event| event.from == down.node).collect();
        let is_caused =
            |event: &&Event| event.incident == down.incident && event.level == Level::Incident;
        assert!(!moved.is_empty() && moved.iter().all(is_caused), "{events:#?}");
        link(&stage, "up");
        same_lines_everywhere(&mut stage, &["the interface eth0 of edge-b is up again, after"]);
    });
}

/// All hosts lose their power, so nobody sees another die. Their last records and the times of
/// their files remain.
#[test]
#[ignore = "long: takes about 30 s"]
fn power_failure_of_all_nodes_is_an_incident() {
    in_an_idle_lab(|| {
        let mut stage = calm();
        std::thread::sleep(REPORTED);
        // The last node by rank records its start late, and saves it up to two seconds after that.
        let has_saved_start = |name: &&str| {
            let saved =
                std::fs::read(stage.cluster.segment.node(name).disk().join("state/history"))
                    .unwrap_or_default();
            String::from_utf8_lossy(&saved).contains(&format!("joined {name}@"))
        };
        assert!(within(PATIENCE, || NODES.iter().all(has_saved_start)), "{}", stage.logs());
        for name in NODES {
            stage.cluster.segment.node(name).host().kill_all().unwrap();
        }
        std::thread::sleep(Duration::from_secs(5));
        for name in NODES {
            stage.cluster.start(name).unwrap();
        }
        settle(&mut stage);
        // For a quarter of a minute, another node might still tell.
        let deaths =
            || events(&stage, "edge-a").iter().filter(|event| event.kind == Kind::Died).count();
        assert!(within(PATIENCE, || deaths() >= NODES.len()), "{}", stage.logs());
        let events = events(&stage, "edge-a");
        let died = events
            .iter()
            .filter(|event| event.kind == Kind::Died && event.level == Level::Incident);
        let names: BTreeSet<_> =
            died.filter_map(|event| event.node.as_ref().map(ToString::to_string)).collect();
        assert_eq!(names, NODES.map(str::to_owned).into(), "{events:#?}");
        let taken = events.iter().rev().find(|event| event.kind == Kind::Moved).unwrap();
        assert!(taken.lasted_ms.is_some_and(|gap| (5_000..60_000).contains(&gap)), "{events:#?}");
    });
}

/// A firewall drops the heartbeats to a node without VIPs. Its peers get the goodbye of an
/// incarnation, as if it had been stopped.
#[test]
fn deaf_node_was_not_stopped() {
    in_an_idle_lab(|| {
        let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
        let pool = format!("{WEB}  prefer: [edge-a]\n");
        let mut stage = stage(layout, &[("pools/web.yaml", &pool)]);
        for peer in &NODES[..2] {
            stage.cluster.segment.deafen("edge-c", peer).unwrap();
        }
        let is_its_end = |event: &Event| {
            matches!(event.kind, Kind::Died | Kind::Left | Kind::Lapsed)
                && event.node.as_ref().is_some_and(|node| node.as_str() == "edge-c")
        };
        assert!(
            within(PATIENCE, || events(&stage, "edge-a").iter().any(is_its_end)),
            "{}",
            stage.logs()
        );
        let history = stage.command("edge-a", &["history"]).unwrap();
        assert!(
            history.contains("edge-c dropped out of the cluster")
                && !history.contains("was stopped"),
            "{history}"
        );
    });
}
