//! Runs the user's `git` for what libgit2 cannot do: fetch with this user's credentials, and
//! complete a partial clone.

use std::io::{self, Read as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use git2::Repository;

use rendezvip_agent::system::{clock, foreign_text};
use rendezvip_types::duration::written;

/// Maximum duration of a fetch.
pub(crate) const FETCH_LIMIT: Duration = Duration::from_secs(60);

/// The tree without entries, which git knows in every repository.
const EMPTY_TREE: &str = "4b825dc642cb6eb9a060e54bf8d69288fbee4904";

/// Runs a command for at most `limit`. If it fails, returns the server's message, or else the
/// first line of its own.
pub(crate) fn run_within(command: &mut Command, limit: Duration) -> io::Result<Option<String>> {
    let mut child =
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?;
    let start = clock::now();
    let status = loop {
        if let Some(status) = child.try_wait()? {
            break status;
        }
        if clock::now().since(start) >= limit {
            child.kill()?;
            child.wait()?;
            return Ok(Some(format!("no answer within {}", written(limit))));
        }
        std::thread::sleep(Duration::from_millis(10));
    };
    let mut printed = Vec::new();
    if let Some(mut stderr) = child.stderr.take() {
        stderr.read_to_end(&mut printed)?;
    }
    let printed = foreign_text::filtered(&printed, &[]);
    let why = foreign_text::server_message(&printed)
        .unwrap_or_else(|| printed.lines().next().unwrap_or_default().to_owned());
    Ok((!status.success()).then_some(why))
}

/// Whether `git clone --filter` left objects at the server.
fn is_partial(repository: &Repository) -> bool {
    let Ok(config) = repository.config() else { return false };
    let Ok(mut promisors) = config.entries(Some(r"^remote\..*\.promisor$")) else { return false };
    promisors.next().is_some()
}

/// Fetches the manifests and status files below `tree`, which has the form `REV:PATH`, if this
/// clone lacks them. A comparison with the empty tree makes git fetch all of them at once. Whoever
/// reads them reports what is still missing, with [`remedy`].
pub(crate) fn complete(repository: &Repository, tree: &str) {
    if !is_partial(repository) {
        return;
    }
    let mut git = Command::new("git");
    // A clone's settings can name commands. git refuses those of another user (`safe.directory`),
    // but only in a repository that it finds by itself.
    git.env_remove("GIT_DIR").arg("-C").arg(repository.workdir().unwrap_or(repository.path()));
    git.args([
        "diff",
        "--numstat",
        "--no-renames",
        "--no-ext-diff",
        "--no-textconv",
        EMPTY_TREE,
        tree,
        "--",
    ]);
    git.args(["*.yaml", "*.yml", "*.jsonl", "*.md", "*.rendezvipignore"]);
    let _ = run_within(&mut git, FETCH_LIMIT);
}

/// The remedy if a repository is refused for its hash.
pub(crate) fn format_remedy(error: &git2::Error) -> Option<&'static str> {
    error.message().contains("object format").then_some(
        "rendezvip needs SHA-1: create a repository with `git init --object-format=sha1`, and copy the history \
         with `git fast-export --all` and `git fast-import`",
    )
}

/// The remedy for a missing object.
pub(crate) fn remedy(repository: &Repository) -> &'static str {
    if is_partial(repository) {
        "this is a partial clone, and git could not fetch the rest: does `git fetch` work here?"
    } else {
        "see `git fsck`"
    }
}

/// The command that fetches a missing revision.
pub(crate) fn fetch_of(repository: &Repository, revision: &str) -> String {
    let is_shallow = repository.is_shallow();
    if is_shallow && revision.contains(['~', '^', '@']) || revision.contains("..") {
        return "this clone lacks older commits: `git fetch --unshallow` fetches them".to_owned();
    }
    let depth = if is_shallow { "--depth 1 " } else { "" };
    let branch = revision.strip_prefix("origin/").unwrap_or(revision);
    let is_hash = branch.len() >= 7 && branch.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_hash {
        return format!("`git fetch {depth}origin {branch}` fetches a commit by its full hash");
    }
    format!(
        "if it is a branch, `git fetch {depth}origin {branch}:refs/remotes/origin/{branch}` fetches it as `origin/{branch}`"
    )
}
