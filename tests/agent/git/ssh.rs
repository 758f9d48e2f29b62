//! The repository over SSH: Debian's sshd on its own port, run by the user who runs the tests.

use std::fs;
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use rendezvip_agent::source::git::{GitConfig, Outcome};
use rendezvip_manifest::agent_file::{Remote, Verify, VerifyMode};
use rendezvip_source::Seen;
use rendezvip_source::problem::Code;
use rendezvip_status::scribe::Written;

use crate::needs;
use crate::port::{Port, Repository, failed, git, snapshot};
use crate::signed::{allow, assert_untrusted_commit_is_refused, key, signed};

/// A forge's command for a deploy key. It allows only git, and with the argument `ro` no push.
const FORGE: &str = r#"#!/bin/sh
case "$SSH_ORIGINAL_COMMAND" in
git-upload-pack\ *) ;;
git-receive-pack\ *) [ -z "$1" ] || { echo "ERROR: The key you are authenticating with has been marked as read only." >&2; exit 1; } ;;
*) exit 1 ;;
esac
exec git-shell -c "$SSH_ORIGINAL_COMMAND"
"#;

/// The name of the account that runs the tests. Prints the reason and returns None if sshd can run
/// no command for it.
fn account() -> Option<String> {
    let Some(user) = nix::unistd::User::from_uid(nix::unistd::geteuid()).unwrap() else {
        needs::skip("sshd needs an account, and this user ID has none");
        return None;
    };
    if user.shell.ends_with("nologin") || user.shell.ends_with("false") {
        needs::skip(format_args!(
            "sshd refuses the locked account {}: its shell is {}",
            user.name,
            user.shell.display()
        ));
        return None;
    }
    if user.uid.is_root() && !can_cover_run() {
        needs::skip(needs::NO_NAMESPACES);
        return None;
    }
    Some(user.name)
}

/// Whether a process can get a private /run, which the sshd of root needs.
fn can_cover_run() -> bool {
    let mut command = Command::new("unshare");
    command.args(["--mount", "mount", "-t", "tmpfs", "tmpfs", "/run"]);
    command.output().is_ok_and(|output| output.status.success())
}

/// An sshd for one repository.
pub(crate) struct Server {
    daemon: Child,
    url: String,
    /// The repository. Its folder also contains the keys of clients and server, and the server's
    /// log.
    pub repository: Repository,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
    }
}

impl Server {
    /// A server that accepts the key `deploy` for everything, and the key `reader` for fetching
    /// only.
    pub(crate) fn new() -> Option<Self> {
        let sshd = needs::program("openssh-server", "sshd")?;
        needs::program("openssh-client", "ssh")?;
        let user = account()?;
        let repository = Repository::new();
        let path = |name: &str| repository.dir.path().join(name);
        for name in ["host", "deploy", "reader", "jumper"] {
            key(&repository, name);
        }
        crate::executable::write(path("forge"), FORGE);
        let line = |name: &str, how: &str| {
            let public = fs::read_to_string(path(&format!("{name}.pub"))).unwrap();
            format!("restrict,command=\"{}{how}\" {public}", path("forge").display())
        };
        let jumper =
            format!("restrict,port-forwarding {}", fs::read_to_string(path("jumper.pub")).unwrap());
        fs::write(path("authorized_keys"), line("deploy", "") + &line("reader", " ro") + &jumper)
            .unwrap();
        let port = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port();
        // OpenSSH's default key exchange costs each connection a tenth of a second of CPU time.
        let settings = format!(
            "Port {port}\nListenAddress 127.0.0.1\nHostKey {}\nAuthorizedKeysFile {}\nPidFile none\nUsePAM no\nStrictModes no\n\
             PasswordAuthentication no\nKbdInteractiveAuthentication no\nPermitRootLogin prohibit-password\nLogLevel VERBOSE\n\
             KexAlgorithms curve25519-sha256\n",
            path("host").display(),
            path("authorized_keys").display(),
        );
        fs::write(path("sshd_config"), settings).unwrap();
        // As root, sshd requires the empty folder /run/sshd. A mount namespace hides it from the
        // rest of the host.
        let sshd = format!(
            "exec {} -D -e -f {} 2>>{}",
            sshd.display(),
            path("sshd_config").display(),
            path("sshd.log").display()
        );
        let mut command = if nix::unistd::geteuid().is_root() {
            let mut command = Command::new("unshare");
            let prepare = format!(
                "mount -t tmpfs -o mode=755 tmpfs /run && mkdir -m 755 /run/sshd && {sshd}"
            );
            command.args(["--mount", "sh", "-c", &prepare]);
            command
        } else {
            let mut command = Command::new("sh");
            command.args(["-c", &sshd]);
            command
        };
        let daemon = command.stdin(Stdio::null()).spawn().expect("a shell starts");
        let url = format!("ssh://{user}@127.0.0.1:{port}{}", repository.bare().display());
        let server = Self { daemon, url, repository };
        server.write_known_hosts("known_hosts", "host");
        let until = Instant::now() + Duration::from_secs(10);
        while TcpStream::connect(("127.0.0.1", port)).is_err() {
            assert!(
                Instant::now() < until,
                "sshd (Debian's openssh-server) does not start: {}",
                server.log()
            );
            std::thread::sleep(Duration::from_millis(20));
        }
        Some(server)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.repository.dir.path().join(name)
    }

