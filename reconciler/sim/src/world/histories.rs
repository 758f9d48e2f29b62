//! The histories of a scripted cluster. Each node records events and exchanges records with the
//! daemon's own code.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::history::observer::{self, Moment, Observer};
use rendezvip_engine::report::Report;
use rendezvip_status::files::Files;
use rendezvip_status::history::exchange::{Exchange, Mail};
use rendezvip_status::history::{self, Journal, LogId};
use rendezvip_status::{Snapshot, WallTime};
use rendezvip_types::time::Instant;

use super::World;
use super::takeovers::Takeovers;
use crate::{FIRST_WALL_MILLIS, operator};

/// The time for which a daemon with a quorum waits for other records of its predecessor's end.
const REPORT_TIME: Duration = Duration::from_secs(15);

/// The wall clock of all hosts.
pub(super) fn wall(world: &World, now: Instant) -> WallTime {
    WallTime::from_millis(FIRST_WALL_MILLIS + (now + world.skipped).as_micros() / 1_000)
}

/// The recording part of a node's latest daemon.
struct Recorder {
    up_since: Instant,
    journal: Journal,
    observer: Observer,
    exchange: Exchange,
    /// The latest report, and the status that follows from it.
    latest: Option<(Arc<Report>, Snapshot)>,
    /// The incarnation of the previous daemon if its end has no record yet, and its last time.
    interrupted: Option<(String, WallTime)>,
    established_at: Option<Instant>,
}

impl Recorder {
    /// The recorder of a daemon that finds the journal of the `previous` one on its disk.
    fn new(world: &World, node: usize, previous: Option<Self>) -> Self {
        let up_since = world.machines[node].up_since;
        let me = world.commit.name(node);
        let log = LogId { node: me.clone(), epoch: wall(world, up_since).as_millis() };
        let saved = previous.as_ref().map(|it| it.journal.to_bytes()).unwrap_or_default();
        let journal = Journal::restore(log, &saved);
        let last_alive = previous.and_then(|it| it.latest).map(|(_, status)| status.at);
        Self {
            up_since,
            interrupted: observer::interrupted_incarnation(&me, &journal).zip(last_alive),
            journal,
            observer: Observer::new(me),
            exchange: Exchange::default(),
            latest: None,
            established_at: None,
        }
    }

    /// Records what has happened since the last report. Returns the messages for the peers.
    fn observe(&mut self, world: &mut World, node: usize) -> Vec<Mail> {
        let machine = &world.machines[node];
        let Some(engine) = machine.running_engine() else { return Vec::new() };
        let now = machine.local(world.now);
        let at = wall(world, world.now);
        let clock = world.takeovers.entry(node).or_insert_with(|| Takeovers::new(now, engine));
        let takeovers = clock.take_done(now, engine);
        let report = Arc::new(engine.report(now));
        let mut snapshot = operator::status(&report, world.source(node));
        add_times(&mut snapshot, at, self.latest.as_ref().map(|(_, earlier)| earlier));

        let has_history = self.exchange.has_history(now, machine.local(self.up_since));
        let moment = Moment {
            now,
            wall_ms: at.as_millis(),
            report: &report,
            snapshot: &snapshot,
            problem: None,
            author: "",
            has_history,
        };
        let mut records = self.observer.observe(moment, &takeovers, &self.journal);
        records.extend(self.observer.host().drained(at, machine.was_told_to_drain));
        if report.established {
            self.established_at.get_or_insert(now);
        }
        if has_history
            && self.established_at.is_some_and(|since| now >= since + REPORT_TIME)
            && let Some((incarnation, last_alive)) = self.interrupted.take()
        {
            let Report { node: me, missing, .. } = &*report;
            let journal = &self.journal;
            records.extend(observer::unseen_ends(me, incarnation, last_alive, missing, journal));
        }
        for record in records {
            self.journal.append(record);
        }
        self.latest = Some((report, snapshot));
        self.exchange.poll(now, at, &self.journal)
    }
}

/// Gives a status its time `at`, and each node and VIP the time of its latest change.
fn add_times(status: &mut Snapshot, at: WallTime, earlier: Option<&Snapshot>) {
    status.at = at;
    for member in &mut status.members {
        let known = earlier.and_then(|it| it.member(&member.node));
        member.since = known.filter(|it| it.state == member.state).map_or(at, |it| it.since);
    }
    for row in Arc::make_mut(&mut status.vips) {
        let known = earlier.and_then(|it| it.vips.iter().find(|known| known.vip == row.vip));
        row.since = known.filter(|it| it.actual == row.actual).map_or(at, |it| it.since);
    }
}

/// The recorders of all nodes that have run.
#[derive(Default)]
pub(super) struct Histories {
    recorders: BTreeMap<usize, Recorder>,
}

impl Histories {
    /// Lets each running node look at its engine, and delivers the messages that follow.
    pub(crate) fn observe(&mut self, world: &mut World) {
        let mut mails = Vec::new();
        for node in 0..world.machines.len() {
            if world.machines[node].running_engine().is_none() {
                continue;
            }
            let mut recorder = match self.recorders.remove(&node) {
                Some(known) if known.up_since == world.machines[node].up_since => known,
                previous => Recorder::new(world, node, previous),
            };
            mails.extend(recorder.observe(world, node).into_iter().map(|mail| (node, mail)));
            self.recorders.insert(node, recorder);
        }
        while !mails.is_empty() {
            for (sender, mail) in std::mem::take(&mut mails) {
                mails.extend(self.deliver(world, sender, &mail));
            }
        }
    }

    /// Hands a message to the nodes that hear its sender. Returns their replies.
    fn deliver(&mut self, world: &World, sender: usize, mail: &Mail) -> Vec<(usize, Mail)> {
        let from = world.commit.name(sender);
        let mut replies = Vec::new();
        for (node, Recorder { exchange, journal, .. }) in &mut self.recorders {
            let machine = &world.machines[*node];
            let now = machine.local(world.now);
            let hears = machine.running_engine().is_some_and(|it| it.protocol().hears(now, &from));
            if *node != sender && hears {
                let time = (now, wall(world, world.now));
                let mails = exchange.receive(time, &from, 0, &mail.bytes, journal);
                replies.extend(mails.into_iter().map(|reply| (*node, reply)));
            }
        }
        replies
    }

    /// The latest report of a node, and its status.
    pub(crate) fn latest(&self, node: usize) -> Option<&(Arc<Report>, Snapshot)> {
        self.recorders.get(&node)?.latest.as_ref()
    }

    /// The history that a node has.
    pub(crate) fn journal(&self, node: usize) -> Option<&Journal> {
        self.recorders.get(&node).map(|it| &it.journal)
    }

    /// The history of a node, as files of the status branch.
    pub(crate) fn files(&self, node: usize) -> Files {
        self.recorders.get(&node).map(|it| history::files::render(&it.journal)).unwrap_or_default()
    }
}
