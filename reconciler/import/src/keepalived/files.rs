//! Finds the files of an `include`. The import usually runs on a workstation, where the copies have
//! other paths than on their host.

use std::path::{Path, PathBuf};

use glob::Pattern;

/// The directory of keepalived.conf on a host.
pub(crate) const HOME: &str = "/etc/keepalived";

/// The file that keepalived reads there.
pub(crate) const FILE: &str = "/etc/keepalived/keepalived.conf";

/// Maximum number of patterns that braces stand for.
const ALTERNATIVES: usize = 64;

/// Access to files.
pub trait Files {
    /// The text of a file.
    fn read(&self, path: &Path) -> Result<String, String>;
    /// The names in a folder.
    fn list(&self, folder: &Path) -> Vec<String>;
}

/// The copies of the files that an absolute pattern names. `home` is the directory of the copied
/// keepalived.conf.
pub(crate) fn beside(files: &dyn Files, home: &Path, pattern: &Path) -> Vec<PathBuf> {
    for candidate in patterns_of_copies(home, pattern) {
        let mut paths = matching(files, &candidate);
        paths.retain(|path| files.read(path).is_ok());
        if !paths.is_empty() {
            return paths;
        }
    }
    Vec::new()
}

/// The places where a user may have put the copies, the likeliest first.
fn patterns_of_copies(home: &Path, pattern: &Path) -> Vec<PathBuf> {
    let Ok(from_root) = pattern.strip_prefix("/") else { return Vec::new() };
    let mut patterns = Vec::new();
    // The user copied /etc/keepalived.
    if let Ok(inner) = pattern.strip_prefix(HOME) {
        patterns.push(home.join(inner));
    }
    // The user copied the files with their whole paths.
    for directory in home.ancestors().filter(|directory| *directory != Path::new("/")) {
        patterns.push(directory.join(from_root));
    }
    // The user kept only the end of each path. `*.conf` alone would match other hosts' files too.
    let fewest_parts = if is_pattern(&pattern.to_string_lossy()) { 2 } else { 1 };
    let parts: Vec<_> = from_root.iter().collect();
    for kept in (fewest_parts..parts.len()).rev() {
        let end: PathBuf = parts[parts.len() - kept..].iter().collect();
        patterns.push(home.join(end));
    }
    patterns
}

/// A folder in which [`beside`] finds what a pattern names.
pub(crate) fn folder_beside(home: &Path, pattern: &Path) -> PathBuf {
    let folder = pattern.parent().unwrap_or(Path::new(""));
    let is_below_home = !home.as_os_str().is_empty() && folder.starts_with(home);
    let found = if folder.is_relative() || is_below_home {
        folder.to_owned()
    } else if let Ok(inner) = folder.strip_prefix(HOME) {
        home.join(inner)
    } else {
        home.join(folder.file_name().unwrap_or_default())
    };
    // `lb1/` and `lb1` are the same folder, and an empty path is this one.
    let found: PathBuf = found.components().collect();
    if found.as_os_str().is_empty() { ".".into() } else { found }
}

/// The path of a found file on the host whose `include` names it by this pattern.
pub(crate) fn on_host(pattern: &Path, found: &Path) -> PathBuf {
    let mut found = found.iter().rev();
    let mut parts: Vec<_> = Vec::new();
    for part in pattern.iter().rev() {
        let own = found.next().unwrap_or(part);
        parts.push(if is_pattern(&part.to_string_lossy()) { own } else { part });
    }
    parts.into_iter().rev().collect()
}

/// The paths that match a pattern with `*`, `?`, `[…]` and `{…,…}`, as glob(7) has them. A path
/// without these signs is returned as it is.
pub(crate) fn matching(files: &dyn Files, pattern: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for alternative in alternatives(&pattern.to_string_lossy()) {
        let mut paths = vec![PathBuf::new()];
        for part in Path::new(&alternative) {
            let part = part.to_string_lossy();
            paths = paths.iter().flat_map(|directory| entries(files, directory, &part)).collect();
        }
        found.extend(paths);
    }
    found
}

/// The entries of a directory that one part of a pattern names, in alphabetical order.
fn entries(files: &dyn Files, directory: &Path, part: &str) -> Vec<PathBuf> {
    if !is_pattern(part) {
        return vec![directory.join(part)];
    }
    let mut names = files.list(directory);
    names.retain(|name| matches(part, name));
    names.sort();
    names.iter().map(|name| directory.join(name)).collect()
}

fn is_pattern(text: &str) -> bool {
    text.contains(['*', '?', '[', '{'])
}

/// The patterns that one with braces stands for.
fn alternatives(pattern: &str) -> Vec<String> {
    let mut done = Vec::new();
    let mut left = vec![pattern.to_owned()];
    while let Some(next) = left.pop() {
        match innermost(&next) {
            Some((before, choices, after)) if left.len() + done.len() < ALTERNATIVES => {
                left.extend(
                    choices.split(',').rev().map(|choice| format!("{before}{choice}{after}")),
                );
            }
            // An inner pair of braces repeats what is beside it.
            _ if done.contains(&next) => {}
            _ => done.push(next),
        }
    }
    done
}

/// The text before, inside and after the first pair of braces that contains no other braces.
fn innermost(pattern: &str) -> Option<(&str, &str, &str)> {
    let close = pattern.find('}')?;
    let open = pattern[..close].rfind('{')?;
    Some((&pattern[..open], &pattern[open + 1..close], &pattern[close + 1..]))
}

/// Whether a file name matches a pattern of glob(3), which keepalived calls.
fn matches(pattern: &str, name: &str) -> bool {
    if name.starts_with('.') && !pattern.starts_with('.') {
        return false;
    }
    // Unlike the `glob` crate, glibc reads `[^` as `[!`, and `**` as `*`.
    let mut signs: Vec<char> = pattern.replace("[^", "[!").chars().collect();
    signs.dedup_by(|next, previous| *next == '*' && *previous == '*');
    match Pattern::new(&String::from_iter(signs)) {
        Ok(parsed) => parsed.matches(name),
        Err(_) => pattern == name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_a_shell() {
        for (pattern, name, wanted) in [
            ("*.conf", "web.conf", true),
            ("*.conf", "web.conf.bak", false),
            ("vip-[0-9][!a].conf", "vip-42.conf", true),
            ("vip-[0-9].conf", "vip-x.conf", false),
            ("a*b?c", "axxbyc", true),
            ("[", "[", true),
            ("[^a].conf", "b.conf", true),
            ("[^a].conf", "a.conf", false),
            ("**.conf", "web.conf", true),
            ("*", ".web.conf.before", false),
            (".*.conf", ".web.conf", true),
        ] {
            assert_eq!(matches(pattern, name), wanted, "{pattern} {name}");
        }
        assert_eq!(alternatives("a/{b,{c,d}e}.conf"), ["a/b.conf", "a/ce.conf", "a/de.conf"]);
        assert_eq!(alternatives("a}b{"), ["a}b{"]);
    }

    #[test]
    fn found_files_have_a_path_on_their_host() {
        for (pattern, found, wanted) in [
            (
                "/etc/keepalived/conf.d/*.conf",
                "lb1/conf.d/web.conf",
                "/etc/keepalived/conf.d/web.conf",
            ),
            ("/opt/{a,b}/*.conf", "b/web.conf", "/opt/b/web.conf"),
            ("/opt/ha/web.conf", "web.conf", "/opt/ha/web.conf"),
        ] {
            assert_eq!(on_host(Path::new(pattern), Path::new(found)), Path::new(wanted));
        }
    }
}