    fn log(&self) -> String {
        fs::read_to_string(self.path("sshd.log")).unwrap_or_default()
    }

    /// Writes a known_hosts file that gives this server that host key.
    fn write_known_hosts(&self, file: &str, host_key: &str) -> PathBuf {
        let port = self.number();
        let public = fs::read_to_string(self.path(&format!("{host_key}.pub"))).unwrap();
        fs::write(self.path(file), format!("[127.0.0.1]:{port} {public}")).unwrap();
        self.path(file)
    }

    /// Makes clients connect to this port from now on. Returns the port of sshd.
    pub(crate) fn put_behind(&mut self, relay: u16) -> u16 {
        let own = self.number().parse().unwrap();
        self.url = self.url.replace(&format!(":{own}/"), &format!(":{relay}/"));
        self.write_known_hosts("known_hosts", "host");
        own
    }

    /// Makes clients use this host name from now on.
    pub(crate) fn rename(&mut self, host: &str) {
        self.url = self.url.replace("127.0.0.1", host);
        let known = fs::read_to_string(self.path("known_hosts")).unwrap();
        fs::write(self.path("known_hosts"), known.replace("127.0.0.1", host)).unwrap();
    }

    fn number(&self) -> &str {
        self.url.split_once('@').unwrap().1.split(['/', ':']).nth(1).unwrap()
    }

    /// A git port with this key and this known_hosts file.
    pub(crate) fn port(
        &self,
        key: &str,
        known_hosts: &str,
        change: impl FnOnce(&mut GitConfig),
    ) -> Port {
        let opens = |remote: &mut Remote| {
            remote.ssh_key_file = self.path(key);
            remote.known_hosts_file = self.path(known_hosts);
        };
        Port::opening(&self.url, opens, change)
    }
}

#[test]
fn deploy_key_can_fetch_and_push() {
    let Some(server) = Server::new() else { return };
    let port = server.port("deploy", "known_hosts", |_| {});
    assert!(
        matches!(port.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }),
        "{}",
        server.log()
    );
    let main = server.repository.head("main");
    assert_eq!(
        port.write_status(&snapshot(main, "edge-a", "edge-a")),
        Written::Committed,
        "{}",
        server.log()
    );
    assert_eq!(
        port.write_status(&snapshot(main, "edge-a", "edge-b")),
        Written::Committed,
        "{}",
        server.log()
    );
    let status =
        server.repository.ask(&["log", "--first-parent", "--format=%s", "main..rendezvip/status"]);
    assert_eq!(status.len(), 2, "{status:?}");
    assert!(matches!(port.pull(Some(main), Some(main), None), Seen::Unchanged));
    git(&server.repository.bare(), &["fsck", "--strict"]);
}

#[test]
fn unexpected_host_key_stops_connection() {
    let Some(server) = Server::new() else { return };
    key(&server.repository, "another");
    server.write_known_hosts("wrong_hosts", "another");
    fs::write(server.path("no_hosts"), "").unwrap();
    for file in ["wrong_hosts", "no_hosts", "missing_hosts"] {
        let (code, message) = failed(server.port("deploy", file, |_| {}).pull(None, None, None));
        assert_eq!(code, Code::ServerNotTrusted, "{file}: {message}");
        assert!(message.starts_with(&server.url), "{message}");
        let main = server.repository.head("main");
        let port = server.port("deploy", file, |_| {});
        assert!(port.port.write_status(snapshot(main, "edge-a", "edge-a")));
        let Outcome::StatusWritten(Written::Failed, Some(problem)) = port.next() else {
            panic!("{file}: it was told")
        };
        assert_eq!(problem.code, Code::ServerNotTrusted, "{file}: {problem}");
    }
    // The client must not identify itself to an unknown server: the log shows neither a key nor a
    // login.
    let log = server.log();
    assert!(
        !log.contains("publickey") && !log.contains("Accepted") && log.contains("preauth"),
        "{log}"
    );
    // With the expected host key, the same server works.
    assert!(matches!(
        server.port("deploy", "known_hosts", |_| {}).pull(None, None, None),
        Seen::Revision { .. }
    ));
}

#[test]
fn refused_ssh_key_is_named() {
    let Some(server) = Server::new() else { return };
    key(&server.repository, "unknown");
    let (code, message) =
        failed(server.port("unknown", "known_hosts", |_| {}).pull(None, None, None));
    assert_eq!(code, Code::NotAuthorized, "{message}");
    assert!(message.contains(&server.path("unknown").display().to_string()), "{message}");
    let (code, message) =
        failed(server.port("missing", "known_hosts", |_| {}).pull(None, None, None));
    assert_eq!(code, Code::NotAuthorized, "{message}");
    assert!(message.ends_with("missing: No such file or directory (os error 2)"), "{message}");
}

