//! Decides when each VIP is announced, and keeps the rate limits of each interface.
//!
//! - An IPv4 VIP is announced four times: at once, and 0.1, 1.1 and 3 s later, each time as ARP
//!   request and as ARP reply.
//! - An IPv6 VIP is announced three times, a second apart (RFC 4861, section 7.2.6:
//!   MAX_NEIGHBOR_ADVERTISEMENT and RetransTimer).
//! - The first round goes out in one batch, as far as the limit allows.
//! - Near the limit, its ARP replies wait for the probes of other VIPs.
//! - Later rounds are evenly spaced and stay below the rate for refreshes. If many VIPs would take
//!   too long, later rounds alternate between the two forms.
//! - The limit counts every frame that this node sends on an interface in any second, also those of
//!   other parts ([`Schedule::sent`]). Switches with ARP inspection shut down a port that exceeds
//!   theirs.
//! - An interface with at most three IPv4 VIPs also keeps its ARP frames below the default *limit
//!   for ARP inspection*, so that it passes such a switch without any setting. First announcements
//!   and probes never wait for this limit. Two or three VIPs alternate between the two forms.
//! - At rest, an interface sends one frame in 30 s, for each VIP in turn. It keeps the MAC address
//!   in the switches' tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use super::window::Window;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::{Body, Frame};

/// The form of an announcement. For IPv6 both mean an unsolicited neighbour advertisement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Form {
    /// A gratuitous ARP request.
    Request,
    /// A gratuitous ARP reply. Some hosts accept only one of the two.
    Reply,
}

/// One frame to send.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Announcement {
    /// Interface to send on.
    pub iface: InterfaceName,
    /// VIP to announce.
    pub vip: Vip,
    /// Form of the announcement.
    pub form: Form,
}

/// Longest silence of an interface. Switches forget a MAC address after 300 s by default (IEEE
/// 802.1Q, section 8.8.3), some sooner.
pub(crate) const REST: Duration = Duration::from_secs(30);

/// If all waiting frames in both forms take longer than this, later rounds have one form.
const MAX_BACKLOG: Duration = Duration::from_secs(40);

/// The default limit of Cisco's dynamic ARP inspection, in frames a second.
const INSPECTION_LIMIT: u32 = 15;

/// Maximum number of IPv4 VIPs on an interface with a limit for ARP inspection.
const FEW: usize = 3;

/// One announcement after the first round.
#[derive(Debug, Clone, Copy)]
struct LaterRound {
    /// The time since the VIP was acquired.
    after: Duration,
    form: Form,
}

const fn step(millis: u64, form: Form) -> LaterRound {
    LaterRound { after: Duration::from_millis(millis), form }
}

/// The later rounds of an IPv4 VIP, each in both forms.
const V4: [LaterRound; 6] = [
    step(100, Form::Request),
    step(100, Form::Reply),
    step(1_100, Form::Request),
    step(1_100, Form::Reply),
    step(3_000, Form::Request),
    step(3_000, Form::Reply),
];
/// The later rounds if there are too many VIPs for both forms.
const V4_LEAN: [LaterRound; 3] =
    [step(100, Form::Request), step(1_100, Form::Reply), step(3_000, Form::Request)];
/// The later rounds of two or three VIPs, whose first round is a request only.
const V4_FEW: [LaterRound; 3] =
    [step(100, Form::Reply), step(1_100, Form::Request), step(3_000, Form::Reply)];
const V6: [LaterRound; 2] = [step(1_000, Form::Request), step(2_000, Form::Request)];

/// Remaining rounds of a VIP.
#[derive(Debug)]
struct Progress {
    started: Instant,
    steps: &'static [LaterRound],
}

impl Progress {
    fn due(&self) -> Option<Instant> {
        self.steps.first().map(|step| self.started + step.after)
    }
}

/// The announcements on all interfaces of a node.
#[derive(Debug)]
pub struct Schedule {
    rate: usize,
    inspection_limit: usize,
    spacing: Duration,
    lanes: BTreeMap<InterfaceName, Lane>,
    /// VIPs whose first round the last poll began.
    begun: Vec<Vip>,
}

