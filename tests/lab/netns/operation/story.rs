//! The history, the log and the incident hook of a pair without git, whose pool is `available`.
//!
//! With `--nocapture`, the tests print what an operator sees on lb2 after each event.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rendezvip_lab::namespace::ROOT;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use super::history::REPORTED;
use crate::in_an_idle_lab;
use crate::support::stages::{PATIENCE, resume_and_settle, settle, start_up, within};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                    spec: {activeActive: true, addresses: [10.99.0.100], partition: available, prefer: [lb1], \
                    health: [nginx], failback: {after: 3s}}\n";

/// The sources of the story, in the order of [`Pair::read`].
const SOURCES: [&str; 3] = ["rendezvip history", "the log of lb2", "messages of the incident hook"];

/// Words that blame the survivor, or that make no sense in this cluster.
const MISLEADING: [&str; 10] = [
    "lb2 dropped out",
    "lb2 went down",
    "lb2 was stopped",
    "lb2 became unreachable",
    "lb2 heard too few",
    "lb2 has no quorum",
    "lb2 is a member again",
    "stopped the VIPs",
    "rendezvip form",
    "commit",
];

const SILENT: &str = "lb1 became unreachable";
const STOPPED: &str = "lb1 was stopped";
const BACK: &str = "lb1 is a member again, after";
const TAKEOVER: &str = "lb2 took 10.99.0.100";
const FAILBACK: &str = "lb1 took 10.99.0.100 of web from lb2";
const LOGGED_TAKEOVER: &str = "took over a VIP vip=10.99.0.100 from=lb1";

struct Pair {
    stage: Stage,
    /// The text of each source before the present event.
    earlier: [String; 3],
}

fn messages() -> PathBuf {
    Path::new(ROOT).join("messages")
}

/// The node's check passes while this file exists.
fn service(node: &str) -> PathBuf {
    Path::new(ROOT).join(format!("nginx-{node}.pid"))
}

/// Prints a text so that the run outside the lab passes it on.
fn show(title: &str, text: &str) {
    for line in [title].into_iter().chain(text.lines()).chain([""]) {
        println!("measured: {line}");
    }
}

impl Pair {
    fn start() -> Self {
        let hook = Path::new(ROOT).join("notify");
        let script = format!("#!/bin/sh\nread json\necho \"$1\" >>{}\n", messages().display());
        crate::executable::write(&hook, script);
        let layout = Layout {
            directory: true,
            heartbeat: Some(Duration::from_millis(500)),
            agent: format!("hooks: {{incident: [{}]}}\n", hook.display()),
            ..Layout::default()
        };
        let mut stage = Stage::new(&["lb1", "lb2"], layout, &[("pools/web.yaml", POOL)]).unwrap();
        for node in stage.names() {
            fs::write(service(&node), "").unwrap();
            let check = format!("checks: {{nginx: {{file: {}}}}}\n", service(&node).display());
            let config = stage.cluster.config(&node);
            fs::write(&config, fs::read_to_string(&config).unwrap() + &check).unwrap();
        }
        start_up(&mut stage);
        let mut pair = Self { stage, earlier: Default::default() };
        pair.await_news([&["lb1 is a member", "lb2 is a member", " runs"], &[], &[]]);
        pair.recover();
        pair
    }

    fn read(&self) -> [String; 3] {
        [
            self.stage.command("lb2", &["history"]).unwrap(),
            fs::read_to_string(self.stage.cluster.log("lb2")).unwrap(),
            fs::read_to_string(messages()).unwrap_or_default(),
        ]
    }

    /// The lines of each source since the present event began.
    fn news(&self) -> [String; 3] {
        let texts = self.read();
        std::array::from_fn(|source| {
            let known = self.earlier[source].lines().count();
            texts[source].split_inclusive('\n').skip(known).collect()
        })
    }

    /// Waits until each source has its phrases.
    #[track_caller]
    fn await_news(&self, phrases: [&[&str]; 3]) {
        let is_told = || {
            self.news()
                .iter()
                .zip(phrases)
                .all(|(text, all)| all.iter().all(|it| text.contains(it)))
        };
        assert!(within(PATIENCE, is_told), "{phrases:#?}\n{}", self.read().join("\n"));
    }

