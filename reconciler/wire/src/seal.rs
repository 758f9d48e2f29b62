//! Encrypts and authenticates (*seals*) the datagrams between the nodes of a cluster. The
//! membership protocol, not this file, rejects undeclared senders and replays.
//!
//! ```text
//!  0       4    5    6     7        11             19      27        35           51         51+n
//!  | magic | v  | to | n   | key id | cluster tag  | epoch | counter | salt       | sender   | sealed payload, tag
//!  | rvip  | u8 | u8 | u8  | u32    | sha256[..8]  | u64   | u64     | 16 bytes   | n bytes  | ChaCha20-Poly1305
//! ```
//!
//! All numbers are big-endian. The header before the payload is authenticated and not encrypted.
//! The key is HKDF-SHA256 (RFC 5869) of the shared secret, with the salt of the header, and
//! version, cluster, sender and epoch as info. The nonce (RFC 8439, section 2.8) is the counter.
//!
//! The salt is a keyed hash of epoch, counter and payload, so two different datagrams never share a
//! key. That holds even if a guest is reverted to a snapshot with its memory, which repeats its
//! counters, and may repeat its clocks and random numbers. A receiver accepts any salt.
//!
//! `v` is the protocol version of the payload, `to` the newest that the sender supports
//! ([`version`](super::version)). The envelope itself is the same in all versions.

use std::collections::BTreeMap;
use std::fmt;

use chacha20poly1305::aead::inout::InOutBuf;
use chacha20poly1305::aead::{AeadInOut, KeyInit};
use chacha20poly1305::{ChaCha20Poly1305, Tag};
use hkdf::Hkdf;
use sha2::Sha256;

use super::key::{Key, KeyId, KeyRing};
use super::version::NEWEST;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{ClusterName, NodeName};

/// The counter of the goodbye that the cleanup helper sends if the daemon dies. It is sealed in
/// advance for each epoch, so its counter must be above that of every other datagram.
pub const GOODBYE: u64 = u64::MAX;
/// Maximum length of a datagram in bytes, close to the limit of UDP. Only datagrams of clusters
/// with hundreds of nodes are longer than a frame.
pub const MAX_DATAGRAM: usize = 65_000;
/// Maximum length of a payload, with the longest name of a sender.
pub const MAX_PAYLOAD: usize = MAX_DATAGRAM - HEADER - MAX_NAME - TAG;
/// The longest name of a node, which is that of a DNS name.
const MAX_NAME: usize = 253;
const MAGIC: [u8; 4] = *b"rvip";
/// Length of the header, without the sender's name.
const HEADER: usize = 51;
/// Length of Poly1305's authentication tag.
const TAG: usize = 16;

/// Positions of the fields in the header.
mod field {
    use std::ops::Range;

    pub(crate) const MAGIC: Range<usize> = 0..4;
    pub(crate) const VERSION: usize = 4;
    pub(crate) const NEWEST: usize = 5;
    pub(crate) const NAME_LEN: usize = 6;
    pub(crate) const KEY: Range<usize> = 7..11;
    pub(crate) const CLUSTER: Range<usize> = 11..19;
    pub(crate) const EPOCH: Range<usize> = 19..27;
    pub(crate) const COUNTER: Range<usize> = 27..35;
    pub(crate) const SALT: Range<usize> = 35..51;
}

/// Why a datagram is dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// Too short for a header, a name and a tag.
    TooShort,
    /// Longer than [`MAX_DATAGRAM`].
    TooLong,
    /// Not a datagram of rendezvip.
    BadMagic,
    /// Of another cluster, by its tag.
    OtherCluster,
    /// Sealed with a key that is not accepted.
    UnknownKey(KeyId),
    /// The sender's name is not a node name.
    BadName,
    /// Authentication failed: the datagram was forged or changed, or its key is another one with
    /// the same id.
    Forged,
}

/// An authentic datagram.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Opened {
    /// The sender.
    pub sender: NodeName,
    /// Protocol version of the payload.
    pub version: u8,
    /// Newest version that the sender supports.
    pub newest: u8,
    /// The sender's epoch.
    pub epoch: u64,
    /// The sender's counter. [`GOODBYE`] ends its epoch.
    pub counter: u64,
    /// The key with which the datagram was sealed.
    pub key: KeyId,
    /// The payload.
    pub payload: Vec<u8>,
}

type ClusterTag = [u8; 8];

