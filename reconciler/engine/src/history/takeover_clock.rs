//! Measures how long nobody answered for a VIP that this node took over. The result is an upper
//! bound, by this node's clock alone.
//!
//! In: heartbeats of the former owner, takeovers, announcements that left. Out: [`Takeover`]s. Not
//! here: taking over (`engine`), the history that keeps the result (`history_writer`).
//!
//! The period begins with the last datagram from which the former owner can have answered, and ends
//! when the first announcement of this node has left. A host dies at most one heartbeat after its
//! last datagram, so the bound exceeds the true time by at most that and [`MARGIN`]. If this node
//! itself lost its lease and nobody took over, the period begins when it last worked under that
//! lease.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_announce::conflict::Claim;
use rendezvip_lease::{View, ViewId};
use rendezvip_membership::heartbeat::{Flags, Heartbeat};
use rendezvip_status::history::record::MARGIN_MS;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;

/// Added to each bound.
pub(crate) const MARGIN: Duration = Duration::from_millis(MARGIN_MS as u64);
/// A VIP whose announcement has not left by then is reported without a bound: its interface is
/// down.
const ANNOUNCEMENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of views that are kept.
const MAX_VIEWS: usize = 8;

/// A VIP that this node took.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Takeover {
    /// The VIP.
    pub vip: Vip,
    /// The former owner, with the epoch in which it owned the VIP.
    pub from: Option<(NodeName, u64)>,
    /// When this node announced the VIP.
    pub at: Instant,
    /// An upper bound of the time in which nobody answered for the VIP.
    pub unanswered: Option<Duration>,
    /// How the former owner gave the VIP away.
    pub handover: Handover,
    /// This node took the VIP without a majority.
    pub alone: bool,
}

/// How a former owner gave a VIP away.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Handover {
    /// The former owner is no longer a member, or there was none.
    #[default]
    None,
    /// The former owner can no longer serve the VIP, or does not want to: a failed interface looks
    /// like a drain from here.
    Ineligible,
    /// The former owner could still serve the VIP, and the cluster chose another node.
    Planned,
}

/// Facts about one incarnation of a peer.
#[derive(Debug, Clone)]
struct Answering {
    epoch: u64,
    /// When the peer's last datagram with a lease arrived.
    last: Instant,
    /// Maximum time between the end of the peer's lease and its lapse.
    lapsed_after: Duration,
    /// Views in which the peer has stopped the VIPs that it does not own, each with the arrival of
    /// the last datagram before it said so.
    clean: VecDeque<(ViewId, Instant)>,
    /// The peer's present eligibility.
    eligibility: Digest,
    /// The peer's earlier eligibilities, each with the arrival of the last datagram that reported
    /// it.
    earlier: VecDeque<(Digest, Instant)>,
    /// Views in which the peer reported that it serves the VIPs it owns.
    started: VecDeque<ViewId>,
}

/// The owner of each VIP that a view declares, if it has one.
type Owners = Box<dyn Fn(Vip) -> Option<Option<NodeName>> + Send>;

/// A view that this node accepted.
struct Accepted {
    at: Instant,
    view: Arc<View>,
    owners: Owners,
}

impl Accepted {
    fn owner(&self, vip: Vip) -> Option<NodeName> {
        (self.owners)(vip).flatten()
    }
}

/// The start of a VIP on this node.
#[derive(Debug, Clone, Copy)]
struct Start {
    at: Instant,
    /// Without a majority, so that no view gave the VIP to this node.
    alone: bool,
}

/// A started VIP that no longer waits for its announcement.
struct Announced {
    vip: Vip,
    start: Start,
    /// When the announcement left. `None` after [`ANNOUNCEMENT_TIMEOUT`].
    at: Option<Instant>,
}

/// The end of a VIP's earlier service, as far as this node knows.
#[derive(Default)]
struct Departure {
    /// The former owner and its epoch.
    from: Option<(NodeName, u64)>,
    /// The earliest time at which the former owner can have stopped answering.
    since: Option<Instant>,
    handover: Handover,
}

impl Departure {
    /// The departure of a VIP that this node, `me`, served itself.
    fn own(me: &NodeName, epoch: u64, since: Option<Instant>) -> Self {
        Self { from: Some((me.clone(), epoch)), since, handover: Handover::None }
    }
}

