//! The repository over HTTPS and HTTP: git's own CGI program behind Python's server (`server.py`).

use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use rendezvip_agent::source::git::Outcome;
use rendezvip_source::Seen;
use rendezvip_source::problem::Code;
use rendezvip_status::scribe::Written;

use crate::needs;
use crate::port::{Port, Repository, failed, git, snapshot};

/// A server for every repository below a folder. Dropping this value ends it.
pub(crate) struct Server {
    process: Child,
    pub port: u16,
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Server {
    /// Passes `options` to `server.py`. `None` if Python is missing.
    pub(crate) fn new(folder: &Path, options: &[&str]) -> Option<Self> {
        needs::program("python3", "python3")?;
        let mut process = Command::new("python3")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/agent/git/server.py"))
            .arg(folder)
            .args(options)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("python3 runs");
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let port = line.trim().parse().expect("server.py prints its port");
        Some(Self { process, port })
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}/bare.git", self.port)
    }
}

/// A self-signed certificate for 127.0.0.1 and `git.lab`, and its key. `None` if openssl is
/// missing.
pub(crate) fn certificate(folder: &Path) -> Option<(PathBuf, PathBuf)> {
    needs::program("openssl", "openssl")?;
    let (certificate, key) = (folder.join("ca.pem"), folder.join("ca.key"));
    let mut openssl = Command::new("openssl");
    openssl.args([
        "req",
        "-x509",
        "-newkey",
        "ec",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-nodes",
        "-days",
        "2",
        "-subj",
        "/CN=git.lab",
        "-addext",
    ]);
    openssl
        .arg("subjectAltName=IP:127.0.0.1,DNS:git.lab")
        .arg("-out")
        .arg(&certificate)
        .arg("-keyout")
        .arg(&key);
    let output = openssl.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some((certificate, key))
}

/// The repository behind TLS, and the CA file that makes the server trusted.
pub(crate) fn behind_tls(repository: &Repository) -> Option<(Server, PathBuf)> {
    let folder = repository.dir.path();
    let (certificate, key) = certificate(folder)?;
    let options = ["--tls", certificate.to_str().unwrap(), key.to_str().unwrap()];
    Some((Server::new(folder, &options)?, certificate))
}

/// The second writer must build on the first one's commit, not overwrite it by force.
#[test]
fn http_server_supports_fetch_and_push() {
    let repository = Repository::new();
    let Some(server) = Server::new(repository.dir.path(), &[]) else { return };
    let port = Port::new(&server.url());
    assert!(matches!(port.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }));
    let main = repository.head("main");
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
    let first = repository.head("rendezvip/status");
    let other = Port::new(&server.url());
    other.pull(None, None, None);
    assert_eq!(other.write_status(&snapshot(main, "edge-b", "edge-b")), Written::Committed);
    assert_eq!(
        repository.ask(&["log", "-1", "--format=%P", "rendezvip/status"]),
        [first.to_string()]
    );
    git(&repository.bare(), &["fsck", "--strict"]);
}

#[test]
fn two_http_writers_lose_nothing() {
    let repository = Repository::new();
    let Some(server) = Server::new(repository.dir.path(), &[]) else { return };
    let main = repository.head("main");
    let ports = [Port::new(&server.url()), Port::new(&server.url())];
    for port in &ports {
        port.pull(None, None, None);
    }
    for (port, owner) in ports.iter().zip(["edge-a", "edge-b"]) {
        assert!(port.port.write_status(snapshot(main, owner, owner)));
    }
    for port in &ports {
        assert!(matches!(port.next(), Outcome::StatusWritten(Written::Committed, None)));
    }
    assert_eq!(
        repository.ask(&["log", "--first-parent", "--format=%s", "main..rendezvip/status"]).len(),
        2
    );
}

