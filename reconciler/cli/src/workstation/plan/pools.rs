//! Compares the pools of a plan whose owners are unknown.

use std::collections::BTreeSet;

use super::forecast::Plan;

/// Each pool with the number of its VIPs, and of those that the change adds and removes. Empty if
/// the plan can show moves instead.
pub(super) fn rows(plan: &Plan) -> Vec<[String; 4]> {
    if !plan.has_unknown_owners() {
        return Vec::new();
    }
    let after = &plan.after;
    let before = plan.base.as_ref().map_or(after, |(base, _)| base);
    let added = after.vips_beyond(before);
    let removed = before.vips_beyond(after);
    let names: BTreeSet<_> =
        before.desired.pools.keys().chain(after.desired.pools.keys()).collect();
    let mut rows = Vec::new();
    for name in names {
        let size = after.desired.pools.get(name).map_or(0, |pool| pool.addresses.len());
        let [added, removed] =
            [&added, &removed].map(|vips| vips.iter().filter(|(pool, _)| *pool == name).count());
        rows.push([name.to_string(), size.to_string(), added.to_string(), removed.to_string()]);
    }
    rows
}
