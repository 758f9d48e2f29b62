//! The child process of the daemon that runs git. It does one job, so that it can be killed at any
//! time.
//!
//! In: a [`Request`] on standard input. Out: [`Line`]s on standard output. Not here: time limits
//! (the parent kills the process group), decisions (`source`, `status::scribe`), the connection to
//! servers (`transport`).
//!
//! The child ends when its standard input closes, which also happens if the parent dies.

use std::io::BufRead as _;
use std::process::ExitCode;

use git2::{ErrorCode, Oid, Repository};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::authors::Authors;
use super::mirror::{create, descends_from, hash, oid, open, problem, unusable};
use super::progress::{send, ticker};
use super::protocol::{Answer, Content, Job, Line, Pull, Renewal, Request, TreeFile, Trust};
use super::transport::{self, Failed};
use super::tree::{self, KnownClusters, Manifest, PassedOver};
use super::{
    commit, credentials, followers, history, home, overwritten, recorded, server_address, ticket,
    verify, way,
};
use rendezvip_manifest::agent_file::{Remote, VerifyMode};
use rendezvip_manifest::foreign;
use rendezvip_source::IN_FORCE;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_types::revision::CommitHash;

/// A reference that keeps the running commit in the mirror.
const RUNNING: &str = "refs/rendezvip/running";

/// Reads a request, does the job and answers. If git starts the command as a credential helper,
/// `operation` is the helper's argument. ssh starts it in the same way as its `ProxyCommand`.
pub fn main(operation: Option<&str>) -> ExitCode {
    if let Some(operation) = operation {
        let result = match operation.strip_prefix(server_address::RELAY) {
            Some(target) => server_address::relay(target).inspect_err(|error| {
                eprintln!("cannot reach the server at its last known address: {error}")
            }),
            None => credentials::answer(operation),
        };
        return if result.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE };
    }
    // A new session has no terminal on which a program could ask for a password, and a single group
    // to kill.
    let _ = nix::unistd::setsid();
    let mut line = String::new();
    if std::env::set_current_dir("/").is_err()
        || std::io::stdin().lock().read_line(&mut line).is_err()
    {
        return ExitCode::FAILURE;
    }
    let Ok(request) = serde_json::from_str::<Request>(&line) else { return ExitCode::FAILURE };
    std::thread::spawn(end_with_parent);
    let answer = prepare(&request.job).and_then(|()| run(&request)).unwrap_or_else(Answer::Failed);
    send(&Line::Done(answer));
    ExitCode::SUCCESS
}

/// Waits until standard input closes. The parent keeps it open for as long as it wants an answer.
fn end_with_parent() {
    let mut rest = String::new();
    while std::io::stdin().lock().read_line(&mut rest).is_ok_and(|read| read > 0) {
        rest.clear();
    }
    // Kill the whole group, because git does not end with this process.
    let _ = nix::sys::signal::killpg(nix::unistd::getpgrp(), nix::sys::signal::Signal::SIGKILL);
}

#[expect(
    unsafe_code,
    reason = "libgit2's options are those of the whole process; nix has no call for `nice`"
)]
fn prepare(job: &Job) -> Result<(), Problem> {
    // SAFETY: this sets a process-wide option of libgit2 before another thread of this process uses
    // it. `nice` takes and returns integers.
    unsafe {
        // A repository on this host may belong to another user. The node configuration names it
        // explicitly, so it is trusted.
        git2::opts::set_verify_owner_validation(false).map_err(problem)?;
        // Unpacking a large repository must not slow down the daemon. VIPs wait for a ticket.
        libc::nice(if matches!(job, Job::Ticket(_)) { 0 } else { 10 });
    }
    // If memory runs out, the kernel must kill this process first.
    let _ = std::fs::write("/proc/self/oom_score_adj", "500");
    // The mirror in an old state directory has one pack for each fetch, and every pack that is read
    // is an open file.
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _ = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
    Ok(())
}

