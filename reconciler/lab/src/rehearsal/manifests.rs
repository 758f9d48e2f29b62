//! Reads the manifests that a lab runs, adds a Cluster and Nodes if they lack them, and refuses
//! what a lab cannot run. It only reads the user's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use git2::Oid;

use crate::repository::Repository;
use crate::testbed::layout::Layout;
use crate::{LabError, Step};
use rendezvip_agent::source::directory::Listing;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_manifest::tree::{self, Node, Value};
use rendezvip_manifest::{Loaded, SourceFile, declared};
use rendezvip_types::failure::Failure;
use rendezvip_types::phrase::some;
use rendezvip_types::text;

/// Maximum number of hosts. All of them share the processors of one machine.
pub const MAX_HOSTS: usize = 16;

/// Maximum number of VIPs. All namespaces share the kernel's neighbour table, which has 1,024
/// entries by default.
const MAX_VIPS: usize = 512;

/// Maximum number of interfaces of a host. Each has a bridge and a client of its own.
const MAX_INTERFACES: usize = 128;

/// The code for manifests that a lab cannot run.
pub const CANNOT_RUN: &str = "RV0383";

/// The subject of the first commit in the lab's repository.
pub(crate) const FIRST_COMMIT: &str = "Nodes and pools";

const CLUSTER_FILE: &str = "lab-cluster.yaml";
const NODES_FILE: &str = "lab-nodes.yaml";

/// The files that the lab adds to those of the user.
pub(crate) const SUPPLIED_FILES: [&str; 2] = [CLUSTER_FILE, NODES_FILE];

/// The Cluster of the lab.
const CLUSTER: &str = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n";

/// The nodes of the lab's own example.
pub(crate) const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// The pool that the example starts with.
const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  activeActive: true\n  addresses: \
                       [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  failback: {after: 2s}\n";

/// The pool that is committed later.
pub(crate) const API: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: api}\nspec:\n  activeActive: true\n  addresses: \
                       [10.99.0.110-10.99.0.112]\n  failback: {after: 2s}\n";

/// An invalid pool: it claims the nodes' own addresses.
pub(crate) const BAD: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: bad}\nspec:\n  activeActive: true\n  addresses: \
                   [10.99.0.10-10.99.0.12]\n";

/// The address of the first node in the lab's own example.
const FIRST_EXAMPLE_NODE: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 10);

/// The address of the first node that the lab supplies. No real VIP is in this network, which is
/// reserved for benchmarks (RFC 2544).
const FIRST_SUPPLIED_NODE: Ipv4Addr = Ipv4Addr::new(198, 19, 255, 1);

/// The pool that a key adds to the user's own.
const EXTRA_POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: lab-extra}\n\
                          spec:\n  activeActive: true\n  addresses: [198.19.255.110-198.19.255.112]\n";

/// Reads the manifests of one cluster in a directory.
pub(crate) type Reader = Box<dyn Fn() -> Result<Listing, Failure>>;

/// The source of a lab's manifests.
pub enum Input {
    /// The lab's own example.
    Example,
    /// A directory of the user, by its absolute path.
    Directory(PathBuf, Reader),
}

/// The manifests of an [`Input`] at one time.
pub struct Manifests {
    /// The files, including those that the lab supplies.
    pub listing: Listing,
    /// The kinds of document that the lab supplies, in words.
    supplied: Vec<String>,
}

impl Input {
    /// Manifests that are on no disk.
    pub fn of(files: Vec<SourceFile>) -> Self {
        let listing = Listing { files, ..Listing::default() };
        Self::Directory(PathBuf::from("/"), Box::new(move || Ok(listing.clone())))
    }
    /// Reads the manifests as they are now.
    pub fn read(&self) -> Result<Manifests, Failure> {
        match self {
            Self::Example => {
                let mut files = vec![file("cluster.yaml", CLUSTER), file("pools/web.yaml", WEB)];
                files.extend((0..NODES.len()).map(|node| example_node(node, "")));
                let listing = Listing { files, ..Listing::default() };
                Ok(Manifests { listing, supplied: Vec::new() })
            }
            Self::Directory(_, read) => Ok(Manifests::complete(read()?)),
        }
    }

    /// Reads manifests that the command has checked a moment ago.
    pub(crate) fn read_again(&self) -> Result<Manifests, LabError> {
        let read = self.read().map_err(|failure| io::Error::other(failure.message));
        read.step(|| "read the manifests".to_owned())
    }

    /// The name and the file of the pool that a key of the live page commits.
    pub(crate) fn extra_pool(&self) -> (&'static str, SourceFile) {
        match self {
            Self::Example => ("api", file("pools/api.yaml", API)),
            Self::Directory(..) => ("lab-extra", file("lab-extra-pool.yaml", EXTRA_POOL)),
        }
    }

    /// The newest commit of the user's clone with its subject, if the directory is in one.
    pub(crate) fn head(&self) -> Option<(Oid, String)> {
        let Self::Directory(path, _) = self else { return None };
        let git = git2::Repository::discover(path).ok()?;
        let commit = git.head().ok()?.peel_to_commit().ok()?;
        let subject = String::from_utf8_lossy(commit.summary_bytes()?);
        Some((commit.id(), printable(&subject).into_owned()))
    }

