//! Tells manifests from the YAML of other programs, which shares their repository.
//!
//! Only the content counts, and a file is ours only if it says so. An error message in place of a
//! manifest is therefore foreign. The sources refuse such a file, because they know what it held
//! before.

use std::sync::Arc;

use super::diagnostic::{Code, Diagnostic, Span, meant};
use super::kinds::{self, API_VERSION, GROUP, KINDS, group_of};
use super::links::{Filter, Refusal};
use super::reader::{is_null, text_of};
use super::tree::{self, MAX_FILE_BYTES, Node, Tree, Value};
use rendezvip_types::text;

/// The required fields in the `spec` of a Node and of a VipPool.
const ADDRESS_FIELDS: [&str; 2] = ["address", "addresses"];

/// The part of a large or binary file that is searched for the first lines of a manifest.
const HEADER_BYTES: usize = 64 << 10;

/// The content of a YAML file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Content {
    /// At least one Cluster, Node or VipPool with our `apiVersion`, valid or not.
    Manifests,
    /// A mistake hides the manifests. Loading the file reports it.
    Damaged,
    /// Manifests that are all commented out.
    CommentedOut,
    /// Something that may be meant as a manifest. Nodes skip the file, with these warnings.
    Doubtful(Vec<Diagnostic>),
    /// Anything else.
    Foreign,
}

impl Content {
    fn of(bytes: &[u8]) -> Self {
        let file = Arc::from("");
        match tree::text(&file, bytes) {
            Ok(text) => Self::of_tree(&file, &text, &tree::read(&file, &text)),
            Err(_) => Self::of_unreadable(&file, bytes),
        }
    }

    /// The content of a file that [`tree::text`] refuses.
    pub(super) fn of_unreadable(file: &str, bytes: &[u8]) -> Self {
        if let Some(filter) = Filter::of(bytes) {
            return Self::Doubtful(vec![Refusal::Filtered(filter).warning(file)]);
        }
        // Without its zero bytes, UTF-16 shows the header even if it cannot be decoded.
        let text =
            String::from_utf8_lossy(&bytes[..bytes.len().min(HEADER_BYTES)]).replace('\0', "");
        if has_our_header(&text) { Self::Damaged } else { Self::Foreign }
    }

    /// The content of a parsed file.
    pub(super) fn of_tree(file: &Arc<str>, text: &str, tree: &Tree) -> Self {
        let roots = || tree.documents.iter().map(|document| &document.root);
        if roots().any(is_manifest) {
            return Self::Manifests;
        }
        let has_similar_document = roots().any(resembles_manifest);
        if tree.broken.is_some() {
            let is_damaged = has_similar_document || has_our_header(text);
            return if is_damaged { Self::Damaged } else { Self::Foreign };
        }
        if roots().all(is_null) && has_our_header(&text.replace('#', "")) {
            return Self::CommentedOut;
        }
        // Without spaces after its colons, a manifest is one text.
        if roots().all(|root| matches!(root.value, Value::Scalar { .. })) && has_our_header(text) {
            return Self::Damaged;
        }
        let mut warnings = Vec::new();
        if has_similar_document {
            for document in &tree.documents {
                let Some(found) = kinds::skipped(file, document) else { return Self::Damaged };
                warnings.extend(found);
            }
        } else {
            warnings.extend(roots().find_map(|root| fragment(file, root)));
        }
        if warnings.is_empty() { Self::Foreign } else { Self::Doubtful(warnings) }
    }

    pub(super) const fn is_ours(&self) -> bool {
        matches!(self, Self::Manifests | Self::Damaged | Self::CommentedOut)
    }
}

/// Whether [`load`](super::load) reads this file instead of skipping it.
pub fn is_ours(bytes: &[u8]) -> bool {
    Content::of(bytes).is_ours()
}

/// Whether the file has a Cluster, a Node or a VipPool beyond doubt.
pub fn has_manifest(bytes: &[u8]) -> bool {
    text::lossy(bytes).contains(API_VERSION) && Content::of(bytes) == Content::Manifests
}

/// The part of a file that [`load`](super::load) needs. That is nothing of another program's file,
/// which may be large or secret.
pub fn needed_part(bytes: &[u8]) -> &[u8] {
    // One byte beyond the limit shows that the file is too large.
    let start = &bytes[..bytes.len().min(MAX_FILE_BYTES + 1)];
    if Content::of(start) == Content::Foreign { &[] } else { start }
}

fn is_manifest(root: &Node) -> bool {
    root.get("apiVersion").is_some_and(|version| text_of(version) == API_VERSION)
        && root.get("kind").is_some_and(|kind| KINDS.contains(&text_of(kind)))
}

/// Whether a document has our `apiVersion`, even misspelt, or is a manifest apart from that.
fn resembles_manifest(root: &Node) -> bool {
    if nested_manifest(root).is_some() {
        return true;
    }
    let Value::Mapping(entries) = &root.value else { return false };
    let has_our_version = entries.iter().any(|(key, value)| {
        meant(&key.text, &["apiVersion"]).is_some() && is_near_our_version(text_of(value))
    });
    let lacks_only_version = root.get("apiVersion").is_none()
        && root.get("metadata").is_some()
        && root.get("kind").is_some_and(|kind| KINDS.contains(&text_of(kind)));
    has_our_version || lacks_only_version || has_fields_of_ours(root)
}

