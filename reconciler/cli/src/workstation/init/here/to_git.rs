//! `rendezvip init --to-git`: lets a node that reads a directory follow a repository instead.
//!
//! No VIP moves, because the daemon keeps running and the repository must have the running
//! manifests. The first node pushes them.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::join_file::MANIFESTS;
use super::node_config;
use super::system::{self, failure};
use crate::shared::node_client::{NodeClient, POLL_INTERVAL};
use crate::workstation::init::creation::{Creation, unwritable};
use crate::workstation::init::remote::{Remote, Transport};
use crate::workstation::init::settings::unusable;
use crate::workstation::init::{bundle, keys};
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_agent::source::directory;
use rendezvip_agent::system::clock;
use rendezvip_import::shell::quoted;
use rendezvip_manifest::agent_file::{AgentFile, DEFAULT_PATH, Source};
use rendezvip_manifest::foreign;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::failure::Failure;

/// The defaults of `source.git`.
const DEPLOY_KEY: &str = "/etc/rendezvip/id_ed25519";
const KNOWN_HOSTS: &str = "/etc/rendezvip/known_hosts";

/// Time limit for the daemon's first fetch.
const TIMEOUT: Duration = Duration::from_secs(30);

const BY_HAND: &str = "push the manifests, set `source.git` in the node configuration, and run \
                       `rendezvip reload`";

/// Runs the command. A second run continues the first.
pub(crate) fn run(url: &str, known_hosts: Option<&Path>) -> Result<String, Failure> {
    let remote =
        Remote::parse(url).map_err(|help| unusable("the nodes cannot follow this URL", help))?;
    if !matches!(remote.transport, Transport::Ssh { .. }) {
        return Err(unusable("--to-git needs an ssh URL", &format!("for others, {BY_HAND}")));
    }
    system::act_as_root()?;
    let file = node_config::load()?;
    let node = NodeClient::of(&file);
    match &file.source {
        Source::Git(git) if git.remote.url == url => {}
        Source::Git(_) => {
            let help = "change the URL in the node configuration, and restart the daemon";
            return Err(failure("this node follows another repository", help));
        }
        Source::Directory(source) => {
            let config = node_config::text("set `node_source` in the inventory instead")?;
            let config = node_config::with(&config, "source", &node_config::git_source(url))?;
            let (status, _) = node.status()?;
            refuse_unsettled(source, &status)?;
            let public_key = prepare_ssh(&remote, known_hosts, &file, &status)?;
            publish(url, source, &status, &public_key)?;
            system::replace(Path::new(DEFAULT_PATH), &config)?;
        }
    }
    // The default branch of a plain `git init --bare` is `master`, and no client can change that.
    Ok(format!(
        "{}\nProtect `main` now: the nodes' keys can push to it, and so change every VIP \
         (docs/security.md).\nTo make changes, run this on your workstation:\n  \
         git clone -b main {}\n",
        switch(&node)?,
        quoted(url)
    ))
}

fn runs(status: &Snapshot, dir: &Path) -> bool {
    directory::read(dir).load().desired.is_some_and(|desired| status.runs(&desired))
}

fn refuse_unsettled(source: &Path, status: &Snapshot) -> Result<(), Failure> {
    if !status.view.as_ref().is_some_and(|view| view.established) {
        return Err(failure("this node has no quorum", "start the other nodes first"));
    }
    if !runs(status, source) || status.undo().is_some() {
        let message = format!("the cluster does not run the files in {}", source.display());
        return Err(failure(message, "give all nodes the same files; see `rendezvip status`"));
    }
    Ok(())
}

/// Creates the deploy key and the list of host keys, unless they exist. Returns the public key.
fn prepare_ssh(
    remote: &Remote,
    known_hosts: Option<&Path>,
    file: &AgentFile,
    status: &Snapshot,
) -> Result<String, Failure> {
    const HELP: &str = "install git and openssh-client";
    system::output(Command::new("git").arg("--version")).map_err(|why| failure(why, HELP))?;
    let mut creation = Creation::default();
    if !Path::new(KNOWN_HOSTS).exists() {
        let found = keys::known_hosts(Some(remote), known_hosts)?.unwrap_or_default();
        creation.file(Path::new(KNOWN_HOSTS), &found, 0o644)?;
        println!("Compare the git server's host keys with those that its administrator publishes:");
        print!("{}", keys::fingerprints(Path::new(KNOWN_HOSTS))?);
    }
    let key = Path::new(DEPLOY_KEY);
    if !key.exists() {
        keys::deploy_key(key, remote, status.node.as_str(), &mut creation)?;
        fs::metadata(&file.state_dir)
            .and_then(|state| chown(key, Some(state.uid()), Some(state.gid())))
            .map_err(|error| unwritable(key, &error))?;
    }
    creation.keep();
    system::output(Command::new("ssh-keygen").args(["-y", "-P", "", "-f", DEPLOY_KEY]))
        .map_err(|why| failure(why, HELP))
}

