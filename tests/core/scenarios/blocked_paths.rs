//! Switch ports that drop forwarded packets, and faults that must not be mistaken for them.

use rendezvip_manifest::desired::Spread;
use rendezvip_sim::{BusyClients, Options, Script};
use rendezvip_types::note::Reason;

use crate::everyday::ms;
use crate::sweep::sample;

fn cluster(seed: u64, spread: Spread) -> (Script, BusyClients) {
    let mut script =
        Script::new(&Options { seed, nodes: 3, vips: 6, spread, ..Options::default() });
    script.change_pools(|pool| pool.linger = Some(ms(60_000)));
    (script, BusyClients::default())
}

fn has_note(script: &Script, node: usize) -> bool {
    let notes = &script.engine(node).unwrap().protocol().sender().record().notes;
    notes.iter().any(|note| note.reason == Reason::ForwardingBlocked)
}

#[test]
fn spread_falls_back_and_returns() {
    let (mut script, mut clients) = cluster(1, Spread::Flows);
    let owner = script.owner(0).unwrap();
    clients.filter_port(owner);
    clients.run(&mut script, ms(10_000));
    assert!((ms(1_000)..ms(2_000)).contains(&clients.longest_hang()), "{clients:?}");
    assert_eq!(clients.alarmed(), [owner]);
    assert!(has_note(&script, owner) && script.is_ready(owner));

    clients.open_port(owner);
    clients.run(&mut script, ms(2_000));
    assert!(clients.delivered_from(owner) > 0 && !has_note(&script, owner));
}

/// The simulated connections end at random, so a drain may be over before the proof.
#[test]
fn known_filter_ends_connections_on_both_sides() {
    let (mut script, mut clients) = cluster(2, Spread::None);
    let first = script.owner(0).unwrap();
    for node in 0..3 {
        clients.filter_port(node);
    }
    for _ in 0..5 {
        for is_drained in [true, false] {
            script.set_drained(first, is_drained);
            clients.run(&mut script, ms(8_000));
        }
    }
    let hung = clients.longest_hang();
    assert!(hung > ms(0) && hung < ms(3_000), "{clients:?}");

    assert_eq!(script.owner(0), Some(first));
    script.set_drained(first, true);
    clients.run(&mut script, ms(500));
    assert!(has_note(&script, script.owner(0).unwrap()));
    for node in 0..3 {
        let tables = script.engine(node).unwrap().host().connections;
        assert!(tables.holders.is_empty() && tables.kept.is_empty(), "{tables:?}");
    }
}

#[test]
fn pauses_and_outages_raise_no_alarm() {
    let faults: [fn(&mut Script); 4] = [
        |script| script.pause(1, ms(2_500)),
        |script| script.hiccup(ms(2_000)),
        |script| script.stop(2, ms(1_500)),
        |script| script.cut(0, 1),
    ];
    for (seed, fault) in sample((1..).zip(faults)) {
        let (mut script, mut clients) = cluster(seed, Spread::Flows);
        clients.run(&mut script, ms(1_000));
        fault(&mut script);
        clients.run(&mut script, ms(10_000));
        assert!(clients.delivered_from(0) > 0 && clients.alarmed().is_empty(), "{clients:?}");
    }
}

#[test]
fn spread_breaks_in_one_retry_only() {
    let (mut script, mut clients) = cluster(1, Spread::Flows);
    clients.filter_port(script.owner(0).unwrap());
    let [first, second, third] = [(); 3].map(|()| {
        clients.run(&mut script, ms(4_000));
        clients.skip_to_retry(&script);
        clients.longest_hang()
    });
    assert!(first < second && second == third, "{clients:?}");
}

#[test]
fn retry_needs_a_running_peer() {
    let (mut script, mut clients) = cluster(2, Spread::None);
    script.leave_connections_open();
    let first = script.owner(0).unwrap();
    for node in 0..3 {
        clients.filter_port(node);
    }
    for is_drained in [true, false] {
        script.set_drained(first, is_drained);
        clients.run(&mut script, ms(12_000));
    }
    clients.skip_to_retry(&script);
    clients.run(&mut script, ms(500));

    script.set_drained(first, true);
    script.run(ms(2_000));
    assert!(script.server(0) != Some(first) && script.spares_connections(first, 0));
    script.stop(first, ms(20_000));
    script.run(ms(1_000));
    assert!(!script.spares_connections(first, 0));
}
