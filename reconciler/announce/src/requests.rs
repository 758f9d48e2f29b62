//! Schedules ordinary ARP requests and neighbour solicitations with a VIP as their source. They
//! update neighbours that ignore announcements, and are repeated until the neighbour replies.
//!
//! Each request adds the VIP to the neighbour's table and costs a router's CPU time. So one
//! neighbour gets a burst, and the rest at a slow pace.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::users::{VipUser, users_of};
use super::window::{WINDOW, Window};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// The wait for a reply after each request. The last request follows the last announcement.
const WAITS: [Duration; 4] = [
    Duration::from_millis(250),
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(1),
];

/// Number of requests that go to the known MAC address. The others go to all hosts, as the
/// neighbour may have another by now.
const UNICAST_ATTEMPTS: usize = 2;

/// The number of requests that one neighbour gets at once. Linux keeps a new entry for 5 s and has
/// room for 1,024.
const BURST: u32 = 128;
/// The time between two requests to one neighbour after the first [`BURST`].
const GAP: Duration = Duration::from_millis(10);

/// Work that is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    /// Send a request, to this MAC address or to all hosts.
    Request(VipUser, Option<MacAddr>),
    /// The neighbour replied to no request.
    Unanswered(VipUser),
}

#[derive(Debug)]
struct Pending {
    mac: Option<MacAddr>,
    due: Instant,
    sent: usize,
}

/// The requests without a reply.
#[derive(Debug, Default)]
pub struct Requests {
    pending: BTreeMap<VipUser, Pending>,
    queue: BTreeSet<(Instant, VipUser)>,
    /// When each neighbour would have had all its requests at the slow pace.
    busy_until: BTreeMap<IpAddr, Instant>,
    /// The requests that each neighbour got in the last second. Its replies count towards the limit
    /// of its own switch port.
    recent: BTreeMap<IpAddr, Window>,
}

impl Requests {
    /// Asks a neighbour from the VIP until it replies.
    pub fn ask(&mut self, now: Instant, vip_user: VipUser, mac: Option<MacAddr>) {
        if self.pending.is_empty() {
            self.busy_until.retain(|_, until| now < *until);
            self.recent.retain(|_, window| now < window.has_room_at(1));
        }
        if self.pending.get(&vip_user).is_none_or(|pending| pending.sent > 0) {
            self.end(vip_user);
            let due = self.reserve_slot(now, vip_user.1);
            self.wait(vip_user, Pending { mac, due, sent: 0 });
        }
    }

    /// Reserves the next slot for a request to a neighbour, and returns its time.
    fn reserve_slot(&mut self, now: Instant, neighbour: IpAddr) -> Instant {
        let until = self.busy_until.entry(neighbour).or_default();
        *until = now.max(*until) + GAP;
        now + until.since(now).saturating_sub(GAP * BURST)
    }

    fn wait(&mut self, vip_user: VipUser, pending: Pending) {
        self.queue.insert((pending.due, vip_user));
        self.pending.insert(vip_user, pending);
    }

    /// Handles a neighbour's reply, and returns whether a request awaited it. A reply before the
    /// first request does not count.
    pub(crate) fn answered(&mut self, vip_user: VipUser) -> bool {
        let is_awaited = self.pending.get(&vip_user).is_some_and(|pending| pending.sent > 0);
        if is_awaited {
            self.end(vip_user);
        }
        is_awaited
    }

    fn end(&mut self, vip_user: VipUser) {
        if let Some(pending) = self.pending.remove(&vip_user) {
            self.queue.remove(&(pending.due, vip_user));
        }
    }

    /// Cancels the requests from a VIP that the node has released.
    pub(crate) fn released(&mut self, vip: Vip) {
        let vip_users: Vec<VipUser> =
            self.pending.range(users_of(vip)).map(|(vip_user, _)| *vip_user).collect();
        for vip_user in vip_users {
            self.end(vip_user);
        }
    }

