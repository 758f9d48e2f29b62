//! One node: an [`Agreement`], a disk, and a kernel with one VIP.
//!
//! The node does only the duties that the crate's documentation gives its caller. It also tries to
//! accept each view that a peer has accepted, so that one proposal reaches as far as it can.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_lease::{
    Agreement, Change, Forming, KnownViews, LoanMessage, OnDisk, Request, Rule, Start, Startup,
    Statement, TicketWishes, Times, View,
};
use rendezvip_types::digest::Digest;
use rendezvip_types::time::Instant;
use serde::Serialize;

use crate::cluster::{TICK, name};

/// The length of a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Length {
    /// It outlasts one tick without an acknowledgement.
    Short,
    /// It outlasts three.
    Long,
}

impl Length {
    pub(super) const fn duration(self) -> Duration {
        match self {
            Self::Short => Duration::from_micros(1_500),
            Self::Long => Duration::from_micros(3_500),
        }
    }

    /// The declared silence is too short, so the agreement has to lengthen it.
    pub(super) const fn times(self) -> Times {
        Times { lease: self.duration(), silence: Self::Short.duration(), short: None, join: TICK }
    }
}

/// The generation in which this node owns the VIP, if it is a member.
pub(super) fn generation_of(owner: usize) -> Digest {
    Digest([owner as u8; 32])
}

fn owner(view: &View) -> usize {
    usize::from(view.body().generation.0[0])
}

/// A datagram.
#[derive(Clone, Serialize)]
pub(super) struct Outgoing {
    pub epoch: u64,
    pub counter: u64,
    pub said: Statement<'static>,
}

#[derive(Clone, Default)]
pub(super) struct Node {
    pub me: usize,
    /// `None` while the daemon is down.
    pub agreement: Option<Agreement>,
    pub known: KnownViews,
    /// A proposal that waits for the disk.
    pub proposal: Option<Arc<View>>,
    pub holds: bool,
    /// Until when the kernel answers.
    pub until: Instant,
    pub disk: OnDisk,
    /// The write that a stuck disk has not done yet.
    pub unwritten: Option<OnDisk>,
    pub is_disk_stuck: bool,
    /// The last epoch, which the host's clock keeps even without a disk.
    pub epoch: u64,
    /// The host cannot boot before this time.
    pub off_until: Instant,
    /// The node accepts no view of a peer.
    pub balks: bool,
    /// The node claims the ticket and asks for its peer's vote, until it has one of them.
    pub claims: bool,
    /// The node sends nothing to the git server.
    pub ignores_server: bool,
    pub request: Option<Request>,
    pub has_news: bool,
}

impl Node {
    pub(super) fn boot(&mut self, now: Instant, nodes: usize, forming: Forming, without: &[Rule]) {
        let Self { me, epoch, disk, is_disk_stuck, .. } = std::mem::take(self);
        let on_disk = disk.clone();
        let epoch = epoch + 1;
        let startup = Startup { me: name(me), epoch, on_disk, at: now, without: without.to_vec() };
        let mut agreement = Agreement::new(startup, Length::Short.times());
        agreement.declare(Arc::new((0..nodes).map(name).collect()));
        agreement.allow_forming((0..nodes).map(name).collect(), forming);
        let agreement = Some(agreement);
        *self = Self { me, agreement, epoch, disk, is_disk_stuck, ..Self::default() };
    }

    /// Ends the daemon. The kernel answers until the lease ends.
    pub(super) fn crash(&mut self) {
        let Self { me, holds, until, epoch, disk, is_disk_stuck, request, .. } =
            std::mem::take(self);
        *self = Self { me, holds, until, epoch, disk, is_disk_stuck, request, ..Self::default() };
    }

    pub(super) fn answers(&self, now: Instant) -> bool {
        self.holds && now < self.until
    }

