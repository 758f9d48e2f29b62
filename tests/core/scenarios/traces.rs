//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:6aa2249a56612bb94f9726f7efd6ee057af002ad3b722ffd94f7f793aa122f04"),
    (2, 2, "sha256:944ac95d9cd257c42d6f0a131188209612278e8d114b8ed15135f4c185340bfa"),
    (3, 3, "sha256:78705fe8ffedfc5f473827376a36545dd532a17bfdc6f072d2cc69507d1f36c6"),
    (3, 4, "sha256:37891bac24132a28c5bba8817f32fc003e2e5673c17c3ef4a3aaed34db7d0845"),
    (4, 5, "sha256:fdc762156dc469b9044c36891d2c96da280f0dd5ddccda7aa02d6b33079d8baf"),
    (4, 6, "sha256:86ac9bee657b552dcc8d8758e52badb39a9ff7724c366db4417ee2565fde8778"),
    (5, 7, "sha256:58e9de668e400c33979469afa38db286599abe66b0fd4c10429a218940430721"),
    (5, 8, "sha256:2abe493ee183b982edb6a7ead9495b26499b5fcf1ce4a08fe8b2caeac176d66a"),
    (6, 9, "sha256:de048abac7f939329f7c03a9fbd278dfbfbb98135df73bdcae2ba1f6d5fbe235"),
    (7, 10, "sha256:4fa2a97544431dbcbdcb2800839795ba169ea99b8c5fc7423d8f4fe02952d3e3"),
];

/// A refactoring must leave these as they are. A change that means to alter the protocol's behaviour records new ones.
#[test]
fn simulation_repeats_recorded_traces() {
    let options = |nodes, seed| Options {
        nodes,
        seed,
        span: Duration::from_secs(90),
        stop_at_violation: true,
        ..Options::default()
    };
    let traces = RECORDED.map(|(nodes, seed, _)| (nodes, seed, run(&options(nodes, seed)).trace.to_string()));
    assert_eq!(traces, RECORDED.map(|(nodes, seed, trace)| (nodes, seed, trace.to_owned())));
}
