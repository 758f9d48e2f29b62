//! The frame that all YAML files of the status branch share.
//!
//! In: a kind, a name, a status. Out: the text of a file. Not here: which files there are (`files`, `voters`, `rollout`).

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde::{Deserialize, Serialize};

/// Contents by path below `status/`: `pools/POOL.yaml`, `nodes/NODE.yaml`, `cluster.yaml`, `SUMMARY.md`.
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
    let document = Document { api_version: API_VERSION.to_owned(), kind: kind.to_owned(), metadata, status };
    quoted(&serde_yaml::to_string(&document).expect("a status document serializes"))
}

/// Quotes times and IPv6 addresses. Readers of YAML 1.1 (PyYAML, Ansible) would parse the former as dates, and an address
/// such as `2001:10:20:30:40:50:51:52` as a number in base 60.
fn quoted(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + text.len() / 16);
    for line in text.lines() {
        match line.rsplit_once(": ") {
            Some((key, value))
                if ["since", "lastTransitionTime", "- vip"].contains(&key.trim_start())
                    && value.contains(':')
                    && value.bytes().all(|b| b.is_ascii_alphanumeric() || b":-.".contains(&b)) =>
            {
                let _ = writeln!(out, "{key}: '{value}'");
            }
            _ => {
                let _ = writeln!(out, "{line}");
            }
        }
    }
    out
}
