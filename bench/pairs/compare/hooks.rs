//! One script that logs its calls, as rendezvip's hooks and as keepalived's `notify`.

use std::fs::{self, Permissions};
use std::io;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::thread::sleep;
use std::time::Duration;

use rendezvip_lab::namespace::ROOT;

pub(super) fn script(name: &str) -> String {
    format!("{ROOT}/{name}")
}

fn log_path() -> String {
    format!("{ROOT}/hooks.log")
}

/// Writes the scripts, and returns their line for the node configuration.
pub(super) fn install() -> io::Result<String> {
    let log = log_path();
    for name in ["acquired", "released", "notify"] {
        let text = format!("#!/bin/sh\necho $(date -u +%T.%3N) $(uname -n) {name} $* >>{log}\n");
        fs::write(script(name), text)?;
        fs::set_permissions(script(name), Permissions::from_mode(0o755))?;
    }
    clear_log()?;
    Ok(format!(
        "hooks: {{acquired: [{}], released: [{}]}}\n",
        script("acquired"),
        script("released")
    ))
}

pub(super) fn clear_log() -> io::Result<()> {
    fs::write(log_path(), "")
}

pub(super) fn log() -> io::Result<String> {
    fs::read_to_string(log_path())
}

/// Waits until the calls have ceased, because hooks lag behind the VIPs on a busy machine.
pub(super) fn wait_for_last_call() -> io::Result<()> {
    // A VIP that keeps moving must not keep its lab running.
    for _ in 0..5 {
        let before = log()?;
        sleep(Duration::from_secs(2));
        if log()? == before {
            break;
        }
    }
    Ok(())
}

/// The number of calls for a VIP on all hosts.
pub(super) fn calls(vip: IpAddr) -> io::Result<usize> {
    Ok(log()?.split_whitespace().filter(|word| word.parse() == Ok(vip)).count())
}
