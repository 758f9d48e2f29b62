//! Serializes a node's record for the fixed fields of a heartbeat. Nodes send the record as an
//! extension, but recordings may have heartbeats that use the field.
//!
//! The layout has one sentence for all notes, and no field for their reasons. So the reasons travel
//! in the map `contradicted`, under an address that is no VIP.

use std::collections::BTreeMap;
use std::net::Ipv6Addr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::record::NodeRecord;
use rendezvip_lease::ViewId;
use rendezvip_types::digest::Digest;
use rendezvip_types::note_texts;
use rendezvip_types::vip::Vip;

/// None of these fields may move.
#[derive(Default, Serialize, Deserialize)]
struct FirstRecord {
    version: u64,
    build: String,
    revision: String,
    generation: Digest,
    attempted: String,
    sentences: String,
    macs: Vec<[u8; 6]>,
    can_push: bool,
    accepted_history: String,
    started: Option<ViewId>,
    exceptions: BTreeMap<Vip, String>,
    contradicted: BTreeMap<Vip, String>,
}

/// The key of the reasons. No packet reaches an address in 100::/64 (RFC 6666).
fn reasons_key() -> Vip {
    Vip::new(Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0).into()).expect("a unicast address")
}

impl Serialize for NodeRecord {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut record = self.clone();
        let (sentences, reasons) = note_texts::to_texts(&record.notes);
        if !reasons.is_empty() {
            record.contradicted.insert(reasons_key(), reasons);
        }
        let first = FirstRecord {
            version: record.version,
            build: record.build,
            revision: record.revision,
            generation: record.generation,
            attempted: record.attempted,
            sentences,
            macs: record.macs,
            can_push: record.can_push,
            accepted_history: record.accepted_history,
            started: record.started,
            exceptions: record.exceptions,
            contradicted: record.contradicted,
        };
        first.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for NodeRecord {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let mut first = FirstRecord::deserialize(deserializer)?;
        let reasons = first.contradicted.remove(&reasons_key()).unwrap_or_default();
        Ok(Self {
            version: first.version,
            build: first.build,
            revision: first.revision,
            generation: first.generation,
            attempted: first.attempted,
            notes: note_texts::from_texts(&first.sentences, &reasons),
            macs: first.macs,
            can_push: first.can_push,
            accepted_history: first.accepted_history,
            started: first.started,
            exceptions: first.exceptions,
            contradicted: first.contradicted,
            defined_checks: None,
            followed_pools: None,
            forwarding: None,
            occupied: Default::default(),
            withheld: Default::default(),
            failbacks: Vec::new(),
            dropped_pools: Default::default(),
            served: Default::default(),
            gateways: Default::default(),
            failover: None,
            tie: None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_types::note::{Note, Reason};

    #[test]
    fn notes_become_one_sentence() {
        let notes = vec![
            Note::new(Reason::Drained, "drained by hand: a"),
            Note::new(Reason::HostSetting, "host setting: b"),
        ];
        let record = NodeRecord { version: 7, notes, ..NodeRecord::default() };
        let bytes = postcard::to_vec(&record).unwrap();
        let first: FirstRecord = postcard::from_bytes(&bytes).unwrap();
        assert_eq!(first.sentences, "drained by hand: a; host setting: b");
        assert_eq!(postcard::from_bytes::<NodeRecord>(&bytes).unwrap(), record);
    }

    #[test]
    fn sentence_without_reasons_is_a_note() {
        let sentence = "host setting: RV0322: arp_ignore is 8 on eth0";
        let first = FirstRecord { sentences: sentence.to_owned(), ..FirstRecord::default() };
        let record: NodeRecord = postcard::from_bytes(&postcard::to_vec(&first).unwrap()).unwrap();
        assert_eq!(record.notes, [Note::new(Reason::HostSetting, sentence)]);
    }
}
