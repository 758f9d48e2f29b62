//! Asks the default gateways for their MAC addresses while peers are missing, to learn on which side of a fault this node is.
//!
//! In: the host's gateways, replies. Out: requests, and whether a gateway answers. Not here: what follows (`tie`, `alone`, `paths`),
//! the health check `nextHop` (`agent`).
//!
//! A gateway may answer both sides of a fault, so no safety rests on it. Nothing is sent while all peers answer on their first path.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::Engine;
use super::announcer::Frames;
use super::timer::Timer;
use crate::announce::frames::{Exchange, request};
use crate::manifest::desired::TieBreaker;
use crate::name::InterfaceName;
use crate::note::{Note, Reason};
use crate::time::Instant;
use crate::vip::Vip;

/// The shortest and the longest interval between two requests. It doubles with each request.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// How long an answer counts.
const FRESH: Duration = Duration::from_secs(3);

/// The present series of requests.
#[derive(Debug, Default)]
pub(super) struct Gateway {
    /// When it began, and the time of its next request.
    series: Option<(Instant, Instant)>,
    /// The last answer on each interface.
    answered_at: BTreeMap<InterfaceName, Instant>,
    /// A VIP of a silent peer waits for an answer.
    pub is_awaited: bool,
}

impl Engine {
    /// The gateways with their interfaces and this node's addresses there. A VIP of the cluster proves nothing.
    fn gateways(&self) -> impl Iterator<Item = (&InterfaceName, IpAddr, IpAddr)> {
        let all = self.neighbours.routers.iter().flat_map(|(name, all)| all.iter().map(move |one| (name, *one)));
        all.filter(|(_, gateway)| !Vip::new(*gateway).is_ok_and(|vip| self.fence.guarded.contains(&vip))).filter_map(
            |(name, gateway)| {
                Some((name, gateway, self.eligibility.links.interfaces().get(name)?.own_beside(gateway)?))
            },
        )
    }

    /// Whether a gateway on this interface, or on any, has answered lately and after `since`. `None` if there is no such gateway.
    pub(super) fn reaches_gateway(&self, now: Instant, since: Instant, on: Option<&InterfaceName>) -> Option<bool> {
        let answers = |name: &InterfaceName| {
            self.gateway.answered_at.get(name).is_some_and(|at| *at >= since && now < *at + FRESH)
        };
        self.gateways().filter(|(name, ..)| on.is_none_or(|on| on == *name)).map(|(name, ..)| answers(name)).max()
    }

    /// Whether `tieBreaker: gateway` keeps this node from taking a VIP on this interface without a view.
    pub(super) fn lacks_gateway(&self, now: Instant, interface: &InterfaceName) -> bool {
        let since = self.protocol.overdue_since(now).filter(|_| self.tie_breaker() == TieBreaker::Gateway);
        let reaches = |on| self.reaches_gateway(now, since?, on);
        reaches(Some(interface)).or_else(|| reaches(None)) == Some(false)
    }

    /// The note of a node that waits for its gateway.
    pub(super) fn note_of_gateway(&self) -> Option<Note> {
        let message = "takes no VIP of a silent peer while its gateway does not answer (`tieBreaker: gateway`)";
        self.gateway.is_awaited.then(|| Note::new(Reason::NoGateway, message))
    }

    /// Whether the last answer on an interface is recent enough for all decisions, so that another request would tell nothing.
    fn has_recent_answer(&self, now: Instant, series_began: Instant, interface: &InterfaceName) -> bool {
        let Some(answered_at) = self.gateway.answered_at.get(interface).copied() else { return false };
        answered_at >= series_began
            && Some(answered_at) >= self.protocol.overdue_since(now)
            && now < answered_at + INTERVAL.1 / 2
    }

    /// The start of the present series of requests. A gateway that has answered is not asked again at once.
    pub(super) fn asks_gateways_since(&self) -> Instant {
        self.gateway.series.map_or(Instant::NEVER, |(since, _)| since)
    }

    /// Hands the requests of this step to the announcer.
    pub(super) fn ask_gateways(&mut self, now: Instant) {
        let protocol = &self.protocol;
        let may_be_alone = || {
            let is_pair = self.tie_breaker() == TieBreaker::Gateway && protocol.partner().is_some();
            is_pair && !protocol.takes_alone(now) && protocol.overdue_since(now).is_some()
        };
        if !(self.gateway.is_awaited || self.paths.is_doubtful() || protocol.doubts(now) || may_be_alone()) {
            self.gateway.series = None;
            self.timers.set(Timer::Gateway, Instant::NEVER);
            return;
        }
        let (since, due) = *self.gateway.series.get_or_insert((now, now));
        if now < due {
            return;
        }
        let next = now + (now.since(since) + INTERVAL.0).min(INTERVAL.1);
        self.gateway.series = Some((since, next));
        self.timers.set(Timer::Gateway, next);
        let ports = self.eligibility.links.interfaces();
        let ask = |(name, gateway, own): (&InterfaceName, IpAddr, IpAddr)| {
            Some((name.clone(), request(own, gateway, None, ports.get(name).filter(|port| port.usable)?)?))
        };
        let unanswered = self.gateways().filter(|(name, ..)| !self.has_recent_answer(now, since, name));
        let frames: Frames = unanswered.filter_map(ask).collect();
        for (interface, frame) in frames {
            self.announcer.send_urgently(&interface, frame);
        }
    }

    /// A neighbour has asked or answered.
    pub(super) fn hear_gateway(&mut self, now: Instant, interface: &InterfaceName, exchange: &Exchange) {
        let is_reply = |(name, gateway, own): (&InterfaceName, IpAddr, IpAddr)| {
            !exchange.is_request && (name, gateway, own) == (interface, exchange.sender, exchange.target)
        };
        if self.gateway.series.is_some() && self.gateways().any(is_reply) {
            self.gateway.answered_at.insert(interface.clone(), now);
        }
    }
}
