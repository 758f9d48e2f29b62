//! The content of one commit. The rules read it directly, and do not ask the product what it means.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::{SourceFile, load};

use crate::script::{Edit, HOSTS, Host, Shape};

pub(crate) const FILE: &str = "all.yaml";
pub(crate) const QUICK_FAILBACK: &str = "{after: 1s}";
const CLOSED_PORT: &str = "[{tcp: 'localhost:9'}]";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Pool {
    pub vips: BTreeSet<IpAddr>,
    /// The other fields of `spec`, with their values in YAML.
    pub fields: BTreeMap<String, String>,
}

impl Pool {
    fn new(vips: &[&str], shape: Shape) -> Self {
        let vips = vips.iter().map(|vip| vip.parse().unwrap()).collect();
        let mut pool = Self { vips, fields: BTreeMap::new() };
        pool.set("failback", QUICK_FAILBACK);
        if matches!(shape, Shape::AvailablePair | Shape::DirectoryPair) {
            pool.set("partition", "available");
        }
        pool
    }

    fn set(&mut self, field: &str, value: &str) {
        self.fields.insert(field.to_owned(), value.to_owned());
    }

    /// The same pool, active-active where it says nothing else. The last release refuses
    /// `activeActive`, so the defaults are spelled out.
    fn with_kind(&self) -> Self {
        let mut pool = self.clone();
        pool.fields.remove("activeActive");
        if !self.has("together") {
            pool.set("together", &self.is_active_standby().to_string());
        }
        let linger = if self.is_active_standby() { "linger: 0s}" } else { "linger: 10h}" };
        match self.fields.get("handover") {
            _ if self.has("singleInstance") => {}
            None => pool.set("handover", &format!("{{{linger}")),
            Some(handover) if handover.contains("linger") => {}
            Some(handover) => pool.set("handover", &handover.replace('}', &format!(", {linger}"))),
        }
        pool
    }

    fn is_active_standby(&self) -> bool {
        self.says("activeActive", "false")
    }

    pub(crate) fn has(&self, field: &str) -> bool {
        self.fields.contains_key(field)
    }

    pub(crate) fn says(&self, field: &str, value: &str) -> bool {
        self.fields.get(field).is_some_and(|found| found == value)
    }

    pub(crate) fn is_available(&self) -> bool {
        self.says("partition", "available")
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.says("health", CLOSED_PORT)
    }

    /// With `attach: none`, other software would have to take the traffic.
    pub(crate) fn accepts_connections(&self) -> bool {
        !self.says("attach", "none")
    }

    /// How long the pool may wait for a silent owner. Only single instances do.
    pub(crate) fn wait_for_owner(&self) -> Duration {
        let has_one_instance = self.has("singleInstance")
            || (self.is_active_standby() && !self.says("handover", "{linger: 5s}"))
            || self.says("handover", "{linger: 0s}")
            || self.fields.get("handover").is_some_and(|it| it.contains("finish"));
        if !has_one_instance {
            return Duration::ZERO;
        }
        let patience = self.fields.get("failover").map_or("3", String::as_str);
        let seconds = patience.trim_matches(|it: char| !it.is_ascii_digit());
        Duration::from_secs(seconds.parse().expect("scripts give the patience in seconds"))
    }

