//! This node's bid in the tie of a pair, and what it reports about the ticket.
//!
//! In: the VIPs that it serves, its links and checks, news of the git server and of the peer. Out: the bid, requests to the server, the
//! node's [`TieRecord`]. Not here: claims and wins (`membership`), git (`agent`).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Engine;
use super::action::{Action, Note};
use crate::digest::Digest;
use crate::manifest::desired::{Desired, TieBreaker};
use crate::membership::protocol::{Bid, Unarmed};
use crate::membership::record::TieRecord;
use crate::membership::ticket::{News, TicketTimes};
use crate::name::{ClusterName, NodeName};
use crate::note::Reason;
use crate::placement::node_eligibility::NodeEligibility;
use crate::revision::CommitHash;
use crate::time::Instant;
use crate::vip::Vip;
use crate::wire::extension::Kind;

/// Maximum time for which a node that stops waits for its peer to win, or for its own ticket to be free.
const LAST_PUSH: Duration = Duration::from_secs(5);

/// The content of the extension.
#[derive(Debug, Serialize, Deserialize)]
struct Told {
    serial: u64,
    commit: Option<[u8; 20]>,
    /// The sender has not won, and expects to if the receiver stops.
    would_win: bool,
    /// Changes whenever an operator asks the sender for a trial. The receiver then makes one too.
    trials: u8,
}

/// The facts behind the bid.
#[derive(Debug, Default)]
pub(super) struct Tie {
    bid: Bid,
    /// The addresses through which this node reaches the git server.
    way: BTreeSet<IpAddr>,
    peer_would_win: bool,
    /// This node's eligibility in the last settled view.
    agreed: Option<Arc<NodeEligibility>>,
    /// [`Told::trials`] of this node and of its peer.
    trials: (u8, u8),
    /// The name of the cluster in the last request.
    cluster: Option<ClusterName>,
    /// Whether the last poll of the source failed.
    is_source_stalled: bool,
    /// The win that the log has.
    has_won: bool,
    /// Since when this node has won and serves nothing.
    idle_since: Option<Instant>,
    /// It gave up for that reason, with these facts and this generation. It bids again once they change.
    pub gave_up_with: Option<(NodeEligibility, Option<Digest>)>,
}

impl Engine {
    /// The desired state that decides about ties. A node without a view goes by that of its last run.
    fn declared(&self) -> Option<&Desired> {
        let last = || self.generations.get(self.protocol.last_in_force()?);
        self.in_force().or_else(last).or_else(|| self.newest()).map(|generation| &*generation.desired)
    }

    /// A winner may activate a commit that removes its peer together with the tie-breaker. It needs the ticket until the voters follow.
    pub(super) fn tie_breaker(&self) -> TieBreaker {
        let Some(desired) = self.declared() else { return TieBreaker::None };
        let is_removed = self.protocol.partner().is_some_and(|peer| !desired.nodes.contains_key(peer));
        if is_removed && self.protocol.ticket_seen().0 > 0 { TieBreaker::Git } else { desired.cluster.tie_breaker }
    }

    pub(super) fn take_ticket_news(&mut self, now: Instant, news: News) {
        match news {
            News::Answer(request, found) => self.protocol.ticket_answered(now, request, found),
            News::Seen(serial) => self.protocol.hear_of_ticket(serial, None),
            News::Way(addresses) => self.tie.way = addresses,
            News::Try => {
                self.tie.trials.0 = self.tie.trials.0.wrapping_add(1);
                self.protocol.try_ticket();
            }
        }
    }

    /// Reads the peer's message.
    pub(super) fn hear_of_tie(&mut self, from: &NodeName, content: Option<&[u8]>) {
        if self.protocol.partner() != Some(from) {
            return;
        }
        let told = content.and_then(|content| postcard::from_bytes::<Told>(content).ok());
        self.tie.peer_would_win = told.as_ref().is_some_and(|told| told.would_win);
        let Some(Told { serial, commit, trials, .. }) = told else { return };
        self.protocol.hear_of_ticket(serial, commit.map(CommitHash));
        if std::mem::replace(&mut self.tie.trials.1, trials) != trials {
            self.protocol.try_ticket();
        }
    }

