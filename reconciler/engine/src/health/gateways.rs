//! Probes the default gateways by ARP and neighbour discovery while peers are missing, to learn on
//! which side of a fault this node is.
//!
//! A gateway may reply to both sides of a fault, so no safety rests on it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use super::gateway_watch::GatewayWatch;
use super::links::Links;
use super::rotation::Neighbour;
use rendezvip_announce::frames::{Exchange, request};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;

/// The interval between two requests doubles from the minimum to the maximum.
pub(super) const MIN_INTERVAL: Duration = Duration::from_millis(20);
pub(super) const MAX_INTERVAL: Duration = Duration::from_secs(1);

/// How long a reply counts.
pub(super) const REPLY_LIFETIME: Duration = Duration::from_secs(3);

/// The result of probes. The result for several neighbours is the maximum of theirs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reach {
    /// There is no neighbour that this node could probe.
    NoTarget,
    Silent,
    Replies,
}

/// A gateway that this node can probe.
#[derive(PartialEq)]
struct Target<'a> {
    interface: &'a InterfaceName,
    gateway: IpAddr,
    /// This node's address in the gateway's subnet.
    source: IpAddr,
}

/// A series of requests.
#[derive(Debug, Clone, Copy)]
struct Series {
    began: Instant,
    next_request: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Gateways {
    by_interface: BTreeMap<InterfaceName, BTreeSet<IpAddr>>,
    /// A gateway that is a VIP of this cluster fails together with a peer, so it is not probed.
    cluster_vips: Arc<BTreeSet<Vip>>,
    series: Option<Series>,
    /// The time of the last reply on each interface.
    replied_at: BTreeMap<InterfaceName, Instant>,
    watch: GatewayWatch,
}

impl Gateways {
    pub(crate) const fn watch(&self) -> &GatewayWatch {
        &self.watch
    }

    pub(crate) fn set(&mut self, gateways: BTreeMap<InterfaceName, BTreeSet<IpAddr>>) {
        self.by_interface = gateways;
    }

    pub(crate) fn set_cluster_vips(&mut self, vips: Arc<BTreeSet<Vip>>) {
        self.cluster_vips = vips;
    }

    pub(crate) fn on(&self, interface: &InterfaceName) -> impl Iterator<Item = &IpAddr> {
        self.by_interface.get(interface).into_iter().flatten()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        self.series.map_or(Instant::NEVER, |series| series.next_request)
    }

    pub(crate) fn probing_since(&self) -> Option<Instant> {
        self.series.map(|series| series.began)
    }

    fn targets(&self, links: &Links) -> Vec<Target<'_>> {
        let mut targets = Vec::new();
        for (interface, gateways) in &self.by_interface {
            let Some(port) = links.interfaces().get(interface) else { continue };
            for &gateway in gateways {
                let is_vip = Vip::new(gateway).is_ok_and(|vip| self.cluster_vips.contains(&vip));
                if !is_vip && let Some(source) = port.own_beside(gateway) {
                    targets.push(Target { interface, gateway, source });
                }
            }
        }
        targets
    }

    /// The gateways that this node can probe on these interfaces.
    pub(crate) fn neighbours_on(
        &self,
        links: &Links,
        interfaces: &BTreeSet<InterfaceName>,
    ) -> Vec<Neighbour> {
        let mut neighbours = Vec::new();
        for Target { interface, gateway, source } in self.targets(links) {
            if interfaces.contains(interface) {
                neighbours.push(Neighbour {
                    interface: interface.clone(),
                    address: gateway,
                    mac: None,
                    source,
                });
            }
        }
        neighbours
    }

    /// Whether a gateway has replied lately, and not before `since`. Without `interface`, the
    /// gateways of all interfaces count.
    pub(crate) fn reach(
        &self,
        now: Instant,
        links: &Links,
        since: Instant,
        interface: Option<&InterfaceName>,
    ) -> Reach {
        let mut reach = Reach::NoTarget;
        for target in self.targets(links) {
            if interface.is_some_and(|wanted| wanted != target.interface) {
                continue;
            }
            if self.has_replied(now, target.interface, since, REPLY_LIFETIME) {
                return Reach::Replies;
            }
            reach = Reach::Silent;
        }
        reach
    }

    fn has_replied(
        &self,
        now: Instant,
        interface: &InterfaceName,
        since: Instant,
        max_age: Duration,
    ) -> bool {
        self.replied_at.get(interface).is_some_and(|at| *at >= since && now < *at + max_age)
    }

