//! Reports of the other nodes about their hosts. Only the latest of each kind counts.
//!
//! In: messages of peers, time. Out: messages for all peers, open connections for the status,
//! services for `api::pool_files`. Not here: counting (`connections::count`), the heartbeats that
//! carry a message (`mailbox`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rendezvip_status::history::exchange::{Mail, Report};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;
use rendezvip_wire::extension::Kind;

/// Interval between two messages about connections.
pub(crate) const INTERVAL: Duration = Duration::from_secs(5);
/// How long a report stays valid. Two messages in a row may get lost.
const EXPIRY: Duration = Duration::from_secs(16);
/// Maximum length of a list of services, so that the heartbeat still fits one frame.
const MAX_LIST: usize = 500;

/// The latest reports.
#[derive(Debug, Default)]
pub(crate) struct PeerReports {
    connections: BTreeMap<NodeName, (usize, Instant)>,
    services: BTreeMap<NodeName, (BTreeSet<PoolName>, Instant)>,
}

/// Tells all peers how many connections are open here.
pub(crate) fn connections(open: usize) -> Mail {
    let open = u32::try_from(open).unwrap_or(u32::MAX);
    report(Report::Connections, Kind::Connections, &open.to_be_bytes())
}

/// Tells all peers which pools run services here. No peer receives a list that is too long, and
/// peers wait as long as they may.
pub(crate) fn services(pools: &BTreeSet<PoolName>) -> Option<Mail> {
    let names: Vec<&str> = pools.iter().map(PoolName::as_str).collect();
    let list = names.join("\n");
    (list.len() <= MAX_LIST).then(|| report(Report::Services, Kind::Services, list.as_bytes()))
}

fn report(report: Report, kind: Kind, content: &[u8]) -> Mail {
    Mail { to: None, bytes: kind.message(content), report: Some(report) }
}

impl PeerReports {
    /// Takes a message of a peer. False if it is about something else.
    pub(crate) fn receive(&mut self, now: Instant, from: &NodeName, bytes: &[u8]) -> bool {
        if let Some(open) = Kind::Connections.content(bytes) {
            if let Ok(open) = open.try_into().map(u32::from_be_bytes) {
                self.connections.retain(|_, (_, at)| now < *at + EXPIRY);
                self.connections.insert(from.clone(), (open as usize, now));
            }
            return true;
        }
        let Some(list) = Kind::Services.content(bytes) else { return false };
        if let Ok(list) = std::str::from_utf8(list) {
            let pools = list.lines().filter_map(|name| name.parse().ok()).collect();
            self.services.retain(|_, (_, at)| now < *at + EXPIRY);
            self.services.insert(from.clone(), (pools, now));
        }
        true
    }

    /// The number of connections on a peer, if it reported one lately.
    pub(crate) fn connections_of(&self, now: Instant, name: &NodeName) -> Option<usize> {
        self.connections.get(name).filter(|(_, at)| now < *at + EXPIRY).map(|(open, _)| *open)
    }

    /// The peers that reported lately that services of this pool run there.
    pub(crate) fn running(&self, now: Instant, pool: &PoolName) -> impl Iterator<Item = &NodeName> {
        let running = self
            .services
            .iter()
            .filter(move |(_, (pools, at))| now < *at + EXPIRY && pools.contains(pool));
        running.map(|(name, _)| name)
    }

    /// Whether a peer has reported after `since` that no service of this pool runs there.
    pub(crate) fn has_stopped(&self, since: Instant, name: &NodeName, pool: &PoolName) -> bool {
        self.services.get(name).is_some_and(|(pools, at)| *at > since && !pools.contains(pool))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_engine::extensions::is_for_agent;

    fn at(seconds: u64) -> Instant {
        Instant::from_micros(seconds * 1_000_000)
    }

    #[test]
    fn counts_expire() {
        let [a, b] = ["edge-a", "edge-b"].map(|name| NodeName::new(name).unwrap());
        let mut reports = PeerReports::default();
        let bytes = connections(450).bytes;
        assert!(is_for_agent(&bytes) && reports.receive(at(1), &a, &bytes));
        assert!(reports.receive(at(1), &b, &bytes[..3]), "a message that was cut off");
        assert!(!reports.receive(at(1), &b, &[0, 1, 7]));
        assert_eq!(
            (reports.connections_of(at(12), &a), reports.connections_of(at(12), &b)),
            (Some(450), None)
        );
        assert_eq!(reports.connections_of(at(17), &a), None);
    }

    #[test]
    fn service_has_stopped_once_a_new_report_lacks_it() {
        let (peer, mut reports) = (NodeName::new("edge-a").unwrap(), PeerReports::default());
        let [db, web]: [PoolName; 2] = ["db", "web.lan"].map(|name| name.parse().unwrap());
        let mut hear = |seconds, pools: &[&PoolName]| {
            let pools = pools.iter().map(|pool| (*pool).clone()).collect();
            assert!(reports.receive(at(seconds), &peer, &services(&pools).unwrap().bytes));
            [&db, &web].map(|pool| reports.has_stopped(at(2), &peer, pool))
        };
        assert_eq!(hear(1, &[]), [false, false], "a report from before the move");
        assert_eq!(hear(3, &[&db, &web]), [false, false]);
        assert_eq!(hear(4, &[&web]), [true, false]);
        assert_eq!(hear(5, &[]), [true, true]);
        let many =
            (0..100).map(|number| format!("a-long-name-{number}").parse().unwrap()).collect();
        assert_eq!(services(&many), None);
    }
}
