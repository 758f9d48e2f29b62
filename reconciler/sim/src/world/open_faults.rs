//! Recognises the open faults of docs/internals/evidence.md by their causes. A finding of the same
//! kind with another cause is a new fault.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_announce::conflict::FORGET;
use rendezvip_lease::Configuration;
use rendezvip_manifest::desired::{Partition, Pool};
use rendezvip_membership::timing::Timing;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

use super::World;
use crate::addresses::segment_with;
use crate::faults::Fault;
use crate::node::Trouble;
use crate::report::Breach;
use crate::site::Port;

/// For how long a fault that has ended can cause a finding.
const AFTERMATH: Duration = Duration::from_secs(1);

/// Past faults that are part of a cause.
#[derive(Default)]
pub(super) struct Causes {
    /// By node: the latest return of one of its links.
    link_returned_at: BTreeMap<usize, Instant>,
    /// The end of the latest pause of a host.
    pause_ends_at: Option<Instant>,
    /// The end and the length of the latest hiccup of the switch.
    hiccup: Option<(Instant, Duration)>,
    /// By VIP: its latest start on a host that was no longer declared.
    stray_claims: BTreeMap<Vip, Instant>,
}

impl Causes {
    pub(super) fn note_stray_claim(&mut self, now: Instant, vip: Vip) {
        self.stray_claims.insert(vip, now);
    }
    pub(super) fn note_fault(&mut self, now: Instant, fault: &Fault) {
        match *fault {
            Fault::Port(node, Port::Forwarding)
            | Fault::Trouble { node, trouble: Trouble::NoLink(_), .. } => {
                self.link_returned_at.insert(node, now);
            }
            Fault::Pause { span, .. } | Fault::Freeze { span, .. } => {
                self.pause_ends_at = Some(now + span);
            }
            Fault::Hiccup(span) => self.hiccup = Some((now + span, span)),
            _ => {}
        }
    }
}