/// Makes sure that `main` has the running manifests. Pushes them if it has none.
fn publish(url: &str, source: &Path, status: &Snapshot, public_key: &str) -> Result<(), Failure> {
    let clone = Path::new("/run").join(format!("rendezvip-clone-{}", std::process::id()));
    let mut temporary = Creation::default();
    temporary.adopt(clone.clone());
    temporary.directory(&clone, 0o700)?;
    let git = Git { clone: &clone, public_key };
    git.run(&["init", "--quiet", "--object-format=sha1"])?;
    if !git.run(&["ls-remote", "--", url, "refs/heads/main"])?.is_empty() {
        git.run(&["fetch", "--quiet", "--depth=1", "--", url, "refs/heads/main"])?;
        git.run(&["checkout", "--quiet", "FETCH_HEAD"])?;
    }
    let existing = directory::read(&clone).files;
    let has_manifests = existing.iter().any(|file| foreign::has_manifest(&file.text));
    let is_first = !has_manifests && clone.join(MANIFESTS).symlink_metadata().is_err();
    if is_first {
        temporary.file(&clone.join(MANIFESTS), &bundle::of(source)?, 0o644)?;
    }
    if !runs(status, &clone) {
        let help = format!("name an empty repository, or push the files of {}", source.display());
        return Err(failure("the repository has other manifests than the cluster runs", &help));
    }
    if is_first {
        let email = format!("user.email=rendezvip@{}", status.node);
        git.run(&["add", "--force", MANIFESTS])?;
        git.run(&["-c", "user.name=rendezvip", "-c", &email, "commit", "-m", "Add the cluster"])?;
        git.run(&["push", "--quiet", "--", url, "HEAD:refs/heads/main"])?;
        println!("Pushed {MANIFESTS} to main.");
    }
    Ok(())
}

/// Runs git with the daemon's key, and without root's own settings.
struct Git<'a> {
    clone: &'a Path,
    public_key: &'a str,
}

impl Git<'_> {
    fn run(&self, arguments: &[&str]) -> Result<String, Failure> {
        const SETTINGS: &str = "/etc/rendezvip/ssh_config";
        let settings = if Path::new(SETTINGS).exists() { SETTINGS } else { "/dev/null" };
        let ssh = format!(
            "ssh -F {settings} -i {DEPLOY_KEY} -o IdentitiesOnly=yes -o BatchMode=yes \
             -o ConnectTimeout=10 -o ServerAliveInterval=10 -o StrictHostKeyChecking=yes \
             -o UserKnownHostsFile={KNOWN_HOSTS} -o GlobalKnownHostsFile=/dev/null"
        );
        let mut git = Command::new("git");
        git.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        git.env("GIT_SSH_COMMAND", ssh).env("GIT_CONFIG_NOSYSTEM", "1");
        system::output(git.current_dir(self.clone).args(arguments)).map_err(|why| {
            let help = if why.contains("Host key verification failed") {
                format!("{KNOWN_HOSTS} lacks the key of this server; check the URL and that file")
            } else if why.contains("mismatched algorithms") || why.contains("hash algorithm") {
                "the repository uses SHA-256; create one with SHA-1 instead".to_owned()
            } else {
                format!(
                    "give this deploy key write access to the repository, and run the command \
                     again: {}",
                    self.public_key
                )
            };
            failure(why, &help)
        })
    }
}

/// Tells the daemon, and waits for its first fetch.
fn switch(node: &NodeClient) -> Result<String, Failure> {
    const HELP: &str = "see `rendezvip status` and `journalctl -eu rendezvip`, and run the command \
                        again; a daemon older than 0.4.0 needs a restart";
    let answer = node.send(&ControlCommand::Reload)?.map_err(|why| failure(why, HELP))?;
    let deadline = clock::now() + TIMEOUT;
    while clock::now() < deadline {
        let (status, _) = node.status()?;
        if let Some(revision) = status.attempted.as_ref().filter(|it| it.commit().is_some()) {
            let mut text = format!("{} follows git, at {}.\n", status.node, revision.short());
            for member in status.members.iter().filter(|member| member.node != status.node) {
                if member.attempted.as_ref().is_none_or(|it| it.commit().is_none()) {
                    text += &format!("Run the same command on {}.\n", member.node);
                }
            }
            return Ok(text);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(failure(
        format!("the node configuration names git, but the daemon has not fetched ({answer})"),
        HELP,
    ))
}
