//! A node pushes its ticket while every lookup of the server's name hangs.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use nix::sys::stat::Mode;
use rendezvip_agent::source::git::{GitConfig, Outcome};
use rendezvip_core::membership::ticket::{News, Purpose};

use crate::port::{Port, Repository};
use crate::ticket::{gossip_key, ticket, write};
use crate::{http, needs, ssh};

/// Writes a script that runs the binary with the file `hosts` in `directory` as its only resolver.
fn with_own_resolver(directory: &Path) -> Option<PathBuf> {
    fs::write(directory.join("hosts"), "127.0.0.1 git.lab\n").unwrap();
    fs::write(directory.join("nsswitch.conf"), "passwd: files\nhosts: files\n").unwrap();
    let script = format!(
        "#!/bin/sh\ncd '{}'\nexport no_proxy=git.lab\nexec unshare --map-root-user --mount sh -ec '\
         mount --bind hosts /etc/hosts; mount --bind nsswitch.conf /etc/nsswitch.conf; \
         exec \"$0\" \"$@\"' '{}' \"$@\"\n",
        directory.display(),
        env!("CARGO_BIN_EXE_rendezvip")
    );
    let program = directory.join("rendezvip");
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    if !Command::new("sh").arg(&program).arg("--version").output().unwrap().status.success() {
        needs::skip("this user cannot replace /etc/hosts in a mount namespace");
        return None;
    }
    Some(program)
}

fn assert_claims_without_dns(
    repository: &Repository,
    open: impl Fn(&dyn Fn(&mut GitConfig)) -> Port,
) {
    let Some(program) = with_own_resolver(repository.dir.path()) else { return };
    let key = gossip_key(repository);
    let start_daemon = || {
        open(&|config| {
            config.program.clone_from(&program);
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
    let hosts = repository.dir.path().join("hosts");
    fs::remove_file(&hosts).unwrap();
    nix::unistd::mkfifo(&hosts, Mode::S_IRWXU).unwrap();
    write(&start_daemon(), ticket(2, "a", Purpose::PeerIsSilent), Some(free));
}

#[test]
fn claim_over_ssh_needs_no_dns() {
    let Some(mut server) = ssh::Server::new() else { return };
    server.rename("git.lab");
    assert_claims_without_dns(&server.repository, |change| {
        server.port("deploy", "known_hosts", change)
    });
}

#[test]
fn claim_over_https_needs_no_dns() {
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
