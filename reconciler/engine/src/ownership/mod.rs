//! Decides when a VIP starts and stops on this node, and which pools the node claims.
//!
//! A view names the owner of each VIP. Before that owner starts, the previous one must have stopped
//! (`assignment`), and a paused one must have had time to return (`absences`). Pools with
//! `partition: available` are also served without a view (`alone`). The node influences the next
//! view through its claims (`claims`), which depend on who has each VIP now (`possession`). `pair`
//! settles that between two nodes that have been apart. `backups` keeps a returning host out until
//! its service is a replica again. `vips` has the resulting state of each VIP.

mod absences;
mod alone;
mod assignment;
mod backups;
mod changes;
mod claims;
mod elections;
mod expected_back;
mod failback;
mod fence;
#[cfg(test)]
mod fixture;
mod former_owners;
mod link_waits;
mod pair;
pub mod pool_facts;
pub mod possession;
mod predecessors;
mod split_watch;
pub mod stay;
mod survey;
mod unserved;
mod vips;

pub use alone::ServedAlone;
pub(super) use assignment::attachment_in;
pub use backups::{BackupOrder, BackupTask};
pub(super) use changes::{Change, StopCause, Stopped, VipStart};
pub(super) use unserved::MAX_EXCEPTIONS;
pub(super) use vips::{Attachment, Serving, Vips};

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use absences::Absences;
use alone::Alone;
use assignment::{Assignment, Round, RoundInputs};
use backups::{Backups, HostFacts};
use changes::Lease;
use claims::{Claims, LeaseFacts};
use expected_back::ExpectedBack;
use fence::Fence;
use former_owners::FormerOwners;
use ipnet::IpNet;
use link_waits::LinkWaits;
use pair::{Pair, Side};
use possession::Table;
use predecessors::Predecessors;
use survey::Survey;

use super::action;
use super::action::Action;
use super::cluster::{Cluster, Commits, PlacedView, Received};
use super::health::Health;
use super::timer::earliest;
use rendezvip_lease::View;
use rendezvip_manifest::desired::{Attach, Failback, IfAllFail, Pool};
use rendezvip_membership::protocol::Sharing;
use rendezvip_placement::Owners;
use rendezvip_placement::generation::{Generation, is_possible_owner};
use rendezvip_placement::node_eligibility::NodeEligibility;
use rendezvip_types::name::{InterfaceName, NodeName, PoolName};
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::frame::Frame;

/// Maximum time for which the host accepts traffic of a VIP that moved away from a failing service.
/// Meanwhile the host's own programs cannot reach the new owner.
const MAX_LINGER_IF_FAILING: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Ownership {
    vips: Vips,
    assignment: Assignment,
    absences: Absences,
    link_waits: LinkWaits,
    expected_back: ExpectedBack,
    alone: Alone,
    pair: Pair,
    claims: Claims,
    backups: Backups,
    former_owners: FormerOwners,
    predecessors: Predecessors,
    fence: Fence,
    /// Assigned VIPs that do not start, because the partner serves them without a lease.
    left_to_partner: BTreeSet<Vip>,
}

impl Ownership {
    // ---- Reading ----

    pub(crate) const fn vips(&self) -> &Vips {
        &self.vips
    }

    /// The VIPs that the kernel's fence covers.
    pub(crate) const fn guarded(&self) -> &Arc<BTreeSet<Vip>> {
        self.fence.guarded()
    }

    /// The VIPs that the fence covers, or `None` until a generation is loaded.
    pub(crate) fn guarded_if_known(&self) -> Option<&Arc<BTreeSet<Vip>>> {
        self.fence.is_known().then_some(self.guarded())
    }

    /// The VIPs that a node may serve without a view.
    pub(crate) const fn may_be_alone(&self) -> &Arc<BTreeSet<Vip>> {
        self.alone.allowed()
    }

    /// The end of the lease that this node gives itself for VIPs that it serves without a view.
    pub(crate) const fn own_lease(&self) -> Option<Instant> {
        self.alone.lease()
    }

    pub(crate) fn served_alone(&self, cluster: &Cluster) -> Option<ServedAlone> {
        self.alone.report(cluster, &self.pair)
    }

    /// Whether a VIP of a silent peer waits for a reply from this node's gateway.
    pub(crate) const fn waits_for_gateway(&self) -> bool {
        self.alone.waits_for_gateway()
    }

    /// The absent node that each VIP waits for.
    pub(crate) const fn awaited(&self) -> &Owners {
        self.absences.awaited()
    }

    pub(crate) fn waits_for_peer(&self, me: &NodeName, vip: Vip) -> bool {
        self.absences.waits_for_peer(me, vip)
    }

    /// VIPs that this node has lost with its lease, and for which its peers still wait.
    pub(crate) const fn expected_back(&self) -> &Arc<BTreeSet<Vip>> {
        self.expected_back.vips()
    }

    /// The VIPs that the view assigns to this node and that its partner still serves, each with the
    /// partner's name.
    pub(crate) fn left_to_partner(&self, cluster: &Cluster) -> Owners {
        let Some(partner) = cluster.partner() else { return Owners::default() };
        Arc::new(self.left_to_partner.iter().map(|vip| (*vip, partner.clone())).collect())
    }

