//! The manifests of a commit, selected by the same rules as in a directory.
//!
//! In: a repository and one of its trees. Out: the paths of manifests, each with its blob or the
//! reason why it is refused. Not here: the rules (`manifest::listing`, `manifest::links`), size
//! limits (the callers).

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use git2::{
    ErrorClass, ErrorCode, ObjectFormat, ObjectType, Odb, Oid, Repository, Tree, TreeEntry,
};

use rendezvip_manifest::links::{self, EntryKind, Link, Refusal};
use rendezvip_manifest::tree::MAX_FILE_BYTES;
use rendezvip_manifest::{MAX_BYTES, MAX_FILES, declared, foreign, include, listing, sites};
use rendezvip_types::name::ClusterName;
use rendezvip_types::text;

/// The maximum length of the target of a symbolic link (PATH_MAX). Git cannot check out a longer
/// one.
const LONGEST_LINK: usize = 4096;

/// Maximum number of folders that are read. A few small objects can refer to each other as an
/// endless tree.
const MOST_FOLDERS: usize = 100_000;

/// Finds the repository that contains `dir`, whoever owns it, because a pipeline's container reads
/// the checkout of its host. libgit2 refuses this by default, as a configuration may name programs.
/// Reading objects runs none.
pub fn repository_of(dir: &Path) -> Result<Repository, git2::Error> {
    #[expect(unsafe_code, reason = "libgit2's options are those of the whole process")]
    // SAFETY: this sets an option of libgit2 that no other thread of a command uses.
    unsafe { git2::opts::set_verify_owner_validation(false) }?;
    Repository::discover(dir).and_then(with_sha1)
}

/// Refuses a repository with another hash, because a revision has the 20 bytes of SHA-1.
pub fn with_sha1(repository: Repository) -> Result<Repository, git2::Error> {
    match repository.object_format() {
        ObjectFormat::Sha1 => Ok(repository),
        other => Err(git2::Error::from_str(&format!("unsupported object format {}", other.str()))),
    }
}

/// A manifest.
#[derive(Debug)]
pub struct Manifest {
    /// The path in the tree.
    pub path: String,
    /// The blob, or the reason why the file is refused.
    pub blob: Result<Oid, Refusal>,
    /// The way to the blob, if the file is a symbolic link.
    pub link: Option<Link>,
}

/// An entry that people may take for manifests, and that no node reads.
#[derive(Debug)]
pub struct PassedOver {
    /// The path in the tree.
    pub path: String,
    /// The reason.
    pub refusal: Refusal,
    /// The content of a file. None for a submodule, and for a link to a folder.
    pub blob: Option<Oid>,
}

impl PassedOver {
    /// Whether a manifest that was at `path` may now be this entry.
    pub(crate) fn replaces(&self, path: &str) -> bool {
        match self.blob {
            Some(_) => path.eq_ignore_ascii_case(&self.path),
            None => path.strip_prefix(&self.path).is_some_and(|rest| rest.starts_with('/')),
        }
    }
}

/// The relevant entries of a tree.
#[derive(Debug, Default)]
pub struct Survey {
    /// The manifests, ordered by path.
    pub manifests: Vec<Manifest>,
    /// Entries that only look like manifests.
    pub passed_over: Vec<PassedOver>,
}

/// The clusters of each file, by blob: most files are the same in many commits.
pub type KnownClusters = BTreeMap<Oid, Vec<declared::ClusterOutline>>;

/// The manifests of the folder at `place`, with those that its clusters include from elsewhere in
/// the tree `root`. Paths are relative to the folder. None if there is no such folder. A tree that
/// is too large is an error with the code [`ErrorCode::User`].
pub fn manifests(
    repository: &Repository,
    root: &Tree<'_>,
    place: &str,
) -> Result<Option<Vec<Manifest>>, git2::Error> {
    Ok(survey(repository, root, place, &mut KnownClusters::new())?.map(|survey| survey.manifests))
}

