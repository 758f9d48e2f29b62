//! Reads which nodes a directory has declared before. A directory has no history, so the program
//! that writes it can list them in a file. The Helm chart does.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use rendezvip_lease::Forming;
use rendezvip_membership::protocol::outlives;
use rendezvip_types::name::NodeName;

/// Each line has the nodes of one revision, separated by commas.
const FILE: &str = "earlier-nodes";

/// Whether the `declared` nodes may form a first cluster by themselves.
pub(crate) fn forming(directory: &Path, declared: &BTreeSet<NodeName>) -> Forming {
    let path = directory.join(FILE);
    let text = match fs::read_to_string(&path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Forming::All,
        Err(error) => {
            tracing::warn!(
                path = %path.display(),
                %error,
                "cannot read the earlier nodes; a new cluster waits for `rendezvip form`"
            );
            return Forming::ByHand;
        }
    };
    let declared: BTreeSet<&str> = declared.iter().map(NodeName::as_str).collect();
    for line in text.lines() {
        let earlier = line.split(',').map(str::trim).filter(|name| !name.is_empty()).collect();
        if outlives(&earlier, &declared) {
            return Forming::ByHand;
        }
    }
    Forming::All
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaced_majority_forbids_a_new_cluster() {
        let directory = tempfile::tempdir().unwrap();
        let declared = ["b", "c"].map(|name| NodeName::new(name).unwrap()).into();
        assert_eq!(forming(directory.path(), &declared), Forming::All);
        for (content, expected) in [
            (&b"a, b, c\n\nb,c\n"[..], Forming::All),
            (&b"a\na,b,c\nb,c"[..], Forming::ByHand),
            (&b"\xff"[..], Forming::ByHand),
        ] {
            fs::write(directory.path().join(FILE), content).unwrap();
            assert_eq!(forming(directory.path(), &declared), expected, "{content:?}");
        }
    }
}
