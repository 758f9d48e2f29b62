//! Kernels that refuse the fence's rewrites: the daemon serves its VIPs without them, and logs
//! that.

use std::path::Path;
use std::process::Command;

use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_lab::stage::Stage;

use crate::hosts::drift::{logs, slow};
use crate::support::stages::{NODES, WEB, owner_of_v6, settle};
use crate::{in_an_idle_lab, needs};

/// `mode` is one of `refuse_rewrites.c`.
fn serves_although_refused(mode: &str) {
    let Some(compiler) = needs::program("gcc", "cc") else { return };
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
