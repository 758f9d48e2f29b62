//! Writes one status commit: the observed tree with the folder `status/`. The push fails if another
//! node was faster.
//!
//! In: a [`Commit`] job. Out: a commit on the status branch, or the reason why there is none. Not
//! here: when to write (`status::scribe`), the content of the files (`status::files`), the push
//! itself (`transport`).

use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use git2::{ObjectType, Oid, Repository, Signature, Time, Tree, TreeWalkMode, TreeWalkResult};

use super::authors::Authors;
use super::front_page::{self, README};
use super::mirror::{hash, oid, problem};
use super::neighbours::{self, Reports};
use super::protocol::{Answer, Commit};
use super::transport::{self, Failed, Refused};
use super::tree::{folder_of, graft, tree_at};
use super::{followers, signature};
use crate::disk::draft::{Draft, ORDINARY};
use rendezvip_manifest::agent_file::Remote;
use rendezvip_manifest::listing::STATUS_FOLDER;
use rendezvip_source::problem::{Code, Problem};
use rendezvip_status::commit_text;
use rendezvip_status::files::{self, Files};
use rendezvip_status::history;
use rendezvip_status::lone::{self, LoneWrite, Scope};
use rendezvip_status::update::Update;
use rendezvip_status::{AddressBook, Snapshot, WallTime, message, rollout};
use rendezvip_types::name::{ClusterName, NodeName};
use rendezvip_types::revision::Revision;

/// Attempts within one job if the server refuses them although nobody else has pushed.
const TRIES: u32 = 4;

/// How long a job tries again while others push first. A commit that changes twenty clusters makes
/// all of them report at once, and each round has one winner.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pauses between attempts grow up to this one.
const LONGEST_PAUSE: u32 = 8;

/// Maximum number of commits that are read to find the times of the last ones.
const RECENT: usize = 500;

/// Period of the rate limit: four refills of its bucket, plus the maximum difference between two
/// clocks.
const WINDOW: Duration = Duration::from_secs(120);

/// Maximum size of a file that is read from the status branch. Nodes write smaller ones.
const LARGEST: usize = 64 << 20;

/// A longer fetch may have waited for the network, whose return also ends a lack of quorum. So a
/// node without a quorum looks at its cluster again before it commits.
const PROMPT_FETCH: Duration = Duration::from_secs(2);

/// Renders, commits and pushes the status. If another node was faster, repeats this on top of its
/// commit.
pub(crate) fn commit(
    repository: &Repository,
    remote: &Remote,
    authors: &Authors<'_>,
    job: &Commit,
) -> Result<Answer, Failed> {
    let start = Instant::now();
    // The tip on which the latest pushes failed, and their number.
    let mut refused_tip = None;
    let mut refusals = 0;
    for attempt in 0.. {
        if attempt >= TRIES && refusals <= 1 && start.elapsed() >= PATIENCE {
            break;
        }
        if attempt > 0 {
            std::thread::sleep(jitter(attempt.min(LONGEST_PAUSE)));
        }
        let tip = fetch(repository, remote, &job.branch)?;
        let is_late = start.elapsed() > PROMPT_FETCH;
        let made = match prepare(repository, remote, authors, job, tip, is_late)? {
            Prepared::Commit(made) => made,
            Prepared::Nothing(answer) => return Ok(answer),
        };
        let refusal = match transport::push(repository, remote, &job.branch, made, &[]) {
            Ok(()) => {
                let _ = repository.reference(&mirrored(&job.branch), made, true, "status pushed");
                return Ok(Answer::Committed(hash(made)));
            }
            Err(Refused::Lost) => transport::not_updated(remote, &job.branch),
            Err(Refused::Locked(problem)) => problem,
            Err(Refused::Because(problem)) => return Err(problem.into()),
        };
        // Only a new tip shows that another node was faster.
        refusals = if tip == refused_tip { refusals + 1 } else { 1 };
        refused_tip = tip;
        if refusals == TRIES {
            return Err(refusal.into());
        }
    }
    Ok(Answer::Lost)
}

/// The result of one attempt, before its push.
enum Prepared {
    /// This commit is in the mirror.
    Commit(Oid),
    /// The job ends without a commit.
    Nothing(Answer),
}

