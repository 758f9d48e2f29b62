//! Gossips the packet loss of all links among the members, with an instance of foca (SWIM) whose
//! messages travel in heartbeats. foca is told which nodes a view excludes, so that both agree.
//!
//! The layout of these messages is frozen, so their identities cannot gain an address. That is why
//! [`discovery`](super::discovery), which finds the hosts that run, has its own instance.
//!
//! foca does not find bad links: it asks a node through others if it gets no answer, and one answer
//! ends each suspicion. So the nodes count losses themselves (`loss`), and foca takes the counts to
//! all of them.
//!
//! foca's identities are `name@epoch.n`: name and epoch are the protocol's, n counts foca's own
//! renewals.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::num::{NonZeroU32, NonZeroUsize};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::SeedableRng;
use foca::{
    AccumulatingRuntime, BroadcastHandler, Config, Foca, Invalidates, Member, OwnedNotification,
    PostcardCodec, State, Timer,
};
use serde::{Deserialize, Serialize};

use super::rumours;
use crate::loss;
use crate::loss::blame::LossReport;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Maximum size of foca's messages, which leaves room for the heartbeat that carries them.
const MAX_MESSAGE: usize = 900;

/// How long foca's dead members and outdated reports stay known. Views exclude a node far sooner,
/// and a node that returns has a later epoch.
const RETENTION: Duration = Duration::from_secs(120);

/// An incarnation as foca identifies it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Id {
    name: NodeName,
    epoch: u64,
    renewals: u32,
}

impl foca::Identity for Id {
    type Addr = NodeName;

    /// `None`, because the engine changes identities itself. So foca and the protocol agree on this
    /// node's identity.
    fn renew(&self) -> Option<Self> {
        None
    }

    fn addr(&self) -> NodeName {
        self.name.clone()
    }

    fn win_addr_conflict(&self, other: &Self) -> bool {
        (self.epoch, self.renewals) > (other.epoch, other.renewals)
    }
}

/// Receives the loss reports that foca spreads. foca owns this handler, so [`LossGossip`] reads the
/// reports from a shared inbox.
#[derive(Debug, Default)]
struct Reports {
    inbox: Arc<Mutex<Inbox>>,
}

#[derive(Debug, Default)]
struct Inbox {
    /// The newest report of each node.
    versions: BTreeMap<NodeName, (u64, u64)>,
    unread: Vec<LossReport>,
}

/// A report replaces earlier ones of the same node.
#[derive(Debug)]
struct ReportOf(NodeName);

impl Invalidates for ReportOf {
    fn invalidates(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl BroadcastHandler<Id> for Reports {
    type Key = ReportOf;
    type Error = postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>;

    fn receive_item(
        &mut self,
        data: &[u8],
        _: Option<&Id>,
    ) -> Result<Option<ReportOf>, Self::Error> {
        let report: LossReport = postcard::from_bytes(data)?;
        let mut inbox = self.inbox.lock().unwrap_or_else(PoisonError::into_inner);
        if inbox.versions.get(&report.node).is_some_and(|known| *known >= report.version) {
            return Ok(None);
        }
        let subject = ReportOf(report.node.clone());
        inbox.versions.insert(report.node.clone(), report.version);
        inbox.unread.push(report);
        Ok(Some(subject))
    }
}

type List = Foca<Id, PostcardCodec, ChaCha8Rng, Reports>;
type Runtime = AccumulatingRuntime<Id>;

/// This node's part in spreading the loss reports.
pub struct LossGossip {
    foca: List,
    inbox: Arc<Mutex<Inbox>>,
    /// The newest report of each node, and when it arrived.
    reports: BTreeMap<NodeName, (Instant, LossReport)>,
    /// The interval between messages with loss reports.
    heartbeat: Duration,
    /// When the next message with loss reports may leave.
    spread_at: Instant,
    runtime: Runtime,
    /// foca's timers, by deadline and sequence number.
    timers: BTreeMap<(Instant, u64), Timer<Id>>,
    /// The sequence number of the last timer.
    last_timer: u64,
    outbox: Vec<(NodeName, Vec<u8>)>,
}

impl std::fmt::Debug for LossGossip {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LossGossip").field("me", self.foca.identity()).finish_non_exhaustive()
    }
}

/// foca's times. Its messages wait for the next heartbeat, so a round trip takes up to two
/// heartbeats.
fn config(heartbeat: Duration) -> Config {
    let mut config = Config::new_lan(NonZeroU32::new(8).expect("eight is not zero"));
    // A probe survives one lost round trip.
    config.probe_rtt = heartbeat * 5;
    // SWIM's period has a direct probe, and an indirect one that takes twice as long.
    config.probe_period = config.probe_rtt * 3;
    // A suspected node has four periods to object.
    config.suspect_to_down_after = config.probe_period * 4;
    config.remove_down_after = Some(RETENTION);
    config.max_packet_size = NonZeroUsize::new(MAX_MESSAGE).expect("not zero");
    // Probes carry foca's news, and heartbeats carry the rest. So at rest foca adds nothing but its
    // probes.
    config.periodic_gossip = None;
    config
}

impl LossGossip {
    /// A list that contains only this node.
    pub fn new(me: &NodeName, epoch: u64, heartbeat: Duration) -> Self {
        let random = ChaCha8Rng::from_seed(Digest::of(format!("{me}@{epoch}").as_bytes()).0);
        let id = Id { name: me.clone(), epoch, renewals: 0 };
        let handler = Reports::default();
        Self {
            inbox: handler.inbox.clone(),
            foca: Foca::with_custom_broadcast(
                id,
                config(heartbeat),
                random,
                PostcardCodec,
                handler,
            ),
            reports: BTreeMap::new(),
            heartbeat,
            spread_at: Instant::ZERO,
            runtime: AccumulatingRuntime::new(),
            timers: BTreeMap::new(),
            last_timer: 0,
            outbox: Vec::new(),
        }
    }

