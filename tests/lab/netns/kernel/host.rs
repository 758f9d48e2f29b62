//! Addresses, local routes and settings of a host, and the kernel's notifications about them.

use std::net::IpAddr;
use std::time::Duration;

use rendezvip_agent::doctor::{self, Seen};
use rendezvip_agent::host::addresses::source_routes::SourceRoutes;
use rendezvip_agent::host::addresses::worker::{AddressWorker, Task};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::host::netlink::monitor::Monitor;
use rendezvip_agent::host::netlink::{Change, Edit, Netlink, PROTOCOL, prepare_interface};
use rendezvip_agent::programs::hooks::Hooks;
use rendezvip_agent::system::error::HostCode;
use rendezvip_engine::event::Event;
use rendezvip_engine::host::HostState;
use rendezvip_lab::namespace::ROOT;
use rendezvip_manifest::agent_file;
use rendezvip_manifest::desired::Attach;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

use crate::needs;
use crate::support::namespace::{ip, serving, veth, vip, vips, within};

#[test]
fn vips_are_marked_and_never_source() {
    within(|| {
        let interface = veth();
        let mut netlink = Netlink::open().unwrap();
        let edits =
            ["10.99.0.100", "fd99::100"].map(|text| Edit::Add { vip: vip(text), interface });
        assert_eq!(netlink.apply(&edits), []);
        assert_eq!(netlink.apply(&edits), [], "what stands already, and is ours, is fine");
        let snapshot = netlink.snapshot().unwrap();
        let ours: Vec<String> = snapshot
            .ours()
            .map(|(_, a)| {
                format!("{}/{} scope {} flags {:#x}", a.address, a.prefix, a.scope, a.flags)
            })
            .collect();
        // IPv4 VIPs are permanent. IPv6 VIPs are nodad, deprecated and permanent.
        assert_eq!(ours, ["10.99.0.100/32 scope 0 flags 0x80", "fd99::100/128 scope 0 flags 0xa2"]);
        assert!(
            snapshot
                .ours()
                .all(|(index, address)| index == interface && address.protocol == PROTOCOL)
        );
    });
}

/// The host's own address for programs and the kernel: the first in the list, and the source of
/// outgoing packets.
#[test]
fn own_address_stays_first() {
    within(|| {
        let interface = veth();
        std::fs::write("/proc/sys/net/ipv4/conf/va/arp_announce", "2").unwrap();
        // kube-proxy sets this. Scope host then counts as scope link.
        std::fs::write("/proc/sys/net/ipv4/conf/all/route_localnet", "1").unwrap();
        ip("route add default dev va");
        let mut netlink = Netlink::open().unwrap();
        let vips = ["10.99.0.100", "10.99.0.101"].map(vip);
        assert_eq!(netlink.apply(&vips.map(|vip| Edit::Add { vip, interface })), []);
        let said = |line: &str| {
            let output = std::process::Command::new("ip").args(line.split(' ')).output().unwrap();
            String::from_utf8(output.stdout).unwrap()
        };
        let is_first = |own: &str| {
            let listed = said("-4 -o addr show dev va");
            assert!(listed.lines().next().unwrap().contains(own), "{listed}");
            for to in ["10.99.0.7", "192.0.2.1", "224.0.0.18", "255.255.255.255"] {
                let route = said(&format!("route get {to}"));
                assert!(route.contains(&format!("src {own} ")), "{route}");
            }
        };
        is_first("10.99.0.10");
        assert_eq!(netlink.ahead_of_own(interface).unwrap(), []);
        // The DHCP server assigns another address.
        ip("addr del 10.99.0.10/16 dev va");
        ip("addr add 10.99.0.12/16 dev va");
        ip("route replace default dev va");
        assert_eq!(netlink.ahead_of_own(interface).unwrap(), vips);
        let (hooks, _ended) =
            Hooks::start(agent_file::Hooks::default(), ROOT.as_ref(), drop).unwrap();
        let address_worker = AddressWorker::start(
            Netlink::open().unwrap(),
            SourceRoutes::open().unwrap(),
            None,
            hooks,
            |_| (),
        )
        .unwrap();
        address_worker.give(Task::ReorderAddresses(interface));
        address_worker.finish();
        assert_eq!(netlink.ahead_of_own(interface).unwrap(), []);
        is_first("10.99.0.12");
        assert_eq!(netlink.snapshot().unwrap().ours().count(), 2);
    });
}

