//! The simulated lab, also for a directory, and the choice of a lab on hosts that deny namespaces.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Output, Stdio};
use std::thread;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use regex::Regex;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

use crate::home::{Home, text};

#[path = "../support/own_clusters.rs"]
mod own_clusters;

/// A way in which hosts deny the real lab.
#[derive(Debug, Clone, Copy)]
enum Denial {
    /// As in an ordinary container.
    Namespaces,
    /// As on Ubuntu: a new user namespace gives no right to create the others.
    Capabilities,
    /// As in a container with CAP_SYS_ADMIN and an AppArmor profile.
    Mounts,
}

impl Denial {
    fn filter(self) -> Result<BpfProgram, seccompiler::BackendError> {
        let user = libc::CLONE_NEWUSER as u64;
        let is_other = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Ne, user)?;
        let rule = match self {
            Self::Namespaces => (libc::SYS_unshare, Vec::new()),
            Self::Capabilities => (libc::SYS_unshare, vec![SeccompRule::new(vec![is_other])?]),
            Self::Mounts => (libc::SYS_mount, Vec::new()),
        };
        let refuse = SeccompAction::Errno(libc::EPERM as u32);
        let architecture = std::env::consts::ARCH.try_into()?;
        SeccompFilter::new(BTreeMap::from([rule]), SeccompAction::Allow, refuse, architecture)?
            .try_into()
    }

    /// Runs a shell script. A filter stays with its thread, so it gets a new one.
    fn run(self, home: &Home, script: &str) -> Output {
        let mut shell = home.shell(script);
        let confined = thread::spawn(move || {
            seccompiler::apply_filter(&self.filter().unwrap()).unwrap();
            shell.output().unwrap()
        });
        confined.join().unwrap()
    }
}

#[test]
fn denied_lab_falls_back_unless_scripted() {
    for denial in [Denial::Namespaces, Denial::Capabilities, Denial::Mounts] {
        let home = Home::new();
        let plain = denial.run(&home, "TMPDIR=$PWD rendezvip lab");
        let report = text(&plain.stdout);
        assert_eq!(text(&plain.stderr), "", "{denial:?}");
        assert!(plain.status.success(), "{denial:?}: {report}");
        let (introduction, _) = report.split_once("\n\n").unwrap();
        for fact in ["Simulated:", "Real:", "not measurements", "RV0380", "--privileged"] {
            assert!(introduction.contains(fact), "{denial:?}: {introduction}");
        }

        let scripted = denial.run(&home, "rendezvip lab --script");
        assert_eq!(scripted.status.code(), Some(1), "{denial:?}");
        // A denied mount is a failed step, unless this host already denies the namespaces.
        let code = if matches!(denial, Denial::Mounts) { "error[RV038" } else { "error[RV0380]" };
        assert!(text(&scripted.stderr).starts_with(code), "{denial:?}");
        assert_eq!(home.run("ls -A"), "", "{denial:?}");
    }
}

#[test]
fn kept_repository_answers_the_printed_commands() {
    let home = Home::new();
    let report = home.run("rendezvip lab --simulated --verbose --keep=\"-Ann's lab\"");
    let in_clone = |command: &str| home.run(&format!("cd ./-Ann*; {command}"));
    assert_eq!(in_clone("git fsck --no-dangling; git status --short; git remote"), "");

    // The closing log and diff are those of git, with a commit for each event.
    let events = report.matches("kept    the event is in git").count();
    let shown: Vec<&str> = report.lines().filter_map(|line| line.strip_prefix("$ ")).collect();
    let log = in_clone(shown[0]);
    assert_eq!(events, 8, "{report}");
    assert!(report.contains(&log) && log.lines().count() >= events, "{log}\n{report}");
    let diff = in_clone(shown[1]);
    assert!(report.contains(&diff[diff.find("@@").unwrap()..]), "{diff}\n{report}");

    let (_, suggestions) = report.split_once("The repository is in").unwrap();
    let outputs: Vec<String> = suggestions.lines().skip(1).map(|line| home.run(line)).collect();
    let [log, why, plan] = &outputs[..] else { panic!("{suggestions}") };
    assert!(log.contains("-    actual: edge-a"), "{log}");
    assert!(why.contains("10.99.0.104") && why.contains("edge-a"), "{why}");
    assert!(plan.contains("10.99.0.106") && plan.contains("10.99.0.107"), "{plan}");
}

#[test]
fn keep_overwrites_nothing() {
    let home = Home::new();
    home.run("mkdir full; echo mine >full/file");
    let before = home.files();
    for path in ["full", "full/file", "full/file/below"] {
        let output = home.shell(&format!("rendezvip lab --keep {path}")).output().unwrap();
        let error = text(&output.stderr);
        assert_eq!(output.status.code(), Some(1), "{error}");
        assert!(error.contains(path) && error.contains("= help:"), "{error}");
        assert_eq!(text(&output.stdout), "");
    }
    assert_eq!(home.files(), before);
}

#[test]
fn report_is_short() {
    // Neither the user's git configuration nor an odd temporary directory changes the run.
    let home = Home::new();
    home.run("mkdir -p .config/git 'a b'; echo '*.yaml' >.config/git/ignore");
    let report = home.run("TMPDIR='a b' rendezvip lab --simulated");
    assert!(report.lines().count() <= 70, "{report}");
}