    /// Gives foca a message that came with a heartbeat.
    pub fn hear(&mut self, now: Instant, message: &[u8]) {
        self.call(now, |foca, runtime| rumours::receive(foca, message, runtime));
    }

    /// Notes that this node hears a peer. foca asks a peer that the list lacks for the other
    /// members. A suspected peer is alive again: it refutes a suspicion only once, and that message
    /// may have been lost.
    pub fn meet(&mut self, now: Instant, name: &NodeName, epoch: u64) {
        let known = self.find(|member| member.id().name == *name && member.id().epoch >= epoch);
        match known {
            Some(known) if known.state() == State::Suspect && known.id().epoch == epoch => {
                let incarnation = known.incarnation().saturating_add(1);
                self.learn(now, Member::new(known.id().clone(), incarnation, State::Alive));
            }
            Some(_) => {}
            None => {
                let id = Id { name: name.clone(), epoch, renewals: 0 };
                self.learn(now, Member::alive(id.clone()));
                self.call(now, |foca, runtime| foca.announce(id, runtime));
            }
        }
    }

    /// Spreads the losses that this node counts to all nodes.
    ///
    /// # Panics
    /// Never: plain values always serialize.
    pub fn spread(&mut self, now: Instant, report: &LossReport) {
        let bytes = postcard::to_vec(report).expect("plain values serialize");
        self.call(now, |foca, _| foca.add_broadcast(&bytes).map(drop));
    }

    /// The newest loss report of each node, if it arrived at `since` or later.
    pub fn reports(&self, since: Instant) -> BTreeMap<&NodeName, &LossReport> {
        let recent = self.reports.iter().filter(|(_, (at, _))| *at >= since);
        recent.map(|(name, (_, report))| (name, report)).collect()
    }

    /// Marks an incarnation that a view excluded as down, whatever foca has concluded.
    pub fn exclude(&mut self, now: Instant, name: &NodeName, epoch: u64) {
        let known = self.find(|member| {
            member.id().name == *name && member.id().epoch <= epoch && member.state() != State::Down
        });
        if let Some(known) = known {
            self.learn(now, Member::down(known.id().clone()));
        }
    }

    fn find(&self, matches: impl Fn(&Member<Id>) -> bool) -> Option<Member<Id>> {
        self.foca.iter_membership_state().find(|member| matches(member)).cloned()
    }

    /// Tells foca the state of a member. foca spreads it.
    fn learn(&mut self, now: Instant, member: Member<Id>) {
        self.call(now, |foca, runtime| {
            foca.apply_many(std::iter::once(member), rumours::PASS_ON, runtime)
        });
    }

