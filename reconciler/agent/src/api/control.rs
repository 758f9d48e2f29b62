//! The control socket: commands of operators to a running node.
//!
//! In: one [`ControlCommand`] a connection, as a line of JSON. Out: its [`Answer`], as a line of
//! JSON. The socket's file mode admits root and the file's group (unix(7)), so the program itself
//! checks no user. Not here: the effect of a command (`reconcile_loop`), the command line (`cli`).

use std::fmt;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::stat::{Mode, fchmod};
use serde::{Deserialize, Serialize};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::caller::Caller;
use crate::shared::message::{Answer, ControlCommand, STOPPING};
use crate::shared::state::SharedState;
use crate::system::cannot_run::CannotRun;
use rendezvip_types::failure::Failure;

/// Maximum length of a command: `form` with a few thousand names.
const MAX_COMMAND_BYTES: u64 = 256 * 1024;
/// Maximum length of a reply: the preview of an undo contains all manifests twice.
const MAX_REPLY_BYTES: u64 = 256 << 20;
/// Maximum number of simultaneous connections. Further ones wait in the socket's queue.
const MAX_CONNECTIONS: usize = 8;
/// Time limit for a client to send its command.
const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// A command on the wire. A daemon of 0.7.0 ignores the caller.
#[derive(Serialize, Deserialize)]
struct Request {
    #[serde(flatten)]
    command: ControlCommand,
    #[serde(default)]
    caller: Caller,
}

/// The answer on the wire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Reply {
    /// The node accepted the command: a line for the operator.
    Done(String),
    /// The node refused the command: an error with its code.
    Error(String),
}

impl From<Answer> for Reply {
    fn from(answer: Answer) -> Self {
        match answer {
            Ok(done) => Self::Done(done),
            Err(error) => Self::Error(error),
        }
    }
}

/// Removes the socket's file when the daemon ends.
#[derive(Debug)]
pub(crate) struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Creates the socket. Replaces the file of a dead daemon, but not a socket that a program still
/// listens on.
pub(crate) fn bind(path: &Path) -> Result<(UnixListener, SocketFile), CannotRun> {
    let cannot = |reason: &dyn fmt::Display| {
        let message = format!("cannot create the control socket {}: {reason}", path.display());
        let help = "`control:` in the node configuration sets the path, relative to stateDir; at most 107 bytes (unix(7))";
        CannotRun::Failure(Failure::new("RV0603", message, help))
    };
    if let Some(folder) = path.parent() {
        std::fs::create_dir_all(folder).map_err(|error| cannot(&error))?;
    }
    match std::fs::symlink_metadata(path) {
        Ok(file) if !file.file_type().is_socket() => {
            return Err(cannot(&"a file of that name exists and is not a socket"));
        }
        Ok(_) if UnixStream::connect(path).is_ok() => {
            return Err(cannot(&"another program listens on it"));
        }
        Ok(_) => std::fs::remove_file(path).map_err(|error| cannot(&error))?,
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(cannot(&error)),
    }
    let listener = listen(path).map_err(|error| cannot(&error))?;
    Ok((listener, SocketFile(path.to_owned())))
}

fn listen(path: &Path) -> io::Result<UnixListener> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // bind(2) creates the file with the mode of the socket minus the umask. Setting it first
    // leaves no moment in which other users can connect.
    fchmod(socket.as_fd(), Mode::from_bits_truncate(0o660))?;
    socket.bind(&SockAddr::unix(path)?)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))?;
    socket.listen(i32::try_from(MAX_CONNECTIONS).unwrap_or(8))?;
    socket.set_nonblocking(true)?;
    Ok(UnixListener::from(std::os::fd::OwnedFd::from(socket)))
}

