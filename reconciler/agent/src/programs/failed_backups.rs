//! Finds the backup scripts that have failed, for programs written against 0.5.0. systemd runs the
//! scripts, and a failed run leaves a file `.failed-POOL`.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use rendezvip_types::name::PoolName;
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::phrase::some;

/// The note for the failed scripts of declared pools. The daemon's runtime directory is beside the
/// one with the units' files.
#[deprecated(since = "0.7.0", note = "the engine reports `Reason::BackupFailed` itself")]
pub fn note(runtime_directory: &Path, is_declared: impl Fn(&PoolName) -> bool) -> Option<Note> {
    let files = fs::read_dir(runtime_directory.with_file_name("rendezvip-pools")).ok()?;
    let units: BTreeSet<String> = files
        .flatten()
        .filter_map(|file| file.file_name().to_str()?.strip_prefix(".failed-")?.parse().ok())
        .filter(is_declared)
        // Running the script again would demote a host that has become the master since.
        .filter(|pool| !runtime_directory.join("pools").join(pool.as_str()).exists())
        .map(|pool| format!("rendezvip-backup-{pool}.service"))
        .collect();
    if units.is_empty() {
        return None;
    }
    let message = format!("{} failed, so this host may be no replica", some(&units, 2));
    Some(Note::new(Reason::BackupFailed, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(deprecated)]
    fn only_a_standby_reports_its_script() {
        let run = tempfile::tempdir().unwrap();
        let after_creating = |file: &str| {
            let path = run.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
            note(&run.path().join("rendezvip"), |pool| pool.as_str() == "db")
        };
        assert_eq!(after_creating("rendezvip-pools/.failed-removed"), None);
        let failure = after_creating("rendezvip-pools/.failed-db").unwrap();
        assert!(failure.message.starts_with("rendezvip-backup-db.service failed"));
        assert_eq!(after_creating("rendezvip/pools/db"), None);
    }
}
