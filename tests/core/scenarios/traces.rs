//! A simulated cluster does today exactly what it did when these traces were recorded.
//!
//! Each digest is the `trace` that the program prints for
//! `rendezvip simulate --nodes N --vips 6 --hours 1 --until 90 --seed S`. It covers the time of every step, the view that
//! the node had accepted after it, and every VIP that a node started or stopped.

use std::time::Duration;

use rendezvip_core::sim::{Options, run};

/// Number of nodes, seed, trace.
const RECORDED: [(usize, u64, &str); 10] = [
    (2, 1, "sha256:7f9bb693a0c120833d2d9185fcd99afb954502c7c00cbe3effa202b2a9c00e70"),
    (2, 2, "sha256:e863ac45b2d3a0ae7a0ae1bd07202148a7ba690e4e59676cdaf1ea75d116b018"),
    (3, 3, "sha256:6ef1ded535372f0aaf40455628b6a1e9fdbd050e80a562c1a48eebc62e534a1f"),
    (3, 4, "sha256:fff1b9937a6df689a9b3ed8983935003c08cde9c124baf8983603d38bc36699a"),
    (4, 5, "sha256:ecf65a1cd8384bc3c248c65d056701b9919a7e343b46c2fb0ee1916abde29d6c"),
    (4, 6, "sha256:edf0343a9b5d6dd08c2bc4e2312f6399d48ac0aef942b69964fe91f4c412ca07"),
    (5, 7, "sha256:ff0d5ce8f977d516d45787f533bce3d5ae1ca3ff497cd4dcf3e6279fa4927c23"),
    (5, 8, "sha256:8af1e7179402399910dff5e49ed30b71931bec24fc8faac16a57907c67f47e06"),
    (6, 9, "sha256:51d4aaac9d232803e916ed2858ac8f6f39996aa7aa7dd40871325136c8a9dfc8"),
    (7, 10, "sha256:3c506dcd38812e04ff3709b6e96d7648d77b12d0d9e9a595c1fd7c3f3fc20610"),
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