    pub(crate) fn is_left_to_partner(&self, vip: Vip) -> bool {
        self.left_to_partner.contains(&vip)
    }

    /// The VIPs that the partner lists in its heartbeats, during a meeting.
    pub(crate) fn served_by_partner(&self) -> impl Iterator<Item = Vip> {
        self.pair.meeting().served_by_peer()
    }

    /// The absent peers for which VIPs wait.
    pub(crate) const fn awaited_peers(&self) -> &BTreeSet<NodeName> {
        self.absences.awaited_peers()
    }

    pub(crate) fn sharing(&self) -> Sharing {
        self.pair.sharing()
    }

    /// When each pool that waits for `failback` may return to this node.
    pub(crate) const fn failback_times(&self) -> &BTreeMap<PoolName, Instant> {
        self.claims.failback_times()
    }

    pub(crate) const fn former_owners(&self) -> &Owners {
        self.former_owners.all()
    }

    /// The pools whose VIPs another program has on this host.
    pub(crate) const fn occupied_pools(&self) -> &BTreeSet<PoolName> {
        self.predecessors.occupied_here()
    }

    /// Whether a VIP waits for its start, for an absent node, or for another program.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.vips.starting().is_empty()
            || !self.absences.is_empty()
            || !self.predecessors.is_empty()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        // The partner has stopped a VIP that waited for it, so the next step is due at once.
        if self.left_to_partner.iter().any(|vip| !self.pair.peer_vips().is_served(*vip)) {
            return Instant::ZERO;
        }
        earliest([
            self.vips.next_linger_end(),
            self.assignment.next_deadline(&self.vips),
            self.absences.next_deadline(),
            self.expected_back.next_deadline(),
            self.pair.meeting().next_deadline(),
            self.predecessors.next_deadline(),
            self.fence.next_deadline(),
        ])
    }

    /// The problems that this part adds to the node's record.
    pub(crate) fn notes(&self, now: Instant, cluster: &Cluster) -> impl Iterator<Item = Note> {
        let notes = [self.alone.note(), self.claims.note(), self.pair.note(now, cluster)];
        notes.into_iter().flatten().chain(self.backups.notes())
    }

    // ---- Claims ----

    /// A number that grows whenever this part changes something that its claims depend on.
    pub(crate) const fn claims_version(&self) -> u64 {
        self.absences.version()
            + self.former_owners.version()
            + self.predecessors.version()
            + self.claims.version()
            + self.backups.version()
            + self.pair.meeting().version()
    }

    /// Ends the waits for absent nodes that are over, and updates the other inputs of the claims.
    pub(crate) fn update_waits(&mut self, now: Instant, cluster: &Cluster, health: &Health) {
        self.pair.update_meeting(now, cluster, health, &self.vips);
        self.absences.update(now, cluster, &self.vips);
        self.former_owners.update(
            now,
            cluster,
            health,
            &self.absences,
            self.are_owners_provisional(now),
        );
        self.predecessors.update(now, cluster, health, |vip| {
            self.vips.serves(vip)
                || (cluster.other_owner(vip).is_some() && !self.assignment.is_unserved(vip))
        });
        self.update_backups(now, cluster, health);
        self.claims.observe_lease(LeaseFacts {
            is_draining: cluster.protocol().is_draining(),
            does_eligibility_count: cluster.does_eligibility_count(),
            is_apart: cluster.protocol().alone().is_apart(now),
            may_release_failing: health.has_failing_checks() && cluster.protocol().may_hand_over(),
            loose_until: health.loose_until(),
        });
    }

    /// Whether the first eligibilities are still arriving, so that the view's owners may still
    /// change.
    fn are_owners_provisional(&self, now: Instant) -> bool {
        self.assignment.awaits_eligibilities(now)
    }

    fn survey<'a>(&'a self, now: Instant, cluster: &'a Cluster) -> Survey<'a> {
        Survey {
            cluster,
            vips: &self.vips,
            absences: &self.absences,
            alone: &self.alone,
            meeting: self.pair.meeting(),
            former_owners: &self.former_owners,
            predecessors: &self.predecessors,
            backups: &self.backups,
            are_owners_provisional: self.are_owners_provisional(now),
        }
    }

    /// How long a VIP stays away from an interface whose link has returned. `None` if no other node
    /// has the VIP, or only one of the peers that are `cut_off` from their clients.
    pub(crate) fn failback_delay(
        &self,
        now: Instant,
        cluster: &Cluster,
        cut_off: &[&NodeName],
        name: &PoolName,
        pool: &Pool,
        vip: Vip,
    ) -> Option<Failback> {
        let survey = self.survey(now, cluster);
        let possession = survey.evidence(vip).possession();
        let is_replaced = !cut_off.is_empty() && survey.has_successor(cut_off, name, vip);
        let cut_off = if is_replaced { &[] } else { cut_off };
        let is_with_peer = possession.is_with_peer(cluster.me(), cut_off, |former| {
            survey.is_about_to_serve(former, name, vip)
        });
        if !is_with_peer {
            return None;
        }
        // If the node has lost the whole pool, its claim waits instead.
        let has_part_left = !pool.together && self.claims.has_full_claim(name);
        Some(if has_part_left { pool.effective_failback() } else { Failback::AT_ONCE })
    }

    /// Whether both nodes of a pair serve the VIP, and the peer keeps it by its seniority. If the
    /// peer stops nevertheless, the VIP becomes [`Change::Contested`].
    pub(crate) fn is_about_to_yield(&self, now: Instant, vip: Vip) -> bool {
        self.vips.alone().contains(&vip) && self.pair.does_senior_peer_keep(now, vip)
    }

    /// The interfaces that have to wait for `failback` because of the last call of
    /// [`Self::add_claims`].
    ///
    /// A node forgets such waits with its incarnation. If it then claims a pool for the sake of its
    /// VIPs on one interface, it would also get the VIPs that peers have on another.
    pub(crate) fn take_attracting_interfaces(&mut self) -> BTreeSet<InterfaceName> {
        self.claims.take_attracting_interfaces()
    }

    /// Completes the facts about this host with its claims. Also returns when the result may change
    /// by itself.
    pub(crate) fn add_claims(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        commits: &Commits,
        facts: &NodeEligibility,
    ) -> (NodeEligibility, Instant) {
        if let Some(pause) = cluster.protocol().tuner().pauses().last
            && pause.is_own
            && pause.length > cluster.timing().lease
        {
            self.claims.note_pause(pause.ended);
        }
        let facts = &self.without_waiting_pools(now, cluster, health, &commits.current, facts);
        // The survey borrows all of `self`, although it does not read the claims.
        let mut claims = std::mem::take(&mut self.claims);
        let survey = self.survey(now, cluster);
        let situation = survey.situation(now, health, &commits.current, facts);
        let (mut eligibility, mut expires) = claims.decide(now, &situation, commits, |pool| {
            self.pair.meeting().pool_keeper(pool) == Some(Side::Peer)
        });
        self.claims = claims;
        eligibility.left_out.extend(self.pair.ceded_pools(cluster, &commits.current, facts));
        let waits_for_peers =
            health.withheld_interfaces().next().is_some() || !self.backups.out_pools().is_empty();
        // Each heartbeat of a peer may change whether it is healthier than this node, or whether it
        // will get its VIPs back.
        if !facts.failing.is_empty()
            || self.link_waits.is_running()
            || (waits_for_peers && cluster.has_member_without_lease())
        {
            expires = expires.min(now + cluster.timing().heartbeat);
        }
        (eligibility, expires.min(self.vips.next_retry()))
    }

    /// Leaves out the pools that wait for their owner because this node has lost its own link.
    fn without_waiting_pools(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        generation: &Generation,
        facts: &NodeEligibility,
    ) -> NodeEligibility {
        let desired = &generation.desired;
        self.link_waits.update(now, cluster, health, &self.vips, generation);
        let mut facts = facts.clone();
        for (name, pool) in &desired.pools {
            // A node that is merely cut off remains the last resort, for as long as that lasts.
            let is_last_resort = health.is_cut_off()
                && !pool.addresses.iter().any(|vip| health.has_link_for(pool, *vip));
            if self.link_waits.waits(name)
                && !is_last_resort
                && pool_facts::can_carry(desired, cluster.me(), &facts, pool)
            {
                facts.left_out.insert(name.clone());
            }
        }
        facts
    }

    // ---- Backup scripts ----

    pub(crate) fn backup_orders(&self) -> BTreeMap<PoolName, BackupOrder> {
        self.backups.orders()
    }

    pub(crate) fn set_backup_scripts(&mut self, pools: BTreeSet<PoolName>) {
        self.backups.set_scripts(pools);
    }

    pub(crate) fn end_backup_order(
        &mut self,
        now: Instant,
        pool: &PoolName,
        order: BackupOrder,
        has_succeeded: bool,
    ) {
        self.backups.end_order(now, pool, order, has_succeeded);
    }

    /// Orders the backup scripts that are due, and withdraws those of pools that this host has got.
    pub(crate) fn update_backups(&mut self, now: Instant, cluster: &Cluster, health: &Health) {
        if self.backups.is_empty() {
            return;
        }
        let mut backups = std::mem::take(&mut self.backups);
        backups.update(now, |pool| self.backup_facts(now, cluster, health, pool));
        self.backups = backups;
    }

    fn backup_facts(
        &self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        name: &PoolName,
    ) -> Option<HostFacts> {
        let generation = cluster.commits()?.current;
        let pool = generation.desired.pools.get(name)?;
        let vips = || pool.addresses.iter().copied();
        let is_here = |vip: Vip| {
            self.vips.serves(vip)
                || self.expected_back.vips().contains(&vip)
                || health.foreign_vips().contains(&vip)
        };
        let declared = generation.desired.nodes.get(cluster.me());
        Some(HostFacts {
            has_address: vips().any(is_here) || self.predecessors.inherited_here().contains(name),
            is_available: declared.is_some_and(|node| is_possible_owner(pool, node))
                && !cluster.protocol().is_draining()
                && vips().any(|vip| health.has_link_for(pool, vip)),
            failing_checks: health.failing_checks(pool).count(),
            are_checks_weighted: pool.if_all_fail == IfAllFail::TakeOver,
            has_master: vips().any(|vip| self.is_with_live_peer(now, cluster, vip)),
        })
    }

    fn is_with_live_peer(&self, now: Instant, cluster: &Cluster, vip: Vip) -> bool {
        let is_assigned_to_peer = cluster.protocol().lease().is_some()
            && !self.are_owners_provisional(now)
            && cluster.other_owner(vip).is_some()
            && self.absences.awaited_node(vip).is_none();
        is_assigned_to_peer || self.pair.peer_vips().is_served(vip)
    }

    // ---- Views ----

    /// Begins to wait for the members that a new view has left out without their goodbye.
    pub(crate) fn begin_absences(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        view: &Arc<View>,
    ) {
        self.absences.begin_for_left_out(now, cluster, health, view);
        self.absences.update(now, cluster, &self.vips);
    }

    /// Notes the VIPs that a new view gives to this node. Returns whether nodes may have served
    /// VIPs before this view.
    pub(crate) fn assign(&mut self, now: Instant, cluster: &Cluster, placed: &PlacedView) -> bool {
        let protocol = cluster.protocol();
        let before = protocol.before().and_then(|before| cluster.placed(before));
        self.vips.unassign_all();
        if protocol.is_member() {
            for (index, ranked) in placed.generation.ranking.vips().iter().enumerate() {
                if placed.placement.owner(index) == Some(cluster.me()) {
                    self.vips.assign(ranked.vip);
                }
            }
        }
        self.assignment.compare_owners(now, before.as_ref(), placed, |vip| {
            self.absences.was_just_served(now, vip)
                || self.alone.is_served_by_others(vip)
                || self.pair.meeting().does_peer_serve(vip)
        });
        let has_owners = placed.placement.has_owners();
        let had_owners = before.is_some_and(|before| before.placement.has_owners());
        self.alone.apply_view(now, protocol, &self.vips, has_owners);
        // A node that has just become a voter sees its first view while others already have the
        // VIPs.
        let is_newcomer = has_owners && !placed.view.configuration().current.contains(cluster.me());
        // The other node of a pair has got its lease without this one, so it has been the sole
        // voter.
        let joins_sole_voter =
            has_owners && protocol.before().is_none() && placed.view.configuration().is_pair();
        let are_vips_served = had_owners
            || is_newcomer
            || joins_sole_voter
            || assignment::does_peer_serve(cluster, placed);
        self.assignment.await_eligibilities(now, cluster, are_vips_served);
        if has_owners {
            self.assignment.hurry_after_minority(now, cluster);
        }
        // A node that has just started does not know whether others served before.
        had_owners || (has_owners && protocol.before().is_none())
    }

    /// Drops the addresses that a commit has removed, because another host may get them soon.
    /// Returns those that were lingering.
    pub(crate) fn forget_undeclared(&mut self, now: Instant, generation: &Generation) -> Vec<Vip> {
        self.assignment.forget_undeclared(generation);
        self.vips.shorten_lingers(now, |vip| !generation.declares(vip))
    }

    /// Learns from the records of all nodes which VIPs are really served.
    pub(crate) fn read_records(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        has_conflict: impl Fn(Vip) -> bool,
    ) {
        self.assignment.read_records(now, cluster, has_conflict);
    }

    // ---- Starting ----

    /// Notes that keepalived has started or stopped on this host.
    pub(crate) fn note_keepalived(&mut self, runs: bool) {
        self.predecessors.note_keepalived(runs);
    }

    /// The assigned VIPs for which no other node can answer any more. `free_vips` counts the probes
    /// that have found a VIP free.
    pub(crate) fn plan_starts(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        free_vips: u64,
    ) -> Option<Round> {
        self.left_to_partner = self.pair.kept_by_unleased_peer(now, cluster, health, &self.vips);
        if self.vips.starting().is_empty() {
            return None;
        }
        let view = cluster.protocol().accepted();
        let inputs = RoundInputs {
            view: view.map(|view| view.id()),
            absences: self.absences.version(),
            free_vips,
        };
        if !self.assignment.begin_round(now, inputs) {
            return None;
        }
        let view = view?;
        let released =
            assignment::released_vips(now, cluster, view, &self.vips, self.alone.allowed());
        let mut round = Round {
            starts: Vec::new(),
            is_complete: released.len() == self.vips.starting().len(),
            inputs,
        };
        for vip in released {
            if self.waits_for_peer(cluster.me(), vip) {
                continue;
            }
            let previous = cluster.previous_owner(vip);
            let needs_probe = self.needs_probe(now, cluster, vip, previous);
            if self.left_to_partner.contains(&vip)
                || (needs_probe && self.predecessors.delays_start(now, cluster, vip))
            {
                round.is_complete = false;
                continue;
            }
            let Some(attachment) = attachment_in(cluster, health, view, vip) else {
                round.is_complete = false;
                continue;
            };
            round.starts.push(VipStart {
                vip,
                attachment,
                lease: Lease::OfView,
                needs_probe,
                from: self.absences.awaited_node(vip).or(previous).cloned(),
            });
        }
        Some(round)
    }

    /// Whether a foreign host may have the VIP, because no node is known to have served it.
    fn needs_probe(
        &self,
        now: Instant,
        cluster: &Cluster,
        vip: Vip,
        previous_owner: Option<&NodeName>,
    ) -> bool {
        if self.predecessors.may_have(cluster, vip) {
            return true;
        }
        let had_owner = previous_owner.is_some() || self.assignment.is_handed_over(now, vip);
        let was_unserved = !had_owner || self.assignment.is_unserved(vip);
        was_unserved && !self.pair.peer_vips().was_served(vip)
    }

    /// If this node already serves the VIP without a view, it continues under the view's lease
    /// without a gap. If the view wants another attachment, the VIP stops, so that it can start
    /// again.
    pub(crate) fn switch_to_view_lease(&mut self, start: &VipStart) -> Vec<Change> {
        let Some(serving) = self.vips.get(start.vip) else { return Vec::new() };
        debug_assert!(
            self.vips.alone().contains(&start.vip),
            "a VIP under the view's lease is not planned"
        );
        if !serving.attachment.is_same(&start.attachment) {
            return changes::release(&mut self.vips, vec![start.vip]);
        }
        self.vips.switch_to_view_lease(start.vip);
        vec![Change::Contested(vec![start.vip])]
    }

    pub(crate) fn start(&mut self, start: &VipStart) {
        debug_assert!(!self.vips.serves(start.vip));
        match start.lease {
            Lease::OfView => self.vips.start(start.vip, start.attachment.clone()),
            Lease::Own => self.vips.start_alone(start.vip, start.attachment.clone()),
        }
    }

    /// Comes after all starts of a round were tried.
    pub(crate) fn end_starts(&mut self, now: Instant, round: &Round) {
        self.assignment.end_round(now, round, self.vips.starting().len());
    }

    // ---- Stopping ----

    /// Makes the served VIPs agree with the accepted view: stops those of other owners, and adapts
    /// the attachment of the rest.
    pub(crate) fn stop_moved(&mut self, cluster: &Cluster, health: &Health) -> Vec<Change> {
        let mut changes = Vec::new();
        let Some(view) = cluster.protocol().accepted() else { return changes };
        let served: Vec<Vip> = self.vips.served_addresses().collect();
        for vip in served {
            if cluster.owner(vip) == Some(cluster.me()) {
                changes.extend(self.adapt_attachment(
                    cluster,
                    vip,
                    attachment_in(cluster, health, view, vip),
                ));
            } else if !alone::keeps_while_joining(
                cluster,
                health,
                self.pair.meeting(),
                &self.vips,
                vip,
            ) {
                let is_declared = cluster.pool_of(vip).is_some();
                changes.extend(self.stop(
                    cluster,
                    vip,
                    if is_declared { StopCause::Moved } else { StopCause::Undeclared },
                ));
            }
        }
        changes
    }

    /// A VIP that stays on this node changes its attach mode without a gap. For another interface
    /// or MAC address, it stops and starts again.
    fn adapt_attachment(
        &mut self,
        cluster: &Cluster,
        vip: Vip,
        wanted: Option<Attachment>,
    ) -> Option<Change> {
        let present = &self.vips.get(vip)?.attachment;
        match wanted {
            Some(wanted) if wanted.is_same(present) => None,
            Some(wanted) if wanted.interface == present.interface && wanted.mac == present.mac => {
                self.vips.change_attach_mode(vip, wanted);
                Some(Change::Reattached)
            }
            _ => {
                let stopped = self.stop(cluster, vip, StopCause::Restarts);
                self.vips.assign(vip);
                stopped
            }
        }
    }

    /// Stops all VIPs that need the lease of a view.
    pub(crate) fn stop_leased(&mut self, cluster: &Cluster) -> Vec<Change> {
        let leased: Vec<Vip> =
            self.vips.served_addresses().filter(|vip| !self.vips.alone().contains(vip)).collect();
        let mut changes = Vec::new();
        for vip in leased {
            changes.extend(self.stop(cluster, vip, StopCause::LeaseLost));
        }
        debug_assert_eq!(self.vips.count(), self.vips.alone().len());
        changes
    }

    fn stop(&mut self, cluster: &Cluster, vip: Vip, cause: StopCause) -> Option<Change> {
        let mut attachment = self.vips.stop(vip)?;
        // A commit may have changed these times since the VIP started.
        if let Some(pool) = cluster.pool_of(vip) {
            attachment.linger = pool.linger();
            attachment.accepts = pool.accepts();
        }
        Some(Change::Stopped(Stopped { vip, attachment, cause }))
    }

    /// Forgets the assignments and claims of an incarnation that has ended. Only VIPs that have
    /// open connections or are expected back keep lingering.
    pub(crate) fn start_over(&mut self, has_connections: impl Fn(Vip) -> bool) {
        self.vips.cancel_lingers(|vip| {
            !has_connections(vip) && !self.expected_back.vips().contains(&vip)
        });
        self.vips.unassign_all();
        self.claims.start_over();
    }

    // ---- Lingering: the host accepts a stopped VIP's traffic, but answers no ARP request ----

    /// Decides for how long a VIP that has just stopped lingers.
    pub(crate) fn begin_linger(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        stopped: &Stopped,
        has_connections: bool,
    ) {
        let Stopped { vip, ref attachment, cause } = *stopped;
        if self.is_still_awaited(now, cluster, health, vip) {
            self.expected_back.resume(vip);
        }
        // In the other modes, a stop does not take the address off the host.
        if attachment.attach != Attach::Interface {
            return;
        }
        let until = match cause {
            _ if has_connections => Some(now + attachment.linger),
            StopCause::Undeclared => None,
            _ if self.expected_back.vips().contains(&vip) => self.expected_back.until(vip),
            StopCause::EndsAlone | StopCause::LeaseLost => None,
            StopCause::Moved | StopCause::Restarts => {
                if attachment.accepts.is_zero() {
                    None
                } else if health.fails_for(cluster, vip) {
                    Some(now + attachment.accepts.min(MAX_LINGER_IF_FAILING))
                } else {
                    Some(now + attachment.accepts)
                }
            }
        };
        if let Some(until) = until {
            self.vips.linger(vip, until);
        }
    }

    /// Whether the peers keep a VIP free that this node has just stopped.
    fn is_still_awaited(&self, now: Instant, cluster: &Cluster, health: &Health, vip: Vip) -> bool {
        let me = cluster.me();
        if !self.expected_back.is_in_time(now, vip) || self.absences.awaited_node(vip) != Some(me) {
            return false;
        }
        let goes_to_peer = self
            .served_alone(cluster)
            .is_some_and(|group| group.owner(vip).is_some_and(|owner| owner != me));
        !goes_to_peer && !cluster.protocol().is_draining() && !health.fails_for(cluster, vip)
    }

    pub(crate) fn end_linger_by(&mut self, vip: Vip, by: Instant) {
        self.vips.end_linger_by(vip, by);
    }

    /// Ends the linger of VIPs with `spread` of whose clients this node serves a share. The host
    /// accepts their traffic anyway.
    pub(crate) fn end_linger_of_shared(&mut self, now: Instant, shared: &BTreeSet<Vip>) {
        /// The address may be new on `lo`, and the kernel needs a moment to add its route.
        const OVERLAP: Duration = Duration::from_secs(1);
        self.vips.shorten_lingers(now + OVERLAP, |vip| shared.contains(&vip));
    }

    /// Shortens the linger of VIPs whose service fails here, and returns them.
    pub(crate) fn end_linger_of_failing(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
    ) -> Vec<Vip> {
        self.vips.shorten_lingers(now + MAX_LINGER_IF_FAILING, |vip| health.fails_for(cluster, vip))
    }

    /// Ends the linger of VIPs whose time is over, and of those that are no longer expected back.
    pub(crate) fn end_lingering(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        has_connections: impl Fn(Vip) -> bool,
    ) {
        let will_return = |vip: Vip| {
            let is_own = self.absences.awaited_node(vip) == Some(cluster.me())
                || self.vips.starting().contains(&vip);
            is_own && !health.fails_for(cluster, vip)
        };
        for vip in self.expected_back.update(now, &self.vips, will_return) {
            if !has_connections(vip) {
                self.vips.end_linger_by(vip, now);
            }
        }
        self.vips.expire_lingers(now);
    }

    // ---- Absences ----

    /// Notes which VIPs the peers keep free for this node, whose incarnation has ended unplanned.
    pub(crate) fn begin_own_absence(&mut self, now: Instant, cluster: &Cluster, health: &Health) {
        let protocol = cluster.protocol();
        let Some(view) = protocol.accepted() else { return };
        // Peers also wait for VIPs that this node has not started yet.
        let is_awaited = self.awaited().values().any(|node| node == cluster.me());
        let has_vips = !self.vips.holds_nothing() || is_awaited;
        if !has_vips || protocol.is_draining() {
            return;
        }
        for (vip, wait) in self.absences.begin_own(cluster, health, view) {
            if self.vips.serves(vip) {
                self.expected_back.add(now, vip, protocol.tuner().last_leased_at(), wait);
            }
        }
    }

    /// Stops waiting for any node, because this one has joined another cluster.
    pub(crate) fn forget_absences(&mut self) {
        self.absences.clear();
    }

    /// Reads whether a peer waits for this node. If so, returns for how long the peer has missed
    /// it.
    pub(crate) fn receive_heartbeat(
        &mut self,
        cluster: &Cluster,
        received: Received<'_>,
    ) -> Option<Duration> {
        self.pair.receive_heartbeat(cluster, received);
        self.absences.receive(cluster.me(), received.from, received.messages(Kind::Awaiting).next())
    }

    /// The message that tells an absent peer, or all of them, that this node still waits.
    pub(crate) fn awaiting_message(&self, me: &NodeName, to: Option<&NodeName>) -> Option<Vec<u8>> {
        self.absences.message(me, to)
    }

    // ---- Without a quorum ----

    /// Whether the node could keep all its VIPs without a view.
    pub(crate) fn serves_only_available(&self) -> bool {
        self.vips.count() <= self.may_be_alone().len()
            && self.vips.served_addresses().all(|vip| self.may_be_alone().contains(&vip))
    }

    /// After a lapse of the view's lease, keeps the served VIPs of `available` pools under the
    /// node's own lease.
    pub(crate) fn continue_without_quorum(&mut self, now: Instant, cluster: &Cluster) {
        if cluster.protocol().alone().keeps_vips_after_lapse(now) {
            self.vips.switch_to_own_lease(self.alone.allowed());
        }
    }

    /// Stops the VIPs that this node should no longer serve without a view.
    pub(crate) fn update_alone(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
        actions: &mut Vec<Action>,
    ) -> Vec<Change> {
        self.pair.weigh_reports(now, cluster, health, self.alone.allowed());
        self.alone.update(now, cluster, health, &self.pair, &mut self.vips, actions)
    }

    /// The VIPs that this node should start without a view.
    pub(crate) fn plan_starts_alone(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
    ) -> Vec<VipStart> {
        let mut starts = Vec::new();
        for (vip, attachment) in
            self.alone.vips_to_take(now, cluster, health, &self.pair, &self.vips)
        {
            let may_have_successor = self.expected_back.until(vip).is_none();
            if may_have_successor && link_waits::listens_for_successor(now, cluster, health, vip) {
                continue;
            }
            if may_have_successor && link_waits::listens_after_start(now, cluster, health, vip) {
                continue;
            }
            let from = cluster.owner(vip).cloned();
            let needs_probe = self.needs_probe(now, cluster, vip, from.as_ref());
            if needs_probe && self.predecessors.delays_start(now, cluster, vip) {
                continue;
            }
            // No view shows the moves between a leader and a stale node.
            let sharer = self.pair.role(now, cluster).and(cluster.partner());
            let from = sharer.cloned().or(from);
            starts.push(VipStart { vip, attachment, lease: Lease::Own, needs_probe, from });
        }
        starts
    }

    /// The line for the log after a start of VIPs without a view.
    pub(crate) fn note_of_starts_alone(&self, cluster: &Cluster) -> action::LogEntry {
        let mut others = self.served_alone(cluster).map(|served| served.nodes).unwrap_or_default();
        others.remove(cluster.me());
        action::LogEntry::ServesAlone {
            vips: self.vips.alone().len(),
            with: others.into_iter().collect(),
        }
    }

    pub(crate) fn renew_own_lease(&mut self, now: Instant, cluster: &Cluster) {
        // The own lease begins before that of the view ends, so that the kernel has no gap.
        let is_needed = !self.vips.alone().is_empty()
            || (cluster.protocol().alone().has_quorum_just_stopped(now)
                && !self.vips.serves_nothing());
        self.alone.renew_lease(now, cluster.timing(), is_needed);
    }

    /// Stops everything that is served without a view.
    pub(crate) fn stop_alone(&mut self) -> Vec<Change> {
        alone::stop_all(&mut self.vips)
    }

    /// The messages that tell the other node of a pair which VIPs this node brings to a meeting.
    pub(crate) fn standing_messages(&self, now: Instant, cluster: &Cluster) -> Vec<Vec<u8>> {
        if self.may_be_alone().is_empty() {
            return Vec::new();
        }
        self.pair.standing_messages(now, cluster, &self.vips, self.alone.left_to_stale_peer())
    }

    // ---- Beacons: a pair without heartbeats ----

    /// Whether this node exchanges beacons, or has to begin.
    pub(crate) fn needs_beacons(&self, now: Instant, cluster: &Cluster) -> bool {
        self.pair.beacons().is_active()
            || (!self.may_be_alone().is_empty() && cluster.misses_partner(now))
    }

    pub(crate) fn next_beacon_deadline(&self) -> Instant {
        self.pair.beacons().next_deadline()
    }

    /// The MAC addresses from which the peer's beacons arrive.
    pub(crate) fn beacon_macs(&self) -> impl Iterator<Item = MacAddr> {
        self.pair.beacons().peer_macs()
    }

    /// Reads a frame if it is a beacon. Returns whether [`Self::beacon_macs`] has grown.
    pub(crate) fn receive_beacon(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        interface: &InterfaceName,
        bytes: &[u8],
    ) -> bool {
        if self.may_be_alone().is_empty() {
            return false;
        }
        self.pair.receive_beacon(now, cluster, interface, bytes)
    }

    /// Notes a frame if it is the peer's reply to a ping.
    pub(crate) fn receive_frame(&mut self, frame: &Frame) {
        self.pair.receive_frame(frame);
    }

    /// The beacons and pings that are due.
    pub(crate) fn poll_beacons(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
    ) -> Option<Action> {
        let frames = self.pair.poll_beacons(now, cluster, health, &self.vips, self.alone.allowed());
        if frames.is_empty() { None } else { Some(Action::Beacons(frames)) }
    }

    // ---- The kernel ----

    pub(crate) fn is_fence_release_due(&self, now: Instant) -> bool {
        now >= self.fence.next_deadline()
    }

    /// Determines the VIPs that the fence covers. Returns those that it no longer covers.
    pub(crate) fn update_fence(
        &mut self,
        now: Instant,
        cluster: &Cluster,
        health: &Health,
    ) -> Vec<Vip> {
        let released = self.fence.update(now, cluster, health, &self.vips);
        self.predecessors.find_occupied(cluster, health);
        self.alone.find_allowed(cluster, self.fence.guarded());
        released
    }

    pub(crate) fn mark_attached(&mut self, vips: &[Vip]) {
        for vip in vips {
            self.vips.set_attached(*vip, true);
        }
    }

    /// Returns those of these VIPs that are served and were not announced before.
    pub(crate) fn mark_announced(&mut self, vips: Vec<Vip>) -> Vec<(Vip, Attachment)> {
        vips.into_iter().filter_map(|vip| Some((vip, self.vips.announce(vip)?.clone()))).collect()
    }

    /// Has the host add VIPs again that another program removed. The fence stays open for them.
    pub(crate) fn attach_again(&mut self, vips: &[Vip]) {
        for vip in vips {
            self.vips.set_attached(*vip, false);
            self.vips.start_again(*vip);
        }
    }

    pub(crate) fn mark_refused(&mut self, now: Instant, refused: Vec<(Vip, String)>) {
        for (vip, _) in &refused {
            self.vips.set_attached(*vip, false);
        }
        self.vips.refuse(now, refused);
    }

    /// Starts VIPs again that the kernel refused a while ago, unless a view has moved them to
    /// another node.
    pub(crate) fn end_refusals(&mut self, now: Instant) {
        for vip in self.vips.end_refusals(now) {
            if !self.vips.attached().contains(&vip) {
                self.vips.start_again(vip);
            }
        }
    }

    /// Ends the delay of refused VIPs in these subnets.
    pub(crate) fn retry_refused_in(&mut self, now: Instant, subnets: &[IpNet]) {
        self.vips
            .retry_refused(now, |vip| subnets.iter().any(|subnet| subnet.contains(&vip.address())));
    }

    /// Ends the delays that earlier faults have caused, because an operator wants the VIPs back
    /// now.
    pub(crate) fn end_backoffs(&mut self, now: Instant) {
        self.vips.retry_refused(now, |_| true);
        self.claims.end_damping();
        self.backups.retry_failed();
    }

    // ---- The disk ----

    /// Adds an action for each thing that has changed and that the next run of the daemon should
    /// know.
    pub(crate) fn save(&mut self, now: Instant, actions: &mut Vec<Action>) {
        actions.extend(self.claims.take_unsaved_damping(now).map(Action::Damped));
        actions.extend(self.former_owners.take_unsaved().map(Action::Owners));
    }

    pub(crate) fn note_restart(&mut self, now: Instant) {
        self.claims.note_restart(now);
    }

    pub(crate) fn restore_damping(&mut self, now: Instant, damped: BTreeMap<PoolName, Instant>) {
        self.claims.restore_damping(now, damped);
    }

    pub(crate) fn restore_former_owners(&mut self, owners: Owners) {
        self.former_owners.restore(owners);
    }

    pub(crate) fn restore_lingering(&mut self, vips: &BTreeMap<Vip, Instant>) {
        for (vip, until) in vips {
            self.vips.linger(*vip, *until);
        }
    }

    /// Forgets nodes that are no longer peers.
    pub(crate) fn retain_peers(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.absences.retain_peers(is_peer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Limits;
    use crate::fixture::{SingleNode, vip};

    const POOL: &str = "addresses: [10.99.0.100]";

    #[test]
    fn new_vip_waits_for_its_probe() {
        let SingleNode { now, cluster, health, mut ownership } = SingleNode::new(POOL);
        let round = ownership.plan_starts(now, &cluster, &health, 0).unwrap();
        assert!(matches!(round.starts[..], [VipStart { needs_probe: true, from: None, .. }]));
        ownership.end_starts(now, &round);
        assert!(ownership.plan_starts(now, &cluster, &health, 0).is_none(), "nothing has changed");
        assert!(ownership.plan_starts(now, &cluster, &health, 1).is_some(), "a probe has ended");
    }

    #[test]
    fn view_cannot_assign_a_forbidden_vip() {
        let SingleNode { now, cluster, mut health, mut ownership } = SingleNode::new(POOL);
        health.set_limits(&cluster, Limits { prefixes: Some(Vec::new()), ..Limits::default() });
        assert!(ownership.plan_starts(now, &cluster, &health, 0).unwrap().starts.is_empty());
    }

    #[test]
    fn attach_mode_changes_without_a_stop() {
        let mut node = SingleNode::serving(POOL);
        let changes = node.commit("addresses: [10.99.0.100], attach: loopback");
        assert!(matches!(changes[..], [Change::Reattached]), "{changes:?}");
        assert!(node.ownership.vips().serves(vip("10.99.0.100")));
    }

    #[test]
    fn removed_vip_stops_and_stays_fenced() {
        let mut node = SingleNode::serving(POOL);
        let changes = node.commit("addresses: [10.99.0.101]");
        assert!(
            matches!(changes[..], [Change::Stopped(Stopped { cause: StopCause::Undeclared, .. })]),
            "{changes:?}"
        );
        assert!(node.ownership.guarded().contains(&vip("10.99.0.100")));
        let later = node.ownership.next_deadline();
        assert_eq!(
            node.ownership.update_fence(later, &node.cluster, &node.health),
            [vip("10.99.0.100")]
        );
    }

    #[test]
    fn lost_lease_lingers_only_for_connections() {
        for has_connections in [false, true] {
            let SingleNode { now, cluster, health, mut ownership } = SingleNode::serving(POOL);
            let [Change::Stopped(stopped)] = &ownership.stop_leased(&cluster)[..] else {
                panic!("one VIP stops")
            };
            ownership.begin_linger(now, &cluster, &health, stopped, has_connections);
            ownership.start_over(|_| has_connections);
            assert!(ownership.vips().holds_nothing());
            assert_eq!(ownership.vips().lingering().count(), usize::from(has_connections));
        }
    }
}
