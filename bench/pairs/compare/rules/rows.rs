//! The rows of the comparison: an event, the hosts that it meets, and the most that it may cost.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Longer than the failover time.
const BLINK: Duration = Duration::from_millis(300);
const SECOND: Duration = Duration::from_secs(1);
/// Shorter than the patience, and than keepalived's earliest takeover after 2.6 s.
pub(crate) const SHORT: Duration = Duration::from_secs(2);
/// Longer than the patience. A busy client retransmits after 3 s and after 6.4 s, so in a shorter
/// fault only chance would decide whether its packet meets the new owner.
pub(crate) const LONG: Duration = Duration::from_secs(8);

/// The rows of `--sample`.
pub(crate) const SAMPLE: [&str; 7] = [
    "pair/pause-300ms",
    "pair/silent-port-1s",
    "pair/lost-replies",
    "pair/death",
    "trio/switch-restart-500ms",
    "trio/switch-restart-1s",
    "management/silent-port-8s",
];

/// A VIP with its own pool or `vrrp_instance`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Service {
    ActiveActive,
    ActiveStandby,
    /// The pool that the import makes of keepalived's instance.
    Imported,
    SingleInstance,
}

impl Service {
    /// The name of the pool, and of the flag of `init` that writes it.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ActiveActive => "active-active",
            Self::ActiveStandby => "active-standby",
            Self::Imported => "imported",
            Self::SingleInstance => "single-instance",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Hosts {
    Pair,
    Trio,
    /// A pair with the git tie-breaker.
    TieBreaker,
    /// A pair whose heartbeats use a management card. VRRP's adverts stay on the card of the VIPs.
    Management,
    /// A pair with a management card, and with `failback: manual` or `nopreempt`.
    NoFailback,
    /// A pair with the same file on both hosts, which has `state BACKUP`. The owner has the higher
    /// address.
    EqualBackups,
    /// The same with `state MASTER`.
    EqualMasters,
}

impl Hosts {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Pair => "pair",
            Self::Trio => "trio",
            Self::TieBreaker => "tie-breaker",
            Self::Management => "management",
            Self::NoFailback => "no-failback",
            Self::EqualBackups => "equal-backups",
            Self::EqualMasters => "equal-masters",
        }
    }

    /// Whether keepalived has the same priority on all hosts.
    pub(crate) const fn is_tied(self) -> bool {
        matches!(self, Self::EqualBackups | Self::EqualMasters)
    }

    /// `init` refuses a single-instance service without a third vote.
    pub(crate) fn services(self) -> Vec<Service> {
        if self.is_tied() {
            return vec![Service::Imported];
        }
        let mut services = vec![Service::ActiveActive, Service::ActiveStandby, Service::Imported];
        if matches!(self, Self::Trio | Self::TieBreaker) {
            services.push(Service::SingleInstance);
        }
        services
    }

    /// Whether `init` or the import gives the pool `partition: available`.
    pub(crate) fn is_available(self, service: Service) -> bool {
        match service {
            Service::ActiveActive | Service::ActiveStandby => self != Self::Trio,
            Service::Imported => true,
            Service::SingleInstance => false,
        }
    }

    pub(crate) fn has_failback(self, service: Service) -> bool {
        self != Self::NoFailback && !self.is_tied() && service != Service::SingleInstance
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Event {
    /// The owner freezes, as for a snapshot.
    Pause(Duration),
    /// The owner's switch port passes nothing, and keeps its carrier.
    SilentPort(Duration),
    /// No switch port passes anything, and all keep their carrier.
    SilentSwitch(Duration),
    /// The owner loses its carrier.
    LinkDown(Duration),
    /// For a minute, the owner loses its carrier for 2 s, and has it for this long in between.
    LooseCable(Duration),
    /// The owner lacks its own address, as in `netplan apply`.
    NoAddress(Duration),
    /// All hosts lose their carrier for 5 s, and the owner for this much longer.
    SwitchRestart(Duration),
    /// The owner's daemon is stopped. Then the busy clients get no replies for 3 s.
    LostReplies,
    /// Output firewalls allow only the service's port. The owner is drained while no client is
    /// busy, and thirty ACKs arrive for another port.
    StrayAcks,
    Drain,
    /// The owner's daemon is stopped, and starts again after a second.
    Restart,
    /// The owner's daemon is killed, and starts again after a second.
    Crash,
    /// The owner shuts down, and boots.
    Reboot,
    /// The owner loses power.
    Death,
    StandbyDeath,
    /// The firewalls of both hosts drop heartbeats and adverts.
    BlockedHeartbeats,
    ForgeDown,
}

impl Event {
    /// The length of a fault that the rows have on both sides of the patience. For a restart of
    /// the switch, it is the time in which only the owner lacks its link.
    pub(crate) const fn length(self) -> Option<Duration> {
        match self {
            Self::Pause(span)
            | Self::SilentPort(span)
            | Self::SilentSwitch(span)
            | Self::LinkDown(span)
            | Self::NoAddress(span)
            | Self::SwitchRestart(span) => Some(span),
            _ => None,
        }
    }

    /// Whether the first owner can serve again after the event.
    pub(crate) const fn owner_returns(self) -> bool {
        !matches!(self, Self::LostReplies | Self::StrayAcks | Self::Drain | Self::Death)
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pause(span) => write!(f, "pause-{span:?}"),
            Self::SilentPort(span) => write!(f, "silent-port-{span:?}"),
            Self::SilentSwitch(span) => write!(f, "silent-switch-{span:?}"),
            Self::LinkDown(span) => write!(f, "link-down-{span:?}"),
            Self::LooseCable(up) => write!(f, "loose-cable-{up:?}"),
            Self::NoAddress(span) => write!(f, "no-address-{span:?}"),
            Self::SwitchRestart(delay) => write!(f, "switch-restart-{delay:?}"),
            Self::LostReplies => f.write_str("lost-replies"),
            Self::StrayAcks => f.write_str("stray-acks"),
            Self::Drain => f.write_str("drain"),
            Self::Restart => f.write_str("restart"),
            Self::Crash => f.write_str("crash"),
            Self::Reboot => f.write_str("reboot"),
            Self::Death => f.write_str("death"),
            Self::StandbyDeath => f.write_str("standby-death"),
            Self::BlockedHeartbeats => f.write_str("blocked-heartbeats"),
            Self::ForgeDown => f.write_str("forge-down"),
        }
    }
}