/// The end of a VIP's service on this node.
#[derive(Debug, Clone, Copy)]
struct Served {
    until: Instant,
    /// The epoch of this node at that time.
    epoch: Option<u64>,
}

/// The end of the incarnation in which this node served a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Ending {
    /// The incarnation continues.
    None,
    /// The incarnation ended. A peer continued, may have been in a majority, and may have served
    /// the VIP meanwhile.
    Own,
    /// The incarnation ended, and so did those of all peers: nobody served the VIP meanwhile.
    OfAll,
}

/// The takeovers of this node that are under way.
#[derive(Default)]
pub struct TakeoverClock {
    /// The times of the last two steps of the event loop. In the latest it may have noticed that
    /// the host stalled.
    steps: [Instant; 2],
    lapse_delay: Duration,
    /// VIPs that this node served and stopped.
    served: BTreeMap<Vip, Served>,
    /// The latest incarnation of each peer, and the one before it.
    peers: BTreeMap<NodeName, [Option<Answering>; 2]>,
    /// The latest views, newest last.
    views: VecDeque<Accepted>,
    /// VIPs that are taken and not announced yet.
    waiting: BTreeMap<Vip, Start>,
    /// VIPs whose announcement is handed to an interface that may still hold it back.
    handed: BTreeMap<InterfaceName, BTreeSet<Vip>>,
    /// VIPs with the times at which they were announced.
    announced: Vec<Announced>,
}

impl TakeoverClock {
    /// Notes a step of the event loop. `lapse_delay` is the longest time from the end of a lease to
    /// its lapse, by the timing in force.
    pub const fn step(&mut self, now: Instant, lapse_delay: Duration) {
        self.steps = [self.steps[1], now];
        self.lapse_delay = lapse_delay;
    }

    /// Notes a heartbeat that arrived at `now`.
    pub fn heard(&mut self, now: Instant, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) {
        let has_it = |accepted: &Accepted| accepted.view.has(from, epoch);
        // A node that stalled reports its lease for a moment after it was left out.
        if self.views.back().is_some_and(|latest| !has_it(latest)) && self.views.iter().any(has_it)
        {
            return;
        }
        // This goodbye follows a lapse. The cleanup helper's goodbye asks for no lease.
        if heartbeat.flags & (Flags::LEASED | Flags::GOODBYE) == Flags::GOODBYE
            && heartbeat.asked_lease().is_some()
            && let Some([Some(known), _]) = self.peers.get_mut(from)
            && known.epoch == epoch
        {
            known.lapsed_after = self.lapse_delay;
        }
        // Without a lease the kernel of that node lets no answer pass.
        if !heartbeat.flags.contains(Flags::LEASED) || heartbeat.flags.contains(Flags::GOODBYE) {
            return;
        }
        if !self.peers.contains_key(from) {
            self.peers.insert(from.clone(), [None, None]);
        }
        let Some([latest, before]) = self.peers.get_mut(from) else { return };
        match latest {
            Some(known) if known.epoch > epoch => {}
            Some(known) if known.epoch == epoch => {
                if let Some(clean) = heartbeat.clean
                    && known.clean.back().is_none_or(|(view, _)| *view != clean)
                {
                    known.clean.push_back((clean, known.last));
                    if known.clean.len() > MAX_VIEWS {
                        known.clean.pop_front();
                    }
                }
                if heartbeat.eligibility != known.eligibility {
                    known.earlier.push_back((known.eligibility, known.last));
                    known.eligibility = heartbeat.eligibility;
                    if known.earlier.len() > MAX_VIEWS {
                        known.earlier.pop_front();
                    }
                }
                known.last = now;
            }
            _ => {
                *before = latest.take();
                *latest = Some(Answering {
                    epoch,
                    last: now,
                    lapsed_after: Duration::ZERO,
                    clean: VecDeque::new(),
                    eligibility: heartbeat.eligibility,
                    earlier: VecDeque::new(),
                    started: VecDeque::new(),
                });
            }
        }
        if let Some(known) = latest.as_mut().filter(|known| known.epoch == epoch)
            && let Some(view) = heartbeat.sender_record().and_then(|record| record.started)
            && known.started.back() != Some(&view)
        {
            known.started.push_back(view);
            if known.started.len() > MAX_VIEWS {
                known.started.pop_front();
            }
        }
    }

