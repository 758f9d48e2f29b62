//! The lab's git repository and its operator's clone.
//!
//! In: files and a message. Out: a commit pushed to `main` of a bare repository; the files and log
//! of a branch. Not here: how nodes follow it (`source`, `agent`).

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use git2::{
    DiffFormat, Oid, Repository as Git, RepositoryInitOptions, Signature, Tree, TreeWalkMode,
    TreeWalkResult,
};

use super::{LabError, Step, wall_time};
use rendezvip_manifest::SourceFile;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::include;
use rendezvip_status::WallTime;
use rendezvip_status::files::Files;
use rendezvip_types::time::Instant;

/// The branch that nodes follow.
pub const MAIN: &str = "main";
/// The branch with the nodes' status.
pub const STATUS: &str = "rendezvip/status";

/// Creates a temporary directory for a lab's repository. Only this user can enter it, because the
/// manifests may come from a private clone.
pub fn private_directory(parent: &Path) -> Result<tempfile::TempDir, LabError> {
    tempfile::Builder::new()
        .prefix("rendezvip-lab-")
        .permissions(std::os::unix::fs::PermissionsExt::from_mode(0o700))
        .tempdir_in(parent)
        .step(|| "create a temporary directory (TMPDIR chooses its place)".to_owned())
}

/// A bare repository, and a clone of it with files to edit.
#[derive(Debug, Clone)]
pub struct Repository {
    bare: PathBuf,
    clone: PathBuf,
    /// The directory of the cluster in the repository. Empty at the top.
    directory: String,
}

impl Repository {
    /// Creates an empty repository and its clone below `root`.
    pub fn new(root: &Path) -> Result<Self, LabError> {
        let made = Self::below(root);
        let init = |path: &Path, bare: bool| {
            let mut options = RepositoryInitOptions::new();
            options
                .bare(bare)
                .initial_head(MAIN)
                .and_then(|it| Git::init_opts(path, it))
                .map_err(io::Error::other)
        };
        init(&made.bare, true).step(|| "make a git repository".to_owned())?;
        let clone = init(&made.clone, false).step(|| "make a clone".to_owned())?;
        let url = made.bare.to_string_lossy().into_owned();
        clone
            .remote("origin", &url)
            .map_err(io::Error::other)
            .step(|| "name the clone's origin".to_owned())?;
        Ok(made)
    }

    /// The repository that [`Self::new`] has created below `root`.
    pub fn below(root: &Path) -> Self {
        Self { bare: root.join("vips.git"), clone: root.join("vips"), directory: String::new() }
    }

    /// The same repository for a cluster whose manifests are in a directory of it.
    pub(crate) fn with_directory(self, directory: String) -> Self {
        Self { directory, ..self }
    }

    /// The directory of the cluster in the repository. Empty at the top.
    pub(crate) fn directory(&self) -> &str {
        &self.directory
    }

    /// The cluster's directory in the operator's clone.
    pub(crate) fn cluster_directory(&self) -> PathBuf {
        self.clone.join(&self.directory).components().collect()
    }

    /// `source` of the node configurations.
    pub(crate) fn source(&self) -> String {
        let path = if self.directory.is_empty() { "." } else { &self.directory };
        serde_json::json!({"git": {"url": self.bare.to_string_lossy(), "path": path}}).to_string()
    }

    /// The bare repository that nodes fetch from.
    pub fn bare(&self) -> &Path {
        &self.bare
    }

    /// The operator's clone.
    pub fn clone_dir(&self) -> &Path {
        &self.clone
    }

    /// Writes these files in the clone (an empty text deletes one), commits everything and pushes
    /// `main`.
    pub fn push(&self, message: &str, files: &[(&str, &str)]) -> Result<Oid, LabError> {
        self.push_at(wall_time(), message, files)
    }