/// Writes the next commit of the status branch into the mirror, unless it would add nothing or has
/// to wait. `is_late` says that the fetch of `tip` was slower than [`PROMPT_FETCH`].
fn prepare(
    repository: &Repository,
    remote: &Remote,
    authors: &Authors<'_>,
    job: &Commit,
    tip: Option<Oid>,
    is_late: bool,
) -> Result<Prepared, Failed> {
    let now = match job.time {
        Some(time) => Duration::from_millis(time.as_millis()),
        None => SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default(),
    };
    let desired = desired(repository, job)?;
    let path = own_folder(repository, job, desired).map_err(problem)?;
    let report_in = |commit| report_in(repository, commit, desired, job, &path).map_err(problem);
    let last = match tip {
        Some(tip) => last_written(repository, authors, tip, &report_in(tip)?, now)?,
        None => LastWritten::default(),
    };
    check_cluster(&last, job)?;
    let mut previous = Files::new();
    let mut base = None;
    if let Some(tip) = tip {
        if let Some(own) = own_commit(authors, tip, job, &last)? {
            previous = read_files(repository, own, &report_in(own)?).map_err(problem)?;
        }
        base = trusted_base(repository, authors, tip, desired, job)?;
    }
    let mut former = Vec::new();
    let mut asked = Vec::new();
    if let Some((_, reports)) = &base
        && let Some(cluster) = &job.snapshot.cluster
    {
        former = reports.of(&job.path, cluster);
        asked = followers::asks(repository, reports, cluster);
    }
    let update = Update::new(&previous, &job.snapshot, job.alone.as_ref(), |status, previous| {
        let web = front_page::web_address(&remote.url);
        let mut files =
            render(status, &job.history.files(), previous, web.as_deref(), Some(&job.branch));
        if let Some(text) = rollout::render(status, &asked, previous) {
            files.insert(rollout::FILE.to_owned(), text);
        }
        files
    });
    let Some(update) = update else { return Ok(Prepared::Nothing(Answer::Same)) };
    let files = &update.files;
    if let Some(alone) = &job.alone {
        // Other nodes may rely on newer commits, which this node does not trust.
        if let Some(tip) = tip {
            let newest = read_files(repository, tip, &report_in(tip)?).map_err(problem)?;
            if !lone::have_same_decisions(files, &newest) {
                return Ok(Prepared::Nothing(Answer::Same));
            }
        }
        if is_late && !alone.may_be_late {
            return Ok(Prepared::Nothing(Answer::Paced(Duration::ZERO)));
        }
    }
    let base = base.as_ref().map(|(commit, reports)| (*commit, reports));
    let place = match (update.scope, base, former.first()) {
        (Scope::Everything, ..) => Place::beside(repository, base, desired, &path, &former)?,
        (Scope::Report, Some((_, reports)), Some(path)) => Place::unchanged(reports, path),
        (Scope::Report, ..) => return Ok(Prepared::Nothing(Answer::Same)),
    };
    let tree = tree(repository, place, files)?;
    if let Some(tip) = tip {
        let commit = repository.find_commit(tip).map_err(problem)?;
        let writer = message::cluster_of(&String::from_utf8_lossy(commit.message_bytes()));
        // Two clusters that lack each other's keys disagree about the rest of the tree, and
        // would correct each other for ever.
        let is_of_stranger =
            writer.is_some() && writer != job.snapshot.cluster && !authors.trusts(tip)?;
        if *files == previous && commit.tree_id() == tree {
            return Ok(Prepared::Nothing(Answer::Same));
        }
        if *files == previous
            && is_of_stranger
            && *files == read_files(repository, tip, &report_in(tip)?).map_err(problem)?
        {
            return Ok(Prepared::Nothing(Answer::Same));
        }
    }
    if let Err(wait) = update.pace(&last.times, WallTime::from_millis(millis(now)), job.interval) {
        return Ok(Prepared::Nothing(Answer::Paced(wait)));
    }
    if let Some(tip) = tip {
        authors.report_untrusted(tip)?;
    }
    let parents = match update.scope {
        Scope::Everything => {
            parents(repository, tip, desired, last.revision.as_ref(), &job.snapshot)
                .map_err(problem)?
        }
        Scope::Report => Vec::from_iter(tip),
    };
    let time = Time::new(i64::try_from(now.as_secs()).unwrap_or(0), 0);
    let author = Signature::new(&job.author.name, &job.author.email, &time).map_err(problem)?;
    let titles = |revision: &Revision| title(repository, job, revision);
    let text = message::of_update(&job.message_prefix, &previous, &update, &titles);
    let content =
        authors.seal(content(repository, &author, &text, tree, &parents).map_err(problem)?)?;
    Ok(Prepared::Commit(store(repository, &content, job.signing_key_file.as_deref())?))
}

