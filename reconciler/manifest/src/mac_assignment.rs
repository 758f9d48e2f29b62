//! Gives each VIP its virtual MAC address.
//!
//! In: the drafts of all pools, and their VIPs. Out: the MAC address of each VIP, or problems. Not
//! here: the fields (`virtual_mac`).

use std::collections::BTreeMap;

use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::kinds::vip_pool::{Draft, Spread};
use super::virtual_mac::{MAX_MACS, Macs, Written, derived};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// The MAC addresses of each pool, whose VIPs are in `addresses`. Reports the first problem of each
/// pool. `is_together` says whether the VIPs of a pool have one owner.
pub(super) fn assign(
    pools: &[Draft],
    addresses: &[Vec<Vip>],
    is_together: fn(&Draft) -> bool,
    out: &mut Vec<Diagnostic>,
) -> Vec<Macs> {
    let mut taken = BTreeMap::new();
    let mut assigned = Vec::new();
    for (number, (pool, vips)) in pools.iter().zip(addresses).enumerate() {
        match of_one_pool(number, pool, vips, is_together(pool), &mut taken) {
            Ok(macs) => assigned.push(macs),
            Err((place, message, help)) => {
                out.push(
                    Diagnostic::new(Code::BadVirtualMac, &place.file, place.span, message)
                        .help(help),
                );
                assigned.push(Macs::new());
            }
        }
    }
    assigned
}

/// `taken`: the number of the pool and the first VIP for each MAC address so far.
fn of_one_pool(
    number: usize,
    pool: &Draft,
    vips: &[Vip],
    is_together: bool,
    taken: &mut BTreeMap<MacAddr, (usize, Vip)>,
) -> Result<Macs, (Location, String, &'static str)> {
    let Written { of_pool, of_vips } = &pool.virtual_macs;
    let name = quoted(&pool.written_name);
    let mut placed: BTreeMap<Vip, (MacAddr, &Location)> = BTreeMap::new();
    if let Some((mac, place)) = of_pool {
        let shared = match mac {
            Some(mac) => Some(*mac),
            None if is_together => vips.first().copied().map(derived),
            None => None,
        };
        placed.extend(
            vips.iter().map(|vip| (*vip, (shared.unwrap_or_else(|| derived(*vip)), place))),
        );
    }
    placed.extend(of_vips.iter().map(|(vip, mac, place)| (*vip, (*mac, place))));
    for (vip, (mac, place)) in &placed {
        let is_full = taken.len() >= MAX_MACS && !taken.contains_key(mac);
        let (first_pool, first) = *taken.entry(*mac).or_insert((number, *vip));
        let (message, help) = if pool.fields.spread != Spread::None {
            (
                format!("pool {name} has `spread`, so it cannot have a virtual MAC address"),
                "remove one of the two",
            )
        } else if vips.binary_search(vip).is_err() {
            (
                format!("`{vip}` is no address of pool {name}"),
                "add it to `addresses`, or remove the line",
            )
        } else if first_pool != number {
            (
                format!("`{mac}` is also the MAC address of `{first}` in another pool"),
                "choose another, or merge the pools",
            )
        } else if first != *vip && !is_together {
            let message =
                format!("`{first}` and `{vip}` share `{mac}`, but may have different owners");
            (message, "set `together: true`, or write `virtualMac: auto`")
        } else if is_full {
            let message = format!(
                "a cluster has at most {MAX_MACS} virtual MAC addresses, and `{vip}` adds one more"
            );
            (message, "with `together: true`, all VIPs of a pool share one")
        } else {
            continue;
        };
        return Err(((*place).clone(), message, help));
    }
    Ok(placed.into_iter().map(|(vip, (mac, _))| (vip, mac)).collect())
}
