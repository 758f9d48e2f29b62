//! The world of everyday faults: switch ports, the way to the git server, and a provider that is
//! silent for all nodes.

use std::time::Duration;

use rendezvip_announce::frames::question;
use rendezvip_engine::event::{CheckTimes, Event};
use rendezvip_manifest::desired::{Failback, IfAllFail, Partition, TieBreaker};
use rendezvip_types::time::micros;

use super::{Occurrence, World};
use crate::addresses::{CHECKS, Deaf, check, name, segment_of, vip};
use crate::commits::{Commit, TIE_BREAKERS};
use crate::everyday::draw_episode;
use crate::faults::Fault;
use crate::node::Trouble;
use crate::pools;
use crate::random::Random;
use crate::site::{Port, Site};

/// The check that fails while the provider is silent.
pub(super) const PROVIDER: usize = 1;

/// The default settings of a check.
const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_millis(500);
const FALL: u32 = 2;
const RISE: u32 = 3;

/// Time before the first fault of an episode, in which the client uses the VIPs.
const LEAD_TIME: Duration = Duration::from_secs(1);

/// The interval of requests on a segment without a gateway, while a VIP does not answer.
const ASK_INTERVAL: Duration = Duration::from_secs(1);

/// The event for a failed run of the check at an index.
pub(super) fn failed_run(index: usize) -> Event {
    Event::FailedRun(check(index), CheckTimes::new(INTERVAL, TIMEOUT, RISE))
}

impl World {
    /// Draws the site and the manifests of a run with everyday faults, before the nodes boot.
    pub(super) fn draw_everyday_cluster(&mut self) {
        let mut random = Random::new(self.options.seed, 32);
        let drawn = TIE_BREAKERS[random.pick(TIE_BREAKERS.len())];
        let tie_breaker = self.options.tie_breaker.unwrap_or(drawn);
        let has_third_vote = self.options.nodes > 2 || tie_breaker == TieBreaker::Git;
        let drawn = if has_third_vote { [0, 0, 2] } else { [1, 1, 2] }[random.pick(3)];
        let available = self.options.available.unwrap_or(drawn);
        self.commit = Commit { tie_breaker, ..Commit::first(&self.options, available, [].into()) };
        if self.options.nodes == 3 && random.below(2) == 0 {
            // This cluster is a pair with a witness.
            self.commit.weights.insert(random.pick(3), 0);
        }
        for pool in self.commit.pools.values_mut() {
            pool.together = random.below(2) == 0;
            pool.if_all_fail = [IfAllFail::Keep, IfAllFail::TakeOver][random.pick(2)];
            pool.single_instance = pool.partition == Partition::Strict && random.below(3) == 0;
            if pool.single_instance {
                pool.linger = Some(Duration::ZERO);
                pool.if_all_fail = IfAllFail::Release;
            }
            if pool.single_instance || random.below(3) == 0 {
                pool.failback = Failback::Manual;
            }
            if random.below(4) == 0 {
                pool.macs = pools::macs(pool);
            }
        }
        let site = Site::draw(&mut random);
        let owners: Vec<usize> = self.commit.possible_owners(0).collect();
        for pool in self.commit.pools.values_mut() {
            if random.below(2) == 0 {
                pool.prefer = vec![name(owners[random.pick(owners.len())])];
            }
        }
        self.install_at(site);
    }

    /// Connects the nodes to the networks of a site, before they boot.
    pub(super) fn install_at(&mut self, site: Site) {
        self.site = Some(site);
        if !site.has_gateway {
            self.after(ASK_INTERVAL, Occurrence::AskAgain);
        }
        self.commit.has_second_path = site.has_second_path;
        self.commit.has_nodes_on_segment = true;
        for pool in self.commit.pools.values_mut() {
            pool.health = (0..CHECKS).map(check).collect();
        }
        self.first_commit = self.commit.clone();
        self.generation = self.commit.generation();
        self.were_available = self.commit.available().collect();
        self.network.spares_second_path = true;
        for machine in &mut self.machines {
            machine.last_good = Some(self.generation.clone());
        }
    }

