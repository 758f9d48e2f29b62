//! Notifies people of incidents: runs the programs in `hooks.incident`, once in the whole cluster.
//!
//! In: the journal. Out: runs of the user's programs, each with the incident as text and as JSON,
//! and a record of the notification. Not here: the programs that run when VIPs move (`hooks`).
//!
//! The nodes with such a program wait for increasing times, ordered by name, and run nothing if
//! another node has recorded its notification. So there is one notification, even if a node died.
//! If all programs of a node fail, it records that, and the next node tries. A partition can hide
//! these records, and then both sides send one.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use crate::programs::hooks;
use crate::shared::state::SharedState;
use crate::system::thread;
use rendezvip_status::AddressBook;
use rendezvip_status::history::timeline::Event;
use rendezvip_status::history::timeline::{Summary, notifications_since};
use rendezvip_status::history::{Journal, Kind, Record, Timeline};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The moves after a death take a moment, and belong to the message.
const COLLECT_TIME: Duration = Duration::from_secs(1);
/// A stopped daemon that is back within this time has only restarted, which is worth no message.
const RESTART_TIME: Duration = Duration::from_secs(10);
/// Minimum time between the turns of two nodes.
const RANK_DELAY: Duration = Duration::from_secs(3);
/// The number of turns that a node skips before it reports its own return. Its first peer has at
/// most the second turn, and the record of that peer's notification has to arrive.
const SKIPPED_TURNS: u32 = 3;
/// The number of heartbeats within which a record reaches the peers. A heartbeat carries at most
/// one message, and none while it spreads a change (`segment::mailbox`). After a failed check in a
/// cluster of three, the records of the moves take up to five.
const HEARTBEATS_PER_RECORD: u32 = 6;
/// Pause after all programs of a node have failed. The network may be down for them, too. After
/// every few attempts the pause doubles, as each one adds records to the history.
const RETRY: Duration = Duration::from_secs(60);
/// Attempts before the pause doubles.
const ATTEMPTS_PER_PAUSE: u32 = 3;
/// Maximum number of times that the pause doubles: up to an hour.
const MAX_DOUBLINGS: u32 = 6;
/// Incidents that the nodes noticed earlier, for example before they had such programs, cause no
/// notification.
const MAX_AGE_MS: u64 = 600_000;
/// Maximum age of an incident whose programs failed, and of one that nobody noticed at first, as
/// after a power failure of all nodes.
const MAX_DELAY_MS: u64 = 86_400_000;
/// Maximum number of addresses in each event on the standard input.
const MAX_VIPS: usize = 16;
/// Maximum number of simultaneous notifications. Further ones wait.
const MAX_RUNNING: usize = 16;

/// The turn of this node to send a message.
#[derive(Clone, Copy)]
pub(crate) struct Turn {
    /// The position of this node among the live ones.
    rank: u32,
    /// The time within which a peer's record reaches this node. Zero without a live peer.
    delivery: Duration,
}

impl Turn {
    /// `live` is sorted by name. A node that others do not count yet comes last.
    pub(crate) fn new(me: &NodeName, live: &[NodeName], heartbeat: Duration) -> Self {
        let rank = live.iter().position(|name| name == me).unwrap_or(live.len());
        let has_peers = live.iter().any(|name| name != me);
        Self {
            rank: u32::try_from(rank).unwrap_or(u32::MAX),
            delivery: if has_peers { heartbeat * HEARTBEATS_PER_RECORD } else { Duration::ZERO },
        }
    }

    /// The turn for this node's own return, which a peer may have reported already.
    fn after_peers(self) -> Self {
        Self { rank: self.rank.saturating_add(SKIPPED_TURNS), ..self }
    }

    /// How long this node waits after it has learnt of an incident. The first node waits for
    /// `minimum`, or for the time that the records of the new owners take, whichever is longer.
    fn delay(self, minimum: Duration) -> Duration {
        // The node before may learn of the incident one delivery later, and the record of its
        // notification takes another.
        let per_rank = RANK_DELAY.max(self.delivery * 2);
        minimum.max(self.delivery) + per_rank.saturating_mul(self.rank)
    }
}

