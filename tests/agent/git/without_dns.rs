//! A node pushes its ticket while every lookup of the server's name hangs.

use std::fs;
use std::path::Path;
use std::process::Command;

use nix::mount::{MsFlags, mount};
use nix::sys::stat::Mode;
use rendezvip_agent::source::git::{GitConfig, Outcome};
use rendezvip_lease::Purpose;
use rendezvip_membership::ticket::News;

use crate::port::{Port, Repository};
use crate::ticket::{gossip_key, ticket, write};
use crate::{http, needs, ssh};

/// Returns true in a private mount namespace. Elsewhere it runs the present test again in one.
fn enter_mount_namespace() -> bool {
    const MARK: &str = "RENDEZVIP_TEST_OWN_MOUNTS";
    if std::env::var_os(MARK).is_some() {
        return true;
    }
    let unshare = || {
        let mut command = Command::new("unshare");
        command.arg("--mount").env(MARK, "1").env("no_proxy", "git.lab");
        if !nix::unistd::geteuid().is_root() {
            command.args(["--map-current-user", "--keep-caps"]);
        }
        command
    };
    if !unshare().arg("true").output().is_ok_and(|output| output.status.success()) {
        needs::skip(needs::NO_NAMESPACES);
        return false;
    }
    let output = unshare()
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", std::thread::current().name().unwrap()])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
    false
}

fn bind(file: &Path, over: &str) {
    mount(Some(file), over, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
}

fn assert_claims_without_dns(
    repository: &Repository,
    open: impl Fn(&dyn Fn(&mut GitConfig)) -> Port,
) {
    let directory = repository.dir.path();
    fs::write(directory.join("hosts"), "127.0.0.1 git.lab\n").unwrap();
    fs::write(directory.join("nsswitch.conf"), "passwd: files\nhosts: files\n").unwrap();
    bind(&directory.join("hosts"), "/etc/hosts");
    bind(&directory.join("nsswitch.conf"), "/etc/nsswitch.conf");
    let key = gossip_key(repository);
    let start_daemon = || {
        open(&|config| {
            config.gossip_key_file.clone_from(&key);
            config.state_dir = repository.dir.path().join("state");
        })
    };
    let port = start_daemon();
    let free = write(&port, ticket(1, "a", Purpose::Renewal), None);
    assert!(port.port.find_way());
    assert!(matches!(port.next(), Outcome::Ticket(News::Way(_))));
    drop(port);

    // Opening a FIFO without a writer never returns.
    nix::unistd::mkfifo(&directory.join("fifo"), Mode::S_IRWXU).unwrap();
    bind(&directory.join("fifo"), "/etc/hosts");
    write(&start_daemon(), ticket(2, "a", Purpose::PeerIsSilent), Some(free));
}

#[test]
fn claim_over_ssh_needs_no_dns() {
    if !enter_mount_namespace() {
        return;
    }
    let Some(mut server) = ssh::Server::new() else { return };
    server.rename("git.lab");
    assert_claims_without_dns(&server.repository, |change| {
        server.port("deploy", "known_hosts", change)
    });
}

#[test]
fn claim_over_https_needs_no_dns() {
    if !enter_mount_namespace() {
        return;
    }
    let repository = Repository::new();
    if !repository.ask(&["help", "--config"]).contains(&"http.curloptResolve".to_owned()) {
        needs::skip("git is older than 2.37");
        return;
    }
    let Some((server, certificate)) = http::behind_tls(&repository) else { return };
    let url = format!("https://git.lab:{}/bare.git", server.port);
    assert_claims_without_dns(&repository, |change| {
        Port::opening(&url, |remote| remote.ca_file = Some(certificate.clone()), change)
    });
}