#[test]
fn foreign_addresses_are_never_removed() {
    within(|| {
        let interface = veth();
        ip("addr add 10.99.0.100/32 dev va");
        ip("addr add fd99::100/128 dev va nodad");
        ip("addr add 10.99.0.101/16 dev va");
        let mut netlink = Netlink::open().unwrap();
        let refused = netlink.apply(
            &["10.99.0.100", "fd99::100"].map(|text| Edit::Add { vip: vip(text), interface }),
        );
        assert_eq!(refused.len(), 2);
        assert!(refused.iter().all(|(_, error)| error.errno == Some(17)), "{refused:?}");
        assert_eq!(netlink.edits_to(&[]), Ok(Vec::new()));
        assert_eq!(netlink.apply(&[Edit::Remove { vip: vip("10.99.0.101"), interface }]), []);
        let stands: Vec<IpAddr> = netlink.snapshot().unwrap().interfaces[&interface]
            .addresses
            .keys()
            .map(|k| k.0)
            .collect();
        assert!(stands.contains(&vip("10.99.0.101").address()), "the /16 is not ours");
    });
}

/// The refusal can arrive before the kernel's notification that names the other program's address.
#[test]
fn refused_vip_leaves_the_foreign_address() {
    within(|| {
        let interface = veth();
        let both = ["10.99.0.100", "fd99::100"].map(vip);
        ip("addr add 10.99.0.100/32 dev va");
        ip("addr add fd99::100/128 dev va nodad");
        let (hooks, _ended) =
            Hooks::start(agent_file::Hooks::default(), ROOT.as_ref(), drop).unwrap();
        let address_worker = AddressWorker::start(
            Netlink::open().unwrap(),
            SourceRoutes::open().unwrap(),
            None,
            hooks,
            |_| (),
        )
        .unwrap();
        let mut netlink = Netlink::open().unwrap();
        let name = InterfaceName::new("va").unwrap();
        let site = Device::of(&netlink.snapshot().unwrap().interfaces[&interface]);
        address_worker.give(Task::Interfaces([(name, site)].into()));
        let mut state = HostState::default();
        both.iter().for_each(|vip| state.vips.set(*vip, Some(serving(Attach::Interface))));
        for state in [state, HostState::default()] {
            address_worker.give(Task::Follow { state, gone: Vec::new(), sharing: None });
        }
        address_worker.finish();
        let left = netlink.snapshot().unwrap();
        for vip in both {
            assert!(
                left.interfaces[&interface].addresses.keys().any(|key| key.0 == vip.address()),
                "{vip} was removed"
            );
        }
    });
}

#[test]
fn refused_edit_stops_no_other() {
    within(|| {
        let interface = veth();
        let mut netlink = Netlink::open().unwrap();
        let mut edits: Vec<Edit> = vips(1000).map(|vip| Edit::Add { vip, interface }).collect();
        edits[500] = Edit::Add { vip: vip("10.99.0.100"), interface: 4_000 };
        let refused = netlink.apply(&edits);
        assert_eq!(refused.len(), 1);
        assert_eq!((refused[0].0, refused[0].1.code), (edits[500], HostCode::InterfaceMissing));
        assert_eq!(netlink.snapshot().unwrap().ours().count(), 999);
        std::fs::write("/proc/sys/net/ipv6/conf/va/disable_ipv6", "1").unwrap();
        let refused = netlink.apply(&[Edit::Add { vip: vip("fd99::1"), interface }]);
        assert_eq!(refused[0].1.code, HostCode::Ipv6Disabled);
    });
}

