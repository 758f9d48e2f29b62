//! Finds harmful copies of the daemon's tables in the nftables rulesets that the host loads at
//! boot, so that the status and `doctor` can warn about them.
//!
//! nft skips the tables of a running daemon in a saved ruleset (`nftables::names`). [`Harm`] lists
//! the cases that remain.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use super::host_watch;
use crate::host::nftables::names::{self, CONNECTIONS, FENCE};
use rendezvip_types::note::Note;
use rendezvip_types::time::Instant;

/// Rulesets loaded at boot: by Debian and Ubuntu, and by Red Hat and its relatives.
const FILES: [&str; 2] = ["/etc/nftables.conf", "/etc/sysconfig/nftables.conf"];

/// Maximum number of files to read, with the included ones.
const MAX_FILES: usize = 100;

/// Interval between two checks by a running node.
const INTERVAL: Duration = Duration::from_secs(10);

/// The first version of Linux that accepts a chain for an interface that does not exist.
const ACCEPTS_MISSING_INTERFACES: [u32; 2] = [6, 16];

/// The effect of a saved table. Later variants are worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Harm {
    /// The table has a plain name, so nft loads it. It is in force until the daemon deletes it.
    Outdated,
    /// The table has a chain for an interface, and this kernel refuses it without the interface.
    NeedsInterfaces,
    /// nft cannot parse the table.
    Unloadable,
}

impl Harm {
    /// The effect, in words that follow the file's path.
    pub(crate) const fn describe(self) -> &'static str {
        match self {
            Self::Outdated => "has outdated tables of the daemon: loading it can interrupt VIPs",
            Self::NeedsInterfaces => {
                "has the daemon's tables, so nft refuses the whole file at boot if an interface \
                 appears late: this host has no firewall then"
            }
            Self::Unloadable => {
                "has the daemon's tables, so nft refuses the whole file: this host has no firewall \
                 then"
            }
        }
    }
}

/// The daemon's harmful tables in a saved ruleset.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SavedTables {
    /// Path of the file.
    pub path: String,
    /// First and last line of each table, counted from 1.
    pub lines: Vec<(usize, usize)>,
    /// The worst effect of these tables.
    pub harm: Harm,
}

/// Finds the daemon's tables in the saved rulesets of this host.
pub(crate) fn saved() -> Vec<SavedTables> {
    let (tables, _) = search(FILES.map(PathBuf::from).into());
    tables
}

/// Notices when somebody saves the daemon's tables.
#[derive(Debug, Default)]
pub(crate) struct RulesetWatch {
    check_at: Instant,
    files: BTreeMap<PathBuf, Option<SystemTime>>,
    note: Option<Note>,
}

impl RulesetWatch {
    /// The note for the status. Reads the files only if they have changed.
    pub(crate) fn note(&mut self, now: Instant) -> Option<Note> {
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
            let note =
                host_watch::setting(&format!("RV0329: {} {}", saved.path, saved.harm.describe()));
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
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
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
            tables.extend(find(&path, &text, needs_interfaces(&release)));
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
        ["table", ..] if names::is_live(line) => true,
        ["table", family, name, "{"] if name == FENCE.plain => {
            matches!(family, "netdev" | "arp" | "inet")
        }
        ["table", family, name, "{"] if name == CONNECTIONS.plain => {
            matches!(family, "ip" | "ip6" | "netdev")
        }
        _ => false,
    }
}

/// Whether the kernel with this release refuses a chain for an interface that does not exist.
fn needs_interfaces(release: &str) -> bool {
    let version: Vec<u32> =
        release.split(['.', '-']).take(2).map_while(|part| part.trim().parse().ok()).collect();
    version[..] < ACCEPTS_MISSING_INTERFACES[..]
}

