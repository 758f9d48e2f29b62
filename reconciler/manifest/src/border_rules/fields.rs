//! Decides for each field of a pool whether a team may set it.

use std::time::Duration;

use crate::desired::Spread;
use crate::kinds::vip_pool::Draft;

/// A setting that reaches beyond its own pool.
pub(super) struct Refused {
    /// The key below `spec`.
    pub key: &'static str,
    /// Whether the pool has the setting. The second argument is the Cluster's patience.
    pub is_set: fn(&Draft, Duration) -> bool,
    /// The effect on others, as a phrase that follows the key.
    pub effect: &'static str,
}

pub(super) const REFUSED: &[Refused] = &[
    Refused {
        key: "uplink",
        is_set: |pool, _| pool.uplink_place.is_some(),
        effect: "adds routes to the hosts",
    },
    Refused {
        key: "source",
        is_set: |pool, _| !pool.sends_to.is_empty(),
        effect: "changes the source address of the hosts' own traffic",
    },
    Refused {
        key: "services",
        is_set: |pool, _| pool.services_place.is_some(),
        effect: "would give addresses to the Services of other teams",
    },
    Refused {
        key: "virtualMac",
        is_set: |pool, _| pool.virtual_macs.of_pool.is_some(),
        effect: "can take the MAC address of another host or pool",
    },
    Refused {
        key: "virtualMacs",
        is_set: |pool, _| !pool.virtual_macs.of_vips.is_empty(),
        effect: "can take the MAC address of another host or pool",
    },
    Refused {
        key: "spread",
        is_set: |pool, _| pool.fields.spread != Spread::None,
        effect: "makes all nodes forward traffic to each other",
    },
    Refused {
        key: "gateway",
        is_set: |pool, _| pool.fields.gateway,
        effect: "makes the hosts track the connections that they route",
    },
    Refused {
        key: "suspend",
        is_set: |pool, _| pool.fields.suspend,
        effect: "uses room in the heartbeats that all suspended pools share",
    },
    Refused {
        key: "failover",
        is_set: |pool, patience| pool.fields.patience > Some(patience),
        effect: "with a longer patience than the Cluster's can slow the failover of all pools",
    },
];

#[cfg(test)]
pub(super) const ALLOWED: &[&str] = &[
    "activeActive",
    "addresses",
    "attach",
    "avoidBuggyIPs",
    "coldStandby",
    "description",
    "failback",
    "handover",
    "health",
    "ifAllFail",
    "interfaces",
    "names",
    "neighbours",
    "nodeSelector",
    "partition",
    "prefer",
    "singleInstance",
    "together",
];
