//! The fence and the packet port, with real frames on a veth pair: `va` is the node's, `vb` a
//! client's.

use std::net::{Ipv4Addr, Ipv6Addr};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::{Duration, Instant};

use nix::poll::{PollFd, PollFlags, poll};
use rendezvip_agent::host::fence::{Coverage, Fence, Protection};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::host::netlink::{Edit, Netlink, prepare_interface};
use rendezvip_agent::segment::outbox::Outbox;
use rendezvip_agent::segment::packet::{PacketSocket, Sent};
use rendezvip_agent::system::clock::{self, LeaseEnd};
use rendezvip_engine::host::HostState;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time;
use rendezvip_types::vip::Vip;
use rendezvip_wire::arp;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};
use rendezvip_wire::ndp::{self, ALL_NODES, Advertisement, Solicitation};

use crate::needs;
use crate::support::namespace::{host, ip, veth, vip, within};

const VIP4: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 100);
const VIP6: Ipv6Addr = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0x100);
const CLIENT4: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 200);
const CLIENT6: Ipv6Addr = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, 0x200);
/// No interface in this namespace has this address, so the kernel does not answer for the client.
const CLIENT_MAC: MacAddr = MacAddr([2, 0, 0, 0, 2, 0]);

/// Both ends of the pair, and the sockets of the node.
struct Segment {
    interface: u32,
    node_mac: MacAddr,
    own6: Ipv6Addr,
    node: PacketSocket,
    client: PacketSocket,
    netlink: Netlink,
    fence: Fence,
    state: HostState,
}

fn vips() -> [Vip; 2] {
    [vip("10.99.0.100"), vip("fd99::100")]
}

impl Segment {
    /// `va` has the VIPs, which are guarded and held, but there is no lease yet.
    fn new() -> Self {
        Self::with(Coverage::AllFrames)
    }

    /// The same with a fence that covers these frames, or on a kernel without egress hooks the own
    /// ones.
    fn with(coverage: Coverage) -> Self {
        // Duplicate address detection would take up to two seconds.
        std::fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0").unwrap();
        // The kernel must not use the client's end.
        let interface = veth();
        std::fs::write("/proc/sys/net/ipv6/conf/vb/disable_ipv6", "1").unwrap();
        std::fs::write("/proc/sys/net/ipv4/conf/vb/arp_ignore", "8").unwrap();
        let [va, vb] = ["va", "vb"].map(|name| InterfaceName::new(name).unwrap());
        prepare_interface(&va, false).unwrap();
        let mut netlink = Netlink::open().unwrap();
        // The link-local and solicited-node groups exist a moment after the carrier.
        let until = Instant::now() + Duration::from_secs(10);
        let own6 = loop {
            match Device::of(&netlink.snapshot().unwrap().interfaces[&interface]).own6 {
                Some(own6) if !is_tentative(own6) => break own6,
                _ => assert!(Instant::now() < until, "no link-local address"),
            }
            std::thread::sleep(Duration::from_millis(20));
        };
        let snapshot = netlink.snapshot().unwrap();
        let node_mac = snapshot.interfaces[&interface].mac.unwrap();
        let mut fence = Fence::open_as(Protection::Owned, coverage).unwrap();
        fence
            .interfaces(&[Device {
                index: interface,
                own6: Some(own6),
                ..Device::named(va.clone())
            }])
            .unwrap();
        let state = host(&vips(), &vips(), Duration::ZERO);
        fence.follow(&state).unwrap();
        assert_eq!(netlink.apply(&vips().map(|vip| Edit::Add { vip, interface })), []);
        await_group();
        let node = PacketSocket::open(&va, interface, fence.coverage()).unwrap();
        let client =
            PacketSocket::open(&vb, snapshot.named("vb").unwrap().index, Coverage::AllFrames)
                .unwrap();
        Self { interface, node_mac, own6, node, client, netlink, fence, state }
    }

    /// The node may answer for a minute.
    fn leased() -> Self {
        let mut segment = Self::new();
        segment.lease(Duration::from_secs(60));
        segment
    }

    fn lease(&mut self, length: Duration) -> time::Instant {
        let until = clock::now() + length;
        self.change(|state| state.lease = Some(until));
        until
    }

    /// Takes the fence to another state.
    fn change(&mut self, change: impl FnOnce(&mut HostState)) {
        change(&mut self.state);
        self.fence.follow(&self.state).unwrap();
    }

    fn serve(&mut self, vips: &[Vip]) {
        self.change(|state| state.vips = host(&[], vips, Duration::ZERO).vips);
    }