/// The announcements and rate counters of one interface.
#[derive(Debug, Default)]
struct Lane {
    held: BTreeMap<Vip, Progress>,
    held_ipv4: usize,
    /// First announcements: one form of all VIPs goes before the other form of any.
    urgent: BTreeSet<(Form, Vip)>,
    urgent_since: Instant,
    /// The ARP replies of the first round wait for the probes of other VIPs.
    yields: bool,
    /// Time of each VIP's next frame.
    later: BTreeSet<(Instant, Vip)>,
    /// Frames of all later rounds that are not sent yet.
    waiting: usize,
    later_not_before: Instant,
    /// All frames of the last second.
    window: Window,
    /// The ARP frames of the last second, without replies to requests.
    arp_window: Window,
    last_sent: Instant,
    last_keepalive: Option<Vip>,
}

impl Schedule {
    /// At most `rate` frames in any second on an interface, and fewer than `refresh` of them in
    /// later rounds.
    pub fn new(rate: u32, refresh: u32) -> Self {
        // The limit for ARP inspection leaves room for the first announcement of each VIP. A higher
        // `refresh` shows that the switch allows more.
        let inspection_limit = refresh.max(INSPECTION_LIMIT) as usize - 1 - FEW;
        // Later rounds leave half of the limit to first announcements.
        let refresh = refresh.min(rate / 2);
        // 5% above even spacing, so that frames that leave some milliseconds late do not exceed the
        // rate.
        let spacing =
            Duration::from_micros(1_050_000 / u64::from(refresh.saturating_sub(1).max(1)));
        Self {
            rate: rate.max(1) as usize,
            inspection_limit,
            spacing,
            lanes: BTreeMap::new(),
            begun: Vec::new(),
        }
    }

    /// Schedules all rounds for VIPs that the node has acquired on this interface.
    pub fn acquired(
        &mut self,
        now: Instant,
        iface: &InterfaceName,
        vips: impl IntoIterator<Item = Vip>,
    ) {
        let lane = self.lanes.entry(iface.clone()).or_default();
        if lane.held.is_empty() {
            lane.last_sent = now;
        }
        let vips: Vec<Vip> = vips.into_iter().collect();
        lane.start(now, &vips, self.spacing);
    }

    /// Cancels the announcements of a released VIP on all interfaces.
    pub fn released(&mut self, vip: Vip) {
        for lane in self.lanes.values_mut() {
            lane.forget(vip);
        }
    }

    /// Repeats all rounds for those of these VIPs that are held, after a conflict or a partition.
    pub fn repeat(&mut self, now: Instant, vips: &[Vip]) {
        for lane in self.lanes.values_mut() {
            let held: Vec<Vip> =
                vips.iter().copied().filter(|vip| lane.held.contains_key(vip)).collect();
            lane.start(now, &held, self.spacing);
        }
    }

    /// Repeats all rounds for all VIPs on this interface, after its link returned or its MAC
    /// address changed.
    pub fn repeat_on(&mut self, now: Instant, iface: &InterfaceName) {
        if let Some(lane) = self.lanes.get_mut(iface) {
            let held: Vec<Vip> = lane.held.keys().copied().collect();
            lane.start(now, &held, self.spacing);
        }
    }

    /// Repeats the first round of a VIP, if it is held there, after another host claimed it.
    pub fn defend(&mut self, now: Instant, iface: &InterfaceName, vip: Vip) {
        if let Some(lane) = self.lanes.get_mut(iface)
            && lane.held.contains_key(&vip)
        {
            lane.queue_first_round(now, vip, alternates(lane.held_ipv4));
        }
    }

    /// Counts another frame that this node sent on an interface. It leaves that much less room for
    /// announcements.
    pub fn sent(&mut self, now: Instant, iface: &InterfaceName) {
        if !self.lanes.contains_key(iface) {
            self.lanes.insert(iface.clone(), Lane::default());
        }
        if let Some(lane) = self.lanes.get_mut(iface) {
            lane.window.count(now, 1);
        }
    }

    /// Counts a frame that is no reply. Replies do not count towards the limit for ARP inspection,
    /// or busy clients could silence the node.
    pub fn count_unsolicited(&mut self, now: Instant, iface: &InterfaceName, frame: &Frame) {
        self.sent(now, iface);
        if let (Some(lane), Body::Arp(_)) = (self.lanes.get_mut(iface), &frame.body) {
            lane.arp_window.count(now, 1);
        }
    }

