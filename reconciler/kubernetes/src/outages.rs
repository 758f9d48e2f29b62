//! Explains why a Service stays pending or unserved although the manifests allow it.
//!
//! Only a node itself knows why Kubernetes excludes it, so each node reports such causes. The
//! first node reports those that all nodes know, such as that one of them is down.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::events::{Notice, Reason};
use crate::objects::{Family, Objects, Service, Slice};
use rendezvip_agent::kubernetes::protocol::{Declared, Fault};
use rendezvip_types::vip::Vip;

/// Shorter faults are part of a normal start or failover.
const PATIENCE: Duration = Duration::from_secs(10);
/// Maximum number of nodes whose causes become events. One working node is enough for a Service.
const MAX_NODES: usize = 3;
const QUORUM_REMEDY: &str = "`rendezvip status` there names the remedy";
/// The remedy of a node that is cut off. Its peers may serve an address that seems taken, or have
/// pools that it lacks, so it never advises renumbering.
pub(crate) const CUT_OFF_REMEDY: &str =
    "open the gossip port (UDP), or start the nodes that are down";

/// A cause of an outage.
#[derive(Debug)]
pub(crate) struct Cause {
    /// Whether this node must report the cause, because its peers may not know it.
    pub is_own: bool,
    pub notice: Notice,
}

impl Cause {
    fn own(message: String) -> Self {
        Self { is_own: true, notice: Notice::new(Reason::AnnounceFailed, message) }
    }

    fn common(message: String) -> Self {
        Self { is_own: false, ..Self::own(message) }
    }
}

/// The current faults, and since when they last.
#[derive(Debug)]
pub(crate) struct Outages {
    node: String,
    faults: BTreeMap<Vip, (Instant, Fault)>,
    /// Since when a node has its cause for not owning an address, by address, node and cause. A
    /// change of views makes nodes seem down for a moment, also during an older fault.
    onsets: BTreeMap<(Vip, String, String), Instant>,
    /// By Service and address, the owner that has endpoints only for other Services of the address.
    stranded: BTreeMap<(String, Vip), (Instant, String)>,
    without_quorum_since: Option<Instant>,
    /// Whether the node has no quorum, and silent peers may run.
    is_cut_off: bool,
    /// Whether the nodes assign the addresses. During a migration, MetalLB does.
    allocates: bool,
    /// Why the roster gives this node no quorum.
    obstacle: Option<(Instant, String)>,
}

impl Outages {
    pub(crate) const fn new(now: Instant, node: String, allocates: bool) -> Self {
        Self {
            node,
            faults: BTreeMap::new(),
            onsets: BTreeMap::new(),
            stranded: BTreeMap::new(),
            without_quorum_since: Some(now),
            is_cut_off: false,
            allocates,
            obstacle: None,
        }
    }

    pub(crate) fn set_faults(&mut self, now: Instant, faults: &BTreeMap<Vip, Fault>) {
        let earlier = std::mem::take(&mut self.faults);
        let earlier_onsets = std::mem::take(&mut self.onsets);
        for (vip, fault) in faults {
            let since = earlier.get(vip).map_or(now, |(since, _)| *since);
            self.faults.insert(*vip, (since, fault.clone()));
            let Fault::Unowned(by_node) = fault else { continue };
            for (node, cause) in by_node {
                let key = (*vip, node.clone(), cause.clone());
                let onset = earlier_onsets.get(&key).copied().unwrap_or(now);
                self.onsets.insert(key, onset);
            }
        }
    }

    fn has_lasted(&self, now: Instant, vip: Vip, node: &str, cause: &str) -> bool {
        let onset = self.onsets.get(&(vip, node.to_owned(), cause.to_owned()));
        onset.is_some_and(|onset| now >= *onset + PATIENCE)
    }

    /// Whether an address of the Service has been down for long enough for a warning.
    pub(crate) fn has_lasting_fault(&self, now: Instant, service: &Service) -> bool {
        let mut faults = service.addresses.iter().filter_map(|vip| self.faults.get(vip));
        faults.any(|(since, _)| now >= *since + PATIENCE)
    }

    /// Finds the Services that the owners of their shared addresses cannot serve.
    pub(crate) fn set_owners(
        &mut self,
        now: Instant,
        objects: &Objects,
        owners: &BTreeMap<Vip, String>,
    ) {
        let earlier = std::mem::take(&mut self.stranded);
        let mut in_use = BTreeSet::new();
        for (service, slices) in objects.our_services() {
            for &vip in &service.addresses {
                let Some(owner) = owners.get(&vip) else { continue };
                if has_endpoint(service, &slices, vip, owner) {
                    in_use.insert(vip);
                } else if slices.iter().any(|slice| !slice.ready.is_empty()) {
                    let key = (service.name.clone(), vip);
                    let since = earlier.get(&key).map_or(now, |(since, _)| *since);
                    self.stranded.insert(key, (since, owner.clone()));
                }
            }
        }
        // An owner without any endpoint is about to give the address up.
        self.stranded.retain(|(_, vip), _| in_use.contains(vip));
    }