    /// Sends a frame from the client. Returns the frames that arrive within `patience`, up to the
    /// first that `wanted` accepts.
    fn ask(
        &mut self,
        frame: &[u8],
        patience: Duration,
        wanted: impl Fn(&Body) -> bool,
    ) -> Option<Frame> {
        while self.client.receive().unwrap().is_some() {}
        assert_eq!(self.client.send(&[frame]).unwrap().sent, 1);
        self.hear(patience, wanted)
    }

    fn hear(&mut self, patience: Duration, wanted: impl Fn(&Body) -> bool) -> Option<Frame> {
        let until = Instant::now() + patience;
        loop {
            while let Some(bytes) = self.client.receive().unwrap() {
                match Frame::parse(bytes) {
                    Ok(frame) if wanted(&frame.body) => return Some(frame),
                    _ => {}
                }
            }
            if Instant::now() >= until {
                return None;
            }
            std::thread::sleep(Duration::from_micros(50));
        }
    }

    fn who_has(&mut self, patience: Duration) -> [bool; 2] {
        let request = who_has(VIP4);
        let solicitation = solicit(VIP6);
        [
            self.ask(&request, patience, |body| matches!(body, Body::Arp(arp) if arp.sender_ip == VIP4)).is_some(),
            self.ask(
                &solicitation,
                patience,
                |body| matches!(body, Body::Ndp(ndp::Repr::Advertisement(said)) if said.target == VIP6),
            )
            .is_some(),
        ]
    }
}

/// The kernel joins the solicited-node group of a new address some milliseconds later, in a work
/// queue. Until then it receives no multicast solicitation. A neighbour repeats its question after
/// a second, but these tests ask only once.
fn await_group() {
    let added = Instant::now();
    while !std::fs::read_to_string("/proc/net/igmp6")
        .unwrap()
        .contains("ff0200000000000000000001ff000100")
    {
        assert!(
            added.elapsed() < Duration::from_secs(10),
            "the solicited-node group of the VIP is not joined"
        );
    }
}

fn is_tentative(own6: Ipv6Addr) -> bool {
    // The kernel answers for an address, and accepts binds to it, once it is no longer tentative.
    let index = nix::net::if_::if_nametoindex("va").unwrap();
    std::net::UdpSocket::bind(std::net::SocketAddrV6::new(own6, 0, 0, index)).is_err()
}

fn arp(destination: MacAddr, source: MacAddr, repr: arp::Repr) -> Vec<u8> {
    Frame { destination, source, body: Body::Arp(repr) }.to_bytes()
}

fn who_has(target: Ipv4Addr) -> Vec<u8> {
    let operation = arp::Operation::Request;
    let (sender_mac, sender_ip, target_mac) = (CLIENT_MAC, CLIENT4, MacAddr::ZERO);
    arp(
        MacAddr::BROADCAST,
        CLIENT_MAC,
        arp::Repr { operation, sender_mac, sender_ip, target_mac, target_ip: target },
    )
}

fn solicit(target: Ipv6Addr) -> Vec<u8> {
    let destination = ndp::solicited_node(target);
    let body = Solicitation { source: CLIENT6, destination, target, source_mac: Some(CLIENT_MAC) };
    Frame {
        destination: ndp::multicast_mac(destination),
        source: CLIENT_MAC,
        body: Body::Ndp(ndp::Repr::Solicitation(body)),
    }
    .to_bytes()
}

/// A gratuitous ARP request and an unsolicited advertisement, as an owner announces a VIP.
fn announcements(mac: MacAddr) -> [Vec<u8>; 2] {
    let operation = arp::Operation::Request;
    let (sender_mac, target_mac) = (mac, MacAddr::ZERO);
    let body = Advertisement {
        source: VIP6,
        destination: ALL_NODES,
        target: VIP6,
        target_mac: Some(mac),
        router: false,
        solicited: false,
        overrides: true,
    };
    [
        arp(
            MacAddr::BROADCAST,
            mac,
            arp::Repr { operation, sender_mac, sender_ip: VIP4, target_mac, target_ip: VIP4 },
        ),
        Frame {
            destination: ndp::multicast_mac(ALL_NODES),
            source: mac,
            body: Body::Ndp(ndp::Repr::Advertisement(body)),
        }
        .to_bytes(),
    ]
}

