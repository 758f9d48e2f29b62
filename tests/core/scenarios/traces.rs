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
    (3, 3, "sha256:c88a8610cd60da4e5b16f634064de2b14d1aadf60d54a91b1d5c739ef5411a05"),
    (3, 4, "sha256:6bfa177cc45ce40e86d7f5a51376e2d85c26ffbfa40ae8c50e17dbe3adfd6a41"),
    (4, 5, "sha256:fbef681ccef42d1264227ffbbaa370b1973fc7727e38fc9d7427f7747a9517ab"),
    (4, 6, "sha256:b02e6c0b8e7acac56962d7731dc51911f166bc40eea469da593ce61248221121"),
    (5, 7, "sha256:1c3670e84b5154c705efbf7e578935387b92021c8ec7cb1d037892d3fd409ab8"),
    (5, 8, "sha256:420c81d7937e4f79f43e32dd14fbd6698b0f9463f3cd0b7c2541600e1e0abfd8"),
    (6, 9, "sha256:57e381a2d53003036b10e2768a03798a55b7cbed04d3705a89faf092b9907697"),
    (7, 10, "sha256:8ccc030b07df26a79dc0a4b50fd92623928a24972551b724b4d8c34aad40dc66"),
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