fn cluster_tag(cluster: &ClusterName) -> ClusterTag {
    let digest = Digest::of(cluster.as_str().as_bytes()).0;
    std::array::from_fn(|at| digest[at])
}

/// Derives the cipher of one datagram. The length of each name comes before it, so that no two
/// pairs of names give the same info.
fn derive(
    secret: &[u8; 32],
    salt: &[u8; 16],
    cluster: &ClusterName,
    sender: &NodeName,
    epoch: u64,
    version: u8,
) -> ChaCha20Poly1305 {
    let cluster = cluster.as_str().as_bytes();
    let sender = sender.as_str().as_bytes();
    let mut key = [0; 32];
    Hkdf::<Sha256>::new(Some(salt), secret)
        .expand_multi_info(
            &[
                b"rendezvip",
                &[version, cluster.len() as u8],
                cluster,
                &[sender.len() as u8],
                sender,
                &epoch.to_be_bytes(),
            ],
            &mut key,
        )
        .expect("32 bytes are less than the 255 hashes that RFC 5869 allows");
    ChaCha20Poly1305::new(&key.into())
}

fn nonce(counter: u64) -> chacha20poly1305::Nonce {
    let mut nonce = [0; 12];
    nonce[4..].copy_from_slice(&counter.to_be_bytes());
    nonce.into()
}

/// Seals what one node sends during one boot.
pub struct Sealer {
    secret: Key,
    cluster: ClusterName,
    tag: ClusterTag,
    sender: NodeName,
    /// Derives the salt of each datagram. Its key is secret, so a salt reveals nothing about the
    /// payload.
    salts: Hkdf<Sha256>,
    /// Newest version that this node supports.
    newest: u8,
    last: Option<Sealed>,
    goodbyes: BTreeMap<(KeyId, u8), Sealed>,
}

/// The last sealed datagram, to detect a counter that comes with another payload.
struct Sealed {
    epoch: u64,
    counter: u64,
    datagram: Vec<u8>,
}

impl Sealer {
    /// `boot_salt` must be new random bytes at each boot.
    pub fn new(key: &Key, cluster: &ClusterName, sender: NodeName, boot_salt: [u8; 16]) -> Self {
        Self {
            newest: NEWEST,
            secret: key.clone(),
            cluster: cluster.clone(),
            tag: cluster_tag(cluster),
            sender,
            salts: Hkdf::new(Some(&boot_salt), key.secret()),
            last: None,
            goodbyes: BTreeMap::new(),
        }
    }

    /// Sets the newest version that this node supports.
    #[must_use]
    pub fn speaking(mut self, newest: u8) -> Self {
        self.newest = newest;
        self
    }

    /// Changes the key. A goodbye that was sealed in advance keeps the old key.
    pub fn use_key(&mut self, key: &Key) {
        self.secret = key.clone();
    }

    /// Seals a payload in the newest version.
    ///
    /// # Panics
    /// As [`Sealer::seal_as`].
    pub fn seal(&mut self, epoch: u64, counter: u64, payload: &[u8]) -> Vec<u8> {
        self.seal_as(self.newest, epoch, counter, payload)
    }

    /// Seals a payload in this version.
    ///
    /// The counter increases during the whole boot, across epochs. [`GOODBYE`] is apart from it and
    /// is used once in each epoch. The same arguments as in the last call return the same bytes.
    ///
    /// # Panics
    /// If the counter is not above the last one, if it is reused with another payload, or if the
    /// payload is longer than [`MAX_PAYLOAD`]. Peers would drop the first two as replays.
    pub fn seal_as(&mut self, version: u8, epoch: u64, counter: u64, payload: &[u8]) -> Vec<u8> {
        let mut salt = [0; 16];
        self.salts
            .expand_multi_info(
                &[b"salt", &epoch.to_be_bytes(), &counter.to_be_bytes(), payload],
                &mut salt,
            )
            .expect("16 bytes are less than the 255 hashes that RFC 5869 allows");
        self.seal_with_salt(&salt, version, epoch, counter, payload)
    }

