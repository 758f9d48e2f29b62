//! `rendezvip validate`: is this repository, or this node configuration, valid?

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use ipnet::IpNet;

use crate::shared::args::ManifestDir;
use crate::shared::clusters::{self, Clusters};
use crate::shared::exit::Exit;
use crate::shared::kubernetes;
use crate::shared::node_client::node_file;
use crate::shared::revision;
use crate::terminal;
use crate::workstation::findings::{Format, Report};
use crate::workstation::seats;
use rendezvip_agent::source::directory::Listing;
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_manifest::agent_file::{Source, masked, parse_agent};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::{Code, Diagnostic, Span, in_order, printable};
use rendezvip_manifest::foreign;
use rendezvip_manifest::tree::{self, Value};
use rendezvip_types::phrase::count;
use rendezvip_types::text;

/// Check the manifests in a directory, or a node configuration, and report all problems
#[derive(Debug, Args)]
pub(crate) struct Validate {
    #[command(flatten)]
    dir: ManifestDir,
    /// Check this node configuration; repeat the option for more nodes. With DIR, check the
    /// manifests too, and warn about VIPs that none of these nodes allows
    #[arg(long, value_name = "FILE", conflicts_with = "agent")]
    config: Vec<PathBuf>,
    /// The earlier name of `--config` without DIR
    #[arg(long, value_name = "FILE", conflicts_with_all = ["dir", "repo"], hide = true)]
    agent: Option<PathBuf>,
    /// Read DIR from this revision instead of the disk, as a node does
    #[arg(long, value_name = "REV", conflicts_with = "agent")]
    revision: Option<String>,
    /// Put this path in front of the paths in findings, for annotations in a forge: usually the
    /// path of DIR in the repository
    #[arg(long, value_name = "PATH", conflicts_with = "agent")]
    prefix: Option<String>,
    /// The earlier name of `--config` with DIR
    #[arg(long, value_name = "FILE", conflicts_with = "agent", hide = true)]
    node_file: Vec<PathBuf>,
    /// Check only the cluster with this name, if DIR has several
    #[arg(long, value_name = "NAME", conflicts_with = "agent")]
    cluster: Option<String>,
    /// List the YAML files in DIR as `read` or `skipped`, instead of checking them
    #[arg(long, conflicts_with_all = ["agent", "config", "node_file", "cluster", "format"])]
    list: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

impl Validate {
    /// The node configurations, under all names of the option.
    fn configurations(&self) -> Vec<PathBuf> {
        self.config.iter().chain(&self.agent).chain(&self.node_file).cloned().collect()
    }

