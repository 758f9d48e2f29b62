//! Changes of the tables under traffic: a packet that arrives during a commit gets the old or the
//! new treatment.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rendezvip_agent::host::connections::table::{ConnectionTable, Content, NextHop, Spread};
use rendezvip_agent::host::fence::{Coverage, Fence};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::segment::packet::PacketSocket;
use rendezvip_placement::spread::BUCKETS;
use rendezvip_types::name::InterfaceName;
use rendezvip_wire::ethernet::MacAddr;

use crate::kernel::fence::nft;
use crate::needs;
use crate::support::namespace::{alone_within, host, ip, veth, vip};

const VIP: &str = "10.99.0.100";

/// A SYN from 10.99.0.7 to the VIP, at the MAC address of `va`.
const SYN: [&[u8]; 3] = [
    &[2, 0, 0, 0, 0, 0x0a, 2, 0, 0, 0, 0, 0x0b, 8, 0],
    &[0x45, 0, 0, 40, 0, 0, 0, 0, 64, 6, 0x65, 0xa0, 10, 99, 0, 7, 10, 99, 0, 100],
    &[0x9c, 0x40, 0, 80, 0, 0, 0, 1, 0, 0, 0, 0, 0x50, 2, 0xff, 0xff, 0, 0, 0, 0],
];

/// Sends SYNs to `va` while `change` runs this many times. Returns how many arrived, and how many
/// passed all tables.
fn flood(times: usize, change: impl FnMut(usize)) -> [u64; 2] {
    ip("link set va address 02:00:00:00:00:0a");
    for (family, hook) in
        [("netdev", "ingress device va priority -10"), ("ip", "prerouting priority 0")]
    {
        let chain = format!("chain count {{ type filter hook {hook}; ip daddr {VIP} counter; }}");
        nft(&[&format!("table {family} watch {{ {chain}; }}")]).unwrap();
    }
    let index = nix::net::if_::if_nametoindex("vb").unwrap();
    let socket =
        PacketSocket::open(&InterfaceName::new("vb").unwrap(), index, Coverage::AllFrames).unwrap();
    let (frames, is_done) = (vec![SYN.concat(); 64], AtomicBool::new(false));
    std::thread::scope(|scope| {
        let sender = scope.spawn(|| {
            while {
                socket.send(&frames).unwrap();
                !is_done.load(Ordering::Relaxed)
            } {}
        });
        // A failed change must end the flood, too.
        let changed =
            std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| (0..times).for_each(change)));
        is_done.store(true, Ordering::Relaxed);
        sender.join().unwrap();
        changed.unwrap();
    });
    ["netdev", "ip"].map(|family| {
        let table = nft(&["list", "table", family, "watch"]).unwrap();
        table.split_once("packets ").unwrap().1.split(' ').next().unwrap().parse().unwrap()
    })
}

/// A SYN that stays at the owner opens a connection there, and the server of its bucket resets it.
#[test]
#[ignore = "long: keeps all CPUs busy"]
fn rewritten_table_passes_on_every_packet() {
    alone_within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let (interface, vip) = (veth(), vip(VIP));
        let (v4, v6) = ("198.51.100.0".parse().unwrap(), "2001:db8:7276::".parse().unwrap());
        let to =
            vec![Some(NextHop { interface, mac: MacAddr([2, 0, 0, 0, 0, 0x0c]), v4, v6 }); BUCKETS];
        let spread = Spread {
            vips: [vip].into(),
            shared: [(interface, vip)].into(),
            to,
            ..Spread::default()
        };
        let content = Content { spread: vec![spread], ..Content::default() };
        let mut table = ConnectionTable::open().unwrap();
        table.set(&content).unwrap();
        let [arrived, stayed] = flood(100, |round| {
            if round % 2 == 0 {
                table.start_over();
            }
            table.set(&content).unwrap();
        });
        assert!(arrived > 0 && stayed == 0, "{stayed} of {arrived} packets stayed at the owner");
    });
}

#[test]
fn renewed_lease_drops_no_packet() {
    alone_within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        veth();
        let mut fence = Fence::open().unwrap();
        fence.interfaces(&[Device::named(InterfaceName::new("va").unwrap())]).unwrap();
        let mut renew =
            |_| fence.follow(&host(&[vip(VIP)], &[vip(VIP)], Duration::from_secs(60))).unwrap();
        renew(0);
        let [arrived, passed] = flood(3_000, renew);
        assert!(arrived > 0 && passed == arrived, "{passed} of {arrived} packets passed the fence");
    });
}
