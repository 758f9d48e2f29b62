//! Does the crate `lease` keep one owner, whatever its caller asks for?
//!
//! The nodes here have no proposer. Between two ticks, any node may ask for a view with any members
//! and any voters, for any lease, or for the ticket, and any fault may begin or end. `mutants`
//! shows that the search finds a missing rule.

mod cluster;
mod events;
mod mutants;
mod node;
mod search;

use cluster::Cluster;
use events::{Event, Fault, Kind, Request};
use search::{BORROWED, TAKEN_OVER, VOTERS_CHANGED, WON, World};

use crate::forge::Trouble;
use crate::is_deep;

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

/// These kinds of faults for each of so many hosts.
fn of_hosts(size: usize, kinds: &[fn(usize) -> Fault]) -> Vec<Fault> {
    kinds.iter().flat_map(|kind| (0..size).map(kind)).collect()
}

fn host_faults(size: usize) -> Vec<Fault> {
    of_hosts(size, &[Fault::Isolate, Fault::Crash, Fault::LoseDisk])
}

fn all_faults(size: usize) -> Vec<Fault> {
    let mut faults = host_faults(size);
    for node in 0..size {
        faults.push(Fault::StickDisk(node));
        for other in (0..size).filter(|other| *other != node) {
            faults.extend([Fault::Cut(node, other), Fault::Slow(node, other)]);
        }
        let troubles = [Trouble::Down, Trouble::Late, Trouble::Mute, Trouble::Lagging];
        faults.extend(troubles.map(|trouble| Fault::Git(node, trouble)));
    }
    faults
}

/// The third node has missed a change that leaves the first one as the only voter.
fn shrunk_behind_a_cut(cluster: &mut Cluster) {
    cluster.begin(Fault::Isolate(C));
    cluster.apply(&Event::Asks(C, Request::Balk(true)));
    cluster.wait(3);
    let both = cluster.voters(A).towards(cluster::names(&[A]));
    cluster.propose(A, A, &[A, B], both.clone());
    cluster.propose(A, A, &[A, B], both.completed().expect("a change"));
    cluster.begin(Fault::Isolate(A));
    cluster.end(Fault::Isolate(C));
    cluster.wait(3);
}

/// All nodes have accepted the change to the last one as the only voter.
fn changing(cluster: &mut Cluster) {
    cluster.propose(A, A, &[A, B, C], cluster.voters(A).towards(cluster::names(&[C])));
}

/// The second node of a pair does not reach the git server, and serves with the first one's vote.
fn borrowing(cluster: &mut Cluster) {
    cluster.begin(Fault::Git(B, Trouble::Down));
    cluster.apply(&Event::Asks(B, Request::Claim(true)));
    cluster.apply(&Event::Asks(A, Request::Goodbye { stops: true }));
    cluster.propose(B, B, &[B], cluster.voters(B));
}

#[test]
fn any_view_keeps_one_owner() {
    let world = World::trio().faults(1, host_faults(3)).requests(1, &[Kind::Views]);
    world.holds("a fault of a host and any view", &[TAKEN_OVER]);
}

#[test]
fn views_and_votes_keep_one_owner() {
    let world = World::trio().requests(if is_deep() { 3 } else { 2 }, &[Kind::Views, Kind::Votes]);
    world.holds("views and votes", &[TAKEN_OVER, VOTERS_CHANGED]);
}

#[test]
fn any_claim_keeps_one_owner() {
    let faults = if is_deep() { all_faults(2) } else { host_faults(2) };
    let world = World::pair().faults(1, faults).requests(2, &[Kind::Members, Kind::Claims]);
    world.holds("a fault of a pair and two claims or views", &[TAKEN_OVER, WON]);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn change_of_voters_keeps_one_owner() {
    let faults = if is_deep() { all_faults(3) } else { host_faults(3) };
    let world =
        World::trio().given(changing).faults(1, faults).requests(1, &[Kind::Views, Kind::Votes]);
    world.holds("a fault and a view during a change", &[TAKEN_OVER, VOTERS_CHANGED]);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn missed_change_keeps_one_owner() {
    let faults = vec![Fault::Crash(B), Fault::Crash(C), Fault::LoseDisk(B), Fault::LoseDisk(C)];
    let world = World::trio()
        .given(shrunk_behind_a_cut)
        .faults(1, faults)
        .requests(1, &[Kind::Views, Kind::Votes]);
    world.holds("a restart and a view after a missed change", &[VOTERS_CHANGED]);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn two_views_behind_a_cut_keep_one_owner() {
    let world =
        World::trio().given(|cluster| cluster.begin(Fault::Isolate(A))).requests(2, &[Kind::Views]);
    world.holds("two views while the owner is cut off", &[TAKEN_OVER, VOTERS_CHANGED]);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn loan_keeps_one_owner() {
    let faults = if is_deep() { all_faults(2) } else { host_faults(2) };
    let kinds = &[Kind::Members, Kind::Claims, Kind::Incarnations];
    let world = World::pair().given(borrowing).faults(1, faults).requests(2, kinds);
    world.holds("a fault and two requests during a loan", &[BORROWED]);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn any_request_keeps_one_owner() {
    World::trio()
        .faults(1, all_faults(3))
        .requests(1, Kind::ALL)
        .holds("any fault and any request", &[TAKEN_OVER]);
}
