//! Defines the envelope that all YAML files of the status branch share: `apiVersion`, `kind`,
//! `metadata` and `status`.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use rendezvip_types::digest::Digest;
use rendezvip_types::revision::Revision;
use rendezvip_types::yaml;

/// Contents by path below `status/`: `pools/POOL.yaml`, `nodes/NODE.yaml`, `cluster.yaml`,
/// `state.yaml`, `SUMMARY.md`.
pub type Files = BTreeMap<String, String>;

pub(super) const API_VERSION: &str = "rendezvip/v1";

/// One status document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Document<S> {
    #[serde(rename = "apiVersion")]
    pub(super) api_version: String,
    kind: String,
    pub(super) metadata: Metadata,
    pub(super) status: S,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Metadata {
    pub(super) name: String,
}

pub(super) fn document<S: Serialize>(kind: &str, name: &str, status: S) -> String {
    let metadata = Metadata { name: name.to_owned() };
    let document =
        Document { api_version: API_VERSION.to_owned(), kind: kind.to_owned(), metadata, status };
    yaml::document(&document)
}

/// The running and the newest revision, of a cluster or of a node.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Revisions {
    pub observed_revision: Option<Revision>,
    pub attempted_revision: Option<Revision>,
    pub observed_digest: Option<Digest>,
}

/// Reads a field that a layout may leave out. Unlike serde's default, `null` counts as a value.
pub(super) fn present<'de, T: Deserialize<'de>, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Option<T>, D::Error> {
    T::deserialize(deserializer).map(Some)
}
