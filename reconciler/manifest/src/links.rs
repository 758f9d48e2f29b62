//! Finds the file to which a symbolic link among the manifests leads.
//!
//! In: the link, and a lookup of paths, on disk or in a commit. Out: the file's own path, or a
//! [`Refusal`].
//! Not here: which paths count (`listing`), reading anything (`agent`).
//!
//! A directory and its commit must declare the same, so one rule holds for both. A link counts as
//! its target file if every step on the way stays inside the source directory.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, Diagnostic, Span, quoted};

/// Maximum number of links for one path, as in the kernel (MAXSYMLINKS, include/linux/namei.h).
const MAX_LINKS: usize = 40;

/// The type of the entry at a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EntryKind {
    /// An entry that is neither a directory nor a link.
    File,
    /// A directory.
    Folder,
    /// A symbolic link and its target.
    Link(String),
}

/// A symbolic link that leads to a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Link {
    /// The path of the link.
    pub path: String,
    /// The paths that decide its content: those of further links, and last that of the file.
    pub passes: Vec<String>,
}

impl Link {
    /// The path of the file.
    pub fn target(&self) -> &str {
        self.passes.last().unwrap_or(&self.path)
    }

    /// The same link, with all paths as another directory sees them.
    #[must_use]
    pub fn seen(&self, seen: impl Fn(&str) -> String) -> Self {
        Self { path: seen(&self.path), passes: self.passes.iter().map(|it| seen(it)).collect() }
    }
}

/// Why a file with the name of a manifest cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Its path is not UTF-8, so no message can name it.
    Name,
    /// A link leaves the directory, to this target.
    Outside(String),
    /// A link leads to this target, which does not exist.
    Nowhere(String),
    /// A link leads to itself.
    Loop,
    /// Reading the file fails, for this reason.
    Unreadable(String),
    /// A directory is a submodule, whose files are in another repository.
    Submodule,
    /// A link leads to a directory.
    FolderLink,
    /// The name only resembles that of a manifest.
    Spelling,
    /// The repository holds only a substitute, which this program replaces in a checkout.
    Filtered(Filter),
    /// The file has lost its manifests. If it is in git, this commit still had them.
    Overwritten(Option<String>),
}

/// A program that keeps the content of files out of the repository, or unreadable in it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Filter {
    /// git LFS stores files on another server.
    Lfs,
    /// git-crypt encrypts them.
    Crypt,
}

impl Filter {
    /// The filter that left this content in the repository (git-lfs, docs/spec.md; git-crypt,
    /// commands.cpp).
    pub fn of(blob: &[u8]) -> Option<Self> {
        let starts = [
            (Self::Lfs, &b"version https://git-lfs.github.com/spec/"[..]),
            (Self::Crypt, b"\0GITCRYPT\0"),
        ];
        starts.into_iter().find(|(_, start)| blob.starts_with(start)).map(|(filter, _)| filter)
    }

    /// The filter with this name in `.gitattributes`.
    pub fn named(attribute: &str) -> Option<Self> {
        match attribute {
            "lfs" => Some(Self::Lfs),
            "git-crypt" => Some(Self::Crypt),
            _ => None,
        }
    }
}

impl Refusal {
    /// The finding at `path`.
    pub fn at(&self, path: &str) -> Diagnostic {
        let (code, message, help) = match self {
            Self::Name => (Code::Unreadable, "this path is not UTF-8".to_owned(), "rename the file or its directory"),
            Self::Outside(target) => (
                Code::Link,
                format!("a symbolic link leads out of the directory, to {}", quoted(target)),
                "put the file itself here; the repository does not control files outside it",
            ),
            Self::Nowhere(target) => (
                Code::Unreadable,
                format!("a symbolic link leads to {}, which is not there", quoted(target)),
                "put the file there, or remove the link",
            ),
            Self::Loop => (Code::Unreadable, "a symbolic link leads back to itself".to_owned(), "remove it"),
            Self::Unreadable(why) => {
                (Code::Unreadable, why.clone(), "manifests must be regular files that this user can read")
            }
            Self::Submodule => (
                Code::Unreadable,
                "this directory is a submodule, whose files no node reads".to_owned(),
                "keep the manifests in this repository itself",
            ),
            Self::FolderLink => (
                Code::Unreadable,
                "this symbolic link leads to a directory, which no node follows".to_owned(),
                "put the directory itself here, or a link to each file",
            ),
            Self::Spelling => (
                Code::Unreadable,
                "no node reads this file: its name has to end in `.yaml`, and must not begin with a dot".to_owned(),
                "rename it, or remove it",
            ),
            Self::Filtered(Filter::Lfs) => (
                Code::Unreadable,
                "git LFS keeps this file outside of the repository, where no node reads it".to_owned(),
                "move another program's file into a directory with a `.rendezvipignore`; for a manifest, `git lfs untrack` its pattern, run `git add --renormalize .`, and commit",
            ),
            Self::Filtered(Filter::Crypt) => (
                Code::Unreadable,
                "git-crypt encrypts this file, and no node has its key".to_owned(),
                "move another program's file into a directory with a `.rendezvipignore`; a manifest needs a path that git-crypt does not cover",
            ),
            Self::Overwritten(commit) => (
                Code::Overwritten,
                match commit {
                    Some(commit) => {
                        format!("this file held a manifest in commit {commit}, and has none now")
                    }
                    None => "this file held a manifest, and has none now".to_owned(),
                },
                "restore the manifest; to remove what it declared, delete or rename the file",
            ),
        };
        Diagnostic::new(code, &Arc::from(path), Span::FIRST, message).help(help)
    }

