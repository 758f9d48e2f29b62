//! The three kinds of a repository, each document by itself.
//!
//! In: a document's tree. Out: a draft of it: all that could be read, with places, so that the
//! checks across documents (`cross`) know what its author meant in spite of an error elsewhere.
//! Not here: anything that needs two documents.

pub mod cluster;
pub mod node;
pub(crate) mod pool_kind;
pub mod vip_pool;

use std::collections::BTreeSet;
use std::sync::Arc;

use super::diagnostic::{Code, Diagnostic, Location, Span, meant, one_of, quoted};
pub(crate) use super::reader::labels;
use super::reader::{Fields, Reader, is_null, place, text_of};
use super::tree::{Document, Node, Value};
use super::{foreign, table};
use rendezvip_types::name::NodeName;

/// The only apiVersion.
pub const API_VERSION: &str = "rendezvip/v1";

pub(super) const GROUP: &str = "rendezvip";
pub(super) const KINDS: [&str; 3] = ["Cluster", "Node", "VipPool"];
pub(super) const STATUS_KINDS: [&str; 3] = ["PoolStatus", "NodeStatus", "ClusterStatus"];
const ELSEWHERE: &str = "other programs' documents belong in files of their own, or in a directory with a `.rendezvipignore`";

/// All documents, before they are checked against each other.
#[derive(Debug, Default)]
pub(super) struct Draft {
    /// Each Cluster and the place of its `kind`.
    pub clusters: Vec<(Location, cluster::Draft)>,
    pub nodes: Vec<NodeDraft>,
    pub pools: Vec<vip_pool::Draft>,
    /// Nodes without a valid name. Their other fields count, so that a pool that means them is not
    /// wrong too.
    pub nameless: Vec<node::Draft>,
    /// Whether a part was unreadable. Objects that seem to be missing may be in that part.
    pub incomplete: bool,
    /// Whether an unreadable part may declare nodes.
    pub hides_nodes: bool,
}

/// A Node with a valid name.
#[derive(Debug)]
pub(super) struct NodeDraft {
    /// The place of the name.
    pub place: Location,
    pub name: NodeName,
    /// The place of the address, if it is valid.
    pub address_place: Option<Location>,
    /// The places of its other addresses.
    pub other_places: Vec<Location>,
    pub fields: node::Node,
}

impl Draft {
    /// Notes that a part could not be read, and may have declared anything.
    pub(crate) fn mark_unreadable(&mut self) {
        self.incomplete = true;
        self.hides_nodes = true;
    }

    /// Notes that a file with this text could not be read. It may declare nodes if a word like
    /// `Node` follows `kind`.
    pub(crate) fn mark_unreadable_text(&mut self, text: &str) {
        self.incomplete = true;
        let kinds =
            text.split("kind").skip(1).map(|rest| rest.trim_start_matches(['"', '\'', ' ', ':']));
        let mut words = kinds.map(|rest| {
            rest.split(|sign: char| !sign.is_ascii_alphanumeric()).next().unwrap_or_default()
        });
        self.hides_nodes |= words.any(|word| meant(word, &["Node"]).is_some());
    }

    fn add_node(&mut self, mut draft: node::Draft) {
        match draft.name.take() {
            Some((name, place)) => {
                let node::Draft { address, others, fields, .. } = draft;
                self.nodes.push(NodeDraft {
                    place,
                    name,
                    address_place: address,
                    other_places: others,
                    fields,
                });
            }
            None => {
                self.incomplete = true;
                self.nameless.push(draft);
            }
        }
    }
}