/// The warning for a document that has the addresses of a manifest without its first lines, as the
/// manual's short examples do.
fn fragment(file: &Arc<str>, root: &Node) -> Option<Diagnostic> {
    if root.get("apiVersion").is_some() {
        return None;
    }
    let in_spec = |key: &&str| root.get("spec").is_some_and(|spec| spec.get(key).is_some());
    let key = match root.get("addresses") {
        Some(_) => "addresses",
        None => ADDRESS_FIELDS.into_iter().find(in_spec)?,
    };
    let message = format!("no node reads this file: it has `{key}`, but no `apiVersion`");
    let help = "a manifest has `apiVersion: rendezvip/v1`, `kind`, `metadata` and `spec`; another \
                program's file belongs in a directory with a `.rendezvipignore`";
    Some(Diagnostic::new(Code::PassedOver, file, Span::FIRST, message).help(help))
}

/// Whether an `apiVersion` has our group, or one that looks like a typing mistake.
pub(super) fn is_near_our_version(version: &str) -> bool {
    let group = group_of(version);
    meant(group.split('.').next().unwrap_or(group), &[GROUP]).is_some()
}

/// Whether a document can only be ours, whatever its `apiVersion`. No other program has a VipPool,
/// and a Node of Kubernetes has no `spec.address`.
pub(super) fn has_fields_of_ours(root: &Node) -> bool {
    let kind = root.get("kind").map_or("", text_of);
    let has_address = root.get("spec").is_some_and(|spec| spec.get("address").is_some());
    kind.eq_ignore_ascii_case("VipPool") || (kind == "Node" && has_address)
}

/// The `kind` of the first manifest inside a value, such as an item of a `kind: List`.
pub(super) fn nested_manifest(node: &Node) -> Option<&Node> {
    match &node.value {
        Value::Scalar { .. } => None,
        Value::List(items) => items.iter().find_map(manifest_in),
        Value::Mapping(entries) => entries.iter().find_map(|(_, value)| manifest_in(value)),
    }
}

/// The `kind` of the first manifest that a value is or contains. A mere reference to a kind, as in
/// the target of a patch, has no `metadata`.
fn manifest_in(node: &Node) -> Option<&Node> {
    if let Some(kind) = node.get("kind")
        && KINDS.contains(&text_of(kind))
        && node.get("metadata").is_some()
    {
        let version = node.get("apiVersion").map_or("", text_of);
        if is_near_our_version(version) || has_fields_of_ours(node) {
            return Some(kind);
        }
    }
    nested_manifest(node)
}

