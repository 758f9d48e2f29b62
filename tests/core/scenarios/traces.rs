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
    (3, 3, "sha256:f8fb2465705f9d64d9effecde4fc9d1221702a2d136af9dce310e6e81962a474"),
    (3, 4, "sha256:37ff69ae46b0906e9e6c578921b2f22f6488fbaf707c704f52cb1b304dece882"),
    (4, 5, "sha256:e80dc1b1636e3720fc8ff1ffded6aa90ec808b22182828ebcb3d82e3f6098f74"),
    (4, 6, "sha256:2f8118812555fd717098ed6be984fbc82d5e5d9b70357e1309b0b95650ef3a18"),
    (5, 7, "sha256:4a2f1e08db5b126b9cc285e56cf68355c03dc25f0c6808fa9cde28e336ddc187"),
    (5, 8, "sha256:0330fee2385efc6baa5a31979328c1796d9bf21d1761735ee67396d76dc4377a"),
    (6, 9, "sha256:89d56b71c6f4ad0805279f0134773b98eee8384ff22e20f638a6c9863f880898"),
    (7, 10, "sha256:bbfcfa0af16b29a13681676e51afab21939e85785eb93ee055f8c129ab0641b7"),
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
