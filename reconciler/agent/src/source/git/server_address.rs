//! Remembers the addresses of the git server, so that a node can claim the ticket while DNS is
//! down. The resolver may depend on the very VIP that waits for the claim.
//!
//! Only the connection uses a remembered address. git and ssh still verify the server by its name.

use std::collections::BTreeSet;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::OnceLock;
use std::sync::mpsc::channel;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{program, protocol};
use crate::disk::draft::{Draft, ORDINARY};
use crate::system::foreign_text::PROXY_VARIABLES;
use rendezvip_manifest::agent_file::Remote;
use rendezvip_types::git_url::GitUrl;

/// The start of the argument with which ssh runs [`relay`].
pub(crate) const RELAY: &str = "relay=";

/// Maximum wait for DNS. The lease has room for this delay of a claim.
const LOOKUP_LIMIT: Duration = Duration::from_millis(50);

/// Time after which [`relay`] also tries the next address (RFC 8305, section 5).
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(100);

/// The first version of git with `http.curloptResolve`.
const GIT_WITH_RESOLVE: [u32; 2] = [2, 37];

/// The ports that curl uses for servers and proxies if a URL names none.
const DEFAULT_PORTS: [u16; 3] = [80, 443, 1080];

/// Set if DNS has failed for the one job of this process.
static FALLBACK: OnceLock<KnownServer> = OnceLock::new();

/// The host to which git or ssh connects: the server, a proxy or a jump host.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct KnownServer {
    host: String,
    addresses: Vec<IpAddr>,
}

impl KnownServer {
    fn read(file: &Path) -> Option<Self> {
        let server: Self = serde_json::from_slice(&std::fs::read(file).ok()?).ok()?;
        // The name becomes part of configuration files.
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || ".-_".contains(letter);
        server.host.chars().all(is_plain).then_some(server)
    }

    fn write(&self, file: &Path) -> io::Result<()> {
        Draft::new(file, ORDINARY, &serde_json::to_vec(self)?)?.commit_durably()
    }

    /// The lines of `.gitconfig` that give curl the addresses.
    pub(crate) fn git_config(&self, remote: &Remote) -> String {
        let mut ports = BTreeSet::from(DEFAULT_PORTS);
        ports.extend(port_of(&remote.url));
        ports.extend(remote.proxy.as_deref().and_then(port_of));
        for variable in PROXY_VARIABLES {
            ports.extend(std::env::var(variable).ok().as_deref().and_then(port_of));
        }
        let mut addresses = Vec::new();
        for address in &self.addresses {
            addresses.push(if address.is_ipv6() {
                format!("[{address}]")
            } else {
                address.to_string()
            });
        }
        let mut text = "[http]\n".to_owned();
        for port in ports {
            text += &format!("\tcurloptResolve = {}:{port}:{}\n", self.host, addresses.join(","));
        }
        text
    }

    /// The last lines of `ssh_config`. Unlike `HostName`, a relay does not change the name under
    /// which ssh looks for the host key, and it yields to the administrator's own proxy.
    pub(crate) fn ssh_config(&self) -> String {
        let addresses: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        format!(
            "Match host {}\n\tProxyCommand /proc/{}/exe {} {RELAY}%p,{}\n",
            self.host,
            std::process::id(),
            protocol::COMMAND,
            addresses.join(",")
        )
    }
}

fn port_of(url: &str) -> Option<u16> {
    GitUrl::of_server(url).port()?.parse().ok()
}

/// Saves the result of a lookup, unless it is empty. Returns whether `file` has the host now.
pub(crate) fn remember(file: &Path, host: String, addresses: Vec<IpAddr>) -> bool {
    let server = KnownServer { host, addresses };
    let has_name = server.host.parse::<IpAddr>().is_err();
    if has_name && !server.addresses.is_empty() && KnownServer::read(file).as_ref() != Some(&server)
    {
        // On a full disk the earlier addresses remain.
        let _ = server.write(file);
    }
    KnownServer::read(file).is_some_and(|known| known.host == server.host)
}

/// Whether the host's git can reach this remote at a remembered address.
pub(crate) fn works_for(remote: &Remote) -> bool {
    if !remote.git_url().is_web() {
        return true;
    }
    let Ok(output) = program::run(program::command("git").arg("version"), &[]) else {
        return false;
    };
    let version = output.stdout.split([' ', '.']).filter_map(|part| part.parse::<u32>().ok());
    version.ge(GIT_WITH_RESOLVE)
}

/// Makes this process use the addresses in `file`, unless DNS answers at once.
pub(crate) fn fall_back_if_dns_fails(file: &Path) {
    let Some(server) = KnownServer::read(file) else { return };
    let (sender, answer) = channel();
    let host = server.host.clone();
    // A lookup cannot be interrupted. Its thread ends with this process.
    std::thread::spawn(move || sender.send((host, 0).to_socket_addrs().is_ok()));
    if answer.recv_timeout(LOOKUP_LIMIT) != Ok(true) {
        let _ = FALLBACK.set(server);
    }
}

/// The addresses that this process uses instead of DNS.
pub(crate) fn fallback() -> Option<&'static KnownServer> {
    FALLBACK.get()
}

/// Connects standard input and output to `target`, which is `PORT,ADDRESS,ADDRESS`.
pub(crate) fn relay(target: &str) -> io::Result<()> {
    let mut server = connect(target)?;
    server.set_nodelay(true)?;
    let mut to_server = server.try_clone()?;
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut to_server);
        to_server.shutdown(Shutdown::Write)
    });
    let mut stdout = io::stdout();
    let mut chunk = [0; 16 << 10];
    loop {
        let count = server.read(&mut chunk)?;
        if count == 0 {
            return Ok(());
        }
        stdout.write_all(&chunk[..count])?;
        stdout.flush()?;
    }
}

/// The first connection that one of the addresses accepts.
fn connect(target: &str) -> io::Result<TcpStream> {
    let (port, addresses) = target.split_once(',').ok_or(io::ErrorKind::InvalidInput)?;
    let port = port.parse().map_err(io::Error::other)?;
    let (sender, results) = channel();
    let mut failure = io::ErrorKind::NotConnected.into();
    for address in addresses.split(',') {
        let address = SocketAddr::new(address.parse().map_err(io::Error::other)?, port);
        let sender = sender.clone();
        std::thread::spawn(move || sender.send(TcpStream::connect(address)));
        match results.recv_timeout(NEXT_ADDRESS_AFTER) {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => failure = error,
            Err(_) => {}
        }
    }
    drop(sender);
    results.into_iter().flatten().next().ok_or(failure)
}
