//! Queues frames that the node sends from its own addresses, not from a VIP. They wait until
//! `schedule` has room for them on their interface.
//!
//! Decisions wait for the replies to these frames, so they leave before announcements.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::schedule::Schedule;
use super::window::{WINDOW, Window};
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::frame::Frame;

/// The interval between two attempts to send the waiting frames.
const RETRY: Duration = Duration::from_millis(20);

/// The frames that have not left yet.
#[derive(Debug, Default)]
pub struct Backlog {
    /// Gateway probes, and announcements of the node's own addresses after a MAC address change.
    /// They wait only for `announce.rate`.
    urgent: VecDeque<(InterfaceName, Frame)>,
    /// ARP requests and neighbour solicitations, each with its target: a host's address or a VIP.
    /// They may use half of `announce.rate` or of the ARP inspection limit, whichever is lower.
    requests: VecDeque<(Vip, InterfaceName, Frame)>,
    /// Counts the requests of all interfaces together.
    sent_requests: Window,
    /// When the last request for each address left, if that was within the last second.
    asked_at: BTreeMap<Vip, Instant>,
    polled_at: Instant,
}

impl Backlog {
    /// Adds a frame that goes before all others, unless an equal one is waiting.
    pub fn add_urgent(&mut self, interface: &InterfaceName, frame: Frame) {
        let entry = (interface.clone(), frame);
        if !self.urgent.contains(&entry) {
            self.urgent.push_back(entry);
        }
    }

    /// Adds requests for an address. They replace earlier ones that are still waiting.
    pub fn ask(
        &mut self,
        interface: &InterfaceName,
        address: Vip,
        frames: impl Iterator<Item = Frame>,
    ) {
        self.requests.retain(|(asked, ..)| *asked != address);
        self.requests.extend(frames.map(|frame| (address, interface.clone(), frame)));
    }

    /// Whether a request for the address is still waiting, or left after `since`.
    pub fn asks_after(&self, address: Vip, since: Instant) -> bool {
        self.requests.iter().any(|(asked, ..)| *asked == address)
            || self.asked_at.get(&address).is_some_and(|at| *at > since)
    }

    /// The frames that leave now. The schedule counts them.
    pub fn poll(&mut self, now: Instant, schedule: &mut Schedule) -> Vec<(InterfaceName, Frame)> {
        self.polled_at = now;
        self.asked_at.retain(|_, at| now < *at + WINDOW);
        let mut frames = Vec::new();
        for (interface, frame) in std::mem::take(&mut self.urgent) {
            if schedule.room_on(now, &interface) == 0 {
                self.urgent.push_back((interface, frame));
                continue;
            }
            schedule.count_unsolicited(now, &interface, &frame);
            frames.push((interface, frame));
        }
        for (address, interface, frame) in std::mem::take(&mut self.requests) {
            let request_limit = schedule.lowest_limit_on(&interface).div_ceil(2);
            let has_room = schedule.room_on(now, &interface) > 0
                && schedule.inspection_room_on(now, &interface) > 0
                && self.sent_requests.room(now, request_limit) > 0;
            if !has_room {
                self.requests.push_back((address, interface, frame));
                continue;
            }
            self.sent_requests.count(now, 1);
            self.asked_at.insert(address, now);
            schedule.count_unsolicited(now, &interface, &frame);
            frames.push((interface, frame));
        }
        frames
    }

    /// When to poll next.
    pub fn next_deadline(&self) -> Option<Instant> {
        if self.urgent.is_empty() && self.requests.is_empty() {
            return None;
        }
        Some(self.polled_at + RETRY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::{LocalInterface, probe};

    /// A silent host with many MAC addresses is asked at each of them.
    #[test]
    fn requests_leave_room_for_announcements() {
        let eth0 = InterfaceName::new("eth0").unwrap();
        let address: Vip = "10.99.0.10".parse().unwrap();
        let mut schedule = Schedule::new(10, 15);
        let mut backlog = Backlog::default();
        backlog.ask(
            &eth0,
            address,
            std::iter::repeat_n(probe(address, &LocalInterface::default()), 8),
        );
        assert_eq!(backlog.poll(Instant::ZERO, &mut schedule).len(), 5);
        assert_eq!(schedule.room(Instant::ZERO), 5);

        let later = Instant::ZERO + WINDOW;
        assert!(backlog.asks_after(address, later), "the host has had no chance to answer");
        assert_eq!(backlog.poll(later, &mut schedule).len(), 3);
        assert!(!backlog.asks_after(address, later));
        assert_eq!(backlog.next_deadline(), None);
    }
}
