//! A replicated service whose roles the scripts of its pool set, and the judge of its data.
//!
//! The service starts as a master with its old data. Clients write to the master that has the
//! first VIP, and the backup script makes a host copy from that master. This file also plays the
//! parts of the agent and of systemd: it runs the scripts, which take a random time.

use std::time::Duration;

use rendezvip_engine::BackupOrder;
use rendezvip_engine::event::Event;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;

use super::World;
use crate::addresses::vip;
use crate::node::Trouble;
use crate::random::Random;
use crate::report::Breach;

/// A replica may lack the writes of this time, and a host counts as a standby only after this time.
const LAG: Duration = Duration::from_secs(1);

/// One ordered run of the backup script in this number fails, and changes nothing.
const FAILING: u64 = 8;

/// The service on all hosts.
pub(super) struct Replicas {
    pub pool: PoolName,
    pub hosts: Vec<Host>,
    draws: Random,
    slowest_script: Duration,
    /// With arbitrary faults, hosts cannot know who has the newest data.
    is_judged: bool,
    /// Whether new engines learn of the backup script. Only a test of the judge hides it.
    pub is_announced: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum Role {
    #[default]
    Stopped,
    Master,
    /// The backup script has begun, and the host still has its old data.
    Copying,
    Replica,
}

/// The way in which a host's daemon stops next.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum Stop {
    #[default]
    WithHost,
    WithService,
    Alone,
}

/// A run of the backup script.
#[derive(Debug, Clone, Copy)]
struct Run {
    ends_at: Instant,
    is_failing: bool,
}

/// The service on one host.
#[derive(Debug, Default, Clone)]
pub(super) struct Host {
    pub stop: Stop,
    role: Role,
    /// The time of the latest write that the host has.
    data: Instant,
    has_address: bool,
    run: Option<Run>,
    script_began_at: Instant,
    /// The engine's latest order, and whether its result is still to be reported.
    order: Option<(BackupOrder, bool)>,
    /// The host has been the owner or has ended a script, and has not been out since. Among hosts
    /// that have all been out, no node knows which has the newest data.
    is_trusted: bool,
    /// The last time at which the host could not have served.
    unable_at: Instant,
}

impl Replicas {
    /// Whether the host has all writes, as a master or a replica.
    pub(crate) fn is_current(&self, node: usize) -> bool {
        self.hosts.iter().all(|other| other.data <= self.hosts[node].data + LAG)
    }

    fn start_script(&mut self, now: Instant, node: usize, may_fail: bool) {
        let takes = Duration::from_millis(self.draws.below(self.slowest_script.as_millis() as u64));
        let is_failing = may_fail && self.is_judged && self.draws.below(FAILING) == 0;
        let host = &mut self.hosts[node];
        host.run = Some(Run { ends_at: now + takes, is_failing });
        host.script_began_at = now;
        if host.role != Role::Stopped && !is_failing {
            host.role = Role::Copying;
        }
    }
}

impl World {
    /// Installs the service and its scripts on all hosts, for the pool of the first VIP.
    pub(super) fn install_replicas(&mut self, slowest_script: Duration, is_judged: bool) {
        let pool = self.generation.ranking.declaring(vip(0)).expect("the first VIP has a pool");
        self.replicas = Some(Replicas {
            pool: pool.clone(),
            hosts: vec![Host::default(); self.machines.len()],
            draws: Random::new(self.options.seed, 40),
            slowest_script,
            is_judged,
            is_announced: true,
        });
    }

    /// Tells a new engine about the backup script.
    pub(super) fn announce_backup_script(&mut self, node: usize) {
        if let Some(replicas) = &self.replicas
            && replicas.is_announced
        {
            self.step(node, Event::BackupScripts([replicas.pool.clone()].into()));
        }
    }

    /// Lets the service on each host follow the last occurrence.
    pub(super) fn follow_replicas(&mut self) {
        let Some(mut replicas) = self.replicas.take() else { return };
        let mut results = Vec::new();
        for node in 0..replicas.hosts.len().min(self.machines.len()) {
            self.follow_service(&mut replicas, node);
            self.follow_address(&mut replicas, node);
            self.follow_order(&mut replicas, node);
            results.extend(self.end_script(&mut replicas, node).map(|event| (node, event)));
        }
        self.replicate(&mut replicas);
        self.replicas = Some(replicas);
        for (node, event) in results {
            self.step(node, event);
        }
    }

