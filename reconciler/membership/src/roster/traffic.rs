//! Remembers whose traffic the seats have carried a moment ago.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// A node reports the open connections of an address within this time and these heartbeats after it
/// has lost it.
const REPORT_HEARTBEATS: u32 = 3;
const REPORT_TIME: Duration = Duration::from_secs(2);

/// For each node, the addresses that it serves, or of which it has open connections.
pub type Addresses = BTreeMap<NodeName, BTreeSet<Vip>>;

/// Bridges the gap between the move of an address and the former owner's report of connections.
#[derive(Debug, Default)]
pub struct Traffic {
    last: Addresses,
    /// When each node was first seen without an address.
    ended_at: BTreeMap<(NodeName, Vip), Instant>,
}

impl Traffic {
    /// Takes the present addresses of the nodes, and returns them together with the recent ones.
    pub fn observe(
        &mut self,
        now: Instant,
        heartbeat: Duration,
        mut present: Addresses,
    ) -> Addresses {
        for (name, vips) in std::mem::replace(&mut self.last, present.clone()) {
            for vip in vips {
                if !present.get(&name).is_some_and(|vips| vips.contains(&vip)) {
                    self.ended_at.insert((name.clone(), vip), now);
                }
            }
        }
        self.ended_at.retain(|_, at| now.since(*at) < REPORT_TIME + heartbeat * REPORT_HEARTBEATS);
        for (name, vip) in self.ended_at.keys() {
            present.entry(name.clone()).or_default().insert(*vip);
        }
        present
    }
}

#[cfg(test)]
mod tests {
    use super::super::fixture::{name, vip};
    use super::*;

    #[test]
    fn former_owner_gets_time_to_report() {
        let mut traffic = Traffic::default();
        let mut carriers = |seconds: u64, owner| {
            let present = [(name(owner), [vip(0)].into())].into();
            traffic
                .observe(Instant::from_micros(seconds * 1_000_000), Duration::ZERO, present)
                .len()
        };
        assert_eq!(
            [carriers(0, 1), carriers(9, 2), carriers(10, 2), carriers(11, 2)],
            [1, 2, 2, 1]
        );
    }
}
