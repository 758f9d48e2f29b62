//! Turns the difference between two reports of the engine into records for the history.
//!
//! In: reports, snapshots, takeovers, results of checks. Out: [`Record`]s that this node writes.
//! Not here: where they go (`history_writer`).
//!
//! The new owner records a move, and each node its own drains, checks and lost leases. Whatever all
//! nodes see, such as a death, they record in the order of their names: each waits a moment longer,
//! and writes nothing if another has already.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;

use super::move_cause::MoveCause;
use super::pauses::PauseWatch;
use super::router_lags::RouterLags;
use crate::segment::takeover_clock::{Handover, MARGIN, Takeover};
use rendezvip_core::digest::Digest;
use rendezvip_core::engine::report::Report;
use rendezvip_core::history::record::End;
use rendezvip_core::history::{Journal, Kind, Record, VipList};
use rendezvip_core::manifest::desired::{Attach, Pool};
use rendezvip_core::membership::protocol::is_same_run;
use rendezvip_core::membership::view::View;
use rendezvip_core::name::{CheckName, InterfaceName, NodeName, PoolName};
use rendezvip_core::note::Reason;
use rendezvip_core::revision::Revision;
use rendezvip_core::source::problem::Problem;
use rendezvip_core::status::condition::{ConditionType, Truth};
use rendezvip_core::status::snapshot::{MemberState, Snapshot, VipState, VipStatus};
use rendezvip_core::status::wall_time::WallTime;
use rendezvip_core::time::Instant;
use rendezvip_core::vip::Vip;

/// How much longer each node waits than the one before it by name.
const RANK_DELAY: Duration = Duration::from_millis(700);
/// Shorter pauses without an owner belong to a move.
const UNSERVED_AFTER: Duration = Duration::from_secs(2);
/// Replaces `UNSERVED_AFTER` for VIPs that had no owner since this daemon started, or since a
/// commit declared them: their service may still start.
const NEVER_SERVED_AFTER: Duration = Duration::from_secs(60);
/// A shorter loss of the majority is no event: a death in a cluster of two looks the same for a
/// moment.
const NO_MAJORITY_AFTER: Duration = Duration::from_secs(1);
/// Replaces `NO_MAJORITY_AFTER` for a node that has had no majority since its start: the others may
/// start a little later.
const NO_MAJORITY_AT_START: Duration = Duration::from_secs(60);
/// A node that is back is in a view within this time.
const RETURN_TIME: Duration = Duration::from_secs(10);
/// A node that is back has told its peers within this time if it had only paused.
const OWN_WORD: Duration = Duration::from_secs(3);
/// A foreign host with the address of a VIP may announce itself only now and then. The alert for it
/// has the same window.
const CLAIM_PAUSE: Duration = Duration::from_secs(600);
/// Two nodes notice a new revision within this time, by their clocks.
const MAX_SKEW_MS: u64 = 1_000;
/// All nodes have recorded a change of the declared VIPs within this time.
const SAME_CHANGE_MS: u64 = 10_000;
/// Maximum size of the VIPs in one record, so that a heartbeat can carry it.
const MAX_VIP_BYTES: usize = 300;

/// VIPs with one record: their pool, the incarnation that had them, whether the outage was
/// measured, and whether there was no majority.
type Move = (PoolName, Option<(NodeName, u64)>, bool, bool);

/// VIPs with one record: their pool, their last owner, and why they have none.
type Lost = (PoolName, Option<NodeName>, String);

/// VIPs with one record: their pool, who claims them, and since when.
type ForeignClaims = (PoolName, String, Instant);

/// A record of an event that other nodes see too.
#[derive(Debug)]
struct Proposal {
    due: Instant,
    record: Record,
}

/// The facts by which the next report is judged.
#[derive(Debug)]
pub struct Observer {
    me: NodeName,
    last: Option<Arc<Report>>,
    /// The VIPs of the last snapshot.
    vips: Arc<Vec<VipStatus>>,
    /// The last established view.
    view: Option<Arc<View>>,
    /// The declared state that runs. Commits that do not change it are no event.
    running: Option<Digest>,
    /// Whether the running manifests last came from a commit, and not from a directory.
    runs_commit: bool,
    refused: String,
    proposals: Vec<Proposal>,
    /// The wall clock when the daemon's clock showed zero, by the last moment.
    zero_ms: Option<i64>,
    takeovers: Vec<Takeover>,
    /// Checks that have passed once, and whether each passes now.
    checks: BTreeMap<CheckName, bool>,
    /// Claims of foreign hosts, each with the time of the latest one.
    claims: BTreeMap<Vip, (ForeignClaims, Instant)>,
    /// The last owner of each VIP.
    owners: BTreeMap<Vip, NodeName>,
    /// VIPs that lost their owner, since when, and whether that is recorded.
    unserved: BTreeMap<Vip, (Instant, bool)>,
    drained: bool,
    /// Interfaces of this node that can carry VIPs, and whether each is up.
    interfaces: BTreeMap<InterfaceName, bool>,
    has_bad_link: bool,
    router_lags: RouterLags,
    /// Nodes that are not heard, or were not a moment ago: when they were last heard, and when they
    /// were heard again.
    silent: BTreeMap<NodeName, (Instant, Option<Instant>)>,
    /// When members of the last established view said goodbye. Without a majority, the next view
    /// comes only with their return.
    goodbyes: BTreeMap<NodeName, Instant>,
    /// When this node first saw the present incarnation of each member in an established view.
    member_since: BTreeMap<NodeName, Instant>,
    /// Since when too few nodes are heard, and whether that is recorded.
    too_few: Option<(Instant, bool)>,
    pauses: PauseWatch,
}

/// The common cause of all records about the end of an incarnation.
fn incarnation(name: &NodeName, epoch: u64) -> String {
    format!("{name}@{epoch}")
}

/// Whether the record tells of the end of a peer's incarnation.
const fn is_end(record: &Record) -> bool {
    matches!(record.kind, Kind::Died | Kind::Left)
}

/// The key of the record that a node joined.
fn joined(incarnation: &str) -> String {
    format!("joined {incarnation}")
}

/// The last incarnation of a node that joined.
fn last_incarnation(name: &NodeName, journal: &Journal) -> Option<String> {
    let is_its =
        |record: &&Record| record.kind == Kind::Joined && record.node.as_ref() == Some(name);
    Some(journal.newest().find(is_its)?.key.strip_prefix(&joined(""))?.to_owned())
}

/// The last incarnation of this node, `me`, if it did not record that it was stopped. Its peers may
/// take a crash for a stop.
pub fn interrupted_incarnation(me: &NodeName, journal: &Journal) -> Option<String> {
    let incarnation = last_incarnation(me, journal)?;
    let is_own_stop = |record: &Record| record.kind == Kind::Left && record.key == incarnation;
    let was_stopped =
        journal.records().any(|(log, _, record)| log.node == *me && is_own_stop(record));
    (!was_stopped).then_some(incarnation)
}

