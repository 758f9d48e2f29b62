//! An export of NetBox, as pools.
//!
//! A nightly job commits the manifest, so equal addresses give equal bytes, in whatever order
//! NetBox lists them.

mod csv;
mod fields;
mod json;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use fields::SETTINGS;

use crate::draft::{list, named, scalar};
use rendezvip_manifest::about::{MAX_NAMES, MAX_TEXT};
use rendezvip_manifest::diagnostic::{printable, quoted};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{HostName, PoolName};
use rendezvip_types::text;
use rendezvip_types::vip::Vip;

/// The first line of each manifest. A file without it is somebody's own.
pub const TITLE: &str =
    "# Written by `rendezvip import netbox`: change NetBox instead, or your change is lost.\n";

/// The tag that puts an address into a pool: `pool-web`.
const POOL_TAG: &str = "pool-";

/// The pool of addresses without such a tag and without a tenant.
const NO_TENANT: &str = "netbox";

/// An IP address of NetBox. Texts are empty where it has none.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Address {
    /// With the length of its prefix.
    address: String,
    role: String,
    status: String,
    vrf: String,
    tenant: String,
    dns_name: String,
    description: String,
    tags: Vec<String>,
    /// The number of the object in NetBox, or 0 from a CSV file.
    id: u64,
}

/// The addresses that become VIPs, by words of NetBox in lower case, and the kinds of their pools.
#[derive(Debug, Clone)]
pub struct Choice {
    /// `vip`, `vrrp`, …
    pub roles: Vec<String>,
    /// `active`, …
    pub statuses: Vec<String>,
    /// The active-active pools; an empty list stands for all. NetBox does not know the service
    /// behind an address, so other pools keep the safe default.
    pub active_active: Option<Vec<PoolName>>,
}

/// The result.
#[derive(Debug, Default)]
pub struct Imported {
    /// The manifest.
    pub text: String,
    /// The number of pools.
    pub pools: usize,
    /// The number of VIPs.
    pub vips: usize,
    /// The addresses that are missing in the manifest, by reason.
    pub left_out: BTreeMap<String, BTreeSet<String>>,
}

/// The VIPs of a pool, as the manifest has them.
#[derive(Debug, Default)]
struct Pool {
    vips: BTreeMap<Vip, (BTreeSet<HostName>, BTreeSet<String>)>,
    tenants: BTreeSet<String>,
    vrfs: BTreeSet<String>,
    is_active_active: bool,
}

fn refused(message: impl Into<String>, help: &str) -> Failure {
    Failure::new("RV0650", message.into(), help)
}

/// Reads the files, each a path and its bytes.
pub fn import(files: &[(String, Vec<u8>)], choice: &Choice) -> Result<Imported, Failure> {
    let mut addresses = Vec::new();
    let mut pages = Vec::new();
    for (path, bytes) in files {
        let text = &*text::strict(bytes).map_err(|why| {
            refused(format!("{path} {why}"), "save it as UTF-8; spreadsheets call that *CSV UTF-8*")
        })?;
        if text.trim().is_empty() {
            return Err(refused(
                format!("{path} is empty"),
                "export it again, and check that the export succeeds",
            ));
        }
        if text.trim_start().starts_with(['{', '[']) {
            let (found, paging) = json::read(path, text)?;
            addresses.extend(found);
            pages.push((path.as_str(), paging));
        } else {
            addresses.extend(csv::read(path, text)?);
        }
    }
    addresses.sort();
    // A script may save one page twice.
    addresses.dedup_by(|a, b| a.id != 0 && a.id == b.id);
    check_complete(&pages, addresses.len())?;
    let mut imported = Imported::default();
    let mut pools: BTreeMap<PoolName, Pool> = BTreeMap::new();
    let mut vrf_of: BTreeMap<Vip, &str> = BTreeMap::new();
    for address in &addresses {
        match vip(address, choice) {
            Err(reason) => {
                _ = imported.left_out.entry(reason).or_default().insert(address.address.clone())
            }
            Ok(vip) => {
                let vrf = *vrf_of.entry(vip).or_insert(&address.vrf);
                if vrf != address.vrf {
                    let names = [vrf, &address.vrf]
                        .map(|vrf| if vrf.is_empty() { "Global".to_owned() } else { quoted(vrf) });
                    let message =
                        format!("{vip} is in the VRFs {}, so on two networks", names.join(" and "));
                    return Err(refused(
                        message,
                        "export the addresses of one VRF: each cluster is on one network",
                    ));
                }
                add(
                    pools.entry(pool_of(address)).or_default(),
                    vip,
                    address,
                    &mut imported.left_out,
                );
            }
        }
    }
    imported.pools = pools.len();
    imported.vips = vrf_of.len();
    if let Some(names) = &choice.active_active {
        mark_active_active(names, &mut pools)?;
    }
    let texts: Vec<String> = pools.iter().map(|(name, pool)| pool.text(name)).collect();
    imported.text = TITLE.to_owned() + &texts.join("---\n");
    Ok(imported)
}

