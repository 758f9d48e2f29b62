//! Recognises the software of a cluster that affects a load balancer.

use std::collections::BTreeSet;

use serde_json::Value;

use super::kubectl::{Kubectl, items, name, text};
use super::nodes::Node;

/// The remedy for [`Proxy::AnswersArp`].
pub(crate) const STRICT_ARP: &str = "kube-proxy runs in IPVS mode without strict ARP, so every node \
    answers for every Service; set `strictARP: true` with `kubectl -n kube-system edit configmap \
    kube-proxy`, or add the flag `--ipvs-strict-arp`, and restart kube-proxy";

/// The state of kube-proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Proxy {
    Runs,
    /// kube-proxy runs in IPVS mode without strict ARP.
    AnswersArp,
    /// The cluster has no kube-proxy, for this reason.
    Absent(&'static str),
    /// The API shows no trace. kube-proxy may still run as a service of the hosts.
    Unseen,
}

/// The objects that reveal a cluster's software.
pub(crate) struct Platform {
    daemon_sets: Vec<Value>,
    /// The pods of kube-system. Static pods have no DaemonSet.
    pods: Vec<Value>,
    config_maps: Vec<Value>,
    /// The kinds of objects that kubectl could not list.
    pub unread: BTreeSet<&'static str>,
}

impl Platform {
    /// Reads as much as the user's permissions allow.
    pub(crate) fn read(kubectl: &Kubectl) -> Self {
        let mut unread = BTreeSet::new();
        let mut list = |arguments: &[&'static str]| {
            kubectl.list(arguments).unwrap_or_else(|_| {
                unread.insert(arguments[0]);
                Vec::new()
            })
        };
        let daemon_sets = list(&["daemonsets", "--all-namespaces"]);
        let pods = list(&["pods", "--namespace=kube-system"]);
        let mut config_maps = list(&["configmaps", "--namespace=kube-system"]);
        let cilium = "--field-selector=metadata.name=cilium-config";
        config_maps.extend(list(&["configmaps", "--all-namespaces", cilium]));
        Self { daemon_sets, pods, config_maps, unread }
    }

    pub(crate) fn proxy(&self, nodes: &[Node]) -> Proxy {
        let containers = self.containers("kube-proxy");
        if containers.is_empty()
            && let Some(reason) = self.why_without_proxy(nodes)
        {
            return Proxy::Absent(reason);
        }
        let mut command_lines: Vec<_> = containers.iter().map(|it| command_line(it)).collect();
        command_lines.extend(nodes.iter().map(|node| node.arguments.clone()));
        let lacks_flag = command_lines.iter().any(|line| {
            values(line, "proxy-mode").contains(&"ipvs") && !is_set(line, "ipvs-strict-arp")
        });
        let config = self.document("kube-proxy", "config.conf");
        let is_strict = config["ipvs"]["strictARP"].as_bool().unwrap_or(false);
        if lacks_flag || (config["mode"] == "ipvs" && !is_strict) {
            return Proxy::AnswersArp;
        }
        let is_built_in = nodes.iter().any(|node| node.is_k3s || is_microk8s(node));
        if containers.is_empty() && !is_built_in { Proxy::Unseen } else { Proxy::Runs }
    }