fn run(request: &Request) -> Result<Answer, Problem> {
    // VIPs wait for these jobs, and DNS may depend on a VIP.
    if matches!(request.job, Job::Ticket(_) | Job::Voters(_)) {
        server_address::fall_back_if_dns_fails(&request.server_file);
    }
    match &request.job {
        Job::Pull(pull) => in_mirror(request, |repository, is_new| {
            do_pull(repository, &request.remote, pull, is_new)
        }),
        Job::Descends { ancestor, descendant } => {
            let repository = open(&request.mirror)?;
            Ok(Answer::Descends(descends_from(&repository, oid(*descendant)?, ancestor)?))
        }
        Job::History { commit, path, nodes } => {
            let repository = open(&request.mirror)?;
            history::walk(&repository, *commit, path, nodes).map(Answer::History)
        }
        Job::Voters(job) => in_mirror(request, |repository, _| {
            recorded::voters(
                repository,
                &request.remote,
                &authors(repository, request, "voters"),
                job,
            )
        }),
        Job::Ticket(job) => in_mirror(request, |repository, _| {
            let gossip_key_file = job.gossip_key_file.clone();
            let trust = Trust {
                signing_key_file: None,
                allowed_signers_files: Vec::new(),
                gossip_key_file,
            };
            ticket::ask(
                repository,
                &request.remote,
                &Authors::new(repository, Some(&trust), home::folder()),
                job,
            )
        }),
        Job::Way => Ok(Answer::Way(way::find_for_ticket(
            &create(&request.mirror)?,
            &request.remote,
            &request.server_file,
        ))),
        Job::FetchStatus(branch) => in_mirror(request, |repository, _| {
            commit::fetch(repository, &request.remote, branch).map(|_| Answer::Fetched)
        }),
        Job::Prove(job) => {
            let repository = open(&request.mirror)?;
            let authors = authors(&repository, request, "prove");
            followers::prove(&repository, &request.remote, &authors, job).map(Answer::Proofs)
        }
        Job::Commit(job) => in_mirror(request, |repository, _| {
            commit::commit(
                repository,
                &request.remote,
                &authors(repository, request, "commit"),
                job,
            )
        }),
        Job::Write { directory, snapshot, alone, history } => {
            commit::write(directory, snapshot, alone.as_deref(), &history.files())
        }
        Job::Repack => transport::repack(&open(&request.mirror)?).map(|()| Answer::Repacked),
        Job::Prune => transport::prune(&open(&request.mirror)?).map(|()| Answer::Repacked),
        Job::Ask(reference) => {
            let exists = transport::ask(&create(&request.mirror)?, &request.remote, reference)?;
            if exists { Ok(Answer::Permitted) } else { Err(no_such(&request.remote, reference)) }
        }
        Job::AskToPush(branch) => {
            transport::ask_to_push(&create(&request.mirror)?, &request.remote, branch)
                .map(|()| Answer::Permitted)
        }
    }
}

fn authors<'r>(repository: &'r Repository, request: &'r Request, job: &str) -> Authors<'r> {
    Authors::new(repository, request.trust.as_ref(), home::folder().join(job))
}

/// Runs a job that fetches, and passes on whether the mirror is new.
///
/// A host that loses power, and a git that is killed, leave damage of any kind. The mirror contains
/// only what the servers have. So after a failure with no other known cause, the job runs again in
/// a new mirror, which replaces the old one if that helps.
fn in_mirror(
    request: &Request,
    job: impl Fn(&Repository, bool) -> Result<Answer, Failed>,
) -> Result<Answer, Problem> {
    let path = &request.mirror;
    if request.renewal != Renewal::Now {
        let is_new = !path.exists();
        let repository = create(path);
        let check = |repository: &Repository| {
            if request.is_unchecked { transport::check_loose_objects(repository) } else { Ok(()) }
        };
        let attempt = repository.map_err(Failed::from).and_then(|repository| {
            check(&repository)?;
            job(&repository, is_new)
        });
        match attempt {
            Ok(answer) => return Ok(answer),
            Err(Failed { may_be_mirror: true, .. })
                if !is_new && request.renewal == Renewal::AfterFailure => {}
            Err(Failed { problem, .. }) => return Err(problem),
        }
    }
    send(&Line::Renewing);
    let [new, old] = ["new", "old"].map(|extension| path.with_extension(extension));
    let remove = || [&new, &old].map(std::fs::remove_dir_all);
    let _ = remove();
    let answer = create(&new).map_err(Failed::from).and_then(|repository| job(&repository, true));
    if answer.is_ok() {
        let _ = std::fs::rename(path, &old);
        std::fs::rename(&new, path).map_err(|error| unusable(path, &error))?;
    }
    let _ = remove();
    answer.map_err(|failed| failed.problem)
}

