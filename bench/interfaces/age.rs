//! Ages a stopped cluster: a full history on its nodes, then a year of commits in its repository.

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

use serde::{Deserialize, Serialize};

use rendezvip_agent::disk::state::State;
use rendezvip_agent::system::clock;
use rendezvip_lab::LabError;
use rendezvip_lab::repository::{MAIN, STATUS};

use crate::lab::step;
use crate::month;
use crate::site::{Site, git};

const DAY_SECONDS: u64 = 86_400;
/// Commits of the nodes on each day of a busy cluster.
const REPORTS_A_DAY: u64 = 30;
/// The number of status commits from one commit of an operator to the next.
const REPORTS_A_CHANGE: u64 = 10;

/// The age of a cluster.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Age {
    /// Just started
    New,
    /// With a full history
    Full,
    /// Also with 11,000 status commits and 1,100 commits of operators
    Year,
}

impl Age {
    pub(crate) const ALL: [Self; 3] = [Self::New, Self::Full, Self::Year];

    /// Brings a site from the previous age to this one.
    pub(crate) fn reach(self, site: &mut Site) -> Result<(), LabError> {
        match self {
            Self::New => Ok(()),
            Self::Full => step("save a month of history", fill_history(site)),
            Self::Year => step("commit a year", add_year(site)),
        }
    }
}

fn fill_history(site: &Site) -> io::Result<()> {
    let month = month::journal(site.node(), clock::wall(), &site.shape.pools()).to_bytes();
    for name in site.shape.nodes() {
        let state = State::open(&site.cluster.segment.node(name).disk().join("state"));
        let saved = state.and_then(|state| state.save_history(&month));
        saved.map_err(|problem| io::Error::other(problem.to_string()))?;
    }
    Ok(())
}

/// A commit that a node has written.
struct Report {
    /// The tree of `status/`.
    tree: String,
    message: String,
}

/// The real commits of the status branch, oldest first.
fn reports(bare: &Path) -> io::Result<Vec<Report>> {
    let range = format!("{MAIN}..{STATUS}");
    let commits = git(bare, &["rev-list", "--first-parent", "--reverse", &range])?;
    let report = |commit: &str| {
        Ok(Report {
            tree: git(bare, &["rev-parse", &format!("{commit}:status")])?.trim().to_owned(),
            message: git(bare, &["log", "-1", "--format=%B", commit])?,
        })
    };
    commits.lines().map(report).collect()
}

/// Adds a year to both branches. Its status commits repeat the real ones, and end with the newest.
fn add_year(site: &Site) -> io::Result<()> {
    let repository = &site.cluster.repository;
    let reports = reports(repository.bare())?;
    let count = 365 * REPORTS_A_DAY;
    let first_time = clock::wall().as_millis() / 1_000 - 365 * DAY_SECONDS;
    let cycle = reports.iter().rev().cycle().take(usize::try_from(count).unwrap_or_default());
    let year: Vec<&Report> = cycle.collect();
    // git-fast-import(1) describes this stream.
    let mut stream = String::new();
    for branch in [MAIN, STATUS] {
        let tip = repository.tip(branch).ok_or(io::ErrorKind::NotFound)?;
        let _ = writeln!(stream, "reset refs/heads/{branch}\nfrom {tip}\n");
    }
    for (number, Report { tree, message }) in (0..count).zip(year.into_iter().rev()) {
        let time = first_time + number * DAY_SECONDS / REPORTS_A_DAY;
        let head = |branch: &str, author: &str, message: &str| {
            format!(
                "commit refs/heads/{branch}\ncommitter {author} <{author}@lab.example> {time} +0000\n\
                 data {}\n{message}\n",
                message.len()
            )
        };
        let mut merge = String::new();
        if number % REPORTS_A_CHANGE == 0 {
            let edit = format!("M 644 inline README.md\ndata <<END\nEdit {number}.\nEND\n");
            stream += &(head(MAIN, "operator", "Edit the README") + &edit);
            merge = format!("merge refs/heads/{MAIN}\n{edit}");
        }
        let _ =
            writeln!(stream, "{}{merge}M 040000 {tree} status", head(STATUS, site.node(), message));
    }
    let mut import = Command::new("git");
    import.arg("-C").arg(repository.bare()).args(["fast-import", "--quiet"]);
    let mut import = import.stdin(Stdio::piped()).spawn()?;
    import.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?.write_all(stream.as_bytes())?;
    if !import.wait()?.success() {
        return Err(io::Error::other("git fast-import failed"));
    }
    git(repository.clone_dir(), &["pull", "--quiet", "--ff-only", "origin", MAIN]).map(drop)
}
