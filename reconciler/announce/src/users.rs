//! Remembers which neighbours have asked for each VIP, so that the next owner can update them
//! directly.
//!
//! These neighbours are the VIP's *users*. Only the owner sees their unicast requests, and on most
//! segments their IPv6 solicitations. So it tells its peers, one of which is the next owner. An
//! entry does not expire: a client with an open connection may never ask again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::ops::RangeInclusive;
use std::time::Duration;

use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// Maximum number of entries. A full table evicts the entry with the oldest timestamp.
const MAX_ENTRIES: usize = 8_192;

/// Maximum size of a message, so that it leaves room for others in a heartbeat.
const MAX_MESSAGE: usize = 200;

/// Minimum time between two refreshes of an entry whose MAC address has not changed.
const REFRESH_INTERVAL: Duration = Duration::from_secs(10);

/// A VIP, and the address of a neighbour that uses it.
pub type VipUser = (Vip, IpAddr);

/// The range of all possible users of a VIP.
pub(super) fn users_of(vip: Vip) -> RangeInclusive<VipUser> {
    (vip, Ipv4Addr::UNSPECIFIED.into())..=(vip, Ipv6Addr::from_bits(u128::MAX).into())
}

/// The users of all VIPs of the cluster.
#[derive(Debug, Default)]
pub struct Users {
    /// The MAC address of each user, and when this node last stored it. A peer's message that
    /// repeats a known entry does not refresh the timestamp.
    entries: BTreeMap<VipUser, (MacAddr, Instant)>,
    by_age: BTreeSet<(Instant, VipUser)>,
    /// The keys of `entries` that are queued for the next messages to peers.
    untold: BTreeSet<VipUser>,
}

impl Users {
    /// Records that a neighbour asked for a VIP. If this node owns the VIP, it tells its peers.
    pub fn saw(&mut self, now: Instant, vip_user: VipUser, mac: MacAddr, is_owner: bool) {
        if self
            .entries
            .get(&vip_user)
            .is_some_and(|(known, at)| *known == mac && now < *at + REFRESH_INTERVAL)
        {
            return;
        }
        self.insert(now, vip_user, mac);
        if is_owner {
            self.untold.insert(vip_user);
        }
    }

    fn insert(&mut self, now: Instant, vip_user: VipUser, mac: MacAddr) {
        self.forget(vip_user);
        if self.entries.len() >= MAX_ENTRIES
            && let Some((_, oldest)) = self.by_age.first()
        {
            self.forget(*oldest);
        }
        self.entries.insert(vip_user, (mac, now));
        self.by_age.insert((now, vip_user));
        debug_assert_eq!(self.entries.len(), self.by_age.len());
    }

    /// Forgets that a neighbour uses a VIP.
    pub fn forget(&mut self, vip_user: VipUser) {
        if let Some((_, at)) = self.entries.remove(&vip_user) {
            self.by_age.remove(&(at, vip_user));
            self.untold.remove(&vip_user);
        }
    }

    /// The users of a VIP.
    pub fn of(&self, vip: Vip) -> impl Iterator<Item = (IpAddr, MacAddr)> + '_ {
        self.entries.range(users_of(vip)).map(|((_, user), (mac, _))| (*user, *mac))
    }

    /// All entries, the most recent one first.
    pub fn latest_first(&self) -> impl Iterator<Item = (VipUser, MacAddr)> + '_ {
        self.by_age
            .iter()
            .rev()
            .filter_map(|(_, vip_user)| Some((*vip_user, self.entries.get(vip_user)?.0)))
    }

    /// The VIPs with users, once for each user.
    pub fn vips(&self) -> impl Iterator<Item = Vip> + '_ {
        self.entries.keys().map(|(vip, _)| *vip)
    }

    /// Queues all users of these VIPs for the next messages to peers.
    pub fn tell_all(&mut self, vips: &BTreeSet<Vip>) {
        self.untold.extend(self.entries.keys().filter(|(vip, _)| vips.contains(vip)));
    }

    /// The next message for peers, if they may lack an entry.
    pub fn next_message(&mut self) -> Option<Vec<u8>> {
        let mut message = Vec::new();
        while let Some(vip_user) = self.untold.first() {
            let entry = postcard::to_vec(&(vip_user, self.entries.get(vip_user)?.0)).ok()?;
            if message.len() + entry.len() > MAX_MESSAGE {
                break;
            }
            message.extend(entry);
            self.untold.pop_first();
        }
        (!message.is_empty()).then_some(message)
    }

    /// Reads a peer's message. Returns the entries that are new to this node.
    pub fn receive(
        &mut self,
        now: Instant,
        message: &[u8],
        is_declared: impl Fn(Vip) -> bool,
    ) -> Vec<(VipUser, MacAddr)> {
        let mut rest = message;
        let mut new = Vec::new();
        while let Ok(((vip_user, mac), after)) =
            postcard::take_from_bytes::<(VipUser, MacAddr)>(rest)
        {
            if is_declared(vip_user.0)
                && mac.is_unicast()
                && self.entries.get(&vip_user).is_none_or(|(known, _)| *known != mac)
            {
                self.insert(now, vip_user, mac);
                new.push((vip_user, mac));
            }
            rest = after;
        }
        new
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: MacAddr = MacAddr([2, 0, 0, 0, 0, 1]);

    fn vip_user(number: usize) -> VipUser {
        ("10.0.0.7".parse().unwrap(), Ipv4Addr::from_bits(0x0a01_0000 + number as u32).into())
    }

    #[test]
    fn peers_learn_users_in_short_messages() {
        let mut owner = Users::default();
        let mut peer = Users::default();
        for number in 0..100 {
            owner.saw(Instant::ZERO, vip_user(number), MAC, true);
        }
        while let Some(message) = owner.next_message() {
            assert!(message.len() <= MAX_MESSAGE);
            assert!(!peer.receive(Instant::ZERO, &message, |_| true).is_empty());
            assert_eq!(peer.receive(Instant::ZERO, &message, |_| true), []);
        }
        assert_eq!(peer.of(vip_user(0).0).count(), 100);
        assert_eq!(peer.next_message(), None);
        owner.saw(Instant::ZERO + REFRESH_INTERVAL / 2, vip_user(0), MAC, true);
        assert_eq!(owner.next_message(), None, "a busy client does not fill heartbeats");
    }

    #[test]
    fn oldest_user_makes_room() {
        let mut users = Users::default();
        for number in 0..MAX_ENTRIES + 5 {
            users.saw(Instant::from_micros(number as u64), vip_user(number), MAC, true);
        }
        assert_eq!(users.of(vip_user(0).0).next(), Some((vip_user(5).1, MAC)));
        assert_eq!([users.entries.len(), users.by_age.len(), users.untold.len()], [MAX_ENTRIES; 3]);
    }
}
