//! After random faults of real daemons, the log names no wrong host, and no length that is shorter
//! than the client's.
//!
//! Eight clusters play 25 events each. With `--nocapture`, each prints its events and its log.

use std::thread::sleep;
use std::time::Duration;

use rendezvip_agent::system::clock;
use rendezvip_lab::repository::STATUS;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::server::Server as _;
use rendezvip_stage::stage::Stage;
use rendezvip_status::commit_text::without_orders;
use rendezvip_status::message::MAX_SUBJECT;
use rendezvip_types::digest::Digest;

use crate::in_an_idle_lab;
use crate::support::stages::{NODES, PATIENCE, resume_and_settle, start_up, within};

const EVENTS: usize = 25;

const SECOND: Duration = Duration::from_secs(1);

/// The words after a host's name that say that something has happened to it.
const BLAME: [&str; 9] = [
    "is down",
    "went down",
    "is stopped",
    "stopped and",
    "is drained",
    "is back after a drain",
    "lost its link",
    "had no link",
    "rebooted",
];

#[derive(Debug, Clone, Copy, PartialEq)]
enum Fault {
    PowerCut,
    Crash,
    Stop,
    Freeze,
    Cable,
    Drain,
    /// The host reaches no peer.
    Split,
}

const FAULTS: [Fault; 7] = {
    use Fault::*;
    [PowerCut, Crash, Stop, Freeze, Cable, Drain, Split]
};

fn play(stage: &mut Stage, fault: Fault, host: &str, length: Duration) {
    let names = stage.names();
    let peers = Vec::from_iter(names.iter().map(String::as_str).filter(|name| *name != host));
    let cluster = &mut stage.cluster;
    match fault {
        Fault::PowerCut => cluster.segment.power_off(host),
        Fault::Crash => cluster.kill_daemon(host),
        Fault::Stop => cluster.stop_daemon(host).map(drop),
        Fault::Freeze => cluster.segment.node(host).host().stop_all(),
        Fault::Cable => cluster.segment.pull_cable(host),
        Fault::Drain => cluster.tell(host, &["drain"]).map(drop),
        Fault::Split => cluster.segment.partition(&[host], &peers),
    }
    .unwrap();
    sleep(length);
    match fault {
        Fault::PowerCut => {
            cluster.segment.power_on(host).unwrap();
            cluster.start(host).unwrap();
        }
        Fault::Crash | Fault::Stop => cluster.start(host).unwrap(),
        Fault::Freeze => cluster.segment.node(host).host().continue_all().unwrap(),
        Fault::Cable => cluster.segment.plug_cable(host).unwrap(),
        Fault::Split => cluster.segment.heal().unwrap(),
        Fault::Drain => {}
    }
    sleep(SECOND);
    resume_and_settle(stage);
}

/// The time for which an entry says that clients waited at most.
fn stated_wait(entry: &str) -> Option<Duration> {
    let number_after = |words: &str| entry.split_once(words)?.1.split(' ').next()?.parse().ok();
    let outage = number_after("an outage of up to ").or(number_after("an outage of "));
    let none = entry.contains(", no outage").then_some(Duration::ZERO);
    let short = number_after("no answer for at most ").map(Duration::from_millis);
    outage.map(Duration::from_secs).or(short).or(none)
}

/// The time of day in an entry, such as `02:14:05`.
fn stated_time(entry: &str) -> Option<&str> {
    entry.strip_suffix(" UTC)")?.rsplit_once("(at ").map(|(_, time)| time)
}

/// The first untrue statement in the entries about one fault. `innocent` hosts had no fault.
fn untruth(entries: &[String], innocent: &[String], waited: Duration) -> Option<String> {
    for entry in entries.iter().filter(|it| !it.contains("is down or cut off")) {
        let blames =
            |host: &&String| BLAME.iter().any(|it| entry.contains(&format!("{host} {it}")));
        if let Some(host) = innocent.iter().find(blames) {
            return Some(format!("`{entry}` blames {host}"));
        }
    }
    // The longest wait may belong to a move without a length.
    let has_move = |entry: &&String| entry.contains("VIP") || entry.contains(" took ");
    let lengths: Option<Vec<_>> =
        entries.iter().filter(has_move).map(|it| stated_wait(it)).collect();
    let stated = lengths?.into_iter().max()?;
    (stated < waited).then(|| format!("the client waited {waited:?}, not at most {stated:?}"))
}

