//! The recipes in tests/support/error-recipes.md that need a running daemon or an error of the
//! kernel.
//!
//! A block of `sh host` is a script that root runs on edge-a, one of three hosts on a private
//! segment. Each host has a gossip key, an agent file that follows the repository /srv/vips.git,
//! and a clone of it in /srv/vips, where the script starts. The repository contains
//! `examples/minimal-lab`. No daemon runs. For `sh cluster`, a daemon runs on each host and logs to
//! /run/log, and edge-a has its VIP already. `ssh HOST COMMAND` runs a command on another host.
//! docs/errors.md has the expected output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Mutex;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use rendezvip_lab::namespace::{BINARY, ROOT};
use rendezvip_lab::now;
use rendezvip_stage::segment::Segment;

use crate::sections::{Example, compare, copy, sections};
use crate::support::privileges;
use crate::support::stages::NODES;
use crate::{in_a_patient_lab, needs};

/// The kinds of example that run here.
const HOST: &str = "sh host";
const CLUSTER: &str = "sh cluster";

/// Time limit of a script.
const LIMIT: Duration = Duration::from_secs(60);

/// Number of scripts that run at once. They mostly wait.
const AT_ONCE: usize = 4;

/// Folders that are private to each host and empty at first, besides /etc/rendezvip.
const OWN: [&str; 2] = ["/srv", "/var/lib"];

/// The folder of the binary on a host.
pub(crate) const BIN: &str = "/run/bin";

/// The place where the rest of /etc stays visible.
const ETC: &str = "/run/etc";

fn tmpfs(path: &str) {
    mount(Some("tmpfs"), path, Some("tmpfs"), MsFlags::empty(), Some("mode=755")).expect("a tmpfs");
}