    fn seal_with_salt(
        &mut self,
        salt: &[u8; 16],
        version: u8,
        epoch: u64,
        counter: u64,
        payload: &[u8],
    ) -> Vec<u8> {
        assert!(
            payload.len() <= MAX_PAYLOAD,
            "a payload of {} bytes does not fit a datagram",
            payload.len()
        );
        let name = self.sender.as_str().as_bytes();
        let mut datagram = Vec::with_capacity(HEADER + name.len() + payload.len() + TAG);
        datagram.extend_from_slice(&MAGIC);
        datagram.extend_from_slice(&[version, self.newest, name.len() as u8]);
        datagram.extend_from_slice(&self.secret.id().0.to_be_bytes());
        datagram.extend_from_slice(&self.tag);
        datagram.extend_from_slice(&epoch.to_be_bytes());
        datagram.extend_from_slice(&counter.to_be_bytes());
        datagram.extend_from_slice(salt);
        datagram.extend_from_slice(name);
        let body = datagram.len();
        datagram.extend_from_slice(payload);

        let cipher =
            derive(self.secret.secret(), salt, &self.cluster, &self.sender, epoch, version);
        let (header, sealed) = datagram.split_at_mut(body);
        let tag = cipher
            .encrypt_inout_detached(&nonce(counter), header, InOutBuf::from(sealed))
            .expect("RFC 8439 seals up to 256 GiB");
        datagram.extend_from_slice(&tag);

        let key = (self.secret.id(), version);
        let before = if counter == GOODBYE { self.goodbyes.get(&key) } else { self.last.as_ref() };
        let is_new = before.is_none_or(|before| match counter {
            GOODBYE => epoch > before.epoch,
            _ => counter > before.counter && epoch >= before.epoch,
        });
        let is_same_datagram = before.is_some_and(|before| before.datagram == datagram);
        assert!(is_new || is_same_datagram, "counter {counter} of epoch {epoch} was used before");
        let sealed = Sealed { epoch, counter, datagram: datagram.clone() };
        if counter == GOODBYE {
            self.goodbyes.insert(key, sealed);
        } else {
            self.last = Some(sealed);
        }
        datagram
    }
}

impl fmt::Debug for Sealer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Sealer({}@{}, {:?})", self.sender, self.cluster, self.secret)
    }
}

/// Opens the datagrams of one cluster.
pub struct Opener {
    ring: KeyRing,
    cluster: ClusterName,
    tag: ClusterTag,
}

impl Opener {
    /// Opens datagrams that were sealed for this cluster with a key of the ring.
    pub fn new(ring: KeyRing, cluster: ClusterName) -> Self {
        let tag = cluster_tag(&cluster);
        Self { ring, cluster, tag }
    }

    /// Replaces the accepted keys.
    pub fn set_ring(&mut self, ring: KeyRing) {
        self.ring = ring;
    }

    /// Opens a datagram. Cheap checks come first.
    ///
    /// A datagram that was recorded and is played again opens: the engine compares (epoch,
    /// counter).
    pub fn open(&self, datagram: &[u8]) -> Result<Opened, DropReason> {
        if datagram.len() > MAX_DATAGRAM {
            return Err(DropReason::TooLong);
        }
        let (header, rest) = datagram.split_at_checked(HEADER).ok_or(DropReason::TooShort)?;
        if header[field::MAGIC] != MAGIC {
            return Err(DropReason::BadMagic);
        }
        let (name, sealed) =
            rest.split_at_checked(header[field::NAME_LEN].into()).ok_or(DropReason::TooShort)?;
        let (body, tag) = sealed.split_last_chunk::<TAG>().ok_or(DropReason::TooShort)?;
        if header[field::CLUSTER] != self.tag {
            return Err(DropReason::OtherCluster);
        }
        let id = KeyId(u32::from_be_bytes(array(&header[field::KEY])));
        let key = self.ring.accepted(id).ok_or(DropReason::UnknownKey(id))?;
        let name = std::str::from_utf8(name).map_err(|_| DropReason::BadName)?;
        let sender = NodeName::new(name).map_err(|_| DropReason::BadName)?;
        let version = header[field::VERSION];
        let newest = header[field::NEWEST];
        let salt: [u8; 16] = array(&header[field::SALT]);
        let epoch = u64::from_be_bytes(array(&header[field::EPOCH]));
        let counter = u64::from_be_bytes(array(&header[field::COUNTER]));

        let header = &datagram[..HEADER + name.len()];
        let mut payload = body.to_vec();
        derive(key.secret(), &salt, &self.cluster, &sender, epoch, version)
            .decrypt_inout_detached(
                &nonce(counter),
                header,
                InOutBuf::from(payload.as_mut_slice()),
                &Tag::from(*tag),
            )
            .map_err(|_| DropReason::Forged)?;
        Ok(Opened { sender, version, newest, epoch, counter, key: id, payload })
    }
}

