//! VIPs of pools with `attach: loopback`: which nodes have them on `lo`, from when on, and for
//! whom.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, Limits};
use rendezvip_placement::generation::Generation;

use crate::lan::{Lan, NAMES, VIPS, generation_with};

fn pool() -> Arc<Generation> {
    let pool = "kind: VipPool\nmetadata: {name: web}\nspec: {addresses: [10.99.1.1-10.99.1.9], attach: loopback}\n";
    generation_with(1, &NAMES, pool)
}

/// Proxies that start after rendezvip bind their VIPs. After a power failure they do so before
/// there is a majority, and neighbours may still send to a former owner.
#[test]
fn booted_node_serves_local_programs_alone() {
    let mut lan = Lan::serving(&pool());
    (0..3).for_each(|node| lan.kill(node));
    lan.run(Duration::from_secs(1));
    lan.boot(0, &pool());
    assert_eq!(lan.on_loopback[0].len(), VIPS);
    lan.run(Duration::from_secs(20));
    assert_eq!(
        (lan.on_loopback[0].len(), lan.shared[0].closed.len(), lan.served()),
        (VIPS, VIPS, 0)
    );
    lan.boot(1, &pool());
    lan.run(Duration::from_secs(20));
    assert_eq!((lan.shared[0].closed.len(), lan.served()), (0, VIPS));
}

/// No repository can put an address on a node whose own file does not allow it.
#[test]
fn forbidden_vip_is_on_no_loopback() {
    let mut lan = Lan::serving(&pool());
    let limits = |prefix: &str| Limits {
        prefixes: Some(vec![prefix.parse().unwrap()]),
        ..Limits::default()
    };
    lan.step(0, Event::Limits(limits("10.99.1.8/31")));
    lan.run(Duration::from_secs(5));
    assert_eq!((lan.on_loopback[0].len(), lan.served()), (2, VIPS));
    lan.step(0, Event::Limits(limits("10.99.0.0/16")));
    assert_eq!(lan.on_loopback[0].len(), VIPS);
}
