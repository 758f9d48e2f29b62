//! Fetches and pushes with the host's `git`, so that ssh, proxies, agents and certificates work as
//! usual.
//!
//! In: the mirror, a [`Remote`], a branch. Out: a commit in the mirror, or the reason why there is
//! none. Not here: the configuration of git (`home`), the meaning of its messages (`failure`).

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc::channel;
use std::time::Duration;

use git2::{Oid, Repository, Signature};

use super::protocol::Line;
use super::{failure, home, mirror, program, progress};
use crate::system::foreign_text::server_message;
use rendezvip_manifest::agent_file::Remote;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_source::problem::{Code, Problem};

/// Why a job failed, and whether a damaged mirror may be the cause.
#[derive(Debug)]
pub(crate) struct Failed {
    /// The reason.
    pub problem: Problem,
    /// No other cause is known.
    pub may_be_mirror: bool,
}

impl From<Problem> for Failed {
    fn from(problem: Problem) -> Self {
        Self { may_be_mirror: problem.code == Code::StateUnusable, problem }
    }
}

/// Fetches `wanted`, a branch or tag of `remote`, with its whole history into `reference` of the
/// mirror. Returns its commit, or None if the remote has no such reference.
pub(crate) fn fetch(
    repository: &Repository,
    remote: &Remote,
    wanted: &str,
    reference: &str,
) -> Result<Option<Oid>, Failed> {
    fetch_with(repository, remote, wanted, reference, &[])
}

/// Like [`fetch`], with only `depth` commits of the history, which makes the repository shallow. A
/// plain web server can only send all.
pub(crate) fn fetch_newest(
    repository: &Repository,
    remote: &Remote,
    wanted: &str,
    reference: &str,
    depth: u32,
) -> Result<Option<Oid>, Failed> {
    // A killed git leaves this file, and only one lane uses a shallow repository.
    let _ = std::fs::remove_file(repository.path().join("shallow.lock"));
    match fetch_with(repository, remote, wanted, reference, &[&format!("--depth={depth}")]) {
        Err(failed) if failed.problem.message.contains("does not support shallow") => {
            fetch(repository, remote, wanted, reference)
        }
        fetched => fetched,
    }
}

fn fetch_with(
    repository: &Repository,
    remote: &Remote,
    wanted: &str,
    reference: &str,
    options: &[&str],
) -> Result<Option<Oid>, Failed> {
    make_room(repository, reference);
    // git would report a problem with access rights instead.
    if let Some(Err(error)) = remote.git_url().local_path().map(std::fs::metadata) {
        let message = format!("{}: {error}", remote.git_url());
        return Err(Problem::new(Code::FetchFailed, message).into());
    }
    let (mut git, url) = home::git(repository, remote)?;
    git.args([
        "fetch",
        "--progress",
        "--no-tags",
        "--no-write-fetch-head",
        "--no-recurse-submodules",
    ]);
    git.args(options).arg("--");
    let output = program::run(git.arg(url).arg(format!("+{wanted}:{reference}")), &[])?;
    if !output.is_success {
        if output.stderr.contains("couldn't find remote ref") {
            if let Ok(mut stale) = repository.find_reference(reference) {
                let _ = stale.delete();
            }
            return Ok(None);
        }
        // git reports a damaged mirror in many ways, often like a problem with the server.
        let may_be_mirror = !failure::is_known(&output.stderr);
        return Err(Failed {
            problem: failure::describe(remote, &output.stderr, Code::FetchFailed),
            may_be_mirror,
        });
    }
    progress::send(&Line::IsLocal(true));
    let commit = repository
        .find_reference(reference)
        .and_then(|it| it.peel_to_commit())
        .map_err(mirror::problem)?;
    Ok(Some(commit.id()))
}

/// Whether `remote` has this branch or tag.
pub(crate) fn ask(repository: &Repository, remote: &Remote, wanted: &str) -> Result<bool, Problem> {
    let (mut git, url) = home::git(repository, remote)?;
    progress::send(&Line::IsLocal(false));
    let output = program::run(git.args(["ls-remote", "--"]).arg(url).arg(wanted), &[])?;
    if output.is_success {
        return Ok(!output.stdout.trim().is_empty());
    }
    Err(failure::describe(remote, &output.stderr, Code::FetchFailed))
}

/// Asks the server for permission to push a branch, with a commit that it never gets.
pub(crate) fn ask_to_push(
    repository: &Repository,
    remote: &Remote,
    branch: &str,
) -> Result<(), Problem> {
    let commit = || {
        let author = Signature::now("rendezvip", "rendezvip@localhost")?;
        let tree = repository.find_tree(repository.treebuilder(None)?.write()?)?;
        repository.commit(None, &author, &author, "", &tree, &[])
    };
    match push(repository, remote, branch, commit().map_err(mirror::problem)?, &["--dry-run"]) {
        // The branch exists, and the commit is no descendant of it.
        Ok(()) | Err(Refused::Lost | Refused::Locked(_)) => Ok(()),
        Err(Refused::Because(problem)) => Err(problem),
    }
}

