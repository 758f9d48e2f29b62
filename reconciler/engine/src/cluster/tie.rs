//! Decides how eagerly this node tries to break the tie of a pair, and reports whether it could.
//!
//! When two nodes with `tieBreaker: git` lose each other, neither has a majority. Both try to push
//! a commit, the *ticket*, to one branch. The first to succeed has *won*, and continues alone. A
//! node's *bid* says how soon it pushes, so that the better node usually wins.
//!
//! Safety does not depend on the bid. The rules of the ticket are in `lease`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::generations::Generations;
use crate::action::{Action, LogEntry};
use crate::event::LocalInterface;
use rendezvip_manifest::desired::{Desired, Partition, TieBreaker};
use rendezvip_membership::protocol::{Bid, Protocol, Unarmed};
use rendezvip_membership::record::{TieRecord, TieState};
use rendezvip_membership::ticket::{News, TicketTimes};
use rendezvip_placement::generation::Generation;
use rendezvip_placement::interface_for;
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, InterfaceName, NodeName};
use rendezvip_types::revision::CommitHash;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;

/// Maximum time for which a node that stops waits for its peer to win, or for its own ticket to be
/// free.
const MAX_EXIT_DELAY: Duration = Duration::from_secs(5);

/// The facts about this host that decide its bid.
pub(crate) struct Bidder<'a> {
    pub served_vips: usize,
    pub serves: &'a dyn Fn(Vip) -> bool,
    /// The node serves no VIP, and has none to start.
    pub holds_nothing: bool,
    pub serves_spread_clients: bool,
    pub interfaces: &'a BTreeMap<InterfaceName, LocalInterface>,
    pub has_failing_checks: bool,
    /// The host has default gateways, and none replies.
    pub is_gateway_silent: bool,
    /// No gateway and no known client replies on the network on which the peer is missing.
    pub reaches_nobody: bool,
}

/// A node's share of the VIPs that count in a tie.
#[derive(Debug, Default, Clone, Copy)]
struct Stake {
    own: usize,
    all: usize,
}

impl Stake {
    /// The winner takes the loser's VIPs, and only strict ones stop meanwhile. So `available` VIPs
    /// count only if no pool is strict.
    fn new(desired: Option<&Desired>, bidder: &Bidder<'_>) -> Self {
        let mut strict = Vec::new();
        let mut all = 0;
        for pool in desired.iter().flat_map(|desired| desired.pools.values()) {
            all += pool.addresses.len();
            if pool.partition == Partition::Strict {
                strict.push(&pool.addresses);
            }
        }
        let strict_vips = strict.iter().map(|addresses| addresses.len()).sum();
        if strict_vips == 0 || strict_vips == all {
            return Self { own: bidder.served_vips, all };
        }
        let own = strict.into_iter().flatten().filter(|vip| (bidder.serves)(**vip)).count();
        Self { own, all: strict_vips }
    }

    /// Whether this node has more than its peer. Between equals, the name decides.
    fn is_larger(self, protocol: &Protocol) -> bool {
        let has_most_vips = self.own * 2 > self.all;
        let has_half = self.own * 2 == self.all;
        let is_first_by_name = protocol.other_voter().is_some_and(|peer| protocol.me() < peer);
        has_most_vips || (has_half && is_first_by_name)
    }
}

/// The content of the extension.
#[derive(Debug, Serialize, Deserialize)]
struct TieMessage {
    /// The serial number of the latest ticket that the sender has seen.
    serial: u64,
    /// The commit of that ticket.
    commit: Option<[u8; 20]>,
    /// The sender has not won, and wants the receiver to wait for that before it exits.
    would_win: bool,
    /// Changes whenever an operator asks the sender for a trial push. The receiver then makes one
    /// too.
    trials: u8,
}

/// Everything that decides whether this node could serve a VIP.
#[derive(Debug, PartialEq)]
struct Ability {
    /// The node's eligibility without its claims.
    host: NodeEligibility,
    generation: Option<Digest>,
}

