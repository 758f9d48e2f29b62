//! Kernels that refuse the fence's rewrites, or copies of packets: the daemon serves its VIPs
//! without them, and says so.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_stage::stage::Stage;
use rendezvip_status::assessment::assess;
use rendezvip_types::note::Grade;

use crate::handover::connections::pool;
use crate::hosts::drift::{logs, slow};
use crate::hosts::other_programs::note_of;
use crate::support::stages::{NODES, WEB, await_status, owner_of_v6, settle};
use crate::{in_an_idle_lab, needs};

/// A script that runs the daemon on such a kernel. `mode` is one of `refuse_rewrites.c`.
pub(crate) fn refused_daemon(mode: &str) -> Option<PathBuf> {
    let compiler = needs::program("gcc", "cc")?;
    let [library, program] = ["refuse.so", "refused"].map(|name| Path::new(ROOT).join(name));
    let source =
        concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/lab/netns/support/refuse_rewrites.c");
    let mut compile = Command::new(compiler);
    compile.env("TMPDIR", ROOT).args(["-shared", "-fPIC", source, "-o"]).arg(&library);
    assert!(compile.status().unwrap().success());
    crate::executable::write(
        &program,
        format!("#!/bin/sh\nREFUSE={mode} LD_PRELOAD={} exec {BINARY} \"$@\"\n", library.display()),
    );
    Some(program)
}

fn serves_although_refused(mode: &str) {
    let Some(program) = refused_daemon(mode) else { return };
    let stage = &mut Stage::new(&NODES, slow(), &[("pools/web.yaml", WEB)]).unwrap();
    let owner = owner_of_v6(stage);
    stage.cluster.install(&owner, &program);
    stage.start_all().unwrap();
    settle(stage);
    logs(stage, &owner, "the fence works without that", 1);
}

#[test]
fn daemon_starts_without_rewrites() {
    in_an_idle_lab(|| serves_although_refused("rules"));
}

#[test]
fn daemon_outlives_a_later_refusal() {
    in_an_idle_lab(|| serves_although_refused("later"));
}

#[test]
fn advertisements_pass_without_their_rewrite() {
    in_an_idle_lab(|| serves_although_refused("frames"));
}

/// A standby with the VIPs on `lo` wants the connection tables even at rest.
#[test]
#[ignore = "long: outlasts several audits"]
fn missing_copies_are_only_a_note() {
    in_an_idle_lab(|| {
        let Some(program) = refused_daemon("copies") else { return };
        let pool = pool("loopback", "");
        let stage = &mut Stage::new(&NODES, slow(), &[("pools/web.yaml", &pool)]).unwrap();
        stage.cluster.install("edge-c", &program);
        stage.start_all().unwrap();
        settle(stage);
        await_status(stage, "edge-a", |status| note_of(status, "edge-c").contains("RV0331"));
        let drifted = stage.cluster.wait_status("edge-c", Duration::from_secs(12), |status| {
            status.conditions.iter().any(|condition| condition.reason == "HostDrift")
        });
        assert!(drifted.is_none(), "{drifted:?}");
    });
}

/// All hosts lack the modules, as with Talos.
#[test]
#[ignore = "long: waits for the first audit"]
fn missing_copies_are_one_limit() {
    in_an_idle_lab(|| {
        let Some(program) = refused_daemon("copies") else { return };
        let pool = pool("none", "");
        let stage = &mut Stage::new(&NODES, slow(), &[("pools/web.yaml", &pool)]).unwrap();
        for name in NODES {
            stage.cluster.install(name, &program);
        }
        stage.start_all().unwrap();
        await_status(stage, "edge-a", |status| {
            let assessment = assess(status);
            let mut limits = assessment.findings.iter().filter(|it| it.message.contains("RV0331"));
            let names_all = limits.next().is_some_and(|it| it.nodes().len() == NODES.len());
            let is_served = status.vips.iter().filter(|vip| vip.actual.is_some()).count() == 2;
            is_served && names_all && limits.next().is_none() && assessment.grade == Grade::Ok
        });
    });
}
