//! Makes the status the page that a forge shows for the status branch, without touching a README of
//! the user.
//!
//! In: the tree of a status commit, the URL of its repository. Out: the tree with a `README.md`,
//! and the repository's address in a browser. Not here: the text of the page (`status::files`), the
//! table of several clusters (`neighbours`).
//!
//! A merge of the status branch can be a fast-forward, after which both branches show the same
//! front page. So the status takes the top only in a repository that has no README. Otherwise
//! forges show it in the directory `status/`.

use std::path::Path;

use git2::{Oid, Repository, Tree, TreeEntry};

use rendezvip_manifest::listing::STATUS_FOLDER;
use rendezvip_status::files::SUMMARY;
use rendezvip_types::git_url::{GitUrl, Scheme};

/// The file that forges show below the list of a directory.
pub(crate) const README: &str = "README.md";

/// The first lines of the table of several clusters.
pub(crate) const TABLE_HEAD: &str = "| cluster | status |\n| --- | --- |\n";

/// The directories in which GitHub and Gitea also look for the README of a repository.
const OTHER_PLACES: [&str; 3] = [".github", ".gitea", "docs"];

/// Whether nodes wrote this file of the tree and nobody has edited it. It may have come back
/// through a merge. `folders` are those of the clusters.
pub(crate) fn is_generated(
    repository: &Repository,
    root: &Tree<'_>,
    file: Oid,
    folders: &[String],
) -> bool {
    let summary = |folder: &str| {
        root.get_path(&Path::new(folder).join(STATUS_FOLDER).join(SUMMARY)).map(|it| it.id())
    };
    let is_table = |text: &str| {
        let rows = text.strip_prefix(TABLE_HEAD);
        rows.is_some_and(|rows| {
            rows.lines().all(|row| row.contains(&format!("/{STATUS_FOLDER}/{SUMMARY}) | ")))
        })
    };
    if folders.iter().map(String::as_str).chain([""]).any(|folder| summary(folder) == Ok(file)) {
        return true;
    }
    let Ok(blob) = repository.find_blob(file) else { return false };
    let text = String::from_utf8_lossy(blob.content());
    is_table(&text) || is_path_of_summary(&text)
}

/// Whether the text is the target of a link from [`with_link`].
fn is_path_of_summary(text: &str) -> bool {
    let in_status = Path::new(STATUS_FOLDER).join(SUMMARY);
    text == SUMMARY || (!text.contains(char::is_whitespace) && Path::new(text).ends_with(in_status))
}

/// Whether the user has a README that a forge would show for the repository.
pub(crate) fn is_taken(repository: &Repository, root: &Tree<'_>, folders: &[String]) -> bool {
    let is_readme =
        |entry: &TreeEntry<'_>| entry.name_bytes().to_ascii_lowercase().starts_with(b"readme");
    let is_ours = |entry: &TreeEntry<'_>| {
        entry.name() == Ok(README) && is_generated(repository, root, entry.id(), folders)
    };
    let mut others =
        OTHER_PLACES.iter().filter_map(|name| repository.find_tree(root.get_name(name)?.id()).ok());
    root.iter().any(|entry| is_readme(&entry) && !is_ours(&entry))
        || others.any(|folder| folder.iter().any(|entry| is_readme(&entry)))
}

/// The tree with this page as its `README.md`.
pub(crate) fn with_readme(
    repository: &Repository,
    tree: Option<&Tree<'_>>,
    page: &str,
) -> Result<Oid, git2::Error> {
    let mut builder = repository.treebuilder(tree)?;
    builder.insert(README, repository.blob(page.as_bytes())?, 0o100_644)?;
    builder.write()
}

/// The tree with a symbolic link to `page` as its `README.md`. Unlike a copy, a link is in no diff.
pub(crate) fn with_link(
    repository: &Repository,
    tree: &Tree<'_>,
    page: &str,
) -> Result<Oid, git2::Error> {
    let mut builder = repository.treebuilder(Some(tree))?;
    builder.insert(README, repository.blob(page.as_bytes())?, 0o120_000)?;
    builder.write()
}

/// The address of a repository in a browser. For ssh it is known only at GitHub: a forge of one's
/// own may have any port.
pub(crate) fn web_address(url: &str) -> Option<String> {
    let url = GitUrl::new(url);
    if url.scheme() == Scheme::Ssh && url.host() == "github.com" {
        return Some(url.usual_web_page());
    }
    url.web_page()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn web_address_has_no_secret() {
        for (url, web) in [
            (
                "https://bot:secret@git.example:3000/ops/vips.git",
                Some("https://git.example:3000/ops/vips"),
            ),
            ("git@github.com:ops/vips.git", Some("https://github.com/ops/vips")),
            ("https://git.example/ops/vips?token=secret", None),
            ("ssh://git@git.example:2222/ops/vips.git", None),
            ("/srv/vips.git", None),
        ] {
            assert_eq!(web_address(url).as_deref(), web);
        }
    }
}
