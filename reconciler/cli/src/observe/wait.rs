//! `rendezvip wait`: waits until the cluster runs a revision or a descendant of it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use clap::Args;
use git2::{IndexEntryExtendedFlag, StatusOptions};

use crate::observe::rollout::waits;
use crate::observe::status_source::{StatusSource, StatusSourceArgs};
use crate::shared::answer;
use crate::shared::args::{Format, time_limit};
use crate::shared::cells;
use crate::shared::exit::Exit;
use crate::shared::node_client::{NodeClient, POLL_INTERVAL};
use crate::shared::revision;
use crate::shared::status_branch::FETCH_INTERVAL;
use crate::terminal;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_agent::system::clock;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::listing;
use rendezvip_source::problem::Code;
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::lone;
use rendezvip_status::services::{ServiceStatus, describe_stranded};
use rendezvip_status::snapshot::{Snapshot, VipState};
use rendezvip_types::duration::written;
use rendezvip_types::failure::Failure;
use rendezvip_types::note::Reason;
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::{self, Vip};

/// Wait until the cluster runs a revision or a descendant of it, for example after a merge
#[derive(Debug, Args)]
pub(crate) struct Wait {
    /// The commit: a full or short hash, as `status` prints it, or any name that git has for it
    /// [default: HEAD; on a node outside a clone, wait until that node is a member of a quorum]
    #[arg(long, value_name = "REV")]
    revision: Option<String>,
    /// Also wait until a node serves each VIP
    #[arg(long)]
    served: bool,
    /// Time limit
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time_limit)]
    timeout: Duration,
    #[command(flatten)]
    source: StatusSourceArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// A refusal counts as final after this time. A shorter one may be the state before the node's next
/// fetch.
const REFUSAL_IS_FINAL: Duration = Duration::from_secs(3);

/// A node that was told to fetch has the newest commit after this time, also from a forge whose
/// copies lag behind.
const FETCH_TIME: Duration = Duration::from_secs(5);