#[test]
fn read_only_key_cannot_push_status() {
    let Some(server) = Server::new() else { return };
    let port = server.port("reader", "known_hosts", |_| {});
    assert!(matches!(port.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }));
    let main = server.repository.head("main");
    assert!(port.port.write_status(snapshot(main, "edge-a", "edge-a")));
    let Outcome::StatusWritten(Written::Failed, Some(problem)) = port.next() else {
        panic!("it may not push")
    };
    assert_eq!(problem.code, Code::NotAuthorized, "{problem}");
    assert!(
        problem
            .message
            .ends_with("ERROR: The key you are authenticating with has been marked as read only"),
        "{problem}"
    );
    assert!(matches!(port.pull(Some(main), Some(main), None), Seen::Unchanged));
}

#[test]
fn untrusted_commit_over_ssh_is_refused() {
    let Some(server) = Server::new() else { return };
    for who in ["alice", "mallory"] {
        key(&server.repository, who);
    }
    let signers = allow(&server.repository, &["alice"]);
    signed(&server.repository, "alice");
    let port = server.port("deploy", "known_hosts", |config| {
        let verify = Verify {
            mode: VerifyMode::Head,
            allowed_signers_file: Some(signers),
            keyring_file: None,
        };
        config.source.as_mut().unwrap().verify = verify;
    });
    assert_untrusted_commit_is_refused(&server.repository, &port);
}

/// libssh2 interpreted the file differently: it accepted a revoked key, and refused a wildcard and
/// Windows line ends.
#[test]
fn known_hosts_follow_ssh_rules() {
    let Some(server) = Server::new() else { return };
    let public = fs::read_to_string(server.path("host.pub")).unwrap();
    let (public, port) = (public.trim(), server.number());
    for (name, line, trusted) in [
        ("wildcard", format!("[127.0.0.*]:{port} {public}\n"), true),
        ("windows", format!("[127.0.0.1]:{port} {public}\r\n"), true),
        ("revoked", format!("[127.0.0.1]:{port} {public}\n@revoked * {public}\n"), false),
    ] {
        fs::write(server.path(name), line).unwrap();
        match server.port("deploy", name, |_| {}).pull(None, None, None) {
            Seen::Revision { .. } => assert!(trusted, "{name}"),
            Seen::Failed(problem) => {
                assert!(!trusted && problem.code == Code::ServerNotTrusted, "{name}: {problem}");
            }
            Seen::Unchanged | Seen::Proofs(_) | Seen::Older(_) => panic!("nothing was known"),
        }
    }
}

/// ssh refuses a key file that others may read. libssh2 accepted it, so such keys must keep
/// working.
#[test]
fn world_readable_key_still_works() {
    let Some(server) = Server::new() else { return };
    let text = fs::read_to_string(server.path("deploy")).unwrap();
    fs::write(server.path("a key's \"copy\""), text.trim_end().replace('\n', "\r\n")).unwrap();
    fs::set_permissions(server.path("a key's \"copy\""), fs::Permissions::from_mode(0o644))
        .unwrap();
    fs::copy(server.path("known_hosts"), server.path("known $hosts;")).unwrap();
    let port = server.port("a key's \"copy\"", "known $hosts;", |_| {});
    assert!(matches!(port.pull(None, None, None), Seen::Revision { .. }), "{}", server.log());
}

/// The node configuration has no fields for an agent and a jump host. The administrator's
/// `ssh_config` has.
#[test]
fn ssh_config_sets_agent_and_jump_host() {
    let Some(server) = Server::new() else { return };
    let socket = server.path("agent");
    let mut agent = Command::new("ssh-agent")
        .arg("-D")
        .arg("-a")
        .arg(&socket)
        .stdout(Stdio::null())
        .spawn()
        .unwrap();
    let until = Instant::now() + Duration::from_secs(10);
    while !socket.exists() && Instant::now() < until {
        std::thread::sleep(Duration::from_millis(20));
    }
    let add = Command::new("ssh-add")
        .arg("-q")
        .arg(server.path("deploy"))
        .env("SSH_AUTH_SOCK", &socket)
        .status();
    assert!(add.unwrap().success());
    let settings = server.path("settings");
    fs::create_dir(&settings).unwrap();
    let (user, port) = (server.url[6..].split('@').next().unwrap(), server.number());
    let config = format!(
        "Host bastion\n HostName 127.0.0.1\n Port {port}\n User {user}\n IdentityFile {}\n IdentityAgent none\n\
         Host 127.0.0.1\n ProxyJump bastion\n IdentityAgent {}\n",
        server.path("jumper").display(),
        socket.display()
    );
    fs::write(settings.join("ssh_config"), config).unwrap();
    let port = server.port("missing", "known_hosts", |config| {
        config.source.as_mut().unwrap().remote.settings_dir = settings;
    });
    let seen = port.pull(None, None, None);
    let _ = agent.kill();
    let _ = agent.wait();
    assert!(matches!(seen, Seen::Revision { .. }), "{seen:?}\n{}", server.log());
    let accepted =
        server.log().lines().filter(|line| line.starts_with("Accepted publickey")).count();
    assert_eq!(accepted, 2, "the bastion, and the server behind it: {}", server.log());
}
