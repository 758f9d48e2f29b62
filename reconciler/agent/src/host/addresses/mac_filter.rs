//! Adds virtual MAC addresses to the unicast filters of the network cards. They are memberships of
//! a packet socket, so they end with the daemon.
//!
//! The kernel passes each address down to the cards below a VLAN or a bond. A card without a
//! filter, or a bridge, becomes promiscuous. Each change waits for the kernel's lock over all
//! interfaces, so the event loop must not call this module.
#![expect(unsafe_code, reason = "no crate wraps the options of packet sockets")]

use std::collections::BTreeSet;
use std::io;
use std::os::fd::AsRawFd as _;

use socket2::{Domain, Socket, Type};

use rendezvip_types::drift::Comparison;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::vrrp;

/// include/uapi/linux/if_packet.h
const PACKET_MR_MULTICAST: u16 = 0;
const PACKET_MR_UNICAST: u16 = 3;

/// The addresses that this daemon has added.
#[derive(Debug, Default)]
pub(crate) struct MacFilter {
    /// The socket receives nothing, because it has no protocol.
    socket: Option<Socket>,
    added: BTreeSet<(u32, MacAddr)>,
}

impl MacFilter {
    /// Makes the interfaces with these indices receive frames for exactly these addresses, and the
    /// advertisements of VRRP routers that may use one of them. Returns the first refusal.
    pub(crate) fn follow(&mut self, wanted: &BTreeSet<(u32, MacAddr)>) -> Comparison {
        let wanted = &with_vrrp_groups(wanted);
        for (index, mac) in &self.added - wanted {
            // The membership may have ended with its interface.
            let _ = self.change(libc::PACKET_DROP_MEMBERSHIP, index, mac);
            self.added.remove(&(index, mac));
        }
        let mut result = Ok(());
        for (index, mac) in wanted - &self.added {
            match self.change(libc::PACKET_ADD_MEMBERSHIP, index, mac) {
                Ok(()) => {
                    self.added.insert((index, mac));
                }
                Err(error) if result.is_ok() => {
                    result = Err(format!("cannot receive frames for {mac}: {error}"));
                }
                Err(_) => {}
            }
        }
        result
    }

    fn change(&mut self, option: libc::c_int, index: u32, mac: MacAddr) -> io::Result<()> {
        let socket = match &mut self.socket {
            Some(socket) => socket,
            none => none.insert(Socket::new(Domain::PACKET, Type::RAW.cloexec(), None)?),
        };
        let mr_type = if mac.is_multicast() { PACKET_MR_MULTICAST } else { PACKET_MR_UNICAST };
        let mut mr_address = [0; 8];
        mr_address[..6].copy_from_slice(&mac.0);
        let request =
            libc::packet_mreq { mr_ifindex: index.cast_signed(), mr_type, mr_alen: 6, mr_address };
        let length = size_of_val(&request) as libc::socklen_t;
        // SAFETY: the pointer is to a value that lives through the call, and the length is its own.
        let answer = unsafe {
            libc::setsockopt(
                socket.as_raw_fd(),
                libc::SOL_PACKET,
                option,
                (&raw const request).cast(),
                length,
            )
        };
        if answer == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

fn with_vrrp_groups(addresses: &BTreeSet<(u32, MacAddr)>) -> BTreeSet<(u32, MacAddr)> {
    let mut all = addresses.clone();
    for (index, mac) in addresses {
        if mac.0.starts_with(&vrrp::PREFIX) {
            all.extend(vrrp::GROUPS.map(|group| (*index, group)));
        }
    }
    all
}