/// Records that the other nodes lack about the end of `incarnation`, the last one of `me`, which
/// was alive at `last_alive`. If no node saw that end, all of them failed, and so did those that
/// are still `missing`.
pub fn unseen_ends(
    me: &NodeName,
    incarnation: String,
    last_alive: WallTime,
    missing: &[NodeName],
    journal: &Journal,
) -> Vec<Record> {
    if journal.has(&Kind::Died, &incarnation) {
        return Vec::new();
    }
    if let Some(left) =
        journal.newest().find(|record| record.kind == Kind::Left && record.key == incarnation)
    {
        return vec![end(me, incarnation, left.at, Kind::Died, End::Crashed.as_str())];
    }
    let has_ended = |incarnation: &String| {
        [Kind::Died, Kind::Left].iter().any(|kind| journal.has(kind, incarnation))
    };
    let missing = missing.iter().filter_map(|name| Some((name, last_incarnation(name, journal)?)));
    let ended = std::iter::once((me, incarnation))
        .chain(missing.filter(|(_, incarnation)| !has_ended(incarnation)));
    ended
        .map(|(name, incarnation)| {
            end(name, incarnation, last_alive, Kind::Died, End::Unseen.as_str())
        })
        .collect()
}

/// A record about the end of an incarnation. All nodes give it the same key, and it causes what
/// follows.
pub fn end(name: &NodeName, incarnation: String, at: WallTime, kind: Kind, reason: &str) -> Record {
    Record {
        key: incarnation.clone(),
        cause: incarnation,
        ..Record::new(at, kind, Some(name)).because(reason)
    }
}

impl Observer {
    /// Nothing has happened yet.
    pub fn new(me: NodeName) -> Self {
        Self {
            me,
            last: None,
            vips: Arc::default(),
            view: None,
            running: None,
            runs_commit: false,
            refused: String::new(),
            proposals: Vec::new(),
            zero_ms: None,
            takeovers: Vec::new(),
            checks: BTreeMap::new(),
            claims: BTreeMap::new(),
            owners: BTreeMap::new(),
            unserved: BTreeMap::new(),
            drained: false,
            interfaces: BTreeMap::new(),
            has_bad_link: false,
            router_lags: RouterLags::default(),
            silent: BTreeMap::new(),
            goodbyes: BTreeMap::new(),
            member_since: BTreeMap::new(),
            too_few: None,
            pauses: PauseWatch::default(),
        }
    }

    /// This node took VIPs. The next report says why.
    pub fn took(&mut self, takeovers: Vec<Takeover>) {
        self.takeovers.extend(takeovers);
    }

    /// The incarnation of this node in the last established view.
    fn my_incarnation(&self) -> String {
        let member = self.view.as_ref().and_then(|view| view.members().get(&self.me));
        incarnation(&self.me, member.map_or(0, |member| member.epoch))
    }

    /// The cause of all that follows from a lost lease. Empty if this node has had none since its
    /// start.
    fn incarnation_in_view(&self) -> String {
        if self.view.is_some() { self.my_incarnation() } else { String::new() }
    }

    /// An operator drained this node, or ended that.
    pub fn drained(&mut self, at: WallTime, drained: bool) -> Option<Record> {
        if std::mem::replace(&mut self.drained, drained) == drained {
            return None;
        }
        let kind = if drained { Kind::Drained } else { Kind::Resumed };
        let cause = if drained { self.my_incarnation() } else { String::new() };
        Some(Record { cause, ..Record::new(at, kind, Some(&self.me)) })
    }

    /// The result of a check of this node, and for how long the service may have failed. A check
    /// fails until its first success, which is no event.
    pub fn checked(
        &mut self,
        at: WallTime,
        check: &CheckName,
        passes: bool,
        failing_for: Option<Duration>,
    ) -> Option<Record> {
        let passed = match self.checks.get_mut(check) {
            Some(passed) => std::mem::replace(passed, passes),
            None if passes => return self.checks.insert(check.clone(), true).and(None),
            None => return None,
        };
        if passed == passes {
            return None;
        }
        let kind = if passes { Kind::CheckPassed } else { Kind::CheckFailed };
        let cause = if passes { String::new() } else { self.my_incarnation() };
        let unanswered_ms = if passes { None } else { failing_for.map(rounded_up) };
        Some(Record {
            cause,
            unanswered_ms,
            ..Record::new(at, kind, Some(&self.me)).because(check.as_str())
        })
    }

    /// The records that follow from a new report.
    pub fn observe(&mut self, moment: Moment<'_>, journal: &Journal) -> Vec<Record> {
        let Moment { now, report, snapshot, .. } = moment;
        let mut records = Vec::new();
        self.correct_times(&moment);
        self.listen(&moment);
        let lapse = self.lapse(&moment);
        records.extend(self.pauses.observe(now, report, lapse, |at| moment.wall(at)));
        // The others no longer talk to a node that a commit has removed.
        if !moment.is_removed(&self.me) {
            records.extend(self.majority(&moment, journal));
        }
        records.extend(self.claimed(&moment));
        records.extend(self.interfaces(&moment));
        records.extend(self.links(&moment));
        let established = if report.established { report.view.clone() } else { None };
        if let Some(view) = &established {
            self.members(&moment, view, journal);
            self.commits(&moment, view, journal);
            self.forget_free_addresses(&moment);
            self.unserved(&moment, view, journal);
        }
        // A move belongs to the view in which it happened, and the cause of that view is known by
        // now.
        records.extend(self.moves(&moment));
        records.extend(self.router_lags.observe(&moment));
        let is_new = !Arc::ptr_eq(&self.vips, &snapshot.vips);
        if is_new {
            for vip in snapshot.vips.iter() {
                if let Some(owner) = &vip.actual
                    && self.owners.get(&vip.vip) != Some(owner)
                {
                    self.owners.insert(vip.vip, owner.clone());
                }
            }
        }
        self.last = Some(report.clone());
        if established.is_some() {
            self.vips.clone_from(&snapshot.vips);
        }
        self.view = established.or(self.view.take());
        // The revision may run for weeks, and other nodes recorded that.
        let is_known = |record: &Record| moment.has_history || record.kind != Kind::Activated;
        let may_be_pause = |record: &Record| {
            if !is_end(record) || report.patience().is_zero() {
                return false;
            }
            let Some(name) = &record.node else { return false };
            self.silent.get(name).and_then(|(_, back)| *back).is_some_and(|at| now < at + OWN_WORD)
        };
        let due = self.proposals.extract_if(.., |it| {
            it.due <= now && is_known(&it.record) && !may_be_pause(&it.record)
        });
        let was_pause = |record: &Record| is_end(record) && journal.has(&Kind::Paused, &record.key);
        let due = due.map(|proposal| proposal.record);
        records.extend(
            due.filter(|record| !journal.has(&record.kind, &record.key) && !was_pause(record)),
        );
        records
    }