    /// This node accepted a view.
    pub fn view_changed(
        &mut self,
        at: Instant,
        view: Arc<View>,
        owners: impl Fn(Vip) -> Option<Option<NodeName>> + Send + 'static,
    ) {
        // Of several views in one step, this node sees the last.
        if self.views.back().is_some_and(|last| last.view.id() == view.id()) {
            return;
        }
        self.views.push_back(Accepted { at, view, owners: Box::new(owners) });
        if self.views.len() > MAX_VIEWS
            && let Some(oldest) = self.views.pop_front()
        {
            for name in oldest.view.members().keys() {
                if self.views.iter().all(|kept| !kept.view.members().contains_key(name)) {
                    self.peers.remove(name);
                }
            }
        }
    }

    /// This node starts a VIP, in the view that it accepted last or `alone`. It may start thousands
    /// and has to announce them first, so the former owner is looked up later.
    pub fn took(&mut self, at: Instant, vip: Vip, alone: bool) {
        self.waiting.insert(vip, Start { at, alone });
    }

    /// The takeover of a VIP by this node, `me`. `None` if the VIP was here before.
    fn takeover(&self, me: &NodeName, announced: &Announced) -> Option<Takeover> {
        let Announced { vip, start, at } = *announced;
        let Departure { from, since, handover } = self.departure(me, vip, start)?;
        let unanswered = at.zip(since).map(|(at, since)| at.since(since) + MARGIN);
        let at = at.unwrap_or(start.at);
        Some(Takeover { vip, from, at, unanswered, handover, alone: start.alone })
    }

    /// How a VIP left its former owner before `start`. `None` if the VIP stayed on this node, `me`.
    fn departure(&self, me: &NodeName, vip: Vip, start: Start) -> Option<Departure> {
        // Several views may have given the VIP to this node before it could start it: the first of
        // them counts.
        let is_mine = |accepted: &Accepted| accepted.owner(vip).is_some_and(|owner| owner == *me);
        let last = if start.alone {
            self.views.len().checked_sub(1)
        } else {
            self.views.iter().rposition(is_mine)
        };
        let end = last.map_or(0, |last| last + 1);
        let first =
            self.views.range(..end).rposition(|accepted| !is_mine(accepted)).map_or(0, |at| at + 1);
        let owned_since = if first < end { self.views[first].at } else { Instant::NEVER };
        let served_here = self.served.get(&vip).filter(|served| served.until <= start.at);
        if let Some(served) = served_here
            && served.until > owned_since
        {
            let since = match self.ending(me, *served) {
                _ if start.alone => Some(served.until),
                Ending::OfAll => Some(served.until),
                Ending::Own => None,
                Ending::None => return None,
            };
            return Some(Departure::own(me, served.epoch?, since));
        }
        let Some((name, last)) = self.former_owner(me, vip, first) else {
            return Some(Departure::default());
        };
        if name == *me {
            let Some(served) = served_here else { return Some(Departure::default()) };
            let since = match self.ending(me, *served) {
                Ending::None | Ending::OfAll => Some(served.until),
                Ending::Own => None,
            };
            return Some(Departure::own(me, served.epoch?, since));
        }
        // Only the direct successor was asked to take the VIP over.
        let next = if last + 1 == first { self.views.get(first) } else { None };
        let departure = self.departure_from_peer(name, &self.views[last], next)?;
        // Without a majority no view tells that this node had the VIP meanwhile.
        if start.alone
            && let Some(served) = served_here
            && departure.since.is_none_or(|since| served.until > since)
        {
            return Some(Departure::own(me, served.epoch?, Some(served.until)));
        }
        Some(departure)
    }

