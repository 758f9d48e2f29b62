//! `include` of a Cluster: directories and files beside its own directory, which several clusters
//! of a repository can share.
//!
//! In: the entries of `include`, the paths of all files. Out: the paths to which entries lead, and
//! what is wrong with them.
//! Not here: reading these files (`agent`), which cluster has which files (`sites`).
//!
//! Paths are relative to the manifest root: the directory that the node or the command reads. A
//! path outside that root begins with `../`. The argument `root` is its path in the repository.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::SourceFile;
use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::kinds::Draft;
pub use super::listing::target;
use rendezvip_types::name::PoolName;

/// The remedy for an entry that matches no manifest.
const NO_MANIFEST_HELP: &str = "name a directory or a file with manifests in the same repository, relative to the directory of this file, such as `../common`";

/// The directory of a file.
pub(crate) fn folder_of(file: &str) -> &str {
    file.rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// Whether `path` equals `folder` or is below it. `folder` may also name a file. An empty `folder`
/// contains every path that does not lead out through `..`.
pub fn is_in(path: &str, folder: &str) -> bool {
    if folder.is_empty() {
        return path != ".." && !path.starts_with("../");
    }
    path.strip_prefix(folder).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Converts `include` from a path relative to `root` to a path in the repository. `None` if the
/// result is outside the repository, is within `root`, or contains `root`.
pub fn in_repository(root: &str, include: &str) -> Option<String> {
    let path = target(root, include)?;
    let is_in_repository = !path.is_empty() && is_in(&path, "");
    let overlaps_root = is_in(&path, root) || is_in(root, &path);
    (is_in_repository && !overlaps_root).then_some(path)
}

/// Converts a file's path in the repository to the shortest path relative to `root`.
pub(crate) fn seen_from(root: &str, path: &str) -> String {
    let mut folders = root.split('/').filter(|part| !part.is_empty()).peekable();
    let mut rest = path;
    while let Some(folder) = folders.peek()
        && let Some(below) = rest.strip_prefix(folder).and_then(|below| below.strip_prefix('/'))
    {
        rest = below;
        folders.next();
    }
    "../".repeat(folders.count()) + rest
}

/// Like [`seen_from`], but keeps the detour of the entry that includes the file, such as
/// `../../sites/common` in `sites/berlin`. Validation does not know `root`, and looks for the file
/// under the entry's spelling.
pub fn seen_through(root: &str, includes: &BTreeSet<String>, path: &str) -> String {
    let mut seen = seen_from(root, path);
    let shortest = seen.clone();
    let mut prefix = "../".repeat(seen.split('/').take_while(|part| *part == "..").count());
    let mut rest = seen[prefix.len()..].to_owned();
    let mut parents = root.rsplit('/').skip(prefix.len() / "../".len());
    loop {
        let mut folders = seen.match_indices('/').map(|(end, _)| &seen[..end]);
        if includes.contains(&seen) || folders.any(|folder| includes.contains(folder)) {
            return seen;
        }
        let Some(parent) = parents.next() else { return shortest };
        prefix += "../";
        rest = format!("{parent}/{rest}");
        seen = format!("{prefix}{rest}");
    }
}

/// Whether a path is the directory of a Cluster itself, a part of it, or a directory above it.
pub(crate) fn overlaps(path: &str, folder: &str) -> bool {
    let is_above = path.split('/').all(|part| part == "..");
    is_above || is_in(path, folder) || is_in(folder, path)
}

/// A path that an entry names, and the place of the entry.
struct Include {
    written: String,
    target: String,
    place: Location,
}

/// The files of one cluster that are outside its directory.
pub(super) struct Shared {
    cluster: Arc<str>,
    targets: Vec<String>,
}

impl Shared {
    fn has(&self, place: &Location) -> bool {
        self.targets.iter().any(|target| is_in(&place.file, target))
    }

    /// Names the cluster in findings for shared files.
    pub(crate) fn mark(&self, diagnostics: &mut [Diagnostic]) {
        for finding in diagnostics.iter_mut().filter(|it| self.has(&it.place)) {
            finding.clusters = Arc::new(vec![self.cluster.clone()]);
        }
    }

    /// The names of shared pools.
    pub(crate) fn pools(&self, draft: &Draft) -> BTreeSet<PoolName> {
        let shared = draft.pools.iter().filter(|pool| self.has(&pool.place));
        shared.filter_map(|pool| pool.name.clone()).collect()
    }
}

/// Checks the `include` of the cluster. If an included directory has another Cluster, reports the
/// `include` entry and removes that Cluster from the draft.
pub(super) fn check(draft: &mut Draft, files: &[SourceFile], out: &mut Vec<Diagnostic>) -> Shared {
    let mut includes = Vec::new();
    for (cluster, fields) in &draft.clusters {
        for (entry, span) in &fields.include {
            let Some(target) = target(folder_of(&cluster.file), entry) else { continue };
            let place = Location { file: cluster.file.clone(), span: *span };
            includes.push(Include { written: quoted(entry), target, place });
        }
    }
    let (overlapping, mut includes): (Vec<Include>, Vec<Include>) =
        includes.into_iter().partition(|it| overlaps(&it.target, folder_of(&it.place.file)));
    let targets: Vec<String> = includes.iter().map(|include| include.target.clone()).collect();
    let is_outside_includes =
        |place: &Location| !targets.iter().any(|target| is_in(&place.file, target));
    let clusters: Vec<Location> = draft.clusters.iter().map(|(place, _)| place.clone()).collect();
    // If the Clusters all include each other, keep them all, or the draft would have none.
    if clusters.iter().any(is_outside_includes) {
        draft.clusters.retain(|(place, _)| is_outside_includes(place));
        includes.retain(|include| is_outside_includes(&include.place));
    }
    for Include { written, place, .. } in
        overlapping.iter().filter(|it| is_outside_includes(&it.place))
    {
        let message = format!("{written} overlaps the directory of this Cluster");
        let help = "remove it: all manifests in the directory of a Cluster belong to it. Keep shared manifests beside the clusters' directories";
        out.push(Diagnostic::new(Code::BadInclude, &place.file, place.span, message).help(help));
    }
    for Include { written, target, place } in &includes {
        let report =
            |message: String| Diagnostic::new(Code::BadInclude, &place.file, place.span, message);
        if let Some(other) = clusters.iter().find(|other| is_in(&other.file, target)) {
            let finding =
                report(format!("{written} contains another Cluster")).label(format!("at {other}"));
            out.push(finding.help(
                "clusters share directories without a Cluster: move the shared manifests into one",
            ));
        } else if !files.iter().any(|file| is_in(&file.path, target)) {
            out.push(
                report(format!("this repository has no manifest at {written}"))
                    .help(NO_MANIFEST_HELP),
            );
        }
    }
    let cluster = draft.clusters.first().and_then(|(_, cluster)| cluster.name());
    let cluster = cluster.map_or("", |name| name.as_str()).into();
    Shared { cluster, targets: includes.into_iter().map(|include| include.target).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_lead_to_normal_paths() {
        for (folder, entry, path) in [
            ("berlin", "../common", "common"),
            ("", "../common/", "../common"),
            ("sites/berlin", "./..//common/./web.yaml", "sites/common/web.yaml"),
            ("berlin", "../../x", "../x"),
            ("berlin", "..", ""),
        ] {
            assert_eq!(target(folder, entry).as_deref(), Some(path), "{folder} {entry}");
        }
        assert_eq!(target("berlin", "/etc"), None);
    }

    #[test]
    fn paths_end_at_the_repository() {
        for (place, include, path) in [
            ("berlin", "../common", Some("common")),
            ("sites/berlin", "../../common", Some("common")),
            ("berlin", "../../common", None),
            ("", "../common", None),
            ("berlin", "../berlin/pools", None),
            ("sites/berlin", "../../sites", None),
        ] {
            assert_eq!(in_repository(place, include).as_deref(), path, "{place} {include}");
        }
    }

    #[test]
    fn shared_files_are_seen_from_the_folder() {
        for (place, path, seen) in [
            ("berlin", "common/a.yaml", "../common/a.yaml"),
            ("sites/berlin", "sites/common/a.yaml", "../common/a.yaml"),
            ("sites/berlin", "common/a.yaml", "../../common/a.yaml"),
            ("berlin", "berlin-2/a.yaml", "../berlin-2/a.yaml"),
            ("", "common/a.yaml", "common/a.yaml"),
        ] {
            assert_eq!(seen_from(place, path), seen, "{place} {path}");
        }
    }
}
