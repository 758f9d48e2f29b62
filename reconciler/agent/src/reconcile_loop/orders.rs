//! Gives, obeys and ends the orders about commits: hold, pass and undo. Orders are records of the
//! history, which reaches every node.

use super::ports::Ports;
use super::revisions::Revisions;
use crate::journal::history_writer::HistoryWriter;
use crate::shared::message::{Answer, UndoPreview};
use crate::shared::state::Published;
use crate::source::undo;
use crate::system::clock;
use rendezvip_engine::report::Report;
use rendezvip_source::orders;
use rendezvip_source::rollout::Order;
use rendezvip_source::undo::REFUSED;
use rendezvip_types::digest::Digest;
use rendezvip_types::failure::Failure;

/// The answer to `rollout pass` without a reason for it.
const NO_COMMIT_WAITS: &str = "error[RV0619]: no commit waits here\n  = help: `rendezvip rollout` shows what a cluster waits for";

/// The answer to `rollout pass` while running peers lack an edit.
const EDIT_IS_BLOCKED: &str = "error[RV0619]: the edit cannot pass while nodes with other files serve\n  = help: give all nodes the same manifests";

/// The two parts that an order affects. Orders have no other state.
pub(super) struct Orders<'a> {
    pub ports: &'a Ports,
    pub revisions: &'a mut Revisions,
    pub history: &'a mut HistoryWriter,
    /// The operator who gives an order.
    pub user: &'a str,
}

