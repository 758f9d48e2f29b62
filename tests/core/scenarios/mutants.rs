//! Without one of its rules the protocol fails: under the attack that is the rule's counter-example
//! two nodes answer for one VIP.
//!
//! Some rules replace each other, so they are taken out together, such as the wait after boot, and
//! that a view names only nodes that were heard steadily. The rule that old evidence does not count
//! has no attack: a node that is cut off for so long has lost its lease before it could use such
//! evidence (docs/internals/simulator.md).

use std::time::Duration;

use rendezvip_lease::Rule;
use rendezvip_manifest::desired::{Failover, Profile};
use rendezvip_sim::{Attack, Faults, Options, run};

/// Ten minutes of one attack, or of random faults, without these rules.
fn options(without: &[Rule], nodes: usize, faults: Faults, seed: u64) -> Options {
    Options {
        nodes,
        // This attack seldom hits if there is a link-local VIP, which is the seventh.
        vips: if faults == Faults::Attacks(Some(Attack::SkippedView)) { 6 } else { 12 },
        seed,
        span: Duration::from_secs(600),
        faults,
        without: without.to_vec(),
        stop_at_violation: true,
        ..Options::default()
    }
}

/// Two nodes answer for one VIP under one of these seeds.
fn is_noticed(without: &[Rule], nodes: usize, faults: Faults) {
    let found =
        (1..=20).find(|seed| !run(&options(without, nodes, faults, *seed)).violations.is_empty());
    let Some(seed) = found else {
        panic!("nothing was noticed without {without:?} under {faults:?}")
    };
    // A refactoring must not change the seed.
    println!("without {without:?} under {faults:?}: noticed with seed {seed}");
}

fn attack_shows(attack: Attack, without: &[Rule], nodes: usize) {
    is_noticed(without, nodes, Faults::Attacks(Some(attack)));
}

/// A node takes a peer for silent before the peer's lease has ended.
#[test]
fn short_silence_is_noticed() {
    is_noticed(&[Rule::SilenceOutlastsLease], 3, Faults::All);
}

/// A node measures a peer's silence by its own lease, and that of the peer is longer.
#[test]
fn ignored_peer_lease_is_noticed() {
    attack_shows(Attack::OtherPace, &[Rule::LeasesAreTold], 3);
}

/// A node starts a VIP although its last owner has not reported that it stopped.
#[test]
fn start_without_handover_is_noticed() {
    is_noticed(&[Rule::HandedNeverAssumed], 3, Faults::All);
}

/// A node loses its voters in a crash.
#[test]
fn forgotten_voters_are_noticed() {
    attack_shows(Attack::LeftBehind, &[Rule::ConfigurationOnDisk, Rule::RecordedVotersGoOn], 3);
}

/// A node reports voters before they are on its disk.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn unwritten_report_is_noticed() {
    attack_shows(Attack::ForgottenSets, &[Rule::ToldOnceOnDisk], 3);
}

/// A node with an empty disk helps one that missed a change of the voters to an old majority.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn vote_of_an_empty_disk_is_noticed() {
    attack_shows(Attack::LostDisk, &[Rule::EmptyDiskHasNoVote], 3);
}

/// Nodes that return go on by voters that a person has replaced.
#[test]
fn ignored_record_is_noticed() {
    attack_shows(Attack::FormedWithout, &[Rule::RecordedVotersGoOn], 3);
}

/// Two clusters continue on a healed network after a mistaken `form`.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn lasting_second_cluster_is_noticed() {
    attack_shows(Attack::MistakenForm, &[Rule::EarlierVotersYield], 3);
}

/// An acknowledgement is valid for longer than its sender remembers after a restart.
#[test]
fn forgotten_acknowledgement_is_noticed() {
    attack_shows(Attack::LongerPace, &[Rule::LeasesAreOnDisk], 3);
}

/// A lease goes on by its old length after the cluster changed to a shorter one.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn outdated_long_lease_is_noticed() {
    attack_shows(Attack::ShorterPace, &[Rule::LongLeaseIsRemembered], 3);
}

/// A late acknowledgement renews a lease that has expired.
#[test]
fn revived_lease_is_noticed() {
    attack_shows(Attack::DeafReturn, &[Rule::LapseIsFinal, Rule::NamedWhenSteady], 3);
}

/// A node starts VIPs by the view before this one, which others did not accept.
#[test]
fn start_after_skipped_view_is_noticed() {
    attack_shows(Attack::SkippedView, &[Rule::StraightAfter], 3);
}

/// A node says goodbye while it still answers for VIPs.
#[test]
fn early_goodbye_is_noticed() {
    attack_shows(Attack::PlannedStop, &[Rule::GoodbyeHoldsNothing], 3);
}

/// A view leaves out a node that its members hear.
#[test]
fn exclusion_of_live_node_is_noticed() {
    attack_shows(Attack::HeardAgain, &[Rule::LeftOutAreGone], 3);
}

/// A node acknowledges a peer that its view has left out.
#[test]
fn acknowledged_outsider_is_noticed() {
    attack_shows(Attack::AckedFromOutside, &[Rule::AckMembersOnly], 3);
}

/// A node acknowledges a readmitted peer before others had the time to find it silent.
#[test]
fn early_acknowledgement_is_noticed() {
    attack_shows(Attack::TakenBackAtOnce, &[Rule::AckAfterSilence], 5);
}

/// A node replaces the voters of a configuration that it has written.
#[test]
fn rewritten_phase_is_noticed() {
    attack_shows(
        Attack::TwoChanges,
        &[Rule::OneConfigurationPerNumber, Rule::RecordedVotersGoOn],
        3,
    );
}

/// During a change of the voters a node counts only the old ones.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn old_majority_alone_is_noticed() {
    attack_shows(Attack::Outgrown, &[Rule::BothMajorities], 7);
}

/// A lease continues on acknowledgements of voters that are no longer in force. The attack does not
/// hit with tuned leases.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn lease_by_old_voters_is_noticed() {
    let failover = Failover::declared(Duration::from_millis(100), Profile::Default);
    let options = |seed| {
        options(
            &[Rule::LeaseFollowsVoters],
            7,
            Faults::Attacks(Some(Attack::LeaseOfTheOldSet)),
            seed,
        )
    };
    assert!((1..=3).any(|seed| !run(&Options { failover, ..options(seed) }).violations.is_empty()));
}

/// A node that has just booted takes part at once. The lease of the attack is longer than the ARP
/// probes before a first start, which would hide the missing rules.
#[test]
fn missing_quarantine_is_noticed() {
    attack_shows(Attack::LongerPace, &[Rule::WaitAfterBoot, Rule::NamedWhenSteady], 3);
}

/// The attacks that show each missing rule show nothing while no rule is missing.
#[test]
#[ignore = "long: repeats attacks for simulated minutes"]
fn complete_rules_withstand_all_attacks() {
    for attack in Attack::ALL {
        let nodes = attack.nodes();
        let report = run(&options(&[], nodes, Faults::Attacks(Some(attack)), 1));
        assert!(report.violations.is_empty(), "{attack:?}: {:?}", report.violations);
        assert!(report.unanswered.is_empty(), "{attack:?}: {:?}", report.unanswered);
    }
}