/// One run of the programs.
struct Run {
    /// The id of the incident.
    incident: String,
    /// The key of the record of this notification.
    key: String,
    text: String,
    json: String,
}

/// The end of a run.
struct Ended {
    incident: String,
    key: String,
    /// Whether a program succeeded.
    delivered: bool,
}

/// The programs, and how many runs of them have not ended.
struct Programs {
    runs: Sender<Run>,
    ended: Receiver<Ended>,
    running: usize,
}

/// The incidents of which nobody is told yet.
#[derive(Default)]
pub(crate) struct IncidentHook {
    /// `None` if the node configuration has no program for incidents.
    programs: Option<Programs>,
    /// Runs by key, and when this node starts them.
    due: BTreeMap<String, Instant>,
    /// Incidents for which all programs of this node failed, and when it tries again.
    failed: BTreeMap<String, Instant>,
    /// The first call. The history of the time before comes from peers, at first perhaps without
    /// the notifications.
    started: Option<WallTime>,
    /// The state of the journal that was looked at last.
    changes: u64,
    /// Whether this node had the history of its peers then.
    had_history: bool,
    /// The published status, which has the names of the VIPs and the texts about pools.
    status: Option<SharedState>,
}

/// The next run for an incident: its number and its key. It is the first one, or another one after
/// failures. `None` after a success, and while a run has not ended.
fn next_run(journal: &Journal, incident: &str) -> Option<(u32, String)> {
    let keys = std::iter::once(incident.to_owned())
        .chain((2..).map(|number| format!("{incident} attempt {number}")));
    let has_failed =
        |key: &str| journal.has(&Kind::Told, key) && journal.has(&Kind::Told, &failure_of(key));
    let mut runs = (1..).zip(keys).skip_while(|(_, key)| has_failed(key));
    runs.next().filter(|(_, key)| !journal.has(&Kind::Told, key))
}

/// The pause of a node after this number of failed attempts in the whole cluster.
fn pause_after(attempts: u32) -> Duration {
    RETRY * (1 << (attempts / ATTEMPTS_PER_PAUSE).min(MAX_DOUBLINGS))
}

/// The incident for programs. The last events are left out if a program could not read all.
fn json(wall: WallTime, me: &NodeName, mut events: Vec<Event>, book: &AddressBook) -> String {
    let mut omitted = 0;
    loop {
        let timeline = Timeline::of(events, omitted, wall, Some(me.clone()), book);
        let json = timeline.to_json();
        if json.len() <= hooks::MAX_INPUT || timeline.events.len() < 2 {
            return json;
        }
        events = timeline.events;
        let dropped = events.len().div_ceil(4);
        events.truncate(events.len() - dropped);
        omitted += dropped;
    }
}

/// The key of the record that all programs of a run failed.
fn failure_of(key: &str) -> String {
    format!("{key} failed")
}

/// Runs the programs for one incident.
fn tell(programs: &[PathBuf], run: Run) -> Ended {
    let Run { incident, key, text, json } = run;
    let succeeds =
        |program: &&PathBuf| hooks::run(program, std::slice::from_ref(&text), Some(&json));
    // All of them run, also after one has succeeded.
    let succeeded = programs.iter().filter(succeeds).count();
    Ended { incident, key, delivered: succeeded > 0 }
}

impl IncidentHook {
    /// Starts the thread that runs the programs, if there are any.
    pub(crate) fn start(programs: Vec<PathBuf>) -> std::io::Result<Self> {
        if programs.is_empty() {
            return Ok(Self::default());
        }
        let programs: Arc<[PathBuf]> = programs.into();
        let (runs, inbox) = channel::<Run>();
        let (outbox, ended) = channel();
        thread::start("incident_hook", move || {
            for run in inbox {
                let failure = Ended {
                    incident: run.incident.clone(),
                    key: run.key.clone(),
                    delivered: false,
                };
                let programs = programs.clone();
                let ends = outbox.clone();
                // A program that hangs must not delay the message about another incident.
                let started =
                    thread::start("incident", move || _ = ends.send(tell(&programs, run)));
                if let Err(error) = started {
                    tracing::warn!(%error, incident = failure.incident, "cannot run the hooks for an incident; another node tries");
                    let _ = outbox.send(failure);
                }
            }
        })?;
        Ok(Self { programs: Some(Programs { runs, ended, running: 0 }), ..Self::default() })
    }

