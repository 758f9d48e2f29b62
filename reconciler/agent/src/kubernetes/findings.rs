//! Finds out from the engine's report what the nodes really do with the addresses of Services.

use std::collections::{BTreeMap, BTreeSet};

use super::protocol::{Fault, Findings, Flaw};
use super::role::group_without_quorum;
use rendezvip_engine::report::Report;
use rendezvip_manifest::desired::Partition;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Eligibility, Reason, eligibility};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note;
use rendezvip_types::vip::Vip;

/// Examines all pools with `services`. `wanted` has the addresses with a ready endpoint, and
/// `unheard` the silent nodes that may run.
pub(crate) fn of(
    report: &Report,
    generation: &Generation,
    wanted: &BTreeSet<Vip>,
    unheard: &[&NodeName],
) -> Findings {
    let mut findings = Findings::default();
    let group = group_without_quorum(report).map(|(_, nodes)| nodes);
    for (name, pool) in generation.desired.pools.iter().filter(|(_, pool)| pool.is_on_demand()) {
        let possible_owners: Vec<&NodeName> = generation.possible_owners(pool).collect();
        let has_unheard_server = pool.partition == Partition::Available
            && possible_owners.iter().any(|node| unheard.contains(node));
        for &vip in pool.addresses.iter() {
            let index = report.generation.as_ref().and_then(|it| it.ranking.index_of(vip));
            let address = Address {
                report,
                generation,
                pool: name,
                possible_owners: &possible_owners,
                vip,
                index,
                group: group.as_deref(),
                has_unheard_server,
            };
            let server = report.actual(index.unwrap_or(usize::MAX), vip);
            if server.is_some() {
                findings.served.insert(vip);
            } else if let Some(flaw) = address.flaw() {
                findings.unusable.insert(vip, flaw);
            }
            if !wanted.contains(&vip) {
                continue;
            }
            if let Some(fault) = address.fault(server.as_ref()) {
                findings.faults.insert(vip, fault);
            } else if let Some(owner) = server.as_ref().or(address.owner()) {
                findings.owners.insert(vip, owner.to_string());
            }
        }
    }
    findings
}

/// An address of a pool with `services`.
struct Address<'a> {
    report: &'a Report,
    generation: &'a Generation,
    pool: &'a PoolName,
    /// The nodes that the manifests allow to own the address.
    possible_owners: &'a [&'a NodeName],
    vip: Vip,
    /// The address's index in the ranking of the last view, which may lack it.
    index: Option<usize>,
    /// The nodes that serve without a quorum, if this node is one of them.
    group: Option<&'a [&'a NodeName]>,
    /// Whether a silent node may serve the address on its own.
    has_unheard_server: bool,
}