    /// Like [`Self::push`], with this date for the commit.
    pub(crate) fn push_at(
        &self,
        time: WallTime,
        message: &str,
        files: &[(&str, &str)],
    ) -> Result<Oid, LabError> {
        for (path, text) in files {
            let path = self.clone.join(path);
            let written = if text.is_empty() {
                fs::remove_file(&path)
            } else {
                fs::create_dir_all(path.parent().unwrap_or(&self.clone))
                    .and_then(|()| fs::write(&path, text))
            };
            written.step(|| format!("write {}", path.display()))?;
        }
        self.commit(time, message)
            .map_err(io::Error::other)
            .step(|| format!("commit and push \"{message}\""))
    }

    /// Commits and pushes these files in place of all earlier ones. Their paths start at the
    /// cluster's directory.
    pub(crate) fn replace_at(
        &self,
        time: WallTime,
        message: &str,
        files: &[SourceFile],
    ) -> Result<Oid, LabError> {
        let mut placed = Vec::new();
        for file in files {
            let path = include::target(&self.directory, &file.path);
            let Some(path) = path.filter(|path| !path.starts_with("..")) else {
                return Err(io::Error::other("it is new in `include`; start the lab again"))
                    .step(|| format!("copy {}", printable(&file.path)));
            };
            placed.push((self.clone.join(path), &file.text));
        }
        for path in self.files(MAIN).keys() {
            fs::remove_file(self.clone.join(path)).step(|| format!("remove its copy of {path}"))?;
        }
        for (path, text) in placed {
            fs::create_dir_all(path.parent().unwrap_or(&self.clone))
                .and_then(|()| fs::write(&path, text))
                .step(|| format!("write {}", path.display()))?;
        }
        self.push_at(time, message, &[])
    }

    /// Fetches the status branch into the clone, for commands that read it there.
    pub(crate) fn fetch_status(&self) -> Result<(), git2::Error> {
        let refspec = format!("+refs/heads/{STATUS}:refs/remotes/origin/{STATUS}");
        Git::open(&self.clone)?.find_remote("origin")?.fetch(&[refspec], None, None)
    }

    /// The path of `status/` on the status branch.
    fn status_path(&self) -> String {
        if self.directory.is_empty() {
            "status/".into()
        } else {
            format!("{}/status/", self.directory)
        }
    }

    /// The status files, by their paths below `status/`.
    pub(crate) fn status_files(&self) -> Files {
        let top = self.status_path();
        let mut texts = Files::new();
        for (path, bytes) in self.files(STATUS) {
            if let Some(path) = path.strip_prefix(&top) {
                texts.insert(path.to_owned(), String::from_utf8_lossy(&bytes).into_owned());
            }
        }
        texts
    }

    fn commit(&self, time: WallTime, message: &str) -> Result<Oid, git2::Error> {
        let git = Git::open(&self.clone)?;
        let mut index = git.index()?;
        index.add_all(["*"], git2::IndexAddOption::DEFAULT, None)?;
        index.update_all(["*"], None)?;
        index.write()?;
        let tree = git.find_tree(index.write_tree()?)?;
        let time = git2::Time::new((time.as_millis() / 1_000).cast_signed(), 0);
        let author = Signature::new("A. Operator", "operator@lab.example", &time)?;
        let parent = git.head().ok().and_then(|head| head.peel_to_commit().ok());
        let parents: Vec<_> = parent.iter().collect();
        let commit = git.commit(Some("HEAD"), &author, &author, message, &tree, &parents)?;
        git.find_remote("origin")?.push(&[format!("refs/heads/{MAIN}:refs/heads/{MAIN}")], None)?;
        Ok(commit)
    }

    /// The commit at the tip of a branch of the bare repository, if the branch exists.
    pub fn tip(&self, branch: &str) -> Option<Oid> {
        let git = Git::open_bare(&self.bare).ok()?;
        git.find_reference(&format!("refs/heads/{branch}")).ok()?.target()
    }

    /// The date of a branch's newest commit.
    pub(crate) fn time_of(&self, branch: &str) -> Option<Instant> {
        let git = Git::open_bare(&self.bare).ok()?;
        let seconds = git.find_commit(self.tip(branch)?).ok()?.time().seconds();
        Some(Instant::from_micros(seconds.unsigned_abs() * 1_000_000))
    }

