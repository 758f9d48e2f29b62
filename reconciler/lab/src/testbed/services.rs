//! Servers that pass every `tcp` and `http` check, with or without TLS.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read, Write};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use socket2::{Domain, Socket, Type};
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio_rustls::rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::namespace::Host;

/// The time between two looks for new connections.
const GLANCE: Duration = Duration::from_millis(20);

/// The time that a check has to send its request.
const REQUEST_LIMIT: Duration = Duration::from_secs(2);

/// The first byte of a TLS handshake (RFC 8446, section 5.1).
const HANDSHAKE: u8 = 22;

/// An Ed25519 key in PKCS #8, up to its 32 secret bytes (RFC 8410, section 10.3).
const KEY_HEADER: [u8; 16] = [48, 46, 2, 1, 0, 48, 5, 6, 3, 43, 101, 112, 4, 34, 4, 32];

type Listeners = Mutex<BTreeMap<u16, TcpListener>>;

/// The servers of one host. They end when this value is dropped.
pub(crate) struct Servers {
    listeners: Arc<Listeners>,
}

impl Servers {
    /// Starts without any port.
    pub(crate) fn start() -> io::Result<Self> {
        let listeners = Arc::default();
        let watched = Arc::downgrade(&listeners);
        let tls = tls_settings()?;
        thread::Builder::new().name("servers".to_owned()).spawn(move || accept(&watched, &tls))?;
        Ok(Self { listeners })
    }

    /// Listens on exactly these ports of the host, on all its addresses.
    pub(crate) fn listen_on(&self, host: &Host, ports: &BTreeSet<u16>) -> io::Result<()> {
        let mut listeners = self.listeners.lock().unwrap_or_else(PoisonError::into_inner);
        listeners.retain(|port, _| ports.contains(port));
        for &port in ports {
            if let std::collections::btree_map::Entry::Vacant(entry) = listeners.entry(port) {
                entry.insert(host.run(move || listen(port))?);
            }
        }
        Ok(())
    }
}

fn listen(port: u16) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::IPV6, Type::STREAM, None)?;
    socket.set_only_v6(false)?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)).into())?;
    socket.listen(128)?;
    Ok(socket.into())
}

/// Replies to connections until the listeners are gone.
fn accept(listeners: &Weak<Listeners>, tls: &Arc<ServerConfig>) {
    while let Some(listeners) = listeners.upgrade() {
        let mut streams = Vec::new();
        for listener in listeners.lock().unwrap_or_else(PoisonError::into_inner).values() {
            streams.extend(listener.incoming().map_while(Result::ok));
        }
        for stream in streams {
            // The daemon reports a failed check, and a `tcp` check leaves without a request.
            let _ = serve(stream, tls);
        }
        thread::sleep(GLANCE);
    }
}

fn serve(stream: TcpStream, tls: &Arc<ServerConfig>) -> io::Result<()> {
    stream.set_read_timeout(Some(REQUEST_LIMIT))?;
    let mut first = [0];
    stream.peek(&mut first)?;
    if first != [HANDSHAKE] {
        return reply(stream);
    }
    let connection = ServerConnection::new(Arc::clone(tls)).map_err(io::Error::other)?;
    reply(StreamOwned::new(connection, stream))
}

fn reply(mut stream: impl Read + Write) -> io::Result<()> {
    if stream.read(&mut [0; 4_096])? == 0 {
        return Ok(());
    }
    stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    stream.flush()
}

/// TLS with a new key. Checks read no certificate, so an empty sequence takes its place.
fn tls_settings() -> io::Result<Arc<ServerConfig>> {
    #[allow(deprecated, reason = "ring has no post-quantum key exchange, and no secret is sent")]
    let provider = ring::default_provider();
    let mut secret = [0; 32];
    provider.secure_random.fill(&mut secret).map_err(|_| io::Error::other("no random bytes"))?;
    let key = PrivatePkcs8KeyDer::from([&KEY_HEADER[..], &secret].concat());
    let key = provider.key_provider.load_private_key(key.into()).map_err(io::Error::other)?;
    let certified = CertifiedKey::new(vec![vec![48, 0].into()], key);
    let settings = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(certified)));
    Ok(Arc::new(settings))
}
