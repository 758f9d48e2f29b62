//! The few fields of Services, EndpointSlices and Nodes that decisions need.
//!
//! The process keeps only these summaries, so its memory does not grow with the objects' size.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use kube::ResourceExt as _;
use kube::api::DynamicObject;
use serde_json::Value;

use rendezvip_agent::kubernetes::protocol::ServicePool;
use rendezvip_manifest::diagnostic::quoted;
use rendezvip_manifest::selector::Labels;
use rendezvip_types::vip::Vip;

/// MetalLB's prefixes for annotations. The first one wins.
const PREFIXES: [&str; 2] = ["metallb.io", "metallb.universe.tf"];
const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// Services of type LoadBalancer, by `namespace/name`.
pub(crate) type Services = BTreeMap<String, Arc<Service>>;

/// Complete lists of the watched objects.
#[derive(Debug, Default)]
pub(crate) struct Objects {
    pub services: Services,
    pub slices: BTreeMap<String, Slice>,
    /// `spec.externalIPs` of the Services of any type that have some, by `namespace/name`.
    pub external: BTreeMap<String, Vec<Vip>>,
    /// This host's Node, if it exists.
    pub node: Option<Node>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Family {
    V4,
    V6,
}

impl Family {
    pub(crate) fn of(vip: Vip) -> Self {
        if vip.is_ipv4() { Self::V4 } else { Self::V6 }
    }

    fn read(value: &Value) -> Option<Self> {
        match value.as_str()? {
            "IPv4" => Some(Self::V4),
            "IPv6" => Some(Self::V6),
            _ => None,
        }
    }
}

impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        })
    }
}

/// A Service of type LoadBalancer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Service {
    /// `namespace/name`.
    pub name: String,
    pub uid: String,
    /// `resourceVersion`.
    pub version: String,
    /// The time of creation, in Unix seconds.
    pub created: i64,
    pub labels: Labels,
    /// Whether the Service has our class. Others only occupy their addresses.
    pub is_ours: bool,
    /// Whether `externalTrafficPolicy` is Local.
    pub is_local: bool,
    pub health_port: Option<u16>,
    /// The primary family is first.
    pub families: Vec<Family>,
    pub requires_all_families: bool,
    /// Protocols and ports, such as `TCP/80`.
    pub ports: BTreeSet<String>,
    /// The pod selector, as JSON.
    pub selector: String,
    pub sharing_key: Option<String>,
    /// The requested addresses, or why the request is invalid.
    pub requested: Result<Vec<Vip>, String>,
    pub requested_pool: Option<String>,
    /// The pool that an allocator named when it wrote the status.
    pub allocated_from: Option<String>,
    /// The addresses in the status.
    pub addresses: Vec<Vip>,
}

impl Service {
    /// `None` for a Service of another type. `class` is this load balancer's class.
    pub(crate) fn read(object: &DynamicObject, class: Option<&str>) -> Option<Self> {
        let spec = &object.data["spec"];
        if spec["type"] != "LoadBalancer" {
            return None;
        }
        let families: Vec<Family> = items(&spec["ipFamilies"]).filter_map(Family::read).collect();
        let ports = items(&spec["ports"])
            .map(|port| format!("{}/{}", port["protocol"].as_str().unwrap_or("TCP"), port["port"]));
        let ingress = items(&object.data["status"]["loadBalancer"]["ingress"]);
        Some(Self {
            name: full_name(object),
            uid: object.uid().unwrap_or_default(),
            version: object.resource_version().unwrap_or_default(),
            created: object.creation_timestamp().map_or(0, |time| time.0.as_second()),
            labels: object.labels().clone(),
            is_ours: spec["loadBalancerClass"].as_str() == class,
            is_local: spec["externalTrafficPolicy"] == "Local",
            health_port: spec["healthCheckNodePort"].as_u64().and_then(|port| port.try_into().ok()),
            requires_all_families: spec["ipFamilyPolicy"] == "RequireDualStack",
            ports: ports.collect(),
            selector: spec["selector"].to_string(),
            sharing_key: annotation(object, "allow-shared-ip"),
            requested: requested_addresses(object, &families),
            requested_pool: annotation(object, "address-pool"),
            allocated_from: annotation(object, "ip-allocated-from-pool"),
            addresses: ingress.filter_map(|entry| entry["ip"].as_str()?.parse().ok()).collect(),
            families,
        })
    }

    pub(crate) fn namespace(&self) -> &str {
        split_name(&self.name).0
    }

    /// Whether a pool is open to this Service's namespace, or reserves an address for the Service.
    pub(crate) fn may_use(&self, pool: &ServicePool) -> bool {
        pool.rules.serves(&self.name)
    }

    /// Why a pool gives this Service no new address, as a phrase that follows the pool's name.
    pub(crate) fn exclusion_from(&self, pool: &ServicePool) -> Option<String> {
        pool.rules.exclusion(&self.name, &self.labels)
    }

