//! The verdict that an operator reads after ordinary events, most of them in a pair.

use std::sync::Arc;
use std::time::Duration;

use rendezvip_engine::event::Event;
use rendezvip_manifest::desired::{Failback, Partition};
use rendezvip_placement::generation::Generation;
use rendezvip_sim::operator::{assessment, obstacles_to_stop};
use rendezvip_sim::{Options, Script};
use rendezvip_status::assessment::assess;
use rendezvip_status::finding::Assessment;
use rendezvip_status::{WallTime, files};
use rendezvip_types::note::{Grade, Reason};

use crate::everyday::{MANAGED, available_pair};
use crate::lan::{Lan, NAMES, generation_where};

const SECOND: Duration = Duration::from_secs(1);

fn text(Assessment { grade, headline, findings, next }: &Assessment) -> String {
    let mut lines = vec![format!("{grade:?}: {headline}")];
    lines.extend(findings.iter().map(|finding| finding.message.clone()));
    lines.extend(next.iter().map(|step| format!("Next: {step}")));
    lines.join("\n")
}

/// A pair whose VIPs all prefer the node `a`.
fn pair() -> Script {
    let mut script = Script::at_site(&Options { vips: 2, ..available_pair(1) }, MANAGED);
    script.change_pools(|pool| {
        pool.prefer = vec!["a".parse().unwrap()];
        pool.failback = Failback::After(SECOND * 25);
    });
    script
}

#[test]
fn stopped_peer_is_no_second_owner() {
    let mut script = pair();
    assert_eq!(text(&script.assessment(0)), "Ok: Both VIPs are served.");
    script.stop(1, SECOND * 60);
    script.run(SECOND * 10);
    assert_eq!(
        text(&script.assessment(0)),
        "Warning: a serves both VIPs, but there is no standby.\n\
         b stopped 0s ago.\n\
         Next: start rendezvip on b, unless it is already restarting"
    );
}

#[test]
fn silent_peer_invites_no_form() {
    let mut script = pair();
    script.kill(0);
    script.run(SECOND * 10);
    assert_eq!(
        text(&script.assessment(1)),
        "Warning: b serves both VIPs, but there is no standby.\n\
         a has been unreachable for 0s.\n\
         If only the network to a has failed, both sides serve the same VIPs.\n\
         Next: check that a is on; if it is, check its daemon, link and firewall"
    );
}

#[test]
fn stopped_strict_pool_is_critical() {
    let mut script = Script::new(&Options { vips: 6, available: Some(2), ..Options::default() });
    script.kill(0);
    script.kill(1);
    script.run(SECOND * 10);
    let found = script.assessment(2);
    assert_eq!(found.grade, Grade::Critical, "{}", text(&found));
    assert!(text(&found).ends_with("run `rendezvip form --nodes c` on c"), "{}", text(&found));
}

#[test]
fn failback_happens_within_its_shown_time() {
    let mut script = pair();
    script.power_cycle(0, SECOND * 4);
    script.run(SECOND * 11);
    // The VIPs have returned once before, when the cluster formed. `resume` ends the longer wait.
    assert!(text(&script.assessment(1)).ends_with(" will return to a within 3 min."));
    script.set_drained(0, false);
    script.run(SECOND);
    for promise in ["20 s", "10 s"] {
        for node in 0..2 {
            let shown = text(&script.assessment(node));
            let ending = format!(" will return to a within {promise}.");
            assert!(shown.starts_with("Ok: ") && shown.ends_with(&ending), "{shown}");
        }
        assert_eq!(script.owner(0), Some(1));
        script.run(SECOND * 10);
    }
    assert_eq!(script.owner(0), Some(0));
    assert_eq!(script.assessment(1).findings, []);
}