    /// The finding at `path` as a warning, for a file that may be meant to be left out.
    pub fn warning(&self, path: &str) -> Diagnostic {
        let Diagnostic { place, message, help, .. } = self.at(path);
        Diagnostic { help, ..Diagnostic::new(Code::PassedOver, &place.file, place.span, message) }
    }
}

/// Whether this path is UTF-8. If not, a lossy conversion has left its replacement character in it.
pub fn named(path: &str) -> Result<(), Refusal> {
    if path.contains(char::REPLACEMENT_CHARACTER) { Err(Refusal::Name) } else { Ok(()) }
}

/// The way to the file to which the link at `path` with this `target` leads; `None` for a
/// directory. `look` returns the type of the entry at a path without links in its directories.
pub fn follow(
    path: &str,
    target: &str,
    look: impl Fn(&str) -> Option<EntryKind>,
) -> Result<Option<Link>, Refusal> {
    let outside = || Refusal::Outside(target.to_owned());
    let nowhere = || Refusal::Nowhere(target.to_owned());
    // The current directory, and the remaining steps in reverse order.
    let mut here: Vec<String> = path.split('/').map(str::to_owned).collect();
    here.pop();
    let mut ahead = Vec::new();
    let mut link = Some(target.to_owned());
    let mut passes = Vec::new();
    loop {
        if let Some(target) = link.take() {
            if passes.len() >= MAX_LINKS {
                return Err(Refusal::Loop);
            }
            if target.starts_with('/') {
                return Err(outside());
            }
            ahead.extend(target.split('/').rev().map(str::to_owned));
        }
        let Some(step) = ahead.pop() else { return Ok(None) };
        match step.as_str() {
            "" | "." => continue,
            ".." => {
                here.pop().ok_or_else(outside)?;
                continue;
            }
            _ => here.push(step),
        }
        match look(&here.join("/")).ok_or_else(nowhere)? {
            EntryKind::Folder => {}
            EntryKind::File if ahead.is_empty() => {
                passes.push(here.join("/"));
                return Ok(Some(Link { path: path.to_owned(), passes }));
            }
            EntryKind::File => return Err(nowhere()),
            EntryKind::Link(target) => {
                passes.push(here.join("/"));
                here.pop();
                link = Some(target);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A tree as lines of `path`, `path/` or `path -> target`.
    fn follow_in(tree: &str, path: &str) -> Result<Option<String>, Refusal> {
        let look = |path: &str| {
            tree.lines().map(str::trim).find_map(|line| match line.split_once(" -> ") {
                Some((link, to)) => (link == path).then(|| EntryKind::Link(to.to_owned())),
                None if line.strip_suffix('/') == Some(path) => Some(EntryKind::Folder),
                None => (line == path).then_some(EntryKind::File),
            })
        };
        match look(path) {
            Some(EntryKind::Link(target)) => {
                Ok(follow(path, &target, look)?.map(|link| link.target().to_owned()))
            }
            other => panic!("{path} is {other:?}"),
        }
    }

    #[test]
    fn link_inside_directory_is_followed() {
        // The layout of a mounted ConfigMap.
        let tree = "..data -> ..2026/
                    ..2026/
                    ..2026/web.yaml
                    web.yaml -> ..data/web.yaml
                    pools/
                    pools/up.yaml -> .././pools//../web.yaml
                    pools/folder.yaml -> ../pools";
        let found = |path: &str| follow_in(tree, path);
        assert_eq!(found("web.yaml"), Ok(Some("..2026/web.yaml".to_owned())));
        assert_eq!(found("pools/up.yaml"), Ok(Some("..2026/web.yaml".to_owned())));
        assert_eq!(found("pools/folder.yaml"), Ok(None));
    }

    #[test]
    fn outside_or_broken_link_is_refused() {
        let tree = "absolute.yaml -> /etc/hostname
                    above.yaml -> ../vips/plain.yaml
                    gone.yaml -> nowhere
                    through.yaml -> plain.yaml/x
                    loop.yaml -> loop.yaml
                    plain.yaml";
        for (path, refusal) in [
            ("absolute.yaml", Refusal::Outside("/etc/hostname".to_owned())),
            ("above.yaml", Refusal::Outside("../vips/plain.yaml".to_owned())),
            ("gone.yaml", Refusal::Nowhere("nowhere".to_owned())),
            ("through.yaml", Refusal::Nowhere("plain.yaml/x".to_owned())),
            ("loop.yaml", Refusal::Loop),
        ] {
            assert_eq!(follow_in(tree, path), Err(refusal), "{path}");
        }
    }
}
