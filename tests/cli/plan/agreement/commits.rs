//! Random manifests and hosts, and random edits of the manifests.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use crate::lan::MORE;

/// The checks that pools name. Few nodes define the last one.
pub(crate) const CHECKS: [&str; 3] = ["nginx", "haproxy", "hapoxy"];

/// SplitMix64: a seed names the same clusters in every build.
pub(crate) struct Random(pub u64);

impl Random {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) % bound as u64) as usize
    }

    pub(crate) fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub(crate) fn pick<T>(&mut self, all: impl IntoIterator<Item = T>) -> Option<T> {
        let mut all: Vec<T> = all.into_iter().collect();
        (!all.is_empty()).then(|| all.swap_remove(self.below(all.len())))
    }
}

/// The facts of a machine that are not in git.
#[derive(Debug, Clone)]
pub(crate) struct Host {
    pub subnets: Vec<&'static str>,
    pub allow: Option<&'static str>,
    pub defined: BTreeSet<&'static str>,
    pub failing: BTreeSet<&'static str>,
}

impl Host {
    pub(crate) fn random(random: &mut Random) -> Self {
        let second = (!random.one_in(3)).then_some("10.98.0.0/24");
        Self {
            subnets: ["10.99.0.0/24"].into_iter().chain(second).collect(),
            allow: random.one_in(6).then_some("10.99.0.0/25"),
            defined: CHECKS
                .into_iter()
                .zip([10, 7, 1])
                .filter(|(_, of)| random.below(10) < *of)
                .map(|it| it.0)
                .collect(),
            failing: BTreeSet::new(),
        }
    }

