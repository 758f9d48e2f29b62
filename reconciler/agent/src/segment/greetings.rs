//! Frames by which nodes learn each other's MAC address on the segment of a VIP.
//!
//! In: frames, and changes of an interface. Out: greetings to send. Not here: the sockets
//! (`event_loop`).
//!
//! A node's record lists all its MAC addresses, but not the segment of each. Heartbeats may use
//! another network, so the nodes may never exchange a packet on the VIP's segment. A node may also
//! have several addresses there, such as that of a macvlan without IPv6. A greeting is an empty
//! frame whose source address supplies the missing fact. It is not ARP, so switches with ARP
//! inspection do not count it.

use rendezvip_wire::ethernet::MacAddr;

/// Greetings share their EtherType with beacons.
pub(crate) const ETHERTYPE: u16 = rendezvip_wire::beacon::ETHERTYPE;
/// Tells greetings from other uses of the EtherType.
const PAYLOAD: &[u8] = b"rendezvip";
/// Number of broadcasts after a change. A switch port may drop the first frames after its link
/// comes up.
const BROADCASTS: u8 = 3;

/// A greeting. Nodes reply to a broadcast with a greeting to its sender.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Greeting {
    /// The sender's MAC address on the segment.
    pub from: MacAddr,
    /// The destination of the frame.
    pub to: MacAddr,
}

impl Greeting {
    /// Returns `None` for any other frame.
    pub(crate) fn parse(frame: &[u8]) -> Option<Self> {
        let (to, rest) = frame.split_first_chunk()?;
        let (from, rest) = rest.split_first_chunk()?;
        let payload = rest.strip_prefix(&ETHERTYPE.to_be_bytes())?;
        payload.starts_with(PAYLOAD).then_some(Self { from: MacAddr(*from), to: MacAddr(*to) })
    }

    /// The Ethernet frame, without padding.
    pub(crate) fn frame(self) -> Vec<u8> {
        [&self.to.0[..], &self.from.0, &ETHERTYPE.to_be_bytes(), PAYLOAD].concat()
    }
}

/// Decides when a node greets on one interface. A node at rest sends no greeting.
#[derive(Debug, Default)]
pub(crate) struct Greeter {
    mac: Option<MacAddr>,
    is_needed: bool,
    broadcasts_left: u8,
}

impl Greeter {
    /// Notes the interface's MAC address, and whether peers need to find this node there. Returns
    /// whether a broadcast is due now.
    pub(crate) fn update(&mut self, mac: MacAddr, is_needed: bool) -> bool {
        let has_new_mac = self.mac.is_some_and(|earlier| earlier != mac);
        let is_due = has_new_mac || (is_needed && !self.is_needed);
        self.mac = Some(mac);
        self.is_needed = is_needed;
        if is_due {
            self.broadcasts_left = BROADCASTS;
        }
        is_due
    }

    /// The next broadcast, unless all have left.
    pub(crate) fn broadcast(&mut self) -> Option<Greeting> {
        self.broadcasts_left = self.broadcasts_left.checked_sub(1)?;
        Some(Greeting { from: self.mac?, to: MacAddr::BROADCAST })
    }

    /// The reply to a greeting, if it needs one.
    pub(crate) fn reply(&self, greeting: Greeting) -> Option<Greeting> {
        if !self.is_needed || greeting.to != MacAddr::BROADCAST || !greeting.from.is_unicast() {
            return None;
        }
        Some(Greeting { from: self.mac?, to: greeting.from })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: MacAddr = MacAddr([2, 0, 0, 0, 0, 1]);
    const SECOND: MacAddr = MacAddr([2, 0, 0, 0, 0, 2]);

    #[test]
    fn only_changes_cause_broadcasts() {
        let mut greeter = Greeter::default();
        for (mac, is_needed, expected) in
            [(FIRST, false, 0), (FIRST, true, 3), (FIRST, true, 0), (SECOND, false, 3)]
        {
            greeter.update(mac, is_needed);
            assert_eq!(std::iter::from_fn(|| greeter.broadcast()).count(), expected);
        }
    }

    #[test]
    fn reply_draws_no_reply() {
        let mut greeter = Greeter::default();
        greeter.update(FIRST, true);
        let reply = greeter.reply(Greeting { from: SECOND, to: MacAddr::BROADCAST }).unwrap();
        assert_eq!(greeter.reply(reply), None);
    }

    #[test]
    fn truncated_greeting_is_ignored() {
        let greeting = Greeting { from: FIRST, to: SECOND };
        let frame = greeting.frame();
        assert_eq!(Greeting::parse(&frame), Some(greeting));
        assert!((0..frame.len()).all(|length| Greeting::parse(&frame[..length]).is_none()));
    }
}
