//! Lists which nodes run and which of them can vote, so that the status can name the way back to a
//! quorum. No decision of the protocol depends on this file.

use std::collections::BTreeSet;

use crate::knowledge::Knowledge;
use rendezvip_lease::Forming;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// The nodes that matter for a quorum, as one node sees them.
#[derive(Debug, Clone)]
pub struct Attendance {
    /// The nodes whose heartbeats arrive, and this one.
    pub running: BTreeSet<NodeName>,
    declared: BTreeSet<NodeName>,
    /// The peers that said goodbye.
    stopped: BTreeSet<NodeName>,
    /// The latest known voters. Empty before a cluster has formed.
    pub voters: BTreeSet<NodeName>,
    /// The voters that an unfinished change adds or removes.
    pub changing: BTreeSet<NodeName>,
    /// Running nodes without voters on their disk.
    pub empty: BTreeSet<NodeName>,
    /// Running peers that do not receive this node's heartbeats.
    deaf: BTreeSet<NodeName>,
    /// Running peers whose newest manifests differ from this node's.
    differing: BTreeSet<NodeName>,
    /// Whether a running peer has a lease.
    pub hears_lease: bool,
    /// Whether the running nodes with a vote are a majority of the voters.
    pub has_majority: bool,
    forming: Option<Forming>,
}

impl Attendance {
    /// Reads the present state of a node.
    pub fn of(knowledge: &Knowledge, now: Instant) -> Self {
        let me = knowledge.me();
        let configuration = knowledge.newest_configuration();
        let declared = knowledge.newest_names();
        let mut attendance = Self {
            running: BTreeSet::new(),
            declared: declared.map(|names| (**names).clone()).unwrap_or_default(),
            stopped: knowledge
                .peer_names()
                .filter(|name| knowledge.has_stopped(name))
                .cloned()
                .collect(),
            voters: configuration.iter().flat_map(|voters| voters.names()).collect(),
            changing: configuration
                .and_then(|voters| Some(voters.next.as_deref()? ^ &*voters.current))
                .unwrap_or_default(),
            empty: BTreeSet::new(),
            deaf: BTreeSet::new(),
            differing: BTreeSet::new(),
            hears_lease: knowledge.leased_peers(now).next().is_some(),
            has_majority: configuration.is_some_and(|it| knowledge.can_have_majority(now, it)),
            forming: knowledge.forming(),
        };
        for name in knowledge.peer_names().chain([me]) {
            if name != me && (!knowledge.hears(now, name) || knowledge.has_stopped(name)) {
                continue;
            }
            attendance.running.insert(name.clone());
            if knowledge.disk_tag_of(name).is_none() {
                attendance.empty.insert(name.clone());
            }
            if name != me && knowledge.does_hear(now, name, me) == Some(false) {
                attendance.deaf.insert(name.clone());
            }
            let has_same_manifests = match (knowledge.newest_of(name), knowledge.newest_of(me)) {
                (Some(theirs), Some(own)) => theirs.has_same_manifests(own),
                (theirs, own) => theirs == own,
            };
            if !has_same_manifests {
                attendance.differing.insert(name.clone());
            }
        }
        attendance
    }

    /// Whether this node or a peer has ever had voters.
    fn knows_voters(&self) -> bool {
        !self.voters.is_empty()
    }

    /// Whether the newest manifests declare other nodes than the voters.
    pub fn changes_voters(&self) -> bool {
        self.knows_voters() && self.declared != self.voters
    }

    /// The declared nodes and the voters that do not run, as far as this node can tell.
    fn absent(&self) -> impl Iterator<Item = &NodeName> {
        self.declared.union(&self.voters).filter(|name| !self.running.contains(*name))
    }

    /// Whether goodbyes explain every missing node, and the running ones all hear this one.
    pub fn misses_only_stopped(&self) -> bool {
        !self.stopped.is_empty()
            && self.deaf.is_empty()
            && self.absent().all(|name| self.stopped.contains(name))
    }

    /// The nodes with an empty disk on which `form` must run for a cluster of `names`, after it has
    /// run on `done`. The other empty disks get their vote once half of the nodes have one.
    pub fn must_form<'a>(
        &self,
        names: &'a BTreeSet<NodeName>,
        done: Option<&NodeName>,
    ) -> Vec<&'a NodeName> {
        let (mut empty, voting): (Vec<_>, Vec<_>) = names
            .iter()
            .filter(|name| self.running.contains(*name))
            .partition(|name| self.empty.contains(*name) && Some(*name) != done);
        empty.truncate(names.len().div_ceil(2).saturating_sub(voting.len()));
        empty
    }

    /// The instruction that forms a cluster of the declared nodes that run.
    pub fn form_instruction(&self) -> String {
        let names: BTreeSet<_> = self.declared.intersection(&self.running).cloned().collect();
        let mut hosts = self.must_form(&names, None);
        if hosts.is_empty() {
            hosts.extend(names.first());
        }
        let names: Vec<&str> = names.iter().map(NodeName::as_str).collect();
        let hosts: Vec<&str> = hosts.into_iter().map(NodeName::as_str).collect();
        format!("run `rendezvip form --nodes {}` on {}", names.join(","), hosts.join(" and on "))
    }

    /// The step that gives this node a quorum, as far as that needs no `form`.
    pub fn remedy_without_form(&self) -> String {
        let silent = list(self.absent());
        let reconnect = if self.misses_only_stopped() {
            format!("start rendezvip on {silent}")
        } else {
            format!(
                "start or reconnect {silent} (`rendezvip doctor` checks the gossip key and the port)"
            )
        };
        let also = if silent.is_empty() { String::new() } else { format!(", and {reconnect}") };
        if !self.differing.is_empty() {
            let peers = list(&self.differing);
            return format!("give this node and {peers} the same manifests{also}");
        }
        if !self.deaf.is_empty() {
            let peers = list(&self.deaf);
            return format!("open the gossip port (UDP) of {peers} for this node{also}");
        }
        if silent.is_empty() {
            return "all nodes run; if this lasts, run `rendezvip doctor` on each".to_owned();
        }
        reconnect
    }

    /// The step that gives this node a quorum. It names `form` only if nothing else can help while
    /// the silent nodes stay away, and only if something waits for the quorum.
    pub fn remedy(&self, is_quorum_awaited: bool) -> String {
        let remedy = self.remedy_without_form();
        if !self.differing.is_empty() || !self.deaf.is_empty() {
            return remedy;
        }
        let form = self.form_instruction();
        if !self.knows_voters() && self.forming == Some(Forming::ByHand) {
            return format!(
                "earlier manifests declared other nodes, which may still serve: reconnect them; \
                 only if they and all unreachable nodes are off for good or lost their state, {form}"
            );
        }
        let needs_no_form = self.hears_lease || self.has_majority;
        if self.absent().next().is_some() {
            if needs_no_form || !is_quorum_awaited {
                return remedy;
            }
            return format!(
                "{remedy}; only if every unreachable node is off and stays off, {form}"
            );
        }
        if needs_no_form || !self.knows_voters() {
            return remedy;
        }
        format!("all nodes run, but too few can vote; if no removed node still serves, {form}")
    }
}

fn list<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    some(names, usize::MAX)
}