/// The reason why a push failed.
#[derive(Debug)]
pub(crate) enum Refused {
    /// Another node was faster.
    Lost,
    /// The server cannot update the branch. Another push may be running, or a lock file or another
    /// branch is in the way.
    Locked(Problem),
    /// Any other reason.
    Because(Problem),
}

/// The problem behind [`Refused::Lost`] if the branch has not moved.
pub(super) fn not_updated(remote: &Remote, branch: &str) -> Problem {
    Problem::new(Code::PushFailed, format!("{} refused to update `{branch}`", remote.git_url()))
}

/// Pushes `commit` to a branch, without force: the server accepts it only as a descendant of the
/// branch. `options` are further ones of git-push(1).
pub(crate) fn push(
    repository: &Repository,
    remote: &Remote,
    branch: &str,
    commit: Oid,
    options: &[&str],
) -> Result<(), Refused> {
    let mut git = push_command(repository, remote, branch, commit, options)?;
    push_result(repository, remote, branch, program::run(&mut git, &[]))
}

/// Like [`push`], but pushes again on a second connection if the first has no result after `delay`.
/// The second push overtakes one that hangs, and finds the commit of one whose answer hangs.
pub(crate) fn push_urgently(
    repository: &Repository,
    remote: &Remote,
    branch: &str,
    commit: Oid,
    options: &[&str],
    delay: Duration,
) -> Result<(), Refused> {
    // Preparing a command rewrites the settings of git, so both are ready before either runs.
    let mut first = push_command(repository, remote, branch, commit, options)?;
    let mut second = push_command(repository, remote, branch, commit, options)?;
    let (first_sender, outputs) = channel();
    let second_sender = first_sender.clone();
    // The slower push ends with this process group.
    std::thread::spawn(move || first_sender.send(program::run(&mut first, &[])));
    if let Ok(output) = outputs.recv_timeout(delay) {
        return push_result(repository, remote, branch, output);
    }
    std::thread::spawn(move || second_sender.send(program::run(&mut second, &[])));
    let mut result = Err(Refused::Lost);
    for output in outputs {
        result = push_result(repository, remote, branch, output);
        if result.is_ok() {
            break;
        }
    }
    result
}

fn push_command(
    repository: &Repository,
    remote: &Remote,
    branch: &str,
    commit: Oid,
    options: &[&str],
) -> Result<Command, Refused> {
    let (mut git, url) = home::git(repository, remote).map_err(Refused::Because)?;
    progress::send(&Line::IsLocal(false));
    git.args([
        "push",
        "--porcelain",
        "--progress",
        "--no-verify",
        "--no-follow-tags",
        "--recurse-submodules=no",
    ]);
    git.args(options).arg("--");
    git.arg(url).arg(format!("{commit}:refs/heads/{branch}"));
    Ok(git)
}

fn push_result(
    repository: &Repository,
    remote: &Remote,
    branch: &str,
    output: Result<program::Output, Problem>,
) -> Result<(), Refused> {
    let output = output.map_err(Refused::Because)?;
    if output.is_success {
        return Ok(());
    }
    if let Some(lock) = lock(&output.stderr) {
        let message = format!("{lock} is in the way: remove it if no git is at work there");
        return Err(Refused::Locked(Problem::new(Code::PushFailed, message)));
    }
    // git prints a line for each reference, with `!`, both names and the reason (git-push(1),
    // OUTPUT).
    let line = output.stdout.lines().find_map(|line| line.strip_prefix("!\t"));
    let Some(why) =
        line.and_then(|line| line.rsplit_once('\t')).map(|(_, summary)| reason(summary))
    else {
        // git names files of the mirror only if they are the problem.
        let code = if output.stderr.contains(&*repository.path().to_string_lossy()) {
            Code::StateUnusable
        } else {
            Code::PushFailed
        };
        return Err(Refused::Because(failure::describe(remote, &output.stderr, code)));
    };
    // The messages of git if the branch has moved since the last fetch.
    let moved = [
        "non-fast-forward",
        "fetch first",
        "failed to update ref",
        "cannot lock ref",
        "already exists",
        "stale",
        "incorrect old value",
    ];
    let may_have_moved = moved.iter().any(|words| why.contains(words));
    let quote = match server_message(&output.stderr) {
        Some(text) => format!(" ({text})"),
        None if may_have_moved => return Err(Refused::Lost),
        None => String::new(),
    };
    let message =
        format!("{} refused the push to `{branch}`: {}{quote}", remote.git_url(), printable(why));
    let problem = Problem::new(Code::PushFailed, message);
    Err(if may_have_moved { Refused::Locked(problem) } else { Refused::Because(problem) })
}

/// The reason in `[remote rejected] (hook declined)`.
fn reason(summary: &str) -> &str {
    summary.split_once('(').map_or(summary, |(_, why)| why.trim_end().trim_end_matches(')'))
}

/// The lock file that git could not create.
fn lock(printed: &str) -> Option<&str> {
    let (_, rest) = printed.split_once("Unable to create '")?;
    rest.split_once(".lock': File exists").map(|(path, _)| &rest[..path.len() + ".lock".len()])
}