    /// Whether the owner of one of the Service's addresses serves only other Services there.
    pub(crate) fn is_stranded(&self, service: &Service) -> bool {
        service
            .addresses
            .iter()
            .any(|vip| self.stranded.contains_key(&(service.name.clone(), *vip)))
    }

    pub(crate) fn set_quorum(&mut self, now: Instant, has_quorum: bool) {
        if has_quorum {
            self.without_quorum_since = None;
        } else {
            self.without_quorum_since.get_or_insert(now);
        }
    }

    pub(crate) const fn set_cut_off(&mut self, is_cut_off: bool) {
        self.is_cut_off = is_cut_off;
    }

    pub(crate) fn set_obstacle(&mut self, now: Instant, obstacle: Option<String>) {
        let since = self.obstacle.as_ref().map_or(now, |(since, _)| *since);
        self.obstacle = obstacle.map(|message| (since, message));
    }

    /// The roster's lasting obstacle, as a warning for a Service that it affects.
    pub(crate) fn of_roster(&self, now: Instant, service: &Service) -> Option<Notice> {
        let (since, obstacle) = self.obstacle.as_ref()?;
        let is_pending = service.addresses.is_empty();
        let reason = if is_pending { Reason::AllocationFailed } else { Reason::AnnounceFailed };
        (now >= *since + PATIENCE)
            .then(|| Notice::new(reason, format!("{}: {obstacle}", self.node)))
    }

    /// Why a node that has never had pools gives a pending Service no address.
    pub(crate) fn of_missing_pools(&self, now: Instant, service: &Service) -> Option<Notice> {
        if !self.lacks_quorum(now) || !service.addresses.is_empty() || self.obstacle.is_some() {
            return None;
        }
        let node = &self.node;
        let message =
            format!("{node} runs no manifests yet, so it assigns no address; {QUORUM_REMEDY}");
        Some(Notice::new(Reason::AllocationFailed, message))
    }

    /// When the next fault has lasted long enough for a warning.
    pub(crate) fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let starts = self.faults.values().map(|(since, _)| *since).chain(self.without_quorum_since);
        let starts = starts.chain(self.onsets.values().copied());
        let starts = starts.chain(self.stranded.values().map(|(since, _)| *since));
        let starts = starts.chain(self.obstacle.iter().map(|(since, _)| *since));
        starts.map(|since| since + PATIENCE).filter(|due| *due > now).min()
    }

    pub(crate) fn lacks_quorum(&self, now: Instant) -> bool {
        self.without_quorum_since.is_some_and(|since| now >= since + PATIENCE)
    }

    /// Why this node gives a pending Service no address, if that is its job.
    pub(crate) fn of_pending(&self, now: Instant, declared: &Declared) -> Option<Cause> {
        let node = &self.node;
        if !self.lacks_quorum(now) || !declared.nodes.contains(node) {
            return None;
        }
        let message = format!("{node} has no quorum, so it assigns no address; {QUORUM_REMEDY}");
        Some(Cause { is_own: true, notice: Notice::new(Reason::AllocationFailed, message) })
    }

    /// Why addresses of a Service do not work. `exclusion` says why Kubernetes excludes this node.
    pub(crate) fn of_addresses(
        &self,
        now: Instant,
        service: &Service,
        slices: &[&Slice],
        declared: &Declared,
        exclusion: Option<&str>,
    ) -> Vec<Cause> {
        let me = &self.node;
        let pools = &declared.pools;
        let mut causes = Vec::new();
        for &vip in &service.addresses {
            causes.extend(self.of_sharing(now, service, vip));
            let Some((since, fault)) = self.faults.get(&vip) else { continue };
            let Some(pool) = pools.iter().find(|it| it.addresses.contains(&vip)) else { continue };
            if now < *since + PATIENCE {
                continue;
            }
            match fault {
                Fault::Blocked { node, reason } if self.is_cut_off => {
                    let message = format!(
                        "{node} does not reach its peers, and one of them may have {vip} \
                         ({reason}); {CUT_OFF_REMEDY}"
                    );
                    causes.push(Cause { is_own: node == me, ..Cause::common(message) });
                }
                Fault::Blocked { node, reason } if !self.allocates => {
                    let message = format!(
                        "{vip} is not free on {node}: {reason}; the node takes it over once the \
                         other load balancer has released it"
                    );
                    causes.push(Cause { is_own: node == me, ..Cause::common(message) });
                }
                Fault::Blocked { node, reason } => {
                    let message = format!(
                        "{vip} is not free on {node}: {reason}; remove it from the other host \
                         (kube-proxy in IPVS mode needs `strictARP: true`), or {}",
                        service.how_to_renumber(pools)
                    );
                    causes.push(Cause { is_own: node == me, ..Cause::common(message) });
                }
                Fault::Split(peer) => causes.push(Cause::own(format!(
                    "{vip} may have two owners, because {peer} answers for it and its heartbeats \
                     do not reach {me}; open the gossip port (UDP) between them"
                ))),
                Fault::Unresolved(finding) => causes.push(Cause::common(format!(
                    "clients may not reach {vip}: {finding}; `rendezvip explain Unresolved` has \
                     the remedies"
                ))),
                Fault::Unowned(_) if self.lacks_quorum(now) => {
                    if declared.nodes.contains(me) {
                        causes.push(Cause::own(format!(
                            "{me} has no quorum, so {vip} is down unless other nodes have one; \
                             {QUORUM_REMEDY}"
                        )));
                    }
                }
                Fault::Unowned(by_node) => {
                    let nodes =
                        pool.nodes.iter().filter(|it| has_endpoint(service, slices, vip, it));
                    // A node that is cut off waits before it serves alone. Its peers may serve.
                    let has_own_cause = exclusion.is_some()
                        || by_node.get(me).is_some_and(|it| self.has_lasted(now, vip, me, it));
                    if self.is_cut_off && !has_own_cause && nodes.clone().any(|node| node == me) {
                        continue;
                    }
                    for node in nodes.take(MAX_NODES) {
                        let subject = format!("no node announces {vip}; {node}");
                        if let Some(cause) = exclusion
                            && node == me
                        {
                            causes.push(Cause::own(format!("{subject}: {cause}")));
                        } else if let Some(cause) = by_node.get(node)
                            && self.has_lasted(now, vip, node, cause)
                        {
                            causes.push(Cause::common(format!("{subject}: {cause}")));
                        }
                    }
                }
            }
        }
        causes
    }

    fn of_sharing(&self, now: Instant, service: &Service, vip: Vip) -> Option<Cause> {
        let (since, owner) = self.stranded.get(&(service.name.clone(), vip))?;
        // With the policy Cluster, the endpoints lack the family, which has its own warning.
        if !service.is_local || now < *since + PATIENCE {
            return None;
        }
        let message = format!(
            "{owner} announces {vip} for another Service, and has no pod of this one, whose \
             traffic policy is Local; run a pod there, or stop sharing the address"
        );
        Some(Cause { is_own: *owner == self.node, ..Cause::common(message) })
    }
}

