//! Judges that nodes forget former hosts. Otherwise their memory, their disks or their datagrams
//! would grow with each replacement.

use std::collections::BTreeMap;
use std::time::Duration;

use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

use super::World;
use crate::addresses::{Identity, vip};
use crate::report::Breach;

/// How long nodes may remember a destroyed host. Gossip keeps a dead member for two minutes.
const REMEMBERED_FOR: Duration = Duration::from_secs(300);

/// Number of later rosters during which nodes may remember it. They keep up to eight loaded.
const REMEMBERED_ROSTERS: u64 = 12;

/// For each destroyed host, the time of its end and the newest roster at that time.
#[derive(Default)]
pub(super) struct FormerNames(BTreeMap<NodeName, (Instant, u64)>);

impl FormerNames {
    pub(crate) fn add(&mut self, name: NodeName, now: Instant, edition: u64) {
        self.0.insert(name, (now, edition));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether hosts are replaced faster than gossip finds one dead.
    pub(crate) fn are_lives_short(&self, now: Instant) -> bool {
        const WINDOW: Duration = Duration::from_secs(60);
        const MANY: usize = 10;
        self.0.values().filter(|(ended_at, _)| now <= *ended_at + WINDOW).count() >= MANY
    }

    fn is_overdue(&self, name: &NodeName, now: Instant, edition: u64) -> bool {
        self.0.get(name).is_some_and(|(ended_at, last_edition)| {
            now > *ended_at + REMEMBERED_FOR && edition > last_edition + REMEMBERED_ROSTERS
        })
    }
}

impl World {
    /// Searches the debug output of each engine and disk, which also covers fields added later.
    pub(super) fn judge_memories(&mut self) {
        for node in self.commit.declared.clone() {
            let state = self.machines[node].describe_state();
            self.judge_names_in(node, &state);
        }
    }

    /// Searches a node's state or one of its datagrams.
    pub(super) fn judge_names_in(&mut self, node: usize, text: &str) {
        let overdue = Identity::names_in(text)
            .find(|(_, name)| self.former_names.is_overdue(name, self.now, self.commit.edition));
        let Some((at, name)) = overdue else { return };
        if self.explains() {
            let before = String::from_utf8_lossy(&text.as_bytes()[at.saturating_sub(300)..at]);
            println!("{:?} {} remembers {name} after: {before}", self.now, self.commit.name(node));
        }
        self.breach(Breach::Unforgotten, vip(0), node);
    }
}
