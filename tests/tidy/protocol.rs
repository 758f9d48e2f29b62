//! The parts of the membership protocol import in one direction, and the lease stands alone.

use std::collections::BTreeMap;

use crate::circles::{Module, code_of, imports, module};
use crate::{none, read};

const MEMBERSHIP: &str = "reconciler/membership/src/";

/// The order of the table in `lib.rs`, and the module that joins the parts.
const PARTS: [&str; 8] =
    ["knowledge", "sender", "tuner", "bidder", "alone", "reunion", "proposer", "protocol"];

fn violations(files: &BTreeMap<Module, String>) -> Vec<String> {
    let rank = |file: &Module| PARTS.iter().position(|part| file.starts_with(&module(part)));
    let mut found = Vec::new();
    for (file, targets) in imports(files) {
        let Some(own) = rank(file) else { continue };
        for later in targets.iter().filter_map(rank).filter(|other| *other > own) {
            found.push(format!("{} imports {}", file.join("/"), PARTS[later]));
        }
    }
    found
}

#[test]
fn parts_read_only_those_above_them() {
    let files = code_of(MEMBERSHIP);
    assert!(PARTS.iter().all(|part| files.contains_key(&module(part))), "a part has moved");
    none(&violations(&files), "the protocol's parts differ from the table in its lib.rs");
}

#[test]
fn import_of_a_later_part_is_found() {
    let mut files: BTreeMap<_, _> =
        code_of(MEMBERSHIP).into_keys().map(|file| (file, String::new())).collect();
    files.insert(module("tuner/new.rs"), "use crate::protocol::Protocol;".to_owned());
    assert_eq!(violations(&files), ["tuner/new imports protocol"]);
}

/// An auditor reads that crate by itself.
#[test]
fn lease_depends_only_on_types() {
    let manifest = read("reconciler/lease/Cargo.toml");
    let ours: Vec<&str> = manifest.lines().filter(|line| line.starts_with("rendezvip")).collect();
    assert_eq!(ours, ["rendezvip-types.workspace = true"]);
}