/// Whether the traffic policy gives a node an endpoint for an address.
fn has_endpoint(service: &Service, slices: &[&Slice], vip: Vip, node: &str) -> bool {
    let of_family = slices.iter().filter(|slice| slice.family == Family::of(vip));
    of_family.flat_map(|slice| &slice.serving).any(|host| !service.is_local || host == node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{objects, pool, service, slice, vips};

    const VIP: &str = "10.0.0.1";

    fn peer_is_down() -> BTreeMap<Vip, Fault> {
        [(vips(VIP)[0], Fault::Unowned([("there".to_owned(), "down".to_owned())].into()))].into()
    }

    fn declared() -> Declared {
        let mut pool = pool("lan", VIP);
        pool.nodes.insert("there".to_owned());
        Declared {
            pools: vec![pool],
            nodes: ["here", "there", "witness"].map(str::to_owned).into(),
        }
    }

    /// The messages for a Service whose only pod runs on the node `there`.
    fn messages(outages: &Outages, now: Instant, is_local: bool) -> Vec<String> {
        let web = Service { is_local, ..service("web", VIP) };
        let slice = slice("web", &["there"], &[]);
        let causes = outages.of_addresses(now, &web, &[&slice], &declared(), Some("excluded"));
        causes.into_iter().map(|cause| cause.notice.message).collect()
    }

    #[test]
    fn lasting_fault_names_the_relevant_nodes() {
        let start = Instant::now();
        let due = start + PATIENCE;
        let mut outages = Outages::new(start, "here".to_owned(), true);
        outages.set_quorum(start, true);
        for now in [start, start + PATIENCE / 2] {
            outages.set_faults(now, &peer_is_down());
            assert!(messages(&outages, now, false).is_empty());
            assert_eq!(outages.next_deadline(now), Some(due));
        }
        assert_eq!(outages.next_deadline(due), None);
        // Each new view is without a quorum for a moment.
        outages.set_quorum(due, false);
        let own = "no node announces 10.0.0.1; here: excluded";
        let of_peer = "no node announces 10.0.0.1; there: down";
        assert_eq!(messages(&outages, due, false), [own, of_peer]);
        assert_eq!(messages(&outages, due, true), [of_peer]);
    }

    #[test]
    fn new_cause_of_old_fault_waits() {
        let start = Instant::now();
        let changed = start + PATIENCE * 2;
        let mut outages = Outages::new(start, "here".to_owned(), true);
        outages.set_quorum(start, true);
        let drained = Fault::Unowned([("there".to_owned(), "drained".to_owned())].into());
        outages.set_faults(start, &[(vips(VIP)[0], drained)].into());
        outages.set_faults(changed, &peer_is_down());
        assert!(messages(&outages, changed, true).is_empty());
        assert_eq!(outages.next_deadline(changed), Some(changed + PATIENCE));
        assert!(messages(&outages, changed + PATIENCE, true)[0].ends_with("there: down"));
    }

    #[test]
    fn migration_advises_no_renumbering() {
        let start = Instant::now();
        let mut outages = Outages::new(start, "here".to_owned(), false);
        let blocked = Fault::Blocked { node: "here".to_owned(), reason: "taken".to_owned() };
        outages.set_faults(start, &[(vips(VIP)[0], blocked)].into());
        let message = messages(&outages, start + PATIENCE, false).concat();
        assert!(message.contains("has released it") && !message.contains("renumber"), "{message}");
    }

    #[test]
    fn cut_off_node_advises_no_renumbering() {
        let start = Instant::now();
        let mut outages = Outages::new(start, "here".to_owned(), true);
        let blocked = Fault::Blocked { node: "here".to_owned(), reason: "taken".to_owned() };
        outages.set_faults(start, &[(vips(VIP)[0], blocked)].into());
        for is_cut_off in [false, true] {
            outages.set_cut_off(is_cut_off);
            let message = messages(&outages, start + PATIENCE, false).concat();
            assert_eq!(message.contains("renumber"), !is_cut_off, "{message}");
            assert_eq!(message.contains("gossip port"), is_cut_off, "{message}");
        }
    }

    #[test]
    fn cut_off_node_blames_peers_only_if_it_cannot_serve() {
        let start = Instant::now();
        let mut outages = Outages::new(start, "here".to_owned(), true);
        outages.set_quorum(start, true);
        outages.set_cut_off(true);
        outages.set_faults(start, &peer_is_down());
        let slice = slice("web", &["there"], &[]);
        for is_local in [false, true] {
            let web = Service { is_local, ..service("web", VIP) };
            let causes = outages.of_addresses(start + PATIENCE, &web, &[&slice], &declared(), None);
            assert_eq!(causes.len(), usize::from(is_local), "{causes:?}");
        }
    }

    #[test]
    fn only_declared_nodes_miss_a_quorum() {
        let start = Instant::now();
        let due = start + PATIENCE;
        for (node, warns) in [("here", true), ("witness", true), ("undeclared", false)] {
            let mut outages = Outages::new(start, node.to_owned(), true);
            outages.set_faults(start, &peer_is_down());
            assert_eq!(messages(&outages, due, false).concat().contains("no quorum"), warns);
            assert_eq!(outages.of_pending(due, &declared()).is_some(), warns);
        }
    }

    /// Lets the node `owner` have the address that the Local Services `web` and `mail` share.
    /// Returns whether `web` is stranded.
    fn share(outages: &mut Outages, now: Instant, slices: &[Slice]) -> bool {
        let both = ["web", "mail"].map(|name| Service { is_local: true, ..service(name, VIP) });
        let owners = [(vips(VIP)[0], "owner".to_owned())].into();
        outages.set_owners(now, &objects(&both, slices), &owners);
        outages.is_stranded(&both[0])
    }

    #[test]
    fn owner_without_a_pod_is_named() {
        let start = Instant::now();
        let due = start + PATIENCE;
        let slices = [slice("web", &["there"], &[]), slice("mail", &["owner"], &[])];
        let mut outages = Outages::new(start, "here".to_owned(), true);
        outages.set_quorum(start, true);
        assert!(share(&mut outages, start, &slices));
        assert!(messages(&outages, start, true).is_empty());
        assert_eq!(outages.next_deadline(start), Some(due));
        assert!(share(&mut outages, due, &slices));
        assert!(messages(&outages, due, true)[0].starts_with("owner announces 10.0.0.1"));
        assert!(!share(&mut outages, due, &[]));
        assert!(messages(&outages, due, true).is_empty());
    }

    #[test]
    fn changing_pods_strand_no_service() {
        let now = Instant::now();
        let mut outages = Outages::new(now, "here".to_owned(), true);
        for slices in [
            [slice("web", &["there"], &["owner"]), slice("mail", &["owner"], &[])],
            [slice("web", &["there"], &[]), slice("mail", &["there"], &[])],
            [slice("web", &[], &["there"]), slice("mail", &["owner"], &[])],
        ] {
            assert!(!share(&mut outages, now, &slices), "{slices:?}");
        }
    }
}
