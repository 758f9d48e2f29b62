//! The script of `rendezvip lab --script`: a pool is committed, nodes crash, freeze, lose the
//! network and are drained.
mod example;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use super::bystander::WATCH;
use super::connections::{OpenConnections, serve};
use super::damage::Blow;
use super::link::Mac;
use super::narrator::Narrator;
use super::narrator::span;
use super::owners::{self, Owners};
use super::rehearsal::Plan;
use super::rehearsal::manifests::{API, BAD, NODES};
use super::repository::{MAIN, STATUS};
use super::stalls::Stalls;
use super::testbed::{Hosts as _, Namespaces};
use super::{LabError, Step, now};
use example::Example;
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::time::Instant;

/// Longer than any node takes to return: joining, failback, and delays of a loaded machine.
const PATIENCE: Duration = Duration::from_secs(40);

/// A script that is not strict waits this many times as long for a result.
const LENIENCY: u32 = 4;

/// The time between two probes of a VIP on a busy machine, unless the script is strict.
const SLOW_PROBES: Duration = Duration::from_millis(20);

/// The time in which an event must be in git.
const STATUS_LIMIT: Duration = Duration::from_secs(30);

/// The number of open connections to each VIP.
const CONNECTIONS: usize = 10;

/// Runs the script; true when every promise was kept.
pub fn tell(narrator: Narrator<'_>, plan: Plan) -> Result<bool, LabError> {
    let mut story = Story::begin(narrator, plan)?;
    if story.forms()? {
        story.commits_a_pool()?;
        story.refuses_a_bad_commit()?;
        story.rests()?;
        story.loses_a_host()?;
        story.drains()?;
        story.loses_a_daemon()?;
        story.hangs()?;
        story.loses_a_cable()?;
        story.compares_git()?;
    }
    story.end()
}

struct Story<'a> {
    narrator: Narrator<'a>,
    example: Example,
    began: Instant,
    /// The owners after the previous event.
    owners: Owners,
    act_began: Instant,
    /// When the nodes last started VIPs.
    announced: Instant,
    /// The stalls of the machine itself.
    stalls: Stalls,
    has_slowed_down: bool,
}

impl<'a> Story<'a> {
    fn begin(mut narrator: Narrator<'a>, plan: Plan) -> Result<Self, LabError> {
        let began = now();
        let example = Example::new(plan)?;
        let stalls = Stalls::watch();
        narrator.write(&format!(
            "Three nodes ({}) share a bridge. A client probes every VIP each 5 ms,\n\
             and a bystander asks each 20 ms who owns it. The daemons, packets and times are real.\n\
             The run takes about a minute.\n",
            NODES.join(", ")
        ))?;
        Ok(Self {
            narrator,
            example,
            began,
            owners: Owners::new(),
            act_began: began,
            announced: began,
            stalls,
            has_slowed_down: false,
        })
    }

    // The acts.

    fn forms(&mut self) -> Result<bool, LabError> {
        self.open("The nodes start, and read pools/web.yaml from git")?;
        let start = now();
        for name in NODES {
            self.example.hosts.boot(name)?;
        }
        let settled = self.settle(start)?;
        self.promise_within("every VIP is on its planned node", Duration::from_secs(10), settled)?;
        if settled.is_none() {
            return Ok(false);
        }
        let moves = self.moves();
        self.narrator.line(&format!("{moves}."))?;
        self.promise_status()?;
        Ok(true)
    }