    /// Continues as a new incarnation with a later epoch.
    pub fn renew(&mut self, now: Instant, epoch: u64) {
        let me = self.foca.identity();
        if me.epoch != epoch {
            self.change_identity(now, Id { epoch, renewals: 0, ..me.clone() });
        }
    }

    /// Handles the timers that are due. They wake nobody, because foca's messages wait for the next
    /// heartbeat in any case.
    pub fn tick(&mut self, now: Instant) {
        while let Some(entry) = self.timers.first_entry().filter(|entry| entry.key().0 <= now) {
            let timer = entry.remove();
            self.call(now, |foca, runtime| foca.handle_timer(timer, runtime));
        }
        self.forget_old_reports(now);
        // Probes alone would take seconds to carry a report to all nodes.
        if self.foca.custom_broadcast_backlog() > 0 && now >= self.spread_at {
            self.spread_at = now + self.heartbeat;
            self.call(now, |foca, runtime| foca.broadcast(runtime));
        }
    }

    /// Forgets the reports that have long stopped counting. Their nodes may be gone for good.
    fn forget_old_reports(&mut self, now: Instant) {
        let lifetime = loss::span_length(self.heartbeat) * loss::SPANS + RETENTION;
        let count = self.reports.len();
        self.reports.retain(|_, (at, _)| now < *at + lifetime);
        if self.reports.len() < count {
            let mut inbox = self.inbox.lock().unwrap_or_else(PoisonError::into_inner);
            inbox.versions.retain(|name, _| self.reports.contains_key(name));
        }
    }

    /// Whether foca has armed a timer, as it does once it knows another member.
    pub fn has_timers(&self) -> bool {
        !self.timers.is_empty()
    }

    /// Messages for the next heartbeats, each with its recipient.
    pub fn take_messages(&mut self) -> Vec<(NodeName, Vec<u8>)> {
        std::mem::take(&mut self.outbox)
    }

    /// The state of a node; `None` if foca never heard of it.
    #[cfg(test)]
    fn state(&self, name: &NodeName) -> Option<State> {
        self.find(|member| member.id().name == *name).map(|member| member.state())
    }

    /// Calls foca, and turns its output into values. If foca has declared this node down, its foca
    /// identity is renewed, which costs no epoch. A message or call that foca refuses changes
    /// nothing.
    fn call(
        &mut self,
        now: Instant,
        call: impl FnOnce(&mut List, &mut Runtime) -> Result<(), foca::Error>,
    ) {
        let _ = call(&mut self.foca, &mut self.runtime);
        let mut defunct = false;
        while let Some(notice) = self.runtime.to_notify() {
            defunct |= matches!(notice, OwnedNotification::Defunct);
        }
        while let Some((after, timer)) = self.runtime.to_schedule() {
            self.last_timer += 1;
            self.timers.insert((now + after, self.last_timer), timer);
        }
        while let Some((to, data)) = self.runtime.to_send() {
            self.outbox.push((to.name, data.to_vec()));
        }
        for report in self.inbox.lock().unwrap_or_else(PoisonError::into_inner).unread.drain(..) {
            self.reports.insert(report.node.clone(), (now, report));
        }
        if defunct {
            let me = self.foca.identity();
            self.change_identity(now, Id { renewals: me.renewals + 1, ..me.clone() });
        }
    }

