//! A model checker: do three nodes, or a pair with a git server, keep one owner, whichever faults
//! happen in whatever order?
//!
//! The simulator (`scenarios`) draws its faults; this tries all of them. A [`World`] names the
//! possible faults and their number. Each may happen before any tick, and links and nodes recover
//! at any time or never. Time has no bound: without further faults a cluster comes to rest in a
//! state that was seen before, so the search ends by itself. It must find the violation where a
//! rule is missing, or it would prove nothing.
//!
//! `RENDEZVIP_MODEL=deep cargo test --test model -- --include-ignored --nocapture` allows more
//! faults, and takes longer.
//!
//! The model has a fixed lease, no patience and no multicast, which is not the default
//! configuration. docs/internals/model.md lists all that it leaves out.

mod cluster;
mod fingerprint;
mod forge;
mod lease;

use cluster::{Cluster, Fault, NODES, Pace, Step};
use forge::Trouble;
use rendezvip_lease::Rule;
use stateright::{Checker, HasDiscoveries, Model, Property};

const ONE_ANSWERS: &str = "one node answers";
const NO_END: &str = "the nodes stop answering each other";
const TAKEN_OVER: &str = "another node takes over";
const LEFT_OUT: &str = "the others go on without a node";
const CAME_BACK: &str = "a node that restarted comes back";
const LAPSED: &str = "a lease lapses";
const RESUMED: &str = "a lease that has ended is renewed";
const WON: &str = "the second node serves as the winner of a tie";
const BORROWED: &str = "the second node serves with the vote of the first";
const HANDED_BACK: &str = "the VIP returns to the first node";

/// The faults that a cluster at rest may suffer.
#[derive(Clone)]
struct World {
    pace: Pace,
    /// Faults that have just happened when the search begins.
    given: &'static [Fault],
    menu: Vec<Fault>,
    /// Maximum number of faults.
    max: u32,
    without: Vec<Rule>,
}

impl Model for World {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        vec![Cluster::at_rest(self.pace, &self.without).suffering(self.given)]
    }

    fn actions(&self, state: &Cluster, actions: &mut Vec<Step>) {
        if !state.broken {
            state.steps(self.max, &self.menu, actions);
        }
    }

    fn next_state(&self, state: &Cluster, step: Step) -> Option<Cluster> {
        Some(state.after(&self.menu, &self.without, step))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(ONE_ANSWERS, |_, state: &Cluster| !state.broken),
            Property::always(NO_END, |_, state: &Cluster| !state.endless),
            Property::sometimes(TAKEN_OVER, |_, state: &Cluster| {
                (1..NODES).any(|node| state.answers(node))
            }),
            Property::sometimes(LEFT_OUT, |_, state: &Cluster| state.continues_without(1, 0)),
            Property::sometimes(CAME_BACK, |_, state: &Cluster| {
                (0..NODES).any(|node| state.came_back(node))
            }),
            Property::sometimes(LAPSED, |_, state: &Cluster| {
                (0..NODES).any(|node| state.lapsed(node))
            }),
            Property::sometimes(RESUMED, |_, state: &Cluster| state.resumed(0)),
            Property::sometimes(WON, |_, state: &Cluster| state.has_won(1)),
            Property::sometimes(BORROWED, |_, state: &Cluster| state.has_borrowed(1)),
            Property::sometimes(HANDED_BACK, |_, state: &Cluster| {
                state.lapsed(0) && state.answers(0)
            }),
        ]
    }
}

/// L is 2 ticks, D is 3.
const QUICK: Pace = Pace {
    heartbeat: 1,
    lease: 2,
    silence: 3,
    late: 1,
    stall: 1,
    join: 3,
    settle: 2,
    is_pair: false,
};
const PAIR: Pace = Pace { is_pair: true, ..QUICK };

/// Maximum number of states. One that waits for its turn takes about 8 KiB, so the search stays
/// below 4 GiB.
const MAX_STATES: usize = 450_000;

fn is_deep() -> bool {
    std::env::var("RENDEZVIP_MODEL").is_ok_and(|it| it == "deep")
}

/// These kinds of faults for each node.
fn of_each(kinds: &[fn(usize) -> Fault]) -> Vec<Fault> {
    kinds.iter().flat_map(|kind| (0..NODES).map(kind)).collect()
}