    /// The limit for all frames of an interface in a second.
    pub const fn rate(&self) -> usize {
        self.rate
    }

    /// The rate, or the interface's limit for ARP inspection if that is lower.
    pub(crate) fn lowest_limit_on(&self, iface: &InterfaceName) -> usize {
        self.lanes
            .get(iface)
            .map_or(self.inspection_limit, |lane| lane.arp_limit(self.inspection_limit))
            .min(self.rate)
    }

    /// Number of frames that may still leave now on this interface.
    pub(crate) fn room_on(&mut self, now: Instant, iface: &InterfaceName) -> usize {
        self.lanes.get_mut(iface).map_or(self.rate, |lane| lane.window.room(now, self.rate))
    }

    /// Number of ARP frames that the limit for ARP inspection still allows now on this interface.
    pub fn inspection_room_on(&mut self, now: Instant, iface: &InterfaceName) -> usize {
        self.lanes
            .get_mut(iface)
            .map_or(self.inspection_limit, |lane| lane.inspection_room(now, self.inspection_limit))
    }

    /// Number of ARP frames that the limit for ARP inspection still allows now on each interface.
    pub fn inspection_room(&mut self, now: Instant) -> usize {
        self.lanes
            .values_mut()
            .map(|lane| lane.inspection_room(now, self.inspection_limit))
            .min()
            .unwrap_or(self.inspection_limit)
    }

    /// The earliest time with room below the limit for ARP inspection on each interface. A past
    /// instant means now.
    pub fn has_inspection_room_at(&self) -> Instant {
        self.lanes
            .values()
            .map(|lane| lane.has_inspection_room_at(self.inspection_limit))
            .max()
            .unwrap_or(Instant::ZERO)
    }

    /// Lets probes go before ARP replies on interfaces near their limit. Call this before
    /// [`Schedule::poll`]. `are_probing` reports whether probes delay any VIP's start.
    pub fn yield_to_probes(&mut self, are_probing: impl Fn() -> bool) {
        for lane in self.lanes.values_mut() {
            lane.yields =
                !lane.urgent.is_empty() && lane.window.frames() * 2 > self.rate && are_probing();
        }
    }

    /// Number of frames that may still leave now on each interface.
    pub fn room(&mut self, now: Instant) -> usize {
        self.lanes
            .values_mut()
            .map(|lane| lane.window.room(now, self.rate))
            .min()
            .unwrap_or(self.rate)
    }

    /// Number of frames that may leave now on each interface and delay no first announcement. Half
    /// of the limit stays free, or more if that is too little for those of the `served` VIPs that
    /// are not acquired yet.
    pub fn spare_room(&mut self, now: Instant, served: usize) -> usize {
        if self.lanes.values().any(|lane| !lane.urgent.is_empty()) {
            return 0;
        }
        let coming = served.saturating_sub(self.lanes.values().map(|lane| lane.held.len()).sum());
        self.room(now).saturating_sub((self.rate / 2).max(2 * coming))
    }

    /// The VIPs whose first round the last [`Schedule::poll`] began.
    pub fn begun(&self) -> &[Vip] {
        &self.begun
    }

    /// The earliest time with room on each interface. A past instant means now.
    pub fn has_room_at(&self) -> Instant {
        self.lanes
            .values()
            .map(|lane| lane.window.has_room_at(self.rate))
            .max()
            .unwrap_or(Instant::ZERO)
    }

    /// Announcements that are due, first rounds first. One call returns all of them up to the rate.
    pub fn poll(&mut self, now: Instant) -> Vec<Announcement> {
        let mut due: Vec<Announcement> = Vec::new();
        for (iface, lane) in &mut self.lanes {
            due.extend(
                lane.first_round(now, self.rate)
                    .into_iter()
                    .map(|(form, vip)| announcement(iface, vip, form)),
            );
        }
        self.begun =
            due.iter().filter(|frame| frame.form == Form::Request).map(|frame| frame.vip).collect();
        for (iface, lane) in &mut self.lanes {
            if lane.inspection_room(now, self.inspection_limit) == 0 {
                continue;
            }
            let frame = lane.refresh(now, self.rate, self.spacing);
            due.extend(frame.map(|(form, vip)| announcement(iface, vip, form)));
        }
        due
    }

