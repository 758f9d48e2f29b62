//! Decides which addresses a node keeps while Kubernetes has cordoned it.
//!
//! The node becomes a spare for all others, so they move like those of a terminating pod. It must
//! not do so without a successor: another spare may have outdated rules, or only some of the pods.

use std::collections::BTreeSet;

use super::protocol::Offers;
use rendezvip_engine::report::Report;
use rendezvip_placement::generation::Generation;
use rendezvip_placement::{Eligibility, eligibility};
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::vip::Vip;

/// A peer with one of these notes is no better than a cordoned node.
const HANDICAPS: [Reason; 3] = [Reason::Unschedulable, Reason::ApiServer, Reason::KubeProxy];

/// The effect of a cordon on this node's offers.
#[derive(Debug)]
pub(crate) struct Cordon {
    /// The addresses for which this node is ready, and no better peer is.
    kept: BTreeSet<Vip>,
}

impl Cordon {
    pub(crate) fn new(report: &Report, generation: &Generation, offers: &Offers) -> Self {
        let mut peers: Vec<&NodeName> = report.nodes.keys().collect();
        peers.retain(|peer| {
            **peer != report.node && HANDICAPS.iter().all(|it| report.note_of(peer, it).is_none())
        });
        let mut kept = offers.ready.clone();
        kept.retain(|vip| !peers.iter().any(|peer| is_ready(report, generation, peer, *vip)));
        Self { kept }
    }

    /// The offers that the engine gets in place of these.
    pub(crate) fn apply(&self, offers: &Offers) -> Offers {
        offers.ready_only_for(&self.kept)
    }
}

/// The note of a cordoned node.
pub(crate) fn note() -> Note {
    let message = "cordoned in Kubernetes, so it keeps only Services that no other node can serve";
    Note::new(Reason::Unschedulable, message)
}

fn is_ready(report: &Report, generation: &Generation, node: &NodeName, vip: Vip) -> bool {
    let Some(pool) = generation.ranking.declaring(vip) else { return false };
    let member = report.nodes.get(node).and_then(|known| known.eligibility.as_deref());
    let eligibility = eligibility(&generation.desired, member, node, pool, vip);
    matches!(eligibility, Eligibility::Eligible | Eligibility::Spare)
}
