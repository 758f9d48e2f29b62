//! The Nodes and the pods of a simulated Kubernetes cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use rendezvip_membership::roster::facts::{Facts, Liveness, LocalService, Machine};
use rendezvip_types::name::NodeName;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// The name of a Node. The numbers are scrambled, so that a new Node may come first.
pub(super) fn name(node: usize) -> NodeName {
    NodeName::new(&format!("n{}-{node}", node * 7 % 10)).expect("a name")
}

pub(super) fn number_of(name: &NodeName) -> usize {
    let (_, number) = name.as_str().split_once('-').expect("a name of `name`");
    number.parse().expect("a number")
}

struct Node {
    number: usize,
    created_at: Instant,
    /// A Node with an end is cordoned.
    ends_at: Instant,
}

struct Pod {
    service: usize,
    node: NodeName,
    ready_at: Instant,
    deleted_at: Instant,
    ends_at: Instant,
}

pub(super) struct Platform {
    nodes: BTreeMap<NodeName, Node>,
    /// The number of Nodes so far.
    created: usize,
    has_other_nodes: bool,
    /// The address of each Local Service.
    addresses: Vec<Vip>,
    pods: Vec<Pod>,
}

impl Platform {
    pub(super) fn new(nodes: usize, addresses: Vec<Vip>) -> Self {
        let mut platform = Self {
            nodes: BTreeMap::new(),
            created: 0,
            has_other_nodes: true,
            addresses,
            pods: Vec::new(),
        };
        for _ in 0..nodes {
            platform.add_node(Instant::ZERO);
        }
        platform
    }

    pub(super) fn add_node(&mut self, now: Instant) -> usize {
        let number = self.created;
        self.created += 1;
        self.nodes.insert(name(number), Node { number, created_at: now, ends_at: Instant::NEVER });
        self.has_other_nodes = true;
        number
    }

    pub(super) fn remove_node(&mut self, node: usize, at: Instant) {
        self.nodes.get_mut(&name(node)).expect("the Node exists").ends_at = at;
        self.has_other_nodes = true;
    }

    pub(super) fn start_pod(&mut self, service: usize, node: usize, ready_at: Instant) {
        let never = Instant::NEVER;
        self.pods.push(Pod {
            service,
            node: name(node),
            ready_at,
            deleted_at: never,
            ends_at: never,
        });
    }

    pub(super) fn stop_pod(&mut self, service: usize, node: usize, at: Instant, ends_at: Instant) {
        let is_meant = |pod: &&mut Pod| {
            (pod.service, &pod.node, pod.deleted_at) == (service, &name(node), Instant::NEVER)
        };
        let pod = self.pods.iter_mut().find(is_meant).expect("the pod exists");
        pod.deleted_at = at;
        pod.ends_at = ends_at;
    }

    /// Updates the Nodes, the gossip and the Services in these facts. Returns whether Kubernetes
    /// has changed.
    pub(super) fn describe(&mut self, now: Instant, facts: &mut Facts) -> bool {
        for (name, _) in self.nodes.extract_if(.., |_, node| now >= node.ends_at) {
            self.pods.retain(|pod| pod.node != name);
            facts.gossip.remove(&name);
            self.has_other_nodes = true;
        }
        for (name, node) in &self.nodes {
            let lasted = now.since(node.created_at);
            let liveness = Liveness { is_alive: true, lasted, is_blank: true, has_lease: false };
            facts.gossip.insert(name.clone(), liveness);
        }
        let has_other_nodes = std::mem::take(&mut self.has_other_nodes);
        if has_other_nodes {
            let machines = self.nodes.iter().map(|(name, node)| (name.clone(), machine(node)));
            facts.machines = Arc::new(machines.collect());
        }
        self.pods.retain(|pod| now < pod.ends_at);
        let services = Arc::new(self.local_services(now));
        std::mem::replace(&mut facts.local_services, services.clone()) != services
            || has_other_nodes
    }

    fn local_services(&self, now: Instant) -> Vec<LocalService> {
        let mut services = Vec::new();
        for (number, vip) in self.addresses.iter().enumerate() {
            let name = format!("shop/local-{number}");
            services.push(LocalService { name, addresses: vec![*vip], ..LocalService::default() });
        }
        for pod in &self.pods {
            let service = &mut services[pod.service];
            let nodes = if now >= pod.deleted_at {
                &mut service.terminating
            } else if now >= pod.ready_at {
                &mut service.ready
            } else {
                &mut service.starting
            };
            nodes.insert(pod.node.clone());
        }
        services
    }
}

fn machine(node: &Node) -> Machine {
    Machine {
        uid: node.number.to_string(),
        created: node.number as i64,
        addresses: vec![super::identity(node.number).address()],
        labels: BTreeMap::new(),
        is_marked: node.ends_at != Instant::NEVER,
        is_unready: false,
        is_excluded: false,
    }
}
