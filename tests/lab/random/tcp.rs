//! TCP connections from the client to VIPs.
//!
//! The test holds both ends of each connection. So it can close a connection whose packets no
//! longer arrive, which would otherwise keep its VIP on the former owner for hours.

use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::time::Duration;

use rendezvip_lab::connections::PORT;
use rendezvip_stage::segment::Segment;
use socket2::SockRef;

use crate::script::Host;

const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Long enough for five retransmissions.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Connection {
    pub vip: IpAddr,
    /// The host that accepted the connection.
    pub host: Host,
    client: TcpStream,
    server: TcpStream,
}

impl Connection {
    /// Sends two requests and their replies. The first can arrive although it provokes a reset.
    pub(crate) fn exchange(&self) -> io::Result<()> {
        for _ in 0..2 {
            send_byte(&self.client, &self.server)?;
            send_byte(&self.server, &self.client)?;
        }
        Ok(())
    }
}

fn send_byte(mut from: &TcpStream, mut to: &TcpStream) -> io::Result<()> {
    from.write_all(b"x")?;
    to.read_exact(&mut [0]).map_err(|error| match error.kind() {
        io::ErrorKind::WouldBlock => io::ErrorKind::TimedOut.into(),
        _ => error,
    })
}

/// A listening socket on each host.
#[derive(Default)]
pub(crate) struct Service(BTreeMap<Host, TcpListener>);

impl Service {
    pub(crate) fn listen(&mut self, segment: &Segment, host: Host) {
        let listener = segment.node(host).host().run(|| TcpListener::bind(("::", PORT))).unwrap();
        listener.set_nonblocking(true).unwrap();
        self.0.insert(host, listener);
    }

    pub(crate) fn close(&mut self, host: Host) {
        self.0.remove(host);
    }

    pub(crate) fn connect(&self, segment: &Segment, vip: IpAddr) -> io::Result<Connection> {
        let client = segment
            .client()
            .run(move || TcpStream::connect_timeout(&(vip, PORT).into(), CONNECT_TIMEOUT))?;
        configure(&client)?;
        // The last packet of the handshake may still be on its way.
        for _ in 0..50 {
            for (host, listener) in &self.0 {
                while let Ok((server, peer)) = listener.accept() {
                    configure(&server)?;
                    if peer.port() == client.local_addr()?.port() {
                        return Ok(Connection { vip, host, client, server });
                    }
                }
            }
            std::thread::sleep(CONNECT_TIMEOUT / 50);
        }
        Err(io::Error::other("no host completed the handshake"))
    }
}

fn configure(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    // Closing removes the socket at once, without a reply from the other end.
    SockRef::from(stream).set_linger(Some(Duration::ZERO))
}
