//! Decides when this node starts a VIP that the accepted view assigns to it, and when it stops one that moved away.
//!
//! In: the accepted view and reports of its members (`membership`), answers to probes (`announcer`). Out: VIPs to stop
//! and then VIPs to start. Not here: the owners (`assignment`), VIPs that are served without a view (`alone`).

use std::collections::BTreeSet;
use std::time::Duration;

use super::Engine;
use super::action::{Action, Note};
use super::assignment::FIRST_ELIGIBILITIES;
use super::timer::Timer;
use super::vips::Attachment;
use crate::manifest::desired::Attach;
use crate::membership::protocol::Start;
use crate::membership::view::View;
use crate::name::InterfaceName;
use crate::placement::interface_for;
use crate::time::Instant;
use crate::vip::Vip;

/// Interval between checks of VIPs that wait for answers to probes. There may be thousands of them, and a free one
/// starts at once.
const PROBED_AGAIN: Duration = Duration::from_millis(100);

/// The interval is at least this long for each of these VIPs. More VIPs wait for longer, so with a fixed interval the checks would
/// cost the square of their number.
const PROBED_AGAIN_EACH: Duration = Duration::from_micros(50);

impl Engine {
    /// Starts the VIPs that the accepted view assigns to this node, as soon as no other node can answer for them.
    pub(super) fn start(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.vips.starting().is_empty() {
            return;
        }
        if let Some(since) = self.assignment.without_eligibility_since {
            if now < since + FIRST_ELIGIBILITIES {
                return;
            }
            self.assignment.without_eligibility_since = None;
        }
        let Some(view) = self.protocol.accepted().cloned() else { return };
        let probed = self.assignment.probed_in.take();
        let is_waiting = probed.filter(|(by, until)| *by == view.id() && now < *until);
        if !self.announcer.take_found_free() && is_waiting.is_some() {
            self.assignment.probed_in = is_waiting;
            return;
        }
        let ready: Vec<Vip> = match self.protocol.may_start(now) {
            Start::Nothing => return,
            Start::All => self.vips.starting().iter().copied().collect(),
            Start::After(before) => {
                let free = |vip: &Vip| match self.owner_in(&before, *vip) {
                    // A node without a view may still serve it.
                    None => !self.alone.may_serve(*vip),
                    Some(owner) => {
                        let same = before.members().get(owner).is_some_and(|member| view.has(owner, member.epoch));
                        !same || self.protocol.is_known_clean(owner)
                    }
                };
                self.vips.starting().iter().copied().filter(free).collect()
            }
        };
        let mut probed = 0;
        for vip in ready {
            if self.is_awaited_elsewhere(vip) {
                probed += 1;
                continue;
            }
            let Some(attachment) = self.attachment_in(&view, vip) else { continue };
            if self.goes_over(now, vip, &attachment) {
                continue;
            }
            let had_owner = self.protocol.before().is_some_and(|before| self.owner_in(before, vip).is_some());
            let had_owner = had_owner || self.assignment.is_handed_over(now, vip);
            if !self.may_claim(now, vip, &attachment.interface, had_owner) {
                probed += 1;
                continue;
            }
            self.vips.start(vip, attachment);
            let former = self.protocol.before().and_then(|before| self.owner_in(before, vip));
            let from = self.absences.owner(vip).or(former).cloned();
            if let Some(from) = from.as_ref().filter(|from| *from != self.protocol.me()) {
                self.take_connections(now, from, &[vip]);
            }
            actions.push(Action::Note(Note::Took { vip, from }));
        }
        if probed == self.vips.starting().len() {
            let interval = PROBED_AGAIN_EACH.saturating_mul(u32::try_from(probed).unwrap_or(u32::MAX));
            self.assignment.probed_in = Some((view.id(), now + interval.max(PROBED_AGAIN)));
        }
    }

    /// Whether this VIP waits for another node.
    pub(super) fn is_awaited_elsewhere(&self, vip: Vip) -> bool {
        self.absences.owner(vip).is_some_and(|owner| owner != self.protocol.me())
    }

    /// A VIP without a previous owner is probed on the wire before it is claimed, and so is one that its owner does not serve.
    pub(super) fn may_claim(&mut self, now: Instant, vip: Vip, interface: &InterfaceName, had_owner: bool) -> bool {
        (had_owner && !self.assignment.unserved.contains(&vip)) || self.announcer.is_free(now, interface, vip)
    }

    /// Once the view is established, stops what this node does not own in it, and is clean.
    pub(super) fn stop_what_moved(&mut self, now: Instant) {
        if self.protocol.is_clean() || !self.protocol.is_established(now) {
            return;
        }
        let Some(view) = self.protocol.accepted().cloned() else { return };
        self.attach_otherwise(&view);
        let is_mine = |vip: Vip| self.owner_in(&view, vip) == Some(self.protocol.me());
        // A VIP that this node still owns, but on another interface or at another MAC address, is stopped and started again.
        let moved = self.vips.served().filter(|(vip, serving)| {
            let stays = is_mine(*vip)
                && self.attachment_in(&view, *vip).is_some_and(|wanted| wanted.is_same(&serving.attachment));
            !stays && !self.goes_on_alone(&view, *vip)
        });
        let moved: Vec<Vip> = moved.map(|(vip, _)| vip).collect();
        let mine: BTreeSet<Vip> = moved.iter().copied().filter(|vip| is_mine(*vip)).collect();
        let generation = self.generations.get(&view.body().generation).cloned();
        let any = self.stop_each(&moved, |engine, vip, attachment| {
            let is_declared = generation.as_ref().is_some_and(|generation| generation.declares(vip));
            let goes_on = is_declared && !mine.contains(&vip) && engine.can_keep_connections(now, vip, attachment);
            if goes_on {
                engine.connections.keep(now, vip, attachment);
            }
            let linger = if goes_on { attachment.linger } else { engine.accepts_for(vip, attachment) };
            if is_declared && attachment.attach == Attach::Interface && !linger.is_zero() {
                engine.vips.linger(vip, now + linger);
            }
        });
        if any {
            self.place_on_loopback();
        }
        mine.into_iter().for_each(|vip| self.vips.assign(vip));
        self.protocol.mark_clean();
    }