#[test]
fn early_end_leaves_nothing() {
    let home = Home::new();
    home.run("mkdir tmp");
    let cut = home.shell("TMPDIR=tmp rendezvip lab --simulated | head -n 6").output().unwrap();
    assert_eq!(text(&cut.stderr), "");
    assert_eq!(home.run("ls -A tmp"), "");

    let mut shell = home.shell("TMPDIR=tmp exec rendezvip lab --simulated");
    let mut lab = shell.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(lab.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert!(lines.any(|line| line.starts_with("The nodes start")));
    kill(Pid::from_raw(lab.id().cast_signed()), Signal::SIGINT).unwrap();
    let interrupted = lab.wait_with_output().unwrap();
    assert_eq!((interrupted.status.code(), text(&interrupted.stderr)), (Some(130), String::new()));
    assert_eq!(home.run("ls -A tmp"), "");
}

/// Saves the README's first YAML as `vips/web.yaml`.
fn save_readmes_pool(home: &Home) {
    let readme = std::fs::read_to_string(crate::top().join("README.md")).unwrap();
    let (_, rest) = readme.split_once("```yaml\n").unwrap();
    home.run("mkdir -p vips");
    std::fs::write(home.path("vips/web.yaml"), rest.split_once("```").unwrap().0).unwrap();
}

#[test]
fn readmes_pool_runs_where_namespaces_are_denied() {
    let home = Home::new();
    save_readmes_pool(&home);
    let output = Denial::Namespaces.run(&home, "rendezvip lab vips --keep kept");
    let report = text(&output.stdout);
    assert!(output.status.success(), "{report}{}", text(&output.stderr));
    for fact in [
        "A simulated lab.",
        "The lab supplies a Cluster and the Nodes edge-a, edge-b, edge-c.",
        "edge-a serves 10.99.0.104.",
        "+    because: edge-a is down",
    ] {
        assert!(report.contains(fact), "{fact}\n{report}");
    }
    let time = Regex::new(r"\d+ ms").unwrap();
    let manual = std::fs::read_to_string(crate::top().join("docs/lab.md")).unwrap();
    let (excerpt, _) = manual.split_once("```text\n").unwrap().1.split_once("```").unwrap();
    assert!(time.replace_all(&report, "").contains(&*time.replace_all(excerpt, "")), "{report}");
    let (_, suggestions) = report.split_once("The repository is in").unwrap();
    for command in suggestions.lines().skip(1) {
        assert!(home.run(command).contains("10.99.0.100"), "{command}");
    }
}

#[test]
#[ignore = "long: takes about 12 s"]
fn every_example_runs_or_is_refused() {
    own_clusters::examples().iter().for_each(|case| case.check(&["--simulated"]));
}

#[test]
#[ignore = "long: takes about 10 s"]
fn unusual_clusters_run() {
    own_clusters::unusual().iter().for_each(|case| case.check(&["--simulated"]));
}

#[test]
fn broadcast_address_breaks_a_promise() {
    own_clusters::check_broadcast_address(&["--simulated"]);
}

#[test]
fn clone_and_remote_stay_untouched() {
    own_clusters::check_untouched(&["--simulated"]);
}

#[test]
fn refusals_name_the_remedy() {
    let home = Home::new();
    save_readmes_pool(&home);
    home.run("mkdir empty big wrong unclosed; sed 's/0.105/9.105/' vips/web.yaml >big/web.yaml");
    home.run("sed 's/0.105/0.305/' vips/web.yaml >wrong/web.yaml; ln -s vips link");
    home.run("tr -d ] <vips/web.yaml >unclosed/web.yaml");
    let before = home.files();
    for (arguments, refusal) in [
        ("missing", "No such file or directory"),
        ("vips/web.yaml", "it is not a directory"),
        ("empty", "the manifests declare no VIP"),
        ("big", "at most 512 VIPs, and this cluster has 2310"),
        ("wrong", "web.yaml:5:"),
        ("unclosed", "web.yaml:"),
        ("vips --keep link/new/copy", "--keep names a place inside"),
        ("--cluster lab", "--cluster needs a directory"),
    ] {
        let output = home.shell(&format!("rendezvip lab {arguments}")).output().unwrap();
        let error = text(&output.stderr);
        assert_eq!(
            (output.status.code(), text(&output.stdout)),
            (Some(1), String::new()),
            "{error}"
        );
        assert!(error.contains(refusal) && error.contains("= help:"), "{arguments}: {error}");
        assert_eq!(error.matches("error[").count(), 1, "{arguments}: {error}");
    }
    assert_eq!(home.files(), before);
}

#[test]
fn lab_keeps_private_files_private() {
    let home = Home::new();
    save_readmes_pool(&home);
    home.run("echo 'password: hunter2' >vips/secrets.yml; mkdir tmp");
    let modes = home.run(
        "TMPDIR=$PWD/tmp rendezvip lab vips --simulated --keep kept |
         while read -r line; do stat -c %a tmp/rendezvip-lab-* 2>/dev/null || true; done | sort -u",
    );
    assert_eq!(modes, "700\n");
    assert_eq!(home.mode("kept"), 0o700);
    let copied = home.run("git -C kept ls-tree -r --name-only main");
    assert_eq!(copied, "lab-cluster.yaml\nlab-nodes.yaml\nweb.yaml\n");
}
