//! Keeps a queue of requests for each interface and kind of neighbour, so that the rate limit of
//! one queue delays no other.

use std::collections::BTreeMap;

use super::requests::{Due, Requests};
use super::users::VipUser;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// Number of ARP frames that requests to clients leave to more important frames.
const RESERVE: usize = 3;

/// The receivers of a queue's requests, in the order of their priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Audience {
    Ipv4Routers,
    Ipv6Routers,
    Ipv4Clients,
    Ipv6Clients,
}

/// All requests without a reply.
#[derive(Debug, Default)]
pub struct RequestQueues {
    queues: BTreeMap<(Audience, InterfaceName), Requests>,
}

impl RequestQueues {
    /// The queue for requests from this VIP to a router, or else to a client.
    pub fn queue(&mut self, interface: &InterfaceName, vip: Vip, is_router: bool) -> &mut Requests {
        let audience = match (vip.is_ipv4(), is_router) {
            (true, true) => Audience::Ipv4Routers,
            (false, true) => Audience::Ipv6Routers,
            (true, false) => Audience::Ipv4Clients,
            (false, false) => Audience::Ipv6Clients,
        };
        self.queues.entry((audience, interface.clone())).or_default()
    }

    /// The neighbour replied. Returns whether a request awaited the reply.
    pub fn answered(&mut self, vip_user: VipUser) -> bool {
        self.queues.values_mut().any(|queue| queue.answered(vip_user))
    }

    /// The node released the VIP.
    pub fn released(&mut self, vip: Vip) {
        for queue in self.queues.values_mut() {
            queue.released(vip);
        }
    }

    /// The next work that is due. One neighbour gets at most `rate` requests a second. `arp_room`
    /// returns the number of ARP frames that may still leave on an interface.
    pub fn poll(
        &mut self,
        now: Instant,
        rate: u32,
        mut arp_room: impl FnMut(&InterfaceName) -> usize,
    ) -> Option<Due> {
        for ((audience, interface), queue) in &mut self.queues {
            let has_room = match audience {
                Audience::Ipv4Routers => arp_room(interface) > 0,
                Audience::Ipv4Clients => arp_room(interface) > RESERVE,
                Audience::Ipv6Routers | Audience::Ipv6Clients => true,
            };
            if has_room && let Some(due) = queue.poll(now, rate) {
                return Some(due);
            }
        }
        None
    }

    /// When to poll next.
    pub fn next_deadline(&self) -> Instant {
        self.queues.values().map(Requests::next_deadline).min().unwrap_or(Instant::NEVER)
    }
}
