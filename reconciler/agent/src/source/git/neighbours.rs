//! Other clusters that report on the same status branch, each in its own folder.
//!
//! In: the newest commit of the branch, the path of our manifests. Out: the tree to which our
//! report is added, and a table of all clusters.
//! Not here: our report (`commit`).

use std::path::{Path, PathBuf};

use git2::{Commit, ObjectType, Oid, Repository, Tree};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::front_page::{README, TABLE_HEAD, is_generated, with_readme};
use super::mirror::problem;
use super::tree::{folder_of, graft};
use rendezvip_manifest::include::is_in;
use rendezvip_manifest::listing::STATUS_FOLDER;
use rendezvip_source::problem::Problem;
use rendezvip_status::files::{self, SUMMARY};
use rendezvip_status::markdown::Markdown;
use rendezvip_types::name::ClusterName;

/// The characters of a folder that a link encodes.
const NOT_IN_LINKS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-');

/// A commit of the status branch, and the folders in which clusters report.
pub(crate) struct Reports<'r> {
    repository: &'r Repository,
    pub root: Tree<'r>,
    pub folders: Vec<String>,
}

impl<'r> Reports<'r> {
    /// Searches a commit. It has the manifests of the commit `desired`, or nearly so, and what both
    /// have in common contains no report.
    pub(crate) fn find(
        repository: &'r Repository,
        commit: Oid,
        desired: Option<Oid>,
    ) -> Result<Self, git2::Error> {
        let root = repository.find_commit(commit)?.tree()?;
        let manifests =
            desired.and_then(|desired| repository.find_commit(desired).ok()?.tree().ok());
        let mut folders = Vec::new();
        search(repository, &root, manifests.as_ref(), "", &mut folders)?;
        Ok(Self { repository, root, folders })
    }

    /// The folders at and below `path` in which a cluster reports. After a move of its manifests
    /// that is another folder than before.
    pub(crate) fn of(&self, path: &str, cluster: &ClusterName) -> Vec<String> {
        let mut found = Vec::new();
        for folder in &self.folders {
            if is_in(folder, path)
                && let Some((name, _)) = heading(self.repository, &self.root, &status_of(folder))
                && name == cluster.as_str()
            {
                found.push(folder.clone());
            }
        }
        found
    }

    /// Adds the reports in `tip` of clusters that are strangers to this node, because it lacks
    /// their keys. They still need their reports, and nobody acts on a copy. Only the folder
    /// `status/` of a cluster that `desired` declares there is copied.
    pub(crate) fn keep_strangers(
        &mut self,
        tip: &Self,
        desired: &Tree<'_>,
        is_stranger: impl Fn(&ClusterName) -> Result<bool, Problem>,
    ) -> Result<(), Problem> {
        let repository = self.repository;
        for folder in tip.folders.iter().filter(|folder| !folder.is_empty()) {
            let status = status_of(folder).to_string_lossy().into_owned();
            let name = heading(repository, &tip.root, status.as_ref())
                .and_then(|(name, _)| ClusterName::new(&name).ok());
            let Some(name) = name else { continue };
            let Some(report) = at(repository, &tip.root, &status) else {
                continue;
            };
            let is_known =
                at(repository, &self.root, &status).is_some_and(|known| known.id() == report.id());
            let is_declared = || {
                folder_of(repository, desired, "", &name).is_ok_and(|declared| declared == *folder)
            };
            if is_known || !is_declared() || !is_stranger(&name)? {
                continue;
            }
            let parts: Vec<&str> = status.split('/').collect();
            let root = graft(repository, Some(&self.root), &parts, report.id())
                .and_then(|root| repository.find_tree(root));
            self.root = root.map_err(problem)?;
            if !self.folders.contains(folder) {
                self.folders.push(folder.clone());
            }
        }
        Ok(())
    }
}

fn search(
    repository: &Repository,
    tree: &Tree<'_>,
    manifests: Option<&Tree<'_>>,
    path: &str,
    found: &mut Vec<String>,
) -> Result<(), git2::Error> {
    for entry in tree.iter().filter(|entry| entry.kind() == Some(ObjectType::Tree)) {
        let Ok(name) = entry.name() else { continue };
        let same = manifests.and_then(|manifests| manifests.get_name(name)).map(|same| same.id());
        if same == Some(entry.id()) {
            continue;
        }
        let folder = repository.find_tree(entry.id())?;
        if name != STATUS_FOLDER {
            let same = same.and_then(|same| repository.find_tree(same).ok());
            let path = if path.is_empty() { name.to_owned() } else { format!("{path}/{name}") };
            search(repository, &folder, same.as_ref(), &path, found)?;
        } else if folder.get_name(SUMMARY).is_some() {
            found.push(path.to_owned());
        }
    }
    Ok(())
}

