//! Reads the manifests in a directory.
//!
//! In: its path. Out: the files that [`listing`] selects, and a finding for each that cannot be
//! read. Not here: the content of manifests (`manifest`), changes of the directory (`watch`).
//!
//! The root can be a symbolic link that git-sync switches at any time. It is resolved once, so that
//! all files come from the same version. Below it the rules are those for a commit: links to files
//! are followed if they stay inside the directory, because mounted ConfigMaps consist of such
//! links. Links to folders and submodules are not followed.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ipnet::IpNet;

use rendezvip_manifest::diagnostic::{Code, Diagnostic, Span};
use rendezvip_manifest::links::{self, EntryKind, Link, Refusal};
use rendezvip_manifest::tree::MAX_FILE_BYTES;
use rendezvip_manifest::{Loaded, MAX_BYTES, MAX_FILES, SourceFile, load, load_within};
use rendezvip_manifest::{foreign, include, listing, sites};

/// The content of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Listing {
    /// The YAML files, ordered by path. Those of other programs have no content here.
    pub files: Vec<SourceFile>,
    /// The files that are symbolic links.
    pub links: Vec<Link>,
    /// Findings for files that could not be read.
    pub diagnostics: Vec<Diagnostic>,
}

impl Listing {
    /// The paths of the files that nodes skip because of their content.
    pub fn skipped(&self) -> impl Iterator<Item = &str> {
        self.files
            .iter()
            .filter(|file| !foreign::is_ours(&file.text))
            .map(|file| file.path.as_str())
    }

    /// Loads the manifests. There is no declared state if one of the files could not be read.
    pub fn load(&self) -> Loaded {
        self.load_within(None)
    }

    /// Loads the manifests, with warnings about addresses that no node allows, if the allowed
    /// prefixes are known.
    pub fn load_within(&self, allowed: Option<&[IpNet]>) -> Loaded {
        if !self.diagnostics.iter().any(Diagnostic::is_error) {
            let mut loaded = load_within(&self.files, &self.links, allowed);
            loaded.diagnostics.extend(self.diagnostics.iter().cloned());
            loaded.diagnostics.sort_by(|a, b| (&a.place, a.code).cmp(&(&b.place, b.code)));
            return loaded;
        }
        // The unreadable file may contain the Cluster or a Node, or be included, so findings about
        // missing objects may be wrong.
        const ABOUT_MISSING: [Code; 5] = [
            Code::NoCluster,
            Code::NoNodes,
            Code::SelectsNobody,
            Code::PreferUndeclared,
            Code::BadInclude,
        ];
        let mut diagnostics = load(&self.files).diagnostics;
        diagnostics.retain(|diagnostic| !ABOUT_MISSING.contains(&diagnostic.code));
        diagnostics.extend(self.diagnostics.iter().cloned());
        diagnostics.sort_by(|a, b| (&a.place, a.code).cmp(&(&b.place, b.code)));
        Loaded { diagnostics, ..Loaded::default() }
    }
}

/// Reads the directory.
pub fn read(directory: &Path) -> Listing {
    let mut listing = Listing::default();
    let unreadable = |path: &str, message: String| {
        Diagnostic::new(Code::Unreadable, &Arc::from(path), Span::FIRST, message)
    };
    let root = match directory.canonicalize() {
        Ok(root) => root,
        Err(error) => {
            let message = format!("cannot read {}: {error}", directory.display());
            listing
                .diagnostics
                .push(unreadable(".", message).help("name an existing, readable directory"));
            return listing;
        }
    };
    if !root.is_dir() {
        let message = format!("{} is a file, not a directory", directory.display());
        let help = "name the directory with all manifests: they are checked together";
        listing.diagnostics.push(unreadable(".", message).help(help));
        return listing;
    }
    let found = walk(&root, "", &mut listing.diagnostics);
    read_files(&root, &found, &mut listing);
    add_included(&root, &mut listing);
    listing
}