    /// Checks and prints the story of one event.
    #[track_caller]
    fn tells(&mut self, phrases: [&[&str]; 3]) {
        self.await_news(phrases);
        let status = self.stage.cluster.ask("lb2", &["status"]).unwrap().stdout;
        show("======== After the next event", "");
        show("---- rendezvip status, on lb2", &String::from_utf8_lossy(&status));
        for (source, text) in SOURCES.iter().zip(self.news()) {
            show(&format!("---- {source}, new lines"), &text);
        }
        self.earlier = self.read();
        let all = self.earlier.join("\n");
        assert_eq!(MISLEADING.iter().find(|words| all.contains(**words)), None, "{all}");
    }

    /// Returns the VIP to lb1 for the next event.
    fn recover(&mut self) {
        resume_and_settle(&mut self.stage);
        std::thread::sleep(REPORTED);
        self.earlier = self.read();
    }
}

#[test]
#[ignore = "long: takes about 90 s"]
fn survivor_tells_six_ordinary_events() {
    in_an_idle_lab(|| {
        let mut pair = Pair::start();

        pair.stage.cluster.segment.power_off("lb1").unwrap();
        pair.tells([
            &[SILENT, TAKEOVER],
            &["stopped answering", LOGGED_TAKEOVER],
            &[SILENT, TAKEOVER],
        ]);

        pair.stage.cluster.segment.power_on("lb1").unwrap();
        pair.stage.cluster.start("lb1").unwrap();
        settle(&mut pair.stage);
        pair.tells([&[BACK, FAILBACK], &["answers again node=lb1", "to=lb1"], &[BACK]]);
        pair.recover();

        pair.stage.cluster.stop_daemon("lb1").unwrap();
        pair.tells([
            &[STOPPED, TAKEOVER],
            &["stopped node=lb1", LOGGED_TAKEOVER],
            &[STOPPED, TAKEOVER],
        ]);
        pair.stage.cluster.start("lb1").unwrap();
        pair.await_news([&[BACK], &[], &[BACK]]);
        pair.recover();

        pair.stage.cluster.stop_daemon("lb1").unwrap();
        pair.stage.cluster.start("lb1").unwrap();
        pair.tells([&[STOPPED, TAKEOVER, BACK], &[LOGGED_TAKEOVER], &[]]);
        pair.recover();

        let failure = "the check nginx fails on lb1";
        fs::remove_file(service("lb1")).unwrap();
        pair.tells([&[failure, TAKEOVER], &[LOGGED_TAKEOVER], &[failure, TAKEOVER]]);
        fs::write(service("lb1"), "").unwrap();
        pair.await_news([&["passes on lb1 again"], &[], &[]]);
        pair.recover();

        pair.stage.command("lb1", &["drain", "--wait"]).unwrap();
        pair.tells([&["lb1 is drained", TAKEOVER], &[LOGGED_TAKEOVER], &[]]);

        // The restart and the drain notify nobody.
        let [_, _, messages] = pair.read();
        assert_eq!(messages.lines().count(), 5, "{messages}");
    });
}

/// lb1 keeps running, so its own records join the history when it returns.
#[test]
#[ignore = "long: takes about 50 s"]
fn returning_peer_blames_no_survivor() {
    in_an_idle_lab(|| {
        let mut pair = Pair::start();
        pair.stage.cluster.segment.pull_cable("lb1").unwrap();
        pair.await_news([&[SILENT, TAKEOVER], &[], &[SILENT]]);
        pair.stage.cluster.segment.plug_cable("lb1").unwrap();
        pair.tells([&["eth0 of lb1 is down", BACK], &[], &[BACK]]);
        pair.recover();

        pair.stage.cluster.segment.pause("lb1", Duration::from_secs(8)).unwrap();
        pair.tells([&[SILENT, TAKEOVER, "lb1 dropped out", BACK], &[], &[BACK]]);
    });
}

/// The daemon of lb1 crashes, and then an operator drains the survivor.
#[test]
#[ignore = "long: takes about 20 s"]
fn survivor_reports_its_own_outage() {
    in_an_idle_lab(|| {
        let mut pair = Pair::start();
        let crash = "lb1 went down: its daemon ended without a handover";
        pair.stage.cluster.kill_daemon("lb1").unwrap();
        pair.tells([&[crash, TAKEOVER], &[LOGGED_TAKEOVER], &[crash, TAKEOVER]]);

        let outage = "no node serves 10.99.0.100";
        pair.stage.command("lb2", &["drain"]).unwrap();
        pair.tells([&[outage], &[], &[outage]]);
        pair.stage.command("lb2", &["resume"]).unwrap();
        pair.tells([&["lb2 serves 10.99.0.100 of web again"], &[], &[]]);
    });
}
