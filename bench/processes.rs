//! The processes of a contender, and the CPU time that they take.
//!
//! In: a process. Out: its descendants, nanoseconds. Not here: what runs meanwhile.

use std::fs;

/// A process and its descendants, itself first.
pub(super) fn family(process: u32) -> Vec<u32> {
    let mut found = vec![process];
    let parent = |process: u32| -> Option<u32> {
        let stat = fs::read_to_string(format!("/proc/{process}/stat")).ok()?;
        // The name may hold anything, and ends at the last parenthesis (proc_pid_stat(5)).
        stat.rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
    };
    let all = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut all: Vec<u32> =
        all.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect();
    all.sort_unstable();
    for one in all {
        if parent(one).is_some_and(|parent| found.contains(&parent)) {
            found.push(one);
        }
    }
    found
}

/// Processor time of these processes in nanoseconds (proc(5), schedstat).
pub(super) fn ran(processes: &[u32]) -> u64 {
    let threads = processes
        .iter()
        .flat_map(|process| fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten());
    let spent = threads.flatten().filter_map(|thread| {
        fs::read_to_string(thread.path().join("schedstat"))
            .ok()?
            .split_whitespace()
            .next()?
            .parse::<u64>()
            .ok()
    });
    spent.sum()
}
