//! Pools with `suspend: true` keep their owners, whatever is committed and whichever node returns.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_types::vip::Vip;

use crate::lan::{Lan, NAMES, VIPS, generation_with};

fn pool(more: &str) -> String {
    format!(
        "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [10.99.1.1-10.99.1.9], failback: {{after: 0s}}{more}}}\n"
    )
}

fn load(lan: &mut Lan, edition: u32, more: &str) {
    let generation = generation_with(edition, &NAMES, &pool(more));
    (0..NAMES.len()).for_each(|node| lan.step(node, Event::Loaded(generation.clone())));
    lan.run(Duration::from_secs(10));
}

/// Neither a new preference nor the return of the old owner moves it.
#[test]
fn suspended_pool_moves_only_at_death() {
    let first = generation_with(1, &NAMES, &pool(""));
    let mut lan = Lan::serving(&first);
    let before = lan.held.clone();

    load(&mut lan, 2, ", suspend: true, prefer: [edge-b]");
    assert_eq!(lan.held, before, "a suspended pool does not follow a preference");

    lan.kill(0);
    lan.run(Duration::from_secs(5));
    assert_eq!(lan.served(), VIPS, "a take-over is not suspended");
    let kept = |now: &BTreeSet<Vip>, before: &BTreeSet<Vip>| before.is_subset(now);
    assert!(kept(&lan.held[1], &before[1]) && kept(&lan.held[2], &before[2]), "{:?}", lan.held);
    let taken = lan.held.clone();
    lan.boot(0, &generation_with(2, &NAMES, &pool(", suspend: true, prefer: [edge-b]")));
    lan.run(Duration::from_secs(200));
    assert_eq!(lan.held, taken, "a returning node waits until the pool is no longer suspended");

    load(&mut lan, 3, ", prefer: [edge-b]");
    assert_eq!(lan.held[1].len(), VIPS, "{:?}", lan.held);
}

/// A pool holds the inner and the outer address of a gateway, so half of it on another node would
/// route nothing.
#[test]
fn suspended_pool_moves_together() {
    let mut lan = Lan::serving(&generation_with(1, &NAMES, &pool("")));
    load(&mut lan, 2, ", together: true");
    load(&mut lan, 3, ", together: true, suspend: true");
    let owner = (0..3).find(|node| lan.held[*node].len() == VIPS).expect("one node has all VIPs");
    let vip = *lan.held[owner].first().unwrap();
    lan.refuse(owner, vip);
    lan.run(Duration::from_secs(5));
    assert!(lan.held.iter().any(|held| held.len() == VIPS), "{:?}", lan.held);
}
