//! Describes an interface for the fence and the address worker, without its addresses, of which it
//! may have thousands.

use std::net::{IpAddr, Ipv6Addr};

use super::Interface;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

/// An interface that can carry VIPs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Device {
    /// The interface's name. The fence follows the name, not the index.
    pub name: InterfaceName,
    /// The interface's index, which tells a recreated device from the old one. Before Linux 6.16
    /// the kernel deletes a chain with its device, and the new device has none.
    pub index: u32,
    /// An IPv6 address of the node itself on this interface, preferably link-local. Solicitations
    /// from a VIP that is not held get it as their source, so that lingering traffic continues and
    /// announces nothing. Without such an address they are dropped.
    pub own6: Option<Ipv6Addr>,
    /// Whether the interface has a link-local address that is ready for use. Without one the kernel
    /// sends no solicitation on behalf of an address that is not on the interface (ndisc_send_ns),
    /// and tries again only a second later.
    pub asks_for_neighbours: bool,
}

impl Device {
    /// A device of which only the name is known.
    pub const fn named(name: InterfaceName) -> Self {
        Self { name, index: 0, own6: None, asks_for_neighbours: false }
    }

    /// The device of this interface.
    pub fn of(interface: &Interface) -> Self {
        const NOT_READY: u32 =
            libc::IFA_F_TENTATIVE | libc::IFA_F_OPTIMISTIC | libc::IFA_F_DADFAILED;
        let mut own = Vec::new();
        let mut asks_for_neighbours = false;
        for address in interface.addresses.values() {
            let IpAddr::V6(v6) = address.address else { continue };
            if !v6.is_loopback() && !address.is_ours() && !address.is_duplicate() {
                own.push(v6);
            }
            if v6.is_unicast_link_local() && address.flags & NOT_READY == 0 {
                asks_for_neighbours = true;
            }
        }
        let own6 = own.into_iter().max_by_key(Ipv6Addr::is_unicast_link_local);
        Self { name: interface.name.clone(), index: interface.index, own6, asks_for_neighbours }
    }

    /// Whether the host can answer clients of a VIP that has a local route, but no address yet. A
    /// route on `lo` accepts nothing for a link-local address.
    pub(in crate::host) const fn answers_by_route(&self, vip: Vip) -> bool {
        vip.is_ipv4() || (self.asks_for_neighbours && !vip.is_link_local())
    }
}
