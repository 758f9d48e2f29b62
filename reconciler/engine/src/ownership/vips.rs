//! The state of each VIP on this node.
//!
//! ```text
//!            assign              start                   stop
//!   Idle ───────────▶ Starting ─────────▶ Serving ─────────────────▶ Idle
//!    ▲                                      │ stop, and accept what is on its way
//!    └───────────── Lingering ◀─────────────┘
//! ```
//!
//! A refusal by the kernel is stored beside the phase. The VIP stays with this node until a view
//! moves it, and the node reports it as refused for a while after that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::host::{VipOnHost, VipsOnHost};
use rendezvip_manifest::desired::{Attach, Pool};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Delay before the node tries a refused VIP again. It doubles with each further refusal, up to the
/// maximum.
const FIRST_RETRY: Duration = Duration::from_secs(10);
const MAX_RETRY: Duration = Duration::from_secs(600);

/// One VIP on this node.
#[derive(Debug, Default)]
struct VipState {
    phase: Phase,
    refusal: Option<Refusal>,
    /// The delay after the last refusal. It is kept after the refusal has expired, so that another
    /// one doubles it.
    backoff: Option<Backoff>,
}

/// How far a VIP has come on this node.
#[derive(Debug, Default)]
enum Phase {
    /// This node neither has the VIP nor must take it.
    #[default]
    Idle,
    /// The accepted view assigns the VIP to this node. It waits for the last owner, or for the
    /// answer to a probe.
    Starting {
        /// The node has just stopped the VIP and still accepts traffic for it.
        lingers_until: Option<Instant>,
    },
    /// This node answers for the VIP.
    Serving(Serving),
    /// The VIP moved away. The node accepts packets that are still on their way, and does not
    /// answer ARP or neighbour discovery.
    Lingering {
        /// When the node stops accepting the traffic.
        until: Instant,
    },
}

/// A VIP that this node answers for.
#[derive(Debug)]
pub(crate) struct Serving {
    pub attachment: Attachment,
    /// The neighbours received an announcement; the address may still be on its way to the kernel.
    pub announced: bool,
    /// The kernel has the address.
    pub attached: bool,
    authority: Authority,
    /// The number of this start.
    start: u64,
}

/// The lease under which a node answers for a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Authority {
    /// The lease of the accepted view.
    View,
    /// The lease that a node without a view gives itself, for pools with `partition: available`.
    Alone,
    /// The node's own lease, but a view now assigns the VIP to this node, which will switch to the
    /// lease of the view.
    AloneAndAssigned,
}

/// Where and how a VIP is on this host.
#[derive(Debug, Clone)]
pub(crate) struct Attachment {
    /// The interface that carries it.
    pub interface: InterfaceName,
    /// How it is attached there.
    pub attach: Attach,
    /// Its virtual MAC address, if it has one.
    pub mac: Option<MacAddr>,
    /// How long connections continue after the VIP moved away.
    pub linger: Duration,
    /// How long traffic is accepted after the move, even without a connection.
    pub accepts: Duration,
}

impl Attachment {
    /// A VIP on this interface, as its pool says.
    pub(crate) fn new(interface: &InterfaceName, pool: &Pool, vip: Vip) -> Self {
        let mac = pool.macs.get(&vip).copied();
        Self {
            interface: interface.clone(),
            attach: pool.attach,
            mac,
            linger: pool.linger(),
            accepts: pool.accepts(),
        }
    }

    /// Whether both are the same for the kernel. The times may differ.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.interface == other.interface && self.attach == other.attach && self.mac == other.mac
    }
}

/// The kernel refused to take a VIP.
#[derive(Debug)]
pub(crate) struct Refusal {
    /// The kernel's reason.
    pub reason: String,
    /// The node is not eligible for the VIP before this time.
    pub retry_at: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Backoff {
    delay: Duration,
    until: Instant,
}

impl Backoff {
    /// Whether a refusal now would count as a first one.
    fn is_over(&self, now: Instant) -> bool {
        now >= self.until + self.delay
    }
}

impl VipState {
    fn serving(&self) -> Option<&Serving> {
        if let Phase::Serving(serving) = &self.phase { Some(serving) } else { None }
    }

    fn serving_mut(&mut self) -> Option<&mut Serving> {
        if let Phase::Serving(serving) = &mut self.phase { Some(serving) } else { None }
    }