/// Whether the text can be the start of a commit's hash.
fn is_hash(text: &str) -> bool {
    let digits = text.rsplit_once('@').map_or(text, |(_, hash)| hash);
    let digits =
        digits.strip_prefix("sha1:").or_else(|| digits.strip_prefix("sha256:")).unwrap_or(digits);
    (4..=64).contains(&digits.len()) && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// Runs the command.
pub(crate) fn run(args: &Wait) -> Exit {
    let source = match args.source.open() {
        Ok(source) => source,
        Err(error) => return terminal::fail(&error),
    };
    let start = clock::now();
    let name = args.revision.as_deref().unwrap_or("HEAD");
    let is_in_clone = || revision::repository(source.dir()).is_ok();
    let named = match &source {
        StatusSource::Node(node) if args.revision.is_none() && !is_in_clone() => {
            match await_quorum(node, start, args.timeout) {
                Ok(running) => Ok(running),
                Err(failure) => return answer::fail(args.format, &failure),
            }
        }
        _ if is_hash(name) => Ok(name.to_owned()),
        _ => source.commit_named(name),
    };
    // Outside a clone, too, a name that is no commit is a wrong argument.
    let revision = match named {
        Ok(revision) => revision,
        Err(failure) => {
            answer::fail(args.format, &failure);
            return Exit::Usage;
        }
    };
    if let Some(files) = uncommitted(source.dir(), &revision) {
        eprintln!(
            "warning: the working tree has uncommitted changes in {}\n  = help: nodes run only \
             commits; commit and push the changes, and wait again",
            printable(&some(files, 3))
        );
    }
    match wait(args, start, &revision, &source) {
        Ok(line) => {
            answer::print(args.format, true, &line);
            Exit::Fine
        }
        Err(failure) => answer::fail(args.format, &failure),
    }
}

/// Waits until a node that may still be starting is a member of a quorum. Returns its revision.
fn await_quorum(node: &NodeClient, start: Instant, limit: Duration) -> Result<String, Failure> {
    loop {
        let status = node.status();
        if let Ok((snapshot, _)) = &status
            && snapshot.view.as_ref().is_some_and(|view| view.established)
            && snapshot.is_alive(&snapshot.node)
            && let Some(revision) = &snapshot.revision
        {
            return Ok(revision.to_string());
        }
        if clock::now().since(start) >= limit {
            let message = format!("{} has no quorum after {}", status?.0.node, written(limit));
            return Err(Failure::new("RV0613", message, "`rendezvip status` names the cause"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The YAML files in `dir` with uncommitted changes, if there are any and `commit` is checked out.
/// After a failed `git commit`, the cluster runs `HEAD` without the operator's edit.
fn uncommitted(dir: &Path, commit: &str) -> Option<Vec<String>> {
    let repository = revision::repository(dir).ok()?;
    if !repository.head().ok()?.target()?.to_string().starts_with(commit) {
        return None;
    }
    let dir = dir.canonicalize().ok()?;
    let prefix = dir.strip_prefix(repository.workdir()?).ok()?;
    let index = repository.index().ok()?;
    let mut options = StatusOptions::new();
    options.include_untracked(true).recurse_untracked_dirs(true).exclude_submodules(true);
    // libgit2 reports the files outside a sparse checkout as deleted.
    let skipped: BTreeSet<Vec<u8>> = index
        .iter()
        .filter(|it| {
            IndexEntryExtendedFlag::from_bits_truncate(it.flags_extended).is_skip_worktree()
        })
        .map(|it| it.path)
        .collect();
    let statuses = repository.statuses(Some(&mut options)).ok()?;
    let mut files = Vec::new();
    for entry in statuses.iter().filter(|entry| !skipped.contains(entry.path_bytes())) {
        let path = String::from_utf8_lossy(entry.path_bytes()).into_owned();
        if let Ok(inside) = Path::new(&path).strip_prefix(prefix) {
            files.push(inside.display().to_string());
        }
    }
    files.retain(|file| listing::is_input(file));
    (!files.is_empty()).then_some(files)
}

/// The VIPs that no node serves, by reason. None if all are served. A VIP on its way to an owner
/// does not count.
fn unserved(snapshot: &Snapshot) -> Option<String> {
    /// Maximum number of VIPs that are named for one reason.
    const NAMED: usize = 3;
    /// Maximum number of reasons.
    const REASONS: usize = 10;
    let mut reasons: BTreeMap<String, Vec<Vip>> = BTreeMap::new();
    for vip in
        snapshot.vips.iter().filter(|vip| vip.actual.is_none() && vip.state != VipState::Moving)
    {
        reasons.entry(cells::note(vip)).or_default().push(vip.vip);
    }
    let group = |(why, vips): (&String, &Vec<Vip>)| {
        format!("{} ({}): {why}", vip::count(vips.len()), some(vips, NAMED))
    };
    let mut groups: Vec<String> = reasons.iter().take(REASONS).map(group).collect();
    let others: usize = reasons.values().skip(REASONS).map(Vec::len).sum();
    if others > 0 {
        groups.push(format!("{others} more for other reasons"));
    }
    (!groups.is_empty()).then(|| format!("no node serves {}", groups.join("; nor ")))
}

/// The message of a condition that reports a problem with this reason.
fn problem(snapshot: &Snapshot, reason: &Reason) -> Option<String> {
    let ready = snapshot.conditions.iter().find(|it| it.reason == reason.as_str() && it.is_bad());
    ready.map(|ready| printable(&ready.message).into_owned())
}

/// The Services that are down because no pool has their addresses, if there are any. Only the text
/// of a Service's problem tells whether another load balancer is in charge of it.
fn outside_pools(services: &[ServiceStatus]) -> Option<String> {
    let mut names = Vec::new();
    for service in services.iter().filter(|service| service.has_ready_endpoint()) {
        let Some(problem) = &service.problem else { continue };
        let is_outside = |vip: &Vip| problem.starts_with(&format!("{vip} is in no pool"));
        if service.addresses.iter().any(is_outside) && !problem.contains("leave it to") {
            names.push(printable(&service.name));
        }
    }
    (!names.is_empty()).then(|| format!("no pool has the address of Service {}", some(names, 3)))
}

/// The VIPs that are on their way to an owner. None if all have arrived.
fn moving(snapshot: &Snapshot) -> Option<String> {
    let count = snapshot
        .vips
        .iter()
        .filter(|vip| vip.actual.is_none() && vip.state == VipState::Moving)
        .count();
    (count > 0).then(|| {
        format!("{} {} still moving", vip::count(count), if count == 1 { "is" } else { "are" })
    })
}

/// An addition to a result that rests on the branch's report of a node without a quorum.
fn caveat(source: &StatusSource, snapshot: &Snapshot) -> String {
    match (source, lone::caveat(snapshot)) {
        (StatusSource::Branch(_), Some(caveat)) => format!(" ({caveat})"),
        _ => String::new(),
    }
}

fn wait(
    args: &Wait,
    start: Instant,
    revision: &str,
    source: &StatusSource,
) -> Result<String, Failure> {
    let mut fetched: Option<Instant> = None;
    let mut refused: Option<Instant> = None;
    let wanted = printable(revision).into_owned();
    let mut absence = Absence { next: start, has_fetched: false };
    loop {
        let now = clock::now();
        let mut fetch = Ok(());
        if let StatusSource::Branch(branch) = source
            && branch.has_origin()
            && fetched.is_none_or(|last| now.since(last) >= FETCH_INTERVAL)
        {
            fetched = Some(now);
            // With one second more than the time limit, the message tells what git waits for.
            fetch = branch
                .fetch(args.timeout.saturating_sub(now.since(start)) + Duration::from_secs(1));
        }
        // An error does not end the wait: the node or the git server may be restarting.
        let runs = fetch.and_then(|()| source.check_seat()).and_then(|()| source.runs(revision));
        let is_over = clock::now().since(start) >= args.timeout;
        if matches!(runs, Ok(Some(true))) {
            let (snapshot, _) = source.status()?;
            let mut faults = Vec::new();
            // A pool with a check that no node defines may be served, but has no failover.
            faults.extend(problem(&snapshot, &Reason::UndefinedCheck));
            // The address of a Service has no row if it is outside the pools.
            let of_services = problem(&snapshot, &Reason::ServiceUnserved);
            // `Ready` has only one reason, so another problem may hide these Services.
            let services = snapshot.known_services();
            let stranded = describe_stranded(services).or_else(|| outside_pools(services));
            faults.extend(unserved(&snapshot).or(of_services).or(stranded));
            if faults.is_empty() && args.served {
                faults.extend(moving(&snapshot));
            }
            let running = format!("the cluster runs {wanted}{}", caveat(source, &snapshot));
            if faults.is_empty() {
                return Ok(running);
            }
            let result = format!("{running}, but {}", faults.join("; and "));
            if !args.served {
                return Ok(result);
            }
            if is_over {
                return Err(Failure::new(
                    "RV0613",
                    result,
                    "`rendezvip why VIP` explains each node's reason",
                ));
            }
        }
        if runs.is_ok() && is_refused(source, revision, &mut refused, now) {
            let (snapshot, _) = source.status()?;
            return Err(not_running(source, &snapshot, &format!("the cluster refuses {wanted}")));
        }
        if matches!(runs, Ok(Some(false))) {
            absence.check(now, source, revision)?;
        }
        if is_over {
            runs?;
            let (snapshot, _) = source.status()?;
            let after = written(args.timeout);
            return Err(not_running(
                source,
                &snapshot,
                &format!("the cluster does not run {wanted} after {after}"),
            ));
        }
        std::thread::sleep(POLL_INTERVAL.min(args.timeout));
    }
}

/// Looks for a commit that does not run in the branch that the cluster follows.
struct Absence {
    /// When to look next.
    next: Instant,
    /// The node was told to fetch.
    has_fetched: bool,
}

impl Absence {
    /// Fails if the cluster will never run the commit. Warns if the branch has no such commit,
    /// which may still be merged.
    fn check(
        &mut self,
        now: Instant,
        source: &StatusSource,
        revision: &str,
    ) -> Result<(), Failure> {
        if now < self.next {
            return Ok(());
        }
        let wanted = printable(revision);
        match source {
            StatusSource::Branch(branch) => {
                self.next = now + FETCH_INTERVAL;
                let Some(running) = branch.replaced(revision) else { return Ok(()) };
                let message = format!(
                    "the cluster will not run {wanted}: {} has its changes without it",
                    running.short()
                );
                let result = &running.hex()[..12];
                let help = format!(
                    "it was squashed or rebased at the merge; `--revision {result}` names the result"
                );
                Err(Failure::new("RV0613", message, help))
            }
            StatusSource::Node(node) => {
                if !self.has_fetched {
                    // Without access to the control socket, the node fetches at its next poll, and
                    // nobody knows when that was.
                    let fetch = ControlCommand::Reconcile { accept_history: None };
                    self.next =
                        if node.send(&fetch).is_ok() { now + FETCH_TIME } else { Instant::NEVER };
                    self.has_fetched = true;
                } else if let Ok(Some(has)) = node.has(revision) {
                    self.next = Instant::NEVER;
                    if has {
                        return Ok(());
                    }
                    if let Ok((status, _)) = node.status()
                        && let Some(stalled) = fetch_error(&status)
                    {
                        eprintln!(
                            "warning: the node cannot read its source: {}",
                            printable(stalled.trim_end())
                        );
                    } else {
                        eprintln!(
                            "warning: the branch that the node follows has no commit {wanted}\n  = help: if it was squashed \
                             or rebased at the merge, wait for the commit that took its place"
                        );
                    }
                }
                Ok(())
            }
        }
    }
}

/// The reason why the node cannot fetch. It then does not know which commits the branch has.
fn fetch_error(snapshot: &Snapshot) -> Option<String> {
    let reasons = [
        Code::FetchFailed,
        Code::TimedOut,
        Code::NotAuthorized,
        Code::ServerNotTrusted,
        Code::BranchMissing,
    ];
    let mut stalled =
        snapshot.conditions.iter().filter(|it| it.kind == ConditionType::Stalled && it.is_bad());
    stalled
        .find(|it| reasons.iter().any(|code| code.reason() == it.reason))
        .map(|it| it.message.clone())
}

/// Whether an operator holds this very commit.
fn is_held(snapshot: &Snapshot, revision: &str) -> bool {
    let waiting = snapshot.rollout.as_ref().and_then(|rollout| rollout.waiting.as_ref());
    waiting.is_some_and(|waiting| waiting.held.is_some() && waiting.revision.matches(revision))
}

/// Whether the nodes have refused the content of this very commit for a while, or an operator holds
/// it. Then more waiting is useless.
fn is_refused(
    source: &StatusSource,
    revision: &str,
    since: &mut Option<Instant>,
    now: Instant,
) -> bool {
    let Ok((snapshot, _)) = source.status() else { return false };
    let final_reasons = [Code::InvalidManifests, Code::NotVerified].map(Code::reason);
    let stalled = snapshot.conditions.iter().any(|it| {
        it.kind == ConditionType::Stalled
            && it.status == Truth::True
            && final_reasons.contains(&it.reason.as_str())
    });
    let is_final = stalled || is_held(&snapshot, revision);
    if !is_final
        || !snapshot.attempted.as_ref().is_some_and(|attempted| attempted.matches(revision))
    {
        *since = None;
        return false;
    }
    now.since(*since.get_or_insert(now)) >= REFUSAL_IS_FINAL
}

fn not_running(source: &StatusSource, snapshot: &Snapshot, result: &str) -> Failure {
    let running = match &snapshot.revision {
        Some(revision) => printable(&revision.short()).into_owned(),
        None => "no revision".to_owned(),
    };
    let message = format!("{result}; it runs {running}{}", caveat(source, snapshot));
    // A hold explains nothing while no commit waits for it.
    let is_delayed = snapshot.rollout.iter().any(|it| it.waiting.is_some() || it.undo.is_some());
    if is_delayed && let Some(waits) = waits(snapshot, source.now(snapshot.at)) {
        let help = "`rendezvip rollout pass` on a node of the cluster lets the commit pass";
        return Failure::new("RV0618", format!("{waits}; the cluster runs {running}"), help);
    }
    // A refused VIP also sets Stalled, but it does not keep a commit from running.
    let of_vip = |reason: &str| {
        snapshot
            .vips
            .iter()
            .any(|vip| vip.note.as_ref().is_some_and(|it| it.reason.as_str() == reason))
    };
    let mut stalled =
        snapshot.conditions.iter().filter(|it| it.kind == ConditionType::Stalled && it.is_bad());
    let help = match stalled.find(|it| !of_vip(&it.reason)) {
        Some(stalled) => {
            format!("the cluster is stalled: {}", printable(stalled.message.trim_end()))
        }
        None => {
            "`rendezvip status` shows the revision of each node, `rendezvip diff` the differences"
                .to_owned()
        }
    };
    Failure::new("RV0613", message, help)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_no_hashes() {
        for good in
            ["0123", "0123456789abcdef0123456789abcdef01234567", "main@sha1:0123456", "DEADBEEF"]
        {
            assert!(is_hash(good), "{good:?}");
        }
        for bad in ["", "main", "HEAD~1", "012", "main@sha1:", "--all", "0123\n"] {
            assert!(!is_hash(bad), "{bad:?}");
        }
    }
}
