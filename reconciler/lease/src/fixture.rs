//! Helpers for unit tests that run one node and script the statements of its peers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::{
    Agreement, Configuration, KnownViews, Member, OnDisk, PeerReport, Refusal, Says, Startup,
    Statement, Times, View, ViewBody,
};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

pub(crate) const EPOCH: u64 = 7;
pub(crate) const LEASE: Duration = Duration::from_millis(100);

pub(crate) fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

pub(crate) fn name(text: &str) -> NodeName {
    NodeName::new(text).unwrap()
}

pub(crate) fn names(text: &str) -> BTreeSet<NodeName> {
    text.split(' ').map(name).collect()
}

/// A node that booted at 0 with these voters on its disk. The nodes `a` to `e` are declared.
pub(crate) fn node(me: &str, voters: &Configuration) -> Agreement {
    let on_disk =
        OnDisk { configuration: Some(voters.clone()), longest: LEASE, ..OnDisk::default() };
    let startup = Startup { me: name(me), epoch: EPOCH, on_disk, at: at(0), without: Vec::new() };
    let times = Times { lease: LEASE, silence: LEASE * 11 / 10, short: None, join: LEASE * 10 };
    let mut node = Agreement::new(startup, times);
    node.declare(Arc::new(names("a b c d e")));
    node
}

pub(crate) fn view(number: u64, voters: &Configuration, members: &str) -> Arc<View> {
    let member = Member { epoch: EPOCH, eligibility: Digest::of(b"") };
    Arc::new(View::new(ViewBody {
        number,
        configuration: voters.clone(),
        generation: Digest::of(b""),
        members: names(members).into_iter().map(|name| (name, member)).collect(),
    }))
}

impl Agreement {
    /// Accepts a view on a disk that takes no time.
    pub(crate) fn accept_at_once(&mut self, millis: u64, view: &Arc<View>) -> Result<(), Refusal> {
        match self.accept(at(millis), view.clone(), &KnownViews::default()) {
            Err(Refusal::Unwritten) => {
                let on_disk = self.take_to_persist().unwrap();
                self.persisted(on_disk);
                self.accept(at(millis), view.clone(), &KnownViews::default())
            }
            other => other,
        }
    }

    /// Delivers a statement like this node's own, with a report on this node.
    pub(crate) fn hear_report(
        &mut self,
        millis: u64,
        from: &str,
        epoch: u64,
        counter: u64,
        says: Says,
    ) {
        let peers = vec![PeerReport { name: self.me.clone(), epoch, counter, says }].into();
        let said = Statement { peers, ..self.statement(at(millis)) };
        self.hear(at(millis), &name(from), EPOCH, millis, &said).unwrap();
        self.renew_lease(at(millis));
    }
}
