//! Objects for unit tests.

use std::sync::Arc;

use kube::api::DynamicObject;
use serde_json::{Value, json};

use crate::objects::{Family, Node, Objects, Service, Services, Slice};
use rendezvip_agent::kubernetes::protocol::ServicePool;
use rendezvip_manifest::services::Services as Rules;
use rendezvip_types::vip::Vip;

pub(crate) fn object(value: Value) -> DynamicObject {
    serde_json::from_value(value).unwrap()
}

pub(crate) fn vips(text: &str) -> Vec<Vip> {
    text.split_whitespace().map(|word| word.parse().unwrap()).collect()
}

/// An IPv4 Service in the namespace `shop`, with these addresses in its status.
pub(crate) fn service(name: &str, addresses: &str) -> Service {
    let service = object(json!({
        "metadata": {"namespace": "shop", "name": name, "resourceVersion": "1"},
        "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"], "ports": [{"port": 80}]},
    }));
    Service { addresses: vips(addresses), ..Service::read(&service, None).unwrap() }
}

pub(crate) fn by_name(services: &[Service]) -> Services {
    services.iter().map(|service| (service.name.clone(), Arc::new(service.clone()))).collect()
}

/// An open pool that the node `here` announces.
pub(crate) fn pool(name: &str, addresses: &str) -> ServicePool {
    ServicePool {
        name: name.to_owned(),
        addresses: vips(addresses).into_iter().collect(),
        rules: Rules::default(),
        nodes: ["here".to_owned()].into(),
    }
}

/// A slice with ready and terminating IPv4 endpoints on these nodes.
pub(crate) fn slice(service: &str, ready: &[&str], finishing: &[&str]) -> Slice {
    Slice {
        service: format!("shop/{service}"),
        family: Family::V4,
        ready: ready.iter().map(ToString::to_string).collect(),
        serving: ready.iter().chain(finishing).map(ToString::to_string).collect(),
        starting: [].into(),
    }
}

/// The objects that the node `here` sees.
pub(crate) fn objects(services: &[Service], slices: &[Slice]) -> Objects {
    let slices = slices.iter().enumerate().map(|(at, slice)| (at.to_string(), slice.clone()));
    Objects {
        services: by_name(services),
        slices: slices.collect(),
        node: Some(Node { name: "here".to_owned(), ..Node::default() }),
        ..Objects::default()
    }
}