fn mark_active_active(
    names: &[PoolName],
    pools: &mut BTreeMap<PoolName, Pool>,
) -> Result<(), Failure> {
    if let Some(name) = names.iter().find(|name| !pools.contains_key(*name)) {
        let message = format!("--active-active names {name}, which is no imported pool");
        return Err(refused(message, "correct the name, or leave it out"));
    }
    for (name, pool) in pools {
        pool.is_active_active = names.is_empty() || names.contains(name);
    }
    Ok(())
}

/// Refuses a part of an export, which would remove the other addresses from the cluster.
fn check_complete(pages: &[(&str, json::Paging)], found: usize) -> Result<(), Failure> {
    const HELP: &str = "ask for all with `?limit=0`, or name the file of each page";
    if let Some(expected) =
        pages.iter().filter_map(|(_, page)| page.count).max().filter(|count| found < *count)
    {
        return Err(refused(
            format!("these files have {found} of {expected} addresses: NetBox answers in pages"),
            HELP,
        ));
    }
    let uncounted: Vec<_> = pages.iter().filter(|(_, page)| page.count.is_none()).collect();
    let last = uncounted.iter().find(|(_, page)| !page.has_next);
    match (uncounted.iter().find(|(_, page)| page.has_next), last) {
        (Some((path, _)), None) => {
            Err(refused(format!("{path} has a `next` page, and the last one is missing"), HELP))
        }
        // The last page of many looks like the only one.
        (None, Some((path, page))) if page.by_cursor => {
            let message = format!("{path} has no `count`, so it may be the last of several pages");
            Err(refused(message, "leave `start` out of the request, or name the file of each page"))
        }
        _ => Ok(()),
    }
}

/// The address as a VIP, or why it becomes none.
fn vip(address: &Address, choice: &Choice) -> Result<Vip, String> {
    if address.role.is_empty() {
        return Err("no role".to_owned());
    }
    if !choice.roles.contains(&address.role) {
        return Err(format!("role {}", quoted(&address.role)));
    }
    if !choice.statuses.contains(&address.status) {
        return Err(format!("status {}", quoted(&address.status)));
    }
    let text = address.address.split('/').next().unwrap_or_default();
    text.parse().map_err(|reason| format!("{reason}"))
}

/// The pool that a tag names, or else that of the tenant.
fn pool_of(address: &Address) -> PoolName {
    let tag = address.tags.iter().find_map(|tag| tag.strip_prefix(POOL_TAG));
    named(tag.unwrap_or(&address.tenant), NO_TENANT)
}

fn add(
    pool: &mut Pool,
    vip: Vip,
    address: &Address,
    left_out: &mut BTreeMap<String, BTreeSet<String>>,
) {
    let (names, descriptions) = pool.vips.entry(vip).or_default();
    let name = address.dns_name.trim_end_matches('.').to_lowercase();
    match HostName::new(&name) {
        _ if name.is_empty() => {}
        Ok(name) if names.len() < MAX_NAMES => _ = names.insert(name),
        Ok(_) => {}
        Err(reason) => {
            let reason = format!("imported without its name: {reason}");
            left_out.entry(reason).or_default().insert(format!("{vip} {}", quoted(&name)));
        }
    }
    let keep = |texts: &mut BTreeSet<String>, text: &str| {
        let text: String = printable(text).trim().chars().take(MAX_TEXT).collect();
        if !text.is_empty() {
            texts.insert(text);
        }
    };
    keep(descriptions, &address.description);
    keep(&mut pool.tenants, &address.tenant);
    keep(&mut pool.vrfs, &address.vrf);
}

impl Pool {
    fn text(&self, name: &PoolName) -> String {
        let mut text = format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata:\n  name: {}\n",
            scalar(name.as_str())
        );
        let mut annotations = String::new();
        for (key, values) in [("tenant", &self.tenants), ("vrf", &self.vrfs)] {
            if let Some(value) = only(values) {
                annotations += &format!("    {key}: {}\n", scalar(value));
            }
        }
        if !annotations.is_empty() {
            text += &format!("  annotations:\n{annotations}");
        }
        text += "spec:\n";
        // A pool has one description. Different ones become comments beside their addresses.
        let descriptions: BTreeSet<&String> =
            self.vips.values().flat_map(|(_, descriptions)| descriptions).collect();
        let common = only(&descriptions);
        if let Some(description) = common {
            text += &format!("  description: {}\n", scalar(description));
        }
        if self.is_active_active {
            text += "  activeActive: true\n";
        }
        text += "  addresses:\n";
        let mut names = String::new();
        for (vip, (host_names, descriptions)) in &self.vips {
            let address = scalar(&vip.to_string());
            text += &format!("    - {address}");
            if common.is_none() && !descriptions.is_empty() {
                let descriptions: Vec<&str> = descriptions.iter().map(String::as_str).collect();
                text += &format!("   # {}", descriptions.join("; "));
            }
            text.push('\n');
            if !host_names.is_empty() {
                let host_names = list(host_names.iter().map(HostName::as_str));
                names += &format!("    {address}: {host_names}\n");
            }
        }
        if names.is_empty() { text } else { text + "  names:\n" + &names }
    }
}

/// The value, if there is exactly one.
fn only<T: Ord>(values: &BTreeSet<T>) -> Option<&T> {
    if values.len() == 1 { values.first() } else { None }
}