    /// Begins or continues a series, and returns the requests that are due. A reply from before
    /// `peers_overdue_since` says nothing about the fault.
    pub(crate) fn probe(
        &mut self,
        now: Instant,
        links: &Links,
        peers_overdue_since: Option<Instant>,
    ) -> Vec<(InterfaceName, Frame)> {
        let mut requests = Vec::new();
        let series = self.series.get_or_insert(Series { began: now, next_request: now });
        if now < series.next_request {
            return requests;
        }
        series.next_request = now + (now.since(series.began) + MIN_INTERVAL).min(MAX_INTERVAL);
        let since = series.began.max(peers_overdue_since.unwrap_or(Instant::ZERO));
        for target in self.targets(links) {
            let Some(port) = links.interfaces().get(target.interface) else { continue };
            // Switches limit ARP, so a gateway that has just replied gets no further request.
            if !port.usable || self.has_replied(now, target.interface, since, MAX_INTERVAL / 2) {
                continue;
            }
            if let Some(frame) = request(target.source, target.gateway, None, port) {
                requests.push((target.interface.clone(), frame));
            }
        }
        requests
    }

    /// The requests that are due while no series runs. They leave with the next full step.
    pub(crate) fn probe_at_rest(
        &mut self,
        now: Instant,
        links: &Links,
    ) -> Vec<(InterfaceName, Frame)> {
        let mut due: BTreeSet<InterfaceName> =
            self.targets(links).iter().map(|target| target.interface.clone()).collect();
        self.watch.retain(|interface| due.contains(interface));
        due.retain(|interface| links.is_usable(interface) && self.watch.poll(now, interface));
        let mut requests = Vec::new();
        for Neighbour { interface, address, source, .. } in self.neighbours_on(links, &due) {
            if let Some(port) = links.interfaces().get(&interface)
                && let Some(frame) = request(source, address, None, port)
            {
                requests.push((interface, frame));
            }
        }
        requests
    }

    pub(crate) const fn stop_probing(&mut self) {
        self.series = None;
    }

    /// Notes a frame if it is a gateway's reply.
    pub(crate) fn receive(
        &mut self,
        now: Instant,
        links: &Links,
        interface: &InterfaceName,
        frame: &Frame,
    ) {
        if self.series.is_none() && !self.watch.awaits_reply(interface) {
            return;
        }
        let Some(Exchange { sender, target, is_request: false, .. }) = Exchange::of(frame) else {
            return;
        };
        if self.targets(links).contains(&Target { interface, gateway: sender, source: target }) {
            self.watch.note_reply(interface);
            if self.series.is_some() {
                self.replied_at.insert(interface.clone(), now);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::LocalInterface;
    use crate::fixture::{at, eth0, interfaces, vip};
    use rendezvip_announce::responder::answer;
    use rendezvip_wire::ethernet::MacAddr;

    fn one_gateway() -> (Gateways, Links) {
        let mut links = Links::default();
        links.update(at(0), interfaces(true), Duration::ZERO);
        let mut gateways = Gateways::default();
        gateways.set([(eth0(), ["10.99.0.1".parse().unwrap()].into())].into());
        (gateways, links)
    }

    #[test]
    fn reply_counts_for_three_seconds() {
        let (mut gateways, links) = one_gateway();
        let (_, request) = gateways.probe(at(0), &links, None).remove(0);
        assert_eq!(gateways.reach(at(0), &links, at(0), None), Reach::Silent);
        let router = LocalInterface::with_mac(MacAddr([2, 0, 0, 0, 0, 9]));
        gateways.receive(at(1), &links, &eth0(), &answer(&request, &router, |_| true).unwrap());
        assert!(gateways.probe(at(20), &links, None).is_empty());
        assert_eq!(gateways.reach(at(3_000), &links, at(0), None), Reach::Replies);
        assert_eq!(gateways.reach(at(3_001), &links, at(0), None), Reach::Silent);
        assert_eq!(
            gateways.reach(at(5), &links, at(2), None),
            Reach::Silent,
            "the reply is from before the fault"
        );
    }

    #[test]
    fn own_vip_is_no_gateway() {
        let (mut gateways, links) = one_gateway();
        gateways.set_cluster_vips(Arc::new([vip("10.99.0.1")].into()));
        assert!(gateways.probe(at(0), &links, None).is_empty());
        assert_eq!(gateways.reach(at(0), &links, at(0), None), Reach::NoTarget);
    }
}
