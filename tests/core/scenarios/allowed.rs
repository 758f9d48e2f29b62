//! A commit declares VIPs that a node configuration does not allow: these are not served, and all
//! others are.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::{Event, Limits};
use rendezvip_placement::generation::Generation;

use crate::lan::{Lan, NAMES, VIPS, WEB, generation, generation_where, generation_with};

const OUTSIDE: &str = "10.99.2.1-10.99.2.200";

fn limited() -> Lan {
    let mut lan = Lan::serving(&generation(1));
    let limits =
        Limits { prefixes: Some(vec!["10.99.1.0/24".parse().unwrap()]), ..Limits::default() };
    (0..3).for_each(|node| lan.step(node, Event::Limits(limits.clone())));
    lan
}

fn others_stay_served(next: &Arc<Generation>) {
    let mut lan = limited();
    lan.load(next);
    lan.run(Duration::from_secs(10));
    assert_eq!((lan.runs(0), lan.served()), ("edition 2", VIPS), "{:?}", lan.held);
    assert!(lan.gap < Duration::from_millis(10), "more VIPs only change the shares: {:?}", lan.gap);
}

/// The commit adds a pool of 200 VIPs that the nodes refuse. If each were named in the node's
/// eligibility, it could no longer carry its interface.
#[test]
fn forbidden_vips_leave_other_pools_alone() {
    let more = format!(
        "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: far}}\nspec: {{addresses: [{OUTSIDE}]}}\n"
    );
    others_stay_served(&generation_where(2, &NAMES, WEB, |text| text.to_owned() + &more));
}

/// The commit adds the 200 VIPs to the pool that is being served.
#[test]
fn forbidden_vips_leave_their_pool_alone() {
    others_stay_served(&generation_with(
        2,
        &NAMES,
        &WEB.replace("10.99.1.9", &format!("10.99.1.9, {OUTSIDE}")),
    ));
}
