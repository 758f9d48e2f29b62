//! Records foreign hosts that claim this node's VIPs.

use std::collections::BTreeMap;
use std::time::Duration;

use super::moment::{Moment, with_vips};
use super::vips::Vips;
use rendezvip_status::history::{Kind, Record};
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// A foreign host with the address of a VIP may announce itself only now and then. The alert for it
/// has the same window.
const CLAIM_PAUSE: Duration = Duration::from_secs(600);

/// VIPs with one record: their pool, who claims them, and since when.
type ForeignClaims = (PoolName, String, Instant);

/// The claims that are recorded and have not ended.
#[derive(Debug, Default)]
pub(crate) struct Claims {
    /// Claims of foreign hosts, each with the time of the latest one.
    claims: BTreeMap<Vip, (ForeignClaims, Instant)>,
}

impl Claims {
    /// Foreign hosts that claim VIPs of this node, which notices it first and for certain.
    pub(crate) fn observe(&mut self, moment: &Moment<'_>, vips: &Vips) -> Vec<Record> {
        let Moment { report, .. } = moment;
        if report.foreign.is_empty() && self.claims.is_empty() {
            return Vec::new();
        }
        let is_peer = |mac: &[u8; 6]| {
            let mut records = report.nodes.values().filter_map(|known| known.record.as_ref());
            records.any(|record| record.macs.contains(mac))
        };
        let mut new: BTreeMap<ForeignClaims, Vec<Vip>> = BTreeMap::new();
        for (vip, claim) in &report.foreign {
            if let Some((_, last)) = self.claims.get_mut(vip) {
                *last = claim.last;
                continue;
            }
            let is_mine =
                report.attached.contains(vip) || vips.last_owner(*vip) == Some(&report.node);
            let pool = report
                .generation
                .as_ref()
                .and_then(|generation| generation.ranking.declaring(*vip));
            let Some(pool) = pool else { continue };
            if !is_mine || is_peer(&claim.mac.0) {
                continue;
            }
            let new_claim =
                (pool.clone(), format!("{} claims it on {}", claim.mac, claim.iface), moment.now);
            self.claims.insert(*vip, (new_claim.clone(), claim.last));
            new.entry(new_claim).or_default().push(*vip);
        }
        let mut over: BTreeMap<(ForeignClaims, Instant), Vec<Vip>> = BTreeMap::new();
        self.claims.retain(|vip, claim| {
            let lasts = moment.now < claim.1 + CLAIM_PAUSE;
            if !lasts {
                over.entry(claim.clone()).or_default().push(*vip);
            }
            lasts
        });
        let record = |kind, at| Record::new(moment.wall(at), kind, Some(&report.node));
        let new = new.into_iter().flat_map(|((pool, reason, at), vips)| {
            with_vips(
                &Record { pool: Some(pool), ..record(Kind::Claimed, at).because(&reason) },
                vips,
            )
        });
        let over = over.into_iter().flat_map(|(((pool, _, since), last), vips)| {
            with_vips(
                &Record { pool: Some(pool), ..record(Kind::ClaimOver, last.max(since)) },
                vips,
            )
        });
        new.chain(over).collect()
    }
}