    fn rests(&mut self) -> Result<(), LabError> {
        /// Long enough to measure the rate of heartbeats, which are 100 ms apart.
        const REST: Duration = Duration::from_secs(3);
        /// Outlasts the announcements.
        const ANNOUNCED: Duration = Duration::from_secs(5);
        /// Outlasts the greetings, which nodes repeat within 10 s of their start.
        const GREETED: Duration = Duration::from_secs(12);
        /// Maximum number of frames per second, however many VIPs there are.
        const ALLOWED: u64 = 25;
        self.open("The cluster rests")?;
        thread::sleep((self.announced + ANNOUNCED).max(self.began + GREETED).since(now()));
        self.example.client().pause(true);
        self.example.bystander().pause(true);
        let before = self.frames_sent()?;
        let start = now();
        thread::sleep(REST);
        let after = self.frames_sent()?;
        let took = now().since(start).as_millis().max(1);
        self.example.client().pause(false);
        self.example.bystander().pause(false);
        let rate =
            |(before, after): (&u64, &u64)| (u128::from(after - before) * 1_000).div_ceil(took);
        let most = before.iter().zip(&after).map(rate).max().unwrap_or_default();
        self.narrator.line(&format!("A node sends up to {most} frames a second."))?;
        self.narrator.timed(
            "frames per second and node",
            &format!("at most {ALLOWED}"),
            &most.to_string(),
            most <= u128::from(ALLOWED),
        )?;
        // Nodes ask again for late heartbeats.
        self.allow_for_stalls(self.began);
        Ok(())
    }

    /// The number of frames that each node has sent.
    fn frames_sent(&self) -> Result<Vec<u64>, LabError> {
        NODES.iter().map(|name| self.example.hosts.frames_sent(name)).collect()
    }

    fn commits_a_pool(&mut self) -> Result<(), LabError> {
        self.open("A commit adds pools/api.yaml")?;
        let start = now();
        self.push("Add pool api", "pools/api.yaml", API)?;
        let settled = self.settle(start)?;
        self.promise_within(
            "from `git push` until three VIPs answer",
            Duration::from_secs(2),
            settled,
        )?;
        self.announced = now();
        let moves = self.moves();
        if let Some(took) = settled {
            self.narrator.line(&format!("{moves}, {} after the push.", span(took)))?;
        }
        self.promise_status()
    }

    fn loses_a_daemon(&mut self) -> Result<(), LabError> {
        self.open("The daemon of edge-a crashes (kill -9)")?;
        self.fault(
            "edge-a",
            Duration::from_millis(50),
            Some(Duration::from_millis(100)),
            |hosts| hosts.machine("edge-a")?.kill_daemon().step(|| "kill a daemon".to_owned()),
        )?;
        self.example.hosts.machine("edge-a")?.start_daemon()?;
        self.returns("The daemon restarts")
    }

    fn hangs(&mut self) -> Result<(), LabError> {
        self.open("edge-c freezes (SIGSTOP to all its processes)")?;
        self.fault("edge-c", Duration::from_millis(300), None, |hosts| {
            hosts.machine("edge-c")?.namespace.stop_all().step(|| "send SIGSTOP".to_owned())
        })?;
        let host = &self.example.hosts.machine("edge-c")?.namespace;
        host.continue_all().step(|| "send SIGCONT".to_owned())?;
        self.returns("The host wakes")
    }

    fn loses_a_cable(&mut self) -> Result<(), LabError> {
        self.open("edge-a loses its network cable")?;
        self.fault("edge-a", Duration::from_millis(300), None, |hosts| {
            hosts.set_cables("edge-a", false)
        })?;
        self.example.hosts.set_cables("edge-a", true)?;
        self.returns("The cable is back")
    }

    fn drains(&mut self) -> Result<(), LabError> {
        self.open("edge-b is drained for maintenance, while clients have open connections")?;
        let connections = self.connect(&["edge-b"])?;
        let moving = self.example.vips_of("edge-b");
        let start = now();
        let mac = self.example.mac("edge-b");
        self.example.client().mark();
        self.command("edge-b", &["drain"])?;
        let gone = |claimants: &BTreeMap<IpAddr, Mac>| {
            moving.iter().all(|vip| claimants.get(vip).is_some_and(|at| *at != mac))
        };
        let gone = self
            .example
            .bystander()
            .wait(self.wait_for(PATIENCE), gone)
            .map(|_| now().since(start));
        self.promise_within(
            "`rendezvip drain`: its VIPs have moved",
            Duration::from_secs(10),
            gone,
        )?;
        thread::sleep(WATCH);
        self.tell_handover("", start)?;
        self.promise_status()?;
        self.example.client().mark();
        let resumed = now();
        self.command("edge-b", &["resume"])?;
        let settled = self.settle(resumed)?;
        self.promise_within(
            "`rendezvip resume`: its VIPs are back",
            Duration::from_secs(20),
            settled,
        )?;
        thread::sleep(WATCH);
        self.tell_handover("The drain ends: ", resumed)?;
        let broken = connections.report().lost();
        self.narrator.line(&format!(
            "{broken} of {} TCP connections broke.",
            CONNECTIONS * self.example.vips().len()
        ))?;
        self.promise_no_harm("connections that broke", count(broken))?;
        self.promise_one_owner(start)?;
        self.promise_status()
    }