/// The reference of the mirror for a status branch.
pub(crate) fn mirrored(branch: &str) -> String {
    format!("refs/rendezvip/status/{branch}")
}

/// Fetches the status branch. Returns its commit, if it exists.
pub(crate) fn fetch(
    repository: &Repository,
    remote: &Remote,
    branch: &str,
) -> Result<Option<Oid>, Failed> {
    transport::fetch(repository, remote, &format!("refs/heads/{branch}"), &mirrored(branch))
}

/// The folder of the status beside the manifests in `path`.
fn folder(path: &str) -> String {
    if path.is_empty() { STATUS_FOLDER.to_owned() } else { format!("{path}/{STATUS_FOLDER}") }
}

/// The folder of the cluster in the commit that it runs.
fn own_folder(
    repository: &Repository,
    job: &Commit,
    desired: Option<Oid>,
) -> Result<String, git2::Error> {
    let (Some(desired), Some(cluster)) = (desired, &job.snapshot.cluster) else {
        return Ok(job.path.clone());
    };
    // The mirror may lack the commit, which `tree` reports.
    let Ok(commit) = repository.find_commit(desired) else { return Ok(job.path.clone()) };
    folder_of(repository, &commit.tree()?, &job.path, cluster)
}

/// The folder `status/` of a cluster that reports in these folders: that in `path` if there are
/// several or none.
pub(crate) fn report_folder(folders: &[String], path: &str) -> String {
    folder(folders.iter().find(|it| *it == path).or(folders.first()).map_or(path, String::as_str))
}

/// The folder `status/` of this cluster in a commit of the branch.
fn report_in(
    repository: &Repository,
    commit: Oid,
    desired: Option<Oid>,
    job: &Commit,
    path: &str,
) -> Result<String, git2::Error> {
    let reports = Reports::find(repository, commit, desired)?;
    let folders = job.snapshot.cluster.as_ref().map(|cluster| reports.of(&job.path, cluster));
    Ok(report_folder(&folders.unwrap_or_default(), path))
}

/// The commit with the last report of this cluster that counts. The cluster may have had another
/// name then.
fn own_commit(
    authors: &Authors<'_>,
    tip: Oid,
    job: &Commit,
    last: &LastWritten,
) -> Result<Option<Oid>, Problem> {
    match authors.latest(tip, job.snapshot.cluster.as_ref())?.commit() {
        None if last.cluster.is_some() => Ok(authors.latest(tip, last.cluster.as_ref())?.commit()),
        own => Ok(own),
    }
}

/// The commit and the tree that the next commit continues: the newest that counts. So a node signs
/// nothing that others added since.
fn trusted_base<'r>(
    repository: &'r Repository,
    authors: &Authors<'_>,
    tip: Oid,
    desired: Option<Oid>,
    job: &Commit,
) -> Result<Option<(Oid, Reports<'r>)>, Problem> {
    let running = desired.and_then(|desired| repository.find_commit(desired).ok());
    let Some(base) = authors.latest(tip, None)?.commit().or(running.as_ref().map(git2::Commit::id))
    else {
        return Ok(None);
    };
    let mut reports = Reports::find(repository, base, desired).map_err(problem)?;
    if base != tip
        && let Some(running) = running
    {
        let is_stranger = |cluster: &ClusterName| {
            Ok(job.snapshot.cluster.as_ref() != Some(cluster)
                && authors.latest(tip, Some(cluster))?.commit().is_none())
        };
        let newest = Reports::find(repository, tip, desired).map_err(problem)?;
        reports.keep_strangers(&newest, &running.tree().map_err(problem)?, is_stranger)?;
    }
    Ok(Some((base, reports)))
}

