//! Imitates the builds of earlier releases.
//!
//! Every machine runs this build's engine. Between two machines, heartbeats lose the extensions that
//! the earlier build lacks, and name its level. So neither engine uses a later feature.

use std::sync::Arc;

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::former_defaults::{Defaults, Readings};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_wire::extension::{Kind, Message};
use rendezvip_wire::level::Level;

use crate::random::Random;

/// The levels beside which this build promises to work.
pub const EARLIER_LEVELS: [Level; 2] = [Level(Level::OWN.0 - 2), Level(Level::OWN.0 - 1)];

/// The release on a machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Build {
    pub level: Level,
}

impl Default for Build {
    fn default() -> Self {
        Self::OWN
    }
}

impl Build {
    pub const OWN: Self = Self { level: Level::OWN };

    pub fn draw_earlier(seed: u64) -> Self {
        Self { level: EARLIER_LEVELS[Random::new(seed, 33).pick(EARLIER_LEVELS.len())] }
    }

    /// Whether the build sends and reads datagrams of gossip.
    pub fn gossips(self) -> bool {
        self.level >= Level::FOURTH
    }

    /// Whether the build compares its count of forwarded packets with its peers.
    pub fn counts_copies(self) -> bool {
        self.level >= Level::FOURTH
    }

    /// Whether the build saves the revisions that it serves, and compares them with its peers.
    pub fn saves_served(self) -> bool {
        self.level >= Level::FOURTH
    }

    /// Whether the build tells its peers of the last change of its manifests.
    pub fn names_last_change(self) -> bool {
        self.level >= Level::FIFTH
    }

    /// Whether the build's engine orders the backup scripts, and waits for them.
    pub fn orders_backups(self) -> bool {
        self.level >= Level::SIXTH
    }

    /// Whether the build makes a pool that names no kind active-standby.
    pub fn has_current_defaults(self) -> bool {
        self.level >= Level::EIGHTH
    }

    /// The desired state as this build reads it from manifests or from its disk.
    pub fn read(self, desired: &Arc<Desired>) -> Arc<Desired> {
        if self.has_current_defaults() || desired.other_digest().is_none() {
            return desired.clone();
        }
        let former = Desired::clone(desired).read_with(Defaults::Former);
        Arc::new(Desired { readings: Readings::OnlyFormer, ..former })
    }

    /// The part of a heartbeat that this build sends or understands.
    pub fn reduce(self, mut heartbeat: Arc<Heartbeat>) -> Arc<Heartbeat> {
        if self == Self::OWN {
            return heartbeat;
        }
        let messages = &mut Arc::make_mut(&mut heartbeat).gossip;
        messages.retain(|message| Message::of(message).level().is_none_or(|it| it <= self.level));
        for message in messages {
            if let Some(content) = Kind::Level.content(message) {
                // The sender's own level, and the lowest one among the nodes that it hears.
                let levels: [Level; 2] = postcard::from_bytes(content).expect("two levels");
                let lowered = postcard::to_vec(&levels.map(|level| level.min(self.level)));
                *message = Kind::Level.message(&lowered.expect("numbers serialize"));
            }
        }
        heartbeat
    }
}