    /// Names VIPs as this status does.
    #[must_use]
    pub(crate) fn naming_vips_by(self, status: SharedState) -> Self {
        Self { status: Some(status), ..self }
    }

    /// Runs the programs for each incident whose time has come. `has_history`: this node has the
    /// records of its peers, and among them the notifications of the time before its start.
    pub(crate) fn poll(
        &mut self,
        now: Instant,
        wall: WallTime,
        turn: Turn,
        has_history: bool,
        me: &NodeName,
        journal: &mut Journal,
    ) {
        let Some(programs) = &mut self.programs else { return };
        let told = |key| Record { key, ..Record::new(wall, Kind::Told, Some(me)) };
        for Ended { incident, key, delivered } in programs.ended.try_iter() {
            programs.running -= 1;
            if !delivered {
                journal.append(told(failure_of(&key)));
                let attempts = next_run(journal, &incident).map_or(1, |(next, _)| next - 1);
                self.failed.insert(incident, now + pause_after(attempts));
            }
        }
        if programs.running >= MAX_RUNNING {
            return;
        }
        let started = *self.started.get_or_insert(wall);
        let has_more = std::mem::replace(&mut self.had_history, has_history) != has_history;
        let is_due =
            has_more || self.due.values().chain(self.failed.values()).any(|due| now >= *due);
        self.failed.retain(|_, retry| now < *retry);
        if !is_due && std::mem::replace(&mut self.changes, journal.changes()) == journal.changes() {
            return;
        }
        let before = |millis| WallTime::from_millis(wall.as_millis().saturating_sub(millis));
        let published = self.status.as_ref().and_then(SharedState::published);
        let book =
            published.map(|published| AddressBook::of(&published.snapshot)).unwrap_or_default();
        let mut new = Vec::new();
        for recent in notifications_since(journal, before(MAX_DELAY_MS), &book) {
            let incident = &recent.summary;
            if self.failed.contains_key(&incident.id) || (!has_history && incident.at < started) {
                continue;
            }
            let Some((attempt, key)) = next_run(journal, &incident.id) else { continue };
            if attempt > 1 || incident.noticed >= before(MAX_AGE_MS) || self.due.contains_key(&key)
            {
                let events = recent.events(MAX_VIPS, &book);
                let is_own_return =
                    events.iter().any(|it| it.kind == Kind::Joined && it.node.as_ref() == Some(me));
                let turn = if is_own_return { turn.after_peers() } else { turn };
                let minimum = if recent.is_stop() { RESTART_TIME } else { COLLECT_TIME };
                new.push((key, turn.delay(minimum), incident.clone(), events));
            }
        }
        self.due.retain(|due, _| new.iter().any(|(key, ..)| key == due));
        for (key, wait, Summary { id, text, .. }, events) in new {
            let due = *self.due.entry(key.clone()).or_insert(now + wait);
            if now < due || programs.running >= MAX_RUNNING {
                continue;
            }
            self.due.remove(&key);
            let json = json(wall, me, events, &book);
            programs.running += 1;
            let _ = programs.runs.send(Run { incident: id, key: key.clone(), text, json });
            journal.append(told(key));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_status::history::LogId;

    const MINUTE_MS: u64 = 60_000;
    const HEARTBEAT: Duration = Duration::from_millis(100);
    const SLOW_HEARTBEAT: Duration = Duration::from_secs(2);

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    /// A hook without programs: the test ends its runs.
    fn hook() -> (IncidentHook, Receiver<Run>, Sender<Ended>) {
        let ((runs, inbox), (ends, ended)) = (channel(), channel());
        let programs = Some(Programs { runs, ended, running: 0 });
        (IncidentHook { programs, ..IncidentHook::default() }, inbox, ends)
    }

    fn journal() -> Journal {
        Journal::new(LogId { node: node("edge-a"), epoch: 1 })
    }

    fn died(minute: u64, epoch: u64) -> Record {
        let incarnation = format!("edge-b@{epoch}");
        let record = Record::new(
            WallTime::from_millis(minute * MINUTE_MS),
            Kind::Died,
            Some(&node("edge-b")),
        );
        Record { key: incarnation.clone(), cause: incarnation, ..record }
    }

    /// The turn of one of three live nodes.
    fn turn(rank: usize, heartbeat: Duration) -> Turn {
        let live = ["edge-a", "edge-c", "edge-d"].map(node);
        Turn::new(&live[rank], &live, heartbeat)
    }

    /// Polls the hook of a node with the default heartbeat.
    fn poll(hook: &mut IncidentHook, second: u64, rank: usize, journal: &mut Journal) {
        poll_in_turn(hook, second, turn(rank, HEARTBEAT), journal);
    }

    /// Polls the hook of a node in one second of the hour after the first.
    fn poll_in_turn(hook: &mut IncidentHook, second: u64, turn: Turn, journal: &mut Journal) {
        let wall = WallTime::from_millis(60 * MINUTE_MS + second * 1_000);
        hook.poll(
            Instant::from_micros(second * 1_000_000),
            wall,
            turn,
            true,
            &node("edge-a"),
            journal,
        );
    }

    /// All hosts lost their power at minute 0. An hour later two of them are back, and record the
    /// end of all.
    #[test]
    fn late_record_of_an_incident_is_told() {
        let ((mut hook, runs, _ends), back) = (hook(), 60 * MINUTE_MS);
        let mut journal =
            Journal::new(LogId { node: node("edge-a"), epoch: back - 30 * MINUTE_MS });
        journal.append(Record::new(
            WallTime::from_millis(back),
            Kind::Majority,
            Some(&node("edge-a")),
        ));
        journal.append(died(0, 1));
        (0..3).for_each(|second| poll(&mut hook, second, 0, &mut journal));
        assert_eq!(runs.try_iter().map(|run| run.text).collect::<Vec<_>>(), ["edge-b went down"]);
    }

    /// The uplink is down for three hours.
    #[test]
    fn long_outage_of_the_uplink_only_delays() {
        let (mut journal, (mut hook, runs, ends)) = (journal(), hook());
        journal.append(died(60, 1));
        let mut tried = Vec::new();
        for second in (0..5 * 3_600).step_by(5) {
            poll(&mut hook, second, 0, &mut journal);
            for Run { incident, key, .. } in runs.try_iter() {
                tried.push(second);
                ends.send(Ended { incident, key, delivered: second > 3 * 3_600 }).unwrap();
            }
        }
        assert!(
            tried.last().is_some_and(|last| *last > 3 * 3_600) && tried.len() < 30,
            "{tried:?}"
        );
    }

    /// A node that is back after a failure does not know yet which incidents the others have told.
    #[test]
    fn earlier_incidents_wait_for_the_history() {
        let (mut journal, (mut hook, runs, _ends)) = (journal(), hook());
        journal.append(died(59, 1));
        for second in 0..200 {
            let wall = WallTime::from_millis(60 * MINUTE_MS + second * 1_000);
            let now = Instant::from_micros(second * 1_000_000);
            hook.poll(now, wall, turn(0, HEARTBEAT), second > 190, &node("edge-a"), &mut journal);
            assert!(second > 190 || runs.try_recv().is_err());
        }
        assert!(runs.try_recv().is_ok());
    }

    #[test]
    fn each_incident_is_told_once() {
        let mut journal = journal();
        // An hour ago, and now. A planned change is no incident.
        journal.append(died(0, 1));
        journal.append(died(60, 2));
        journal.append(Record::new(
            WallTime::from_millis(60 * MINUTE_MS),
            Kind::Drained,
            Some(&node("edge-c")),
        ));
        let ((mut first, first_runs, _first), (mut second, second_runs, _second)) =
            (hook(), hook());
        for second_of_time in 0..20 {
            poll(&mut first, second_of_time, 0, &mut journal);
            poll(&mut second, second_of_time, 1, &mut journal);
        }
        let told: Vec<Run> = first_runs.try_iter().chain(second_runs.try_iter()).collect();
        assert_eq!(told.len(), 1);
        assert_eq!(told[0].text, "edge-b went down");
        assert!(told[0].json.contains("\"incident\":\"edge-b@2\""), "{}", told[0].json);
    }

    #[test]
    fn only_lasting_stop_is_told() {
        let lasting = [
            "edge-b left; edge-a continues without edge-b",
            "edge-b is a member again, after 30 s",
        ];
        for (away, expected) in [(3, &[][..]), (30, &lasting[..])] {
            let mut journal = journal();
            let (mut hook, runs, _ends) = hook();
            journal.append(Record { kind: Kind::Left, ..died(60, 1) });
            journal.append(Record {
                kind: Kind::Continued,
                key: "edge-a@1".to_owned(),
                node: Some(node("edge-a")),
                ..died(60, 1).because("without edge-b")
            });
            for second in 0..60 {
                if second == away {
                    let at = WallTime::from_millis(60 * MINUTE_MS + away * 1_000);
                    journal.append(Record::new(at, Kind::Joined, Some(&node("edge-b"))));
                }
                poll(&mut hook, second, 0, &mut journal);
            }
            assert_eq!(runs.try_iter().map(|run| run.text).collect::<Vec<_>>(), expected);
        }
    }

    /// The first node by name has died, or has no such program.
    #[test]
    fn next_node_tells_if_the_first_does_not() {
        let (mut journal, (mut hook, runs, _ends)) = (journal(), hook());
        journal.append(died(60, 1));
        (0..4).for_each(|second| poll(&mut hook, second, 1, &mut journal));
        assert!(runs.try_recv().is_err());
        poll(&mut hook, 4, 1, &mut journal);
        assert!(runs.try_recv().is_ok());
    }

    /// The record of the new owner takes three heartbeats.
    #[test]
    fn message_waits_for_slow_heartbeats() {
        let (mut journal, (mut hook, runs, _ends)) = (journal(), hook());
        let death = died(60, 1);
        let takeover = Record {
            cause: death.cause.clone(),
            from: death.node.clone(),
            ..Record::new(death.at, Kind::Moved, Some(&node("edge-c")))
        };
        journal.append(death);
        for second in 0..60 {
            if second == 3 * SLOW_HEARTBEAT.as_secs() {
                journal.append(takeover.clone());
            }
            poll_in_turn(&mut hook, second, turn(0, SLOW_HEARTBEAT), &mut journal);
        }
        let text = runs.try_recv().unwrap().text;
        assert!(text.starts_with("edge-b went down; edge-c took"), "{text}");
    }

    /// The first node learns of the incident three heartbeats after the second. The record of its
    /// notification takes another four.
    #[test]
    fn slow_heartbeats_cause_no_duplicate() {
        let delay = |rank| turn(rank, SLOW_HEARTBEAT).delay(COLLECT_TIME);
        assert!(SLOW_HEARTBEAT * 3 + delay(0) + SLOW_HEARTBEAT * 4 < delay(1));
    }

    /// edge-a is the first node by name. A peer has reported its death.
    #[test]
    fn own_return_waits_for_the_peers() {
        let (mut journal, (mut hook, runs, _ends)) = (journal(), hook());
        let me = node("edge-a");
        let death = Record { node: Some(me.clone()), ..died(59, 1) };
        journal.append(Record { kind: Kind::Told, ..death.clone() });
        journal.append(death);
        journal.append(Record::new(WallTime::from_millis(60 * MINUTE_MS), Kind::Joined, Some(&me)));
        let told_at = (0..200).find(|second| {
            poll_in_turn(&mut hook, *second, turn(0, SLOW_HEARTBEAT), &mut journal);
            runs.try_recv().is_ok()
        });
        let peer = turn(1, SLOW_HEARTBEAT);
        assert!(Duration::from_secs(told_at.unwrap()) > peer.delay(COLLECT_TIME) + peer.delivery);
    }

    #[test]
    fn lone_survivor_waits_for_nobody() {
        let me = node("edge-a");
        let turn = Turn::new(&me, std::slice::from_ref(&me), SLOW_HEARTBEAT);
        assert_eq!(turn.delay(COLLECT_TIME), COLLECT_TIME);
    }

    /// The mail server refuses what the first two nodes send.
    #[test]
    fn next_node_tells_if_the_programs_fail() {
        let mut journal = journal();
        journal.append(died(60, 1));
        let mut nodes = [hook(), hook(), hook()];
        let mut tried = Vec::new();
        for second in 0..40 {
            for (rank, (hook, runs, ends)) in nodes.iter_mut().enumerate() {
                poll(hook, second, rank, &mut journal);
                for Run { incident, key, .. } in runs.try_iter() {
                    tried.push(rank);
                    ends.send(Ended { incident, key, delivered: rank == 2 }).unwrap();
                }
            }
        }
        assert_eq!(tried, [0, 1, 2]);
    }

    /// The uplink fails together with a node, and is back a minute later.
    #[test]
    fn failed_programs_run_again() {
        let (mut journal, (mut hook, runs, ends)) = (journal(), hook());
        journal.append(died(60, 1));
        let mut tried = Vec::new();
        for second in 0..200 {
            poll(&mut hook, second, 0, &mut journal);
            for Run { incident, key, .. } in runs.try_iter() {
                tried.push(second);
                ends.send(Ended { incident, key, delivered: second > 100 }).unwrap();
            }
        }
        assert!(matches!(tried[..], [1, 60..70, 120..140]), "{tried:?}");
    }

    /// 200 imported pools move at once.
    #[test]
    fn programs_get_whole_json() {
        let mut journal = journal();
        journal.append(died(60, 1));
        for number in 0..600 {
            let pool = format!("imported-pool-with-a-long-name-{number}").parse().ok();
            let moved = Record::new(
                WallTime::from_millis(60 * MINUTE_MS),
                Kind::Moved,
                Some(&node("edge-a")),
            );
            journal.append(Record {
                pool,
                cause: "edge-b@1".to_owned(),
                from: Some(node("edge-b")),
                ..moved
            });
        }
        let (mut hook, runs, _ends) = hook();
        (0..2).for_each(|second| poll(&mut hook, second, 0, &mut journal));
        let json = runs.try_recv().unwrap().json;
        assert!(json.len() <= hooks::MAX_INPUT);
        let timeline: Timeline = serde_json::from_str(&json).unwrap();
        assert!(
            timeline.omitted > 0 && timeline.omitted + timeline.events.len() == 601,
            "{}",
            timeline.omitted
        );
    }

    #[test]
    fn many_incidents_are_all_told() {
        let (mut journal, (mut hook, runs, ends)) = (journal(), hook());
        (0..40).for_each(|epoch| journal.append(died(60, epoch)));
        let mut told = Vec::new();
        for second in 0..6 {
            poll(&mut hook, second, 0, &mut journal);
            let started: Vec<Run> = runs.try_iter().collect();
            assert!(started.len() <= MAX_RUNNING);
            for Run { incident, key, .. } in started {
                told.push(incident.clone());
                ends.send(Ended { incident, key, delivered: true }).unwrap();
            }
        }
        told.sort_unstable();
        told.dedup();
        assert_eq!(told.len(), 40);
    }

    /// One program hangs for one incident, and another one fails each time.
    #[test]
    fn hanging_program_delays_no_other_message() {
        let folder = tempfile::tempdir().unwrap();
        let (program, log) = (folder.path().join("tell"), folder.path().join("log"));
        let script = format!(
            "#!/bin/sh\ncase $1 in *edge-x*) exec sleep 20;; esac\ncat > /dev/null\necho \"$1\" >> {}\n",
            log.display()
        );
        crate::executable::write(&program, script);
        let mut hook = IncidentHook::start(vec!["/bin/false".into(), program]).unwrap();
        let mut journal = journal();
        for name in ["edge-x", "edge-b"] {
            journal.append(Record { node: Some(node(name)), key: name.to_owned(), ..died(60, 1) });
        }
        poll(&mut hook, 0, 0, &mut journal);
        poll(&mut hook, 1, 0, &mut journal);
        let ended =
            hook.programs.as_ref().unwrap().ended.recv_timeout(Duration::from_secs(15)).unwrap();
        assert!(ended.delivered && ended.incident == "edge-b", "{}", ended.incident);
        assert_eq!(std::fs::read_to_string(log).unwrap(), "edge-b went down\n");
    }
}
