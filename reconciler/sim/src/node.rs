//! One simulated machine: its engine, clock and disk, and its current faults.
//!
//! In: events. Out: actions. Not here: the network and the other nodes (`world`).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use rendezvip_engine::Engine;
use rendezvip_engine::action::Action;
use rendezvip_engine::backlog::Backlog;
use rendezvip_engine::event::Event;
use rendezvip_engine::host::HostState;
use rendezvip_lease::Rule;
use rendezvip_membership::protocol::Strain;
use rendezvip_placement::Owners;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;

use super::builds::Build;
use super::disk::Disk;

/// The Unix time at which each simulation begins, in milliseconds.
pub const FIRST_WALL_MILLIS: u64 = 1_700_000_000_000;

/// A clock that runs at its own rate from its own start.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Clock {
    /// The clock's lead in microseconds. It shrinks while a hypervisor stops the clock.
    pub offset: i64,
    /// The clock's rate error in parts per million.
    pub gain: i64,
}

impl Clock {
    /// The reading of this clock at an instant of the world.
    pub(crate) fn local(&self, world: Instant) -> Instant {
        let world = world.as_micros() as i64;
        Instant::from_micros((self.offset + world + world / 1000 * self.gain / 1000).max(0) as u64)
    }

    /// The first instant of the world at which this clock reads `local` or later.
    pub(crate) fn world(&self, local: Instant) -> Instant {
        if local == Instant::NEVER {
            return Instant::NEVER;
        }
        if local <= self.local(Instant::ZERO) {
            return Instant::ZERO;
        }
        let elapsed = local.as_micros() as i64 - self.offset;
        let mut world = (elapsed * 1_000_000 / (1_000_000 + self.gain)).max(0) as u64;
        while self.local(Instant::from_micros(world)) < local {
            world += 1;
        }
        while world > 0 && self.local(Instant::from_micros(world - 1)) >= local {
            world -= 1;
        }
        Instant::from_micros(world)
    }
}

/// A part of a step, as the agent carries it out.
#[derive(Debug)]
pub(super) enum Deed {
    /// From now on the kernel allows nothing that this state forbids.
    Forbid(HostState),
    /// An action.
    Act(Action),
    /// From now on the kernel allows everything that the state allows.
    Allow,
}

/// One machine.
#[derive(Debug, Default)]
pub(super) struct Machine {
    pub clock: Clock,
    /// The slot has no host that could boot.
    pub is_absent: bool,
    /// The copy of this machine, which has the same name and a higher index.
    pub clone: Option<usize>,
    /// `None` while the daemon is down.
    pub engine: Option<Engine>,
    // These survive a crash.
    pub disk: Disk,
    pub damped: BTreeMap<PoolName, Instant>,
    pub owners: Owners,
    pub strains: Vec<Strain>,
    pub ticket_seen: u64,
    /// The wall clock is ahead by this many milliseconds.
    pub ahead: i64,
    pub last_good: Option<Arc<Generation>>,
    /// The node cannot reach its git server.
    pub git_away: bool,
    /// The number of the newest revision loaded.
    pub edition: u64,
    /// The end of the current pause.
    pub paused_until: Option<Instant>,
    /// Events that arrived during the pause.
    pub waiting: VecDeque<Event>,
    /// Parts of the last step that were not carried out before the pause.
    pub undone: Vec<Deed>,
    /// The end of a pause that begins half-way through the next step with actions.
    pub pause_in_step: Option<Instant>,
    /// The time of the next tick, and its order among the occurrences of that instant.
    pub tick: Option<(Instant, u64)>,
    /// Until when a fault explains a lost lease.
    pub excused_until: Instant,
    /// The number of the last write that began. The end of an earlier one is obsolete.
    pub write: u64,
    pub lapses_seen: u64,
    /// The last time at which the node asked for the shorter lease.
    pub short_lease_at: Instant,
    /// When the last daemon stopped in order, unless another has started since.
    pub left_at: Option<Instant>,
    /// The orders that an operator has given to the running daemon.
    pub was_told_to_stop: bool,
    pub was_told_to_drain: bool,
    /// The daemon has had the chance to learn of a client on the first segment.
    pub knows_client: bool,
    /// The time of the last boot.
    pub up_since: Instant,
    /// The current troubles of its host.
    pub troubles: BTreeSet<Trouble>,
    /// The build of the running daemon, and the one that the next daemon will have.
    pub build: Build,
    pub installed: Build,
    /// Rules that only this machine's next daemon lacks.
    pub without: Vec<Rule>,
    /// Frames that wait in the daemon's socket until its next tick.
    pub unread: Vec<Event>,
    /// When a hypervisor stopped the machine's clocks.
    pub frozen_since: Option<Instant>,
    /// Frames that the hypervisor keeps for the stopped kernel, each with its segment.
    pub queued_frames: Vec<(usize, Frame)>,
    /// VIPs that a daemon left for their connections when it stopped.
    pub kept: BTreeSet<Vip>,
}

/// A state of a host that keeps VIPs from it, and leaves its vote alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Trouble {
    /// This check fails.
    Check(usize),
    /// The interface on this segment has no link.
    NoLink(usize),
    /// The switch port on this segment keeps its carrier and passes no frames. Heartbeats still
    /// arrive.
    DeadPort(usize),
    /// The interfaces have lost the node's own addresses, and with them the subnets of the VIPs.
    Renumbered,
    /// The interfaces of the VIPs are deleted. Unlike a lost address, that has no grace period.
    NoInterfaces,
    /// The kernel refuses new addresses.
    Refusing,
    /// The node configuration allows only the first segment.
    Limited,
    /// keepalived runs on the host, and has added the first VIP.
    Occupied,
    /// The node has withdrawn half of its offers, and is finishing the others.
    Withdrawn,
}

impl Machine {
    /// Turns the heartbeats that arrived during a pause into backlogs, as the daemon does.
    pub(crate) fn join_waiting_heartbeats(&mut self) {
        let Some(mut backlog) = self.engine.as_ref().map(Backlog::new) else { return };
        let waiting = std::mem::take(&mut self.waiting);
        self.waiting = waiting.into_iter().flat_map(|event| backlog.push(event)).collect();
        self.waiting.extend(backlog.take());
    }

    /// The engine, unless the machine is down or paused.
    pub(crate) const fn running_engine(&self) -> Option<&Engine> {
        if self.paused_until.is_some() { None } else { self.engine.as_ref() }
    }

    /// The debug output of the engine, and of all that survives a crash.
    pub(crate) fn describe_state(&self) -> String {
        format!("{:?}", (&self.engine, &self.disk, &self.damped, &self.owners, &self.strains))
    }

    /// The reading of the machine's wall clock.
    pub(crate) const fn wall_millis(&self, world: Instant) -> u64 {
        (FIRST_WALL_MILLIS + world.as_micros() / 1000).saturating_add_signed(self.ahead)
    }

    /// The reading of the machine's clock, which may be stopped.
    pub(crate) fn local(&self, world: Instant) -> Instant {
        self.clock.local(self.frozen_since.unwrap_or(world))
    }
}
