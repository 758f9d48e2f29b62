//! Fills in the content of heartbeats, around the statement of the agreement.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::link::Owed;
use super::peer_table::PeerTable;
use crate::heartbeat::{Flags, Heartbeat};
use crate::knowledge::Knowledge;
use crate::record::NodeRecord;
use crate::timing::Timing;
use rendezvip_lease::{Peer, PeerReport, Says, View};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;

/// What the other parts want this step's datagrams to say, and how urgent replies are.
pub(crate) struct Stance {
    pub is_alone: bool,
    /// The eligibility to report.
    pub eligibility: Digest,
    /// The view that this node proposes without accepting it, and since when it has had one.
    pub held_back: Option<(Arc<View>, Instant)>,
    /// The times that follow from the lease that this node asks for.
    pub own_times: Timing,
    pub lost_quorum_recently: bool,
}

/// The sender of a heartbeat that does not count, with the epoch and the counter that the reply
/// echoes.
#[derive(Debug, Clone)]
pub(crate) struct StrangerCall {
    pub from: NodeName,
    pub epoch: u64,
    pub counter: u64,
    /// The heartbeat was a regular one, and no reply.
    pub is_beat: bool,
}

/// The part of the heartbeat that is the same for all peers in this step.
pub(super) fn common(table: &PeerTable<'_>, stance: &Stance, record: &NodeRecord) -> Heartbeat {
    let PeerTable { now, knowledge, timing, .. } = *table;
    let mut heartbeat = Heartbeat {
        loaded: knowledge.loaded().to_vec(),
        eligibility: stance.eligibility,
        record_version: record.version,
        ..knowledge.statement(now).into()
    };
    heartbeat.flags.set(Flags::ALONE, stance.is_alone);
    for (report, peer) in heartbeat.peers.iter_mut().zip(table.peers.values()) {
        if report.epoch == peer.epoch && peer.heard_at.is_some() {
            report.says |= knowledge.steadiness(now, peer);
            report.says.set(Says::MULTICAST, table.link(peer).multicast.is_usable(now, timing));
        }
    }
    heartbeat
}

/// Adds the bodies that one peer may lack, and the requests for those that this node lacks.
pub(super) fn add_bodies_for(
    heartbeat: &mut Heartbeat,
    now: Instant,
    knowledge: &Knowledge,
    stance: &Stance,
    peer: &Peer,
    owed: Owed,
) {
    let Owed { mut views, mut eligibilities, .. } = owed;
    heartbeat.flags.set(Flags::WANT_RECORD, knowledge.notes(peer).lacks_record(peer));
    if is_news(now, knowledge, knowledge.accepted_at())
        && peer.reported.accepted != knowledge.accepted_id()
    {
        views.extend(knowledge.accepted_id());
    }
    if is_news(now, knowledge, knowledge.offer().changed_at()) {
        eligibilities.insert(stance.eligibility);
    }
    // A peer that is not heard may have lost its disk, and then knows only the declared nodes.
    if peer.reported.disk != heartbeat.disk || !knowledge.is_heard(now, peer) {
        heartbeat.configuration = knowledge.voters_to_tell().cloned();
    }
    if let Some(id) = peer.reported.accepted
        && Some(id) > knowledge.accepted_id()
        && knowledge.view_body(&id).is_none()
    {
        heartbeat.want_views.push(id);
    }
    heartbeat.want_eligibilities.extend(missing_eligibilities(knowledge, peer));
    heartbeat.views.extend(views.iter().filter_map(|id| knowledge.view_body(id).cloned()));
    let held_back = stance.held_back.iter().map(|(view, _)| view);
    heartbeat.views.extend(held_back.filter(|view| !peer.has_reached(view)).cloned());
    let bodies = eligibilities.iter().filter_map(|digest| knowledge.eligibility_body(digest));
    heartbeat.eligibilities.extend(bodies.cloned());
}

/// Adds the bodies that any peer may lack.
pub(super) fn add_news(
    heartbeat: &mut Heartbeat,
    now: Instant,
    knowledge: &Knowledge,
    stance: &Stance,
) {
    if is_news(now, knowledge, knowledge.accepted_at()) {
        heartbeat.views.extend(knowledge.accepted().cloned());
    }
    heartbeat.views.extend(stance.held_back.iter().map(|(view, _)| view.clone()));
    if is_news(now, knowledge, knowledge.offer().changed_at()) {
        heartbeat.eligibilities.extend(knowledge.eligibility_body(&stance.eligibility).cloned());
    }
}

/// Whether datagrams still repeat what changed at `changed_at`.
pub(super) fn is_news(now: Instant, knowledge: &Knowledge, changed_at: Instant) -> bool {
    now < changed_at + knowledge.timing().repeat_news()
}

/// The eligibilities that a peer or its view refers to, and whose bodies this node lacks.
fn missing_eligibilities(knowledge: &Knowledge, peer: &Peer) -> BTreeSet<Digest> {
    if peer.heard_at.is_none() {
        return BTreeSet::new();
    }
    let view = peer.reported.accepted.and_then(|id| knowledge.view_body(&id));
    let members = view.into_iter().flat_map(|view| view.members().values());
    let named = members.map(|member| member.eligibility).chain([knowledge.notes(peer).eligibility]);
    named.filter(|digest| !knowledge.knows_eligibility(digest)).collect()
}

/// A heartbeat that names this node's voters. It acknowledges nothing.
pub(super) fn for_stranger(
    knowledge: &Knowledge,
    common: &Heartbeat,
    call: &StrangerCall,
) -> Heartbeat {
    let StrangerCall { ref from, epoch, counter, is_beat } = *call;
    // This node may be the one that must yield, so it needs an echo too.
    let mut flags = common.flags;
    flags.set(Flags::ANSWER_ME, is_beat);
    Heartbeat {
        flags,
        lease: common.lease,
        longest: common.longest,
        loaded: common.loaded.clone(),
        disk: common.disk,
        configuration: knowledge.stored().configuration.clone(),
        eligibility: knowledge.empty_eligibility(),
        peers: vec![PeerReport { name: from.clone(), epoch, counter, says: Says::empty() }],
        ..Heartbeat::default()
    }
}