    /// The message for the peer.
    pub(super) fn tie_message(&self, now: Instant) -> Option<Vec<u8>> {
        self.protocol.partner().filter(|_| self.tie_breaker() == TieBreaker::Git)?;
        let (serial, commit) = self.protocol.ticket_seen();
        let is_able = matches!(self.protocol.armed(now), Ok(_) | Err(Unarmed::HeldBy(_) | Unarmed::Untried));
        let would_win = is_able && self.tie.bid != Bid::Never && self.protocol.won_with().is_none();
        let told = Told { serial, commit: commit.map(|commit| commit.0), would_win, trials: self.tie.trials.0 };
        Some(Kind::Tie.message(&postcard::to_allocvec(&told).unwrap_or_default()))
    }

    /// Tells the protocol how soon this node claims the ticket, and ends a win that serves nobody.
    pub(super) fn bid(&mut self, now: Instant) {
        let (is_declared, has_won) = (self.tie_breaker() == TieBreaker::Git, self.protocol.won_with().is_some());
        if !is_declared && !has_won {
            return self.protocol.set_bid(None, Bid::Never);
        }
        let holds_nothing = self.vips.serves_nothing() && self.vips.starting().is_empty();
        let is_idle = has_won && holds_nothing && self.protocol.accepted().is_some_and(|it| it.members().len() == 1);
        self.tie.idle_since = is_idle.then(|| self.tie.idle_since.unwrap_or(now));
        if self.tie.idle_since.is_some_and(|since| now >= since + self.protocol.timing().join) {
            self.tie.gave_up_with = Some(self.facts());
        }
        if self.tie.gave_up_with.as_ref().is_some_and(|it| *it != self.facts() || !has_won && self.eligibility_counts())
        {
            self.tie.gave_up_with = None;
        }
        if let Some(view) = self.protocol.accepted().filter(|_| self.protocol.is_settled()) {
            let member = view.members().get(self.protocol.me());
            self.tie.agreed = member.and_then(|member| self.protocol.eligibility_body(&member.eligibility)).cloned();
        }
        self.tie.bid = self.choose_bid(now);
        self.protocol.set_bid(is_declared.then(TicketTimes::default), self.tie.bid);
        if self.tie.bid == Bid::Never && holds_nothing && self.spreads.own().is_empty() {
            self.protocol.give_up_win(now);
        }
    }

    fn facts(&self) -> (NodeEligibility, Option<Digest>) {
        let NodeEligibility { interfaces, allowed, failing, refused, left_out, .. } =
            (**self.protocol.own_eligibility()).clone();
        let facts = NodeEligibility { interfaces, allowed, failing, refused, left_out, ..NodeEligibility::default() };
        (facts, self.newest().map(|newest| newest.digest()))
    }

    fn choose_bid(&self, now: Instant) -> Bid {
        let (protocol, links) = (&self.protocol, &self.eligibility.links);
        let may_own =
            |desired: &Desired| desired.nodes.get(protocol.me()).is_some_and(|me| me.weight > 0 && !me.cordon);
        // Only the winner can activate the commit that ends its cordon.
        let may_own = self.declared().into_iter().chain(self.newest().map(|it| &*it.desired)).any(may_own);
        let has_link = links.interfaces().values().any(|interface| interface.usable);
        if !may_own || !has_link || protocol.is_draining() || self.tie.gave_up_with.is_some() {
            return Bid::Never;
        }
        if !protocol.doubts(now) && protocol.lease().is_some() {
            return Bid::Second;
        }
        let is_worse = self.tie.agreed.as_ref().filter(|known| !known.is_empty()).is_some_and(|known| {
            known.interfaces.keys().any(|name| !links.is_usable(name))
                || !protocol.own_eligibility().failing.is_subset(&known.failing)
        });
        let (own, all) = (self.vips.count(), self.declared().map_or(0, Desired::vips));
        let since = now.before(protocol.timing().lease).min(self.asks_gateways_since());
        if is_worse || (own == 0 && self.has_failing_checks()) {
            Bid::Late
        } else if protocol.lease().is_some() && self.reaches_gateway(now, since, None) == Some(false) {
            Bid::Third
        } else if (own * 2, protocol.partner()) > (all, Some(protocol.me())) {
            Bid::First
        } else {
            Bid::Second
        }
    }