/// Like [`manifests`], but also lists the entries that only look like manifests.
pub fn survey(
    repository: &Repository,
    root: &Tree<'_>,
    place: &str,
    known: &mut KnownClusters,
) -> Result<Option<Survey>, git2::Error> {
    let Some(tree) = folder(repository, root, place)? else { return Ok(None) };
    let mut survey = survey_below(repository, &tree, "")?;
    if place.is_empty() {
        return Ok(Some(survey));
    }
    let mut entries = BTreeSet::new();
    for Manifest { path, blob, .. } in &survey.manifests {
        let Ok(blob) = blob else { continue };
        let clusters = match known.entry(*blob) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(clusters(repository, *blob)?),
        };
        entries.extend(sites::included(path, clusters));
    }
    let included: BTreeSet<String> =
        entries.iter().filter_map(|entry| include::in_repository(place, entry)).collect();
    let mut shared = Survey::default();
    for path in included {
        let Survey { manifests, passed_over } = survey_below(repository, root, &path)?;
        shared.manifests.extend(manifests);
        shared.passed_over.extend(passed_over);
    }
    let seen = |path: &str| include::seen_through(place, &entries, path);
    for Manifest { path, blob, link } in shared.manifests {
        let link = link.map(|link| link.seen(seen));
        survey.manifests.push(Manifest { path: seen(&path), blob, link });
    }
    survey
        .passed_over
        .extend(shared.passed_over.into_iter().map(|it| PassedOver { path: seen(&it.path), ..it }));
    survey.manifests.sort_by(|a, b| a.path.cmp(&b.path));
    // One entry of `include` may contain another.
    survey.manifests.dedup_by(|a, b| a.path == b.path);
    Ok(Some(survey))
}

/// The part of a file that loading needs: nothing if it belongs to another program.
pub fn needed_part(odb: &Odb<'_>, blob: Oid) -> Result<Vec<u8>, git2::Error> {
    // libgit2 can only unpack a blob whole, and this one exceeds the limit for all manifests.
    if odb.read_header(blob)?.0 > MAX_BYTES {
        return Ok(Vec::new());
    }
    Ok(foreign::needed_part(odb.read(blob)?.data()).to_vec())
}

/// The clusters that a file declares.
fn clusters(
    repository: &Repository,
    blob: Oid,
) -> Result<Vec<declared::ClusterOutline>, git2::Error> {
    let odb = repository.odb()?;
    let (length, _) = odb.read_header(blob)?;
    if length > MAX_FILE_BYTES {
        return Ok(Vec::new());
    }
    let blob = odb.read(blob)?;
    let has_cluster = text::lossy(blob.data()).contains("Cluster");
    Ok(if has_cluster { declared::read(blob.data()).clusters } else { Vec::new() })
}

/// The folder of a cluster: `place`, or a folder below it if several clusters are there.
pub(crate) fn folder_of(
    repository: &Repository,
    root: &Tree<'_>,
    place: &str,
    cluster: &ClusterName,
) -> Result<String, git2::Error> {
    let manifests = manifests(repository, root, place)?.unwrap_or_default();
    let below = site(repository, &manifests, cluster)?.map(|site| site.folder).unwrap_or_default();
    Ok([place, &below].into_iter().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("/"))
}

/// The cluster with this name among those that the manifests declare.
fn site(
    repository: &Repository,
    manifests: &[Manifest],
    cluster: &ClusterName,
) -> Result<Option<sites::Site>, git2::Error> {
    let mut files = Vec::new();
    for Manifest { path, blob, .. } in manifests {
        if let Ok(blob) = blob {
            files.push((path.as_str(), clusters(repository, *blob)?));
        }
    }
    Ok(sites::arrange(files).into_iter().find(|site| site.name == cluster.as_str()))
}