    fn change_identity(&mut self, now: Instant, id: Id) {
        self.call(now, |foca, runtime| foca.change_identity(id, runtime));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::name;
    use crate::loss::Loss;

    const HEARTBEAT: Duration = Duration::from_millis(100);

    /// Carries messages between lists until the given time, each within a heartbeat. `deaf` neither
    /// sends nor receives.
    fn carry(lists: &mut [(&str, LossGossip)], from: Instant, until: Instant, deaf: &str) {
        let mut now = from;
        while now < until {
            now = now + HEARTBEAT;
            let mut mail = Vec::new();
            for (who, list) in lists.iter_mut().filter(|(who, _)| *who != deaf) {
                list.tick(now);
                mail.extend(
                    list.take_messages()
                        .into_iter()
                        .map(|(to, message)| (who.to_owned(), to, message)),
                );
            }
            for (_, to, message) in mail {
                if let Some((_, list)) =
                    lists.iter_mut().find(|(who, _)| *who == to.as_str() && *who != deaf)
                {
                    list.hear(now, &message);
                }
            }
        }
    }

    fn three() -> Vec<(&'static str, LossGossip)> {
        ["a", "b", "c"]
            .map(|who| (who, LossGossip::new(&name(who), 1, HEARTBEAT)))
            .into_iter()
            .collect()
    }

    #[test]
    fn one_contact_finds_all_nodes() {
        let mut lists = three();
        lists[0].1.meet(Instant::ZERO, &name("b"), 1);
        lists[1].1.meet(Instant::ZERO, &name("c"), 1);
        carry(&mut lists, Instant::ZERO, Instant::ZERO + Duration::from_secs(10), "");
        assert_eq!(lists[0].1.state(&name("c")), Some(State::Alive));
        assert_eq!(lists[2].1.state(&name("a")), Some(State::Alive));
    }

    #[test]
    fn unresponsive_node_is_suspected_then_down() {
        let mut lists = three();
        lists[0].1.meet(Instant::ZERO, &name("b"), 1);
        lists[0].1.meet(Instant::ZERO, &name("c"), 1);
        let met = Instant::ZERO + Duration::from_secs(5);
        carry(&mut lists, Instant::ZERO, met, "");
        carry(&mut lists, met, met + Duration::from_secs(30), "c");
        assert_eq!(lists[0].1.state(&name("c")), Some(State::Down));
        assert_eq!(lists[0].1.state(&name("b")), Some(State::Alive));
    }

    #[test]
    fn excluded_node_returns_with_later_epoch() {
        let mut lists = three();
        lists[0].1.meet(Instant::ZERO, &name("b"), 1);
        carry(&mut lists, Instant::ZERO, Instant::ZERO + Duration::from_secs(2), "");
        let now = Instant::ZERO + Duration::from_secs(2);
        lists[0].1.exclude(now, &name("b"), 1);
        assert_eq!(lists[0].1.state(&name("b")), Some(State::Down));
        lists[0].1.meet(now, &name("b"), 2);
        assert_eq!(lists[0].1.state(&name("b")), Some(State::Alive));
    }

    /// A node refutes a suspicion only once. After that message was lost, the node stayed suspected
    /// for good.
    #[test]
    fn heard_node_is_no_longer_suspected() {
        let mut lists = three();
        lists[0].1.meet(Instant::ZERO, &name("b"), 1);
        let met = Instant::ZERO + Duration::from_secs(5);
        carry(&mut lists, Instant::ZERO, met, "");
        let list = &mut lists[0].1;
        let b = Id { name: name("b"), epoch: 1, renewals: 0 };
        list.learn(met, Member::new(b, 0, State::Suspect));
        assert_eq!(list.state(&name("b")), Some(State::Suspect));
        list.meet(met, &name("b"), 1);
        assert_eq!(list.state(&name("b")), Some(State::Alive));
    }

    #[test]
    fn losses_reach_all_nodes() {
        let mut lists = three();
        lists[0].1.meet(Instant::ZERO, &name("b"), 1);
        lists[1].1.meet(Instant::ZERO, &name("c"), 1);
        let met = Instant::ZERO + Duration::from_secs(5);
        carry(&mut lists, Instant::ZERO, met, "");
        let losses = [(name("c"), Loss { lost: 7, sent: 50, lossy_spans: 4, usual: 9 })].into();
        for number in 1..=2 {
            let report = LossReport::new(name("a"), (1, number), false, &losses);
            lists[0].1.spread(met, &report);
            carry(&mut lists, met, met + HEARTBEAT * 3, "");
            for (who, list) in &lists {
                assert_eq!(list.reports(met).get(&name("a")), Some(&&report), "{who}");
            }
        }
        assert!(lists[1].1.reports(met + HEARTBEAT * 4).is_empty(), "old reports do not count");
        let list = &mut lists[1].1;
        list.tick(met + Duration::from_secs(300));
        assert!(list.reports.is_empty() && list.inbox.lock().unwrap().versions.is_empty());
    }

    #[test]
    fn junk_is_ignored() {
        let mut list = LossGossip::new(&name("a"), 1, HEARTBEAT);
        list.hear(Instant::ZERO, b"junk");
        list.hear(Instant::ZERO, &[]);
        assert!(list.take_messages().is_empty());
    }
}
