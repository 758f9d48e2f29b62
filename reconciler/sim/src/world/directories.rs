//! Nodes that read a directory instead of the branch, and backups of their disks. A directory has
//! the manifests of one commit, and changes only when an operator copies another one there.

use std::sync::Arc;

use rendezvip_lease::OnDisk;
use rendezvip_placement::generation::Generation;
use rendezvip_source::served::Served;
use rendezvip_source::{Lineage, Seen, UNASKED};
use rendezvip_types::revision::Revision;

use super::World;

/// Manifests that an operator can copy to a directory.
#[derive(Debug, Clone)]
pub struct Files(pub(super) Arc<Generation>);

impl Files {
    /// The revision of a directory with these manifests.
    pub fn revision(&self) -> Revision {
        Revision::Directory(self.0.digest())
    }
}

/// A copy of a node's disk.
#[derive(Debug, Clone)]
pub struct Backup {
    files: Option<Files>,
    on_disk: OnDisk,
    last_good: Option<Arc<Generation>>,
    served: Option<Served>,
}

impl World {
    /// Replaces the directory of a node, whether its daemon runs or not.
    pub(super) fn copy_files(&mut self, node: usize, files: &Files) {
        let Some(branch) = &mut self.branch else { return };
        branch.directories.insert(node, files.0.clone());
        self.read_directory(node);
    }

    fn files_of(&self, node: usize) -> Option<Files> {
        self.branch.as_ref()?.directories.get(&node).cloned().map(Files)
    }

    /// The daemon reads its directory, if it has one. Like the real watch, it reports only changes.
    pub(super) fn read_directory(&mut self, node: usize) {
        let Some(files) = self.files_of(node) else { return };
        let known = self.source(node).and_then(|it| it.waiting_edit().or(it.reported()));
        if known == Some(&files.revision()) {
            return;
        }
        let desired = self.machines[node].build.read(&files.0.desired);
        let revision = Revision::Directory(desired.digest);
        let seen = Seen::Revision { revision, lineage: Lineage::NONE, parsed: Ok(desired) };
        self.with_source(node, |source, now| source.observe(now, UNASKED, seen));
    }

    pub(super) fn back_up(&self, node: usize) -> Backup {
        Backup {
            files: self.files_of(node),
            on_disk: self.machines[node].disk.holds.clone(),
            last_good: self.machines[node].last_good.clone(),
            served: self.source(node).map(|source| source.served().clone()),
        }
    }

    /// Fills the empty disk of a host that is off.
    pub(super) fn restore_disk(&mut self, node: usize, backup: Backup) {
        self.machines[node].disk.holds = backup.on_disk;
        self.machines[node].last_good = backup.last_good;
        if let Some(branch) = &mut self.branch
            && let Some(served) = backup.served
        {
            branch.served.insert(node, served);
        }
        if let Some(files) = &backup.files {
            self.copy_files(node, files);
        }
    }
}
