//! Names the build by a digest of the sources that decide, so that a recording tells which build
//! made it.
//!
//! The digest covers the crates in `CRATES` and the versions of their dependencies. A commit would
//! not do, because a tarball and a package have none.

use std::path::{Path, PathBuf};
use std::{env, fs};

/// The crates whose code decides what a step of the engine returns.
const CRATES: [&str; 7] =
    ["announce", "engine", "manifest", "membership", "placement", "types", "wire"];

/// FNV-1a with 64 bits, which needs no dependency.
fn add(digest: u64, bytes: &[u8]) -> u64 {
    bytes
        .iter()
        .fold(digest, |digest, byte| (digest ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3))
}

fn sources(folder: &Path, found: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(folder).expect("the sources can be read").flatten() {
        let path = entry.path();
        if path.is_dir() {
            sources(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            found.push(path);
        }
    }
}

fn main() {
    let root = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").expect("cargo sets it"));
    let mut files = Vec::new();
    for name in CRATES {
        let directory = format!("../{name}/src");
        println!("cargo::rerun-if-changed={directory}");
        sources(&root.join(directory), &mut files);
    }
    files.sort();
    let lock = root.join("../../Cargo.lock");
    if lock.exists() {
        println!("cargo::rerun-if-changed={}", lock.display());
        files.push(lock);
    }
    let digest = files.iter().fold(0xcbf2_9ce4_8422_2325, |digest, path| {
        let name =
            path.strip_prefix(&root).expect("below the crate").to_string_lossy().into_owned();
        add(add(digest, name.as_bytes()), &fs::read(path).expect("a source can be read"))
    });
    println!("cargo::rustc-env=RENDEZVIP_SOURCES={:012x}", digest >> 16);
}