/// Reads the manifests among these files.
fn read_files(root: &Path, found: &BTreeSet<String>, listing: &mut Listing) {
    let mut bytes = 0;
    for path in listing::select(found.iter().map(String::as_str)) {
        if listing.files.len() > MAX_FILES || bytes > MAX_BYTES {
            // `load` reports the limit, with the place of the file that exceeds it.
            break;
        }
        match read_file(root, path) {
            Ok(Some((text, link))) => {
                listing.links.extend(link);
                let text = foreign::needed_part(&text).to_vec();
                bytes += text.len();
                listing.files.push(SourceFile { path: path.to_owned(), text });
            }
            // A link to a folder whose name ends in `.yaml`.
            Ok(None) => {}
            Err(refusal) => listing.diagnostics.push(refusal.at(path)),
        }
    }
    let (ignores, others): (Vec<&str>, Vec<&str>) =
        found.iter().map(String::as_str).partition(|path| path.ends_with(listing::IGNORE_FILE));
    for path in listing::outside_ignored(
        others.into_iter().filter(|path| listing::is_near_miss(path)),
        ignores,
    ) {
        if let Ok(Some((text, _))) = read_file(root, path)
            && foreign::has_manifest(&text)
        {
            listing.diagnostics.push(Refusal::Spelling.warning(path));
        }
    }
}

/// The repository of a directory, and the directory's path in it. Without a `.git` nobody knows
/// where a repository ends, so the folder above the directory counts.
fn repository_of(root: &Path) -> (&Path, String) {
    let top = root
        .ancestors()
        .find(|folder| folder.join(".git").exists())
        .or(root.parent())
        .unwrap_or(root);
    (top, root.strip_prefix(top).unwrap_or(root).to_string_lossy().into_owned())
}

/// The folders and files beside the directory that its clusters include, whether or not they exist.
pub fn included(root: &Path, files: &[SourceFile]) -> BTreeSet<PathBuf> {
    let (top, place) = repository_of(root);
    let paths = sites::included_elsewhere(files).into_iter();
    paths
        .filter_map(|path| include::in_repository(&place, &path))
        .map(|path| top.join(path))
        .collect()
}

/// Adds the manifests that clusters include from beside the directory. They are read as from the
/// top of the repository.
fn add_included(root: &Path, listing: &mut Listing) {
    let (top, place) = repository_of(root);
    let mut found = BTreeSet::new();
    let mut shared = Listing::default();
    for path in included(root, &listing.files) {
        let Some(path) = path.strip_prefix(top).ok().and_then(Path::to_str) else { continue };
        let folders: Vec<&str> = path.match_indices('/').map(|(at, _)| &path[..at]).collect();
        // Links to folders are not followed below the directory either.
        if folders.iter().any(|folder| entry_at(&top.join(folder)) != Some(EntryKind::Folder)) {
            continue;
        }
        let ignores = folders.iter().map(|folder| format!("{folder}/{}", listing::IGNORE_FILE));
        found.extend(ignores.filter(|path| top.join(path).exists()));
        match entry_at(&top.join(path)) {
            Some(EntryKind::Folder) => found.extend(walk(top, path, &mut shared.diagnostics)),
            Some(_) => _ = found.insert(path.to_owned()),
            None => {}
        }
    }
    read_files(top, &found, &mut shared);
    if found.is_empty() && shared.diagnostics.is_empty() {
        return;
    }
    let entries = sites::included_elsewhere(&listing.files);
    let seen = |path: &str| include::seen_through(&place, &entries, path);
    listing
        .files
        .extend(shared.files.into_iter().map(|file| SourceFile { path: seen(&file.path), ..file }));
    listing.links.extend(shared.links.iter().map(|link| link.seen(seen)));
    listing.diagnostics.extend(shared.diagnostics.into_iter().map(|mut it| {
        it.place.file = seen(&it.place.file).into();
        it
    }));
    listing.files.sort_by(|a, b| a.path.cmp(&b.path));
}

/// Whether a folder that is passed over contains manifests. The search ends after [`MAX_FILES`]
/// entries, because a link may lead to any tree.
fn has_manifests(folder: &Path) -> bool {
    let mut folders = vec![folder.to_owned()];
    let mut entries_left = MAX_FILES;
    while let Some(folder) = folders.pop() {
        if folder.join(listing::IGNORE_FILE).exists() {
            continue;
        }
        for entry in fs::read_dir(&folder).into_iter().flatten().flatten().take(entries_left) {
            entries_left -= 1;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                if !name.starts_with('.') {
                    folders.push(entry.path());
                }
            } else if listing::is_input(&name)
                && let Ok(Some((text, _))) = read_file(&folder, &name)
                && foreign::has_manifest(&text)
            {
                return true;
            }
        }
    }
    false
}