    /// When to poll next. A past instant means now.
    pub fn next_deadline(&self) -> Option<Instant> {
        self.lanes.values().filter_map(|lane| lane.deadline(self.rate, self.inspection_limit)).min()
    }
}

fn announcement(iface: &InterfaceName, vip: Vip, form: Form) -> Announcement {
    Announcement { iface: iface.clone(), vip, form }
}

/// Whether each round has only one form on an interface with this number of IPv4 VIPs. Both forms
/// would use up the limit for ARP inspection.
fn alternates(ipv4_vips: usize) -> bool {
    (2..=FEW).contains(&ipv4_vips)
}

impl Lane {
    /// Schedules all rounds of these VIPs from the beginning. `spacing` is the time between two
    /// frames of later rounds.
    fn start(&mut self, now: Instant, vips: &[Vip], spacing: Duration) {
        for &vip in vips {
            self.forget(vip);
        }
        let new_frames: usize =
            vips.iter().map(|vip| if vip.is_ipv4() { V4.len() } else { V6.len() }).sum();
        let frames = u32::try_from(self.waiting + new_frames).unwrap_or(u32::MAX);
        let is_backlog_too_long = spacing.saturating_mul(frames) > MAX_BACKLOG;
        let alternated = alternates(self.held_ipv4);
        let alternates =
            alternates(self.held_ipv4 + vips.iter().filter(|vip| vip.is_ipv4()).count());
        if alternated && !alternates {
            // The first VIPs of a large takeover get both forms too.
            let unsent: Vec<Vip> = self.urgent.iter().map(|(_, vip)| *vip).collect();
            for vip in unsent {
                let alternates = false;
                self.queue_first_round(now, vip, alternates);
            }
        }
        for &vip in vips {
            let steps: &[LaterRound] = if !vip.is_ipv4() {
                &V6
            } else if alternates {
                &V4_FEW
            } else if is_backlog_too_long {
                &V4_LEAN
            } else {
                &V4
            };
            // The list may name a VIP twice.
            self.forget(vip);
            let progress = Progress { started: now, steps };
            self.later.extend(progress.due().map(|due| (due, vip)));
            self.waiting += steps.len();
            self.held.insert(vip, progress);
            self.held_ipv4 += usize::from(vip.is_ipv4());
            self.queue_first_round(now, vip, alternates);
        }
        debug_assert!(
            self.later.len() <= self.held.len(),
            "each held VIP has at most one next frame"
        );
    }

    fn queue_first_round(&mut self, now: Instant, vip: Vip, alternates: bool) {
        if self.urgent.is_empty() {
            self.urgent_since = now;
        }
        self.urgent.insert((Form::Request, vip));
        if vip.is_ipv4() && !alternates {
            self.urgent.insert((Form::Reply, vip));
        }
    }

    fn forget(&mut self, vip: Vip) {
        if let Some(progress) = self.held.remove(&vip) {
            self.held_ipv4 -= usize::from(vip.is_ipv4());
            self.waiting -= progress.steps.len();
            if let Some(due) = progress.due() {
                self.later.remove(&(due, vip));
            }
            self.urgent.remove(&(Form::Request, vip));
            self.urgent.remove(&(Form::Reply, vip));
        }
    }

    fn has_urgent(&self) -> bool {
        self.urgent.first().is_some_and(|(form, _)| *form == Form::Request || !self.yields)
    }

    fn first_round(&mut self, now: Instant, rate: usize) -> Vec<(Form, Vip)> {
        if !self.has_urgent() {
            return Vec::new();
        }
        let room = self.window.room(now, rate);
        let mut due = Vec::new();
        while due.len() < room
            && self.has_urgent()
            && let Some((form, vip)) = self.urgent.pop_first()
        {
            self.count(now, vip);
            due.push((form, vip));
        }
        due
    }

    /// Counts one announcement of the VIP.
    fn count(&mut self, now: Instant, vip: Vip) {
        self.window.count(now, 1);
        if vip.is_ipv4() {
            self.arp_window.count(now, 1);
        }
        self.last_sent = now;
    }