fn at<'r>(repository: &'r Repository, tree: &Tree<'_>, path: &str) -> Option<Tree<'r>> {
    repository.find_tree(tree.get_path(path.as_ref()).ok()?.id()).ok()
}

/// The cluster and the verdict in a report.
fn heading(repository: &Repository, root: &Tree<'_>, status: &Path) -> Option<(String, String)> {
    let page = repository.find_blob(root.get_path(&status.join(SUMMARY)).ok()?.id()).ok()?;
    let text = String::from_utf8_lossy(page.content());
    let (name, verdict) = files::heading(&text)?;
    Some((name.to_owned(), verdict.to_owned()))
}

fn status_of(folder: &str) -> PathBuf {
    Path::new(folder).join(STATUS_FOLDER)
}

/// The desired tree, with the reports of other clusters and the manifests that they run, and
/// without our reports in `former` folders. `base` is the newest commit of the branch. Also returns
/// the folders of these reports.
pub(crate) fn beside<'r>(
    repository: &'r Repository,
    base: Option<(Oid, &Reports<'r>)>,
    desired: Option<Commit<'r>>,
    ours: &str,
    former: &[String],
) -> Result<(Option<Tree<'r>>, Vec<String>), git2::Error> {
    let wanted = desired.as_ref().map(Commit::tree).transpose()?;
    let Some((base, Reports { root: before, folders, .. })) = base else {
        return Ok((wanted, Vec::new()));
    };
    let is_other = |folder: &&String| *folder != ours && !former.contains(folder);
    let others: Vec<String> = folders.iter().filter(is_other).cloned().collect();
    if others.is_empty() {
        return Ok((wanted, others));
    }
    let add = |root: Option<&Tree<'_>>, path: &str, tree: Oid| {
        let parts: Vec<&str> = path.split('/').collect();
        repository.find_tree(graft(repository, root, &parts, tree)?)
    };
    let is_declared = |folder: &str| {
        wanted.as_ref().is_some_and(|it| folder.is_empty() || at(repository, it, folder).is_some())
    };
    // Another cluster may run a newer commit. Files that no cluster owns come from the newest
    // commit.
    let is_known = desired.is_none_or(|it| {
        it.id() == base || repository.graph_descendant_of(base, it.id()) == Ok(true)
    });
    if is_known && !ours.is_empty() {
        let mut root = before.clone();
        for folder in former.iter().filter(|folder| *folder != ours) {
            let gone = if is_declared(folder) { status_of(folder) } else { PathBuf::from(folder) };
            root = without(repository, &root, &gone)?;
        }
        let manifests = wanted.as_ref().and_then(|wanted| at(repository, wanted, ours));
        if let Some(manifests) = manifests {
            root = add(Some(&root), ours, manifests.id())?;
        }
        return Ok((Some(root), others));
    }
    let mut root = wanted.clone();
    let mut kept = Vec::new();
    for folder in others {
        // A cluster above ours reports beside its own manifests only.
        let is_above = folder.is_empty()
            || ours.strip_prefix(&*folder).is_some_and(|rest| rest.starts_with('/'));
        let status = status_of(&folder).to_string_lossy().into_owned();
        if wanted.is_some() && !is_declared(&folder) {
            // A cluster that moved to another folder still needs what it reported.
            if let Some(folder) = moved_to(repository, before, wanted.as_ref(), &folder)?
                && let Some(report) = at(repository, before, &status)
            {
                root =
                    Some(add(root.as_ref(), &status_of(&folder).to_string_lossy(), report.id())?);
                kept.push(folder);
            }
            continue;
        }
        let path = if is_above { &status } else { &folder };
        if let Some(tree) = at(repository, before, path) {
            root = Some(add(root.as_ref(), path, tree.id())?);
            kept.push(folder);
        }
    }
    Ok((root, kept))
}