#[test]
fn judge_finds_untruths() {
    let entries = ["edge-a is down: 2 VIPs moved, no answer for at most 130 ms".to_owned()];
    let judge = |innocent: &str, millis| {
        untruth(&entries, &[innocent.to_owned()], Duration::from_millis(millis)).is_some()
    };
    assert_eq!(
        [judge("edge-b", 130), judge("edge-a", 130), judge("edge-b", 131)],
        [false, true, true]
    );
}

/// The bits of `seed` choose the number of nodes, the kind of pool, and the pace of the commits.
fn judge_cluster(seed: u8) {
    let [is_pair, is_proxy, is_quick] = [1, 2, 4].map(|bit| seed & bit != 0);
    let partition = if is_pair { "available" } else { "strict" };
    let pool = format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: \
         [10.99.0.100-10.99.0.105], activeActive: {is_proxy}, partition: {partition}}}\n"
    );
    let interval = if is_quick { 1 } else { 8 };
    let layout = Layout {
        heartbeat: Some(Duration::from_millis(200)),
        agent: format!("status: {{git: {{commitInterval: {interval}s}}}}\n"),
        ..Layout::default()
    };
    let nodes = &NODES[..if is_pair { 2 } else { 3 }];
    let stage = &mut Stage::new(nodes, layout, &[("pools/web.yaml", &pool)]).unwrap();
    start_up(stage);
    stage.client.pace(Duration::from_millis(10));
    let repository = stage.cluster.repository.clone();
    let await_quiet = || {
        let mut last = (repository.tip(STATUS), rendezvip_lab::now());
        let is_quiet = within(PATIENCE * 4, || {
            sleep(SECOND / 2);
            if repository.tip(STATUS) != last.0 {
                last = (repository.tip(STATUS), rendezvip_lab::now());
            }
            // After this time, an entry about this event names its time.
            rendezvip_lab::now().since(last.1) > SECOND * 11
        });
        assert!(is_quiet, "{:#?}", repository.events());
    };
    await_quiet();
    let mut untruths = Vec::new();
    // The start of each earlier event, and its innocent hosts.
    let mut earlier: Vec<(String, Vec<String>)> = Vec::new();
    for number in 0..EVENTS {
        let dice = Digest::of(format!("{seed} {number}").as_bytes()).short();
        let pick =
            |at: usize, count: usize| usize::from_str_radix(&dice[at..at + 2], 16).unwrap() % count;
        let (fault, host) = (FAULTS[pick(0, FAULTS.len())], nodes[pick(2, nodes.len())]);
        let length = Duration::from_millis([500, 2_000, 4_500, 8_000][pick(4, 4)]);
        let known = repository.events().len();
        let began = clock::wall().whole_second().to_string()[11..19].to_owned();
        stage.client.mark();
        play(stage, fault, host, length);
        let waited = stage.client.report().into_values().map(|it| it.longest).max().unwrap();
        await_quiet();

        let mut entries = repository.events().split_off(known);
        let event = format!("{fault:?} of {host} for {length:?}, wait {waited:?}: {entries:#?}");
        println!("measured: {event}");
        // Neither host of a pair is at fault for a split.
        let is_at_fault = |name: &String| name == host && !(is_pair && fault == Fault::Split);
        let innocent = Vec::from_iter(stage.names().into_iter().filter(|it| !is_at_fault(it)));
        // A late entry is judged by the event in whose time it says that it happened.
        for late in entries.extract_if(.., |it| stated_time(it).is_some_and(|at| *at < *began)) {
            let at = stated_time(&late).unwrap_or_default();
            if let Some((_, innocent)) = earlier.iter().rfind(|(began, _)| began.as_str() <= at) {
                untruths.extend(untruth(std::slice::from_ref(&late), innocent, Duration::ZERO));
            }
        }
        earlier.push((began, innocent.clone()));
        untruths.extend(untruth(&entries, &innocent, waited).map(|it| format!("{it}\n{event}")));
    }
    assert!(untruths.is_empty(), "{}", untruths.join("\n"));
    for subject in repository.log(STATUS) {
        assert!(without_orders(&subject).chars().count() <= MAX_SUBJECT, "{subject}");
    }
}

macro_rules! clusters {
    ($($name:ident: $seed:literal,)*) => {$(
        #[test]
        #[ignore = "long: takes about ten minutes"]
        fn $name() {
            in_an_idle_lab(|| judge_cluster($seed));
        }
    )*};
}

clusters! {
    trio: 0,
    pair: 1,
    trio_of_proxies: 2,
    pair_of_proxies: 3,
    quick_trio: 4,
    quick_pair: 5,
    quick_trio_of_proxies: 6,
    quick_pair_of_proxies: 7,
}
