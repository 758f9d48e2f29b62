//! Defines a node's record: facts that change slowly and travel in heartbeats. Peers need them for
//! the status, never for safety.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, InterfaceName, PoolName};
use rendezvip_types::note::{Detail, Note, Reason};
use rendezvip_types::release_0_7;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Findings;

pub use super::tie_record::{TieRecord, TieState};
use super::timing::Timing;
use rendezvip_lease::ViewId;

/// The record of one node. Within an epoch, the larger `version` is the newer one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NodeRecord {
    /// Grows with each change.
    pub version: u64,
    /// The build, as `rendezvip --version` prints it.
    pub build: String,
    /// The label of the newest revision that the node loaded.
    pub revision: String,
    /// The digest of the desired state in `revision`.
    pub generation: Digest,
    /// The label of the revision last seen, loaded or not.
    pub attempted: String,
    /// The node's problems, the most important first.
    pub notes: Vec<Note>,
    /// The MAC addresses of the node's interfaces, which distinguish its frames from those of
    /// foreign hosts.
    pub macs: Vec<[u8; 6]>,
    /// Whether the node can push the status branch.
    pub can_push: bool,
    /// The commit whose rewritten history an operator accepted on this node, for peers that wait
    /// for the same decision. Usually empty.
    pub accepted_history: String,
    /// The view in which the node has started all VIPs that it owns, except `exceptions`.
    pub started: Option<ViewId>,
    /// VIPs that the node owns in the view `started` but does not serve, each with the reason.
    pub exceptions: BTreeMap<Vip, String>,
    /// Faults that the node found with VIPs on the segment, such as a reply from the wrong host.
    /// Each text continues a sentence that begins with this node's name.
    pub contradicted: BTreeMap<Vip, String>,
    /// The checks that the node's configuration defines. `None` if they do not fit in a datagram.
    pub defined_checks: Option<BTreeSet<CheckName>>,
    /// The pools whose names the host's units rely on. `None` if it may rely on any.
    pub followed_pools: Option<BTreeSet<PoolName>>,
    /// The node's failover time.
    pub failover: Option<FailoverTime>,
    /// The node's state in the tie-breaker, if it is one of a pair with `tieBreaker: git`.
    pub tie: Option<TieRecord>,
    /// The default gateways of the host.
    pub gateways: BTreeSet<IpAddr>,
    /// The node's findings about its forwarding.
    pub forwarding: Option<Findings>,
    /// The working interfaces that the node's eligibility leaves out to prevent a failback, with
    /// their subnets. The node uses one as soon as a VIP has no other owner.
    pub withheld: BTreeMap<InterfaceName, BTreeSet<IpNet>>,
    /// The first VIPs that the node serves, while a running peer cannot tell them from a view.
    pub served: BTreeSet<Vip>,
    /// The first pools whose VIPs another program, such as keepalived, has on the node's host.
    pub occupied: BTreeSet<PoolName>,
    /// VIPs that wait to return to the node.
    pub failbacks: Vec<PendingFailback>,
    /// The first pools in force with a VIP that the node's newest manifests take from it.
    pub dropped_pools: BTreeSet<PoolName>,
}

/// VIPs that wait equally long to return to their first choice.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingFailback {
    /// The first of the VIPs.
    pub vip: Vip,
    /// The number of the others.
    pub more: usize,
    /// The remaining wait.
    pub wait: FailbackWait,
}

/// The remaining wait for a failback.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FailbackWait {
    /// The VIPs return within this time.
    Seconds(u64),
    /// Their pool has `failback: manual` or `suspend`.
    Manual,
    /// They should return, but share an interface with a pool that must not.
    Blocked,
}

impl FailbackWait {
    /// Rounds a time up. Nodes share no clock, so each step of the countdown is a new record.
    pub fn within(time: Duration) -> Self {
        let seconds = time.as_secs() + u64::from(time.subsec_nanos() > 0);
        let step = if seconds <= 60 { 10 } else { 60 };
        Self::Seconds(seconds.max(1).next_multiple_of(step))
    }
}

/// The time after which the peers take over from a silent node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTime {
    /// The time in milliseconds.
    pub millis: u32,
    /// Why the failover time is not shorter.
    pub reason: String,
}

impl FailoverTime {
    /// A time with its reason.
    pub fn new(time: Duration, reason: impl Display) -> Self {
        Self {
            millis: u32::try_from(time.as_millis()).unwrap_or(u32::MAX),
            reason: reason.to_string(),
        }
    }

    /// Whether the time exceeds the default without multicast. Shorter times change too often for a
    /// status commit each time.
    pub fn is_long(&self) -> bool {
        Duration::from_millis(self.millis.into()) > Timing::default().silence
    }
}

impl Display for FailoverTime {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ms ({})", self.millis, self.reason)
    }
}

