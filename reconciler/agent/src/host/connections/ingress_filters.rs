//! Finds tc filters on the ingress of an interface. They see each packet before netfilter, and may
//! take it.

use libc::NETLINK_ROUTE;

use crate::host::netlink::tlv::Channel;

/// TC_H_MAKE(TC_H_CLSACT, TC_H_MIN_INGRESS). The queueing discipline `ingress` accepts it too.
const INGRESS: u32 = 0xffff_fff2;

/// Whether the kernel lists a filter. It does not list programs that are attached by tcx or XDP.
pub(crate) fn exist_on(interface: u32) -> bool {
    let Ok(mut channel) = Channel::open(NETLINK_ROUTE) else { return false };
    // struct tcmsg: family, interface, handle, parent, info.
    let request = [0, interface, 0, INGRESS, 0].map(u32::to_ne_bytes).concat();
    let mut has_filter = false;
    let _ = channel.list(libc::RTM_GETTFILTER, &request, |_| has_filter = true);
    has_filter
}
