//! The documents that hold MetalLB's objects, as `kubectl`, Helm, kustomize or people write them.

mod patches;
pub(super) mod services;
mod speakers;

use std::collections::{BTreeMap, BTreeSet};

use super::NAMESPACE;
use super::allocation::Allocation;
use super::fields::{
    ADVERTISEMENT, ASSIGNING, ASSIGNS, CONFIG, EXCLUDED_INTERFACES, OLD_POOL, POOL, SETTINGS,
};
use super::objects::{Advertisement, Objects, Pool, Source};
use super::remarks;
use super::selector;
use super::speakers::{OS, Taint};
use super::yaml::{Location, Origin, at, get, is_true, items, mapping, text, texts};
use crate::draft::{Draft, Fate, NodeDraft};
use crate::outcome::{Outcome, find};
use rendezvip_manifest::tree::{self, Node, Value};
use rendezvip_types::name::NodeName;

/// Maximum depth at which configurations are looked for in other documents.
const DEPTH: usize = 12;

/// Reads a document.
pub(crate) fn read(root: &Node, origin: &Origin, objects: &mut Objects, draft: &mut Draft) {
    Reader { objects, origin, draft }.object(root, None);
}

/// Reads the objects of one tree.
pub(crate) struct Reader<'a> {
    /// Where the findings go.
    pub objects: &'a mut Objects,
    /// The place of the tree.
    pub origin: &'a Origin,
    /// Where the notes go.
    pub draft: &'a mut Draft,
}

