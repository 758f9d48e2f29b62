//! Selects the files of a tree that are manifests.
//!
//! In: paths relative to the source path, with `/` between the parts, from a directory or a git
//! tree.
//! Out: the paths of manifests, in order. Not here: reading them (`agent`, `cli`).

use std::collections::BTreeSet;

use super::diagnostic::{Code, Diagnostic, Span};

/// A directory with a file of this name is ignored, with all directories below it.
pub const IGNORE_FILE: &str = ".rendezvipignore";
/// The file that `rendezvip render` writes. It is never input.
pub const LOCK_FILE: &str = "placement.lock.yaml";
/// The directory of the status reports. It is never input.
pub const STATUS_FOLDER: &str = "status";

/// Whether a directory with this name may contain manifests.
pub fn is_input_folder(name: &str) -> bool {
    !name.starts_with('.') && name != STATUS_FOLDER
}

/// Whether a file with this path is a manifest, by the path alone.
///
/// It has to end in `.yaml` or `.yml`. No part may begin with a dot, no directory may be called
/// `status`, and `placement.lock.yaml` does not count.
pub fn is_input(path: &str) -> bool {
    let (folders, name) = match path.rsplit_once('/') {
        Some((folders, name)) => (Some(folders), name),
        None => (None, path),
    };
    let yaml = name.ends_with(".yaml") || name.ends_with(".yml");
    yaml && !name.starts_with('.')
        && name != LOCK_FILE
        && folders.is_none_or(|folders| folders.split('/').all(is_input_folder))
}

/// Whether people may take the file with this path for a manifest, though [`is_input`] does not.
/// Windows hides the last extension and keeps capitals, and an extension may have a typing error.
pub fn is_near_miss(path: &str) -> bool {
    let name = path.rsplit_once('/').map_or(path, |(_, name)| name);
    if is_input(path) || name == LOCK_FILE {
        return false;
    }
    let name = name.trim_end().to_ascii_lowercase();
    let name = name.strip_suffix(".txt").unwrap_or(&name);
    let Some((_, extension)) = name.rsplit_once('.') else { return false };
    let is_misspelt =
        ["yaml", "yml"].iter().any(|right| strsim::osa_distance(extension, right) <= 1);
    // An editor's backup such as `web.yaml~` is no typing error.
    let is_word = extension.bytes().all(|byte| byte.is_ascii_alphabetic());
    extension == "json" || (is_misspelt && is_word && extension != "xml")
}

/// The warning for a [`STATUS_FOLDER`] at `path` that contains manifests.
pub fn manifests_in_status(path: &str) -> Diagnostic {
    let message = "no node reads the manifests in a directory named `status`";
    Diagnostic::new(Code::PassedOver, &path.into(), Span::FIRST, message)
        .help("move them into another directory; this name is reserved for the nodes' reports")
}

/// The paths of all manifests in a tree, sorted, each once.
pub fn select<'a>(paths: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let (ignores, others): (Vec<&str>, Vec<&str>) =
        paths.into_iter().partition(|path| path.rsplit('/').next() == Some(IGNORE_FILE));
    outside_ignored(others.into_iter().filter(|path| is_input(path)), ignores)
}

/// The paths that are in no ignored directory, sorted, each once. `ignores` has the paths of all
/// [`IGNORE_FILE`]s.
pub fn outside_ignored<'a, 'b>(
    paths: impl IntoIterator<Item = &'a str>,
    ignores: impl IntoIterator<Item = &'b str>,
) -> Vec<&'a str> {
    let folder = |path: &'b str| path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let ignored: BTreeSet<&str> = ignores.into_iter().map(folder).collect();
    if ignored.contains("") {
        return Vec::new();
    }
    let ancestors = |path: &'a str| path.match_indices('/').map(|(at, _)| &path[..at]);
    let paths: BTreeSet<&str> = paths.into_iter().collect();
    paths
        .into_iter()
        .filter(|path| !ancestors(path).any(|folder| ignored.contains(folder)))
        .collect()
}

/// Whether an entry can be a path within the repository.
pub(crate) fn is_relative(entry: &str) -> bool {
    !entry.is_empty() && !entry.starts_with('/') && !entry.contains(char::is_control)
}

/// Joins `entry` to `folder`, and resolves `.` and `..`. `None` if `entry` is not a relative path.
pub fn target(folder: &str, entry: &str) -> Option<String> {
    if !is_relative(entry) {
        return None;
    }
    let mut parts: Vec<&str> = Vec::new();
    for part in folder.split('/').chain(entry.split('/')) {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => _ = parts.pop(),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_visible_yaml_counts() {
        for good in [
            "a.yaml",
            "a.yml",
            "pools/deep/er/a.yaml",
            "status.yaml",
            "statuses/a.yaml",
            "a b/ü.yaml",
        ] {
            assert!(is_input(good), "{good}");
        }
        for bad in [
            "a.yaml.bak",
            "README.md",
            "yaml",
            ".a.yaml",
            ".github/a.yaml",
            "x/.y/a.yaml",
            "status/pools/web.yaml",
            "x/status/a.yaml",
            "placement.lock.yaml",
            "x/placement.lock.yaml",
            "a.YAML",
            ".yaml",
        ] {
            assert!(!is_input(bad), "{bad}");
        }
    }

    #[test]
    fn similar_names_are_noticed() {
        for similar in [
            "a.ymal",
            "a.YAML",
            "x/a.Yml",
            "a.yaml.txt",
            "a.YAML.TXT",
            ".a.yaml",
            "a.json",
            "a.yaml ",
        ] {
            assert!(is_near_miss(similar) && !is_input(similar), "{similar}");
        }
        for other in [
            "a.yaml",
            "a.txt",
            "a.yaml.bak",
            "yaml",
            "a.yaml~",
            "a.xml",
            "placement.lock.yaml",
            "é",
            "._",
            "a.jsonl",
        ] {
            assert!(!is_near_miss(other), "{other}");
        }
    }

    #[test]
    fn ignored_folder_is_left_out() {
        let tree = [
            "b/x.yaml",
            "a.yaml",
            "charts/.rendezvipignore",
            "charts/t/x.yaml",
            "charts2/x.yaml",
            "a.yaml",
        ];
        assert_eq!(select(tree), ["a.yaml", "b/x.yaml", "charts2/x.yaml"]);
        assert!(select([".rendezvipignore", "a.yaml"]).is_empty());
    }
}