    /// One step of the daemon, which begins with this request.
    pub(super) fn step(&mut self, now: Instant, request: impl FnOnce(&mut Agreement)) {
        let Some(mut agreement) = self.agreement.take() else { return };
        agreement.notice_lapse(now);
        request(&mut agreement);
        self.claims &= !agreement.decides_alone();
        agreement.expire(now, TICK);
        if self.claims {
            agreement.claim_ticket(false);
            self.claims = !agreement.decides_alone();
        }
        agreement.learn_voters(now);
        agreement.join_both_versions(now, &self.known);
        self.accept_views(now, &mut agreement);
        if self.write(&mut agreement) {
            self.accept_views(now, &mut agreement);
        }
        self.proposal.take_if(|_| agreement.is_written());
        agreement.renew_lease(now);
        self.serve(now, &mut agreement);
        self.known.retain(|id| agreement.uses(id));
        while let Some(change) = agreement.next_change() {
            self.has_news |= matches!(change, Change::News | Change::DecidesAlone);
        }
        self.agreement = Some(agreement);
    }

    fn accept_views(&mut self, now: Instant, agreement: &mut Agreement) {
        let of_peers = self.known.iter().filter(|view| !self.balks && agreement.uses(&view.id()));
        let mut views: Vec<_> = of_peers.chain(&self.proposal).cloned().collect();
        while let Some(view) = views.pop() {
            // A refusal is the agreement's right.
            let _ = agreement.accept(now, view, &self.known);
        }
    }

    /// Returns whether the disk has confirmed a write.
    fn write(&mut self, agreement: &mut Agreement) -> bool {
        self.unwritten = agreement.take_to_persist().or(self.unwritten.take());
        let Some(on_disk) = self.unwritten.take_if(|_| !self.is_disk_stuck) else { return false };
        self.disk = on_disk.clone();
        agreement.persisted(on_disk);
        true
    }

    /// Stops and starts the VIP as the engine does, and tells the kernel the lease.
    fn serve(&mut self, now: Instant, agreement: &mut Agreement) {
        self.holds &= agreement.epoch() == self.epoch;
        self.epoch = agreement.epoch();
        self.until = agreement.lease().unwrap_or(Instant::ZERO);
        let Some(view) = agreement.own_view().cloned() else { return };
        if agreement.is_established(now) {
            self.holds &= owner(&view) == self.me;
            agreement.mark_clean(now);
        }
        self.holds |= owner(&view) == self.me
            && match agreement.may_start(now) {
                Start::Nothing => false,
                Start::All => true,
                Start::After(before) => {
                    let owner = name(owner(&before));
                    let member = before.members().get(&owner);
                    !member.is_some_and(|member| view.has(&owner, member.epoch))
                        || agreement.known_clean().contains(&owner)
                }
            };
    }

    /// The datagram for all peers, if the daemon runs.
    pub(super) fn send(&mut self, now: Instant) -> Option<Outgoing> {
        let agreement = self.agreement.as_mut()?;
        let mut said = agreement.statement(now);
        said.configuration = agreement.voters_to_tell().cloned().map(Cow::Owned);
        said.views = agreement.accepted().into_iter().cloned().collect();
        if self.claims {
            said.loan.get_or_insert(LoanMessage::Request);
        }
        self.has_news = false;
        let counter = agreement.number_datagram(now, &said);
        Some(Outgoing { epoch: agreement.epoch(), counter, said })
    }

    pub(super) fn receive(&mut self, now: Instant, from: usize, datagram: &Outgoing) {
        let Outgoing { epoch, counter, said } = datagram;
        said.views.iter().for_each(|view| self.known.insert(view));
        // A datagram that does not count is as good as lost.
        self.step(now, |agreement| _ = agreement.hear(now, &name(from), *epoch, *counter, said));
    }

    /// Prepares the request that reaches the git server in the next tick.
    pub(super) fn ask_server(&mut self, now: Instant) {
        let wishes = TicketWishes { is_declared: true, is_trial_due: false, fresh_for: TICK };
        if let Some(agreement) = &self.agreement {
            self.request = agreement.ticket_request(now, wishes).filter(|_| !self.ignores_server);
        }
    }
}
