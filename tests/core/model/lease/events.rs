//! Lists what can happen between two ticks: faults, their ends, and the requests of a caller that
//! may ask for anything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rendezvip_lease::{Configuration, Member, View, ViewBody};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;

use super::cluster::Cluster;
use super::node::{Length, generation_of};
use crate::cluster::{index, name};
use crate::forge::Trouble;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Fault {
    /// Nothing gets from the first node to the second.
    Cut(usize, usize),
    /// The next datagram from the first node to the second arrives when the link recovers.
    Slow(usize, usize),
    /// Nothing gets to the node or from it.
    Isolate(usize),
    Crash(usize),
    /// The host is off for the longest lease, and boots with an empty disk.
    LoseDisk(usize),
    /// The disk confirms no write, and a crash undoes the writes.
    StickDisk(usize),
    Git(usize, Trouble),
}

/// A kind of request. Each node may make it with any arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// A view with any members and the proposer's voters.
    Members,
    /// A view with any members and any voters.
    Views,
    Votes,
    Leases,
    Incarnations,
    Goodbyes,
    Balking,
    Claims,
}

impl Kind {
    pub(super) const ALL: &[Self] = &[
        Self::Views,
        Self::Votes,
        Self::Leases,
        Self::Incarnations,
        Self::Goodbyes,
        Self::Balking,
        Self::Claims,
    ];
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Request {
    Propose(Arc<View>),
    VoteFor(BTreeSet<NodeName>),
    AskFor(Length),
    Declare(Length),
    BeginIncarnation,
    StartOver,
    ExcuseStall,
    /// The node says goodbye, with or without stopping its VIP first.
    Goodbye {
        stops: bool,
    },
    /// The node stops accepting the views of its peers, or begins again.
    Balk(bool),
    /// The node claims the ticket in each step until it decides alone, or stops claiming.
    Claim(bool),
    /// The node claims the ticket once, and does not ask whether it has won.
    ClaimOnce,
    IgnoreServer(bool),
    GiveUpWin,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Event {
    Befalls(Fault),
    Ends(Fault),
    Asks(usize, Request),
    Tick,
}

/// All sets of these many nodes, apart from the empty one.
fn sets(nodes: usize) -> impl Iterator<Item = BTreeSet<NodeName>> {
    (1..1 << nodes).map(move |bits| (0..nodes).filter(|it| bits >> it & 1 == 1).map(name).collect())
}

impl Cluster {
    /// The requests of one kind that a node can make now. Proposals that it refuses are left out,
    /// because they change nothing.
    pub(super) fn requests(&self, node: usize, kind: Kind) -> Vec<Request> {
        let it = &self.nodes[node];
        let Some(agreement) = &it.agreement else { return Vec::new() };
        let lengths = [Length::Short, Length::Long].into_iter();
        match kind {
            Kind::Members => self.proposals(node, agreement.voters_on_disk().cloned()),
            Kind::Views => self.proposals(node, self.any_voters()),
            Kind::Votes => sets(self.size).map(Request::VoteFor).collect(),
            Kind::Leases => {
                lengths.flat_map(|it| [Request::AskFor(it), Request::Declare(it)]).collect()
            }
            Kind::Incarnations => {
                vec![Request::BeginIncarnation, Request::StartOver, Request::ExcuseStall]
            }
            Kind::Goodbyes => [true, false].map(|stops| Request::Goodbye { stops }).into(),
            Kind::Balking => vec![Request::Balk(!it.balks)],
            Kind::Claims => vec![
                Request::Claim(true),
                Request::Claim(false),
                Request::ClaimOnce,
                Request::IgnoreServer(!it.ignores_server),
                Request::GiveUpWin,
            ],
        }
    }

    /// Views above all others, or only above the proposer's own. Any member may own the VIP.
    fn proposals(
        &self,
        node: usize,
        voters: impl IntoIterator<Item = Configuration>,
    ) -> Vec<Request> {
        let it = &self.nodes[node];
        let Some(agreement) = &it.agreement else { return Vec::new() };
        let own = agreement.accepted_id().map_or(0, |id| id.number);
        let numbers = BTreeSet::from([own + 1, self.highest_view() + 1]);
        let memberships = self.any_members(agreement.accepted());
        let mut proposals = Vec::new();
        for configuration in voters {
            for (members, number) in
                memberships.iter().flat_map(|it| numbers.iter().map(move |number| (it, number)))
            {
                let view = |owner: usize| {
                    View::new(ViewBody {
                        number: *number,
                        configuration: configuration.clone(),
                        generation: generation_of(owner),
                        members: members.clone(),
                    })
                };
                let views = members.keys().map(|owner| view(index(owner.as_str())));
                let fitting =
                    views.filter(|view| agreement.check_view(self.now, view, &it.known).is_ok());
                proposals.extend(fitting.map(|view| Request::Propose(Arc::new(view))));
            }
        }
        proposals
    }

    /// Each node is absent, or has its present epoch, or has the one in the accepted view.
    fn any_members(&self, accepted: Option<&Arc<View>>) -> Vec<BTreeMap<NodeName, Member>> {
        let mut all = vec![BTreeMap::new()];
        for (node, present) in self.nodes[..self.size].iter().enumerate() {
            let earlier = accepted.and_then(|view| view.members().get(&name(node)));
            let epochs: BTreeSet<u64> =
                earlier.map(|it| it.epoch).into_iter().chain([present.epoch]).collect();
            for without in all.clone() {
                all.extend(epochs.iter().map(|epoch| {
                    let mut with = without.clone();
                    with.insert(name(node), member(*epoch));
                    with
                }));
            }
        }
        all
    }

    /// The voters on any disk, each step and double step from them, and voters out of nowhere.
    fn any_voters(&self) -> Vec<Configuration> {
        let agreements = self.nodes.iter().filter_map(|node| node.agreement.as_ref());
        let writing = agreements.filter_map(|it| it.voters_on_disk());
        let written = self.nodes.iter().filter_map(|node| node.disk.configuration.as_ref());
        let mut all: Vec<Configuration> = written.chain(writing).cloned().collect();
        let above = all.iter().map(|it| it.number / 2 * 2 + 2).max().unwrap_or(0);
        all.extend(all.clone().iter().filter_map(Configuration::completed));
        for base in all.clone().iter().filter(|it| it.next.is_none()) {
            all.extend(sets(self.size).map(|next| base.towards(next)));
        }
        for names in sets(self.size) {
            let unfounded = Configuration { number: above, ..Configuration::first(names.clone()) };
            all.extend([unfounded.towards(names), unfounded]);
        }
        all.sort_by_key(|it| (it.number, it.current.clone(), it.next.clone()));
        all.dedup();
        all
    }
}

pub(super) const fn member(epoch: u64) -> Member {
    Member { epoch, eligibility: Digest([0; 32]) }
}