impl Ability {
    fn new(protocol: &Protocol, generations: &Generations) -> Self {
        let NodeEligibility { interfaces, allowed, failing, refused, left_out, .. } =
            (**protocol.own_eligibility()).clone();
        Self {
            host: NodeEligibility {
                interfaces,
                allowed,
                failing,
                refused,
                left_out,
                ..NodeEligibility::default()
            },
            generation: generations.newest().map(|newest| newest.digest()),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Bidding {
    bid: Bid,
    /// This node's stake when it last had a lease.
    leased_stake: Stake,
    /// The addresses through which this node reaches the git server.
    path_to_git: BTreeSet<IpAddr>,
    peer_would_win: bool,
    /// This node's eligibility in the last settled view.
    settled_eligibility: Option<Arc<NodeEligibility>>,
    /// [`TieMessage::trials`] of this node.
    own_trials: u8,
    /// [`TieMessage::trials`] of the peer.
    peer_trials: u8,
    /// The name of the cluster in the last request to the git server.
    requested_for: Option<ClusterName>,
    was_source_stalled: bool,
    /// Whether the last note in the log says that this node has won.
    has_logged_win: bool,
    /// Since when this node has won and serves nothing.
    useless_win_since: Option<Instant>,
    /// The node gave up a win because it could serve nothing. It bids again once its ability
    /// changes.
    gave_up_with: Option<Ability>,
    server_check: ServerCheck,
    /// The host lacks the address of this node in the repository.
    lacks_address: bool,
    /// Whether the last note in the log says that this node has its peer's vote.
    has_logged_loan: bool,
}

/// The read with which a winner makes sure that it can free the ticket, before it ends its win.
#[derive(Debug, Default, PartialEq)]
enum ServerCheck {
    #[default]
    Unneeded,
    Pending,
    Passed,
}

/// The desired state that decides about ties. A node without a view goes by that of its last run.
fn deciding_state<'a>(protocol: &Protocol, generations: &'a Generations) -> Option<&'a Desired> {
    let generation = generations.last_in_force(protocol).or(generations.newest())?;
    Some(&generation.desired)
}

/// The tie-breaker in effect.
pub(super) fn tie_breaker(protocol: &Protocol, generations: &Generations) -> TieBreaker {
    let Some(desired) = deciding_state(protocol, generations) else { return TieBreaker::None };
    // A winner may activate a commit that removes its peer together with the tie-breaker. It needs
    // the ticket until the voters follow.
    let is_peer_removed =
        protocol.other_voter().is_some_and(|peer| !desired.nodes.contains_key(peer));
    let (serial, _) = protocol.tie().ticket_seen();
    if is_peer_removed && serial > 0 { TieBreaker::Git } else { desired.cluster.tie_breaker }
}

impl Bidding {
    pub(crate) fn receive_news(&mut self, now: Instant, protocol: &mut Protocol, news: News) {
        match news {
            News::Answer(request, found) => {
                if found.is_ok() && self.server_check == ServerCheck::Pending {
                    self.server_check = ServerCheck::Passed;
                }
                protocol.ticket_answered(now, &request, found);
            }
            News::Seen(serial) => protocol.hear_of_ticket(serial, None),
            News::Way(addresses) => self.path_to_git = addresses,
            News::Try => {
                self.own_trials = self.own_trials.wrapping_add(1);
                protocol.bidder_mut().try_ticket();
            }
        }
    }

    /// Reads the message of a heartbeat, which may have none.
    pub(crate) fn receive_message(
        &mut self,
        protocol: &mut Protocol,
        from: &NodeName,
        content: Option<&[u8]>,
    ) {
        if protocol.other_voter() != Some(from) {
            return;
        }
        let Some(Ok(message)) = content.map(postcard::from_bytes::<TieMessage>) else {
            self.peer_would_win = false;
            return;
        };
        self.peer_would_win = message.would_win;
        protocol.hear_of_ticket(message.serial, message.commit.map(CommitHash));
        if message.trials != self.peer_trials {
            self.peer_trials = message.trials;
            protocol.bidder_mut().try_ticket();
        }
    }

    /// The message for the peer.
    pub(crate) fn message(
        &self,
        protocol: &Protocol,
        generations: &Generations,
    ) -> Option<Vec<u8>> {
        if protocol.other_voter().is_none() || tie_breaker(protocol, generations) != TieBreaker::Git
        {
            return None;
        }
        let (serial, commit) = protocol.tie().ticket_seen();
        let message = TieMessage {
            serial,
            commit: commit.map(|commit| commit.0),
            would_win: self.bid != Bid::Never && !protocol.decides_alone(),
            trials: self.own_trials,
        };
        Some(Kind::Tie.message(&postcard::to_vec(&message).unwrap_or_default()))
    }