/// The folder that the cluster of `folder` has in the desired tree, if it has not reported there
/// yet.
fn moved_to(
    repository: &Repository,
    before: &Tree<'_>,
    wanted: Option<&Tree<'_>>,
    folder: &str,
) -> Result<Option<String>, git2::Error> {
    let name = heading(repository, before, &status_of(folder))
        .and_then(|(name, _)| ClusterName::new(&name).ok());
    let (Some(wanted), Some(name)) = (wanted, name) else { return Ok(None) };
    let new = folder_of(repository, wanted, "", &name)?;
    Ok(Some(new).filter(|new| {
        !new.is_empty() && at(repository, before, &status_of(new).to_string_lossy()).is_none()
    }))
}

/// The tree without a file or folder, and without folders that this leaves empty.
fn without<'r>(
    repository: &'r Repository,
    root: &Tree<'_>,
    path: &Path,
) -> Result<Tree<'r>, git2::Error> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return repository.find_tree(root.id());
    };
    let folder = match parent.to_string_lossy().as_ref() {
        "" => repository.find_tree(root.id())?,
        parent => match at(repository, root, parent) {
            Some(folder) => folder,
            None => return repository.find_tree(root.id()),
        },
    };
    let mut builder = repository.treebuilder(Some(&folder))?;
    if builder.get(name)?.is_some() {
        builder.remove(name)?;
    }
    if parent.as_os_str().is_empty() {
        return repository.find_tree(builder.write()?);
    }
    if builder.is_empty() {
        return without(repository, root, parent);
    }
    let parent = parent.to_string_lossy();
    let parts: Vec<&str> = parent.split('/').collect();
    repository.find_tree(graft(repository, Some(root), &parts, builder.write()?)?)
}

/// Adds a table of the clusters that report in these folders: to `status/`, and with `is_top_free`
/// as the front page.
pub(crate) fn with_overview(
    repository: &Repository,
    tree: Oid,
    mut folders: Vec<String>,
    is_top_free: bool,
) -> Result<Oid, git2::Error> {
    let mut root = repository.find_tree(tree)?;
    folders.sort_unstable();
    // A cluster at the top has this folder for itself.
    if folders.iter().any(String::is_empty) {
        return Ok(tree);
    }
    let status = at(repository, &root, STATUS_FOLDER);
    let readme = status.as_ref().and_then(|status| Some(status.get_name(README)?.id()));
    if readme.is_none_or(|readme| is_generated(repository, &root, readme, &folders)) {
        let table = overview(repository, &root, &folders, "../");
        let status = with_readme(repository, status.as_ref(), &table)?;
        root = repository.find_tree(graft(repository, Some(&root), &[STATUS_FOLDER], status)?)?;
    }
    if is_top_free {
        with_readme(repository, Some(&root), &overview(repository, &root, &folders, ""))
    } else {
        Ok(root.id())
    }
}

/// The table of the clusters in `folders`. `top` is the path from the table's page to `root`.
fn overview(
    repository: &Repository,
    root: &Tree<'_>,
    folders: &[String],
    top: &'static str,
) -> String {
    let mut page = Markdown::new(TABLE_HEAD, &[]);
    for folder in folders {
        let (name, verdict) = heading(repository, root, &status_of(folder))
            .unwrap_or_else(|| (folder.clone(), String::new()));
        let target = utf8_percent_encode(folder, NOT_IN_LINKS);
        page.add(
            "| [{}]({}{}/{}/{}) | {} |\n",
            &[&name, &top, &target, &STATUS_FOLDER, &SUMMARY, &verdict],
        );
    }
    page.into_string()
}

/// Whether a commit of `writer` changed the report in `status`. Another cluster may only have taken
/// it along to a new folder.
pub(crate) fn is_ours(
    repository: &Repository,
    commit: &Commit<'_>,
    status: &str,
    writer: Option<&ClusterName>,
) -> bool {
    let report = |tree: Tree<'_>| tree.get_path(status.as_ref()).ok().map(|entry| entry.id());
    let before = commit.parent(0).and_then(|parent| parent.tree()).ok().and_then(report);
    if commit.tree().ok().and_then(report) == before {
        return false;
    }
    if let Some(writer) = writer
        && let Ok(tree) = commit.tree()
        && let Some((name, _)) = heading(repository, &tree, status.as_ref())
    {
        return writer.as_str() == name;
    }
    true
}
