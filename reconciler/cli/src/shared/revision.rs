//! The manifests of a directory, from the disk or from a revision of its git repository.
//!
//! The content of a revision is that of its blobs, without filters and attributes, as nodes read
//! it. In a bare repository DIR is a path in its tree, so that a hook can check a push.

use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use git2::{AttrCheckFlags, Commit, IndexEntryExtendedFlag, ObjectType, Repository, Tree};

use crate::shared::{clusters, host_git};
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_agent::source::git::overwritten;
use rendezvip_agent::source::git::tree::{
    KnownClusters, Manifest, PassedOver, folder, manifests, needed_part, repository_of, survey,
    with_sha1,
};
use rendezvip_agent::source::manifest_paths::ManifestPaths;
use rendezvip_manifest::diagnostic::{Code, Diagnostic, Span};
use rendezvip_manifest::links::{Filter, Refusal};
use rendezvip_manifest::{Loaded, MAX_BYTES, MAX_FILES, SourceFile, change};
use rendezvip_manifest::{foreign, include, listing};
use rendezvip_types::failure::Failure;

/// The manifests of `dir`, on disk or in `revision`. Every path begins with `prefix`.
pub(crate) fn listing(
    dir: &Path,
    revision: Option<&str>,
    prefix: Option<&str>,
) -> Result<Listing, Failure> {
    listing_after(None, dir, revision, prefix)
}

/// Like [`listing()`], for manifests that replace those in `base`, a directory or a revision.
pub(crate) fn listing_after(
    base: Option<&str>,
    dir: &Path,
    revision: Option<&str>,
    prefix: Option<&str>,
) -> Result<Listing, Failure> {
    let mut listing = match revision {
        None => read_disk(dir),
        Some(revision) => read(dir, revision)?,
    };
    // The comparison reports a base that cannot be read.
    if let Some(base) = base
        && listing.skipped().next().is_some()
        && let Ok(before) = read_base(dir, base)
    {
        let mut paths = ManifestPaths::default();
        paths.add(&before);
        paths.refuse_overwritten(&mut listing);
    }
    let warnings = differences(dir, revision, &listing).unwrap_or_default();
    listing.diagnostics.extend(warnings);
    if let Some(prefix) = prefix
        .map(|it| it.trim_start_matches("./").trim_end_matches('/'))
        .filter(|it| *it != "." && !it.is_empty())
    {
        // A shared file beside DIR is not below the prefix.
        let prefixed = |path: &str| {
            include::target(prefix, path).unwrap_or_else(|| format!("{prefix}/{path}"))
        };
        for file in &mut listing.files {
            file.path = prefixed(&file.path);
        }
        for diagnostic in &mut listing.diagnostics {
            diagnostic.place.file = prefixed(&diagnostic.place.file).into();
        }
        listing.files.sort_by(|a, b| a.path.cmp(&b.path));
    }
    Ok(listing)
}

/// The manifests of `dir` on disk. In a clone, files that have lost their manifests are errors.
pub(crate) fn read_disk(dir: &Path) -> Listing {
    let mut listing = directory::read(dir);
    if let Ok(repository) = repository(dir)
        && let Ok(place) = place(&repository, dir)
    {
        refuse_overwritten(&repository, "HEAD", &place.to_string_lossy(), &mut listing);
    }
    listing
}

/// The manifests in `base`: another directory, or a revision of `dir`.
pub(crate) fn read_base(dir: &Path, base: &str) -> Result<Listing, Failure> {
    let path = Path::new(base);
    if path.is_dir() { Ok(directory::read(path)) } else { read(dir, base) }
}

/// Adds an error for each skipped file that held a manifest in `revision` or before it, as far as
/// this clone has the history.
fn refuse_overwritten(repository: &Repository, revision: &str, place: &str, listing: &mut Listing) {
    let Ok(commit) = repository.revparse_single(revision).and_then(|it| it.peel_to_commit()) else {
        return;
    };
    let skipped: Vec<String> = listing.skipped().map(str::to_owned).collect();
    let found = overwritten::find(repository, &commit, None, place, &skipped, || {});
    listing.diagnostics.extend(found.refusals.iter().map(|(path, refusal)| refusal.at(path)));
}