    /// The subjects of a branch's commits by first parent, newest first.
    pub fn log(&self, branch: &str) -> Vec<String> {
        let subject = |message: &String| message.lines().next().unwrap_or_default().to_owned();
        self.messages(branch).iter().map(subject).collect()
    }

    /// The messages of a branch's own commits, newest first.
    pub fn messages(&self, branch: &str) -> Vec<String> {
        let mut messages = Vec::new();
        let Ok(git) = Git::open_bare(&self.bare) else { return messages };
        let Some(tip) = self.tip(branch) else { return messages };
        let mut next = git.find_commit(tip);
        while let Ok(commit) = next {
            // A status branch starts at a commit of `main`, whose log is not part of it.
            if let Some(main) = self.tip(MAIN)
                && git.graph_descendant_of(main, commit.id()).unwrap_or(false)
            {
                break;
            }
            messages.push(String::from_utf8_lossy(commit.message_bytes()).into_owned());
            next = commit.parent(0);
        }
        messages
    }

    /// The changes of each file between two commits, as the hunks of a patch.
    pub fn patches(&self, old: Oid, new: Oid) -> Result<BTreeMap<String, String>, git2::Error> {
        let git = Git::open_bare(&self.bare)?;
        let old = git.find_commit(old)?.tree()?;
        let new = git.find_commit(new)?.tree()?;
        let mut patches: BTreeMap<String, String> = BTreeMap::new();
        let diff = git.diff_tree_to_tree(Some(&old), Some(&new), None)?;
        diff.print(DiffFormat::Patch, |file, _, line| {
            let path = String::from_utf8_lossy(file.new_file().path_bytes().unwrap_or_default());
            let patch = patches.entry(path.into_owned()).or_default();
            let text = String::from_utf8_lossy(line.content());
            match line.origin() {
                sign @ ('+' | '-' | ' ') => *patch += &format!("{sign}{text}"),
                'H' => *patch += &text,
                _ => {}
            }
            true
        })?;
        Ok(patches)
    }

    /// The log of the status branch and the diff of one failover, for the end of the lab.
    pub fn review(&self) -> String {
        self.review_with(Self::failover_in)
    }

    /// Like [`Self::review`], with the diff of the newest change of a pool.
    pub(crate) fn review_newest(&self) -> String {
        self.review_with(Self::change_in)
    }

    /// Like [`Self::review`], with the change of the status since the commit `before`.
    pub(crate) fn review_since(&self, before: Oid) -> String {
        self.review_with(|_, commits| {
            let newest = *commits.last()?;
            let [pools, all] = [self.status_path() + "pools/", self.status_path() + "state.yaml"];
            let diff = |folder: &str, is_wanted| self.diff(before, newest, folder, is_wanted);
            diff(&pools, is_change)
                .or_else(|| diff(&pools, |_| true))
                .or_else(|| diff(&all, |_| true))
        })
    }

    /// The log, and the diff that `choose` takes from the commits, which it gets oldest first.
    fn review_with(&self, choose: impl Fn(&Self, &[Oid]) -> Option<String>) -> String {
        let text = match self.status_log() {
            Ok(commits) => {
                let mut text = format!("$ git log --oneline --reverse {MAIN}..{STATUS}\n");
                for (id, subject) in &commits {
                    text += &format!("{:.7} {subject}\n", id.to_string());
                }
                let ids: Vec<Oid> = commits.iter().map(|(id, _)| *id).collect();
                text + &choose(self, &ids).unwrap_or_default()
            }
            Err(error) => format!("The branch {STATUS} cannot be read: {}", error.message()),
        };
        text.lines().map(|line| printable(line) + "\n").collect()
    }

    /// The commits of the nodes with their subjects, oldest first.
    pub(crate) fn status_log(&self) -> Result<Vec<(Oid, String)>, git2::Error> {
        let git = Git::open_bare(&self.bare)?;
        let mut commits = git.revwalk()?;
        commits.set_sorting(git2::Sort::TOPOLOGICAL | git2::Sort::REVERSE)?;
        commits.push_range(&format!("{MAIN}..{STATUS}"))?;
        let mut log = Vec::new();
        for id in commits {
            let commit = git.find_commit(id?)?;
            let subject = String::from_utf8_lossy(commit.summary_bytes().unwrap_or_default());
            log.push((commit.id(), subject.into_owned()));
        }
        Ok(log)
    }