    const fn is_forgotten(&self) -> bool {
        matches!(self.phase, Phase::Idle) && self.refusal.is_none() && self.backoff.is_none()
    }

    /// The state that the VIP must have on the host.
    fn state_on_host(&self) -> Option<VipOnHost> {
        match &self.phase {
            Phase::Serving(Serving { attachment, start, .. }) => Some(VipOnHost::Serving {
                interface: attachment.interface.clone(),
                attach: attachment.attach,
                start: *start,
            }),
            Phase::Starting { lingers_until: Some(until) } | Phase::Lingering { until } => {
                Some(VipOnHost::Accepting { until: *until })
            }
            Phase::Starting { lingers_until: None } | Phase::Idle => None,
        }
    }

    fn keys(&self) -> IndexKeys {
        let keys = IndexKeys {
            retry_at: self.refusal.as_ref().map(|refusal| refusal.retry_at),
            ..IndexKeys::default()
        };
        match &self.phase {
            Phase::Idle => keys,
            Phase::Starting { lingers_until } => {
                IndexKeys { starting: true, linger_end: *lingers_until, ..keys }
            }
            Phase::Lingering { until } => IndexKeys { linger_end: Some(*until), ..keys },
            Phase::Serving(serving) => IndexKeys {
                starting: serving.authority == Authority::AloneAndAssigned,
                serving: true,
                answered_by_daemon: !serving.attached
                    || serving.attachment.attach != Attach::Interface
                    || serving.attachment.mac.is_some(),
                attached: serving.attached,
                alone: serving.authority != Authority::View,
                ..keys
            },
        }
    }
}

/// The indexes that contain a VIP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
struct IndexKeys {
    starting: bool,
    serving: bool,
    answered_by_daemon: bool,
    attached: bool,
    alone: bool,
    linger_end: Option<Instant>,
    retry_at: Option<Instant>,
}

/// The state of every VIP that concerns this node. The indexes are derived from the states, so that
/// no step has to search thousands of VIPs.
#[derive(Debug, Default)]
pub(crate) struct Vips {
    states: BTreeMap<Vip, VipState>,
    /// Assigned by the accepted view, but not started yet.
    starting: BTreeSet<Vip>,
    serving: usize,
    /// Number of served VIPs for which the daemon may have to answer, and not the kernel.
    answered_by_daemon: usize,
    /// The state that each VIP must have on the host.
    on_host: VipsOnHost,
    /// Grows whenever a VIP starts or stops being served, so it numbers the starts.
    version: u64,
    /// Number of lingers that have ended.
    ended_lingers: u64,
    /// Served, and the kernel has the address. Reports share it.
    attached: Arc<BTreeSet<Vip>>,
    /// Served without a view. Reports share it.
    alone: Arc<BTreeSet<Vip>>,
    linger_ends: BTreeSet<(Instant, Vip)>,
    retries: BTreeSet<(Instant, Vip)>,
}

impl Vips {
    /// Changes the state of a VIP, and keeps the indexes and the host's state consistent with it.
    fn change<T>(&mut self, vip: Vip, change: impl FnOnce(&mut VipState) -> T) -> T {
        let state = self.states.entry(vip).or_default();
        let before = state.keys();
        let result = change(state);
        let after = state.keys();
        self.on_host.set(vip, state.state_on_host());
        if state.is_forgotten() {
            self.states.remove(&vip);
        }
        if before != after {
            self.index(vip, before, after);
        }
        result
    }

    fn index(&mut self, vip: Vip, before: IndexKeys, after: IndexKeys) {
        let keep = |set: &mut BTreeSet<Vip>, is_in: bool| {
            if is_in { set.insert(vip) } else { set.remove(&vip) }
        };
        if before.starting != after.starting {
            keep(&mut self.starting, after.starting);
        }
        if before.attached != after.attached {
            keep(Arc::make_mut(&mut self.attached), after.attached);
        }
        if before.alone != after.alone {
            keep(Arc::make_mut(&mut self.alone), after.alone);
        }
        self.serving = self.serving + usize::from(after.serving) - usize::from(before.serving);
        self.answered_by_daemon = self.answered_by_daemon + usize::from(after.answered_by_daemon)
            - usize::from(before.answered_by_daemon);
        self.version += u64::from(before.serving != after.serving);
        reschedule(&mut self.linger_ends, vip, before.linger_end, after.linger_end);
        reschedule(&mut self.retries, vip, before.retry_at, after.retry_at);
        debug_assert!(self.attached.len() <= self.serving && self.alone.len() <= self.serving);
    }

