//! Adds to the status the owner that the manifests imply for each VIP, and the cause if the nodes
//! have chosen another one. This runs for a snapshot, and never in a step of the engine.
//!
//! A cause has no address, time or output of a check. So thousands of VIPs share one text, and the
//! file of their pool stays the same while the cause lasts.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Report;
use rendezvip_manifest::desired::{Failback, Pool};
use rendezvip_membership::record::FailbackWait;
use rendezvip_placement::Eligibility;
use rendezvip_placement::generation::Generation;
use rendezvip_status::snapshot::{MemberState, VipStatus};
use rendezvip_types::name::{CheckName, NodeName};
use rendezvip_types::note::Reason;

/// Why the planned owner does not get a VIP.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Hindrance {
    Absent(MemberState),
    Joining,
    NoQuorum,
    Drained,
    CheckFails(CheckName),
    Standby(CheckName),
    NoInterface,
    BadLink,
    Unable,
    Suspended,
    ManualFailback,
    PendingFailback,
    BlockedFailback,
}

impl Hindrance {
    const fn is_by_design(&self) -> bool {
        matches!(
            self,
            Self::Standby(_) | Self::Suspended | Self::ManualFailback | Self::PendingFailback
        )
    }

    fn in_words(&self, node: &NodeName, pool: &Pool) -> String {
        match self {
            Self::Absent(state) => format!("{node} is {}", state.in_words()),
            Self::Joining => format!("{node} runs but has not joined"),
            Self::NoQuorum => "there is no quorum".to_owned(),
            Self::Drained => format!("{node} is drained"),
            Self::CheckFails(check) => format!("check {} fails on {node}", pool.check_label(check)),
            Self::Standby(check) => {
                format!("{node} is a standby by check {}", pool.check_label(check))
            }
            Self::NoInterface => format!("{node} has no usable interface for the address"),
            Self::BadLink => format!("{node} has a faulty link"),
            Self::Unable => format!("{node} cannot take the address"),
            Self::Suspended => "the pool is suspended".to_owned(),
            Self::ManualFailback => format!("the failback to {node} is manual"),
            Self::PendingFailback => format!("the failback to {node} is pending"),
            Self::BlockedFailback => format!("another pool blocks the failback to {node}"),
        }
    }
}

/// Sets `planned`, `because` and `by_design` in the rows of a report's VIPs.
pub(super) fn add(report: &Report, vips: &mut [VipStatus]) {
    let mut texts: BTreeMap<(&NodeName, Hindrance), Arc<str>> = BTreeMap::new();
    let of_lone_nodes = report.alone.as_ref().map(|alone| &alone.generation);
    for vip in vips {
        let mut generations = of_lone_nodes.into_iter().chain(&report.generation);
        let Some(generation) = generations.find(|it| it.declares(vip.vip)) else { continue };
        let Some(planned) = generation.planned_owner(vip.vip) else { continue };
        vip.planned = Some(planned.clone());
        if vip.desired == vip.planned {
            continue;
        }
        let Some(pool) = generation.pool_of(vip.vip) else { continue };
        let cause = absence(report, planned, vip)
            .unwrap_or_else(|| obstacle(report, generation, pool, planned, vip));
        vip.by_design = cause.is_by_design() && vip.desired.is_some();
        let text = texts
            .entry((planned, cause))
            .or_insert_with_key(|(node, cause)| cause.in_words(node, pool).into());
        vip.because = Some(text.clone());
    }
}

/// Why the node has no part in the choice of the VIP's owner, if that is so.
fn absence(report: &Report, node: &NodeName, vip: &VipStatus) -> Option<Hindrance> {
    let Some(known) = report.nodes.get(node) else {
        return Some(Hindrance::Absent(MemberState::Dead));
    };
    let alone = report.alone_for(vip.vip);
    let is_present = *node == report.node
        || known.state == MemberState::Alive
        || alone.is_some_and(|alone| alone.nodes.contains(node));
    let mut notes = known.record.iter().flat_map(|record| &record.notes);
    if !is_present {
        let is_joining = known.state == MemberState::Dead && known.runs;
        Some(if is_joining { Hindrance::Joining } else { Hindrance::Absent(known.state) })
    } else if alone.is_none() && (report.too_few.is_some() || report.view.is_none()) {
        Some(Hindrance::NoQuorum)
    } else {
        notes.any(|note| note.reason == Reason::Drained).then_some(Hindrance::Drained)
    }
}

/// Why a running node does not get the VIP.
fn obstacle(
    report: &Report,
    generation: &Generation,
    pool: &Pool,
    node: &NodeName,
    vip: &VipStatus,
) -> Hindrance {
    use rendezvip_placement::Reason::{CheckFails, NoFamily, NoInterface, NoSubnet};

    let eligibility_of = |node: &NodeName| {
        let known = report.nodes.get(node)?;
        match report.alone_for(vip.vip) {
            Some(_) => known.latest_eligibility.as_deref(),
            None => known.eligibility.as_deref(),
        }
    };
    let Some(reported) = eligibility_of(node) else { return Hindrance::Joining };
    match rendezvip_placement::eligibility(
        &generation.desired,
        Some(reported),
        node,
        &vip.pool,
        vip.vip,
    ) {
        Eligibility::No(CheckFails(check)) | Eligibility::LastResort(check) => {
            let owner = vip.desired.as_ref().and_then(eligibility_of);
            let has_primary = owner.is_some_and(|owner| owner.failing_checks(pool) == 0);
            if has_primary && generation.desired.follows_primary(pool) {
                Hindrance::Standby(check)
            } else {
                Hindrance::CheckFails(check)
            }
        }
        Eligibility::No(_) if report.withholds_vip(generation, node, reported, vip.vip) => {
            wait(report, pool, node)
        }
        Eligibility::No(NoInterface(_) | NoFamily { .. } | NoSubnet(_)) => Hindrance::NoInterface,
        Eligibility::No(_) => Hindrance::Unable,
        // The node cannot carry another address of the pool.
        Eligibility::Eligible if pool.together && !pool.suspend => Hindrance::Unable,
        Eligibility::Eligible | Eligibility::Spare | Eligibility::Finishing => {
            wait(report, pool, node)
        }
    }
}

/// Why a node leaves VIPs of the pool to others, although it could serve them.
fn wait(report: &Report, pool: &Pool, node: &NodeName) -> Hindrance {
    let record = report.nodes.get(node).and_then(|known| known.record.as_ref());
    let mut notes = record.into_iter().flat_map(|record| &record.notes);
    let mut failbacks = record.into_iter().flat_map(|record| &record.failbacks);
    if notes.any(|note| matches!(note.reason, Reason::BadLink | Reason::PathDown)) {
        Hindrance::BadLink
    } else if pool.suspend {
        Hindrance::Suspended
    } else if pool.failback == Failback::Manual {
        Hindrance::ManualFailback
    } else if failbacks.any(|failback| failback.wait == FailbackWait::Blocked) {
        Hindrance::BlockedFailback
    } else {
        Hindrance::PendingFailback
    }
}
