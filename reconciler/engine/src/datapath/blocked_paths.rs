//! Keeps the owner of a VIP from forwarding packets to peers that they do not reach, for example
//! because of a firewall. `forwarding::verifier` finds these *blocked paths*.
//!
//! The owner then resets unknown connections without waiting for such a peer, and serves that
//! peer's clients of a pool with `spread` itself.

use crate::host::{ForwardingTables, Spreading};
use rendezvip_membership::protocol::Protocol;
use rendezvip_wire::forwarding::findings::{Family, Findings};

/// The number of this node in a [`Spreading`].
const THIS_NODE: u16 = 0;

/// Removes the peers behind blocked paths from the holders and the servers in `tables`.
pub(super) fn remove(findings: &Findings, protocol: &Protocol, tables: &mut ForwardingTables) {
    if !findings.has_trouble() {
        return;
    }
    // Retry a path only if its peer can report how many packets arrive. Otherwise a failed retry
    // would go unnoticed, and leave the clients hanging.
    let findings = &findings.retrying_only(|peer| {
        !protocol.has_left(peer)
            && protocol.record_of(peer).is_some_and(|record| record.forwarding.is_some())
    });
    for (holder, vips) in &mut tables.holders {
        vips.retain(|vip| !findings.avoids(holder, Family::of(vip.address())));
    }
    tables.holders.retain(|_, vips| !vips.is_empty());
    for spreading in std::mem::take(&mut tables.spread) {
        for family in Family::ALL {
            let Some(part) = usable_part(findings, &spreading, family) else { continue };
            // This host now sees the packets of further buckets, and must not reset them alone.
            if part.before != spreading.before {
                tables.known_elsewhere.extend(&part.vips);
            }
            tables.spread.push(part);
        }
    }
}

/// The table for the VIPs of one family, if they need one.
fn usable_part(findings: &Findings, spreading: &Spreading, family: Family) -> Option<Spreading> {
    let mut part = spreading.clone();
    part.vips.retain(|vip| Family::of(vip.address()) == family);
    if part.vips.is_empty() || findings.lacks_modules(family) {
        return None;
    }
    for (node, number) in spreading.nodes.iter().zip(1..) {
        if !findings.avoids(node, family) {
            continue;
        }
        // This node has also served the peer's earlier buckets, for as long as the path is blocked.
        for server in part.to.iter_mut().chain(part.before.iter_mut().flatten()) {
            if *server == number {
                *server = THIS_NODE;
            }
        }
    }
    Some(part)
}