    fn loses_a_host(&mut self) -> Result<(), LabError> {
        self.open("edge-b loses power")?;
        let connections = self.connect(&NODES)?;
        let on_victim = connections.report().by_server.get(&'b').copied().unwrap_or_default();
        self.fault("edge-b", Duration::from_millis(300), None, |hosts| hosts.power_off("edge-b"))?;
        let lost = connections.report().lost();
        self.narrator
            .line(&format!("{lost} TCP connections broke, and edge-b had {on_victim}."))?;
        self.narrator.timed(
            "connections that broke",
            &format!("{on_victim} of edge-b"),
            &lost.to_string(),
            lost == on_victim,
        )?;
        drop(connections);
        self.example.hosts.boot("edge-b")?;
        self.returns("The host boots")
    }

    fn refuses_a_bad_commit(&mut self) -> Result<(), LabError> {
        self.open("A bad commit declares the nodes' own addresses as VIPs")?;
        self.example.client().mark();
        let start = now();
        let before = self.example.repository.tip(MAIN).map(|commit| commit.to_string());
        let before = before.unwrap_or_default();
        self.push("Add pool bad", "pools/bad.yaml", BAD)?;
        let is_stalled = |status: &Snapshot| {
            status
                .conditions
                .iter()
                .any(|one| one.kind == ConditionType::Stalled && one.status == Truth::True)
        };
        let stalled = self.example.await_status("edge-a", self.wait_for(PATIENCE), is_stalled);
        let message = stalled.as_ref().and_then(|status| {
            status
                .conditions
                .iter()
                .find(|one| one.kind == ConditionType::Stalled)
                .map(|one| one.message.clone())
        });
        if let Some(message) = &message {
            self.narrator.quote("edge-a", message)?;
        }
        let rejected =
            stalled.and_then(|status| status.revision).is_some_and(|it| it.matches(&before));
        self.narrator.promise(
            "rejected, with its place in the status",
            "file:line:col",
            if rejected { "rejected" } else { "accepted" },
            rejected && message.is_some_and(|message| message.contains("pools/bad.yaml:")),
        )?;
        let lost = self.example.lost();
        self.promise_no_loss("probes lost", start)?;
        self.promise_status()?;
        self.example.client().mark();
        let reverted = now();
        self.push("Remove pool bad", "pools/bad.yaml", "")?;
        let tip = match self.example.repository.tip(MAIN) {
            Some(commit) => commit.to_string(),
            None => String::new(),
        };
        let active = self.example.await_status("edge-a", self.wait_for(PATIENCE), |status| {
            !is_stalled(status)
                && status.revision.as_ref().is_some_and(|revision| revision.matches(&tip))
        });
        let active = active.map(|_| now().since(reverted));
        self.promise_within("the revert is active", Duration::from_secs(10), active)?;
        let lost = lost + self.example.lost();
        let moves = self.moves();
        self.narrator
            .line(&format!("The commit is reverted: {moves}. The client lost {lost} probes."))?;
        self.promise_no_loss("probes lost in the revert", reverted)?;
        self.promise_one_owner(start)?;
        self.promise_status()
    }