/// The kind of a document.
enum Kind<'n> {
    Cluster(Fields<'n>, Span),
    Node(Fields<'n>),
    VipPool(Fields<'n>),
}

/// Reads one document into the draft.
pub(super) fn read(
    file: &Arc<str>,
    document: Document,
    draft: &mut Draft,
    out: &mut Vec<Diagnostic>,
) {
    let before = out.len();
    let mut r = Reader { file, out };
    if let Some(start) = second_manifest(&document.root) {
        let message = "a second manifest begins here, without `---` before it";
        r.error(Code::DuplicateKey, start, message, "put a line with `---` above this one");
        draft.mark_unreadable();
        return;
    }
    let Some(kind) = kind(&mut r, &document) else {
        // With warnings alone the document belongs to another program. With an error it may have
        // been any kind.
        if r.out[before..].iter().any(Diagnostic::is_error) {
            draft.incomplete = true;
            draft.hides_nodes |= may_be_a_node(&document.root);
        }
        return;
    };
    r.out.extend(document.remarks.iter().cloned());
    match kind {
        Kind::Cluster(fields, span) => {
            let mut cluster = cluster::Draft::default();
            table::read(&mut r, &fields, "a Cluster", "", cluster::FIELDS, &mut cluster);
            draft.clusters.push((place(&r, span), cluster));
        }
        Kind::Node(fields) => {
            let mut node = node::Draft::default();
            table::read(&mut r, &fields, "a Node", "", node::FIELDS, &mut node);
            draft.add_node(node);
        }
        Kind::VipPool(fields) => {
            let mut pool = vip_pool::Draft::at(place(&r, fields.span));
            table::read(&mut r, &fields, "a VipPool", "", vip_pool::FIELDS, &mut pool);
            if let Some(Value::Mapping(entries)) = fields.get("spec").map(|spec| &spec.value) {
                pool.keys = entries.iter().map(|(key, _)| (key.text.clone(), key.span)).collect();
            }
            pool.fields.place_spread();
            pool_kind::apply_defaults(&mut pool);
            // Without a spec there is nothing to check against other documents.
            if fields.get("spec").is_some_and(|spec| matches!(spec.value, Value::Mapping(_))) {
                draft.pools.push(pool);
            }
        }
    }
}

/// The warnings for a document that [`read`] skips. `None` if it reads or refuses the document.
pub(super) fn skipped(file: &Arc<str>, document: &Document) -> Option<Vec<Diagnostic>> {
    let mut findings = Vec::new();
    let is_read = kind(&mut Reader { file, out: &mut findings }, document).is_some();
    (!is_read && !findings.iter().any(Diagnostic::is_error)).then_some(findings)
}

/// The first key of a second manifest in the same document, if one of the two is ours.
fn second_manifest(root: &Node) -> Option<Span> {
    let Value::Mapping(entries) = &root.value else { return None };
    let values = |name: &'static str| {
        entries.iter().filter(move |(key, _)| key.text == name).map(|(_, value)| value)
    };
    let is_ours = values("apiVersion").any(|version| group_of(text_of(version)) == GROUP);
    if !is_ours || values("kind").count() < 2 || values("metadata").count() < 2 {
        return None;
    }
    let mut seen = BTreeSet::new();
    entries.iter().find(|(key, _)| !seen.insert(&key.text)).map(|(key, _)| key.span)
}

/// Whether an unknown document is probably a misspelled Node.
fn may_be_a_node(root: &Node) -> bool {
    let Value::Mapping(entries) = &root.value else { return false };
    let has = |key: &str| entries.iter().any(|(found, _)| found.text == key);
    let kind = entries.iter().find(|(key, _)| key.text == "kind").map(|(_, value)| &value.value);
    match kind {
        Some(Value::Scalar { text, .. }) => meant(text, &["Node"]).is_some(),
        _ => has("metadata"),
    }
}

pub(super) fn group_of(version: &str) -> &str {
    version.split_once('/').map_or(version, |(group, _)| group)
}

fn kind<'n>(r: &mut Reader<'_>, document: &'n Document) -> Option<Kind<'n>> {
    let root = &document.root;
    let Value::Mapping(entries) = &root.value else {
        // Nothing but comments, or the space after a last `---`.
        if !is_null(root) {
            r.error(
                Code::NotAManifest,
                root.span,
                "this document is not a mapping, so not a manifest",
                ELSEWHERE,
            );
        }
        return None;
    };
    let value = |key: &str| entries.iter().find(|(k, _)| k.text == key).map(|(_, value)| value);
    let kind_text = value("kind").and_then(|node| match &node.value {
        Value::Scalar { text, .. } => Some(text.as_str()),
        _ => None,
    });
    // Only our manifests report a duplicate key. So of two values of `apiVersion`, ours counts.
    let is_ours =
        |node: &&Node| matches!(&node.value, Value::Scalar { text, .. } if group_of(text) == GROUP);
    let mut versions =
        entries.iter().filter(|(key, _)| key.text == "apiVersion").map(|(_, value)| value);
    let Some(version) = versions.clone().find(is_ours).or_else(|| versions.next()) else {
        let ours = kind_text.is_some_and(|kind| meant(kind, &KINDS).is_some() || kind == "Agent");
        let help = if ours { "begin it with `apiVersion: rendezvip/v1`" } else { ELSEWHERE };
        let first = entries.first().map_or(root.span, |(key, _)| key.span);
        r.error(
            Code::NotAManifest,
            first,
            "this mapping has no `apiVersion`, so it is not a manifest",
            help,
        );
        return None;
    };
    check_version(r, root, version)?;
    let Some(kind_node) = value("kind") else {
        let first = entries.first().map_or(root.span, |(key, _)| key.span);
        r.error(
            Code::MissingKey,
            first,
            "this manifest has no `kind`",
            format!("write {}", one_of(&KINDS)),
        );
        return None;
    };
    let kind = r.text(kind_node, "kind")?;
    if STATUS_KINDS.contains(&kind) {
        return None;
    }
    if kind == "Agent" {
        let message = "an Agent is a node configuration, which nodes never take from git";
        let help = "keep it on the node as /etc/rendezvip/node.yaml, and check it by \
                    `rendezvip validate --config FILE`";
        r.error(Code::AgentInRepository, kind_node.span, message, help);
        return None;
    }
    if !KINDS.contains(&kind) {
        let help = match meant(kind, &KINDS) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("write {}", one_of(&KINDS)),
        };
        r.error(
            Code::UnknownKind,
            kind_node.span,
            format!("kind {} is not known", quoted(kind)),
            help,
        );
        return None;
    }
    let fields =
        r.mapping(root, &format!("a {kind}"), &["apiVersion", "kind", "metadata", "spec"])?;
    Some(match kind {
        "Cluster" => Kind::Cluster(fields, kind_node.span),
        "Node" => Kind::Node(fields),
        _ => Kind::VipPool(fields),
    })
}