/// Whether the history of `head` may replace the running one, because an operator accepted one of
/// these commits.
fn is_accepted(repository: &Repository, head: Oid, pull: &Pull) -> Result<bool, Problem> {
    for accepted in &pull.accepted {
        let hash = accepted.strip_prefix(IN_FORCE).unwrap_or(accepted);
        if !descends_from(repository, head, hash)? {
            continue;
        }
        // A node that missed an acceptance on a peer may follow it later. But it must not return to
        // that history from a newer one.
        if accepted.starts_with(IN_FORCE)
            && let Some(running) = pull.activated
        {
            let running = oid(running)?;
            // If the running commit no longer exists, only an operator can decide.
            let is_gone = repository.find_commit(running).is_err();
            if is_gone || descends_from(repository, running, hash)? {
                continue;
            }
        }
        return Ok(true);
    }
    Ok(false)
}

/// `branch` or `tag`, and its name.
fn described(reference: &str) -> (&str, &str) {
    let name = reference.strip_prefix("refs/").unwrap_or(reference);
    let (kind, name) = name.split_once('/').unwrap_or(("heads", name));
    (if kind == "tags" { "tag" } else { "branch" }, name)
}

fn no_such(remote: &Remote, reference: &str) -> Problem {
    let (kind, name) = described(reference);
    Problem::new(Code::BranchMissing, format!("{} has no {kind} `{name}`", remote.git_url()))
}

fn do_pull(
    repository: &Repository,
    remote: &Remote,
    pull: &Pull,
    is_new: bool,
) -> Result<Answer, Failed> {
    // A pinned commit never changes, so there is nothing to fetch.
    if let Some(pin) = pull.pin
        && pull.known == Some(pin)
        && repository.find_commit(oid(pin)?).is_ok()
    {
        return Ok(Answer::Unchanged);
    }
    let reference = super::mirrored(&pull.reference);
    let mirrored = repository.find_reference(&reference).and_then(|it| it.peel_to_commit());
    let fetched = match (mirrored, pull.pin, pull.activated) {
        // An undo asks for an earlier commit, and must not depend on the server.
        (Ok(tip), Some(pin), None) if descends_from(repository, tip.id(), &pin.to_string())? => {
            Some(tip.id())
        }
        _ => transport::fetch(repository, remote, &pull.reference, &reference)?,
    };
    let Some(tip) = fetched else { return Err(no_such(remote, &pull.reference).into()) };
    let head = match pull.pin {
        None => tip,
        Some(pin) if descends_from(repository, tip, &pin.to_string())? => oid(pin)?,
        Some(pin) => {
            let (kind, name) = described(&pull.reference);
            let message = format!("{} has no commit {pin} in {kind} `{name}`", remote.git_url());
            return Err(Problem::new(Code::BranchMissing, message).into());
        }
    };
    if pull.known == Some(hash(head)) {
        return Ok(Answer::Unchanged);
    }
    let from_activated = match pull.activated {
        None => true,
        Some(runs) => {
            let commit = repository.find_commit(oid(runs)?);
            if let Ok(commit) = &commit {
                // After a rewrite no branch contains the commit, and a manual `git gc` would remove
                // it.
                let _ = repository.reference(RUNNING, commit.id(), true, "runs");
            } else if !is_new {
                // The commit was fetched once. Without it, a branch that only advanced would look
                // rewritten.
                commit.map_err(problem)?;
            }
            descends_from(repository, head, &runs.to_string())?
        }
    };
    let from_accepted = is_accepted(repository, head, pull)?;
    // An operator set the pin, while a branch may be a late copy.
    if pull.pin.is_none()
        && let Some(runs) = pull.activated
        && !from_activated
        && !from_accepted
        && repository.find_commit(oid(runs)?).is_ok()
        && descends_from(repository, oid(runs)?, &head.to_string())?
    {
        return Ok(Answer::Older(hash(head)));
    }
    let verified = match pull.verify.mode {
        VerifyMode::None => Ok(()),
        _ => verify::check(repository, head, pull.activated, &pull.verify),
    };
    let files = verified.and_then(|()| read(repository, head, &pull.path, pull.activated));
    // A damaged mirror or a missing program is no property of the commit.
    if let Err(problem) = &files
        && matches!(problem.code, Code::StateUnusable | Code::HelperFailed)
    {
        return Err(problem.clone().into());
    }
    let way = way::find(repository, [remote].into_iter().chain(&pull.status));
    let subject = subject(repository, head).unwrap_or_default();
    Ok(Answer::Pulled {
        commit: hash(head),
        subject,
        author: author(repository, head).unwrap_or_default(),
        lineage: (from_activated, from_accepted),
        files,
        way,
    })
}

