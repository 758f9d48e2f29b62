//! The desired state that a plan compares with, in a directory or a revision.
//!
//! In: the name of a base, a cluster after the change. Out: that cluster in the base. Not here: the
//! running cluster (`status_branch`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::Path;

use crate::shared::clusters::{self, ClusterListing};
use crate::shared::revision;
use rendezvip_agent::source::directory::Listing;
use rendezvip_manifest::desired::Desired;
use rendezvip_types::digest::Digest;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::ClusterName;

/// The clusters of each revision or directory that a plan compares with. All clusters compare with
/// the same few.
pub(super) struct Bases<'a> {
    dir: &'a Path,
    /// The clusters after the change.
    after: Vec<ClusterListing>,
    known: BTreeMap<String, Vec<ClusterListing>>,
}

impl<'a> Bases<'a> {
    /// The bases of the manifests in `dir`.
    pub(super) fn new(dir: &'a Path, after: Vec<ClusterListing>) -> Self {
        Self { dir, after, known: BTreeMap::new() }
    }

    fn clusters(&mut self, base: &str) -> Result<&[ClusterListing], Failure> {
        Ok(match self.known.entry(base.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let listing = revision::read_base(self.dir, base)?;
                new.insert(clusters::divide(&listing, None)?.each)
            }
        })
    }

    /// Whether the cluster is known to have the same manifests as in the base. No other cluster
    /// waits for it then.
    pub(super) fn is_unchanged(&mut self, base: &str, cluster: &ClusterName) -> bool {
        let texts = |clusters: &[ClusterListing]| -> Option<Vec<Vec<u8>>> {
            let found = clusters.iter().find(|it| it.name == cluster.as_str())?;
            Some(found.listing.files.iter().map(|file| file.text.clone()).collect())
        };
        let after = texts(&self.after);
        after.is_some() && self.clusters(base).ok().and_then(texts) == after
    }

    /// The desired state of a cluster. A base without manifests declares nothing.
    fn declared(
        &mut self,
        base: &str,
        after: &Desired,
    ) -> Result<Result<Desired, Failure>, Failure> {
        let name = after.cluster.name.as_str();
        let others: Vec<String> =
            self.after.iter().map(|it| it.name.clone()).filter(|other| other != name).collect();
        // The only cluster of the base may have a new name now, or new clusters beside it. Nodes go
        // by their own names.
        let has_same_node = |only: &ClusterListing| {
            only.listing
                .load()
                .desired
                .is_some_and(|it| it.nodes.keys().any(|node| after.nodes.contains_key(node)))
        };
        let listing = match self.clusters(base)? {
            [only] if only.name != name && !others.is_empty() => {
                (!others.contains(&only.name) && has_same_node(only)).then_some(&only.listing)
            }
            clusters => clusters::counterpart(clusters, name),
        };
        let Some(listing) = listing.filter(|it| has_content(it)) else {
            let cluster = after.cluster.clone();
            return Ok(Ok(Desired {
                cluster,
                nodes: BTreeMap::new(),
                pools: BTreeMap::new(),
                digest: Digest::default(),
                readings: Default::default(),
            }));
        };
        let loaded = listing.load();
        Ok(loaded.desired.ok_or_else(|| {
            let mut errors = loaded.diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
            let first = errors.next().map_or_else(String::new, |first| format!(": {first}"));
            let more = match errors.count() {
                0 => String::new(),
                more => format!(" (and {more} more)"),
            };
            let message = format!("the base `{base}` is not valid{first}{more}");
            let help =
                "compare with a revision that is, such as the one that runs: `rendezvip status`";
            Failure::new("RV0643", message, help)
        }))
    }
}

/// Whether a listing has more than the files of other programs.
fn has_content(listing: &Listing) -> bool {
    !listing.diagnostics.is_empty() || listing.files.iter().any(|file| !file.text.is_empty())
}

/// The desired state of the base, and its name. No node runs an invalid revision, so the last valid
/// one before it takes its place. This makes it possible to plan a fix of the branch.
pub(super) fn base(
    bases: &mut Bases<'_>,
    base: &str,
    after: &Desired,
) -> Result<(Desired, String), Failure> {
    let invalid = match bases.declared(base, after)? {
        Ok(declared) => return Ok((declared, base.to_owned())),
        Err(invalid) if Path::new(base).is_dir() => return Err(invalid),
        Err(invalid) => invalid,
    };
    for earlier in (1..=revision::LOOK_BACK).map(|back| format!("{base}~{back}")) {
        // The end of the fetched history, or a name without a predecessor.
        let Ok(declared) = bases.declared(&earlier, after) else { break };
        if let Ok(declared) = declared {
            let Failure { code, message, .. } = invalid;
            eprintln!(
                "warning[{code}]: {message}\n  = note: compared with `{earlier}` instead, which is what nodes run"
            );
            return Ok((declared, earlier));
        }
    }
    Err(invalid)
}