#[test]
fn credentials_come_from_a_file() {
    let repository = Repository::new();
    let Some(server) = Server::new(repository.dir.path(), &["--user", "user:secret"]) else {
        return;
    };
    let (code, message) = failed(Port::new(&server.url()).pull(None, None, None));
    assert_eq!(code, Code::NotAuthorized, "{message}");
    assert!(message.ends_with(": no credentials are given"), "{message}");
    let file = repository.dir.path().join("credentials");
    // A token without a user name needs another user on some forges, which the message explains.
    for (text, works) in [("user:wrong\n", false), ("user:secret\n", true), ("secret\n", false)] {
        std::fs::write(&file, text).unwrap();
        let port = Port::opening(
            &server.url(),
            |remote| remote.credentials_file = Some(file.clone()),
            |_| {},
        );
        match port.pull(None, None, None) {
            Seen::Revision { .. } => {
                assert!(works);
                let main = repository.head("main");
                assert_eq!(
                    port.write_status(&snapshot(main, "edge-a", "edge-a")),
                    Written::Committed
                );
            }
            Seen::Failed(problem) => {
                assert!(!works && problem.code == Code::NotAuthorized, "{problem}");
                assert!(problem.message.contains(file.to_str().unwrap()), "{problem}");
                assert!(!problem.message.contains("wrong"), "{problem}");
                assert_eq!(
                    problem.message.contains("x-token-auth"),
                    text == "secret\n",
                    "{problem}"
                );
            }
            Seen::Unchanged | Seen::Proofs(_) | Seen::Older(_) => panic!("nothing was known"),
        }
    }
    // A password in the URL works too.
    let url = server.url().replace("http://", "http://user:secret@");
    assert!(matches!(Port::new(&url).pull(None, None, None), Seen::Revision { .. }));
}