    /// Changes the attach mode of VIPs that stay on this node and interface. The node serves them without a gap.
    fn attach_otherwise(&mut self, view: &View) {
        let changed = self.vips.served().filter_map(|(vip, serving)| {
            let stays = self.owner_in(view, vip) == Some(self.protocol.me());
            let attachment = self.attachment_in(view, vip).filter(|_| stays)?;
            let was = &serving.attachment;
            let is_changed =
                (&attachment.interface, attachment.mac) == (&was.interface, was.mac) && attachment.attach != was.attach;
            is_changed.then_some((vip, attachment))
        });
        let changed: Vec<(Vip, Attachment)> = changed.collect();
        if changed.is_empty() {
            return;
        }
        changed.into_iter().for_each(|(vip, attachment)| self.vips.attach_otherwise(vip, attachment));
        self.place_on_loopback();
    }

    /// How a VIP of a view is attached on this node, if the node can have it.
    pub(super) fn attachment_in(&self, view: &View, vip: Vip) -> Option<Attachment> {
        // This node reports such a VIP as refused. Check it here too, so that no repository can assign it.
        if self.limits.forbids(vip).is_some() {
            return None;
        }
        let generation = self.generations.get(&view.body().generation)?;
        let pool = generation.pool_of(vip)?;
        let member = view.members().get(self.protocol.me())?;
        let interface = interface_for(pool, self.protocol.eligibility_body(&member.eligibility)?, vip)?;
        Some(Attachment::new(interface, pool, vip))
    }

    /// Starts VIPs again that the kernel refused a while ago and that no view moved to another node.
    pub(super) fn retry_refused(&mut self, now: Instant) {
        for vip in self.vips.end_refusals(now) {
            if !self.vips.attached().contains(&vip) {
                self.vips.start_again(vip);
            }
        }
    }

    /// An incarnation that has ended holds nothing.
    pub(super) fn end_incarnation(&mut self, now: Instant, epoch: &mut u64) {
        if std::mem::replace(epoch, self.protocol.epoch()) != *epoch {
            self.begin_rest(now);
            self.stop_all(now);
        }
    }

    /// Without a lease the node may neither answer for nor serve new clients of anything but what it serves alone. Open connections
    /// go on: its successor passes their packets to it.
    pub(super) fn stop_all(&mut self, now: Instant) {
        let alone = self.vips.alone();
        let lost: Vec<Vip> = self.vips.served().map(|(vip, _)| vip).filter(|vip| !alone.contains(vip)).collect();
        self.stop_each(&lost, |engine, vip, attachment| {
            if engine.can_keep_connections(now, vip, attachment) {
                engine.connections.keep(now, vip, attachment);
                if attachment.attach == Attach::Interface {
                    engine.vips.linger(vip, now + attachment.linger);
                }
            } else if let Some(until) = engine.rests_until(vip, attachment.attach) {
                engine.vips.linger(vip, until);
            }
        });
        self.lose_clients(now);
        self.connections.close(now);
        self.vips.end_linger(Instant::NEVER, |vip| self.connections.keeps(vip) || self.resting.vips.contains(&vip));
        self.vips.unassign_all();
        self.claims.start_over();
        self.announcer.forget_answers();
        self.timers.set(Timer::OwnerProbes, Instant::ZERO);
        self.timers.set(Timer::Eligibility, Instant::ZERO);
    }

    /// Stops these VIPs at once and without lingering, because no other node takes them over.
    pub(super) fn stop_now(&mut self, vips: &[Vip]) {
        self.stop_each(vips, |_, _, _| ());
    }

    /// Stops these VIPs. `linger` decides what goes on for each of them. False if none was served.
    fn stop_each(&mut self, vips: &[Vip], mut linger: impl FnMut(&mut Self, Vip, &Attachment)) -> bool {
        let mut any = false;
        for vip in vips.iter().copied() {
            let Some(mut attachment) = self.vips.stop(vip) else { continue };
            self.announcer.gave_up(vip);
            self.neighbours.gave_up(vip);
            // A commit may have changed these since the VIP started.
            if let Some(pool) = self.in_force().and_then(|generation| generation.pool_of(vip)) {
                (attachment.linger, attachment.accepts) = (pool.linger(), pool.accepts());
            }
            linger(self, vip, &attachment);
            any = true;
        }
        any
    }

    pub(super) fn end_linger(&mut self, now: Instant) {
        if self.vips.end_linger(now, |_| false) {
            self.connections.note_change();
        }
    }
}