    /// Whether open connections outlast the episode, however the VIPs move.
    pub(crate) fn keeps_connections(&self) -> bool {
        let limits_linger = self.fields.get("handover").is_some_and(|it| it.contains("linger"));
        let ends_them = self.has("singleInstance") || self.is_active_standby();
        self.accepts_connections() && !limits_linger && !ends_them
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Node {
    weight: u8,
    is_cordoned: bool,
}

const NEW_NODE: Node = Node { weight: 1, is_cordoned: false };

fn rack(host: Host) -> &'static str {
    if matches!(host, "a" | "c") { "left" } else { "right" }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Manifests {
    pub git_breaks_ties: bool,
    pub nodes: BTreeMap<Host, Node>,
    pub pools: BTreeMap<String, Pool>,
}

impl Manifests {
    pub(crate) fn new(shape: Shape) -> Self {
        let count = if shape == Shape::Trio { 3 } else { 2 };
        let web = Pool::new(&["10.99.0.100", "10.99.0.101", "fd99::100"], shape);
        let db = Pool::new(&["10.99.0.102"], shape);
        Self {
            git_breaks_ties: shape == Shape::GitPair,
            nodes: HOSTS[..count].iter().map(|host| (*host, NEW_NODE)).collect(),
            pools: [("web".to_owned(), web), ("db".to_owned(), db)].into(),
        }
    }

    pub(crate) fn vips(&self) -> BTreeSet<IpAddr> {
        self.pools.values().flat_map(|pool| pool.vips.clone()).collect()
    }

    pub(crate) fn pool_of(&self, vip: IpAddr) -> Option<&Pool> {
        self.pools.values().find(|pool| pool.vips.contains(&vip))
    }

    /// The name of a VIP's pool, if that pool has `spread`.
    pub(crate) fn spread_pool_of(&self, vip: IpAddr) -> Option<&str> {
        let (name, pool) = self.pools.iter().find(|(_, pool)| pool.vips.contains(&vip))?;
        pool.has("spread").then_some(name)
    }

    pub(crate) fn may_own(&self, host: Host, pool: &Pool) -> bool {
        let Some(node) = self.nodes.get(host) else { return false };
        let is_selected = pool.fields.get("nodeSelector").is_none_or(|it| it.contains(rack(host)));
        is_selected && node.weight > 0 && !node.is_cordoned
    }

    pub(crate) fn is_available_pair(&self) -> bool {
        self.nodes.len() == 2
            && !self.git_breaks_ties
            && self.pools.values().all(Pool::is_available)
    }

    /// Whether the two differ in their nodes, or in which of their common VIPs need a quorum.
    pub(crate) fn differs_in_quorum(&self, other: &Self) -> bool {
        let changes_partition = self.vips().intersection(&other.vips()).any(|vip| {
            self.pool_of(*vip).map(Pool::is_available)
                != other.pool_of(*vip).map(Pool::is_available)
        });
        changes_partition || !self.nodes.keys().eq(other.nodes.keys())
    }

    /// The manifests after an edit. None if it changes nothing, or if its result is unusable.
    pub(crate) fn edited(&self, edit: &Edit) -> Option<Self> {
        let mut next = self.clone();
        match edit {
            Edit::Set { pool, field, value } => next.pools.get_mut(pool)?.set(field, value),
            Edit::Unset { pool, field } => _ = next.pools.get_mut(pool)?.fields.remove(field),
            Edit::Rename { to, .. } if self.pools.contains_key(to) => return None,
            Edit::Rename { pool, to } => {
                let pool = next.pools.remove(pool)?;
                next.pools.insert(to.clone(), pool);
            }
            Edit::Break { pool } => {
                let pool = next.pools.get_mut(pool)?;
                pool.set("health", CLOSED_PORT);
                pool.set("ifAllFail", "release");
            }
            Edit::AddVip { pool, vip } => _ = next.pools.get_mut(pool)?.vips.insert(*vip),
            Edit::MoveVip { pool, vip } => {
                next.remove_vip(*vip);
                next.pools.get_mut(pool)?.vips.insert(*vip);
            }
            Edit::RemoveVip(vip) => next.remove_vip(*vip),
            Edit::AddNode(host) => _ = next.nodes.entry(host).or_insert(NEW_NODE),
            Edit::RemoveNode(host) => _ = next.nodes.remove(host),
            Edit::Cordon(host, is_on) => next.nodes.get_mut(host)?.is_cordoned = *is_on,
            Edit::Weight(host, weight) => next.nodes.get_mut(host)?.weight = *weight,
        }
        (next != *self && next.is_usable()).then_some(next)
    }

    fn remove_vip(&mut self, vip: IpAddr) {
        for pool in self.pools.values_mut() {
            pool.vips.remove(&vip);
        }
        self.pools.retain(|_, pool| !pool.vips.is_empty());
    }

    fn is_usable(&self) -> bool {
        let all_have_owners =
            self.pools.values().all(|pool| HOSTS.iter().any(|host| self.may_own(host, pool)));
        all_have_owners && self.nodes.len() >= 2 && !self.pools.is_empty() && self.load().is_some()
    }

    /// None if `rendezvip validate` would refuse the manifests.
    pub(crate) fn load(&self) -> Option<Desired> {
        load(&[SourceFile { path: FILE.to_owned(), text: self.to_yaml().into_bytes() }]).desired
    }

    pub(crate) fn to_yaml(&self) -> String {
        let tie_breaker = if self.git_breaks_ties { "git" } else { "none" };
        // Slow heartbeats need no real-time priority, so episodes can run side by side.
        let spec = format!("failover: {{heartbeat: 500ms}}, tieBreaker: {tie_breaker}");
        let mut text = document("Cluster", "name: lab", &spec);
        for (seat, host) in (10..).zip(HOSTS) {
            let Some(Node { weight, is_cordoned }) = self.nodes.get(host) else { continue };
            let metadata = format!("name: {host}, labels: {{rack: {}}}", rack(host));
            let spec = format!("address: 10.99.0.{seat}, weight: {weight}, cordon: {is_cordoned}");
            text += &document("Node", &metadata, &spec);
        }
        for (name, pool) in &self.pools {
            let mut spec = format!("addresses: {}", serde_json::json!(pool.vips));
            for (field, value) in &pool.with_kind().fields {
                spec += &format!(", {field}: {value}");
            }
            text += &document("VipPool", &format!("name: {name}"), &spec);
        }
        text
    }
}

fn document(kind: &str, metadata: &str, spec: &str) -> String {
    format!(
        "---\napiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{{metadata}}}\nspec: {{{spec}}}\n"
    )
}