/// Warnings about files that differ between this disk and the commit that nodes read, and about
/// manifests that nodes no longer read.
fn differences(dir: &Path, revision: Option<&str>, listing: &Listing) -> Option<Vec<Diagnostic>> {
    let repository = repository(dir).ok()?;
    let place = place(&repository, dir).ok()?;
    let commit =
        repository.revparse_single(revision.unwrap_or("HEAD")).ok()?.peel_to_commit().ok()?;
    let mut warnings =
        if revision.is_none() { of_checkout(&repository, &place, listing) } else { Vec::new() };
    let survey =
        survey(&repository, &commit.tree().ok()?, place.to_str()?, &mut KnownClusters::new())
            .ok()??;
    let is_known = |path: &str| {
        let directory = format!("{path}/");
        listing.diagnostics.iter().any(|it| *it.place.file == *path)
            || listing.files.iter().any(|file| file.path.starts_with(&directory))
    };
    for PassedOver { path, refusal, blob } in
        survey.passed_over.into_iter().filter(|it| !is_known(&it.path))
    {
        let is_lost = match blob {
            // Files on disk were read there.
            Some(_) if revision.is_none() => false,
            Some(blob) => {
                repository.find_blob(blob).is_ok_and(|it| foreign::has_manifest(it.content()))
            }
            None => had_manifests(&repository, &commit, &place.join(&path)),
        };
        if is_lost {
            warnings.push(refusal.warning(&path));
        }
    }
    // Directories on disk were searched there.
    if revision.is_some() {
        let root = folder(&repository, &commit.tree().ok()?, place.to_str()?).ok()??;
        warnings.extend(manifests_in_status(&repository, &root));
    }
    Some(warnings)
}

/// A warning for each directory named `status` that has manifests.
fn manifests_in_status(repository: &Repository, root: &Tree<'_>) -> Vec<Diagnostic> {
    let is_ours = |manifest: Manifest| {
        let blob = manifest.blob.ok().and_then(|id| repository.find_blob(id).ok());
        blob.is_some_and(|blob| foreign::has_manifest(blob.content()))
    };
    let mut warnings = Vec::new();
    let mut directories = vec![(String::new(), root.clone())];
    while let Some((prefix, directory)) = directories.pop() {
        if directory.get_name(listing::IGNORE_FILE).is_some() {
            continue;
        }
        for entry in directory.iter().filter(|entry| entry.kind() == Some(ObjectType::Tree)) {
            let name = String::from_utf8_lossy(entry.name_bytes());
            let Ok(below) = repository.find_tree(entry.id()) else { continue };
            if listing::is_input_folder(&name) {
                directories.push((format!("{prefix}{name}/"), below));
            } else if name == listing::STATUS_FOLDER
                && let Ok(Some(files)) = manifests(repository, &below, "")
                && files.into_iter().any(is_ours)
            {
                warnings.push(listing::manifests_in_status(&format!("{prefix}{name}")));
            }
        }
    }
    warnings
}

/// Filters and sparse checkouts, which let a work tree differ from its commit.
fn of_checkout(repository: &Repository, place: &Path, listing: &Listing) -> Vec<Diagnostic> {
    let mut warnings: Vec<Diagnostic> = Vec::new();
    for file in &listing.files {
        let path = place.join(&file.path);
        let attribute = repository.get_attr(&path, "filter", AttrCheckFlags::default());
        let Ok(Some(name)) = attribute else { continue };
        let Some(filter) = Filter::named(name) else { continue };
        // A checkout without the filter's program has the substitute, which has its own warning.
        if foreign::is_ours(&file.text) {
            warnings.push(Refusal::Filtered(filter).warning(&file.path));
        }
    }
    let Ok(index) = repository.index() else { return warnings };
    let skipped = index
        .iter()
        .filter(|it| it.flags_extended & IndexEntryExtendedFlag::SKIP_WORKTREE.bits() != 0);
    let below = |path: Vec<u8>| {
        Some(Path::new(str::from_utf8(&path).ok()?).strip_prefix(place).ok()?.to_str()?.to_owned())
    };
    let missing: Vec<String> =
        skipped.filter_map(|it| below(it.path)).filter(|path| listing::is_input(path)).collect();
    if let Some(first) = missing.first() {
        let more = if missing.len() > 1 {
            format!(", like {} more", missing.len() - 1)
        } else {
            String::new()
        };
        let message = format!("this sparse checkout lacks the file{more}, and nodes read it");
        let warning =
            Diagnostic::new(Code::PassedOver, &Arc::from(first.as_str()), Span::FIRST, message);
        warnings.push(warning.help(
            "add `--revision HEAD` to check what nodes read, or run `git sparse-checkout disable`",
        ));
    }
    warnings
}

