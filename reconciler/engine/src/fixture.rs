//! Values for the unit tests of the engine's parts, and a cluster of one node that they can read.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::cluster::Cluster;
use super::context::Context;
use super::event::LocalInterface;
use super::health::Health;
use super::ownership::{Change, Ownership};
use rendezvip_lease::{Forming, OnDisk, Startup};
use rendezvip_manifest::{SourceFile, load};
use rendezvip_membership::timing::Timing;
use rendezvip_placement::generation::Generation;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

pub(crate) const fn at(millis: u64) -> Instant {
    Instant::from_micros(millis * 1_000)
}

pub(crate) fn vip(address: &str) -> Vip {
    address.parse().unwrap()
}

pub(crate) fn me() -> NodeName {
    NodeName::new("edge-a").unwrap()
}

pub(crate) fn peer() -> NodeName {
    NodeName::new("edge-b").unwrap()
}

pub(crate) fn eth0() -> InterfaceName {
    InterfaceName::new("eth0").unwrap()
}

pub(crate) fn startup() -> Startup {
    Startup {
        me: me(),
        epoch: 1,
        on_disk: OnDisk::default(),
        at: Instant::ZERO,
        without: Vec::new(),
    }
}

/// A generation with one node, and the pool `web` with these fields. The fields are also its
/// revision.
pub(crate) fn generation(pool: &str) -> Arc<Generation> {
    generation_with("", pool)
}

/// Like [`generation`], with [`peer`] as a second node, and an `available` pool.
pub(crate) fn generation_of_pair(pool: &str) -> Arc<Generation> {
    let peer = "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-b}\n\
                spec: {address: 10.99.0.11}\n---\n";
    generation_with(peer, &format!("partition: available, {pool}"))
}

/// The pool is active-active, unless it is single-instance.
fn generation_with(other_nodes: &str, pool: &str) -> Arc<Generation> {
    let kind = if pool.contains("singleInstance") { "" } else { "activeActive: true, " };
    let text = format!(
        "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\n\
         apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: edge-a}}\n\
         spec: {{address: 10.99.0.10}}\n---\n{other_nodes}\
         apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec: {{{kind}{pool}}}\n"
    );
    let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
    let desired = loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics));
    Arc::new(Generation::new(Arc::new(desired), pool.to_owned()))
}

/// `eth0` in 10.99.0.0/16, and `eth1` in 10.98.0.0/16, which is always up.
pub(crate) fn interfaces(is_eth0_up: bool) -> BTreeMap<InterfaceName, LocalInterface> {
    let interface = |network: u8, usable: bool| LocalInterface {
        usable,
        mac: MacAddr([2, 0, 0, 0, network, 1]),
        subnets: [format!("10.{network}.0.0/16").parse().unwrap()].into(),
        own: vec![[10, network, 0, 10].into()],
        router: false,
    };
    [(eth0(), interface(99, is_eth0_up)), ("eth1".parse().unwrap(), interface(98, true))].into()
}

/// The first three parts of a node that is a cluster by itself.
pub(crate) struct SingleNode {
    pub now: Instant,
    pub cluster: Cluster,
    pub health: Health,
    pub ownership: Ownership,
}

impl SingleNode {
    /// A node whose view assigns it the VIPs of a pool with these fields. It has started none of
    /// them.
    pub(crate) fn new(pool: &str) -> Self {
        let mut cluster = Cluster::new(startup(), Timing::default());
        let mut health = Health::default();
        health.set_interfaces(Instant::ZERO, &cluster, interfaces(true));
        cluster.allow_forming([me()].into(), Forming::All);
        let mut node =
            Self { now: Instant::ZERO, cluster, health, ownership: Ownership::default() };
        node.commit(pool);
        node
    }

    /// The same node after it has started its VIPs.
    pub(crate) fn serving(pool: &str) -> Self {
        let mut node = Self::new(pool);
        for start in
            node.ownership.plan_starts(node.now, &node.cluster, &node.health, 0).unwrap().starts
        {
            node.ownership.start(&start);
        }
        node
    }

    /// Activates a commit with other fields of the pool. Returns its effect on the VIPs that were
    /// served.
    pub(crate) fn commit(&mut self, pool: &str) -> Vec<Change> {
        self.cluster.load(self.now, generation(pool));
        let commits = self.cluster.commits().unwrap();
        let (eligibility, _) =
            self.health.eligibility(self.now, &commits, &me(), &[], |_, _, _| None);
        self.cluster.publish_eligibility(self.now, &commits, eligibility);
        self.run_for(Duration::from_secs(5))
    }

    fn run_for(&mut self, span: Duration) -> Vec<Change> {
        let Self { now, cluster, health, ownership } = self;
        let mut changes = Vec::new();
        let end = *now + span;
        while *now < end {
            *now = *now + Duration::from_millis(10);
            assert!(!cluster.check_lapse(*now));
            if cluster.advance(*now) {
                let placed = cluster.place_views().unwrap();
                ownership.assign(*now, cluster, &placed);
                ownership.update_fence(*now, cluster, health);
            }
            if cluster.protocol().is_established(*now) {
                changes.extend(ownership.stop_moved(cluster, health));
                cluster.mark_clean(*now);
            }
            if let Some(on_disk) = cluster.take_to_persist() {
                cluster.persisted(on_disk);
            }
            cluster.take_heartbeats(*now);
        }
        changes
    }

    /// The context at this number of milliseconds from now.
    pub(crate) fn context_after(&self, millis: u64) -> Context<'_> {
        Context::new(
            self.now + Duration::from_millis(millis),
            &self.cluster,
            &self.health,
            &self.ownership,
        )
    }
}
