//! The status branch tells of planned restarts and stops as what they are.

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rendezvip_lab::repository::STATUS;
use rendezvip_stage::stage::Stage;

use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, calm, within};

/// Waits until the front page of the status branch begins with this verdict.
#[track_caller]
fn says(stage: &mut Stage, verdict: &str) {
    let page = || {
        String::from_utf8(
            stage.cluster.repository.files(STATUS).remove("status/SUMMARY.md").unwrap_or_default(),
        )
        .unwrap()
    };
    let has_it = within(PATIENCE * 2, || page().starts_with(&format!("# lab: {verdict}\n")));
    assert!(has_it, "{}\n{}", page(), stage.logs());
}

#[test]
#[ignore = "long: takes about 20 s"]
fn restart_is_no_death_and_stop_is_reported() {
    in_a_patient_lab(|| {
        let mut stage = calm();
        says(&mut stage, "All 7 VIPs are served");
        stage.cluster.stop_daemon("edge-a").unwrap();
        stage.cluster.start("edge-a").unwrap();
        let is_return = |it: &String| {
            it.contains("to edge-a:") || (it.contains("is back after") && it.contains(" moved"))
        };
        let has_returned = || stage.cluster.repository.log(STATUS).iter().any(is_return);
        assert!(within(PATIENCE * 2, has_returned), "{:#?}", stage.cluster.repository.log(STATUS));

        stage.cluster.stop_daemon("edge-a").unwrap();
        stage.cluster.stop_daemon("edge-b").unwrap();
        says(&mut stage, "7 of 7 VIPs are not served");
        stage.cluster.stop_daemon("edge-c").unwrap();
        says(&mut stage, "The cluster is stopped, and no VIP is served");
        let subjects = stage.cluster.repository.log(STATUS);
        println!("{subjects:#?}");
        assert!(subjects[0].starts_with("The cluster is stopped"), "{subjects:#?}");
        assert!(
            subjects.iter().all(|it| !it.contains("is down") && !it.contains("went down")),
            "{subjects:#?}"
        );
    });
}

#[test]
fn simultaneous_stop_is_reported() {
    in_a_patient_lab(|| {
        let mut stage = calm();
        says(&mut stage, "All 7 VIPs are served");
        for name in NODES {
            kill(
                Pid::from_raw(stage.cluster.process(name).unwrap().cast_signed()),
                Signal::SIGTERM,
            )
            .unwrap();
        }
        says(&mut stage, "The cluster is stopped, and no VIP is served");
    });
}
