//! Compresses lists of VIPs, because a takeover may name thousands and each node keeps them for a
//! month. A pool that several nodes share takes about 1.5 bytes for each VIP.
//!
//! The bytes hold runs of consecutive addresses: the gap since the last run and the length, each as
//! LEB128.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use rendezvip_types::vip::Vip;

/// Maximum number of VIPs in a list: more than a cluster may have.
const MAX_VIPS: u128 = 1 << 17;

/// A sorted list of VIPs.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct VipList {
    count: u32,
    runs: Arc<[u8]>,
}

/// Maps a VIP to a number. IPv4 addresses come first, as in the order of [`Vip`].
pub(super) fn number(vip: Vip) -> u128 {
    match vip.address() {
        IpAddr::V4(address) => u32::from(address).into(),
        // The addresses at the end are multicast, so this does not overflow.
        IpAddr::V6(address) => u128::from(address) + (1 << 32),
    }
}

fn vip(number: u128) -> Option<Vip> {
    let address = match u32::try_from(number) {
        Ok(v4) => IpAddr::V4(Ipv4Addr::from(v4)),
        Err(_) => IpAddr::V6(Ipv6Addr::from(number - (1 << 32))),
    };
    Vip::new(address).ok()
}

fn write(bytes: &mut Vec<u8>, mut number: u128) {
    while number >= 128 {
        bytes.push(number.to_le_bytes()[0] | 128);
        number >>= 7;
    }
    bytes.push(number.to_le_bytes()[0]);
}

fn read(bytes: &mut &[u8]) -> Option<u128> {
    let mut number = 0_u128;
    for shift in (0..128).step_by(7) {
        let (first, rest) = bytes.split_first()?;
        *bytes = rest;
        let part = u128::from(first & 127);
        if (part << shift) >> shift != part {
            return None;
        }
        number |= part << shift;
        if first & 128 == 0 {
            return Some(number);
        }
    }
    None
}

/// The runs in `bytes`, each as its first number and its length.
fn runs(mut bytes: &[u8]) -> impl Iterator<Item = (u128, u128)> + '_ {
    let mut next = 0_u128;
    std::iter::from_fn(move || {
        let gap = read(&mut bytes)?;
        let length = read(&mut bytes)?;
        let first = next.checked_add(gap)?;
        next = first.checked_add(length)?;
        Some((first, length))
    })
}

impl VipList {
    /// The list in the bytes of another node. `None` for bytes that no node writes.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut count = 0;
        let mut canonical = Vec::with_capacity(bytes.len());
        let mut next = 0;
        for (first, length) in runs(bytes) {
            count = u128::saturating_add(count, length);
            // A writer would have merged two runs without a gap.
            let touches_previous_run = first == next;
            if touches_previous_run
                || length == 0
                || count > MAX_VIPS
                || (first..first + length).any(|number| vip(number).is_none())
            {
                return None;
            }
            write(&mut canonical, first - next);
            write(&mut canonical, length);
            next = first + length;
        }
        if canonical != bytes {
            return None;
        }
        Some(Self { count: u32::try_from(count).ok()?, runs: bytes.into() })
    }

    /// The number of VIPs.
    pub const fn len(&self) -> usize {
        self.count as usize
    }

    /// Whether the list has no VIP.
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The VIPs in order.
    pub fn iter(&self) -> impl Iterator<Item = Vip> + '_ {
        runs(&self.runs).flat_map(|(first, length)| first..first + length).filter_map(vip)
    }

    /// The positions of this list's VIPs in a sorted list of their [`number`]s and others.
    pub(super) fn positions_in(&self, numbers: &[u128]) -> impl Iterator<Item = usize> {
        runs(&self.runs).flat_map(move |(first, length)| {
            let start = numbers.partition_point(|number| *number < first);
            (start..numbers.len()).take_while(move |at| numbers[*at] - first < length)
        })
    }

    /// The first VIP.
    pub fn first(&self) -> Option<Vip> {
        self.iter().next()
    }

    /// Whether the VIP is in the list.
    pub fn contains(&self, vip: Vip) -> bool {
        let wanted = number(vip);
        runs(&self.runs)
            .take_while(|(first, _)| *first <= wanted)
            .any(|(first, length)| wanted - first < length)
    }

    /// Splits the list into lists of at most `size` bytes. A single run is never split.
    pub fn split(&self, size: usize) -> Vec<Self> {
        let mut parts = Vec::new();
        let mut part = Vec::new();
        for (first, length) in runs(&self.runs) {
            part.push((first, length));
            // A first run takes up to 19 bytes for its address, and each one up to 3 for its
            // length.
            if part.len() > 1 && encoded(&part).len() > size {
                let last = part.pop();
                parts.push(Self::of_runs(&part));
                part.clear();
                part.extend(last);
            }
        }
        if !part.is_empty() {
            parts.push(Self::of_runs(&part));
        }
        parts
    }

    fn of_runs(runs: &[(u128, u128)]) -> Self {
        let count = runs.iter().map(|(_, length)| length).sum::<u128>();
        Self { count: u32::try_from(count).unwrap_or(u32::MAX), runs: encoded(runs).into() }
    }
}

