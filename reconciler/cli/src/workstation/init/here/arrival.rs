//! Waits until a new node has found its peers and the VIPs answer, and describes the result.

use std::path::Path;
use std::time::Duration;

use super::outline::Outline;
use super::system::{failure, sudo, systemctl};
use crate::shared::cells;
use crate::shared::check_scripts;
use crate::shared::node_client::{NodeClient, POLL_INTERVAL, node_file};
use rendezvip_agent::system::clock;
use rendezvip_manifest::agent_file::DEFAULT_PATH;
use rendezvip_status::snapshot::{Snapshot, VipState};
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::note::{Detail, Note, Reason};
use rendezvip_types::phrase::some;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A result must last this long. A second after a VIP starts, another node asks for it by ARP or
/// neighbour discovery, and reports three missing replies a second apart (`announce::resolve`).
const PROBING: Duration = Duration::from_secs(6);

/// Maximum number of VIPs or nodes that a line names.
const NAMED: usize = 5;

/// Whether other nodes have started before this one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    First,
    Later,
}

/// Returns the lines for the user once the cluster works as far as it can.
pub(super) fn wait(outline: &Outline, turn: Turn) -> Result<String, Failure> {
    let file = node_file(Path::new(DEFAULT_PATH))
        .map_err(|error| failure(error.to_string(), "correct the node configuration"))?;
    for finding in check_scripts::findings(&file) {
        eprintln!("warning: {}; {}", finding.message, finding.help.unwrap_or_default());
    }
    let node = NodeClient::of(&file);
    let has_keepalived = systemctl(&["is-active", "keepalived.service"]).is_ok();
    let start = clock::now();
    let mut last = None;
    let mut since = start;
    let mut last_current = start;
    loop {
        let status = node.status().map(|(status, _)| status);
        let now = clock::now();
        let result = match status.as_ref().ok().and_then(outdated) {
            Some(failure) if now.since(last_current) >= PROBING => return Err(failure),
            Some(failure) => Err(failure),
            None => {
                last_current = now;
                status.and_then(|status| judge(&status, outline, turn, has_keepalived))
            }
        };
        if result.as_ref().ok() != last.as_ref() {
            last = result.as_ref().ok().cloned();
            since = now;
        }
        match result {
            Ok(text) if now.since(since) >= PROBING => return Ok(text),
            Err(failure) if now.since(start) >= TIMEOUT => return Err(failure),
            Ok(_) if now.since(start) >= TIMEOUT * 2 => {
                return Err(failure("the VIPs keep moving", "see `rendezvip history`"));
            }
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// The error for a node whose directory has manifests that all running peers have left behind.
fn outdated(status: &Snapshot) -> Option<Failure> {
    if status.follows_git() {
        return None;
    }
    let me = &status.node;
    let own = status.member(me).filter(|member| member.digest.is_some())?;
    let peers = status.members.iter().filter(|it| it.node != *me && it.digest.is_some());
    let peers: Vec<_> = peers.collect();
    let peer = &peers.first()?.node;
    // If this node serves its own manifests, the peers may be the outdated ones.
    let is_behind = own.has_note(&Reason::Behind)
        || own.has_note(&Reason::RolledBack)
        || status.vips.iter().all(|row| row.actual.as_ref() != Some(me));
    let sudo = sudo();
    if is_behind && peers.iter().all(|it| it.digest != own.digest) {
        let help = format!(
            "run `{sudo}rendezvip purge --all` here, and then `{sudo}rendezvip init --invite {me}` \
             on {peer}"
        );
        let message = format!("the join file is outdated: {peer} has other manifests");
        return Some(failure(message, &help));
    }
    if peers.iter().all(|peer| peer.attempted.as_ref().is_some_and(|it| it.commit().is_some())) {
        let help = format!("run `{sudo}rendezvip init --to-git URL` here too");
        return Some(failure(format!("the join file is outdated: {peer} follows git"), &help));
    }
    None
}

fn judge(
    status: &Snapshot,
    outline: &Outline,
    turn: Turn,
    has_keepalived: bool,
) -> Result<String, Failure> {
    if status.members.is_empty() {
        return Err(failure("the node has not loaded its manifests", "see `rendezvip status`"));
    }
    let mut own_notes = status.member(&status.node).into_iter().flat_map(|me| me.notes());
    if let Some(note) = own_notes.find(|note| note.is(&Detail::WrongBind)) {
        return Err(failure(note.message.clone(), Note::BIND_REMEDY));
    }
    // A node learns the version of each peer that it hears, even before they form a cluster.
    let peers = status.members.iter().filter(|member| member.node != status.node);
    let silent: Vec<&NodeName> =
        peers.filter(|member| member.version.is_none()).map(|member| &member.node).collect();
    if !silent.is_empty() {
        let names = some(&silent, NAMED);
        if turn == Turn::Later && silent.len() + 1 == status.members.len() {
            let port = outline.nodes.get(&status.node).map_or(0, |address| address.port());
            let help = format!(
                "start the other nodes, open UDP port {port} between the hosts, and run this \
                 command again; a join file with a replaced key has the same effect"
            );
            return Err(failure(format!("this node gets no heartbeats from {names}"), &help));
        }
        return Ok(format!("The cluster waits for {names}.\n"));
    }
    let Some(view) = status.view.as_ref().filter(|it| it.established && it.missing.is_empty())
    else {
        let help = "`rendezvip status` on each host names the cause, such as a firewall";
        return Err(failure("the nodes do not form one cluster", help));
    };
    let nodes = format!("{} of {} nodes run.\n", view.members.len(), status.members.len());
    Ok(nodes + &judge_vips(status, has_keepalived)?)
}

fn judge_vips(status: &Snapshot, has_keepalived: bool) -> Result<String, Failure> {
    let mut claimed = Vec::new();
    for row in status.vips.iter() {
        let reason = row.note.as_ref().map(|note| &note.reason);
        let is_contested = matches!(row.state, VipState::Refused | VipState::Conflict);
        // Without a desired owner no node could replace keepalived, as when all checks fail.
        if has_keepalived && is_contested && row.actual.is_none() && row.desired.is_some() {
            claimed.push(row.vip);
        } else if row.state != VipState::Held || reason == Some(&Reason::Unresolved) {
            let message = format!("{} does not work: {}", row.vip, cells::note(row));
            return Err(failure(message, &format!("see `rendezvip why {}`", row.vip)));
        }
    }
    let mut text = String::new();
    for member in &status.members {
        let own = status.vips.iter().filter(|row| row.actual.as_ref() == Some(&member.node));
        let own: Vec<_> = own.map(|row| row.vip).collect();
        if !own.is_empty() {
            text += &format!("{} answers for {}.\n", member.node, some(own, NAMED));
        }
    }
    if !claimed.is_empty() {
        let sudo = sudo();
        text += &format!(
            "keepalived still runs, and the nodes wait for {}.\nTo hand over, run this on the \
             backups first, and then on the master:\n  {sudo}systemctl disable --now keepalived\n\
             If keepalived has a `virtual_server`, remove only its instances, and reload it.\n",
            some(claimed, NAMED)
        );
    }
    Ok(text)
}