    pub(super) fn begin_everyday_episode(&mut self) {
        self.network.spares_second_path = true;
        self.ask_for_all_vips();
        let episode = self.report.episodes;
        let mut end = Duration::ZERO;
        for (after, fault) in draw_episode(&mut self.random, self.machines.len()) {
            end = end.max(after + fault.length());
            self.after(LEAD_TIME + after, Occurrence::Scripted { episode, fault });
        }
        self.after(LEAD_TIME + end + INTERVAL * (RISE + 2), Occurrence::Heal);
    }

    /// A client refreshes its entries. Only the owners see these requests.
    pub(super) fn ask_for_all_vips(&mut self) {
        for machine in &mut self.machines {
            machine.knows_client = true;
        }
        for index in 0..self.commit.vips {
            let segment = segment_of(index);
            if let Some(host) = self.owner(index)
                && let Some(frame) = question(vip(index), Deaf::Client.interface(segment))
            {
                self.receive_frame(host, segment, &frame);
            }
        }
    }

    /// A neighbour asks all hosts for one VIP that does not answer. Without a gateway, a node that
    /// has just booted has no other sign that its port forwards. The reply is unicast, so the
    /// judged client still needs an announcement.
    pub(super) fn ask_again(&mut self) {
        self.after(ASK_INTERVAL, Occurrence::AskAgain);
        let unanswered = (0..self.commit.vips)
            .find(|index| segment_of(*index) == 0 && self.server_of(vip(*index)).is_none());
        let Some(index) = unanswered else { return };
        let Some(frame) = question(vip(index), Deaf::Client.interface(0)) else { return };
        for host in 0..self.machines.len() {
            self.receive_frame(host, 0, &frame);
        }
    }

    /// Changes the state of a node's port. The node notices only a change of the carrier.
    pub(super) fn set_port(&mut self, node: usize, port: Port) {
        let had_carrier = self.has_carrier(node, 0);
        self.network.set_port(node, port);
        if self.has_carrier(node, 0) == had_carrier {
            return;
        }
        self.note_carrier(node, !had_carrier);
        self.step(node, self.interfaces(node));
    }

    /// Whether a port is dead, and its node has neither a gateway nor a client that it could probe.
    pub(super) fn has_undetectable_dead_port(&self) -> bool {
        self.site.is_some_and(|site| !site.has_gateway)
            && (0..self.machines.len()).any(|node| {
                self.network.port(node) == Port::Blocked
                    && self.is_up(node)
                    && !self.machines[node].knows_client
            })
    }

    /// Whether a port that heartbeats do not need keeps its carrier and passes nothing.
    pub(super) fn has_dead_service_port(&self) -> bool {
        let mut troubles = self.machines.iter().flat_map(|machine| &machine.troubles);
        troubles.any(|trouble| matches!(trouble, Trouble::DeadPort(_)))
    }

    pub(super) fn reaches_git(&self, node: usize) -> bool {
        let has_way = self.network.forwards(node)
            || self.site.is_some_and(|site| site.has_management_network);
        has_way && !self.machines[node].git_away
    }

    /// The provider is silent for a while. Each node runs its check at its own times, so the nodes
    /// notice the start and the end at different instants, and some may notice nothing.
    pub(super) fn blip(&mut self, span: Duration) {
        let trouble = Trouble::Check(PROVIDER);
        for node in 0..self.machines.len() {
            let mut next_run = Duration::from_micros(self.draws.below(micros(INTERVAL)));
            let mut failures = 0;
            while next_run < span {
                failures += 1;
                if failures <= FALL {
                    self.report_after(next_run + TIMEOUT, node, failed_run(PROVIDER));
                }
                if failures == FALL {
                    let fails = Fault::Trouble { node, trouble, on: true };
                    self.after(next_run + TIMEOUT, Occurrence::UnexcusedFault(fails));
                }
                next_run += INTERVAL;
            }
            let passes = Fault::Trouble { node, trouble, on: false };
            self.after(next_run + INTERVAL * (RISE - 1), Occurrence::UnexcusedFault(passes));
        }
    }
}