    /// The command that empties the status, so that the allocator decides again.
    pub(crate) fn clear_command(&self) -> String {
        let (namespace, name) = split_name(&self.name);
        let patch = r#"{"status":{"loadBalancer":null}}"#;
        format!("kubectl -n {namespace} patch service {name} --subresource status -p '{patch}'")
    }

    /// The advice for an operator who wants another address for this Service.
    pub(crate) fn how_to_renumber(&self, pools: &[ServicePool]) -> String {
        let mut reserved = pools.iter().flat_map(|pool| &pool.rules.reserve);
        if reserved.any(|(vip, name)| *name == self.name && self.addresses.contains(vip)) {
            format!("change the pool's `reserve`, and run `{}`", self.clear_command())
        } else if self.valid_request().is_empty() {
            format!("renumber the Service with `{}`", self.clear_command())
        } else {
            "request another address".to_owned()
        }
    }

    /// The requested addresses. An invalid request has none.
    pub(crate) fn valid_request(&self) -> &[Vip] {
        self.requested.as_deref().unwrap_or_default()
    }
}

/// `spec.externalIPs` of a Service of any type. kube-proxy takes the packets to these addresses.
pub(crate) fn external_addresses(object: &DynamicObject) -> Vec<Vip> {
    let entries = items(&object.data["spec"]["externalIPs"]);
    entries.filter_map(|entry| entry.as_str()?.parse().ok()).collect()
}

fn requested_addresses(object: &DynamicObject, families: &[Family]) -> Result<Vec<Vip>, String> {
    let in_spec = object.data["spec"]["loadBalancerIP"].as_str().filter(|text| !text.is_empty());
    let text = match (annotation(object, "loadBalancerIPs"), in_spec) {
        (Some(_), Some(_)) => {
            let problem = "the annotation loadBalancerIPs and spec.loadBalancerIP are both set";
            return Err(format!("{problem}; remove one"));
        }
        (Some(text), None) => text,
        (None, Some(text)) => text.to_owned(),
        (None, None) => return Ok(Vec::new()),
    };
    let mut addresses: Vec<Vip> = Vec::new();
    for word in text.split(',').map(str::trim) {
        let vip: Vip =
            word.parse().map_err(|error| format!("the requested {} is {error}", quoted(word)))?;
        let family = Family::of(vip);
        if !families.contains(&family) {
            return Err(format!("{vip} is requested, but spec.ipFamilies lacks {family}"));
        }
        if addresses.iter().any(|other| Family::of(*other) == family) {
            return Err(format!("two {family} addresses are requested; remove one"));
        }
        addresses.push(vip);
    }
    Ok(addresses)
}

/// An EndpointSlice, reduced to the nodes of its endpoints. An endpoint outside of the cluster has
/// an empty node name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Slice {
    /// `namespace/name` of the Service.
    pub service: String,
    pub family: Family,
    /// Nodes with a ready endpoint.
    pub ready: BTreeSet<String>,
    /// Nodes with an endpoint that is ready, or that terminates and still serves.
    pub serving: BTreeSet<String>,
    /// Nodes with an endpoint that is neither ready nor terminating.
    pub starting: BTreeSet<String>,
}

impl Slice {
    /// `None` for a slice that kube-proxy ignores.
    pub(crate) fn read(object: &DynamicObject) -> Option<Self> {
        let service = object.labels().get("kubernetes.io/service-name")?;
        let mut slice = Self {
            service: format!("{}/{service}", object.namespace()?),
            family: Family::read(&object.data["addressType"])?,
            ready: BTreeSet::new(),
            serving: BTreeSet::new(),
            starting: BTreeSet::new(),
        };
        for endpoint in items(&object.data["endpoints"]) {
            let node = endpoint["nodeName"].as_str().unwrap_or_default();
            // The API defines an unset `ready` or `serving` as true.
            let conditions = &endpoint["conditions"];
            let is_ready = conditions["ready"] != false;
            let is_finishing = conditions["terminating"] == true && conditions["serving"] != false;
            if is_ready {
                slice.ready.insert(node.to_owned());
            } else if conditions["terminating"] != true {
                slice.starting.insert(node.to_owned());
            }
            if is_ready || is_finishing {
                slice.serving.insert(node.to_owned());
            }
        }
        Some(slice)
    }
}

/// A Node of Kubernetes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Node {
    /// The Node's name.
    pub name: String,
    /// The Node's internal addresses, then its external ones.
    pub addresses: Vec<IpAddr>,
    /// Whether a label excludes the Node from load balancers.
    pub has_exclude_label: bool,
    /// Whether the Node has the condition NetworkUnavailable.
    pub is_network_unavailable: bool,
    /// Whether the Node has `spec.unschedulable`.
    pub is_cordoned: bool,
}

impl Node {
    /// Why Kubernetes keeps load balancers off this Node, with the remedy.
    pub(crate) fn exclusion(&self, ignore_exclude_label: bool) -> Option<String> {
        if self.is_network_unavailable {
            let cause = "the Node has the condition NetworkUnavailable; check the network plugin";
            return Some(cause.to_owned());
        }
        (self.has_exclude_label && !ignore_exclude_label).then(|| {
            format!(
                "the Node has the label {EXCLUDE_LABEL}; remove it, or set \
                 `kubernetes.ignoreExcludeLabel: true`"
            )
        })
    }