/// The running commit, if the source still contains it. If its history was rewritten, somebody may
/// have removed a secret from it, and a push would publish that again.
fn desired(repository: &Repository, job: &Commit) -> Result<Option<Oid>, Problem> {
    let Some(Revision::Git { commit, .. }) = &job.snapshot.revision else { return Ok(None) };
    let running = oid(*commit)?;
    Ok(is_in_source(repository, job, running).then_some(running))
}

fn is_in_source(repository: &Repository, job: &Commit, commit: Oid) -> bool {
    let source = job
        .source
        .as_ref()
        .and_then(|name| repository.find_reference(name).ok()?.peel_to_commit().ok());
    let Some(head) = source else { return true };
    head.id() == commit || repository.graph_descendant_of(head.id(), commit).unwrap_or(false)
}

/// The subject of a revision's commit, if the source still contains that commit.
fn title(repository: &Repository, job: &Commit, revision: &Revision) -> Option<String> {
    let commit = repository.find_commit(oid(revision.commit()?).ok()?).ok()?;
    if !is_in_source(repository, job, commit.id()) {
        return None;
    }
    commit_text::title(&String::from_utf8_lossy(commit.message_bytes()))
}

/// Refuses to write if another cluster does so, too: each would remove what the other wrote.
fn check_cluster(last: &LastWritten, job: &Commit) -> Result<(), Problem> {
    let is_member =
        |name: &NodeName| job.snapshot.members.iter().any(|member| member.node == *name);
    match (&last.cluster, &last.scribe, &job.snapshot.cluster) {
        (Some(theirs), Some(scribe), Some(ours)) if theirs != ours && !is_member(scribe) => {
            let message = format!(
                "the branch `{}` holds the status of the cluster `{theirs}`: name another branch in `status.git.branch` of each \
                 node, or delete this one if that cluster is gone",
                job.branch
            );
            Err(Problem::new(Code::PushFailed, message))
        }
        _ => Ok(()),
    }
}

/// Writes a commit into the repository, signed if there is a key.
pub(crate) fn store(
    repository: &Repository,
    content: &str,
    key: Option<&Path>,
) -> Result<Oid, Problem> {
    let made = match key {
        None => repository.odb().and_then(|odb| odb.write(ObjectType::Commit, content.as_bytes())),
        Some(key) => {
            repository.commit_signed(content, &signature::sign(key, content.as_bytes())?, None)
        }
    };
    made.map_err(problem)
}