/// The end of a lease is a time of the wall clock. Elements of the set expire by themselves. This
/// lease is an interval; `leases::timer_bounds_a_clock_step_back` shows the same for slots.
#[test]
fn clock_set_back_extends_no_lease() {
    within(|| {
        let mut segment = Segment::with(Coverage::OwnFrames);
        segment.fence.clock = |until| {
            let end = clock::lease_end(until)?;
            Some(LeaseEnd { realtime_ns: end.realtime_ns + 3_600_000_000_000, ..end })
        };
        segment.lease(Duration::from_secs(1));
        assert_eq!(segment.who_has(Duration::from_millis(100)), [true, true]);
        std::thread::sleep(Duration::from_millis(1_500));
        assert_eq!(segment.who_has(Duration::from_millis(100)), [false, false]);
    });
}

#[test]
fn answers_end_with_the_lease() {
    within(|| answers_end(Coverage::AllFrames));
}

#[test]
fn answers_end_without_egress_hooks() {
    within(|| answers_end(Coverage::OwnFrames));
}

fn answers_end(coverage: Coverage) {
    let mut segment = Segment::with(coverage);
    let length = Duration::from_millis(160);
    let start = clock::now();
    let mut until = segment.lease(length);
    let (mut within, mut after, mut lapses, mut renewed) = (0, 0, 0, start);
    while clock::now().since(start) < Duration::from_millis(1_400) {
        // The lease is renewed every 100 ms for a second. Then the daemon hangs.
        let now = clock::now();
        if now.since(start) < Duration::from_secs(1)
            && now.since(renewed) >= Duration::from_millis(100)
        {
            renewed = now;
            if now >= until {
                lapses += 1; // The machine stalled for 60 ms.
            }
            until = segment.lease(length);
        }
        let before = clock::now();
        let leased = before < until;
        let answers = segment.who_has(if leased {
            Duration::from_millis(100)
        } else {
            Duration::from_millis(5)
        });
        if clock::now() < until {
            within += 1;
            assert_eq!(answers, [true, true], "asked and waited within the lease, {within}");
        }
        if !leased {
            after += 1;
            assert_eq!(answers, [false, false], "asked {:?} after the end", before.since(until));
        }
    }
    assert!(within > 50 && after >= 5, "{within} within, {after} after, {lapses} lapses");
}

#[test]
fn available_vips_have_own_lease() {
    within(|| {
        let mut segment = Segment::new();
        let ([v4, v6], patience, long) =
            (vips(), Duration::from_millis(100), Duration::from_secs(30));
        let end = |length: Duration| Some(clock::now() + length);
        segment
            .change(|state| (state.alone, state.may_be_alone) = (end(long), Arc::new([v4].into())));
        assert_eq!(
            segment.who_has(patience),
            [true, false],
            "of two that are held one may be served alone"
        );
        segment.fence.rebuild().unwrap();
        assert_eq!(segment.who_has(patience), [true, false], "made anew");
        segment.change(|state| state.may_be_alone = Arc::new([v6].into()));
        assert_eq!(segment.who_has(patience), [false, true]);
        segment.serve(&[v4]);
        assert_eq!(
            segment.who_has(patience),
            [false, false],
            "what is not held is not answered for"
        );
        segment.serve(&vips());
        segment.lease(long);
        assert_eq!(segment.who_has(patience), [true, true], "the lease counts for both");
        let until = clock::now() + Duration::from_millis(200);
        segment.change(|state| (state.lease, state.alone) = (None, Some(until)));
        std::thread::sleep(until.since(clock::now()));
        assert_eq!(segment.who_has(patience), [false, false], "it ends by itself");
        segment.change(|state| state.alone = end(long));
        drop(segment.fence);
        segment.fence = Fence::open().unwrap();
        segment.change(|state| state.alone = None);
        assert_eq!(segment.who_has(patience), [false, false], "and with the daemon's life");
    });
}

#[test]
fn fence_filters_packet_sockets() {
    within(|| filters_packet_sockets(Coverage::AllFrames));
}

#[test]
fn loopback_filters_packet_sockets() {
    within(|| filters_packet_sockets(Coverage::OwnFrames));
}

