//! The ways to install work: `cargo install --git URL` without a package name, and the examples.

use crate::{files, top};

#[test]
fn flux_example_pins_this_version() {
    let example = std::fs::read_to_string(top().join("packaging/helm/examples/flux.yaml")).unwrap();
    let versions =
        concat!(env!("CARGO_PKG_VERSION_MAJOR"), ".", env!("CARGO_PKG_VERSION_MINOR"), ".x");
    assert!(example.contains(&format!("{{semver: {versions}}}")), "pin {versions} in flux.yaml");
}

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
