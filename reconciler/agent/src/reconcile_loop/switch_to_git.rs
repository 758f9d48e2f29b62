//! Replaces a directory with a git repository as the source, at a reload. A restart would move the
//! node's VIPs.

use std::path::Path;

use super::ports::Ports;
use super::revisions::Revisions;
use crate::shared::message::Message;
use crate::source::git::{GitConfig, GitPort};
use crate::source::own_cluster::OwnCluster;
use rendezvip_manifest::agent_file::{Source, parse_agent};
use rendezvip_source::Config;
use rendezvip_types::time::Instant;

/// Switches if the node reads a directory, and the node configuration at `path` now names git.
/// Returns whether it did. The error is the reason why the directory remains the source.
pub(super) fn if_configured(
    now: Instant,
    path: &Path,
    ports: &Ports,
    revisions: &mut Revisions,
) -> Result<bool, String> {
    if !revisions.reads_directory() {
        return Ok(false);
    }
    let shown = path.display().to_string();
    let text = std::fs::read(path).map_err(|error| format!("cannot read {shown}: {error}"))?;
    let file = parse_agent(&text, &shown)
        .map_err(|_| format!("`rendezvip validate --config {shown}` finds errors"))?;
    let Source::Git(git) = &file.source else { return Ok(false) };
    if ports.git.get().is_some() {
        return Err("a node that has `status` in its configuration needs a restart".to_owned());
    }
    let Some(running) = revisions.settled().cloned() else {
        return Err("the cluster does not run this node's files yet".to_owned());
    };

    let mut config = GitConfig::new(&file, &ports.me);
    config.own_cluster = OwnCluster::new(ports.me.clone(), Some(&running.desired));
    let shared = ports.shared.clone();
    let port = GitPort::new(config, move |outcome| shared.send(Message::Git(outcome)))
        .map_err(|problem| problem.to_string())?;
    ports.git.get_or_init(|| port);
    revisions.leave_directory(now, Config::git(git.poll), running);
    tracing::info!(url = %git.remote.git_url(), "this node follows git instead of its directory");
    Ok(true)
}
