//! Defines the errors of fetching the desired state and of pushing the status. `docs/errors.md`
//! explains each code. Errors inside the repository's files belong to `manifest`.

use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use rendezvip_types::note::{Detail, Note, Reason};

macro_rules! codes {
    ($($(#[$doc:meta])* $name:ident = $code:literal;)*) => {
        /// The kind of problem, as a stable code.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Code {
            $($(#[$doc])* $name,)*
        }

        impl Code {
            /// Every code.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// `RVnnnn`.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$name => $code,)* }
            }

            /// The reason of a condition, in CamelCase.
            pub const fn reason(self) -> &'static str {
                match self { $(Self::$name => stringify!($name),)* }
            }
        }
    };
}

codes! {
    /// The server is unreachable, or closed the connection.
    FetchFailed = "RV0401";
    /// The branch was rewritten: its head does not descend from the running revision.
    HistoryRewritten = "RV0402";
    /// One revision has two digests: the files differ between nodes, or the programs do.
    DigestMismatch = "RV0403";
    /// No answer in time.
    TimedOut = "RV0404";
    /// The server refused our credentials, or we have none.
    NotAuthorized = "RV0405";
    /// The server is not the one that `knownHostsFile` or the certificate authority vouches for.
    ServerNotTrusted = "RV0406";
    /// The branch does not exist, or has no such path.
    BranchMissing = "RV0407";
    /// The tree exceeds the limits for manifests.
    TreeUnusable = "RV0408";
    /// The commit lacks a signature by a key that the node trusts.
    NotVerified = "RV0409";
    /// The files of the revision are not valid.
    InvalidManifests = "RV0410";
    /// Another daemon uses this state directory.
    StateLocked = "RV0411";
    /// The state directory cannot be read or written.
    StateUnusable = "RV0412";
    /// A file of the state directory is damaged.
    StateDamaged = "RV0413";
    /// The revision does not declare this node.
    NotDeclared = "RV0414";
    /// The server shows a commit from which the running one descends.
    OlderCommit = "RV0415";
    /// The source has several clusters, and not exactly one of them declares this node.
    ClusterUnclear = "RV0416";
    /// The status could not be pushed.
    PushFailed = "RV0421";
    /// The directory is missing or cannot be read.
    DirectoryMissing = "RV0431";
    /// The directory changes faster than it can be read.
    DirectoryUnsettled = "RV0432";
    /// The settings of the source or of the status contradict each other.
    Unsupported = "RV0440";
    /// The helper process for git could not be started, or died.
    HelperFailed = "RV0441";
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A problem: a code, and a sentence for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[error("{code}: {message}")]
pub struct Problem {
    /// The code.
    pub code: Code,
    /// The sentence, without the code and without a full stop. It is the same for each attempt, so
    /// that a status does not change.
    pub message: String,
}

impl Problem {
    /// A problem.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }

    /// The note of a node that has this problem.
    pub fn note(&self) -> Note {
        let note = Note::new(Reason::Stalled, self.to_string());
        match self.code {
            Code::FetchFailed | Code::TimedOut => note.with(Detail::FailedFetch),
            _ => note,
        }
    }

    /// The text for the answer to a command, with a remedy if the sentence has none.
    pub fn report(&self) -> String {
        let help = match self.code {
            Code::StateLocked => "stop the other one, or give this one a `stateDir` of its own",
            Code::StateUnusable => {
                "`stateDir` in the node configuration must name a directory that the daemon's user can write to"
            }
            Code::StateDamaged => {
                "move that directory away and start again: the node then joins as a new member"
            }
            _ => return format!("error[{}]: {}", self.code, self.message),
        };
        format!("error[{}]: {}\n  = help: {help}", self.code, self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_problem_is_documented() {
        let manual = include_str!("../../../docs/errors.md");
        for code in Code::ALL {
            assert!(manual.contains(&format!("\n## {code}: ")), "{code}");
        }
    }
}
