//! Takes the statements of peers, and makes this node's own.

use std::borrow::Cow;
use std::time::Duration;

use crate::{Agreement, Change, Peer, PeerReport, Says, Statement, ViewId, tag_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The reason why a datagram changed nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unheard {
    /// The sender is no peer: it is neither declared nor a voter, or it runs a second cluster.
    Stranger,
    /// The datagram is not newer than the last one of this sender.
    Stale,
    /// The sender asks for a longer lease than any cluster can declare.
    LeaseTooLong,
    /// This node has won the tie of its pair, and the sender does not hear it.
    DeafLoser,
}

/// A [`Peer`] before its latest datagram.
#[derive(Debug, Clone, Copy)]
#[expect(missing_docs, reason = "the fields are those of a peer")]
pub struct Earlier {
    pub epoch: u64,
    pub goodbye: bool,
    pub heard_at: Option<Instant>,
    pub silent_since: Option<Instant>,
    pub accepted: Option<ViewId>,
}

impl Agreement {
    /// Takes the statement in an authenticated datagram. The caller then renews the lease.
    pub fn hear(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        said: &Statement<'_>,
    ) -> Result<(), Unheard> {
        self.learn_later_voters(from, said);
        let is_new = self.peers().get(from).map(|peer| peer.is_new(epoch, counter));
        if is_new == Some(true) && self.has_lender_won(from, said) {
            self.give_up_win(now);
        }
        if !self.listens_to(said) {
            return Err(Unheard::DeafLoser);
        }
        if !is_new.ok_or(Unheard::Stranger)? {
            return Err(Unheard::Stale);
        }
        let Peer { epoch: earlier_epoch, goodbye, heard_at, silent_since, .. } = self.peers()[from];
        let accepted = self.peers()[from].reported.accepted;
        let earlier = Earlier { epoch: earlier_epoch, goodbye, heard_at, silent_since, accepted };
        self.note(Change::Heard(earlier));
        self.note_datagram(now, from, epoch, counter, said);
        if said.configuration.as_ref().is_some_and(|voters| voters.next.is_some()) {
            self.track_peers();
        }
        self.note_report_on_me(now, from);
        self.hear_of_loan(now, from, said);
        self.note_clean_reports(from, epoch, said);
        if accepted != said.accepted {
            self.forget_unused_views();
        }
        self.update_longest_lease(now);
        Ok(())
    }

    fn note_report_on_me(&mut self, now: Instant, from: &NodeName) {
        let Some(peer) = self.peers().get(from) else { return };
        let Some(&PeerReport { epoch, counter, says, .. }) = peer.report_of(&self.me) else {
            return;
        };
        let is_gone = says.contains(Says::GONE);
        if epoch > self.epoch() {
            return self.hear_of_later_epoch(now, epoch, is_gone);
        }
        if epoch < self.epoch() {
            return;
        }
        if is_gone && !self.said_goodbye() {
            // The peer has waited for longer than this node's clock has run.
            if peer.ack_until.is_some_and(|until| now < until) {
                return self.wake_from_freeze(now);
            }
            // The other node of the pair has taken over. Renewing the expired lease would bring
            // back this node's claims to VIPs from before that takeover.
            let has_moved_on = peer.is_leased() && peer.reported.accepted > self.accepted_id();
            if has_moved_on && self.is_expired(now) && self.other_voter() == Some(from) {
                return self.lapse(now);
            }
        }
        self.note_echo(now, from, counter, says.contains(Says::ACK));
    }

    /// Ends what has run out: the acknowledgements of silent peers, and a win or a loan that the
    /// pair no longer needs. An acknowledgement shows for `fresh_for` that the peer is there.
    pub fn expire(&mut self, now: Instant, fresh_for: Duration) {
        self.notice_silence(now);
        self.end_obsolete_votes(now, fresh_for);
    }

    /// The present statement of this node. The caller may add [`Self::voters_to_tell`], any views, a
    /// request for a loan, and flags that this crate does not read.
    pub fn statement(&self, now: Instant) -> Statement<'static> {
        // If the recorded voters supersede those on disk, no peer must count on this node's vote.
        let superseded = self.voters_on_disk().and_then(|_| self.superseded_by(now));
        // In a settled view all members are clean, so the list is not needed.
        let known_clean = self.known_clean().iter().filter(|_| !self.is_settled());
        Statement {
            is_goodbye: self.said_goodbye(),
            has_lease: self.lease().is_some(),
            are_next_voters_final: self.has_final_next_voters(),
            lease: Some(self.asked_lease()),
            longest: self.disk.longest_to_report(),
            disk: superseded.map(tag_of).or(self.disk.tag_to_report()),
            configuration: None,
            accepted: self.accepted_id(),
            before: self.before().map(|view| view.id()),
            clean: self.views.clean(),
            known_clean: known_clean.cloned().collect(),
            settled: self.settled().iter().copied().collect(),
            peers: self.peers().values().map(|peer| self.report_on(now, peer)).collect(),
            views: Cow::default(),
            loan: self.loan_message(),
        }
    }

    /// This node's findings about the latest known incarnation of a peer.
    fn report_on(&self, now: Instant, peer: &Peer) -> PeerReport {
        let name = &peer.name;
        let member = self.accepted().and_then(|view| view.members().get(name));
        let epoch = member.map_or(peer.epoch, |member| member.epoch.max(peer.epoch));
        let is_heard = peer.epoch == epoch && peer.heard_at.is_some();
        let has_next_voters = self.voters_on_disk().is_some_and(|voters| voters.next.is_some());
        let mut says = Says::empty();
        says.set(Says::GONE, self.is_gone(now, name, epoch));
        says.set(Says::ACK, is_heard && self.acks(now, name, epoch));
        says.set(Says::NEXT_WRITTEN, has_next_voters && self.is_written());
        says.set(Says::CONTENDS, self.contends());
        let counter = if is_heard { peer.counter } else { PeerReport::NO_ECHO };
        PeerReport { name: name.clone(), epoch, counter, says }
    }
}
