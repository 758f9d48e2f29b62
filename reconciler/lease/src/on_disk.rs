//! The state that a node must not forget, and its encoding in the state directory and in
//! recordings.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{Configuration, Loan};

/// The state that must survive a crash. It restricts the node as soon as the write is requested,
/// but the node relies on it only once the write is confirmed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Encoded", into = "Encoded")]
pub struct OnDisk {
    /// The highest epoch so far, as a host may boot with a clock that is behind. Nothing waits for
    /// this write.
    pub epoch: u64,
    /// The voters of the highest configuration that the node followed.
    pub configuration: Option<Configuration>,
    /// The longest lease that was in use: after a restart, earlier acknowledgements may count for
    /// as long.
    pub longest: Duration,
    /// The loan of this node's vote to its peer.
    pub loan: Option<Loan>,
}

#[derive(Serialize, Deserialize)]
struct Encoded {
    epoch: u64,
    vote: Vote,
    longest: Duration,
}

/// The order of the variants is part of the file's format.
#[derive(Serialize, Deserialize)]
enum Vote {
    None,
    Own(Configuration),
    Lent(Option<Configuration>, Loan),
}

impl From<OnDisk> for Encoded {
    fn from(on_disk: OnDisk) -> Self {
        let vote = match (on_disk.configuration, on_disk.loan) {
            (None, None) => Vote::None,
            (Some(voters), None) => Vote::Own(voters),
            (voters, Some(loan)) => Vote::Lent(voters, loan),
        };
        Self { epoch: on_disk.epoch, vote, longest: on_disk.longest }
    }
}

impl From<Encoded> for OnDisk {
    fn from(encoded: Encoded) -> Self {
        let (configuration, loan) = match encoded.vote {
            Vote::None => (None, None),
            Vote::Own(voters) => (Some(voters), None),
            Vote::Lent(voters, loan) => (voters, Some(loan)),
        };
        Self { epoch: encoded.epoch, configuration, longest: encoded.longest, loan }
    }
}