fn filters_packet_sockets(coverage: Coverage) {
    let mut segment = Segment::with(coverage);
    // A frame that goes by way of `lo` counts as sent.
    let answer = |sent, dropped: &[usize]| match segment.fence.coverage() {
        Coverage::AllFrames => Sent { sent, dropped: dropped.to_vec(), left: 0 },
        Coverage::OwnFrames => Sent { sent: sent + dropped.len(), ..Sent::default() },
    };
    let (open, closed) = (answer(5, &[]), answer(2, &[1, 2, 4]));
    let [request, advertisement] = announcements(segment.node_mac);
    // The fence reads only the type and the source of a router advertisement.
    let mut of_router = advertisement.clone();
    of_router[54] = 134;
    let own = arp(
        MacAddr::BROADCAST,
        segment.node_mac,
        arp::Repr {
            operation: arp::Operation::Request,
            sender_mac: segment.node_mac,
            sender_ip: Ipv4Addr::new(10, 99, 0, 10),
            target_mac: MacAddr::ZERO,
            target_ip: CLIENT4,
        },
    );
    let batch = [&own, &request, &advertisement, &own, &of_router];
    assert_eq!(segment.node.send(&batch).unwrap(), closed);
    segment.lease(Duration::from_secs(60));
    assert_eq!(segment.node.send(&batch).unwrap(), open);
    segment.fence.close().unwrap();
    assert_eq!(segment.node.send(&batch).unwrap(), closed);
    // The frames arrive in order, without those that the fence dropped.
    let mut senders = Vec::new();
    while let Some(frame) = segment.hear(Duration::from_millis(20), |_| true) {
        senders.push(match frame.body {
            Body::Arp(arp) => arp.sender_ip.to_string(),
            Body::Ndp(ndp::Repr::Advertisement(said)) => said.target.to_string(),
            Body::Ndp(_) | Body::Echo(_) => continue,
        });
    }
    assert_eq!(
        senders,
        [
            "10.99.0.10",
            "10.99.0.10",
            "10.99.0.10",
            "10.99.0.100",
            "fd99::100",
            "10.99.0.10",
            "10.99.0.10",
            "10.99.0.10"
        ]
    );
    // Kernels before late 2026 place the network header of these frames four bytes too late.
    if segment.fence.coverage() == Coverage::AllFrames
        && let Some(index) = tagged_interface()
    {
        let name = InterfaceName::new("tagged").unwrap();
        let socket = PacketSocket::open(&name, index, Coverage::AllFrames).unwrap();
        segment.fence.interfaces(&[Device { index, ..Device::named(name) }]).unwrap();
        let batch = [&request, &advertisement];
        assert_eq!(socket.send(&batch).unwrap(), Sent { sent: 0, dropped: vec![0, 1], left: 0 });
        segment.lease(Duration::from_secs(60));
        assert_eq!(socket.send(&batch).unwrap(), Sent { sent: 2, dropped: Vec::new(), left: 0 });
        println!("the fence filters frames with a VLAN tag as well");
    }
}

/// Adds a VLAN over a device that leaves the tag to it, as the card of a virtual machine does.
/// Returns its index, or None on a kernel without such devices; `tests/kernels/run` has one with
/// them.
fn tagged_interface() -> Option<u32> {
    let add = |line: &str| {
        let mut command = std::process::Command::new("ip");
        command.args(line.split_whitespace()).output().is_ok_and(|output| output.status.success())
    };
    let lines = [
        "link add card type dummy",
        "link add link card name tagged type vlan id 7",
        "link set card up",
        "link set tagged up",
    ];
    lines.into_iter().all(add).then(|| nix::net::if_::if_nametoindex("tagged").unwrap())
}

#[test]
fn thousands_of_announcements_fit_one_batch() {
    within(|| {
        let segment = Segment::leased();
        let frames = vec![announcements(segment.node_mac)[0].clone(); 3_333];
        let mut sent = 0;
        while sent < frames.len() {
            let outcome = segment.node.send(&frames[sent..]).unwrap();
            assert!(outcome.dropped.is_empty());
            sent += outcome.sent;
        }
    });
}

