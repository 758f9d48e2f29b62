//! Carries the history to the git child in its stored form. The files of the status branch are
//! several times larger, so only the child renders them, and its memory ends with the job.

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

use rendezvip_status::files::Files;
use rendezvip_status::history::{Journal, files};

/// The bytes of a journal. In JSON they are hexadecimal digits.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct PackedJournal(#[serde(with = "hex")] Vec<u8>);

impl PackedJournal {
    /// Packs all records.
    pub fn of(journal: &Journal) -> Self {
        Self(journal.to_bytes())
    }

    /// The files for the status branch.
    pub(crate) fn files(&self) -> Files {
        let reader = Journal::default().own().clone();
        files::render(&Journal::restore(reader, &self.0))
    }
}

impl fmt::Display for PackedJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chunks(4096).try_for_each(|chunk| f.write_str(&hex::encode(chunk)))
    }
}

/// Writes the digits in pieces. `hex::serialize` would make a copy of all of them first.
impl Serialize for PackedJournal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
