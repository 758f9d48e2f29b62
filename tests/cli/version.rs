//! `rendezvip --version`, and the build script that finds the commit.

use std::fs;

use git2::{Repository, Signature};

use crate::rendezvip;

#[path = "../../reconciler/cli/build.rs"]
#[allow(dead_code, reason = "only Cargo calls its `main`")]
mod build_script;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Adds an empty commit, and returns its hash.
fn commit(repository: &Repository) -> String {
    let author = Signature::now("A. Operator", "operator@lab.example").unwrap();
    let tree = repository.index().unwrap().write_tree().unwrap();
    let tree = repository.find_tree(tree).unwrap();
    let parent = repository.head().and_then(|head| head.peel_to_commit()).ok();
    let parents: Vec<_> = parent.iter().collect();
    repository.commit(Some("HEAD"), &author, &author, "Empty", &tree, &parents).unwrap().to_string()
}

/// Scripts such as `packaging/build` take the second word of the only line.
#[test]
fn version_is_the_second_word() {
    let output = rendezvip().arg("--version").output().unwrap();
    let printed = String::from_utf8(output.stdout).unwrap();
    assert_eq!(printed, format!("rendezvip {}\n", env!("RENDEZVIP_VERSION_TEXT")));
    assert_eq!(printed.split_whitespace().nth(1), Some(VERSION));
}

#[test]
fn version_follows_the_commit() {
    let top = tempfile::tempdir().unwrap();
    let repository = Repository::init(top.path()).unwrap();
    commit(&repository);
    let watched = build_script::files_of_head(top.path());
    let contents = || watched.iter().map(|file| fs::read(file).unwrap()).collect::<Vec<_>>();
    let before = contents();

    let hash = commit(&repository);
    assert_ne!(contents(), before, "Cargo would not run the script again");
    assert_eq!(build_script::version_text(top.path()), format!("{VERSION} ({})", &hash[..12]));
}

/// Packagers unpack the sources inside a repository of their own.
#[test]
fn unpacked_archive_has_no_commit() {
    let outer = tempfile::tempdir().unwrap();
    commit(&Repository::init(outer.path()).unwrap());
    let top = outer.path().join("rendezvip");
    fs::create_dir(&top).unwrap();
    assert_eq!(build_script::version_text(&top), VERSION);
    assert!(build_script::files_of_head(&top).is_empty());
}