    fn compares_git(&mut self) -> Result<(), LabError> {
        let start = now();
        let mut difference = self.differs_from_plan()?;
        while difference.is_some() && now().since(start) < self.wait_for(STATUS_LIMIT) {
            thread::sleep(Duration::from_millis(500));
            // A node on a busy machine may have failed again since the last act.
            if !self.narrator.is_strict() {
                self.settle(now())?;
            }
            difference = self.differs_from_plan()?;
        }
        self.narrator
            .check("git, plan, `ip addr` and ARP agree", difference.map_or(Ok(()), Err))?;
        let missing = missing_subject(&self.example.repository.log(STATUS));
        let measured = missing.map_or_else(|| "all".to_owned(), |it| format!("none says `{it}`"));
        // On a busy machine, a stall adds events of its own.
        self.narrator.timed("events with a subject in git", "all", &measured, missing.is_none())?;
        self.allow_for_stalls(self.began);
        let main = self.example.repository.files(MAIN);
        let status = self.example.repository.files(STATUS);
        // The lab's repository has no README, so the branch's front page links to the summary.
        let is_status = |path: &str, text: &[u8]| {
            path.starts_with("status/") || path == "README.md" && text == b"status/SUMMARY.md"
        };
        let differing: Vec<&String> = status
            .iter()
            .filter(|(path, text)| !is_status(path, text) && main.get(*path) != Some(text))
            .map(|(path, _)| path)
            .chain(main.keys().filter(|path| !status.contains_key(*path)))
            .collect();
        for path in &differing {
            self.narrator.line(&format!("differs from {MAIN}: {path}"))?;
        }
        let kept = differing.is_empty() && !status.is_empty();
        self.narrator.promise(
            "`git diff main rendezvip/status` lists",
            "the status only",
            if kept { "the status only" } else { "other files" },
            kept,
        )
    }

    /// The first VIP on which git, plan, kernels and ARP differ, in words; None if they agree.
    fn differs_from_plan(&mut self) -> Result<Option<String>, LabError> {
        // Earlier commits may name the same owners, but not the last acts.
        let committed = self.example.repository.time_of(STATUS).unwrap_or(Instant::ZERO);
        if committed <= self.act_began {
            return Ok(Some("the nodes have not committed since the last fault".to_owned()));
        }
        let reported = match owners::in_status(&self.example.repository) {
            Ok(reported) => reported,
            Err(problem) => return Ok(Some(problem)),
        };
        let mut on: BTreeMap<IpAddr, Vec<&str>> = BTreeMap::new();
        for name in NODES {
            let host = &self.example.hosts.machine(name)?.namespace;
            let found = host.addresses("eth0").step(|| format!("list the addresses of {name}"))?;
            for address in found {
                on.entry(address).or_default().push(name);
            }
        }
        let claimed = self.example.hosts.claimed();
        let nobody = || "nobody".to_owned();
        for (vip, wanted) in &self.example.planned {
            let git = reported.get(vip).cloned().flatten().unwrap_or_else(nobody);
            let kernel = on.get(vip).map_or_else(nobody, |names| names.join(" and "));
            let wire = claimed.get(vip).cloned().unwrap_or_else(nobody);
            if [&git, &kernel, &wire].iter().any(|one| *one != wanted) {
                return Ok(Some(format!(
                    "{vip}: plan {wanted}, git {git}, `ip addr` {kernel}, wire {wire}"
                )));
            }
        }
        let surplus = reported.keys().find(|vip| !self.example.planned.contains_key(*vip));
        Ok(surplus.map(|vip| format!("{vip} is in git but not in the plan")))
    }

    // Steps that several acts share.

    /// Commits a file, and lets a node fetch at once, as after a webhook.
    fn push(&mut self, message: &str, path: &str, text: &str) -> Result<(), LabError> {
        self.example.push(message, path, text)?;
        if self.has_slowed_down {
            self.example.hosts.pace_clients(SLOW_PROBES);
        }
        self.command("edge-a", &["reconcile"])
    }

    /// Runs a command on a node.
    fn command(&self, node: &str, arguments: &[&str]) -> Result<(), LabError> {
        self.attempt(|| self.example.hosts.ask(node, arguments)).map(drop)
    }

    /// Takes a step that has a time limit of its own, which a busy machine may miss.
    fn attempt<T>(&self, step: impl Fn() -> Result<T, LabError>) -> Result<T, LabError> {
        let mut repeats = if self.narrator.is_strict() { 0 } else { LENIENCY };
        loop {
            match step() {
                Err(_) if repeats > 0 => repeats -= 1,
                result => return result,
            }
        }
    }

