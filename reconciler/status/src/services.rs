//! Describes the Kubernetes Services in the status, and their file on the status branch.
//!
//! The nodes that have endpoints are left out on purpose. They change all the time, and a change
//! that moves no VIP must cause no commit.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::document::{Document, document};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::selector::Labels;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::{shorten, some};
use rendezvip_types::vip::Vip;

/// The path of the file below `status/`.
pub(crate) const FILE: &str = "services.yaml";

/// The end of the problem of a Service whose address another load balancer has assigned.
pub const LEAVE_TO_OTHER: &str = "leave it to the load balancer that assigned it";

/// A Service's `externalTrafficPolicy`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TrafficPolicy {
    /// Every node can serve the Service.
    #[default]
    Cluster,
    /// Only nodes with an endpoint can serve the Service.
    Local,
}

impl fmt::Display for TrafficPolicy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// A Service of the type LoadBalancer. Its texts come from Kubernetes, so each output escapes them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    /// The Service as `namespace/name`.
    pub name: String,
    /// The nodes that can serve the Service.
    pub policy: TrafficPolicy,
    /// The addresses in the Service's status, even those that no pool has.
    pub addresses: Vec<Vip>,
    /// The pool of the first address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// Those of the Service's labels that the selectors of any pool read.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: Labels,
    /// For a pending Service, each pool that does not assign to it, with the reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded_by: BTreeMap<String, String>,
    /// Why the pool would no longer give the Service its address, and how to renumber it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<String>,
    /// Whether any endpoint in the cluster serves.
    pub has_endpoints: bool,
    /// Whether the Service has endpoints, and all of them are terminating.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_terminating: bool,
    /// Whether the Service has a ready endpoint, but the owner of a shared address has none for it.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_stranded: bool,
    /// Whether the Service had an address, and is pending because no pool has the requested one.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_displaced: bool,
    /// The reason why the Service is pending, or a warning.
    pub problem: Option<String>,
}

impl ServiceStatus {
    /// Whether any endpoint is ready. Only then is an unserved Service a fault.
    pub const fn has_ready_endpoint(&self) -> bool {
        self.has_endpoints && !self.is_terminating
    }

    /// Whether the pools lack the Service's address because another load balancer still serves it.
    pub fn is_left_to_other(&self) -> bool {
        self.problem.as_ref().is_some_and(|problem| problem.ends_with(LEAVE_TO_OTHER))
    }

    /// The Service with texts that are short and printable.
    #[must_use]
    pub fn sanitized(&self) -> Self {
        let clean = |text: &str| shorten(printable(text).into_owned());
        Self {
            name: clean(&self.name),
            problem: self.problem.as_deref().map(clean),
            ..self.clone()
        }
    }

    /// The remark for a table. It is empty if all is well.
    pub fn note(&self) -> &str {
        match &self.problem {
            Some(problem) => problem,
            None if self.addresses.is_empty() => "waits for an address",
            None if !self.has_endpoints => "no endpoints",
            None if self.is_stranded => "no endpoint on the owner",
            None => "",
        }
    }

    /// The rows for a table: name, policy, address, owner and note. Each address has one row.
    pub(crate) fn rows(&self, owners: &BTreeMap<Vip, &NodeName>) -> Vec<[String; 5]> {
        let policy = self.policy.to_string();
        let row = |address: &str, owner: &str| {
            [&self.name, &policy, address, owner, self.note()]
                .map(|cell: &str| printable(cell).into_owned())
        };
        let mut rows = Vec::new();
        for vip in &self.addresses {
            rows.push(row(&vip.to_string(), owners.get(vip).map_or("-", |owner| owner.as_str())));
        }
        if rows.is_empty() {
            rows.push(row("pending", "-"));
        }
        rows
    }
}

/// Names the Services that are down although their addresses have owners, if there are any.
pub fn describe_stranded(services: &[ServiceStatus]) -> Option<String> {
    let stranded = services.iter().filter(|service| service.is_stranded);
    let names: Vec<_> = stranded.map(|service| printable(&service.name)).collect();
    if names.is_empty() {
        return None;
    }
    Some(format!(
        "the owner of a shared address has no endpoint for Service {}; `kubectl describe service` \
         has the remedy",
        some(names, 3)
    ))
}

/// The use of a pool with `services`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The number of addresses that Services have.
    pub used: usize,
    /// The number of all addresses.
    pub size: usize,
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {} used", self.used, self.size)
    }
}

/// `status` of a ServicesStatus.
#[derive(Serialize, Deserialize)]
struct Body<S> {
    services: Vec<S>,
}

/// A Service in the file. Readers take the owners from the files of the pools.
#[derive(Serialize)]
struct Line<'a> {
    #[serde(flatten)]
    service: ServiceStatus,
    owners: BTreeMap<String, &'a NodeName>,
}

pub(super) fn render(services: &[ServiceStatus], owners: &BTreeMap<Vip, &NodeName>) -> String {
    let mut lines = Vec::new();
    for service in services {
        let owned = service.addresses.iter().filter_map(|vip| owners.get_key_value(vip));
        let owners = owned.map(|(vip, owner)| (vip.to_string(), *owner)).collect();
        // The replacement of a Service's only pod may move no VIP.
        let service = ServiceStatus { is_terminating: false, ..service.clone() };
        lines.push(Line { service, owners });
    }
    document("ServicesStatus", "services", Body { services: lines })
}

/// The Services in the file, or `None` if it is damaged.
pub(super) fn parse(text: &str) -> Option<Vec<ServiceStatus>> {
    let document: Document<Body<ServiceStatus>> = rendezvip_types::yaml::read(text)?;
    Some(document.status.services)
}
