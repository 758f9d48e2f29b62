//! Finds the daemon's tables in the nftables rulesets that the host loads at boot, so that the
//! status and `doctor` can warn about them.
//!
//! `nft list ruleset > /etc/nftables.conf` saves the tables of every program. nft refuses such a
//! file as a whole, and the host has no firewall, in each of these cases:
//! - The daemon runs. From Linux 6.9 on, it owns its tables, and the kernel lets nobody else load
//!   them.
//! - An interface does not exist yet at boot. Before Linux 6.14, each chain of the fence needs its
//!   device.
//! - The table was saved under release e5d2ed3. It has a chain named `arp`, a keyword of nft's
//!   language.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::host_watch;
use crate::host::connections;
use crate::host::fence;
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;

/// Rulesets loaded at boot: by Debian and Ubuntu, and by Red Hat and its relatives.
const FILES: [&str; 2] = ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf"];

/// Maximum number of files to read, with the included ones.
const MAX_FILES: usize = 100;

/// Interval between two checks by a running node.
const INTERVAL: Duration = Duration::from_secs(10);

/// The daemon's tables in a saved ruleset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedTables {
    /// Path of the file.
    pub path: String,
    /// First and last line of each table, counted from 1.
    pub lines: Vec<(usize, usize)>,
    /// Whether nft can never load the file, even if no daemon runs.
    pub unloadable: bool,
}

/// Finds the daemon's tables in the saved rulesets of this host.
pub fn saved() -> Vec<SavedTables> {
    let (tables, _) = search(FILES.map(PathBuf::from).into());
    tables
}

/// Notices when somebody saves the daemon's tables.
#[derive(Debug, Default)]
pub struct RulesetWatch {
    check_at: Instant,
    files: BTreeMap<PathBuf, Option<SystemTime>>,
    note: Option<Note>,
}

impl RulesetWatch {
    /// The note for the status. Reads the files only if they have changed.
    pub fn note(&mut self, now: Instant) -> Option<Note> {
        if now >= self.check_at {
            self.check_at = now + INTERVAL;
            if self.files.is_empty()
                || self.files.iter().any(|(path, time)| modified(path) != *time)
            {
                self.read_files();
            }
        }
        self.note.clone()
    }

    fn read_files(&mut self) {
        let (tables, files) = search(FILES.map(PathBuf::from).into());
        self.files = files;
        self.note = None;
        if let Some(saved) = tables.first() {
            let note = host_watch::setting(&format!(
                "RV0329: {} has the daemon's tables: restarting nftables would leave this host without a firewall",
                saved.path
            ));
            tracing::warn!("{}; `rendezvip doctor` names the remedy", note.message);
            self.note = Some(note);
        }
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|file| file.modified()).ok()
}

/// Finds the daemon's tables in these rulesets and in the files that they include. Also returns
/// when each file was modified.
fn search(
    mut paths: VecDeque<PathBuf>,
) -> (Vec<SavedTables>, BTreeMap<PathBuf, Option<SystemTime>>) {
    let mut tables = Vec::new();
    let mut files = BTreeMap::new();
    while files.len() < MAX_FILES
        && let Some(path) = paths.pop_front()
    {
        if files.contains_key(&path) {
            continue;
        }
        let time = modified(&path);
        if let Ok(text) = fs::read_to_string(&path) {
            tables.extend(find(&path, &text));
            paths.extend(text.lines().flat_map(included));
        }
        files.insert(path, time);
    }
    (tables, files)
}

/// The files that a line includes. A file name may contain one `*`. Its directory is then returned
/// too, because a new file modifies it.
fn included(line: &str) -> BTreeSet<PathBuf> {
    let quoted = line
        .trim_start()
        .strip_prefix("include")
        .and_then(|rest| rest.trim_start().strip_prefix('"'));
    let Some((path, _)) = quoted.and_then(|rest| rest.split_once('"')) else {
        return BTreeSet::new();
    };
    // nft searches for relative paths in /etc.
    let path = Path::new("/etc").join(path);
    let Some(directory) = path.parent() else { return BTreeSet::new() };
    let Some(name) = path.file_name().and_then(OsStr::to_str) else { return BTreeSet::new() };
    let Some((start, end)) = name.split_once('*') else { return BTreeSet::from([path]) };
    let mut paths = BTreeSet::from([directory.to_path_buf()]);
    let Ok(entries) = fs::read_dir(directory) else { return paths };
    for entry in entries.flatten() {
        let Ok(name) = entry.file_name().into_string() else { continue };
        let matches = name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end));
        if matches && !name.starts_with('.') {
            paths.insert(directory.join(name));
        }
    }
    paths
}