    const fn arp_limit(&self, inspection_limit: usize) -> usize {
        if self.held_ipv4 <= FEW { inspection_limit } else { usize::MAX }
    }

    fn inspection_room(&mut self, now: Instant, inspection_limit: usize) -> usize {
        self.arp_window.room(now, self.arp_limit(inspection_limit))
    }

    fn has_inspection_room_at(&self, inspection_limit: usize) -> Instant {
        self.arp_window.has_room_at(self.arp_limit(inspection_limit))
    }

    /// Takes the next frame of a later round, or else a keepalive, if one is due and the rate
    /// allows it.
    fn refresh(&mut self, now: Instant, rate: usize, spacing: Duration) -> Option<(Form, Vip)> {
        if now < self.later_not_before || self.window.room(now, rate) == 0 {
            return None;
        }
        let (form, vip) = self.later_round(now).or_else(|| self.keepalive(now))?;
        self.count(now, vip);
        self.later_not_before = now + spacing;
        Some((form, vip))
    }

    fn later_round(&mut self, now: Instant) -> Option<(Form, Vip)> {
        let (due, vip) = *self.later.first()?;
        if now < due {
            return None;
        }
        self.later.pop_first();
        let progress = self.held.get_mut(&vip)?;
        let (step, steps) = progress.steps.split_first()?;
        progress.steps = steps;
        self.waiting -= 1;
        self.later.extend(progress.due().map(|due| (due, vip)));
        Some((step.form, vip))
    }

    fn keepalive(&mut self, now: Instant) -> Option<(Form, Vip)> {
        if now < self.last_sent + REST {
            return None;
        }
        let after = self
            .last_keepalive
            .and_then(|last| self.held.range((Excluded(last), Unbounded)).next());
        let (vip, _) = after.or_else(|| self.held.first_key_value())?;
        self.last_keepalive = Some(*vip);
        Some((Form::Request, *vip))
    }

