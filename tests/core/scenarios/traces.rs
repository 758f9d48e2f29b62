//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:a84f101b3f418f594b4825e4844af4423a87969411f6c4174b3474569ddebf56"),
    (2, 2, "sha256:ee25fcfa53bc346cdfdf3e7384614ff7d0fa7e0a8b55fe68322d914af28267c1"),
    (3, 3, "sha256:59deb121e4a8cb470ba6e014554514ad5a88b04cd747589bfd16b2b2673a1dfd"),
    (3, 4, "sha256:d9e683ce4f41f8e13a25ee160fef0fd2dd8b474bf10a2ce907fe1b3f767fb5f8"),
    (4, 5, "sha256:08554ed7340a9e5da315a79a7da0ca7598e4eae4eabae93f57e7ff276b1f7354"),
    (4, 6, "sha256:013c4e4e8a2effb393bd002cb1dfbb04b5be2be502949a0dd4743471df765476"),
    (5, 7, "sha256:4a2f1e08db5b126b9cc285e56cf68355c03dc25f0c6808fa9cde28e336ddc187"),
    (5, 8, "sha256:854888a2a9c965104d423a1af5186af792433f745ba5e2f4faa313f9e0a2b152"),
    (6, 9, "sha256:261104c3d4530725755d5663f3ed873fc21d71816d4cc3b8b24724154c956b03"),
    (7, 10, "sha256:9ba20e09ed543e85644224b9167b7cfa237bfd07587dc72ae4af994f8d0d5873"),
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