impl Orders<'_> {
    /// Obeys the latest order of an operator on any node.
    pub(crate) fn obey_latest(&mut self) {
        let Some(order) = self.history.latest_order() else { return };
        let undo = match &order {
            Some(Order::Undo(undo)) => Some(&**undo),
            _ => None,
        };
        if undo != self.revisions.source().undo() {
            // The order must reach the disk before its manifests do. Otherwise the node would load
            // the undone commit again after a power failure.
            self.history.save(clock::now(), &self.ports.state_writer);
            if let Some(undo) = undo {
                tracing::warn!(from = %undo.from, to = %undo.to, "an operator undid a change");
            } else {
                tracing::info!("the undo has ended; this node follows its source again");
                self.revisions.fetch_now(clock::now());
            }
        }
        let held_since = match order {
            Some(Order::Hold(_)) => orders::Orders::of(&self.ports.shared.journal()).held_since(),
            _ => None,
        };
        self.revisions.obey(order, held_since);
    }

    /// Holds new commits.
    pub(crate) fn hold(&mut self, reason: &str) -> String {
        tracing::warn!(reason, "an operator holds changes until `rendezvip rollout pass`");
        self.give(&Order::Hold(reason.to_owned()), reason);
        "held: the nodes load no change until `rendezvip rollout pass`".to_owned()
    }

    /// Lets the waiting commit or edit pass, and ends a hold.
    pub(crate) fn pass(&mut self, reason: &str) -> Answer {
        if let Some(edit) = self.revisions.source().waiting_edit().cloned() {
            if !self.revisions.pass_edit() {
                return Err(EDIT_IS_BLOCKED.to_owned());
            }
            tracing::warn!(reason, "an operator applied an edit that other nodes lack");
            // An order would also end a hold that this node has missed.
            return Ok(format!("passed: this node loads {} now", edit.short()));
        }
        let waiting = self.revisions.source().rollout().and_then(|rollout| rollout.waiting);
        let (order, answer) = match waiting {
            Some(waiting) if self.revisions.source().has_hidden_address_wait() => {
                return Err(format!(
                    "{} changes node addresses, and too few hosts have confirmed theirs: \
                     add the addresses or correct the Nodes, and try again",
                    waiting.revision.short()
                ));
            }
            Some(waiting) => {
                let answer = format!("passed: the nodes load {} now", waiting.revision.short());
                (Order::Pass(waiting.revision), answer)
            }
            // A commit that is pushed later has to wait as usual.
            None if self.revisions.source().is_held() => {
                let revision =
                    self.revisions.source().attempted().cloned().ok_or(NO_COMMIT_WAITS)?;
                (Order::Pass(revision), "passed: changes are no longer held".to_owned())
            }
            None => return Err(NO_COMMIT_WAITS.to_owned()),
        };
        tracing::warn!(reason, "an operator let the newest revision pass");
        self.give(&order, reason);
        Ok(answer)
    }

    /// The effect of an undo to the revision `to`, or else to the previous one.
    pub(crate) fn preview_undo(&mut self, to: Option<&str>) -> Result<UndoPreview, Failure> {
        self.obey_latest();
        let source = self.revisions.source();
        if let Some(undo) = source.undo()
            && to.is_none_or(|to| undo.to.matches(to))
        {
            return Ok(UndoPreview::InForce(Box::new(undo.clone())));
        }
        let now = self.history.next_order_time();
        let proposal = match to {
            Some(to) => source.propose_undo_to(to, &self.ports.me, now)?,
            None => source.propose_undo(&self.ports.me, now)?,
        };
        let Some(Published { report, .. }) = self.ports.shared.published() else {
            return Err(Failure::new(REFUSED, "this node is still starting", "try again"));
        };
        undo::check_contact(&report, source.nodes_of(&proposal.running).len())?;
        if to.is_none() {
            undo::check_peers(&report, source)?;
        }
        if report.awaited_lead.is_some()
            || report.leased_generation.is_some_and(|runs| runs != proposal.running.digest)
        {
            return Err(undo::missed_a_commit());
        }
        undo::check_history(
            &proposal.undo,
            proposal.previous_since,
            &proposal.crossed,
            &self.ports.shared.journal(),
        )?;
        Ok(UndoPreview::Possible(Box::new(proposal)))
    }

    /// An operator takes back the generation `from`.
    pub(crate) fn undo(
        &mut self,
        from: Digest,
        to: Option<&str>,
        reason: &str,
    ) -> Result<String, Failure> {
        let undo = match self.preview_undo(to)? {
            UndoPreview::InForce(undo) => {
                return Ok(format!("already undone: {}", undo.sentence()));
            }
            UndoPreview::Possible(proposal) => proposal.undo,
        };
        if undo.from_digest != from {
            let message = format!("the cluster has moved on to {}", undo.from.short());
            return Err(Failure::new(REFUSED, message, "run the command again for a new plan"));
        }
        let answer = format!(
            "undone: the cluster runs {}; further changes wait until one reverts {}",
            undo.to.short(),
            undo.from.short()
        );
        self.give(&Order::Undo(Box::new(undo)), reason);
        Ok(answer)
    }

    /// Ends the undo for the whole cluster if the newest commit reverts the change.
    pub(crate) fn end_reverted_undo(&mut self) {
        let source = self.revisions.source();
        let (Some(undo), Some(revert)) = (source.undo(), source.revert()) else { return };
        // Each node has its own directory, which may still contain the harm.
        let is_everywhere = revert.commit().is_some()
            || self
                .ports
                .shared
                .published()
                .is_some_and(|it| undo::have_peers_read(revert, &it.report));
        if is_everywhere {
            self.history.end_undo(undo, revert);
            self.obey_latest();
        }
    }

    /// Ends an undo whose node had missed a later commit.
    pub(crate) fn end_outdated_undo(&mut self, report: &Report) {
        let source = self.revisions.source();
        let Some(undo) = source.undo() else { return };
        let (running, why) = if let Some(running) = source.overtaking_revision() {
            (running, "the cluster has run a later revision")
        } else if let Some(running) = source.undo_obstacle(report.leased_generation) {
            (running, "the undo is not safe")
        } else {
            return;
        };
        tracing::warn!(%running, why, "an undo no longer applies; the cluster keeps this revision");
        self.history.lapse_undo(undo, running, why);
        self.obey_latest();
    }

    fn give(&mut self, order: &Order, reason: &str) {
        self.history.order(order, reason, self.user);
        self.obey_latest();
    }
}
