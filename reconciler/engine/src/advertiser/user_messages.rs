//! Decides when this node tells its peers about the *users* of VIPs: the neighbours that have sent
//! a request for one. A new owner needs them to correct their caches.
//!
//! An owner names all users of its VIPs now and then, and at once when a node joins. That node
//! knows no users, and may get a VIP right away. So the other nodes also name the users of its
//! VIPs, and of VIPs without an owner.
//!
//! Queueing these users is a *round*. A new view causes one round at once, and a second one after
//! [`AFTER_VIEW`]. Further rounds follow at each [`INTERVAL`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::Context;
use rendezvip_announce::users::Users;
use rendezvip_lease::ViewId;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;
use rendezvip_wire::extension::Kind;

/// Delay after a new view until the node names all users again.
const AFTER_VIEW: Duration = Duration::from_secs(1);
/// Interval at which the node names all users while the view stays.
const INTERVAL: Duration = Duration::from_secs(300);

#[derive(Debug, Default)]
pub(super) struct UserMessages {
    /// The message that heartbeats carry, and until when.
    current: Option<(Vec<u8>, Instant)>,
    /// The view of the last round.
    view: Option<ViewId>,
    /// The time of the next round, unless the view changes.
    next_round: Instant,
    /// The epochs of the members in the last view that had a second round. These incarnations know
    /// all users.
    informed: BTreeMap<NodeName, u64>,
}

impl UserMessages {
    /// The message for a heartbeat. Each one travels for two heartbeats, so that it survives a lost
    /// datagram.
    pub(crate) fn next(&mut self, context: Context<'_>, users: &mut Users) -> Option<Vec<u8>> {
        let Context { now, cluster, .. } = context;
        self.begin_round_if_due(context, users);
        if self.current.as_ref().is_none_or(|(_, until)| now >= *until) {
            let until = now + cluster.timing().heartbeat * 2;
            self.current =
                users.next_message().map(|content| (Kind::Users.message(&content), until));
        }
        let (message, _) = self.current.as_ref()?;
        Some(message.clone())
    }

    fn begin_round_if_due(&mut self, context: Context<'_>, users: &mut Users) {
        let Context { now, cluster, .. } = context;
        let Some(view) = cluster.protocol().accepted() else { return };
        let is_new_view = self.view != Some(view.id());
        if !is_new_view && now < self.next_round {
            return;
        }
        let mut newcomers = BTreeSet::new();
        for (name, member) in view.members() {
            if name != cluster.me() && self.informed.get(name) != Some(&member.epoch) {
                newcomers.insert(name);
            }
        }
        let is_needed = |vip: &Vip| {
            if context.vips().serves(*vip) {
                return !newcomers.is_empty() || !is_new_view;
            }
            match cluster.owner(*vip) {
                Some(owner) => newcomers.contains(owner),
                None => !newcomers.is_empty(),
            }
        };
        let needed = users.vips().filter(is_needed).collect();
        users.tell_all(&needed);
        if is_new_view {
            self.view = Some(view.id());
            self.next_round = now + AFTER_VIEW;
        } else {
            self.informed =
                view.members().iter().map(|(name, member)| (name.clone(), member.epoch)).collect();
            self.next_round = now + INTERVAL;
        }
    }
}
