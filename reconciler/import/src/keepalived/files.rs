//! Which files an `include` names, on another machine than the one that it was written for.
//!
//! In: a pattern, the folder of the file that the user gave. Out: paths. Not here: the content of
//! the files (`lines`).

use std::path::{Component, Path, PathBuf};

/// The folder in which keepalived.conf lies on the host that uses it.
pub const HOME: &str = "/etc/keepalived";

/// The file that keepalived reads there.
pub const FILE: &str = "/etc/keepalived/keepalived.conf";

/// Maximum number of patterns that braces stand for.
const ALTERNATIVES: usize = 64;

/// Access to files.
pub trait Files {
    /// The text of a file.
    fn read(&self, path: &Path) -> Result<String, String>;
    /// The names in a folder.
    fn list(&self, folder: &Path) -> Vec<String>;
}

/// The files that an absolute pattern names, searched where the given file is. It may be a copy
/// from another host, with the included files beside it or in the folders that they had there.
pub fn beside(files: &dyn Files, home: &Path, pattern: &Path) -> Vec<PathBuf> {
    let Ok(from_root) = pattern.strip_prefix("/") else { return Vec::new() };
    let in_home = pattern.strip_prefix(HOME).ok().map(|inner| home.join(inner));
    let above = home.ancestors().filter(|folder| *folder != Path::new("/"));
    let copied_tree = above.map(|folder| folder.join(from_root));
    // `*.conf` alone would also match the files of other hosts.
    let shortest = if is_pattern(&pattern.to_string_lossy()) { 2 } else { 1 };
    let parts: Vec<_> = from_root.iter().collect();
    let ends = (1..parts.len()).filter(|from| parts.len() - from >= shortest);
    let beside = ends.map(|from| home.join(parts[from..].iter().collect::<PathBuf>()));
    let mut found = in_home.into_iter().chain(copied_tree).chain(beside).map(|pattern| {
        let mut paths = matching(files, &pattern);
        paths.retain(|path| files.read(path).is_ok());
        paths
    });
    found.find(|paths| !paths.is_empty()).unwrap_or_default()
}

/// A folder in which [`beside`] finds what a pattern names.
pub fn folder_beside(home: &Path, pattern: &Path) -> PathBuf {
    let folder = pattern.parent().unwrap_or(Path::new(""));
    let is_here = !folder.is_absolute() || !home.as_os_str().is_empty() && folder.starts_with(home);
    let found = match folder.strip_prefix(HOME) {
        _ if is_here => folder.to_owned(),
        Ok(inner) => home.join(inner),
        Err(_) => home.join(folder.file_name().unwrap_or_default()),
    };
    // `lb1/` and `lb1` are the same folder, and an empty path is this one.
    let found: PathBuf = found.components().collect();
    if found.as_os_str().is_empty() { ".".into() } else { found }
}

/// The path of a found file on the host whose `include` names it by this pattern.
pub fn on_host(pattern: &Path, found: &Path) -> PathBuf {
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
pub fn matching(files: &dyn Files, pattern: &Path) -> Vec<PathBuf> {
    let text = pattern.to_string_lossy();
    let mut found = Vec::new();
    for alternative in alternatives(&text) {
        let mut paths = vec![PathBuf::new()];
        for part in Path::new(&alternative).components() {
            let name = part.as_os_str().to_string_lossy();
            if !(matches!(part, Component::Normal(_)) && is_pattern(&name)) {
                paths.iter_mut().for_each(|path| path.push(part));
                continue;
            }
            let inside = |folder: &PathBuf| {
                let mut names = files.list(folder);
                names.retain(|found| {
                    !found.starts_with('.') && matches(name.as_bytes(), found.as_bytes())
                });
                names.sort();
                names.into_iter().map(|name| folder.join(name)).collect::<Vec<_>>()
            };
            paths = paths.iter().flat_map(inside).collect();
        }
        found.extend(paths);
    }
    found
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

/// The first pair of braces without others in it.
fn innermost(pattern: &str) -> Option<(&str, &str, &str)> {
    let close = pattern.find('}')?;
    let open = pattern[..close].rfind('{')?;
    Some((&pattern[..open], &pattern[open + 1..close], &pattern[close + 1..]))
}

/// Whether a name matches a pattern with `*`, `?` and `[…]`.
fn matches(pattern: &[u8], name: &[u8]) -> bool {
    // The last `*`: its position, and how much of the name it matches.
    let (mut p, mut n, mut star) = (0, 0, None);
    while n < name.len() {
        let taken = match pattern.get(p) {
            Some(b'*') => {
                star = Some((p, n));
                p += 1;
                continue;
            }
            Some(b'[') => class(&pattern[p..], name[n]),
            Some(sign) => (*sign == b'?' || *sign == name[n]).then_some(1),
            None => None,
        };
        match (taken, star) {
            (Some(length), _) => {
                p += length;
                n += 1;
            }
            (None, Some((at, matched))) => {
                star = Some((at, matched + 1));
                p = at + 1;
                n = matched + 1;
            }
            (None, None) => return false,
        }
    }
    pattern[p..].iter().all(|sign| *sign == b'*')
}

/// The length of the class at the beginning of a pattern, if it has this sign.
fn class(pattern: &[u8], sign: u8) -> Option<usize> {
    let end = pattern.iter().skip(2).position(|sign| *sign == b']')? + 2;
    let (negated, inner) = match &pattern[1..end] {
        [b'!' | b'^', rest @ ..] => (true, rest),
        inner => (false, inner),
    };
    let mut has = false;
    let mut rest = inner;
    while let [first, tail @ ..] = rest {
        (has, rest) = match tail {
            [b'-', last, tail @ ..] => (has || (*first..=*last).contains(&sign), tail),
            _ => (has || *first == sign, tail),
        };
    }
    (has != negated).then_some(end + 1)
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
            ("[", "[", false),
        ] {
            assert_eq!(matches(pattern.as_bytes(), name.as_bytes()), wanted, "{pattern} {name}");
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
