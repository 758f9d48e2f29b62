//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:0c7f981c162aa2bbc54e409aacfeae883d8188c0e3726f9e87f04e71c5a2675f"),
    (2, 2, "sha256:4f853336b75e7a7385a74e401542b339ecd294aa58d4c24e435eb75bd65c5de2"),
    (3, 3, "sha256:f66858edf3910bdc513ceac7cda2edc87a715ee800cf06212fabc94ea8ec15e1"),
    (3, 4, "sha256:1efc2c87b62d6dc4db0fc93016a5b651eae064a3a81ea368b10e90e6470dc687"),
    (4, 5, "sha256:9c432df325002df92e1c1dcf74c1e87fcf6cf88a8d20b4643da4d1d60e9012be"),
    (4, 6, "sha256:95e07803ede4c0e2f6a92a6fbd62920386316c476d257aba3136575ac1dd843a"),
    (5, 7, "sha256:9c16db219440729cfb6f773b2fd21c6a82a8430e9ee83b54e7265e565c074808"),
    (5, 8, "sha256:aa4e156ada63f380f3317e3c9e07914e6ddfef7a63e5070680a5b403460305d3"),
    (6, 9, "sha256:07b22990b18b24acc54deb8861e347239de63ae44d4891497ef4a6eb9463b659"),
    (7, 10, "sha256:e7dc1146f448b085b9b3e1d4332dfbb764269323e2781f088264be88877c6f25"),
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
