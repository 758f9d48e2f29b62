//! Leases that frames extend: they need no transaction, and nothing but a transaction reopens one.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use rendezvip_agent::host::fence::{Closer, Coverage, Fence, Protection};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::host::netlink::tlv::{Channel, NLM_F_ACK, attribute};
use rendezvip_agent::host::nftables::messages::message_type;
use rendezvip_agent::segment::packet::PacketSocket;
use rendezvip_agent::system::clock::{self, LeaseEnd};
use rendezvip_agent::system::packet_socket;
use rendezvip_engine::host::HostState;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::time::Instant;
use rendezvip_wire::arp;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::{Body, Frame};

use crate::kernel::fence::nft;
use crate::needs;
use crate::support::namespace::{host, ip, veth, vip, within};

const STRICT: &str = "10.99.0.100";
const AVAILABLE: &str = "10.99.0.101";

const SECOND: Duration = Duration::from_secs(1);
const LEASE: Duration = Duration::from_millis(1_300);
/// The fence cuts a lease of 1 to 1.8 s into slots of this many nanoseconds.
const SLOT: u64 = 1 << 24;
/// A timeout may end two ticks after its lease, and a tick has at most 10 ms. The rest allows for a
/// late tick.
const TICKS: Duration = Duration::from_millis(50);

/// The generation of this namespace's ruleset. Each transaction raises it by one.
pub(crate) fn generation() -> u32 {
    const GETGEN: u16 = 16;
    let mut channel = Channel::open(libc::NETLINK_NETFILTER).unwrap();
    let mut body = Vec::new();
    channel
        .ask(message_type(GETGEN), NLM_F_ACK, &[0; 4], |_| (), |reply| body = reply.body.to_vec())
        .unwrap();
    u32::from_be_bytes(attribute(&body[4..], 1).unwrap().try_into().unwrap())
}

/// A node that holds one VIP of each kind of pool.
struct Node {
    fence: Fence,
    state: HostState,
    socket: PacketSocket,
}

impl Node {
    /// None, after printing the reason, on a kernel that renews leases only by transactions.
    fn new(keeping: Protection) -> Option<Self> {
        let index = veth();
        let mut fence = Fence::open_as(keeping, Coverage::AllFrames).unwrap();
        if fence.coverage() != Coverage::AllFrames {
            needs::skip("this kernel has no egress hooks");
            return None;
        }
        let name = InterfaceName::new("va").unwrap();
        let socket = PacketSocket::open(&name, index, fence.coverage()).unwrap();
        fence.interfaces(&[Device::named(name)]).unwrap();
        let vips = [vip(STRICT), vip(AVAILABLE)];
        let state = HostState {
            lease: None,
            may_be_alone: Arc::new([vips[1]].into()),
            ..host(&vips, &vips, SECOND)
        };
        fence.follow(&state).unwrap();
        Some(Self { fence, state, socket })
    }

    fn lease(&mut self, length: Duration) -> Instant {
        let end = clock::now() + length;
        self.state.lease = Some(end);
        self.fence.follow(&self.state).unwrap();
        end
    }

    /// Whether an announcement of this VIP passes the fence.
    fn may_claim(&self, address: &str) -> bool {
        let address: Ipv4Addr = address.parse().unwrap();
        let mac = MacAddr([2, 0, 0, 0, 0, 1]);
        let body = Body::Arp(arp::Repr {
            operation: arp::Operation::Request,
            sender_mac: mac,
            sender_ip: address,
            target_mac: MacAddr::ZERO,
            target_ip: address,
        });
        let frame = Frame { destination: MacAddr::BROADCAST, source: mac, body };
        self.socket.send(&[frame.to_bytes()]).unwrap().sent == 1
    }
}

fn sleep_until(instant: Instant) {
    std::thread::sleep(instant.since(clock::now()));
}

/// The token of a lease, as root can read it from the rules.
fn token_of(lease: &str) -> u128 {
    let rules = nft(&["list", "ruleset", "netdev"]).unwrap();
    let (before, _) = rules.split_once(&format!(" goto renew-{lease}")).expect(&rules);
    u128::from_str_radix(before.rsplit_once("0x").expect(&rules).1, 16).expect(&rules)
}

/// Frames that name the slots of the next two seconds, and set the timer to its longest time.
fn renewals(token: u128) -> Vec<Vec<u8>> {
    let first = clock::realtime_ns(clock::now()) / SLOT;
    let slots: Vec<u8> =
        (first..first + 128).flat_map(|number| (number * SLOT).to_ne_bytes()).collect();
    let header = [&[0; 12][..], &[0x88, 0xb5], &token.to_be_bytes(), &[64, 0]].concat();
    slots.chunks(16 * 8).map(|slots| [&header, slots].concat()).collect()
}

fn send_on_loopback(frames: &[Vec<u8>]) {
    let socket = packet_socket::to_loopback().unwrap();
    for frame in frames {
        // A frame that the fence consumes counts as dropped.
        let _ = socket.send(frame);
    }
}

#[test]
fn renewals_need_no_transaction() {
    within(|| {
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        node.state.alone = Some(clock::now() + SECOND * 20);
        let first_end = node.lease(SECOND * 2);
        let before = generation();
        while clock::now() < first_end + SECOND / 4 {
            node.state.alone = Some(clock::now() + SECOND * 20);
            node.lease(SECOND * 2);
            assert!(node.may_claim(STRICT));
            std::thread::sleep(Duration::from_millis(20));
        }
        assert_eq!(generation(), before);
    });
}

