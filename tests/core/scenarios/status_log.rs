//! The log of the status branch tells each outage and each death, the gravest event first.

use std::time::Duration;

use rendezvip_sim::{BranchFlaw, Options, Port, Script, StatusBranch, WritingMistake};

use crate::everyday::{MANAGED, available_pair, strict_pair, with_standby};

const SECOND: Duration = Duration::from_secs(1);

/// The judge gives its verdict before the end of this time.
const JUDGED: Duration = Duration::from_secs(200);

/// Three nodes with six strict VIPs. They reach git only through their switch.
fn cluster() -> (Script, StatusBranch) {
    let options = Options { nodes: 3, vips: 6, available: Some(0), ..available_pair(1) };
    let mut site = MANAGED;
    site.has_management_network = false;
    let mut script = Script::at_site(&options, site);
    let mut branch = StatusBranch::default();
    branch.run(&mut script, SECOND * 60);
    branch.events.clear();
    (script, branch)
}

/// The events in the log since the start of the cluster, once the judge has accepted them.
#[track_caller]
fn judged_log(mut script: Script, mut branch: StatusBranch) -> Vec<String> {
    branch.run(&mut script, JUDGED);
    if let Some((flaw, evidence)) = branch.flaws.first_key_value() {
        panic!("{flaw:?} at {evidence}");
    }
    println!("{:#?}", branch.subjects);
    branch.events
}

fn set_ports(script: &mut Script, port: Port) {
    for node in 0..3 {
        script.set_port(node, port);
    }
}

fn set_git(script: &mut Script, is_up: bool) {
    set_git_of(script, 3, is_up);
}

fn set_git_of(script: &mut Script, nodes: usize, is_up: bool) {
    for node in 0..nodes {
        if is_up { script.reconnect_to_git(node) } else { script.cut_from_git(node) }
    }
}

/// A node that serves several VIPs, its name, and their number.
fn busy_node(script: &Script) -> (usize, &'static str, usize) {
    let held = |node: usize| (0..6).filter(|vip| script.server(*vip) == Some(node)).count();
    let node = (0..3).max_by_key(|node| held(*node)).unwrap();
    (node, ["a", "b", "c"][node], held(node))
}

#[test]
fn switch_restart_is_an_outage() {
    for seconds in [5, 20] {
        let (mut script, mut branch) = cluster();
        set_ports(&mut script, Port::Down);
        branch.run(&mut script, SECOND * seconds);
        set_ports(&mut script, Port::Forwarding);
        let log = judged_log(script, branch);
        assert!(log[0].starts_with("6 VIPs are back after an outage of "), "{log:#?}");
        assert_eq!(log.iter().filter(|it| it.contains("an outage of")).count(), 1, "{log:#?}");
    }
}

/// Both outages are shorter than four seconds.
#[test]
fn judge_misses_no_short_outage() {
    let restart_switch: fn(&mut Script, &mut StatusBranch) = |script, branch| {
        set_ports(script, Port::Down);
        branch.run(script, Duration::from_millis(2_500));
        set_ports(script, Port::Forwarding);
    };
    let kill_host: fn(&mut Script, &mut StatusBranch) = |script, _| {
        script.kill(busy_node(script).0);
    };
    for (fault, words, finding) in
        [(restart_switch, "an outage of", "the log lacks Gap"), (kill_host, " moved", "the wait")]
    {
        for mistake in [None, Some(WritingMistake::Replace(words, ""))] {
            let (mut script, mut branch) = cluster();
            branch.mistake = mistake;
            fault(&mut script, &mut branch);
            branch.run(&mut script, JUDGED);
            let evidence = branch.flaws.get(&BranchFlaw::Untrue);
            assert_eq!(
                evidence.map(|it| it.contains(finding)),
                mistake.map(|_| true),
                "{evidence:?}"
            );
        }
    }
}

#[test]
fn return_has_its_length() {
    let (mut script, mut branch) = cluster();
    let (node, name, held) = busy_node(&script);
    script.set_port(node, Port::Down);
    branch.run(&mut script, SECOND * 22);
    script.set_port(node, Port::Forwarding);
    let log = judged_log(script, branch);
    assert!(log[0].starts_with(&format!("{name} is down: {held} VIPs moved")), "{log:#?}");
    let back = format!("{name} lost its link and is back after 2");
    assert!(log.iter().any(|it| it.starts_with(&back)), "{log:#?}");
}

/// The git server is down meanwhile, so no status shows the host as absent.
#[test]
fn death_between_commits_is_told() {
    let (mut script, mut branch) = cluster();
    let (node, name, held) = busy_node(&script);
    set_git(&mut script, false);
    script.power_cycle(node, SECOND * 20);
    branch.run(&mut script, SECOND * 90);
    set_git(&mut script, true);
    let log = judged_log(script, branch);
    assert!(log[0].starts_with(&format!("{name} went down and is back after 2")), "{log:#?}");
    let effect = format!(": {held} VIPs moved, no answer for at most ");
    assert!(log[0].contains(&effect), "{log:#?}");
    assert!(log[0].ends_with(" UTC)"), "{log:#?}");
    assert!(log.contains(&format!("Failback to {name}: {held} VIPs moved, no outage")), "{log:#?}");
}

