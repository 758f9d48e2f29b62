//! Finds out, without `doctor`, which of its notes are true of the machine that runs the test.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};

/// Words of a note, and whether it is true of this machine.
type Cause = (&'static str, fn() -> bool);

/// Whether a note of `doctor` names a shortcoming that this machine has.
pub(crate) fn explains(message: &str) -> bool {
    let causes: [Cause; 7] = [
        ("`nft flush ruleset`", || kernel_version() < [6, 9]),
        ("RLIMIT_MEMLOCK", limits_locked_memory),
        ("real-time priority", || !succeeds(Command::new("chrt").args(["--fifo", "1", "true"]))),
        ("no time synchronisation", has_free_running_clock),
        ("chrony may change the speed", || {
            ["/etc/chrony", "/etc/chrony.conf"].iter().any(|it| Path::new(it).exists())
        }),
        ("the clock source", || {
            read("/sys/devices/system/clocksource/clocksource0/current_clocksource")
                .contains("jiffies")
        }),
        ("this host has one CPU", || thread::available_parallelism().is_ok_and(|it| it.get() == 1)),
    ];
    causes.iter().any(|(words, is_true)| message.contains(words) && is_true())
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap()
}

fn succeeds(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

fn kernel_version() -> [u32; 2] {
    let release = read("/proc/sys/kernel/osrelease");
    let mut numbers = release.split(['.', '-']).map(|number| number.trim().parse().unwrap());
    [numbers.next().unwrap(), numbers.next().unwrap()]
}

fn limits_locked_memory() -> bool {
    const CAP_IPC_LOCK: u32 = 14;
    let status = read("/proc/self/status");
    let capabilities = status.lines().find_map(|line| line.strip_prefix("CapEff:")).unwrap();
    let may_lock = u64::from_str_radix(capabilities.trim(), 16).unwrap() & 1 << CAP_IPC_LOCK != 0;
    !may_lock && getrlimit(Resource::RLIMIT_MEMLOCK).unwrap().0 != RLIM_INFINITY
}

/// adjtimex(2) returns TIME_ERROR then. No safe wrapper in Rust has that call.
fn has_free_running_clock() -> bool {
    let call = "import ctypes as c; exit(c.CDLL(None).adjtimex(c.create_string_buffer(512)) != 5)";
    succeeds(Command::new("python3").args(["-c", call]))
}

#[test]
fn only_known_causes_are_excused() {
    assert!(!explains("the daemon woke 3 ms late once since it started"));
    assert_eq!(explains("`nft flush ruleset` removes that fence"), kernel_version() < [6, 9]);
}
