//! Each world here has one owner with all rules, and two without one of them.

use rendezvip_lease::Rule;

use super::cluster::{Cluster, names};
use super::events::{Event, Fault, Kind, Request};
use super::node::Length;
use super::search::World;
use super::{A, B, C, borrowing, changing, shrunk_behind_a_cut};
use crate::forge::Trouble;

fn ask(cluster: &mut Cluster, node: usize, request: Request) {
    cluster.apply(&Event::Asks(node, request));
}

/// One node may propose other members.
fn one_view(world: World) -> World {
    world.requests(1, &[Kind::Members])
}

fn owner_is_cut_off() -> World {
    World::trio().faults(1, vec![Fault::Isolate(A)])
}

#[test]
fn unfounded_voters_are_found() {
    let world = World::trio().faults(1, vec![Fault::Isolate(B)]).requests(1, &[Kind::Views]);
    world.needs(&[Rule::VotersFollow]);
}

#[test]
fn early_end_of_a_change_is_found() {
    let world = World::trio().given(|cluster| {
        cluster.begin(Fault::Isolate(B));
        cluster.propose(B, B, &[A, B, C], cluster.voters(B).towards(names(&[B])));
    });
    world.requests(1, &[Kind::Views]).needs(&[Rule::ChangeEndsWhenSettled]);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn old_majority_alone_is_found() {
    let world = World::trio().given(changing).faults(1, vec![Fault::Isolate(C)]);
    world.requests(1, &[Kind::Views]).needs(&[Rule::BothMajorities]);
}

#[test]
fn second_version_of_a_change_is_found() {
    let world = World::trio().given(shrunk_behind_a_cut).requests(1, &[Kind::Views]);
    world.needs(&[Rule::OneConfigurationPerNumber]);
}

#[test]
fn vote_of_an_empty_disk_is_found() {
    let world = World::trio().given(shrunk_behind_a_cut).faults(1, vec![Fault::LoseDisk(B)]);
    one_view(world).needs(&[Rule::EmptyDiskHasNoVote]);
}

#[test]
fn unwritten_voters_are_found() {
    let world = World::trio().given(|cluster| {
        cluster.begin(Fault::StickDisk(B));
        cluster.begin(Fault::StickDisk(C));
        let both = cluster.voters(A).towards(names(&[A]));
        cluster.propose(A, A, &[A, B, C], both.clone());
        cluster.propose(A, A, &[A, B, C], both.completed().expect("a change"));
        cluster.begin(Fault::Isolate(A));
        cluster.reboot(&[B, C]);
    });
    one_view(world).needs(&[Rule::ToldOnceOnDisk]);
}

/// The only voter has a long lease that no peer has heard of, and then shares its vote.
#[test]
#[ignore = "long: searches thousands of states"]
fn lease_from_earlier_voters_is_found() {
    let world = World::trio().given(|cluster| {
        shrunk_behind_a_cut(cluster);
        cluster.propose(A, A, &[A], cluster.voters(A));
        ask(cluster, A, Request::AskFor(Length::Long));
        ask(cluster, A, Request::AskFor(Length::Short));
        cluster.end(Fault::Isolate(A));
        cluster.propose(A, A, &[A, B], cluster.voters(A).towards(names(&[B])));
        cluster.begin(Fault::Isolate(A));
    });
    world.requests(1, &[Kind::Views]).needs(&[Rule::LeaseFollowsVoters]);
}

#[test]
fn short_silence_is_found() {
    let world = owner_is_cut_off().given(|cluster| ask(cluster, A, Request::Declare(Length::Long)));
    one_view(world.clone()).needs(&[Rule::SilenceOutlastsLease]);
    one_view(world).needs(&[Rule::LeasesAreTold]);
}

#[test]
fn exclusion_of_a_live_node_is_found() {
    one_view(owner_is_cut_off()).needs(&[Rule::LeftOutAreGone]);
}

#[test]
fn start_without_handover_is_found() {
    one_view(owner_is_cut_off()).needs(&[Rule::HandedNeverAssumed]);
}

#[test]
fn early_goodbye_is_found() {
    let world = World::trio().given(|cluster| ask(cluster, A, Request::Goodbye { stops: false }));
    one_view(world.faults(1, vec![Fault::Isolate(A)])).needs(&[Rule::GoodbyeHoldsNothing]);
}

#[test]
fn acknowledged_outsider_is_found() {
    let world = World::trio().given(|cluster| cluster.begin(Fault::Cut(A, B)));
    one_view(world.faults(1, vec![Fault::Cut(A, B), Fault::Cut(A, C)]))
        .needs(&[Rule::AckMembersOnly]);
}

/// The second node has left the first one out, and the third one has its report of that.
#[test]
#[ignore = "long: searches thousands of states"]
fn early_acknowledgement_is_found() {
    let world = World::trio().given(|cluster| {
        ask(cluster, C, Request::Declare(Length::Long));
        cluster.begin(Fault::Cut(A, B));
        cluster.wait(2);
        cluster.propose(B, C, &[B, C], cluster.voters(B));
        cluster.begin(Fault::Cut(B, C));
        cluster.end(Fault::Cut(A, B));
    });
    one_view(world.faults(1, vec![Fault::Cut(A, C)])).needs(&[Rule::AckAfterSilence]);
}

/// The second node owns the VIP in a settled view, and is left out before it has a lease.
#[test]
fn old_report_is_found() {
    let world = World::trio().given(|cluster| {
        ask(cluster, B, Request::BeginIncarnation);
        cluster.wait(2);
        cluster.propose(B, B, &[A, B, C], cluster.voters(B));
        ask(cluster, B, Request::Balk(true));
        cluster.begin(Fault::Isolate(B));
        cluster.begin(Fault::Cut(C, B));
        cluster.wait(3);
        cluster.propose(A, A, &[A, C], cluster.voters(A));
    });
    one_view(world.faults(0, vec![Fault::Isolate(B)])).needs(&[Rule::EvidenceIsFresh]);
}

#[test]
fn skipped_view_is_found() {
    let world = World::trio().given(|cluster| {
        ask(cluster, B, Request::Balk(true));
        ask(cluster, C, Request::Balk(true));
    });
    world.requests(2, &[Kind::Members]).needs(&[Rule::StraightAfter]);
}

#[test]
fn revived_lease_is_found() {
    let world = World::trio().given(|cluster| {
        ask(cluster, A, Request::Balk(true));
        cluster.begin(Fault::Isolate(A));
        cluster.wait(2);
        cluster.propose(B, B, &[B, C], cluster.voters(B));
    });
    one_view(world.faults(0, vec![Fault::Isolate(A)])).needs(&[Rule::LapseIsFinal]);
}

#[test]
fn view_just_after_a_boot_is_found() {
    let world = World::trio().given(|cluster| {
        cluster.begin(Fault::Isolate(A));
        cluster.reboot(&[B, C]);
    });
    one_view(world).needs(&[Rule::WaitAfterBoot]);
}

#[test]
fn unwritten_lease_is_found() {
    let world = World::trio().given(|cluster| {
        cluster.begin(Fault::StickDisk(B));
        cluster.begin(Fault::StickDisk(C));
        ask(cluster, A, Request::AskFor(Length::Long));
        cluster.begin(Fault::Isolate(A));
        cluster.reboot(&[B, C]);
    });
    one_view(world).needs(&[Rule::LeasesAreOnDisk]);
}

/// The first node of a pair has won behind a cut.
fn winning(cluster: &mut Cluster) {
    cluster.begin(Fault::Isolate(A));
    ask(cluster, A, Request::Claim(true));
    cluster.wait(1);
}

#[test]
fn stolen_ticket_is_found() {
    let world = World::pair().given(|cluster| {
        winning(cluster);
        ask(cluster, B, Request::Claim(true));
    });
    one_view(world.faults(1, vec![Fault::Git(A, Trouble::Down)]))
        .needs(&[Rule::ClaimOnlyFreeOrOwn]);
}

/// The winner gives its ticket back, and claims again while that push is on its way.
#[test]
fn win_by_an_old_claim_is_found() {
    let world = World::pair().given(|cluster| {
        winning(cluster);
        cluster.begin(Fault::Git(A, Trouble::Late));
        ask(cluster, A, Request::GiveUpWin);
        cluster.wait(1);
        ask(cluster, A, Request::IgnoreServer(true));
        ask(cluster, A, Request::Claim(true));
        cluster.propose(A, A, &[A], cluster.voters(A));
        ask(cluster, B, Request::Claim(true));
    });
    one_view(world.faults(0, vec![Fault::Git(A, Trouble::Late)]))
        .needs(&[Rule::WinNeedsThisAttempt]);
}

#[test]
fn early_release_is_found() {
    let world = World::pair().given(|cluster| {
        winning(cluster);
        cluster.begin(Fault::Git(A, Trouble::Mute));
        ask(cluster, B, Request::Claim(true));
    });
    one_view(world.faults(0, vec![Fault::Isolate(A)])).needs(&[Rule::ReleaseAfterWin]);
}

/// After a loan, the lender may claim the ticket and propose itself.
fn lender_returns(given: fn(&mut Cluster)) -> World {
    World::pair().given(given).requests(2, &[Kind::Claims, Kind::Members])
}

#[test]
fn claim_of_a_lender_is_found() {
    let world = lender_returns(|cluster| {
        borrowing(cluster);
        cluster.begin(Fault::Isolate(A));
        cluster.reboot(&[A]);
    });
    world.clone().needs(&[Rule::LenderClaimsNothing]);
    world.clone().needs(&[Rule::OldTicketReturnsNoVote]);
    world.needs(&[Rule::LoanIsOnDisk]);
}

#[test]
fn loan_lost_with_a_disk_is_found() {
    let world = lender_returns(|cluster| {
        borrowing(cluster);
        cluster.begin(Fault::LoseDisk(A));
        cluster.wait(2);
        cluster.end(Fault::LoseDisk(A));
        cluster.wait(1);
        cluster.begin(Fault::Isolate(A));
    });
    world.needs(&[Rule::EmptyDiskLearnsLoan]);
}
