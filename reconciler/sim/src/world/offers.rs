//! The addresses that simulated nodes offer for on-demand pools.

use std::collections::BTreeSet;

use rendezvip_engine::event::Event;
use rendezvip_types::vip::Vip;

use super::World;
use crate::addresses::{index_of, vip};
use crate::node::Trouble;

impl World {
    /// The node's offers. Without trouble it is ready for every address.
    pub(super) fn offers(&self, node: usize) -> Event {
        let all = (0..self.options.vips).map(vip);
        let offered = all.filter(|vip| !self.withholds(node, *vip)).collect();
        if self.machines[node].troubles.contains(&Trouble::Withdrawn) {
            Event::Offers { ready: BTreeSet::new(), finishing: offered }
        } else {
            Event::Offers { ready: offered, finishing: BTreeSet::new() }
        }
    }

    /// Whether the node makes no offer for this address.
    pub(super) fn withholds(&self, node: usize, vip: Vip) -> bool {
        self.machines[node].troubles.contains(&Trouble::Withdrawn)
            && (index_of(vip) + node).is_multiple_of(2)
    }
}
