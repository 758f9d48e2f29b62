//! Defines the label of a state of the repository: `main@sha1:…` for a commit, or
//! `directory@sha256:…` for the content of a directory. A revision is only a label. Nodes compare
//! desired states by their digests.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

use crate::digest::Digest;

/// The name of a git commit: SHA-1, 40 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommitHash(pub [u8; 20]);

impl fmt::Display for CommitHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for CommitHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for CommitHash {
    type Err = NotARevision;

    fn from_str(text: &str) -> Result<Self, NotARevision> {
        hex::FromHex::from_hex(text).map(Self).map_err(|_| NotARevision)
    }
}

impl Serialize for CommitHash {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for CommitHash {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// A state of the repository.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Revision {
    /// A commit, seen on a branch.
    Git {
        /// The branch on which the commit was seen.
        branch: Arc<str>,
        /// The commit.
        commit: CommitHash,
    },
    /// The content of a directory: the digest of its desired state, or of its bytes if they are not
    /// valid.
    Directory(Digest),
}

impl Revision {
    /// The commit `commit` of `branch`.
    pub fn git(branch: &str, commit: CommitHash) -> Self {
        Self::Git { branch: branch.into(), commit }
    }

    /// The commit; `None` for a directory.
    pub const fn commit(&self) -> Option<CommitHash> {
        match self {
            Self::Git { commit, .. } => Some(*commit),
            Self::Directory(_) => None,
        }
    }

    /// All hexadecimal digits of the hash.
    pub fn hex(&self) -> String {
        match self {
            Self::Git { commit, .. } => commit.to_string(),
            Self::Directory(digest) => digest.hex(),
        }
    }

    /// The label with the first twelve digits of the hash: for people.
    pub fn short(&self) -> String {
        match self {
            Self::Git { branch, commit } => format!("{branch}@sha1:{}", &commit.to_string()[..12]),
            Self::Directory(digest) => format!("directory@sha256:{}", digest.short()),
        }
    }

    /// Does `text` mean this revision? It may be the label, or the hash with or without `sha1:` or
    /// `sha256:`. Either may be cut to at least four digits, as in git.
    pub fn matches(&self, text: &str) -> bool {
        self.prefix(text).is_some_and(|digits| self.hex().starts_with(&digits))
    }

    /// The digits of the hash in `text`, if it names this branch or a directory.
    pub fn prefix(&self, text: &str) -> Option<String> {
        let (label, algorithm, longest) = match self {
            Self::Git { branch, .. } => (branch.as_ref(), "sha1:", 40),
            Self::Directory(_) => ("directory", "sha256:", 64),
        };
        let hash = match text.rsplit_once('@') {
            Some((before, after)) if before == label => after,
            Some(_) => return None,
            None => text,
        };
        let hash = hash.strip_prefix(algorithm).unwrap_or(hash);
        let fits = (4..=longest).contains(&hash.len())
            && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
        fits.then(|| hash.to_ascii_lowercase())
    }
}

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Git { branch, commit } => write!(f, "{branch}@sha1:{commit}"),
            Self::Directory(digest) => write!(f, "directory@{digest}"),
        }
    }
}

impl fmt::Debug for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.short())
    }
}

/// The text with each hash cut to twelve digits, as in [`Revision::short`].
pub fn with_short_hashes(text: &str) -> String {
    let mut short = String::new();
    for part in text.split_inclusive(':') {
        let follows_algorithm = short.ends_with("sha1:") || short.ends_with("sha256:");
        let digits = part.bytes().take_while(u8::is_ascii_hexdigit).count();
        if follows_algorithm && digits >= 40 {
            short.push_str(&part[..12]);
            short.push_str(&part[digits..]);
        } else {
            short.push_str(part);
        }
    }
    short
}

/// The text is not a revision's label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("a revision is `BRANCH@sha1:` and 40 hexadecimal digits, or `directory@sha256:` and 64")]
pub struct NotARevision;

impl FromStr for Revision {
    type Err = NotARevision;

    fn from_str(text: &str) -> Result<Self, NotARevision> {
        let (label, hash) = text.rsplit_once('@').ok_or(NotARevision)?;
        let sane = !label.is_empty()
            && label.len() <= 255
            && !label.chars().any(|c| c.is_control() || c == ' ');
        match hash.strip_prefix("sha1:") {
            Some(hex) if sane => Ok(Self::git(label, hex.parse()?)),
            None if label == "directory" => {
                hash.parse().map(Self::Directory).map_err(|_| NotARevision)
            }
            _ => Err(NotARevision),
        }
    }
}

impl Serialize for Revision {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Revision {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0123456789abcdef0123456789abcdef01234567";

    #[test]
    fn revision_text_round_trips() {
        let git = Revision::git("feature/a@b", HEX.parse().unwrap());
        assert_eq!(git.to_string(), format!("feature/a@b@sha1:{HEX}"));
        assert_eq!(git.to_string().parse(), Ok(git));
        let directory = Revision::Directory(Digest::of(b"x"));
        assert_eq!(directory.to_string().parse(), Ok(directory));
        for bad in [
            "",
            "main",
            "main@sha1:12",
            "@sha1:0123456789abcdef0123456789abcdef01234567",
            "x@sha256:é",
        ] {
            assert_eq!(bad.parse::<Revision>(), Err(NotARevision), "{bad}");
        }
    }

    #[test]
    fn revision_matches_its_short_forms() {
        let main = Revision::git("main", HEX.parse().unwrap());
        for text in [
            HEX,
            &HEX[..7],
            "0123",
            "sha1:012345",
            "main@sha1:0123456",
            "main@01234567",
            "0123456789ABCDEF",
        ] {
            assert!(main.matches(text), "{text}");
        }
        for text in
            ["", "012", "1123456", "other@sha1:0123456", "sha256:0123456", &format!("{HEX}0")]
        {
            assert!(!main.matches(text), "{text}");
        }
    }
}