    /// Records an event that every member of `view` sees.
    fn propose(&mut self, now: Instant, view: &View, record: Record) {
        let rank = view.members().keys().take_while(|name| **name != self.me).count();
        let rank = u32::try_from(rank).unwrap_or(u32::MAX);
        self.proposals.push(Proposal { due: now + RANK_DELAY.saturating_mul(rank), record });
    }

    /// This node may have learned the time of the cluster, or somebody set its clock. What waits to
    /// be recorded has the time of before.
    fn correct_times(&mut self, moment: &Moment<'_>) {
        let zero_ms = moment
            .wall_ms
            .cast_signed()
            .saturating_sub((moment.now.as_micros() / 1_000).cast_signed());
        let later_by =
            self.zero_ms.replace(zero_ms).map_or(0, |before| zero_ms.saturating_sub(before));
        for Proposal { record, .. } in &mut self.proposals {
            record.at =
                WallTime::from_millis(record.at.as_millis().saturating_add_signed(later_by));
        }
    }

    /// Notes which nodes are not heard. Without a majority no view tells of their end before they
    /// are back.
    fn listen(&mut self, moment: &Moment<'_>) {
        let Moment { now, report, .. } = *moment;
        // After a goodbye, silence tells nothing.
        let has_left = |name: &&NodeName| {
            report.nodes.get(*name).is_some_and(|known| known.state == MemberState::Left)
        };
        for name in self.view.iter().flat_map(|view| view.members().keys()).filter(has_left) {
            self.goodbyes.entry(name.clone()).or_insert(now);
        }
        for name in report.missing.iter().filter(|name| !has_left(name)) {
            let heard_at = report.nodes.get(name).and_then(|known| known.heard_at).unwrap_or(now);
            self.silent.entry(name.clone()).or_insert((heard_at, None)).1 = None;
        }
        let is_recent = |back: &mut Option<Instant>| now < *back.get_or_insert(now) + RETURN_TIME;
        self.silent.retain(|name, (_, back)| report.missing.contains(name) || is_recent(back));
    }

    /// This node lost its lease.
    fn lapse(&self, moment: &Moment<'_>) -> Option<Record> {
        let last = self.last.as_ref().filter(|last| last.lapses < moment.report.lapses)?;
        let served = last.attached.difference(&moment.report.attached).count();
        if served == 0 && moment.is_removed(&self.me) {
            return None;
        }
        let mut reason = "it stalled or reached no quorum".to_owned();
        if served > 0 {
            reason += &format!("; {} stopped", rendezvip_core::vip::count(served));
        }
        if let Some(missing) = moment.missing_address(&self.me) {
            reason = format!("{missing}; {reason}");
        }
        Some(end(&self.me, self.my_incarnation(), moment.wall(moment.now), Kind::Lapsed, &reason))
    }

    /// This node has no quorum, or hears one again.
    fn majority(&mut self, moment: &Moment<'_>, journal: &Journal) -> Option<Record> {
        let record = |kind| Record::new(moment.wall(moment.now), kind, Some(&self.me));
        let incarnation = self.incarnation_in_view();
        let (too_few, patience) = match &moment.report.view {
            Some(_) => (moment.report.too_few, NO_MAJORITY_AFTER.max(moment.report.patience())),
            None => (moment.too_few_at_start(), NO_MAJORITY_AT_START),
        };
        match (too_few, &mut self.too_few) {
            (Some(_), None) => self.too_few = Some((moment.now, false)),
            (Some((heard, all)), Some((since, recorded)))
                if !*recorded && moment.now >= *since + patience =>
            {
                // While the first nodes of a cluster are installed, nothing is lost.
                if moment.report.view.is_none()
                    && !journal.newest().any(|record| record.kind == Kind::Joined)
                {
                    return None;
                }
                *recorded = true;
                let record = record(Kind::NoMajority)
                    .because(&format!("{heard} of {all} nodes, itself included"));
                return Some(Record { key: incarnation.clone(), cause: incarnation, ..record });
            }
            (None, Some((_, recorded))) => {
                let record = recorded.then(|| record(Kind::Majority));
                self.too_few = None;
                return record;
            }
            _ => {}
        }
        None
    }

    /// Foreign hosts that claim VIPs of this node, which notices it first and for certain.
    fn claimed(&mut self, moment: &Moment<'_>) -> Vec<Record> {
        let Moment { report, .. } = moment;
        if report.foreign.is_empty() && self.claims.is_empty() {
            return Vec::new();
        }
        let is_peer = |mac: &[u8; 6]| {
            let mut records = report.nodes.values().filter_map(|known| known.record.as_ref());
            records.any(|record| record.macs.contains(mac))
        };
        let mut new: BTreeMap<ForeignClaims, Vec<Vip>> = BTreeMap::new();
        for (vip, claim) in &report.foreign {
            if let Some((_, last)) = self.claims.get_mut(vip) {
                *last = claim.last;
                continue;
            }
            let is_mine = report.attached.contains(vip) || self.owners.get(vip) == Some(&self.me);
            let pool = report
                .generation
                .as_ref()
                .and_then(|generation| generation.ranking.declaring(*vip));
            let Some(pool) = pool else { continue };
            if !is_mine || is_peer(&claim.mac.0) {
                continue;
            }
            let new_claim =
                (pool.clone(), format!("{} claims it on {}", claim.mac, claim.iface), moment.now);
            self.claims.insert(*vip, (new_claim.clone(), claim.last));
            new.entry(new_claim).or_default().push(*vip);
        }
        let mut over: BTreeMap<(ForeignClaims, Instant), Vec<Vip>> = BTreeMap::new();
        self.claims.retain(|vip, claim| {
            let lasts = moment.now < claim.1 + CLAIM_PAUSE;
            if !lasts {
                over.entry(claim.clone()).or_default().push(*vip);
            }
            lasts
        });
        let record = |kind, at| Record::new(moment.wall(at), kind, Some(&self.me));
        let new = new.into_iter().flat_map(|((pool, reason, at), vips)| {
            with_vips(
                &Record { pool: Some(pool), ..record(Kind::Claimed, at).because(&reason) },
                vips,
            )
        });
        let over = over.into_iter().flat_map(|(((pool, _, since), last), vips)| {
            with_vips(
                &Record { pool: Some(pool), ..record(Kind::ClaimOver, last.max(since)) },
                vips,
            )
        });
        new.chain(over).collect()
    }