    /// Starts a server on the nodes that have `booted`, and opens connections to all VIPs.
    fn connect(&mut self, booted: &[&str]) -> Result<OpenConnections, LabError> {
        for (name, initial) in NODES.iter().zip(*b"abc").filter(|(it, _)| booted.contains(it)) {
            serve(&self.example.hosts.machine(name)?.namespace, initial)?;
        }
        let client = &self.example.guest().namespace;
        self.attempt(|| OpenConnections::open(client, self.example.vips(), CONNECTIONS))
    }

    /// The time to wait for a result that an idle machine has within `limit`.
    fn wait_for(&self, limit: Duration) -> Duration {
        if self.narrator.is_strict() { limit } else { limit * LENIENCY }
    }

    /// Sends fewer probes from now on if this machine is busy, which leaves the nodes more CPU
    /// time.
    fn slow_down_if_busy(&mut self) -> Result<(), LabError> {
        let evidence = self.stalls.evidence();
        let is_busy = evidence.is_some() || self.narrator.has_missed_a_time();
        if !is_busy || self.has_slowed_down || self.narrator.is_strict() {
            return Ok(());
        }
        self.has_slowed_down = true;
        self.example.hosts.pace_clients(SLOW_PROBES);
        let evidence =
            evidence.unwrap_or_else(|| "This machine has missed a time limit".to_owned());
        self.narrator
            .line(&format!("({evidence}, so the lab slows down. Its times are not typical.)"))
    }

    /// Strikes a node. The node's VIPs must move in time, other VIPs must stay available, and no
    /// VIP may have two owners.
    fn fault(
        &mut self,
        victim: &str,
        outage: Duration,
        silent: Option<Duration>,
        strike: impl FnOnce(&mut Namespaces) -> Result<(), LabError>,
    ) -> Result<(), LabError> {
        let (vips, victim) = (self.example.vips_of(victim), self.example.mac(victim));
        self.example.client().mark();
        let start = now();
        strike(&mut self.example.hosts)?;
        let damage = Blow { at: start, victim, vips }.damage(
            self.example.client(),
            self.example.bystander(),
            self.wait_for(PATIENCE),
        );
        let moves = self.moves();
        self.narrator
            .line(&format!("{moves}. The client's longest outage was {}.", span(damage.outage)))?;
        if !damage.taken_over {
            self.logs()?;
        }
        let measured = damage.taken_over.then_some(damage.outage);
        self.promise_within("outage of its VIPs for the client", outage, measured)?;
        let limit = Duration::from_millis(300);
        self.promise_within("others claim its VIPs", limit, damage.takeover)?;
        self.promise_no_harm("probes lost on other VIPs", damage.others_lost)?;
        self.allow_for_stalls(self.act_began);
        if let Some(silent) = silent {
            self.promise_within(
                "last claim by the dead owner",
                silent,
                Some(damage.last_claim.unwrap_or_default()),
            )?;
        }
        self.promise_one_owner(start)?;
        self.promise_status()
    }

    /// Waits until the node is back and has its VIPs. No probe may be lost.
    fn returns(&mut self, how: &str) -> Result<(), LabError> {
        let start = now();
        self.example.client().mark();
        let settled = self.settle(start)?;
        self.promise_within("it is back and has its VIPs", PATIENCE, settled)?;
        thread::sleep(WATCH);
        self.tell_handover(&format!("{how}: "), start)?;
        self.promise_one_owner(start)?;
        self.promise_status()
    }

    /// Reports a planned move, in which no probe may be lost.
    fn tell_handover(&mut self, cause: &str, since: Instant) -> Result<(), LabError> {
        let moves = self.moves();
        self.narrator
            .line(&format!("{cause}{moves}. The client lost {} probes.", self.example.lost()))?;
        self.promise_no_loss("probes lost in the move", since)
    }

    /// Waits until every VIP is on its planned node. Returns the time from `since` until then.
    fn settle(&mut self, since: Instant) -> Result<Option<Duration>, LabError> {
        /// A node that has not got its VIPs back by then is damped.
        const RETURN: Duration = Duration::from_secs(4);
        let mut settled = self.example.settle(RETURN);
        let mut has_resumed = false;
        // A busy machine can make a node fail again, which then is damped again.
        while settled.is_err() && now().since(since) < self.wait_for(PATIENCE) {
            self.slow_down_if_busy()?;
            for name in NODES {
                self.example.hosts.resume(name);
            }
            if !has_resumed && !self.has_slowed_down {
                has_resumed = true;
                self.narrator.line(
                    "(A node that fails repeatedly is held back, so the lab runs `rendezvip resume`.)",
                )?;
            }
            settled = self.example.settle(RETURN * 2);
        }
        match settled {
            Ok(()) => Ok(Some(now().since(since))),
            Err(wrong) => {
                self.narrator.line(&format!("timed out: {wrong}"))?;
                self.logs()?;
                Ok(None)
            }
        }
    }

