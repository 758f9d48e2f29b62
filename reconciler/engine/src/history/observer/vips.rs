//! Records the VIPs that no node serves any more, because they lack an owner or were removed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::moment::{Moment, with_vips};
use super::proposals::Proposals;
use crate::report::Report;
use rendezvip_lease::View;
use rendezvip_status::history::{Journal, Kind, Record};
use rendezvip_status::snapshot::{Snapshot, VipState, VipStatus};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Shorter pauses without an owner belong to a move.
const UNSERVED_AFTER: Duration = Duration::from_secs(2);
/// The owners confirm their VIPs within this number of heartbeats after a new view.
const CONFIRMING_HEARTBEATS: u32 = 4;
/// Replaces `UNSERVED_AFTER` for VIPs that had no owner since this daemon started, or since a
/// commit declared them: their service may still start.
const NEVER_SERVED_AFTER: Duration = Duration::from_secs(60);
/// All nodes have recorded a change of the declared VIPs within this time.
const SAME_CHANGE_MS: u64 = 10_000;

/// VIPs with one record: their pool, their last owner, and why they have none.
type Lost = (PoolName, Option<NodeName>, String);

/// The owners of the VIPs, as far as earlier reports have shown them.
#[derive(Debug, Default)]
pub(crate) struct Vips {
    /// The VIPs of the last snapshot that was searched for unserved ones.
    vips: Arc<Vec<VipStatus>>,
    /// The last owner of each VIP.
    owners: BTreeMap<Vip, NodeName>,
    /// VIPs that lost their owner, since when, and whether that is recorded.
    unserved: BTreeMap<Vip, (Instant, bool)>,
}

impl Vips {
    pub(crate) fn last_owner(&self, vip: Vip) -> Option<&NodeName> {
        self.owners.get(&vip)
    }

    /// Proposes records of unserved VIPs. Only for a node that knows the owners of all VIPs.
    pub(crate) fn observe(
        &mut self,
        moment: &Moment<'_>,
        view: &View,
        journal: &Journal,
        proposals: &mut Proposals,
    ) {
        self.forget_free_addresses(moment);
        self.unserved(moment, view, journal, proposals);
        self.note_owners(moment.snapshot);
        self.vips.clone_from(&moment.snapshot.vips);
    }

    /// Remembers the present owners.
    pub(crate) fn note_owners(&mut self, snapshot: &Snapshot) {
        if Arc::ptr_eq(&self.vips, &snapshot.vips) {
            return;
        }
        for vip in snapshot.vips.iter() {
            if let Some(owner) = &vip.actual
                && self.owners.get(&vip.vip) != Some(owner)
            {
                self.owners.insert(vip.vip, owner.clone());
            }
        }
    }

    /// VIPs that the generation in force no longer declares.
    pub(crate) fn undeclared(
        &mut self,
        moment: &Moment<'_>,
        view: &View,
        last: &Report,
        journal: &Journal,
        proposals: &mut Proposals,
    ) {
        let (Some(old), Some(new)) = (&last.generation, &moment.report.generation) else { return };
        if old.digest() == new.digest() {
            return;
        }
        let mut gone: BTreeMap<(PoolName, Option<NodeName>), Vec<Vip>> = BTreeMap::new();
        for ranked in old.ranking.vips().iter().filter(|ranked| !new.declares(ranked.vip)) {
            let was_unserved = self.unserved.remove(&ranked.vip).is_some();
            let was_used = was_unserved || self.owners.contains_key(&ranked.vip);
            if !was_used && old.is_on_demand(ranked.vip) {
                continue;
            }
            gone.entry((ranked.pool.clone(), self.owners.remove(&ranked.vip)))
                .or_default()
                .push(ranked.vip);
        }
        for ((pool, from), vips) in gone {
            let record = Record::new(moment.wall(moment.now), Kind::Undeclared, None)
                .because(&moment.revision());
            let record = Record { pool: Some(pool), from, cause: new.digest().short(), ..record };
            for record in with_vips(&record, vips) {
                let first =
                    record.vips.iter().next().map(|vip| vip.to_string()).unwrap_or_default();
                let mut key = format!("{} {first}", record.cause);
                // The same content may come into force again after a revert.
                let is_earlier = |known: &Record| {
                    known.kind == Kind::Undeclared
                        && known.key == key
                        && known.at.as_millis() + SAME_CHANGE_MS < record.at.as_millis()
                };
                if journal.has(&Kind::Undeclared, &key) && journal.newest().any(is_earlier) {
                    key += &format!(" in {}", view.id().number);
                }
                proposals.add(moment, view, Record { key, ..record });
            }
        }
    }

