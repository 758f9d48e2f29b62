//! The repository through an HTTP proxy with CONNECT (RFC 9110, section 9.3.6), as companies run
//! them.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use rendezvip_agent::source::git::{GitConfig, Outcome};
use rendezvip_agent::system::foreign_text::PROXY_VARIABLES;
use rendezvip_manifest::agent_file::{Remote, Verify, VerifyMode};
use rendezvip_source::Seen;
use rendezvip_source::problem::Code;
use rendezvip_status::scribe::Written;

use crate::http::behind_tls;
use crate::port::{Port, Repository, failed, git, snapshot};
use crate::signed::{allow, assert_untrusted_commit_is_refused, repository_with_keys, signed};

/// A proxy on this host. The name `git.lab` only works through it.
struct Proxy {
    url: String,
    /// Method and target of each request, in order.
    asked: Arc<Mutex<Vec<String>>>,
}

impl Proxy {
    /// A proxy that answers every request with `status`, and connects if that is 200.
    fn new(status: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&asked);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                let log = Arc::clone(&log);
                std::thread::spawn(move || forward(stream, status, &log));
            }
        });
        Self { url, asked }
    }

    fn asked(&self) -> Vec<String> {
        self.asked.lock().unwrap().clone()
    }
}

fn forward(mut stream: TcpStream, status: &str, log: &Mutex<Vec<String>>) -> Option<()> {
    let mut reader = BufReader::new(stream.try_clone().ok()?);
    let mut first = String::new();
    reader.read_line(&mut first).ok()?;
    let mut line = String::new();
    while reader.read_line(&mut line).ok()? > 2 {
        line.clear();
    }
    let target = first.split_whitespace().take(2).collect::<Vec<_>>().join(" ");
    log.lock().unwrap().push(target.clone());
    let answer = format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n");
    let Some(port) = target.strip_prefix("CONNECT git.lab:").filter(|_| status.starts_with("200"))
    else {
        return stream.write_all(answer.as_bytes()).ok();
    };
    let mut upstream = TcpStream::connect(("127.0.0.1", port.parse::<u16>().ok()?)).ok()?;
    stream.write_all(b"HTTP/1.1 200 Connection established\r\n\r\n").ok()?;
    let (mut from_upstream, mut back) = (upstream.try_clone().ok()?, stream.try_clone().ok()?);
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut from_upstream, &mut back);
        let _ = back.shutdown(std::net::Shutdown::Both);
    });
    let _ = std::io::copy(&mut reader, &mut upstream);
    upstream.shutdown(std::net::Shutdown::Both).ok()
}

/// A git port to `host` through `proxy`, or through the proxy in the environment.
fn port(
    host: &str,
    outside: u16,
    ca: &std::path::Path,
    proxy: Option<&str>,
    change: impl FnOnce(&mut GitConfig),
) -> Port {
    let opens = |remote: &mut Remote| {
        remote.ca_file = Some(ca.to_owned());
        remote.proxy = proxy.map(str::to_owned);
    };
    Port::opening(&format!("https://{host}:{outside}/bare.git"), opens, change)
}

#[test]
fn fetch_and_push_use_proxy() {
    let repository = Repository::new();
    let Some((server, ca)) = behind_tls(&repository) else { return };
    let outside = server.port;
    let proxy = Proxy::new("200 OK");
    let port = port("git.lab", outside, &ca, Some(&proxy.url), |_| {});
    assert!(matches!(port.pull(None, None, None), Seen::Revision { parsed: Ok(_), .. }));
    let read = proxy.asked().len();
    assert_eq!(
        port.write_status(&snapshot(repository.head("main"), "edge-a", "edge-a")),
        Written::Committed
    );
    let asked = proxy.asked();
    assert!(read > 0 && asked.len() > read, "{asked:?}");
    assert!(asked.iter().all(|one| *one == format!("CONNECT git.lab:{outside}")), "{asked:?}");
    git(&repository.bare(), &["fsck", "--strict"]);
}

#[test]
fn proxied_server_needs_trusted_certificate() {
    let repository = Repository::new();
    let Some((server, ca)) = behind_tls(&repository) else { return };
    let outside = server.port;
    let proxy = Proxy::new("200 OK");
    let port = port("git.lab", outside, &ca, Some(&proxy.url), |config| {
        config.source.as_mut().unwrap().remote.ca_file = None;
    });
    let (code, message) = failed(port.pull(None, None, None));
    assert_eq!(code, Code::ServerNotTrusted, "{message}");
}

/// One proxy refuses the connection, and the other does not exist.
#[test]
fn unusable_proxy_is_named() {
    let repository = Repository::new();
    let Some((server, ca)) = behind_tls(&repository) else { return };
    let outside = server.port;
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    // Nothing listens on the port of a connected client.
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let closed = client.local_addr().unwrap();
    for proxy in [Proxy::new("403 Forbidden").url, format!("http://{closed}")] {
        let port = port("git.lab", outside, &ca, Some(&proxy), |_| {});
        let (code, message) = failed(port.pull(None, None, None));
        assert_eq!(code, Code::FetchFailed, "{message}");
        let names = format!("https://git.lab:{outside}/bare.git by way of the proxy {proxy}: ");
        assert!(message.starts_with(&names), "{message}");
        assert!(port.port.write_status(snapshot(repository.head("main"), "edge-a", "edge-a")));
        let Outcome::StatusWritten(Written::Failed, Some(problem)) = port.next() else {
            panic!("nothing is there")
        };
        assert!(problem.message.starts_with(&names), "{problem}");
    }
}

