//! Needed only beside 0.7.0.

use crate::report::Report;
use rendezvip_placement::{Eligibility, eligibility};
use rendezvip_source::release_0_7::Upgrade;
use rendezvip_source::{Load, Source};
use rendezvip_types::name::PoolName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::level::Level;

/// The second field of the level message. 0.7.0 uses it for nothing, but takes a message without it
/// for one of level 1.
pub(crate) const HEARD_LEVEL: Level = Level::PREVIOUS;

/// Lets the source choose its defaults. Returns the revision to load again, if they change.
pub fn choose_defaults(report: &Report, source: &mut Source) -> Option<Load> {
    let upgrade = Upgrade {
        has_earlier_peer: report.level < Level::OWN,
        is_complete: report.lease && report.missing.is_empty(),
        activity: report.activity(),
        peers: report.peer_files(),
    };
    source.choose_defaults(&upgrade, |pool| needs_several_nodes(report, pool))
}

/// Whether `together` would cost a VIP of this pool its owner, as no member can carry them all.
fn needs_several_nodes(report: &Report, name: &PoolName) -> bool {
    let (Some(generation), Some(placement)) = (&report.generation, &report.placement) else {
        return false;
    };
    let desired = &generation.desired;
    let Some(pool) = desired.pools.get(name) else { return false };
    let owner = |vip: Vip| placement.owner(generation.ranking.index_of(vip)?);
    let served: Vec<Vip> =
        pool.addresses.iter().copied().filter(|it| owner(*it).is_some()).collect();
    let has_one_owner = served.windows(2).all(|pair| owner(pair[0]) == owner(pair[1]));
    if has_one_owner {
        return false;
    }
    !report.nodes.iter().any(|(node, known)| {
        served.iter().all(|vip| {
            let found = eligibility(desired, known.eligibility.as_deref(), node, name, *vip);
            !matches!(found, Eligibility::No(_))
        })
    })
}
