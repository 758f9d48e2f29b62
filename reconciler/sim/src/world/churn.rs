//! Episodes of [`crate::Faults::Churn`]: rosters add, remove and replace hosts all the time, and
//! nobody runs `rendezvip form`.
//!
//! In a calm episode, each roster waits until the voters have followed the last one, and clients
//! must not notice. In the others, rosters come at random times between random faults. Without
//! strict pools, some episodes take the majority away (`shrinking`).

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use rendezvip_types::time::Instant;

use super::{Occurrence, World};
use crate::addresses::vip;
use crate::faults::Fault;
use crate::report::{Breach, Violation};

/// The interval at which the writer of rosters looks at the cluster.
const INTERVAL: Duration = Duration::from_millis(100);

/// Time in which the voters follow a roster without faults.
const FOLLOWING: Duration = Duration::from_secs(10);

/// Time in which the voters follow the newest roster after faults have ended.
const HEALING: Duration = Duration::from_secs(30);

/// A healed cluster must stay in order for this long before an episode counts as calm.
const CALMING: Duration = Duration::from_secs(3);

/// Maximum outage in a calm episode, beyond the lease of a destroyed owner.
const MAX_OUTAGE: Duration = Duration::from_secs(1);

/// Time without a majority before a recovery, and again after it. It outlasts every lease.
const SHRINKING: Duration = Duration::from_secs(12);

/// One act of the platform.
#[derive(Debug, Clone, Copy)]
enum Change {
    /// A roster unseats hosts, destroyed ones first, and seats new ones.
    Roster { remove: usize, add: usize },
    /// A seated host ends before any roster says so.
    Destroy,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// The voters must follow the last change by this time.
    Calm { deadline: Instant },
    /// Faults last at least until this time.
    Faulty { until: Instant },
    /// Seats are lost, and the others try to recover at this time.
    Outnumbered { until: Instant },
    /// The lost seats return at this time.
    Shrunk { until: Instant },
    /// The cluster was last out of order at `disorder_at`.
    Healing { deadline: Instant, disorder_at: Instant },
}

/// The current episode.
pub(super) struct Churn {
    phase: Phase,
    changes: VecDeque<Change>,
    /// The seats behind the partition of the phases `Outnumbered` and `Shrunk`.
    lost: BTreeSet<usize>,
    /// Number of hosts that the episode replaces.
    replacements: u64,
    max_outage: Duration,
}

impl Default for Churn {
    fn default() -> Self {
        Self {
            phase: Phase::Healing { deadline: Instant::ZERO + HEALING, disorder_at: Instant::ZERO },
            changes: VecDeque::new(),
            lost: BTreeSet::new(),
            replacements: 0,
            max_outage: MAX_OUTAGE,
        }
    }
}

impl Churn {
    /// Whether rosters are the only disturbance, so that no VIP may have two owners.
    pub(crate) const fn is_calm(&self) -> bool {
        matches!(self.phase, Phase::Calm { .. })
    }
}

impl World {
    /// Judges the cluster, and makes the next change if that is due. The changes end for good if
    /// the cluster misses a deadline.
    pub(super) fn continue_churn(&mut self) {
        match self.churn.phase {
            Phase::Calm { deadline } => {
                self.judge_calm_outages();
                if self.is_in_order() {
                    self.continue_calmly();
                } else if self.now > deadline {
                    return self.report_disorder();
                }
            }
            Phase::Faulty { until } if self.churn.changes.is_empty() && self.now > until => {
                self.heal();
                self.churn.phase =
                    Phase::Healing { deadline: self.now + HEALING, disorder_at: self.now };
            }
            Phase::Faulty { .. } => {
                if self.draws.below(15) == 0 {
                    self.make_next_change();
                }
            }
            Phase::Outnumbered { until } if self.now > until => {
                self.report.recoveries += u64::from(self.drop_votes(&self.churn.lost.clone()));
                self.churn.phase = Phase::Shrunk { until: self.now + SHRINKING };
            }
            Phase::Outnumbered { .. } => {}
            Phase::Shrunk { until } => {
                self.judge_second_quorum(&self.churn.lost.clone());
                if self.now > until {
                    self.churn.phase = Phase::Faulty { until };
                }
            }
            Phase::Healing { deadline, disorder_at } if self.is_in_order() => {
                if self.now > disorder_at + CALMING && !self.awaits_retry(deadline) {
                    self.judge_owners(0..self.commit.vips);
                    self.begin_churn_episode();
                }
            }
            Phase::Healing { deadline, .. } if self.now > deadline => {
                return self.report_disorder();
            }
            Phase::Healing { deadline, .. } => {
                self.churn.phase = Phase::Healing { deadline, disorder_at: self.now };
            }
        }
        self.after(INTERVAL, Occurrence::Churn);
    }