    /// Lets a node that gave up a win bid again.
    pub(crate) fn allow_bids(&mut self) {
        self.gave_up_with = None;
    }

    /// Tells the protocol how soon this node claims the ticket, and ends a win that serves no
    /// client. Call this only while `Cluster::needs_bid` holds.
    pub(crate) fn update_bid(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
        bidder: &Bidder<'_>,
    ) {
        let is_declared = tie_breaker(protocol, generations) == TieBreaker::Git;
        self.notice_useless_win(now, protocol, generations, bidder.holds_nothing);
        if protocol.is_settled()
            && let Some(view) = protocol.accepted()
        {
            let member = view.members().get(protocol.me());
            self.settled_eligibility =
                member.and_then(|member| protocol.eligibility_body(&member.eligibility)).cloned();
        }
        if protocol.lease().is_some() {
            self.leased_stake = Stake::new(deciding_state(protocol, generations), bidder);
        }
        self.bid = if self.may_be_clone(protocol) {
            Bid::Never
        } else {
            self.choose_bid(now, protocol, generations, bidder)
        };
        protocol.bidder_mut().set_bid(is_declared.then(TicketTimes::default), self.bid);
        if self.bid == Bid::Never && bidder.holds_nothing && !bidder.serves_spread_clients {
            self.end_win(now, protocol);
        } else {
            self.server_check = ServerCheck::Unneeded;
        }
    }

    /// Ends a win once the git server is known to answer. Without the server the peer could not
    /// take over, and this node could not win again when it recovers.
    fn end_win(&mut self, now: Instant, protocol: &mut Protocol) {
        if protocol.is_leaving() {
            protocol.give_up_win(now);
        }
        if protocol.won_with().is_none() {
            self.server_check = ServerCheck::Unneeded;
            return;
        }
        match self.server_check {
            ServerCheck::Unneeded => {
                self.server_check = ServerCheck::Pending;
                protocol.bidder_mut().check_ticket();
            }
            ServerCheck::Pending => {}
            ServerCheck::Passed => protocol.give_up_win(now),
        }
    }

    pub(crate) const fn set_lacks_address(&mut self, lacks_address: bool) {
        self.lacks_address = lacks_address;
    }

    /// Whether this host may run a copy of the node's disk. It must then neither claim the ticket
    /// nor free that of the original. A node that had a lease may have lost its address with a
    /// link.
    fn may_be_clone(&self, protocol: &Protocol) -> bool {
        self.lacks_address && !protocol.has_had_lease()
    }

    /// A winner that can serve nothing stops bidding, so that its peer gets a chance.
    fn notice_useless_win(
        &mut self,
        now: Instant,
        protocol: &Protocol,
        generations: &Generations,
        holds_nothing: bool,
    ) {
        let has_won = protocol.won_with().is_some();
        let is_only_member = protocol.accepted().is_some_and(|view| view.members().len() == 1);
        if has_won && holds_nothing && is_only_member {
            let since = *self.useless_win_since.get_or_insert(now);
            if now >= since + protocol.timing().join {
                self.gave_up_with = Some(Ability::new(protocol, generations));
            }
        } else {
            self.useless_win_since = None;
        }
        let Some(gave_up_with) = &self.gave_up_with else { return };
        let has_rejoined_peer = !has_won && protocol.lease().is_some() && !protocol.is_draining();
        if has_rejoined_peer || *gave_up_with != Ability::new(protocol, generations) {
            self.allow_bids();
        }
    }

    /// The bid of this node. Signs of a fault on this host delay it, and otherwise the node with
    /// more VIPs goes first.
    fn choose_bid(
        &self,
        now: Instant,
        protocol: &Protocol,
        generations: &Generations,
        bidder: &Bidder<'_>,
    ) -> Bid {
        let deciding = deciding_state(protocol, generations);
        // The newest generation counts too, because only a winner can activate the commit that ends
        // its cordon.
        let may_own = deciding.is_some_and(|desired| may_own_vips(desired, protocol.me()))
            || generations
                .newest()
                .is_some_and(|newest| may_own_vips(&newest.desired, protocol.me()));
        let has_link = bidder.interfaces.values().any(|interface| interface.usable);
        if !may_own || !has_link || protocol.is_draining() || self.gave_up_with.is_some() {
            return Bid::Never;
        }
        let has_lease = protocol.lease().is_some();
        if has_lease && !protocol.tie().doubts(now) {
            // There is no tie, so it only matters that this node would bid at all.
            return Bid::Second;
        }
        if bidder.reaches_nobody {
            // If the switch has failed, the peer reaches nobody either, and the VIPs should stay.
            return if self.leased_stake.is_larger(protocol) { Bid::Late } else { Bid::Last };
        }
        let stake = Stake::new(deciding, bidder);
        if self.has_got_worse(protocol, deciding, bidder)
            || (stake.own == 0 && bidder.has_failing_checks)
        {
            return Bid::Late;
        }
        if has_lease && bidder.is_gateway_silent {
            return Bid::Third;
        }
        if stake.own == 0 {
            return Bid::Idle;
        }
        if stake.is_larger(protocol) { Bid::First } else { Bid::Second }
    }

