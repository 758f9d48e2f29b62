//! Tracks what the disk has, and what is on its way there. A value restricts this node as soon as
//! its write is requested. Peers learn of it only once the write is confirmed.

use std::time::Duration;

use serde::Serialize;

use crate::{Agreement, Change, Configuration, Loan, OnDisk, Rule, Tag, tag_of};

#[derive(Debug, Clone, Serialize)]
pub(crate) struct Disk {
    /// The content that the disk has confirmed.
    stored: OnDisk,
    stored_tag: Option<Tag>,
    /// The voters that are on disk or being written. The next fields are of the same kind.
    configuration: Option<Configuration>,
    tag: Option<Tag>,
    longest: Duration,
    loan: Option<Loan>,
    /// A write still has to be requested.
    changed: bool,
}

impl Disk {
    pub(crate) fn new(stored: OnDisk) -> Self {
        let tag = stored.configuration.as_ref().map(tag_of);
        Self {
            configuration: stored.configuration.clone(),
            tag,
            longest: stored.longest,
            loan: stored.loan.clone(),
            stored,
            stored_tag: tag,
            changed: true,
        }
    }

    pub(crate) const fn tag(&self) -> Option<Tag> {
        self.tag
    }

    /// The tag for the peers. While a node writes its very first voters, the tag shows that voters
    /// exist, so that peers form no second cluster. It does not show next voters, because a crash
    /// may still undo the write.
    pub(crate) fn tag_to_report(&self) -> Option<Tag> {
        let provisional = self.tag.map(|tag| {
            if tag.is_change() { Tag { number: tag.number - 1, hash: [0; 8] } } else { tag }
        });
        self.stored_tag.or(provisional)
    }

    /// The longest lease for the peers. During a write, a crash may leave either value on disk.
    pub(crate) fn longest_to_report(&self) -> Duration {
        self.stored.longest.min(self.longest)
    }

    pub(crate) const fn loan(&self) -> Option<&Loan> {
        self.loan.as_ref()
    }

    pub(crate) fn write_voters(&mut self, configuration: Configuration) {
        self.tag = Some(tag_of(&configuration));
        self.configuration = Some(configuration);
        self.changed = true;
    }

    /// Only one such write is in flight at a time. The reported value is then safe whether or not a
    /// crash undoes the write.
    pub(crate) fn write_longest(&mut self, longest: Duration) {
        if self.stored.longest == self.longest {
            self.changed |= self.longest != longest;
            self.longest = longest;
        }
    }

    pub(crate) fn write_loan(&mut self, loan: Option<Loan>) {
        self.changed |= self.loan != loan;
        self.loan = loan;
    }

    pub(crate) const fn write_epoch(&mut self) {
        self.changed = true;
    }
}

impl Agreement {
    /// The content that the disk has confirmed.
    pub const fn stored(&self) -> &OnDisk {
        &self.disk.stored
    }

    /// The voters that this node has on disk, or is writing there.
    pub const fn voters_on_disk(&self) -> Option<&Configuration> {
        self.disk.configuration.as_ref()
    }

    /// The voters that a statement may name: the confirmed ones, or else the very first.
    pub fn voters_to_tell(&self) -> Option<&Configuration> {
        self.stored().configuration.as_ref().or(self.voters_on_disk())
    }

    /// The longest lease that this node may have acknowledged, also before its boot.
    pub const fn longest_lease(&self) -> Duration {
        self.disk.longest
    }

    /// Whether the disk has confirmed the write of this node's latest voters.
    pub fn is_written(&self) -> bool {
        self.disk.tag == self.disk.stored_tag
    }

    /// The state to write to disk, if it changed. [`Self::persisted`] confirms it.
    pub fn take_to_persist(&mut self) -> Option<OnDisk> {
        std::mem::take(&mut self.disk.changed).then(|| OnDisk {
            epoch: self.epoch(),
            configuration: self.disk.configuration.clone(),
            longest: self.disk.longest,
            loan: if self.enforces(Rule::LoanIsOnDisk) { self.disk.loan.clone() } else { None },
        })
    }

    /// Confirms that this state has reached the disk.
    pub fn persisted(&mut self, on_disk: OnDisk) {
        if on_disk != (OnDisk { epoch: on_disk.epoch, ..self.disk.stored.clone() }) {
            self.note(Change::News);
        }
        self.disk.stored_tag = on_disk.configuration.as_ref().map(tag_of);
        self.disk.stored = on_disk;
    }
}
