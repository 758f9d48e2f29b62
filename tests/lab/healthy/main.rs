//! The judge for false alarms: healthy clusters of real daemons must look healthy.
//!
//! Each row of `set_ups` runs in a lab of its own, beside several others. The judge has no
//! list of alerts, findings or risks, so it applies to a new one too (docs/internals/guards.md).
//!
//! `RENDEZVIP_SET_UPS` chooses rows by their names, with commas between them. `RENDEZVIP_BINARY`
//! chooses another binary, which brings its own alert rules.

use std::env;
use std::process::Command;
use std::sync::Mutex;
use std::thread;

use rendezvip_lab::now;

use set_ups::{SET_UPS, SetUp};

mod alerts;
mod cluster;
mod machine;
mod maintenance;
mod metrics;
#[path = "../../support/needs.rs"]
mod needs;
mod rest;
mod set_ups;
mod workstation;

/// The variable that chooses the set-ups.
const CHOICE: &str = "RENDEZVIP_SET_UPS";

/// The number of labs that each test runs at once. They mostly wait, and leave room for other work.
const LABS_PER_CORE: usize = 3;

/// Returns the false alarms of a set-up. Panics if the set-up does not become healthy.
type Judge = fn(&SetUp) -> Vec<String>;

#[test]
#[ignore = "long: watches each cluster for a minute"]
fn healthy_clusters_raise_no_alarm() {
    judge_all(rest::judge);
}

#[test]
#[ignore = "long: upgrades each cluster from the last release"]
fn maintenance_raises_only_documented_alerts() {
    if !maintenance::last_release().exists() {
        return needs::skip("needs `tests/support/released target/released`");
    }
    judge_all(maintenance::judge);
}

/// Starts the calling test again for each set-up, inside a lab.
fn judge_all(judge: Judge) {
    if rendezvip_lab::namespace::inside() {
        let alarms = judge(chosen()[0]);
        return assert!(alarms.is_empty(), "false alarms:\n- {}", alarms.join("\n- "));
    }
    if !nix::unistd::geteuid().is_root() {
        return needs::skip("without root, the daemons rightly report the limits of their hosts");
    }
    let programs = [("prometheus", "promtool"), ("openssh-client", "ssh-keygen")];
    if programs.iter().any(|(package, program)| needs::program(package, program).is_none()) {
        return;
    }
    let test = thread::current().name().expect("the test harness names its threads").to_owned();
    let waiting = Mutex::new(chosen());
    let next = || waiting.lock().unwrap().pop();
    let failures = Mutex::new(Vec::new());
    let cores = thread::available_parallelism().map_or(1, usize::from);
    thread::scope(|scope| {
        for _ in 0..cores * LABS_PER_CORE {
            scope.spawn(|| {
                while let Some(set_up) = next() {
                    let failure = run_lab(&test, set_up).err();
                    failures.lock().unwrap().extend(failure.map(|output| (set_up.name, output)));
                }
            });
        }
    });
    let (failed, outputs): (Vec<_>, Vec<_>) = failures.into_inner().unwrap().into_iter().unzip();
    if outputs.iter().any(|output| output.contains("error[RV0380]")) {
        return needs::skip(needs::NO_NAMESPACES);
    }
    assert!(failed.is_empty(), "these set-ups failed, as shown above: {failed:?}");
}

fn chosen() -> Vec<&'static SetUp> {
    let Ok(names) = env::var(CHOICE) else { return SET_UPS.iter().collect() };
    let find = |name| {
        let found = SET_UPS.iter().find(|set_up| set_up.name == name);
        found.unwrap_or_else(|| panic!("{CHOICE} names `{name}`, which set_ups.rs lacks"))
    };
    names.split(',').map(find).collect()
}

/// The error has the output of the lab.
fn run_lab(test: &str, set_up: &SetUp) -> Result<(), String> {
    // The nodes run the binary that creates the lab.
    let binary =
        env::var_os("RENDEZVIP_BINARY").unwrap_or_else(|| env!("CARGO_BIN_EXE_rendezvip").into());
    let began = now();
    let output = Command::new(binary)
        .args(["lab-enter", "--"])
        .arg(env::current_exe().expect("a test has a path"))
        .args(["--exact", test, "--include-ignored", "--nocapture"])
        .env(CHOICE, set_up.name)
        .env("PATH", needs::search_path())
        .output()
        .expect("the binary starts");
    let seconds = now().since(began).as_secs();
    let text = workstation::text(&output);
    if !output.status.success() || !text.contains("1 passed") {
        println!("{}: failed after {seconds} s\n{text}", set_up.name);
        return Err(text);
    }
    println!("{}: no false alarm, {seconds} s", set_up.name);
    Ok(())
}
