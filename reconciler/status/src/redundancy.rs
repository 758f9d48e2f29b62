//! Defines the condition Redundant: whether VIPs would survive the failure of one node.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::condition::Truth;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::{count, some};

/// Maximum number of pools in the message for a cluster.
const MAX_NAMED: usize = 5;

/// The condition Redundant of a pool or a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Redundant {
    /// Whether all VIPs would be served again after the failure of any one node.
    pub status: Truth,
    /// The reason for programs: one CamelCase word.
    pub reason: String,
    /// The reason for people.
    pub message: String,
}

impl Redundant {
    /// The first of the gravest conditions: false before unknown, and unknown before true.
    pub fn gravest<'a>(all: impl IntoIterator<Item = &'a Self>) -> Option<&'a Self> {
        all.into_iter().min_by_key(|condition| match condition.status {
            Truth::False => 0,
            Truth::Unknown => 1,
            Truth::True => 2,
        })
    }

    /// The condition of a cluster, which is that of its weakest pool. `None` without VIPs, and in
    /// old status files.
    pub fn of_cluster(pools: &BTreeMap<PoolName, Self>) -> Option<Self> {
        let gravest = Self::gravest(pools.values())?;
        if gravest.status == Truth::True {
            return Some(gravest.clone());
        }
        let mut same_cause = Vec::new();
        let mut other_cause = Vec::new();
        for (pool, condition) in pools {
            if condition == gravest {
                same_cause.push(pool);
            } else if condition.status == gravest.status {
                other_cause.push(pool);
            }
        }
        let noun = if same_cause.len() == 1 { "pool" } else { "pools" };
        let mut message = format!("{noun} {}: {}", some(same_cause, MAX_NAMED), gravest.message);
        if !other_cause.is_empty() {
            let more = count(other_cause.len(), "more pool");
            message += &format!("; this also affects {more}: {}", some(other_cause, MAX_NAMED));
        }
        Some(Self { message, ..gravest.clone() })
    }
}