#[test]
fn drain_between_commits_is_told() {
    let (mut script, mut branch) = cluster();
    let (node, name, held) = busy_node(&script);
    set_git(&mut script, false);
    for is_drained in [true, false] {
        script.set_drained(node, is_drained);
        branch.run(&mut script, SECOND * 30);
    }
    set_git(&mut script, true);
    let log = judged_log(script, branch);
    assert!(log[0].starts_with(&format!("{name} is back after a drain of 30 s")), "{log:#?}");
    assert!(log[0].contains(&format!(": {held} VIPs moved, no outage")), "{log:#?}");
}

/// The last node cannot know whether its peers have a quorum of their own.
#[test]
fn lost_quorum_counts_its_vips() {
    let (mut script, mut branch) = cluster();
    script.power_cycle(0, SECOND * 30);
    script.power_cycle(1, SECOND * 30);
    branch.run(&mut script, SECOND * 40);
    let log = judged_log(script, branch);
    assert!(log[0].starts_with("6 VIPs may be down: c has no quorum without a, b"), "{log:#?}");
    assert!(log.iter().any(|it| it.starts_with("6 VIPs are back after an outage of ")), "{log:#?}");
}

/// No node sees the start of this outage, and no new owner can measure it.
#[test]
fn power_failure_is_an_outage() {
    let (mut script, branch) = cluster();
    for node in 0..3 {
        script.power_cycle(node, SECOND * 30);
    }
    let log = judged_log(script, branch);
    assert!(
        log.iter().any(|it| it.starts_with("6 VIPs are back after an outage of 3")),
        "{log:#?}"
    );
}

/// The owner serves throughout, and neither host can know whose port is dead.
#[test]
fn dead_port_of_the_standby_blames_no_host() {
    for seed in 1..=4 {
        let mut site = MANAGED;
        site.has_management_network = false;
        site.has_gateway = seed > 2;
        let (mut script, owner) = with_standby(&available_pair(seed), site);
        let mut branch = StatusBranch::default();
        branch.run(&mut script, SECOND * 60);
        branch.events.clear();
        set_git_of(&mut script, 2, false);
        script.set_port(1 - owner, Port::Blocked);
        branch.run(&mut script, SECOND * 8);
        script.set_port(1 - owner, Port::Forwarding);
        branch.run(&mut script, SECOND * 10);
        set_git_of(&mut script, 2, true);
        let log = judged_log(script, branch);
        let of_owner = format!("{} ", ["a", "b"][owner]);
        assert!(
            log.iter().all(|it| !it.starts_with(&of_owner) && !it.contains("an outage")),
            "{log:#?}"
        );
        if !site.has_gateway {
            assert!(log[0].starts_with("a, b did not reach each other for "), "{log:#?}");
        }
    }
}

/// One host returns, and another dies before a commit has told that.
#[test]
fn each_move_has_one_cause() {
    let (mut script, mut branch) = cluster();
    let (node, name, held) = busy_node(&script);
    script.power_cycle(node, SECOND * 20);
    branch.run(&mut script, SECOND * 15);
    set_git(&mut script, false);
    branch.run(&mut script, SECOND * 30);
    let holdings = |node| (0..6).filter(|vip| script.server(*vip) == Some(node)).count();
    let second = (0..3).filter(|it| *it != node).max_by_key(|it| holdings(*it)).unwrap();
    let lost = holdings(second);
    script.power_cycle(second, SECOND * 120);
    branch.run(&mut script, SECOND * 5);
    set_git(&mut script, true);
    let log = judged_log(script, branch);
    let has = |start: String, effect: String| {
        log.iter().any(|it| it.starts_with(&start) && it.contains(&effect))
    };
    assert!(
        has(format!("{name} is back after"), format!(": {held} VIPs moved, no outage")),
        "{log:#?}"
    );
    let effect = if lost == 1 { " took ".to_owned() } else { format!(": {lost} VIPs moved") };
    assert!(has(format!("{} is down", ["a", "b", "c"][second]), effect), "{log:#?}");
}

#[test]
fn judge_finds_planted_mistakes() {
    const LONG: &str = " is down, which a node has written in far more words than any list of commits can show on one line";
    let (_, name, _) = busy_node(&cluster().0);
    let [right, wrong] = match name {
        "a" => ["a is back", "b went down and is back"],
        "b" => ["b is back", "c went down and is back"],
        _ => ["c is back", "a went down and is back"],
    };
    for (right, wrong, finding) in [
        (", no answer for at most ", ", no outage, and ", "is less than"),
        (" is down: ", " is down: 1", "should count"),
        (right, wrong, "blames the sound host"),
        (" is down", LONG, "is too long"),
    ] {
        let (mut script, mut branch) = cluster();
        branch.mistake = Some(WritingMistake::Replace(right, wrong));
        script.power_cycle(busy_node(&script).0, SECOND * 20);
        branch.run(&mut script, JUDGED);
        let evidence = branch.flaws.get(&BranchFlaw::Untrue);
        assert!(evidence.is_some_and(|it| it.contains(finding)), "{finding}: {evidence:?}");
    }
}

/// The status is the same before and after, so only the history has the outage.
#[test]
fn reboot_of_the_survivor_is_an_outage() {
    let mut script = Script::at_site(&strict_pair(1), MANAGED);
    let mut branch = StatusBranch::default();
    branch.run(&mut script, SECOND * 30);
    script.kill(0);
    branch.run(&mut script, SECOND * 15);
    script.power_cycle(1, SECOND * 12);
    let log = judged_log(script, branch);
    assert!(log.iter().any(|it| it.starts_with("4 VIPs are back after an outage")), "{log:#?}");
}