/// Returns `None` unless the `apiVersion` is ours.
fn check_version(r: &mut Reader<'_>, root: &Node, version: &Node) -> Option<()> {
    let text = r.text(version, "apiVersion")?;
    if text.is_empty() {
        let help = format!("write `apiVersion: {API_VERSION}`");
        r.error(
            Code::NotAManifest,
            version.span,
            "apiVersion is empty, so this is not a manifest",
            help,
        );
        return None;
    }
    if group_of(text) != GROUP {
        report_other_group(r, root, version);
        return None;
    }
    if text != API_VERSION {
        let message = format!("apiVersion {} is not known", quoted(text));
        r.error(
            Code::UnknownVersion,
            version.span,
            message,
            format!("write `apiVersion: {API_VERSION}`"),
        );
        return None;
    }
    Some(())
}

/// Reports a document of another group if it is ours or contains one of ours. Only a typing mistake
/// in the group is an error: the other cases may be another program's on purpose.
fn report_other_group(r: &mut Reader<'_>, root: &Node, version: &Node) {
    let text = text_of(version);
    let kind = root.get("kind").map_or("", text_of);
    let help = format!("did you mean `{API_VERSION}`?");
    // An `apiVersion` without a group belongs to Kubernetes itself, which has no VipPool.
    let is_mistyped =
        foreign::is_near_our_version(text) || (group_of(text) == text && kind == "VipPool");
    if is_mistyped && let Some(kind) = meant(kind, &KINDS) {
        let message = format!("apiVersion {} is not that of a {kind}", quoted(text));
        r.error(Code::NearGroup, version.span, message, help);
    } else if is_mistyped || foreign::has_fields_of_ours(root) {
        let message =
            format!("apiVersion {} is another group's, so this document is skipped", quoted(text));
        r.error(Code::PassedOver, version.span, message, help);
    } else if let Some(nested) = foreign::nested_manifest(root) {
        let message = format!("no node reads a {} inside another document", text_of(nested));
        let help = "make each manifest a document of its own, with `---` between them";
        r.error(Code::PassedOver, nested.span, message, help);
    }
}
