//! Loads a cluster of one node and one pool, for the unit tests.

use crate::desired::{Desired, Pool};
use crate::diagnostic::Code;
use crate::{Loaded, SourceFile, load};

/// Loads the cluster with these fields of the Cluster and of the pool. The pool has two VIPs,
/// unless it names its own.
pub(crate) fn loaded(cluster: &str, pool: &str) -> Loaded {
    let pool = if pool.contains("addresses") {
        pool.to_owned()
    } else {
        format!("addresses: [10.0.0.100, 10.0.0.101], {pool}")
    };
    let mut text = String::new();
    for (kind, spec) in [("Cluster", cluster), ("Node", "address: 10.0.0.1"), ("VipPool", &pool)] {
        text += &format!("---\napiVersion: rendezvip/v1\nkind: {kind}\n");
        text += &format!("metadata: {{name: a}}\nspec: {{{spec}}}\n");
    }
    load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into() }])
}

pub(crate) fn desired(pool: &str) -> Desired {
    let loaded = loaded("", pool);
    loaded.desired.unwrap_or_else(|| panic!("{pool}: {:?}", loaded.diagnostics))
}

pub(crate) fn pool(fields: &str) -> Pool {
    desired(fields).pools.into_values().next().unwrap()
}

pub(crate) fn codes(cluster: &str, pool: &str) -> Vec<Code> {
    loaded(cluster, pool).diagnostics.iter().map(|found| found.code).collect()
}