/// Whether the walk from `root` reaches the folder to which a link leads. The folders of a mounted
/// ConfigMap are links into a hidden one, which it does not reach.
fn is_target_read(root: &Path, link: &Path) -> bool {
    let Ok(target) = link.canonicalize() else { return false };
    let Ok(below) = target.strip_prefix(root) else { return false };
    below.iter().all(|name| listing::is_input_folder(&name.to_string_lossy()))
}

/// The paths of all files in a folder below `root`, without folders that never contain manifests.
fn walk(root: &Path, folder: &str, diagnostics: &mut Vec<Diagnostic>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let prefix = if folder.is_empty() { String::new() } else { format!("{folder}/") };
    let mut folders = vec![(prefix, root.join(folder))];
    let is_clone = root.ancestors().any(|folder| folder.join(".git").exists());
    while let Some((prefix, folder)) = folders.pop() {
        let entries = match fs::read_dir(&folder) {
            Ok(entries) => entries,
            Err(error) => {
                let path = if prefix.is_empty() { "." } else { prefix.trim_end_matches('/') };
                let message = format!("cannot read this directory: {error}");
                let unreadable =
                    Diagnostic::new(Code::Unreadable, &Arc::from(path), Span::FIRST, message);
                diagnostics
                    .push(unreadable.help(
                        "give this user read access, or move it out of the source directory",
                    ));
                continue;
            }
        };
        // A submodule's manifests are in no commit of this repository. Its `.git` is a file, or a
        // folder if an existing clone was added as the submodule.
        let git = folder.join(".git");
        if !prefix.is_empty() && (git.is_file() || is_clone && git.join("HEAD").is_file()) {
            if has_manifests(&folder) {
                diagnostics.push(Refusal::Submodule.warning(prefix.trim_end_matches('/')));
            }
            continue;
        }
        let mut below = Vec::new();
        let mut warnings = Vec::new();
        let mut ignored = false;
        for entry in entries.flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            ignored |= name == listing::IGNORE_FILE;
            let path = format!("{prefix}{name}");
            // `file_type` does not follow links, so a link to a parent folder causes no endless
            // loop.
            match entry.file_type() {
                Ok(kind) if kind.is_dir() => {
                    if listing::is_input_folder(&name) {
                        below.push((format!("{path}/"), entry.path()));
                    } else if name == listing::STATUS_FOLDER && has_manifests(&entry.path()) {
                        warnings.push(listing::manifests_in_status(&path));
                    }
                }
                Ok(kind)
                    if kind.is_symlink()
                        && listing::is_input_folder(&name)
                        && entry.path().is_dir() =>
                {
                    // The files of a folder in this directory count where they are.
                    if !is_target_read(root, &entry.path()) && has_manifests(&entry.path()) {
                        warnings.push(Refusal::FolderLink.warning(&path));
                    }
                }
                _ => {
                    found.insert(path);
                }
            }
        }
        if !ignored {
            folders.extend(below);
            diagnostics.extend(warnings);
        }
    }
    found
}

/// The content of a file, and the way to it if it is a link.
type Content = (Vec<u8>, Option<Link>);

/// Reads the file at `path`; `None` if it is a link to a folder.
fn read_file(root: &Path, path: &str) -> Result<Option<Content>, Refusal> {
    links::named(path)?;
    let mut link = None;
    if let Some(EntryKind::Link(target)) = entry_at(&root.join(path)) {
        link = links::follow(path, &target, |path| entry_at(&root.join(path)))?;
        if link.is_none() {
            return Ok(None);
        }
    }
    let target = root.join(link.as_ref().map_or(path, Link::target));
    let unreadable =
        |error: io::Error| Refusal::Unreadable(format!("cannot read this file: {error}"));
    // Reading a pipe or a device may block for ever.
    if !fs::metadata(&target).map_err(unreadable)?.is_file() {
        return Err(Refusal::Unreadable("this is not a regular file".to_owned()));
    }
    let mut text = Vec::new();
    let limit = MAX_FILE_BYTES as u64 + 1;
    fs::File::open(&target)
        .map_err(unreadable)?
        .take(limit)
        .read_to_end(&mut text)
        .map_err(unreadable)?;
    Ok(Some((text, link)))
}

