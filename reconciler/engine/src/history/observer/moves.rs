//! Records the VIPs that this node took, each with its cause and the length of its outage.

use std::collections::BTreeMap;
use std::time::Duration;

use super::incarnations::incarnation;
use super::moment::{Moment, rounded_up, with_vips};
use super::move_cause::{MoveCause, RecentChanges};
use crate::history::takeover_clock::{Handover, MARGIN, Takeover};
use crate::report::Report;
use rendezvip_manifest::desired::{Attach, Pool};
use rendezvip_status::history::{Kind, Record};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::note::Reason;

/// VIPs with one record: their pool, the incarnation that had them, whether the outage was
/// measured, and whether there was no majority.
type Move = (PoolName, Option<(NodeName, u64)>, bool, bool);

/// The VIPs that this node took, by pool and former owner.
///
/// `own_fault` is this node's incarnation, unless the fault of a peer explains a lost quorum.
/// `continues` is set while this node serves on after such a fault.
pub(crate) fn records(
    moment: &Moment<'_>,
    last: Option<&Report>,
    recent: &RecentChanges,
    takeovers: &[Takeover],
    own_fault: Option<&str>,
    continues: bool,
) -> Vec<Record> {
    let Moment { report, snapshot, .. } = *moment;
    let Some(generation) = &report.generation else { return Vec::new() };
    let mut moves: BTreeMap<Move, Vec<&Takeover>> = BTreeMap::new();
    for takeover in takeovers {
        let Some(pool) = generation.ranking.declaring(takeover.vip) else { continue };
        let is_measured = takeover.unanswered.is_some();
        let key = (pool.clone(), takeover.from.clone(), is_measured, takeover.alone);
        moves.entry(key).or_default().push(takeover);
    }
    let mut records = Vec::new();
    for ((name_of_pool, from, _, alone), takeovers) in moves {
        let Some(pool) = generation.desired.pools.get(&name_of_pool) else { continue };
        let (Some(first), Some(at)) = (takeovers.first(), takeovers.iter().map(|it| it.at).min())
        else {
            continue;
        };
        let name = from.as_ref().map(|(name, _)| name);
        let is_own = name == Some(&report.node);
        let why = if !is_own {
            MoveCause::of(report, last, recent, name, first.vip)
        } else if continues {
            MoveCause::NoOwner
        } else {
            MoveCause::LostLease
        };
        let cause = match (&from, own_fault) {
            // An incident of its own appears below the record that no node served the VIPs.
            _ if is_own && continues => format!("served again at {}", moment.wall_ms),
            (_, Some(own)) if alone && !name.is_some_and(|name| moment.has_stopped(name)) => {
                own.to_owned()
            }
            (Some((name, epoch)), _) if alone => incarnation(name, *epoch),
            (Some((name, epoch)), _) => incident_of_move(moment, name, *epoch, pool, &why),
            (None, _) => moment.change_of_view(),
        };
        // Heartbeats say nothing about the time for which another card had been dead.
        let is_noticed_late = matches!(why, MoveCause::Ineligible { .. })
            && name.is_some_and(|name| report.note_of(name, &Reason::PathDown).is_some());
        let longest = takeovers.iter().filter_map(|it| unanswered_time(it, pool)).max();
        let longest = if is_noticed_late { None } else { longest };
        let mut record = Record {
            pool: Some(name_of_pool),
            from: name.cloned(),
            cause,
            unanswered_ms: longest.map(rounded_up),
            lingered: takeovers.iter().all(|it| former_owner_lingers(it, pool)),
            ..Record::new(moment.wall(at), Kind::Moved, Some(&snapshot.node))
                .because(&why.to_string())
        };
        if let MoveCause::Commit(revision) = &why {
            record.revision.clone_from(revision);
            if *revision == moment.revision() && !moment.author.is_empty() {
                let reason = format!("{why}, committed by {}", moment.author);
                record = record.because(&reason).by(moment.author);
            }
        }
        records.extend(with_vips(&record, takeovers.iter().map(|it| it.vip).collect()));
    }
    records
}

/// The cause that a move shares with the record about it.
fn incident_of_move(
    moment: &Moment<'_>,
    from: &NodeName,
    epoch: u64,
    pool: &Pool,
    why: &MoveCause,
) -> String {
    let known = moment.report.nodes.get(from);
    let eligibility = known.and_then(|known| known.latest_eligibility.as_ref());
    // A drained or stopping node is eligible for nothing.
    let gives_away = eligibility.is_some_and(|it| {
        it.is_empty() || it.failing.iter().any(|check| pool.health.contains(check))
    });
    let lost_interface = matches!(why, MoveCause::Ineligible { no_interface: true, .. });
    let has_bad_link = moment.report.note_of_cable(from).is_some();
    let is_member = moment.report.view.as_ref().is_some_and(|view| view.has(from, epoch));
    if gives_away || lost_interface || has_bad_link || !is_member {
        incarnation(from, epoch)
    } else if matches!(why, MoveCause::Commit(_)) {
        moment
            .report
            .generation
            .as_ref()
            .map(|generation| generation.digest().short())
            .unwrap_or_default()
    } else {
        moment.change_of_view()
    }
}

/// Whether the former owner accepts traffic for longer than this node needed for the takeover.
fn former_owner_lingers(takeover: &Takeover, pool: &Pool) -> bool {
    takeover.handover != Handover::None
        && pool.attach == Attach::Interface
        && takeover.unanswered < Some(pool.linger())
}

/// How long no node answered for the VIP, if the takeover was measured.
fn unanswered_time(takeover: &Takeover, pool: &Pool) -> Option<Duration> {
    if takeover.handover == Handover::Planned && former_owner_lingers(takeover, pool) {
        takeover.unanswered.map(|_| MARGIN)
    } else {
        takeover.unanswered
    }
}