fn encoded(runs: &[(u128, u128)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut next = 0;
    for (first, length) in runs {
        write(&mut bytes, first - next);
        write(&mut bytes, *length);
        next = first + length;
    }
    bytes
}

impl FromIterator<Vip> for VipList {
    fn from_iter<I: IntoIterator<Item = Vip>>(vips: I) -> Self {
        let mut numbers: Vec<u128> = vips.into_iter().map(number).collect();
        numbers.sort_unstable();
        numbers.dedup();
        // The last IPv4 address and the first IPv6 address are no VIPs, so no run contains both
        // families.
        let runs: Vec<(u128, u128)> =
            numbers.chunk_by(|a, b| *b == a + 1).map(|run| (run[0], run.len() as u128)).collect();
        Self::of_runs(&runs)
    }
}

impl fmt::Debug for VipList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

/// For people `["10.0.0.1-10.0.0.9", "10.0.0.12"]`, between nodes the runs.
impl Serialize for VipList {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return serializer.serialize_bytes(&self.runs);
        }
        serializer.collect_seq(runs(&self.runs).filter_map(|(first, length)| {
            let from = vip(first)?;
            let to = vip(first + length - 1)?;
            Some(if from == to { from.to_string() } else { format!("{from}-{to}") })
        }))
    }
}

impl<'de> Deserialize<'de> for VipList {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let invalid = || serde::de::Error::custom("not a list of VIPs");
        if !deserializer.is_human_readable() {
            return Self::parse(&Vec::<u8>::deserialize(deserializer)?).ok_or_else(invalid);
        }
        let mut found: Vec<(u128, u128)> = Vec::new();
        for text in Vec::<String>::deserialize(deserializer)? {
            let (from, to) = text.split_once('-').unwrap_or((&text, &text));
            let from = number(from.parse().map_err(|_| invalid())?);
            let to = number(to.parse().map_err(|_| invalid())?);
            if to < from
                || to - from >= MAX_VIPS
                || found.last().is_some_and(|(first, length)| first + length > from)
            {
                return Err(invalid());
            }
            found.push((from, to - from + 1));
        }
        Self::parse(&encoded(&found)).ok_or_else(invalid)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn any_vips() -> impl Strategy<Value = BTreeSet<Vip>> {
        let v4 = (0..2000_u32)
            .prop_map(|at| Vip::new(IpAddr::from(Ipv4Addr::from(0x0a63_0000 + at))).unwrap());
        let v6 = (1..99_u128)
            .prop_map(|at| Vip::new(IpAddr::from(Ipv6Addr::from((0xfd99 << 112) + at))).unwrap());
        proptest::collection::btree_set(prop_oneof![3 => v4, 1 => v6], 0..300)
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        #[test]
        fn list_keeps_all_vips(vips in any_vips(), other in any_vips()) {
            let list: VipList = vips.iter().rev().copied().collect();
            prop_assert_eq!(list.len(), vips.len());
            prop_assert!(list.iter().eq(vips.iter().copied()));
            prop_assert!(other.iter().all(|vip| list.contains(*vip) == vips.contains(vip)));
            let json = serde_json::to_string(&list).unwrap();
            prop_assert_eq!(serde_json::from_str::<VipList>(&json).unwrap(), list.clone());
            let bytes = postcard::to_vec(&list).unwrap();
            prop_assert_eq!(postcard::from_bytes::<VipList>(&bytes).unwrap(), list.clone());
            let parts = list.split(60);
            prop_assert!(parts.iter().all(|part| part.runs.len() <= 60 && !part.is_empty()));
            prop_assert!(parts.iter().flat_map(VipList::iter).eq(vips.iter().copied()));
        }

        #[test]
        fn arbitrary_bytes_are_harmless(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            if let Some(list) = VipList::parse(&bytes) {
                prop_assert_eq!(list.iter().count(), list.len());
                prop_assert_eq!(list.iter().collect::<VipList>(), list);
            }
        }
    }

    #[test]
    fn shared_pool_takes_little_space() {
        // Three nodes share a pool, and no rule says which VIP is whose.
        let mine = (0..9_999_u32).filter(|at| (at.wrapping_mul(2_654_435_761) >> 16) & 0xff < 85);
        let list: VipList =
            mine.map(|at| Vip::new(Ipv4Addr::from(0x0a63_0000 + at).into()).unwrap()).collect();
        assert!(
            list.len() > 3_000 && list.runs.len() < list.len() * 2,
            "{} VIPs in {} bytes",
            list.len(),
            list.runs.len()
        );
    }

    #[test]
    fn invalid_lists_are_refused() {
        for text in [
            "[\"10.0.0.2\",\"10.0.0.1\"]",
            "[\"10.0.0.1-10.9.0.0\"]",
            "[\"127.0.0.1\"]",
            "[\"a-b\"]",
            "[\"10.0.0.2-10.0.0.1\"]",
        ] {
            assert!(serde_json::from_str::<VipList>(text).is_err(), "{text}");
        }
        // A run of 2^100 addresses.
        let endless = encoded(&[(0x0a00_0001, 1 << 100)]);
        assert_eq!(VipList::parse(&endless), None);
    }
}
