//! Messages of the history that wait for a heartbeat to their recipient.
//!
//! In: [`Mail`] from the reconcile loop, datagrams that the engine sends anyway. Out: the same
//! datagrams, some with a message.
//! Not here: what the messages contain (`history::exchange`).
//!
//! A heartbeat that is urgent or already long carries none, so the history never delays a lease.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use rendezvip_engine::extensions::is_routine;
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_status::history::exchange::Mail;
use rendezvip_types::name::NodeName;

/// Maximum number of messages that wait for one peer. Later a peer asks for whatever it lacks.
const MAX_WAITING: usize = 64;

/// The waiting messages, by recipient.
#[derive(Debug, Default)]
pub(crate) struct Mailbox(BTreeMap<NodeName, VecDeque<Arc<Mail>>>);

/// Whether a heartbeat has room for a message. One with bodies follows a change that peers must
/// learn at once.
fn has_room(heartbeat: &Heartbeat) -> bool {
    heartbeat.eligibilities.is_empty()
        && heartbeat.views.is_empty()
        && heartbeat.gossip.iter().all(|message| is_routine(message))
        && heartbeat.record.is_none()
        && heartbeat.configuration.is_none()
}

impl Mailbox {
    /// Keeps a message until a heartbeat carries it. While nodes disagree, that can take long.
    pub(crate) fn put<'p>(&mut self, mail: Mail, peers: impl Iterator<Item = &'p NodeName>) {
        let mail = Arc::new(mail);
        for peer in peers.filter(|peer| mail.to.as_ref().is_none_or(|to| to == *peer)) {
            let waiting = self.0.entry(peer.clone()).or_default();
            waiting.retain(|other| mail.report.is_none() || other.report != mail.report);
            if waiting.len() < MAX_WAITING {
                waiting.push_back(mail.clone());
            }
        }
    }

    /// Drops the messages for nodes that are no longer peers.
    pub(crate) fn retain(&mut self, is_peer: impl Fn(&NodeName) -> bool) {
        self.0.retain(|name, _| is_peer(name));
    }

    /// Adds the next message for `to`, if there is one.
    pub(crate) fn fill(&mut self, to: &NodeName, heartbeat: &mut Heartbeat) {
        if let Some(waiting) = self.0.get_mut(to)
            && has_room(heartbeat)
            && let Some(mail) = waiting.pop_front()
        {
            heartbeat.gossip.push(mail.bytes.clone());
        }
    }

    /// Adds a message to a multicast heartbeat. The longest queue is next, and a message to all
    /// leaves the queue of each peer that receives it.
    pub(crate) fn fill_for_all(
        &mut self,
        heartbeat: &mut Heartbeat,
        receives: impl Fn(&NodeName) -> bool,
    ) {
        let mut reached: Vec<_> =
            self.0.iter_mut().filter(|(peer, _)| receives(peer)).map(|(_, it)| it).collect();
        if let Some(waiting) = reached.iter_mut().max_by_key(|waiting| waiting.len())
            && has_room(heartbeat)
            && let Some(mail) = waiting.pop_front()
        {
            for queue in reached {
                queue.retain(|other| !Arc::ptr_eq(other, &mail));
            }
            heartbeat.gossip.push(mail.bytes.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_lease::{OnDisk, Startup};
    use rendezvip_membership::loss::LossCounts;
    use rendezvip_membership::protocol::Protocol;
    use rendezvip_membership::timing::Timing;
    use rendezvip_status::history::exchange::Report;
    use rendezvip_types::time::Instant;
    use rendezvip_wire::extension::{Kind, RESERVED};

    fn node(name: &str) -> NodeName {
        NodeName::new(name).unwrap()
    }

    fn heartbeat() -> Heartbeat {
        let at = Instant::ZERO;
        let startup = Startup {
            me: node("a"),
            epoch: 1,
            on_disk: OnDisk::default(),
            at,
            without: Vec::new(),
        };
        Protocol::new(startup, Timing::default()).last_words()
    }

    fn mail(to: Option<&str>, content: u8) -> Mail {
        Mail { to: to.map(node), bytes: vec![0, content], report: None }
    }

    /// A digest carries the sender's clock. A late one would make that clock seem to be behind.
    #[test]
    fn report_replaces_one_that_waits() {
        let (b, mut mailbox) = (node("b"), Mailbox::default());
        let [digest, connections] = [Report::Digest, Report::Connections].map(Some);
        for (content, report) in [(1, digest), (2, None), (3, connections), (4, digest)] {
            mailbox.put(Mail { report, ..mail(None, content) }, std::iter::once(&b));
        }
        let carried = std::array::from_fn(|_| {
            let mut heartbeat = heartbeat();
            mailbox.fill(&b, &mut heartbeat);
            heartbeat.gossip
        });
        assert_eq!(carried, [vec![vec![0, 2]], vec![vec![0, 3]], vec![vec![0, 4]], Vec::new()]);
    }

    #[test]
    fn messages_ride_on_quiet_heartbeats() {
        let peers = [node("b"), node("c")];
        let mut mailbox = Mailbox::default();
        mailbox.put(mail(None, 1), peers.iter());
        mailbox.put(mail(Some("c"), 2), peers.iter());
        let mut carried = |to: &str| {
            let mut heartbeat = heartbeat();
            mailbox.fill(&node(to), &mut heartbeat);
            mailbox.fill(&node(to), &mut heartbeat);
            heartbeat.gossip
        };
        assert_eq!(carried("b"), [vec![0, 1]]);
        assert_eq!(carried("b"), [[0_u8; 0]; 0]);
        assert_eq!((carried("c"), carried("c")), (vec![vec![0, 1]], vec![vec![0, 2]]));
    }

    /// Each heartbeat has a number, a level and the reserved extension.
    #[test]
    fn numbered_heartbeat_carries_a_message() {
        let (b, mut mailbox, mut heartbeat) = (node("b"), Mailbox::default(), heartbeat());
        heartbeat.gossip.push(LossCounts::default().number(Some(&b)));
        heartbeat.gossip.extend([Kind::Level.message(&[2]), RESERVED.to_vec()]);
        mailbox.put(mail(None, 1), std::iter::once(&b));
        mailbox.fill(&b, &mut heartbeat);
        assert_eq!(heartbeat.gossip.last(), Some(&vec![0, 1]));
    }

    #[test]
    fn multicast_carries_a_message_once() {
        let peers = [node("b"), node("c")];
        let mut mailbox = Mailbox::default();
        mailbox.put(mail(Some("c"), 2), peers.iter());
        mailbox.put(mail(None, 1), peers.iter());
        let sent = std::array::from_fn(|_| {
            let mut heartbeat = heartbeat();
            mailbox.fill_for_all(&mut heartbeat, |peer| *peer == node("c"));
            heartbeat.gossip
        });
        assert_eq!(sent, [vec![vec![0, 2]], vec![vec![0, 1]], Vec::new()]);
        let mut heartbeat = heartbeat();
        mailbox.fill(&node("b"), &mut heartbeat);
        assert_eq!(heartbeat.gossip, [vec![0, 1]], "multicast does not reach it");
    }
}
