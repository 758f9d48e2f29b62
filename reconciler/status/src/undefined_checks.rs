//! Finds health checks that a pool names and that some node's configuration does not define. Such a
//! check counts as failing there.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use rendezvip_manifest::desired::Desired;
use rendezvip_types::name::{CheckName, NodeName, PoolName};
use rendezvip_types::phrase::some;

/// Maximum number of nodes that a sentence names.
const NAMED: usize = 5;

/// The checks in the configuration of each node that runs or is expected to. `None` if the node has
/// not published them.
pub(crate) type Defined<'a> = BTreeMap<&'a NodeName, Option<BTreeSet<CheckName>>>;

/// A check of a pool that some of its nodes do not define.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UndefinedCheck<'a> {
    /// The pool.
    pub pool: &'a PoolName,
    /// The check.
    pub check: &'a CheckName,
    /// The nodes of the pool that lack the check.
    pub lacking: Vec<&'a NodeName>,
    /// Whether all nodes of the pool lack the check.
    pub is_everywhere: bool,
}

/// The undefined checks, by pool.
pub fn find<'a>(desired: &'a Desired, defined: &Defined<'_>) -> Vec<UndefinedCheck<'a>> {
    let lacks = |checks: &Option<BTreeSet<CheckName>>, check| {
        checks.as_ref().is_some_and(|checks| !checks.contains(check))
    };
    let mut found = Vec::new();
    let mut is_lacking = BTreeMap::new();
    for (name, pool) in &desired.pools {
        for check in pool.health.iter().filter(|check| !pool.checks.contains_key(*check)) {
            // This runs for every status, and usually all nodes define all checks. So the result is
            // cached across pools.
            if !*is_lacking
                .entry(check)
                .or_insert_with(|| defined.values().any(|checks| lacks(checks, check)))
            {
                continue;
            }
            let nodes =
                desired.nodes.iter().filter(|(_, node)| node.weight > 0 && pool.selects(node));
            let nodes: Vec<_> =
                nodes.filter_map(|(node, _)| Some((node, defined.get(node)?))).collect();
            let lacking: Vec<&NodeName> = nodes
                .iter()
                .filter(|(_, checks)| lacks(checks, check))
                .map(|(node, _)| *node)
                .collect();
            if !lacking.is_empty() {
                found.push(UndefinedCheck {
                    pool: name,
                    check,
                    is_everywhere: lacking.len() == nodes.len(),
                    lacking,
                });
            }
        }
    }
    found
}

impl fmt::Display for UndefinedCheck<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { pool, check, lacking, is_everywhere } = self;
        if *is_everywhere {
            write!(
                f,
                "no node defines the check `{check}` of pool {pool}, so it fails everywhere"
            )?;
        } else {
            let verb = if lacking.len() == 1 { "does" } else { "do" };
            let nodes = some(lacking, NAMED);
            write!(
                f,
                "{nodes} {verb} not define the check `{check}` of pool {pool}, so it fails there"
            )?;
        }
        f.write_str("; correct the name, or add it to `checks` in the node configuration and restart the daemon")
    }
}
