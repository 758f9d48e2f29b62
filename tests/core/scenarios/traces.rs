//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:872488d3a59882e682ec9c103ea65320bfecfe3c354026b69c365c25359797f3"),
    (2, 2, "sha256:201adff9fad6a5c3a90c3348473351534c1c63798dafc72dbaf73009bd9763be"),
    (3, 3, "sha256:060a7d5ba974c212f2f5ec20e302dfbb971a2755840f5ba8b48bab9784796120"),
    (3, 4, "sha256:d037e4c38f40c5a2414eb7cb5243ed2919106f23193b9cf086998fafba64a4d9"),
    (4, 5, "sha256:3406e07a79f17f8c35271266512072ab44e6b723b3e060d15cc7db044378f41b"),
    (4, 6, "sha256:f0b8598e630c8eb16e03531ac6621f1b6014bc42b7bf84c9c2edd8ef12db1a98"),
    (5, 7, "sha256:672d33406a18c468d348e9edac179a6be694a6c64ea6574befd5f5f3720aa85e"),
    (5, 8, "sha256:464463d00d6891a1115d6691abf5d55c7edbda17c09a589d63796d5c554674ad"),
    (6, 9, "sha256:aae3da65885aa21500a7d38c20a9401a0e6934e7651111385a2abcfd611f909c"),
    (7, 10, "sha256:31e3996b1ed6785ae3c10ce5b5b2d9f82ec4e33955ce4d698ac24f8d74883b3d"),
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