    pub(crate) fn read(object: &DynamicObject) -> Self {
        let status = &object.data["status"];
        let mut addresses = Vec::new();
        for kind in ["InternalIP", "ExternalIP"] {
            let entries = items(&status["addresses"]).filter(|entry| entry["type"] == kind);
            addresses.extend(
                entries.filter_map(|entry| entry["address"].as_str()?.parse::<IpAddr>().ok()),
            );
        }
        Self {
            name: object.name_any(),
            addresses,
            is_cordoned: object.data["spec"]["unschedulable"] == true,
            has_exclude_label: object.labels().contains_key(EXCLUDE_LABEL),
            is_network_unavailable: items(&status["conditions"])
                .any(|entry| entry["type"] == "NetworkUnavailable" && entry["status"] == "True"),
        }
    }
}

impl Objects {
    /// Each Service of our class with its slices, sorted by name.
    pub(crate) fn our_services(&self) -> impl Iterator<Item = (&Service, Vec<&Slice>)> {
        let mut slices: BTreeMap<&str, Vec<&Slice>> = BTreeMap::new();
        for slice in self.slices.values() {
            slices.entry(&slice.service).or_default().push(slice);
        }
        let ours = self.services.values().filter(|service| service.is_ours);
        ours.map(move |service| (&**service, slices.remove(&*service.name).unwrap_or_default()))
    }
}

/// `namespace/name`.
pub(crate) fn full_name(object: &DynamicObject) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}

/// The two parts of `namespace/name`.
pub(crate) fn split_name(full_name: &str) -> (&str, &str) {
    full_name.split_once('/').unwrap_or(("", full_name))
}

fn annotation(object: &DynamicObject, name: &str) -> Option<String> {
    let keys = PREFIXES.iter().map(|prefix| format!("{prefix}/{name}"));
    keys.filter_map(|key| object.annotations().get(&key)).find(|value| !value.is_empty()).cloned()
}

/// The items of a list that may be absent or null.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{object, vips};

    fn read(annotations: Value, mut spec: Value, class: Option<&str>) -> Service {
        spec["type"] = json!("LoadBalancer");
        spec["ipFamilies"] = json!(["IPv4"]);
        let service = object(json!({"metadata": {"annotations": annotations}, "spec": spec}));
        Service::read(&service, class).unwrap()
    }

    #[test]
    fn both_annotation_prefixes_count() {
        let annotations = json!({
            "metallb.universe.tf/loadBalancerIPs": " 10.0.0.1 ",
            "metallb.universe.tf/address-pool": "old",
            "metallb.io/address-pool": "new",
            "metallb.io/allow-shared-ip": "",
        });
        let service = read(annotations, json!({}), None);
        assert_eq!(service.requested, Ok(vips("10.0.0.1")));
        assert_eq!(service.requested_pool.as_deref(), Some("new"));
        assert_eq!(service.sharing_key, None);
    }

    #[test]
    fn invalid_requests_name_their_fault() {
        for (request, in_spec, fault) in [
            ("10.0.0.1", "10.0.0.1", "both set"),
            ("10.0.0.1,10.0.0.2", "", "two IPv4"),
            ("fd00::1", "", "lacks IPv6"),
            ("", "127.0.0.1", "loopback"),
            ("\u{1b}[2J", "", "`\u{fffd}[2J` is not"),
        ] {
            let annotations = json!({"metallb.io/loadBalancerIPs": request});
            let service = read(annotations, json!({"loadBalancerIP": in_spec}), None);
            let error = service.requested.unwrap_err();
            assert!(error.contains(fault), "{error}");
        }
    }

    #[test]
    fn class_must_match_exactly() {
        for theirs in [None, Some("a"), Some("b")] {
            for ours in [None, Some("a")] {
                let service = read(json!({}), json!({"loadBalancerClass": theirs}), ours);
                assert_eq!(service.is_ours, theirs == ours);
            }
        }
    }

    #[test]
    fn endpoint_conditions_follow_the_api() {
        let slice = object(json!({
            "metadata": {"namespace": "shop", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4",
            "endpoints": [
                {"nodeName": "unset"},
                {"nodeName": "starting", "conditions": {"ready": false}},
                {"nodeName": "finishing",
                 "conditions": {"ready": false, "serving": true, "terminating": true}},
                {"nodeName": "finished",
                 "conditions": {"ready": false, "serving": false, "terminating": true}},
            ],
        }));
        let slice = Slice::read(&slice).unwrap();
        assert_eq!(Vec::from_iter(slice.ready), ["unset"]);
        assert_eq!(Vec::from_iter(slice.starting), ["starting"]);
        assert_eq!(Vec::from_iter(slice.serving), ["finishing", "unset"]);
    }
}
