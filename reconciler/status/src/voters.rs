//! Reads and writes `status/cluster.yaml`, which records the latest voters. A node reads it at its
//! start, in case it has missed a change or lost its disk.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::document::{API_VERSION, Document, Files, document};
use rendezvip_lease::Configuration;
use rendezvip_types::name::{ClusterName, NodeName};

/// The path of the file below `status/`.
pub const FILE: &str = "cluster.yaml";

/// An upper bound for configuration numbers. A cluster's first number is usually twice the Unix
/// time in seconds ([`Configuration::formed`]), and each change of the voters adds two.
const MAX_NUMBER: u64 = 1 << 40;

/// The voters, and the number of their configuration.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voters {
    /// The number of the configuration.
    pub configuration: u64,
    /// The nodes that a majority is counted over.
    pub voters: BTreeSet<NodeName>,
}

impl Voters {
    /// The voters of a configuration; `None` while they change.
    pub fn of(configuration: &Configuration) -> Option<Self> {
        if configuration.next.is_some() {
            return None;
        }
        Some(Self { configuration: configuration.number, voters: (*configuration.current).clone() })
    }
}

/// The voters that a file names for this cluster. A file of another cluster, such as one in a
/// copied repository, names none.
pub fn parse(text: &str, cluster: &ClusterName) -> Option<Configuration> {
    let document: Document<Voters> = rendezvip_types::yaml::read(text)?;
    let is_ours = document.api_version == API_VERSION && document.metadata.name == cluster.as_str();
    let Voters { configuration: number, voters } = document.status;
    let configuration = Configuration { number, current: Arc::new(voters), next: None };
    if !is_ours || !configuration.is_sound() || number > MAX_NUMBER {
        return None;
    }
    Some(configuration)
}

/// The voters in the files of a status, whichever name the cluster had then.
pub(super) fn recorded(files: &Files) -> Option<Voters> {
    let document: Document<Voters> = rendezvip_types::yaml::read(files.get(FILE)?)?;
    Some(document.status)
}

/// Renders the file, or returns `None` if no voters are known. Keeps the previous file if it has
/// later voters, because a partition that missed a change may also write the status.
pub(super) fn render(
    cluster: &ClusterName,
    voters: Option<&Voters>,
    previous: &Files,
) -> Option<String> {
    if let Some(text) = previous.get(FILE)
        && let Some(recorded) = parse(text, cluster)
        && voters.is_none_or(|voters| recorded.number > voters.configuration)
    {
        return Some(text.clone());
    }
    Some(document("ClusterStatus", cluster.as_str(), voters?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(configuration: u64, names: &[&str]) -> Voters {
        Voters {
            configuration,
            voters: names.iter().map(|name| NodeName::new(name).unwrap()).collect(),
        }
    }

    #[test]
    fn latest_voters_of_a_cluster_stay() {
        let [edge, core] = ["edge", "core"].map(|name| ClusterName::new(name).unwrap());
        let write = |cluster: &ClusterName, voters: Option<&Voters>, before: Option<&String>| {
            let previous = before.map(|text| (FILE.to_owned(), text.clone())).into_iter().collect();
            render(cluster, voters, &previous)
        };
        let first = write(&edge, Some(&voters(4, &["a", "b"])), None).unwrap();
        assert_eq!(
            first,
            "apiVersion: rendezvip/v1\nkind: ClusterStatus\nmetadata:\n  name: edge\nstatus:\n  configuration: 4\n  voters:\n  \
             - a\n  - b\n"
        );
        assert_eq!(
            parse(&first, &edge).and_then(|it| Voters::of(&it)),
            Some(voters(4, &["a", "b"]))
        );
        assert_eq!(write(&edge, None, Some(&first)).as_ref(), Some(&first));
        assert_eq!(
            write(&edge, Some(&voters(2, &["a"])), Some(&first)).as_ref(),
            Some(&first),
            "an earlier part"
        );
        let later = write(&edge, Some(&voters(6, &["a"])), Some(&first)).unwrap();
        assert_eq!(parse(&later, &edge).unwrap().number, 6);
        assert_eq!(parse(&later, &core), None, "copied from another cluster");
        assert_eq!(
            parse(&write(&core, Some(&voters(2, &["a"])), Some(&later)).unwrap(), &core)
                .unwrap()
                .number,
            2
        );
    }

    #[test]
    fn nonsense_names_no_voters() {
        let edge = ClusterName::new("edge").unwrap();
        let text = |status: &str| {
            format!(
                "apiVersion: rendezvip/v1\nkind: ClusterStatus\nmetadata: {{name: edge}}\nstatus: {status}\n"
            )
        };
        assert!(parse(&text("{configuration: 2, voters: [a]}"), &edge).is_some());
        for status in [
            "{configuration: 2, voters: []}",
            // An odd number means that a change is under way.
            "{configuration: 3, voters: [a]}",
            "{configuration: 18446744073709551614, voters: [a]}",
            "{configuration: 2, voters: [\"/\"]}",
            "{}",
        ] {
            assert_eq!(parse(&text(status), &edge), None, "{status}");
        }
    }
}
