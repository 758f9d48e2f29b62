//! Scripts with a replicated service, and the ordinary events after which a host returns.

use std::time::Duration;

use rendezvip_types::time::Instant;

use super::replicas::{Replicas, Stop};
use super::{Script, World};
use crate::random::Random;
use crate::{Faults, Options};

/// An ordinary event in which a host is out for a while.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outing {
    /// The host loses power.
    Reboot,
    /// An operator stops the daemon and the service.
    Restart,
    /// An operator stops only the daemon.
    DaemonRestart,
    /// An operator drains the node. The service keeps running.
    Drain,
    /// An operator drains the node, and stops the service.
    Maintenance,
    /// A commit cordons the node.
    Cordon,
    /// The service stops, so its check fails.
    ServiceOutage,
    /// The host loses the link to its clients. Heartbeats still arrive.
    LostLink,
}

impl Outing {
    /// All events.
    pub const ALL: [Self; 8] = [
        Self::Reboot,
        Self::Restart,
        Self::DaemonRestart,
        Self::Drain,
        Self::Maintenance,
        Self::Cordon,
        Self::ServiceOutage,
        Self::LostLink,
    ];
}

impl Script {
    /// A cluster at rest whose first VIP has a replicated service. The backup script takes up to
    /// `slowest_script`.
    pub fn with_replicas(options: &Options, slowest_script: Duration) -> Self {
        let mut world = World::new(&Options { faults: Faults::None, ..options.clone() });
        let is_judged = true;
        world.install_replicas(slowest_script, is_judged);
        Self::start(world)
    }

    /// Plants a fault: daemons that start from now on neither run the backup script nor wait for it.
    pub fn hide_backup_script(&mut self) {
        self.replicas().is_announced = false;
    }

    fn replicas(&mut self) -> &mut Replicas {
        self.world.replicas.as_mut().expect("the script has a replicated service")
    }

    /// Whether the node's service has all writes.
    pub fn has_current_data(&mut self, node: usize) -> bool {
        self.replicas().is_current(node)
    }

    /// Takes a host out. After `span`, a daemon starts by itself, and the caller ends the event
    /// with [`Self::end_outing`].
    pub fn begin_outing(&mut self, node: usize, outing: Outing, span: Duration) {
        match outing {
            Outing::Reboot => {
                self.replicas().hosts[node].stop = Stop::WithHost;
                self.power_cycle(node, span);
            }
            Outing::Restart => {
                self.replicas().hosts[node].stop = Stop::WithService;
                self.stop(node, span);
            }
            Outing::DaemonRestart => {
                self.replicas().hosts[node].stop = Stop::Alone;
                self.stop(node, span);
            }
            Outing::Drain => self.set_drained(node, true),
            Outing::Maintenance => {
                self.set_drained(node, true);
                self.run(Duration::from_secs(1));
                self.break_service(node);
            }
            Outing::Cordon => self.commit_cordon(node, true),
            Outing::ServiceOutage => self.break_service(node),
            Outing::LostLink => self.set_carriers(node, false),
        }
    }

    /// Ends [`Self::begin_outing`].
    pub fn end_outing(&mut self, node: usize, outing: Outing) {
        match outing {
            Outing::Reboot | Outing::Restart | Outing::DaemonRestart => {}
            Outing::Drain => self.set_drained(node, false),
            Outing::Maintenance => {
                self.fix_service(node);
                self.set_drained(node, false);
            }
            Outing::Cordon => self.commit_cordon(node, false),
            Outing::ServiceOutage => self.fix_service(node),
            Outing::LostLink => self.set_carriers(node, true),
        }
    }

    fn commit_cordon(&mut self, node: usize, is_cordoned: bool) {
        let mut commit = self.world.commit.next();
        if is_cordoned {
            commit.cordoned.insert(node);
        } else {
            commit.cordoned.remove(&node);
        }
        self.world.push_to_all(commit);
    }

    /// Takes random hosts out, this many times. An event may begin while another host is out, or
    /// while a backup script runs.
    pub fn draw_outings(&mut self, count: usize) {
        let mut draws = Random::new(self.world.options.seed, 41);
        let mut outings: Vec<(Instant, usize, Outing)> = Vec::new();
        let mut begun = 0;
        let mut next_begins_at = self.world.now;
        while begun < count || !outings.is_empty() {
            self.run(Duration::from_millis(100));
            let now = self.world.now;
            for (_, node, outing) in outings.extract_if(.., |(end, ..)| *end <= now) {
                self.end_outing(node, outing);
            }
            if begun == count || now < next_begins_at {
                continue;
            }
            // Events on the owner matter most, so it gets more than its share.
            let any_node = draws.pick(self.world.machines.len());
            let node = match self.owner(0) {
                Some(owner) if draws.below(3) == 0 => owner,
                _ => any_node,
            };
            if outings.iter().any(|(_, out, _)| *out == node) || self.engine(node).is_none() {
                continue;
            }
            let outing = Outing::ALL[draws.pick(Outing::ALL.len())];
            let span = Duration::from_millis(draws.between(5_000, 15_000));
            if self.world.explains() {
                println!("{now:?} {}: {outing:?} for {span:?}", self.world.commit.name(node));
            }
            self.begin_outing(node, outing, span);
            outings.push((now + span, node, outing));
            begun += 1;
            next_begins_at = now + Duration::from_millis(draws.between(2_000, 45_000));
        }
    }
}
