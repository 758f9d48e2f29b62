//! `rendezvip schema`: JSON Schemas of the files that users write, and of the status files.

mod status;

use std::path::{Path, PathBuf};

use clap::{Args, Command, ValueEnum};

use crate::shared::exit::Exit;
use crate::{help, terminal};
use rendezvip_import::outcome;
use rendezvip_manifest::reference;
use rendezvip_manifest::schema::{self, Kind};
use rendezvip_types::failure::Failure;

/// Print the JSON Schema of one kind, or one for all kinds
#[derive(Debug, Args)]
pub(crate) struct SchemaCommand {
    /// The kind, or `Status` for the status files [default: one schema for all other kinds]
    #[arg(value_enum, ignore_case = true)]
    kind: Option<KindName>,
    /// Write all schemas into this directory instead
    #[arg(long, value_name = "DIR", conflicts_with = "kind")]
    out: Option<PathBuf>,
    /// Update the generated tables in the pages of this directory
    #[arg(long, value_name = "DIR", conflicts_with = "kind", hide = true)]
    pages: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum KindName {
    #[value(name = "Cluster")]
    Cluster,
    #[value(name = "Node")]
    Node,
    #[value(name = "VipPool")]
    VipPool,
    #[value(name = "Agent")]
    Agent,
    #[value(name = "Status")]
    Status,
}

/// Runs the command.
pub(crate) fn run(args: &SchemaCommand, command: &Command) -> Exit {
    if args.out.is_some() || args.pages.is_some() {
        return match write_files(args, command) {
            Ok(()) => Exit::Fine,
            Err(failure) => terminal::fail(&failure),
        };
    }
    let schema = match args.kind {
        Some(KindName::Cluster) => schema::of(Kind::Cluster),
        Some(KindName::Node) => schema::of(Kind::Node),
        Some(KindName::VipPool) => schema::of(Kind::VipPool),
        Some(KindName::Agent) => schema::of(Kind::Agent),
        Some(KindName::Status) => status::schema(),
        None => schema::of_any_kind(),
    };
    terminal::print(&format!("{schema:#}\n"));
    Exit::Fine
}

fn write_files(args: &SchemaCommand, command: &Command) -> Result<(), Failure> {
    if let Some(directory) = &args.out {
        write_schemas(directory)?;
    }
    if let Some(directory) = &args.pages {
        write_pages(directory, command)?;
    }
    Ok(())
}

fn write(path: &Path, text: &str) -> Result<(), Failure> {
    std::fs::write(path, text).map_err(|error| unusable(path, "written", &error))
}

fn unusable(path: &Path, verb: &str, error: &dyn std::fmt::Display) -> Failure {
    let message = format!("{} cannot be {verb}: {error}", path.display());
    Failure::new("RV0660", message, "name an existing, writable directory")
}

fn write_schemas(folder: &Path) -> Result<(), Failure> {
    for (name, schema) in schema::files() {
        write(&folder.join(name), &format!("{schema:#}\n"))?;
    }
    write(&folder.join("status.json"), &format!("{:#}\n", status::schema()))
}

fn write_pages(folder: &Path, command: &Command) -> Result<(), Failure> {
    let entries = std::fs::read_dir(folder).map_err(|error| unusable(folder, "read", &error))?;
    for path in entries
        .flatten()
        .map(|entry| entry.path())
        .filter(|path| path.extension().is_some_and(|it| it == "md"))
    {
        let old =
            std::fs::read_to_string(&path).map_err(|error| unusable(&path, "read", &error))?;
        let new = reference::page(&old)
            .and_then(|page| outcome::page(&page))
            .and_then(|page| help::page(&page, command))
            .map_err(|marker| {
                unusable(&path, "written", &format!("no kind or no end: {marker}"))
            })?;
        if new != old {
            write(&path, &new)?;
        }
    }
    Ok(())
}
