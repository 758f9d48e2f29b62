//! Helpers for unit tests that script the statements between a few nodes.

use std::borrow::Cow;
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

pub(crate) const TIMES: Times = Times {
    lease: LEASE,
    silence: Duration::from_millis(110),
    short: None,
    join: Duration::from_secs(1),
};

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
    booted(me, EPOCH, 0, on_disk)
}

pub(crate) fn booted(me: &str, epoch: u64, millis: u64, on_disk: OnDisk) -> Agreement {
    let startup = Startup { me: name(me), epoch, on_disk, at: at(millis), without: Vec::new() };
    let mut node = Agreement::new(startup, TIMES);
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

pub(crate) struct Datagram {
    from: NodeName,
    epoch: u64,
    counter: u64,
    pub said: Statement<'static>,
}

/// Each node hears the other, and gets an echo from it.
pub(crate) fn converse(millis: u64, one: &mut Agreement, other: &mut Agreement) {
    for _ in 0..2 {
        other.receive(millis, &one.send(millis));
        one.receive(millis, &other.send(millis));
    }
}

impl Agreement {
    /// Lets the disk confirm what is to be written.
    pub(crate) fn write(&mut self) {
        if let Some(on_disk) = self.take_to_persist() {
            self.persisted(on_disk);
        }
    }

    pub(crate) fn send(&mut self, millis: u64) -> Datagram {
        let mut said = self.statement(at(millis));
        said.configuration = self.voters_to_tell().cloned().map(Cow::Owned);
        let counter = self.number_datagram(at(millis), &said);
        Datagram { from: self.me.clone(), epoch: self.epoch(), counter, said }
    }

    pub(crate) fn receive(&mut self, millis: u64, datagram: &Datagram) {
        let Datagram { from, epoch, counter, said } = datagram;
        self.hear(at(millis), from, *epoch, *counter, said).unwrap();
        self.learn_voters(at(millis));
        self.write();
    }
    /// Accepts a view on a disk that takes no time.
    pub(crate) fn accept_at_once(&mut self, millis: u64, view: &Arc<View>) -> Result<(), Refusal> {
        match self.accept(at(millis), view.clone(), &KnownViews::default()) {
            Err(Refusal::Unwritten) => {
                self.write();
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