    /// Starts and stops the service, and notes whether the host is out.
    fn follow_service(&self, replicas: &mut Replicas, node: usize) {
        let machine = &self.machines[node];
        let host = &mut replicas.hosts[node];
        let has_daemon = machine.engine.is_some();
        let is_out = self.is_out(node);
        if is_out || machine.paused_until.is_some() {
            host.unable_at = self.now;
        }
        if is_out && !host.has_address {
            host.is_trusted = false;
        }
        if (!has_daemon && host.stop != Stop::Alone)
            || machine.troubles.contains(&Trouble::Check(0))
        {
            host.role = Role::Stopped;
        } else if host.role == Role::Stopped {
            host.role = Role::Master;
        }
    }

    /// Whether the node is down, drained or cordoned, or lacks its service or its link.
    fn is_out(&self, node: usize) -> bool {
        let machine = &self.machines[node];
        let Some(engine) = &machine.engine else { return true };
        let name = self.commit.name(node);
        let declared = engine.in_force().and_then(|in_force| in_force.desired.nodes.get(&name));
        machine.was_told_to_stop
            || machine.was_told_to_drain
            || !machine.troubles.is_empty()
            || self.commit.cordoned.contains(&node)
            || declared.is_none_or(|declared| declared.cordon)
    }

    /// Runs the scripts of a host that gets or loses the VIP.
    fn follow_address(&mut self, replicas: &mut Replicas, node: usize) {
        let wanted = &self.kernels[node].wanted;
        let has_address = self.machines[node].engine.is_some()
            && (wanted.vips.attachment(vip(0)).is_some() || wanted.expected_back.contains(&vip(0)));
        if has_address == replicas.hosts[node].has_address {
            return;
        }
        replicas.hosts[node].has_address = has_address;
        if !has_address {
            return replicas.start_script(self.now, node, false);
        }
        let data = replicas.hosts[node].data;
        let has_better_host = replicas.hosts.iter().any(|other| {
            other.is_trusted && self.now > other.unable_at + LAG && other.data > data + LAG
        });
        if has_better_host && replicas.is_judged {
            self.breach(Breach::StaleOwner, vip(0), node);
        }
        // A former owner is out until its script has ended.
        for other in replicas.hosts.iter_mut().filter(|other| other.role != Role::Replica) {
            other.is_trusted = false;
        }
        let host = &mut replicas.hosts[node];
        host.run = None;
        host.is_trusted = true;
        if host.role != Role::Stopped {
            host.role = Role::Master;
        }
    }

    /// Starts the script when the engine orders it.
    fn follow_order(&mut self, replicas: &mut Replicas, node: usize) {
        let engine = self.machines[node].engine.as_ref();
        let order = engine.and_then(|engine| engine.backup_orders().remove(&replicas.pool));
        let host = &mut replicas.hosts[node];
        if order.is_some() && host.has_address && replicas.is_judged {
            return self.breach(Breach::DemotedOwner, vip(0), node);
        }
        if order == host.order.map(|(order, _)| order) {
            return;
        }
        host.order = order.map(|order| (order, true));
        if order.is_some_and(|order| order.task.starts_script()) {
            replicas.start_script(self.now, node, true);
        }
    }

    /// Ends a script whose time is over. Returns the result for the engine, if it waits for one.
    fn end_script(&self, replicas: &mut Replicas, node: usize) -> Option<Event> {
        let host = &mut replicas.hosts[node];
        if host.run.is_some_and(|run| self.now < run.ends_at) {
            return None;
        }
        let has_succeeded = host.run.take().is_none_or(|run| !run.is_failing);
        if host.role == Role::Copying {
            host.role = Role::Replica;
            host.is_trusted = host.unable_at <= host.script_began_at;
        }
        let (order, is_awaited) = host.order.as_mut()?;
        if !std::mem::take(is_awaited) {
            return None;
        }
        Some(Event::BackupEnded { pool: replicas.pool.clone(), order: *order, has_succeeded })
    }

    /// Clients write to the master that answers, and the replicas copy that.
    fn replicate(&self, replicas: &mut Replicas) {
        let is_reachable = |node: usize| {
            let machine = &self.machines[node];
            machine.paused_until.is_none() && !machine.troubles.contains(&Trouble::NoLink(0))
        };
        let Some(master) = self.owner(0).filter(|owner| is_reachable(*owner)) else { return };
        if replicas.hosts.get(master).is_none_or(|host| host.role != Role::Master) {
            return;
        }
        for (node, host) in replicas.hosts.iter_mut().enumerate() {
            if node == master || (host.role == Role::Replica && is_reachable(node)) {
                host.data = self.now;
            }
        }
    }
}
