//! The log of the status branch names the cause of each event, and never reports on itself.

use std::time::Duration;

use rendezvip_lab::repository::{MAIN, STATUS};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::server::Server as _;
use rendezvip_stage::stage::Stage;
use rendezvip_types::note::Reason;

use crate::in_a_patient_lab;
use crate::support::stages::{NODES, PATIENCE, start_up, within};

/// The daemon's own HTTP port stands for a healthy service.
const RIGHT_PORT: u16 = 9747;

fn pool(port: u16) -> String {
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\n\
         spec: {{activeActive: true, addresses: [10.99.0.100-10.99.0.103], health: [{{tcp: '127.0.0.1:{port}'}}]}}\n"
    )
}

fn reporting() -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
    let mut stage = Stage::new(&NODES, layout, &[("pools/web.yaml", &pool(RIGHT_PORT))]).unwrap();
    start_up(&mut stage);
    await_subject(&stage, "First report");
    stage
}

/// Returns the first subject that has these words.
#[track_caller]
fn await_subject(stage: &Stage, words: &str) -> String {
    let log = || stage.cluster.repository.log(STATUS);
    let find = || log().into_iter().rfind(|subject| subject.contains(words));
    assert!(within(PATIENCE * 4, || find().is_some()), "{words}: {:#?}", log());
    find().unwrap()
}

fn push(stage: &Stage, subject: &str, path: &str, text: &str) {
    stage.cluster.repository.push(subject, &[(path, text)]).unwrap();
    stage.command("edge-a", &["reconcile"]).unwrap();
}

#[test]
#[ignore = "long: takes about 30 s"]
fn wrong_check_gets_the_blame() {
    in_a_patient_lab(|| {
        let stage = &reporting();
        push(stage, "Move the check", "pools/web.yaml", &pool(81));
        let subject = await_subject(stage, " fail");
        stage.command("edge-a", &["undo", "--yes"]).unwrap();
        await_subject(stage, "is undone");

        let history = stage.command("edge-a", &["history"]).unwrap();
        println!("{subject}\n{history}");
        assert!(subject.starts_with("\"Move the check\"") && subject.contains(":81 fails"));
        let failures: Vec<_> = history.lines().filter(|line| line.contains(" fails on ")).collect();
        assert!(matches!(failures[..], [only] if only.contains(":81 ")));
    });
}

#[test]
#[ignore = "long: takes about 20 s"]
fn failed_push_gets_no_commit() {
    in_a_patient_lab(|| {
        let stage = &reporting();
        let repository = &stage.cluster.repository;
        repository.before_each_push("test -e refused || { touch refused; exit 1; }").unwrap();
        push(stage, "Add a README", "README.md", "Our addresses.\n");
        let mut page = String::new();
        let commit = repository.tip(MAIN).unwrap().to_string();
        assert!(within(PATIENCE * 2, || {
            let bytes = repository.files(STATUS).remove("status/SUMMARY.md");
            page = String::from_utf8(bytes.unwrap_or_default()).unwrap();
            page.contains(&commit[..12])
        }));

        let members = stage.cluster.status("edge-a").unwrap().members;
        assert!(members.iter().any(|member| member.has_note(&Reason::StatusNotWritten)));
        assert!(!page.contains("not written"), "{page}");
        assert!(page.contains("current only on the branch `rendezvip/status`"), "{page}");
    });
}