    /// Whether this node has lost a link with VIPs or fails a further check since the last settled
    /// view.
    fn has_got_worse(
        &self,
        protocol: &Protocol,
        desired: Option<&Desired>,
        bidder: &Bidder<'_>,
    ) -> bool {
        let Some(settled) = self.settled_eligibility.as_ref().filter(|settled| !settled.is_empty())
        else {
            return false;
        };
        let has_lost_link = settled
            .interfaces
            .keys()
            .filter(|name| bidder.interfaces.get(*name).is_none_or(|interface| !interface.usable))
            .any(|name| desired.is_some_and(|desired| carries_vips(desired, settled, name)));
        has_lost_link || !protocol.own_eligibility().failing.is_subset(&settled.failing)
    }

    /// Adds this step's request to the git server, and a note for the log if a win began or ended.
    pub(crate) fn update_ticket(
        &mut self,
        now: Instant,
        protocol: &mut Protocol,
        generations: &Generations,
        is_source_stalled: bool,
        actions: &mut Vec<Action>,
    ) {
        // Polls of the source are more frequent than reads of the ticket, so they notice first that
        // the server is down.
        if is_source_stalled && !self.was_source_stalled {
            protocol.bidder_mut().check_ticket();
        }
        self.was_source_stalled = is_source_stalled;
        if let Some(desired) = deciding_state(protocol, generations) {
            let name = &desired.cluster.name;
            // Each name of a cluster has a ticket of its own.
            if self.requested_for.as_ref().is_some_and(|last| last != name) {
                self.requested_for = None;
                protocol.move_ticket();
            }
            if !self.may_be_clone(protocol)
                && let Some(request) = protocol.take_ticket_request(now)
            {
                self.requested_for = Some(name.clone());
                actions.push(Action::Ticket(name.clone(), Box::new(request)));
            }
        }
        actions.extend(protocol.take_ticket_seen().map(Action::TicketSeen));
        let won_with = protocol.won_with();
        let has_loan = protocol.decides_alone() && won_with.is_none();
        if has_loan && !self.has_logged_loan {
            actions.push(Action::Note(LogEntry::BorrowedVote));
        }
        self.has_logged_loan = has_loan;
        if won_with.is_some() != self.has_logged_win {
            self.has_logged_win = won_with.is_some();
            actions.push(Action::Note(won_with.map_or(LogEntry::WinEnded, LogEntry::Won)));
        }
    }

    /// Whether a daemon that has said goodbye must keep running for the ticket. Meanwhile it still
    /// acknowledges its peer.
    pub(crate) fn delays_exit(
        &self,
        now: Instant,
        protocol: &Protocol,
        goodbye_at: Instant,
    ) -> bool {
        let is_peer_running = protocol
            .other_voter()
            .is_some_and(|peer| protocol.hears(now, peer) && !protocol.has_left(peer));
        let awaits_peer = self.peer_would_win && is_peer_running;
        now < goodbye_at + MAX_EXIT_DELAY && (awaits_peer || protocol.tie().may_hold_ticket())
    }