/// The effect of one line in a table of the daemon.
fn harm_of(line: &str, needs_interfaces: bool) -> Option<Harm> {
    // For flags that it does not know, such as `persist` before 1.1, nft writes the word `flags`
    // alone. An old saved file may have a chain named `arp`, which is a keyword.
    if ["flags", "chain arp {"].contains(&line.trim()) {
        return Some(Harm::Unloadable);
    }
    // An nft that prints names in quotes reads them back whole, and meets the daemon's own table.
    if names::is_live(line) && line.contains('"') {
        return Some(Harm::Unloadable);
    }
    let names_interface = line.contains(" device") && !line.contains("\"lo\"");
    if needs_interfaces && names_interface {
        return Some(Harm::NeedsInterfaces);
    }
    (begins_our_table(line) && !names::is_live(line)).then_some(Harm::Outdated)
}

fn find(path: &Path, text: &str, needs_interfaces: bool) -> Option<SavedTables> {
    let mut lines = Vec::new();
    let mut worst = None;
    let mut numbered = (1..).zip(text.lines());
    while let Some((first, line)) = numbered.find(|(_, line)| begins_our_table(line)) {
        let mut harm = harm_of(line, needs_interfaces);
        let mut last = first;
        for (number, line) in numbered.by_ref() {
            harm = harm.max(harm_of(line, needs_interfaces));
            last = number;
            // nft writes the end of a table without indentation.
            if line.starts_with('}') {
                break;
            }
        }
        if harm.is_some() {
            lines.push((first, last));
            worst = worst.max(harm);
        }
    }
    Some(SavedTables { path: path.display().to_string(), lines, harm: worst? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_tables_are_found_by_line() {
        let find = |text: &str| find(Path::new("f"), text, false).map(|it| (it.lines, it.harm));
        let ruleset = |chain: &str| {
            format!(
                "table inet filter {{\n}}\ntable netdev rendezvip {{ # progname x\n\tchain {chain} {{\n\t}}\n}}\ntable ip x {{\n}}\n"
            )
        };
        assert_eq!(find(&ruleset("arp")), Some((vec![(3, 6)], Harm::Unloadable)));
        assert_eq!(find(&ruleset("arp-frames")), Some((vec![(3, 6)], Harm::Outdated)));
        let orphan = "table netdev rendezvip {\n\tflags \n";
        assert_eq!(find(orphan), Some((vec![(1, 2)], Harm::Unloadable)));
        let quoted = format!("table netdev \"{}\" {{\n}}\n", FENCE.live);
        assert_eq!(find(&quoted), Some((vec![(1, 2)], Harm::Unloadable)));
        let more = "table ip rendezvip-connections {\n}\ntable ip x {\n}\ntable ip6 rendezvip-connections {\n}\n";
        assert_eq!(find(more), Some((vec![(1, 2), (5, 6)], Harm::Outdated)));
        let older = "table arp rendezvip {\n}\ntable inet filter {\n}\ntable inet rendezvip {\n}\n";
        assert_eq!(find(older), Some((vec![(1, 2), (5, 6)], Harm::Outdated)));
        assert_eq!(find("table netdev rendezvip2 {\n}\n# table netdev rendezvip {\n"), None);
    }

    #[test]
    fn live_tables_harm_only_older_kernels() {
        let harm = |release: &str, device: &str| {
            let hook = format!("type filter hook egress device \"{device}\" priority filter;");
            let text = format!("table netdev {} {{\n\tchain c {{\n{hook}\n\t}}\n}}\n", FENCE.live);
            find(Path::new("f"), &text, needs_interfaces(release)).map(|saved| saved.harm)
        };
        assert_eq!(harm("6.12.48+deb13-amd64\n", "bond0"), Some(Harm::NeedsInterfaces));
        assert_eq!(harm("6.1.0-28-amd64\n", "lo"), None);
        assert_eq!(harm("6.16.0\n", "bond0"), None);
        assert_eq!(harm("7.3-rc1\n", "bond0"), None);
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
            harm: Harm::Outdated,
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
