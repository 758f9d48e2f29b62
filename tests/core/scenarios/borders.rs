//! No file inside a border changes the owner or the settings of a VIP outside it.

use std::collections::BTreeMap;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::schema::Kind;
use rendezvip_manifest::{SourceFile, borders, load};
use rendezvip_placement::generation::Generation;

const OUTSIDE: &str = "\
{apiVersion: rendezvip/v1, kind: Cluster, metadata: {name: lab}, spec: {borders: {
  shop: {directory: shop, addresses: [10.99.0.96/28, 10.99.1.0/28, 'fd99::100/126']},
  mail: {directory: mail, addresses: [10.99.0.112/28]}}}}
---
{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-a, labels: {rack: r1}}, spec: {address: 10.99.0.10}}
---
{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-b, labels: {rack: r1}}, spec: {address: 10.99.0.11}}
---
{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-c}, spec: {address: 10.99.0.12}}
---
{apiVersion: rendezvip/v1, kind: VipPool, metadata: {name: web}, spec: {
  addresses: [10.99.0.80-10.99.0.95], activeActive: true, virtualMac: auto,
  names: {10.99.0.80: www.example.com}, health: [{tcp: 'localhost:80'}]}}
";
const MAIL: &str = "{apiVersion: rendezvip/v1, kind: VipPool, metadata: {name: mail}, spec: {addresses: [10.99.0.112]}}";

/// Values beside the manual's example of each field. The first of a field is harmless.
const VALUES: &[(&str, &[&str])] = &[
    (
        "addresses",
        &["[10.99.0.100]", "[10.99.0.96/28]", "[10.99.0.95-10.99.0.100]", "[10.99.0.113]"],
    ),
    ("health", &["[{tcp: 'localhost:80'}]", "[{tcp: '127.0.0.1:80'}]"]),
    ("names", &["{10.99.0.100: www.example.com}"]),
    ("failover", &["{patience: 1s}", "{patience: 30s}"]),
];

const OTHER_KINDS: [&str; 3] = [
    "kind: Node, metadata: {name: edge-x}, spec: {address: 10.99.0.99}",
    "kind: Node, metadata: {name: edge-a}, spec: {address: 10.99.0.10, weight: 9}",
    "kind: Cluster, metadata: {name: lab}, spec: {placement: rendezvous, include: [../base.yaml]}",
];

fn pick<'a, T>(random: &mut ChaCha8Rng, items: &'a [T]) -> &'a T {
    &items[random.next_u32() as usize % items.len()]
}

fn random_document(random: &mut ChaCha8Rng) -> String {
    if random.next_u32().is_multiple_of(10) {
        return format!("{{apiVersion: rendezvip/v1, {}}}", pick(random, &OTHER_KINDS));
    }
    let mut choices: Vec<(&str, &str)> = Vec::new();
    for field in Kind::VipPool.fields() {
        let key = field.path.strip_prefix("spec.").filter(|key| !key.contains('.'));
        choices.extend(key.map(|key| (key, field.example)));
    }
    choices.extend(VALUES.iter().flat_map(|(key, all)| all.iter().map(|value| (*key, *value))));
    let mut spec = BTreeMap::from([("addresses", "[10.99.0.100]")]);
    for _ in 0..random.next_u32() % 4 {
        let (key, value) = *pick(random, &choices);
        spec.insert(key, value);
    }
    let spec: Vec<String> = spec.iter().map(|(key, value)| format!("{key}: {value}")).collect();
    let name = pick(random, &["shop", "a", "zz", "shop", "a", "web", "mail"]);
    let head = format!("apiVersion: rendezvip/v1, kind: VipPool, metadata: {{name: {name}}}");
    format!("{{{head}, spec: {{{}}}}}", spec.join(", "))
}

fn with_team_file(text: &str) -> Option<Desired> {
    let files = [("base.yaml", OUTSIDE), ("mail/a.yaml", MAIL), ("shop/a.yaml", text)];
    load(&files.map(|(path, text)| SourceFile { path: path.into(), text: text.into() })).desired
}

/// Everything that decides about the other pools, and about the hosts.
fn outside(desired: &Desired) -> String {
    let generation = Generation::new(desired.clone().into(), String::new());
    let mut text =
        format!("{:?} {:?} {:?}", desired.cluster, desired.nodes, desired.longest_patience());
    for (name, pool) in &desired.pools {
        if borders::of_pool(&pool.about) == Some("shop") {
            let is_local =
                pool.uplink.is_none() && pool.sends_to.is_empty() && pool.macs.is_empty();
            assert!(is_local && !pool.gateway && pool.services.is_none(), "{pool:?}");
            assert!(pool.names.values().flatten().all(|name| name.as_str() != "www.example.com"));
            continue;
        }
        let owners: Vec<_> =
            pool.addresses.iter().map(|it| generation.planned_owner(*it)).collect();
        let checks = desired.checks_on(&"edge-a".parse().unwrap(), |_| true);
        let checks: Vec<_> = pool.health.iter().map(|name| checks.get(name)).collect();
        text += &format!("\n{name} {pool:?} {owners:?} {checks:?}");
    }
    text
}

#[test]
fn team_files_change_nothing_outside() {
    let before = outside(&with_team_file("").unwrap());
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut accepted = 0;
    for _ in 0..600 {
        let text = random_document(&mut random);
        if let Some(desired) = with_team_file(&text) {
            assert_eq!(outside(&desired), before, "{text}");
            accepted += 1;
        }
    }
    assert!((150..450).contains(&accepted), "{accepted} of 600 files are valid");
}
