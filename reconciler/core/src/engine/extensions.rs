//! Passes each message of a heartbeat to its reader, and adds this node's messages to each heartbeat.
//!
//! In: heartbeats. Out: the same with extensions, and the messages that the agent reads. Not here: the table of kinds
//! (`wire::extension`), their content.

use super::Engine;
use crate::membership::heartbeat::Heartbeat;
use crate::membership::record::NodeRecord;
use crate::name::NodeName;
use crate::time::Instant;
use crate::wire::extension::{Kind, Message, RESERVED};
use crate::wire::level::Level;

/// Whether the agent reads a message. No decision of the engine depends on these.
pub fn is_for_agent(message: &[u8]) -> bool {
    matches!(Message::of(message), Message::Known(Kind::History | Kind::Connections | Kind::Services, _))
}

/// Whether a message is short and on many heartbeats, so that it leaves room for one of the agent.
pub fn is_routine(message: &[u8]) -> bool {
    matches!(
        Message::of(message),
        Message::Known(Kind::Number | Kind::Level | Kind::FormerVips | Kind::Awaiting | Kind::Users, _)
            | Message::Known(Kind::Tie | Kind::HeardAside, _)
            | Message::Unknown
    )
}

impl Engine {
    /// Reads the messages of a heartbeat that the protocol has accepted.
    pub(super) fn read_extensions(&mut self, now: Instant, from: &NodeName, epoch: u64, heartbeat: &Heartbeat) {
        self.connections.former_vips.hear(from, epoch, heartbeat);
        self.hear_of_absence(now, from, heartbeat.gossip.iter().find_map(|message| Kind::Awaiting.content(message)));
        self.hear_of_tie(from, heartbeat.gossip.iter().find_map(|message| Kind::Tie.content(message)));
        for message in &heartbeat.gossip {
            match Message::of(message) {
                Message::Gossip(bytes) => self.members.hear(now, bytes),
                Message::Known(Kind::FormerVips, content) => self.connections.former_vips.receive(from, content),
                Message::Known(Kind::Level, content) => self.levels.receive(from, epoch, content),
                Message::Known(Kind::Users, content) => self.learn_users(now, content),
                Message::Known(Kind::ReportPart, content) => {
                    let has = |digest: &_| self.protocol.eligibility_body(digest).is_some();
                    if let Some(report) = self.report_parts.receive(from, content, has) {
                        self.protocol.learn_eligibility(report);
                    }
                }
                Message::Known(Kind::Record, content) => {
                    if let Some(record) = NodeRecord::from_bytes(content) {
                        self.protocol.learn_record(from, record);
                        self.note_peer_macs(now);
                    }
                }
                // `cable` and `paths` have counted the datagram already, because one that the protocol drops as stale is not lost.
                Message::Known(Kind::Number | Kind::Path | Kind::HeardAside | Kind::Awaiting | Kind::Tie, _) => {}
                Message::Known(Kind::History | Kind::Connections | Kind::Services, _) | Message::Unknown => {}
            }
        }
    }

    /// Adds the messages of the engine to a heartbeat for one peer, or for all. A full datagram loses the last ones first.
    pub(super) fn add_extensions(
        &mut self,
        now: Instant,
        to: Option<&NodeName>,
        levels: &[u8],
        heartbeat: &mut Heartbeat,
    ) {
        let first = [self.cable.number(to), levels.to_vec(), RESERVED.to_vec()];
        let then = [self.absences.message(self.protocol.me(), to), self.tie_message(now), self.aside_message(to)];
        heartbeat.gossip.splice(..0, first.into_iter().chain(then.into_iter().flatten()));
        self.connections.former_vips.add_to(to, heartbeat);
        if (heartbeat.record.is_some() || !heartbeat.eligibilities.is_empty()) && self.level(now) >= Level::SECOND {
            heartbeat.gossip.extend(heartbeat.record.take().map(|record| Kind::Record.message(&record.to_bytes())));
            self.report_parts.split(to, heartbeat);
        }
        heartbeat.gossip.extend(self.users_message(now));
        // The level has just dropped, and the next record will fit the fixed fields.
        heartbeat.record.take_if(|record| record.defined_checks.is_some() || record.failover.is_some());
    }
}
