//! Sequences that the model check cannot reach within its bounds.

use crate::fixture::{EPOCH, LEASE, TIMES, at, booted, converse, names, node, view};
use crate::{
    Configuration, Found, LoanMessage, OnDisk, Purpose, Refusal, Request, Ticket, TicketWishes,
    Times,
};
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;

#[test]
fn node_that_was_away_takes_the_present_voters() {
    let mut voters = Configuration::first(names("a b c"));
    let mut here = node("a", &voters);
    for next in ["b c d", "c d e", "a d e"] {
        voters = voters.towards(names(next)).completed().unwrap();
    }
    let present = view(9, &voters, "a d e");
    assert_eq!(here.accept_at_once(500, &present), Err(Refusal::UnfoundedVoters));
    here.receive(500, &node("d", &voters).send(500));
    assert_eq!(here.accept_at_once(500, &present), Ok(()));
}

#[test]
fn long_lease_stays_on_disk_after_a_stall() {
    let voters = Configuration::first(names("a b c"));
    let [mut here, mut there] = ["a", "b"].map(|me| node(me, &voters));
    converse(500, &mut here, &mut there);
    here.excuse_stall(at(500), LEASE * 100, at(500), true);
    there.ask_for_lease(at(510), LEASE * 50);
    here.receive(510, &there.send(510));
    assert_eq!(here.longest_lease(), LEASE * 50);
}

#[test]
fn long_lease_stays_on_disk_while_it_counts() {
    let voters = Configuration::first(names("a b c"));
    let [mut here, mut there] = ["a", "b"].map(|me| node(me, &voters));
    here.set_times(at(0), Times { silence: LEASE * 100, ..TIMES });
    there.ask_for_lease(at(20_000), LEASE * 50);
    converse(20_000, &mut here, &mut there);
    there.ask_for_lease(at(20_010), LEASE);
    let longest = [20_010, 24_800, 25_100].map(|millis| {
        converse(millis, &mut here, &mut there);
        here.longest_lease()
    });
    assert_eq!(longest, [LEASE * 50, LEASE * 50, LEASE]);
}

#[test]
fn late_datagram_gives_an_empty_disk_no_vote() {
    let voters = Configuration::first(names("a b c"));
    let [mut b, mut c] = ["b", "c"].map(|me| node(me, &voters));
    let late = b.send(10);
    let mut here = booted("a", EPOCH + 1, 500, OnDisk::default());
    converse(700, &mut here, &mut c);
    here.receive(700, &late);
    assert_eq!(here.voters_on_disk(), None);
    converse(710, &mut here, &mut b);
    assert_eq!(here.voters_on_disk(), Some(&voters));
}

/// With five voters, a node can lose its disk and vote again without a word to this one.
#[test]
fn old_report_makes_no_change_final() {
    let is_final = |voters: &str, millis: u64| {
        let change = Configuration::first(names(voters)).towards(names("a b"));
        let [mut here, mut b, mut c] = ["a", "b", "c"].map(|me| node(me, &change));
        converse(500, &mut here, &mut b);
        if voters.len() > 5 {
            converse(millis, &mut here, &mut c);
        }
        here.learn_voters(at(5_000));
        here.statement(at(5_000)).are_next_voters_final
    };
    assert!(is_final("a b c", 500) && is_final("a b c d e", 510));
    assert!(!is_final("a b c d e", 900));
}

#[test]
fn no_node_yields_to_a_rival_change() {
    let voters = Configuration::first(names("a b c"));
    let own = voters.towards(names("c d e"));
    let mut here = node("b", &own);
    let mut said = node("a", &voters.towards(names("a b"))).send(500).said;
    said.has_lease = true;
    here.yield_to(at(500), &said);
    assert_eq!(here.voters_on_disk(), Some(&own));
}

#[test]
fn lost_claim_is_not_pushed_over_the_winner() {
    let voters = Configuration::first(names("a b"));
    let mut here = node("a", &voters);
    let found = |serial: u8, purpose| {
        let writer = NodeName::new("b").unwrap();
        let ticket =
            Ticket { serial: serial.into(), voters: voters.clone(), writer, epoch: EPOCH, purpose };
        Some(Found::Ticket(CommitHash([serial; 20]), ticket))
    };
    let wishes = TicketWishes { is_declared: true, is_trial_due: false, fresh_for: LEASE };
    here.see_ticket(at(500), found(4, Purpose::Release));
    here.claim_ticket(false);
    assert!(matches!(here.ticket_request(at(500), wishes), Some(Request::Write(..))));
    here.see_ticket(at(510), found(5, Purpose::PeerIsSilent));
    assert_eq!(here.ticket_request(at(510), wishes), Some(Request::Read));
}

/// It would replace a loan that is in use by one that an old ticket returns.
#[test]
fn late_request_gets_no_loan() {
    let voters = Configuration::first(names("a b"));
    let [mut here, mut there] = ["a", "b"].map(|me| node(me, &voters));
    here.say_goodbye(true);
    let mut lends_at = |millis: u64, is_reply: bool| {
        if is_reply {
            there.receive(millis, &here.send(millis));
        }
        let mut request = there.send(millis);
        request.said.loan = Some(LoanMessage::Request);
        here.receive(millis, &request);
        here.vote_lent_to().is_some()
    };
    assert!(!lends_at(500, false));
    assert!(lends_at(510, true));
}
