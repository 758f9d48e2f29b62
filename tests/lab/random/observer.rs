//! Asks for each VIP on each host's own switch port, and records the port of each reply. Neither a
//! partition nor a virtual MAC address can hide a second owner that way.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::AsRawFd as _;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::socket::{LinkAddr, MsgFlags, recvfrom, sendto};
use rendezvip_lab::frame::{Asker, Form, claim, question};
use rendezvip_stage::segment::Segment;
use socket2::{Domain, SockFilter, Socket, Type};

use crate::script::{HOSTS, Host};

pub(crate) const INTERVAL: Duration = Duration::from_millis(100);

/// The replies to one request for each VIP on each port.
#[derive(Debug)]
pub(crate) struct Round {
    pub at: jiff::Timestamp,
    pub replies: BTreeMap<IpAddr, BTreeSet<Host>>,
    /// The observer itself had to wait for a CPU, so a missing reply proves nothing.
    pub was_late: bool,
}

impl Round {
    pub(crate) fn owners(&self, vip: IpAddr) -> Vec<Host> {
        self.replies.get(&vip).into_iter().flatten().copied().collect()
    }
}

#[derive(Default)]
struct Shared {
    ports: BTreeMap<Host, LinkAddr>,
    rounds: Vec<Round>,
}

/// Observes until it is dropped.
pub(crate) struct Observer(Arc<Mutex<Shared>>);

impl Observer {
    pub(crate) fn start(segment: &Segment, vips: BTreeSet<IpAddr>) -> Self {
        let socket = segment.switch().run(open_socket);
        let mut requests = Vec::new();
        for address in segment.bystander_addresses() {
            let asker = Asker { mac: Segment::bystander_mac(), address };
            requests.extend(vips.iter().filter_map(|vip| question(asker, *vip, None)));
        }
        let observer = Self(Arc::default());
        observer.find_ports(segment);
        let shared = Arc::downgrade(&observer.0);
        thread::spawn(move || {
            while let Some(shared) = shared.upgrade() {
                let ports = shared.lock().unwrap().ports.clone();
                let mut round = ask(&socket, &ports, &requests);
                round.replies.retain(|address, _| vips.contains(address));
                shared.lock().unwrap().rounds.push(round);
            }
        });
        observer
    }

    /// Looks the ports up again. A host that boots gets a new one.
    pub(crate) fn find_ports(&self, segment: &Segment) {
        let interfaces: BTreeMap<String, LinkAddr> = segment.switch().run(|| {
            let all = nix::ifaddrs::getifaddrs().unwrap();
            all.filter_map(|it| Some((it.interface_name, *it.address?.as_link_addr()?))).collect()
        });
        self.0.lock().unwrap().ports =
            HOSTS.map(|host| (host, interfaces[&segment.node(host).port()])).into();
    }

    /// The rounds since the last call.
    pub(crate) fn take_rounds(&self) -> Vec<Round> {
        std::mem::take(&mut self.0.lock().unwrap().rounds)
    }
}

/// Opens a packet socket for the ARP and ICMPv6 frames that enter any port. Other frames could fill
/// the small buffer that an ordinary user gets.
fn open_socket() -> Socket {
    use libc::{BPF_ABS, BPF_B, BPF_H, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET};
    const LOAD_BYTE: u16 = (BPF_LD | BPF_B | BPF_ABS) as u16;
    const LOAD_TWO_BYTES: u16 = (BPF_LD | BPF_H | BPF_ABS) as u16;
    /// Skips the first number of instructions if the value is equal, and otherwise the second.
    const COMPARE: u16 = (BPF_JMP | BPF_JEQ) as u16;
    const KEEP_BYTES: u16 = BPF_RET as u16;
    const PACKET_TYPE: u32 = (libc::SKF_AD_OFF + libc::SKF_AD_PKTTYPE) as u32;
    const ETHER_TYPE: u32 = 12;
    const IPV6_NEXT_HEADER: u32 = 20;
    let filter = [
        SockFilter::new(LOAD_BYTE, 0, 0, PACKET_TYPE),
        SockFilter::new(COMPARE, 5, 0, libc::PACKET_OUTGOING.into()),
        SockFilter::new(LOAD_TWO_BYTES, 0, 0, ETHER_TYPE),
        SockFilter::new(COMPARE, 2, 0, libc::ETH_P_ARP as u32),
        SockFilter::new(LOAD_BYTE, 0, 0, IPV6_NEXT_HEADER),
        SockFilter::new(COMPARE, 0, 1, libc::IPPROTO_ICMPV6 as u32),
        SockFilter::new(KEEP_BYTES, 0, 0, u32::MAX),
        SockFilter::new(KEEP_BYTES, 0, 0, 0),
    ];
    let all = i32::from((libc::ETH_P_ALL as u16).to_be());
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), Some(all.into())).unwrap();
    socket.attach_filter(&filter).unwrap();
    socket
}

fn ask(socket: &Socket, ports: &BTreeMap<Host, LinkAddr>, requests: &[Vec<u8>]) -> Round {
    let began = Instant::now();
    for request in requests {
        for port in ports.values() {
            // The port of a host without power or cable refuses the frame.
            let _ = sendto(socket.as_raw_fd(), request, port, MsgFlags::empty());
        }
    }
    thread::sleep(INTERVAL);
    let mut round = Round {
        at: jiff::Timestamp::now(),
        replies: BTreeMap::new(),
        was_late: began.elapsed() > INTERVAL * 2,
    };
    let mut frame = [0; 256];
    while let Ok((length, Some(from))) = recvfrom::<LinkAddr>(socket.as_raw_fd(), &mut frame) {
        if let Some((host, _)) = ports.iter().find(|(_, port)| port.ifindex() == from.ifindex())
            && let Some(reply) = claim(&frame[..length])
            && reply.form == Form::Answer
        {
            round.replies.entry(reply.address).or_default().insert(host);
        }
    }
    round
}
