//! Services, whose addresses MetalLB announces.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::Reader;
use crate::draft::Fate;
use crate::metallb::objects::{Objects, Unaddressed, Used};
use crate::metallb::yaml::{at, get, items, mapping, text};
use rendezvip_manifest::tree::Node;

/// Drops Services of a repository that the cluster printed as well.
pub(crate) fn match_live(objects: &mut Objects) {
    let live = &objects.live;
    objects.unaddressed.retain(|service| {
        let is_it = |(namespace, name): &(String, String)| {
            *name == service.name && service.namespace.as_ref().is_none_or(|own| own == namespace)
        };
        !live.iter().any(is_it)
    });
}

impl Reader<'_> {
    /// Reads an EndpointSlice.
    pub(crate) fn endpoint_slice(&mut self, root: &Node) {
        let service = at(root, &["metadata", "labels", "kubernetes.io/service-name"]);
        let Some(service) = service.and_then(text) else { return };
        let namespace = at(root, &["metadata", "namespace"]).and_then(text).unwrap_or("default");
        let nodes = self.objects.endpoints.entry((namespace.into(), service.into())).or_default();
        for endpoint in items(get(root, "endpoints")) {
            if at(endpoint, &["conditions", "ready"]).and_then(text) != Some("false") {
                nodes.extend(get(endpoint, "nodeName").and_then(text).map(str::to_owned));
            }
        }
    }

    /// Reads a Service.
    pub(crate) fn service(&mut self, root: &Node, called: &str) {
        let word = |key| at(root, &["spec", key]).and_then(text);
        let own_namespace = at(root, &["metadata", "namespace"]).and_then(text);
        let service = (own_namespace.unwrap_or("default").to_owned(), called.to_owned());
        // Objects that `kubectl` prints have a UID. `kubectl create --dry-run` writes an empty
        // `status.loadBalancer`.
        let is_live = at(root, &["metadata", "uid"]).is_some()
            || at(root, &["status", "loadBalancer", "ingress"]).is_some();
        if is_live {
            // Every cluster has this Service, so a list without it is of other namespaces only.
            self.objects.has_all_services |=
                service == ("default".to_owned(), "kubernetes".to_owned());
            self.objects.live.insert(service.clone());
        }
        if word("type").is_some_and(|kind| kind != "LoadBalancer") {
            return;
        }
        let ips = addresses_of(root);
        if let Some(class) =
            word("loadBalancerClass").filter(|class| !class.to_lowercase().contains("metallb"))
            && !self.objects.is_on_demand
        {
            let message = format!(
                "Service {called}: its loadBalancerClass {class} is not MetalLB's, so its address \
                 is left out; if MetalLB runs with that class, add the address to a pool"
            );
            return self.note(Fate::Lost, root, message);
        }
        // In a cluster, a Service without an address has none today.
        if ips.is_empty() && is_live {
            return;
        }
        let policy =
            at(root, &["spec", "externalTrafficPolicy"]).filter(|it| text(it) == Some("Local"));
        let health_port: Option<u16> = match word("healthCheckNodePort") {
            Some(port) if policy.is_some() => port.parse().ok(),
            _ => None,
        };
        if let Some(node) = policy
            && health_port.is_none()
            && !self.objects.is_on_demand
        {
            let message = format!(
                "externalTrafficPolicy of Service {called}: MetalLB announces only from nodes \
                 with an endpoint; here any node of the pool may own the VIP, so give it a pool \
                 of its own with a check of the service; with the output of `kubectl get services \
                 -A -o yaml`, the import does it"
            );
            self.note(Fate::Differs, node, message);
        }
        let Some(first) = ips.first().copied() else {
            if word("type").is_some() {
                let pool = annotation(root, "address-pool").map(str::to_owned);
                let namespace = own_namespace.map(str::to_owned);
                let place = self.origin.of(root);
                self.objects.unaddressed.push(Unaddressed {
                    namespace,
                    name: called.to_owned(),
                    place,
                    pool,
                });
            }
            return;
        };
        if ips.len() > 1 {
            let remedy = if self.objects.is_on_demand {
                ""
            } else {
                ", unless a pool has them with `together: true`"
            };
            let message = format!(
                "Service {called}: in MetalLB one node announces all its addresses, chosen by \
                 {first}; here each has its own owner{remedy}"
            );
            self.note(Fate::Differs, root, message);
        }
        let labels = mapping(at(root, &["metadata", "labels"]));
        let place = self.origin.of(root);
        for ip in ips {
            let used = self.objects.used.entry(ip).or_insert_with(|| Used {
                first,
                labels: Vec::new(),
                place: place.clone(),
                service: service.clone(),
                namespaces: BTreeSet::new(),
                class: word("loadBalancerClass").map(str::to_owned),
                is_local: false,
                pod_selector: mapping(at(root, &["spec", "selector"])),
                health_ports: BTreeSet::new(),
            });
            used.labels.push(labels.clone());
            used.namespaces.insert(own_namespace.unwrap_or("default").to_owned());
            used.is_local |= policy.is_some();
            used.health_ports.extend(health_port);
        }
    }
}

/// An annotation for MetalLB, with its present prefix or the old one.
fn annotation<'n>(service: &'n Node, name: &str) -> Option<&'n str> {
    let annotations = at(service, &["metadata", "annotations"])?;
    let prefixes = ["metallb.io", "metallb.universe.tf"];
    prefixes.iter().find_map(|prefix| text(get(annotations, &format!("{prefix}/{name}"))?))
}

/// The addresses of a Service, or those that it requests: in a repository, it has no status.
fn addresses_of(service: &Node) -> Vec<IpAddr> {
    let ingress = items(at(service, &["status", "loadBalancer", "ingress"]));
    let has: Vec<IpAddr> =
        ingress.iter().filter_map(|node| text(get(node, "ip")?)?.parse().ok()).collect();
    if !has.is_empty() {
        return has;
    }
    let asks = annotation(service, "loadBalancerIPs")
        .or_else(|| text(at(service, &["spec", "loadBalancerIP"])?));
    asks.into_iter()
        .flat_map(|list| list.split(','))
        .filter_map(|address| address.trim().parse().ok())
        .collect()
}