/// The commit as git stores it, without a signature.
pub(crate) fn content(
    repository: &Repository,
    author: &Signature<'_>,
    message: &str,
    tree: Oid,
    parents: &[Oid],
) -> Result<String, git2::Error> {
    let parents =
        parents.iter().map(|id| repository.find_commit(*id)).collect::<Result<Vec<_>, _>>()?;
    let parents: Vec<&git2::Commit<'_>> = parents.iter().collect();
    let tree = repository.find_tree(tree)?;
    let content = repository.commit_create_buffer(author, author, message, &tree, &parents)?;
    Ok(String::from_utf8_lossy(&content).into_owned())
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A random pause before the next attempt, which grows, so that two writers do not collide again.
fn jitter(attempt: u32) -> Duration {
    let mut byte = [0; 2];
    let _ = getrandom::fill(&mut byte);
    Duration::from_millis(u64::from(u16::from_ne_bytes(byte)) % (150 * u64::from(attempt)) + 20)
}

/// The latest commits of the status branch.
#[derive(Default)]
struct LastWritten {
    /// Times of the commits within [`WINDOW`].
    times: Vec<WallTime>,
    /// The revision that the newest status commit describes.
    revision: Option<Revision>,
    /// The node that wrote the newest of them, and its cluster.
    scribe: Option<NodeName>,
    cluster: Option<ClusterName>,
}

/// Looks at the trusted commits that changed `folder`: other clusters may report on the same
/// branch.
fn last_written(
    repository: &Repository,
    authors: &Authors<'_>,
    base: Oid,
    folder: &str,
    now: Duration,
) -> Result<LastWritten, Problem> {
    let mut last = LastWritten::default();
    let mut next = Some(repository.find_commit(base).map_err(problem)?);
    for _ in 0..RECENT {
        let Some(commit) = next else { break };
        let text = String::from_utf8_lossy(commit.message_bytes()).into_owned();
        let writer = message::cluster_of(&text);
        if let Some(scribe) = message::scribe_of(&text)
            && neighbours::is_ours(repository, &commit, folder, writer.as_ref())
            && authors.trusts(commit.id())?
        {
            let seconds = u64::try_from(commit.time().seconds()).unwrap_or(0);
            if last.scribe.is_none() {
                last.scribe = Some(scribe);
                last.cluster = writer.clone();
            }
            if last.revision.is_none() {
                last.revision = message::revision_of(&text);
            }
            if Duration::from_secs(seconds) + WINDOW < now {
                break;
            }
            // A commit by a node whose clock was ahead must not block the others.
            if Duration::from_secs(seconds) <= now + WINDOW {
                last.times.push(WallTime::from_millis(seconds.saturating_mul(1000)));
            }
        }
        next = commit.parent(0).ok();
    }
    Ok(last)
}

/// The parents: the previous status commit, and the desired commit if the revision changed. The
/// first status commit has only the desired one.
fn parents(
    repository: &Repository,
    base: Option<Oid>,
    desired: Option<Oid>,
    last: Option<&Revision>,
    snapshot: &Snapshot,
) -> Result<Vec<Oid>, git2::Error> {
    let (Some(base), Some(desired)) = (base, desired) else {
        return Ok(base.or(desired).into_iter().collect());
    };
    let moved =
        last.and_then(Revision::commit) != snapshot.revision.as_ref().and_then(Revision::commit);
    let parents = if base != desired && (moved || !repository.graph_descendant_of(base, desired)?) {
        vec![base, desired]
    } else {
        vec![base]
    };
    Ok(parents)
}

/// The files below `folder` in the tree of `commit`, without the copy of the summary.
fn read_files(repository: &Repository, commit: Oid, folder: &str) -> Result<Files, git2::Error> {
    let mut files = Files::new();
    let Some(tree) = tree_at(repository, commit, folder)? else { return Ok(files) };
    let mut found = Vec::new();
    tree.walk(TreeWalkMode::PreOrder, |parent, entry| {
        if entry.kind() == Some(ObjectType::Blob)
            && let Ok(name) = entry.name()
            && name != README
        {
            found.push((format!("{parent}{name}"), entry.id()));
        }
        TreeWalkResult::Ok
    })?;
    let odb = repository.odb()?;
    for (path, id) in found {
        let (length, _) = odb.read_header(id)?;
        if length <= LARGEST
            && let Ok(text) = String::from_utf8(odb.read(id)?.data().to_vec())
        {
            files.insert(path, text);
        }
    }
    Ok(files)
}

/// The tree that gets this cluster's status.
struct Place<'a> {
    root: Option<Tree<'a>>,
    /// The folders of all clusters that report in the tree.
    folders: Vec<String>,
    /// The folder of this cluster.
    path: &'a str,
}

impl<'a> Place<'a> {
    /// The tree of the previous commit.
    fn unchanged(reports: &Reports<'a>, path: &'a str) -> Self {
        Self { root: Some(reports.root.clone()), folders: reports.folders.clone(), path }
    }