    /// Interfaces of this node with a subnet of VIPs that went down or came back.
    fn interfaces(&mut self, moment: &Moment<'_>) -> Vec<Record> {
        let Moment { report, .. } = *moment;
        let eligibility = |report: &Report| report.nodes.get(&self.me)?.latest_eligibility.clone();
        let (Some(own), Some(generation)) = (eligibility(report), &report.generation) else {
            return Vec::new();
        };
        // There may be thousands of VIPs, and a report each tenth of a second.
        if let Some(last) = &self.last
            && eligibility(last).is_some_and(|last| Arc::ptr_eq(&last, &own))
            && last.generation.as_ref().is_some_and(|last| Arc::ptr_eq(last, generation))
        {
            return Vec::new();
        }
        let carries = |subnets: &BTreeSet<IpNet>| {
            let mut vips = generation.ranking.vips().iter().map(|ranked| ranked.vip.address());
            vips.any(|vip| subnets.iter().any(|subnet| subnet.contains(&vip)))
        };
        for (name, _) in own.interfaces.iter().filter(|(_, subnets)| carries(subnets)) {
            self.interfaces.entry(name.clone()).or_insert(true);
        }
        let mut changed = Vec::new();
        for (name, is_up) in &mut self.interfaces {
            let now = own.interfaces.contains_key(name);
            if std::mem::replace(is_up, now) != now {
                changed.push((name.clone(), now));
            }
        }
        let record = |(name, is_up): (InterfaceName, bool)| {
            let kind = if is_up { Kind::InterfaceUp } else { Kind::InterfaceDown };
            let cause = if is_up { String::new() } else { self.my_incarnation() };
            Record {
                cause,
                ..Record::new(moment.wall(moment.now), kind, Some(&self.me)).because(name.as_str())
            }
        };
        changed.into_iter().map(record).collect()
    }

    /// This node loses datagrams, or no longer does.
    fn links(&mut self, moment: &Moment<'_>) -> Option<Record> {
        let note = moment.report.note_of(&self.me, &Reason::BadLink);
        if std::mem::replace(&mut self.has_bad_link, note.is_some()) == note.is_some() {
            return None;
        }
        let record = |kind| Record::new(moment.wall(moment.now), kind, Some(&self.me));
        Some(match note {
            Some(note) => {
                Record { cause: self.my_incarnation(), ..record(Kind::LinkBad).because(&note) }
            }
            None => record(Kind::LinkSound),
        })
    }

    /// The start of a member's recent silence. A silence that ended before the member joined does
    /// not explain its end.
    fn silent_since(&self, name: &NodeName) -> Option<Instant> {
        let (since, back) = self.silent.get(name)?;
        match (back, self.member_since.get(name)) {
            (Some(back), Some(joined)) if back <= joined => None,
            _ => Some(*since),
        }
    }

    /// Nodes that ended or came.
    fn members(&mut self, moment: &Moment<'_>, view: &Arc<View>, journal: &Journal) {
        let Moment { now, report, .. } = *moment;
        let before = self.view.clone();
        if before.as_ref().is_some_and(|before| before.id() == view.id()) {
            return;
        }
        let ended = before
            .iter()
            .flat_map(|before| before.members())
            .filter(|(name, member)| **name != self.me && !view.has(name, member.epoch));
        let ended: Vec<Record> = ended
            .map(|(name, member)| moment.end_of(name, member.epoch, self.silent_since(name)))
            .collect();
        let goodbyes = std::mem::take(&mut self.goodbyes);
        for mut record in ended {
            if let Some(goodbye) = record.node.as_ref().and_then(|name| goodbyes.get(name)) {
                record.at = record.at.min(moment.wall(*goodbye));
            }
            // Without a goodbye, the node may only have paused.
            let known = record.node.as_ref().and_then(|name| report.nodes.get(name));
            let has_left = known.is_some_and(|known| known.state == MemberState::Left);
            self.propose(if has_left { now } else { now + report.patience() }, view, record);
        }
        for (name, member) in view.members() {
            if before.as_ref().is_none_or(|before| !before.has(name, member.epoch)) {
                self.member_since.insert(name.clone(), now);
            }
            // After its own start a node knows of no other that is new.
            let is_new = match &before {
                Some(before) => !before.has(name, member.epoch),
                None => *name == self.me,
            };
            if is_new {
                let key = joined(&incarnation(name, member.epoch));
                let record =
                    Record { key, ..Record::new(moment.wall(now), Kind::Joined, Some(name)) };
                self.propose(now, view, record);
            }
        }
        let digest =
            |report: &Report| report.generation.as_ref().map(|generation| generation.digest());
        if let Some(last) = self.last.clone().filter(|last| digest(last) != digest(report)) {
            self.undeclared(moment, view, &last, journal);
        }
    }

    /// VIPs that the generation in force no longer declares.
    fn undeclared(&mut self, moment: &Moment<'_>, view: &View, last: &Report, journal: &Journal) {
        let (Some(old), Some(new)) = (&last.generation, &moment.report.generation) else { return };
        let mut gone: BTreeMap<(PoolName, Option<NodeName>), Vec<Vip>> = BTreeMap::new();
        for ranked in old.ranking.vips().iter().filter(|ranked| !new.declares(ranked.vip)) {
            let was_unserved = self.unserved.remove(&ranked.vip).is_some();
            let was_used = was_unserved || self.owners.contains_key(&ranked.vip);
            if !was_used && old.is_on_demand(ranked.vip) {
                continue;
            }
            gone.entry((ranked.pool.clone(), self.owners.remove(&ranked.vip)))
                .or_default()
                .push(ranked.vip);
        }
        for ((pool, from), vips) in gone {
            let record = Record::new(moment.wall(moment.now), Kind::Undeclared, None)
                .because(&moment.revision());
            let record = Record { pool: Some(pool), from, cause: new.digest().short(), ..record };
            for record in with_vips(&record, vips) {
                let first =
                    record.vips.iter().next().map(|vip| vip.to_string()).unwrap_or_default();
                let mut key = format!("{} {first}", record.cause);
                // The same content may come into force again after a revert.
                let is_earlier = |known: &Record| {
                    known.kind == Kind::Undeclared
                        && known.key == key
                        && known.at.as_millis() + SAME_CHANGE_MS < record.at.as_millis()
                };
                if journal.has(&Kind::Undeclared, &key) && journal.newest().any(is_earlier) {
                    key += &format!(" in {}", view.id().number);
                }
                self.propose(moment.now, view, Record { key, ..record });
            }
        }
    }

