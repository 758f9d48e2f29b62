//! `rendezvip export`: the names and owners of all VIPs, for other systems.

mod ansible;
mod zone;

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::shared::args::ManifestDir;
use crate::shared::clusters::{self, Clusters};
use crate::shared::exit::Exit;
use crate::shared::revision;
use crate::terminal;
use crate::workstation::findings::{Format, Report};
pub(crate) use ansible::REMOVED;
use rendezvip_manifest::desired::{About, Desired};
use rendezvip_manifest::diagnostic::Diagnostic;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::{ClusterName, HostName, PoolName};
use rendezvip_types::vip::{self, Vip};

/// Write the VIPs for /etc/hosts, DNS or an IPAM, or the nodes for Ansible
///
/// Equal manifests give equal bytes. Errors in the manifests go to stderr, and nothing is written
/// then.
#[derive(Debug, Args)]
pub(crate) struct Export {
    #[command(subcommand)]
    target: Target,
}

#[derive(Debug, Subcommand)]
enum Target {
    /// Lines for /etc/hosts: each VIP with its names
    Hosts(Common),
    /// Records for a DNS server: A, AAAA and PTR with complete names, to be included in a zone
    Zone(Zone),
    /// Each VIP with its cluster, pool, names, description and annotations
    Json(Common),
    /// The nodes, as the output of an inventory script for Ansible
    ///
    /// RENDEZVIP_REMOVED=CLUSTER/NODE/ADDRESS in the environment adds a node that is no longer
    /// declared, to uninstall it. ADDRESS may have a port.
    Ansible(Common),
}

#[derive(Debug, Args)]
struct Common {
    #[command(flatten)]
    dir: ManifestDir,
    /// Read DIR from this revision instead of the disk
    #[arg(long, value_name = "REV")]
    revision: Option<String>,
    /// Export only the cluster with this name, if DIR has several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
}

#[derive(Debug, Args)]
struct Zone {
    #[command(flatten)]
    common: Common,
    /// Only the records of this zone, such as example.com or 0.99.10.in-addr.arpa. A server ignores
    /// all others
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
}

/// A VIP with everything that people wrote about it.
#[derive(Debug, Serialize)]
struct Entry<'a> {
    vip: Vip,
    cluster: &'a ClusterName,
    pool: &'a PoolName,
    names: &'a [HostName],
    description: &'a str,
    annotations: &'a BTreeMap<String, String>,
}

/// Runs the command.
pub(crate) fn run(args: &Export) -> Exit {
    let common = match &args.target {
        Target::Hosts(common)
        | Target::Json(common)
        | Target::Ansible(common)
        | Target::Zone(Zone { common, .. }) => common,
    };
    let declared = match declared(common) {
        Ok(Some(declared)) => declared,
        Ok(None) => return Exit::Bad,
        Err(failure) => return terminal::fail(&failure),
    };
    let entries: Vec<Entry<'_>> = declared.iter().flat_map(entries).collect();
    terminal::print(&match &args.target {
        Target::Hosts(_) => hosts(&entries),
        Target::Zone(Zone { zone, .. }) => match zone::records(&entries, zone.as_deref()) {
            Ok(records) => records,
            Err(failure) => return terminal::fail(&failure),
        },
        Target::Json(_) => json(&entries),
        Target::Ansible(_) => match ansible::inventory(&declared) {
            Ok(inventory) => inventory,
            Err(failure) => return terminal::fail(&failure),
        },
    });
    let unnamed = entries.iter().filter(|entry| entry.names.is_empty()).count();
    if unnamed > 0 && !matches!(args.target, Target::Json(_) | Target::Ansible(_)) {
        eprintln!("note: left out {}, without `names` in the pool", vip::count(unnamed));
    }
    Exit::Fine
}

/// The desired state of each cluster; `None` after printing why one is not valid.
fn declared(common: &Common) -> Result<Option<Vec<Desired>>, Failure> {
    let listing = revision::listing(&common.dir, common.revision.as_deref(), None)?;
    let Clusters { each, findings: mut diagnostics } =
        clusters::divide(&listing, common.cluster.as_deref())?;
    let mut declared = Vec::new();
    for cluster in each {
        let loaded = cluster.listing.load();
        declared.extend(loaded.desired);
        diagnostics.extend(loaded.diagnostics);
    }
    diagnostics.retain(Diagnostic::is_error);
    diagnostics.sort_by(|a, b| (&a.place, a.code).cmp(&(&b.place, b.code)));
    if diagnostics.is_empty() {
        return Ok(Some(declared));
    }
    let files: Vec<(&str, &[u8])> =
        listing.files.iter().map(|file| (file.path.as_str(), &file.text[..])).collect();
    // The output may be a file that a server reads.
    eprint!(
        "{}",
        Report { diagnostics: &diagnostics, files: &files, success: "" }
            .render(Format::Human, false)
    );
    Ok(None)
}

/// The VIPs of a cluster, ordered by pool and address.
fn entries(desired: &Desired) -> impl Iterator<Item = Entry<'_>> {
    let cluster = &desired.cluster.name;
    desired.pools.iter().flat_map(move |(pool, declared)| {
        let About { description, annotations } = &declared.about;
        declared.addresses.iter().map(move |vip| {
            let names = declared.names.get(vip).map_or(&[][..], Vec::as_slice);
            Entry { vip: *vip, cluster, pool, names, description, annotations }
        })
    })
}

/// `10.99.0.100 shop.example.com www.example.com # web: Web shop`, as in hosts(5).
fn hosts(entries: &[Entry<'_>]) -> String {
    let line = |entry: &Entry<'_>| {
        let names: Vec<&str> = entry.names.iter().map(HostName::as_str).collect();
        format!("{}\t{}\t# {}\n", entry.vip, names.join(" "), comment(entry))
    };
    entries.iter().filter(|entry| !entry.names.is_empty()).map(line).collect()
}

/// The pool, with its description if it has one. No text of people has a line break.
fn comment(entry: &Entry<'_>) -> String {
    match entry.description {
        "" => entry.pool.to_string(),
        description => format!("{}: {description}", entry.pool),
    }
}

/// One VIP per line, so that `diff` can compare two exports.
fn json(entries: &[Entry<'_>]) -> String {
    // Names, addresses and plain texts always serialize.
    let lines: Vec<String> = entries
        .iter()
        .map(|entry| format!("\n  {}", serde_json::to_string(entry).unwrap_or_default()))
        .collect();
    format!("{{\"vips\":[{}]}}\n", lines.join(","))
}