    // ---- start and stop ----

    /// VIPs that the accepted view assigns to this node and that it has not started.
    pub(crate) const fn starting(&self) -> &BTreeSet<Vip> {
        &self.starting
    }

    /// The accepted view assigns the VIP to this node.
    pub(crate) fn assign(&mut self, vip: Vip) {
        self.change(vip, |state| match &mut state.phase {
            Phase::Idle => state.phase = Phase::Starting { lingers_until: None },
            Phase::Lingering { until } => {
                state.phase = Phase::Starting { lingers_until: Some(*until) }
            }
            Phase::Serving(serving) if serving.authority == Authority::Alone => {
                serving.authority = Authority::AloneAndAssigned;
            }
            Phase::Starting { .. } | Phase::Serving(_) => {}
        });
    }

    /// Clears the assignments that this node has not started.
    pub(crate) fn unassign_all(&mut self) {
        for vip in self.starting.clone() {
            self.change(vip, |state| match &mut state.phase {
                Phase::Starting { lingers_until: Some(until) } => {
                    state.phase = Phase::Lingering { until: *until }
                }
                Phase::Starting { lingers_until: None } => state.phase = Phase::Idle,
                Phase::Serving(serving) => serving.authority = Authority::Alone,
                Phase::Idle | Phase::Lingering { .. } => {}
            });
        }
    }

    /// This node starts to answer for the VIP under the lease of its view.
    pub(crate) fn start(&mut self, vip: Vip, attachment: Attachment) {
        self.serve(vip, attachment, Authority::View);
    }

    /// Like [`Vips::start`], under the lease that the node gives itself.
    pub(crate) fn start_alone(&mut self, vip: Vip, attachment: Attachment) {
        let authority = if self.starting.contains(&vip) {
            Authority::AloneAndAssigned
        } else {
            Authority::Alone
        };
        self.serve(vip, attachment, authority);
    }

    fn serve(&mut self, vip: Vip, attachment: Attachment, authority: Authority) {
        self.version += 1;
        let start = self.version;
        self.change(vip, |state| {
            state.phase = Phase::Serving(Serving {
                attachment,
                announced: false,
                attached: false,
                authority,
                start,
            });
        });
    }

    /// The host lacks a VIP that this node serves, and has to attach it again.
    pub(crate) fn start_again(&mut self, vip: Vip) {
        self.version += 1;
        let start = self.version;
        self.change(vip, |state| {
            if let Some(serving) = state.serving_mut() {
                serving.start = start;
            }
        });
    }

    /// This node stops answering for the VIP. Returns its attachment, if it was served.
    pub(crate) fn stop(&mut self, vip: Vip) -> Option<Attachment> {
        self.get(vip)?;
        self.change(vip, |state| {
            let is_assigned = state.keys().starting;
            let next =
                if is_assigned { Phase::Starting { lingers_until: None } } else { Phase::Idle };
            match std::mem::replace(&mut state.phase, next) {
                Phase::Serving(serving) => Some(serving.attachment),
                _ => None,
            }
        })
    }

    /// A VIP that was stopped accepts traffic until then.
    pub(crate) fn linger(&mut self, vip: Vip, until: Instant) {
        self.change(vip, |state| match &mut state.phase {
            Phase::Starting { lingers_until } => *lingers_until = Some(until),
            Phase::Idle | Phase::Lingering { .. } => state.phase = Phase::Lingering { until },
            Phase::Serving(_) => {}
        });
    }

    /// A VIP that lingers accepts traffic no longer than that.
    pub(crate) fn end_linger_by(&mut self, vip: Vip, by: Instant) {
        self.change(vip, |state| match &mut state.phase {
            Phase::Starting { lingers_until: Some(until) } | Phase::Lingering { until } => {
                *until = by.min(*until)
            }
            Phase::Starting { lingers_until: None } | Phase::Idle | Phase::Serving(_) => {}
        });
    }

    /// VIPs that this node has stopped and still accepts traffic for, including those that wait to
    /// start here again.
    pub(crate) fn lingering(&self) -> impl Iterator<Item = Vip> + '_ {
        self.linger_ends.iter().map(|(_, vip)| *vip)
    }