    /// Commits that run or are refused.
    fn commits(&mut self, moment: &Moment<'_>, view: &View, journal: &Journal) {
        let Moment { now, report, snapshot, .. } = *moment;
        let record = |kind, revision: &str| Record {
            revision: revision.to_owned(),
            ..Record::new(moment.wall(now), kind, None)
        };
        let running = moment.revision();
        let digest = report.generation.as_ref().map(|generation| generation.manifests_digest());
        // The move from a directory to git changes no content.
        let moved_to_git = !self.runs_commit && is_commit(&running);
        if !running.is_empty() && (digest != self.running || moved_to_git) {
            let cause = digest.map(|digest| digest.short()).unwrap_or_default();
            let key = format!("{running} in {}", view.id().number);
            self.propose(now, view, Record { key, cause, ..record(Kind::Activated, &running) });
            self.running = digest;
            self.runs_commit = is_commit(&running);
        }
        // Another node has recorded it, maybe weeks before this one started.
        self.proposals.retain(|Proposal { record, .. }| {
            let until = WallTime::from_millis(record.at.as_millis() + MAX_SKEW_MS);
            let is_known = || {
                journal.latest(&Kind::Activated, until).is_some_and(|known| {
                    let moves_to_git = !is_commit(&known.revision) && is_commit(&record.revision);
                    known.cause == record.cause && !moves_to_git
                })
            };
            record.kind != Kind::Activated || !is_known()
        });

        let stalled = snapshot
            .conditions
            .iter()
            .find(|it| it.kind == ConditionType::Stalled && it.status == Truth::True);
        let attempted = snapshot
            .attempted
            .as_ref()
            .filter(|attempted| Some(*attempted) != snapshot.revision.as_ref());
        let refused = stalled.and(attempted).map(ToString::to_string).unwrap_or_default();
        if let Some(problem) = moment.problem
            && !refused.is_empty()
            && refused != self.refused
        {
            let record = record(Kind::Refused, &refused).because(&problem.to_string());
            self.propose(now, view, Record { key: refused.clone(), ..record });
        }
        self.refused = refused;
    }

    /// Forgets the on-demand VIPs that nobody needs any more. Their next Service starts afresh.
    fn forget_free_addresses(&mut self, moment: &Moment<'_>) {
        let Moment { report, snapshot, .. } = *moment;
        let Some(generation) = &report.generation else { return };
        if snapshot.usage.is_empty() || Arc::ptr_eq(&self.vips, &snapshot.vips) {
            return;
        }
        let listed: BTreeSet<Vip> = snapshot.vips.iter().map(|row| row.vip).collect();
        let is_free = |vip: &Vip| !listed.contains(vip) && generation.is_on_demand(*vip);
        self.owners.retain(|vip, _| !is_free(vip));
        self.unserved.retain(|vip, _| !is_free(vip));
    }

    /// VIPs that have had no owner for a while.
    fn unserved(&mut self, moment: &Moment<'_>, view: &View, journal: &Journal) {
        let Moment { now, snapshot, .. } = *moment;
        if self.unserved.is_empty() && Arc::ptr_eq(&self.vips, &snapshot.vips) {
            return;
        }
        let mut lost: BTreeMap<Lost, (Instant, Vec<Vip>)> = BTreeMap::new();
        for vip in snapshot.vips.iter() {
            if vip.actual.is_some() {
                if !self.unserved.is_empty() {
                    self.unserved.remove(&vip.vip);
                }
                continue;
            }
            let owner = self.owners.get(&vip.vip);
            // Another program may serve it, such as a keepalived that it is to move from.
            if owner.is_none() && matches!(vip.state, VipState::Refused | VipState::Conflict) {
                continue;
            }
            let patience = if owner.is_some() { UNSERVED_AFTER } else { NEVER_SERVED_AFTER };
            let (since, recorded) = self.unserved.entry(vip.vip).or_insert((now, false));
            // This daemon may have started long after the others recorded it.
            if !*recorded && now >= *since + patience && (owner.is_some() || moment.has_history) {
                *recorded = true;
                let reason = vip
                    .note
                    .as_ref()
                    .map_or_else(|| "no node is eligible".to_owned(), |note| note.message.clone());
                let (_, vips) = lost
                    .entry((vip.pool.clone(), owner.cloned(), reason))
                    .or_insert_with(|| (*since, Vec::new()));
                vips.push(vip.vip);
            }
        }
        let is_known = |vip: Vip| {
            let of_vip = |record: &&Record| {
                matches!(record.kind, Kind::Moved | Kind::Unserved | Kind::Undeclared)
                    && record.vips.contains(vip)
            };
            journal.newest().find(of_vip).is_some_and(|record| record.kind == Kind::Unserved)
        };
        lost.retain(|(_, from, _), (_, vips)| {
            from.is_some() || !vips.first().is_some_and(|vip| is_known(*vip))
        });
        for ((pool, from, reason), (since, vips)) in lost {
            let epoch =
                from.as_ref().and_then(|from| view.members().get(from)).map(|member| member.epoch);
            let record = Record::new(moment.wall(since), Kind::Unserved, None).because(&reason);
            // All of them are one incident.
            let cause = format!("unserved in {}", view.id());
            let record = Record { pool: Some(pool), from, cause, ..record };
            for record in with_vips(&record, vips) {
                let first =
                    record.vips.iter().next().map(|vip| vip.to_string()).unwrap_or_default();
                let key = format!("{first} in {} {}", view.id(), epoch.unwrap_or_default());
                self.propose(now, view, Record { key, ..record });
            }
        }
    }

    /// The VIPs that this node took, by pool and former owner.
    fn moves(&mut self, moment: &Moment<'_>) -> Vec<Record> {
        let Moment { report, snapshot, .. } = *moment;
        let Some(generation) = &report.generation else { return Vec::new() };
        let mut moves: BTreeMap<Move, Vec<Takeover>> = BTreeMap::new();
        for takeover in std::mem::take(&mut self.takeovers) {
            let Some(pool) = generation.ranking.declaring(takeover.vip) else { continue };
            let is_measured = takeover.unanswered.is_some();
            let key = (pool.clone(), takeover.from.clone(), is_measured, takeover.alone);
            moves.entry(key).or_default().push(takeover);
        }
        let mut records = Vec::new();
        for ((name_of_pool, from, _, alone), takeovers) in moves {
            let Some(pool) = generation.desired.pools.get(&name_of_pool) else { continue };
            let (Some(first), Some(at)) =
                (takeovers.first(), takeovers.iter().map(|it| it.at).min())
            else {
                continue;
            };
            let name = from.as_ref().map(|(name, _)| name);
            let why = if name == Some(&self.me) {
                MoveCause::LostLease
            } else {
                MoveCause::of(report, self.last.as_deref(), name, first.vip)
            };
            let cause = match &from {
                // No other node can say what happened, because this one lost its lease.
                _ if alone => self.incarnation_in_view(),
                Some((name, epoch)) => moment.incident_of_move(name, *epoch, pool, &why),
                None => moment.change_of_view(),
            };
            let longest = takeovers.iter().filter_map(|it| unanswered_time(it, pool)).max();
            let record = Record {
                pool: Some(name_of_pool),
                from: name.cloned(),
                cause,
                unanswered_ms: longest.map(rounded_up),
                lingered: takeovers.iter().all(|it| former_owner_lingers(it, pool)),
                ..Record::new(moment.wall(at), Kind::Moved, Some(&snapshot.node))
                    .because(&why.to_string())
            };
            records.extend(with_vips(&record, takeovers.iter().map(|it| it.vip).collect()));
        }
        records
    }
}

