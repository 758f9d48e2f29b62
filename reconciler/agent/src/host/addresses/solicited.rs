//! Joins the solicited-node multicast groups (RFC 4861, section 7.2.2) of IPv6 VIPs that no
//! interface has as an address. The interface then accepts the group's frames, and MLD informs
//! switches that snoop it (RFC 4541).
//!
//! Each call waits for the kernel's lock over all interfaces of the host, which others may hold for
//! a second. The event loop must not call this module.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv6Addr;

use socket2::{Domain, Socket, Type};

use crate::system::error::{HostError, errno};
use rendezvip_wire::ndp::solicited_node;

/// Group memberships. All of them end when this value is dropped.
#[derive(Debug, Default)]
pub struct Groups {
    /// Sockets that hold memberships and receive nothing. `net.core.optmem_max` limits how many
    /// each can hold, to some 400 or 2,300.
    sockets: Vec<Socket>,
    /// The memberships, by interface and group.
    joined: BTreeMap<(u32, Ipv6Addr), Membership>,
}

#[derive(Debug)]
struct Membership {
    /// The position of the membership's socket in [`Groups::sockets`].
    socket: usize,
    /// The number of VIPs that need the group.
    vips: u32,
}

impl Groups {
    /// Makes the interface with this index receive solicitations for an address. VIPs may share a
    /// group.
    pub fn join(&mut self, index: u32, vip: Ipv6Addr) -> Result<(), HostError> {
        let group = solicited_node(vip);
        if let Some(membership) = self.joined.get_mut(&(index, group)) {
            membership.vips += 1;
            return Ok(());
        }
        let explain = |error: io::Error| {
            HostError::raw("join", format!("the multicast group {group}"), errno(&error))
        };
        // Earlier sockets have room again after VIPs moved away. The last one usually has some.
        for (position, socket) in self.sockets.iter().enumerate().rev() {
            match socket.join_multicast_v6(&group, index) {
                Ok(()) => {
                    self.joined.insert((index, group), Membership { socket: position, vips: 1 });
                    return Ok(());
                }
                // This socket is full.
                Err(error) if matches!(errno(&error), libc::ENOMEM | libc::ENOBUFS) => {}
                Err(error) => return Err(explain(error)),
            }
        }
        let socket = Socket::new(Domain::IPV6, Type::DGRAM.cloexec(), None).map_err(explain)?;
        socket.join_multicast_v6(&group, index).map_err(explain)?;
        self.joined.insert((index, group), Membership { socket: self.sockets.len(), vips: 1 });
        self.sockets.push(socket);
        Ok(())
    }

    /// Undoes one `join`. A removed interface has no memberships any more.
    pub(crate) fn leave(&mut self, index: u32, vip: Ipv6Addr) {
        let group = solicited_node(vip);
        let Some(membership) = self.joined.get_mut(&(index, group)) else { return };
        membership.vips -= 1;
        if membership.vips == 0 {
            let _ = self.sockets[membership.socket].leave_multicast_v6(&group, index);
            self.joined.remove(&(index, group));
        }
    }
}
