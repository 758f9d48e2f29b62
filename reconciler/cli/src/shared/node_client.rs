//! A client for the node on this host: its status over HTTP, commands over its control socket.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use clap::Args;
use tokio::net::TcpStream;
use tokio::time::timeout;

use rendezvip_agent::api::control::{self, ControlError};
use rendezvip_agent::api::port;
use rendezvip_agent::shared::message::{Answer, ControlCommand};
use rendezvip_agent::shared::state::{LoopTiming, VipExplanation};
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_agent::system::http_client::{self, Response};
use rendezvip_engine::may_stop::Outlook;
use rendezvip_manifest::agent_file::{AgentFile, DEFAULT_PATH, parse_agent};
use rendezvip_placement::spread::Client;
use rendezvip_status::WallTime;
use rendezvip_status::history::tenure::Tenure;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;
use rendezvip_types::vip::Vip;

/// Time limit for the TCP connection: the node is on this host.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Time limit for the whole answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Four times the status of 65,536 VIPs.
const MAX_ANSWER_BYTES: usize = 64 * 1024 * 1024;

/// Pause between two requests of a command that waits for a change.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Selects the node to ask.
#[derive(Debug, Args)]
pub(crate) struct NodeArgs {
    /// The node configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    pub config: PathBuf,
}

/// Reads a node configuration.
pub(crate) fn node_file(path: &Path) -> Result<AgentFile, CannotRun> {
    let shown = path.display().to_string();
    let text = std::fs::read(path).map_err(|error| {
        Failure::new(
            "RV0512",
            format!("{shown} cannot be read: {error}"),
            match error.kind() {
                io::ErrorKind::PermissionDenied => "run the command with sudo",
                _ => "`--config FILE` names the node configuration",
            },
        )
    })?;
    let mut file = parse_agent(&text, &shown).map_err(CannotRun::File)?;
    // All pods of a DaemonSet have the same file, and a Node's name may differ from its host's.
    if file.kubernetes.is_some()
        && file.node.is_none()
        && let Ok(name) = std::env::var("NODE_NAME")
    {
        file.node = Some(name.parse().map_err(|error| {
            let message = format!("NODE_NAME is not a valid node name: {error}");
            Failure::new("RV0510", message, "set `node` in the node configuration")
        })?);
    }
    Ok(file)
}

/// The addresses of one node.
#[derive(Debug)]
pub(crate) struct NodeClient {
    http: SocketAddr,
    control: PathBuf,
}

impl NodeArgs {
    /// A client for the node that the file describes.
    pub(crate) fn client(&self) -> Result<NodeClient, CannotRun> {
        Ok(NodeClient::of(&node_file(&self.config)?))
    }
}

/// The address to connect to for a listener on `address`: loopback where it listens on all
/// addresses.
fn reachable(address: SocketAddr) -> SocketAddr {
    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    SocketAddr::new(ip, address.port())
}

/// Percent-encodes everything but letters and digits: a branch name can contain any character.
fn escaped(value: &str) -> String {
    percent_encoding::utf8_percent_encode(value, percent_encoding::NON_ALPHANUMERIC).to_string()
}

impl NodeClient {
    /// A client for the node that this file describes.
    pub(crate) fn of(file: &AgentFile) -> Self {
        Self { http: reachable(file.http), control: file.control.clone() }
    }

    /// The timing of the node's event loop.
    pub(crate) fn loop_timing(&self) -> Result<LoopTiming, Failure> {
        serde_json::from_str(&self.get("/pace")?)
            .map_err(|error| self.unexpected(&error.to_string()))
    }

    /// The node's published snapshot, parsed and as the JSON that the node sent.
    pub(crate) fn status(&self) -> Result<(Snapshot, String), Failure> {
        let text = self.get("/status")?;
        let snapshot =
            serde_json::from_str(&text).map_err(|error| self.unexpected(&error.to_string()))?;
        Ok((snapshot, text))
    }

    /// Fails if the node is idle beside a roster. It gets no heartbeats then, so its peers seem
    /// dead and its revision may be old. The caller's own request reports a node that is down.
    pub(crate) fn check_seat(&self) -> Result<(), Failure> {
        let Ok((Snapshot { node, view, roster: Some(roster), .. }, _)) = self.status() else {
            return Ok(());
        };
        if roster.seats.contains_key(&node) || view.is_some_and(|view| view.established) {
            return Ok(());
        }
        let message = format!("{node} has no seat, so it does not know the state of the cluster");
        let seats = some(roster.seats.keys(), 5);
        let help = format!("run the command on a node with a seat: {seats}");
        Err(Failure::new("RV0606", message, help))
    }