/// Merges packs of the mirror, so that their number grows with the logarithm of its size. Nothing
/// is pruned, because the running commit may no longer be in a branch.
pub(crate) fn repack(repository: &Repository) -> Result<(), Problem> {
    let repack = |options: &[&str]| {
        let (mut git, _) = home::git(repository, &Remote::default())?;
        program::run(git.args(["repack", "-d", "--quiet"]).args(options), &[])
    };
    let mut output = repack(&["--geometric=2"])?;
    if output.stderr.contains("unknown option") {
        // Before git 2.32. This merges all packs, which takes longer.
        output = repack(&["-a", "--keep-unreachable"])?;
    }
    if output.is_success {
        return Ok(());
    }
    let message = format!("the mirror cannot be repacked: {}", failure::words(&output.stderr));
    Err(Problem::new(Code::StateUnusable, message))
}

/// Whether a shallow repository needs [`prune`]. Each fetch of a new commit adds a line to the file
/// `shallow`, and git sends all these lines to the server with every fetch and push.
pub(crate) fn has_old_commits(repository: &Path) -> bool {
    const MAX_LINES: u64 = 16;
    const LINE_BYTES: u64 = 41;
    std::fs::metadata(repository.join("shallow"))
        .is_ok_and(|file| file.len() > MAX_LINES * LINE_BYTES)
}

/// Removes all objects that no reference of a shallow repository reaches, and their lines in the
/// file `shallow`. git does this in an order that survives a kill at any time.
pub(crate) fn prune(repository: &Repository) -> Result<(), Problem> {
    // A killed git leaves this file.
    let _ = std::fs::remove_file(repository.path().join("shallow.lock"));
    for arguments in [
        &["repack", "-a", "-d", "-n", "--quiet", "--no-write-bitmap-index"][..],
        &["prune", "--expire=now"],
    ] {
        let (mut git, _) = home::git(repository, &Remote::default())?;
        let output = program::run(git.args(arguments), &[])?;
        if !output.is_success {
            let message = format!(
                "cannot prune {}: {}",
                repository.path().display(),
                failure::words(&output.stderr)
            );
            return Err(Problem::new(Code::StateUnusable, message));
        }
    }
    Ok(())
}

/// Removes obstacles to writing a reference. A killed git leaves its lock file. A lane runs one job
/// at a time and no two lanes write the same reference, so an existing lock is stale. Also,
/// `release` is a file where `release/1.0` needs a folder; the node no longer follows the former.
fn make_room(repository: &Repository, reference: &str) {
    let _ = std::fs::remove_file(repository.path().join(format!("{reference}.lock")));
    let Ok(others) = repository.references_glob("refs/rendezvip/*") else { return };
    let is_in_the_way = |other: &str| {
        reference.starts_with(&format!("{other}/")) || other.starts_with(&format!("{reference}/"))
    };
    for mut other in others.flatten() {
        if other.name().is_ok_and(is_in_the_way) {
            let _ = other.delete();
        }
    }
}

/// Reads all objects that have a file of their own. git writes them without waiting for the disk,
/// so a power failure cuts them off, and libgit2 never returns from reading such a file.
pub(crate) fn check_loose_objects(repository: &Repository) -> Result<(), Problem> {
    let folders =
        std::fs::read_dir(repository.path().join("objects")).into_iter().flatten().flatten();
    let mut names = String::new();
    for folder in folders.filter(|folder| folder.file_name().len() == 2) {
        let start = folder.file_name();
        for file in std::fs::read_dir(folder.path()).into_iter().flatten().flatten() {
            names +=
                &format!("{}{}\n", start.to_string_lossy(), file.file_name().to_string_lossy());
        }
    }
    let (mut git, _) = home::git(repository, &Remote::default())?;
    let output = program::run(git.args(["cat-file", "--batch", "--buffer"]), names.as_bytes())?;
    // For some damage, git only prints an error and continues.
    if output.is_success && !output.stderr.contains("error: ") {
        return Ok(());
    }
    Err(Problem::new(
        Code::StateUnusable,
        format!("the mirror: {}", failure::words(&output.stderr)),
    ))
}

/// The partial packs that a git left in the mirror when it was killed, or when a transfer broke
/// off.
pub(crate) fn partial_packs(mirror: &Path) -> Vec<PathBuf> {
    let packs = std::fs::read_dir(mirror.join("objects/pack")).into_iter().flatten().flatten();
    let is_partial = |path: &PathBuf| {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        ["tmp_", ".tmp-", "pack_git2_"].iter().any(|start| name.starts_with(start))
    };
    packs.map(|entry| entry.path()).filter(is_partial).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_is_refused_for_a_reason() {
        assert_eq!(
            reason("[remote rejected] (pre-receive hook declined)"),
            "pre-receive hook declined"
        );
        assert_eq!(reason("[rejected] (fetch first)"), "fetch first");
        let printed = "remote: error: cannot lock ref 'r': Unable to create '/srv/v.git/r.lock': File exists.";
        assert_eq!(lock(printed), Some("/srv/v.git/r.lock"));
        assert_eq!(lock("error: Unable to create '/x': File exists"), None);
    }
}
