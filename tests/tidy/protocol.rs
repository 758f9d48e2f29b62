//! The parts that time the membership protocol neither see it nor change what it knows of peers.

use std::collections::BTreeMap;

use regex::Regex;

use crate::circles::{Module, code_of, imports, module};
use crate::none;

const MEMBERSHIP: &str = "reconciler/membership/src/";
const PARTS: [&str; 3] = ["adaptive", "multicast", "pacing"];

fn violations(files: &BTreeMap<Module, String>) -> Vec<String> {
    let mutable_peer = Regex::new(r"&(?:'\w+ )?mut (?:BTreeMap<NodeName, )?Peer\b").unwrap();
    let rules = [module("protocol"), module("rule")];
    let mut found = Vec::new();
    for (file, targets) in imports(files) {
        let name = file.join("/");
        if !PARTS.iter().any(|part| name.starts_with(part)) {
            continue;
        }
        if targets.iter().any(|target| rules.iter().any(|rule| target.starts_with(rule))) {
            found.push(format!("{name} sees the rules"));
        }
        if mutable_peer.is_match(&files[file]) {
            found.push(format!("{name} changes a peer"));
        }
    }
    found
}

#[test]
fn parts_cannot_reach_the_safety_rules() {
    let files = code_of(MEMBERSHIP);
    assert!(PARTS.iter().all(|part| files.contains_key(&module(part))), "a part has moved");
    none(&violations(&files), "the protocol's parts differ from docs/internals/source.md");
}

#[test]
fn each_way_to_the_rules_is_found() {
    let cases = [
        ("use crate::protocol::Protocol;", "sees the rules"),
        ("use super::super::rule::Rule;", "sees the rules"),
        ("fn extend(peer: &mut Peer) {}", "changes a peer"),
        ("fn extend(peers: &mut BTreeMap<NodeName, Peer>) {}", "changes a peer"),
    ];
    let mut files: BTreeMap<_, _> =
        code_of(MEMBERSHIP).into_keys().map(|file| (file, String::new())).collect();
    for (code, finding) in cases {
        files.insert(module("pacing/new.rs"), code.to_owned());
        assert_eq!(violations(&files), [format!("pacing/new {finding}")]);
    }
}