    /// Forgets the on-demand VIPs that nobody needs any more. Their next Service starts afresh.
    fn forget_free_addresses(&mut self, moment: &Moment<'_>) {
        let Moment { report, snapshot, .. } = *moment;
        let Some(generation) = &report.generation else { return };
        if snapshot.usage.is_empty() || Arc::ptr_eq(&self.vips, &snapshot.vips) {
            return;
        }
        let listed: BTreeSet<Vip> = snapshot.vips.iter().map(|row| row.vip).collect();
        let is_free = |vip: &Vip| !listed.contains(vip) && generation.is_on_demand(*vip);
        self.owners.retain(|vip, _| !is_free(vip));
        self.unserved.retain(|vip, _| !is_free(vip));
    }

    /// VIPs that have had no owner for a while.
    fn unserved(
        &mut self,
        moment: &Moment<'_>,
        view: &View,
        journal: &Journal,
        proposals: &mut Proposals,
    ) {
        let Moment { now, snapshot, .. } = *moment;
        if self.unserved.is_empty() && Arc::ptr_eq(&self.vips, &snapshot.vips) {
            return;
        }
        let cluster = moment.report.generation.as_ref().map(|it| &it.desired.cluster);
        let heartbeat = cluster.map_or(Duration::ZERO, |it| it.failover.heartbeat);
        let mut lost: BTreeMap<Lost, (Instant, Vec<Vip>)> = BTreeMap::new();
        for vip in snapshot.vips.iter() {
            if vip.actual.is_some() {
                if !self.unserved.is_empty() {
                    self.unserved.remove(&vip.vip);
                }
                continue;
            }
            let owner = self.owners.get(&vip.vip);
            // Another program may serve it, such as a keepalived that it is to move from.
            if owner.is_none() && matches!(vip.state, VipState::Refused | VipState::Conflict) {
                continue;
            }
            let patience = if owner.is_some() { UNSERVED_AFTER } else { NEVER_SERVED_AFTER };
            let patience = patience.max(heartbeat * CONFIRMING_HEARTBEATS);
            let (since, recorded) = self.unserved.entry(vip.vip).or_insert((now, false));
            // This daemon may have started long after the others recorded it.
            if !*recorded && now >= *since + patience && (owner.is_some() || moment.has_history) {
                *recorded = true;
                let reason = vip
                    .note
                    .as_ref()
                    .map_or_else(|| "no node is eligible".to_owned(), |note| note.message.clone());
                let (_, vips) = lost
                    .entry((vip.pool.clone(), owner.cloned(), reason))
                    .or_insert_with(|| (*since, Vec::new()));
                vips.push(vip.vip);
            }
        }
        let is_known = |vip: Vip| {
            let of_vip = |record: &&Record| {
                matches!(record.kind, Kind::Moved | Kind::Unserved | Kind::Undeclared)
                    && record.vips.contains(vip)
            };
            journal.newest().find(of_vip).is_some_and(|record| record.kind == Kind::Unserved)
        };
        lost.retain(|(_, from, _), (_, vips)| {
            from.is_some() || !vips.first().is_some_and(|vip| is_known(*vip))
        });
        for ((pool, from, reason), (since, vips)) in lost {
            let epoch =
                from.as_ref().and_then(|from| view.members().get(from)).map(|member| member.epoch);
            let record = Record::new(moment.wall(since), Kind::Unserved, None).because(&reason);
            // Without a quorum the view stays the same, so only the time tells outages apart.
            let occasion = if moment.report.established {
                view.id().to_string()
            } else {
                format!("{} at {}", view.id(), record.at)
            };
            // All of them are one incident.
            let cause = format!("unserved in {occasion}");
            let record = Record { pool: Some(pool), from, cause, ..record };
            for record in with_vips(&record, vips) {
                let first =
                    record.vips.iter().next().map(|vip| vip.to_string()).unwrap_or_default();
                let key = format!("{first} in {occasion} {}", epoch.unwrap_or_default());
                proposals.add(moment, view, Record { key, ..record });
            }
        }
    }
}
