//! Describes a Service for the status, and finds out why no node can announce it.

use crate::events::{Notice, Reason};
use crate::objects::{Service, Slice};
use rendezvip_agent::kubernetes::protocol::ServicePool;
use rendezvip_core::status::services::{ServiceStatus, TrafficPolicy};

/// The row of a Service in the status.
pub fn row(service: &Service, slices: &[&Slice], problem: Option<&Notice>) -> ServiceStatus {
    ServiceStatus {
        name: service.name.clone(),
        policy: if service.is_local { TrafficPolicy::Local } else { TrafficPolicy::Cluster },
        addresses: service.addresses.clone(),
        has_endpoints: has_endpoints(slices),
        problem: problem.map(|notice| notice.message.clone()),
    }
}

/// Why the manifests let no node announce an address of this Service.
pub fn obstacle(service: &Service, slices: &[&Slice], pools: &[ServicePool]) -> Option<Notice> {
    for vip in &service.addresses {
        let Some(pool) = pools.iter().find(|pool| pool.addresses.contains(vip)) else {
            let message = format!(
                "{vip} is in no pool with `services`; add it to one, or request another address"
            );
            return Some(Notice::new(Reason::AnnounceFailed, message));
        };
        if !service.may_use(pool) {
            let namespace = service.namespace();
            let message = format!(
                "{vip} is in pool {}, which does not list namespace {namespace}",
                pool.name
            );
            return Some(Notice::new(Reason::AnnounceFailed, message));
        }
        let is_elsewhere = slices.iter().all(|slice| slice.serving.is_disjoint(&pool.nodes));
        if service.is_local && has_endpoints(slices) && is_elsewhere {
            let message = format!(
                "the traffic policy is Local, and no pod runs on a node of pool {}; move a pod, or \
                 declare its node in git",
                pool.name
            );
            return Some(Notice::new(Reason::AnnounceFailed, message));
        }
    }
    None
}

fn has_endpoints(slices: &[&Slice]) -> bool {
    slices.iter().any(|slice| !slice.serving.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{pool, service, slice};

    #[test]
    fn unannounceable_service_gets_a_reason() {
        let pools = [pool("lan", "10.0.0.1")];
        let web = Service { is_local: true, ..service("web", "10.0.0.1") };
        let with_pods = |nodes: &[&str]| obstacle(&web, &[&slice("web", nodes, &[])], &pools);
        assert_eq!(with_pods(&["here", "undeclared"]), None);
        assert_eq!(with_pods(&[]), None);
        assert!(with_pods(&["undeclared"]).unwrap().message.contains("declare its node"));
        assert!(obstacle(&web, &[], &[]).unwrap().message.contains("in no pool"));
    }
}
