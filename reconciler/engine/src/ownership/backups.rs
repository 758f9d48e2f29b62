//! Decides when a pool's backup script runs on this host, and whether the host is still *out*.
//!
//! A replicated service often starts as a master with old data, and the backup script makes it
//! copy the owner's. So a host without the pool's VIPs is out after a start of the daemon, a drain,
//! a cordon, a lost link or a failed check. It is a backup again once the script has succeeded.
//! Until then it takes the VIPs only if no other node can, and its wait for `failback` does not
//! begin (`pool_facts`).
//!
//! The script runs only while a peer has the pool. Without an owner, this host may have the newest
//! data, and would replace it with older data.
//!
//! Pools without a backup script on this host have no role here, and are never out.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::pool_facts::Out;
use rendezvip_types::name::PoolName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// A task for the agent, which reports its end with
/// [`Event::BackupEnded`](crate::event::Event::BackupEnded). If the engine withdraws an
/// order, the agent stops the script.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupOrder {
    /// The time of the order, which tells it from earlier orders for the same pool.
    pub given_at: Instant,
    /// The task.
    pub task: BackupTask,
}

/// The ways in which a host becomes a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupTask {
    /// Run the pool's backup script.
    RunScript,
    /// Wait until the pool's services have stopped. Their stop runs the backup script, because it
    /// has to run after a crash of the daemon too.
    AwaitStop,
}

/// The state of this host for one pool.
#[derive(Debug, Clone, Copy)]
pub(super) struct HostFacts {
    /// This node or another program has a VIP of the pool on this host.
    pub has_address: bool,
    /// The node could take the pool now.
    pub is_fit: bool,
    /// The number of the pool's checks that fail here. With `ifAllFail: takeOver`, a fit node may
    /// have some.
    pub failing_checks: usize,
    /// A peer has the pool, so there is a master to copy from.
    pub has_master: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Role {
    /// The script is due, and the node could not take the pool.
    #[default]
    Unfit,
    /// The script is due, and waits until a peer has the pool.
    Due,
    /// The script runs. Only the arrival of a VIP stops it, because a script may itself restart the
    /// service and so fail a check.
    Running {
        order: BackupOrder,
        /// The host has been out again since the order, so the script must run once more.
        is_outdated: bool,
    },
    /// The script has failed. The order remains, because an operator may still complete it.
    Failed(BackupOrder),
    Backup,
    Owner,
}

impl Role {
    fn next(self, now: Instant, facts: HostFacts, has_check_recovered: bool) -> Self {
        let running =
            |task| Self::Running { order: BackupOrder { given_at: now, task }, is_outdated: false };
        let has_been_out = !facts.is_fit || has_check_recovered;
        match self {
            _ if facts.has_address => Self::Owner,
            Self::Running { order, is_outdated } => {
                Self::Running { order, is_outdated: is_outdated || has_been_out }
            }
            Self::Owner if !has_been_out => running(BackupTask::AwaitStop),
            Self::Backup | Self::Failed(_) if !has_been_out => self,
            _ if !facts.is_fit => Self::Unfit,
            _ if !facts.has_master => Self::Due,
            _ => running(BackupTask::RunScript),
        }
    }

    const fn order(self) -> Option<BackupOrder> {
        match self {
            Self::Running { order, .. } | Self::Failed(order) => Some(order),
            Self::Unfit | Self::Due | Self::Backup | Self::Owner => None,
        }
    }

    const fn is_out(self) -> bool {
        !matches!(self, Self::Backup | Self::Owner)
    }
}

#[derive(Debug, Default, Clone, Copy)]
struct ScriptedPool {
    role: Role,
    /// [`HostFacts::failing_checks`] at the last update.
    failing_checks: usize,
    /// [`HostFacts::has_master`] at the last update.
    has_master: bool,
    /// The host has been the owner since the daemon started.
    has_owned: bool,
}

/// The roles of this host in the pools for which it has a backup script.
#[derive(Debug, Default)]
pub(super) struct Backups {
    pools: BTreeMap<PoolName, ScriptedPool>,
    /// Grows whenever a role changes.
    version: u64,
}

impl Backups {
    pub const fn version(&self) -> u64 {
        self.version
    }

