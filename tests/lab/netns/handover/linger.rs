//! Linger: after a planned move the old owner still serves clients that send to it, over IPv4 and
//! IPv6.
//!
//! A client that accepts gratuitous ARP and unsolicited advertisements follows the VIP at once. One
//! that ignores them (here with a permanent neighbour entry) still sends to the old owner, which
//! accepts traffic for the linger time.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use rendezvip_lab::link::mac_text;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;

use crate::in_a_lab;
use crate::support::stages::{NODES, PATIENCE, one_claimant, owner_of_v6, run, stage, within};

const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  addresses: [10.99.0.104, \
                    \"fd99::100\"]\n  together: true\n  handover: {linger: 6s}\n";
const PORT: u16 = 7000;
/// Length of an answer, which starts with the server's initial.
const SAID: usize = 2;

/// Echoes TCP and UDP on every address, with the initial of the server in front: `a`, `b` or `c`.
fn serve(stage: &Stage, name: &str, vips: &[IpAddr]) {
    let initial = name.as_bytes()[name.len() - 1];
    let host = stage.cluster.segment.node(name).host();
    let vips = vips.to_vec();
    let (listener, sockets) = host.run(move || {
        // Lets every node bind a datagram socket to each VIP, so that answers come from the VIP.
        for family in ["ipv4", "ipv6"] {
            std::fs::write(format!("/proc/sys/net/{family}/ip_nonlocal_bind"), "1").unwrap();
        }
        let sockets: Vec<UdpSocket> =
            vips.iter().map(|vip| UdpSocket::bind((*vip, PORT)).unwrap()).collect();
        (TcpListener::bind(("::", PORT)).unwrap(), sockets)
    });
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            std::thread::spawn(move || {
                let mut byte = [0; 1];
                while stream.read_exact(&mut byte).is_ok()
                    && stream.write_all(&[initial, byte[0]]).is_ok()
                {}
            });
        }
    });
    for socket in sockets {
        std::thread::spawn(move || {
            let mut byte = [0; 1];
            while let Ok((_, from)) = socket.recv_from(&mut byte) {
                let _ = socket.send_to(&[initial, byte[0]], from);
            }
        });
    }
}

/// The server that answers on this connection.
fn tcp(stream: &mut TcpStream) -> std::io::Result<u8> {
    stream.write_all(&[7])?;
    let mut said = [0; SAID];
    stream.read_exact(&mut said)?;
    Ok(said[0])
}

fn udp(socket: &UdpSocket) -> std::io::Result<u8> {
    socket.send(&[7])?;
    let mut said = [0; SAID];
    socket.recv(&mut said)?;
    Ok(said[0])
}

/// Connects from the client's host.
fn connect(stage: &Stage, vip: IpAddr) -> std::io::Result<(TcpStream, UdpSocket)> {
    stage.cluster.segment.client().run(move || {
        let patience = Some(Duration::from_secs(2));
        let stream =
            TcpStream::connect_timeout(&SocketAddr::new(vip, PORT), Duration::from_secs(2))?;
        stream.set_read_timeout(patience)?;
        stream.set_nodelay(true)?;
        let socket = UdpSocket::bind(if vip.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" })?;
        socket.connect((vip, PORT))?;
        socket.set_read_timeout(patience)?;
        Ok((stream, socket))
    })
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn old_owner_serves_until_linger_ends() {
    in_a_lab(|| {
        let stage = &mut stage(Layout::default(), &[("pools/web.yaml", POOL)]);
        let owner = owner_of_v6(stage);
        let (mac, vips): (_, Vec<IpAddr>) = (stage.mac(&owner), stage.vips().into_iter().collect());
        assert_eq!(stage.vips_of(&owner).len(), 2, "they move as one");
        NODES.iter().for_each(|name| serve(stage, name, &vips));
        let old = owner.as_bytes()[owner.len() - 1];
        // A client that ignores announcements.
        for vip in &vips {
            let entry = format!("{vip} lladdr {} nud permanent dev eth0", mac_text(mac));
            run(stage.cluster.segment.client(), &format!("ip neigh replace {entry}"));
        }
        let mut flows: Vec<_> = vips.iter().map(|vip| connect(stage, *vip).unwrap()).collect();
        for (stream, socket) in &mut flows {
            assert_eq!((tcp(stream).unwrap(), udp(socket).unwrap()), (old, old));
        }
        let moved_at = now();
        stage.command(&owner, &["drain"]).unwrap();
        let elsewhere = |who: &std::collections::BTreeMap<IpAddr, _>| {
            who.len() == 2 && who.values().all(|at| *at != mac)
        };
        assert!(stage.bystander.wait(PATIENCE, elsewhere).is_some(), "{}", stage.logs());
        // Established flows continue, even after neighbours have verified each other again.
        while now().since(moved_at) < Duration::from_secs(4) {
            for ((stream, socket), vip) in flows.iter_mut().zip(&vips) {
                assert_eq!(tcp(stream).ok(), Some(old), "TCP to {vip}\n{}", stage.logs());
                assert_eq!(udp(socket).ok(), Some(old), "UDP to {vip}\n{}", stage.logs());
            }
            std::thread::sleep(Duration::from_millis(20));
        }
        for vip in &vips {
            let (mut stream, _) =
                connect(stage, *vip).unwrap_or_else(|error| panic!("a new one to {vip}: {error}"));
            assert_eq!(tcp(&mut stream).ok(), Some(old), "a new one to {vip}");
        }
        assert_eq!(stage.bystander.doubles(moved_at), [], "it accepts, and answers no question");
        one_claimant(stage, moved_at);
        // When the linger ends, these flows break. The client reaches the new owner once it asks
        // again.
        let over = within(Duration::from_secs(10), || {
            flows.iter_mut().all(|(stream, _)| tcp(stream).is_err())
        });
        assert!(over, "the linger does not end\n{}", stage.logs());
        for vip in &vips {
            run(stage.cluster.segment.client(), &format!("ip neigh del {vip} dev eth0"));
            let (mut stream, socket) =
                connect(stage, *vip).unwrap_or_else(|error| panic!("{vip}: {error}"));
            let new = tcp(&mut stream).unwrap();
            assert!(new != old && udp(&socket).unwrap() == new, "{vip} is served by its new owner");
        }
    });
}
