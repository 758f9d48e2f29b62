//! Measures what the fault of one host costs a client.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use crate::bystander::{Bystander, Overlap, WATCH};
use crate::client::Client;
use crate::link::Mac;
use rendezvip_types::time::Instant;

/// The damage of a fault.
#[derive(Debug, Clone)]
pub struct Damage {
    /// When the fault began.
    pub at: Instant,
    /// The VIPs of the victim.
    pub vips: BTreeSet<IpAddr>,
    /// Whether another node took over and answered the client.
    pub taken_over: bool,
    /// Time from the fault until every VIP of the victim was claimed by another node.
    ///
    /// The kernel of a frozen host still answers a client that knows its MAC, so the client's
    /// silence can be shorter.
    pub takeover: Option<Duration>,
    /// The client's longest silence, over the victim's VIPs.
    pub outage: Duration,
    /// Lost probes of the other nodes' VIPs.
    pub others_lost: u64,
    /// Time from the fault until the victim's last claim, if it made any.
    pub last_claim: Option<Duration>,
    /// Claims of a VIP by two hosts at once.
    pub overlaps: Vec<Overlap>,
}

/// The fault of a host.
#[derive(Debug, Clone)]
pub struct Blow {
    /// When the fault began. The client's mark is just before it.
    pub at: Instant,
    /// The MAC address of the host.
    pub victim: Mac,
    /// The VIPs of the host.
    pub vips: BTreeSet<IpAddr>,
}

impl Blow {
    /// Watches until other nodes have the victim's VIPs, and for [`WATCH`] after that.
    pub fn damage(&self, client: &Client, bystander: &Bystander, limit: Duration) -> Damage {
        let Self { at: start, victim, vips } = self;
        let is_elsewhere = |claimants: &BTreeMap<IpAddr, Mac>| {
            vips.iter().all(|vip| claimants.get(vip).is_some_and(|mac| mac != victim))
        };
        let taken_over =
            bystander.wait(limit, is_elsewhere).is_some() && client.answered(vips, limit);
        thread::sleep(WATCH);
        let (own, others): (Vec<_>, Vec<_>) =
            client.report().into_iter().partition(|(vip, _)| vips.contains(vip));
        let claims = bystander.claims(*start);
        let first_claim = |vip: &IpAddr| {
            let by_other = claims.iter().filter(|it| it.claim.mac != *victim);
            by_other.filter(|it| it.claim.address == *vip).map(|it| it.at.since(*start)).next()
        };
        let first_claims: Option<Vec<Duration>> = vips.iter().map(first_claim).collect();
        Damage {
            at: *start,
            vips: vips.clone(),
            overlaps: bystander.overlaps(*start),
            taken_over,
            takeover: first_claims.and_then(|times| times.into_iter().max()),
            outage: own.iter().map(|(_, service)| service.longest).max().unwrap_or_default(),
            others_lost: others.iter().map(|(_, service)| service.lost).sum(),
            last_claim: bystander.last_claim(*victim, *start).map(|at| at.since(*start)),
        }
    }
}
