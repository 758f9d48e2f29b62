//! Tells the engine which nodes may form a first cluster. That depends on all nodes that the branch
//! ever declared.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::ports::Ports;
use crate::source::earlier_nodes;
use crate::source::git::protocol::History;
use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;
use rendezvip_membership::roster::facts::Past;
use rendezvip_source::Load;
use rendezvip_source::problem::Problem;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// The nodes that would form a first cluster.
#[derive(Clone, PartialEq)]
enum Candidates {
    /// The nodes that the manifests declare.
    Declared(BTreeSet<NodeName>),
    /// The seats of a roster, because the manifests have `nodesFrom`.
    Roster,
}

impl Candidates {
    /// Reads the names in a request for the history. Only manifests with `nodesFrom` declare none.
    fn from_declared(names: BTreeSet<NodeName>) -> Self {
        if names.is_empty() { Self::Roster } else { Self::Declared(names) }
    }
}

pub(super) struct Founders {
    ports: Arc<Ports>,
    /// The nodes for which git was asked whether they may form a cluster.
    forming_asked: Option<Candidates>,
    /// The answer for [`Candidates::Roster`].
    past: Past,
}

impl Founders {
    pub(crate) const fn new(ports: Arc<Ports>) -> Self {
        Self { ports, forming_asked: None, past: Past::Doubtful }
    }

    pub(crate) const fn past(&self) -> Past {
        self.past
    }

    /// Asks git or the source's `directory` about the history, if a revision declares other nodes.
    pub(crate) fn ask(&mut self, load: &Load, directory: Option<&Path>) {
        let names: BTreeSet<NodeName> = load.desired.nodes.keys().cloned().collect();
        let candidates = Candidates::from_declared(names.clone());
        if self.forming_asked.as_ref() == Some(&candidates) {
            return;
        }
        self.past = Past::Doubtful;
        match (load.revision.commit(), self.ports.git.get()) {
            (Some(commit), Some(git)) => {
                if git.history(commit, names) {
                    self.forming_asked = Some(candidates);
                }
            }
            _ => {
                self.forming_asked = Some(candidates.clone());
                let forming =
                    directory.map_or(Forming::All, |path| earlier_nodes::forming(path, &names));
                match candidates {
                    Candidates::Declared(names) => {
                        self.ports.inlet.put(Event::MayForm(names, forming));
                    }
                    Candidates::Roster if forming == Forming::All => self.past = Past::Clean,
                    Candidates::Roster => {}
                }
            }
        }
    }

    /// Forms the cluster as an operator orders. The answer names the steps that are left.
    pub(crate) fn form(&self, nodes: Vec<NodeName>) -> String {
        let nodes: BTreeSet<NodeName> = nodes.into_iter().collect();
        let names = some(&nodes, usize::MAX);
        tracing::warn!(nodes = names, "an operator forms the cluster again");
        let mut answer = format!("forming the cluster from {names}");
        if let Some(published) = self.ports.shared.published() {
            let attendance = &published.report.attendance;
            let others = some(attendance.must_form(&nodes, Some(&self.ports.me)), usize::MAX);
            if !others.is_empty() {
                answer +=
                    &format!("; too few of them can vote, so run the same command on {others}");
            }
            let silent = some(nodes.difference(&attendance.running), usize::MAX);
            if !silent.is_empty() {
                answer += &format!("; start or reconnect {silent}, and see `rendezvip status`");
            }
        }
        self.ports.inlet.put(Event::Form(nodes));
        answer
    }

    pub(crate) fn receive(&mut self, names: BTreeSet<NodeName>, history: Result<History, Problem>) {
        let Candidates::Declared(names) = Candidates::from_declared(names) else {
            if matches!(history, Ok(History::Same | History::Doubt(_))) {
                self.past = Past::Clean;
            }
            return;
        };
        // The answer is late, and a roster decides by now.
        if self.forming_asked == Some(Candidates::Roster) {
            return;
        }
        let forming = match history {
            Ok(History::Same) => Forming::Majority,
            Ok(History::Replaced(commit)) => {
                tracing::warn!(
                    %commit,
                    "an earlier revision declares a majority of other nodes, which may still run as a cluster; this node \
                     does not form a new one: it waits until they include it, or for `rendezvip form`"
                );
                Forming::ByHand
            }
            Ok(History::Other(commit)) => {
                tracing::info!(
                    %commit,
                    "the cluster starts only once all declared nodes run, because an earlier \
                     revision declares other nodes"
                );
                Forming::All
            }
            Ok(History::Doubt(reason)) => {
                tracing::info!(
                    reason,
                    "the cluster starts only once all declared nodes run, because a part of the \
                     git history is unreadable"
                );
                Forming::All
            }
            Err(problem) => {
                tracing::warn!(
                    %problem,
                    "the cluster starts only once all declared nodes run, because the git history \
                     is unreadable"
                );
                Forming::All
            }
        };
        self.ports.inlet.put(Event::MayForm(names, forming));
    }
}