    /// Why a VIP is on its node, and who serves a client, parsed and as the JSON that the node
    /// sent.
    pub(crate) fn explain(
        &self,
        vip: Vip,
        client: Option<Client>,
    ) -> Result<(VipExplanation, String), Failure> {
        let client = client
            .map(|client| format!("&client={}", escaped(&client.to_string())))
            .unwrap_or_default();
        let text = self.get(&format!("/why?vip={vip}{client}"))?;
        let explanation =
            serde_json::from_str(&text).map_err(|error| self.unexpected(&error.to_string()))?;
        Ok((explanation, text))
    }

    /// The state of a VIP at a past time.
    pub(crate) fn tenure(&self, vip: Vip, at: WallTime) -> Result<Tenure, Failure> {
        match self.response(&format!("/tenure?vip={vip}&at={}", escaped(&at.to_string())))? {
            Response { code: 404, .. } => Err(Failure::new(
                "RV0607",
                "the daemon is too old for --at",
                "restart it after the upgrade, or ask a clone with --repo",
            )),
            response => serde_json::from_str(&self.body(response)?)
                .map_err(|error| self.unexpected(&error.to_string())),
        }
    }

    /// The effect of a stop of the node. `None` if its daemon lacks this route.
    pub(crate) fn outlook(&self) -> Result<Option<Outlook>, Failure> {
        match self.response("/may-stop")? {
            Response { code: 404, .. } => Ok(None),
            response => serde_json::from_str(&self.body(response)?)
                .map_err(|error| self.unexpected(&error.to_string())),
        }
    }

    /// The events that pass these filters, as JSON.
    pub(crate) fn history(&self, conditions: &[(&str, String)]) -> Result<String, Failure> {
        let conditions: Vec<String> =
            conditions.iter().map(|(name, value)| format!("{name}={}", escaped(value))).collect();
        self.get(&format!("/history?{}", conditions.join("&")))
    }

    /// Whether the cluster runs this revision or a descendant of it. `None` until the node has
    /// asked git.
    pub(crate) fn runs(&self, revision: &str) -> Result<Option<bool>, Failure> {
        let text = self.get(&format!("/runs?revision={}", escaped(revision)))?;
        serde_json::from_str(&text).map_err(|error| self.unexpected(&error.to_string()))
    }

    /// Whether the newest revision in the node's source is this one or a descendant of it. `None`
    /// until the node has asked git.
    pub(crate) fn has(&self, revision: &str) -> Result<Option<bool>, Failure> {
        let text = self.get(&format!("/runs?revision={}&newest=true", escaped(revision)))?;
        serde_json::from_str(&text).map_err(|error| self.unexpected(&error.to_string()))
    }

    /// A connection to the socket that serves HTTP while the daemon lacks its port.
    fn substitute(&self) -> Option<UnixStream> {
        UnixStream::connect(port::substitute_path(&self.control)).ok()
    }

    fn port_failure(&self) -> Failure {
        port::cannot_listen("http", self.http, &"the node runs without status page and metrics")
    }

    /// The problem of a daemon that waits for its HTTP port.
    pub(crate) fn missing_port(&self) -> Option<Failure> {
        self.substitute().map(|_| self.port_failure())
    }

    /// The body of the node's answer to `GET path`.
    pub(crate) fn get(&self, path: &str) -> Result<String, Failure> {
        self.body(self.response(path)?)
    }

    fn response(&self, path: &str) -> Result<Response, Failure> {
        let no_answer = |error: &dyn std::fmt::Display| {
            let help = "is the daemon running? `systemctl status rendezvip`; `http:` in the node configuration sets the address";
            Failure::new(
                "RV0605",
                format!("the node does not answer at http://{}: {error}", self.http),
                help,
            )
        };
        http_client::block_on(ANSWER_TIMEOUT, self.request(path)).map_err(|error| no_answer(&error))
    }

    fn body(&self, response: Response) -> Result<String, Failure> {
        match response {
            Response { code: 200, body } => Ok(body),
            Response { code: 503, body } => {
                let help = "the node has just started; try again in a moment";
                Err(Failure::new(
                    "RV0606",
                    format!("the node has no status yet: {}", body.trim()),
                    help,
                ))
            }
            // Only `/why` names an object that may not exist.
            Response { code: 404, body } if body.starts_with("error[RV0609]: ") => {
                let message = body["error[RV0609]: ".len()..].trim();
                Err(Failure::new("RV0609", message, "`rendezvip status` lists all VIPs"))
            }
            Response { code, .. } => Err(self.unexpected(&format!("HTTP {code}"))),
        }
    }

