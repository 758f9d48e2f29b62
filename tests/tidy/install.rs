//! `cargo install --git URL` works without a package name.

use crate::{files, top};

/// Cargo searches the repository for packages, also outside the workspace, and skips hidden folders
/// only. If it finds two with binaries, it refuses to choose.
#[test]
fn one_package_has_binaries() {
    let is_hidden = |path: &str| path.split('/').any(|part| part.starts_with('.'));
    let manifests = files("")
        .into_iter()
        .filter(|file| file.path.ends_with("Cargo.toml") && !is_hidden(&file.path));
    let with_binaries: Vec<String> = manifests
        .filter(|manifest| {
            let folder = top().join(&manifest.path).parent().expect("a folder").join("src");
            manifest.text.contains("[[bin]]")
                || folder.join("main.rs").exists()
                || folder.join("bin").exists()
        })
        .map(|manifest| manifest.path)
        .collect();
    assert_eq!(with_binaries, ["reconciler/cli/Cargo.toml"]);
}