    fn deadline(&self, rate: usize, inspection_limit: usize) -> Option<Instant> {
        if self.held.is_empty() {
            debug_assert!(
                self.urgent.is_empty() && self.later.is_empty(),
                "only held VIPs are announced"
            );
            return None;
        }
        let mut due = self.last_sent + REST;
        if let Some((later, _)) = self.later.first() {
            due = due.min(*later);
        }
        due = due.max(self.later_not_before).max(self.has_inspection_room_at(inspection_limit));
        if self.has_urgent() {
            due = due.min(self.urgent_since);
        }
        Some(due.max(self.window.has_room_at(rate)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::from_micros(1_000_000_000 + millis * 1_000)
    }

    fn millis(instant: Instant) -> u64 {
        instant.as_micros() / 1_000 - 1_000_000
    }

    fn eth0() -> InterfaceName {
        InterfaceName::new("eth0").unwrap()
    }

    fn v4(count: u32) -> Vec<Vip> {
        (1..=count)
            .map(|n| Vip::new(std::net::Ipv4Addr::from(0x0a63_0000 + n).into()).unwrap())
            .collect()
    }

    fn vip(text: &str) -> Vip {
        text.parse().unwrap()
    }

    /// Polls at each deadline until `end`, and returns the announcements with their milliseconds.
    fn play(schedule: &mut Schedule, end: Instant) -> Vec<(u64, Announcement)> {
        let mut sent = Vec::new();
        let mut now = at(0);
        while let Some(deadline) = schedule.next_deadline()
            && deadline <= end
        {
            now = now.max(deadline);
            let due = schedule.poll(now);
            assert!(
                !due.is_empty() || schedule.next_deadline().is_none_or(|next| next > now),
                "nothing is due at {now:?}, and the next deadline has passed too"
            );
            sent.extend(due.into_iter().map(|frame| (millis(now), frame)));
        }
        sent
    }

    /// In both forms, at 0, 100, 1100 and 3000 ms.
    #[test]
    fn ipv4_vip_is_announced_four_times() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), v4(1));
        let sent: Vec<_> = play(&mut schedule, at(20_000))
            .into_iter()
            .map(|(when, frame)| (when, frame.form))
            .collect();
        use Form::{Reply, Request};
        assert_eq!(
            sent,
            [
                (0, Request),
                (0, Reply),
                (100, Request),
                (175, Reply),
                (1_100, Request),
                (1_175, Reply),
                (3_000, Request),
                (3_075, Reply)
            ]
        );
    }

    #[test]
    fn few_vips_alternate_between_forms() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), v4(3));
        let sent =
            play(&mut schedule, at(20_000)).into_iter().filter(|(_, frame)| frame.vip == v4(1)[0]);
        let sent: Vec<_> = sent.map(|(when, frame)| (when, frame.form)).collect();
        assert_eq!(
            sent,
            [(0, Form::Request), (100, Form::Reply), (1_100, Form::Request), (3_000, Form::Reply)]
        );
    }

    #[test]
    fn ipv6_vip_is_advertised_three_times() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), [vip("fd99::100")]);
        let sent: Vec<_> = play(&mut schedule, at(20_000)).iter().map(|(when, _)| *when).collect();
        assert_eq!(sent, [0, 1_000, 2_000]);
    }

    /// The first round of 2333 VIPs comes from one poll while later rounds of 1000 others wait.
    #[test]
    fn first_announcements_are_not_delayed() {
        let mut schedule = Schedule::new(10_000, 15);
        let vips = v4(3_333);
        schedule.acquired(at(0), &eth0(), vips[..1_000].to_vec());
        assert_eq!(schedule.poll(at(0)).len(), 2_000);
        schedule.acquired(at(500), &eth0(), vips[1_000..].to_vec());
        let batch = schedule.poll(at(500));
        let (requests, rest) = batch.split_at(2_333);
        assert!(requests.iter().all(|frame| frame.form == Form::Request));
        assert_eq!(rest[..2_333].iter().filter(|frame| frame.form == Form::Reply).count(), 2_333);
        assert!(rest.len() <= 2_334, "one later frame at most");
    }

    #[test]
    fn first_announcements_respect_the_rate() {
        let mut schedule = Schedule::new(100, 15);
        schedule.acquired(at(0), &eth0(), v4(120));
        let first: Vec<_> = play(&mut schedule, at(2_100));
        let count =
            |from: u64, to: u64| first.iter().filter(|(when, _)| (from..to).contains(when)).count();
        assert_eq!((count(0, 1), count(1_050, 1_051), count(2_100, 2_101)), (100, 100, 40 + 1));
        let requests =
            first.iter().take(100).filter(|(_, frame)| frame.form == Form::Request).count();
        assert_eq!(requests, 100, "each VIP is spoken for once before any is twice");
    }

    /// Switches with ARP inspection count all frames: first and later rounds, and those of other
    /// parts.
    #[test]
    fn no_second_exceeds_the_limit() {
        let mut schedule = Schedule::new(10, 15);
        for _ in 0..4 {
            schedule.sent(at(0), &eth0());
        }
        schedule.acquired(at(0), &eth0(), v4(30));
        assert_eq!(schedule.room(at(0)), 6);
        let sent = play(&mut schedule, at(60_000));
        let times: Vec<u64> =
            [0; 4].into_iter().chain(sent.iter().map(|(when, _)| *when)).collect();
        let crowded = times.windows(11).find(|eleven| eleven[10] - eleven[0] < 1_000);
        assert_eq!(crowded, None);
        let mut firsts = BTreeMap::new();
        for (when, frame) in &sent {
            firsts.entry(frame.vip).or_insert(*when);
        }
        assert_eq!(firsts.len(), 30);
        assert!(firsts.values().all(|when| *when <= 5_000), "{firsts:?}");
    }

    /// All rounds of 167 VIPs end within a minute.
    #[test]
    fn later_rounds_respect_the_refresh_rate() {
        for together in [true, false] {
            let mut schedule = Schedule::new(10_000, 15);
            if together {
                schedule.acquired(at(0), &eth0(), v4(167));
            } else {
                for vip in v4(167) {
                    schedule.acquired(at(0), &eth0(), [vip]);
                }
            }
            let sent = play(&mut schedule, at(120_000));
            let later: Vec<u64> = sent.iter().map(|(when, _)| *when).skip(2 * 167).collect();
            for (index, from) in later.iter().enumerate() {
                let in_a_second =
                    later[index..].iter().take_while(|when| **when < from + 1_000).count();
                assert!(in_a_second < 15, "{in_a_second} from {from} on");
            }
            for vip in v4(167) {
                let times: Vec<u64> = sent
                    .iter()
                    .filter(|(when, frame)| *when < 60_000 && frame.vip == vip)
                    .map(|(when, _)| *when)
                    .collect();
                assert!(times.len() >= 5, "{vip}: {times:?}");
            }
            let busy = later.windows(2).take_while(|pair| pair[1] - pair[0] < 1_000).count();
            assert!(later[busy] < 60_000, "complete after {} ms", later[busy]);
        }
    }

    #[test]
    fn eighty_vips_keep_both_forms() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), v4(80));
        let sent = play(&mut schedule, at(60_000));
        for vip in v4(80) {
            let forms = |form| {
                sent.iter().filter(|(_, frame)| frame.vip == vip && frame.form == form).count()
            };
            assert!(forms(Form::Request) >= 4 && forms(Form::Reply) == 4, "{vip}");
        }
    }

    /// At rest an interface sends one frame in 30 s, for each VIP in turn.
    #[test]
    fn idle_rate_ignores_the_vip_count() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), v4(3));
        play(&mut schedule, at(10_000));
        let sent = play(&mut schedule, at(140_000));
        let times: Vec<u64> = sent.iter().map(|(when, _)| *when / 1_000).collect();
        let who: Vec<String> = sent.iter().map(|(_, frame)| frame.vip.to_string()).collect();
        assert_eq!(times.len(), 4);
        assert!(times.windows(2).all(|pair| pair[1] - pair[0] == 30), "{times:?}");
        assert_eq!(who, ["10.99.0.1", "10.99.0.2", "10.99.0.3", "10.99.0.1"]);
    }

    #[test]
    fn released_vip_is_not_announced() {
        let mut schedule = Schedule::new(1, 15);
        schedule.acquired(at(0), &eth0(), v4(2));
        assert_eq!(schedule.poll(at(0)).len(), 1);
        schedule.released(v4(2)[0]);
        schedule.repeat(at(10), &v4(1));
        schedule.defend(at(10), &eth0(), v4(1)[0]);
        let sent = play(&mut schedule, at(100_000));
        assert!(sent.iter().all(|(_, frame)| frame.vip == v4(2)[1]) && !sent.is_empty());
        schedule.released(v4(2)[1]);
        assert_eq!((schedule.next_deadline(), schedule.poll(at(200_000))), (None, vec![]));
    }

    /// It announces them at once, and other interfaces announce nothing.
    #[test]
    fn returned_link_announces_its_vips() {
        let mut schedule = Schedule::new(10_000, 15);
        let eth1 = InterfaceName::new("eth1").unwrap();
        schedule.acquired(at(0), &eth0(), v4(4));
        schedule.acquired(at(0), &eth1, [vip("fd99::1")]);
        play(&mut schedule, at(20_000));
        schedule.repeat_on(at(20_000), &eth0());
        let batch = schedule.poll(at(20_000));
        assert_eq!(batch.len(), 8);
        assert!(batch.iter().all(|frame| frame.iface == eth0()));
        assert_eq!(schedule.next_deadline(), Some(at(20_100)));
    }

    #[test]
    fn defence_is_one_round() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), v4(4));
        play(&mut schedule, at(20_000));
        schedule.defend(at(20_000), &eth0(), v4(1)[0]);
        let sent = play(&mut schedule, at(40_000));
        let forms: Vec<Form> = sent.iter().map(|(_, frame)| frame.form).collect();
        assert_eq!(forms, [Form::Request, Form::Reply]);
    }

    #[test]
    fn released_vips_leave_no_state() {
        let mut schedule = Schedule::new(10_000, 15);
        schedule.acquired(at(0), &eth0(), v4(4_000));
        assert_eq!(schedule.poll(at(0)).len(), 8_000);
        assert_eq!(schedule.next_deadline(), Some(at(100)));
        schedule.poll(at(100));
        for vip in v4(4_000) {
            schedule.released(vip);
        }
        let lane = &schedule.lanes[&eth0()];
        assert_eq!(
            (lane.waiting, lane.later.len(), lane.urgent.len(), lane.held.len()),
            (0, 0, 0, 0)
        );
    }
}
