//! Services that follow a pool stop on all its former owners before they start on the new one,
//! within `handover.finish`.
//!
//! In: the owners of such pools, reports of the peers, the files of `packaging/follow-pools`. Out:
//! pools whose services have to wait, a report of the pools whose services run on this host. Not
//! here: starting services ([`super::pool_files`]).
//!
//! A node reports a pool from the moment it serves it until the last service has stopped. The new
//! owner waits for the last one, and for every node that still reports the pool. Nobody waits for a
//! dead node.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::segment::peer_reports::{self, PeerReports};
use rendezvip_status::history::exchange::Mail;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;

/// Interval between two reports of the same services.
const INTERVAL: Duration = Duration::from_secs(1);

/// A pool with `handover.finish`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Exclusive {
    /// How long the pool's services may take to stop.
    pub finish: Duration,
    /// The nodes that have the pool's VIPs, or get them.
    pub owners: BTreeSet<NodeName>,
}

/// The services of this host and of the former owners.
#[derive(Debug)]
pub(crate) struct ServiceHandover {
    me: NodeName,
    /// Has a file for each pool whose services run here.
    running: PathBuf,
    pools: BTreeMap<PoolName, Exclusive>,
    waits: BTreeMap<PoolName, Wait>,
    reported: BTreeSet<PoolName>,
    report_at: Instant,
}

#[derive(Debug)]
struct Wait {
    since: Instant,
    until: Instant,
    nodes: BTreeSet<NodeName>,
}

impl ServiceHandover {
    /// Services may still run from the time of an earlier daemon.
    pub(crate) fn new(me: NodeName, running: PathBuf) -> Self {
        let files = fs::read_dir(&running).into_iter().flatten().flatten();
        let reported = files.filter_map(|file| file.file_name().to_str()?.parse().ok()).collect();
        Self {
            me,
            running,
            pools: BTreeMap::new(),
            waits: BTreeMap::new(),
            reported,
            report_at: Instant::ZERO,
        }
    }

    /// The pools with `handover.finish`, after a change of the status. `dead`: nodes that are no
    /// members.
    pub(crate) fn look(
        &mut self,
        now: Instant,
        mut pools: BTreeMap<PoolName, Exclusive>,
        dead: &BTreeSet<NodeName>,
        reports: &PeerReports,
    ) {
        for (name, pool) in &mut pools {
            let before =
                self.pools.get(name).map(|before| before.owners.clone()).unwrap_or_default();
            if pool.owners.is_empty() {
                // The pool is moving.
                pool.owners = before;
            } else if pool.owners.contains(&self.me) && !before.contains(&self.me) {
                let stopping =
                    reports.running(now, name).filter(|node| !pool.owners.contains(*node)).cloned();
                let nodes = stopping.chain(before).collect();
                self.waits
                    .insert(name.clone(), Wait { since: now, until: now + pool.finish, nodes });
            }
        }
        self.pools = pools;
        self.waits.retain(|name, wait| {
            wait.nodes.retain(|node| !dead.contains(node));
            self.pools.get(name).is_some_and(|pool| pool.owners.contains(&self.me))
        });
    }

    /// Whether any pool has `handover.finish`.
    pub(crate) fn has_pools(&self) -> bool {
        !self.pools.is_empty()
    }

