//! Announcements and answers, judged by the neighbour tables of a Linux client instead of our
//! reading of the RFCs.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ipnet::IpNet;
use rendezvip_agent::host::addresses::solicited::Groups;
use rendezvip_agent::host::fence::Coverage;
use rendezvip_agent::segment::packet::PacketSocket;
use rendezvip_announce::frames::{LocalInterface, announcement};
use rendezvip_announce::responder::answer;
use rendezvip_announce::schedule::{Announcement, Form};
use rendezvip_lab::client::Client;
use rendezvip_lab::link::Links;
use rendezvip_stage::segment::Segment;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;
use rendezvip_wire::frame::Frame;

use crate::in_a_lab;

const SOON: Duration = Duration::from_secs(5);

fn eth0() -> InterfaceName {
    InterfaceName::new("eth0").unwrap()
}

fn address(text: &str) -> BTreeSet<IpAddr> {
    [text.parse().unwrap()].into()
}

fn change(
    segment: &Segment,
    node: &str,
    interface: &'static str,
    vips: &BTreeSet<IpAddr>,
    add: bool,
) {
    let vips = vips.clone();
    segment.node(node).host().run(move || {
        let mut links = Links::open().unwrap();
        for vip in vips.into_iter().map(IpNet::from) {
            if add {
                links.add_address(interface, vip)
            } else {
                links.delete_address(interface, vip)
            }
            .unwrap();
        }
    });
}

fn send(segment: &Segment, node: &str, frame: Frame) {
    segment.node(node).host().run(move || {
        let index = nix::net::if_::if_nametoindex("eth0").unwrap();
        let socket = PacketSocket::open(&eth0(), index, Coverage::AllFrames).unwrap();
        assert_eq!(socket.send(&[frame.to_bytes()]).unwrap().sent, 1);
    });
}

fn port(segment: &Segment, node: &str) -> LocalInterface {
    let mac: [u8; 6] = segment.node(node).seat().mac();
    LocalInterface::with_mac(MacAddr(mac))
}

#[test]
fn client_follows_each_announcement_form() {
    in_a_lab(|| {
        let segment = Segment::new(&["edge-a", "edge-b"], false).unwrap();
        let client = Client::start(segment.client()).unwrap();
        for (text, form) in [
            ("10.99.0.100", Form::Request),
            ("10.99.0.101", Form::Reply),
            ("fd99::100", Form::Request),
        ] {
            let vips = address(text);
            change(&segment, "edge-a", "eth0", &vips, true);
            client.watch(&vips);
            assert!(client.answered(&vips, SOON), "{text}: {:?}", client.report());
            change(&segment, "edge-a", "eth0", &vips, false);
            change(&segment, "edge-b", "eth0", &vips, true);
            client.mark();
            // The client's entry is fresh, so only a frame can change it.
            std::thread::sleep(Duration::from_millis(150));
            assert!(
                client.report().values().all(|one| one.ongoing),
                "{text}: {:?}",
                client.report()
            );
            let vip: Vip = text.parse().unwrap();
            let said =
                announcement(&Announcement { iface: eth0(), vip, form }, &port(&segment, "edge-b"));
            send(&segment, "edge-b", said);
            assert!(
                client.answered(&vips, Duration::from_secs(1)),
                "{said}: {:?}",
                client.report()
            );
        }
    });
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn client_reaches_vip_by_responder() {
    in_a_lab(|| {
        let segment = Segment::new(&["edge-a"], false).unwrap();
        let vips: BTreeSet<IpAddr> =
            ["10.99.0.100", "fd99::100"].map(|vip| vip.parse().unwrap()).into();
        change(&segment, "edge-a", "lo", &vips, true);
        let (port, held) = (port(&segment, "edge-a"), vips.clone());
        // A socket stays in the namespace where it was opened.
        let (mut socket, _groups) = segment.node("edge-a").host().run(|| {
            std::fs::write("/proc/sys/net/ipv4/conf/eth0/arp_ignore", "1").unwrap();
            let index = nix::net::if_::if_nametoindex("eth0").unwrap();
            let mut groups = Groups::default();
            groups.join(index, "fd99::100".parse().unwrap()).unwrap();
            (PacketSocket::open(&eth0(), index, Coverage::AllFrames).unwrap(), groups)
        });
        // It ends with the lab.
        std::thread::spawn(move || {
            loop {
                match socket.receive().unwrap().map(Frame::parse) {
                    Some(Ok(frame)) => {
                        if let Some(reply) =
                            answer(&frame, &port, |vip| held.contains(&vip.address()))
                        {
                            socket.send(&[reply.to_bytes()]).unwrap();
                        }
                    }
                    Some(Err(_)) => {}
                    None => std::thread::sleep(Duration::from_millis(1)),
                }
            }
        });
        let client = Client::start(segment.client()).unwrap();
        client.watch(&vips);
        assert!(client.answered(&vips, SOON), "{:?}", client.report());
    });
}
