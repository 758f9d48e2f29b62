//! The binary for the pipeline, stored in the git repository itself.
//!
//! Every runner can read the repository, so it needs no other server and no other token. The
//! binary's ref is neither a branch nor a tag, so clones and nodes do not fetch it.
//! `pipelines/job.py` fetches it and compares its checksum.

use std::fs;
use std::path::Path;

use git2::{FileMode, Repository, Signature, Time};

use super::glibc;
use rendezvip_types::digest::Digest;
use rendezvip_types::failure::Failure;

/// The argument of `git push` that sends the binaries, quoted for a shell.
pub(super) const REFSPEC: &str = "'refs/rendezvip/*'";

/// GitHub warns about files above 50 MiB, and refuses those above 100 MiB.
const PART_BYTES: usize = 32 << 20;

/// `EM_X86_64` in the ELF header, and the offset of that field.
const X86_64: [u8; 2] = [62, 0];
const MACHINE_OFFSET: usize = 18;

/// A binary of rendezvip.
pub(super) struct Binary {
    content: Vec<u8>,
    checksum: String,
    needed_glibc: Option<String>,
}

impl Binary {
    /// Reads the file of `--runner-binary`, or else the running binary.
    pub(super) fn read(path: Option<&Path>) -> Result<Self, Failure> {
        let path = path.unwrap_or(Path::new("/proc/self/exe"));
        let unusable = |reason: &str| {
            let message = format!("cannot use {} for the pipeline: {reason}", path.display());
            Failure::new(
                "RV0680",
                message,
                "name bin/rendezvip from the release's archive with --runner-binary",
            )
        };
        let content = fs::read(path).map_err(|error| unusable(&error.to_string()))?;
        if !content.starts_with(b"\x7fELF") {
            return Err(unusable("it is not a binary for Linux"));
        }
        let checksum = Digest::of(&content).hex();
        Ok(Self { content, checksum, needed_glibc: glibc::needed_by(path) })
    }

    /// The SHA-256 of the binary, in hexadecimal.
    pub(super) fn checksum(&self) -> &str {
        &self.checksum
    }

    /// The oldest glibc with which the binary starts, unless it is static.
    pub(super) fn needed_glibc(&self) -> Option<&str> {
        self.needed_glibc.as_deref()
    }

    /// Whether the binary has the architecture of the forges' default runners.
    pub(super) fn is_x86_64(&self) -> bool {
        self.content.get(MACHINE_OFFSET..).is_some_and(|rest| rest.starts_with(&X86_64))
    }

    /// Stores the binary as `refs/rendezvip/CHECKSUM`.
    pub(super) fn store(&self, repository: &Repository) -> Result<(), git2::Error> {
        let mut tree = repository.treebuilder(None)?;
        for (number, part) in self.content.chunks(PART_BYTES).enumerate() {
            tree.insert(
                format!("rendezvip.{number:03}"),
                repository.blob(part)?,
                FileMode::Blob.into(),
            )?;
        }
        let tree = repository.find_tree(tree.write()?)?;
        // With a fixed author and time, every operator creates the same commit, and a second push
        // is no conflict.
        let author =
            Signature::new("rendezvip", "rendezvip@localhost", &Time::new(1_000_000_000, 0))?;
        let message = "Store the binary for the pipeline [skip ci]\n";
        let commit = repository.commit(None, &author, &author, message, &tree, &[])?;
        repository.reference(
            &format!("refs/rendezvip/{}", self.checksum),
            commit,
            true,
            "rendezvip init",
        )?;
        Ok(())
    }
}
