//! The script of `rendezvip lab --script`: a pool is committed, nodes crash, freeze, lose the
//! network and are drained.
//!
//! In: a narrator. Out: each act with its promises, and whether every promise was kept. Not here:
//! faults (`segment`), measurements (`client`, `bystander`, `stage`), the live page (`screen`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use super::cluster::{Cluster, Layout};
use super::connections::{OpenConnections, serve};
use super::link::Mac;
use super::narrator::Narrator;
use super::narrator::span;
use super::owners::{self, Owners};
use super::repository::{MAIN, STATUS};
use super::stage::Stage;
use super::stalls::Stalls;
use super::{LabError, Step, bystander, client, now};
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::time::Instant;

/// The nodes of the script.
pub const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// The pool that the repository starts with.
pub const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: \
                       [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  failback: {after: 2s}\n";

/// The pool that is committed later.
pub const API: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: api}\nspec:\n  activeActive: true\n  addresses: \
                       [10.99.0.110-10.99.0.112]\n  failback: {after: 2s}\n";

/// An invalid pool: it claims the nodes' own addresses.
pub(crate) const BAD: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: bad}\nspec:\n  activeActive: true\n  addresses: \
                   [10.99.0.10-10.99.0.12]\n";

/// Longer than any node takes to return: joining, failback, and delays of a loaded machine.
const PATIENCE: Duration = Duration::from_secs(40);

/// A script that is not strict waits this many times as long for a result. On a busy machine, it
/// also sends this many times fewer probes.
const LENIENCY: u32 = 4;

/// The time in which an event must be in git.
const STATUS_LIMIT: Duration = Duration::from_secs(30);

/// The number of open connections to each VIP.
const CONNECTIONS: usize = 10;

/// The lab's cluster with its first pool.
fn first_stage() -> Result<Stage, LabError> {
    let layout = Layout { agent: super::quick_commits(), ..Layout::default() };
    Stage::new(&NODES, layout, &[("pools/web.yaml", WEB)])
}

/// Runs the script and writes its report to `out`; true when every promise was kept.
pub fn play(out: &mut dyn Write, colour: bool) -> Result<bool, LabError> {
    tell(Narrator::new(out, colour))
}

