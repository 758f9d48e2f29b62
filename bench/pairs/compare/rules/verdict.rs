//! Judges the build under test by the row's limits, and by the results of its peers.

use std::collections::BTreeSet;

use super::accepted::{self, Peer};
use super::counts::{Cost, Counts, Habit};
use super::rows::{Limit, Row, Service};

/// The phase of the adverts varies keepalived's takeover by a second, or four new connections.
const FAILED_BY_CHANCE: usize = 5;
/// The new connections of six seconds.
const MAX_FAILED: usize = 24;

#[derive(Debug, Default)]
pub(crate) struct Verdict {
    pub failures: Vec<String>,
    /// The numbers of the accepted differences that occurred.
    pub accepted: BTreeSet<usize>,
    /// The costs that exceed those of the last release, perhaps by chance.
    pub doubtful: BTreeSet<Cost>,
}

/// The costs that have exceeded those of the last release in every run of a row so far.
#[derive(Debug, Default)]
pub(crate) struct Doubts {
    costs: BTreeSet<(Service, Cost)>,
    runs: usize,
}

impl Doubts {
    /// Of two equal builds, each has the higher cost in at most half of the runs. Such costs have
    /// mostly two values, which makes it a quarter, or one row in 1,000 for this many runs.
    const CONCLUSIVE_RUNS: usize = 5;

    /// Adds the doubtful costs of a run.
    pub(crate) fn add_run(&mut self, costs: BTreeSet<(Service, Cost)>) {
        self.costs = if self.runs == 0 { costs } else { &self.costs & &costs };
        self.runs += 1;
    }

    pub(crate) fn need_another_run(&self) -> bool {
        !self.costs.is_empty() && self.runs < Self::CONCLUSIVE_RUNS
    }

    /// The costs that chance does not explain.
    pub(crate) fn failures(&self) -> Vec<String> {
        if self.need_another_run() {
            return Vec::new();
        }
        let describe = |(service, cost): &(Service, Cost)| {
            format!("{}: more {cost} than the last release in {} runs", service.name(), self.runs)
        };
        self.costs.iter().map(describe).collect()
    }
}

/// An accepted difference excuses a higher cost than keepalived's, but none above the row's limit.
pub(crate) fn judge(
    row: &Row,
    service: Service,
    build: &Counts,
    peers: &[(Peer, &Counts)],
) -> Verdict {
    let mut verdict = Verdict::default();
    for (cost, count) in build.totals() {
        let mut objections = Vec::new();
        let allowed = allowed(row, service, cost);
        if count > allowed {
            objections.push(format!("the row allows {allowed}"));
        }
        for &(peer, counts) in peers {
            let chance = if matches!(cost, Cost::Failed(_)) { FAILED_BY_CHANCE } else { 0 };
            if count <= counts.of(cost) + chance {
                continue;
            }
            let Some(number) = accepted::find(peer, row, service, cost) else {
                objections.push(format!("{} has {}", peer.name(), counts.of(cost)));
                continue;
            };
            match peer {
                Peer::Keepalived => verdict.accepted.insert(number),
                Peer::Release => verdict.doubtful.insert(cost),
            };
        }
        if !objections.is_empty() {
            verdict.failures.push(format!("{cost} {count}, but {}", objections.join(", and ")));
        }
    }
    verdict
}

fn allowed(row: &Row, service: Service, cost: Cost) -> usize {
    let limit = row.limit(service);
    let fails_back = row.event.owner_returns() && row.hosts.has_failback(service);
    let moves = 1 + usize::from(fails_back);
    match cost {
        Cost::Move if limit >= Limit::Moves => moves,
        // In each move, one host releases the VIP and another acquires it.
        Cost::Hook if limit >= Limit::Moves => 2 * (moves + row.needless_starts(service)),
        Cost::Hook if limit >= Limit::Hooks => 2 * (1 + row.needless_starts(service)),
        Cost::Lost(Habit::Busy) if limit >= Limit::BusyReset => usize::MAX,
        Cost::Lost(_) if limit >= Limit::AllReset => usize::MAX,
        Cost::Hung(Habit::Waiting) if limit >= Limit::WaitingHang => usize::MAX,
        Cost::Failed(_) => MAX_FAILED,
        _ => 0,
    }
}

/// Whether the build's outages are longer than the release's by more than chance explains. Both
/// lists are in milliseconds, and have at least two entries.
///
/// An outage depends on the time since the last heartbeat, so equal builds have different means.
/// With ten rounds, one exceeds the other by three standard errors in less than 1 % of the runs.
pub(crate) fn is_slower(build: &[f64], release: &[f64]) -> bool {
    mean(build) - mean(release) > margin(build, release)
}

/// The largest difference of the means that [`is_slower`] attributes to chance.
pub(crate) fn margin(build: &[f64], release: &[f64]) -> f64 {
    3.0 * (variance_of_mean(build) + variance_of_mean(release)).sqrt()
}

pub(crate) fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

fn variance_of_mean(values: &[f64]) -> f64 {
    let center = mean(values);
    let squares: Vec<f64> = values.iter().map(|value| (value - center).powi(2)).collect();
    mean(&squares) / (values.len() - 1) as f64
}
