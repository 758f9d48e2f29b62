//! Finds the ports on which this host has connections that depend on forwarded packets. If such
//! packets get lost, their sender tests its firewall with these ports.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::host::netlink::sockets::{ESTABLISHED, Sockets};
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::forwarding::findings::Family;
use rendezvip_wire::forwarding::verifier::MAX_PORTS;

/// How long a result counts. A search takes milliseconds even on an idle host.
const LIFETIME: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct UsedPorts {
    vips: BTreeSet<Vip>,
    ports: BTreeMap<Family, BTreeSet<u16>>,
    expires_at: Instant,
}

impl UsedPorts {
    pub(crate) fn new(vips: BTreeSet<Vip>) -> Self {
        Self { vips, ..Self::default() }
    }

    /// The lowest ports, as many as a reply has room for.
    pub(crate) fn find(&mut self, now: Instant, family: Family) -> Vec<u16> {
        if now >= self.expires_at {
            self.expires_at = now + LIFETIME;
            if let Err(error) = self.search() {
                tracing::debug!(%error, "cannot list the ports of open connections");
            }
        }
        self.ports.get(&family).into_iter().flatten().copied().take(MAX_PORTS).collect()
    }

    fn search(&mut self) -> std::io::Result<()> {
        self.ports.clear();
        Sockets::open()?.list(ESTABLISHED, |socket| {
            // The host's own programs reach a VIP without the owner.
            if self.vips.contains(&socket.local) && socket.remote != socket.local.address() {
                let family = Family::of(socket.remote);
                self.ports.entry(family).or_default().insert(socket.local_port());
            }
        })
    }
}
