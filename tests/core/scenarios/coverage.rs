//! The simulator's world has every event of the engine and every field of a pool.

use std::collections::BTreeSet;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_manifest::desired::Pool;
use rendezvip_membership::timing::MANY_PEERS;
use rendezvip_sim::{Options, draw_commits, run};

/// Runs with all faults. They also judge pools that a commit has changed.
#[test]
#[ignore = "long: needs much simulated time"]
fn every_event_is_simulated() {
    // serde lists all variants when it meets an unknown one.
    let error = serde_json::from_str::<Event>("\"\"").unwrap_err().to_string();
    let mut missing: BTreeSet<&str> = error.split('`').skip(3).step_by(2).collect();
    assert!(missing.len() > 15, "{missing:?}");
    let mut has_judged_a_change = false;
    for seed in 1..=30 {
        let mut options = Options { seed, span: Duration::from_secs(300), ..Options::default() };
        if missing.contains("Backlog") {
            options.nodes = MANY_PEERS + 1;
        }
        let report = run(&options);
        for event in &report.events {
            missing.remove(format!("{event:?}").split([' ', '(']).next().unwrap());
        }
        has_judged_a_change |=
            report.judged.windows(2).any(|pair| pair[0].desired.pools != pair[1].desired.pools);
        if missing.is_empty() && has_judged_a_change {
            return;
        }
    }
    panic!("never in a simulation: {missing:?}; a changed pool was judged: {has_judged_a_change}");
}

/// The name and the value of each field.
fn fields(pool: &Pool) -> BTreeSet<(String, String)> {
    let text =
        format!("{pool:#?}").replace("\n     ", "").replace("\n    ]", "]").replace("\n    }", "}");
    let fields = text.lines().filter_map(|line| line.trim().split_once(": "));
    fields.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// The simulator's commits give each field another value than its default.
#[test]
fn every_field_of_a_pool_is_simulated() {
    let default = fields(&Pool::default());
    let mut missing: BTreeSet<&str> = default.iter().map(|(name, _)| name.as_str()).collect();
    assert!(missing.len() > 15, "{missing:?}");
    // No engine gets these texts.
    missing.remove("about");
    missing.remove("names");
    for generation in draw_commits(&Options::default()).take(2_000) {
        for pool in generation.desired.pools.values() {
            for (name, _) in fields(pool).difference(&default) {
                missing.remove(name.as_str());
            }
        }
    }
    assert!(missing.is_empty(), "never in a simulated commit: {missing:?}");
}