    /// The first end of a linger.
    pub(crate) fn next_linger_end(&self) -> Instant {
        self.linger_ends.first().map_or(Instant::NEVER, |(at, _)| *at)
    }

    /// Number of lingers that have ended so far.
    pub(crate) const fn ended_lingers(&self) -> u64 {
        self.ended_lingers
    }

    /// Lets some lingering VIPs accept traffic no longer than `by`, and returns them.
    pub(crate) fn shorten_lingers(&mut self, by: Instant, which: impl Fn(Vip) -> bool) -> Vec<Vip> {
        let chosen: Vec<Vip> = self.lingering().filter(|vip| which(*vip)).collect();
        for vip in &chosen {
            self.end_linger_by(*vip, by);
        }
        chosen
    }

    /// Ends the lingers whose time is over.
    pub(crate) fn expire_lingers(&mut self, now: Instant) {
        for vip in due(&self.linger_ends, now) {
            self.end_linger(vip);
        }
    }

    /// Ends some lingers at once.
    pub(crate) fn cancel_lingers(&mut self, which: impl Fn(Vip) -> bool) {
        let chosen: Vec<Vip> = self.lingering().filter(|vip| which(*vip)).collect();
        for vip in chosen {
            self.end_linger(vip);
        }
    }

    fn end_linger(&mut self, vip: Vip) {
        self.ended_lingers += 1;
        self.change(vip, |state| match &mut state.phase {
            Phase::Starting { lingers_until } => *lingers_until = None,
            Phase::Lingering { .. } => state.phase = Phase::Idle,
            Phase::Idle | Phase::Serving(_) => {}
        });
    }

    // ---- what is served ----

    /// The VIP as this node serves it, if it does.
    pub(crate) fn get(&self, vip: Vip) -> Option<&Serving> {
        self.states.get(&vip)?.serving()
    }

    /// Whether this node answers for the VIP.
    pub(crate) fn serves(&self, vip: Vip) -> bool {
        self.get(vip).is_some()
    }

