//! Tracks the *kept* VIPs: those that have moved away from this node while their open connections
//! continue here. The new owner forwards the packets of these connections.
//!
//! A VIP is usually kept until the agent counts no more connections, or until `handover.linger` is
//! over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::context::Context;
use crate::ownership::Attachment;
use crate::timer::earliest;
use rendezvip_manifest::desired::Attach;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// How long this node still leaves resets to the owner after its own connections have ended. Peers
/// may forward packets to it until they have heard of that.
pub(super) const RESET_DELAY: Duration = Duration::from_secs(10);

/// A connection whose first packet was on its way during the move appears in the agent's count
/// within this time.
const COUNTED_WITHIN: Duration = Duration::from_secs(1);

/// How long a stopping daemon relies on the last count of connections.
const COUNT_LIFETIME: Duration = Duration::from_secs(3);

#[derive(Debug, Clone, Copy)]
struct KeptVip {
    since: Instant,
    /// The end of `handover.linger`.
    until: Instant,
    /// The host accepts traffic until this time, even if no connection is left.
    accepts_until: Instant,
    attach: Attach,
    /// The host serves no new client of the VIP, because the node has lost its lease or restarted.
    /// On-demand VIPs are never closed: this host may have their only endpoint.
    is_closed: bool,
}

#[derive(Debug, Default)]
pub(super) struct KeptConnections {
    vips: BTreeMap<Vip, KeptVip>,
    /// VIPs whose connections here have ended, each with the end of its [`RESET_DELAY`].
    ended: BTreeMap<Vip, Instant>,
    /// The VIPs with open connections at the agent's last count.
    connected: BTreeSet<Vip>,
    counted_at: Instant,
    /// Grows with each change of `vips`, except through [`Self::expire`].
    version: u64,
}

impl KeptConnections {
    pub(crate) const fn version(&self) -> u64 {
        self.version
    }

    /// Whether this daemon has neither restored the kept VIPs of its last run nor kept one itself.
    pub(crate) const fn is_untouched(&self) -> bool {
        self.version == 0
    }

    pub(crate) fn contains(&self, vip: Vip) -> bool {
        self.vips.contains_key(&vip)
    }

    pub(crate) fn vips(&self) -> impl Iterator<Item = Vip> {
        self.vips.keys().copied()
    }

    /// Each VIP with the time until which its connections may continue.
    pub(crate) fn with_ends(&self) -> impl Iterator<Item = (Vip, Instant)> {
        self.vips.iter().map(|(vip, kept)| (*vip, kept.until))
    }

    /// The VIPs whose `handover.linger` is over.
    pub(crate) fn overdue(&self, now: Instant) -> impl Iterator<Item = Vip> {
        self.with_ends().filter(move |(_, until)| now >= *until).map(|(vip, _)| vip)
    }

    pub(crate) fn closed(&self) -> impl Iterator<Item = Vip> {
        self.vips.iter().filter(|(_, kept)| kept.is_closed).map(|(vip, _)| *vip)
    }

    pub(crate) fn on_loopback(&self) -> impl Iterator<Item = Vip> {
        self.vips.iter().filter(|(_, kept)| kept.attach == Attach::Loopback).map(|(vip, _)| *vip)
    }

    /// The VIPs whose last connection ended within [`RESET_DELAY`].
    pub(crate) fn just_ended(&self) -> impl Iterator<Item = Vip> {
        self.ended.keys().copied()
    }

    pub(crate) fn next_deadline(&self) -> Instant {
        earliest(self.vips.values().map(|kept| kept.until).chain(self.ended.values().copied()))
    }