impl World {
    /// The open fault that explains a breach now, by the name of its test.
    pub(super) fn open_fault(&self, breach: Breach, vip: Vip, node: usize) -> Option<&'static str> {
        use Breach::{EarlyHook, Impatient, LostLease, Unavailable, Unexplained, UnsafeStop};
        let pool = self.commit.pools.values().find(|pool| pool.addresses.contains(&vip));
        Some(match breach {
            Unexplained | Impatient | EarlyHook if self.has_withheld_link(pool?) => {
                "pause_ends_the_wait_of_a_link"
            }
            Unexplained | Impatient if self.has_hiccup_of_one_lease() => "uneven_hiccup_moves_vips",
            EarlyHook if self.rejoins_slowly(pool?, node) => {
                "slow_rejoin_runs_a_hook_within_the_patience"
            }
            LostLease | Unexplained if self.is_change_unwritten() => {
                "slow_disk_loses_its_lease_in_a_change"
            }
            Unavailable if self.has_one_node_with_a_quorum() => {
                "dead_owner_without_a_new_view_ends_readiness"
            }
            Unavailable | UnsafeStop if self.remembers_a_stray_claim(vip) => {
                "thousand_replacements_among_faults"
            }
            UnsafeStop if self.outlives_a_bare_quorum(pool?, node) => {
                "long_lease_interrupts_a_bare_quorum"
            }
            UnsafeStop if self.has_lone_newcomer(pool?) => {
                "returning_voter_interrupts_a_lone_newcomer"
            }
            Breach::StuckVoters if self.has_undecided_rivals() => {
                "rivals_wait_for_third_or_operator"
            }
            Breach::Unforgotten if self.former_names.are_lives_short(self.now) => {
                "thousand_replacements_leave_no_trace"
            }
            _ => return None,
        })
    }

    fn live_nodes(&self) -> impl Iterator<Item = usize> {
        self.commit.declared.iter().copied().filter(|node| self.machines[*node].engine.is_some())
    }

    fn full_lease(&self) -> Duration {
        Timing::new(self.commit.failover).lease
    }

    fn has_long_lease(&self, node: usize) -> bool {
        let engine = self.machines[node].engine.as_ref();
        engine.is_some_and(|engine| engine.protocol().asked_lease() > self.full_lease())
    }

    /// A host has paused, another has got a link back since its boot, and the single-instance pool
    /// has VIPs on two interfaces.
    fn has_withheld_link(&self, pool: &Pool) -> bool {
        let segments: BTreeSet<usize> = pool.addresses.iter().copied().map(segment_with).collect();
        let has_returned = |(node, at): (&usize, &Instant)| *at > self.machines[*node].up_since;
        pool.single_instance
            && !pool.together
            && segments.len() > 1
            && self.causes.pause_ends_at.is_some_and(|end| self.now <= end + AFTERMATH)
            && self.causes.link_returned_at.iter().any(has_returned)
    }

    /// Only with five nodes can two lose their leases while the others keep a quorum.
    fn has_hiccup_of_one_lease(&self) -> bool {
        let Some((end, span)) = self.causes.hiccup else { return false };
        self.commit.declared.len() >= 5 && span <= self.full_lease() && self.now <= end + AFTERMATH
    }

    /// The owner has a lengthened lease, and a hiccup has left it less than a second of patience.
    fn rejoins_slowly(&self, pool: &Pool, owner: usize) -> bool {
        let Some((end, span)) = self.causes.hiccup else { return false };
        self.commit.declared.len() > 2
            && self.has_long_lease(owner)
            && span + AFTERMATH >= self.generation.desired.wait(pool)
            && self.now <= end + AFTERMATH
    }

    /// A node is still writing that a change of the voters is complete.
    fn is_change_unwritten(&self) -> bool {
        self.live_nodes().map(|node| &self.machines[node].disk).any(|disk| {
            disk.is_writing()
                && disk.holds.configuration.as_ref().is_some_and(|it| it.next.is_some())
        })
    }

    /// The running voters have written different next voters, and no version has a majority without
    /// the voters that are gone.
    fn has_undecided_rivals(&self) -> bool {
        let running = self.machines.iter().enumerate().filter(|(_, it)| it.engine.is_some());
        let written: Vec<&Configuration> = running
            .filter_map(|(node, machine)| {
                let voters = machine.disk.holds.configuration.as_ref()?;
                voters.current.contains(&self.commit.name(node)).then_some(voters)
            })
            .collect();
        let Some(newest) = written.iter().max_by_key(|it| it.number) else { return false };
        let versions = Vec::from_iter(written.iter().filter(|it| it.number == newest.number));
        let voters = newest.current.len();
        let copies = |version| versions.iter().filter(|it| *it == version).count();
        newest.next.is_some()
            && versions.len() < voters
            && versions.iter().all(|it| copies(it) < versions.len() && copies(it) * 2 <= voters)
    }

    /// A host is down, and cuts leave only one of the others a majority.
    fn has_one_node_with_a_quorum(&self) -> bool {
        let declared = self.commit.declared.len();
        let has_quorum = |node: &usize| {
            self.live_nodes().filter(|peer| self.are_connected(*node, *peer)).count() * 2 > declared
        };
        declared >= 4
            && self.live_nodes().count() < declared
            && self.live_nodes().filter(has_quorum).count() == 1
    }

    /// A removed node has claimed the VIP so recently that the others have not forgotten it.
    fn remembers_a_stray_claim(&self, vip: Vip) -> bool {
        self.causes.stray_claims.get(&vip).is_some_and(|at| self.now <= *at + FORGET)
    }

    /// The stop has ended the quorum, and a remaining node has a lengthened lease.
    fn outlives_a_bare_quorum(&self, pool: &Pool, stopped: usize) -> bool {
        let remaining = || self.live_nodes().filter(|node| *node != stopped);
        pool.partition == Partition::Available
            && remaining().count() * 2 <= self.commit.declared.len()
            && remaining().any(|node| self.has_long_lease(node))
    }

    /// The only declared node has no vote.
    fn has_lone_newcomer(&self, pool: &Pool) -> bool {
        let [node] = Vec::from_iter(self.commit.declared.iter().copied())[..] else { return false };
        let voters = self.machines[node].disk.holds.configuration.as_ref();
        pool.partition == Partition::Available
            && voters.is_none_or(|it| !it.current.contains(&self.commit.name(node)))
    }
}
