//! The Services of type LoadBalancer that have an address.

use std::collections::{BTreeMap, BTreeSet};

use super::kubectl::{self, Kubectl, items, name, namespace, text};
use rendezvip_types::vip::Vip;

/// One address of a Service.
pub(crate) struct Address {
    pub vip: Vip,
    /// The Service as `namespace/name`.
    pub service: String,
    pub class: Option<String>,
    /// Whether only nodes with an endpoint may serve the address.
    pub is_local: bool,
}

pub(crate) fn addresses(kubectl: &Kubectl) -> Result<Vec<Address>, kubectl::Error> {
    let mut addresses = Vec::new();
    for service in &kubectl.list(&["services", "--all-namespaces"])? {
        let spec = &service["spec"];
        for entry in items(&service["status"]["loadBalancer"]["ingress"]) {
            let Ok(Ok(vip)) = text(&entry["ip"]).parse().map(Vip::new) else { continue };
            addresses.push(Address {
                vip,
                service: format!("{}/{}", namespace(service), name(service)),
                class: spec["loadBalancerClass"].as_str().map(str::to_owned),
                is_local: spec["externalTrafficPolicy"] == "Local",
            });
        }
    }
    Ok(addresses)
}

/// The Nodes with a ready endpoint, by Service and by whether the endpoint has IPv4.
pub(crate) struct Endpoints(BTreeMap<(String, bool), BTreeSet<String>>);

impl Endpoints {
    pub(crate) fn read(kubectl: &Kubectl) -> Result<Self, kubectl::Error> {
        let mut nodes = BTreeMap::<_, BTreeSet<String>>::new();
        for slice in &kubectl.list(&["endpointslices", "--all-namespaces"])? {
            let service = text(&slice["metadata"]["labels"]["kubernetes.io/service-name"]);
            let key = (format!("{}/{service}", namespace(slice)), slice["addressType"] == "IPv4");
            for endpoint in items(&slice["endpoints"]) {
                if endpoint["conditions"]["ready"].as_bool().unwrap_or(true) {
                    let node = text(&endpoint["nodeName"]).to_owned();
                    nodes.entry(key.clone()).or_default().insert(node);
                }
            }
        }
        Ok(Self(nodes))
    }

    /// The Nodes with an endpoint for an address. `None` if no endpoint is ready.
    pub(crate) fn nodes(&self, address: &Address) -> Option<&BTreeSet<String>> {
        self.0.get(&(address.service.clone(), address.vip.is_ipv4()))
    }
}
