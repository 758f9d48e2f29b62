//! Shows that the rules can fire, with steps of which they know nothing.

use crate::rules::RULES;
use crate::runner;

/// Rules, each with the steps that break it in a cluster of three.
const PLANTED: &[(&str, &str)] = &[
    (
        "no_split_brain",
        "given set web virtualMac auto; secretly set web partition available &; \
         secretly pause c 3000 ms &; isolate a",
    ),
    ("daemons_run", "secretly kill a"),
    ("commands_succeed", "secretly pass a"),
    (
        "redundant_vips_fail_over",
        "given set web prefer [a, b]; given set db prefer [a]; secretly hide-from-observer b; \
         power-off a",
    ),
    ("no_outage_is_green", "given set web prefer [a]; secretly hide-from-observer a"),
    ("declared_vips_are_served", "secretly hold a; add-vip 10.99.0.110 web"),
    ("only_rightful_owners_answer", "secretly hold a; remove-vip 10.99.0.100"),
    ("nodes_run_the_wanted_commit", "secretly set web prefer [a]"),
    ("nodes_find_each_other", "secretly isolate a"),
    ("orders_reach_every_disk", "hold a; secretly pass a"),
    (
        "status_matches_the_wire",
        "given set web prefer [a]; given set db nodeSelector {matchLabels: {rack: right}}; \
         given set db health [ready]; fail-check b; secretly hide-from-observer b",
    ),
    ("clients_can_connect", "given set web prefer [a]; secretly close-port a"),
    (
        "served_vips_never_stop",
        "given set db singleInstance true; given set db prefer [a]; secretly pause a 4000 ms",
    ),
    (
        "connections_survive",
        "given set web prefer [a]; given set web health [ready]; secretly fail-check a",
    ),
    (
        "owners_match_the_plan",
        "given set web prefer [a]; given set web health [ready]; secretly fail-check a &",
    ),
    (
        "spread_uses_every_node",
        "given set db prefer [a]; given set db spread flows; given set db health [ready]; \
         secretly fail-check c &",
    ),
    ("branch_matches_the_wire", "hold a; add-vip 10.99.0.110 web; secretly forge-down"),
    ("nodes_are_ready", "secretly hold a; secretly set web gateway true"),
    ("kernels_match_a_fresh_cluster", "secretly leave-address a"),
    (
        "pools_are_redundant",
        "given set web prefer [a]; given set web health [ready]; secretly fail-check b &; \
         secretly fail-check c &",
    ),
];

#[test]
fn every_rule_has_a_planted_fault() {
    let planted: Vec<&str> = PLANTED.iter().map(|(rule, _)| *rule).collect();
    let rules: Vec<&str> = RULES.iter().map(|rule| rule.name).collect();
    assert_eq!(planted, rules);
}

#[test]
#[ignore = "long: takes about five minutes"]
fn planted_faults_break_their_rules() {
    let scripts = PLANTED.iter().map(|(rule, steps)| {
        ((*rule).to_owned(), format!("cluster trio\n{}", steps.replace("; ", "\n")))
    });
    for report in runner::run(scripts, false) {
        let broken = report.outcome.finding.as_ref().map(|finding| &finding.rule);
        assert_eq!(broken, Some(&report.name), "{}", report.save());
    }
}