impl Address<'_> {
    fn owner(&self) -> Option<&NodeName> {
        if let Some(alone) = self.report.alone_for(self.vip) {
            return alone.owner(self.vip);
        }
        self.report.placement.as_ref()?.owner(self.index?)
    }

    /// Why a node is not eligible, or `None` if it is.
    fn exclusion(&self, node: &NodeName) -> Option<Reason> {
        let member = self.report.nodes.get(node).and_then(|known| match self.group {
            Some(group) if group.contains(&node) => known.latest_eligibility.as_deref(),
            Some(_) => None,
            None => known.eligibility.as_deref(),
        });
        match eligibility(&self.generation.desired, member, node, self.pool, self.vip) {
            Eligibility::No(reason) => Some(reason),
            _ => None,
        }
    }

    /// Why no Service should get this address.
    fn flaw(&self) -> Option<Flaw> {
        let is_blocked = self.owner().is_some_and(|owner| self.exception(owner).is_some());
        let taken = if self.has_unheard_server { Flaw::Contested } else { Flaw::Taken };
        if is_blocked || self.report.foreign.contains_key(&self.vip) {
            return Some(taken);
        }
        let mut unable = 0;
        let mut absent = 0;
        for node in self.possible_owners {
            match self.exclusion(node) {
                // The address may be this node's gateway, or belong to another program on its host.
                Some(Reason::Refused(_)) => return Some(taken),
                Some(
                    Reason::NotAllowed(_)
                    | Reason::NoSubnet(_)
                    | Reason::NoInterface(_)
                    | Reason::NoFamily { .. },
                ) => unable += 1,
                // Nodes without a quorum do not wait for the others.
                Some(Reason::NotMember) if self.group.is_some() => absent += 1,
                // A node that is down or drained may serve the address later.
                _ => {}
            }
        }
        (unable > 0 && unable + absent == self.possible_owners.len()).then_some(Flaw::Unreachable)
    }

    /// Why clients do not reach the address. `server` is the node that serves it.
    fn fault(&self, server: Option<&NodeName>) -> Option<Fault> {
        if let Some(peer) = self.claiming_peer() {
            return Some(Fault::Split(peer.to_string()));
        }
        let me = &self.report.node;
        if server.or(self.owner()) == Some(me)
            && let Some(claim) = self.report.foreign.get(&self.vip)
        {
            let reason = format!("{} claims it on {}", claim.mac, claim.iface);
            return Some(Fault::Blocked { node: me.to_string(), reason });
        }
        if server.is_some() {
            return self.contradiction().map(Fault::Unresolved);
        }
        if (self.report.lease || self.report.alone_for(self.vip).is_some())
            && let Some(owner) = self.owner()
        {
            // Without an exception, the owner is about to start or to confirm the address.
            let reason = self.exception(owner)?.clone();
            return Some(Fault::Blocked { node: owner.to_string(), reason });
        }
        let mut causes = BTreeMap::new();
        for node in self.possible_owners {
            if let Some(cause) = self.cause(node) {
                causes.insert(node.to_string(), cause);
            }
        }
        Some(Fault::Unowned(causes))
    }

    /// The silent peer that claims the address on the segment.
    fn claiming_peer(&self) -> Option<&NodeName> {
        let claim = self.report.foreign.get(&self.vip)?;
        self.report.missing.iter().find(|name| {
            let record = self.report.nodes.get(*name).and_then(|known| known.record.as_ref());
            record.is_some_and(|record| record.macs.contains(&claim.mac.0))
        })
    }

    /// The first finding of a node that has asked the segment for the address.
    fn contradiction(&self) -> Option<String> {
        self.report.nodes.iter().find_map(|(node, known)| {
            let finding = known.record.as_ref()?.contradicted.get(&self.vip)?;
            Some(format!("{node} {finding}"))
        })
    }

    /// Why a node cannot start the address, by its own record.
    fn exception(&self, node: &NodeName) -> Option<&String> {
        self.report.nodes.get(node)?.record.as_ref()?.exceptions.get(&self.vip)
    }

    /// Why a node does not own the address, with the remedy. `None` if only that node knows.
    fn cause(&self, node: &NodeName) -> Option<String> {
        let note = |reason| self.report.note_of(node, &reason);
        let reason = self.exclusion(node)?;
        let remedy = match reason {
            Reason::NoOffer => {
                return note(note::Reason::ApiServer).or_else(|| note(note::Reason::KubeProxy));
            }
            Reason::NotMember if self.report.attendance.running.contains(node) => {
                let remedy = "if that lasts, see `rendezvip status` there";
                return Some(format!("the node runs, but has not joined yet; {remedy}"));
            }
            Reason::NotMember => {
                let remedy = "start rendezvip there, or open the gossip port (UDP)";
                return Some(format!("the node is down or cut off; {remedy}"));
            }
            Reason::EligibleForNothing if note(note::Reason::Drained).is_some() => {
                return Some("the node is drained; run `rendezvip resume` there".to_owned());
            }
            Reason::NoFamily { .. } => return Some(reason.to_string()),
            Reason::NoSubnet(_) | Reason::NoInterface(_) => {
                "check the link, and the pool's `addresses` and `interfaces`"
            }
            Reason::Refused(_) | Reason::NotAllowed(_) => "request another address",
            _ => "run `rendezvip doctor` there",
        };
        let detail = self.exception(node).cloned().unwrap_or_else(|| reason.to_string());
        Some(format!("{detail}; {remedy}"))
    }
}