/// These kinds of faults for each link, in each direction.
fn of_each_link(kinds: &[fn(usize, usize) -> Fault]) -> Vec<Fault> {
    let links = || {
        (0..NODES * NODES).map(|link| (link / NODES, link % NODES)).filter(|(from, to)| from != to)
    };
    kinds.iter().flat_map(|kind| links().map(|(from, to)| kind(from, to))).collect()
}

/// Tries everything. No property breaks, and each expected event does happen.
fn holds(what: &str, menu: Vec<Fault>, max: u32, happens: &[&'static str]) {
    holds_at(QUICK, what, menu, max, happens);
}

fn holds_at(pace: Pace, what: &str, menu: Vec<Fault>, max: u32, happens: &[&'static str]) {
    holds_in(World { pace, given: &[], menu, max, without: Vec::new() }, what, happens);
}

fn holds_in(world: World, what: &str, happens: &[&'static str]) {
    let max = world.max;
    let checker = world
        .checker()
        .finish_when(HasDiscoveries::AnyFailures)
        .target_state_count(MAX_STATES)
        .spawn_bfs()
        .join();
    let (states, depth) = (checker.unique_state_count(), checker.max_depth());
    let is_all = checker.state_count() < MAX_STATES;
    assert!(is_all || is_deep(), "{what}: more states than are searched");
    let all = if is_all { "all of them" } else { "not all, but all nearer to rest" };
    println!("{what}, up to {max} of them: {states} states, up to {depth} steps from rest; {all}");
    let found = checker.discoveries();
    for broken in [ONE_ANSWERS, NO_END] {
        if let Some(path) = found.get(broken) {
            let steps: Vec<String> = path
                .clone()
                .into_vec()
                .into_iter()
                .map(|(state, step)| format!("{state:?}\n  {step:?}"))
                .collect();
            panic!("{what}: violated: {broken}:\n{}", steps.join("\n"));
        }
    }
    for one in happens {
        assert!(found.contains_key(one), "{what}: this never happens: {one}");
    }
}

/// Without these rules the search finds two nodes that answer at once.
fn is_found(without: &[Rule], pace: Pace, menu: Vec<Fault>, max: u32) {
    is_found_in(World { pace, given: &[], menu, max, without: without.to_vec() });
}

fn is_found_in(world: World) {
    let without = world.without.clone();
    let checker =
        world.checker().finish_when(HasDiscoveries::AnyOf([ONE_ANSWERS].into())).spawn_bfs().join();
    let found = checker.discoveries();
    let path =
        found.get(ONE_ANSWERS).unwrap_or_else(|| panic!("without {without:?} nothing was found"));
    println!("without {without:?}: {:?}", path.clone().into_actions());
}

#[test]
#[ignore = "long: searches thousands of states"]
fn one_owner_despite_pauses_and_crashes() {
    let menu = of_each(&[Fault::Pause, Fault::Crash]);
    let happens = [TAKEN_OVER, LEFT_OUT, CAME_BACK, LAPSED, RESUMED];
    holds("pauses and crashes", menu, if is_deep() { 3 } else { 2 }, &happens);
}

/// Datagrams are lost or late on single links, each in one direction.
#[test]
#[ignore = "long: searches thousands of states"]
fn one_owner_despite_bad_links() {
    let menu = of_each_link(&[Fault::Cut, Fault::Slow]);
    holds(
        "losses and delays, each one way",
        menu,
        if is_deep() { 3 } else { 2 },
        &[LEFT_OUT, LAPSED],
    );
}

/// A node is cut off in one direction or in both, and they heal in any order.
#[test]
fn one_owner_despite_isolated_nodes() {
    let menu = of_each(&[Fault::Isolate, Fault::Mute, Fault::Deafen]);
    holds(
        "cuts around a node",
        menu,
        if is_deep() { 2 } else { 1 },
        &[TAKEN_OVER, LEFT_OUT, LAPSED, HANDED_BACK],
    );
}

#[test]
#[ignore = "long: searches thousands of states"]
fn one_owner_despite_drains_and_stops() {
    let menu = of_each(&[Fault::Drain, Fault::Leave]);
    holds("drains and planned stops", menu, if is_deep() { 3 } else { 2 }, &[TAKEN_OVER, LEFT_OUT]);
}

#[test]
fn one_owner_despite_mixed_faults() {
    let kinds: [fn(usize) -> Fault; 4] = [Fault::Isolate, Fault::Pause, Fault::Crash, Fault::Leave];
    holds(
        "all kinds",
        of_each(&kinds),
        if is_deep() { 2 } else { 1 },
        &[TAKEN_OVER, LEFT_OUT, CAME_BACK, LAPSED, HANDED_BACK],
    );
}

/// A refactoring must keep the number of states. `fingerprint` knows fields by their names, so a
/// renamed field can change the search unnoticed. Update the number after a change of behaviour.
#[test]
fn state_count_is_unchanged() {
    let menu = of_each(&[Fault::Isolate, Fault::Pause, Fault::Crash, Fault::Leave]);
    let world = World { pace: QUICK, given: &[], menu, max: 1, without: Vec::new() };
    assert_eq!(world.checker().spawn_bfs().join().unique_state_count(), 1_342);
}

#[test]
fn short_silence_is_found() {
    is_found(
        &[Rule::LeasesAreTold],
        Pace { lease: 3, silence: 2, ..QUICK },
        of_each(&[Fault::Isolate]),
        1,
    );
}

#[test]
fn revived_lease_is_found() {
    is_found(&[Rule::LapseIsFinal, Rule::NamedWhenSteady], QUICK, of_each(&[Fault::Isolate]), 1);
}

#[test]
fn start_without_handover_is_found() {
    is_found(&[Rule::HandedNeverAssumed], QUICK, of_each(&[Fault::Drain]), 1);
}

#[test]
fn early_goodbye_is_found() {
    is_found(&[Rule::GoodbyeHoldsNothing], QUICK, of_each(&[Fault::Leave]), 1);
}

#[test]
fn missing_quarantine_is_found() {
    // To agree on a view takes longer than an L of two ticks.
    let pace = Pace { lease: 3, silence: 4, ..QUICK };
    let menu = vec![Fault::Isolate(0), Fault::Crash(1), Fault::Crash(2)];
    is_found(&[Rule::WaitAfterBoot, Rule::NamedWhenSteady], pace, menu, 3);
}

/// These kinds of faults for each node of a pair, and these troubles with git.
fn of_pair(kinds: &[fn(usize) -> Fault], troubles: &[Trouble]) -> Vec<Fault> {
    let of = |node| {
        kinds
            .iter()
            .map(move |kind| kind(node))
            .chain(troubles.iter().map(move |it| Fault::Git(node, *it)))
    };
    (0..2).flat_map(of).collect()
}

#[test]
#[ignore = "long: searches thousands of states"]
fn pair_keeps_one_owner_despite_its_hosts() {
    let menu = of_pair(&[Fault::Mute, Fault::Pause, Fault::Crash, Fault::Drain, Fault::Leave], &[]);
    holds_at(
        PAIR,
        "a pair",
        menu,
        if is_deep() { 3 } else { 2 },
        &[WON, LAPSED, CAME_BACK, HANDED_BACK],
    );
}

#[test]
#[ignore = "long: searches thousands of states"]
fn pair_keeps_one_owner_despite_its_server() {
    let kinds: &[fn(usize) -> Fault] =
        if is_deep() { &[Fault::Mute, Fault::Crash] } else { &[Fault::Mute] };
    let menu = of_pair(kinds, &[Trouble::Down, Trouble::Late, Trouble::Mute, Trouble::Lagging]);
    holds_at(PAIR, "a pair and its server", menu, if is_deep() { 3 } else { 2 }, &[WON, LAPSED]);
}

#[test]
fn stolen_ticket_is_found() {
    is_found(&[Rule::ClaimOnlyFreeOrOwn], PAIR, vec![Fault::Isolate(0)], 1);
}

#[test]
#[ignore = "long: searches thousands of states"]
fn win_by_an_old_claim_is_found() {
    for rule in [Rule::WinNeedsThisAttempt, Rule::ReleaseEndsAttempt] {
        is_found(&[rule], PAIR, vec![Fault::Isolate(0), Fault::Git(0, Trouble::Late)], 3);
    }
}

#[test]
fn early_release_is_found() {
    is_found(
        &[Rule::ReleaseAfterWin],
        PAIR,
        vec![Fault::Isolate(0), Fault::Git(0, Trouble::Mute)],
        3,
    );
}

/// The first node has just said goodbye, and the second does not reach the git server. The server
/// returns only if `menu` has a fault of git.
fn during_a_loan(menu: Vec<Fault>, max: u32, without: &[Rule]) -> World {
    let given = &[Fault::Git(1, Trouble::Down), Fault::Leave(0)];
    World { pace: PAIR, given, menu, max, without: without.to_vec() }
}

/// The messages of the loan are lost or late, goodbyes cross, either node crashes, or the server
/// returns.
#[test]
#[ignore = "long: searches thousands of states"]
fn pair_keeps_one_owner_despite_a_loan() {
    let menu = vec![
        Fault::Leave(1),
        Fault::Crash(0),
        Fault::Crash(1),
        Fault::Slow(0, 1),
        Fault::Slow(1, 0),
        Fault::Isolate(0),
    ];
    holds_in(
        during_a_loan(vec![Fault::Git(1, Trouble::Down)], 0, &[]),
        "a loan and a server that returns",
        &[BORROWED, WON],
    );
    if is_deep() {
        holds_in(during_a_loan(menu, 2, &[]), "a loan", &[BORROWED]);
        return;
    }
    for fault in menu {
        holds_in(during_a_loan(vec![fault], 1, &[]), &format!("a loan and {fault:?}"), &[BORROWED]);
    }
}

#[test]
fn claim_of_a_lender_is_found() {
    for without in [
        &[Rule::LenderClaimsNothing][..],
        &[Rule::OldTicketReturnsNoVote],
        // With the second rule, the lender would write the loan down again at once.
        &[Rule::OnlyUnusedVoteReturns, Rule::EmptyDiskLearnsLoan],
    ] {
        is_found_in(during_a_loan(vec![Fault::Isolate(0)], 1, without));
    }
}

#[test]
#[ignore = "long: searches thousands of states"]
fn forgotten_loan_is_found() {
    is_found_in(during_a_loan(vec![Fault::Cut(1, 0), Fault::Crash(0)], 2, &[Rule::LoanIsOnDisk]));
}

/// A world in which two owners cannot be avoided, so the search continues beyond them.
struct AfterRestore(World);

impl AfterRestore {
    fn borrower_always_stops(self) -> bool {
        let checker = self.checker().target_state_count(MAX_STATES).spawn_bfs().join();
        assert!(checker.state_count() < MAX_STATES, "more states than are searched");
        checker.discoveries().is_empty()
    }
}

impl Model for AfterRestore {
    type State = Cluster;
    type Action = Step;

    fn init_states(&self) -> Vec<Cluster> {
        self.0.init_states()
    }

    fn actions(&self, state: &Cluster, actions: &mut Vec<Step>) {
        state.steps(self.0.max, &self.0.menu, actions);
    }

    fn next_state(&self, state: &Cluster, step: Step) -> Option<Cluster> {
        self.0.next_state(state, step)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always("a borrower that knows of a winner stops", |_, state: &Cluster| {
            !state.has_ignored_winner
        })]
    }
}

/// A lender that claims despite its loan stands for one whose disk was restored.
#[test]
#[ignore = "long: searches thousands of states"]
fn borrower_stops_for_a_heard_winner() {
    let holds_without = |without: &[Rule]| {
        AfterRestore(during_a_loan(vec![Fault::Isolate(0)], 1, without)).borrower_always_stops()
    };
    assert!(holds_without(&[Rule::LenderClaimsNothing]));
    assert!(!holds_without(&[Rule::LenderClaimsNothing, Rule::BorrowerYieldsToWinner]));
}

/// The claim of a reverted lender may have the epoch that lent the vote. The cut lasts, so only the
/// git server can tell the borrower.
#[test]
#[ignore = "long: searches thousands of states"]
fn borrower_stops_for_a_reverted_lender() {
    let holds_without = |without: &[Rule]| {
        let menu = vec![Fault::Revert(0), Fault::Git(1, Trouble::Down)];
        AfterRestore(during_a_loan(menu, 1, without)).borrower_always_stops()
    };
    assert!(holds_without(&[]));
    assert!(!holds_without(&[Rule::RevertedLenderBreaksLoan]));
}
