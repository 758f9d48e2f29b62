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
//! Many scripts restart their service, and so fail its check themselves. The check cannot tell that
//! from a crash, so the order is then only a *repeat*. The agent runs a repeat only for scripts
//! that guard data, and a check that fails in the repeat too is blamed on the script.
//!
//! Pools without a backup script on this host have no role here, and are never out.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::pool_facts::Out;
use rendezvip_types::name::PoolName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;

/// A service that a script has restarted may fail its check this long after the script's end.
const AFTERMATH: Duration = Duration::from_secs(30);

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
    /// Wait for the run that the stop of the pool's services has started. systemd starts that one,
    /// because the script has to run after a crash of the daemon too.
    AwaitStop,
    /// Run the script again although the host has not been away, as the last run may have had no
    /// effect.
    RepeatScript,
}

impl BackupTask {
    /// Whether the daemon has to start the script.
    pub const fn starts_script(self) -> bool {
        matches!(self, Self::RunScript | Self::RepeatScript)
    }
}

/// The state of this host for one pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct HostFacts {
    /// This node or another program has a VIP of the pool on this host.
    pub has_address: bool,
    /// The node could take the pool now, if its checks passed.
    pub is_available: bool,
    /// The number of the pool's checks that fail here.
    pub failing_checks: usize,
    /// The pool has `ifAllFail: takeOver`, as for keepalived's checks with a weight. Such a check
    /// may pass only on the primary, and keepalived runs no script when it recovers.
    pub are_checks_weighted: bool,
    /// A peer has the pool, so there is a master to copy from.
    pub has_master: bool,
}

impl HostFacts {
    /// Whether the node could take the pool now.
    const fn is_fit(self) -> bool {
        self.is_available && (self.failing_checks == 0 || self.are_checks_weighted)
    }
}

/// Why the script is due. Comparisons rely on the order of the variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    /// The last run may not have made the host a backup.
    Repeat,
    /// The host has been away.
    Return,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Role {
    #[default]
    Backup,
    /// Only the arrival of a VIP stops the script.
    Running(BackupOrder),
    /// The script has failed. The order remains, because an operator may still complete it.
    Failed(BackupOrder),
    Owner,
}

/// The relation between the script and the last failure of a check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Outage {
    #[default]
    Unrelated,
    /// The check began to fail during a run, or in its [`AFTERMATH`].
    WithScript,
    /// The check also began to fail with the repeat of that run.
    ByScript,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct ScriptedPool {
    role: Role,
    need: Option<Need>,
    /// A run has begun since the daemon started or the host last had the pool.
    has_had_order: bool,
    ended_at: Instant,
    outage: Outage,
    /// The latest run is a repeat, because of an outage that began with the run before.
    follows_own_outage: bool,
    /// The facts at the last update.
    facts: HostFacts,
    /// The host has been the owner since the daemon started.
    has_owned: bool,
}

impl Default for ScriptedPool {
    /// A host whose daemon has just started.
    fn default() -> Self {
        Self {
            role: Role::Backup,
            need: Some(Need::Return),
            has_had_order: false,
            ended_at: Instant::ZERO,
            outage: Outage::Unrelated,
            follows_own_outage: false,
            facts: HostFacts::default(),
            has_owned: false,
        }
    }
}

impl ScriptedPool {
    const fn order(&self) -> Option<BackupOrder> {
        match self.role {
            Role::Running(order) | Role::Failed(order) => Some(order),
            Role::Backup | Role::Owner => None,
        }
    }

    fn is_out(&self) -> bool {
        match self.role {
            Role::Owner => false,
            Role::Backup => self.need.is_some() || !self.facts.is_fit(),
            Role::Running(_) | Role::Failed(_) => true,
        }
    }

    /// The reason of the pool's note. An unfit host gets none for a script that is due, because it
    /// has one about the cause.
    fn reason(&self) -> Option<Reason> {
        match self.role {
            Role::Running(_) => Some(Reason::BackupPending),
            _ if !self.facts.is_fit() => None,
            _ if self.need.is_some() => Some(Reason::BackupPending),
            Role::Failed(_) => Some(Reason::BackupFailed),
            Role::Backup | Role::Owner => None,
        }
    }