    /// Everything that this node answers for, in order.
    pub(crate) fn served(&self) -> impl Iterator<Item = (Vip, &Serving)> + '_ {
        self.states.iter().filter_map(|(vip, state)| Some((*vip, state.serving()?)))
    }

    /// The state that each VIP must have on the host.
    pub(crate) const fn on_host(&self) -> &VipsOnHost {
        &self.on_host
    }

    /// A number that changes whenever the set of served VIPs does.
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Whether the kernel answers for every served VIP.
    pub(crate) const fn kernel_answers(&self) -> bool {
        self.answered_by_daemon == 0
    }

    /// The served VIPs, in order.
    pub(crate) fn served_addresses(&self) -> impl Iterator<Item = Vip> + '_ {
        self.served().map(|(vip, _)| vip)
    }

    /// Whether this node serves the VIP and has announced it.
    pub(crate) fn is_announced(&self, vip: Vip) -> bool {
        self.get(vip).is_some_and(|serving| serving.announced)
    }

    /// The served VIPs that this node has announced, in order.
    pub(crate) fn announced(&self) -> Vec<Vip> {
        self.served().filter(|(_, serving)| serving.announced).map(|(vip, _)| vip).collect()
    }

    /// Whether this node serves no VIP and has none to start.
    pub(crate) fn holds_nothing(&self) -> bool {
        self.serves_nothing() && self.starting.is_empty()
    }

    /// Number of served VIPs.
    pub(crate) const fn count(&self) -> usize {
        self.serving
    }

    /// Whether this node answers for nothing.
    pub(crate) const fn serves_nothing(&self) -> bool {
        self.serving == 0
    }

    /// Served VIPs whose addresses the kernel has.
    pub(crate) const fn attached(&self) -> &Arc<BTreeSet<Vip>> {
        &self.attached
    }

    /// Whether the kernel has the address of every served VIP.
    pub(crate) fn all_attached(&self) -> bool {
        self.attached.len() == self.serving
    }

    /// The kernel has added the address of the VIP, or no longer has it. A detached VIP is
    /// announced again when it returns.
    pub(crate) fn set_attached(&mut self, vip: Vip, attached: bool) {
        // The VIP may have been stopped meanwhile.
        if !self.serves(vip) {
            return;
        }
        self.change(vip, |state| {
            if let Some(serving) = state.serving_mut() {
                serving.attached = attached;
                serving.announced &= attached;
            }
        });
    }

    /// The VIP gets another attach mode on the same interface. The neighbours need not know.
    pub(crate) fn change_attach_mode(&mut self, vip: Vip, attachment: Attachment) {
        self.change(vip, |state| {
            if let Some(serving) = state.serving_mut() {
                serving.attachment = attachment;
                serving.attached = false;
            }
        });
    }

    /// Marks the VIP as announced. Returns its attachment if this is the first announcement since
    /// the start.
    pub(crate) fn announce(&mut self, vip: Vip) -> Option<&Attachment> {
        let serving =
            self.states.get_mut(&vip)?.serving_mut().filter(|serving| !serving.announced)?;
        serving.announced = true;
        Some(&serving.attachment)
    }

    // ---- without a view ----

    /// VIPs that are served without a view.
    pub(crate) const fn alone(&self) -> &Arc<BTreeSet<Vip>> {
        &self.alone
    }

    /// The lease of the view is lost. The node keeps the VIPs of `may_be_alone` under the lease
    /// that it gives itself.
    pub(crate) fn switch_to_own_lease(&mut self, may_be_alone: &BTreeSet<Vip>) {
        let served: Vec<Vip> = self.served().map(|(vip, _)| vip).collect();
        for vip in served {
            self.set_authority(
                vip,
                if may_be_alone.contains(&vip) { Authority::Alone } else { Authority::View },
            );
        }
    }

    /// The lease of the view now applies to the VIP.
    pub(crate) fn switch_to_view_lease(&mut self, vip: Vip) {
        self.set_authority(vip, Authority::View);
    }

    fn set_authority(&mut self, vip: Vip, authority: Authority) {
        self.change(vip, |state| {
            if let Some(serving) = state.serving_mut() {
                serving.authority = authority;
            }
        });
    }

    // ---- refused by the kernel ----

    /// The kernel refused these VIPs. Each retry moves a VIP here and away again, so the delay
    /// doubles.
    pub(crate) fn refuse(&mut self, now: Instant, refused: Vec<(Vip, String)>) {
        self.states.retain(|_, state| {
            state.backoff = state.backoff.filter(|backoff| !backoff.is_over(now));
            !state.is_forgotten()
        });
        for (vip, reason) in refused {
            self.change(vip, |state| {
                let delay =
                    state.backoff.map_or(FIRST_RETRY, |last| (last.delay * 2).min(MAX_RETRY));
                let retry_at = now + delay;
                state.backoff = Some(Backoff { delay, until: retry_at });
                state.refusal = Some(Refusal { reason, retry_at });
            });
        }
    }

    /// After a change the kernel may accept these refused VIPs, so they are tried at once.
    pub(crate) fn retry_refused(&mut self, now: Instant, which: impl Fn(Vip) -> bool) {
        let refused = self
            .states
            .iter()
            .filter(|(_, state)| state.refusal.is_some() || state.backoff.is_some());
        let chosen: Vec<Vip> = refused.map(|(vip, _)| *vip).filter(|vip| which(*vip)).collect();
        for vip in chosen {
            self.change(vip, |state| {
                state.backoff = None;
                if let Some(refusal) = &mut state.refusal {
                    refusal.retry_at = now;
                }
            });
        }
    }

    /// Refused VIPs in order.
    pub(crate) fn refused(&self) -> Vec<(Vip, &Refusal)> {
        let mut vips: Vec<Vip> = self.retries.iter().map(|(_, vip)| *vip).collect();
        vips.sort_unstable();
        vips.into_iter()
            .filter_map(|vip| Some((vip, self.states.get(&vip)?.refusal.as_ref()?)))
            .collect()
    }

    /// The first retry of a refused VIP.
    pub(crate) fn next_retry(&self) -> Instant {
        self.retries.first().map_or(Instant::NEVER, |(at, _)| *at)
    }

    /// Removes each refusal whose delay is over at `now`. Returns the VIPs in order.
    pub(crate) fn end_refusals(&mut self, now: Instant) -> Vec<Vip> {
        let over = due(&self.retries, now);
        for vip in &over {
            self.change(*vip, |state| state.refusal = None);
        }
        over
    }
}

/// Changes the deadline of a VIP in a queue.
fn reschedule(
    queue: &mut BTreeSet<(Instant, Vip)>,
    vip: Vip,
    from: Option<Instant>,
    to: Option<Instant>,
) {
    if let Some(from) = from {
        queue.remove(&(from, vip));
    }
    if let Some(to) = to {
        queue.insert((to, vip));
    }
}