    /// Removes the first request that is due and whose neighbour has room. The requests before it
    /// get a later turn.
    fn take_due(&mut self, now: Instant, rate: u32) -> Option<(VipUser, Pending)> {
        loop {
            let (_, vip_user) = *self.queue.first().filter(|(due, _)| *due <= now)?;
            self.queue.pop_first();
            let pending = self.pending.remove(&vip_user)?;
            if pending.sent == WAITS.len() {
                return Some((vip_user, pending));
            }
            let recent = self.recent.entry(vip_user.1).or_default();
            if recent.room(now, rate as usize) > 0 {
                recent.count(now, 1);
                return Some((vip_user, pending));
            }
            self.wait(vip_user, Pending { due: now + WINDOW, ..pending });
        }
    }

    /// The next work that is due. One neighbour gets at most `rate` requests in any second.
    pub(crate) fn poll(&mut self, now: Instant, rate: u32) -> Option<Due> {
        let (vip_user, Pending { mac, sent, .. }) = self.take_due(now, rate)?;
        let Some(wait) = WAITS.get(sent) else { return Some(Due::Unanswered(vip_user)) };
        // Most first requests get a reply, so only later ones book another turn.
        let from = if sent > 0 { self.reserve_slot(now, vip_user.1) } else { now };
        self.wait(vip_user, Pending { mac, due: from + *wait, sent: sent + 1 });
        let destination = if sent < UNICAST_ATTEMPTS { mac } else { None };
        Some(Due::Request(vip_user, destination))
    }

    /// When to poll next.
    pub(crate) fn next_deadline(&self) -> Instant {
        self.queue.first().map_or(Instant::NEVER, |(due, _)| *due)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn vip_user(vip: u32, neighbour: u32) -> VipUser {
        let address = |bits: u32| IpAddr::from(Ipv4Addr::from_bits(0x0a00_0000 + bits));
        (Vip::new(address(0x1_0000 + vip)).unwrap(), address(neighbour))
    }

    /// All work with its time in milliseconds.
    fn run(requests: &mut Requests, answers: bool) -> Vec<(u128, Due)> {
        let mut done = Vec::new();
        while requests.next_deadline() < Instant::NEVER {
            let now = requests.next_deadline();
            let due = requests.poll(now, 1_000).unwrap();
            if let (Due::Request(vip_user, _), true) = (due, answers) {
                requests.answered(vip_user);
            }
            done.push((now.since(Instant::ZERO).as_millis(), due));
        }
        done
    }

    #[test]
    fn silent_neighbour_is_asked_four_times() {
        let mut requests = Requests::default();
        let vip_user = vip_user(1, 1);
        let mac = Some(MacAddr([2; 6]));
        requests.ask(Instant::ZERO, vip_user, mac);
        let sent = [(0, mac), (250, mac), (1_250, None), (3_250, None)]
            .map(|(at, mac)| (at, Due::Request(vip_user, mac)));
        assert_eq!(
            run(&mut requests, false),
            [&sent[..], &[(4_250, Due::Unanswered(vip_user))]].concat()
        );
    }

    #[test]
    fn busy_neighbour_delays_no_other() {
        let mut requests = Requests::default();
        for vip in 0..1_000 {
            requests.ask(Instant::ZERO, vip_user(vip, 1), None);
        }
        requests.ask(Instant::ZERO, vip_user(999, 2), None);
        let done = run(&mut requests, true);
        assert!(done.contains(&(0, Due::Request(vip_user(999, 2), None))));
        assert_eq!(done.iter().filter(|(at, _)| *at <= 5_000).count(), 1 + 128 + 500);
        assert_eq!(done.len(), 1_001);
    }

    #[test]
    fn released_vip_asks_nobody() {
        let mut requests = Requests::default();
        for vip_user in [vip_user(1, 1), vip_user(1, 2), vip_user(2, 1)] {
            requests.ask(Instant::ZERO, vip_user, None);
        }
        requests.released(vip_user(1, 1).0);
        assert_eq!(run(&mut requests, true), [(0, Due::Request(vip_user(2, 1), None))]);
    }
}