    fn why_without_proxy(&self, nodes: &[Node]) -> Option<&'static str> {
        let routers = self.containers("kube-router");
        let kubeadm = self.document("kubeadm-config", "ClusterConfiguration");
        if ["true", "strict"].contains(&self.setting("cilium-config", "kube-proxy-replacement")) {
            Some("Cilium replaces kube-proxy")
        } else if !self.containers("ovnkube-node").is_empty() {
            Some("OVN-Kubernetes replaces kube-proxy")
        } else if routers.iter().any(|it| is_set(&command_line(it), "run-service-proxy")) {
            Some("kube-router replaces kube-proxy")
        } else if nodes.iter().any(|node| is_set(&node.arguments, "disable-kube-proxy")) {
            Some("the cluster runs with --disable-kube-proxy")
        } else if self.daemon_sets.iter().any(|set| name(set) == "kube-proxy") {
            Some("the DaemonSet kube-proxy selects no Node")
        } else if kubeadm["proxy"]["disabled"].as_bool() == Some(true) {
            Some("kubeadm has installed no kube-proxy")
        } else {
            None
        }
    }

    /// Each other load balancer for Services, with the way to turn it off.
    pub(crate) fn load_balancers(&self, nodes: &[Node]) -> Vec<(&'static str, &'static str)> {
        let containers = self.containers("");
        let has_image = |part| containers.iter().any(|it| text(&it["image"]).contains(part));
        let mut found = Vec::new();
        if has_image("metallb") {
            found.push((
                "MetalLB",
                "follow docs/migrate-metallb.md to keep its addresses, or remove it",
            ));
        }
        if has_image("klipper-lb") || nodes.iter().any(runs_servicelb) {
            found.push(("ServiceLB of k3s", "start all servers with `--disable servicelb`"));
        }
        let mut variables = containers.iter().flat_map(|container| items(&container["env"]));
        if variables.any(|it| it["name"] == "svc_enable" && it["value"] == "true") {
            found
                .push(("kube-vip", "set its `svc_enable` to false, and remove its cloud provider"));
        }
        if self.setting("cilium-config", "enable-l2-announcements") == "true" {
            found.push(("Cilium", "turn off its `l2announcements`, and remove its address pools"));
        }
        for (image, product) in [("purelb", "PureLB"), ("openelb", "OpenELB"), ("loxilb", "LoxiLB")]
        {
            if has_image(image) {
                found.push((product, "remove it"));
            }
        }
        found
    }

    /// The containers of the pods and active DaemonSets whose names start with `prefix`.
    fn containers(&self, prefix: &str) -> Vec<&Value> {
        let mut containers = Vec::new();
        for set in self.daemon_sets.iter().filter(|set| name(set).starts_with(prefix)) {
            if set["status"]["desiredNumberScheduled"] != 0 {
                containers.extend(items(&set["spec"]["template"]["spec"]["containers"]));
            }
        }
        for pod in self.pods.iter().filter(|pod| name(pod).starts_with(prefix)) {
            containers.extend(items(&pod["spec"]["containers"]));
        }
        containers
    }

    fn setting(&self, config_map: &str, key: &str) -> &str {
        let found = self.config_maps.iter().find(|map| name(map) == config_map);
        found.map_or("", |map| text(&map["data"][key]))
    }

    fn document(&self, config_map: &str, key: &str) -> Value {
        serde_yaml::from_str(self.setting(config_map, key)).unwrap_or_default()
    }
}

fn is_microk8s(node: &Node) -> bool {
    node.labels.contains_key("microk8s.io/cluster")
}

fn runs_servicelb(node: &Node) -> bool {
    let is_server = node.is_k3s && node.arguments.first().is_some_and(|role| role == "server");
    is_server && !values(&node.arguments, "disable").iter().any(|list| list.contains("servicelb"))
}

fn command_line(container: &Value) -> Vec<String> {
    let words = items(&container["command"]).chain(items(&container["args"]));
    words.map(|word| text(word).to_owned()).collect()
}

/// The word after each use of a flag, also inside `--kube-proxy-arg=FLAG=VALUE`.
fn values<'a>(line: &'a [String], flag: &str) -> Vec<&'a str> {
    let words: Vec<&str> = line.iter().flat_map(|it| it.split(['=', ' '])).chain([""]).collect();
    let uses = words.windows(2).filter(|pair| pair[0].trim_start_matches('-') == flag);
    uses.map(|pair| pair[1]).collect()
}

fn is_set(line: &[String], flag: &str) -> bool {
    values(line, flag).last().is_some_and(|value| *value != "false")
}