/// Whether `place` was a folder with manifests in one of the last commits.
fn had_manifests(repository: &Repository, commit: &Commit<'_>, place: &Path) -> bool {
    let ancestors = std::iter::successors(commit.parent(0).ok(), |commit| commit.parent(0).ok());
    for ancestor in ancestors.take(LOOK_BACK) {
        if let Ok(tree) = ancestor.tree()
            && let Ok(Some(found)) = manifests(repository, &tree, &place.to_string_lossy())
        {
            return !found.is_empty();
        }
    }
    false
}

/// Maximum number of commits that are searched for the last one that nodes accept.
pub(crate) const LOOK_BACK: usize = 50;

/// Refuses files that would take away every VIP, as nodes do. `revision` is `None` for files on
/// disk.
pub(crate) fn check_loss(loaded: &mut Loaded, dir: &Path, revision: Option<&str>) {
    let Some(desired) = loaded.desired.as_ref().filter(|desired| desired.vips() == 0) else {
        return;
    };
    let in_force = vips_in_force(dir, revision.unwrap_or("HEAD"), desired.cluster.name.as_str());
    if let Some(refusal) = change::refusal(in_force, desired) {
        loaded.desired = None;
        loaded.diagnostics.insert(0, refusal);
    }
}

/// The number of VIPs that the nodes of a cluster have after `revision`, judging by the local
/// history: those of the last commit that they accept.
fn vips_in_force(dir: &Path, revision: &str, cluster: &str) -> usize {
    for back in 0..=LOOK_BACK {
        // No repository, or no commit before this one.
        let Ok(listing) = read(dir, &format!("{revision}~{back}")) else { break };
        let Ok(clusters) = clusters::divide(&listing, None) else { break };
        match clusters::counterpart(&clusters.each, cluster)
            .and_then(|listing| listing.load().desired)
        {
            Some(desired) if desired.vips() > 0 || desired.cluster.allow_empty => {
                return desired.vips();
            }
            // Nodes refuse the commit, or no earlier commit has VIPs either.
            Some(_) | None => {}
        }
    }
    0
}

/// The repository of `dir`. In a hook it is the target of the push, together with the pushed
/// objects (git-receive-pack(1), QUARANTINE ENVIRONMENT).
pub(crate) fn repository(dir: &Path) -> Result<Repository, Failure> {
    let found = match std::env::var_os("GIT_QUARANTINE_PATH") {
        Some(_) => Repository::open_from_env().and_then(with_sha1),
        None => repository_of(dir).or_else(|error| {
            // In a bare repository DIR is a path in its tree.
            match repository_of(Path::new(".")) {
                Ok(repository) if repository.is_bare() && !dir.exists() => Ok(repository),
                _ => Err(error),
            }
        }),
    };
    found.map_err(|error| {
        let message = format!(
            "{} is in no git repository that can be read: {}",
            dir.display(),
            error.message()
        );
        let help = "a revision is read in the repository that holds DIR; else name a directory";
        Failure::new("RV0642", message, host_git::format_remedy(&error).unwrap_or(help))
    })
}

/// Whether `dir` is in a repository whose format only git itself can read.
pub(crate) fn has_unreadable_format(dir: &Path) -> bool {
    repository_of(dir).is_err_and(|error| host_git::format_remedy(&error).is_some())
}

/// The two ends of a range in git's syntax: `A..B`, or `A...B` from the merge base on.
pub(crate) fn range(dir: &Path, text: &str) -> Result<Option<(String, String)>, Failure> {
    let or_head = |text: &str| if text.is_empty() { "HEAD".to_owned() } else { text.to_owned() };
    if let Some((from, to)) = text.split_once("...") {
        let from = or_head(from);
        let to = or_head(to);
        let repository = repository(dir)?;
        let commit = |name: &str| {
            repository.revparse_single(name).and_then(|it| it.peel_to_commit()).map(|it| it.id())
        };
        let base = commit(&from).and_then(|from| repository.merge_base(from, commit(&to)?));
        let base = base.map_err(|error| unknown(&repository, text, &error))?;
        return Ok(Some((base.to_string(), to)));
    }
    Ok(text.split_once("..").map(|(from, to)| (or_head(from), or_head(to))))
}

