//! Describes the roster in the status, and reads and writes `status/roster.yaml`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::document::{API_VERSION, Document, document};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_membership::roster::{CONFIG_MAP, Change, Seats};
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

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
    /// With more Nodes than seats, the Local Services that need each seat.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub needed_by: BTreeMap<NodeName, Vec<String>>,
    /// The other selected Nodes, each with the reason.
    pub without_seat: BTreeMap<NodeName, String>,
    /// The latest changes, oldest first.
    pub changes: Vec<Change>,
}

impl RosterStatus {
    /// The purpose of a seat as a sentence, unless it is an ordinary one.
    pub fn purpose(&self, name: &NodeName) -> Option<String> {
        let is_temporary = self.seats.get(name)?.temporary;
        let Some(services) = self.needed_by.get(name) else {
            let text = format!("{name} has a temporary seat, which no Local Service needs");
            return is_temporary.then_some(text);
        };
        let services = some(services.iter().map(|service| printable(service)), 3);
        let seat = if is_temporary { "a temporary seat" } else { "its seat" };
        Some(format!("{name} has {seat} for {services}"))
    }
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
        let seat = Seat { temporary: true, ..Seat::new("1e3".into(), address, labels.into()) };
        let status = RosterStatus {
            serial: 1,
            seats: [(NodeName::new("a").unwrap(), seat)].into(),
            needed_by: [(NodeName::new("a").unwrap(), vec!["shop/web".to_owned()])].into(),
            without_seat: BTreeMap::new(),
            changes: Vec::new(),
        };
        assert_eq!(parse(&render(&status)), Some(status));
    }
}
