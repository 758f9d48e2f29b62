//! Each guard in docs/internals/guards.md names tests that exist.

use std::collections::BTreeSet;

use regex::Regex;

use crate::{files, none, read};

#[test]
fn guards_name_existing_tests() {
    // A Rust test, a function of tests/rollout, or a case of ansible/tests.
    let definition =
        Regex::new(r"#\[test\]\s+(?:#\[ignore.*\]\s+)?fn (\w+)\(|\bdef (\w+)\(|\bcase: (\w+)")
            .unwrap();
    let mut tests = BTreeSet::new();
    for file in ["reconciler", "tests", "ansible/tests"].into_iter().flat_map(files) {
        tests.extend(
            definition.captures_iter(&file.text).map(|found| found.extract::<1>().1[0].to_owned()),
        );
    }
    let page = read("docs/internals/guards.md");
    let rows: Vec<&str> = page.lines().filter(|line| line.starts_with('|')).skip(2).collect();
    assert!(rows.len() > 20, "only {} guards were found", rows.len());
    let names = rows.iter().flat_map(|row| row.rsplit('|').nth(1).unwrap_or_default().split(','));
    let names = names.map(|name| name.trim().trim_matches('`'));
    let missing: Vec<String> =
        names.filter(|name| !tests.contains(*name)).map(|name| format!("`{name}`")).collect();
    none(&missing, "docs/internals/guards.md names tests that do not exist");
}
