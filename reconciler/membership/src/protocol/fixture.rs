//! Helpers for unit tests that run one node and script the heartbeats of its peers.

use std::sync::Arc;

use super::*;
use crate::fixture::{at, name, names};
use rendezvip_lease::{Configuration, Member, OnDisk, View, ViewBody};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::digest::Digest;

/// A node that booted at 0 with these voters on its disk, and has loaded a generation that declares
/// these nodes.
pub(crate) fn node(me: &str, disk: Option<&Configuration>, declared: &str) -> Protocol {
    let on_disk = OnDisk { configuration: disk.cloned(), ..OnDisk::default() };
    let startup =
        Startup { me: name(me), epoch: 7, on_disk, at: Instant::ZERO, without: Vec::new() };
    let mut node = Protocol::new(startup, Timing::default());
    node.load(Digest::of(b"one"), names(declared));
    node
}

pub(crate) fn view(
    number: u64,
    configuration: &Configuration,
    generation: &str,
    members: &str,
) -> Arc<View> {
    let member = Member { epoch: 7, eligibility: NodeEligibility::default().digest() };
    let members = names(members).into_iter().map(|name| (name, member)).collect();
    let generation = Digest::of(generation.as_bytes());
    Arc::new(View::new(ViewBody {
        number,
        configuration: configuration.clone(),
        generation,
        members,
    }))
}

impl Protocol {
    /// The part of this node's heartbeats that is the same for all peers.
    pub(crate) fn common_heartbeat(&self, now: Instant) -> Heartbeat {
        self.sender.common_heartbeat(now, self, &self.stance(now))
    }

    /// The heartbeat of a node like this one that has accepted the view.
    pub(crate) fn accepting(&self, view: &Arc<View>) -> Heartbeat {
        Heartbeat {
            accepted: Some(view.id()),
            views: vec![view.clone()],
            ..self.common_heartbeat(at(0))
        }
    }

    /// A step in which these nodes are heard, each with its epoch.
    pub(crate) fn step(&mut self, millis: u64, heard: &[(&str, u64, &Heartbeat)]) -> Vec<Outgoing> {
        self.begin(at(millis));
        for (from, epoch, heartbeat) in heard {
            self.hear(at(millis), &name(from), *epoch, millis, heartbeat).unwrap();
        }
        self.advance_on_a_fast_disk(at(millis));
        self.flush(at(millis))
    }

    /// [`Protocol::advance`] to the end, on a disk that takes no time.
    pub(crate) fn advance_on_a_fast_disk(&mut self, now: Instant) {
        loop {
            let changed = self.advance(now);
            match self.take_to_persist() {
                Some(on_disk) => self.persisted(on_disk),
                None if !changed => return,
                None => {}
            }
        }
    }
}