/// In milliseconds.
pub(super) fn rounded_up(duration: Duration) -> u32 {
    u32::try_from(duration.as_micros().div_ceil(1_000)).unwrap_or(u32::MAX)
}

/// Whether the former owner accepts traffic for longer than this node needed for the takeover.
fn former_owner_lingers(takeover: &Takeover, pool: &Pool) -> bool {
    takeover.handover != Handover::None
        && pool.attach == Attach::Interface
        && takeover.unanswered < Some(pool.linger())
}

/// How long no node answered for the VIP, if the takeover was measured.
fn unanswered_time(takeover: &Takeover, pool: &Pool) -> Option<Duration> {
    if takeover.handover == Handover::Planned && former_owner_lingers(takeover, pool) {
        takeover.unanswered.map(|_| MARGIN)
    } else {
        takeover.unanswered
    }
}

/// Copies of `record` that divide `vips` among them, so that each fits into a heartbeat.
fn with_vips(record: &Record, vips: Vec<Vip>) -> Vec<Record> {
    let list: VipList = vips.into_iter().collect();
    list.split(MAX_VIP_BYTES).into_iter().map(|vips| Record { vips, ..record.clone() }).collect()
}

/// A report with its time.
#[derive(Clone, Copy)]
pub struct Moment<'r> {
    /// The time of the report.
    pub now: Instant,
    /// The wall clock at that time, in milliseconds.
    pub wall_ms: u64,
    /// The report.
    pub report: &'r Arc<Report>,
    /// The status that follows from it.
    pub snapshot: &'r Snapshot,
    /// Why the newest revision is refused, if it is.
    pub problem: Option<&'r Problem>,
    /// Whether this node has the records of its peers.
    pub has_history: bool,
}

impl Moment<'_> {
    pub(super) fn wall(&self, at: Instant) -> WallTime {
        let ago = u64::try_from(self.now.since(at).as_millis()).unwrap_or(u64::MAX);
        WallTime::from_millis(self.wall_ms.saturating_sub(ago))
    }

    /// Without a view: the number of declared nodes that this node hears, and of all, if that is no
    /// majority.
    fn too_few_at_start(&self) -> Option<(usize, usize)> {
        let all = self.report.newest.as_ref()?.desired.nodes.len();
        let heard = all.saturating_sub(self.report.missing.len());
        (heard * 2 <= all).then_some((heard, all))
    }

    /// The label of the revision that runs.
    fn revision(&self) -> String {
        self.snapshot.revision.as_ref().map(ToString::to_string).unwrap_or_default()
    }

    /// An incarnation that the established view no longer contains. `silent` is the time when the
    /// node was last heard, if that was followed by a pause.
    fn end_of(&self, name: &NodeName, epoch: u64, silent: Option<Instant>) -> Record {
        let known = self.report.nodes.get(name);
        let owned = self.report.before.as_ref().is_some_and(|(generation, placement)| {
            (0..generation.ranking.vips().len()).any(|index| placement.owner(index) == Some(name))
        });
        let said_goodbye = known.is_some_and(|known| known.state == MemberState::Left);
        let is_back = !said_goodbye && !self.report.missing.contains(name);
        let silent = silent.filter(|since| is_back && self.now.since(*since) > NO_MAJORITY_AFTER);
        let kept_running =
            known.and_then(|known| known.epoch).is_some_and(|latest| is_same_run(epoch, latest));
        let (kind, how) = match (said_goodbye || is_back, owned) {
            (_, false) if self.is_removed(name) => (Kind::Left, End::Removed),
            _ if silent.is_some() => (Kind::Died, End::WasSilent),
            _ if is_back && kept_running => (Kind::Died, End::LostLease),
            (true, false) => (Kind::Left, End::Stopped),
            (true, true) => (Kind::Died, End::WithoutHandover),
            (false, _) => (Kind::Died, End::Silent),
        };
        // When the node was last heard, unless that was the next incarnation.
        let heard_at = if is_back { None } else { known.and_then(|known| known.heard_at) };
        let at = silent.or(heard_at).unwrap_or(self.now);
        // The others still hear a node that they cannot reach.
        match self.missing_address(name) {
            Some(missing) if is_back => {
                end(name, incarnation(name, epoch), self.wall(at), Kind::Died, &missing)
            }
            _ => end(name, incarnation(name, epoch), self.wall(at), kind, how.as_str()),
        }
    }

    /// Whether the running generation no longer declares a node.
    fn is_removed(&self, name: &NodeName) -> bool {
        self.report.generation.as_ref().is_some_and(|it| !it.desired.nodes.contains_key(name))
    }

    /// The note of a node whose host lacks its declared address.
    fn missing_address(&self, name: &NodeName) -> Option<String> {
        self.report.note_of(name, &Reason::AddressMissing)
    }

    /// The cause that a move shares with the record about it.
    fn incident_of_move(
        &self,
        from: &NodeName,
        epoch: u64,
        pool: &Pool,
        why: &MoveCause,
    ) -> String {
        let known = self.report.nodes.get(from);
        let eligibility = known.and_then(|known| known.latest_eligibility.as_ref());
        // A drained or stopping node is eligible for nothing.
        let gives_away = eligibility.is_some_and(|it| {
            it.is_empty() || it.failing.iter().any(|check| pool.health.contains(check))
        });
        let lost_interface = matches!(why, MoveCause::Ineligible { no_interface: true, .. });
        let has_bad_link = self.report.note_of_cable(from).is_some();
        if gives_away || lost_interface || has_bad_link || !self.is_member(from, epoch) {
            incarnation(from, epoch)
        } else if matches!(why, MoveCause::Commit(_)) {
            self.report
                .generation
                .as_ref()
                .map(|generation| generation.digest().short())
                .unwrap_or_default()
        } else {
            self.change_of_view()
        }
    }

    /// The common cause of moves that no other record explains, such as a failback.
    pub(super) fn change_of_view(&self) -> String {
        self.report.view.as_ref().map(|view| format!("taken in {}", view.id())).unwrap_or_default()
    }

    fn is_member(&self, name: &NodeName, epoch: u64) -> bool {
        self.report.view.as_ref().is_some_and(|view| view.has(name, epoch))
    }
}

