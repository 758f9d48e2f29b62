//! Round trips to the peers, where no daemon measures them.
//!
//! In: the peers' addresses. Out: [`RoundTripStats`] for each, by ICMP echo (RFC 792, RFC 4443):
//! twenty requests, 50 ms apart. Not here: the measurements of a daemon's heartbeats
//! (`round_trips`).

use std::io::{self, Read as _};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, ppoll};
use nix::sys::time::TimeSpec;
use socket2::{Domain, Protocol, Socket, Type};

use crate::segment::round_trips::RoundTripStats;
use crate::system::clock;
use pnet_packet::util::checksum;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::micros;

const REQUESTS: u16 = 20;
const INTERVAL: Duration = Duration::from_millis(50);

/// Sends several rounds of echo requests to all peers. Fails if this user may not send them.
pub fn ask(peers: &[(NodeName, IpAddr)]) -> Result<Vec<RoundTripStats>, String> {
    // The first type needs no capability, but a group in net.ipv4.ping_group_range. By default not
    // even root's group is in it.
    ask_by(&[Type::DGRAM, Type::RAW], peers)
}

fn ask_by(kinds: &[Type], peers: &[(NodeName, IpAddr)]) -> Result<Vec<RoundTripStats>, String> {
    if peers.is_empty() {
        return Ok(Vec::new());
    }
    let open = |address: IpAddr| {
        let mut tried = kinds.iter().map(|kind| open(*kind, address));
        tried.find(Result::is_ok).unwrap_or_else(|| open(kinds[0], address))
    };
    let sockets: Vec<io::Result<Socket>> =
        peers.iter().map(|(_, address)| open(*address)).collect();
    if let Some(Err(error)) = sockets.first()
        && sockets.iter().all(Result::is_err)
    {
        return Err(format!("no echo request can be sent: {error} (net.ipv4.ping_group_range)"));
    }
    let mut samples = vec![Vec::new(); peers.len()];
    for sequence in 0..REQUESTS {
        let end = clock::now() + INTERVAL;
        let mut waiting = Vec::new();
        for (index, socket) in sockets.iter().enumerate() {
            let Ok(socket) = socket else { continue };
            let request = request(peers[index].1, sequence);
            let sent = clock::now();
            if socket.send(&request).is_ok() {
                waiting.push((index, socket, request, sent));
            }
        }
        while clock::now() < end {
            let mut sockets: Vec<PollFd<'_>> = waiting
                .iter()
                .map(|(_, socket, ..)| PollFd::new(socket.as_fd(), PollFlags::POLLIN))
                .collect();
            let _ =
                ppoll(&mut sockets, Some(TimeSpec::from_duration(end.since(clock::now()))), None);
            let now = clock::now();
            waiting.retain(|&(index, mut socket, request, sent)| {
                let mut buffer = [0; 128];
                match socket.read(&mut buffer) {
                    Ok(length) if answers(&buffer[..length], &request) => {
                        samples[index].push(micros(now.since(sent)))
                    }
                    // Another packet, or a late answer to an earlier request.
                    Ok(_) => return true,
                    Err(error) => return error.kind() == io::ErrorKind::WouldBlock,
                }
                false
            });
        }
    }
    let trip = |((name, _), samples): (&(NodeName, IpAddr), Vec<u64>)| {
        RoundTripStats::of(name.clone(), &samples, usize::from(REQUESTS) - samples.len())
    };
    Ok(peers.iter().zip(samples).map(trip).collect())
}

fn open(kind: Type, address: IpAddr) -> io::Result<Socket> {
    let (domain, protocol) = match address {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
    };
    let socket = Socket::new(domain, kind, Some(protocol))?;
    socket.set_nonblocking(true)?;
    socket.connect(&SocketAddr::new(address, 0).into())?;
    Ok(socket)
}

/// Builds an echo request: type, code, checksum, identifier, sequence and this process's ID. The
/// kernel fills in the checksum, except on raw IPv4 sockets.
fn request(to: IpAddr, sequence: u16) -> [u8; 64] {
    let mut request = [0; 64];
    request[0] = if to.is_ipv4() { 8 } else { 128 };
    request[6..8].copy_from_slice(&sequence.to_be_bytes());
    request[8..12].copy_from_slice(&std::process::id().to_be_bytes());
    let sum = checksum(&request, 1);
    request[2..4].copy_from_slice(&sum.to_be_bytes());
    request
}

/// Whether a packet answers this request. A raw IPv4 socket also receives the IP header, and the
/// answers to other programs.
fn answers(packet: &[u8], request: &[u8; 64]) -> bool {
    let Some((_, answer)) = packet.split_last_chunk::<64>() else { return false };
    answer[0] == if request[0] == 8 { 0 } else { 129 } && answer[6..] == request[6..]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(name: &str, address: &str) -> (NodeName, IpAddr) {
        (NodeName::new(name).unwrap(), address.parse().unwrap())
    }

    #[test]
    fn localhost_answers_both_socket_types() {
        for kind in [Type::DGRAM, Type::RAW] {
            match ask_by(&[kind], &[peer("me", "127.0.0.1")]) {
                Ok(round_trips) => {
                    assert_eq!(
                        (round_trips[0].samples, round_trips[0].lost),
                        (usize::from(REQUESTS), 0)
                    )
                }
                Err(why) => assert!(why.contains("ping_group_range"), "{why}"),
            }
        }
    }
}
