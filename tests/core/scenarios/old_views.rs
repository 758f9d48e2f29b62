//! A node that returns from a cut still has its old view. It must not take its peers back to the
//! eligibilities in that view.

use rendezvip_manifest::desired::{Failback, Partition};
use rendezvip_sim::{Options, Port, Script, Site};

use crate::everyday::{MANAGED, ms};

/// The other VIPs are `available`.
const STRICT_VIPS: [usize; 3] = [0, 2, 4];

/// In the old view of node 0, both peers are spares. One of them has since claimed the pool.
#[test]
fn returning_owner_moves_no_vip_between_spares() {
    let options = Options { nodes: 3, vips: 6, seed: 1, available: Some(2), ..Options::default() };
    let mut script = Script::at_site(&options, Site { has_management_network: false, ..MANAGED });
    script.change_pools(|pool| {
        pool.failback = Failback::Manual;
        pool.single_instance = pool.partition == Partition::Strict;
    });
    for spare in [1, 2] {
        script.stop(spare, ms(5_000));
        script.run(ms(8_000));
    }
    script.set_port(0, Port::Down);
    script.run(ms(8_000));
    let owners = |script: &Script| STRICT_VIPS.map(|vip| script.server(vip).unwrap());
    let successors = owners(&script);
    script.set_port(0, Port::Forwarding);
    script.run(ms(6_000));
    assert_eq!(owners(&script), successors);
}
