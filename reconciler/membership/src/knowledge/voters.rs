//! Answers which nodes can vote, by the voters on their disks.

use std::fmt;

use super::Knowledge;
use rendezvip_lease::{Configuration, Rule, Tag, View, are_rivals, tag_of};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// Why a declared node has no vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum NoVote {
    /// The node is a voter, but its disk is empty and it cannot yet rule out later voters.
    EmptyDisk,
    /// The node is not a voter yet, and is unreachable. An unreachable voter keeps its vote.
    Unreachable,
    /// A voter lacks the generation in force, so it accepts no view.
    LacksRunning,
    /// The node lacks the newest generation.
    LacksNewest,
    /// The next voters will include the node. An unknown reason of a later build counts as this one.
    #[serde(other)]
    Awaited,
}

impl fmt::Display for NoVote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::EmptyDisk => {
                "its disk is empty, and it reaches too few voters to rule out later ones"
            }
            Self::Unreachable => "it is not reachable",
            Self::LacksRunning => "it has not loaded the manifests that the cluster runs",
            Self::LacksNewest => "it has not loaded the newest manifests",
            Self::Awaited => "it gets a vote once the other nodes agree",
        })
    }
}

impl Knowledge {
    /// The tag of the voters that this node has on disk, or is writing there.
    pub(crate) fn own_disk_tag(&self) -> Option<Tag> {
        self.disk_tag_of(self.me())
    }

    /// Does this node count for a majority in the accepted view?
    pub fn is_voter(&self, name: &NodeName) -> bool {
        self.accepted().is_some_and(|view| view.configuration().contains(name))
    }

    /// Why a declared node has no vote; `None` if it has one, or if there are no voters yet.
    pub fn why_no_vote(&self, now: Instant, name: &NodeName) -> Option<NoVote> {
        let view = self.accepted().map(|view| view.configuration());
        let configuration = view.or(self.newest_configuration())?;
        if configuration.contains(name) {
            if !self.is_present(now, name) {
                return None;
            }
            if self.disk_tag_of(name).is_none() {
                return Some(NoVote::EmptyDisk);
            }
            let running = self.generation_of_leased(now)?;
            return if self.has_loaded(name, &running) { None } else { Some(NoVote::LacksRunning) };
        }
        if !self.is_present(now, name) {
            return Some(NoVote::Unreachable);
        }
        if self.loaded().first().is_some_and(|newest| !self.has_loaded(name, newest)) {
            return Some(NoVote::LacksNewest);
        }
        Some(NoVote::Awaited)
    }

    /// Whether the node is present and has voters on its disk.
    pub(crate) fn can_vote(&self, now: Instant, name: &NodeName) -> bool {
        self.is_present(now, name) && self.disk_tag_of(name).is_some()
    }

    /// Whether a majority of these voters is present and can still accept a view with them.
    pub(crate) fn can_have_majority(&self, now: Instant, configuration: &Configuration) -> bool {
        let tag = tag_of(configuration);
        self.majority(configuration, |name| {
            self.can_vote(now, name)
                && self.can_accept_configuration(name, configuration.number)
                && !self.has_rival_voters(name, tag)
        })
    }

    /// Whether the node `name` can still accept a view of configuration `number`, as far as its
    /// disk is known.
    pub(crate) fn can_accept_configuration(&self, name: &NodeName, number: u64) -> bool {
        self.disk_tag_of(name).is_none_or(|tag| tag.number <= number)
    }

    /// Is this peer reachable, with voters of a later configuration than the view's on its disk?
    pub(crate) fn is_ahead(&self, now: Instant, view: &View, name: &NodeName) -> bool {
        self.hears(now, name) && !self.can_accept_configuration(name, view.configuration().number)
    }

    /// Does this peer have other voters for that configuration on disk? Then it cannot accept the
    /// view before it gives way.
    pub(crate) fn has_rival_voters(&self, name: &NodeName, tag: Tag) -> bool {
        let disk = self.peers().get(name).and_then(|peer| peer.reported.disk);
        disk.is_some_and(|disk| are_rivals(disk, tag))
            && self.enforces(Rule::OneConfigurationPerNumber)
    }

    /// Does this node have later voters on disk, or on their way there, than those of the view?
    pub(crate) fn has_later_voters_than(&self, view: &View) -> bool {
        self.voters_on_disk().is_some_and(|disk| disk.number > view.configuration().number)
    }

    /// Does a reachable peer have other voters for this configuration on disk?
    pub(crate) fn hears_rival_voters(&self, now: Instant, tag: Tag) -> bool {
        self.reachable_peers(now)
            .filter_map(|peer| peer.reported.disk)
            .any(|disk| are_rivals(disk, tag))
    }

    /// Does a reachable peer have voters of a later configuration than the accepted view's?
    pub fn is_outlived(&self, now: Instant) -> bool {
        self.accepted().is_some_and(|view| self.is_left_behind(now, view))
    }

    /// Whether a peer has later voters than `view`, and the view's own voters can no longer form a
    /// majority.
    pub(crate) fn is_left_behind(&self, now: Instant, view: &View) -> bool {
        self.peers().keys().any(|name| self.is_ahead(now, view, name))
            && !self.can_have_majority(now, view.configuration())
    }

    /// The number of reachable voters, including this node, and the number of all voters. `None` if
    /// the reachable ones are a majority.
    pub fn hears_too_few(
        &self,
        now: Instant,
        configuration: &Configuration,
    ) -> Option<(usize, usize)> {
        let hears = |name: &NodeName| {
            (name == self.me() || self.hears(now, name)) && self.disk_tag_of(name).is_some()
        };
        if self.majority(configuration, hears) {
            return None;
        }
        let names = configuration.names();
        let heard = names.iter().filter(|name| hears(name)).count();
        Some((heard, names.len()))
    }

    /// Whether a majority has accepted a view that this node cannot accept until its disk has
    /// written the voters.
    pub fn waits_for_disk(&self, now: Instant) -> bool {
        if self.is_written() {
            return false;
        }
        self.higher_views(now).any(|view| {
            view.configuration().majority(|name| self.peer_has_reached(now, name, view))
        })
    }

    /// Whether peers could soon start the VIPs that this node gives away. They cannot before the
    /// view is settled, nor while new voters are being written, because the next view waits for all
    /// disks.
    pub fn may_hand_over(&self) -> bool {
        self.is_settled() && !self.accepted().is_some_and(|view| self.has_later_voters_than(view))
    }
}
