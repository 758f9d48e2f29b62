//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:3bad70e9dffd5bf4ed53ed92324a303a9a7b3d46cdd00f871f067f7111f9488a"),
    (2, 2, "sha256:944ac95d9cd257c42d6f0a131188209612278e8d114b8ed15135f4c185340bfa"),
    (3, 3, "sha256:33afa6f1868f5370154cfdd1adfbc8ba4d0a8967d34959335c003fed3102548c"),
    (3, 4, "sha256:37891bac24132a28c5bba8817f32fc003e2e5673c17c3ef4a3aaed34db7d0845"),
    (4, 5, "sha256:13821c7ef73df850461555480e308fd1a60d1d888c38cf487393e97224a83561"),
    (4, 6, "sha256:4a40bf0728aa6bc3d9f2c5937884aaa79a49dbd17854db4ee3030f67db117aea"),
    (5, 7, "sha256:2644ebe70bb2c0ade48da6a87261107ef942fa757320d716d09bbbc36f33673d"),
    (5, 8, "sha256:7ab6cda44eaa01c8cf4cac868f3f4a839947e63433e362feb79bdade59e3f464"),
    (6, 9, "sha256:9d74ff97609a37a0ecf6371e25f96bd3e4a4fe3288b79f1277119615a8c4c845"),
    (7, 10, "sha256:d8d891d02d03a4e0b8d108ab19d8351670de9ab595559d4a17e044733516fdce"),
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
