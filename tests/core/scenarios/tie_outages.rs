//! Everyday faults of a pair with `tieBreaker: git` that must cost no needless outage.

use std::time::Duration;

use rendezvip_engine::event::{AgentReport, Event, LocalInterface};
use rendezvip_manifest::desired::TieBreaker;
use rendezvip_membership::ticket::News;
use rendezvip_sim::{Options, Script};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::note::{Note, Reason};

use crate::lan::{CHECKED, Lan, NAMES, VIPS, generation_where, generation_with, mac};
use crate::sweep::sample;
use crate::ties::{both, ms, pair, sentence, takeover};

/// The first node has won, because the second is dead.
fn with_a_winner() -> Lan {
    let mut lan = pair();
    lan.kill(1);
    takeover(&mut lan, 0);
    lan.gap = Duration::ZERO;
    lan
}

#[test]
fn slow_trial_is_measured_again() {
    let mut lan = pair();
    lan.forge.takes = ms(6_000);
    lan.step(0, Event::Ticket(Box::new(News::Try)));
    lan.forge.takes = ms(140);
    // The slow push, the wait for the second trial, and the last long lease.
    lan.run(ms(6_000 + 10_000 + 11_000));
    lan.kill(0);
    assert!(takeover(&mut lan, 1) <= ms(1_000));
}

#[test]
fn push_beyond_the_lease_disarms() {
    let mut lan = pair();
    lan.forge.takes = ms(13_000);
    lan.step(0, Event::Ticket(Box::new(News::Try)));
    lan.run(ms(120_000));
    assert!(sentence(&lan, 0).contains("a push to git takes too long"), "{}", sentence(&lan, 0));
}

#[test]
fn winner_survives_a_lost_carrier() {
    for outage in [ms(2_000), ms(20_000)] {
        let mut lan = with_a_winner();
        lan.forge.away.insert(0);
        lan.interface(0, false);
        lan.run(outage);
        lan.interface(0, true);
        lan.run(ms(1_000));
        assert_eq!(lan.answers(), VIPS, "{}", lan.ready(0));
    }
}

#[test]
fn deaf_standby_loses_the_tie() {
    for (owner, name) in sample(NAMES[..2].iter().enumerate()) {
        let pool = CHECKED.replace("health:", &format!("prefer: [{name}], health:"));
        let generation = generation_where(1, &NAMES[..2], &pool, |text| {
            text.replace("{name: lab}\n", "{name: lab}\nspec: {tieBreaker: git}\n")
        });
        for phase in sample((0..100).step_by(20)) {
            let mut lan = Lan::formed_among(2, &generation);
            lan.run(ms(phase));
            lan.cut(owner, 1 - owner);
            lan.run(ms(5_000));
            assert_eq!((lan.held[owner].len(), lan.gap), (VIPS, Duration::ZERO));
        }
    }
}

#[test]
fn form_on_the_winner_stops_nothing() {
    let mut lan = with_a_winner();
    lan.load(&generation_with(2, &NAMES[..1], CHECKED));
    lan.run(ms(3_000));
    lan.step(0, Event::Form([NAMES[0].parse().unwrap()].into()));
    lan.run(ms(5_000));
    assert_eq!((lan.answers(), lan.gap), (VIPS, Duration::ZERO));
    assert_eq!(lan.report(0).voters.len(), 1);
    // The removed host must find a ticket for other voters.
    lan.isolate(1);
    lan.boot(1, &both());
    lan.run(ms(6_000));
    assert_eq!(lan.answers(), VIPS);
}

/// The interfaces of the first node, which has a direct cable to its peer.
fn with_direct_cable(has_carrier: bool) -> Event {
    let interface = |name: &str, subnet: &str, usable| {
        let subnets = [subnet.parse().unwrap()].into();
        (
            InterfaceName::new(name).unwrap(),
            LocalInterface { usable, subnets, ..LocalInterface::with_mac(mac(0)) },
        )
    };
    Event::Interfaces(
        [interface("eth0", "10.99.0.0/16", true), interface("eth1", "10.98.0.0/30", has_carrier)]
            .into(),
    )
}

#[test]
fn direct_cable_delays_no_claim() {
    let mut lan = pair();
    lan.step(0, with_direct_cable(true));
    lan.run(ms(15_000));
    lan.kill(1);
    lan.step(0, with_direct_cable(false));
    assert!(takeover(&mut lan, 0) <= ms(1_000));
}

#[test]
fn copy_at_another_address_pushes_nothing() {
    for mut lan in [pair(), with_a_winner()] {
        let tickets = lan.forge.tickets.written.len();
        let copy = lan.boot_clone(0, &both());
        lan.isolate(copy);
        // The agent looks at the host's addresses once a second.
        lan.run(ms(1_000));
        let notes = vec![Note::new(Reason::AddressMissing, "RV0350")];
        lan.step(
            copy,
            Event::AgentReport(Box::new(AgentReport { notes, ..AgentReport::default() })),
        );
        lan.run(ms(30_000));
        let by_copy = lan.forge.tickets.written[tickets..]
            .iter()
            .find(|(_, ticket)| ticket.writer.as_str() == NAMES[0]);
        assert_eq!(by_copy, None);
        assert_eq!((lan.held[copy].len(), lan.answers()), (0, VIPS));
    }
}

fn simulated_pair() -> Script {
    Script::new(&Options {
        nodes: 2,
        tie_breaker: Some(TieBreaker::Git),
        available: Some(0),
        ..Options::default()
    })
}

#[test]
fn approved_stop_survives_a_lost_server() {
    let mut script = simulated_pair();
    script.cut_from_git(1);
    script.run(ms(5_000));
    assert!(script.is_reachable(0) && script.may_stop(0));
    script.stop(0, ms(60_000));
    script.run(ms(10_000));
    assert!(script.is_reachable(0));
}

#[test]
fn reinstalled_winner_refuses_rewritten_history() {
    let mut script = simulated_pair();
    let accepted = script.engine(0).unwrap().in_force().unwrap().revision.clone();
    script.reinstall(1, ms(2_000));
    script.run(ms(2_400));
    assert!(script.engine(1).unwrap().in_force().is_none(), "the rewrite precedes the first view");
    script.rewrite_history();
    script.run(ms(15_000));
    script.kill(0);
    script.run(ms(10_000));
    let winner = script.engine(1).unwrap();
    assert!(winner.protocol().won_with().is_some());
    assert_eq!(winner.in_force().unwrap().revision, accepted);
}
