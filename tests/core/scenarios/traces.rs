//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:71120753d08a908283136357790fdcba676abeca4f9f8f55de1c89dd0b71fcf5"),
    (2, 2, "sha256:c4c1cad1aa2d33d056f95dd71fdca198aa838ebe7586a3c374d0d2e934d9c99d"),
    (3, 3, "sha256:75a296e054baae3971e2bee65bca1fd2c09e67c3cafa5c23c4fcdd9afafb7aab"),
    (3, 4, "sha256:37ff69ae46b0906e9e6c578921b2f22f6488fbaf707c704f52cb1b304dece882"),
    (4, 5, "sha256:e182e4dc279930c01b44f85479e8aa9d1f72338b262f8e7d5fffe421b7f467e0"),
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
