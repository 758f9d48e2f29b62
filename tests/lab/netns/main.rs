//! End-to-end tests on the real kernel, in private namespaces, with real frames and real signals.
//!
//! Each directory has one subject. Outside `kernel`, each test runs itself again inside a whole
//! segment (`rendezvip lab-enter`). All work as root and without. A test that cannot run here is
//! skipped and prints the reason (`needs`).
//!
//! The quick tier must pass without real-time priority, so its clusters have slow heartbeats. A
//! test belongs to the long tier if it needs default heartbeats, measures milliseconds, or takes
//! more than about ten seconds (CONTRIBUTING.md).
#![expect(clippy::disallowed_methods, reason = "the tests run beside a real kernel, on its clocks")]

use std::process::Command;
use std::sync::{Condvar, Mutex, PoisonError};

use rendezvip_lab::now;
use rendezvip_types::time::Instant;

use support::repeats;

#[path = "../../support/executable.rs"]
mod executable;
mod faults;
mod git;
mod handover;
mod health;
mod hosts;
mod kernel;
mod lab;
mod migration;
#[path = "../../support/needs.rs"]
mod needs;
mod operation;
mod promises;
#[path = "../../support/sections.rs"]
mod sections;
mod segment;
mod support;

/// Runs `test` in its own lab while no other test runs, because it measures milliseconds.
///
/// The outer run starts this binary again inside the lab, with the name of the test.
fn in_a_lab(test: fn()) {
    run_in_a_lab(test, Turn::MOST);
}

/// The same for tests that allow seconds. They run beside a few others. Creating or removing a lab
/// blocks a processor in the kernel for up to 150 ms, even for real-time threads.
fn in_a_patient_lab(test: fn()) {
    run_in_a_lab(test, Turn::HALF);
}

/// The same for tests that mostly wait, with slow heartbeats.
fn in_an_idle_lab(test: fn()) {
    run_in_a_lab(test, Turn::HALF / 2);
}

fn run_in_a_lab(test: fn(), share: usize) {
    if rendezvip_lab::namespace::inside() {
        return repeats::watch(test, share < Turn::MOST);
    }
    let _turn = Turn::take(share);
    let thread = std::thread::current();
    let name = thread.name().expect("the test harness names its threads");
    // The nodes run the binary that creates the lab.
    let binary = std::env::var_os("RENDEZVIP_BINARY")
        .unwrap_or_else(|| env!("CARGO_BIN_EXE_rendezvip").into());
    for run in 0.. {
        let output = Command::new(&binary)
            .args(["lab-enter", "--"])
            .arg(std::env::current_exe().expect("a test has a path"))
            .args(["--exact", name, "--include-ignored", "--nocapture"])
            .env("PATH", needs::search_path())
            .output()
            .expect("the binary starts");
        let said = format!(
            "{}{}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        if said.contains("error[RV0380]") {
            return needs::skip(needs::NO_NAMESPACES);
        }
        if output.status.success() {
            for (_, figures) in said.lines().filter_map(|line| line.split_once("measured: ")) {
                println!("{figures}");
            }
            let is_skipped = pass_on_skips(&said);
            assert!(
                is_skipped || said.contains("1 passed"),
                "the lab ran another number of tests:\n{said}"
            );
            return;
        }
        let Some(stall) = repeats::excuse(&said, run) else {
            panic!("{name}, inside its lab:\n{said}")
        };
        println!("{said}");
        repeats::count(name, stall);
    }
}

/// Passes on the `skipped:` lines of a test that ran inside a namespace. False if there are none.
fn pass_on_skips(output: &str) -> bool {
    // The harness may have begun the line with the test's name.
    let skips = output.lines().filter_map(|line| line.split_once("skipped: "));
    skips.map(|(_, reason)| needs::skip(reason)).count() > 0
}

/// A share of this machine, returned when it is dropped.
struct Turn {
    share: usize,
    since: Instant,
}

impl Turn {
    /// The whole machine. With more labs at once on two processors, nodes lose their leases.
    const MOST: usize = 4;
    const HALF: usize = Self::MOST / 2;

    fn take(share: usize) -> Self {
        let taken = TURNS.lock().unwrap_or_else(PoisonError::into_inner);
        let full = |taken: &mut usize| *taken + share > Self::MOST;
        *FREED.wait_while(taken, full).unwrap_or_else(PoisonError::into_inner) += share;
        Self { share, since: now() }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        // The log of a whole run shows which tests to shorten.
        let took = now().since(self.since).as_millis();
        println!(
            "{} held {}/{} for {took} ms",
            std::thread::current().name().unwrap_or_default(),
            self.share,
            Self::MOST
        );
        *TURNS.lock().unwrap_or_else(PoisonError::into_inner) -= self.share;
        FREED.notify_all();
    }
}

static TURNS: Mutex<usize> = Mutex::new(0);
static FREED: Condvar = Condvar::new();