/// The manifests of a cluster, with those that it includes: the content of each by path. None if
/// the tree does not declare the cluster, or is too large to tell.
pub(crate) fn of_cluster(
    repository: &Repository,
    root: &Tree<'_>,
    cluster: &ClusterName,
) -> Result<Option<BTreeMap<String, Option<Oid>>>, git2::Error> {
    let manifests = match manifests(repository, root, "") {
        Err(error) if error.code() == ErrorCode::User => return Ok(None),
        manifests => manifests?.unwrap_or_default(),
    };
    let Some(site) = site(repository, &manifests, cluster)? else { return Ok(None) };
    let own = manifests.into_iter().filter(|manifest| site.has(&manifest.path));
    Ok(Some(own.map(|manifest| (manifest.path, manifest.blob.ok())).collect()))
}

/// The folder at `place` in a tree.
pub fn folder<'r>(
    repository: &'r Repository,
    root: &Tree<'_>,
    place: &str,
) -> Result<Option<Tree<'r>>, git2::Error> {
    if place.is_empty() {
        return repository.find_tree(root.id()).map(Some);
    }
    match root.get_path(Path::new(place)) {
        Ok(entry) if entry.kind() == Some(ObjectType::Tree) => {
            repository.find_tree(entry.id()).map(Some)
        }
        Ok(_) => Ok(None),
        Err(error) if error.code() == ErrorCode::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// The relevant entries in the folder, or of the file, at `start`. Links count from the top of
/// `tree`.
fn survey_below(
    repository: &Repository,
    tree: &Tree<'_>,
    start: &str,
) -> Result<Survey, git2::Error> {
    let mut files = BTreeMap::new();
    let mut others = BTreeMap::new();
    let mut folders = Vec::new();
    match folder(repository, tree, start)? {
        Some(folder) if start.is_empty() => folders.push((String::new(), folder)),
        Some(folder) => folders.push((format!("{start}/"), folder)),
        None => {
            if let Ok(entry) = tree.get_path(Path::new(start)) {
                files.insert(start.to_owned(), (entry.id(), is_link(&entry)));
            }
        }
    }
    for above in
        start.match_indices('/').map(|(at, _)| format!("{}/{}", &start[..at], listing::IGNORE_FILE))
    {
        if let Ok(entry) = tree.get_path(Path::new(&above)) {
            files.insert(above, (entry.id(), false));
        }
    }
    // libgit2's own walk stops at a folder whose name is not UTF-8.
    let mut looked_into = 0;
    while let Some((prefix, folder)) = folders.pop() {
        looked_into += 1;
        if looked_into > MOST_FOLDERS || files.len() > MAX_FILES * 2 {
            let message = format!(
                "more than {MOST_FOLDERS} directories, or {} files, are in its tree",
                MAX_FILES * 2
            );
            return Err(git2::Error::new(ErrorCode::User, ErrorClass::Tree, message));
        }
        for entry in folder.iter().map(|entry| entry.to_owned()) {
            let name = String::from_utf8_lossy(entry.name_bytes());
            match entry.kind() {
                Some(ObjectType::Tree) if listing::is_input_folder(&name) => {
                    folders.push((format!("{prefix}{name}/"), repository.find_tree(entry.id())?));
                }
                Some(ObjectType::Blob)
                    if name == listing::IGNORE_FILE || listing::is_input(&name) =>
                {
                    files.insert(format!("{prefix}{name}"), (entry.id(), is_link(&entry)));
                }
                Some(ObjectType::Blob) if is_link(&entry) || listing::is_near_miss(&name) => {
                    others.insert(format!("{prefix}{name}"), entry);
                }
                // A submodule is a folder whose files are in another repository.
                Some(ObjectType::Commit) if listing::is_input_folder(&name) => {
                    others.insert(format!("{prefix}{name}"), entry);
                }
                _ => {}
            }
        }
    }
    let mut survey = Survey::default();
    for path in listing::select(files.keys().map(String::as_str)) {
        let (id, is_link) = files[path];
        let (blob, link) = match links::named(path) {
            Err(refusal) => (Err(refusal), None),
            Ok(()) if !is_link => (Ok(id), None),
            Ok(()) => match follow(repository, tree, path, id) {
                Ok(Some((blob, link))) => (Ok(blob), Some(link)),
                Ok(None) => continue,
                Err(refusal) => (Err(refusal), None),
            },
        };
        survey.manifests.push(Manifest { path: path.to_owned(), blob, link });
    }
    let ignores =
        files.keys().filter(|path| path.ends_with(listing::IGNORE_FILE)).map(String::as_str);
    for path in listing::outside_ignored(others.keys().map(String::as_str), ignores) {
        let id = others[path].id();
        let (refusal, blob) = match others[path].kind() {
            Some(ObjectType::Commit) => (Refusal::Submodule, None),
            _ if !is_link(&others[path]) => (Refusal::Spelling, Some(id)),
            _ => match follow(repository, tree, path, id) {
                Ok(None) | Err(Refusal::Outside(_)) => (Refusal::FolderLink, None),
                // A link to a file counts by its own name.
                Ok(Some(_)) | Err(_) => continue,
            },
        };
        survey.passed_over.push(PassedOver { path: path.to_owned(), refusal, blob });
    }
    Ok(survey)
}

pub(super) fn is_link(entry: &TreeEntry<'_>) -> bool {
    entry.filemode() & 0o170_000 == 0o120_000
}

/// The blob that a link leads to, and the way there. None if it leads to a folder.
pub(super) fn follow(
    repository: &Repository,
    tree: &Tree<'_>,
    path: &str,
    link: Oid,
) -> Result<Option<(Oid, Link)>, Refusal> {
    let Some(target) = target(repository, link) else {
        return Err(Refusal::Unreadable("cannot read where this symbolic link leads".to_owned()));
    };
    let end = links::follow(path, &target, |path: &str| entry_kind(repository, tree, path))?;
    let Some(end) = end else { return Ok(None) };
    Ok(tree.get_path(Path::new(end.target())).ok().map(|entry| (entry.id(), end)))
}

fn entry_kind(repository: &Repository, tree: &Tree<'_>, path: &str) -> Option<EntryKind> {
    let entry = tree.get_path(Path::new(path)).ok()?;
    Some(match entry.kind() {
        Some(ObjectType::Blob) if is_link(&entry) => {
            EntryKind::Link(target(repository, entry.id())?)
        }
        Some(ObjectType::Blob) => EntryKind::File,
        _ => EntryKind::Folder,
    })
}

/// The target of a link.
fn target(repository: &Repository, link: Oid) -> Option<String> {
    let (length, _) = repository.odb().ok()?.read_header(link).ok()?;
    if length > LONGEST_LINK {
        return None;
    }
    let blob = repository.find_blob(link).ok()?;
    Some(String::from_utf8_lossy(blob.content()).into_owned())
}

/// The tree of `commit` at `path`.
pub(crate) fn tree_at<'r>(
    repository: &'r Repository,
    commit: Oid,
    path: &str,
) -> Result<Option<Tree<'r>>, git2::Error> {
    folder(repository, &repository.find_commit(commit)?.tree()?, path)
}

/// `root` with the tree `ours` at the path `parts`.
pub(crate) fn graft(
    repository: &Repository,
    root: Option<&Tree<'_>>,
    parts: &[&str],
    ours: Oid,
) -> Result<Oid, git2::Error> {
    let [name, rest @ ..] = parts else { return Ok(ours) };
    let below = match root.and_then(|root| root.get_name(name)) {
        Some(entry) if entry.kind() == Some(ObjectType::Tree) => {
            Some(repository.find_tree(entry.id())?)
        }
        _ => None,
    };
    let mut builder = repository.treebuilder(root)?;
    builder.insert(name, graft(repository, below.as_ref(), rest, ours)?, 0o040_000)?;
    builder.write()
}
