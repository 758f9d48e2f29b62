//! Reports kustomize patches, also those in objects of Flux and Argo CD. The import cannot apply
//! them, so the cluster may differ from the files.

use super::Reader;
use crate::draft::Fate;
use crate::metallb::NAMESPACE;
use crate::metallb::yaml::{at, get, items, text};
use rendezvip_manifest::tree::{self, Node, Value};

/// The fields with patches.
pub(crate) const KEYS: [&str; 3] = ["patches", "patchesStrategicMerge", "patchesJson6902"];

/// The fields of a Kustomization that change names or values in all objects.
const CHANGES: [&str; 5] =
    ["namespace", "namePrefix", "nameSuffix", "replacements", "transformers"];

const REMEDY: &str = "import the output of `kustomize build` instead";

/// The kinds of objects that the import reads.
const KINDS: [&str; 7] =
    ["IPAddressPool", "AddressPool", "L2Advertisement", "MetalLB", "Service", "Node", "DaemonSet"];

/// An object that a patch changes. A field is empty if the patch does not name it.
struct Target {
    kind: String,
    name: String,
}

impl Target {
    fn new(kind: Option<&Node>, name: Option<&Node>) -> Self {
        Self {
            kind: kind.and_then(text).unwrap_or_default().to_owned(),
            name: name.and_then(text).unwrap_or_default().to_owned(),
        }
    }

    /// A strategic merge patch looks like the object that it changes.
    fn of_merge_patch(patch: &Node) -> Self {
        Self::new(get(patch, "kind"), at(patch, &["metadata", "name"]))
    }
}

impl Reader<'_> {
    /// Reports the patches that may change an imported object. Returns whether there are any.
    pub(crate) fn note_patches(&mut self, list: &Node) -> bool {
        let mut has_reported = false;
        for patch in items(Some(list)) {
            for target in targets(patch) {
                if KINDS.contains(&target.kind.as_str()) {
                    self.note_patched_object(patch, &target);
                    has_reported = true;
                }
            }
            if let Some(file) = file_with_unknown_target(patch) {
                let message = format!(
                    "the import ignores the patch in {file}; if it changes MetalLB's objects, \
                     {REMEDY}"
                );
                self.note(Fate::Lost, patch, message);
                has_reported = true;
            }
        }
        has_reported
    }

    fn note_patched_object(&mut self, patch: &Node, Target { kind, name }: &Target) {
        let object = if name.is_empty() { kind.clone() } else { format!("{kind} {name}") };
        let reason = format!("a patch changes it, and the import ignores patches; {REMEDY}");
        if kind.ends_with("AddressPool") {
            // The patch may add addresses, which no node would serve.
            self.draft.leave_out(&object, self.origin.of(patch).at(), reason);
        } else {
            self.note(Fate::Lost, patch, format!("{object}: {reason}"));
        }
    }

    /// Notes the fields of a Kustomization that change names or values in all objects.
    pub(crate) fn note_transformations(&mut self, root: &Node) {
        let version = get(root, "apiVersion").and_then(text).unwrap_or_default();
        if !version.starts_with("kustomize.config.k8s.io/") {
            return;
        }
        for field in CHANGES {
            let Some(value) = get(root, field) else { continue };
            // The import assumes MetalLB's default namespace anyway.
            if text(value) == Some(NAMESPACE) {
                continue;
            }
            let message = format!("{field} of the Kustomization: the import ignores it; {REMEDY}");
            self.note(Fate::Lost, value, message);
        }
    }
}

/// The objects that an entry of a patch list names.
fn targets(entry: &Node) -> Vec<Target> {
    if let Some(target) = get(entry, "target") {
        return vec![Target::new(get(target, "kind"), get(target, "name"))];
    }
    let patch = get(entry, "patch").unwrap_or(entry);
    // A patch is either a mapping, or a string with YAML documents.
    let Value::Scalar { text: yaml, .. } = &patch.value else {
        return vec![Target::of_merge_patch(patch)];
    };
    let documents = tree::read(&"".into(), yaml).documents;
    documents.iter().map(|document| Target::of_merge_patch(&document.root)).collect()
}

/// The path of an entry that refers to a patch file, and has no `target`.
fn file_with_unknown_target(entry: &Node) -> Option<&str> {
    if get(entry, "target").is_some() {
        return None;
    }
    match text(entry) {
        Some(inline_patch) if inline_patch.contains('\n') => None,
        Some(path) => Some(path),
        None => text(get(entry, "path")?),
    }
}
