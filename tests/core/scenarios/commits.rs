//! A commit moves VIPs only where it has to.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_placement::generation::Generation;

use crate::lan::{Lan, NAMES, VIPS, generation, generation_with};

const SECOND: Duration = Duration::from_secs(1);

/// A pool that a node takes back only on request.
fn manual(edition: u32, name: &str) -> Arc<Generation> {
    let pool = format!(
        "kind: VipPool\nmetadata: {{name: {name}}}\nspec: {{addresses: [10.99.1.1-10.99.1.9], failback: manual}}\n"
    );
    generation_with(edition, &NAMES, &pool)
}

/// Only one node loaded the commit before it was reverted.
#[test]
fn reverted_pending_commit_moves_nothing() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    let before = lan.held.clone();
    let other = "kind: VipPool\nmetadata: {name: api}\nspec: {addresses: [10.99.2.1]}\n";
    lan.step(0, Event::Loaded(generation_with(2, &NAMES, other)));
    lan.run(SECOND);
    lan.step(0, Event::Loaded(web));
    lan.run(SECOND);
    assert_eq!(lan.held, before);
}

/// A node that came back waits for an operator, by the old name of the pool and by the new one.
#[test]
fn renamed_pool_stays() {
    let web = manual(1, "web");
    let mut lan = Lan::serving(&web);
    lan.kill(2);
    lan.run(SECOND);
    lan.boot(2, &web);
    lan.run(SECOND * 20);
    let before = lan.held.clone();
    // The node that came back has the new name first, and still waits for an operator by the old
    // one.
    for node in [2, 0, 1] {
        lan.step(node, Event::Loaded(manual(2, "www")));
        lan.run(SECOND * 10);
        assert_eq!(lan.held, before);
    }
}

/// A VIP leaves its interface, and a local route accepts what was on its way. On the same node the
/// VIP is then attached in another way. The route must go, or the node would keep traffic of the
/// next owner.
#[test]
fn reattached_vip_leaves_no_route() {
    let pool = |attach: &str| {
        format!(
            "kind: VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [10.99.1.1-10.99.1.9], attach: {attach}}}\n"
        )
    };
    let mut lan = Lan::serving(&generation_with(1, &NAMES, &pool("interface")));
    let otherwise = generation_with(2, &NAMES, &pool("none"));
    (0..3).for_each(|node| lan.step(node, Event::Loaded(otherwise.clone())));
    lan.run(SECOND * 60);
    assert_eq!(lan.served(), VIPS, "{:?}", lan.held);
    assert!(lan.lingering.is_empty(), "{:?}", lan.lingering);
}
