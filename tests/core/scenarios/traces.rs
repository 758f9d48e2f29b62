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
    (2, 2, "sha256:7ad513e7ec33a80252a0fa56555c0a3910a85c679ebd2ac8cabd0c7c1b2c7fb4"),
    (3, 3, "sha256:86c50114da7345146eaa45f47123ae6e4b702bd097de861f9f482081c07c49a1"),
    (3, 4, "sha256:b76a9ab9ac41d29fb6b3db627bf2cf8672c356746aa913cf2ed0650be95bc4dd"),
    (4, 5, "sha256:d28aa13bbcfb6b6ee8c8c494ee61a3f91ff43a9313e7ab9dbfde4cb910623c80"),
    (4, 6, "sha256:7558946ca98ba46a347bc40b3ca89309420bbf67f6132d4cf125622281bb78a7"),
    (5, 7, "sha256:9c16db219440729cfb6f773b2fd21c6a82a8430e9ee83b54e7265e565c074808"),
    (5, 8, "sha256:c119e1954347ec93a9c3d111d3335eaa70889d0445629f9ceb031ea7f7b0204b"),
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