    /// Creates the lab's empty repository below `root`. If the manifests include files beside their
    /// directory, the repository starts so far above it.
    pub(crate) fn repository(
        &self,
        root: &Path,
        manifests: &Manifests,
    ) -> Result<Repository, LabError> {
        Ok(Repository::new(root)?.with_directory(self.place(manifests)))
    }

    /// The cluster's directory in the lab's repository. Empty at the top.
    pub fn place(&self, manifests: &Manifests) -> String {
        let Self::Directory(path, _) = self else { return String::new() };
        let depths = manifests.listing.files.iter().map(|file| file.path.matches("../").count());
        let names: Vec<_> = path.iter().skip(1).map(|name| name.to_string_lossy()).collect();
        names[names.len().saturating_sub(depths.max().unwrap_or_default())..].join("/")
    }
}

impl Manifests {
    /// Adds a Cluster and three Nodes, unless the files declare some.
    fn complete(mut listing: Listing) -> Self {
        let declared: Vec<_> =
            listing.files.iter().map(|file| declared::read(&file.text)).collect();
        let mut supplied = Vec::new();
        let mut clusters = declared.iter().flat_map(|file| &file.clusters).peekable();
        if clusters.peek().is_none() {
            listing.files.push(file(CLUSTER_FILE, CLUSTER));
            supplied.push("a Cluster".to_owned());
        }
        let has_roster = clusters.any(|cluster| cluster.has_roster);
        if !has_roster && declared.iter().all(|file| file.nodes.is_empty()) {
            let wishes = Wishes::of(&listing.files);
            listing.files.push(file(NODES_FILE, &wishes.nodes()));
            supplied.push(format!("the Nodes {}", some(wishes.names(), MAX_HOSTS)));
        }
        listing.files.sort_by(|one, other| one.path.cmp(&other.path));
        Self { listing, supplied }
    }

    /// The desired state, or the problems of the files.
    pub fn load(&self) -> Loaded {
        self.listing.load()
    }

    /// The desired state of manifests that the command has checked a moment ago.
    pub(crate) fn runnable(&self) -> Result<Desired, LabError> {
        let step = || "read the manifests".to_owned();
        let desired = self.load().desired;
        let desired = desired.ok_or_else(|| io::Error::other("they are invalid")).step(step)?;
        check_limits(&desired).map_err(|failure| io::Error::other(failure.message)).step(step)?;
        Ok(desired)
    }

    /// A sentence about the documents that the lab supplies, if there are any.
    pub(crate) fn supplement(&self) -> Option<String> {
        if self.supplied.is_empty() {
            return None;
        }
        Some(format!("The lab supplies {}.", self.supplied.join(" and ")))
    }
}

/// Refuses a cluster that a lab cannot run.
pub fn check_limits(desired: &Desired) -> Result<(), Failure> {
    const PLAN: &str = "`rendezvip plan` shows the owner and the successors of each VIP";
    let refuse = |message: String, help: &str| Err(Failure::new(CANNOT_RUN, message, help));
    let too_many = |things: &str, most: usize, found: usize| {
        let message = format!("the lab runs at most {most} {things}, and this cluster has {found}");
        refuse(message, &format!("try a copy with fewer {things}; {PLAN}"))
    };
    if desired.has_roster() {
        let message = "the lab has no Kubernetes, and `nodesFrom` takes the nodes from there";
        return refuse(message.to_owned(), "try a copy without `nodesFrom` and `services`");
    }
    if let Some((name, _)) = desired.pools.iter().find(|(_, pool)| pool.is_on_demand()) {
        let message = format!("the lab has no Kubernetes, and pool {name} is for its Services");
        return refuse(message, "try a copy without `services`");
    }
    if desired.vips() == 0 {
        let help = "add a VipPool, or name the directory that has the pools";
        return refuse("the manifests declare no VIP".to_owned(), help);
    }
    if desired.nodes.len() > MAX_HOSTS {
        return too_many("nodes", MAX_HOSTS, desired.nodes.len());
    }
    if desired.vips() > MAX_VIPS {
        return too_many("VIPs", MAX_VIPS, desired.vips());
    }
    let interfaces = Layout::count_interfaces(desired);
    if interfaces > MAX_INTERFACES {
        return too_many("interfaces", MAX_INTERFACES, interfaces);
    }
    Ok(())
}

/// The names and labels that pools expect of their nodes.
#[derive(Default)]
struct Wishes {
    preferred: BTreeSet<String>,
    selectors: Vec<BTreeMap<String, String>>,
}

impl Wishes {
    fn of(files: &[SourceFile]) -> Self {
        let mut wishes = Self::default();
        for file in files {
            let text = text::lossy(&file.text);
            for document in tree::read(&"".into(), &text).documents {
                if document.root.get("kind").and_then(text_of) == Some("VipPool")
                    && let Some(spec) = document.root.get("spec")
                {
                    wishes.add_pool(spec);
                }
            }
        }
        wishes
    }