/// The kernel acknowledges an IPv6 address before it accepts traffic for it. A client that already
/// knew of the VIP lost its datagram if no route accepted it: until the interface's own address is
/// ready, a second or two after the link came up.
#[test]
fn attached_vip_accepts_traffic_at_once() {
    within(|| {
        let interface = veth();
        ip("addr flush dev va scope link");
        ip("link set lo up");
        let mut netlink = Netlink::open().unwrap();
        let site = Device::of(&netlink.snapshot().unwrap().interfaces[&interface]);
        let service = std::net::UdpSocket::bind("[::]:7000").unwrap();
        let client = std::net::UdpSocket::bind("[::]:0").unwrap();
        let (hooks, _ended) =
            Hooks::start(agent_file::Hooks::default(), ROOT.as_ref(), drop).unwrap();
        let address_worker = AddressWorker::start(
            netlink,
            SourceRoutes::open().unwrap(),
            None,
            hooks,
            move |event| {
                if let Event::Attached(vips) = event {
                    // Without a local route, the packet leaves the host or is dropped.
                    vips.iter().for_each(|vip| drop(client.send_to(b"?", (vip.address(), 7000))));
                }
            },
        )
        .unwrap();
        address_worker.give(Task::Interfaces([(InterfaceName::new("va").unwrap(), site)].into()));
        let mut state = HostState::default();
        service.set_nonblocking(true).unwrap();
        // The datagrams are sent in groups, because a socket buffers some hundreds.
        for turn in 1..=5 {
            for number in 0..200 {
                let attach = if number % 2 == 0 { Attach::Interface } else { Attach::Loopback };
                let vip = vip(&format!("fd99::{turn:x}:{number:x}"));
                state.vips.set(vip, Some(serving(attach)));
                address_worker.give(Task::Follow {
                    state: state.clone(),
                    gone: Vec::new(),
                    sharing: None,
                });
            }
            address_worker.finish();
            assert_eq!(std::iter::from_fn(|| service.recv(&mut [0; 8]).ok()).count(), 200);
        }
    });
}

#[test]
fn leftovers_of_earlier_daemon_are_removed() {
    within(|| {
        let interface = veth();
        let mut netlink = Netlink::open().unwrap();
        let (a, b) = (vip("10.99.0.100"), vip("fd99::100"));
        let put = |vip| Edit::Add { vip, interface };
        assert_eq!(
            netlink.apply(&[put(a), put(b), Edit::Linger(a), Edit::Linger(b), Edit::Linger(a)]),
            []
        );
        drop(netlink);
        let mut netlink = Netlink::open().unwrap();
        let mut leftovers = netlink.edits_to(&[]).unwrap();
        leftovers.sort_unstable();
        let remove = |vip| Edit::Remove { vip, interface };
        assert_eq!(
            leftovers,
            [remove(a), remove(b), Edit::StopLingering(a), Edit::StopLingering(b)]
        );
        assert_eq!(netlink.apply(&leftovers), []);
        assert_eq!(netlink.apply(&leftovers), [], "what is gone is gone");
        assert_eq!(netlink.edits_to(&[]), Ok(Vec::new()));
    });
}

#[test]
fn bare_host_has_no_leftovers() {
    within(|| {
        assert_eq!(Netlink::open().unwrap().edits_to(&[]), Ok(Vec::new()));
    });
}

#[test]
fn monitor_reports_foreign_changes() {
    within(|| {
        let interface = veth();
        let mut monitor = Monitor::open().unwrap();
        let mut changes = Vec::new();
        ip("link set va mtu 1400");
        monitor.read(&mut changes).unwrap();
        // Duplicate address detection may end now, which changes nothing else about the interface.
        assert!(!changes.contains(&Change::Link(interface)), "{changes:?}");
        ip("addr add 10.99.0.7/32 dev va");
        ip("addr del 10.99.0.7/32 dev va");
        ip("link set va address 02:00:00:00:00:99");
        ip("link set vb down");
        ip("link del va");
        monitor.read(&mut changes).unwrap();
        let mine = |address: &rendezvip_agent::host::netlink::Address| {
            address.address == vip("10.99.0.7").address()
        };
        assert!(
            changes
                .iter()
                .any(|c| matches!(c, Change::Address(index, a) if *index == interface && mine(a)))
        );
        assert!(
            changes.iter().any(
                |c| matches!(c, Change::AddressGone(index, a) if *index == interface && mine(a))
            )
        );
        assert!(changes.contains(&Change::Link(interface)));
        let gone = changes.iter().find_map(|change| match change {
            Change::LinkGone(gone) if gone.index == interface => Some(gone),
            _ => None,
        });
        assert_eq!(
            gone.map(|gone| (gone.mac, gone.running)),
            Some((Some(MacAddr([2, 0, 0, 0, 0, 0x99])), false))
        );
        assert!(monitor.snapshot().named("va").is_none());
    });
}

