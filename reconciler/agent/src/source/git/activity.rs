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

/// Bytes read and clock ticks used, by process.
#[derive(Debug, Default)]
pub struct Activity(BTreeMap<i32, (u64, u64)>);

impl Activity {
    /// The values at the last sign of progress.
    pub fn has_advanced(&mut self) -> bool {
        let now = processes();
        let advanced = now.iter().any(|(process, (read, ticks))| {
            self.0.get(process).is_none_or(|before| *read != before.0 || *ticks >= before.1 + TICKS)
        });
        if advanced {
            self.0 = now;
        }
        advanced
    }
}

fn processes() -> BTreeMap<i32, (u64, u64)> {
    let group = nix::unistd::getpgrp().as_raw();
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<i32>().ok());
    let seen = numbers.filter_map(|process| {
        let ticks = ticks(&std::fs::read_to_string(format!("/proc/{process}/stat")).ok()?, group)?;
        let io = std::fs::read_to_string(format!("/proc/{process}/io")).unwrap_or_default();
        let read =
            io.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).unwrap_or(0);
        Some((process, (read, ticks)))
    });
    seen.collect()
}

/// User and system time of a `git` process of `group` (proc_pid_stat(5), fields 5, 14 and 15).
fn ticks(stat: &str, group: i32) -> Option<u64> {
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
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
