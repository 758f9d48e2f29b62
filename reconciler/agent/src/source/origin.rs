//! Recognises a state directory that another cluster has left on this host, and sets it aside. Its
//! voters, manifests and orders could otherwise overrule those of the running cluster.
//!
//! Clusters often have the same name, and a cluster may get a new key or a new source. So state is
//! foreign only if both its keys and its source differ. With `nodesFrom`, the roster decides.

use std::collections::BTreeSet;

use super::directory;
use super::own_cluster::OwnCluster;
use crate::disk::state::{LastGood, Origin, State};
use rendezvip_manifest::agent_file::Source;
use rendezvip_manifest::desired::Desired;
use rendezvip_source::Load;
use rendezvip_source::problem::Problem;
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::key::KeyRing;

/// Forgets the state if it is another cluster's, and marks the directory as this cluster's. State
/// without a mark is adopted.
pub(crate) fn claim(
    state: &State,
    me: &NodeName,
    ring: &KeyRing,
    source: &Source,
) -> Result<(), Problem> {
    let own = Origin {
        keys: key_ids(ring),
        key_ring: Some(ring.to_string()),
        repository: repository(source),
    };
    let saved = state.origin();
    if let Some(saved) = &saved
        && saved.keys.is_disjoint(&own.keys)
        && let Some(last) = last_manifests(state)?
        && has_other_source(saved, &last, me, source)
    {
        tracing::warn!(
            path = %state.path().display(),
            "the state directory is from a cluster with another key and other manifests; this \
             node renames its files to *.former, and starts as a new node"
        );
        state.set_cluster_aside()?;
    }
    if saved.as_ref() != Some(&own)
        && let Err(problem) = state.save_origin(&own)
    {
        tracing::warn!(%problem, "cannot write to the state directory; {UNSAVED}");
    }
    Ok(())
}

/// The consequence of a mark that cannot be saved.
pub(crate) const UNSAVED: &str =
    "the node may not recognise its state after a change of the source";

/// Follows a rotation of the keys.
pub(crate) fn change_keys(state: &State, ring: &KeyRing) -> Result<(), Problem> {
    let repository = state.origin().and_then(|origin| origin.repository);
    state.save_origin(&Origin { keys: key_ids(ring), key_ring: Some(ring.to_string()), repository })
}

fn key_ids(ring: &KeyRing) -> BTreeSet<u32> {
    ring.ids().map(|id| id.0).collect()
}

fn repository(source: &Source) -> Option<Digest> {
    let Source::Git(git) = source else { return None };
    Some(Digest::of(format!("{} {} {}", git.remote.git_url(), git.branch, git.path).as_bytes()))
}

/// The manifests of the last view, or else those that the node has served alone.
fn last_manifests(state: &State) -> Result<Option<Load>, Problem> {
    let Some(LastGood { revision, desired, .. }) = state.last_good()? else {
        return Ok(state.served(None).and_then(|served| served.running_load()));
    };
    Ok(Some(Load { revision, desired: desired.into(), by_hand: false }))
}

fn has_other_source(saved: &Origin, last: &Load, me: &NodeName, source: &Source) -> bool {
    if last.desired.has_roster() {
        return false;
    }
    match source {
        Source::Directory(path) => {
            let files = OwnCluster::new(me.clone(), None).load(directory::read(path));
            files.is_ok_and(|files| is_other_cluster(&last.desired, &files))
        }
        // The last daemon may have moved from a directory to git while it ran.
        Source::Git(_) if saved.repository.is_none() => last.revision.commit().is_none(),
        Source::Git(_) => saved.repository != repository(source),
    }
}

/// Whether the manifests differ in more than an ordinary edit does.
fn is_other_cluster(saved: &Desired, files: &Desired) -> bool {
    !files.may_be_stored_as(saved.digest)
        && (saved.cluster.name != files.cluster.name
            || !saved.nodes.keys().eq(files.nodes.keys())
            || vips(saved).is_disjoint(&vips(files)))
}

fn vips(desired: &Desired) -> BTreeSet<&Vip> {
    desired.pools.values().flat_map(|pool| &pool.addresses).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_types::revision::Revision;
    use rendezvip_wire::key::Key;

    fn ring(secret: u8) -> KeyRing {
        KeyRing::new(Key::new([secret; 32]))
    }

    /// Whether the state of a cluster with the VIP 10.0.0.2 outlasts a start with the second key
    /// and these VIPs.
    fn keeps_state(saved_key: Option<u8>, vips: &str) -> bool {
        let [disk, files] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let write = |vips: &str| {
            let head = "---\napiVersion: rendezvip/v1\nkind:";
            let text = format!(
                "{head} Cluster\nmetadata: {{name: lab}}\n\
                 {head} Node\nmetadata: {{name: a}}\nspec: {{address: 10.0.0.1}}\n\
                 {head} VipPool\nmetadata: {{name: web}}\nspec: {{addresses: [{vips}]}}\n"
            );
            std::fs::write(files.path().join("all.yaml"), text).unwrap();
        };
        write("10.0.0.2");
        let state = State::open(disk.path()).unwrap();
        let desired = directory::read(files.path()).load().desired.unwrap();
        state.save_last_good(&Revision::Directory(desired.digest), &desired).unwrap();
        if let Some(secret) = saved_key {
            change_keys(&state, &ring(secret)).unwrap();
        }
        write(vips);
        let source = Source::Directory(files.path().to_owned());
        claim(&state, &"a".parse().unwrap(), &ring(2), &source).unwrap();
        assert_eq!(state.origin().unwrap().keys, key_ids(&ring(2)));
        let is_kept = state.last_good().unwrap().is_some();
        if !is_kept {
            let saved = disk.path().join("desired");
            std::fs::rename(saved.with_extension("former"), saved).unwrap();
            claim(&state, &"a".parse().unwrap(), &ring(2), &source).unwrap();
            assert!(state.last_good().unwrap().is_some(), "an operator can restore the state");
        }
        is_kept
    }

    #[test]
    fn foreign_state_differs_in_key_and_source() {
        assert!(!keeps_state(Some(1), "10.0.0.3"));
        assert!(keeps_state(Some(2), "10.0.0.3"), "only the manifests are new");
        assert!(keeps_state(Some(1), "10.0.0.2"), "only the key is new");
        assert!(keeps_state(Some(1), "10.0.0.2, 10.0.0.3"), "an ordinary edit");
        assert!(keeps_state(Some(1), "invalid"), "the files prove nothing");
        assert!(keeps_state(None, "10.0.0.3"), "an earlier build saved no key");
    }
}
