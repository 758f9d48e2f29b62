//! Hosts come and go under new names, and rosters change the voters all the time.

use std::time::Duration;

use rendezvip_lease::Rule;
use rendezvip_sim::{Breach, Faults, Finding, Options, Report, Script, run};

use crate::sweep::sample;

const SECOND: Duration = Duration::from_secs(1);
const TICK: Duration = Duration::from_millis(10);
const VIPS: usize = 6;

/// Values of [`Options::available`]. In mixed pools, the VIPs with odd indices are `available`.
const STRICT: usize = 0;
const AVAILABLE: usize = 1;
const MIXED: usize = 2;

const SIX: [usize; 6] = [1, 3, 5, 7, 9, 11];
const SEVEN: [usize; 7] = [0, 2, 4, 6, 8, 10, 12];

fn options(nodes: usize, available: usize) -> Options {
    Options { nodes, vips: VIPS, available: Some(available), ..Options::default() }
}

fn churn(nodes: usize, seed: u64, minutes: u32) -> Options {
    let span = SECOND * 60 * minutes;
    Options { seed, span, faults: Faults::Churn, stop_at_violation: true, ..options(nodes, MIXED) }
}

#[track_caller]
fn run_clean(options: &Options) -> Report {
    let report = run(options);
    assert!(report.is_clean(), "seed {}: {:?}", options.seed, report.findings());
    report
}

/// The number of nodes that answer for each VIP.
fn owners(script: &Script) -> [usize; VIPS] {
    std::array::from_fn(|index| script.answering(index).len())
}

/// Returns the time after which the voters are the seats, and each VIP has one owner.
#[track_caller]
fn await_roster(script: &mut Script, limit: Duration) -> Duration {
    let mut waited = Duration::ZERO;
    while !script.follows_roster() || owners(script) != [1; VIPS] {
        assert!(waited < limit, "after {limit:?}, the VIPs have {:?} owners", owners(script));
        script.run(TICK);
        waited += TICK;
    }
    waited
}

/// For ten seconds, each VIP has one owner among `nodes`, and the client sends to it.
#[track_caller]
fn assert_served_by(script: &mut Script, nodes: &[usize]) {
    for _ in 0..1_000 {
        for index in 0..VIPS {
            let answering = script.answering(index);
            assert!(
                matches!(answering[..], [owner] if nodes.contains(&owner)),
                "{answering:?} answer for VIP {index}"
            );
            assert_eq!(script.client_sends_to(index), Some(answering[0]), "VIP {index}");
        }
        script.run(TICK);
    }
}

fn for_each_link(left: &[usize], right: &[usize], mut change: impl FnMut(usize, usize)) {
    for one in left {
        for other in right {
            change(*one, *other);
        }
    }
}

/// Replaces one seat as Cluster API does: the new host joins, and the old one is destroyed before
/// it loses its seat.
fn replace(script: &mut Script, seats: &mut Vec<usize>, position: usize) {
    seats.push(script.install_host());
    script.publish_roster(seats);
    await_roster(script, SECOND * 5);
    script.destroy_host(seats.remove(position));
    script.publish_roster(seats);
    await_roster(script, SECOND);
}

#[test]
fn voters_follow_random_rosters() {
    for (nodes, seed, minutes) in sample([(1, 1, 1), (4, 2, 1)]) {
        let report = run_clean(&churn(nodes, seed, minutes));
        assert!(report.replacements >= 5, "{} replacements", report.replacements);
    }
}

/// With this seed, one daemon outlives the time for which it may remember a name.
#[test]
#[ignore = "long: simulates more than 50 hosts"]
fn former_names_are_forgotten() {
    assert!(run_clean(&churn(2, 3, 6)).hosts > 50);
}

#[test]
#[ignore = "long: simulates up to 15 nodes"]
fn rosters_of_up_to_fifteen_seats() {
    let sizes = run_clean(&churn(15, 1, 5)).roster_sizes;
    assert!(sizes.contains(&2) && sizes.contains(&15), "{sizes:?}");
}

