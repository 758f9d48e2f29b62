//! Patches of kustomize, which change objects after they were read.
//!
//! In: the patches of a Kustomization, or of an object of Flux or Argo CD. Out: a note for each
//! that changes an object of interest. Not here: their effect, which only kustomize knows.

use super::Reader;
use crate::draft::Fate;
use crate::metallb::NAMESPACE;
use crate::metallb::yaml::{at, get, items, text};
use rendezvip_core::manifest::tree::{self, Node, Value};

/// The fields with patches.
pub const KEYS: [&str; 3] = ["patches", "patchesStrategicMerge", "patchesJson6902"];

/// The fields of a Kustomization that change names or values in all objects.
const CHANGES: [&str; 5] =
    ["namespace", "namePrefix", "nameSuffix", "replacements", "transformers"];

const REMEDY: &str = "import the output of `kustomize build` instead";

/// The kinds of objects that the import reads.
const KINDS: [&str; 7] =
    ["IPAddressPool", "AddressPool", "L2Advertisement", "MetalLB", "Service", "Node", "DaemonSet"];

impl Reader<'_> {
    /// Notes each patch of an object that the import reads. Returns whether there is one.
    pub fn patches(&mut self, list: &Node) -> bool {
        let mut found = false;
        for patch in items(Some(list)) {
            for (kind, name) in targets(patch) {
                if !KINDS.contains(&kind.as_str()) {
                    continue;
                }
                found = true;
                let target = format!("{kind} {name}").trim_end().to_owned();
                let reason =
                    format!("a patch changes it, and the import ignores patches; {REMEDY}");
                let (file, line) = self.origin.of(patch);
                match kind.ends_with("AddressPool") {
                    true => self.draft.leave_out(&target, (&file, line), reason),
                    false => {
                        self.draft.note(Fate::Lost, (&file, line), format!("{target}: {reason}"))
                    }
                }
            }
            let file = text(patch).filter(|text| !text.contains('\n'));
            let file = file
                .or_else(|| text(get(patch, "path")?).filter(|_| get(patch, "target").is_none()));
            if let Some(file) = file {
                found = true;
                let message = format!(
                    "the import ignores the patch in {file}; if it changes MetalLB's objects, {REMEDY}"
                );
                self.note(Fate::Lost, patch, message);
            }
        }
        found
    }

    /// Notes the fields of a Kustomization that change names or values in all objects.
    pub fn renamed(&mut self, root: &Node) {
        let is_kustomize = |version: &str| version.starts_with("kustomize.config.k8s.io/");
        if !get(root, "apiVersion").and_then(text).is_some_and(is_kustomize) {
            return;
        }
        for field in CHANGES {
            let Some(node) = get(root, field).filter(|node| text(node) != Some(NAMESPACE)) else {
                continue;
            };
            self.note(
                Fate::Lost,
                node,
                format!("{field} of the Kustomization: the import ignores it; {REMEDY}"),
            );
        }
    }
}

/// The kinds and names of the objects that a patch changes, as far as it tells.
fn targets(patch: &Node) -> Vec<(String, String)> {
    let word = |node: Option<&Node>| node.and_then(text).unwrap_or_default().to_owned();
    let named =
        |object: &Node| (word(get(object, "kind")), word(at(object, &["metadata", "name"])));
    if let Some(target) = get(patch, "target") {
        return vec![(word(get(target, "kind")), word(get(target, "name")))];
    }
    match get(patch, "patch").unwrap_or(patch) {
        Node { value: Value::Scalar { text, .. }, .. } => tree::read(&"".into(), text)
            .documents
            .iter()
            .map(|document| named(&document.root))
            .collect(),
        object => vec![named(object)],
    }
}
