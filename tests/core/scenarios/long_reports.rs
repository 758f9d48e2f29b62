//! So many checks fail on one node that their names do not fit in a datagram.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::Forming;

use crate::lan::{Lan, NAMES, generation_with};

const POOLS: usize = 330;

fn check(pool: usize) -> String {
    format!("{}{pool}", "path.".repeat(44))
}

/// Each pool has a check of its own, and the service ends on edge-a.
#[test]
fn all_pools_leave_a_dead_service() {
    let pool = |pool: usize| {
        let (address, check) =
            (format!("10.99.{}.{}", 1 + pool / 200, 1 + pool % 200), check(pool));
        format!(
            "kind: VipPool\nmetadata: {{name: p{pool}}}\nspec: {{addresses: [{address}], health: [{check}]}}\n"
        )
    };
    let pools: Vec<String> = (0..POOLS).map(pool).collect();
    let many = generation_with(1, &NAMES, &pools.join("---\napiVersion: rendezvip/v1\n"));
    let mut lan = Lan::new();
    (0..3).for_each(|node| lan.step(node, Event::MayForm(many.names(), Forming::All)));
    lan.load(&many);
    lan.run(Duration::from_secs(3));
    assert!(lan.served() == POOLS && !lan.held[0].is_empty());
    for pool in 0..POOLS {
        lan.step(0, Event::Check { check: check(pool).parse().unwrap(), passes: false });
    }
    lan.run(Duration::from_secs(1));
    assert_eq!((lan.held[0].len(), lan.served()), (0, POOLS));
    // A failover needs a view that names the long report.
    lan.kill(1);
    lan.run(Duration::from_secs(1));
    assert_eq!(lan.held[2].len(), POOLS);
}