/// Rival voters are an open fault that ends the changes of a run. The next seed then takes over.
#[test]
#[ignore = "long: simulates 100 minutes for each seed"]
fn thousand_replacements_among_faults() {
    let has_thousand = |seed| {
        let report = run(&Options { stop_at_violation: false, ..churn(4, seed, 100) });
        assert!(report.has_only_open_faults(), "seed {seed}: {:?}", report.findings());
        let Report { replacements, rosters, hosts, open_faults, .. } = report;
        println!("seed {seed}: {replacements} replacements, {rosters} rosters, {hosts} hosts");
        assert!(
            replacements >= 1_000 || open_faults.contains(&"rivals_wait_for_third_or_operator")
        );
        replacements >= 1_000
    };
    assert!((3..=5).any(has_thousand));
}

/// One daemon sees all replacements. The size of its state also shows former addresses, which the
/// simulator's search for names would miss.
#[test]
#[ignore = "long: simulates 40 minutes"]
fn thousand_replacements_leave_no_trace() {
    let mut script = Script::with_roster(&options(3, MIXED));
    let mut seats = vec![0, 1, 2];
    let mut sizes = Vec::new();
    for _ in 0..5 {
        let mut total = 0;
        for _ in 0..200 {
            replace(&mut script, &mut seats, 1);
            total += script.describe_state(0).len();
        }
        sizes.push(total / 200);
    }
    println!("mean bytes of debug output, for each 200 replacements: {sizes:?}");
    // Counters and times get more digits. One address for each former host would add 6,000 bytes.
    assert!(sizes[4] < sizes[1] + 2_000, "{sizes:?}");
    // An open fault of docs/internals/evidence.md: the other hosts live for only three seconds.
    script.expect(Breach::Unforgotten);
    script.expect_open_fault("thousand_replacements_leave_no_trace");
}

#[test]
fn churn_notices_a_missing_rule() {
    let has_two_owners = |seed| {
        let without = vec![Rule::HandedNeverAssumed];
        run(&Options { without, ..churn(3, seed, 2) }).findings().contains_key(&Finding::SplitBrain)
    };
    assert!((1..=10).any(has_two_owners));
}

/// Node 1 acknowledges a new member only once the long lease of node 0 has passed. With three
/// voters the member does not need that acknowledgement, but with four it does.
#[test]
fn next_change_spares_a_new_lease() {
    let mut script = Script::with_roster(&options(3, STRICT));
    for _ in 0..6 {
        script.pause(0, SECOND * 2);
        script.run(SECOND * 6);
    }
    assert!(script.engine(0).unwrap().protocol().asked_lease() > SECOND * 2);
    let mut seats = vec![0, 1];
    script.publish_roster(&seats);
    await_roster(&mut script, SECOND);
    for _ in 0..2 {
        seats.push(script.install_host());
        script.publish_roster(&seats);
        await_roster(&mut script, SECOND * 10);
    }
    assert_eq!(script.engine(seats[2]).unwrap().protocol().lapses(), 0);
}

/// An autoscaler marks seven nodes, and destroys them 5 s later.
#[test]
#[ignore = "long: simulates 13 nodes"]
fn thirteen_voters_become_six() {
    for has_multicast in sample([true, false]) {
        let mut script = Script::with_roster(&options(13, MIXED));
        if !has_multicast {
            script.drop_multicast();
            script.run(SECOND * 2);
        }
        script.publish_roster(&SIX);
        let took = await_roster(&mut script, SECOND * 2);
        println!("13 voters became 6 in {took:?}; multicast: {has_multicast}");
        script.run(SECOND * 5 - took);
        for node in SEVEN {
            script.destroy_host(node);
        }
        assert_served_by(&mut script, &SIX);
    }
}

/// One member cannot read the roster, so the seven still vote when they are destroyed.
#[test]
#[ignore = "long: simulates 13 nodes"]
fn lagging_member_costs_the_quorum() {
    for lagging in [SIX[5], SEVEN[0]] {
        let mut script = Script::with_roster(&options(13, MIXED));
        script.cut_from_git(lagging);
        script.publish_roster(&SIX);
        script.run(SECOND * 5);
        for node in SEVEN {
            script.destroy_host(node);
        }
        script.run(SECOND);
        assert_eq!(owners(&script), [0, 1, 0, 1, 0, 1]);
        script.reconnect_to_git(lagging);
        script.run(SECOND * 30);
        assert_eq!(owners(&script), [0, 1, 0, 1, 0, 1]);
        script.form(&SIX);
        let took = await_roster(&mut script, SECOND * 10);
        println!("the six had a quorum {took:?} after `form`");
    }
}