fn entry_at(path: &Path) -> Option<EntryKind> {
    match fs::symlink_metadata(path) {
        Ok(data) if data.is_dir() => Some(EntryKind::Folder),
        Ok(data) if data.is_symlink() => {
            Some(EntryKind::Link(fs::read_link(path).ok()?.to_string_lossy().into_owned()))
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        // A permission error is reported when the file is read.
        Ok(_) | Err(_) => Some(EntryKind::File),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    fn write(root: &Path, path: &str, text: &str) {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn paths(listing: &Listing) -> Vec<&str> {
        listing.files.iter().map(|file| file.path.as_str()).collect()
    }

    #[test]
    fn non_utf8_paths_are_findings_and_submodules_are_skipped() {
        use std::os::unix::ffi::OsStrExt as _;
        let root = tempfile::tempdir().unwrap();
        write(root.path(), "ok.yaml", "apiVersion: v1");
        write(root.path(), "module/.git", "gitdir: ../.git/modules/module");
        write(root.path(), "module/a.yaml", "kind: Nonsense");
        write(root.path(), ".git/HEAD", "ref: refs/heads/main");
        write(root.path(), "clone/.git/HEAD", "ref: refs/heads/main");
        write(root.path(), "clone/a.yaml", "kind: Nonsense");
        fs::write(root.path().join(std::ffi::OsStr::from_bytes(b"b\xe4d.yaml")), "apiVersion: v1")
            .unwrap();
        let listing = read(root.path());
        assert_eq!(paths(&listing), ["ok.yaml"]);
        let findings: Vec<_> = listing.diagnostics.iter().map(ToString::to_string).collect();
        assert_eq!(findings, ["b\u{fffd}d.yaml:1:1: error[RV0108]: this path is not UTF-8"]);
        // In a directory that is no repository, a clone is an ordinary folder.
        fs::remove_dir_all(root.path().join(".git")).unwrap();
        assert_eq!(paths(&read(root.path())), ["clone/a.yaml", "ok.yaml"]);
    }

    #[test]
    fn links_that_leave_the_directory_are_refused() {
        let outside = tempfile::tempdir().unwrap();
        write(outside.path(), "secret.yaml", "a: 1");
        let root = tempfile::tempdir().unwrap();
        write(root.path(), "..data/real.yaml", "apiVersion: v1");
        write(root.path(), "pools/a.yaml", "apiVersion: v1");
        symlink("..data/real.yaml", root.path().join("inside.yaml")).unwrap();
        symlink(outside.path().join("secret.yaml"), root.path().join("out.yaml")).unwrap();
        symlink("nowhere", root.path().join("dangling.yml")).unwrap();
        symlink(root.path(), root.path().join("loop")).unwrap();
        symlink("loop.yaml", root.path().join("loop.yaml")).unwrap();
        let listing = read(root.path());
        assert_eq!(paths(&listing), ["inside.yaml", "pools/a.yaml"]);
        let codes: Vec<_> =
            listing.diagnostics.iter().map(|d| (d.place.file.as_ref(), d.code)).collect();
        assert_eq!(
            codes,
            [
                ("dangling.yml", Code::Unreadable),
                ("loop.yaml", Code::Unreadable),
                ("out.yaml", Code::Link)
            ]
        );
        assert_eq!(listing.load().desired, None);
    }

    #[test]
    fn pipe_does_not_block() {
        let root = tempfile::tempdir().unwrap();
        nix::unistd::mkfifo(&root.path().join("pipe.yaml"), nix::sys::stat::Mode::S_IRWXU).unwrap();
        assert_eq!(read(root.path()).diagnostics[0].code, Code::Unreadable);
    }

    #[test]
    fn root_can_be_a_link_and_ignored_folders_are_skipped() {
        let root = tempfile::tempdir().unwrap();
        write(root.path(), "set-1/a.yaml", "apiVersion: v1");
        write(root.path(), "set-1/charts/.rendezvipignore", "");
        write(root.path(), "set-1/charts/deep/x.yaml", "{{ x }}");
        write(root.path(), "set-1/status/pools/x.yaml", "{{ x }}");
        symlink("set-1", root.path().join("current")).unwrap();
        let listing = read(&root.path().join("current"));
        assert_eq!(paths(&listing), ["a.yaml"]);
        assert_eq!(listing.diagnostics, []);
    }

    #[test]
    fn missing_directory_is_a_finding() {
        let listing = read(Path::new("/nonexistent/vips"));
        assert_eq!(listing.diagnostics[0].code, Code::Unreadable);
    }
}
