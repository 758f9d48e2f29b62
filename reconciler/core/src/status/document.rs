//! Defines the envelope that all YAML files of the status branch share: `apiVersion`, `kind`,
//! `metadata` and `status`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::yaml;

/// Contents by path below `status/`: `pools/POOL.yaml`, `nodes/NODE.yaml`, `cluster.yaml`,
/// `SUMMARY.md`.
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