#[test]
fn full_interface_sends_the_rest_later() {
    within(|| {
        // A frame takes 84 us. The capacity of the socket's buffer depends on the kernel
        // (net.core.wmem_max).
        let mut segment = Segment::leased();
        let Some(tc) = needs::program("iproute2", "tc") else { return };
        let mut tc = std::process::Command::new(tc);
        tc.args("qdisc add dev va root tbf rate 4mbit burst 2kb limit 10mb".split(' '));
        let output = tc.output().unwrap();
        if !output.status.success() {
            return needs::skip(String::from_utf8_lossy(&output.stderr).trim_end());
        }
        let frame = announcements(segment.node_mac)[0].clone();
        let speaks = |body: &Body| matches!(body, Body::Arp(arp) if arp.sender_ip == VIP4);
        let (mut outbox, mut told, mut sent, mut heard) = (Outbox::default(), 0, 0, 0);
        let until = Instant::now() + Duration::from_secs(20);
        let mut full = false;
        while !full || heard < told {
            assert!(Instant::now() < until, "{sent} of {told} sent, {heard} heard, full: {full}");
            let mut fds = [PollFd::new(segment.node.as_fd(), PollFlags::POLLOUT)];
            let more = if full { 0 } else { 1_000 };
            if !full || outbox.wants_room() && poll(&mut fds, 1_u16) == Ok(1) {
                let frames = vec![frame.clone(); more];
                sent +=
                    outbox.send(clock::now(), frames, |frames| segment.node.send(frames)).unwrap();
            }
            told += more;
            full |= outbox.wants_room();
            while segment.hear(Duration::ZERO, speaks).is_some() {
                heard += 1;
            }
        }
        assert_eq!((sent, outbox.wants_room()), (told, false));
    });
}

/// Sends an echo request from the client to the VIP. Returns whether a reply arrived. Answers the
/// node's requests for the client's MAC address, and records their sources.
fn ping(segment: &mut Segment, v6: bool, askers: &mut Vec<String>) -> bool {
    let mut wide = socket2::Socket::new(
        socket2::Domain::PACKET,
        socket2::Type::RAW.nonblocking(),
        Some(socket2::Protocol::from(i32::from(3_u16.to_be()))),
    )
    .unwrap();
    let echo = if v6 { echo6(segment.node_mac) } else { echo4(segment.node_mac) };
    assert_eq!(segment.client.send(&[echo]).unwrap().sent, 1);
    let until = Instant::now() + Duration::from_secs(2);
    let mut replied = false;
    let mut bytes = [0; 2_048];
    while Instant::now() < until && !replied {
        while let Some(said) = segment.client.receive().unwrap() {
            let Ok(frame) = Frame::parse(said) else { continue };
            match frame.body {
                Body::Arp(asked) if asked.target_ip == CLIENT4 => {
                    askers.push(asked.sender_ip.to_string());
                    let (operation, sender_mac, sender_ip) =
                        (arp::Operation::Reply, CLIENT_MAC, CLIENT4);
                    let (target_mac, target_ip) = (asked.sender_mac, asked.sender_ip);
                    let answer =
                        arp::Repr { operation, sender_mac, sender_ip, target_mac, target_ip };
                    segment.client.send(&[arp(asked.sender_mac, CLIENT_MAC, answer)]).unwrap();
                }
                Body::Ndp(ndp::Repr::Solicitation(asked)) if asked.target == CLIENT6 => {
                    askers.push(asked.source.to_string());
                    let answer = Advertisement {
                        source: CLIENT6,
                        destination: asked.source,
                        target: CLIENT6,
                        target_mac: Some(CLIENT_MAC),
                        router: false,
                        solicited: true,
                        overrides: true,
                    };
                    let body = Body::Ndp(ndp::Repr::Advertisement(answer));
                    let frame = Frame { destination: frame.source, source: CLIENT_MAC, body };
                    segment.client.send(&[frame.to_bytes()]).unwrap();
                }
                _ => {}
            }
        }
        while let Ok(length) = std::io::Read::read(&mut wide, &mut bytes) {
            let reply4 = bytes[12..14] == [8, 0]
                && bytes[23] == 1
                && bytes[34] == 0
                && bytes[26..30] == VIP4.octets();
            let reply6 = bytes[12..14] == [0x86, 0xdd]
                && bytes[20] == 58
                && bytes[54] == 129
                && bytes[22..38] == VIP6.octets();
            replied |=
                length > 54 && bytes[..6] == CLIENT_MAC.0 && if v6 { reply6 } else { reply4 };
        }
        std::thread::sleep(Duration::from_micros(200));
    }
    replied
}

