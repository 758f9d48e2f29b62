//! Decides which VIPs may start in the accepted view.
//!
//! A view is *established* once a majority has accepted it. A member is *clean* once it has stopped
//! all VIPs that it does not own in the view. The view is *settled* once all members are clean.

use std::sync::Arc;

use super::Protocol;
use crate::heartbeat::Heartbeat;
use crate::peer::Peer;
use crate::rule::Rule;
use crate::view::View;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// The VIPs that may start in the accepted view.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Start {
    /// No VIP may start yet.
    Nothing,
    /// All VIPs of this node may start: every member is clean, so no other node serves them.
    All,
    /// A VIP may start if it had no owner in this earlier settled view, or if that owner is
    /// excluded or clean.
    After(Arc<View>),
}

impl Protocol {
    /// Whether a majority has accepted the view, according to replies to datagrams of the last
    /// lease duration.
    pub fn is_established(&self, now: Instant) -> bool {
        self.is_accepted_by(|peer| {
            peer.echo_until.is_some_and(|until| now < until)
                || !self.enforces(Rule::EvidenceIsFresh)
        })
    }

    /// Do this node and the members that satisfy `holds` make up a majority that has accepted the
    /// view?
    fn is_accepted_by(&self, holds: impl Fn(&Peer) -> bool) -> bool {
        let Some(view) = self.own_view() else { return false };
        self.majority(view.configuration(), |name| {
            if *name == self.me {
                return true;
            }
            let Some(peer) = self.peers.get(name) else { return false };
            view.has(name, peer.epoch) && peer.reported.accepted == Some(view.id()) && holds(peer)
        })
    }

    /// Is this node clean in the accepted view?
    pub fn is_clean(&self) -> bool {
        self.accepted().is_some_and(|view| self.current.clean == Some(view.id()))
    }

    /// Records that this node has stopped all VIPs that it does not own in the established view.
    pub fn mark_clean(&mut self) {
        let Some(view) = &self.current.view else { return };
        if self.current.clean == Some(view.id()) {
            return;
        }
        self.current.clean = Some(view.id());
        if view.has(&self.me, self.epoch()) {
            self.current.known_clean.insert(self.me.clone());
        }
        self.note_settled();
        self.tell_all();
    }

    /// Is every member of the accepted view known to be clean?
    pub fn is_settled(&self) -> bool {
        self.accepted().is_some_and(|view| self.current.settled.contains(&view.id()))
    }

    /// Is this member known to be clean in the accepted view?
    pub fn is_known_clean(&self, name: &NodeName) -> bool {
        self.current.known_clean.contains(name)
    }

    /// Learns from a heartbeat which members are clean: the sender, and those that it knows of.
    pub(super) fn handle_clean_reports(
        &mut self,
        now: Instant,
        from: &NodeName,
        epoch: u64,
        heartbeat: &Heartbeat,
    ) {
        let Some(view) = &self.current.view else { return };
        let is_news = heartbeat.clean == Some(view.id())
            && view.has(from, epoch)
            && !self.current.known_clean.contains(from);
        if is_news {
            self.current.known_clean.insert(from.clone());
            // Pass the news on to peers that do not hear the sender. They may be waiting to start
            // one of its former VIPs.
            let needs_relay = |peer: &Peer| {
                peer.reported.accepted == Some(view.id())
                    && !peer.says_heard(from, epoch)
                    && !self.is_served_by_multicast(now, peer)
            };
            let others =
                self.peers.iter().filter(|(name, peer)| *name != from && needs_relay(peer));
            for name in others.map(|(name, _)| name.clone()).collect::<Vec<_>>() {
                self.peers.get_mut(&name).expect("a peer").owed.tell = true;
            }
        }
        if heartbeat.accepted == Some(view.id()) {
            let members =
                heartbeat.known_clean.iter().filter(|name| view.members().contains_key(*name));
            self.current.known_clean.extend(members.cloned());
        }
        self.note_settled();
    }

    /// Applies earlier reports of peers on the view that this node has just accepted.
    pub(super) fn replay_clean_reports(&mut self) {
        let Some(view) = &self.current.view else { return };
        for (name, peer) in &self.peers {
            if peer.reported.clean == Some(view.id()) && view.has(name, peer.epoch) {
                self.current.known_clean.insert(name.clone());
            }
        }
        self.note_settled();
    }

    fn note_settled(&mut self) {
        if let Some(view) = &self.current.view
            && view.members().keys().all(|name| self.current.known_clean.contains(name))
        {
            self.current.settled.insert(view.id());
        }
    }

    /// The VIPs that may start at this instant.
    pub fn may_start(&self, now: Instant) -> Start {
        let Some(view) = &self.current.view else { return Start::Nothing };
        if self.own.goodbye
            || self.lease.is_none_or(|until| now >= until)
            || !self.is_established(now)
        {
            return Start::Nothing;
        }
        if self.awaits_yield(now, view) || self.awaits_reunion(now, view) {
            return Start::Nothing;
        }
        if self.is_settled() || !self.enforces(Rule::HandedNeverAssumed) {
            return Start::All;
        }
        let Some(before) = &self.current.before else { return Start::Nothing };
        // In an unsettled view, a VIP may start only if `before` tells who could still serve it.
        // The majorities of different voters need not share a node, as the last check assumes.
        let has_same_voters = view.configuration().number == before.configuration().number;
        // `before` says nothing about the VIPs that a new member still serves.
        let adds_no_member =
            view.members().iter().all(|(name, member)| before.has(name, member.epoch));
        if !has_same_voters || !adds_no_member || !self.current.settled.contains(&before.id()) {
            return Start::Nothing;
        }
        // If a majority came directly from `before`, no view in between was established, so none
        // gave the VIP to another node.
        let came_directly = |peer: &Peer| {
            peer.reported.before == Some(before.id()) || !self.enforces(Rule::StraightAfter)
        };
        if self.is_accepted_by(came_directly) {
            Start::After(before.clone())
        } else {
            Start::Nothing
        }
    }
}
