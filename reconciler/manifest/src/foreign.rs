//! Tells manifests from the YAML of other programs, which shares their repository.
//!
//! A document is ours if it has our `apiVersion` or one of our kinds, even misspelt. `Cluster` and
//! `Node` are also kinds of other programs, so they are not ours under another `apiVersion`. A file
//! without such a document is skipped whole. `kinds` reads every other file, and reports each
//! document of ours that it cannot use.

use std::sync::Arc;

use super::SourceFile;
use super::diagnostic::meant;
use super::kinds::{API_VERSION, GROUP, KINDS, group_of};
use super::reader::{is_null, text_of};
use super::tree::{self, Node, Tree, Value};

/// The directory in which `init` and `import` put pools. If a failed export leaves an error message
/// in a file there, only its place shows that a pool is lost.
const POOLS_DIRECTORY: &str = "pools";

/// The required fields in the `spec` of a Node and of a VipPool.
const ADDRESS_FIELDS: [&str; 2] = ["address", "addresses"];

/// The start of a file that Ansible Vault encrypts. For YAML, such a file is one text.
const VAULT_HEADER: &str = "$ANSIBLE_VAULT;";

/// Whether a file belongs to another program, so that [`load`](super::load) skips it.
pub fn is_foreign_file(file: &SourceFile) -> bool {
    let path = Arc::from(file.path.as_str());
    let Ok(text) = tree::text(&path, &file.text) else { return false };
    is_foreign(&path, &text, &tree::read(&path, &text))
}

/// Like [`is_foreign_file`], for a file that is already parsed.
pub(super) fn is_foreign(path: &str, text: &str, tree: &Tree) -> bool {
    let roots = || tree.documents.iter().map(|document| &document.root);
    if path.rsplit('/').nth(1) == Some(POOLS_DIRECTORY) || roots().any(is_ours) {
        return false;
    }
    if tree.broken.is_some() {
        return !has_our_keys(text);
    }
    if roots().all(is_null) {
        return is_often_empty(path);
    }
    // No program is configured by a bare text, but a failed export may leave one.
    text.starts_with(VAULT_HEADER)
        || !roots().all(|root| matches!(root.value, Value::Scalar { .. }))
}

/// Whether a document is a manifest, or was meant to be one.
fn is_ours(root: &Node) -> bool {
    if nested_manifest(root).is_some() {
        return true;
    }
    let Value::Mapping(entries) = &root.value else { return false };
    let values = |name: &'static str| {
        let similar = entries.iter().filter(move |(key, _)| meant(&key.text, &[name]).is_some());
        similar.map(|(_, value)| text_of(value))
    };
    if values("apiVersion").any(is_near_our_version) || has_fields_of_ours(root) {
        return true;
    }
    if root.get("apiVersion").is_some_and(|it| !is_null(it) && !text_of(it).is_empty()) {
        return false;
    }
    values("kind").any(|kind| kind == "Agent" || meant(kind, &KINDS).is_some()) || is_remnant(root)
}