/// Runs the script; true when every promise was kept.
pub fn tell(narrator: Narrator<'_>) -> Result<bool, LabError> {
    let mut story = Story::begin(narrator)?;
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
    stage: Stage,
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
    fn begin(mut narrator: Narrator<'a>) -> Result<Self, LabError> {
        let began = now();
        let stage = first_stage()?;
        let stalls = Stalls::watch();
        narrator.write(&format!(
            "Three nodes ({}) share a bridge. A client probes every VIP each 5 ms,\n\
             and a bystander asks each 20 ms who owns it. The daemons, packets and times are real.\n\
             The run takes about a minute.\n",
            NODES.join(", ")
        ))?;
        Ok(Self {
            narrator,
            stage,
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
        self.stage.start_all()?;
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
        self.stage.client.pause(true);
        self.stage.bystander.pause(true);
        let before = self.frames_sent()?;
        let start = now();
        thread::sleep(REST);
        let after = self.frames_sent()?;
        let took = now().since(start).as_millis().max(1);
        self.stage.client.pause(false);
        self.stage.bystander.pause(false);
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
        let segment = &self.stage.cluster.segment;
        let mut sent = Vec::new();
        for name in NODES {
            sent.push(segment.counters(name).step(|| "count frames".to_owned())?.sent);
        }
        Ok(sent)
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
            |cluster| cluster.kill_daemon("edge-a"),
        )?;
        self.stage.cluster.start("edge-a")?;
        self.returns("The daemon restarts")
    }

    fn hangs(&mut self) -> Result<(), LabError> {
        self.open("edge-c freezes (SIGSTOP to all its processes)")?;
        self.fault("edge-c", Duration::from_millis(300), None, |cluster| {
            cluster.segment.node("edge-c").host().stop_all()
        })?;
        let host = self.stage.cluster.segment.node("edge-c").host();
        host.continue_all().step(|| "send SIGCONT".to_owned())?;
        self.returns("The host wakes")
    }

    fn loses_a_cable(&mut self) -> Result<(), LabError> {
        self.open("edge-a loses its network cable")?;
        self.fault("edge-a", Duration::from_millis(300), None, |cluster| {
            cluster.segment.pull_cable("edge-a")
        })?;
        self.stage.cluster.segment.plug_cable("edge-a").step(|| "plug the cable in".to_owned())?;
        self.returns("The cable is back")
    }

    fn drains(&mut self) -> Result<(), LabError> {
        self.open("edge-b is drained for maintenance, while clients have open connections")?;
        let connections = self.connect(&["edge-b"])?;
        let moving = self.stage.vips_of("edge-b");
        let start = now();
        let mac = self.stage.mac("edge-b");
        self.stage.client.mark();
        self.command("edge-b", &["drain"])?;
        let gone = |claimants: &BTreeMap<IpAddr, Mac>| {
            moving.iter().all(|vip| claimants.get(vip).is_some_and(|at| *at != mac))
        };
        let gone =
            self.stage.bystander.wait(self.wait_for(PATIENCE), gone).map(|_| now().since(start));
        self.promise_within(
            "`rendezvip drain`: its VIPs have moved",
            Duration::from_secs(10),
            gone,
        )?;
        self.stage.watch();
        self.tell_handover("", start)?;
        self.promise_status()?;
        self.stage.client.mark();
        let resumed = now();
        self.command("edge-b", &["resume"])?;
        let settled = self.settle(resumed)?;
        self.promise_within(
            "`rendezvip resume`: its VIPs are back",
            Duration::from_secs(20),
            settled,
        )?;
        self.stage.watch();
        self.tell_handover("The drain ends: ", resumed)?;
        let broken = connections.report().lost();
        self.narrator.line(&format!(
            "{broken} of {} TCP connections broke.",
            CONNECTIONS * self.stage.vips().len()
        ))?;
        self.promise_no_harm("connections that broke", count(broken))?;
        self.promise_one_owner(start)?;
        self.promise_status()
    }

    fn loses_a_host(&mut self) -> Result<(), LabError> {
        self.open("edge-b loses power")?;
        let connections = self.connect(&NODES)?;
        let on_victim = connections.report().by_server.get(&'b').copied().unwrap_or_default();
        self.fault("edge-b", Duration::from_millis(300), None, |cluster| {
            cluster.segment.power_off("edge-b")
        })?;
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
        self.stage.cluster.segment.power_on("edge-b")?;
        self.stage.cluster.start("edge-b")?;
        self.returns("The host boots")
    }

    fn refuses_a_bad_commit(&mut self) -> Result<(), LabError> {
        self.open("A bad commit declares the nodes' own addresses as VIPs")?;
        self.stage.client.mark();
        let start = now();
        let before = self.stage.cluster.repository.tip(MAIN).map(|commit| commit.to_string());
        let before = before.unwrap_or_default();
        self.stage.cluster.repository.push("Add pool bad", &[("pools/bad.yaml", BAD)])?;
        self.command("edge-a", &["reconcile"])?;
        let is_stalled = |status: &Snapshot| {
            status
                .conditions
                .iter()
                .any(|one| one.kind == ConditionType::Stalled && one.status == Truth::True)
        };
        let stalled = self.stage.cluster.wait_status("edge-a", self.wait_for(PATIENCE), is_stalled);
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
        let lost = self.stage.lost();
        self.promise_no_loss("probes lost", start)?;
        self.promise_status()?;
        self.stage.client.mark();
        let reverted = now();
        self.push("Remove pool bad", "pools/bad.yaml", "")?;
        let tip = match self.stage.cluster.repository.tip(MAIN) {
            Some(commit) => commit.to_string(),
            None => String::new(),
        };
        let active = self.stage.cluster.wait_status("edge-a", self.wait_for(PATIENCE), |status| {
            !is_stalled(status)
                && status.revision.as_ref().is_some_and(|revision| revision.matches(&tip))
        });
        let active = active.map(|_| now().since(reverted));
        self.promise_within("the revert is active", Duration::from_secs(10), active)?;
        let lost = lost + self.stage.lost();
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
        let missing = missing_subject(&self.stage.cluster.repository.log(STATUS));
        let measured = missing.map_or_else(|| "all".to_owned(), |it| format!("none says `{it}`"));
        // On a busy machine, a stall adds events of its own.
        self.narrator.timed("events with a subject in git", "all", &measured, missing.is_none())?;
        self.allow_for_stalls(self.began);
        let main = self.stage.cluster.repository.files(MAIN);
        let status = self.stage.cluster.repository.files(STATUS);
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
    fn differs_from_plan(&self) -> Result<Option<String>, LabError> {
        // Earlier commits may name the same owners, but not the last acts.
        let committed = self.stage.cluster.repository.time_of(STATUS).unwrap_or(Instant::ZERO);
        if committed <= self.act_began {
            return Ok(Some("the nodes have not committed since the last fault".to_owned()));
        }
        let reported = match owners::in_status(&self.stage.cluster.repository) {
            Ok(reported) => reported,
            Err(problem) => return Ok(Some(problem)),
        };
        let all = self.stage.vips();
        let mut on: BTreeMap<IpAddr, Vec<&str>> = BTreeMap::new();
        for name in NODES {
            let found = self
                .stage
                .cluster
                .on_interface(name, &all)
                .step(|| format!("list the addresses of {name}"))?;
            for vip in found {
                on.entry(vip).or_default().push(name);
            }
        }
        let claimed = self.stage.claimed();
        for (vip, mac) in self.stage.wanted() {
            let wanted = self.stage.name(*mac);
            let git = reported.get(vip).cloned().flatten().unwrap_or_else(|| "nobody".to_owned());
            let kernel =
                on.get(vip).map_or_else(|| "nobody".to_owned(), |names| names.join(" and "));
            let wire =
                claimed.get(vip).map_or_else(|| "nobody".to_owned(), |mac| self.stage.name(*mac));
            if [&git, &kernel, &wire].iter().any(|one| **one != wanted) {
                return Ok(Some(format!(
                    "{vip}: plan {wanted}, git {git}, `ip addr` {kernel}, wire {wire}"
                )));
            }
        }
        let surplus = reported.keys().find(|vip| !self.stage.wanted().contains_key(*vip));
        Ok(surplus.map(|vip| format!("{vip} is in git but not in the plan")))
    }

    // Steps that several acts share.

    /// Commits a file, and lets a node fetch at once, as after a webhook.
    fn push(&mut self, message: &str, path: &str, text: &str) -> Result<(), LabError> {
        self.stage.push(message, &[(path, text)], None)?;
        self.command("edge-a", &["reconcile"])
    }

    /// Runs a command on a node.
    fn command(&self, node: &str, arguments: &[&str]) -> Result<(), LabError> {
        self.attempt(|| self.stage.command(node, arguments)).map(drop)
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
    fn connect(&self, booted: &[&str]) -> Result<OpenConnections, LabError> {
        let segment = &self.stage.cluster.segment;
        for (name, initial) in NODES.iter().zip(*b"abc").filter(|(it, _)| booted.contains(it)) {
            serve(segment.node(name).host(), initial)?;
        }
        self.attempt(|| OpenConnections::open(segment.client(), self.stage.vips(), CONNECTIONS))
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
        self.stage.client.pace(client::INTERVAL * LENIENCY);
        self.stage.bystander.pace(bystander::INTERVAL * 2);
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
        strike: impl FnOnce(&mut Cluster) -> io::Result<()>,
    ) -> Result<(), LabError> {
        let start = now();
        let damage = self.stage.strike(victim, self.wait_for(PATIENCE), strike)?;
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
        self.stage.client.mark();
        let settled = self.settle(start)?;
        self.promise_within("it is back and has its VIPs", PATIENCE, settled)?;
        self.stage.watch();
        self.tell_handover(&format!("{how}: "), start)?;
        self.promise_one_owner(start)?;
        self.promise_status()
    }

    /// Reports a planned move, in which no probe may be lost.
    fn tell_handover(&mut self, cause: &str, since: Instant) -> Result<(), LabError> {
        let moves = self.moves();
        self.narrator
            .line(&format!("{cause}{moves}. The client lost {} probes.", self.stage.lost()))?;
        self.promise_no_loss("probes lost in the move", since)
    }

    /// Waits until every VIP is on its planned node. Returns the time from `since` until then.
    fn settle(&mut self, since: Instant) -> Result<Option<Duration>, LabError> {
        /// A node that has not got its VIPs back by then is damped.
        const RETURN: Duration = Duration::from_secs(4);
        let mut settled = self.stage.settle(RETURN);
        let mut has_resumed = false;
        // A busy machine can make a node fail again, which then is damped again.
        while settled.is_err() && now().since(since) < self.wait_for(PATIENCE) {
            self.slow_down_if_busy()?;
            if self.stage.resume_all(RETURN).is_ok() && !has_resumed && !self.has_slowed_down {
                has_resumed = true;
                self.narrator.line(
                    "(A node that fails repeatedly is held back, so the lab runs `rendezvip resume`.)",
                )?;
            }
            settled = self.stage.settle(RETURN * 2);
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
        let logs = self.stage.logs();
        self.narrator.line(&logs)
    }

    /// The changes of owners since the last call, in words.
    fn moves(&mut self) -> String {
        let before = std::mem::replace(&mut self.owners, self.stage.owners());
        owners::moves(&before, &self.owners)
    }

    // Promises.

    /// Waits for the commit about the latest event.
    fn promise_status(&mut self) -> Result<(), LabError> {
        let result = self.stage.await_status(self.wait_for(STATUS_LIMIT));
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
            for loss in self.stage.losses(since) {
                self.narrator.line(&format!("lost: {loss}"))?;
            }
        }
        self.promise_no_harm(what, self.stage.lost())?;
        self.allow_for_stalls(self.act_began);
        Ok(())
    }

    fn promise_one_owner(&mut self, since: Instant) -> Result<(), LabError> {
        let mut lines = self.stage.overlaps(since);
        lines.dedup();
        for overlap in lines.iter().take(3) {
            self.narrator.line(&format!("two owners: {overlap}"))?;
        }
        let overlaps = self.stage.bystander.overlaps(since);
        let vips: BTreeSet<IpAddr> = overlaps.iter().map(|overlap| overlap.vip).collect();
        let measured = number(count(vips.len()));
        self.narrator.promise("VIPs with two owners at once", "none", &measured, vips.is_empty())
    }

    // The page.

    fn open(&mut self, act: &str) -> Result<(), LabError> {
        self.slow_down_if_busy()?;
        self.act_began = now();
        self.narrator.open(act)
    }

    fn end(mut self) -> Result<bool, LabError> {
        self.slow_down_if_busy()?;
        self.narrator.end(&self.stage.cluster.repository, &self.stalls.all())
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