    /// The first diff in which a VIP leaves its planned owner.
    fn failover_in(&self, commits: &[Oid]) -> Option<String> {
        let is_failover =
            |patch: &str| patch.contains("-    actual:") && patch.contains("+    because:");
        commits.iter().find_map(|commit| self.pool_diff(*commit, is_failover))
    }

    /// The last diff in which a VIP appears, disappears or moves.
    fn change_in(&self, commits: &[Oid]) -> Option<String> {
        commits.iter().rev().find_map(|commit| self.pool_diff(*commit, is_change))
    }

    /// The shortest diff of a pool in a commit that `is_wanted`, below its command.
    fn pool_diff(&self, commit: Oid, is_wanted: fn(&str) -> bool) -> Option<String> {
        let git = Git::open_bare(&self.bare).ok()?;
        let parent = git.find_commit(commit).ok()?.parent_id(0).ok()?;
        self.diff(parent, commit, &(self.status_path() + "pools/"), is_wanted)
    }

    /// The shortest diff below `folder` that `is_wanted`, below its command.
    fn diff(
        &self,
        old: Oid,
        new: Oid,
        folder: &str,
        is_wanted: fn(&str) -> bool,
    ) -> Option<String> {
        /// A large pool's diff would push the log out of the terminal.
        const MAX_LINES: usize = 40;
        let patches = self.patches(old, new).ok()?;
        let wanted =
            patches.iter().filter(|(path, patch)| path.starts_with(folder) && is_wanted(patch));
        let (path, patch) = wanted.min_by_key(|(_, patch)| patch.len())?;
        let mut lines: Vec<&str> = patch.lines().collect();
        // The full layout has its conditions first.
        if let Some(vips @ 8..) = lines.iter().position(|line| *line == "   vips:") {
            lines.splice(..vips, ["…"]);
        }
        if lines.len() > MAX_LINES {
            lines.splice(MAX_LINES.., ["…"]);
        }
        let [old, new] = [old, new].map(|commit| commit.to_string());
        Some(format!("\n$ git diff {old:.7} {new:.7} -- {path}\n{}", lines.join("\n")))
    }

    /// The files of a branch's tip, by path.
    pub fn files(&self, branch: &str) -> BTreeMap<String, Vec<u8>> {
        if let Ok(git) = Git::open_bare(&self.bare)
            && let Some(tip) = self.tip(branch)
            && let Ok(tree) = git.find_commit(tip).and_then(|commit| commit.tree())
        {
            return files(&git, &tree);
        }
        BTreeMap::new()
    }
}

/// Whether a VIP appears, disappears or moves in a patch.
fn is_change(patch: &str) -> bool {
    patch.contains("-    actual:") || patch.contains("+    actual:")
}

fn files(git: &Git, tree: &Tree<'_>) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    // The walk itself cannot fail: its objects were just read.
    let _ = tree.walk(TreeWalkMode::PreOrder, |folder, entry| {
        if let (Ok(blob), Ok(name)) = (git.find_blob(entry.id()), entry.name()) {
            found.insert(format!("{folder}{name}"), blob.content().to_vec());
        }
        TreeWalkResult::Ok
    });
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_push_is_what_nodes_can_fetch() {
        let root = tempfile::tempdir().unwrap();
        let repository = Repository::new(root.path()).unwrap();
        let first = repository.push("First", &[("a.yaml", "a"), ("pools/b.yaml", "b")]).unwrap();
        assert_eq!(repository.tip(MAIN), Some(first));
        repository.push("Second", &[("a.yaml", ""), ("pools/b.yaml", "c")]).unwrap();
        assert_eq!(repository.files(MAIN), [("pools/b.yaml".to_owned(), b"c".to_vec())].into());
        assert_eq!(repository.tip(STATUS), None);
    }
}