    async fn request(&self, path: &str) -> io::Result<Response> {
        let host = self.http.to_string();
        let Some(stream) = self.substitute() else {
            let stream = timeout(CONNECT_TIMEOUT, TcpStream::connect(self.http)).await??;
            return http_client::get(stream, &host, path, MAX_ANSWER_BYTES).await;
        };
        static WARNING: Once = Once::new();
        WARNING.call_once(|| {
            let Failure { code, message, help } = self.port_failure();
            eprintln!("warning[{code}]: {message}\n  = help: {help}");
        });
        stream.set_nonblocking(true)?;
        let stream = tokio::net::UnixStream::from_std(stream)?;
        http_client::get(stream, &host, path, MAX_ANSWER_BYTES).await
    }

    /// The failure for an answer that this build does not understand.
    pub(crate) fn unexpected(&self, answer: &str) -> Failure {
        let message = format!("unexpected answer from http://{}: {answer}", self.http);
        let help = "`ss -ltnp` shows which program listens there; if it is rendezvip, use the same version for both";
        Failure::new("RV0607", message, help)
    }

    /// Sends a control command and waits for the answer.
    pub(crate) fn send(&self, command: &ControlCommand) -> Result<Answer, Failure> {
        let path = self.control.display();
        control::send(&self.control, command, ANSWER_TIMEOUT).map_err(|error| {
            let (message, help) = match error {
                ControlError::Connect(error) if error.kind() == io::ErrorKind::PermissionDenied => (
                    format!("permission denied for the control socket {path}"),
                    "run the command as root, or as a member of the socket's group".to_owned(),
                ),
                ControlError::Connect(error) => (
                    format!("cannot connect to the control socket {path}: {error}"),
                    "is the daemon running? `systemctl status rendezvip`".to_owned(),
                ),
                ControlError::Exchange(error) => (
                    format!("no answer from the control socket {path}: {error}"),
                    "the node may have carried out the command: see `rendezvip status` and the daemon's log".to_owned(),
                ),
            };
            Failure::new("RV0608", message, help)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read as _, Write as _};
    use std::net::{TcpListener, TcpStream};

    /// A client for an HTTP server that gives `answer` to every request.
    fn server(answer: &'static [u8]) -> NodeClient {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let http = listener.local_addr().unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut stream = stream;
                let mut request = [0; 1024];
                let _ = stream.read(&mut request);
                let _ = stream.write_all(answer);
            }
        });
        NodeClient { http, control: PathBuf::from("/nonexistent/control.sock") }
    }

    #[test]
    fn body_follows_the_first_empty_line() {
        assert_eq!(
            server(b"HTTP/1.1 200 OK\r\na: b\r\n\r\nhello\r\n\r\nx").get("/").unwrap(),
            "hello\r\n\r\nx"
        );
    }

    #[test]
    fn each_wrong_answer_has_its_code() {
        let code = |answer| server(answer).get("/").unwrap_err().code;
        assert_eq!(code(b"HTTP/1.1 503 Service Unavailable\r\n\r\nstarting\n"), "RV0606");
        assert_eq!(code(b"HTTP/1.1 404 Not Found\r\n\r\nerror[RV0609]: no VIP\n"), "RV0609");
        assert_eq!(code(b"HTTP/1.1 404 Not Found\r\n\r\n"), "RV0607");
        assert_eq!(code(b"SSH-2.0-OpenSSH_9.6\r\n\r\n"), "RV0605");
        assert_eq!(code(b"HTTP/1.\xff"), "RV0605");
        assert_eq!(code(b""), "RV0605");
        assert_eq!(server(b"HTTP/1.1 200 OK\r\n\r\n{}").status().unwrap_err().code, "RV0607");
    }

    #[test]
    fn stopped_node_is_an_error() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        // The port of a client's socket: no other program can listen on it meanwhile.
        let peer = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let client = NodeClient {
            http: peer.local_addr().unwrap(),
            control: PathBuf::from("/nonexistent/control.sock"),
        };
        assert_eq!(client.get("/status").unwrap_err().code, "RV0605");
        assert_eq!(client.send(&ControlCommand::Reload).unwrap_err().code, "RV0608");
    }

    #[test]
    fn wildcard_listener_is_reached_by_loopback() {
        for (listens, asked) in [
            ("0.0.0.0:9747", "127.0.0.1:9747"),
            ("[::]:1", "[::1]:1"),
            ("10.99.0.10:9747", "10.99.0.10:9747"),
        ] {
            assert_eq!(reachable(listens.parse().unwrap()), asked.parse().unwrap());
        }
    }
}