impl Reader<'_> {
    /// Adds a note on a value.
    pub(crate) fn note(&mut self, fate: Fate, node: &Node, message: impl Into<String>) {
        let Location { file, line } = self.origin.of(node);
        self.draft.note(fate, (&file, line), message);
    }

    /// Notes what becomes of each key of a mapping, unless its meaning is carried over.
    fn fields(&mut self, within: &str, called: &str, node: Option<&Node>) {
        let Some(Value::Mapping(entries)) = node.map(|node| &node.value) else { return };
        for (key, value) in entries {
            let what = format!("{} of {within} {called}", key.text);
            if !self.objects.is_on_demand && ASSIGNING.contains(&key.text.as_str()) {
                self.note(Fate::Lost, value, format!("{what}: {ASSIGNS}"));
                continue;
            }
            match find(SETTINGS, within, &key.text) {
                Some(Outcome::Kept(_) | Outcome::Idle) => {}
                Some(Outcome::Differs(how)) => {
                    self.note(Fate::Differs, value, format!("{what}: {how}"))
                }
                Some(Outcome::Lost(why)) => self.note(Fate::Lost, value, format!("{what}: {why}")),
                None => {
                    self.note(Fate::Lost, value, format!("{what}: unknown field; look for a typo"))
                }
            }
        }
    }

    /// Reads an object. Items of a typed list, such as a ServiceList, have no kind of their own but
    /// `listed`.
    fn object(&mut self, root: &Node, listed: Option<&str>) {
        let kind = get(root, "kind").and_then(text).or(listed).unwrap_or_default();
        let called = at(root, &["metadata", "name"]).and_then(text).unwrap_or_default();
        let spec = get(root, "spec");
        match kind {
            list if list.ends_with("List") && get(root, "items").is_some() => {
                let listed = list.strip_suffix("List").filter(|kind| !kind.is_empty());
                for item in items(get(root, "items")) {
                    self.object(item, listed);
                }
            }
            "Node" => self.node(root, called),
            "Service" => self.service(root, called),
            "EndpointSlice" => self.endpoint_slice(root),
            "ServiceL2Status" => {
                let word = |key| at(root, &["status", key]).and_then(text);
                if let (Some(node), Some(namespace), Some(name)) = (
                    word("node").and_then(|node| node.parse().ok()),
                    word("serviceNamespace"),
                    word("serviceName"),
                ) {
                    self.objects.announcers.insert((namespace.to_owned(), name.to_owned()), node);
                }
            }
            "IPAddressPool" => {
                self.fields(POOL, called, spec);
                self.pool(root, called, Source::Resource);
            }
            "AddressPool" => {
                self.fields(OLD_POOL, called, spec);
                match spec.and_then(|spec| get(spec, "protocol")).and_then(text) {
                    Some("bgp") => self.note(
                        Fate::Lost,
                        root,
                        format!("AddressPool {called}: rendezvip has no BGP; keep MetalLB for it"),
                    ),
                    _ => self.pool(root, called, Source::Legacy),
                }
            }
            "L2Advertisement" => self.advertisement(root, called),
            "BGPPeer" | "BGPAdvertisement" | "BFDProfile" | "Community" => {
                self.objects.advertised |= kind == "BGPAdvertisement";
                self.note(
                    Fate::Lost,
                    root,
                    format!("{kind} {called}: rendezvip has no BGP; keep MetalLB for it"),
                );
            }
            "ServiceBGPStatus" | "ConfigurationState" => {}
            // The configuration of MetalLB's operator.
            "MetalLB" => {
                self.placement(
                    root,
                    ["spec.nodeSelector", "spec.speakerTolerations", "spec.speakerConfig.affinity"],
                );
            }
            "DaemonSet" => {
                let is_speaker = self.daemon_set(root, called);
                if !is_speaker {
                    self.other_object(root, kind, called);
                }
            }
            _ => self.other_object(root, kind, called),
        }
    }

    /// Reads the configuration that an object of another kind contains, or reports the object.
    fn other_object(&mut self, root: &Node, kind: &str, called: &str) {
        self.note_transformations(root);
        let is_old_config = kind == "ConfigMap" && called == "config";
        if self.embedded(root, DEPTH) {
            if is_old_config {
                // MetalLB's manifests have these names; charts have others.
                let speaker = (namespace_of(root).to_owned(), "speaker".to_owned());
                self.objects.speakers.daemon_set.get_or_insert(speaker);
            }
            return;
        }
        // A file may end with an empty document.
        if kind.is_empty() && text(root).is_none() && !matches!(root.value, Value::Mapping(_)) {
            return;
        }
        if has_metallb_api(root) {
            let message = format!("{kind} {called}: MetalLB has no such kind; look for a typo");
            self.note(Fate::Lost, root, message);
        } else if kind == "ConfigMap" && at(root, &["data", "excludel2.yaml"]).is_some() {
            self.note(Fate::Differs, root, format!("ConfigMap {called}: {EXCLUDED_INTERFACES}"));
        } else if is_old_config {
            self.note(Fate::Lost, root, "ConfigMap config: it has no `config` of MetalLB");
        } else {
            let kind = if kind.is_empty() { "a document without a kind" } else { kind };
            let Location { file, line } = self.origin.of(root);
            let (_, skipped) = self.objects.others.entry(file).or_insert((line, BTreeSet::new()));
            skipped.insert(kind.to_owned());
        }
    }

    /// Reads configurations in the values of a chart, in the text of a ConfigMap, and in objects
    /// that deploy either. Returns whether there are any.
    fn embedded(&mut self, node: &Node, depth: usize) -> bool {
        if depth == 0 {
            return false;
        }
        if get(node, "address-pools").is_some() {
            self.old_config(node);
            return true;
        }
        if get(node, "speaker").is_some() {
            self.speaker(node);
        }
        let mut has_found = false;
        match &node.value {
            Value::Mapping(entries) => {
                for (key, value) in entries {
                    has_found |= match key.text.as_str() {
                        // An annotation of `kubectl apply` may hold the whole object again.
                        "metadata" | "status" => false,
                        key if patches::KEYS.contains(&key) => self.note_patches(value),
                        _ => self.inner(value, depth),
                    };
                }
            }
            Value::List(items) => {
                for item in items {
                    has_found |= self.inner(item, depth);
                }
            }
            Value::Scalar { text, .. } => has_found = self.embedded_text(node, text, depth),
        }
        has_found
    }

    /// Reads a string that looks like MetalLB's YAML. Returns whether it has a configuration.
    fn embedded_text(&mut self, scalar: &Node, text: &str, depth: usize) -> bool {
        let marks = ["address-pools:", "IPAddressPool", "L2Advertisement", "\"address-pools\""];
        if !text.contains(['\n', '{']) || !marks.iter().any(|mark| text.contains(mark)) {
            return false;
        }
        let tree = tree::read(&self.origin.file, text);
        // The text of a block begins below its `|`.
        let lines_above =
            scalar.span.start.line - u32::from(scalar.span.start.line == scalar.span.end.line);
        let offset = self.origin.offset + lines_above;
        let origin = Origin { file: self.origin.file.clone(), offset };
        if let Some(broken) = &tree.broken {
            let message = format!("a text of YAML within this document: {}", broken.message);
            self.draft.note(Fate::Lost, (&origin.file, offset), message);
        }
        let mut reader = Reader { objects: self.objects, origin: &origin, draft: self.draft };
        let mut has_found = false;
        for document in &tree.documents {
            remarks::note(document, &origin, reader.draft);
            has_found |= reader.inner(&document.root, depth);
        }
        has_found
    }

    /// Reads an object of MetalLB inside of another document, or looks further in it.
    fn inner(&mut self, node: &Node, depth: usize) -> bool {
        // A health check or a patch names an object in the same way, without being one.
        if has_metallb_api(node) && get(node, "metadata").is_some() {
            self.object(node, None);
            return true;
        }
        self.embedded(node, depth - 1)
    }

    fn node(&mut self, root: &Node, called: &str) {
        let labels = mapping(at(root, &["metadata", "labels"]));
        let system = OS.iter().find_map(|key| labels.get(*key));
        if let Some(system) = system.filter(|system| *system != "linux") {
            let message = format!(
                "Node {called}: left out, as rendezvip and MetalLB need Linux, and it runs \
                 {system}"
            );
            return self.note(Fate::Differs, root, message);
        }
        let addresses = items(at(root, &["status", "addresses"]));
        let internal = |node: &&Node| get(node, "type").and_then(text) == Some("InternalIP");
        let address =
            addresses.iter().find(internal).and_then(|node| get(node, "address")).and_then(text);
        match (NodeName::new(called), address.and_then(|address| address.parse().ok())) {
            (Ok(name), Some(address)) => {
                let taints = items(at(root, &["spec", "taints"])).iter().map(Taint::read).collect();
                self.objects.taints.insert(name.clone(), (taints, self.origin.of(root)));
                self.objects.nodes.insert(name, NodeDraft { labels, ..NodeDraft::at(address) });
            }
            _ => self.note(
                Fate::Lost,
                root,
                format!("Node {called}: no InternalIP; write nodes/ for it by hand"),
            ),
        }
    }

    /// The ranges and CIDRs of a pool.
    fn entries(&mut self, called: &str, list: Option<&Node>) -> Vec<(String, Location)> {
        let mut entries = Vec::new();
        for node in items(list) {
            match text(node) {
                Some(entry) => entries.push((entry.to_owned(), self.origin.of(node))),
                None => {
                    let Location { file, line } = self.origin.of(node);
                    let reason = "neither a range nor a CIDR; if the file is a template, import \
                                  what it makes";
                    self.draft.leave_out(
                        &format!("an entry of pool {called}"),
                        (&file, line),
                        reason,
                    );
                }
            }
        }
        entries
    }

    fn pool(&mut self, root: &Node, called: &str, source: Source) {
        let spec = get(root, "spec");
        let pool = Pool {
            name: called.to_owned(),
            namespace: namespace_of(root).to_owned(),
            labels: mapping(at(root, &["metadata", "labels"])),
            place: self.origin.of(root),
            entries: self.entries(called, spec.and_then(|spec| get(spec, "addresses"))),
            avoid_buggy: is_true(spec.and_then(|spec| get(spec, "avoidBuggyIPs"))),
            auto_assign: spec
                .and_then(|spec| get(spec, "autoAssign"))
                .is_none_or(|node| is_true(Some(node))),
            allocation: at(root, &["spec", "serviceAllocation"]).and_then(Allocation::read),
            source,
        };
        self.objects.pools.push(pool);
    }

    fn advertisement(&mut self, root: &Node, called: &str) {
        let namespace = namespace_of(root);
        if self
            .objects
            .advertisements
            .iter()
            .any(|other| other.name == called && other.namespace == namespace)
        {
            let message = format!(
                "L2Advertisement {called}: another one has the same name, so this one is skipped; \
                 give the output of `kustomize build` if one is a patch"
            );
            return self.note(Fate::Lost, root, message);
        }
        let empty = Node { value: Value::Mapping(Vec::new()), span: root.span };
        let spec = get(root, "spec").unwrap_or(&empty);
        self.fields(ADVERTISEMENT, called, Some(spec));
        let mut interfaces = Vec::new();
        for node in items(get(spec, "interfaces")) {
            match text(node).and_then(|name| name.parse().ok()) {
                Some(name) => interfaces.push(name),
                None => self.note(Fate::Lost, node, "not the name of an interface"),
            }
        }
        if let [_, second, ..] = items(get(spec, "interfaces")) {
            let message = format!(
                "interfaces of L2Advertisement {called}: MetalLB answers on all of them at once; \
                 here the owner of an address answers on one"
            );
            self.note(Fate::Differs, second, message);
        }
        let preferred = items(get(spec, "preferredNodeSelectors")).iter().filter_map(|node| {
            let weight = get(node, "weight").and_then(text)?.parse().ok()?;
            Some((weight, get(node, "preference").map(selector::read).unwrap_or_default()))
        });
        self.objects.advertised = true;
        self.objects.advertisements.push(Advertisement {
            name: called.to_owned(),
            namespace: namespace.to_owned(),
            place: self.origin.of(root),
            pools: texts(get(spec, "ipAddressPools")),
            pool_selectors: selector::list(get(spec, "ipAddressPoolSelectors")),
            node_selectors: selector::list(get(spec, "nodeSelectors")),
            service_selectors: selector::list(get(spec, "serviceSelectors")),
            preferred: preferred.collect(),
            interfaces,
        });
    }

    /// Reads the configuration of MetalLB before 0.13.
    fn old_config(&mut self, root: &Node) {
        for node in items(get(root, "address-pools")) {
            let name = get(node, "name").and_then(text).unwrap_or_default();
            if get(node, "protocol").and_then(text) == Some("bgp") {
                self.objects.old_bgp.get_or_insert_with(|| self.origin.of(node));
                self.note(
                    Fate::Lost,
                    node,
                    format!("pool {name}: rendezvip has no BGP; keep MetalLB for it"),
                );
                continue;
            }
            self.fields(CONFIG, name, Some(node));
            let entries = self.entries(name, get(node, "addresses"));
            self.objects.pools.push(Pool {
                name: name.to_owned(),
                namespace: NAMESPACE.to_owned(),
                labels: BTreeMap::new(),
                place: self.origin.of(node),
                entries,
                avoid_buggy: is_true(get(node, "avoid-buggy-ips")),
                auto_assign: get(node, "auto-assign").is_none_or(|node| is_true(Some(node))),
                allocation: None,
                source: Source::Config,
            });
        }
        for node in items(get(root, "peers")) {
            self.objects.old_bgp.get_or_insert_with(|| self.origin.of(node));
            self.note(Fate::Lost, node, "peers: rendezvip has no BGP; keep MetalLB for it");
        }
    }
}

fn has_metallb_api(object: &Node) -> bool {
    get(object, "apiVersion").and_then(text).is_some_and(|api| api.starts_with("metallb.io/"))
}

/// The namespace of one of MetalLB's objects.
pub(crate) fn namespace_of(object: &Node) -> &str {
    let namespace = at(object, &["metadata", "namespace"]).and_then(text);
    // Charts have a placeholder there.
    namespace.filter(|name| !name.contains("{{")).unwrap_or(NAMESPACE)
}
