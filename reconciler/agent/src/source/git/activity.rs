//! Detects whether the host's `git` is still working although it prints nothing.
//!
//! In: /proc. Out: whether a `git` process of this process group has read or computed something
//! since the last call.
//! Not here: the consequence (`program` reports progress, and the parent kills a group without
//! any).
//!
//! A server that prepares a large pack sends only an empty packet every 5 s (git-config(1),
//! `uploadpack.keepAlive`), and git prints nothing while it verifies a large pack. `ssh` does not
//! count: it answers keep-alives even if the program behind it hangs.

use std::collections::BTreeMap;

/// A waiting client uses less CPU time than this: curl polls its sockets 20 times a second.
const TICKS: u64 = 10;

/// The work that a process has done since its start.
#[derive(Debug)]
struct Work {
    bytes_read: u64,
    cpu_ticks: u64,
}

/// The work of each process at the last sign of progress, by process ID.
#[derive(Debug, Default)]
pub(crate) struct Activity(BTreeMap<i32, Work>);

impl Activity {
    /// Whether a process has started, read or computed since the last sign of progress.
    pub(crate) fn has_advanced(&mut self) -> bool {
        let now = processes();
        let advanced = now.iter().any(|(process, work)| {
            let Some(before) = self.0.get(process) else { return true };
            work.bytes_read != before.bytes_read || work.cpu_ticks >= before.cpu_ticks + TICKS
        });
        if advanced {
            self.0 = now;
        }
        advanced
    }
}

fn processes() -> BTreeMap<i32, Work> {
    let group = nix::unistd::getpgrp().as_raw();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    numbers.filter_map(|process| Some((process, work_of(process, group)?))).collect()
}

/// The work of a process, if it is a `git` process of `group`.
fn work_of(process: i32, group: i32) -> Option<Work> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
    let cpu_ticks = ticks(&stat, group)?;
    let io = std::fs::read_to_string(format!("/proc/{process}/io")).unwrap_or_default();
    let bytes_read = io.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok());
    Some(Work { bytes_read: bytes_read.unwrap_or(0), cpu_ticks })
}

/// User and system time of a `git` process of `group` (proc_pid_stat(5), fields 5, 14 and 15).
fn ticks(stat: &str, group: i32) -> Option<u64> {
    let (_pid, rest) = stat.split_once('(')?;
    let (name, fields) = rest.rsplit_once(") ")?;
    let fields: Vec<&str> = fields.split(' ').collect();
    if !name.starts_with("git") || fields.get(2)?.parse() != Ok(group) {
        return None;
    }
    Some(fields.get(11)?.parse::<u64>().ok()? + fields.get(12)?.parse::<u64>().ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_git_of_the_group_counts() {
        let stat = |name: &str| {
            format!("7 ({name}) S 1 42 42 0 -1 4194304 99 0 0 0 30 12 0 0 20 0 1 0 5 0 0")
        };
        assert_eq!(ticks(&stat("git-remote-http"), 42), Some(42));
        assert_eq!(ticks(&stat("git (x) y"), 42), Some(42));
        assert_eq!(ticks(&stat("git"), 43), None);
        assert_eq!(ticks(&stat("ssh"), 42), None);
    }
}
