//! Records the revisions that the cluster runs or refuses, and the checks that they break.

use std::collections::{BTreeMap, BTreeSet};

use super::moment::Moment;
use super::proposals::Proposals;
use crate::report::Report;
use rendezvip_lease::View;
use rendezvip_manifest::desired::{Pool, PoolKind};
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::history::{Journal, Kind, Record};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, PoolName};
use rendezvip_types::phrase::some;
use rendezvip_types::revision::Revision;

/// Two nodes notice a new revision within this time, by their clocks.
const MAX_SKEW_MS: u64 = 1_000;

/// Maximum number of pools that a record names for each kind.
const NAMED_POOLS: usize = 5;

/// The revisions that were recorded last.
#[derive(Debug, Default)]
pub(crate) struct Revisions {
    /// The declared state that runs. Commits that do not change it are no event.
    running: Option<Digest>,
    /// Whether the running manifests last came from a commit, and not from a directory.
    runs_commit: bool,
    /// The checks of the running pools.
    checks: BTreeSet<CheckName>,
    /// The kind of each running pool, and whether its VIPs are together.
    kinds: BTreeMap<PoolName, (PoolKind, bool)>,
    refused: String,
}

impl Revisions {
    /// Proposes a record for a revision that has begun to run, or is refused.
    pub(crate) fn observe(
        &mut self,
        moment: &Moment<'_>,
        view: &View,
        journal: &Journal,
        proposals: &mut Proposals,
    ) {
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
            let activated = record(Kind::Activated, &running)
                .because(&self.follow_kinds(report))
                .by(moment.author);
            proposals.add(moment, view, Record { key, cause, ..activated });
            let checks = checks_in_force(report);
            if self.running.is_some() {
                for (&check, pool) in &checks {
                    if !self.checks.contains(check) && fails_everywhere(moment, check, pool) {
                        let key = format!("{check} in {}", view.id().number);
                        let failure =
                            record(Kind::CheckFailed, &running).because(&pool.check_label(check));
                        proposals.add(moment, view, Record { key, ..failure });
                    }
                }
            }
            self.checks = checks.into_keys().cloned().collect();
            self.running = digest;
            self.runs_commit = is_commit(&running);
        }
        // Another node has recorded it, maybe weeks before this one started.
        proposals.retain(|record| {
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
            proposals.add(moment, view, Record { key: refused.clone(), ..record });
        }
        self.refused = refused;
    }

    /// Notes the kinds in force. Returns a sentence about the pools whose kind has changed, or whose
    /// VIPs have come together. It is empty if there are none.
    fn follow_kinds(&mut self, report: &Report) -> String {
        let earlier = std::mem::take(&mut self.kinds);
        let mut changed: BTreeMap<String, Vec<&PoolName>> = BTreeMap::new();
        for (name, pool) in report.generation.iter().flat_map(|it| &it.desired.pools) {
            let kind = pool.kind();
            self.kinds.insert(name.clone(), (kind, pool.together));
            let state = match earlier.get(name) {
                Some((before, _)) if *before != kind => kind.to_string(),
                Some((_, false)) if pool.together && pool.addresses.len() > 1 => {
                    "on one node".to_owned()
                }
                _ => continue,
            };
            changed.entry(state).or_default().push(name);
        }
        let clauses = changed.into_iter().map(|(state, pools)| match pools[..] {
            [pool] => format!("pool {pool} is now {state}"),
            _ => format!("pools {} are now {state}", some(pools, NAMED_POOLS)),
        });
        clauses.collect::<Vec<_>>().join("; ")
    }
}

/// The checks of the running pools, each with a pool that requires it.
fn checks_in_force(report: &Report) -> BTreeMap<&CheckName, &Pool> {
    let mut checks = BTreeMap::new();
    for pool in report.generation.iter().flat_map(|it| it.desired.pools.values()) {
        checks.extend(pool.health.iter().map(|check| (check, pool)));
    }
    checks
}

/// Whether no possible owner passes the check. A new check may well fail on a standby.
fn fails_everywhere(moment: &Moment<'_>, check: &CheckName, pool: &Pool) -> bool {
    let Some(generation) = &moment.report.generation else { return false };
    let mut owners = moment
        .snapshot
        .members
        .iter()
        .filter(|member| member.takes_vips() && generation.has_possible_owner(pool, &member.node))
        .peekable();
    owners.peek().is_some() && owners.all(|member| member.failing_checks.contains(check))
}

/// Whether the label of a revision names a commit.
fn is_commit(label: &str) -> bool {
    label.parse::<Revision>().is_ok_and(|revision| revision.commit().is_some())
}
