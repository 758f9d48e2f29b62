//! The cost of a node at the git server and on its own disk does not grow with the age of the
//! cluster.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rendezvip_lease::{Purpose, Request};
use rendezvip_status::scribe::Written;

use crate::port::{Port, Repository, git, snapshot};
use crate::ssh::Server;
use crate::ticket::{BRANCH, ask, gossip_key, pair, ticket, write};

/// Each node of a pair pushes a trial ticket every hour.
const TICKETS_A_YEAR: usize = 2 * 24 * 365;

/// Maximum number of commits in the repository for the ticket or the voters.
const MAX_COMMITS: usize = 20;

/// Maximum number of bytes of one login, in both directions and with the handshake of ssh.
const MAX_BYTES: usize = 16_000;

/// A relay in front of sshd, with a thread for each connection that returns its bytes.
struct Meter(Receiver<JoinHandle<usize>>);

impl Meter {
    fn before(server: &mut Server) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let sshd = server.put_behind(listener.local_addr().unwrap().port());
        let (sender, connections) = channel();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let server = TcpStream::connect(("127.0.0.1", sshd)).unwrap();
                let _ = sender.send(thread::spawn(move || {
                    thread::scope(|scope| {
                        let sent = scope.spawn(|| relay(&client, &server));
                        relay(&server, &client) + sent.join().unwrap()
                    })
                }));
            }
        });
        Self(connections)
    }

    /// Runs a job, and returns the bytes of each of its logins.
    fn logins<T>(&self, job: impl FnOnce() -> T) -> Vec<usize> {
        job();
        self.0.try_iter().map(|connection| connection.join().unwrap()).collect()
    }
}

/// Copies one direction of a connection until it ends. Returns the number of bytes.
fn relay(mut from: &TcpStream, mut to: &TcpStream) -> usize {
    let mut buffer = [0; 16_384];
    let mut total = 0;
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        total += length;
        let _ = to.write_all(&buffer[..length]);
    }
    let _ = to.shutdown(Shutdown::Write);
    total
}

#[track_caller]
fn assert_small(repository: &Path) {
    let types =
        git(repository, &["cat-file", "--batch-all-objects", "--batch-check=%(objecttype)"]);
    let commits = types.matches("commit").count();
    let boundaries = fs::read_to_string(repository.join("shallow")).unwrap().lines().count();
    assert!(
        commits <= MAX_COMMITS && boundaries <= MAX_COMMITS,
        "{commits} commits, {boundaries} lines in `shallow`"
    );
}

/// Adds a year of commits to the ticket's branch. The local repository gets them as version 0.2.0
/// kept them: each is a boundary.
fn add_a_year(server: &Repository, local: &Path) {
    let mut commits = format!("reset {BRANCH}\nfrom {}\n", server.head(BRANCH));
    for time in 0..TICKETS_A_YEAR {
        writeln!(commits, "commit {BRANCH}\ncommitter a <a@lab.example> {time} +0000\ndata 0")
            .unwrap();
    }
    let file = server.dir.path().join("commits");
    fs::write(&file, commits).unwrap();
    for repository in [&server.bare(), local] {
        let mut import = Command::new("git");
        import
            .current_dir(repository)
            .args(["fast-import", "--quiet"])
            .stdin(File::open(&file).unwrap());
        assert!(import.status().unwrap().success());
    }
    git(local, &["update-ref", "-d", BRANCH]);
    fs::write(local.join("shallow"), server.ask(&["rev-list", BRANCH]).join("\n") + "\n").unwrap();
}

#[test]
#[ignore = "long: builds a large history"]
fn old_pair_costs_no_more_than_a_new_one() {
    let Some(mut server) = Server::new() else { return };
    let meter = Meter::before(&mut server);
    let key = gossip_key(&server.repository);
    let port = server.port("deploy", "known_hosts", |config| config.gossip_key_file = key);
    let read = || meter.logins(|| ask(&port, Request::Read));
    let claim = |serial| {
        let over = server.repository.head(BRANCH);
        meter.logins(|| write(&port, ticket(serial, "a", Purpose::PeerIsSilent), Some(over)))
    };
    // After a trial, the node would repeat any claim that is slower, as on a busy machine.
    meter.logins(|| write(&port, ticket(1, "a", Purpose::PeerIsSilent), None));
    read();
    let new = [claim(2), read()].concat();

    let local = port.state.path().join("ticket.git");
    add_a_year(&server.repository, &local);
    let first = read();
    wait_until_pruned(&local);
    let old = [claim(3), read()].concat();
    println!(
        "bytes of a claim and a read: {new:?} when new, {old:?} after a year, {first:?} for a read before pruning"
    );
    assert_eq!((new.len(), old.len()), (2, 2), "each request is one login");
    for (new, old) in new.into_iter().zip(old) {
        // Progress messages and the sizes of packets vary.
        assert!(old <= new + 1_000 && old <= MAX_BYTES, "{new} bytes when new, {old} after a year");
    }
    assert_small(&local);
}

/// A node prunes after it has answered, and the next request for the ticket would interrupt that.
fn wait_until_pruned(repository: &Path) {
    let until = Instant::now() + Duration::from_secs(60);
    while fs::read_to_string(repository.join("shallow")).unwrap().lines().count() > 16 {
        assert!(Instant::now() < until, "the file `shallow` keeps growing");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn poll_and_status_take_few_logins() {
    let Some(mut server) = Server::new() else { return };
    let meter = Meter::before(&mut server);
    let port = server.port("deploy", "known_hosts", |_| {});
    let main = server.repository.head("main");
    let report = |owner, written| {
        meter.logins(|| assert_eq!(port.write_status(&snapshot(main, "edge-a", owner)), written))
    };
    meter.logins(|| port.pull(None, None, None));
    report("edge-a", Written::Committed);
    let poll = meter.logins(|| port.pull(Some(main), Some(main), None));
    let check = report("edge-a", Written::Unchanged);
    let commit = report("edge-b", Written::Committed);
    println!(
        "bytes of a poll: {poll:?}, a check of the status: {check:?}, a status commit: {commit:?}"
    );
    assert_eq!([poll.len(), check.len(), commit.len()], [1, 1, 2]);
    assert!([poll, check, commit].concat().iter().all(|bytes| *bytes <= MAX_BYTES));
}

#[test]
fn old_tickets_leave_the_disk() {
    let (_repository, ports) = pair();
    let locals = ports.each_ref().map(|port| port.state.path().join("ticket.git"));
    let mut over = None;
    for (serial, writer) in (1..=25).zip(ports.iter().cycle()) {
        over = Some(write(writer, ticket(serial, "a", Purpose::Trial), over));
        for (port, local) in ports.iter().zip(&locals) {
            ask(port, Request::Read);
            wait_until_pruned(local);
        }
    }
    for local in &locals {
        assert_small(local);
        git(local, &["fsck", "--strict"]);
    }
}

#[test]
fn old_voters_leave_the_disk() {
    const STATUS: &str = "refs/heads/rendezvip/status";
    let repository = Repository::new();
    let port = Port::new(&repository.bare().display().to_string());
    let mut tip = repository.head("main").to_string();
    for _ in 0..25 {
        tip = git(&repository.bare(), &["commit-tree", "-m", "status", "-p", &tip, "main^{tree}"]);
        git(&repository.bare(), &["update-ref", STATUS, &tip]);
        port.read_voters();
    }
    assert_small(&port.state.path().join("voters.git"));
}
