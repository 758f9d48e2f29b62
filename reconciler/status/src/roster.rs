//! Describes the roster in the status, and reads and writes `status/roster.yaml`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::{API_VERSION, Document, document};
use rendezvip_membership::roster::{CONFIG_MAP, Change, Seats};
use rendezvip_types::name::NodeName;

/// The path of the file below `status/`.
pub(crate) const FILE: &str = "roster.yaml";

/// The nodes of a cluster with `nodesFrom`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RosterStatus {
    /// The roster's serial.
    pub serial: u64,
    /// The nodes that vote and may own VIPs.
    pub seats: Seats,
    /// The other selected Nodes, each with the reason.
    pub without_seat: BTreeMap<NodeName, String>,
    /// The latest changes, oldest first.
    pub changes: Vec<Change>,
}

pub(super) fn render(status: &RosterStatus) -> String {
    document("RosterStatus", CONFIG_MAP, status)
}

/// Reads the file. `None` if it is damaged.
pub(crate) fn parse(text: &str) -> Option<RosterStatus> {
    let document: Document<RosterStatus> = rendezvip_types::yaml::read(text)?;
    (document.api_version == API_VERSION).then_some(document.status)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rendezvip_membership::roster::Seat;

    #[test]
    fn file_keeps_odd_labels() {
        let labels = [("a/b", ""), ("true", "1")].map(|(key, value)| (key.into(), value.into()));
        let address = "[fd00::1]:7847".parse().unwrap();
        let seat = Seat { uid: "1e3".into(), address, labels: labels.into(), draining: false };
        let status = RosterStatus {
            serial: 1,
            seats: [(NodeName::new("a").unwrap(), seat)].into(),
            without_seat: BTreeMap::new(),
            changes: Vec::new(),
        };
        assert_eq!(parse(&render(&status)), Some(status));
    }
}