/// Both pools have VIPs on both links. The manual one keeps a returned link unused.
#[test]
fn blocked_failback_reaches_the_branch() {
    let options = Options { vips: 20, available: Some(5), ..Options::default() };
    let mut script = Script::at_site(&options, MANAGED);
    script.change_pools(|pool| {
        pool.prefer = vec!["a".parse().unwrap()];
        if pool.partition == Partition::Strict {
            pool.failback = Failback::Manual;
        }
    });
    script.use_vips();
    for is_blocked in [true, false] {
        script.block_port(0, 1, is_blocked);
        script.run(SECOND * 30);
    }
    let found = script.assessment(1);
    assert_eq!(found.headline, "All 20 VIPs are served, but a failback is blocked.");
    assert!(text(&found).contains("will return to a only by hand"), "{}", text(&found));

    let status = script.status(1);
    let written = files::render(&status, &files::Files::new());
    let read = files::parse(&written, status.node, WallTime::default()).unwrap();
    assert_eq!(assess(&read), found);
    assert_eq!(read.members[0].withheld.len(), 1);

    // The remedy.
    for is_drained in [true, false] {
        for node in [1, 2] {
            script.set_drained(node, is_drained);
        }
        script.run(SECOND * 5);
    }
    assert_eq!(text(&script.assessment(1)), "Ok: All 20 VIPs are served.");
}

/// The manifests of a pair with one `available` pool.
fn manifests(edition: u32, addresses: &str, edit: impl Fn(&str) -> String) -> Arc<Generation> {
    let pool = format!(
        "kind: VipPool\nmetadata: {{name: web}}\n\
         spec: {{addresses: [{addresses}], prefer: [edge-a], partition: available}}\n"
    );
    generation_where(edition, &NAMES[..2], &pool, edit)
}

fn started(manifests: &Arc<Generation>) -> Lan {
    let mut lan = Lan::started_among(2, manifests);
    lan.run(SECOND * 15);
    lan
}

#[test]
fn cordoned_survivor_is_named() {
    let cordon = |text: &str| text.replace(".11:7847\"", ".11:7847\", cordon: true");
    let mut lan = started(&manifests(1, "10.99.0.100", cordon));
    lan.kill(0);
    lan.run(SECOND * 10);
    let shown = text(&assessment(&lan.report(1), None));
    let start = "Critical: The VIP is not served.\n\
                 10.99.0.100 of pool web is down: edge-b is cordoned; edge-a is unreachable.\n";
    assert!(shown.starts_with(start) && shown.contains("remove `cordon` from edge-b"), "{shown}");
}

/// The second node of a strict pair is no standby, which its owner may not know.
#[test]
fn only_unintended_fragility_warns() {
    let grade = |edit: fn(&str) -> String| {
        let found = assessment(&started(&manifests(1, "10.99.0.100", edit)).report(0), None);
        assert_eq!(found.next.is_some(), found.has(&Reason::NotRedundant), "{found:?}");
        found.grade
    };
    assert_eq!(grade(|text| text.replace(".11:7847\"", ".11:7847\", weight: 0")), Grade::Ok);
    assert_eq!(grade(|text| text.replace("available", "strict")), Grade::Warning);
}

/// An edit that only one node has takes effect when the other one goes, whichever owns the VIP.
#[test]
fn waiting_edit_can_end_redundancy() {
    for (addresses, is_safe) in [("10.99.0.101", false), ("10.99.0.100, 10.99.0.101", true)] {
        for (edited, gone) in [(1, 0), (0, 1)] {
            let mut lan = started(&manifests(1, "10.99.0.100", str::to_owned));
            lan.step(edited, Event::Loaded(manifests(2, addresses, str::to_owned)));
            lan.run(SECOND * 5);
            for node in 0..2 {
                assert_eq!(
                    assessment(&lan.report(node), None).has(&Reason::NotRedundant),
                    !is_safe
                );
            }
            assert_eq!(obstacles_to_stop(&lan.report(gone)).is_empty(), is_safe);
            assert_eq!(obstacles_to_stop(&lan.report(edited)), []);
            lan.kill(gone);
            lan.run(SECOND * 10);
            assert_eq!(lan.held[edited].contains(&"10.99.0.100".parse().unwrap()), is_safe);
        }
    }
}