    fn update(&mut self, now: Instant, facts: HostFacts) {
        if facts.has_address {
            *self =
                Self { role: Role::Owner, need: None, facts, has_owned: true, ..Self::default() };
            return;
        }
        let failed_before = std::mem::replace(&mut self.facts, facts).failing_checks;
        if facts.failing_checks > failed_before {
            self.note_failed_check(now);
        } else if facts.failing_checks < failed_before {
            self.note_recovered_check(now);
        }
        if !facts.is_available {
            self.need = Some(Need::Return);
        }
        match (self.role, self.need) {
            (Role::Owner, _) => {
                self.begin(BackupOrder { given_at: now, task: BackupTask::AwaitStop })
            }
            (Role::Backup | Role::Failed(_), Some(need)) if facts.is_fit() && facts.has_master => {
                self.need = None;
                let is_repeat = need == Need::Repeat && self.has_had_order;
                let task = if is_repeat { BackupTask::RepeatScript } else { BackupTask::RunScript };
                self.begin(BackupOrder { given_at: now, task });
            }
            _ => {}
        }
    }

    fn begin(&mut self, order: BackupOrder) {
        let is_repeat = order.task == BackupTask::RepeatScript;
        self.follows_own_outage = is_repeat && self.outage == Outage::WithScript;
        self.outage = Outage::Unrelated;
        self.role = Role::Running(order);
        self.has_had_order = true;
    }

    fn is_running(&self) -> bool {
        matches!(self.role, Role::Running(_))
    }

    fn is_in_aftermath(&self, now: Instant) -> bool {
        self.has_had_order && now < self.ended_at + AFTERMATH
    }

    /// keepalived runs the script whenever a check without a weight recovers. So nobody has a
    /// script that makes such a check fail after its end, and a crash is the likely cause.
    fn note_failed_check(&mut self, now: Instant) {
        let is_with_script =
            self.is_running() || (self.facts.are_checks_weighted && self.is_in_aftermath(now));
        self.outage = match (is_with_script, self.follows_own_outage) {
            (false, _) => Outage::Unrelated,
            (true, false) => Outage::WithScript,
            (true, true) => Outage::ByScript,
        };
    }

    fn note_recovered_check(&mut self, now: Instant) {
        let is_soon = self.is_running() || self.is_in_aftermath(now);
        let may_be_own = is_soon && self.outage != Outage::Unrelated;
        if !may_be_own && !self.facts.are_checks_weighted {
            self.need = Some(Need::Return);
        } else if self.outage != Outage::ByScript {
            self.need = self.need.max(Some(Need::Repeat));
        }
    }

    fn end_order(&mut self, now: Instant, order: BackupOrder, has_succeeded: bool) {
        if self.is_running() {
            self.ended_at = now;
            // A script whose master has gone may have copied nothing, whatever its result.
            if !self.facts.has_master {
                self.need = self.need.max(Some(Need::Repeat));
            }
        }
        self.role = if has_succeeded { Role::Backup } else { Role::Failed(order) };
    }
}

/// The roles of this host in the pools for which it has a backup script.
#[derive(Debug, Default)]
pub(super) struct Backups {
    pools: BTreeMap<PoolName, ScriptedPool>,
    /// Grows whenever the state of a pool changes.
    version: u64,
}