/// The unseated node never reads the roster, as when its Node and its credentials are deleted.
#[test]
fn lagging_member_yields_after_a_minute() {
    let mut script = Script::with_roster(&options(3, MIXED));
    script.cut_from_git(2);
    script.publish_roster(&[0, 1]);
    script.run(SECOND * 55);
    assert!(!script.follows_roster());
    await_roster(&mut script, SECOND * 10);
    script.run(SECOND);
    assert_served_by(&mut script, &[0, 1]);
}

/// The node was off when it lost its seat, and boots with its old roster.
#[test]
fn unseated_node_returns_without_serving() {
    for (nodes, has_multicast) in sample([(3, true), (4, true), (4, false)]) {
        let mut script = Script::with_roster(&options(nodes, AVAILABLE));
        if !has_multicast {
            script.drop_multicast();
        }
        let seats: Vec<usize> = (1..nodes).collect();
        script.cut_from_git(0);
        script.power_cycle(0, SECOND * 5);
        script.publish_roster(&seats);
        script.run(SECOND * 4);
        assert_served_by(&mut script, &seats);
        // Otherwise only the replies to its probes would keep it from the VIPs.
        assert!(!script.engine(0).unwrap().protocol().is_alone());
    }
}

/// Without the recorded voters, only `Forming::ByHand` keeps the new nodes from founding a cluster.
#[test]
fn new_nodes_behind_a_cut_wait() {
    for without in sample([vec![], vec![Rule::RecordedVotersGoOn]]) {
        let mut script = Script::with_roster(&Options { without, ..options(3, MIXED) });
        let old = [0, 1, 2];
        let new = [(); 3].map(|()| script.install_host());
        for_each_link(&old, &new, |one, other| script.cut(one, other));
        script.publish_roster(&new);
        for _ in 0..8 {
            assert_served_by(&mut script, &old);
        }
        for_each_link(&old, &new, |one, other| script.reconnect(one, other));
        await_roster(&mut script, SECOND * 5);
        script.run(SECOND * 3);
        assert_served_by(&mut script, &new);
    }
}

#[test]
fn halves_recover_without_second_quorum() {
    let recovers = |seed| {
        run_clean(&Options { available: Some(AVAILABLE), ..churn(2, seed, 2) }).recoveries > 0
    };
    assert!((1..=10).any(recovers));
}

#[test]
#[ignore = "long: simulates two hours"]
fn many_recoveries_among_faults() {
    let mut recoveries = 0;
    for seed in 1..=24 {
        let nodes = 2 + seed as usize % 3;
        let options = Options { available: Some(AVAILABLE), ..churn(nodes, seed, 5) };
        recoveries += run_clean(&options).recoveries;
    }
    println!("{recoveries} recoveries");
    assert!(recoveries >= 20);
}

/// One of two nodes is off while a third one gets a seat. It boots with its old roster.
#[test]
fn dropped_node_returns_without_outage() {
    let mut script = Script::with_roster(&options(2, AVAILABLE));
    script.cut_from_git(1);
    script.power_cycle(1, SECOND * 50);
    script.run(SECOND * 30);
    script.form(&[0]);
    script.run(SECOND * 2);
    let third = script.install_host();
    script.publish_roster(&[0, 1, third]);
    script.run(SECOND * 17);
    assert_served_by(&mut script, &[0, third]);
    script.reconnect_to_git(1);
    await_roster(&mut script, SECOND * 5);
}

/// The node has kept its seat, so it serves although the recorded voters are gone.
#[test]
fn dropped_node_serves_as_last_survivor() {
    let mut script = Script::with_roster(&options(2, AVAILABLE));
    script.power_cycle(1, SECOND * 20);
    script.run(SECOND * 5);
    script.form(&[0]);
    script.run(SECOND * 10);
    script.destroy_host(0);
    script.run(SECOND * 15);
    assert_served_by(&mut script, &[1]);
}

