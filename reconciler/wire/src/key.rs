//! Defines the shared keys with which nodes encrypt their datagrams, and parses the key file.
//!
//! A key is one line, `rvkey1:ID:SECRET`. The id has eight hexadecimal digits and is derived from
//! the secret, which exposes a truncated or mistyped line. The secret has 64. The node seals with
//! the first key of the file and accepts all of them. A rotation without a gap takes three rounds
//! over all nodes: append the new line, move it to the top, remove the old one.

use std::fmt;
use std::str::FromStr;

use hkdf::Hkdf;
use sha2::{Digest as _, Sha256};
use thiserror::Error;

/// Beginning of each key line.
pub(crate) const PREFIX: &str = "rvkey1";

/// Maximum number of keys in a ring. A rotation needs two.
pub(crate) const MAX_KEYS: usize = 16;

/// Names a key in datagrams, logs and key files, without revealing its secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(pub u32);

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// A secret that the nodes of a cluster share.
///
/// `Debug` prints the id only. Only [`Key::line`] writes the secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Key {
    id: KeyId,
    secret: [u8; 32],
}

impl Key {
    /// Makes a key of 32 random bytes.
    pub fn new(secret: [u8; 32]) -> Self {
        let mut hash = Sha256::new();
        hash.update(b"rendezvip key id\0");
        hash.update(secret);
        let hash: [u8; 32] = hash.finalize().into();
        Self { id: KeyId(u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])), secret }
    }

    /// The public name of this key.
    pub const fn id(&self) -> KeyId {
        self.id
    }

    /// The key file's line for this key, without a line end. It is secret.
    pub fn line(&self) -> String {
        format!("{PREFIX}:{}:{}", self.id, hex::encode(self.secret))
    }

    /// A key for another purpose than datagrams. It reveals nothing about this one (HKDF, RFC
    /// 5869).
    pub fn derive(&self, purpose: &str) -> [u8; 32] {
        let mut key = [0; 32];
        let derived = Hkdf::<Sha256>::new(Some(b"rendezvip derived key"), &self.secret)
            .expand(purpose.as_bytes(), &mut key);
        derived.expect("HKDF-SHA256 gives up to 8,160 bytes");
        key
    }

    pub(super) const fn secret(&self) -> &[u8; 32] {
        &self.secret
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id)
    }
}

/// An error in a key file. No variant holds any part of a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum KeyFault {
    /// RV0701: no key in the file.
    #[error("there is no key in it; `rendezvip keygen` prints one")]
    NoKey,
    /// RV0702: not `rvkey1:`, 8 hexadecimal digits, `:` and 64 of them.
    #[error("not a key: expected `rvkey1:`, 8 hexadecimal digits, `:` and 64 hexadecimal digits")]
    NotAKey,
    /// RV0703: the id does not follow from the secret.
    #[error(
        "the key is damaged: its id does not fit the rest of the line; copy the whole line again"
    )]
    Damaged,
    /// RV0704: an earlier line has the same id.
    #[error("this key is already in an earlier line")]
    Twice,
    /// RV0705: more than [`MAX_KEYS`].
    #[error("more than {MAX_KEYS} keys; remove those that no node seals with any more")]
    TooMany,
}

impl KeyFault {
    /// The stable error code.
    pub const fn code(self) -> &'static str {
        match self {
            Self::NoKey => "RV0701",
            Self::NotAKey => "RV0702",
            Self::Damaged => "RV0703",
            Self::Twice => "RV0704",
            Self::TooMany => "RV0705",
        }
    }
}

/// Why a key file is refused, and at which line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error("line {line}: {fault}")]
pub struct KeyFileError {
    /// The line, from 1. For an error of the whole file, its last line.
    pub line: usize,
    /// The error.
    pub fault: KeyFault,
}

impl KeyFileError {
    /// The message for the file at `path`.
    pub fn report(&self, path: &str) -> String {
        format!("{path}:{}: error[{}]: {}", self.line, self.fault.code(), self.fault)
    }
}

impl FromStr for Key {
    type Err = KeyFault;

    /// Reads one key line.
    fn from_str(line: &str) -> Result<Self, KeyFault> {
        let fields: Vec<&str> = line.split(':').collect();
        let [PREFIX, id, digits] = fields[..] else {
            return Err(KeyFault::NotAKey);
        };
        let id = hex::FromHex::from_hex(id).map_err(|_| KeyFault::NotAKey)?;
        let secret = hex::FromHex::from_hex(digits).map_err(|_| KeyFault::NotAKey)?;
        let key = Self::new(secret);
        if u32::from_be_bytes(id) == key.id.0 { Ok(key) } else { Err(KeyFault::Damaged) }
    }
}

/// The keys that a node accepts. It seals with one of them. Never empty.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyRing {
    // The node seals with the first one.
    keys: Vec<Key>,
}

impl KeyRing {
    /// A ring of one key.
    pub fn new(key: Key) -> Self {
        Self { keys: vec![key] }
    }

