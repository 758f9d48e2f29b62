//! The ticket of a pair on a real repository: a write counts only over the commit that it names.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use rendezvip_agent::source::git::Outcome;
use rendezvip_lease::{Configuration, Found, Purpose, Request, Ticket};
use rendezvip_manifest::agent_file::StatusTarget;
use rendezvip_membership::ticket::News;
use rendezvip_types::revision::CommitHash;

use crate::port::{Port, Repository, git, names, snapshot};

pub(crate) const BRANCH: &str = "refs/heads/rendezvip/status-ticket/lab";

/// Creates a gossip key beside the repository.
pub(crate) fn gossip_key(repository: &Repository) -> PathBuf {
    let key = repository.bare().with_file_name("gossip.key");
    let keygen =
        std::process::Command::new(env!("CARGO_BIN_EXE_rendezvip")).arg("keygen").output().unwrap();
    fs::write(&key, keygen.stdout).unwrap();
    fs::set_permissions(&key, fs::Permissions::from_mode(0o600)).unwrap();
    key
}

/// A repository, and the ports of two nodes with one gossip key.
pub(crate) fn pair() -> (Repository, [Port; 2]) {
    let repository = Repository::new();
    let key = gossip_key(&repository);
    let url = repository.bare().display().to_string();
    let ports = [(); 2].map(|()| Port::with(&url, |config| config.gossip_key_file = key.clone()));
    (repository, ports)
}

pub(crate) fn ticket(serial: u64, writer: &str, purpose: Purpose) -> Ticket {
    Ticket {
        serial,
        voters: Configuration::first(names(&["a", "b"])),
        writer: writer.parse().unwrap(),
        epoch: 7,
        purpose,
    }
}

fn answer(port: &Port) -> Result<Found, String> {
    match port.next() {
        Outcome::Ticket(News::Answer(_, found)) => found,
        other => panic!("{other:?}"),
    }
}

pub(crate) fn ask(port: &Port, request: Request) -> Found {
    assert!(port.port.ticket("lab".parse().unwrap(), Box::new(request)));
    answer(port).unwrap()
}

pub(crate) fn write(port: &Port, ticket: Ticket, over: Option<CommitHash>) -> CommitHash {
    match ask(port, Request::Write(ticket.clone(), over)) {
        Found::Ticket(commit, found) if found == ticket => commit,
        other => panic!("{other:?}"),
    }
}

#[test]
fn one_of_two_claims_wins() {
    let (_repository, ports) = pair();
    assert_eq!(ask(&ports[1], Request::Read), Found::Missing);
    let mut over = None;
    for serial in [1, 3, 5] {
        over = Some(write(&ports[0], ticket(serial, "a", Purpose::Release), over));
        for (port, writer) in ports.iter().zip(["a", "b"]) {
            let claim = Request::Write(ticket(serial + 1, writer, Purpose::PeerIsSilent), over);
            assert!(port.port.ticket("lab".parse().unwrap(), Box::new(claim)));
        }
        // The loser may find the branch locked.
        let answers: Vec<Found> = ports.iter().flat_map(answer).collect();
        let found = ask(&ports[1], Request::Read);
        assert!(
            !answers.is_empty() && answers.iter().all(|answer| *answer == found),
            "{answers:?}"
        );
        let Found::Ticket(commit, claim) = found else { panic!("{found:?}") };
        assert_eq!(claim.serial, serial + 1);
        over = Some(commit);
    }
}

/// A plain push would succeed in both cases, because it moves the branch forward.
#[test]
fn lost_commit_is_not_replaced() {
    let (repository, [port, _]) = pair();
    let first = write(&port, ticket(1, "a", Purpose::Renewal), None);
    let second = write(&port, ticket(2, "a", Purpose::Trial), Some(first));
    let claim = || Request::Write(ticket(3, "a", Purpose::PeerIsSilent), Some(second));
    git(&repository.bare(), &["update-ref", BRANCH, &first.to_string()]);
    assert_eq!(ask(&port, claim()), Found::Ticket(first, ticket(1, "a", Purpose::Renewal)));
    git(&repository.bare(), &["update-ref", "-d", BRANCH]);
    assert_eq!(ask(&port, claim()), Found::Missing);
}

#[test]
fn copied_message_is_no_ticket() {
    let (repository, [port, _]) = pair();
    let free = write(&port, ticket(1, "a", Purpose::Renewal), None);
    let held = write(&port, ticket(2, "a", Purpose::PeerIsSilent), Some(free));
    let message = repository.ask(&["log", "-1", "--format=%B", &free.to_string()]).join("\n");
    let copy = repository
        .ask(&["commit-tree", "-m", &message, "-p", BRANCH, &format!("{held}^{{tree}}")])
        .remove(0);
    git(&repository.bare(), &["update-ref", BRANCH, &copy]);
    assert_eq!(ask(&port, Request::Read), Found::Foreign(copy.parse().unwrap()));
    write(&port, ticket(3, "a", Purpose::Renewal), Some(copy.parse().unwrap()));
}

/// The first hook holds the claim back, and the second one only its answer.
#[test]
fn second_push_overtakes_a_hanging_claim() {
    for hook in ["pre-receive", "post-receive"] {
        let (repository, [port, _]) = pair();
        let free = write(&port, ticket(1, "a", Purpose::Renewal), None);
        let hooks = repository.bare().join("hooks");
        fs::create_dir_all(&hooks).unwrap();
        crate::executable::write(
            hooks.join(hook),
            "#!/bin/sh\nif mkdir hung; then sleep 600; fi\n",
        );
        git(&repository.bare(), &["config", "core.hooksPath", "hooks"]);
        write(&port, ticket(2, "a", Purpose::PeerIsSilent), Some(free));
    }
}

#[test]
fn ticket_and_status_share_the_prefix() {
    let repository = Repository::new();
    let key = gossip_key(&repository);
    let port = Port::with(&repository.bare().display().to_string(), |config| {
        config.gossip_key_file = key;
        let Some(StatusTarget::Git(status)) = &mut config.status else { panic!("no branch") };
        status.message_prefix = Some("chore(OPS-17):".to_owned());
    });
    port.pull(None, None, None);
    port.write_status(&snapshot(repository.head("main"), "edge-a", "edge-a"));
    write(&port, ticket(1, "a", Purpose::Renewal), None);
    for branch in [BRANCH, "rendezvip/status"] {
        let subject = repository.ask(&["log", "-1", "--format=%s", branch]).remove(0);
        assert!(subject.starts_with("chore(OPS-17): "), "{subject}");
    }
}