/// Whether a line of a ruleset begins one of the daemon's tables.
fn begins_our_table(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take(4).collect();
    match words[..] {
        ["table", family, fence::TABLE, "{"] => matches!(family, "netdev" | "arp" | "inet"),
        ["table", family, connections::table::TABLE, "{"] => {
            matches!(family, "ip" | "ip6" | "netdev")
        }
        _ => false,
    }
}

fn find(path: &Path, text: &str) -> Option<SavedTables> {
    let mut lines = Vec::new();
    let mut unloadable = false;
    let mut first = None;
    for (number, line) in (1..).zip(text.lines()) {
        if first.is_none() && begins_our_table(line) {
            first = Some(number);
        }
        let Some(begin) = first else { continue };
        // For flags that it does not know, such as `persist` before 1.1, nft writes the word
        // `flags` alone.
        unloadable |= ["chain arp {", "flags"].contains(&line.trim());
        // nft writes the end of a table without indentation.
        if line.starts_with('}') {
            lines.push((begin, number));
            first = None;
        }
    }
    if let Some(begin) = first {
        lines.push((begin, text.lines().count()));
    }
    if lines.is_empty() {
        return None;
    }
    Some(SavedTables { path: path.display().to_string(), lines, unloadable })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_tables_are_found_by_line() {
        let find = |text: &str| find(Path::new("f"), text).map(|it| (it.lines, it.unloadable));
        let ruleset = |chain: &str| {
            format!(
                "table inet filter {{\n}}\ntable netdev rendezvip {{ # progname x\n\tchain {chain} {{\n\t}}\n}}\ntable ip x {{\n}}\n"
            )
        };
        assert_eq!(find(&ruleset("arp")), Some((vec![(3, 6)], true)));
        assert_eq!(find(&ruleset("arp-frames")), Some((vec![(3, 6)], false)));
        assert_eq!(find("table netdev rendezvip {\n\tflags \n"), Some((vec![(1, 2)], true)));
        let more = "table ip rendezvip-connections {\n}\ntable ip x {\n}\ntable ip6 rendezvip-connections {\n}\n";
        assert_eq!(find(more), Some((vec![(1, 2), (5, 6)], false)));
        let older = "table arp rendezvip {\n}\ntable inet filter {\n}\ntable inet rendezvip {\n}\n";
        assert_eq!(find(older), Some((vec![(1, 2), (5, 6)], false)));
        assert_eq!(find("table netdev rendezvip2 {\n}\n# table netdev rendezvip {\n"), None);
    }

    #[test]
    fn included_files_are_searched() {
        let directory = tempfile::tempdir().unwrap();
        let path = |name: &str| directory.path().join(name);
        let include = |name: &str| format!("include \"{}\"\n", path(name).display());
        let table = "table netdev rendezvip {\n}\n";
        fs::create_dir(path("parts")).unwrap();
        fs::write(path("main"), include("parts/*.nft")).unwrap();
        fs::write(path("parts/a.nft"), include("inner")).unwrap();
        fs::write(path("parts/a.old"), table).unwrap();
        // An endless loop, which nft refuses.
        fs::write(path("inner"), include("main") + table).unwrap();

        let (tables, files) = search([path("main")].into());
        let saved = SavedTables {
            path: path("inner").display().to_string(),
            lines: vec![(2, 3)],
            unloadable: false,
        };
        assert_eq!(tables, [saved]);
        assert!(files.contains_key(&path("parts")), "{files:?}");
        assert_eq!(
            included("include \"nft/a.nft\""),
            BTreeSet::from([PathBuf::from("/etc/nft/a.nft")])
        );
        assert_eq!(included("# include \"/etc/a.nft\""), BTreeSet::new());
    }
}
