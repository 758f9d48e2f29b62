//! Hosts are short of CPU time, as on an overloaded hypervisor. Their leases grow until they serve
//! their VIPs again.

use rendezvip_sim::{Options, Port, Script, Site};

use crate::everyday::{MANAGED, ms, strict_pair};
use crate::sweep::sample;

/// The time for which a starved host runs between two stalls, in milliseconds.
const STEP: u64 = 10;

fn trio(seed: u64) -> Script {
    let options = Options { nodes: 3, tie_breaker: None, ..strict_pair(seed) };
    Script::at_site(&options, Site { has_management_network: false, ..MANAGED })
}

/// No host asks for a short lease in favour of its peers, or takes their silence for a dead port.
#[test]
fn starved_cluster_serves_again() {
    for (seed, longest_stall) in sample([(3, 900), (1, 900), (1, 600), (2, 600)]) {
        let mut script = trio(seed);
        let mut random = seed;
        let mut next_stalls = [0; 3];
        let mut outage = 0;
        for now in (0..60_000 / STEP).map(|step| step * STEP) {
            for (node, next) in next_stalls.iter_mut().enumerate() {
                if now >= *next {
                    random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                    let stall = STEP + (random >> 33) % longest_stall;
                    script.stall(node, ms(stall));
                    *next = now + stall + STEP;
                }
            }
            script.run(ms(STEP));
            if now >= 30_000 && script.answering(0).is_empty() {
                outage += STEP;
            }
        }
        assert!(outage <= 1_500, "seed {seed}: no owner for {outage} ms of the last 30 s");
    }
}

/// The owner's stalls may hide the cause of its silences, but its steady peers replace it quickly.
#[test]
fn busy_host_with_a_dead_port_keeps_a_short_lease() {
    let mut script = trio(1);
    let owner = script.server(0).unwrap();
    for round in 0..10 {
        for port in [Port::Forwarding, Port::Blocked] {
            script.set_port(owner, port);
            for _ in 0..2 {
                script.stall(owner, ms(300));
                script.run(ms(1_000));
            }
        }
        let lease = script.engine(owner).unwrap().protocol().asked_lease();
        assert!(lease <= ms(650), "round {round}: {lease:?}");
        assert!(script.server(0).is_some_and(|server| server != owner), "round {round}");
    }
}
