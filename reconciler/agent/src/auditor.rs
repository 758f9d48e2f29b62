//! Audits the fence and the multicast group. The event loop sets both up and starts their repairs,
//! but must not wait for a comparison. `system::audit` lists the other parts of the host.

use std::time::Duration;

use crate::host::fence::audit::WantedFence;
use crate::host::fence::{WITH_TRANSACTIONS, WITHOUT_REWRITES};
use crate::host::surroundings::host_watch;
use crate::shared::inlet::{Inlet, Repair};
use crate::shared::message::Wanted;
use crate::system::audit::Audit;
use crate::system::clock;
use rendezvip_types::drift::Part;
use rendezvip_types::note::Note;

/// A difference of the fence. It counts if the event loop wanted the same fence before and after
/// the comparison.
#[derive(Debug)]
struct Suspicion {
    /// The state that was compared, with the time at which the comparison ended.
    compared: Wanted,
    difference: String,
    cost: Duration,
}

/// Runs on the reconcile loop.
#[derive(Debug)]
pub(crate) struct Auditor {
    audit: Audit,
    inlet: Inlet,
    suspicion: Option<Suspicion>,
    /// The fence of the last comparison, if the kernel had it.
    verified: Option<WantedFence>,
    has_logged_rewrites: bool,
    /// The note for the status while frames cannot extend the lease.
    note: Option<Note>,
}

impl Auditor {
    /// Records its results in `audit`, and asks for repairs through `inlet`.
    pub(crate) const fn new(audit: Audit, inlet: Inlet) -> Self {
        Self {
            audit,
            inlet,
            suspicion: None,
            verified: None,
            has_logged_rewrites: false,
            note: None,
        }
    }

    /// Audits the parts that are due.
    pub(crate) fn audit(&mut self, wanted: Wanted) {
        self.audit.ledger().age(clock::now());
        self.audit.check(Part::Multicast, || {
            let comparison = match &wanted.multicast {
                None => Ok(()),
                Some((membership, None)) => membership.compare(),
                Some((membership, Some(error))) => {
                    Err(format!("cannot join the group {}: {error}", membership.group))
                }
            };
            comparison.inspect_err(|_| self.inlet.repair(Repair::Multicast))
        });
        self.audit_renewals(wanted.are_frames_failing);
        self.audit_fence(wanted);
    }

    /// A problem of the fence that stops no VIP.
    pub(crate) fn note(&self) -> Option<Note> {
        self.note.clone()
    }

    fn audit_renewals(&mut self, are_frames_failing: bool) {
        if !are_frames_failing {
            self.note = None;
        } else if self.note.is_none() {
            let problem = format!("lo is down, or drops EtherType 0x88b5: {WITH_TRANSACTIONS}");
            tracing::warn!("{problem}");
            self.note = Some(host_watch::setting(&problem));
        }
    }

    fn audit_fence(&mut self, wanted: Wanted) {
        if let Some(suspicion) = self.suspicion.take_if(|it| wanted.at > it.compared.at)
            && suspicion.compared.fence == wanted.fence
        {
            self.inlet.repair(Repair::Fence);
            self.audit.record(Part::Fence, Err(suspicion.difference), suspicion.cost);
        }
        if self.suspicion.is_some() || !self.audit.is_due(Part::Fence) {
            return;
        }
        if !self.has_logged_rewrites
            && wanted.fence.as_ref().is_some_and(WantedFence::skips_rewrites)
        {
            self.has_logged_rewrites = true;
            tracing::warn!(
                "the kernel refuses to rewrite neighbour advertisements; {WITHOUT_REWRITES}"
            );
        }
        let verified = self.verified.take();
        let timed = clock::cpu_time_of(|| match &wanted.fence {
            Some(fence) => fence.compare(verified.as_ref()),
            None => Ok(()),
        });
        match timed {
            (Ok(()), cost) => {
                self.verified = wanted.fence;
                self.audit.record(Part::Fence, Ok(()), cost);
            }
            (Err(difference), cost) => {
                self.suspicion = Some(Suspicion {
                    compared: Wanted { at: clock::now(), ..wanted },
                    difference,
                    cost,
                });
            }
        }
    }
}