    /// Whether the voters are the seats, and each VIP has one owner.
    fn is_in_order(&self) -> bool {
        self.straggler().is_none()
            && (0..self.commit.vips).all(|index| self.answering(index).len() == 1)
    }

    /// Whether a seat has yet to retry a VIP that its kernel refused just before the faults ended.
    fn awaits_retry(&self, deadline: Instant) -> bool {
        self.now <= deadline
            && self.seated_hosts().into_iter().any(|node| {
                let engine = self.machines[node].engine.as_ref();
                engine.is_some_and(|it| !it.protocol().own_eligibility().refused.is_empty())
            })
    }

    fn report_disorder(&mut self) {
        if let Some(node) = self.straggler() {
            return self.breach(Breach::StuckVoters, vip(0), node);
        }
        if self.explains() {
            self.show_all();
        }
        for index in 0..self.commit.vips {
            let (list, nodes) = match self.answering(index)[..] {
                [] => (&mut self.report.unanswered, [0; 2]),
                [_] => continue,
                [one, other, ..] => (&mut self.checker.violations, [one, other]),
            };
            list.push(Violation { at: self.now, vip: vip(index), nodes });
        }
    }

    fn judge_calm_outages(&mut self) {
        let Some((vip, since)) = self.status.oldest_outage() else { return };
        if self.now.since(since) > self.churn.max_outage {
            self.breach(Breach::Unavailable, vip, self.seated_hosts()[0]);
        }
    }

    fn continue_calmly(&mut self) {
        if self.churn.changes.is_empty() {
            return self.begin_churn_episode();
        }
        self.churn.phase = Phase::Calm { deadline: self.now + FOLLOWING };
        self.make_next_change();
    }

    fn begin_churn_episode(&mut self) {
        self.report.replacements += std::mem::take(&mut self.churn.replacements);
        self.report.episodes += 1;
        self.judge_memories();
        self.destroy_unseated_hosts();
        if self.may_shrink() && self.draws.below(6) == 0 {
            self.churn.phase = Phase::Outnumbered { until: self.now + SHRINKING };
            self.healing = false;
            self.churn.lost = self.lose_seats();
            return;
        }
        if self.draws.below(4) > 0 {
            self.slow_disks = [1, 10].map(Duration::from_millis)[self.disks.pick(2)];
            self.plan_changes(1);
            // Loss from the options lasts for the whole run, so no episode is calm.
            if self.network.loss == 0 {
                return self.continue_calmly();
            }
        } else {
            self.slow_disks = [1, 1, 10, 300].map(Duration::from_millis)[self.disks.pick(4)];
            self.plan_changes(3);
        }
        let until = self.now + Duration::from_secs(self.draws.between(2, 10));
        self.churn.phase = Phase::Faulty { until };
        self.make_next_change();
        self.healing = false;
        self.draw_fault_rates();
        self.after(INTERVAL, Occurrence::NextFault { episode: self.report.episodes });
    }

    /// One unseated host may keep running for another episode.
    fn destroy_unseated_hosts(&mut self) {
        let mut unseated = self.installed();
        unseated.retain(|node| !self.commit.declared.contains(node));
        for node in unseated.into_iter().skip(self.draws.pick(2)) {
            self.destroy_host(node);
        }
    }

    /// Plans this many operations, as far as there are free slots. The first one always has some.
    fn plan_changes(&mut self, operations: usize) {
        let mut seats = self.commit.declared.len();
        let mut free = self.free_slots().len();
        for _ in 0..operations {
            if free == 0 {
                return;
            }
            let replaceable = seats - usize::from(self.veteran().is_some());
            if replaceable > 0 && self.draws.below(4) > 0 {
                let count = self.plan_replacement(seats, replaceable.min(free));
                self.churn.replacements += count as u64;
                free -= count;
            } else {
                let size = self.draw_size().min(seats + free);
                let add = size.saturating_sub(seats);
                self.churn.changes.push_back(Change::Roster { remove: seats + add - size, add });
                seats = size;
                free -= add;
            }
        }
    }

