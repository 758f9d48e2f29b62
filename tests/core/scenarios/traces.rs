//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:9e2f4b551a83a84d324f58ba16964b23b00805ea66736a1e70217a235b61f6aa"),
    (2, 2, "sha256:3046f16f1629520e846495597d260b874b2a608c0e53ecadd73da6483fbc6cb5"),
    (3, 3, "sha256:0b507e2d440aee1e0c33225d7a637bb1dc01c83482d212252b8c49ecfe8b8b88"),
    (3, 4, "sha256:73107c1d2bceffa0bff03d355558580480b5cbfcdc29ea7f5277a07b2463eb10"),
    (4, 5, "sha256:9d1fb0dcc62fc76fe26a3c2970520aa06dee1cb5aa829baed849ee2e39e02f29"),
    (4, 6, "sha256:2933b8b6e802c522e4b640eaa2af1b83e77d84fc552984c347bf00896924d0ef"),
    (5, 7, "sha256:64b1304ab442332566bf65f53f2ee604447e66941277e8c74eeb993c5790b9d8"),
    (5, 8, "sha256:e2654d82700e9ff014e541d03a1a65a7bc485b9fd4a562773159541d55cf1e74"),
    (6, 9, "sha256:3a5bce79a2de645c51e587148384636288254abe34e4a769292012401c176c78"),
    (7, 10, "sha256:873fd90874ea40f985a4de7239b7f9c145d06a65ee7d4f927d43d0c5ec0c91bb"),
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