/// Set when a test starts itself again in another environment.
const INNER: &str = "RENDEZVIP_TEST_URL";

/// Without a configured proxy, git uses `https_proxy` and respects `no_proxy`. Both belong to the
/// whole process, so the test starts itself again for each environment. The inner run fetches and
/// pushes.
#[test]
fn environment_proxy_is_the_fallback() {
    if let Ok(given) = std::env::var(INNER) {
        let [host, outside, ca]: [&str; 3] =
            given.split(' ').collect::<Vec<_>>().try_into().unwrap();
        let port = port(host, outside.parse().unwrap(), ca.as_ref(), None, |_| {});
        let Seen::Revision { revision, .. } = port.pull(None, None, None) else {
            panic!("nothing was read")
        };
        assert_eq!(
            port.write_status(&snapshot(revision.commit().unwrap(), "edge-a", host)),
            Written::Committed
        );
        return;
    }
    let repository = Repository::new();
    let Some((server, ca)) = behind_tls(&repository) else { return };
    let outside = server.port;
    let thread = std::thread::current();
    let run_again = |host: &str, proxy: &Proxy, no_proxy: &str| {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", thread.name().unwrap(), "--nocapture"])
            .env(INNER, format!("{host} {outside} {}", ca.display()))
            .env("https_proxy", &proxy.url)
            .env("no_proxy", no_proxy)
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    };
    let proxy = Proxy::new("200 OK");
    run_again("git.lab", &proxy, "other.lab");
    assert!(
        proxy.asked().iter().all(|one| *one == format!("CONNECT git.lab:{outside}"))
            && !proxy.asked().is_empty()
    );
    let proxy = Proxy::new("200 OK");
    run_again("127.0.0.1", &proxy, "other.lab,127.0.0.1");
    assert_eq!(proxy.asked(), [""; 0], "this one is not to be gone through");
}

/// git quotes a proxy that it cannot parse, or the part of the password that it takes for the host.
#[test]
fn proxy_password_is_never_quoted() {
    if std::env::var_os(INNER).is_some() {
        let port = Port::new("https://git.lab/bare.git");
        return println!("problem: {}", failed(port.pull(None, None, None)).1);
    }
    let proxy = Proxy::new("403 Forbidden");
    let server = proxy.url.trim_start_matches("http://");
    let problem_in = |name: &str, variable: String| {
        let output = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", std::thread::current().name().unwrap(), "--nocapture"])
            .env_remove("https_proxy")
            .envs([(INNER, ""), ("HTTPS_PROXY", &proxy.url), ("no_proxy", "other.lab")])
            .env(name, variable)
            .output()
            .unwrap();
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(printed.contains("problem: ") && !printed.contains("QQ"), "{printed}");
        printed
    };
    let problem_with = |variable| problem_in("https_proxy", variable);
    for password in ["QQ/QQ", "12/QQ", "QQ#QQ", "QQ@QQ/QQ", "QQ@QQ #QQ", "QQ%2FQQ%", "QQ://QQ?'é"]
    {
        for scheme in ["http://", ""] {
            let problem = problem_with(format!("{scheme}bot:{password}@{server}"));
            assert!(problem.contains("403"), "git must reach the proxy: {problem}");
        }
        // Newer versions of git refuse a path.
        problem_with(format!("http://bot:{password}@{server}/path"));
    }
    problem_with(format!("http://QQ/QQ@{server}"));
    let passwords = "(QQ|QQ|12|%2F|://|[ -/:-@\\[-`{-~é]){1,8}";
    let config = Config { rng_seed: RngSeed::Fixed(1), ..Config::with_cases(40) };
    let inputs = (select(&PROXY_VARIABLES[..]), "(http://)?", passwords, "(/path)?");
    let result = TestRunner::new(config).run(&inputs, |(name, scheme, password, path)| {
        problem_in(name, format!("{scheme}bot:{password}@{server}{path}"));
        Ok(())
    });
    result.unwrap();
}

#[test]
fn untrusted_commit_through_proxy_is_refused() {
    let Some(repository) = repository_with_keys(&["alice", "mallory"]) else { return };
    let signers = allow(&repository, &["alice"]);
    signed(&repository, "alice");
    let Some((server, ca)) = behind_tls(&repository) else { return };
    let outside = server.port;
    let proxy = Proxy::new("200 OK");
    let port = port("git.lab", outside, &ca, Some(&proxy.url), |config| {
        let verify = Verify {
            mode: VerifyMode::Head,
            allowed_signers_file: Some(signers),
            keyring_file: None,
        };
        config.source.as_mut().unwrap().verify = verify;
    });
    assert_untrusted_commit_is_refused(&repository, &port);
    assert!(!proxy.asked().is_empty());
}