    /// A plan's assumptions about a node that does not run yet.
    pub(crate) fn ideal() -> Self {
        Self {
            subnets: vec!["10.0.0.0/8"],
            allow: None,
            defined: CHECKS.into(),
            failing: BTreeSet::new(),
        }
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Pool {
    addresses: BTreeSet<String>,
    pub health: BTreeSet<&'static str>,
    prefer: Option<usize>,
    fields: BTreeMap<&'static str, &'static str>,
}

/// Fields of a pool, with their values.
const POOL_FIELDS: [(&str, &[&str]); 6] = [
    ("failback", &["manual", "manual", "{after: 0s}", "{after: 5s}"]),
    ("failback", &["manual"]),
    ("suspend", &["true", "false"]),
    ("together", &["true", "false"]),
    ("ifAllFail", &["keep", "release", "takeOver"]),
    (
        "nodeSelector",
        &["{matchLabels: {rack: r0}}", "{matchLabels: {rack: r1}}", "{matchLabels: {all: nodes}}"],
    ),
];

#[derive(Debug, Clone)]
pub(crate) struct Node {
    weight: usize,
    rack: usize,
    cordon: bool,
}

/// The content of a repository. Nodes are indices of [`MORE`].
#[derive(Debug, Clone, Default)]
pub(crate) struct Manifests {
    pub nodes: BTreeMap<usize, Node>,
    pub pools: BTreeMap<String, Pool>,
    pub hold: bool,
    is_rendezvous: bool,
}

impl Manifests {
    pub(crate) fn random(random: &mut Random) -> Self {
        let node = |at| (at, Node { weight: 1, rack: at % 2, cordon: false });
        let mut manifests =
            Self { nodes: (0..3 + random.below(2)).map(node).collect(), ..Self::default() };
        (0..3).for_each(|_| manifests.add_pool(random));
        manifests
    }

    fn new_address(&self, random: &mut Random) -> String {
        loop {
            let address = match random.below(20) {
                0 => "10.99.0.255".to_owned(),
                1 => format!("10.97.0.{}", 100 + random.below(50)),
                2..=4 => format!("10.98.0.{}", 100 + random.below(50)),
                _ => format!("10.99.0.{}", 100 + random.below(50)),
            };
            if self.pools.values().all(|pool| !pool.addresses.contains(&address)) {
                return address;
            }
        }
    }

    fn add_pool(&mut self, random: &mut Random) {
        let name = format!("p{}", random.below(1000));
        for _ in 0..=random.below(4) {
            let address = self.new_address(random);
            self.pools.entry(name.clone()).or_default().addresses.insert(address);
        }
        (0..random.below(4)).for_each(|_| self.set_field(&name, random));
    }

    fn set_field(&mut self, name: &str, random: &mut Random) {
        let pool = self.pools.get_mut(name).expect("a pool");
        match random.below(POOL_FIELDS.len() + 4).checked_sub(4) {
            Some(field) => {
                let (key, values) = POOL_FIELDS[field];
                pool.fields.insert(key, values[random.below(values.len())]);
            }
            None if random.one_in(2) => pool.prefer = random.pick(self.nodes.keys().copied()),
            None => {
                let check = CHECKS[random.below(CHECKS.len())];
                if !pool.health.remove(check) {
                    pool.health.insert(check);
                }
            }
        }
    }

    /// One edit, as a pull request may have several.
    pub(crate) fn edit(&mut self, random: &mut Random) {
        let Some(name) = random.pick(self.pools.keys().cloned()) else {
            return self.add_pool(random);
        };
        let (node, address) =
            (random.pick(self.nodes.keys().copied()).expect("a node"), self.new_address(random));
        match random.below(40) {
            0..=2 => self.add_pool(random),
            3..=4 => drop(self.pools.remove(&name)),
            5..=7 => {
                let pool = self.pools.remove(&name).expect("a pool");
                self.pools.insert(format!("p{}", random.below(1000)), pool);
            }
            8..=10 => drop(self.pools.entry(name).or_default().addresses.insert(address)),
            11..=12 => {
                let moved = self.pools.entry(name).or_default().addresses.pop_first();
                random.pick(self.pools.values_mut()).expect("a pool").addresses.extend(moved);
            }
            13..=14 => self.nodes.get_mut(&node).expect("a node").cordon ^= true,
            15..=16 => self.nodes.values_mut().for_each(|node| node.cordon = false),
            17..=18 => self.nodes.get_mut(&node).expect("a node").weight = random.below(4),
            19 => self.nodes.get_mut(&node).expect("a node").rack ^= 1,
            20..=21 if self.nodes.len() > 3 => drop(self.nodes.remove(&node)),
            22..=23 => drop(self.nodes.entry(random.below(5)).or_insert(Node {
                weight: 1,
                rack: 0,
                cordon: false,
            })),
            24 => self.is_rendezvous ^= true,
            25 => self.hold = true,
            26 if random.one_in(3) => self.pools.clear(),
            _ => self.set_field(&name, random),
        }
        self.pools.retain(|_, pool| !pool.addresses.is_empty());
    }

    /// The manifests in one file. A long heartbeat makes simulated time cheap.
    pub(crate) fn text(&self) -> String {
        let placement = if self.is_rendezvous { "rendezvous" } else { "balanced" };
        let mut text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n\
             spec: {{placement: {placement}, failover: {{heartbeat: 1s}}, rollout: {{hold: {}}}}}\n",
            self.hold
        );
        for (at, Node { weight, rack, cordon }) in &self.nodes {
            let _ = write!(
                text,
                "---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {}, labels: {{rack: r{rack}, all: nodes}}}}\n\
                 spec: {{address: 10.99.0.{}, weight: {weight}, cordon: {cordon}}}\n",
                MORE[*at],
                10 + at
            );
        }
        for (name, pool) in &self.pools {
            let list = |all: Vec<&str>| format!("[{}]", all.join(", "));
            let prefer = pool.prefer.filter(|node| self.nodes.contains_key(node));
            let mut fields = vec![format!(
                "addresses: {}",
                list(pool.addresses.iter().map(String::as_str).collect())
            )];
            fields.extend(prefer.map(|node| format!("prefer: [{}]", MORE[node])));
            fields.extend(
                (!pool.health.is_empty())
                    .then(|| format!("health: {}", list(Vec::from_iter(pool.health.clone())))),
            );
            fields.extend(pool.fields.iter().map(|(key, value)| format!("{key}: {value}")));
            let spec = fields.join(", ");
            let _ = write!(
                text,
                "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
            );
        }
        text
    }
}
