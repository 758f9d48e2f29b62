//! Decides when a Service's event names this node as its announcer.
//!
//! Nodes learn of a new Service one by one, so its address may be on several of them in its first
//! second. Only the one that keeps it is worth an event.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use rendezvip_types::vip::Vip;

/// The time for which a node has an address before its event.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The addresses that this node has begun to announce, with the times of their events.
#[derive(Debug, Default)]
pub(crate) struct Announcements(BTreeMap<Vip, Instant>);

impl Announcements {
    /// Notes a change of the announced addresses.
    pub(crate) fn follow(&mut self, now: Instant, before: &BTreeSet<Vip>, after: &BTreeSet<Vip>) {
        self.0.retain(|vip, _| after.contains(vip));
        self.0.extend(after.difference(before).map(|vip| (*vip, now + SETTLE_TIME)));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.values().min().copied()
    }

    /// Returns each address once, when its event is due.
    pub(crate) fn take_settled(&mut self, now: Instant) -> BTreeSet<Vip> {
        self.0.extract_if(.., |_, due| *due <= now).map(|(vip, _)| vip).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passing_owner_gets_no_event() {
        let [passing, lasting]: [Vip; 2] = ["10.0.0.1", "10.0.0.2"].map(|it| it.parse().unwrap());
        let (start, mut announcements) = (Instant::now(), Announcements::default());
        announcements.follow(start, &[].into(), &[passing, lasting].into());
        announcements.follow(
            start + SETTLE_TIME / 4,
            &[passing, lasting].into(),
            &[lasting].into(),
        );
        assert_eq!(announcements.take_settled(start + SETTLE_TIME / 2), [].into());
        assert_eq!(announcements.take_settled(start + SETTLE_TIME), [lasting].into());
        assert_eq!(announcements.next_deadline(), None);
    }
}
