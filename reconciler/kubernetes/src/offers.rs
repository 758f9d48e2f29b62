//! Decides which addresses this node offers. All functions are pure.

use std::collections::{BTreeMap, BTreeSet};

use crate::objects::{Family, Objects, Slice};
use rendezvip_agent::kubernetes::protocol::{Offers, ServicePool};
use rendezvip_types::vip::Vip;

/// The port on which kube-proxy reports its own health.
pub(crate) const KUBE_PROXY_PORT: u16 = 10256;

/// The addresses that the endpoints allow this node to offer.
pub(crate) type Candidates = BTreeMap<Vip, Candidate>;

/// An offer before kube-proxy has confirmed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    /// Whether all Services of the address are ready here. Otherwise the node is a spare.
    is_ready: bool,
    /// Whether one Service of the address can serve here.
    is_serving: bool,
    /// The ports on which kube-proxy confirms that it has the rules.
    ports: BTreeSet<u16>,
}

/// Finds the candidates. The engine ignores those outside of the pools with `services`. They stay
/// candidates, so that a pool that gains `services` serves without a gap.
pub(crate) fn candidates(
    objects: &Objects,
    pools: &[ServicePool],
    ignore_exclude_label: bool,
) -> Candidates {
    let mut candidates = Candidates::new();
    let Some(node) = &objects.node else { return candidates };
    if node.exclusion(ignore_exclude_label).is_some() {
        return candidates;
    }
    for (service, slices) in objects.our_services() {
        for &vip in &service.addresses {
            if pools.iter().any(|pool| pool.addresses.contains(&vip) && !service.may_use(pool)) {
                continue;
            }
            let mut slices: Vec<&Slice> = slices.clone();
            slices.retain(|slice| slice.family == Family::of(vip) && !slice.serving.is_empty());
            // A Service without endpoints must not take a shared address from the others.
            if slices.is_empty() {
                continue;
            }
            let candidate = candidates.entry(vip).or_insert_with(|| Candidate {
                is_ready: true,
                is_serving: false,
                ports: [KUBE_PROXY_PORT].into(),
            });
            if !service.is_local {
                candidate.is_serving = true;
            } else if slices.iter().any(|slice| slice.ready.contains(&node.name)) {
                candidate.is_serving = true;
                candidate.ports.extend(service.health_port);
            } else {
                candidate.is_ready = false;
                candidate.is_serving |= slices.iter().any(|it| it.serving.contains(&node.name));
            }
        }
    }
    candidates.retain(|_, candidate| candidate.is_serving);
    candidates
}

/// Returns the next offers, and the ports that the remaining candidates wait for.
///
/// Only a new or better offer needs kube-proxy's confirmation. The kernel keeps the rules while
/// kube-proxy restarts, and a withdrawal must never wait.
pub(crate) fn confirm(
    candidates: &Candidates,
    current: &Offers,
    is_healthy: impl Fn(u16) -> bool,
) -> (Offers, BTreeSet<u16>) {
    let mut offers = Offers::default();
    let mut awaited = BTreeSet::new();
    for (&vip, candidate) in candidates {
        let was_spare = current.finishing.contains(&vip);
        let is_confirmed = current.ready.contains(&vip)
            || (was_spare && !candidate.is_ready)
            || candidate.ports.iter().all(|port| is_healthy(*port));
        if !is_confirmed {
            awaited.extend(&candidate.ports);
        }
        if is_confirmed && candidate.is_ready {
            offers.ready.insert(vip);
        } else if is_confirmed || was_spare {
            offers.finishing.insert(vip);
        }
    }
    (offers, awaited)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{objects, pool, service, slice, vips};
    use crate::objects::Service;

    const VIP: &str = "10.0.0.1";

    fn local(name: &str) -> Service {
        Service { is_local: true, health_port: Some(30_000), ..service(name, VIP) }
    }

    fn ready() -> Offers {
        Offers { ready: vips(VIP).into_iter().collect(), ..Offers::default() }
    }

    fn spare() -> Offers {
        Offers { finishing: ready().ready, ..Offers::default() }
    }

    fn offered(services: &[Service], slices: &[Slice]) -> Offers {
        confirm(&candidates(&objects(services, slices), &[], false), &Offers::default(), |_| true).0
    }

    #[test]
    fn cluster_policy_needs_any_endpoint() {
        let web = [service("web", "10.0.0.1 fd00::1")];
        assert_eq!(offered(&web, &[slice("web", &[], &["there"])]), ready());
        assert_eq!(offered(&web, &[slice("web", &[], &[])]), Offers::default());
        assert_eq!(offered(&web, &[slice("other", &["here"], &[])]), Offers::default());
    }

    #[test]
    fn local_policy_needs_an_endpoint_here() {
        let web = [local("web")];
        let elsewhere = slice("web", &["there"], &[]);
        assert_eq!(offered(&web, &[elsewhere.clone(), slice("web", &["here"], &[])]), ready());
        assert_eq!(offered(&web, &[elsewhere.clone(), slice("web", &[], &["here"])]), spare());
        assert_eq!(offered(&web, &[elsewhere]), Offers::default());
    }

    #[test]
    fn shared_address_needs_all_with_endpoints() {
        let both = [local("tcp"), local("udp")];
        let tcp = slice("tcp", &["here"], &[]);
        assert_eq!(offered(&both, &[tcp.clone(), slice("udp", &["there"], &[])]), spare());
        assert_eq!(offered(&both, &[tcp, slice("udp", &[], &[])]), ready());
    }

    #[test]
    fn other_class_is_not_offered() {
        let web = [Service { is_ours: false, ..service("web", VIP) }];
        assert_eq!(offered(&web, &[slice("web", &["here"], &[])]), Offers::default());
    }

    #[test]
    fn pool_of_another_namespace_is_not_offered() {
        let objects = objects(&[service("web", VIP)], &[slice("web", &["here"], &[])]);
        let mut pools = [pool("bank", VIP)];
        assert_eq!(candidates(&objects, &pools, false).len(), 1);
        pools[0].rules.namespaces.insert("bank".to_owned());
        assert!(candidates(&objects, &pools, false).is_empty());
    }

    #[test]
    fn excluded_node_offers_nothing() {
        let mut objects = objects(&[local("web")], &[slice("web", &["here"], &[])]);
        objects.node.as_mut().unwrap().has_exclude_label = true;
        assert!(candidates(&objects, &[], false).is_empty());
        assert_eq!(candidates(&objects, &[], true).len(), 1);
        objects.node.as_mut().unwrap().is_network_unavailable = true;
        assert!(candidates(&objects, &[], true).is_empty());
    }

    #[test]
    fn only_better_offers_wait_for_kube_proxy() {
        let with = |slice| candidates(&objects(&[local("web")], &[slice]), &[], false);
        let running = with(slice("web", &["here"], &[]));
        let terminating = with(slice("web", &[], &["here"]));
        let ports = BTreeSet::from([KUBE_PROXY_PORT, 30_000]);
        for current in [Offers::default(), spare()] {
            let next = confirm(&running, &current, |port| port == KUBE_PROXY_PORT);
            assert_eq!(next, (current, ports.clone()));
        }
        assert_eq!(confirm(&running, &ready(), |_| false), (ready(), BTreeSet::new()));
        assert_eq!(confirm(&terminating, &ready(), |_| false), (spare(), BTreeSet::new()));
        assert_eq!(confirm(&Candidates::new(), &ready(), |_| false).0, Offers::default());
    }
}
