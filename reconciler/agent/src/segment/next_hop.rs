//! The probe of a `nextHop` check: does a neighbour answer ARP or neighbour discovery?
//!
//! In: a next hop, a time limit. Out: success, or the reason of the failure. Not here: when a probe
//! runs (`programs::checks`).
//!
//! The request never comes from a VIP, so a node without a lease can send it. On an interface
//! without an own address it has no source (`anonymous_requests`). The reply also confirms the
//! kernel's entry for the neighbour, which a former owner could not renew there.

mod anonymous_requests;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::os::fd::AsFd as _;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::time::TimeSpec;

use super::packet::PacketSocket;
use crate::host::fence::Coverage;
use crate::host::netlink::{Interface, Netlink};
use crate::system::clock;
use crate::system::error::HostError;
use anonymous_requests::AnonymousRequests;
use rendezvip_announce::frames::{LocalInterface, request};
use rendezvip_manifest::check::NextHop;
use rendezvip_types::name::InterfaceName;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};
use rendezvip_wire::{arp, ndp};

/// Number of requests within the time limit, so that one lost frame fails no probe.
const REQUESTS: u32 = 2;

/// Accesses the state of the requests for a neighbour. It outlives a probe, and all checks of that
/// neighbour share it.
fn with_requests<T>(
    name: &InterfaceName,
    neighbour: IpAddr,
    access: impl FnOnce(&mut AnonymousRequests) -> T,
) -> T {
    static ALL: Mutex<BTreeMap<(InterfaceName, IpAddr), AnonymousRequests>> =
        Mutex::new(BTreeMap::new());
    let mut all = ALL.lock().unwrap_or_else(PoisonError::into_inner);
    access(all.entry((name.clone(), neighbour)).or_default())
}

/// Asks the next hop. Unless it is the default gateway, it must be on one of the `allowed`
/// interfaces.
pub fn ask(
    hop: &NextHop,
    limit: Duration,
    allowed: Option<&[InterfaceName]>,
) -> Result<(), String> {
    let (interface, neighbour) = find(hop)?;
    let name = &interface.name;
    if *hop != NextHop::Default && allowed.is_some_and(|allowed| !allowed.contains(name)) {
        return Err(format!("{name} is not in `allow.interfaces` of the node configuration"));
    }
    let mac = match interface.mac {
        Some(mac) if interface.running => mac,
        _ => {
            with_requests(name, neighbour, AnonymousRequests::lost_link);
            return Err(format!("{name} has no link, or is no Ethernet interface"));
        }
    };
    let source = source(&interface, neighbour);
    let explain = |error: HostError| error.message();
    let mut socket =
        PacketSocket::open(name, interface.index, Coverage::AllFrames).map_err(explain)?;
    for _ in 0..REQUESTS {
        if let Some(frame) = next_request(name, mac, source, neighbour) {
            socket.send(&[frame.to_bytes()]).map_err(explain)?;
        }
        if awaits_reply(&mut socket, name, neighbour, limit / REQUESTS).map_err(explain)? {
            return Ok(());
        }
    }
    Err(format!("{neighbour} does not answer on {name}"))
}

/// The request to send now from the interface with this name and MAC address, if any.
fn next_request(
    name: &InterfaceName,
    mac: MacAddr,
    source: IpAddr,
    neighbour: IpAddr,
) -> Option<Frame> {
    let mut frame = request(source, neighbour, None, &LocalInterface::with_mac(mac))?;
    if source.is_ipv4() && source.is_unspecified() {
        frame.destination =
            with_requests(name, neighbour, |requests| requests.next_destination(clock::now()))?;
    }
    Some(frame)
}

fn find(hop: &NextHop) -> Result<(Interface, IpAddr), String> {
    let mut netlink = Netlink::open().map_err(|error| error.message())?;
    let mut host = netlink.snapshot().map_err(|error| error.message())?;
    let (index, neighbour) = match hop {
        NextHop::Default => {
            netlink.default_gateways().first().copied().ok_or("this host has no default gateway")?
        }
        NextHop::Towards(address) => {
            let (index, gateway) = netlink
                .way_out(*address)
                .ok_or_else(|| format!("this host has no route to {address}"))?;
            (index, gateway.unwrap_or(*address))
        }
        NextHop::On(address, name) => (
            host.named(name.as_str())
                .ok_or_else(|| format!("this host has no interface {name}"))?
                .index,
            *address,
        ),
    };
    Ok((host.interfaces.remove(&index).ok_or("the interface is gone")?, neighbour))
}

/// An own address, from the neighbour's subnet if there is one, or else the unspecified address.
fn source(interface: &Interface, neighbour: IpAddr) -> IpAddr {
    let own = interface.addresses.values().filter(|it| !it.is_ours() && it.may_speak());
    let own = own.filter(|it| it.address.is_ipv4() == neighbour.is_ipv4());
    let best = own.max_by_key(|it| {
        ipnet::IpNet::new(it.address, it.prefix).is_ok_and(|net| net.contains(&neighbour))
    });
    let unspecified =
        if neighbour.is_ipv4() { IpAddr::from([0_u8; 4]) } else { IpAddr::from([0_u8; 16]) };
    best.map_or(unspecified, |it| it.address)
}

fn awaits_reply(
    socket: &mut PacketSocket,
    name: &InterfaceName,
    neighbour: IpAddr,
    patience: Duration,
) -> Result<bool, HostError> {
    let end = clock::now() + patience;
    while clock::now() < end {
        let left = TimeSpec::from_duration(end.since(clock::now()));
        let _ = ppoll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], Some(left), None);
        let body = socket.receive()?.map(Frame::parse).and_then(Result::ok).map(|frame| frame.body);
        if let Some(Body::Arp(arp)) = body
            && arp.sender_ip == neighbour
        {
            with_requests(name, neighbour, |requests| requests.saw_gateway(arp.sender_mac));
        }
        // A request of the neighbour would show only one direction.
        let replier = match body {
            Some(Body::Arp(it)) if it.operation == arp::Operation::Reply => {
                IpAddr::V4(it.sender_ip)
            }
            Some(Body::Ndp(ndp::Repr::Advertisement(it))) => IpAddr::V6(it.target),
            _ => continue,
        };
        if replier == neighbour {
            return Ok(true);
        }
    }
    Ok(false)
}