/// Gives this thread's host private folders.
pub(crate) fn furnish() {
    fs::create_dir(ETC).expect("a folder");
    let none: Option<&str> = None;
    mount(Some("/etc"), ETC, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
        .expect("/etc is bound");
    tmpfs("/etc");
    for entry in fs::read_dir(ETC).expect("a folder").flatten() {
        if entry.file_name() != "rendezvip" {
            symlink(entry.path(), Path::new("/etc").join(entry.file_name())).expect("a link");
        }
    }
    OWN.into_iter().for_each(tmpfs);
    // Hide the lab's own folder, which an ordinary host does not have.
    let binary = Path::new(BIN).join("rendezvip");
    fs::create_dir(BIN).expect("a folder");
    File::create(&binary).expect("a file");
    mount(Some(BINARY), &binary, none, MsFlags::MS_BIND, none).expect("the binary is bound");
    tmpfs(Path::new(BINARY).parent().and_then(Path::to_str).expect("a folder"));
}

/// A script, with the environment that all of them share.
fn script(segment: &Path, text: &str) -> Command {
    let mut command = Command::new("sh");
    let path = std::env::var("PATH").unwrap_or_default();
    command.args(["-ec", text]).env("PATH", format!("{}:{BIN}:{path}", segment.display()));
    command.env("SEGMENT", segment).stdin(Stdio::null());
    for role in ["AUTHOR", "COMMITTER"] {
        command
            .env(format!("GIT_{role}_NAME"), "A. Person")
            .env(format!("GIT_{role}_EMAIL"), "person@lab.example");
        command.env(format!("GIT_{role}_DATE"), "2026-01-01T00:00:00Z");
    }
    command
}

/// Prepares a host.
const BEGIN: &str = r#"
umask 077
mkdir /etc/rendezvip
cp "$SEGMENT/gossip.key" /etc/rendezvip
umask 022
cat > /etc/rendezvip/node.yaml <<END
apiVersion: rendezvip/v1
kind: Agent
source: {git: {url: /srv/vips.git}}
END
mkdir /srv/vips.git
mount --bind "$SEGMENT/vips.git" /srv/vips.git
git clone -q /srv/vips.git /srv/vips
"#;

/// Creates the repository that all hosts see in /srv/vips.git.
const SERVE: &str = r#"
cd "$SEGMENT"
git init -q --bare -b main vips.git
git init -q -b main manifests
cd manifests
git add . && git commit -qm 'The lab' && git push -q ../vips.git main
"#;

/// Starts a host's daemon.
const START: &str = "rendezvip run 2> /run/log &";

/// Waits until edge-a has a VIP.
const SETTLE: &str = "until grep -q took /run/log; do sleep 0.05; done";

/// The `ssh` of the hosts: requests a command on another host and waits until it exits.
const SSH: &str = r#"#!/bin/sh
asked=$(mktemp -d "$SEGMENT/ssh.XXXXXX")
printf %s "$1" > "$asked/host"
printf %s "$2" > "$asked/command"
mv "$asked" "$asked.asked"
until [ -e "$asked.asked/ended" ]; do sleep 0.02; done
cat "$asked.asked/out"
"#;

/// Starts the commands that [`SSH`] has requested since the last call, and reports those that have
/// exited.
fn answer(segment: &Segment, folder: &Path, started: &mut BTreeMap<PathBuf, Child>) {
    for asked in fs::read_dir(folder).unwrap().flatten().map(|entry| entry.path()) {
        if asked.extension().is_some_and(|it| it == "asked") && !started.contains_key(&asked) {
            let read = |name: &str| fs::read_to_string(asked.join(name)).unwrap();
            let mut command = script(folder, &read("command"));
            command.current_dir("/srv/vips").stdout(File::create(asked.join("out")).unwrap());
            let child = segment.node(&read("host")).host().spawn(command).unwrap();
            started.insert(asked, child);
        }
    }
    for (asked, child) in started {
        if child.try_wait().unwrap().is_some() {
            File::create(asked.join("ended")).unwrap();
        }
    }
}

/// Whether all programs are installed that an example calls, and the kernel permits its commands.
fn can_run(example: &Example) -> bool {
    if example.input.contains("kernel.hostname") && privileges::is_user_namespace() {
        privileges::skip("the kernel denies writing kernel.hostname");
        return false;
    }
    let words: BTreeSet<&str> = example.input.split([' ', '\n', '\'']).collect();
    let packages =
        [("iproute2", "ip"), ("openssl", "openssl"), ("procps", "pkill"), ("procps", "sysctl")];
    let called = packages.into_iter().filter(|(_, program)| words.contains(program));
    called.map(|(package, program)| needs::program(package, program)).all(|found| found.is_some())
}

/// The output without the warning that a daemon logs only in a user namespace.
fn as_on_a_host(output: &str) -> String {
    if privileges::allows_rewrites() {
        return output.to_owned();
    }
    output
        .split_inclusive('\n')
        .filter(|line| !line.contains("the kernel refuses rules that rewrite frames"))
        .collect()
}

/// Runs an example on a private segment and returns its standard output, followed by its standard
/// error.
fn output(example: &Example, number: usize) -> String {
    let folder = Path::new(ROOT).join("manual").join(number.to_string());
    let ssh = folder.join("ssh");
    copy(
        &Path::new(env!("CARGO_MANIFEST_DIR")).join("../../examples/minimal-lab"),
        &folder.join("manifests"),
    );
    fs::write(
        folder.join("gossip.key"),
        Command::new(BINARY).arg("keygen").output().unwrap().stdout,
    )
    .unwrap();
    crate::executable::write(&ssh, SSH);
    assert!(script(&folder, SERVE).status().unwrap().success());
    let segment = Segment::new(&NODES, false).unwrap();
    for node in segment.nodes() {
        node.host().run(furnish);
        let began = node.host().output(script(&folder, BEGIN)).unwrap();
        assert!(
            began.status.success(),
            "{}: {}",
            node.name(),
            String::from_utf8_lossy(&began.stderr)
        );
    }
    if example.kind == CLUSTER {
        for node in segment.nodes() {
            node.host().spawn(script(&folder, START)).unwrap().wait().unwrap();
        }
        let settled = segment.node("edge-a").host().output(script(&folder, SETTLE)).unwrap();
        assert!(settled.status.success());
    }
    let (out, err) = (folder.join("out"), folder.join("err"));
    let mut command = script(&folder, &example.input);
    // Files, not pipes: a daemon that the script leaves running would hold a pipe open.
    command
        .current_dir("/srv/vips")
        .stdout(File::create(&out).unwrap())
        .stderr(File::create(&err).unwrap());
    let mut child = segment.node("edge-a").host().spawn(command).unwrap();
    let (start, mut started) = (now(), BTreeMap::new());
    let mut ended = None;
    while ended.is_none() && now().since(start) < LIMIT {
        std::thread::sleep(Duration::from_millis(20));
        answer(&segment, &folder, &mut started);
        ended = child.try_wait().unwrap();
    }
    segment.nodes().iter().for_each(|node| node.host().power_off().unwrap());
    child.wait().unwrap();
    let read = |path: &Path| as_on_a_host(&String::from_utf8_lossy(&fs::read(path).unwrap()));
    let (said, complained) = (read(&out), read(&err));
    let took = now().since(start).as_millis();
    println!("{} took {took} ms", example.heading);
    match ended {
        None => format!("{said}{complained}[it does not end]\n"),
        Some(_) => format!("{said}{complained}"),
    }
}

#[test]
#[ignore = "long: takes about 30 s"]
fn host_examples_print_documented_output() {
    in_a_patient_lab(|| {
        let examples = sections().into_iter().flat_map(|section| section.examples());
        let examples = examples.filter(|example| [HOST, CLUSTER].contains(&&*example.kind));
        let examples: Vec<Example> = examples.filter(can_run).collect();
        let waiting = Mutex::new(examples.into_iter().enumerate());
        let next = || waiting.lock().unwrap().next();
        let printed = Mutex::new(Vec::new());
        std::thread::scope(|scope| {
            for _ in 0..AT_ONCE {
                scope.spawn(|| {
                    while let Some((number, example)) = next() {
                        let found = output(&example, number);
                        printed.lock().unwrap().push((example, found));
                    }
                });
            }
        });
        compare(&printed.into_inner().unwrap());
    });
}