    /// Small clusters are more frequent, because their majorities are the narrow ones.
    fn draw_size(&mut self) -> usize {
        let max = if self.draws.below(2) == 0 { self.max_seats() } else { self.max_seats().min(5) };
        1 + self.draws.pick(max)
    }

    /// Plans the replacement of at most `max` hosts, and returns their number.
    fn plan_replacement(&mut self, seats: usize, max: usize) -> usize {
        const ADD: Change = Change::Roster { remove: 0, add: 1 };
        const REMOVE: Change = Change::Roster { remove: 1, add: 0 };
        let has_free_seat = seats < self.max_seats();
        let changes = &mut self.churn.changes;
        // Only at the start of an episode is it known that the other voters are a majority.
        let may_destroy = changes.is_empty() && seats >= 3;
        match self.draws.below(6) {
            0 | 1 if has_free_seat => changes.extend([ADD, REMOVE]),
            2 if has_free_seat && may_destroy => changes.extend([Change::Destroy, ADD, REMOVE]),
            0..=3 if may_destroy => changes.extend([Change::Destroy, REMOVE, ADD]),
            0..=4 if seats > 1 => changes.extend([REMOVE, ADD]),
            _ => {
                let count = 1 + self.draws.pick(max);
                changes.push_back(Change::Roster { remove: count, add: count });
                return count;
            }
        }
        1
    }

    fn make_next_change(&mut self) {
        self.churn.max_outage = MAX_OUTAGE;
        match self.churn.changes.pop_front() {
            Some(Change::Roster { remove, add }) => self.change_seats(remove, add),
            Some(Change::Destroy) => {
                let node = self.draw_victim(self.seated_hosts());
                if self.draws.below(2) == 0 {
                    return self.shut_down_host(node);
                }
                if let Some(engine) = &self.machines[node].engine {
                    self.churn.max_outage += engine.protocol().asked_lease();
                }
                self.destroy_host(node);
            }
            None => {}
        }
    }

    fn change_seats(&mut self, remove: usize, add: usize) {
        let mut seats = self.commit.declared.clone();
        for _ in 0..remove {
            let node = match seats.iter().find(|node| self.machines[**node].is_absent) {
                Some(destroyed) => *destroyed,
                None => self.draw_victim(seats.iter().copied().collect()),
            };
            seats.remove(&node);
        }
        for _ in 0..add {
            seats.insert(self.install_host());
        }
        let within = [20, 20, 300, 2_000].map(Duration::from_millis)[self.draws.pick(4)];
        self.publish_roster(seats, within);
    }

    fn seated_hosts(&self) -> Vec<usize> {
        self.installed().into_iter().filter(|node| self.commit.declared.contains(node)).collect()
    }

    fn draw_victim(&mut self, mut nodes: Vec<usize>) -> usize {
        nodes.retain(|node| Some(*node) != self.veteran());
        nodes[self.draws.pick(nodes.len())]
    }

    /// With every third seed, one daemon keeps its seat and never restarts. It meets every name.
    fn veteran(&self) -> Option<usize> {
        (self.options.seed.is_multiple_of(3) && self.max_seats() > 1).then_some(0)
    }

    /// Draws a fault of this host, or of another one if the slot is empty.
    pub(super) fn draw_churn_fault(&mut self, mut node: usize) -> Fault {
        if self.machines[node].is_absent {
            let installed = self.installed();
            node = installed[self.random.pick(installed.len())];
        }
        let without_roster = Fault::GitAway { node, on: !self.machines[node].git_away };
        match self.rates.fault(&mut self.random, node, self.machines.len(), self.options.vips) {
            // Only rosters change the desired state, and only new hosts have empty disks.
            Fault::Commit
            | Fault::SetChange
            | Fault::Hold(_)
            | Fault::WaitingCommit { .. }
            | Fault::Rewrite
            | Fault::Reinstall { .. }
            | Fault::OtherBuild { .. }
            | Fault::Stranger(_) => without_roster,
            Fault::KillAll { .. } if self.veteran().is_some() => without_roster,
            Fault::KillProcess { .. } | Fault::KillHost { .. } | Fault::Leave { .. }
                if self.veteran() == Some(node) =>
            {
                without_roster
            }
            fault => fault,
        }
    }
}