    /// Whether an argument applies to manifests.
    fn names_manifests(&self) -> bool {
        self.dir.given().is_some()
            || self.revision.is_some()
            || self.prefix.is_some()
            || self.cluster.is_some()
            || !self.node_file.is_empty()
    }
}

/// Runs the command.
pub(crate) fn run(mut args: Validate) -> Exit {
    let configurations = args.configurations();
    if !configurations.is_empty() && !args.names_manifests() {
        return validate_configurations(&configurations, args.format);
    }
    args.dir.include_cluster();
    validate_directory(&args, &args.dir).unwrap_or_else(|failure| terminal::fail(&failure))
}

fn finish(report: &Report<'_>, format: Format) -> Exit {
    terminal::print(&report.render(format, terminal::colour()));
    if report.is_bad() { Exit::Bad } else { Exit::Fine }
}

/// The prefixes that the node configurations allow together; `None` if one of them allows all, or
/// no file is given.
fn allowed(files: &[PathBuf]) -> Result<Option<Vec<IpNet>>, CannotRun> {
    let mut all = Vec::new();
    let configurations: Vec<_> =
        files.iter().map(|file| node_file(file)).collect::<Result<_, _>>()?;
    for configuration in configurations {
        match configuration.allow.prefixes {
            Some(prefixes) => all.extend(prefixes),
            None => return Ok(None),
        }
    }
    all.sort();
    all.dedup();
    Ok((!files.is_empty()).then_some(all))
}

fn validate_directory(args: &Validate, dir: &Path) -> Result<Exit, CannotRun> {
    let listing = revision::listing(dir, args.revision.as_deref(), args.prefix.as_deref())?;
    if args.list {
        terminal::print(&list(&listing));
        return Ok(Exit::Fine);
    }
    let allowed = allowed(&args.configurations())?;
    let Clusters { each, findings: mut diagnostics } =
        clusters::divide(&listing, args.cluster.as_deref())?;
    let mut success = Vec::new();
    for cluster in each {
        let mut loaded = cluster.listing.load_within(allowed.as_deref());
        revision::check_loss(&mut loaded, dir, args.revision.as_deref());
        let skipped = cluster.listing.skipped().count();
        success.extend(loaded.desired.as_ref().map(|desired| summary(desired, skipped)));
        diagnostics.extend(loaded.diagnostics);
    }
    let diagnostics = in_order(diagnostics);
    let files: Vec<(&str, &[u8])> =
        listing.files.iter().map(|file| (file.path.as_str(), file.text.as_slice())).collect();
    Ok(finish(
        &Report { diagnostics: &diagnostics, files: &files, success: &success.join("\n") },
        args.format,
    ))
}

fn list(listing: &Listing) -> String {
    let mut lines = String::new();
    for file in &listing.files {
        let verdict = if foreign::is_ours(&file.text) { "read" } else { "skipped" };
        lines += &format!("{verdict:7} {}\n", printable(&file.path));
    }
    lines
}

fn summary(desired: &Desired, skipped: usize) -> String {
    let others = match skipped {
        0 => String::new(),
        _ => format!(", {} skipped", count(skipped, "other file")),
    };
    format!(
        "fine: cluster {}, {}, {}, {} (sha256:{}){others}",
        desired.cluster.name,
        seats::in_words(desired),
        count(desired.pools.len(), "pool"),
        count(desired.vips(), "VIP"),
        desired.digest.short()
    )
}

/// The result for one node configuration.
struct CheckedConfiguration {
    path: String,
    /// The content, with passwords masked.
    shown: String,
    diagnostics: Vec<Diagnostic>,
    /// The line to print if no file has an error.
    success: String,
}

fn validate_configurations(paths: &[PathBuf], format: Format) -> Exit {
    let checked: Vec<_> = paths.iter().map(|path| check_configuration(path)).collect();
    let diagnostics: Vec<_> = checked.iter().flat_map(|it| it.diagnostics.clone()).collect();
    let files: Vec<_> = checked.iter().map(|it| (it.path.as_str(), it.shown.as_bytes())).collect();
    let success = checked.iter().map(|it| it.success.as_str()).collect::<Vec<_>>().join("\n");
    finish(&Report { diagnostics: &diagnostics, files: &files, success: &success }, format)
}

fn check_configuration(file: &Path) -> CheckedConfiguration {
    let path = file.to_string_lossy();
    let (text, result) = match std::fs::read(file) {
        Ok(text) => {
            let result = parse_agent(&text, &path)
                .and_then(|agent| kubernetes::require_support(agent, file));
            (text, result)
        }
        Err(error) => {
            let message = format!("cannot read this file: {error}");
            let unreadable =
                Diagnostic::new(Code::Unreadable, &Arc::from(&*path), Span::FIRST, message);
            (Vec::new(), Err(vec![unreadable]))
        }
    };
    let success = match &result {
        Ok(agent) => {
            let node = match &agent.node {
                Some(name) => format!("node {name}"),
                None => "the host's name".to_owned(),
            };
            let source = match &agent.source {
                Source::Git(git) => {
                    format!("{} of {}", git.branch, git.remote.git_url())
                }
                Source::Directory(directory) => directory.display().to_string(),
            };
            format!("fine: {node} follows {source}")
        }
        Err(_) => String::new(),
    };
    let diagnostics = match result {
        Ok(_) => url_placeholder(&Arc::from(&*path), &text).into_iter().collect(),
        Err(diagnostics) => diagnostics,
    };
    let shown = masked(&text::lossy(&text));
    CheckedConfiguration { path: path.into_owned(), shown, diagnostics, success }
}

/// A warning if the URL of the repository is still that of a manual. No server has a name in
/// `.example` (RFC 2606).
fn url_placeholder(file: &Arc<str>, bytes: &[u8]) -> Option<Diagnostic> {
    let text = tree::text(file, bytes).ok()?;
    let root = tree::read(file, &text).documents.into_iter().next()?.root;
    let url = ["source", "git", "url"].iter().try_fold(&root, |node, key| node.get(key))?;
    let Value::Scalar { text, .. } = &url.value else { return None };
    let is_placeholder = text.split(['/', ':', '@']).any(|part| part.ends_with(".example"));
    let message = "the URL is a placeholder: no server has a name in `.example`";
    let warning = Diagnostic::new(Code::Placeholder, file, url.span, message);
    is_placeholder.then(|| warning.help("enter the URL of the repository that holds the manifests"))
}
