//! Ends a run of `cargo test` with the number of tests that could not run, and the reasons. The
//! test harness counts these tests as passed.
//!
//! Cargo sorts test binaries by package and name, so this one runs last.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

mod skip_list;

fn main() {
    let Some(path) = skip_list::path() else { return };
    let Ok(list) = fs::read_to_string(&path) else { return };
    let mut tests = BTreeSet::new();
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (test, reason) in list.lines().filter_map(|line| line.split_once('\t')) {
        if tests.insert(test) {
            *counts.entry(reason).or_default() += 1;
        }
    }
    println!("\nSKIPPED: {} of the tests above, although they count as passed", tests.len());
    for (reason, count) in counts {
        println!("{count:>6}  {reason}");
    }
    println!("Their names are in {}\n", path.display());
}