/// Gives each field a number. A number never changes, and is never used again.
macro_rules! numbered {
    ($($number:literal = $field:ident,)*) => {
        impl NodeRecord {
            /// The record as the content of an extension: the number and the bytes of each field.
            pub fn to_bytes(&self) -> Vec<u8> {
                let Self { notes, $($field),* } = self;
                let mut fields = BTreeMap::from([$(($number, bytes_of($field))),*]);
                fields.extend(encode_notes(notes));
                bytes_of(&fields)
            }

            /// Decodes the output of `to_bytes`. Unknown numbers are skipped, and a missing field
            /// has its default.
            pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
                let fields: BTreeMap<u16, &[u8]> = postcard::from_bytes(bytes).ok()?;
                let mut record = Self { notes: decode_notes(&fields)?, ..Self::default() };
                for (number, bytes) in fields {
                    match number {
                        $($number => record.$field = postcard::from_bytes(bytes).ok()?,)*
                        _ => {}
                    }
                }
                Some(record)
            }
        }
    };
}

numbered! {
    1 = version,
    2 = build,
    3 = revision,
    4 = generation,
    5 = attempted,
    7 = macs,
    8 = can_push,
    9 = accepted_history,
    10 = started,
    11 = exceptions,
    12 = contradicted,
    13 = defined_checks,
    20 = failover,
    21 = tie,
    22 = gateways,
    30 = forwarding,
    31 = withheld,
    32 = served,
    33 = failbacks,
    34 = dropped_pools,
    45 = occupied,
    46 = followed_pools,
}

/// The number of the notes' reasons and messages.
const NOTES: u16 = 6;
/// The number of the notes' details, in the same order.
const DETAILS: u16 = 47;

fn encode_notes(notes: &[Note]) -> [(u16, Vec<u8>); 2] {
    let texts: Vec<_> = notes.iter().map(|note| (&note.reason, &note.message)).collect();
    let details: Vec<_> = notes.iter().map(|note| &note.detail).collect();
    [(NOTES, bytes_of(&texts)), (DETAILS, bytes_of(&details))]
}

fn decode_notes(fields: &BTreeMap<u16, &[u8]>) -> Option<Vec<Note>> {
    let Some(texts) = fields.get(&NOTES) else { return Some(Vec::new()) };
    let texts: Vec<(Reason, String)> = postcard::from_bytes(texts).ok()?;
    let details: Vec<Option<Detail>> = match fields.get(&DETAILS) {
        Some(details) => postcard::from_bytes(details).ok()?,
        None => texts.iter().map(|(reason, text)| release_0_7::detail_of(reason, text)).collect(),
    };
    let notes = texts.into_iter().zip(details);
    Some(notes.map(|((reason, message), detail)| Note { reason, message, detail }).collect())
}

fn bytes_of(value: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(value).expect("every field of a record serializes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn details_arrive_from_both_versions() {
        let reworded = Note::new(Reason::PathDown, "other words").with(Detail::CutOff);
        let record = NodeRecord { notes: vec![reworded, Note::cut_off()], ..NodeRecord::default() };
        assert_eq!(NodeRecord::from_bytes(&record.to_bytes()).as_ref(), Some(&record));

        let mut fields: BTreeMap<u16, Vec<u8>> = postcard::from_bytes(&record.to_bytes()).unwrap();
        fields.remove(&DETAILS);
        let notes = NodeRecord::from_bytes(&bytes_of(&fields)).unwrap().notes;
        assert_eq!(notes, [Note::new(Reason::PathDown, "other words"), Note::cut_off()]);
    }

    #[test]
    fn unknown_numbers_are_skipped() {
        let notes = vec![
            Note::new(Reason::Drained, "a"),
            Note::new(Reason::Unknown("Eclipsed".to_owned()), "b"),
        ];
        let record = NodeRecord {
            version: 7,
            notes,
            defined_checks: Some(BTreeSet::new()),
            ..NodeRecord::default()
        };
        let mut fields: BTreeMap<u16, Vec<u8>> = postcard::from_bytes(&record.to_bytes()).unwrap();
        fields.insert(999, vec![0xff; 3]);
        fields.remove(&2);
        assert_eq!(NodeRecord::from_bytes(&bytes_of(&fields)), Some(record));
    }

    proptest::proptest! {
        #[test]
        fn damaged_bytes_are_harmless(at in 0_usize..64, byte: u8, length in 0_usize..128) {
            let mut bytes = NodeRecord::default().to_bytes();
            bytes[at] = byte;
            bytes.truncate(length);
            let read = NodeRecord::from_bytes(&bytes);
            proptest::prop_assert_eq!(read.as_ref().and_then(|it| NodeRecord::from_bytes(&it.to_bytes())), read);
        }
    }
}
