//! The virtual MAC address of `use_vmac`.
//!
//! In: a `vrrp_instance`, the VIPs of a pool. Out: the MAC address of each VIP, and notes. Not here: the interface that keepalived makes
//! for it (`interfaces`).

use std::collections::{BTreeMap, BTreeSet};

use super::syntax::Statement;
use crate::draft::{Draft, Fate};
use rendezvip_core::manifest::virtual_mac::{MAX_MACS, Macs};
use rendezvip_core::vip::Vip;
use rendezvip_core::wire::ethernet::MacAddr;

/// The address of an instance with `use_vmac`: the written one, or that of its family and number (RFC 9568, section 7.3).
pub fn of_instance(block: &Statement) -> Option<MacAddr> {
    let last = |keyword: &str| block.block.iter().rfind(|it| it.keyword() == keyword);
    let words = &last("use_vmac")?.words;
    let router: u8 = last("virtual_router_id").and_then(|it| it.word(1)?.parse().ok()).unwrap_or_default();
    // keepalived completes five bytes with the router's number.
    let completed = |word: &str| MacAddr::parse(&format!("{}:{router:02x}", word.trim_end_matches(':')));
    let written = words.iter().find_map(|word| MacAddr::parse(word).or_else(|| completed(word)));
    let is_ipv6 =
        last("virtual_ipaddress").and_then(|it| it.block.first()).is_some_and(|it| it.keyword().contains(':'));
    Some(written.filter(|mac| mac.is_unicast()).unwrap_or(MacAddr([0, 0, 0x5e, 0, 1 + u8::from(is_ipv6), router])))
}

/// A VIP with the address that keepalived gives it.
pub struct Used<'a> {
    pub vip: Vip,
    pub mac: MacAddr,
    /// The place of its instance.
    pub at: (&'a str, u32),
    /// The instance stays in keepalived, for an address that the import leaves out.
    pub stays: bool,
}

/// The addresses that a new pool can keep.
pub fn keep<'a>(used: impl Iterator<Item = Used<'a>>, draft: &mut Draft) -> Macs {
    let others: BTreeSet<MacAddr> = draft.pools.values().flat_map(|pool| pool.macs.values().copied()).collect();
    let (mut macs, mut own) = (BTreeMap::new(), BTreeSet::new());
    for Used { vip, mac, at, stays } in used {
        let why = if stays {
            "the instance keeps it for its other addresses; add `virtualMac` to the pool once the instance is gone"
        } else if others.contains(&mac) {
            "another pool has it; merge the two pools if its neighbours need it"
        } else if others.len() + own.len() >= MAX_MACS && !own.contains(&mac) {
            "the cluster has no room for more virtual MAC addresses"
        } else {
            own.insert(mac);
            macs.insert(vip, mac);
            continue;
        };
        draft.note(Fate::Lost, at, format!("use_vmac: {vip} loses {mac}: {why}"));
    }
    macs
}