/// The code for a name that is no revision.
pub(crate) const UNKNOWN: &str = "RV0641";

pub(crate) fn unknown(repository: &Repository, revision: &str, error: &git2::Error) -> Failure {
    let message =
        format!("`{revision}` is neither a directory nor a revision: {}", error.message());
    Failure::new(UNKNOWN, message, host_git::fetch_of(repository, revision))
}

/// The manifests of `dir` in `revision`; none if it has no such folder.
pub(crate) fn read(dir: &Path, revision: &str) -> Result<Listing, Failure> {
    let repository = repository(dir)?;
    let place = place(&repository, dir)?;
    let at = if revision.contains(':') {
        revision.to_owned()
    } else {
        format!("{revision}:{}", place.display())
    };
    host_git::complete(&repository, &at);
    let object = repository
        .revparse_single(revision)
        .map_err(|error| unknown(&repository, revision, &error))?;
    let tree = object.peel_to_tree().map_err(|error| unknown(&repository, revision, &error))?;
    let git = |error: git2::Error| {
        let message =
            format!("the repository of {} cannot be read: {}", dir.display(), error.message());
        Failure::new("RV0644", message, host_git::remedy(&repository))
    };
    // `HEAD:vips` names the folder itself.
    let (commit, root, place) = if object.kind() == Some(ObjectType::Tree) {
        let named = revision.split_once(':').and_then(|(commit, path)| {
            let root = repository.revparse_single(commit).ok()?.peel_to_tree().ok()?;
            Some((commit, root, path.trim_matches('/').to_owned()))
        });
        named.unwrap_or((revision, tree, String::new()))
    } else {
        (revision, tree, place.to_string_lossy().into_owned())
    };
    // No such folder yet, or a file or a submodule: no manifests.
    let mut listing = files(&repository, &root, &place).map_err(git)?;
    refuse_overwritten(&repository, commit, &place, &mut listing);
    Ok(listing)
}

/// The path of the directory in its repository.
pub(crate) fn place(repository: &Repository, dir: &Path) -> Result<PathBuf, Failure> {
    let unplaced = || {
        let message = format!("{} is not in the work tree of its git repository", dir.display());
        Failure::new(
            "RV0642",
            message,
            "a revision is read at DIR's place in a work tree; else name a directory",
        )
    };
    if repository.is_bare() {
        let plain = |part: &Component<'_>| matches!(part, Component::Normal(_) | Component::CurDir);
        let place: PathBuf = dir.components().filter(|part| *part != Component::CurDir).collect();
        return if dir.components().all(|part| plain(&part)) { Ok(place) } else { Err(unplaced()) };
    }
    let (Some(root), Ok(dir)) = (repository.workdir(), dir.canonicalize()) else {
        return Err(unplaced());
    };
    let root = root.canonicalize().map_err(|_| unplaced())?;
    dir.strip_prefix(root).map(Path::to_path_buf).map_err(|_| unplaced())
}

/// The manifests of the folder at `place` in a tree, with those that its clusters include; none
/// without that folder.
pub(crate) fn files(
    repository: &Repository,
    root: &Tree<'_>,
    place: &str,
) -> Result<Listing, git2::Error> {
    let mut listing = Listing::default();
    let mut bytes = 0;
    let odb = repository.odb()?;
    for Manifest { path, blob, link } in manifests(repository, root, place)?.unwrap_or_default() {
        listing.links.extend(link);
        if listing.files.len() > MAX_FILES || bytes > MAX_BYTES {
            // `load` reports the excess, with its place.
            break;
        }
        match blob {
            Ok(id) => {
                let text = needed_part(&odb, id)?;
                bytes += text.len();
                listing.files.push(SourceFile { path, text });
            }
            Err(refusal) => listing.diagnostics.push(refusal.at(&path)),
        }
    }
    Ok(listing)
}
