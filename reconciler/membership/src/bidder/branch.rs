//! Decides when to contact the git server about the ticket, and measures how long a push takes.

use std::time::Duration;

use serde::Serialize;

use crate::ticket::TicketTimes;
use rendezvip_lease::{Agreement, Found, Request};
use rendezvip_types::time::Instant;

/// A push that takes this much longer than the last one may be an outlier, so it is measured again.
const SUSPECT_RISE: Duration = Duration::from_millis(250);

/// A deadline that has always passed.
const AT_ONCE: Instant = Instant::ZERO;

/// The requests of this node to the git server.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Branch {
    /// The highest serial number that has gone to the disk.
    saved: u64,
    /// The last request.
    last: Option<Request>,
    /// When the last request left, until its reply arrives.
    waits_since: Option<Instant>,
    /// When the next read or retry is due. `None` before the first answer, and after `hurry`.
    next_at: Option<Instant>,
    /// The current backoff between retries.
    pause: Duration,
    /// No answer has shown the branch since a claim left.
    pub may_have_claim: bool,
    /// When the last claim left. The model check has one interval between reads, so this is no part
    /// of its states.
    #[serde(skip)]
    claimed_at: Option<Instant>,
    /// When the next trial push is due.
    pub trial_at: Instant,
    /// The time that a push takes.
    pub push: Option<Duration>,
    /// Why the last read failed.
    unreadable: Option<String>,
    /// Why the last write failed.
    pub refused: Option<String>,
}

impl Branch {
    /// Why the last read failed, or else the last write.
    pub(crate) fn failure(&self) -> Option<&String> {
        self.unreadable.as_ref().or(self.refused.as_ref())
    }

    /// Whether a request takes far longer than usual.
    pub(crate) fn is_overdue(&self, now: Instant) -> bool {
        self.waits_since
            .zip(self.push)
            .is_some_and(|(since, push)| now >= since + TicketTimes::overdue(push))
    }

    /// The highest serial number, if it has changed since the last call.
    pub(crate) fn take_unsaved(&mut self, highest: u64) -> Option<u64> {
        (std::mem::replace(&mut self.saved, highest) < highest).then_some(highest)
    }

    /// Makes the next request at once.
    pub(crate) const fn hurry(&mut self) {
        self.next_at = None;
        self.pause = Duration::ZERO;
    }

    /// Makes a trial push due at once.
    pub(crate) const fn hurry_trial(&mut self) {
        self.trial_at = AT_ONCE;
        self.hurry();
    }

    /// Handles the server's reply to `request`, and passes it on to the agreement.
    pub(crate) fn answered(
        &mut self,
        now: Instant,
        request: &Request,
        found: Result<Found, String>,
        times: &TicketTimes,
        agreement: &mut Agreement,
    ) {
        // A claim does not wait for the previous request, so this reply may belong to an earlier
        // one.
        let since =
            if self.last.as_ref() == Some(request) { self.waits_since.take() } else { None };
        let is_taken =
            matches!(&found, Ok(Found::Ticket(_, ticket)) if Some(ticket) == request.ticket());
        let is_answered = found.is_ok();
        match &found {
            Ok(_) => self.unreadable = None,
            Err(_) if since.is_none() => {}
            Err(why) if *request == Request::Read => self.unreadable = Some(why.clone()),
            Err(why) => self.refused = Some(why.clone()),
        }
        agreement.see_ticket(now, found.ok());
        let Some(since) = since else { return };
        self.may_have_claim &= !is_answered;
        if is_taken {
            self.refused = None;
            // A claim may have waited for a broken network, so its duration counts only if there is
            // no other measurement.
            let is_free = request.ticket().is_some_and(|ticket| ticket.claimant().is_none());
            if is_free || self.push.is_none() {
                let took = now.since(since);
                let usual = self.push.unwrap_or_default();
                let is_suspect = took > usual + SUSPECT_RISE.max(usual / 8);
                self.trial_at = now + if is_suspect { times.look } else { times.trial };
                self.measure(took);
            }
        }
        let lacks_ticket = self.failure().is_some()
            || agreement.stale_tip().is_some()
            || agreement.latest_ticket().is_none();
        if lacks_ticket || (agreement.wants_ticket() && !is_taken) {
            self.pause = (self.pause * 2).clamp(times.pause, times.look);
            self.next_at = Some(now + self.pause);
        } else {
            self.pause = Duration::ZERO;
            self.next_at = Some(now + times.look);
        }
    }

    /// Records the duration of a push. Small changes are ignored, because each new figure is a
    /// commit on the status branch.
    fn measure(&mut self, took: Duration) {
        let differs_clearly = |usual: Duration| took > usual + usual / 8 || took < usual * 2 / 3;
        if self.push.is_none_or(differs_clearly) {
            self.push = Some(took);
        }
    }

    /// When `wanted` is due. A new ticket is due at once, and a new claim waits for no answer.
    pub(crate) fn due(&self, wanted: &Request, times: &TicketTimes) -> Instant {
        let new = wanted
            .ticket()
            .filter(|ticket| self.last.as_ref().and_then(Request::ticket) != Some(*ticket));
        match (new, self.waits_since) {
            (Some(ticket), _) if ticket.claimant().is_some() => AT_ONCE,
            (_, Some(since)) => since + times.limit,
            (Some(_), None) => AT_ONCE,
            (None, None) => self.next_at.unwrap_or(AT_ONCE),
        }
    }

    /// When a node that neither wants nor holds the ticket reads it next. The node waits longer
    /// only if the last answer showed a free ticket, and no claim of its own may still arrive at
    /// the server.
    pub(crate) fn read_due_at_rest(&self, times: &TicketTimes, is_free: bool) -> Instant {
        let due = self.due(&Request::Read, times);

        let is_hurried = self.next_at.is_none();
        let is_routine = self.waits_since.is_none() && self.pause.is_zero() && !is_hurried;
        let has_claimed_lately = self.claimed_at.is_some_and(|at| due < at + times.rest);
        if is_free && is_routine && !has_claimed_lately {
            due + times.rest.saturating_sub(times.look)
        } else {
            due
        }
    }

    /// Records that this request leaves now.
    pub(crate) fn ask(&mut self, now: Instant, request: Request) {
        let repeats_unanswered = self.waits_since.is_some() && self.last.as_ref() == Some(&request);
        self.waits_since = Some(now);
        if repeats_unanswered {
            self.unreadable = Some("the git server does not answer".to_owned());
        }
        if request.ticket().is_some_and(|ticket| ticket.claimant().is_some()) {
            self.may_have_claim = true;
            self.claimed_at = Some(now);
        }
        self.last = Some(request);
    }
}