/// Whether the label of a revision names a commit.
fn is_commit(label: &str) -> bool {
    label.parse::<Revision>().is_ok_and(|revision| revision.commit().is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_core::announce::conflict::ForeignClaim;
    use rendezvip_core::digest::Digest;
    use rendezvip_core::engine::recording::EngineConfig;
    use rendezvip_core::history::LogId;
    use rendezvip_core::manifest::{SourceFile, load};
    use rendezvip_core::membership::protocol::{OnDisk, Pause, Startup};
    use rendezvip_core::membership::timing::Timing;
    use rendezvip_core::membership::view::{Configuration, Member, ViewBody};
    use rendezvip_core::placement::generation::Generation;
    use rendezvip_core::revision::CommitHash;
    use rendezvip_core::wire::ethernet::MacAddr;

    const START_MS: u64 = 1_777_896_000_000;

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    fn journal(of: &str) -> Journal {
        Journal::new(LogId { node: node(of), epoch: START_MS })
    }

    const fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    const fn wall(seconds: u64) -> WallTime {
        WallTime::from_millis(START_MS + seconds * 1_000)
    }

    /// Three nodes and a pool with these addresses.
    fn generation(addresses: &str) -> Arc<Generation> {
        let nodes = ["edge-a", "edge-b", "edge-c"].iter().zip(10..).map(|(name, host)| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec: {{address: 10.99.0.{host}}}\n"
            )
        });
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\napiVersion: rendezvip/v1\nkind: VipPool\n\
             metadata: {{name: web}}\nspec: {{addresses: [{addresses}]}}\n{}",
            nodes.collect::<String>()
        );
        let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
        let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
        Arc::new(Generation::new(Arc::new(desired), "main".to_owned()))
    }

    /// The report of edge-a without a view.
    fn report(addresses: &str) -> Report {
        let incarnation = Startup {
            me: node("edge-a"),
            epoch: 1,
            on_disk: OnDisk::default(),
            at: at(0),
            without: Vec::new(),
        };
        let build = "0.1.0".to_owned();
        let config = EngineConfig {
            build,
            wall_ms: 0,
            incarnation,
            timing: Timing::default(),
            rates: (10_000, 15),
        };
        let generation = generation(addresses);
        Report {
            generation: Some(generation.clone()),
            newest: Some(generation),
            missing: vec![node("edge-b"), node("edge-c")],
            ..config.build().report(at(0))
        }
    }

    /// The same in a view with this number.
    fn in_view(number: u64, report: Report) -> Report {
        let names = ["edge-a", "edge-b", "edge-c"].map(node);
        let member = Member { epoch: 1, eligibility: Digest::default() };
        let members = names.iter().map(|name| (name.clone(), member)).collect();
        let configuration = Configuration::first(names.into());
        let view =
            View::new(ViewBody { number, configuration, generation: Digest::default(), members });
        Report { view: Some(Arc::new(view)), established: true, missing: Vec::new(), ..report }
    }

    /// Shows a report to the observer, and writes what it records.
    fn observe(
        observer: &mut Observer,
        seconds: u64,
        report: &Report,
        has_history: bool,
        journal: &mut Journal,
    ) -> Vec<Kind> {
        let report = Arc::new(report.clone());
        let mut snapshot = report.snapshot(wall(seconds), Vec::new());
        let digest = report.generation.as_ref().map(|generation| generation.digest());
        snapshot.revision = digest.map(Revision::Directory);
        let wall_ms = wall(seconds).as_millis();
        let moment = Moment {
            now: at(seconds),
            wall_ms,
            report: &report,
            snapshot: &snapshot,
            problem: None,
            has_history,
        };
        let records = observer.observe(moment, journal);
        let kinds = records.iter().map(|record| record.kind.clone()).collect();
        records.into_iter().for_each(|record| journal.append(record));
        kinds
    }

    /// All hosts lost their power, and only one is back. A cluster that is being installed has lost
    /// nothing.
    #[test]
    fn lonely_start_is_recorded() {
        let lonely = report("10.99.0.100");
        for (lived, recorded) in [(true, vec![Kind::NoMajority]), (false, Vec::new())] {
            let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
            if lived {
                journal.append(Record::new(wall(0), Kind::Joined, Some(&node("edge-b"))));
            }
            let seen = (0..200)
                .flat_map(|second| observe(&mut observer, second, &lonely, true, &mut journal));
            assert_eq!(seen.collect::<Vec<_>>(), recorded);
        }
    }

    /// The node loses its lease at second 10. It has it back after a pause of this many seconds, or
    /// never.
    #[test]
    fn only_long_absence_is_a_lapse() {
        for (length, recorded) in
            [(Some(2), Kind::Paused), (Some(4), Kind::Lapsed), (None, Kind::Lapsed)]
        {
            let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
            let mut seen = Vec::new();
            for second in 0..30 {
                let back = length.filter(|length| second >= 10 + length);
                let pause = back.map(|it| Pause {
                    ended: at(10 + it),
                    length: Duration::from_secs(it),
                    is_own: true,
                });
                let (lease, lapses) = (second < 10 || back.is_some(), u64::from(second >= 10));
                let report = Report {
                    lease,
                    lapses,
                    pauses: (pause, 0, Duration::ZERO),
                    ..report("10.99.0.100")
                };
                seen.extend(observe(
                    &mut observer,
                    second,
                    &in_view(1, report),
                    true,
                    &mut journal,
                ));
            }
            seen.retain(|kind| matches!(kind, Kind::Paused | Kind::Lapsed));
            assert_eq!(seen, [recorded], "{length:?}");
        }
    }

    /// The claims of a host count for 30 s, and it makes one every two minutes.
    #[test]
    fn repeated_claims_are_one_event() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let vip: Vip = "10.99.0.100".parse().unwrap();
        let mut seen = Vec::new();
        for second in (0..3_000).step_by(10) {
            let mut report = report("10.99.0.100");
            report.attached = Arc::new([vip].into());
            let last = second / 120 * 120;
            if second < 1_200 && second < last + 30 {
                let (iface, mac) =
                    (InterfaceName::new("eth0").unwrap(), MacAddr([2, 0, 0, 0, 0, 0x77]));
                report
                    .foreign
                    .insert(vip, ForeignClaim { iface, mac, since: at(last), last: at(last) });
            }
            let claims = observe(&mut observer, second, &report, true, &mut journal).into_iter();
            seen.extend(claims.filter(|kind| matches!(kind, Kind::Claimed | Kind::ClaimOver)));
        }
        assert_eq!(seen, [Kind::Claimed, Kind::ClaimOver]);
        assert_eq!(journal.latest(&Kind::ClaimOver, wall(9_999)).unwrap().at, wall(1_080));
    }

    /// Neither a commit with the same manifests nor a restart repeats the record.
    #[test]
    fn move_to_git_is_recorded_once() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let report = Arc::new(in_view(1, report("10.99.0.100")));
        for second in 0..100 {
            observe(&mut observer, second, &report, true, &mut journal);
        }
        assert!(journal.latest(&Kind::Activated, wall(100)).is_some());
        let mut records_commit = |observer: &mut Observer, second: u64, hash: u8| {
            let mut snapshot = report.snapshot(wall(second), Vec::new());
            snapshot.revision = Some(Revision::git("main", CommitHash([hash; 20])));
            let moment = Moment {
                now: at(second),
                wall_ms: wall(second).as_millis(),
                report: &report,
                snapshot: &snapshot,
                problem: None,
                has_history: true,
            };
            let records = observer.observe(moment, &journal);
            let is_recorded = records.iter().any(|record| record.kind == Kind::Activated);
            records.into_iter().for_each(|record| journal.append(record));
            is_recorded
        };
        assert!(records_commit(&mut observer, 100, 1));
        assert!(!records_commit(&mut observer, 200, 2));
        let mut restarted = Observer::new(node("edge-a"));
        assert!((300..400).all(|second| !records_commit(&mut restarted, second, 2)));
    }

    /// A reinstalled node gets the records of a month within some minutes.
    #[test]
    fn running_commit_waits_for_the_history() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let report = in_view(1, report("10.99.0.100"));
        let runs = |observer: &mut _, second, has_history, journal: &mut _| {
            observe(observer, second, &report, has_history, journal).contains(&Kind::Activated)
        };
        assert!((0..100).all(|second| !runs(&mut observer, second, false, &mut journal)));
        assert!(runs(&mut observer, 100, true, &mut journal));
    }

    /// A node starts with a clock that is an hour ahead, and learns the time of the cluster while
    /// its first records wait.
    #[test]
    fn waiting_records_follow_the_corrected_clock() {
        // Its turn comes after that of the two others.
        let (mut observer, mut journal) = (Observer::new(node("edge-c")), journal("edge-c"));
        let report = Arc::new(in_view(1, report("10.99.0.100")));
        let mut snapshot = report.snapshot(wall(0), Vec::new());
        snapshot.revision = Some(Revision::git("main", CommitHash([7; 20])));
        for (second, ahead) in [(0, 3_600), (1, 0), (2, 0)] {
            let wall_ms = wall(second + ahead).as_millis();
            let (now, problem, has_history) = (at(second), None, true);
            let moment =
                Moment { now, wall_ms, report: &report, snapshot: &snapshot, problem, has_history };
            let records = observer.observe(moment, &journal);
            records.into_iter().for_each(|record| journal.append(record));
        }
        let times: Vec<_> =
            journal.newest().map(|record| (record.kind.clone(), record.at)).collect();
        assert_eq!(times.len(), 2, "{times:?}");
        assert!(times.iter().all(|(_, time)| *time == wall(0)), "{times:?}");
    }

    /// In a shared repository, most commits change no manifest. Nor are they news after a restart.
    #[test]
    fn commit_without_changes_is_no_event() {
        let mut journal = journal("edge-a");
        let mut seen = Vec::new();
        for (incarnation, addresses) in
            ["10.99.0.100", "10.99.0.100", "10.99.0.101"].into_iter().enumerate()
        {
            let mut observer = Observer::new(node("edge-a"));
            let report = Arc::new(in_view(1, report(addresses)));
            for second in 0..33 {
                let number = u8::try_from(incarnation * 33 + second).unwrap();
                let mut snapshot = report.snapshot(wall(0), Vec::new());
                snapshot.revision = Some(Revision::git("main", CommitHash([number; 20])));
                let now = u64::from(number) * 10;
                let wall_ms = wall(now).as_millis();
                let moment = Moment {
                    now: at(now),
                    wall_ms,
                    report: &report,
                    snapshot: &snapshot,
                    problem: None,
                    has_history: true,
                };
                let records = observer.observe(moment, &journal);
                seen.extend(
                    records
                        .iter()
                        .filter(|it| it.kind == Kind::Activated)
                        .map(|it| it.revision[10..12].to_owned()),
                );
                records.into_iter().for_each(|record| journal.append(record));
            }
        }
        assert_eq!(seen, ["00", "42"]);
    }

    /// A commit removes a VIP, is reverted, and comes again.
    #[test]
    fn repeated_removal_is_recorded_again() {
        let (mut observer, mut journal) = (Observer::new(node("edge-a")), journal("edge-a"));
        let mut removed = 0;
        for (number, addresses) in
            (1..).zip(["10.99.0.100, 10.99.0.101", "10.99.0.100"].into_iter().cycle().take(4))
        {
            let report = in_view(number, report(addresses));
            let kinds = (0..20).flat_map(|second| {
                observe(&mut observer, number * 60 + second, &report, true, &mut journal)
            });
            removed += kinds.filter(|kind| *kind == Kind::Undeclared).count();
        }
        assert_eq!(removed, 2);
    }

    /// The records of edge-b at its next start.
    fn last_end(journal: &Journal) -> Vec<String> {
        let Some(incarnation) = interrupted_incarnation(&node("edge-b"), journal) else {
            return Vec::new();
        };
        let ends = unseen_ends(
            &node("edge-b"),
            incarnation,
            wall(60),
            &[node("edge-a"), node("edge-c")],
            journal,
        );
        ends.iter().map(|end| format!("{}: {}", end.key, end.reason)).collect()
    }

    #[test]
    fn only_unseen_ends_are_recorded_later() {
        let joined = |name: &str| {
            let key = joined(&incarnation(&node(name), 1));
            Record { key, ..Record::new(wall(0), Kind::Joined, Some(&node(name))) }
        };
        let ended =
            |name: &str, kind| end(&node(name), incarnation(&node(name), 1), wall(50), kind, "");
        let mut before = journal("edge-b");
        ["edge-a", "edge-b", "edge-c"].iter().for_each(|name| before.append(joined(name)));
        before.append(ended("edge-c", Kind::Left));
        let with = |of: &str, record| {
            let (mut journal, mut other) =
                (Journal::restore(before.own().clone(), &before.to_bytes()), journal(of));
            other.append(record);
            if of == "edge-b" {
                journal.append(other.newest().next().unwrap().clone());
            } else {
                journal.take(other.part(other.own(), 0, usize::MAX).unwrap());
            }
            journal
        };
        // All hosts lost their power, and edge-a does not start again.
        assert_eq!(
            last_end(&before),
            ["edge-b@1", "edge-a@1"].map(|incarnation| format!("{incarnation}: {}", End::Unseen))
        );
        // Its peers heard the goodbye of the cleanup helper.
        assert_eq!(
            last_end(&with("edge-a", ended("edge-b", Kind::Left))),
            [format!("edge-b@1: {}", End::Crashed)]
        );
        assert!(last_end(&with("edge-a", ended("edge-b", Kind::Died))).is_empty());
        assert!(last_end(&with("edge-b", ended("edge-b", Kind::Left))).is_empty());
    }
}