impl fmt::Debug for Opener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Opener({}, {:?})", self.cluster, self.ring)
    }
}

fn array<const N: usize>(bytes: &[u8]) -> [u8; N] {
    std::array::from_fn(|at| bytes[at])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn lab() -> ClusterName {
        ClusterName::new("lab").unwrap()
    }

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    fn sealer() -> Sealer {
        Sealer::new(&Key::new([7; 32]), &lab(), node("edge-a"), [9; 16])
    }

    fn opener() -> Opener {
        Opener::new(KeyRing::new(Key::new([7; 32])), lab())
    }

    #[test]
    fn sealed_datagram_opens() {
        let datagram = sealer().seal(5, 6, b"heartbeat");
        assert_eq!(
            opener().open(&datagram),
            Ok(Opened {
                sender: node("edge-a"),
                version: NEWEST,
                newest: NEWEST,
                epoch: 5,
                counter: 6,
                key: Key::new([7; 32]).id(),
                payload: b"heartbeat".to_vec()
            })
        );
    }

    /// The payload is encrypted.
    #[test]
    fn header_format_is_stable() {
        let datagram = sealer().seal_with_salt(
            &[9; 16],
            NEWEST,
            0x0102_0304_0506_0708,
            0x1112_1314_1516_1718,
            b"heartbeat",
        );
        let mut header = b"rvip\x01\x01\x06".to_vec();
        header.extend(Key::new([7; 32]).id().0.to_be_bytes());
        header.extend(&Digest::of(b"lab").0[..8]);
        header.extend([1, 2, 3, 4, 5, 6, 7, 8, 0x11, 0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18]);
        header.extend([9; 16]);
        header.extend(b"edge-a");
        assert_eq!(datagram[..header.len()], header);
        assert_eq!(datagram.len(), header.len() + 9 + 16);
        assert!(!datagram.windows(9).any(|window| window == b"heartbeat"));
    }

    #[test]
    fn independent_implementation_agrees() {
        // Made with Python's `cryptography`: see tests/vectors/seal.md.
        let vector = include_str!("../../../tests/vectors/seal.hex");
        let expected: Vec<u8> =
            vector.split_whitespace().map(|pair| u8::from_str_radix(pair, 16).unwrap()).collect();
        assert_eq!(
            sealer().seal_with_salt(&[9; 16], NEWEST, 1_700_000_000_000, 42, b"heartbeat"),
            expected
        );
    }

    #[test]
    fn any_changed_bit_is_refused() {
        let datagram = sealer().seal(5, 6, b"payload");
        let opener = opener();
        opener.open(&datagram).unwrap();
        for bit in 0..datagram.len() * 8 {
            let mut changed = datagram.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            opener.open(&changed).expect_err(&format!("bit {bit}"));
        }
        for cut in 0..datagram.len() {
            opener.open(&datagram[..cut]).expect_err(&format!("cut to {cut}"));
        }
    }

    #[test]
    fn refusals_name_the_reason() {
        let mut datagram = sealer().seal(5, 6, b"");
        assert_eq!(opener().open(b""), Err(DropReason::TooShort));
        assert_eq!(opener().open(&[0; MAX_DATAGRAM + 1]), Err(DropReason::TooLong));
        assert_eq!(opener().open(&[0; 100]), Err(DropReason::BadMagic));
        let other = Opener::new(KeyRing::new(Key::new([7; 32])), ClusterName::new("prod").unwrap())
            .open(&datagram);
        assert_eq!(other, Err(DropReason::OtherCluster));
        let other = Opener::new(KeyRing::new(Key::new([8; 32])), lab()).open(&datagram);
        assert_eq!(other, Err(DropReason::UnknownKey(Key::new([7; 32]).id())));
        datagram[field::NEWEST] = 2;
        assert_eq!(opener().open(&datagram), Err(DropReason::Forged));
        datagram[field::NEWEST] = NEWEST;
        datagram[HEADER] = b'E';
        assert_eq!(opener().open(&datagram), Err(DropReason::BadName));
        datagram[HEADER] = b'f';
        assert_eq!(opener().open(&datagram), Err(DropReason::Forged));
    }

    /// Two boots, two epochs, two senders and two keys each have their own.
    #[test]
    fn key_streams_are_never_reused() {
        let mut here = sealer();
        let bodies: Vec<Vec<u8>> = [
            here.seal(1, 5, &[0; 32]),
            here.seal(2, 6, &[0; 32]),
            here.seal(2, GOODBYE, &[0; 32]),
            here.seal(3, GOODBYE, &[0; 32]),
            Sealer::new(&Key::new([7; 32]), &lab(), node("edge-a"), [10; 16]).seal(1, 5, &[0; 32]),
            Sealer::new(&Key::new([7; 32]), &lab(), node("edge-b"), [9; 16]).seal(1, 5, &[0; 32]),
            Sealer::new(&Key::new([6; 32]), &lab(), node("edge-a"), [9; 16]).seal(1, 5, &[0; 32]),
        ]
        .iter()
        .map(|datagram| datagram[HEADER + 6..].to_vec())
        .collect();
        for (at, body) in bodies.iter().enumerate() {
            assert!(!bodies[at + 1..].contains(body), "{at}");
        }
    }

    #[test]
    fn each_version_has_its_key_stream() {
        let mut here = sealer().speaking(7);
        let six = here.seal_as(6, 1, GOODBYE, &[0; 32]);
        let seven = here.seal_as(7, 1, GOODBYE, &[0; 32]);
        assert_ne!(six[HEADER + 6..], seven[HEADER + 6..]);
        for (version, datagram) in [(6, six), (7, seven)] {
            let opened = opener().open(&datagram).unwrap();
            assert_eq!((opened.version, opened.newest), (version, 7));
        }
    }

    #[test]
    fn resealing_gives_the_same_bytes() {
        let mut sealer = sealer();
        assert_eq!(sealer.seal(1, 5, b"x"), sealer.seal(1, 5, b"x"));
        assert_eq!(sealer.seal(1, GOODBYE, b"bye"), sealer.seal(1, GOODBYE, b"bye"));
        sealer.seal(1, 6, b"the goodbye does not end the counter");
    }

    #[test]
    #[should_panic(expected = "was used before")]
    fn counter_reuse_panics() {
        let mut sealer = sealer();
        sealer.seal(1, 5, b"x");
        sealer.seal(1, 5, b"y");
    }

    #[test]
    #[should_panic(expected = "was used before")]
    fn new_epoch_continues_the_counter() {
        let mut sealer = sealer();
        sealer.seal(1, 5, b"x");
        sealer.seal(2, 4, b"x");
    }

    #[test]
    #[should_panic(expected = "was used before")]
    fn second_goodbye_of_epoch_panics() {
        let mut sealer = sealer();
        sealer.seal(1, GOODBYE, b"x");
        sealer.seal(1, GOODBYE, b"y");
    }

    #[test]
    fn key_rotation_drops_no_datagram() {
        let old = Key::new([7; 32]);
        let new = Key::new([8; 32]);
        let mut sealer = sealer();
        let mut opener = opener();
        let ring = |keys: &[&Key]| {
            let lines: Vec<String> = keys.iter().map(|key| key.line()).collect();
            KeyRing::parse(&lines.join("\n")).unwrap()
        };
        opener.open(&sealer.seal(1, 1, b"")).unwrap();
        opener.set_ring(ring(&[&old, &new]));
        opener.open(&sealer.seal(1, 2, b"")).unwrap();
        sealer.use_key(&new);
        let by_new = sealer.seal(1, 3, b"");
        opener.open(&by_new).unwrap();
        sealer.use_key(&old);
        let by_old = sealer.seal(1, 4, b"");
        opener.open(&by_old).unwrap();
        opener.set_ring(ring(&[&new]));
        assert_eq!(opener.open(&by_old), Err(DropReason::UnknownKey(old.id())));
        assert_eq!(opener.open(&by_new).map(|opened| opened.counter), Ok(3));
    }

    proptest! {
        #[test]
        fn any_payload_survives_sealing(
            payload in prop::collection::vec(any::<u8>(), 0..2000), epoch: u64, counter: u64, salt: [u8; 16],
            name in "[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?",
        ) {
            let mut sealer = Sealer::new(&Key::new([7; 32]), &lab(), node(&name), salt);
            let opened = opener().open(&sealer.seal(epoch, counter, &payload)).unwrap();
            prop_assert_eq!((opened.sender.as_str(), opened.epoch, opened.counter), (name.as_str(), epoch, counter));
            prop_assert_eq!(opened.payload, payload);
        }
    }
}