    /// This node's part in a tie, for the status. `None` unless it is one of a pair with a ticket.
    pub(crate) fn record(
        &self,
        now: Instant,
        protocol: &Protocol,
        generations: &Generations,
    ) -> Option<TieRecord> {
        let peer = protocol.other_voter()?;
        let won_with = protocol.won_with();
        if !protocol.decides_alone() && tie_breaker(protocol, generations) != TieBreaker::Git {
            return None;
        }
        let armed = protocol.tie().armed(now);
        let generation = generations.in_force(protocol).or(generations.newest());
        let fragile_hop =
            generation.and_then(|generation| self.hop_that_fails_with(peer, generation));
        let state = if won_with.is_some() {
            TieState::Armed
        } else if protocol.decides_alone() {
            TieState::BorrowedVote(format!(
                "it has the vote of {peer} but not the ticket, so a restart would stop the VIPs"
            ))
        } else if protocol.vote_lent_to().is_some() {
            TieState::Unarmed(format!("it passed its vote to {peer} when it stopped"))
        } else if self.may_be_clone(protocol) {
            TieState::Unarmed("its host lacks the node's address (RV0350)".to_owned())
        } else if armed.as_ref().is_ok_and(|push| TicketTimes::default().is_too_slow(*push)) {
            TieState::Unarmed("a push to git takes too long for a failover".to_owned())
        } else {
            self.why_unable_to_win(armed.as_ref().err(), fragile_hop)
                .map_or(TieState::Armed, TieState::Unarmed)
        };
        let push_millis = armed
            .ok()
            .map(|push| u32::try_from(push.as_millis().next_multiple_of(10)).unwrap_or(u32::MAX));
        Some(TieRecord { state, push_millis, won_with })
    }

    /// The most important reason why this node could not win a tie.
    fn why_unable_to_win(
        &self,
        unarmed: Option<&Unarmed>,
        fragile_hop: Option<String>,
    ) -> Option<String> {
        Some(match (unarmed, fragile_hop) {
            (Some(Unarmed::HeldBy(claimant)), _) => format!("{claimant} holds the ticket"),
            (_, Some(hop)) => format!("it reaches the git server through {hop}"),
            (Some(Unarmed::Failure(why)), _) => why.clone(),
            (Some(Unarmed::NoTicket), _) => {
                "its repository lacks the latest ticket; both nodes need the same `status.git`"
                    .to_owned()
            }
            (Some(Unarmed::OtherVoters), _) => "the ticket is for other voters".to_owned(),
            _ if self.bid == Bid::Never => "it takes no VIPs".to_owned(),
            (Some(Unarmed::Untried), _) => "it has not tried a push yet".to_owned(),
            (None, None) => return None,
        })
    }

    /// Describes an address on the path to the git server that fails together with the peer.
    fn hop_that_fails_with(&self, peer: &NodeName, generation: &Generation) -> Option<String> {
        for address in &self.path_to_git {
            if Vip::new(*address).is_ok_and(|vip| generation.declares(vip)) {
                return Some(format!("{address}, a VIP of this cluster"));
            }
        }
        let address = generation
            .desired
            .nodes
            .get(peer)?
            .addresses()
            .find(|address| self.path_to_git.contains(address))?;
        Some(format!("{address}, an address of {peer}"))
    }
}

/// Whether any VIP belongs on this interface. A direct cable to the peer has none, and loses its
/// carrier when the peer loses power.
fn carries_vips(desired: &Desired, host: &NodeEligibility, interface: &InterfaceName) -> bool {
    desired.pools.values().any(|pool| {
        pool.addresses.iter().any(|vip| interface_for(pool, host, *vip) == Some(interface))
    })
}

fn may_own_vips(desired: &Desired, name: &NodeName) -> bool {
    desired.nodes.get(name).is_some_and(|node| node.weight > 0 && !node.cordon)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{at, generation, interfaces, startup};
    use rendezvip_membership::timing::Timing;

    #[test]
    fn better_node_bids_earlier() {
        let protocol = Protocol::new(startup(), Timing::default());
        let mut generations = Generations::default();
        generations.set_newest(generation("addresses: [10.99.0.100-10.99.0.102]"));
        let bid = |bidder| Bidding::default().choose_bid(at(0), &protocol, &generations, &bidder);
        let no_interfaces = BTreeMap::new();
        let standby = Bidder {
            served_vips: 0,
            serves: &|_| false,
            holds_nothing: true,
            serves_spread_clients: false,
            interfaces: &interfaces(true),
            has_failing_checks: false,
            is_gateway_silent: false,
            reaches_nobody: false,
        };
        assert_eq!(bid(Bidder { served_vips: 2, ..standby }), Bid::First);
        assert_eq!(bid(Bidder { served_vips: 1, ..standby }), Bid::Second);
        assert_eq!(bid(Bidder { has_failing_checks: true, ..standby }), Bid::Late);
        assert_eq!(bid(Bidder { interfaces: &no_interfaces, ..standby }), Bid::Never);
    }
}