/// Whether a document without an `apiVersion` is a manifest that has lost its first or last lines.
fn is_remnant(root: &Node) -> bool {
    if root.get("kind").is_some() {
        return false;
    }
    let Some(spec) = root.get("spec") else { return root.get("apiVersion").is_some() };
    root.get("metadata").is_some() || ADDRESS_FIELDS.iter().any(|key| spec.get(key).is_some())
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

/// Whether a text that is not valid YAML has the `apiVersion`, `kind` or `spec` of a manifest.
/// That tells a pool with a syntax error from the template of another program.
fn has_our_keys(text: &str) -> bool {
    let is_separator = |sign: char| !sign.is_ascii_alphanumeric() && !"/.-_".contains(sign);
    let has_address = ADDRESS_FIELDS.iter().any(|key| text.contains(key));
    let mut has_other_version = false;
    let mut may_be_ours = false;
    for line in tree::lines(text) {
        if line.trim_start().starts_with('#') {
            continue;
        }
        may_be_ours |= line.starts_with("spec:") && has_address;
        let mut previous = "";
        for word in line.split(is_separator).filter(|word| !word.is_empty()) {
            let is_version = previous.eq_ignore_ascii_case("apiVersion");
            let is_kind = previous.eq_ignore_ascii_case("kind");
            if word == API_VERSION
                || (is_version && is_near_our_version(word))
                || (is_kind && word.eq_ignore_ascii_case("VipPool"))
            {
                return true;
            }
            has_other_version |= is_version;
            may_be_ours |= is_kind && line.starts_with(previous) && KINDS.contains(&word);
            previous = word;
        }
    }
    may_be_ours && !has_other_version
}

/// Whether Ansible or Helm expects a file at this path, even if there is nothing to say in it. Any
/// other empty file may be a manifest that a failed export has emptied.
fn is_often_empty(path: &str) -> bool {
    let parts: Vec<&str> = path.rsplit('/').collect();
    let is_in_role = matches!(
        parts[..],
        ["main.yml" | "main.yaml", "defaults" | "handlers" | "meta" | "tasks" | "vars", ..]
    );
    let is_in_inventory = parts.iter().any(|part| matches!(*part, "group_vars" | "host_vars"));
    is_in_role || is_in_inventory || matches!(parts[..], ["values.yaml" | "requirements.yml", ..])
}

#[cfg(test)]
mod tests {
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
        ] {
            assert_eq!(beside_a_cluster(path, text), alone, "{path}");
            assert!(declared::read(text.as_bytes()).is_whole, "{path}");
        }
    }

    #[test]
    fn damaged_manifest_is_refused() {
        for text in [
            POOL.replace("apiVersion: rendezvip/v1\n", ""),
            POOL.replace("apiVersion: rendezvip/v1\nkind: VipPool\n", ""),
            POOL.replace("apiVersion", "apiversion").replace("kind", "Kind"),
            POOL.replace("apiVersion: rendezvip/v1\nkind: VipPool", "kind: VipPol"),
            POOL.replace("apiVersion: ", "apiVersion:"),
            POOL.replace("rendezvip/v1", ""),
            POOL.replace("rendezvip/v1", "rendevip/v1").replace("]}", "}"),
            POOL.replace("10.99.0.100", "{{ .Values.vip }}"),
            format!("{{% if web %}}\n{POOL}{{% endif %}}\n"),
            format!("{POOL}---\nhealth: [https]\n"),
            format!("- {}", POOL.replace('\n', "\n  ")),
            "kind: Node\nmetadata: {name: b\n".to_owned(),
            POOL[POOL.find("ipPool").unwrap()..].to_owned(),
            POOL[POOL.find("spec").unwrap()..].to_owned(),
            "apiVersion:".to_owned(),
            "Internal Server Error\n".to_owned(),
            String::new(),
        ] {
            assert_eq!(beside_a_cluster("web.yaml", &text).desired, None, "{text}");
        }
        assert_eq!(codes(&beside_a_cluster("pools/web.yaml", "404: Not Found")), ["RV0110"]);
    }

    /// Earlier versions skip these documents. To read or refuse them would split a mixed cluster.
    #[test]
    fn manifest_in_disguise_is_a_warning() {
        let alone = beside_a_cluster("x.yaml", "# nothing\n");
        for text in [
            format!("apiVersion: v1\nkind: List\nitems:\n- {}", POOL.replace('\n', "\n  ")),
            POOL.replace("rendezvip/v1", "metallb.io/v1beta1"),
            "apiVersion: v1\nkind: Node\nmetadata: {name: b}\nspec: {address: 10.0.0.1}\n".into(),
        ] {
            let loaded = beside_a_cluster("web.yaml", &text);
            assert_eq!(codes(&loaded), ["RV0117"], "{text}");
            assert_eq!(loaded.desired, alone.desired, "{text}");
        }
    }
}