/// The checksum of RFC 1071 over the padded bytes.
fn checksum(bytes: &[u8]) -> [u8; 2] {
    let mut sum: u32 = bytes
        .chunks(2)
        .map(|pair| u32::from(pair[0]) << 8 | u32::from(*pair.get(1).unwrap_or(&0)))
        .sum();
    while sum >> 16 != 0 {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    (!u16::try_from(sum).unwrap()).to_be_bytes()
}

const DATA: [u8; 32] = [0x5a; 32];

fn echo4(to: MacAddr) -> Vec<u8> {
    let mut icmp = [&[8, 0, 0, 0, 0, 7, 0, 1][..], &DATA].concat();
    let sum = checksum(&icmp);
    icmp[2..4].copy_from_slice(&sum);
    let mut header = [0x45, 0, 0, 60, 0, 0, 0, 0, 64, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    header[12..16].copy_from_slice(&CLIENT4.octets());
    header[16..20].copy_from_slice(&VIP4.octets());
    let sum = checksum(&header);
    header[10..12].copy_from_slice(&sum);
    [&to.0[..], &CLIENT_MAC.0, &[8, 0], &header, &icmp].concat()
}

fn echo6(to: MacAddr) -> Vec<u8> {
    let mut icmp = [&[128, 0, 0, 0, 0, 7, 0, 1][..], &DATA].concat();
    let addresses = [CLIENT6.octets(), VIP6.octets()].concat();
    let sum = checksum(&[&addresses[..], &[0, 0, 0, 40, 0, 0, 0, 58], &icmp].concat());
    icmp[2..4].copy_from_slice(&sum);
    [&to.0[..], &CLIENT_MAC.0, &[0x86, 0xdd, 0x60, 0, 0, 0, 0, 40, 58, 64], &addresses, &icmp]
        .concat()
}

#[test]
fn lingering_vip_serves_without_answering() {
    within(|| lingers(Coverage::AllFrames));
}

#[test]
fn vip_lingers_without_egress_hooks() {
    within(|| lingers(Coverage::OwnFrames));
}

fn lingers(coverage: Coverage) {
    let mut segment = Segment::with(coverage);
    segment.lease(Duration::from_secs(600));
    let mut askers = Vec::new();
    for v6 in [false, true] {
        assert!(ping(&mut segment, v6, &mut askers), "as owner, {askers:?}");
    }
    // After a handover, a local route replaces the address. The lease continues for other VIPs.
    segment.serve(&[]);
    let interface = segment.interface;
    let edits = vips().map(|vip| [Edit::Linger(vip), Edit::Remove { vip, interface }]).concat();
    assert_eq!(segment.netlink.apply(&edits), []);
    assert_eq!(
        segment.netlink.snapshot().unwrap().ours().count(),
        0,
        "`ip addr` shows it at its owner only"
    );
    ip("neigh flush dev va");
    askers.clear();
    // No interface has the VIPs, so the kernel asks from the host's own addresses, even where the
    // fence may rewrite nothing.
    for v6 in [false, true] {
        assert!(ping(&mut segment, v6, &mut askers), "lingering, {askers:?}");
    }
    let own = segment.own6.to_string();
    assert!(
        !askers.is_empty() && askers.iter().all(|asker| *asker == "10.99.0.10" || *asker == own),
        "{askers:?}"
    );
    assert!(askers.contains(&own), "the entry was gone: both families had to ask, {askers:?}");
    assert_eq!(segment.who_has(Duration::from_millis(50)), [false, false]);
    // When the VIP returns, the address comes first. Then the lingering ends.
    let edits = vips().map(|vip| [Edit::Add { vip, interface }, Edit::StopLingering(vip)]).concat();
    assert_eq!(segment.netlink.apply(&edits), []);
    segment.serve(&vips());
    await_group();
    assert_eq!(segment.who_has(Duration::from_millis(500)), [true, true]);
}

#[test]
fn unrelated_frames_wake_nobody() {
    within(|| {
        let mut segment = Segment::new();
        segment.fence.close().unwrap();
        while segment.node.receive().unwrap().is_some() {}
        let tagged = {
            let mut frame = who_has(VIP4);
            frame.splice(12..12, [0x81, 0, 0, 7]);
            frame
        };
        let sent = segment.client.send(&[echo4(segment.node_mac), tagged]).unwrap();
        assert_eq!(sent.sent, 2);
        segment.node.send(&[who_has(VIP4)]).unwrap();
        std::thread::sleep(Duration::from_millis(20));
        while let Some(bytes) = segment.node.receive().unwrap() {
            let frame = Frame::parse(bytes).expect("only what `wire` reads passes the filter");
            assert!(matches!(frame.body, Body::Ndp(_)), "{frame:?}");
        }
        let _ = segment.client.send(&[who_has(VIP4), solicit(VIP6)]);
        let until = Instant::now() + Duration::from_secs(2);
        let mut heard = 0;
        while heard < 2 && Instant::now() < until {
            while let Some(bytes) = segment.node.receive().unwrap() {
                heard += usize::from(Frame::parse(bytes).unwrap().source == CLIENT_MAC);
            }
        }
        assert_eq!(heard, 2);
    });
}