    fn logs(&mut self) -> Result<(), LabError> {
        let logs = self.example.hosts.logs();
        self.narrator.line(&logs)
    }

    /// The changes of owners since the last call, in words.
    fn moves(&mut self) -> String {
        let before = std::mem::replace(&mut self.owners, self.example.hosts.claimed());
        owners::moves(&before, &self.owners)
    }

    // Promises.

    /// Waits for the commit about the latest event.
    fn promise_status(&mut self) -> Result<(), LabError> {
        let result = self.example.await_commit(self.wait_for(STATUS_LIMIT));
        self.narrator.check("the event is in git", result)
    }

    fn promise_within(
        &mut self,
        what: &str,
        limit: Duration,
        took: Option<Duration>,
    ) -> Result<(), LabError> {
        let promised = format!("at most {}", span(limit));
        let Some(took) = took else {
            return self.narrator.promise(what, &promised, "never", false);
        };
        self.narrator.timed(what, &promised, &span(took), took <= limit)?;
        // A node keeps a longer lease after a stall, so the stalls of earlier acts count too.
        self.allow_for_stalls(self.began);
        Ok(())
    }

    /// Notes that a stall between `since` and now can break the latest promise.
    fn allow_for_stalls(&mut self, since: Instant) {
        self.narrator.allow_for_stalls(since..now());
    }

    /// Promises that clients lost nothing. A node that stalls loses its VIPs, like one that fails.
    fn promise_no_harm(&mut self, what: &str, count: u64) -> Result<(), LabError> {
        self.narrator.timed(what, "none", &number(count), count == 0)
    }

    /// Promises that no probe was lost since the client's last mark.
    fn promise_no_loss(&mut self, what: &str, since: Instant) -> Result<(), LabError> {
        if self.narrator.is_strict() {
            for loss in self.example.client().losses(since) {
                self.narrator.line(&format!("lost: {loss}"))?;
            }
        }
        self.promise_no_harm(what, self.example.lost())?;
        self.allow_for_stalls(self.act_began);
        Ok(())
    }

    fn promise_one_owner(&mut self, since: Instant) -> Result<(), LabError> {
        let cases = self.example.hosts.split_brains(since);
        for case in cases.iter().take(3) {
            self.narrator.line(&format!("two owners of {case}"))?;
        }
        let measured = number(count(cases.len()));
        self.narrator.promise("VIPs with two owners at once", "none", &measured, cases.is_empty())
    }

    // The page.

    fn open(&mut self, act: &str) -> Result<(), LabError> {
        self.slow_down_if_busy()?;
        self.act_began = now();
        self.narrator.open(act)
    }

    fn end(mut self) -> Result<bool, LabError> {
        self.slow_down_if_busy()?;
        self.narrator.end(&self.example.repository, &self.stalls.all())
    }
}

/// The words of the first event of the script that has no subject of its own in the `log`.
fn missing_subject(log: &[String]) -> Option<&'static str> {
    const EVENTS: [&str; 14] = [
        "First report",
        "\"Add pool api\"",
        "is refused",
        "\"Remove pool bad\"",
        "edge-b is down",
        "edge-b is back",
        "edge-b is drained",
        "edge-b is no longer drained",
        "edge-a is stopped without a handover",
        "edge-a is back",
        "edge-c is down",
        "is back",
        "edge-a is down",
        "is back",
    ];
    let mut subjects = log.iter().rev();
    EVENTS.into_iter().find(|words| !subjects.any(|subject| subject.contains(words)))
}

fn number(count: u64) -> String {
    if count == 0 { "none".to_owned() } else { count.to_string() }
}

fn count(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
