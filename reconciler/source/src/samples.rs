//! Manifests and sources for the tests of this module.

use std::sync::Arc;
use std::time::Duration;

use super::{Config, Lineage, Load, Seen, Source, UNASKED};
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_types::revision::{CommitHash, Revision};
use rendezvip_types::time::Instant;

/// The nodes a, b and c, and a pool with this number of VIPs and these further fields.
pub(crate) fn manifests(vips: u8, fields: &str) -> Desired {
    let head = "---\napiVersion: rendezvip/v1\nkind:";
    let addresses: Vec<String> = (1..=vips).map(|last| format!("10.0.1.{last}")).collect();
    let mut text = format!(
        "{head} Cluster\nmetadata: {{name: lab}}\n\
         {head} VipPool\nmetadata: {{name: web}}\nspec: {{addresses: {addresses:?}, {fields}}}\n"
    );
    for (name, last) in [("a", 1), ("b", 2), ("c", 3)] {
        text += &format!("{head} Node\nmetadata: {{name: {name}}}\n");
        text += &format!("spec: {{address: 10.0.0.{last}}}\n");
    }
    let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into() }]);
    loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics))
}

/// A source that starts with this commit on its disk.
pub(crate) fn started(commit: u8, desired: &Desired) -> Source {
    let config = Config::git(Duration::from_secs(15));
    Source::new(config, 1, Some((revision(commit), desired)), Instant::ZERO)
}

pub(crate) fn seen(revision: Revision, desired: &Desired) -> Seen {
    Seen::Revision { revision, lineage: Lineage::NONE, parsed: Ok(Arc::new(desired.clone())) }
}

/// Shows a new revision to the source.
pub(crate) fn read(source: &mut Source, revision: Revision, desired: &Desired) -> Option<Load> {
    source.observe(Instant::ZERO, UNASKED, seen(revision, desired))
}

pub(crate) fn revision(number: u8) -> Revision {
    Revision::git("main", CommitHash([number; 20]))
}