    /// Reads a key file. A `#` begins a comment.
    pub fn parse(text: &str) -> Result<Self, KeyFileError> {
        let mut keys: Vec<Key> = Vec::new();
        let mut last = 1;
        for (line, content) in (1..).zip(text.lines()) {
            last = line;
            let content = content.split('#').next().unwrap_or_default().trim();
            if content.is_empty() {
                continue;
            }
            let at = |fault| KeyFileError { line, fault };
            let key: Key = content.parse().map_err(at)?;
            if keys.iter().any(|other| other.id == key.id) {
                return Err(at(KeyFault::Twice));
            }
            if keys.len() == MAX_KEYS {
                return Err(at(KeyFault::TooMany));
            }
            keys.push(key);
        }
        if keys.is_empty() {
            Err(KeyFileError { line: last, fault: KeyFault::NoKey })
        } else {
            Ok(Self { keys })
        }
    }

    /// The key with which this node seals.
    pub fn sending(&self) -> &Key {
        &self.keys[0]
    }

    /// The key of this id, if it is accepted.
    pub fn accepted(&self, id: KeyId) -> Option<&Key> {
        self.keys.iter().find(|key| key.id == id)
    }

    /// All accepted keys.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.keys.iter()
    }

    /// The ids of all accepted keys, the sending one first.
    pub fn ids(&self) -> impl Iterator<Item = KeyId> + '_ {
        self.keys.iter().map(Key::id)
    }
}

impl fmt::Display for KeyRing {
    /// One line with the ids.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sealing with key {}", self.keys[0].id)?;
        for (at, key) in self.keys.iter().enumerate().skip(1) {
            let joint = if at == 1 { "; accepting also" } else { "," };
            write!(f, "{joint} {}", key.id)?;
        }
        Ok(())
    }
}

impl fmt::Debug for KeyRing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.keys).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(byte: u8) -> String {
        Key::new([byte; 32]).line()
    }

    #[test]
    fn key_line_format_is_stable() {
        insta::assert_snapshot!(
            line(7),
            @"rvkey1:36472010:0707070707070707070707070707070707070707070707070707070707070707"
        );
        assert_eq!(line(7).parse(), Ok(Key::new([7; 32])));
    }

    /// All keys of the file are accepted.
    #[test]
    fn first_key_seals() {
        let text = format!("# gossip keys of lab\r\n\n  {}  # since May\r\n{}\n", line(1), line(2));
        let ring = KeyRing::parse(&text).unwrap();
        assert_eq!(ring.sending(), &Key::new([1; 32]));
        assert_eq!(
            ring.ids().collect::<Vec<_>>(),
            [Key::new([1; 32]).id(), Key::new([2; 32]).id()]
        );
        assert_eq!(ring.accepted(Key::new([3; 32]).id()), None);
    }

    #[test]
    fn ring_displays_ids_only() {
        let ring = KeyRing::parse(&format!("{}\n{}\n{}\n", line(7), line(1), line(2))).unwrap();
        insta::assert_snapshot!(ring, @"sealing with key 36472010; accepting also 6877f401, a00a36e3");
        insta::assert_snapshot!(KeyRing::new(Key::new([7; 32])), @"sealing with key 36472010");
    }

    #[test]
    fn key_file_errors_name_the_line() {
        let error = |text: &str| KeyRing::parse(text).map_err(|e| (e.line, e.fault)).unwrap_err();
        assert_eq!(error(""), (1, KeyFault::NoKey));
        assert_eq!(error("# nothing\n\n# more\n"), (3, KeyFault::NoKey));
        assert_eq!(error("\nhunter2\n"), (2, KeyFault::NotAKey));
        assert_eq!(error(&line(1)[..60]), (1, KeyFault::NotAKey));
        assert_eq!(error(&format!("{}:x", line(1))), (1, KeyFault::NotAKey));
        assert_eq!(error(&line(1).replace("rvkey1", "rvkey2")), (1, KeyFault::NotAKey));
        assert_eq!(error(&line(1).replace("01", "é")), (1, KeyFault::NotAKey));
        assert_eq!(error(&line(1).replacen(":01", ":02", 1)), (1, KeyFault::Damaged));
        assert_eq!(error(&format!("{}\n{}", line(1), line(1))), (2, KeyFault::Twice));
        let many: Vec<_> = (0..=MAX_KEYS as u8).map(line).collect();
        assert_eq!(error(&many.join("\n")), (17, KeyFault::TooMany));
    }

    #[test]
    fn secrets_appear_in_key_lines_only() {
        let key = Key::new([0xab; 32]);
        let ring = KeyRing::new(key.clone());
        let damaged = key.line().replacen(":ab", ":ba", 1);
        let error = KeyRing::parse(&damaged).unwrap_err();
        for text in
            [format!("{key:?}"), format!("{ring:?}"), format!("{error:?}"), error.to_string()]
        {
            assert!(!text.contains("abab") && !text.contains("171"), "{text}");
        }
    }
}
