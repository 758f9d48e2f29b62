//! `rendezvip import netbox`: writes the VIPs of an export of NetBox as pools into one file of a
//! repository.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::terminal;
use rendezvip_import::netbox::{Choice, Imported, TITLE, import};
use rendezvip_manifest::diagnostic::Diagnostic;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::vip;

/// Number of addresses that the report names for each reason.
const NAMED: usize = 3;

/// A cluster for the pools, to check them. The address is in a prefix that no host uses (RFC 6666).
const CLUSTER: &str = "{apiVersion: rendezvip/v1, kind: Cluster, metadata: {name: netbox}}\n---\n\
                       {apiVersion: rendezvip/v1, kind: Node, metadata: {name: netbox}, spec: {address: \"100::1\"}}\n";

/// The arguments of `import netbox`.
#[derive(Debug, Args)]
pub(super) struct Netbox {
    /// The answer of `GET /api/ipam/ip-addresses/?limit=0`, or the CSV that NetBox's list of IP
    /// addresses exports. Name all pages
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// The manifest to write, such as pools/netbox.yaml. It is replaced if an earlier import wrote
    /// it
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// The roles of the addresses to import: vip, vrrp, carp, hsrp, glbp, anycast
    #[arg(long, value_name = "ROLE,…", value_delimiter = ',', default_value = "vip")]
    role: Vec<String>,
    /// Their status
    #[arg(long, value_name = "STATUS,…", value_delimiter = ',', default_value = "active")]
    status: Vec<String>,
    /// Several hosts may serve these pools at once, so spread their VIPs over the nodes
    ///
    /// Without names, the flag applies to all pools. Other pools are active-standby.
    #[arg(long, value_name = "POOL,…", value_delimiter = ',', value_parser = super::pool)]
    #[arg(num_args = 0..=1, require_equals = true)]
    active_active: Option<Vec<PoolName>>,
    /// Output format of the report
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(super) fn run(args: &Netbox) -> Exit {
    match write(args) {
        Ok(imported) => {
            terminal::print(&report(args, &imported));
            Exit::Fine
        }
        Err(failure) => terminal::fail(&failure),
    }
}

fn write(args: &Netbox) -> Result<Imported, Failure> {
    let files = super::read_files(&args.files, "name the file that you exported from NetBox")?;
    let lower = |words: &[String]| words.iter().map(|word| word.trim().to_lowercase()).collect();
    let choice = Choice {
        roles: lower(&args.role),
        statuses: lower(&args.status),
        active_active: args.active_active.clone(),
    };
    let imported = import(&files, &choice)?;
    // An empty file would take all VIPs out of the cluster.
    if imported.vips == 0 {
        let message = format!(
            "these files declare no address that rendezvip can take over{}",
            left_out(&imported)
        );
        return Err(Failure::new(
            "RV0653",
            message,
            "give the VIPs the role `VIP` in NetBox, or name their role with --role",
        ));
    }
    check(&imported, &args.out)?;
    let unwritable = |error: std::io::Error| {
        let message = format!("cannot write {}: {error}", args.out.display());
        Failure::new("RV0652", message, "name a file in a directory that exists with --out")
    };
    match fs::read(&args.out) {
        Ok(before) if before == imported.text.as_bytes() => return Ok(imported),
        Ok(before) if !before.starts_with(TITLE.as_bytes()) && !before.is_empty() => {
            let message = format!("{} was not written by this import", args.out.display());
            return Err(Failure::new(
                "RV0652",
                message,
                "name another file with --out, so that nobody's work is lost",
            ));
        }
        _ => {}
    }
    fs::write(&args.out, &imported.text).map_err(unwritable)?;
    Ok(imported)
}

/// Loads the pools as a node would, apart from the rest of the repository.
fn check(imported: &Imported, out: &Path) -> Result<(), Failure> {
    let file = |path: String, text: &str| SourceFile { path, text: text.as_bytes().to_vec() };
    let loaded = load(&[
        file("cluster.yaml".to_owned(), CLUSTER),
        file(out.display().to_string(), &imported.text),
    ]);
    let errors: Vec<String> = loaded
        .diagnostics
        .iter()
        .filter(|it| it.is_error())
        .map(|error: &Diagnostic| format!("\n  {error}"))
        .collect();
    if errors.is_empty() {
        return Ok(());
    }
    let message = format!(
        "the pools for {} would not be valid, so nothing was written{}",
        out.display(),
        errors.concat()
    );
    Err(Failure::new("RV0654", message, "correct the addresses in NetBox"))
}

/// A line for each reason.
fn left_out(imported: &Imported) -> String {
    let line = |(reason, addresses): (&String, &BTreeSet<String>)| {
        let addresses: Vec<String> = addresses.iter().cloned().collect();
        format!("\n  {reason}: {} ({})", addresses.len(), some(&addresses, NAMED))
    };
    imported.left_out.iter().map(line).collect()
}

fn report(args: &Netbox, imported: &Imported) -> String {
    let out = args.out.display().to_string();
    match args.format {
        Format::Json => {
            let Imported { pools, vips, left_out, .. } = imported;
            format!(
                "{}\n",
                json!({ "file": out, "pools": pools, "vips": vips, "leftOut": left_out })
            )
        }
        Format::Human => {
            let pools = count(imported.pools, "pool");
            let written = format!("{out} has {} in {pools}\n", vip::count(imported.vips));
            match left_out(imported) {
                none if none.is_empty() => written,
                left_out => format!("{written}\nNot carried over{left_out}\n"),
            }
        }
    }
}
