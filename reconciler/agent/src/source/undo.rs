//! Checks that the whole cluster can follow an undo that this node proposes.

use rendezvip_engine::report::Report;
use rendezvip_source::undo::{REFUSED, edit_waits, still_activating};
use rendezvip_source::{Source, orders};
use rendezvip_status::WallTime;
use rendezvip_status::history::{Journal, Kind};
use rendezvip_status::rollout::Undo;
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::digest::Digest;
use rendezvip_types::failure::Failure;
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;

/// Refuses on a node that may be cut off from a majority of the `nodes`. The survivor of a pair may
/// undo, because its peer alone is no majority.
pub(crate) fn check_contact(report: &Report, nodes: usize) -> Result<(), Failure> {
    if report.leased_generation.is_some() || report.missing.is_empty() || nodes <= 2 {
        return Ok(());
    }
    let message =
        format!("this node has no quorum, and does not reach {}", some(&report.missing, 5));
    let help = "run `rendezvip undo` on a node with a quorum, or use `git revert`";
    Err(Failure::new(REFUSED, message, help))
}

/// Refuses while a peer has a revision that waits for this node.
pub(crate) fn check_peers(report: &Report, source: &Source) -> Result<(), Failure> {
    for (name, peer) in report.nodes.iter().filter(|(_, peer)| peer.state == MemberState::Alive) {
        if let Some(record) = &peer.record
            && !source.has_served(record.generation)
            && let Ok(loaded) = record.revision.parse()
        {
            return Err(still_activating(&loaded));
        }
        // Files that are held or refused are not on their way.
        if let Some(record) = &peer.record
            && let Ok(edit @ Revision::Directory(digest)) = record.attempted.parse::<Revision>()
            && !source.has_served(digest)
            && source.rollout().is_none()
            && report.note_of(name, &Reason::Stalled).is_none()
        {
            return Err(edit_waits(name, &edit));
        }
    }
    Ok(())
}

/// Whether every running peer has read `revert`. Without a quorum, this node cannot tell.
pub(crate) fn have_peers_read(revert: &Revision, report: &Report) -> bool {
    let label = revert.to_string();
    report.established
        && report.nodes.iter().all(|(name, peer)| {
            *name == report.node
                || report.missing.contains(name)
                || peer.record.as_ref().is_some_and(|record| record.attempted == label)
        })
}

/// Whether the undo returns to manifests that were undone and reverted, and have not run since.
fn returns_to_harm(undo: &Undo, journal: &Journal) -> bool {
    let target = undo.to_digest.short();
    let last_run = journal.decisions().find(|it| it.kind == Kind::Activated && it.cause == target);
    orders::reverted(journal).any(|earlier| {
        let is_same_commit = earlier.from == undo.to && undo.to.commit().is_some();
        let has_run_again = last_run.is_some_and(|record| record.at > earlier.since);
        is_same_commit || (earlier.from_digest == undo.to_digest && !has_run_again)
    })
}

/// Refuses if the cluster ran manifests that this node has missed. The node began to serve the
/// target of the undo at `since`, and has served the generations `crossed` afterwards.
pub(crate) fn check_history(
    undo: &Undo,
    since: Option<WallTime>,
    crossed: &[Digest],
    journal: &Journal,
) -> Result<(), Failure> {
    if returns_to_harm(undo, journal) {
        return Err(missed_a_commit());
    }
    let activated = journal.decisions().filter(|record| record.kind == Kind::Activated);
    let mut others = activated.filter(|record| crossed.iter().all(|it| record.cause != it.short()));
    let target = undo.to_digest.short();
    let Some(latest) = others.next() else { return Ok(()) };
    // Without a quorum, the node may have served the target again after the latest record.
    let is_later = latest.cause != target && Some(latest.at) > since;
    // The record of the target's activation may still be on its way.
    if is_later && others.any(|record| record.cause == target) {
        return Err(missed_a_commit());
    }
    Ok(())
}

/// The refusal of a node that has not run all of the cluster's last manifests.
pub(crate) fn missed_a_commit() -> Failure {
    let message = "this node has missed a commit that the cluster ran";
    Failure::new(REFUSED, message, "run `rendezvip undo` on another node")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_source::rollout::Order;
    use rendezvip_status::history::Record;

    #[test]
    fn missed_commit_forbids_an_undo() {
        let digests = [b"1", b"2", b"3"].map(|content| Digest::of(content));
        let mut journal = Journal::default();
        for digest in digests {
            let record = Record::new(WallTime::default(), Kind::Activated, None);
            journal.append(Record { cause: digest.short(), ..record });
        }
        let undo = |to_digest| Undo {
            from: Revision::Directory(digests[2]),
            from_digest: digests[2],
            to: Revision::Directory(to_digest),
            to_digest,
            since: WallTime::default(),
            node: "edge-a".parse().unwrap(),
            reason: String::new(),
            hold: None,
        };
        assert_eq!(check_history(&undo(digests[1]), None, &digests[2..], &journal), Ok(()));
        assert_eq!(
            check_history(&undo(digests[0]), None, &digests[2..], &journal),
            Err(missed_a_commit())
        );

        // The second manifests were undone and reverted while this node was off.
        let missed = Undo { from_digest: digests[1], ..undo(digests[0]) };
        let order = Order::Undo(Box::new(missed.clone()));
        journal.append(orders::record(&order, "", &missed.node, missed.since));
        journal.append(orders::record_revert(&missed, &missed.to, missed.since));
        assert_eq!(
            check_history(&undo(digests[1]), None, &digests[2..], &journal),
            Err(missed_a_commit())
        );
    }
}
