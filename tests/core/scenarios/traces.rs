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
    (3, 3, "sha256:8ab0d99d2fa5254981dc53bfba23de1424b83c14a7d6dec435b051c88bbac865"),
    (3, 4, "sha256:6bfa177cc45ce40e86d7f5a51376e2d85c26ffbfa40ae8c50e17dbe3adfd6a41"),
    (4, 5, "sha256:fbef681ccef42d1264227ffbbaa370b1973fc7727e38fc9d7427f7747a9517ab"),
    (4, 6, "sha256:14d034b310bd6cb0f69ca6e620e98005820906b465bf1652f7a8e1073f676c7d"),
    (5, 7, "sha256:ac78d942ea98a9fae3d40c7e41d9ba3ce354f19f25c73fc4ab424e8f25a6d658"),
    (5, 8, "sha256:2e7c51bdc874db93e515a1669f88fdb7d60b462759772ce19bdd6ea15220b3d7"),
    (6, 9, "sha256:acbab2bf1a29a217f22dad5054c2577c7af03ccd750062129aad2368e2f13231"),
    (7, 10, "sha256:b2924d6f24941afb37b3aa010801a8ed34db7ac02016205bb41efe48680ed5b4"),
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
