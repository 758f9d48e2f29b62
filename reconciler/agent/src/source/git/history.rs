//! Checks whether the history of a branch ever declared other nodes.
//!
//! In: a commit and the nodes that it declares. Out: [`History`]. Not here: who may form a cluster
//! (`lease`), reading a file (`manifest::declared`).
//!
//! A majority of the declared nodes may form a cluster only if no other set of nodes can have
//! formed one before. So every commit in the history counts, whether it is valid today or not. All
//! declared nodes together may form a cluster if every earlier set needed some of them for its
//! majority, because a node that lost its state cannot vote for the earlier set. If an earlier set
//! has a majority without them, its cluster may still run. They then wait until it includes them.
//!
//! An unreadable file makes the result uncertain, but does not end the search: an earlier cluster
//! in other commits has priority.

use std::collections::{BTreeMap, BTreeSet};

use git2::{ErrorCode, Odb, Oid, Repository};

use super::mirror::{hash, oid, problem};
use super::progress::ticker;
use super::protocol::History;
use super::tree::{KnownClusters, Manifest, folder, needed_part, survey};
use rendezvip_manifest::declared::{self, Declared};
use rendezvip_manifest::sites::{self, Site};
use rendezvip_manifest::tree::MAX_FILE_BYTES;
use rendezvip_membership::protocol::outlives;
use rendezvip_source::problem::Problem;
use rendezvip_types::name::NodeName;
use rendezvip_types::revision::CommitHash;

/// Maximum number of examined commits. Linux, the longest history in common use, has 1.4 million.
const MOST: usize = 2_000_000;

/// Walks the whole history of `commit`. With `nodesFrom`, `nodes` is empty.
pub(crate) fn walk(
    repository: &Repository,
    commit: CommitHash,
    path: &str,
    nodes: &BTreeSet<NodeName>,
) -> Result<History, Problem> {
    let now: BTreeSet<String> = nodes.iter().map(ToString::to_string).collect();
    search(repository, commit, path, &now).map_err(problem)
}

fn search(
    repository: &Repository,
    commit: CommitHash,
    path: &str,
    now: &BTreeSet<String>,
) -> Result<History, git2::Error> {
    let mut walk = repository.revwalk()?;
    walk.push(oid(commit).map_err(|problem| git2::Error::from_str(&problem.message))?)?;
    let mut files: BTreeMap<Oid, Option<Declared>> = BTreeMap::new();
    let (mut known, mut cluster) = (KnownClusters::new(), Lineage::default());
    let (mut roots, mut trees) = (BTreeSet::new(), BTreeMap::new());
    let (odb, mut tick) = (repository.odb()?, ticker());
    let (mut other, mut doubt) = (None, None);
    if repository.is_shallow() {
        doubt = Some("the mirror is a shallow clone".to_owned());
    }
    'commits: for (count, id) in walk.enumerate() {
        tick();
        if count >= MOST {
            doubt.get_or_insert(format!("the history has more than {MOST} commits"));
            break;
        }
        let id = id?;
        let root = repository.find_commit(id)?.tree()?;
        let Some(tree) = folder(repository, &root, path)? else { continue };
        // The same folder differs from before only in what its clusters include from elsewhere.
        if trees.get(&tree.id()).is_some_and(|includes| !includes) || !roots.insert(root.id()) {
            continue;
        }
        let found = match survey(repository, &root, path, &mut known) {
            // No node ever ran a tree that is refused as a whole.
            Err(error) if error.code() == ErrorCode::User => continue,
            found => found?.unwrap_or_default().manifests,
        };
        let includes = |it: &Manifest| {
            let clusters = it.blob.as_ref().ok().and_then(|blob| known.get(blob));
            clusters.is_some_and(|clusters| sites::included(&it.path, clusters).next().is_some())
        };
        trees.insert(tree.id(), found.iter().any(includes));
        for blob in found.iter().filter_map(|it| it.blob.as_ref().ok()) {
            files.entry(*blob).or_insert_with(|| read(&odb, *blob));
        }
        let found: Vec<(&str, Option<&Option<Declared>>)> = found
            .iter()
            .map(|it| (it.path.as_str(), it.blob.as_ref().ok().and_then(|blob| files.get(blob))))
            .collect();
        let own = cluster.sites(&found, now);
        let mut nodes = BTreeSet::new();
        let mut unread = None;
        for (file, declared) in found.iter().filter(|(file, _)| {
            own.as_ref().is_none_or(|sites| sites.iter().any(|it| it.has(file)))
        }) {
            match declared {
                None => _ = unread.get_or_insert(*file),
                // This is refused as a whole too, whatever the other files contain.
                Some(None) => continue 'commits,
                // Any hosts may have had the seats of a roster.
                Some(Some(declared))
                    if !now.is_empty() && declared.clusters.iter().any(|it| it.has_roster) =>
                {
                    return Ok(History::Replaced(hash(id)));
                }
                Some(Some(declared)) => {
                    nodes.extend(declared.nodes.iter().cloned());
                    if !declared.is_whole {
                        unread.get_or_insert(*file);
                    }
                }
            }
        }
        if !nodes.is_empty() && outlives(&nodes, now) {
            return Ok(History::Replaced(hash(id)));
        }
        match unread {
            Some(file) => {
                _ = doubt.get_or_insert_with(|| format!("{file} cannot be read in {}", hash(id)))
            }
            // No node ever ran a commit without nodes.
            None if !nodes.is_empty() && nodes != *now => _ = other.get_or_insert(hash(id)),
            None => {}
        }
    }
    Ok(match (other, doubt) {
        (Some(commit), _) => History::Other(commit),
        (None, Some(doubt)) => History::Doubt(doubt),
        (None, None) => History::Same,
    })
}