    /// How a VIP left the peer that owned it in the view `before`. `next` is the following view, if
    /// that view gave the VIP to this node.
    fn departure_from_peer(
        &self,
        name: NodeName,
        before: &Accepted,
        next: Option<&Accepted>,
    ) -> Option<Departure> {
        let member = before.view.members().get(&name)?;
        let next = next.and_then(|next| next.view.members().get(&name));
        let planned = match next.filter(|next| next.epoch == member.epoch) {
            None => Handover::None,
            Some(now) if now.eligibility == member.eligibility => Handover::Planned,
            Some(_) => Handover::Ineligible,
        };
        let mut incarnations = self.peers.get(&name).into_iter().flatten().flatten();
        let from = Some((name, member.epoch));
        let Some(known) = incarnations.find(|known| known.epoch == member.epoch) else {
            return Some(Departure { from, ..Departure::default() });
        };
        let mut since = known.last.before(known.lapsed_after);
        // The peer may have died before it could give the VIP away.
        let mut handover = Handover::None;
        if let Some((_, last)) = known.clean.iter().find(|(view, _)| *view > before.view.id()) {
            since = since.min(*last);
            handover = planned;
        }
        // A peer whose interface failed has not answered since it was last eligible.
        let eligible = known.earlier.iter().rfind(|(digest, _)| *digest == member.eligibility);
        if planned == Handover::Ineligible
            && let Some((_, last)) = eligible
        {
            since = since.min(*last);
        }
        Some(Departure { from, since: Some(since), handover })
    }

    /// The last node that served a VIP before the view at `next`, and the last view that names it
    /// as the owner. After a lost majority, views follow each other quickly: a node may own a VIP
    /// for a moment and never start it.
    fn former_owner(&self, me: &NodeName, vip: Vip, mut next: usize) -> Option<(NodeName, usize)> {
        while let Some(last) = next.checked_sub(1) {
            let owner = (self.views[last].owners)(vip);
            let start = self
                .views
                .range(..next)
                .rposition(|it| (it.owners)(vip) != owner)
                .map_or(0, |at| at + 1);
            match owner {
                Some(Some(owner))
                    if start == 0 || self.has_served(me, vip, &owner, start..next) =>
                {
                    return Some((owner, last));
                }
                // Nobody could have answered before the VIP was declared.
                None => return None,
                _ => next = start,
            }
        }
        None
    }

    /// Whether a node served a VIP in one of these views, as far as this node, `me`, knows.
    fn has_served(&self, me: &NodeName, vip: Vip, owner: &NodeName, views: Range<usize>) -> bool {
        if owner == me {
            return self
                .served
                .get(&vip)
                .is_some_and(|served| served.until > self.views[views.start].at);
        }
        let incarnations = self.peers.get(owner).into_iter().flatten().flatten();
        let mut started = incarnations.flat_map(|incarnation| &incarnation.started);
        started.any(|id| self.views.range(views.clone()).any(|accepted| accepted.view.id() == *id))
    }

    /// Whether this node, `me`, lost its lease after it had served a VIP.
    fn ending(&self, me: &NodeName, served: Served) -> Ending {
        let epoch_in = |view: &View| view.members().get(me).map(|member| member.epoch);
        let Some(latest) =
            self.views.back().filter(|latest| epoch_in(&latest.view) != served.epoch)
        else {
            return Ending::None;
        };
        let before = self.views.iter().rfind(|accepted| epoch_in(&accepted.view) == served.epoch);
        let Some(before) = before else { return Ending::Own };
        let mut members = latest.view.members().iter();
        let has_survivor = members.any(|(name, member)| before.view.has(name, member.epoch));
        if has_survivor { Ending::Own } else { Ending::OfAll }
    }

    /// This node, `me`, stopped these VIPs. Its lease lasted until `lease`.
    pub fn stopped(&mut self, me: &NodeName, vips: &[Vip], lease: Option<Instant>) {
        let member = self.views.back().and_then(|latest| latest.view.members().get(me));
        let until = lease.map_or(self.steps[0], |lease| lease.min(self.steps[0]));
        let served = Served { until, epoch: member.map(|member| member.epoch) };
        for vip in vips {
            if self.waiting.remove(vip).is_none() {
                self.served.insert(*vip, served);
            }
        }
    }

    /// Notes the frames that the event loop has handed to an interface.
    pub fn handed(&mut self, interface: &InterfaceName, frames: &[Vec<u8>]) {
        if self.waiting.is_empty() {
            return;
        }
        let claims =
            frames.iter().filter_map(|bytes| Claim::of(interface, &Frame::parse(bytes).ok()?));
        let taken = claims.map(|claim| claim.vip).filter(|vip| self.waiting.contains_key(vip));
        let taken: Vec<Vip> = taken.collect();
        if !taken.is_empty() {
            self.handed.entry(interface.clone()).or_default().extend(taken);
        }
    }

