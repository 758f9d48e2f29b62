//! A running node is copied, as hypervisors do, and the copy boots with the same name, key and
//! state directory.

use std::time::Duration;

use crate::lan::{Lan, NAMES, generation};

/// The copy has a later epoch. That does not prove that the original has stopped. [`Lan::step`]
/// fails when two nodes serve one VIP.
#[test]
#[ignore = "long: repeats its story many times"]
fn clone_causes_no_second_owner() {
    for node in 0..NAMES.len() {
        for moment in (0..200).step_by(7) {
            let web = generation(1);
            let mut lan = Lan::serving(&web);
            lan.run(Duration::from_millis(moment));
            lan.boot_clone(node, &web);
            lan.run(Duration::from_secs(5));
        }
    }
}

/// A VIP that moves to the copy's name is served again once the original's lease has ended.
#[test]
fn other_nodes_serve_vips_beside_a_clone() {
    let web = generation(1);
    let mut lan = Lan::serving(&web);
    let original = 1;
    let clone = lan.boot_clone(original, &web);
    lan.run(Duration::from_secs(5));
    lan.kill(clone);
    lan.run(Duration::from_secs(20));
    assert_eq!(lan.served(), crate::lan::VIPS, "{:?}", lan.held);
}
