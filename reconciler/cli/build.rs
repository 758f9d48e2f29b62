//! Passes the text of `rendezvip --version` to the compiler, as `RENDEZVIP_VERSION_TEXT`.

use std::path::{Path, PathBuf};
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    // A development build names no commit. Otherwise each commit would compile all tests again.
    if std::env::var("PROFILE").as_deref() == Ok("debug") {
        println!("cargo::rustc-env=RENDEZVIP_VERSION_TEXT={}", env!("CARGO_PKG_VERSION"));
        return;
    }
    // Cargo runs this script in the directory of the crate.
    let top = Path::new("../..");
    for file in files_of_head(top) {
        println!("cargo::rerun-if-changed={}", file.display());
    }
    println!("cargo::rustc-env=RENDEZVIP_VERSION_TEXT={}", version_text(top));
}

/// The version, followed by the commit if `top` is a clone and git is installed.
pub(crate) fn version_text(top: &Path) -> String {
    let version = env!("CARGO_PKG_VERSION");
    match rev_parse(top, &["--short=12", "HEAD"]) {
        Some(commit) => format!("{version} ({commit})"),
        None => version.to_owned(),
    }
}

/// The files that change when `HEAD` moves to another commit. The reflog is among them, because a
/// branch has no file of its own after `git gc`.
pub(crate) fn files_of_head(top: &Path) -> Vec<PathBuf> {
    let mut names = vec!["HEAD".to_owned(), "logs/HEAD".to_owned(), "reftable".to_owned()];
    names.extend(rev_parse(top, &["--symbolic-full-name", "HEAD"]));
    names
        .iter()
        .filter_map(|name| rev_parse(top, &["--git-path", name]))
        .map(PathBuf::from)
        // A missing file would make Cargo compile the crate again in every build.
        .filter(|file| file.exists())
        .collect()
}

fn rev_parse(top: &Path, arguments: &[&str]) -> Option<String> {
    // Without `--git-dir`, an unpacked archive would get the commit of a repository around it.
    let output = Command::new("git")
        .arg("--git-dir")
        .arg(top.join(".git"))
        .arg("rev-parse")
        .args(arguments)
        .output()
        .ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
