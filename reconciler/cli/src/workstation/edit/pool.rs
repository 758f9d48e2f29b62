//! Edits of single VIPs in the document of a pool.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::yaml::{Document, text_of};
use rendezvip_manifest::addresses::{self, Range};
use rendezvip_types::name::{HostName, PoolName};
use rendezvip_types::vip::Vip;
use rendezvip_types::yaml::scalar;

const ADDRESSES: &[&str] = &["spec", "addresses"];
pub(crate) const PREFER: &[&str] = &["spec", "prefer"];
const NAMES: &[&str] = &["spec", "names"];
/// The mappings whose keys are VIPs.
const BY_VIP: [&[&str]; 2] = [NAMES, &["spec", "virtualMacs"]];

/// Whether the pool has `avoidBuggyIPs: true`.
pub(crate) fn avoids_buggy(pool: &Document) -> bool {
    let value = pool.get(&["spec", "avoidBuggyIPs"]);
    value.as_ref().and_then(text_of).is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

/// Adds a VIP with its DNS names.
pub(crate) fn add(pool: &mut Document, vip: Vip, names: &[HostName]) -> Option<()> {
    pool.push(ADDRESSES, &vip.to_string())?;
    let names: Vec<String> = names.iter().map(|name| scalar(name.as_str())).collect();
    let value = match &names[..] {
        [] => return Some(()),
        [only] => only.clone(),
        _ => format!("[{}]", names.join(", ")),
    };
    let key = scalar(&vip.to_string());
    if pool.names(NAMES).is_empty() {
        pool.set(NAMES, &format!("{{{key}: {value}}}"))
    } else {
        pool.set(&["spec", "names", &key], &value)
    }
}

/// Removes a VIP with its DNS names and its MAC address. A range around the VIP becomes two.
pub(crate) fn remove(pool: &mut Document, vip: Vip) -> Option<()> {
    let (entry, range) = entry_of(pool, vip)?;
    pool.replace(ADDRESSES, entry, &without(range, vip.address()))?;
    for path in BY_VIP {
        if let Some(at) = key_of(pool, path, vip) {
            pool.remove(path, at..at + 1)?;
        }
    }
    Some(())
}

/// Takes a VIP and its DNS names out of a pool, and adds a copy of the pool that has only this VIP.
pub(crate) fn split(pool: &mut Document, vip: Vip, name: &PoolName) -> Option<()> {
    let mut own = pool.copy()?;
    rename(&mut own, name)?;
    keep_only(&mut own, vip)?;
    remove(pool, vip)?;
    pool.append(&own.text)
}

/// Gives the pool another name.
pub(crate) fn rename(pool: &mut Document, name: &PoolName) -> Option<()> {
    pool.set(&["metadata", "name"], &scalar(name.as_str()))
}

/// Removes all other VIPs.
fn keep_only(pool: &mut Document, vip: Vip) -> Option<()> {
    let (entry, _) = entry_of(pool, vip)?;
    pool.keep_only(ADDRESSES, entry)?;
    pool.replace(ADDRESSES, 0, &[vip.to_string()])?;
    for path in BY_VIP {
        if let Some(at) = key_of(pool, path, vip) {
            pool.keep_only(path, at)?;
        } else if !pool.names(path).is_empty() {
            pool.unset(path)?;
        }
    }
    Some(())
}

/// The position and the range of the entry of `addresses` that contains the VIP.
fn entry_of(pool: &Document, vip: Vip) -> Option<(usize, Range)> {
    for (at, entry) in pool.names(ADDRESSES).iter().enumerate() {
        let range = addresses::parse(entry).ok()?;
        if (range.first..=range.last).contains(&vip.address()) {
            return Some((at, range));
        }
    }
    None
}

fn key_of(pool: &Document, path: &[&str], vip: Vip) -> Option<usize> {
    pool.names(path).iter().position(|key| key.parse() == Ok(vip.address()))
}

/// The entries for the rest of a range.
fn without(range: Range, address: IpAddr) -> Vec<String> {
    let beside = |step: i8| match address {
        IpAddr::V4(v4) => {
            IpAddr::V4(Ipv4Addr::from_bits(v4.to_bits().saturating_add_signed(step.into())))
        }
        IpAddr::V6(v6) => {
            IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits().saturating_add_signed(step.into())))
        }
    };
    let mut entries = Vec::new();
    for (first, last) in [(range.first, beside(-1)), (beside(1), range.last)] {
        if first == last {
            entries.push(first.to_string());
        } else if first < last {
            entries.push(format!("{first}-{last}"));
        }
    }
    entries
}