    /// Adds the requests and notes of this step.
    pub(super) fn tend_ticket(&mut self, now: Instant, actions: &mut Vec<Action>) {
        // Polls of the source are more frequent than reads at rest, so they notice first that the server is down.
        let is_stalled = self.record.agent.notes.iter().any(|note| note.reason == Reason::Stalled);
        if is_stalled && !self.tie.is_source_stalled {
            self.protocol.check_ticket();
        }
        self.tie.is_source_stalled = is_stalled;
        let is_renamed =
            self.tie.cluster.as_ref().zip(self.declared()).is_some_and(|(last, now)| *last != now.cluster.name);
        if self.tie.cluster.take_if(|_| is_renamed).is_some() {
            self.protocol.move_ticket();
        }
        if let Some(cluster) = self.declared().map(|desired| desired.cluster.name.clone())
            && let Some(request) = self.protocol.take_ticket_request(now)
        {
            actions.push(Action::Ticket(self.tie.cluster.insert(cluster).clone(), Box::new(request)));
        }
        actions.extend(self.protocol.take_ticket_seen().map(Action::TicketSeen));
        let won_with = self.protocol.won_with();
        if std::mem::replace(&mut self.tie.has_won, won_with.is_some()) != won_with.is_some() {
            actions.push(Action::Note(won_with.map_or(Note::WinEnded, Note::Won)));
            self.record.not_before = Instant::ZERO;
        }
    }

    /// Whether a node that said goodbye at this time stays for the ticket. Meanwhile it still acknowledges its peer.
    pub(super) fn stays_for_ticket(&self, now: Instant, since: Instant) -> bool {
        let is_there = |peer: &NodeName| self.protocol.hears(now, peer) && !self.protocol.has_left(peer);
        let awaits_peer = self.tie.peer_would_win && self.protocol.partner().is_some_and(is_there);
        now < since + LAST_PUSH && (awaits_peer || self.protocol.may_hold_ticket())
    }

    /// An address on the way to the git server that fails together with the peer, in words.
    fn lost_with_peer(&self, peer: &NodeName) -> Option<String> {
        let (generation, way) = (self.in_force().or_else(|| self.newest())?, &self.tie.way);
        let is_vip = |address: &&IpAddr| Vip::new(**address).is_ok_and(|vip| generation.declares(vip));
        let of_peer = generation.desired.nodes.get(peer).and_then(|it| it.addresses().find(|it| way.contains(it)));
        let vip = way.iter().find(is_vip).map(|vip| format!("{vip}, a VIP of this cluster"));
        vip.or_else(|| of_peer.map(|address| format!("{address}, an address of {peer}")))
    }

    /// The node's part in a tie.
    pub(super) fn tie_record(&self, now: Instant) -> Option<TieRecord> {
        let (protocol, won_with) = (&self.protocol, self.protocol.won_with());
        let peer = protocol.partner().filter(|_| self.tie_breaker() == TieBreaker::Git || won_with.is_some())?;
        let armed = protocol.armed(now);
        let reason = match (&armed, self.lost_with_peer(peer)) {
            _ if won_with.is_some() => None,
            (Err(Unarmed::HeldBy(holder)), _) => Some(format!("{holder} holds the ticket")),
            (_, Some(address)) => Some(format!("it reaches the git server through {address}")),
            (Err(Unarmed::Failure(why)), _) => Some(why.clone()),
            (Err(Unarmed::NoTicket), _) => {
                Some("its repository lacks the latest ticket; both nodes need the same `status.git`".to_owned())
            }
            (Err(Unarmed::OtherVoters), _) => Some("the ticket is for other voters".to_owned()),
            _ if self.tie.bid == Bid::Never => Some("it takes no VIPs".to_owned()),
            (Err(Unarmed::Untried), _) => Some("it has not tried a push yet".to_owned()),
            (Ok(_), None) => None,
        };
        let push_millis =
            armed.ok().map(|push| u32::try_from(push.as_millis().next_multiple_of(10)).unwrap_or(u32::MAX));
        Some(TieRecord { armed: reason.is_none(), reason, push_millis, won_with })
    }
}
