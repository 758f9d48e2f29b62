//! Feeds each node's [`TakeoverClock`] as the daemon's event loop does. Only a script with a status
//! branch has these clocks.

use std::sync::Mutex;

use rendezvip_engine::Engine;
use rendezvip_engine::action::{Action, LogEntry};
use rendezvip_engine::event::{Event, Heard};
use rendezvip_engine::history::takeover_clock::{Takeover, TakeoverClock};
use rendezvip_engine::host::HostState;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The clock of one daemon. The mutex only keeps a [`Script`](super::Script) `Sync`.
pub(super) struct Takeovers(Mutex<TakeoverClock>);

impl Takeovers {
    /// A clock that knows the engine's present view.
    pub(crate) fn new(now: Instant, engine: &Engine) -> Self {
        let mut clock = TakeoverClock::default();
        if let Some((view, owners)) = engine.owners() {
            clock.view_changed(now, view, owners);
        }
        Self(Mutex::new(clock))
    }

    fn clock(&mut self) -> &mut TakeoverClock {
        self.0.get_mut().expect("nobody locks the mutex")
    }

    /// The engine is about to get this event.
    pub(crate) fn before_step(&mut self, now: Instant, engine: &Engine, event: &Event) {
        let clock = self.clock();
        clock.step(now, engine.protocol().lapse_delay());
        for Heard { from, epoch, heartbeat, .. } in event.heartbeats() {
            clock.heard(now, from, *epoch, heartbeat);
        }
    }

    /// The engine has asked for these actions. The host was in the state `before`.
    pub(crate) fn after_step(
        &mut self,
        now: Instant,
        engine: &Engine,
        before: &HostState,
        actions: &[Action],
    ) {
        let clock = self.clock();
        let after = engine.host();
        let mut changed = after.vips.changed_since(&before.vips);
        changed.retain(|vip| !after.vips.stays(*vip, &before.vips));
        let served_in = |state: &HostState| -> Vec<Vip> {
            changed.iter().copied().filter(|vip| state.vips.attachment(*vip).is_some()).collect()
        };
        clock.stopped(engine.protocol().me(), &served_in(before), before.lease);
        if actions.iter().any(|action| matches!(action, Action::Note(LogEntry::View(_))))
            && let Some((view, owners)) = engine.owners()
        {
            clock.view_changed(now, view, owners);
        }
        let is_alone =
            after.lease.is_none() || engine.protocol().alone().presumes_other_voter_dead(now);
        for vip in served_in(&after) {
            clock.took(now, vip, is_alone);
        }
        for action in actions {
            let Action::Transmit(frames) = action else { continue };
            for (interface, frame) in frames {
                clock.handed(interface, std::slice::from_ref(frame));
                clock.sent(now, interface);
            }
        }
    }

    /// The takeovers since the last call.
    pub(crate) fn take_done(&mut self, now: Instant, engine: &Engine) -> Vec<Takeover> {
        self.clock().take_done(now, engine.protocol().me())
    }
}