/// The lengths need different slots, and each lease follows a longer one.
#[test]
fn extended_lease_never_ends_late() {
    within(|| {
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        for millis in [700, 300, 165, 107, 107, 21, 21, 21] {
            node.lease(SECOND * 30);
            assert!(node.may_claim(STRICT));
            let length = Duration::from_millis(millis);
            node.lease(length * 3 / 4);
            let end = node.lease(length);
            while clock::now() < end + Duration::from_millis(20) {
                let asked_at = clock::now();
                let passes = node.may_claim(STRICT);
                assert!(
                    !passes || asked_at < end,
                    "{length:?} ended {:?} late",
                    asked_at.since(end)
                );
                let left = end.since(clock::now());
                assert!(passes || left < TICKS, "{length:?} ended {left:?} early");
                std::thread::sleep(Duration::from_micros(100));
            }
        }
    });
}

#[test]
fn delayed_frames_reopen_no_lease() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let Some(mut node) = Node::new(Protection::Ordinary) else { return };
        let token = token_of("lease");
        let end = node.lease(LEASE);
        send_on_loopback(&renewals(token));
        sleep_until(end + TICKS);
        assert!(node.may_claim(STRICT), "these frames extend a lease that lasts");

        node.fence.close().unwrap();
        send_on_loopback(&renewals(token));
        assert!(!node.may_claim(STRICT), "after the daemon closed the fence");

        sleep_until(node.lease(LEASE));
        send_on_loopback(&renewals(token));
        assert!(!node.may_claim(STRICT), "after the lease ended");

        node.lease(LEASE);
        assert!(node.may_claim(STRICT), "a transaction reopens the lease");
        assert!(Closer::prepare().unwrap().close(SECOND).unwrap());
        send_on_loopback(&renewals(token));
        assert!(!node.may_claim(STRICT), "after the cleanup helper closed the fence");
        crate::kernel::fence::add_element("lease", [0; 4]);
        assert!(!node.may_claim(STRICT), "after another program brought the timer back");
    });
}

#[test]
fn foreign_packets_extend_no_lease() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        let former_token = token_of("lease");
        node.fence.rebuild().unwrap();
        let [token, other_token] = ["lease", "alone"].map(token_of);
        let index = nix::net::if_::if_nametoindex("vb").unwrap();
        let neighbour =
            PacketSocket::open(&"vb".parse().unwrap(), index, Coverage::AllFrames).unwrap();
        node.state.alone = Some(clock::now() + LEASE);
        let end = node.lease(LEASE);

        for wrong in [other_token, former_token, token ^ 1] {
            send_on_loopback(&renewals(wrong));
        }
        neighbour.send(&renewals(token)).unwrap();
        sleep_until(end);
        assert!(!node.may_claim(STRICT));
        assert!(node.may_claim(AVAILABLE), "the other token extends the self-granted lease");

        let end = clock::now() + LEASE / 2;
        node.state.alone = Some(end);
        node.lease(LEASE);
        send_on_loopback(&renewals(token));
        node.state.lease = None;
        node.fence.follow(&node.state).unwrap();
        sleep_until(end);
        assert!(
            !node.may_claim(AVAILABLE),
            "the quorum's token does not extend the self-granted lease"
        );
    });
}

/// All namespaces share the wall clock. So the test adds the slots in which a clock would be after
/// a step back.
#[test]
fn timer_bounds_a_clock_step_back() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        let token = token_of("lease");
        for renewals_by_frames in [0, 1] {
            for _ in 0..=renewals_by_frames {
                node.lease(LEASE);
            }
            let end = clock::now() + LEASE;
            let mut frames = renewals(token);
            for frame in &mut frames {
                // No rule restarts the timer for zero steps.
                frame[30] = 0;
            }
            send_on_loopback(&frames);
            assert!(node.may_claim(STRICT));
            sleep_until(end + TICKS);
            assert!(!node.may_claim(STRICT));
            node.fence.close().unwrap();
        }
    });
}

/// The fence reads the clock before a step of an hour, in either direction.
#[test]
fn renewal_follows_a_clock_step() {
    fn shifted<const HOURS: i64>(until: Instant) -> Option<LeaseEnd> {
        let end = clock::lease_end(until)?;
        Some(LeaseEnd {
            realtime_ns: end.realtime_ns.saturating_add_signed(HOURS * 3_600_000_000_000),
            ..end
        })
    }
    within(|| {
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        for before_the_step in [shifted::<1>, shifted::<-1>] {
            node.fence.clock = before_the_step;
            node.lease(SECOND * 30);
            assert!(!node.may_claim(STRICT));
            node.fence.clock = clock::lease_end;
            node.fence.renew().unwrap();
            assert!(node.may_claim(STRICT));
            node.fence.close().unwrap();
        }
    });
}

#[test]
fn firewall_on_loopback_stops_no_renewal() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        nft(&["table netdev host { chain out { type filter hook egress device lo priority -500; policy drop; }; }"])
            .unwrap();
        nft(&["table netdev host { chain va { type filter hook egress device va priority -500; meta mark set 7; }; }"])
            .unwrap();
        node.lease(SECOND * 20);
        let before = generation();
        node.lease(SECOND * 25);
        assert_eq!(generation(), before);
        assert!(node.may_claim(STRICT));
    });
}

#[test]
fn transactions_replace_failing_frames() {
    within(|| {
        let Some(mut node) = Node::new(Protection::Owned) else { return };
        ip("link set lo down");
        let first_end = node.lease(LEASE);
        for _ in 0..30 {
            std::thread::sleep(Duration::from_millis(50));
            node.lease(LEASE);
        }
        assert!(clock::now() > first_end);
        assert!(node.may_claim(STRICT) && node.fence.are_frames_failing());
        ip("link set lo up");
        // The socket reports the former state of `lo` once more.
        node.lease(LEASE * 5 / 4);
        node.lease(LEASE * 6 / 4);
        assert!(!node.fence.are_frames_failing());
    });
}
