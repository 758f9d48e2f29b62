//! The simulated lab, and the choice of a lab on hosts that deny namespaces.

use std::collections::BTreeMap;
use std::process::Output;
use std::thread;

use regex::Regex;
use seccompiler::{
    BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
    SeccompRule,
};

use crate::home::{Home, text};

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
fn short_report_has_the_readmes_lines() {
    // Neither the user's git configuration nor an odd temporary directory changes the run.
    let home = Home::new();
    home.run("mkdir -p .config/git 'a b'; echo '*.yaml' >.config/git/ignore");
    let report = home.run("TMPDIR='a b' rendezvip lab --simulated");
    assert!(report.lines().count() <= 70, "{report}");
    let time = Regex::new(r"\d+ ms").unwrap();
    let readme = std::fs::read_to_string(crate::top().join("README.md")).unwrap();
    let (_, rest) = readme.split_once("```text\n").unwrap();
    let (excerpt, _) = rest.split_once("```").unwrap();
    let report = time.replace_all(&report, "TIME");
    for line in time.replace_all(excerpt, "TIME").lines() {
        assert!(report.contains(line), "{line}\n{report}");
    }
}