const MAJORITY: [usize; 3] = [0, 1, 2];

/// A roster unseats a majority that runs behind a cut, and nodes 3 and 4 form a second cluster.
fn form_behind_a_cut(available: usize, majority_reads_roster: bool) -> Script {
    let mut script = Script::with_roster(&options(5, available));
    for_each_link(&MAJORITY, &[3, 4, 5, 6, 7, 8], |one, other| script.cut(one, other));
    if !majority_reads_roster {
        for node in MAJORITY {
            script.cut_from_git(node);
        }
    }
    script.publish_roster(&[3, 4]);
    script.run(SECOND * 30);
    script.form(&[3, 4]);
    script.run(SECOND * 10);
    assert!(script.follows_roster());
    assert_eq!(owners(&script), [2; VIPS]);
    script
}

#[test]
fn reunion_ends_an_unseated_majority() {
    for available in sample([STRICT, AVAILABLE]) {
        for majority_reads_roster in [true, false] {
            let mut script = form_behind_a_cut(available, majority_reads_roster);
            if available == STRICT {
                script.expect(Finding::SplitBrain);
            }
            for_each_link(&MAJORITY, &[3, 4], |one, other| script.reconnect(one, other));
            let took = await_roster(&mut script, SECOND * 3);
            println!("one owner {took:?} after the cut");
            script.run(SECOND);
            assert_served_by(&mut script, &[3, 4]);
        }
    }
}

/// Node 0 of three is cut off, and the other two serve the clients of their side. Returns how many
/// VIPs these two lose in the reunion, and the longest time for which a VIP has no owner.
fn reunion_with_a_lone_node(is_recovered: bool) -> (usize, Duration) {
    let mut script = Script::with_roster(&options(3, AVAILABLE));
    script.isolate(0);
    script.run(SECOND * 30);
    if is_recovered {
        script.form(&[0]);
    }
    script.run(SECOND * 10);
    let on_majority = |script: &Script, index| script.answering(index).into_iter().max();
    let before: [_; VIPS] = std::array::from_fn(|index| on_majority(&script, index));
    for_each_link(&[0], &[1, 2], |one, other| script.reconnect(one, other));
    let mut has_moved = [false; VIPS];
    let mut unowned = [Duration::ZERO; VIPS];
    for _ in 0..3_000 {
        script.run(TICK);
        for index in 0..VIPS {
            has_moved[index] |= on_majority(&script, index) != before[index];
            if script.answering(index).is_empty() {
                unowned[index] += TICK;
            }
        }
    }
    assert!(script.follows_roster() && owners(&script) == [1; VIPS]);
    (has_moved.into_iter().filter(|it| *it).count(), unowned.into_iter().max().unwrap())
}

/// This is why a recovery does not take every Node that is not ready for gone. The lone node's
/// cluster would be the later one, so the majority would have to stop.
#[test]
fn recovery_of_a_minority_spoils_the_reunion() {
    let waiting = reunion_with_a_lone_node(false);
    let recovered = reunion_with_a_lone_node(true);
    println!(
        "moved VIPs and longest gap: {waiting:?} after waiting, {recovered:?} after a recovery"
    );
    assert!(waiting.0 < recovered.0 && waiting.1 <= recovered.1);
}

/// All nodes that the majority knows are replaced during the cut. Only the roster can then
/// introduce the two clusters.
#[test]
fn reunion_of_strangers_needs_the_roster() {
    let mut script = form_behind_a_cut(AVAILABLE, false);
    let new = [(); 2].map(|()| script.install_host());
    script.publish_roster(&new);
    script.run(SECOND * 10);
    for node in [3, 4] {
        script.destroy_host(node);
    }
    for_each_link(&MAJORITY, &new, |one, other| script.reconnect(one, other));
    script.run(SECOND * 10);
    assert_eq!(owners(&script), [2; VIPS]);
    for node in MAJORITY {
        script.reconnect_to_git(node);
    }
    script.run(SECOND * 3);
    assert_served_by(&mut script, &new);
}
