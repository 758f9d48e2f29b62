//! `rendezvip render`: writes `placement.lock.yaml`, or checks whether it is up to date.

use std::fs;
use std::path::Path;

use clap::Args;
use serde::Serialize;

use crate::shared::args::{Format, ManifestDir};
use crate::shared::clusters;
use crate::shared::exit::Exit;
use crate::terminal;
use crate::workstation::findings;
use crate::workstation::plan::{Difference, Forecast, differences, lock, print_findings};
use rendezvip_agent::source::directory;
use rendezvip_manifest::listing::LOCK_FILE;
use rendezvip_types::failure::Failure;
use rendezvip_types::text;
use rendezvip_types::vip;

/// Write placement.lock.yaml, so that the diff of a pull request shows which VIPs move
///
/// The file contains the owner and the first backup of each VIP while all nodes are alive.
#[derive(Debug, Args)]
pub(crate) struct Render {
    #[command(flatten)]
    dir: ManifestDir,
    /// Do not write the file, but fail if it is out of date
    #[arg(long)]
    check: bool,
    /// Only for the cluster with this name, if DIR has several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

#[derive(Serialize)]
struct Json<'a> {
    file: &'a str,
    fresh: bool,
    written: bool,
    differs: &'a [Difference],
}

/// Runs the command.
pub(crate) fn run(args: &Render) -> Exit {
    render_all(args).unwrap_or_else(|failure| terminal::fail(&failure))
}

fn render_all(args: &Render) -> Result<Exit, Failure> {
    let listing = directory::read(&args.dir);
    let mut worst = Exit::Fine;
    for cluster in clusters::divide(&listing, args.cluster.as_deref())?.each {
        let mut loaded = cluster.listing.load();
        let Some(desired) = loaded.desired.take() else {
            let format = match args.format {
                Format::Human => findings::Format::Human,
                Format::Json => findings::Format::Json,
            };
            print_findings(&listing, &loaded, format, "");
            return Ok(Exit::Bad);
        };
        let place = Path::new(&cluster.folder).join(LOCK_FILE);
        if desired.has_roster() {
            eprintln!(
                "note: {} lists no owners, because the nodes come from Kubernetes; `rendezvip plan \
                 --running` shows them",
                place.display()
            );
        }
        let exit = render(args, &place, &Forecast::new(desired, None))?;
        if exit != Exit::Fine {
            worst = exit;
        }
    }
    Ok(worst)
}

/// `place` is the path of the file in the directory.
fn render(args: &Render, place: &Path, forecast: &Forecast) -> Result<Exit, Failure> {
    let wanted = lock(forecast);
    let path = args.dir.join(place);
    let file = &*place.to_string_lossy();
    let failed = |verb: &str, error: std::io::Error| {
        let message = format!("cannot {verb} {}: {error}", path.display());
        Failure::new("RV0645", message, "check the permissions of the directory")
    };
    // A link may lead anywhere, and a commit may hold one; a pipe would keep us waiting for ever.
    if fs::symlink_metadata(&path).is_ok_and(|data| !data.is_file()) {
        let message = format!("{} is not a plain file", path.display());
        return Err(Failure::new(
            "RV0645",
            message,
            "remove it; `rendezvip render` then writes a file of its own",
        ));
    }
    let found = match fs::read(&path) {
        Ok(bytes) => Some(text::lossy(&bytes).into_owned()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
        Err(error) => return Err(failed("read", error)),
    };
    let stale = differences(found.as_deref().unwrap_or_default(), &wanted);
    let written = stale.is_some() && !args.check;
    if written {
        fs::write(&path, &wanted).map_err(|error| failed("write", error))?;
    }
    terminal::print(&match args.format {
        Format::Human => {
            human(args, file, found.is_some(), stale.as_deref(), forecast.placement.len())
        }
        Format::Json => {
            let differs = stale.as_deref().unwrap_or_default();
            let report = Json { file, fresh: stale.is_none() || written, written, differs };
            serde_json::to_string(&report).unwrap_or_default() + "\n"
        }
    });
    Ok(if args.check && stale.is_some() { Exit::Bad } else { Exit::Fine })
}

fn human(
    args: &Render,
    file: &str,
    existed: bool,
    stale: Option<&[Difference]>,
    count: usize,
) -> String {
    let mut text = match (stale, args.check) {
        (None, _) => return format!("{file} is up to date: {}\n", vip::count(count)),
        (Some(_), true) if !existed => format!("{file} is missing\n"),
        (Some([]), true) => format!("{file} is stale: no VIP differs, but the text around them\n"),
        (Some(differs), true) => format!("{file} is stale: {}\n", differ(differs.len())),
        (Some(_), false) if !existed => return format!("{file} written: {}\n", vip::count(count)),
        (Some(differs), false) => {
            format!(
                "{file} written: {}, {} from before\n",
                vip::count(count),
                differ(differs.len())
            )
        }
    };
    if existed {
        for one in stale.unwrap_or_default() {
            let entry = |entry: &Option<String>| entry.as_deref().unwrap_or("nothing").to_owned();
            text +=
                &format!("  {}: {} is now {}\n", one.vip, entry(&one.found), entry(&one.wanted));
        }
    }
    if args.check {
        text += &format!("run `rendezvip render {}` and commit the file\n", args.dir.display());
    }
    text
}

fn differ(count: usize) -> String {
    if count == 1 { "1 VIP differs".to_owned() } else { format!("{count} VIPs differ") }
}
