//! Imitates the last release, and those that are too old.
//!
//! Every machine runs this build's engine. The heartbeats of a machine name the level of its build,
//! so its peers use no later feature.

use std::sync::Arc;

use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::release_0_7::{Defaults, Readings};
use rendezvip_membership::heartbeat::Heartbeat;
use rendezvip_wire::extension::Kind;
use rendezvip_wire::level::Level;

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
    pub(crate) const OWN: Self = Self { level: Level::OWN };
    pub(crate) const PREVIOUS: Self = Self { level: Level::PREVIOUS };

    /// Whether the build makes a pool that names no kind active-standby.
    pub(crate) fn has_current_defaults(self) -> bool {
        self.level >= Level::OWN
    }

    /// The desired state as this build reads it from manifests or from its disk.
    pub(crate) fn read(self, desired: &Arc<Desired>) -> Arc<Desired> {
        if self.has_current_defaults() || desired.other_digest().is_none() {
            return desired.clone();
        }
        let former = Desired::clone(desired).read_with(Defaults::Former);
        Arc::new(Desired { readings: Readings::OnlyFormer, ..former })
    }

    /// A heartbeat as this build sends it. A `receiver` that is too old must not refuse its like.
    pub(crate) fn send_to(self, receiver: Self, mut heartbeat: Arc<Heartbeat>) -> Arc<Heartbeat> {
        if self == Self::OWN || receiver < Self::PREVIOUS {
            return heartbeat;
        }
        for message in &mut Arc::make_mut(&mut heartbeat).gossip {
            if Kind::Level.content(message).is_some() {
                let level = postcard::to_vec(&self.level).expect("a number serializes");
                *message = Kind::Level.message(&level);
            }
        }
        heartbeat
    }
}
