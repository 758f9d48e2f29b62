//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:db5f1cd422bc8705f69d28234ea05167b8e92295d351a9039821faea2bffb410"),
    (2, 2, "sha256:319747279c1da0c2fb6370faf426249279df17918d656ce1daeb888c0a24c8b0"),
    (3, 3, "sha256:3807fae2aad485a7dc710154515397e5abcdbcd519e1f0e12b1ab283ab51bbe1"),
    (3, 4, "sha256:9248095a7e922d4935e9876f303262ea87516f28feb04a701456560aaab50e5c"),
    (4, 5, "sha256:7551f949dd3b0b3f8fa66a8c031db2659215fea3f55b9498d311992662a0a66f"),
    (4, 6, "sha256:d98247621ff5a0639a397bf561a979eb9ded5edcd1563d8865fe3b4d865fc682"),
    (5, 7, "sha256:8dbe5abe2eb39d1a0e5f4fa2cdc834675a7a4baa3f35eb90b12a986d73a1cc4b"),
    (5, 8, "sha256:af35e623ee06d5f423609e002fa1e0ace572ba965b96f26a5034c4b936489ad4"),
    (6, 9, "sha256:882958ab75d2bb6b38aa8a11cdf525f42828a63e0c02df515e06edc9847332d1"),
    (7, 10, "sha256:2e2a3db40bd0bc46525317c0e5b9e50ea155dbe953c8e3f2f0629de6ce7698d4"),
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