    /// Whether any service has to wait.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.waits.is_empty()
    }

    /// Whether the services of this pool have to wait.
    pub(crate) fn waits(&self, pool: &PoolName) -> bool {
        self.waits.contains_key(pool)
    }

    /// Ends the waiting for services that have stopped, or had their time.
    pub(crate) fn end_waits(&mut self, now: Instant, reports: &PeerReports) {
        self.waits.retain(|pool, wait| {
            wait.nodes.retain(|node| !reports.has_stopped(wait.since, node, pool));
            now < wait.until && !wait.nodes.is_empty()
        });
    }

    /// The report of the services that run here, when it is due.
    pub(crate) fn report(&mut self, now: Instant) -> Option<Mail> {
        if self.pools.is_empty() {
            return None;
        }
        let mut running: BTreeSet<PoolName> = BTreeSet::new();
        for (name, pool) in &self.pools {
            if pool.owners.contains(&self.me) {
                running.insert(name.clone());
            }
        }
        // The services of a pool that has left this node may still be stopping.
        for name in &self.reported {
            if !running.contains(name) && self.running.join(name.as_str()).exists() {
                running.insert(name.clone());
            }
        }
        if running == self.reported && now < self.report_at {
            return None;
        }
        self.reported = running;
        self.report_at = now + INTERVAL;
        peer_reports::services(&self.reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    fn owned_by(owners: &[&str]) -> BTreeMap<PoolName, Exclusive> {
        let owners = owners.iter().map(|name| node(name)).collect();
        [("db".parse().unwrap(), Exclusive { finish: Duration::from_secs(30), owners })].into()
    }

    /// The handovers of two hosts, and the reports that the second one hears.
    struct Hosts {
        _folder: tempfile::TempDir,
        file: PathBuf,
        old: ServiceHandover,
        new: ServiceHandover,
        reports: PeerReports,
    }

    impl Hosts {
        fn new() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let [a, b] = ["edge-a", "edge-b"].map(|name| folder.path().join(name));
            fs::create_dir(&a).unwrap();
            let [old, new] = [("edge-a", &a), ("edge-b", &b)]
                .map(|(name, path)| ServiceHandover::new(node(name), path.clone()));
            let mut hosts = Self {
                file: a.join("db"),
                _folder: folder,
                old,
                new,
                reports: PeerReports::default(),
            };
            hosts.look(at(1), &["edge-a"], &[]);
            fs::write(&hosts.file, "").unwrap();
            assert!(!hosts.new_waits(at(2)));
            hosts
        }

        fn look(&mut self, now: Instant, owners: &[&str], dead: &[&str]) {
            let dead = dead.iter().map(|name| node(name)).collect();
            self.old.look(now, owned_by(owners), &dead, &PeerReports::default());
            self.new.look(now, owned_by(owners), &dead, &self.reports);
        }

        fn new_waits(&mut self, now: Instant) -> bool {
            if let Some(mail) = self.old.report(now) {
                assert!(self.reports.receive(now, &node("edge-a"), &mail.bytes));
            }
            self.new.end_waits(now, &self.reports);
            self.new.waits(&"db".parse().unwrap())
        }
    }

    #[test]
    fn service_starts_once_the_former_owner_has_stopped_it() {
        let mut hosts = Hosts::new();
        hosts.look(at(10), &[], &[]);
        hosts.look(at(10), &["edge-b"], &[]);
        assert!(hosts.new_waits(at(11)) && hosts.new_waits(at(20)));
        fs::remove_file(&hosts.file).unwrap();
        assert!(!hosts.new_waits(at(21)));
    }

    /// The pool goes from edge-a to edge-c, and on to edge-b. The daemon of edge-b may have
    /// restarted meanwhile.
    #[test]
    fn service_waits_for_every_former_owner() {
        for has_restarted in [false, true] {
            let mut hosts = Hosts::new();
            hosts.look(at(10), &["edge-c"], &[]);
            assert!(!hosts.new_waits(at(14)));
            if has_restarted {
                hosts.new = ServiceHandover::new(node("edge-b"), hosts.new.running.clone());
            }
            hosts.look(at(15), &["edge-b"], &[]);
            let nothing = peer_reports::services(&BTreeSet::new()).unwrap();
            assert!(hosts.reports.receive(at(16), &node("edge-c"), &nothing.bytes));
            assert!(hosts.new_waits(at(17)), "the service of edge-a still runs");
            fs::remove_file(&hosts.file).unwrap();
            assert!(!hosts.new_waits(at(18)));
        }
    }

    #[test]
    fn nobody_waits_longer_than_allowed_or_for_the_dead() {
        let mut hosts = Hosts::new();
        hosts.look(at(10), &["edge-b"], &[]);
        assert!(hosts.new_waits(at(39)));
        assert!(!hosts.new_waits(at(40)));

        let mut hosts = Hosts::new();
        hosts.look(at(10), &["edge-b"], &["edge-a"]);
        assert!(!hosts.new_waits(at(10)));
    }
}