/// Whether a text has our `apiVersion` or `kind: VipPool` outside its comment lines. That tells a
/// pool with a syntax error from the template of another program.
fn has_our_header(text: &str) -> bool {
    let is_separator = |sign: char| !sign.is_ascii_alphanumeric() && !"/.-_".contains(sign);
    for line in tree::lines(text) {
        if line.trim_start().starts_with('#') {
            continue;
        }
        let mut previous = "";
        for word in line.split(is_separator).filter(|word| !word.is_empty()) {
            if (previous.eq_ignore_ascii_case("apiVersion") && is_near_our_version(word))
                || (previous.eq_ignore_ascii_case("kind") && word.eq_ignore_ascii_case("VipPool"))
            {
                return true;
            }
            previous = word;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Loaded, SourceFile, declared, load};

    const BASE: &str = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n---\n\
                        apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: a}\n\
                        spec: {address: 10.99.0.10}\n";
    const POOL: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                        spec: {addresses: [10.99.0.100]}\n";

    fn beside_a_cluster(path: &str, text: &str) -> Loaded {
        let file = |path: &str, text: &str| SourceFile { path: path.into(), text: text.into() };
        load(&[file("base.yaml", BASE), file(path, text)])
    }

    fn codes(loaded: &Loaded) -> Vec<&'static str> {
        loaded.diagnostics.iter().map(|it| it.code.as_str()).collect()
    }

    #[test]
    fn files_of_other_programs_change_nothing() {
        let alone = beside_a_cluster("x.yaml", "# nothing\n");
        for (path, text) in [
            ("azure-pipelines.yml", "trigger: [main]\nsteps:\n- script: rendezvip validate\n"),
            ("mkdocs.yml", "site_name: rendezvip\nemoji: !!python/name:material.emoji\n"),
            ("site.yml", "- hosts: all\n  tasks:\n  - k8s_info: {kind: Node}\n"),
            ("copy.yml", "- copy:\n    content: |\n      apiVersion: rendezvip/v1\n"),
            ("roles/web/vars/main.yml", "---\n"),
            ("group_vars/all.yml", ""),
            ("secrets.yml", "$ANSIBLE_VAULT;1.1;AES256\n6231\n3366\n"),
            ("templates/job.yml", "spec:\n  inputs: {stage: {}}\n---\njob: {script: [make]}\n"),
            ("grafana.yaml", "apiVersion: 1\ndatasources: []\n"),
            ("kustomization.yaml", "kind: Kustomization\nresources: []\n"),
            ("state.yml", "{% for name in names %}\n- {{ name }}\n{% endfor %}\n"),
            (
                "db.yaml",
                "{{- if .a }}\napiVersion: postgresql.cnpg.io/v1\nkind: Cluster\n{{- end }}",
            ),
            ("capi.yaml", "apiVersion: cluster.x-k8s.io/v1beta1\nkind: Cluster\nmetadata: {}\n"),
            ("kind.yaml", "kind: Cluster\napiVersion: kind.x-k8s.io/v1alpha4\nnodes: []\n"),
            ("nodes/a.yaml", "apiVersion: v1\nkind: Node\nspec: {podCIDR: 10.0.0.0/24}\n"),
            ("pools/calico.yaml", "apiVersion: projectcalico.org/v3\nkind: IPPool\n"),
            ("list.yaml", "apiVersion: v1\nkind: List\nitems: [{kind: Node, metadata: {}}]\n"),
            ("omni.yaml", "kind: Cluster\nname: home\n---\nkind: ControlPlane\n"),
            ("patch.yaml", "metadata: {name: app}\nspec: {replicas: 2}\n"),
            ("netplan.yaml", "network: {ethernets: {eth0: {addresses: [10.0.0.1/24]}}}\n"),
            ("ceph/pools/rbd.yaml", "name: rbd\npg_num: 128\n"),
            ("todo.yaml", ""),
            ("version.yaml", "1.2.3\n"),
            ("binary.yaml", "\u{1}\0"),
            ("crds.yaml", &"description: a field\n".repeat(MAX_FILE_BYTES / 20)),
        ] {
            assert_eq!(beside_a_cluster(path, text), alone, "{path}");
            assert!(declared::read(text.as_bytes()).is_whole, "{path}");
            assert_eq!(needed_part(text.as_bytes()), b"", "{path}");
        }
    }

    #[test]
    fn damaged_manifest_is_refused() {
        for text in [
            POOL.replace("apiVersion: rendezvip/v1\n", ""),
            POOL.replace("apiVersion", "apiversion").replace("kind", "Kind"),
            POOL.replace("VipPool", "VipPol"),
            POOL.replace("apiVersion: ", "apiVersion:"),
            POOL.replace("rendezvip/v1", ""),
            POOL.replace("rendezvip/v1", "rendevip/v1").replace("]}", "}"),
            POOL.replace("10.99.0.100", "{{ .Values.vip }}"),
            format!("{{% if web %}}\n{POOL}{{% endif %}}\n"),
            format!("{POOL}---\nhealth: [https]\n"),
            format!("- {}", POOL.replace('\n', "\n  ")),
            POOL.replace(": ", ":"),
            POOL.chars().flat_map(|sign| [sign, '\0']).collect(),
            format!("{POOL}{}", " ".repeat(MAX_FILE_BYTES)),
            "kind: Cluster\nmetadata: {name: b}\n".to_owned(),
        ] {
            assert_eq!(beside_a_cluster("web.yaml", &text).desired, None, "{text}");
            assert!(is_ours(needed_part(text.as_bytes())), "{text}");
        }
    }

    /// A failed export may leave its header, so not every comment shows an intention.
    #[test]
    fn commented_out_manifest_stays_ours() {
        let commented_out = format!("# {}", POOL.replace('\n', "\n# "));
        assert!(is_ours(commented_out.as_bytes()) && !has_manifest(commented_out.as_bytes()));
        assert_eq!(codes(&beside_a_cluster("web.yaml", &commented_out)), [""; 0]);
        assert!(!is_ours(b"# Exported from NetBox for rendezvip.\n"));
    }

    /// Each of these may belong to another program, so none may refuse a commit.
    #[test]
    fn manifest_in_disguise_is_a_warning() {
        let alone = beside_a_cluster("x.yaml", "# nothing\n");
        for text in [
            format!("apiVersion: v1\nkind: List\nitems:\n- {}", POOL.replace('\n', "\n  ")),
            POOL.replace("rendezvip/v1", "metallb.io/v1beta1"),
            "apiVersion: v1\nkind: Node\nmetadata: {name: b}\nspec: {address: 10.0.0.1}\n".into(),
            "addresses: [10.99.0.100]\n".into(),
            POOL[POOL.find("metadata").unwrap()..].to_owned(),
            "\0GITCRYPT\0secret".into(),
        ] {
            let loaded = beside_a_cluster("web.yaml", &text);
            assert_eq!(codes(&loaded), ["RV0117"], "{text}");
            assert_eq!(loaded.desired, alone.desired, "{text}");
            assert!(!is_ours(text.as_bytes()), "{text}");
        }
    }
}