    pub fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    /// The pools in which this host is neither the owner nor a backup.
    pub fn out_pools(&self) -> BTreeMap<&PoolName, Out> {
        let out = self.pools.iter().filter(|(_, pool)| pool.role.is_out());
        out.map(|(name, pool)| {
            (name, if pool.has_owned { Out::AfterOwning } else { Out::SinceStart })
        })
        .collect()
    }

    pub fn orders(&self) -> BTreeMap<PoolName, BackupOrder> {
        let pools = self.pools.iter();
        pools.filter_map(|(name, pool)| Some((name.clone(), pool.role.order()?))).collect()
    }

    /// An unfit host gets no note here, because it has one about the cause.
    pub fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        let failed = self.pools_with(|role| matches!(role, Role::Failed(_)));
        let units = some(failed.map(|pool| format!("rendezvip-backup-{pool}.service")), 2);
        if !units.is_empty() {
            let message = format!("{units} failed, so this host may be no replica");
            notes.push(Note::new(Reason::BackupFailed, message));
        }
        let pending = self.pools_with(|role| matches!(role, Role::Due | Role::Running { .. }));
        let pools = some(pending, 2);
        if !pools.is_empty() {
            let message = format!("waits for the backup script of {pools}");
            notes.push(Note::new(Reason::BackupPending, message));
        }
        notes
    }

    fn pools_with(&self, is_wanted: fn(Role) -> bool) -> impl Iterator<Item = &PoolName> {
        self.pools.iter().filter(move |(_, pool)| is_wanted(pool.role)).map(|(name, _)| name)
    }

    /// Sets the pools for which the host has a backup script.
    pub fn set_scripts(&mut self, names: BTreeSet<PoolName>) {
        self.pools.retain(|name, _| names.contains(name));
        for name in names {
            self.pools.entry(name).or_default();
        }
        self.version += 1;
    }

    /// Advances each role. `facts_of` returns `None` for a pool that is not declared.
    pub fn update(&mut self, now: Instant, facts_of: impl Fn(&PoolName) -> Option<HostFacts>) {
        for (name, pool) in &mut self.pools {
            let next = match facts_of(name) {
                Some(facts) => ScriptedPool {
                    role: pool.role.next(now, facts, facts.failing_checks < pool.failing_checks),
                    failing_checks: facts.failing_checks,
                    has_master: facts.has_master,
                    has_owned: pool.has_owned || facts.has_address,
                },
                None => ScriptedPool::default(),
            };
            if next.role != pool.role {
                self.version += 1;
            }
            *pool = next;
        }
    }

    /// Notes the result of an order. The result of a withdrawn order changes nothing.
    pub fn end_order(&mut self, name: &PoolName, order: BackupOrder, has_succeeded: bool) {
        let Some(pool) = self.pools.get_mut(name) else { return };
        if pool.role.order() != Some(order) {
            return;
        }
        pool.role = match pool.role {
            // A script whose master has gone may have copied nothing, whatever its result.
            Role::Running { is_outdated, .. } if is_outdated || !pool.has_master => Role::Due,
            _ if has_succeeded => Role::Backup,
            _ => Role::Failed(order),
        };
        self.version += 1;
    }

