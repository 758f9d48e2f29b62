//! A planned stop in a pair passes the node's vote to its peer while the git server is down.

use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_lease::{Configuration, OnDisk, Rule};
use rendezvip_membership::ticket::News;

use crate::lan::{CHECKED, Lan, NAMES, VIPS, generation_with};
use crate::sweep::sample;
use crate::ties::{both, ms, pair, recovers, sentence, stop};

/// The server is down, and the first node serves with the vote of the second.
fn after_a_loan() -> Lan {
    let mut lan = pair();
    lan.forge.away = [0, 1].into();
    stop(&mut lan, 1);
    lan.run(ms(3_000));
    assert_eq!(lan.answers(), VIPS);
    lan
}

/// Only the lender reaches the server again, and it boots behind a cut.
fn boot_lender_behind_a_cut(lan: &mut Lan) {
    lan.forge.away = [0].into();
    lan.isolate(1);
    lan.boot(1, &both());
    lan.run(ms(15_000));
}

#[test]
fn rolling_reboot_needs_no_server() {
    for answer_time in sample([ms(140), ms(60_000)]) {
        let mut lan = pair();
        lan.forge.away = [0, 1].into();
        lan.forge.takes = answer_time;
        for node in [1, 0, 0, 1] {
            lan.step(node, Event::Leave);
            for _ in 0..2_000 {
                lan.run(ms(5));
                assert_eq!(lan.answers(), VIPS);
            }
            assert!(!lan.is_up(node));
            let said = sentence(&lan, 1 - node);
            assert!(said.contains("serves alone: it has the vote of"), "{said}");
            lan.boot(node, &both());
            lan.run(ms(8_000));
        }
        assert!(lan.gap < ms(2), "{:?}", lan.gap);
        lan.forge.away.clear();
        lan.forge.takes = ms(140);
        lan.run(ms(20_000));
        recovers(&mut lan);
    }
}

#[test]
fn lender_waits_and_names_the_command() {
    let mut lan = after_a_loan();
    boot_lender_behind_a_cut(&mut lan);
    assert_eq!((lan.held[0].len(), lan.answers()), (VIPS, VIPS));
    assert!(lan.ready(1).ends_with("run `rendezvip form --nodes edge-b`"), "{}", lan.ready(1));
    lan.kill(0);
    lan.step(1, Event::Form([NAMES[1].parse().unwrap()].into()));
    lan.run(ms(4_000));
    assert_eq!((lan.answers(), &lan.on_disk(1).loan), (VIPS, &None));
}

#[test]
fn freed_ticket_returns_the_vote() {
    let mut lan = after_a_loan();
    lan.forge.away.clear();
    lan.run(ms(11_000));
    assert!(sentence(&lan, 0).starts_with("edge-a has served alone") && lan.gap < ms(2));
    stop(&mut lan, 0);
    lan.boot(1, &both());
    lan.run(ms(4_000));
    assert_eq!(lan.answers(), VIPS, "{}", lan.ready(1));
}

#[test]
fn unwritten_loan_is_not_offered() {
    let mut lan = pair();
    lan.forge.away = [0, 1].into();
    lan.fill_disk(1, true);
    stop(&mut lan, 1);
    boot_lender_behind_a_cut(&mut lan);
    assert_eq!((lan.held[1].len(), lan.answers()), (VIPS, VIPS));
}

/// The reinstalled lender hears its peer just long enough to learn the voters.
#[test]
fn reinstalled_lender_claims_nothing() {
    for (without, answers) in [(None, VIPS), (Some(Rule::EmptyDiskLearnsLoan), VIPS * 2)] {
        let mut lan = after_a_loan();
        lan.may_overlap = true;
        lan.wipe(1);
        if let Some(rule) = without {
            lan.remove_rule(1, rule);
        }
        lan.boot(1, &both());
        lan.run(ms(500));
        lan.kill(1);
        boot_lender_behind_a_cut(&mut lan);
        assert_eq!(lan.answers(), answers);
    }
}

/// The lender's disk is restored, and it wins behind a cut.
fn restore_lender(lan: &mut Lan) {
    lan.may_overlap = true;
    let voters = lan.voters(1).clone();
    lan.wipe(1);
    lan.remembers(1, voters);
    boot_lender_behind_a_cut(lan);
    assert_eq!(lan.answers(), VIPS * 2, "the stated limit");
}

#[test]
fn borrower_yields_to_a_restored_disk() {
    let mut lan = after_a_loan();
    restore_lender(&mut lan);
    lan.forge.away.clear();
    lan.step(0, Event::Ticket(Box::new(News::Try)));
    lan.run(ms(1_000));
    assert_eq!((lan.held[1].len(), lan.answers()), (VIPS, VIPS));
}

/// The borrower still does not reach the server. Each node ignores a peer that does not echo it.
#[test]
fn borrower_yields_to_a_heard_winner() {
    let mut lan = after_a_loan();
    restore_lender(&mut lan);
    lan.join(1);
    lan.run(ms(1_000));
    assert_eq!(lan.answers(), VIPS);
    lan.may_overlap = false;
    lan.forge.away.clear();
    lan.run(ms(10_000));
    recovers(&mut lan);
}

/// The snapshot is of the incarnation that later lent its vote, so the claim has no new epoch.
#[test]
fn borrower_yields_to_a_reverted_lender() {
    let mut lan = after_a_loan();
    lan.may_overlap = true;
    lan.forge.away = [0].into();
    lan.isolate(1);
    lan.revert(1, pair());
    lan.run(ms(5_000));
    assert_eq!(lan.answers(), VIPS * 2, "the stated limit");
    lan.forge.away.clear();
    lan.run(ms(11_000));
    assert_eq!((lan.held[1].len(), lan.answers()), (VIPS, VIPS));
}

/// The lender was stopped for good. The borrower can fetch the commit, but cannot push.
#[test]
fn borrower_forms_without_an_outage() {
    let mut lan = after_a_loan();
    lan.load(&generation_with(2, &NAMES[..1], CHECKED));
    lan.run(ms(3_000));
    assert!(lan.ready(0).ends_with("run `rendezvip form --nodes edge-a`"), "{}", lan.ready(0));
    lan.step(0, Event::Form([NAMES[0].parse().unwrap()].into()));
    lan.run(ms(5_000));
    boot_lender_behind_a_cut(&mut lan);
    assert_eq!((lan.held[0].len(), lan.answers()), (VIPS, VIPS));
    assert!(lan.gap < ms(2), "{:?}", lan.gap);
}

#[test]
fn only_a_loan_prevents_a_downgrade() {
    type EarlierFormat = (u64, Option<Configuration>, Duration);
    let is_readable = |on_disk: &OnDisk| {
        let bytes = postcard::to_vec(on_disk).unwrap();
        assert_eq!(postcard::from_bytes::<OnDisk>(&bytes).unwrap(), *on_disk);
        matches!(postcard::take_from_bytes::<EarlierFormat>(&bytes), Ok((_, [])))
    };
    let mut lan = after_a_loan();
    assert!(is_readable(lan.on_disk(0)) && !is_readable(lan.on_disk(1)));
    lan.forge.away.clear();
    lan.boot(1, &both());
    lan.run(ms(10_000));
    stop(&mut lan, 1);
    assert!(is_readable(lan.on_disk(1)));
}
