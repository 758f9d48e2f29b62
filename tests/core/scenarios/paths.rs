//! A second path for heartbeats, and the gateway as a witness of which node is cut off.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_placement::generation::Generation;
use rendezvip_sim::operator::{assessment, obstacles_to_stop};
use rendezvip_types::note::Reason;

use crate::lan::{Lan, NAMES, VIPS, WEB, generation_where};
use crate::sweep::sample;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn with_two_paths(nodes: usize, has_gateway: bool) -> Lan {
    let declare = |text: &str| {
        let add = |text: String, last| {
            text.replace(
                &format!(".{last}:7847\""),
                &format!(".{last}:7847\", otherAddresses: [10.98.0.{last}]"),
            )
        };
        (10..13).fold(text.to_owned(), add)
    };
    let mut lan = Lan::serving_among(nodes, &generation_where(1, &NAMES[..nodes], WEB, declare));
    (lan.has_second_path, lan.passes_multicast) = (true, true);
    has_gateway.then(|| lan.add_gateway());
    lan.run(ms(40_000));
    assert_eq!(note(&lan, 0, &Reason::PathDown), "");
    lan
}

fn note(lan: &Lan, node: usize, reason: &Reason) -> String {
    lan.report(node).note_of(&NAMES[node].parse().unwrap(), reason).unwrap_or_default()
}

fn lose_gateway(lan: &mut Lan, node: usize) {
    lan.gateway.iter_mut().for_each(|answered| _ = answered.remove(&node));
}

#[test]
fn one_path_down_moves_nothing() {
    for (nodes, is_first) in sample([(2, true), (2, false), (3, true), (3, false)]) {
        let mut lan = with_two_paths(nodes, true);
        let starts = lan.starts;
        if is_first {
            lan.isolate(1)
        } else {
            lan.has_second_path = false
        }
        lan.run(ms(10_000));
        let (said, address) =
            (note(&lan, 0, &Reason::PathDown), if is_first { "10.99.0.11" } else { "10.98.0.11" });
        assert!(said.starts_with(&format!("does not hear edge-b at {address}")), "{said}");
        assert_eq!(
            (lan.starts, lan.gap, lan.report(0).unheard < 10),
            (starts, Duration::ZERO, true)
        );
        lan.join(1);
        lan.has_second_path = true;
        lan.run(ms(3_000));
        assert_eq!(note(&lan, 0, &Reason::PathDown), "");
    }
}

/// Its port has a link and passes nothing, in one direction or in both.
#[test]
fn node_that_is_cut_off_gives_its_vips_up() {
    for (nodes, has_gateway, receives) in
        [(2, true, false), (2, true, true), (3, true, false), (3, false, false)]
    {
        let mut lan = with_two_paths(nodes, has_gateway);
        if receives {
            lan.cut(1, 0)
        } else {
            lan.isolate(1)
        }
        lose_gateway(&mut lan, 1);
        lan.run(ms(1_000));
        assert_eq!((lan.held[1].len(), lan.answers()), (0, VIPS), "{nodes} nodes");
        assert!(note(&lan, 1, &Reason::PathDown).starts_with("reaches its peers only by"));
    }
}

fn available(tie_breaker: &str) -> Arc<Generation> {
    let declare = |text: &str| {
        text.replace(
            "{name: lab}\n",
            &format!("{{name: lab}}\nspec: {{tieBreaker: {tie_breaker}}}\n"),
        )
    };
    generation_where(1, &NAMES[..2], &WEB.replace("]}", "], partition: available}"), declare)
}

/// keepalived takes 155 ms with an advertisement every 50 ms.
#[test]
fn available_pair_fails_over_fast() {
    for tie_breaker in sample(["none", "gateway"]) {
        let outage = |phase: u64| {
            let mut lan = Lan::serving_among(2, &available(tie_breaker));
            lan.add_gateway();
            lan.run(ms(phase));
            lan.kill((phase / 10 % 2) as usize);
            lan.run(ms(1_000));
            lan.gap
        };
        let outages: Vec<Duration> = (0..100).step_by(10).map(outage).collect();
        assert!(
            outages.iter().sum::<Duration>() < ms(135) * 10
                && outages.iter().all(|it| *it < ms(180)),
            "{outages:?}"
        );
    }
}

#[test]
fn node_without_gateway_takes_nothing() {
    let mut lan = Lan::serving_among(2, &available("gateway"));
    lan.add_gateway();
    let (held, starts) = (lan.held.clone(), lan.starts);
    (0..2).for_each(|node| lose_gateway(&mut lan, node));
    lan.run(ms(30_000));
    assert_eq!((lan.starts, lan.gap), (starts, Duration::ZERO), "the router reboots");

    lan.isolate(0);
    lan.run(ms(5_000));
    assert_eq!(lan.held, held);
    assert!(note(&lan, 0, &Reason::NoGateway).starts_with("takes no VIP"));
    lan.gateway = Some([1].into());
    lan.run(ms(1_500));
    assert_eq!((&lan.held[0], lan.held[1].len()), (&held[0], VIPS));
}

/// A planned stop hands the VIPs over first, so it needs no gateway.
#[test]
fn silent_gateway_ends_redundancy() {
    let mut lan = Lan::serving_among(2, &available("gateway"));
    lan.add_gateway();
    for (answered, is_fragile) in [(vec![0, 1], false), (vec![0], true), (vec![0, 1], false)] {
        lan.gateway = Some(answered.into_iter().collect());
        lan.run(ms(16_000));
        let found = assessment(&lan.report(0), None);
        assert_eq!(found.has(&Reason::NotRedundant), is_fragile, "{found:?}");
        assert_eq!(obstacles_to_stop(&lan.report(0)), []);
    }
}

/// Each heartbeat arrives twice, and neither copy is news.
#[test]
fn second_path_allows_routine_steps() {
    let mut lan = with_two_paths(3, true);
    let before = lan.full_steps(0);
    lan.run(ms(10_000));
    let full_steps = lan.full_steps(0) - before;
    assert!(full_steps < 100, "{full_steps}");
}
