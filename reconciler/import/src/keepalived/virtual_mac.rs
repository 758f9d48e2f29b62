//! The virtual MAC addresses of `use_vmac` and `use_vmac_addr`.

use std::collections::{BTreeMap, BTreeSet};

use super::syntax::Statement;
use crate::draft::{Draft, Fate};
use rendezvip_manifest::virtual_mac::{MAX_MACS, Macs};
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// The directives of an instance that give its VIPs virtual MAC addresses.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Directives {
    /// `use_vmac`: for VIPs on the instance's interface.
    pub on_own: bool,
    /// `use_vmac_addr`: for VIPs on other interfaces, and those of the other family.
    on_others: bool,
    written: Option<MacAddr>,
    router: u8,
    is_ipv4: bool,
}

impl Directives {
    /// Finds the directives in an instance, in any order.
    pub(crate) fn read(block: &Statement) -> Self {
        let last = |keyword: &str| block.block.iter().rfind(|it| it.keyword() == keyword);
        let router: u8 =
            last("virtual_router_id").and_then(|it| it.word(1)?.parse().ok()).unwrap_or_default();
        // keepalived completes five bytes with the router's number.
        let completed =
            |word: &str| MacAddr::parse(&format!("{}:{router:02x}", word.trim_end_matches(':')));
        let mut words = last("use_vmac").into_iter().flat_map(|it| &it.words);
        let written = words.find_map(|word| MacAddr::parse(word).or_else(|| completed(word)));
        let first = last("virtual_ipaddress").and_then(|it| it.block.first());
        Self {
            on_own: last("use_vmac").is_some(),
            on_others: last("use_vmac_addr").is_some(),
            written: written.filter(|mac| mac.is_unicast()),
            router,
            is_ipv4: first.is_none_or(|it| !it.keyword().contains(':')),
        }
    }

    /// The address of a VIP: the written one, or that of a family and the router's number (RFC
    /// 9568, section 7.3). `has_option`: the VIP's own line has `use_vmac`.
    pub(crate) fn mac_of(self, vip: Vip, is_elsewhere: bool, has_option: bool) -> Option<MacAddr> {
        let is_other = is_elsewhere || vip.is_ipv4() != self.is_ipv4;
        let is_ipv4 = if has_option || (self.on_others && is_other) {
            vip.is_ipv4()
        } else if self.on_own && !is_elsewhere {
            self.is_ipv4
        } else {
            return None;
        };
        let family = if is_ipv4 { 1 } else { 2 };
        Some(self.written.unwrap_or(MacAddr([0, 0, 0x5e, 0, family, self.router])))
    }
}

/// A VIP with the address that keepalived gives it.
pub(crate) struct Used<'a> {
    pub vip: Vip,
    pub mac: MacAddr,
    /// The place of the VIP's instance.
    pub at: (&'a str, u32),
    /// The instance stays in keepalived, for an address that the import leaves out.
    pub stays: bool,
}

/// The addresses that a new pool can keep.
pub(crate) fn keep<'a>(used: impl Iterator<Item = Used<'a>>, draft: &mut Draft) -> Macs {
    let others: BTreeSet<MacAddr> =
        draft.pools.values().flat_map(|pool| pool.macs.values().copied()).collect();
    let mut macs = BTreeMap::new();
    let mut own = BTreeSet::new();
    for Used { vip, mac, at, stays } in used {
        let why = if stays {
            "the instance keeps it for its other addresses; add `virtualMac` to the pool once the \
             instance is gone"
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