/// More changes than fit the socket's buffer. The event loop does not wait while the whole state is
/// read again.
#[test]
fn overrun_monitor_reads_everything_again() {
    within(|| {
        let interface = veth();
        let mut monitor = Monitor::open().unwrap();
        let mut netlink = Netlink::open().unwrap();
        let vips: Vec<Vip> = (0..100).map(|last| vip(&format!("10.99.1.{last}"))).collect();
        let add: Vec<Edit> = vips.iter().map(|vip| Edit::Add { vip: *vip, interface }).collect();
        let remove: Vec<Edit> =
            vips.iter().map(|vip| Edit::Remove { vip: *vip, interface }).collect();
        for _ in 0..150 {
            assert_eq!(netlink.apply(&add), []);
            assert_eq!(netlink.apply(&remove), []);
        }
        assert_eq!(netlink.apply(&add[..50]), []);
        let mut changes = Vec::new();
        monitor.read(&mut changes).unwrap();
        assert!(monitor.reads_again(), "the kernel dropped no notice");
        while monitor.reads_again() {
            std::thread::sleep(Duration::from_millis(1));
            monitor.read(&mut changes).unwrap();
        }
        assert_eq!(monitor.snapshot().ours().count(), 50);
        // The interface may get its link-local address only now.
        let is_vip = |address: IpAddr| vips.iter().any(|vip| vip.address() == address);
        let still = changes
            .iter()
            .filter(|it| matches!(it, Change::Address(_, one) if is_vip(one.address)))
            .count();
        let gone = changes
            .iter()
            .filter(|it| matches!(it, Change::AddressGone(_, one) if is_vip(one.address)))
            .count();
        assert_eq!(still - gone, 50);
    });
}

#[test]
fn unresolved_neighbours_are_asked_again() {
    within(|| {
        let interface = veth();
        let monitor = Monitor::open().unwrap();
        let mut netlink = Netlink::open().unwrap();
        let mut forgotten = |neighbour| {
            assert_eq!(monitor.snapshot().interface_towards(neighbour), Some(interface));
            netlink.forget_unresolved(interface, neighbour)
        };
        ip("neigh add 10.99.0.98 lladdr 02:00:00:00:00:98 nud reachable dev va");
        ip("neigh add fd99::98 lladdr 02:00:00:00:00:98 nud reachable dev va");
        for (nobody, somebody) in [("10.99.0.99", "10.99.0.98"), ("fd99::99", "fd99::98")] {
            let (nobody, somebody): (IpAddr, IpAddr) =
                (nobody.parse().unwrap(), somebody.parse().unwrap());
            assert!(!forgotten(nobody), "nobody was asked for yet");
            let socket =
                std::net::UdpSocket::bind(if nobody.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })
                    .unwrap();
            socket.send_to(b"?", (nobody, 7847)).unwrap();
            assert!(forgotten(nobody), "the kernel waits for {nobody}");
            assert!(!forgotten(nobody), "{nobody} is forgotten");
            assert!(!forgotten(somebody), "{somebody} is known");
        }
        let Some(program) = needs::program("iproute2", "ip") else { return };
        let known = std::process::Command::new(program)
            .args(["neigh", "show", "dev", "va"])
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&known.stdout).matches("02:00:00:00:00:98").count(), 2);
    });
}

#[test]
fn interface_settings_only_become_stricter() {
    within(|| {
        veth();
        let va = InterfaceName::new("va").unwrap();
        std::fs::write("/proc/sys/net/ipv4/conf/va/arp_ignore", "2").unwrap();
        let names: Vec<String> =
            prepare_interface(&va, true).unwrap().into_iter().map(|setting| setting.name).collect();
        assert_eq!(names, ["net.ipv4.conf.va.arp_announce", "net.ipv6.conf.va.keep_addr_on_down"]);
        assert_eq!(prepare_interface(&va, true).unwrap(), []);
        let missing = prepare_interface(&InterfaceName::new("nope").unwrap(), false).unwrap_err();
        assert_eq!(missing.code, HostCode::InterfaceMissing);
    });
}

#[test]
fn doctor_skips_interfaces_without_arp() {
    within(|| {
        veth();
        ip("link add br0 type bridge");
        ip("link set vb master br0");
        ip("link add kube-ipvs0 type bridge");
        ip("link set kube-ipvs0 arp off");
        ip("addr add 10.96.0.1/32 dev kube-ipvs0");
        let Seen::So(found) = doctor::interfaces(None, None) else {
            panic!("netlink answers here")
        };
        let names: Vec<&str> = found.iter().map(|interface| interface.name.as_str()).collect();
        assert_eq!(names, ["va", "br0"], "neither a bridge's port nor a device without ARP");
    });
}
