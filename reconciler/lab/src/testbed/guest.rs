//! The client of one network. It pings the VIPs, and asks who has them.

use std::collections::BTreeMap;
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;

use super::layout::{self, Lan, Port};
use super::machine::plug;
use crate::bystander::{Bystander, Overlap};
use crate::client::Client;
use crate::link::Mac;
use crate::namespace::Host;
use crate::{LabError, Step, now};
use rendezvip_types::time::Instant;

/// The number of pings for each request of the bystander.
const PINGS_PER_REQUEST: u32 = 4;

/// A host that is not a node.
pub(crate) struct Guest {
    port: Port,
    /// The VIPs that reply to no ping, each with the start of its measurement.
    unpinged: BTreeMap<IpAddr, Instant>,
    request_interval: Duration,
    pub client: Client,
    pub bystander: Bystander,
    pub namespace: Host,
}

impl Guest {
    /// Connects a guest to the network with this index.
    pub(crate) fn new(switch: &Host, index: usize, lan: &Lan) -> Result<Self, LabError> {
        let namespace = Host::new(&format!("guest-{index}"))?;
        let port = Port {
            lan: index,
            interface: "eth0".to_owned(),
            mac: layout::mac(index, 0),
            addresses: lan.client.clone(),
        };
        // Duplicate address detection would take a second.
        namespace
            .run(|| fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0"))
            .and_then(|()| plug(switch, &namespace, &port))
            .step(|| format!("plug the client into network {index}"))?;
        let mut bystander_mac = port.mac;
        bystander_mac[5] = 1;
        Ok(Self {
            port,
            unpinged: BTreeMap::new(),
            request_interval: Duration::ZERO,
            client: Client::start(&namespace)?,
            bystander: Bystander::beside_client(&namespace, "eth0", bystander_mac)?,
            namespace,
        })
    }

    pub(crate) const fn port(&self) -> &Port {
        &self.port
    }

    pub(crate) fn addresses(&self) -> &[IpNet] {
        &self.port.addresses
    }

    /// Watches exactly the network's VIPs from now on.
    pub(crate) fn watch(&mut self, lan: &Lan, ping_interval: Duration) {
        self.unpinged = lan.vips.difference(&lan.pinged).map(|vip| (*vip, now())).collect();
        self.request_interval = ping_interval * PINGS_PER_REQUEST;
        self.client.pace(ping_interval);
        self.client.watch(&lan.pinged);
        self.bystander.pace(self.request_interval);
        self.bystander.watch(&lan.vips);
    }

    /// The MAC address that claims each VIP now.
    pub(crate) fn claimants(&self) -> BTreeMap<IpAddr, Mac> {
        self.bystander.current_claimants()
    }

    /// The VIPs that do not reply to pings now.
    pub(crate) fn silent(&self) -> impl Iterator<Item = IpAddr> {
        self.client.report().into_iter().filter(|(_, it)| it.ongoing).map(|(vip, _)| vip)
    }

    /// The longest time without replies since the mark, for each VIP that lost a probe.
    pub(crate) fn outages(&self) -> BTreeMap<IpAddr, Duration> {
        let mut outages: BTreeMap<IpAddr, Duration> =
            self.client.report().into_iter().map(|(vip, it)| (vip, it.longest)).collect();
        if !self.unpinged.is_empty() {
            outages.extend(self.gaps_between_claims());
        }
        outages.retain(|_, outage| !outage.is_zero());
        outages
    }

    /// The longest time in which a VIP that gets no pings missed requests of the bystander.
    fn gaps_between_claims(&self) -> BTreeMap<IpAddr, Duration> {
        let marked = self.client.marked();
        let mut times: BTreeMap<IpAddr, Vec<Instant>> =
            self.unpinged.iter().map(|(vip, start)| (*vip, vec![marked.max(*start)])).collect();
        for seen in self.bystander.claims(marked) {
            if let Some(times) = times.get_mut(&seen.claim.address)
                && seen.at > times[0]
            {
                times.push(seen.at);
            }
        }
        let mut gaps = BTreeMap::new();
        for (vip, mut times) in times {
            times.push(now());
            let longest = times.windows(2).map(|pair| pair[1].since(pair[0])).max();
            if let Some(gap) = longest.filter(|gap| *gap > self.request_interval * 2) {
                gaps.insert(vip, gap);
            }
        }
        gaps
    }

    /// The claims since `since` of a VIP that another host claimed at the same time.
    pub(crate) fn overlaps(&self, since: Instant) -> Vec<Overlap> {
        self.bystander.overlaps(since)
    }

    /// Resets the outage of one VIP.
    pub(crate) fn mark_one(&mut self, vip: IpAddr) {
        self.client.mark_one(vip);
        if let Some(start) = self.unpinged.get_mut(&vip) {
            *start = now();
        }
    }

    /// Resets the outages.
    pub(crate) fn mark(&self) {
        self.client.mark();
    }
}