    /// Makes the scripts due again that have failed. Only an operator asks for that, because a
    /// script may do harm each time.
    pub fn retry_failed(&mut self) {
        for pool in self.pools.values_mut() {
            if matches!(pool.role, Role::Failed(_)) {
                pool.role = Role::Due;
                self.version += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STANDBY: HostFacts =
        HostFacts { has_address: false, is_fit: true, failing_checks: 0, has_master: true };
    const OWNER: HostFacts = HostFacts { has_address: true, has_master: false, ..STANDBY };
    const UNFIT: HostFacts = HostFacts { is_fit: false, ..STANDBY };

    /// A host with a script for the pool `db`, whose daemon has just started.
    struct Host {
        backups: Backups,
        now: Instant,
    }

    fn db() -> PoolName {
        "db".parse().unwrap()
    }

    impl Host {
        fn new() -> Self {
            let mut backups = Backups::default();
            backups.set_scripts([db()].into());
            Self { backups, now: Instant::ZERO }
        }

        fn order_with(&mut self, facts: HostFacts) -> Option<BackupOrder> {
            self.now = self.now + std::time::Duration::from_secs(1);
            self.backups.update(self.now, |_| Some(facts));
            self.backups.orders().remove(&db())
        }

        fn is_out(&self) -> bool {
            !self.backups.out_pools().is_empty()
        }

        fn reasons(&self) -> Vec<Reason> {
            self.backups.notes().into_iter().map(|note| note.reason).collect()
        }
    }

    #[test]
    fn script_needs_fitness_and_a_master() {
        let mut host = Host::new();
        assert_eq!(host.order_with(UNFIT), None);
        assert_eq!(host.reasons(), []);
        assert_eq!(host.order_with(HostFacts { has_master: false, ..STANDBY }), None);
        assert_eq!(host.reasons(), [Reason::BackupPending]);
        let order = host.order_with(STANDBY).unwrap();
        assert!(host.is_out());
        host.backups.end_order(&db(), order, true);
        assert_eq!(host.order_with(STANDBY), None);
        assert!(!host.is_out());
    }

    #[test]
    fn address_withdraws_the_order() {
        let mut host = Host::new();
        let order = host.order_with(STANDBY).unwrap();
        assert_eq!(host.order_with(OWNER), None);
        assert_eq!(host.order_with(STANDBY).unwrap().task, BackupTask::AwaitStop);
        host.backups.end_order(&db(), order, true);
        assert!(host.is_out(), "the result is that of the earlier order");
    }

    #[test]
    fn fault_during_the_script_repeats_it() {
        let mut host = Host::new();
        let first = host.order_with(STANDBY).unwrap();
        assert_eq!(host.order_with(UNFIT), Some(first));
        assert_eq!(host.order_with(STANDBY), Some(first));
        host.backups.end_order(&db(), first, true);
        assert!(host.order_with(STANDBY).is_some_and(|second| second != first));
    }

    #[test]
    fn script_without_a_master_is_repeated() {
        let mut host = Host::new();
        let first = host.order_with(STANDBY).unwrap();
        host.order_with(HostFacts { has_master: false, ..STANDBY });
        host.backups.end_order(&db(), first, true);
        assert!(host.order_with(STANDBY).is_some_and(|second| second != first));
    }

    /// With `ifAllFail: takeOver`, a node is fit although a check fails.
    #[test]
    fn recovered_check_runs_the_script() {
        let failing = HostFacts { failing_checks: 1, ..STANDBY };
        let mut host = Host::new();
        let order = host.order_with(failing).unwrap();
        host.backups.end_order(&db(), order, true);
        assert_eq!(host.order_with(failing), None);
        assert!(host.order_with(STANDBY).is_some());
    }

    #[test]
    fn failed_script_waits_for_an_operator() {
        let mut host = Host::new();
        let first = host.order_with(STANDBY).unwrap();
        host.backups.end_order(&db(), first, false);
        assert_eq!(host.order_with(STANDBY), Some(first));
        assert_eq!(host.reasons(), [Reason::BackupFailed]);
        assert!(host.is_out());

        host.backups.retry_failed();
        let second = host.order_with(STANDBY).unwrap();
        assert_ne!(second, first);
        host.backups.end_order(&db(), second, false);
        // The operator starts the script's unit by hand.
        host.backups.end_order(&db(), second, true);
        assert!(!host.is_out());
    }
}
