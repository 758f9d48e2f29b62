//! Runs episodes side by side, each in a lab and a process of its own.

use std::path::{Path, PathBuf};
use std::process::{self, Command};
use std::sync::Mutex;
use std::time::Duration;
use std::{env, fs, thread};

use crate::episode::{self, Finding, Job, Outcome};
use crate::needs;
use crate::world::Binaries;

const THIS_BUILD: &str = env!("CARGO_BIN_EXE_rendezvip");
/// The variable that carries the job into the lab.
const JOB: &str = "RANDOM_INNER_JOB";
/// Begins the line that carries the outcome out of the lab.
const OUTCOME: &str = "\noutcome: ";
/// Ends an episode in which a command or a stopping daemon hangs.
const TIME_LIMIT: Duration = Duration::from_secs(900);

/// An episode that has ended.
pub(crate) struct Report {
    pub name: String,
    script: String,
    pub outcome: Outcome,
    /// The steps, each change of owners, and after a finding each node's status and log.
    transcript: String,
}

impl Report {
    pub(crate) fn known_fault(&self) -> Option<&str> {
        self.outcome.finding.as_ref()?.known_fault.as_deref()
    }

    pub(crate) fn has_new_finding(&self) -> bool {
        self.outcome.finding.is_some() && self.known_fault().is_none()
    }

    /// Saves the transcript. Returns the script, with the verdict as a comment.
    pub(crate) fn save(&self) -> String {
        let verdict = self.outcome.finding.as_ref().map_or("no finding", |it| &it.description);
        let script = format!("{}\n# {}\n", self.script.trim_end(), verdict.replace('\n', "\n# "));
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("random");
        let path = directory.join(format!("{}.log", self.name));
        let text = format!("{script}{}", self.transcript);
        match fs::create_dir_all(directory).and_then(|()| fs::write(&path, &text)) {
            Ok(()) => format!("{script}# Logs: {}\n", path.display()),
            // The build may belong to another user.
            Err(_) => text,
        }
    }
}

/// The number in an environment variable.
pub(crate) fn setting(name: &str, default: u64) -> u64 {
    let Ok(text) = env::var(name) else { return default };
    text.parse().unwrap_or_else(|_| panic!("{name} must be a whole number, not `{text}`"))
}

/// The path in an environment variable. A relative one starts at the top of the repository.
pub(crate) fn path_setting(name: &str, default: &str) -> PathBuf {
    let path = env::var(name).unwrap_or_else(|_| default.to_owned());
    let found = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(&path).canonicalize();
    found.unwrap_or_else(|error| panic!("{name}: cannot find {path}: {error}"))
}

/// Runs scripts, given with their names. Skipped episodes have no report.
///
/// Each lab runs the calling test again. There, this function runs one episode and exits.
pub(crate) fn run(
    scripts: impl Iterator<Item = (String, String)> + Send,
    is_quick: bool,
) -> Vec<Report> {
    /// Tests take turns, so that RANDOM_JOBS limits the labs of all of them.
    static TURN: Mutex<()> = Mutex::new(());
    if let Ok(job) = env::var(JOB) {
        run_inside_lab(&serde_json::from_str(&job).unwrap());
    }
    if !are_namespaces_allowed() {
        return Vec::new();
    }
    let _turn = TURN.lock();
    let test = thread::current().name().expect("the test harness names its threads").to_owned();
    let binaries = Binaries {
        tested: path_setting("RANDOM_BINARY", THIS_BUILD),
        earlier: Path::new(env!("CARGO_TARGET_TMPDIR"))
            .with_file_name("released")
            .join(env::var("RANDOM_EARLIER").as_deref().unwrap_or("7fca61b"))
            .join("rendezvip"),
    };
    let scripts = Mutex::new(scripts);
    let reports = Mutex::new(Vec::new());
    thread::scope(|scope| {
        for _ in 0..setting("RANDOM_JOBS", 4).max(1) {
            scope.spawn(|| {
                loop {
                    let Some((name, script)) = scripts.lock().unwrap().next() else { break };
                    let job = Job { script, binaries: binaries.clone(), is_quick };
                    let report = run_in_new_lab(&test, name, job);
                    reports.lock().unwrap().extend(report);
                }
            });
        }
    });
    reports.into_inner().unwrap()
}

fn are_namespaces_allowed() -> bool {
    let output = Command::new(THIS_BUILD).args(["lab-enter", "--", "true"]).output().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    let are_denied = errors.contains("error[RV0380]");
    if are_denied {
        needs::skip(needs::NO_NAMESPACES);
    }
    !are_denied
}

fn run_in_new_lab(test: &str, name: String, job: Job) -> Option<Report> {
    if job.script.contains("downgrade ") && !job.binaries.earlier.exists() {
        needs::skip("needs `tests/support/released target/released`");
        return None;
    }
    let output = Command::new(THIS_BUILD)
        .args(["lab-enter", "--"])
        .arg(env::current_exe().unwrap())
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(JOB, serde_json::to_string(&job).unwrap())
        .output()
        .expect("the binary starts");
    let transcript = String::from_utf8_lossy(&output.stdout).into_owned();
    let outcome = match transcript.rsplit_once(OUTCOME) {
        Some((_, json)) => serde_json::from_str(json).unwrap(),
        None => {
            let description = String::from_utf8_lossy(&output.stderr).trim().to_owned();
            let finding = Finding { rule: "no verdict".to_owned(), description, known_fault: None };
            Outcome { steps: 0, finding: Some(finding) }
        }
    };
    let report = Report { name, script: job.script, outcome, transcript };
    match (&report.outcome.finding, report.known_fault()) {
        (None, _) => println!("{}: passed", report.name),
        (_, Some(fault)) => println!("{}: known fault {fault}\n{}", report.name, report.save()),
        (Some(finding), None) => println!("{}: {}\n{}", report.name, finding.rule, report.save()),
    }
    Some(report)
}

fn run_inside_lab(job: &Job) -> ! {
    assert!(rendezvip_lab::namespace::inside(), "{JOB} is only for the runner's own use");
    thread::spawn(|| {
        thread::sleep(TIME_LIMIT);
        eprintln!("the episode hangs");
        process::exit(1);
    });
    match episode::run(job) {
        Ok(outcome) => println!("{OUTCOME}{}", serde_json::to_string(&outcome).unwrap()),
        Err(error) => eprintln!("the script is wrong: {error}"),
    }
    process::exit(0)
}
