//! The parts of the engine form no cycle, and none sees the engine or changes another part.
//!
//! A call on `self` needs no import. So the import graph is complete only while all methods of a
//! type are in one file, which this test checks too.

use std::collections::BTreeMap;

use regex::Regex;

use crate::circles::{Module, code_of, imports, module};
use crate::none;

const ENGINE: &str = "reconciler/engine/src/";

/// Each part, and the parts that it may read. `context` lends the first three.
const PARTS: [(&str, &[&str]); 6] = [
    ("cluster", &[]),
    ("health", &["cluster"]),
    ("ownership", &["cluster", "health"]),
    ("context", &["cluster", "health", "ownership"]),
    ("datapath", &["cluster", "health", "ownership", "context"]),
    ("advertiser", &["cluster", "health", "ownership", "context"]),
];

fn part_of(file: &Module) -> Option<(&'static str, &'static [&'static str])> {
    let part = file.first()?;
    PARTS.into_iter().find(|(name, _)| name == part)
}

fn violations(files: &BTreeMap<Module, String>) -> Vec<String> {
    let engine = Regex::new(r"(?m)^[^/\n]*\bEngine\b").unwrap();
    let mutable_part =
        Regex::new(r"&(?:'\w+ )?mut (Cluster|Health|Ownership|Datapath|Advertiser)\b").unwrap();
    let methods = Regex::new(r"(?m)^impl(?:<[^>]*>)? (\w+)(?:<[^>]*>)? \{").unwrap();
    let mut found = Vec::new();
    for (file, targets) in imports(files) {
        let name = file.join("/");
        let code = &files[file];
        for hit in methods.captures_iter(code) {
            if !["struct", "enum"].iter().any(|kind| code.contains(&format!("{kind} {}", &hit[1])))
            {
                found.push(format!("{name} adds methods to {}", &hit[1]));
            }
        }
        let Some((part, readable)) = part_of(file) else { continue };
        for (other, _) in targets.iter().filter_map(part_of) {
            if other != part && !readable.contains(&other) {
                found.push(format!("{name} reads {other}"));
            }
        }
        if engine.is_match(code) {
            found.push(format!("{name} sees the engine"));
        }
        for hit in mutable_part.captures_iter(code) {
            found.push(format!("{name} changes {}", &hit[1]));
        }
    }
    found
}

#[test]
fn parts_keep_their_borders() {
    none(&violations(&code_of(ENGINE)), "the engine's parts differ from docs/internals/source.md");
}

#[test]
fn each_crossed_border_is_found() {
    let cases = [
        ("use crate::ownership::Ownership;", "reads ownership"),
        ("use super::super::context::Context;", "reads context"),
        ("fn judge(engine: &Engine) {}", "sees the engine"),
        ("fn judge(cluster: &mut Cluster) {}", "changes Cluster"),
        ("impl Health {}", "adds methods to Health"),
    ];
    let mut files: BTreeMap<_, _> =
        code_of(ENGINE).into_keys().map(|file| (file, String::new())).collect();
    for (code, finding) in cases {
        files.insert(module("health/new.rs"), code.to_owned());
        assert_eq!(violations(&files), [format!("health/new {finding}")]);
    }
}