/// Sandboxes of services often refuse to change capabilities. git may then still ask the daemon's
/// program for credentials, whose file it reaches only with the same capabilities (ptrace(2),
/// access mode checking).
#[test]
fn token_works_without_capset() {
    // SECCOMP_SET_MODE_FILTER with a program that compares the number of the system call
    // (seccomp(2)).
    let sandbox = r#"
import ctypes, os, struct, sys
capset = {"x86_64": 126, "aarch64": 91}[os.uname().machine]
steps = [(0x20, 0, 0, 0), (0x15, 0, 1, capset), (0x06, 0, 0, 0x00050001), (0x06, 0, 0, 0x7fff0000)]
code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in steps))
program = ctypes.create_string_buffer(struct.pack("HP", len(steps), ctypes.addressof(code)))
kernel = ctypes.CDLL(None, use_errno=True)
assert kernel.prctl(38, 1, 0, 0, 0) == 0 and kernel.prctl(22, 2, program) == 0, os.strerror(ctypes.get_errno())
os.execv(sys.argv[1], sys.argv[1:])
"#;
    let Some(python) = needs::program("python3", "python3") else { return };
    let mut again = Command::new(python);
    again.args(["-c", sandbox]).arg(std::env::current_exe().unwrap());
    let output = again
        .args(["--exact", "http::credentials_come_from_a_file", "--nocapture"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// An administrator's gitconfig covers settings for which the node configuration has no field.
#[test]
fn gitconfig_sets_credential_helper() {
    let repository = Repository::new();
    let Some(server) = Server::new(repository.dir.path(), &["--user", "user:secret"]) else {
        return;
    };
    let settings = repository.dir.path().join("settings");
    std::fs::create_dir(&settings).unwrap();
    let helper = "#!/bin/sh\ngrep CapEff: /proc/self/status > \"${0%/*}/rights\"\necho username=user\necho password=secret\n";
    crate::executable::write(settings.join("helper"), helper);
    let config = format!("[credential]\n\thelper = {}\n", settings.join("helper").display());
    std::fs::write(settings.join("gitconfig"), config).unwrap();
    let port =
        Port::opening(&server.url(), |remote| remote.settings_dir = settings.clone(), |_| {});
    assert!(matches!(port.pull(None, None, None), Seen::Revision { .. }));
    // Programs that git starts must not inherit the daemon's network capabilities.
    let rights = std::fs::read_to_string(settings.join("rights")).unwrap();
    let rights = u64::from_str_radix(rights.trim_start_matches("CapEff:").trim(), 16).unwrap();
    assert_eq!(rights & !0b1111, 0, "{rights:x}");
}

#[test]
fn private_authority_needs_ca_file() {
    let repository = Repository::new();
    let Some((server, file)) = behind_tls(&repository) else { return };
    let url = format!("https://127.0.0.1:{}/bare.git", server.port);
    let (code, message) = failed(Port::new(&url).pull(None, None, None));
    assert_eq!(code, Code::ServerNotTrusted, "{message}");
    let trusting = Port::opening(&url, |remote| remote.ca_file = Some(file.clone()), |_| {});
    assert!(matches!(trusting.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }));
    // The file of another authority does not help.
    let other = tempfile::tempdir().unwrap();
    let Some((foreign, _)) = certificate(other.path()) else { return };
    let port = Port::opening(&url, |remote| remote.ca_file = Some(foreign.clone()), |_| {});
    let (code, message) = failed(port.pull(None, None, None));
    assert_eq!(code, Code::ServerNotTrusted, "{message}");
}

/// Set when a test starts itself again in its own mount namespace.
const INNER: &str = "RENDEZVIP_TEST_AUTHORITIES";

/// curl adds a CA file to the system's CA folder. So a node that named its company's CA also
/// trusted every public one.
#[test]
fn ca_file_replaces_system_authorities() {
    if let Ok(given) = std::env::var(INNER) {
        let (url, foreign) = given.split_once(' ').unwrap();
        assert!(
            matches!(Port::new(url).pull(None, None, None), Seen::Revision { .. }),
            "the system trusts it here"
        );
        let port = Port::opening(url, |remote| remote.ca_file = Some(foreign.into()), |_| {});
        let (code, message) = failed(port.pull(None, None, None));
        assert_eq!(code, Code::ServerNotTrusted, "{message}");
        return;
    }
    let repository = Repository::new();
    let Some((server, file)) = behind_tls(&repository) else { return };
    let other = tempfile::tempdir().unwrap();
    let Some((foreign, _)) = certificate(other.path()) else { return };
    let script = "mount -t tmpfs tmpfs /etc/ssl/certs || exit 42\n\
                  cp \"$1\" /etc/ssl/certs/ca-certificates.crt && cp \"$1\" /etc/ssl/certs/lab.pem\n\
                  ln -s lab.pem /etc/ssl/certs/$(openssl x509 -hash -noout -in \"$1\").0\n\
                  shift; exec \"$@\"";
    let output = Command::new("unshare")
        .args(["--user", "--map-root-user", "--mount", "sh", "-c", script, "sh"])
        .arg(&file)
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
        .env(INNER, format!("https://127.0.0.1:{}/bare.git {}", server.port, foreign.display()))
        .output()
        .unwrap();
    if matches!(output.status.code(), Some(1 | 42)) {
        eprint!("{}", String::from_utf8_lossy(&output.stderr));
        return needs::skip(needs::NO_NAMESPACES);
    }
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

/// A refused push must not affect fetching.
#[test]
fn protected_status_branch_is_reported() {
    let repository = Repository::new();
    let hook = repository.bare().join("hooks/update");
    crate::executable::write(&hook, "#!/bin/sh\necho \"$1 is protected\"\nexit 1\n");
    let Some(server) = Server::new(repository.dir.path(), &[]) else { return };
    let port = Port::new(&server.url());
    port.pull(None, None, None);
    let main = repository.head("main");
    assert!(port.port.write_status(snapshot(main, "edge-a", "edge-a")));
    let Outcome::StatusWritten(Written::Failed, Some(problem)) = port.next() else {
        panic!("it is protected")
    };
    assert_eq!(problem.code, Code::PushFailed);
    assert!(
        problem.message.contains("refused the push to `rendezvip/status`: hook declined"),
        "{problem}"
    );
    assert!(problem.message.contains("refs/heads/rendezvip/status is protected"), "{problem}");
    assert!(matches!(port.pull(Some(main), Some(main), None), Seen::Unchanged));
    std::fs::remove_file(&hook).unwrap();
    assert_eq!(port.write_status(&snapshot(main, "edge-a", "edge-a")), Written::Committed);
}

/// A fixed limit of 29 s made a large file on a slow line, or a first fetch, impossible for good.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn slow_fetch_with_progress_succeeds() {
    let repository = Repository::new();
    // Incompressible, so that the transfer takes its time.
    let noise: String = (0..40_000_u64)
        .map(|n| format!("{:016x}", n.wrapping_mul(0x9e37_79b9_7f4a_7c15)))
        .collect();
    repository.commit(&[("noise.txt", Some(&noise))]);
    let Some(slow) = Server::new(repository.dir.path(), &["--rate", "40000"]) else { return };
    let patience =
        |url: &str, silence: Duration| Port::with(url, |config| config.silence = silence);
    let port = patience(&slow.url(), Duration::from_secs(4));
    let start = std::time::Instant::now();
    assert!(matches!(port.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }));
    assert!(start.elapsed() > Duration::from_secs(5), "{:?} is not slow", start.elapsed());
}

/// While a server prepares a pack, it sends only empty packets.
#[test]
fn slow_pack_preparation_is_tolerated() {
    let repository = Repository::new();
    let settings = repository.dir.path().join("settings");
    std::fs::create_dir(&settings).unwrap();
    let hook = "[uploadpack]\n\tkeepAlive = 1\n\tpackObjectsHook = \"sleep 9; exec\"\n";
    std::fs::write(settings.join("gitconfig"), hook).unwrap();
    let url = repository.bare().display().to_string();
    let port = Port::opening(
        &url,
        |remote| remote.settings_dir = settings.clone(),
        |config| {
            config.silence = Duration::from_secs(5);
        },
    );
    assert!(matches!(port.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }));
}