    /// The desired tree, or an empty one. Reports of other clusters stay, and ours of `former`
    /// folders go.
    fn beside(
        repository: &'a Repository,
        base: Option<(Oid, &Reports<'a>)>,
        desired: Option<Oid>,
        path: &'a str,
        former: &[String],
    ) -> Result<Self, Problem> {
        let desired = match desired {
            Some(id) => Some(repository.find_commit(id).map_err(|error| {
                let message =
                    format!("the mirror has no commit {id}, which runs: {}", error.message());
                Problem::new(Code::PushFailed, message)
            })?),
            None => None,
        };
        let (root, mut folders) =
            neighbours::beside(repository, base, desired, path, former).map_err(problem)?;
        folders.push(path.to_owned());
        Ok(Self { root, folders, path })
    }
}

/// The tree with our files as its status, and with the front page.
fn tree(repository: &Repository, place: Place<'_>, files: &Files) -> Result<Oid, Problem> {
    let Place { root, folders, path } = place;
    let is_top_free =
        root.as_ref().is_none_or(|root| !front_page::is_taken(repository, root, &folders));
    // `page` is the path from the tree to the summary.
    let with_summary = |tree: Oid, page: &str| {
        front_page::with_link(repository, &repository.find_tree(tree)?, page)
    };
    let ours = folder_tree(repository, files).map_err(problem)?;
    let ours = with_summary(ours, files::SUMMARY).map_err(problem)?;
    let folder = folder(path);
    let parts: Vec<&str> = folder.split('/').collect();
    let tree = graft(repository, root.as_ref(), &parts, ours).map_err(problem)?;
    match folders.len() {
        1 if is_top_free => {
            with_summary(tree, &format!("{folder}/{}", files::SUMMARY)).map_err(problem)
        }
        1 => Ok(tree),
        _ => neighbours::with_overview(repository, tree, folders, is_top_free).map_err(problem),
    }
}

/// Writes files as a tree object.
fn folder_tree(repository: &Repository, files: &Files) -> Result<Oid, git2::Error> {
    let mut builder = repository.treebuilder(None)?;
    let mut folders: std::collections::BTreeMap<&str, Files> = std::collections::BTreeMap::new();
    for (path, text) in files {
        match path.split_once('/') {
            None => {
                builder.insert(path, repository.blob(text.as_bytes())?, 0o100_644)?;
            }
            Some((folder, rest)) => {
                folders.entry(folder).or_default().insert(rest.to_owned(), text.clone());
            }
        }
    }
    for (folder, files) in folders {
        builder.insert(folder, folder_tree(repository, &files)?, 0o040_000)?;
    }
    builder.write()
}

/// The files of the status and of the history.
fn render(
    snapshot: &Snapshot,
    history: &Files,
    previous: &Files,
    web: Option<&str>,
    branch: Option<&str>,
) -> Files {
    let mut files = files::render_for_branch(snapshot, previous, web, branch);
    history::files::add(
        &mut files,
        history::files::merge(previous, history),
        &AddressBook::of(snapshot),
    );
    files
}

/// Writes the files below `status/` in `directory`, each atomically, and removes those of deleted
/// pools and nodes.
pub(crate) fn write(
    directory: &Path,
    snapshot: &Snapshot,
    alone: Option<&LoneWrite>,
    history: &Files,
) -> Result<Answer, Problem> {
    let root = directory.join(STATUS_FOLDER);
    let failed = |path: &Path, error: &std::io::Error| {
        Problem::new(Code::PushFailed, format!("{} cannot be written: {error}", path.display()))
    };
    let mut previous = Files::new();
    for folder in ["", "pools", "nodes", lone::FOLDER, history::files::FOLDER] {
        let Ok(entries) = std::fs::read_dir(root.join(folder)) else { continue };
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with('.') {
                continue;
            }
            if let Ok(text) = std::fs::read_to_string(entry.path()) {
                let path = if folder.is_empty() { name } else { format!("{folder}/{name}") };
                previous.insert(path, text);
            }
        }
    }
    let update = Update::new(&previous, snapshot, alone, |status, previous| {
        render(status, history, previous, None, None)
    });
    let Some(Update { files, .. }) = update else { return Ok(Answer::Same) };
    if files == previous {
        return Ok(Answer::Same);
    }
    for (path, text) in &files {
        if previous.get(path) == Some(text) {
            continue;
        }
        let path = root.join(path);
        let parent = path.parent().unwrap_or(&root);
        std::fs::create_dir_all(parent).map_err(|error| failed(parent, &error))?;
        Draft::new(&path, ORDINARY, text.as_bytes())
            .and_then(Draft::commit)
            .map_err(|error| failed(&path, &error))?;
    }
    let is_ours = |path: &str| [".yaml", ".jsonl"].iter().any(|end| path.ends_with(end));
    for path in previous.keys().filter(|path| is_ours(path) && !files.contains_key(*path)) {
        let _ = std::fs::remove_file(root.join(path));
    }
    Ok(Answer::Wrote)
}
