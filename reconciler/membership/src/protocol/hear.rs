//! Passes an incoming heartbeat to the agreement, and then to the other parts.

use std::time::Duration;

use super::Protocol;
use crate::heartbeat::{Flags, Heartbeat};
use crate::sender::{Arrival, StrangerCall};
use rendezvip_lease::{Change, Earlier, Unheard};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// An upper bound for declared leases. The longest heartbeat interval is 10 s.
const LONGEST_LEASE: Duration = Duration::from_secs(60);

impl Protocol {
    /// Handles an authenticated heartbeat.
    pub fn hear(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        counter: u64,
        heartbeat: &Heartbeat,
    ) -> Result<(), Unheard> {
        // Such a sender is broken. Accepting its lease would delay the failover for as long.
        if heartbeat.asked_lease().is_some_and(|lease| lease > LONGEST_LEASE) {
            return Err(Unheard::LeaseTooLong);
        }
        let is_second_cluster =
            self.reunion.watch(now, &mut self.knowledge, from, epoch, heartbeat);
        self.react();
        let heard = if is_second_cluster {
            Err(Unheard::Stranger)
        } else {
            self.knowledge.request().hear(now, from, epoch, counter, &heartbeat.statement())
        };
        let has_new_view = self.react_to_heartbeat(now, from, epoch, heartbeat);
        if heard.is_err() && (is_second_cluster || !self.peers().contains_key(from)) {
            let is_beat = heartbeat.flags.contains(Flags::BEAT);
            let call = StrangerCall { from: from.clone(), epoch, counter, is_beat };
            if self.reunion.needs_reply(
                &self.knowledge,
                &call,
                heartbeat,
                self.isolation.may_serve(),
            ) {
                self.sender.reply_to(call);
            }
        }
        heard?;
        self.knowledge.receive_bodies(heartbeat);
        if has_new_view {
            self.knowledge.prune_bodies();
        }
        self.request(|agreement| agreement.renew_lease(now));
        Ok(())
    }

    /// Reacts to the changes that a heartbeat has caused. Returns whether its sender has accepted
    /// another view.
    fn react_to_heartbeat(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        heartbeat: &Heartbeat,
    ) -> bool {
        let mut has_new_view = false;
        while let Some(change) = self.knowledge.request().next_change() {
            match change {
                Change::Heard(earlier) => {
                    has_new_view = earlier.accepted != heartbeat.accepted;
                    self.note_heartbeat(now, from, epoch, heartbeat, &earlier);
                }
                Change::Echoed { counter, sent_at, by_majority } => {
                    self.sender.note_echo(now, from, counter, sent_at);
                    let network = self.sender.network(now, &self.knowledge);
                    if by_majority
                        .is_some_and(|at| self.tuner.note_echo(now, at, &self.knowledge, &network))
                    {
                        self.adapt_lease(now);
                    }
                }
                Change::Cleaned => self.sender.relay_clean(now, &self.knowledge, from),
                other => self.react_to(other),
            }
        }
        has_new_view
    }

    /// Gives the parts a heartbeat that the agreement has taken.
    fn note_heartbeat(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        heartbeat: &Heartbeat,
        earlier: &Earlier,
    ) {
        let arrival = if epoch > earlier.epoch {
            Arrival::AfterRestart
        } else if earlier.silent_since.is_some() {
            Arrival::AfterSilence
        } else {
            Arrival::Regular
        };
        let is_back = arrival != Arrival::Regular;
        let has_only_paused = |heard_at| self.tuner.is_within_patience(now, heard_at);
        if is_back
            && self.tuner.has_patience()
            && self.knowledge.note_return(now, from, earlier, has_only_paused)
        {
            self.sender.tell_all();
        }
        // The sender may be no peer any more, if its heartbeat has shown that it lost its vote.
        let was_alone = self.knowledge.notes_on(from).is_alone() && earlier.silent_since.is_none();
        let is_goodbye = heartbeat.flags.contains(Flags::GOODBYE);
        self.isolation.hear(now, heartbeat, was_alone && !is_goodbye);
        self.knowledge.note_heartbeat(now, from, heartbeat, is_back);
        self.sender.hear(now, &self.knowledge, from, heartbeat, arrival);
        if is_goodbye && self.has_stopped(from) {
            self.tuner.forget_confirmation();
        }
    }
}