/// Serves the socket until the runtime ends.
pub(crate) async fn serve(listener: tokio::net::UnixListener, shared: SharedState) {
    let free = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(permit) = free.clone().acquire_owned().await else { return };
        match listener.accept().await {
            Ok((stream, _)) => {
                let shared = shared.clone();
                tokio::spawn(async move {
                    // A client that neither sends nor reads loses its connection.
                    let _ = timeout(READ_TIMEOUT * 2, handle(stream, shared)).await;
                    drop(permit);
                });
            }
            // Usually EMFILE: wait for a free file descriptor.
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn handle(stream: tokio::net::UnixStream, shared: SharedState) -> io::Result<()> {
    let uid = stream.peer_cred()?.uid();
    let (read, mut write) = stream.into_split();
    let mut text = Vec::new();
    let mut reader = tokio::io::BufReader::new(read.take(MAX_COMMAND_BYTES));
    timeout(READ_TIMEOUT, reader.read_until(b'\n', &mut text)).await.map_err(io::Error::from)??;
    let reply = match parse(&text) {
        Ok(Request { command, caller }) => {
            let user = caller.with_id(uid);
            let answer = tokio::task::spawn_blocking(move || shared.execute(command, user)).await;
            answer.unwrap_or_else(|_| Err(STOPPING.to_owned())).into()
        }
        Err(error) => Reply::Error(error),
    };
    let mut line = serde_json::to_vec(&reply).map_err(io::Error::other)?;
    line.push(b'\n');
    write.write_all(&line).await?;
    write.shutdown().await
}

fn parse(text: &[u8]) -> Result<Request, String> {
    let line = text.strip_suffix(b"\n").ok_or_else(|| {
        format!(
            "error[RV0604]: the command is not one line of at most {} KiB of JSON",
            MAX_COMMAND_BYTES / 1024
        )
    })?;
    serde_json::from_slice(line).map_err(|error| {
        let help = "does `rendezvip --version` print the version of the daemon?";
        format!("error[RV0604]: unknown command: {error}\n  = help: {help}")
    })
}

/// Why a command got no answer.
#[derive(Debug)]
pub enum ControlError {
    /// Cannot connect: no daemon runs, or this user has no permission.
    Connect(io::Error),
    /// The connection broke, or the answer took too long.
    Exchange(io::Error),
}

/// Sends a command to the node that listens at `path`, and waits for the answer.
pub fn send(
    path: &Path,
    command: &ControlCommand,
    limit: Duration,
) -> Result<Answer, ControlError> {
    let stream = UnixStream::connect(path).map_err(ControlError::Connect)?;
    exchange(stream, command, limit).map_err(ControlError::Exchange)
}

fn exchange(
    mut stream: UnixStream,
    command: &ControlCommand,
    limit: Duration,
) -> io::Result<Answer> {
    stream.set_read_timeout(Some(limit))?;
    stream.set_write_timeout(Some(limit))?;
    let request = Request { command: command.clone(), caller: Caller::of_environment() };
    let mut line = serde_json::to_vec(&request)?;
    line.push(b'\n');
    stream.write_all(&line)?;
    let mut reply = String::new();
    BufReader::new(stream).take(MAX_REPLY_BYTES).read_line(&mut reply)?;
    Ok(match serde_json::from_str(&reply)? {
        Reply::Done(text) => Ok(text),
        Reply::Error(text) => Err(text),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::message::Message;

    /// A control socket in front of a node that accepts `drain` only.
    fn server(path: &Path) -> SocketFile {
        let (shared, inbox) = SharedState::new();
        std::thread::spawn(move || {
            while let Ok(message) = inbox.recv() {
                if let Message::Command(command, _, reply) = message {
                    let answer = match command {
                        ControlCommand::Drain { .. } => Ok("draining".to_owned()),
                        other => Err(format!("error[RV0402]: {other:?}")),
                    };
                    let _ = reply.send(answer);
                }
            }
        });
        let (listener, file) = bind(path).unwrap_or_else(|error| panic!("{error}"));
        std::thread::spawn(move || {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async {
                serve(tokio::net::UnixListener::from_std(listener).unwrap(), shared).await
            });
        });
        file
    }

    const DRAIN: ControlCommand = ControlCommand::Drain { reason: String::new() };
    const LIMIT: Duration = Duration::from_secs(20);

    #[test]
    fn refusal_keeps_its_code() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("control.sock");
        let _file = server(&path);
        assert_eq!(send(&path, &DRAIN, LIMIT).unwrap(), Ok("draining".to_owned()));
        let refused =
            send(&path, &ControlCommand::Reconcile { accept_history: Some("abc".into()) }, LIMIT)
                .unwrap();
        assert_eq!(
            refused,
            Err("error[RV0402]: Reconcile { accept_history: Some(\"abc\") }".to_owned())
        );
    }

    /// An older `rendezvip` talks to a newer daemon, and the other way round, during an upgrade.
    #[test]
    fn wire_format_is_stable() {
        let json = |command: &ControlCommand| serde_json::to_string(command).unwrap();
        assert_eq!(json(&DRAIN), r#"{"order":"drain"}"#);
        let accept = ControlCommand::Reconcile { accept_history: Some("1d21adf".to_owned()) };
        assert_eq!(json(&accept), r#"{"order":"reconcile","accept_history":"1d21adf"}"#);
        let form =
            ControlCommand::Form { nodes: vec!["edge-a".parse().unwrap()], reason: String::new() };
        assert_eq!(json(&form), r#"{"order":"form","nodes":["edge-a"]}"#);
        assert_eq!(
            serde_json::to_string(&Reply::Done("ok".to_owned())).unwrap(),
            r#"{"done":"ok"}"#
        );
        assert_eq!(
            serde_json::to_string(&Reply::Error("no".to_owned())).unwrap(),
            r#"{"error":"no"}"#
        );
    }

    #[test]
    fn only_root_and_the_group_can_connect() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("sub/control.sock");
        let _bound = bind(&path).unwrap_or_else(|error| panic!("{error}"));
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o660);
    }

    #[test]
    fn only_a_dead_socket_is_replaced() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("control.sock");
        drop(UnixListener::bind(&path).unwrap());
        assert!(path.exists(), "a killed daemon leaves its file behind");
        let (_listener, _file) = bind(&path).unwrap_or_else(|error| panic!("{error}"));
        let refused = bind(&path).map(drop).unwrap_err().to_string();
        assert!(
            refused.contains("RV0603") && refused.contains("another program listens"),
            "{refused}"
        );
    }

    #[test]
    fn other_files_are_never_removed() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("control.sock");
        std::fs::write(&path, "precious").unwrap();
        assert!(bind(&path).map(drop).unwrap_err().to_string().contains("not a socket"));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
    }

    #[test]
    fn socket_file_is_removed_at_exit() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("control.sock");
        drop(bind(&path).map(|(_, file)| file).unwrap_or_else(|error| panic!("{error}")));
        assert!(!path.exists());
        assert!(matches!(send(&path, &DRAIN, LIMIT), Err(ControlError::Connect(_))));
    }

    #[test]
    fn malformed_commands_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("control.sock");
        let _file = server(&path);
        for text in ["", "\n", "{}\n", "{\"order\":\"drain\"}", "\u{0}\u{1}\n", "[[[[[[[[\n"] {
            let mut stream = UnixStream::connect(&path).unwrap();
            stream.write_all(text.as_bytes()).unwrap();
            stream.shutdown(std::net::Shutdown::Write).unwrap();
            let mut answer = String::new();
            stream.read_to_string(&mut answer).unwrap();
            assert!(answer.contains("error[RV0604]"), "{text:?}: {answer}");
        }
        // A line without an end is cut at the limit.
        let mut stream = UnixStream::connect(&path).unwrap();
        let _ = stream.write_all(&vec![b'x'; usize::try_from(MAX_COMMAND_BYTES).unwrap() + 10_000]);
        let mut answer = String::new();
        let _ = stream.read_to_string(&mut answer);
        assert!(send(&path, &DRAIN, LIMIT).is_ok());
    }
}