    fn add_pool(&mut self, spec: &Node) {
        if let Some(Value::List(names)) = spec.get("prefer").map(|node| &node.value) {
            self.preferred.extend(names.iter().filter_map(text_of).map(str::to_owned));
        }
        let labels = spec.get("nodeSelector").and_then(|selector| selector.get("matchLabels"));
        if let Some(Value::Mapping(labels)) = labels.map(|node| &node.value) {
            let labels = labels
                .iter()
                .filter_map(|(key, value)| Some((key.text.clone(), text_of(value)?.to_owned())));
            self.selectors.push(labels.collect());
        }
    }

    /// The preferred nodes, and enough others to make three.
    fn names(&self) -> BTreeSet<&str> {
        let mut names: BTreeSet<&str> = self.preferred.iter().map(String::as_str).collect();
        for name in NODES {
            if names.len() < NODES.len() {
                names.insert(name);
            }
        }
        names
    }

    /// The Node documents. Every node has the labels of all selectors. Where those differ, the
    /// nodes take turns.
    fn nodes(&self) -> String {
        let mut documents = Vec::new();
        for (bits, (index, name)) in
            (FIRST_SUPPLIED_NODE.to_bits()..).zip(self.names().into_iter().enumerate())
        {
            let own = self.selectors.iter().cycle().nth(index);
            let labels: BTreeMap<_, _> = self.selectors.iter().chain(own).flatten().collect();
            // JSON is YAML, and quotes every text.
            let metadata = serde_json::json!({"name": name, "labels": labels});
            documents.push(format!(
                "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {metadata}\nspec: {{address: {}}}\n",
                Ipv4Addr::from_bits(bits)
            ));
        }
        documents.join("---\n")
    }
}

fn text_of(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar { text, .. } => Some(text),
        Value::List(_) | Value::Mapping(_) => None,
    }
}

/// The manifest of a node in the lab's own example, with `more` lines for its `spec`.
pub(crate) fn example_node(node: usize, more: &str) -> SourceFile {
    let name = NODES[node];
    let address = Ipv4Addr::from_bits(FIRST_EXAMPLE_NODE.to_bits() + node as u32);
    let text = format!(
        "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\nspec:\n  \
         address: {address}\n{more}"
    );
    file(&format!("nodes/{name}.yaml"), &text)
}

pub(crate) fn file(path: &str, text: &str) -> SourceFile {
    SourceFile { path: path.to_owned(), text: text.into() }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    fn pool(name: &str, spec: &str) -> SourceFile {
        let head = "apiVersion: rendezvip/v1\nkind: VipPool";
        file(
            &format!("{name}.yaml"),
            &format!("{head}\nmetadata: {{name: {name}}}\nspec: {spec}\n"),
        )
    }

    fn complete(files: Vec<SourceFile>) -> Manifests {
        Manifests::complete(Listing { files, ..Listing::default() })
    }

    /// A cluster with one pool, and nodes from 10.0.0.1 on.
    pub(crate) fn desired(nodes: &[&str], spec: &str) -> Desired {
        let mut files = vec![pool("web", spec)];
        for (last, name) in (1..).zip(nodes) {
            let text = format!(
                "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {name}}}\n\
                 spec: {{address: 10.0.0.{last}}}\n"
            );
            files.push(file(&format!("{name}.yaml"), &text));
        }
        complete(files).load().desired.unwrap()
    }

    #[test]
    fn supplied_nodes_fit_the_pools() {
        let manifests = complete(vec![
            pool("one", "{addresses: [10.0.0.1], prefer: [lb1]}"),
            pool("two", "{addresses: [10.0.0.2], nodeSelector: {matchLabels: {rack: r1}}}"),
            pool("three", "{addresses: [10.0.0.3], nodeSelector: {matchLabels: {rack: r2}}}"),
        ]);
        assert_eq!(
            manifests.supplement().unwrap(),
            "The lab supplies a Cluster and the Nodes edge-a, edge-b, lb1."
        );
        let desired = manifests.load().desired.unwrap();
        for pool in desired.pools.values() {
            assert!(desired.nodes.values().any(|node| pool.selects(node)), "{pool:?}");
        }
    }

    #[test]
    fn limits_are_named() {
        let refusal = |desired| check_limits(&desired).unwrap_err().message;
        let names: Vec<String> = (0..17).map(|number| format!("n{number}")).collect();
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        assert_eq!(
            refusal(desired(&names, "{addresses: [10.1.0.1]}")),
            "the lab runs at most 16 nodes, and this cluster has 17"
        );
        assert_eq!(
            refusal(desired(&["a"], "{addresses: [10.1.0.0-10.1.2.0]}")),
            "the lab runs at most 512 VIPs, and this cluster has 513"
        );
        assert_eq!(check_limits(&desired(&names[1..], "{addresses: [10.1.0.0/23]}")), Ok(()));
    }
}
