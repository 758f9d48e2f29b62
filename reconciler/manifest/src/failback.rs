//! Warns of pools whose manual failback can block that of other pools.

use std::collections::BTreeSet;

use ipnet::IpNet;

use super::desired::Failback;
use super::diagnostic::{Code, Diagnostic, quoted};
use super::kinds::vip_pool::Draft;

/// A node that has lost only one link of a manual pool keeps that link unused once it returns. So
/// no pool on that link fails back. With `together`, the whole pool moves, and no link waits.
pub(super) fn warn_of_split_pool(pool: &Draft, out: &mut Vec<Diagnostic>) {
    let fields = &pool.fields;
    // A pool for Services cannot have `together`.
    if fields.failback != Failback::Manual
        || fields.together
        || fields.is_on_demand()
        || (fields.interfaces.len() == 1 && fields.uplink.is_none())
    {
        return;
    }
    // Manifests do not name the hosts' subnets, so the usual sizes have to do.
    let mut subnets: BTreeSet<IpNet> = BTreeSet::new();
    for entry in &pool.entries {
        let address = entry.range.first;
        let subnet = IpNet::new_assert(address, if address.is_ipv4() { 24 } else { 64 }).trunc();
        let has_family = subnets.iter().any(|other| other.addr().is_ipv4() == address.is_ipv4());
        if subnets.insert(subnet) && has_family {
            let message = format!(
                "pool {} has `failback: manual`, and its VIPs seem to be on several links",
                quoted(&pool.written_name)
            );
            let help = "add `together: true`, or name their only link in `interfaces`";
            let place = &entry.place;
            let warning = Diagnostic::new(Code::SplitFailback, &place.file, place.span, message);
            return out.push(warning.help(help));
        }
    }
}
