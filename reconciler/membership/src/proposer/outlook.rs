//! Gathers what a proposal may read, and the waits that it keeps.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;
use std::sync::Arc;

use serde::Serialize;

use crate::alarm::Alarm;
use crate::alone::Isolation;
use crate::knowledge::Knowledge;
use crate::reunion::Reunion;
use crate::tuner::Tuner;
use rendezvip_lease::{Configuration, Member, View, ViewBody};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::time::Instant;

/// The other parts, as far as proposals depend on them.
#[derive(Clone, Copy)]
pub(crate) struct Surroundings<'a> {
    pub knowledge: &'a Knowledge,
    pub tuner: &'a Tuner,
    pub isolation: &'a Isolation,
    pub reunion: &'a Reunion,
    /// The eligibility in this node's heartbeats.
    pub reported_eligibility: Digest,
}

impl Deref for Surroundings<'_> {
    type Target = Knowledge;

    fn deref(&self) -> &Knowledge {
        self.knowledge
    }
}

/// The owners that a new generation has to respect.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Owners {
    /// The absent peers for which VIPs wait.
    pub awaited: BTreeSet<NodeName>,
    /// When a node could last own each pool, if that was before the accepted view.
    pub owned_at: BTreeMap<PoolName, Instant>,
}

/// All that a proposal reads.
#[derive(Clone, Copy)]
pub(super) struct Outlook<'a> {
    pub surroundings: Surroundings<'a>,
    pub owners: &'a Owners,
}

impl<'a> Deref for Outlook<'a> {
    type Target = Surroundings<'a>;

    fn deref(&self) -> &Surroundings<'a> {
        &self.surroundings
    }
}

impl Outlook<'_> {
    /// The body of a view whose number is above all that this node has heard of.
    pub(super) fn next_body(
        &self,
        configuration: Configuration,
        generation: Digest,
        members: BTreeMap<NodeName, Member>,
    ) -> ViewBody {
        ViewBody {
            number: self.highest_view_number().saturating_add(1),
            configuration,
            generation,
            members,
        }
    }

    /// The number of present voters that come before this node by name. The first one proposes
    /// first.
    pub(super) fn rank(&self, now: Instant, configuration: &Configuration) -> u32 {
        let before = configuration
            .names()
            .range(..self.me().clone())
            .filter(|name| self.is_present(now, name))
            .count();
        u32::try_from(before).unwrap_or(u32::MAX)
    }
}

/// The waits that are under way. Each `_since` field is the time at which its condition began, and
/// is `None` while the condition does not hold.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct Waits {
    /// A view that this node proposes, and accepts once that does not cost its lease.
    pub held_back: Option<Arc<View>>,
    pub held_back_since: Option<Instant>,
    /// A change without urgency waits for the turn of this node.
    pub calm_since: Option<Instant>,
    /// A peer has a higher view that this node cannot accept.
    pub blocked_since: Option<Instant>,
    /// Others have left the configuration of the accepted view behind.
    pub outlived_since: Option<Instant>,

    /// The accepted view has no majority any more.
    pub lost_since: Option<Instant>,
    /// A majority has a view that names this node, and that it cannot accept because it lacks the
    /// generation.
    pub lacking_since: Option<Instant>,
    /// This node forgot a view of a configuration that others have left behind, and has accepted
    /// none since.
    pub started_over: bool,
}

/// One decision of the proposer, which may begin or end waits.
pub(super) struct Turn<'a> {
    pub outlook: Outlook<'a>,
    pub waits: &'a mut Waits,
    pub alarm: &'a mut Alarm,
}

impl<'a> Deref for Turn<'a> {
    type Target = Outlook<'a>;

    fn deref(&self) -> &Outlook<'a> {
        &self.outlook
    }
}

impl Turn<'_> {
    /// Returns whether `at` has come. If not, asks for a step at that time.
    pub(super) fn poll(&mut self, now: Instant, at: Instant) -> bool {
        self.alarm.poll(now, at)
    }
}
