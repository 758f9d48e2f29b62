//! Needed only beside 0.7.0.
//!
//! Lists the pools whose meaning the upgrade from 0.7.0 changes, with the edit for each choice.
//! Answers `may-stop` for a daemon of 0.7.0.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::Path;
use std::sync::Arc;

use git2::{Odb, Oid, Repository};

use crate::shared::exit::Exit;
use crate::shared::node_client::{NodeClient, node_file};
use crate::shared::{clusters, revision};
use crate::terminal;
use rendezvip_agent::disk::state;
use rendezvip_agent::source::directory::{self, Listing};
use rendezvip_engine::may_stop::{Outlook, is_own};
use rendezvip_manifest::agent_file::{AgentFile, Source};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::release_0_7::{AffectedPool, Defaults};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::columns::columns;
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;
use rendezvip_types::revision::CommitHash;
use rendezvip_wire::level::Level;

/// `init --check-upgrade`: exits with 1 if the upgrade would change a pool of this node's cluster.
pub(crate) fn check(configuration: &Path) -> Exit {
    let file = match node_file(configuration) {
        Ok(file) => file,
        Err(error) => return terminal::fail(&error),
    };
    match of_node(&file) {
        Ok(None) => {
            terminal::print("The upgrade changes no pool.\n");
            Exit::Fine
        }
        Ok(Some(paragraph)) => {
            terminal::print(&format!("{paragraph}\n"));
            Exit::Bad
        }
        Err(failure) => terminal::fail(&failure),
    }
}

/// The paragraph for the manifests that a node runs. `None` if no pool changes.
pub(crate) fn of_node(file: &AgentFile) -> Result<Option<String>, Failure> {
    let Some(running) = state::peek(&file.state_dir) else {
        // A node that has never run has no such file.
        return match std::fs::File::open(file.state_dir.join("desired")) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            _ => Err(unreadable("its state directory cannot be read")),
        };
    };
    if running.desired.defaults() == Defaults::Current {
        return Ok(None);
    }
    let listing = match (&file.source, running.revision.commit()) {
        (Source::Directory(path), _) => directory::read(path),
        (Source::Git(git), Some(commit)) => from_mirror(&file.state_dir, commit, &git.path)
            .map_err(|error| unreadable(error.message()))?,
        (Source::Git(_), None) => return Err(unreadable("it runs no commit yet")),
    };
    let all = clusters::divide(&listing, None)?.each;
    let own = clusters::counterpart(&all, running.desired.cluster.name.as_str());
    let desired = own.and_then(|listing| listing.load().desired);
    Ok(paragraph(&[desired.ok_or_else(|| unreadable("they are not valid for this version"))?]))
}

/// Reads only the mirror's objects. Its configuration belongs to the daemon's user, whom root must
/// not trust.
fn from_mirror(state_dir: &Path, commit: CommitHash, path: &str) -> Result<Listing, git2::Error> {
    let objects = Odb::new()?;
    objects.add_disk_alternate(&state_dir.join("mirror.git/objects").to_string_lossy())?;
    let repository = Repository::from_odb(objects)?;
    let tree = repository.find_commit(Oid::from_bytes(&commit.0)?)?.tree()?;
    revision::files(&repository, &tree, path)
}

fn unreadable(reason: &str) -> Failure {
    let help =
        "run the command as root on a running node, or run `rendezvip init --update` in a clone";
    Failure::new("RV0680", format!("cannot read the manifests that this node runs: {reason}"), help)
}

/// The paragraph for all clusters of a repository. `None` if no pool changes.
pub(crate) fn of_repository(manifests: &Listing) -> Option<String> {
    let all = clusters::divide(manifests, None).ok()?.each;
    let declared: Vec<Desired> = all.iter().filter_map(|it| it.listing.load().desired).collect();
    paragraph(&declared)
}

fn paragraph(clusters: &[Desired]) -> Option<String> {
    let mut rows = Vec::new();
    for desired in clusters {
        for AffectedPool { name, to_keep, to_adopt } in desired.affected_pools() {
            let pool = match clusters {
                [_] => name.to_string(),
                _ => format!("{name} in {}", desired.cluster.name),
            };
            rows.push([pool, to_keep.to_owned(), to_adopt.join(" and ")]);
        }
    }
    if rows.is_empty() {
        return None;
    }
    let mut text = String::from(
        "These pools mean something else in 0.7.0. Now each has all its VIPs on one node, waits for a\n\
         silent owner, and ends its connections at a move. That is safe for any service, and slow for\n\
         a proxy. If your nodes still run 0.7.0, add one of the two edits to each pool's `spec`:\n\n",
    );
    let header = ["POOL", "TO KEEP IT AS IT IS", "TO CHANGE IT NOW"];
    text += &columns("  ", header, &rows);
    let _ = write!(text, "\nWithout an edit, the pools change after the last node is upgraded.");
    Some(text)
}

/// Says that a plan reads some pools as 0.7.0 does, because the nodes still do.
pub(crate) fn plan_note(desired: &Desired, shown_pools: usize) -> Option<String> {
    let pools: Vec<_> = desired.affected_pools().iter().map(|pool| pool.name).collect();
    if desired.defaults() == Defaults::Current || pools.is_empty() {
        return None;
    }
    Some(format!(
        "the nodes still give pool {} the defaults of 0.7.0, until all of them run and are \
         upgraded; `rendezvip init --update` lists the choices",
        some(pools, shown_pools)
    ))
}

/// The effect of a stop of a daemon that has no route `/may-stop`.
pub(crate) fn outlook(file: &AgentFile) -> Result<Outlook, Failure> {
    /// Each ranking costs a request. Above this number of VIPs, only the first and the last of each
    /// pool are checked.
    const MAX_RANKED: usize = 256;
    let client = NodeClient::of(file);
    let (mut snapshot, _) = client.status()?;
    let (own, mut rows): (Vec<_>, Vec<_>) =
        snapshot.vips.iter().cloned().partition(|vip| is_own(&snapshot, vip));
    let mut pools: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for vip in &own {
        pools.entry(&vip.pool).or_default().push(vip);
    }
    let mut rankings = BTreeMap::new();
    for mut vips in pools.into_values() {
        if own.len() > MAX_RANKED && vips.len() > 2 {
            vips.drain(1..vips.len() - 1);
        }
        for row in vips {
            rankings.insert(row.vip, client.explain(row.vip, None)?.0.ranking);
            rows.push(row.clone());
        }
    }
    snapshot.vips = Arc::new(rows);
    let desired = state::peek(&file.state_dir).map(|good| good.desired);
    Ok(Outlook::new(&snapshot, desired.as_ref(), |vip| rankings[&vip].clone()))
}

/// The defaults with which the nodes read manifests, if they run `running`.
pub(crate) fn defaults(status: &Snapshot, running: &Desired) -> Defaults {
    let mut levels = status.members.iter().filter_map(|member| member.level());
    let is_former = match running.digest_with(Defaults::Former) {
        Some(former) => status.digest == Some(former),
        None => levels.any(|level| level < Level::OWN),
    };
    if is_former { Defaults::Former } else { Defaults::Current }
}