    /// The interface has sent every frame that it was handed.
    pub fn sent(&mut self, now: Instant, interface: &InterfaceName) {
        for vip in self.handed.remove(interface).into_iter().flatten() {
            if let Some(start) = self.waiting.remove(&vip) {
                self.announced.push(Announced { vip, start, at: Some(now) });
            }
        }
    }

    /// Whether takeovers are announced and wait for [`Self::take_done`].
    pub fn has_done(&self) -> bool {
        self.waiting.is_empty() && !self.announced.is_empty()
    }

    /// The takeovers of this node, `me`, since the last call, once no other is under way.
    pub fn take_done(&mut self, now: Instant, me: &NodeName) -> Vec<Takeover> {
        let announced = &mut self.announced;
        self.waiting.retain(|vip, start| {
            let is_over = now >= start.at + ANNOUNCEMENT_TIMEOUT;
            if is_over {
                announced.push(Announced { vip: *vip, start: *start, at: None });
            }
            !is_over
        });
        if !self.waiting.is_empty() {
            return Vec::new();
        }
        let done = std::mem::take(&mut self.announced);
        done.iter().filter_map(|announced| self.takeover(me, announced)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_announce::frames::{LocalInterface, announcement};
    use rendezvip_announce::schedule::{Announcement, Form};
    use rendezvip_lease::{Configuration, Member, OnDisk, Startup, ViewBody};
    use rendezvip_membership::protocol::Protocol;
    use rendezvip_membership::timing::Timing;
    use rendezvip_wire::ethernet::MacAddr;

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    const fn at(millis: u64) -> Instant {
        Instant::from_micros(millis * 1_000)
    }

    /// A view in which `owner` has all VIPs.
    fn accept(clock: &mut TakeoverClock, millis: u64, view: &Arc<View>, owner: &'static str) {
        clock.view_changed(at(millis), view.clone(), move |_| {
            Some((!owner.is_empty()).then(|| node(owner)))
        });
    }

    fn view(number: u64, names: &[&str]) -> Arc<View> {
        view_with(number, names, Digest::default())
    }

    fn view_with(number: u64, names: &[&str], eligibility: Digest) -> Arc<View> {
        let member = Member { epoch: 1, eligibility };
        view_of(number, names.iter().map(|name| (node(name), member)).collect())
    }

    fn view_of(number: u64, members: BTreeMap<NodeName, Member>) -> Arc<View> {
        let configuration = Configuration::first(members.keys().cloned().collect());
        Arc::new(View::new(ViewBody {
            number,
            configuration,
            generation: Digest::default(),
            members,
        }))
    }

    fn heartbeat(flags: Flags, clean: Option<ViewId>) -> Heartbeat {
        let startup = Startup {
            me: node("a"),
            epoch: 1,
            on_disk: OnDisk::default(),
            at: at(0),
            without: Vec::new(),
        };
        Heartbeat {
            flags,
            clean,
            eligibility: Digest::default(),
            ..Protocol::new(startup, Timing::default()).last_words()
        }
    }

    /// Announces `vip` at `millis` and returns the bound in milliseconds.
    fn announce(clock: &mut TakeoverClock, vip: Vip, millis: u64) -> Option<u128> {
        let eth0 = InterfaceName::new("eth0").unwrap();
        let port = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 1]));
        let frame =
            announcement(&Announcement { iface: eth0.clone(), vip, form: Form::Request }, &port)
                .to_bytes();
        clock.handed(&eth0, &[frame]);
        assert!(
            clock.take_done(at(millis), &node("b")).is_empty(),
            "the interface has not sent it yet"
        );
        assert!(!clock.has_done());
        clock.sent(at(millis), &eth0);
        let asks_for_report = clock.has_done();
        let takeover = clock.take_done(at(millis), &node("b")).pop()?;
        assert!(asks_for_report && !clock.has_done(), "a takeover asks for one report");
        takeover.unanswered.map(|it| it.as_millis())
    }

    /// A node reports its lease until it lapses, and its kernel may have stopped answering 58 ms
    /// earlier.
    #[test]
    fn ended_lease_shortens_no_bound() {
        let bound_after = |later: &[(u64, Flags)]| {
            let (mut clock, vip) = (TakeoverClock::default(), "10.99.0.100".parse().unwrap());
            clock.lapse_delay = Duration::from_millis(58);
            accept(&mut clock, 0, &view(1, &["a", "b"]), "a");
            clock.heard(at(1_000), &node("a"), 1, &heartbeat(Flags::LEASED, None));
            for (millis, flags) in later {
                if *millis > 1_190 {
                    accept(&mut clock, 1_190, &view(2, &["b"]), "b");
                }
                clock.heard(
                    at(*millis),
                    &node("a"),
                    1,
                    &Heartbeat { lease: 165_000, ..heartbeat(*flags, None) },
                );
            }
            accept(&mut clock, 1_190, &view(2, &["b"]), "b");
            clock.took(at(1_200), vip, false);
            announce(&mut clock, vip, 1_230)
        };
        assert_eq!(bound_after(&[(1_005, Flags::GOODBYE)]), Some(245 + 58), "it heard nobody");
        assert_eq!(bound_after(&[(1_195, Flags::LEASED)]), Some(245), "it stood still");
    }

    #[test]
    fn dead_owner_counts_from_its_last_lease() {
        let (mut clock, vip) = (TakeoverClock::default(), "10.99.0.100".parse().unwrap());
        let (before, accepted) = (view(1, &["a", "b"]), view(2, &["b"]));
        clock.heard(at(1_000), &node("a"), 1, &heartbeat(Flags::LEASED, None));
        // The cleanup helper says goodbye, and the daemon starts again.
        clock.heard(at(1_050), &node("a"), 1, &heartbeat(Flags::LEASED | Flags::GOODBYE, None));
        clock.heard(at(1_100), &node("a"), 2, &heartbeat(Flags::LEASED, None));
        accept(&mut clock, 0, &before, "a");
        accept(&mut clock, 1_190, &accepted, "b");
        // Another view follows before this node can start anything.
        accept(&mut clock, 1_195, &view(3, &["b", "c"]), "b");
        clock.took(at(1_200), vip, false);
        assert_eq!(announce(&mut clock, vip, 1_230), Some(245));
        // Much later the VIP moves to another interface of this node.
        clock.step(at(59_990), Duration::ZERO);
        clock.step(at(60_000), Duration::ZERO);
        clock.stopped(&node("b"), &[vip], Some(at(60_100)));
        clock.took(at(60_000), vip, false);
        assert_eq!(announce(&mut clock, vip, 60_001), None);
    }

    /// No node hears another for a while. All lose their leases, and this one gets its VIP again.
    #[test]
    fn lost_lease_counts_from_its_end() {
        let vip = "10.99.0.100".parse().unwrap();
        let incarnation = |number, epochs: [u64; 2]| {
            let member =
                |(name, epoch)| (node(name), Member { epoch, eligibility: Digest::default() });
            view_of(number, ["b", "c"].into_iter().zip(epochs).map(member).collect())
        };
        // The other node may have served the VIP if it still has its lease.
        for (epochs, bound) in [([2, 2], Some(5_000 - 1_160 + 15)), ([2, 1], None)] {
            let mut clock = TakeoverClock::default();
            accept(&mut clock, 10, &incarnation(1, [1, 1]), "b");
            clock.took(at(20), vip, false);
            assert_eq!(announce(&mut clock, vip, 21), None);
            [1_100, 1_160, 1_165]
                .into_iter()
                .for_each(|millis| clock.step(at(millis), Duration::ZERO));
            clock.stopped(&node("b"), &[vip], Some(at(1_165)));
            // For a moment a view gives the VIP to the other node, which never starts it.
            accept(&mut clock, 4_800, &incarnation(2, epochs), "c");
            accept(&mut clock, 4_900, &incarnation(3, epochs), "b");
            clock.took(at(4_990), vip, false);
            assert_eq!(announce(&mut clock, vip, 5_000), bound);
        }
    }

    /// One of two nodes dies, and the pool allows the other one to go on without a majority.
    #[test]
    fn survivor_counts_from_the_last_lease() {
        let (mut clock, vip) = (TakeoverClock::default(), "10.99.0.100".parse().unwrap());
        accept(&mut clock, 0, &view(1, &["a", "b"]), "a");
        clock.heard(at(1_000), &node("a"), 1, &heartbeat(Flags::LEASED, None));
        clock.took(at(1_400), vip, true);
        assert_eq!(announce(&mut clock, vip, 1_402), Some(402 + 15));
        // Its interface fails for a moment.
        clock.step(at(1_500), Duration::ZERO);
        clock.step(at(1_510), Duration::ZERO);
        clock.stopped(&node("b"), &[vip], None);
        clock.took(at(1_600), vip, true);
        assert_eq!(announce(&mut clock, vip, 1_601), Some(101 + 15));
    }

    #[test]
    fn handover_counts_from_the_last_sign_of_service() {
        let (mut clock, vip) = (TakeoverClock::default(), "10.99.0.100".parse().unwrap());
        let (before, accepted) = (view(1, &["a", "b"]), view(2, &["a", "b"]));
        accept(&mut clock, 0, &before, "a");
        accept(&mut clock, 1_003, &accepted, "b");
        for (millis, clean) in
            [(1_000, &before), (1_004, &before), (1_006, &accepted), (1_100, &accepted)]
        {
            clock.heard(at(millis), &node("a"), 1, &heartbeat(Flags::LEASED, Some(clean.id())));
        }
        clock.took(at(1_101), vip, false);
        assert_eq!(announce(&mut clock, vip, 1_102), Some(98 + 15));
        // Nobody owns the VIP for a moment, and then it returns.
        clock.step(at(1_140), Duration::ZERO);
        clock.step(at(1_150), Duration::ZERO);
        clock.stopped(&node("b"), &[vip], None);
        accept(&mut clock, 1_150, &view(3, &["b"]), "");
        accept(&mut clock, 1_199, &view(4, &["b"]), "b");
        clock.took(at(1_200), vip, false);
        assert_eq!(announce(&mut clock, vip, 1_201), Some(61 + 15));
    }

    /// A commit moves the VIP, and its owner dies before it has stopped.
    #[test]
    fn interrupted_handover_is_none() {
        let vip = "10.99.0.100".parse().unwrap();
        for (stops, handover) in [(true, Handover::Planned), (false, Handover::None)] {
            let mut clock = TakeoverClock::default();
            let (before, accepted) = (view(1, &["a", "b"]), view(2, &["a", "b"]));
            accept(&mut clock, 0, &before, "a");
            clock.heard(at(1_000), &node("a"), 1, &heartbeat(Flags::LEASED, Some(before.id())));
            accept(&mut clock, 1_003, &accepted, "b");
            if stops {
                clock.heard(
                    at(1_006),
                    &node("a"),
                    1,
                    &heartbeat(Flags::LEASED, Some(accepted.id())),
                );
            }
            clock.took(at(1_400), vip, false);
            let takeover = clock.take_done(at(20_000), &node("b")).pop().unwrap();
            assert_eq!(takeover.handover, handover);
        }
    }

    /// The owner loses an interface, and its heartbeats use another one.
    #[test]
    fn failed_interface_counts_from_last_eligible_heartbeat() {
        let (mut clock, vip) = (TakeoverClock::default(), "10.99.0.100".parse().unwrap());
        let (before, accepted) =
            (view(1, &["a", "b"]), view_with(2, &["a", "b"], Digest::of(b"less")));
        accept(&mut clock, 0, &before, "a");
        for (millis, eligibility) in
            [(900, Digest::default()), (1_000, Digest::default()), (1_050, Digest::of(b"less"))]
        {
            clock.heard(
                at(millis),
                &node("a"),
                1,
                &Heartbeat { eligibility, ..heartbeat(Flags::LEASED, Some(before.id())) },
            );
        }
        accept(&mut clock, 1_060, &accepted, "b");
        clock.heard(at(1_070), &node("a"), 1, &heartbeat(Flags::LEASED, Some(accepted.id())));
        clock.took(at(1_071), vip, false);
        assert_eq!(announce(&mut clock, vip, 1_080), Some(80 + 15));
    }

    #[test]
    fn silent_interface_gives_no_bound() {
        let (mut clock, vip) = (TakeoverClock::default(), "10.99.0.100".parse().unwrap());
        clock.took(at(0), vip, false);
        assert!(clock.take_done(at(9_000), &node("b")).is_empty());
        assert_eq!(clock.take_done(at(10_000), &node("b")).len(), 1);
        clock.took(at(0), vip, false);
        clock.stopped(&node("b"), &[vip], None);
        assert!(clock.take_done(at(20_000), &node("b")).is_empty());
    }
}
