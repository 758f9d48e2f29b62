//! The cases in which this build may cost more than keepalived.
//! docs/internals/benchmark-method.md shows this list.

use super::counts::{Cost, Habit};
use super::rows::{Event, LONG, Limit, Row, Service};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Peer {
    Keepalived,
    Release,
}

impl Peer {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Keepalived => "keepalived",
            Self::Release => "the last release",
        }
    }
}

pub(crate) struct Difference {
    /// The cost differs between runs of one build, so the last release may do better by chance.
    pub varies: bool,
    pub effect: &'static str,
    pub reason: &'static str,
    pub covers: fn(&Row, Service, Cost) -> bool,
}

pub(crate) const DIFFERENCES: &[Difference] = &[
    Difference {
        varies: true,
        effect: "An active-active VIP may move and run its hooks if its owner is away for less \
                 than 3 s.",
        reason: "New clients are served at once, and open connections continue. Each node adapts \
                 its failover time, so runs differ.",
        covers: |row, service, cost| {
            service == Service::ActiveActive
                && matches!(cost, Cost::Move | Cost::Hook)
                && row.event.length().is_some_and(|length| length < LONG)
        },
    },
    Difference {
        varies: true,
        effect: "More busy connections may be reset in a fault that outlasts the patience, a crash \
                 of the daemon, or a lost link of a card without heartbeats.",
        reason: "A connection ends if its client retransmits while another host has the VIP. That \
                 is partly chance, and keepalived's VIP leaves later and returns sooner.",
        covers: |row, service, cost| {
            cost == Cost::Lost(Habit::Busy) && row.limit(service) == Limit::BusyReset
        },
    },
    Difference {
        varies: true,
        effect: "An `available` pool may run two more hooks: if it is active-active and a link \
                 returns, or if three hosts meet after a long split.",
        reason: "A host that reaches no peer serves at once, and yields when a heartbeat arrives. \
                 Timing decides whether its hooks run in between.",
        covers: |row, service, cost| cost == Cost::Hook && row.needless_starts(service) > 0,
    },
    Difference {
        varies: false,
        effect: "An owner that was silent for longer than the patience runs its hooks too.",
        reason: "It releases the VIP, and waits for the failback. keepalived's master never \
                 learns that it was replaced.",
        covers: |row, _, cost| cost == Cost::Hook && is_long_silence(row.event),
    },
    Difference {
        varies: false,
        effect: "Such a silence ends all connections of a single-instance service.",
        reason: "The VIP stays with the new primary, so the former one must end its sessions. \
                 keepalived returns to the former one, even with `nopreempt`.",
        covers: |row, service, cost| {
            service == Service::SingleInstance
                && matches!(cost, Cost::Lost(_))
                && is_long_silence(row.event)
        },
    },
    Difference {
        varies: false,
        effect: "A restart of the owner's daemon also ends the idle connections of an \
                 active-standby or imported pool.",
        reason: "A stopping daemon cannot know whether it will return. If keepalived does not, \
                 subscribers wait for ever.",
        covers: |row, service, cost| {
            matches!(service, Service::ActiveStandby | Service::Imported)
                && matches!(cost, Cost::Lost(_))
                && row.event == Event::Restart
        },
    },
];

fn is_long_silence(event: Event) -> bool {
    event == Event::Pause(LONG) || event == Event::SilentPort(LONG)
}

/// The list as a Markdown table.
pub(crate) fn table() -> String {
    let mut text =
        "| | difference | varies between runs | reason |\n| --- | --- | --- | --- |\n".to_owned();
    for (number, Difference { varies, effect, reason, .. }) in (1..).zip(DIFFERENCES) {
        let varies = if *varies { "yes" } else { "no" };
        text += &format!("| {number} | {effect} | {varies} | {reason} |\n");
    }
    text
}

/// The number in [`table`] of the difference that may explain a higher cost than the peer's.
pub(crate) fn find(peer: Peer, row: &Row, service: Service, cost: Cost) -> Option<usize> {
    let position = DIFFERENCES.iter().position(|difference| {
        (peer == Peer::Keepalived || difference.varies) && (difference.covers)(row, service, cost)
    })?;
    Some(position + 1)
}