/// VIPs whose deadline has passed, in order.
fn due(queue: &BTreeSet<(Instant, Vip)>, now: Instant) -> Vec<Vip> {
    let mut vips: Vec<Vip> =
        queue.iter().take_while(|(at, _)| *at <= now).map(|(_, vip)| *vip).collect();
    vips.sort_unstable();
    vips
}

#[cfg(test)]
mod tests {
    use super::*;

    fn vip(last: u8) -> Vip {
        format!("10.99.0.{last}").parse().unwrap()
    }

    fn attachment() -> Attachment {
        Attachment::new(
            &InterfaceName::new("eth0").unwrap(),
            &Pool::default(),
            "10.0.0.1".parse().unwrap(),
        )
    }

    const fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    /// Changes the states in random order, and checks that the indexes always match them.
    #[test]
    fn indexes_agree_with_states() {
        let mut random = 7_u64;
        let mut draw = |below: u64| {
            random = random
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (random >> 33) % below
        };
        let mut vips = Vips::default();
        let mut seen = IndexKeys::default();
        for second in 0..5000 {
            let (now, vip) = (at(second), vip(draw(5) as u8 + 1));
            match draw(14) {
                0 | 1 => vips.assign(vip),
                2 => vips.unassign_all(),
                3 => vips.start(vip, attachment()),
                4 => vips.start_alone(vip, attachment()),
                5 => _ = vips.stop(vip),
                6 if !vips.serves(vip) => vips.linger(vip, now + Duration::from_secs(draw(9))),
                7 => vips.expire_lingers(now),
                8 | 9 => vips.set_attached(vip, draw(3) > 0),
                10 => vips.switch_to_own_lease(&[vip].into()),
                11 => vips.refuse(now, vec![(vip, "no".to_owned())]),
                12 => vips.retry_refused(now, |one| one == vip),
                _ => _ = vips.end_refusals(now),
            }
            let keys: Vec<(Vip, IndexKeys)> =
                vips.states.iter().map(|(vip, state)| (*vip, state.keys())).collect();
            let with = |has: fn(&IndexKeys) -> bool| {
                keys.iter().filter(move |(_, keys)| has(keys)).map(|(vip, _)| *vip)
            };
            let queue = |at: fn(&IndexKeys) -> Option<Instant>| {
                keys.iter().filter_map(move |(vip, keys)| Some((at(keys)?, *vip)))
            };
            assert_eq!(vips.starting, with(|keys| keys.starting).collect());
            assert_eq!(*vips.attached, with(|keys| keys.attached).collect());
            assert_eq!(*vips.alone, with(|keys| keys.alone).collect());
            assert_eq!(vips.serving, with(|keys| keys.serving).count());
            assert_eq!(
                vips.kernel_answers(),
                with(|keys| keys.answered_by_daemon).next().is_none()
            );
            assert_eq!(vips.linger_ends, queue(|keys| keys.linger_end).collect());
            assert_eq!(vips.retries, queue(|keys| keys.retry_at).collect());
            for number in 1..=5 {
                let vip = self::vip(number);
                let standing = vips.states.get(&vip).and_then(VipState::state_on_host);
                assert_eq!(vips.on_host.get(vip), standing.as_ref());
            }
            for (_, keys) in keys {
                seen.attached |= keys.attached;
                seen.starting |= keys.starting && keys.alone;
                seen.linger_end = seen.linger_end.or(keys.linger_end.filter(|_| keys.starting));
                seen.retry_at = seen.retry_at.or(keys.retry_at.filter(|_| keys.serving));
            }
        }
        assert!(
            seen.attached && seen.starting && seen.linger_end.is_some() && seen.retry_at.is_some(),
            "{seen:?}"
        );
    }

    #[test]
    fn repeated_refusal_doubles_the_delay() {
        let mut vips = Vips::default();
        let mut refuse = |second: u64| {
            vips.end_refusals(at(second));
            vips.refuse(at(second), vec![(vip(1), "no".to_owned())]);
            vips.next_retry()
        };
        assert_eq!(refuse(100), at(110));
        assert_eq!(refuse(110), at(130));
        assert_eq!(refuse(140), at(180));
        // The VIP was accepted for as long as the last delay, so the next refusal counts as the
        // first.
        assert_eq!(refuse(220), at(230));
    }
}