    /// Keeps a VIP if its service can still answer its connections. Otherwise clients should
    /// connect again.
    pub(crate) fn try_keep(
        &mut self,
        context: Context<'_>,
        vip: Vip,
        attachment: &Attachment,
    ) -> bool {
        let Context { now, cluster, health, .. } = context;
        if attachment.linger.is_zero() || health.fails_for(cluster, vip) {
            return false;
        }
        // Connections wait for a lost link (`stranded`), but the next owner can route those of a
        // gateway itself. A stopped daemon could not end the wait.
        let is_gateway = cluster.pool_of(vip).is_some_and(|pool| pool.gateway);
        if !health.is_usable(&attachment.interface) && (is_gateway || cluster.is_stopping()) {
            return false;
        }
        // A stopped daemon cannot report later that it has no connection, so peers would forward
        // packets in vain.
        let has_no_connection =
            now < self.counted_at + COUNT_LIFETIME && !self.connected.contains(&vip);
        if cluster.is_stopping() && has_no_connection {
            return false;
        }
        let kept = KeptVip {
            since: now,
            until: now + attachment.linger,
            accepts_until: now + attachment.accepts,
            attach: attachment.attach,
            is_closed: false,
        };
        self.vips.insert(vip, kept);
        self.version += 1;
        true
    }

    pub(crate) fn restore(
        &mut self,
        now: Instant,
        vips: &BTreeMap<Vip, Instant>,
        is_offered: impl Fn(Vip) -> bool,
    ) {
        for (&vip, &until) in vips {
            self.vips.insert(
                vip,
                KeptVip {
                    since: now,
                    until,
                    accepts_until: now,
                    attach: Attach::Interface,
                    is_closed: !is_offered(vip),
                },
            );
        }
        self.version += 1;
    }

    pub(crate) fn remove(&mut self, vip: Vip) {
        if self.vips.remove(&vip).is_some() {
            self.version += 1;
        }
    }

    /// Refuses new clients of all kept VIPs, except the on-demand ones.
    pub(crate) fn close_all(&mut self, now: Instant, is_on_demand: impl Fn(Vip) -> bool) {
        for (vip, kept) in &mut self.vips {
            if kept.is_closed || is_on_demand(*vip) {
                continue;
            }
            kept.is_closed = true;
            kept.accepts_until = now;
            self.version += 1;
        }
    }

    /// Takes a new count. Removes and returns the VIPs without a connection, each with the time
    /// until which the host accepts its traffic.
    pub(crate) fn set_connected(
        &mut self,
        now: Instant,
        connected: BTreeSet<Vip>,
    ) -> Vec<(Vip, Instant)> {
        let mut unused = Vec::new();
        for (vip, kept) in &self.vips {
            if now >= kept.since + COUNTED_WITHIN && !connected.contains(vip) {
                unused.push((*vip, kept.accepts_until.max(now)));
            }
        }
        self.end(now, &unused);
        self.connected = connected;
        self.counted_at = now;
        unused
    }

    /// Removes and returns the VIPs whose packets cannot arrive, like [`Self::set_connected`].
    pub(crate) fn end_if(
        &mut self,
        now: Instant,
        is_cut: impl Fn(Vip) -> bool,
    ) -> Vec<(Vip, Instant)> {
        let cut = self.vips.iter().filter(|(vip, _)| is_cut(**vip));
        let cut: Vec<_> = cut.map(|(vip, kept)| (*vip, kept.accepts_until.max(now))).collect();
        self.end(now, &cut);
        cut
    }

    fn end(&mut self, now: Instant, vips: &[(Vip, Instant)]) {
        for (vip, _) in vips {
            self.remove(*vip);
            self.ended.insert(*vip, now + RESET_DELAY);
        }
    }

    /// Removes the VIPs whose time is over, and the obsolete ones. Returns whether there were any.
    pub(crate) fn expire(&mut self, now: Instant, is_obsolete: impl Fn(Vip) -> bool) -> bool {
        self.ended.retain(|_, until| now < *until);
        let count = self.vips.len();
        self.vips.retain(|vip, kept| now < kept.until && !is_obsolete(*vip));
        self.vips.len() < count
    }
}
