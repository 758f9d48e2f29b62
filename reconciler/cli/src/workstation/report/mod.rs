//! `rendezvip report`: what a merged commit did in each cluster, compared with its plan.

mod course;
mod faults;
mod markdown;
mod site;

use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

use course::{Course, Merged};
use site::{Site, State};

use crate::shared::args::{ManifestDir, time_limit};
use crate::shared::clusters::{self, Clusters};
use crate::shared::exit::Exit;
use crate::shared::host_git::FETCH_LIMIT;
use crate::shared::revision;
use crate::shared::status_branch::{FETCH_INTERVAL, StatusBranch};
use crate::terminal;
use rendezvip_agent::system::clock;
use rendezvip_manifest::Loaded;
use rendezvip_manifest::agent_file::STATUS_BRANCH;
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::and_more;

/// Show what a merged commit did: planned and actual owners, interruptions and problems
///
/// The result is green, red, or pending while a cluster has not finished. The command reads only
/// git: the commit, and the history of the status branch.
#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    dir: ManifestDir,
    /// The merged commit
    #[arg(long, value_name = "REV", default_value = "HEAD")]
    revision: String,
    /// Fetch the status branch first: from the remote `rendezvip-status` if the clone has one, or
    /// else from origin
    #[arg(long)]
    fetch: bool,
    /// After a push: fetch and wait up to this long while the result is pending. A hold or a longer
    /// soak time ends the wait
    #[arg(long, value_name = "TIME", value_parser = time_limit)]
    wait: Option<Duration>,
    /// Judge a cluster this long after it first reported the commit. Checks, probes and the next
    /// report need that time
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = time_limit)]
    settle: Duration,
    /// Report only the cluster with this name, if DIR has several
    #[arg(long, value_name = "NAME")]
    cluster: Option<String>,
    /// The name of the status branch
    #[arg(long, value_name = "BRANCH", default_value = STATUS_BRANCH)]
    status_branch: String,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

#[derive(Debug, Clone, Copy, Default, ValueEnum)]
enum Format {
    /// A comment for the pull request.
    #[default]
    Markdown,
    /// JSON for programs, with the comment in `markdown`.
    Json,
}

/// The output. Its JSON keys are an interface.
#[derive(Serialize)]
struct Report<'a> {
    commit: String,
    state: State,
    /// One line of plain text.
    summary: String,
    clusters: &'a [Site],
    markdown: String,
}

/// Runs the command.
pub(crate) fn run(args: &ReportArgs) -> Exit {
    let mut merged = match Merged::find(&args.dir, &args.revision) {
        Ok(merged) => merged,
        Err(failure) if failure.code == revision::UNKNOWN => {
            terminal::fail(&failure);
            return Exit::Usage;
        }
        Err(failure) => return terminal::fail(&failure),
    };
    // A fast-forward merge keeps the commit's date, which may be days ago.
    if args.wait.is_some() {
        merged.pushed_at = clock::wall();
    }
    let sites = match sites(args, &merged) {
        Ok(sites) => sites,
        Err(failure) => return terminal::fail(&failure),
    };
    let commit = merged.hash();
    let state = sites.iter().map(|site| site.state).max().unwrap_or(State::Green);
    let summary = summary(&sites);
    let mut markdown = markdown::page(&merged, state, &summary, &sites).into_string();
    if let Ok(branch) = StatusBranch::open(&args.dir, &args.status_branch, None) {
        markdown += &branch.link().into_string();
    }
    terminal::print(&match args.format {
        Format::Markdown => markdown,
        Format::Json => {
            serde_json::to_string(&Report { commit, state, summary, clusters: &sites, markdown })
                .unwrap_or_default()
                + "\n"
        }
    });
    if state == State::Red { Exit::Bad } else { Exit::Fine }
}

/// The result of each cluster, once none is about to change or the time is up.
fn sites(args: &ReportArgs, merged: &Merged) -> Result<Vec<Site>, Failure> {
    let hash = merged.hash();
    let listing = revision::listing(&args.dir, Some(&hash), None)?;
    let Clusters { each, findings } = clusters::divide(&listing, args.cluster.as_deref())?;
    let is_alone = clusters::divide(&listing, None)?.each.len() == 1;
    let mut declared: Vec<(String, Loaded)> = Vec::new();
    for cluster in each {
        let mut loaded = cluster.listing.load();
        revision::check_loss(&mut loaded, &args.dir, Some(&hash));
        loaded.diagnostics.extend(findings.iter().cloned());
        declared.push((cluster.name, loaded));
    }
    let branch = StatusBranch::open(&args.dir, &args.status_branch, None)?;
    let start = clock::now();
    let limit = args.wait.unwrap_or_default();
    loop {
        // The fetched branch has everything that the nodes pushed until this time.
        let now = clock::wall();
        let fetches = args.fetch || args.wait.is_some() && branch.has_origin();
        let failure = if fetches { branch.fetch(FETCH_LIMIT).err() } else { None };
        let commits = merged.status_commits(&branch);
        let site = |(name, loaded): &(String, Loaded)| {
            let course = match failure.clone() {
                // Until the first node reports, there is no branch to fetch.
                Some(failure) if commits.is_empty() => Course::Unknown(failure),
                Some(failure) => return Err(failure),
                None => merged.course(&branch, &commits, name, is_alone, args.settle),
            };
            Site::new(name, loaded, merged, course, now)
        };
        let sites: Result<Vec<Site>, Failure> = declared.iter().map(site).collect();
        let left = limit.saturating_sub(clock::now().since(start));
        // An error does not end the wait: the git server may be restarting.
        let is_due = |site: &Site| site.due_within.is_some_and(|time| time <= limit);
        if left.is_zero() || sites.as_ref().is_ok_and(|sites| !sites.iter().any(is_due)) {
            return sites;
        }
        std::thread::sleep(FETCH_INTERVAL.min(left));
    }
}

/// `2 VIPs moved, as planned`; with several clusters, the worst results first.
fn summary(sites: &[Site]) -> String {
    /// Maximum number of clusters that are named.
    const NAMED: usize = 4;
    if let [only] = sites {
        return only.summary.clone();
    }
    let mut sites: Vec<&Site> = sites.iter().collect();
    sites.sort_by_key(|site| std::cmp::Reverse(site.state));
    let named: Vec<String> =
        sites.iter().take(NAMED).map(|site| format!("{}: {}", site.name, site.summary)).collect();
    named.join("; ") + &and_more(sites.len() - named.len())
}