/// The first line of a commit's message, cut to the usual length of a subject.
fn subject(repository: &Repository, commit: Oid) -> Option<String> {
    const MAX_CHARS: usize = 72;
    let commit = repository.find_commit(commit).ok()?;
    let message = String::from_utf8_lossy(commit.message_bytes());
    Some(message.lines().next()?.chars().take(MAX_CHARS).collect())
}

/// The name of a commit's author. For a merge, the author of the merged change comes first.
fn author(repository: &Repository, commit: Oid) -> Option<String> {
    const MAX_CHARS: usize = 40;
    let name = |commit: &git2::Commit<'_>| -> String {
        String::from_utf8_lossy(commit.author().name_bytes()).chars().take(MAX_CHARS).collect()
    };
    let commit = repository.find_commit(commit).ok()?;
    let own = name(&commit);
    Some(match commit.parent(1).map(|merged| name(&merged)) {
        Ok(merged) if merged != own => format!("{merged}, merged by {own}"),
        _ => own,
    })
}

/// The manifests in `commit`, and a refusal for each folder or file that held manifests before and
/// is now skipped.
fn read(
    repository: &Repository,
    commit: Oid,
    path: &str,
    runs: Option<CommitHash>,
) -> Result<Vec<TreeFile>, Problem> {
    let unusable = |message: String| Problem::new(Code::TreeUnusable, message);
    let root =
        |commit: Oid| repository.find_commit(commit).and_then(|it| it.tree()).map_err(problem);
    let survey = tree::survey(repository, &root(commit)?, path, &mut KnownClusters::new());
    let survey = survey.map_err(|error| match error.code() {
        ErrorCode::User => unusable(error.message().to_owned()),
        _ => problem(error),
    })?;
    let Some(tree::Survey { manifests: chosen, passed_over }) = survey else {
        return Err(Problem::new(
            Code::BranchMissing,
            format!("the commit has no directory `{path}`"),
        ));
    };
    if chosen.len() > rendezvip_manifest::MAX_FILES {
        return Err(unusable(format!(
            "{} manifests; at most {} are read",
            chosen.len(),
            rendezvip_manifest::MAX_FILES
        )));
    }
    let odb = repository.odb().map_err(problem)?;
    let mut files = Vec::with_capacity(chosen.len());
    let mut skipped = Vec::new();
    let mut total = 0;
    let mut tick = ticker();
    for Manifest { path, blob, link } in chosen {
        tick();
        let content = match blob {
            Err(refusal) => Content::Refused(refusal),
            Ok(id) => {
                let text = tree::needed_part(&odb, id).map_err(problem)?;
                total += text.len();
                if total > rendezvip_manifest::MAX_BYTES {
                    return Err(unusable(format!(
                        "the manifests are larger than {} MiB",
                        rendezvip_manifest::MAX_BYTES >> 20
                    )));
                }
                if !foreign::is_ours(&text) {
                    skipped.push(path.clone());
                }
                Content::of(&text)
            }
        };
        files.push(TreeFile { path, content, link });
    }
    let running = runs.map(oid).transpose()?.and_then(|id| repository.find_commit(id).ok());
    let newest = repository.find_commit(commit).map_err(problem)?;
    let found = overwritten::find(repository, &newest, running.as_ref(), path, &skipped, tick);
    if let Some(error) = found.error {
        return Err(problem(error));
    }
    for (path, refusal) in found.refusals {
        files.push(TreeFile { path, content: Content::Refused(refusal), link: None });
    }
    if !passed_over.is_empty()
        && let Some(running) = running
        && let Some(before) =
            tree::manifests(repository, &root(running.id())?, path).map_err(problem)?
    {
        let is_lost = |it: &PassedOver| {
            let mut lost = before.iter().filter(|manifest| it.replaces(&manifest.path));
            lost.any(|manifest| files.iter().all(|file| file.path != manifest.path))
        };
        let lost: Vec<_> = passed_over.into_iter().filter(is_lost).collect();
        files.extend(lost.into_iter().map(|it| TreeFile {
            path: it.path,
            content: Content::Refused(it.refusal),
            link: None,
        }));
    }
    Ok(files)
}