/// The cluster of this node, as the newest commit with several clusters names it.
#[derive(Default)]
struct Lineage {
    name: Option<String>,
    /// The other clusters of that commit.
    neighbours: BTreeSet<String>,
}

impl Lineage {
    /// The sites of one commit that count for this node: by the cluster's name, else by its nodes.
    /// `None` if all files count.
    fn sites(
        &mut self,
        files: &[(&str, Option<&Option<Declared>>)],
        now: &BTreeSet<String>,
    ) -> Option<Vec<Site>> {
        let declared = |file: Option<&Option<Declared>>| {
            file.and_then(Option::as_ref).cloned().unwrap_or_default()
        };
        let declares_us = |site: &Site| {
            let mut own = files.iter().filter(|(path, _)| site.has(path));
            own.any(|(_, file)| !declared(*file).nodes.is_disjoint(now))
        };
        let mut sites =
            sites::arrange(files.iter().map(|(path, file)| (*path, declared(*file).clusters)));
        match &sites[..] {
            // A repository begins with one cluster, which later becomes a neighbour of new sites.
            [only] if self.neighbours.contains(&only.name) && !declares_us(only) => {
                return Some(Vec::new());
            }
            [] | [_] => return None,
            _ => {}
        }
        if sites.iter().any(|site| Some(&site.name) == self.name.as_ref()) {
            sites.retain(|site| Some(&site.name) == self.name.as_ref());
            return Some(sites);
        }
        let (own, others): (Vec<Site>, Vec<Site>) = sites.into_iter().partition(declares_us);
        if let ([only], None) = (&own[..], &self.name) {
            self.name = Some(only.name.clone());
            self.neighbours = others
                .into_iter()
                .map(|site| site.name)
                .filter(|name| *name != only.name)
                .collect();
        }
        Some(own)
    }
}

/// None for a file of ours that exceeds the limit for manifests.
fn read(odb: &Odb<'_>, blob: Oid) -> Option<Declared> {
    let Ok(text) = needed_part(odb, blob) else { return Some(Declared::default()) };
    (text.len() <= MAX_FILE_BYTES).then(|| declared::read(&text))
}
