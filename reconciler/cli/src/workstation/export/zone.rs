//! Resource records for the names of VIPs: A and AAAA for each name, PTR for the first one (RFC
//! 1035, RFC 3596).

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use super::{Entry, comment};
use rendezvip_manifest::diagnostic::quoted;
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// The records, ordered by name. With a zone, only those in it: a server ignores others and warns
/// of them.
pub(super) fn records(entries: &[Entry<'_>], zone: Option<&str>) -> Result<String, Failure> {
    let zone = zone.map(|zone| zone.trim_end_matches('.').to_lowercase());
    let is_in = |name: &str| {
        let Some(zone) = &zone else { return true };
        name.strip_suffix(zone.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    // Two clusters may declare an address, each on its own network.
    let mut records: BTreeMap<(String, &str, String), String> = BTreeMap::new();
    for entry in entries {
        let kind = if entry.vip.is_ipv4() { "A" } else { "AAAA" };
        let forward =
            entry.names.iter().map(|name| (name.to_string(), kind, entry.vip.to_string()));
        let reverse =
            entry.names.first().map(|name| (reverse(entry.vip), "PTR", format!("{name}.")));
        for record in forward.chain(reverse).filter(|(name, ..)| is_in(name)) {
            records.entry(record).or_insert_with(|| comment(entry));
        }
    }
    if let Some(zone) = &zone
        && records.is_empty()
    {
        return Err(without_records(entries, zone));
    }
    let line = |((name, kind, data), comment): (&(String, &str, String), &String)| {
        format!("{name}.\tIN\t{kind}\t{data}\t; {comment}\n")
    };
    Ok(records.iter().map(line).collect())
}

/// The failure for a zone that no record is in. An empty file would take all names of the VIPs out
/// of DNS.
fn without_records(entries: &[Entry<'_>], zone: &str) -> Failure {
    /// Maximum number of zones that the remedy names.
    const NAMED: usize = 5;
    let named = entries.iter().filter(|entry| !entry.names.is_empty());
    let names: Vec<String> = if zone.ends_with(".arpa") {
        named.map(|entry| reverse(entry.vip)).collect()
    } else {
        named.flat_map(|entry| entry.names).map(ToString::to_string).collect()
    };
    let zones: BTreeSet<&str> =
        names.iter().filter_map(|name| name.split_once('.')).map(|(_, zone)| zone).collect();
    let help = if zones.is_empty() {
        "no pool has `names`: give the VIPs names first".to_owned()
    } else {
        format!("the records are in {}", some(zones, NAMED))
    };
    Failure::new("RV0657", format!("--zone names {}, which no record is in", quoted(zone)), help)
}

/// The name for a reverse lookup.
fn reverse(vip: Vip) -> String {
    match vip.address() {
        IpAddr::V4(v4) => {
            let [a, b, c, d] = v4.octets();
            format!("{d}.{c}.{b}.{a}.in-addr.arpa")
        }
        IpAddr::V6(v6) => {
            let digits = format!("{:032x}", v6.to_bits());
            digits.chars().rev().map(|digit| format!("{digit}.")).collect::<String>() + "ip6.arpa"
        }
    }
}