/// The most that an event may cost a service. Each variant also allows the costs of those above.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limit {
    Nothing,
    /// The owner may release the VIP and take it again.
    Hooks,
    /// The VIP may move, and fail back. All connections stay open.
    Moves,
    /// Busy connections may be reset.
    BusyReset,
    /// All connections may be reset, but none hangs.
    AllReset,
    /// Waiting clients may hang, because no host is left that knows of them.
    WaitingHang,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub hosts: Hosts,
    pub event: Event,
    limits: [Limit; 3],
}

impl Row {
    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.hosts.name(), self.event)
    }

    /// The number of hosts that may start the VIP because they reach no peer, and release it when
    /// they do, besides those that the limit allows for.
    pub(crate) fn needless_starts(&self, service: Service) -> usize {
        if !self.hosts.is_available(service) {
            return 0;
        }
        match self.event {
            Event::SilentSwitch(LONG) if self.hosts == Hosts::Trio => 2,
            Event::LinkDown(_) | Event::NoAddress(LONG) | Event::SwitchRestart(_) => {
                usize::from(service == Service::ActiveActive)
            }
            _ => 0,
        }
    }

    pub(crate) const fn limit(&self, service: Service) -> Limit {
        let [active_active, active_standby, single_instance] = self.limits;
        match service {
            Service::ActiveActive => active_active,
            Service::ActiveStandby | Service::Imported => active_standby,
            Service::SingleInstance => single_instance,
        }
    }
}

pub(crate) fn all() -> Vec<Row> {
    use Event::*;
    use Hosts::*;
    use Limit::*;

    // The limits are for active-active, active-standby and single-instance services.
    let table: &[(Event, &[Hosts], [Limit; 3])] = &[
        (Pause(BLINK), &[Pair, Trio], [Moves, Nothing, Nothing]),
        (Pause(SECOND), &[Pair, TieBreaker], [Moves, Nothing, Nothing]),
        (Pause(SHORT), &[Pair, Trio], [Moves, Nothing, Nothing]),
        (Pause(LONG), &[Pair, Trio], [BusyReset, BusyReset, AllReset]),
        (SilentPort(SECOND), &[Pair, Trio, Management], [Moves, Nothing, Nothing]),
        (SilentPort(LONG), &[Pair, Trio, Management], [BusyReset, BusyReset, AllReset]),
        (SilentSwitch(SECOND), &[Pair, Trio], [Moves, Nothing, Nothing]),
        (SilentSwitch(LONG), &[Pair, Trio], [Moves, Hooks, Hooks]),
        (LinkDown(SECOND), &[Pair, Trio], [Moves, Nothing, Nothing]),
        // The owner reports its lost link, so no pool waits. keepalived's VIPs move too.
        (LinkDown(SECOND), &[Management], [Moves, BusyReset, AllReset]),
        (LinkDown(LONG), &[Pair, Trio], [BusyReset, BusyReset, AllReset]),
        (LinkDown(LONG), &[NoFailback], [AllReset; 3]),
        // These rows have only new clients.
        (LooseCable(SHORT), &[Pair, Trio], [Nothing; 3]),
        (LooseCable(BLINK), &[Pair, Trio], [Nothing; 3]),
        // Each return outlasts the patience.
        (LooseCable(Duration::from_secs(5)), &[Pair, Trio], [Nothing; 3]),
        (NoAddress(Duration::from_millis(20)), &[Pair, Trio], [Moves, Nothing, Nothing]),
        (NoAddress(LONG), &[Pair], [BusyReset, BusyReset, AllReset]),
        (SwitchRestart(Duration::from_millis(500)), &[Pair, Trio], [BusyReset, Hooks, Hooks]),
        (SwitchRestart(SECOND), &[Trio, Management], [BusyReset, Hooks, Hooks]),
        (SwitchRestart(LONG), &[Trio], [BusyReset, BusyReset, AllReset]),
        (LostReplies, &[Pair], [Moves, AllReset, AllReset]),
        (StrayAcks, &[Pair], [Moves, AllReset, AllReset]),
        (Drain, &[Pair, Trio], [Moves, AllReset, AllReset]),
        (Restart, &[Pair, Trio], [Moves, AllReset, AllReset]),
        (Crash, &[Pair, Trio], [BusyReset, BusyReset, AllReset]),
        (Reboot, &[Pair], [WaitingHang, AllReset, AllReset]),
        (Reboot, &[EqualBackups, EqualMasters], [AllReset; 3]),
        (Death, &[Pair, Trio, TieBreaker], [WaitingHang; 3]),
        (StandbyDeath, &[Pair, Trio, TieBreaker], [Nothing; 3]),
        (BlockedHeartbeats, &[Pair], [Nothing; 3]),
        (ForgeDown, &[TieBreaker], [Nothing; 3]),
    ];
    let mut rows = Vec::new();
    for &(event, hosts, limits) in table {
        rows.extend(hosts.iter().map(|&hosts| Row { hosts, event, limits }));
    }
    rows
}
