//! Stubs, disabled tests and paths of a developer's machine.

use regex::Regex;

use crate::{files, none, sources};

#[test]
fn no_stubs_or_disabled_tests() {
    // Built from parts, so that this file does not match.
    let words = ["todo!", "unimplemented!", "dbg!", r"#\[ignore", "TODO", "FIXME", r"\bXXX\b"];
    let stub = Regex::new(&words.map(|word| format!("(?:{word})")).join("|")).unwrap();
    let mut found = Vec::new();
    for file in ["reconciler", "tests", "bench", ".fuzz"].into_iter().flat_map(sources) {
        for (at, line) in file.text.lines().enumerate() {
            let is_long_test = line.trim_start().starts_with("#[ignore = \"long: ");
            if stub.is_match(line) && !is_long_test && file.path != "tests/tidy/leftovers.rs" {
                found.push(format!("{}:{}: {}", file.path, at + 1, line.trim()));
            }
        }
    }
    none(&found, "stubs and disabled tests");
}

#[test]
fn no_local_paths() {
    let path =
        Regex::new(&format!("(?:^|[^a-z./])/(?:{})/[a-z.]", ["work", "root", "home"].join("|")))
            .unwrap();
    assert!(
        path.is_match(&format!("cd /{}/me", "home"))
            && !path.is_match("https://git.example/work/vips.git")
    );
    let mut found = Vec::new();
    for file in files("") {
        for (at, line) in file.text.lines().enumerate() {
            if path.is_match(line) {
                found.push(format!("{}:{}: {}", file.path, at + 1, line.trim()));
            }
        }
    }
    none(&found, "paths that exist only on one machine");
}