impl Backups {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pools.is_empty()
    }

    /// The pools in which this host is neither the owner nor a backup.
    pub(crate) fn out_pools(&self) -> BTreeMap<&PoolName, Out> {
        let out = self.pools.iter().filter(|(_, pool)| pool.is_out());
        out.map(|(name, pool)| {
            (name, if pool.has_owned { Out::AfterOwning } else { Out::SinceStart })
        })
        .collect()
    }

    pub(crate) fn orders(&self) -> BTreeMap<PoolName, BackupOrder> {
        let pools = self.pools.iter();
        pools.filter_map(|(name, pool)| Some((name.clone(), pool.order()?))).collect()
    }

    pub(crate) fn notes(&self) -> Vec<Note> {
        let mut notes = Vec::new();
        let failed = self.pools_with(Reason::BackupFailed);
        let units = some(failed.map(|pool| format!("rendezvip-backup-{pool}.service")), 2);
        if !units.is_empty() {
            let message = format!("{units} failed, so this host may be no replica");
            notes.push(Note::new(Reason::BackupFailed, message));
        }
        let pools = some(self.pools_with(Reason::BackupPending), 2);
        if !pools.is_empty() {
            let message = format!("waits for the backup script of {pools}");
            notes.push(Note::new(Reason::BackupPending, message));
        }
        notes
    }

    fn pools_with(&self, reason: Reason) -> impl Iterator<Item = &PoolName> {
        let pools = self.pools.iter();
        pools.filter(move |(_, pool)| pool.reason().as_ref() == Some(&reason)).map(|(name, _)| name)
    }

    /// Sets the pools for which the host has a backup script.
    pub(crate) fn set_scripts(&mut self, names: BTreeSet<PoolName>) {
        self.pools.retain(|name, _| names.contains(name));
        for name in names {
            self.pools.entry(name).or_default();
        }
        self.version += 1;
    }

    /// Advances each role. `facts_of` returns `None` for a pool that is not declared.
    pub(crate) fn update(
        &mut self,
        now: Instant,
        facts_of: impl Fn(&PoolName) -> Option<HostFacts>,
    ) {
        for (name, pool) in &mut self.pools {
            let before = *pool;
            match facts_of(name) {
                Some(facts) => pool.update(now, facts),
                None => *pool = ScriptedPool::default(),
            }
            if *pool != before {
                self.version += 1;
            }
        }
    }

    /// Notes the result of an order. The result of a withdrawn order changes nothing.
    pub(crate) fn end_order(
        &mut self,
        now: Instant,
        name: &PoolName,
        order: BackupOrder,
        has_succeeded: bool,
    ) {
        if let Some(pool) = self.pools.get_mut(name)
            && pool.order() == Some(order)
        {
            pool.end_order(now, order, has_succeeded);
            self.version += 1;
        }
    }

    /// Makes the scripts due again that have failed. Only an operator asks for that, because a
    /// script may do harm each time.
    pub(crate) fn retry_failed(&mut self) {
        for pool in self.pools.values_mut() {
            if matches!(pool.role, Role::Failed(_)) {
                pool.need = Some(Need::Return);
                self.version += 1;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STANDBY: HostFacts = HostFacts {
        has_address: false,
        is_available: true,
        failing_checks: 0,
        are_checks_weighted: false,
        has_master: true,
    };
    const WEIGHTED: HostFacts = HostFacts { are_checks_weighted: true, ..STANDBY };
    const OWNER: HostFacts = HostFacts { has_address: true, has_master: false, ..STANDBY };
    const UNFIT: HostFacts = HostFacts { is_available: false, ..STANDBY };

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
            self.now = self.now + Duration::from_secs(1);
            self.backups.update(self.now, |_| Some(facts));
            self.backups.orders().remove(&db())
        }

        fn end(&mut self, order: BackupOrder, has_succeeded: bool) {
            self.backups.end_order(self.now, &db(), order, has_succeeded);
        }

        /// A check fails and recovers. Returns the order after that.
        fn outage(&mut self, facts: HostFacts) -> Option<BackupOrder> {
            self.order_with(HostFacts { failing_checks: 1, ..facts });
            self.order_with(facts)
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
        host.end(order, true);
        assert_eq!(host.order_with(STANDBY), None);
        assert!(!host.is_out());
    }

    #[test]
    fn address_withdraws_the_order() {
        let mut host = Host::new();
        let order = host.order_with(STANDBY).unwrap();
        assert_eq!(host.order_with(OWNER), None);
        assert_eq!(host.order_with(STANDBY).unwrap().task, BackupTask::AwaitStop);
        host.end(order, true);
        assert!(host.is_out(), "the result is that of the earlier order");
    }

    #[test]
    fn fault_during_the_script_repeats_it() {
        let mut host = Host::new();
        let first = host.order_with(STANDBY).unwrap();
        assert_eq!(host.order_with(UNFIT), Some(first));
        assert_eq!(host.order_with(STANDBY), Some(first));
        host.end(first, true);
        assert!(host.order_with(STANDBY).is_some_and(|second| second != first));
    }

    #[test]
    fn script_without_a_master_is_repeated() {
        let mut host = Host::new();
        let first = host.order_with(STANDBY).unwrap();
        host.order_with(HostFacts { has_master: false, ..STANDBY });
        host.end(first, true);
        assert!(host.order_with(STANDBY).is_some_and(|second| second != first));
    }

    /// With `ifAllFail: takeOver`, a node is fit although a check fails.
    #[test]
    fn recovered_weighted_check_is_a_repeat() {
        let failing = HostFacts { failing_checks: 1, ..WEIGHTED };
        let mut host = Host::new();
        let order = host.order_with(failing).unwrap();
        host.end(order, true);
        assert_eq!(host.order_with(failing), None);
        assert_eq!(host.order_with(WEIGHTED).unwrap().task, BackupTask::RepeatScript);
    }

    /// The service crashes right after each run.
    #[test]
    fn each_recovered_check_is_a_return() {
        let mut host = Host::new();
        let mut order = host.order_with(STANDBY).unwrap();
        for _ in 0..4 {
            host.end(order, true);
            let next = host.outage(STANDBY).unwrap();
            assert!(next != order && next.task == BackupTask::RunScript);
            order = next;
        }
    }

    #[test]
    fn restart_in_the_script_repeats_it_once() {
        for facts in [STANDBY, WEIGHTED] {
            let mut host = Host::new();
            for task in [BackupTask::RunScript, BackupTask::RepeatScript] {
                let order = host.order_with(facts).unwrap();
                assert_eq!((order.task, host.outage(facts)), (task, Some(order)));
                host.end(order, true);
            }
            host.order_with(facts);
            assert!(!host.is_out());
            host.now = host.now + AFTERMATH;
            assert!(host.outage(facts).is_some(), "a later outage is not the script's");
        }
    }

    /// The script ends before the service that it restarts is ready.
    #[test]
    fn restart_after_the_script_repeats_it_once() {
        let mut host = Host::new();
        let first = host.order_with(WEIGHTED).unwrap();
        host.end(first, true);
        let second = host.outage(WEIGHTED).unwrap();
        assert_eq!(second.task, BackupTask::RepeatScript);
        host.end(second, true);
        assert_eq!(host.outage(WEIGHTED), None);
        assert!(!host.is_out());
    }

    /// An operator stops the service of a drained owner, while its script still runs.
    #[test]
    fn maintenance_puts_no_blame_on_the_script() {
        let mut host = Host::new();
        host.order_with(OWNER);
        let first = host.order_with(UNFIT).unwrap();
        host.outage(UNFIT);
        host.end(first, true);
        let second = host.order_with(STANDBY).unwrap();
        host.outage(STANDBY);
        host.end(second, true);
        assert_eq!(host.order_with(STANDBY).unwrap().task, BackupTask::RepeatScript);
    }

    #[test]
    fn drained_owner_finishes_its_script_first() {
        let mut host = Host::new();
        host.order_with(OWNER);
        let order = host.order_with(UNFIT).unwrap();
        assert_eq!(host.order_with(STANDBY), Some(order));
        host.end(order, true);
        assert_eq!(host.order_with(STANDBY).unwrap().task, BackupTask::RunScript);
    }

    #[test]
    fn failed_script_waits_for_an_operator() {
        let mut host = Host::new();
        let first = host.order_with(STANDBY).unwrap();
        host.end(first, false);
        assert_eq!(host.order_with(STANDBY), Some(first));
        assert_eq!(host.reasons(), [Reason::BackupFailed]);
        assert!(host.is_out());

        host.backups.retry_failed();
        let second = host.order_with(STANDBY).unwrap();
        assert_ne!(second, first);
        host.end(second, false);
        // The operator starts the script's unit by hand.
        host.end(second, true);
        assert!(!host.is_out());
    }
}
