//! Documents that parse, but not as their author meant them.

use super::yaml::{Origin, at};
use crate::draft::{Draft, Fate};
use rendezvip_manifest::diagnostic::{Code, Diagnostic};
use rendezvip_manifest::tree::{Document, Value};
use rendezvip_types::failure::Failure;

/// The refusal of a template.
pub(crate) fn template(path: &str, reason: &str) -> Failure {
    let help = "import what the template makes, as `helm template` or `kustomize build` print it";
    Failure::new("RV0650", format!("{path} is a template: {reason}"), help)
}

/// The parser's remarks, except those on the line of `metadata.namespace`. The import needs no
/// namespace, which is often the only templated field in the objects of a chart.
fn remarks(document: &Document) -> impl Iterator<Item = &Diagnostic> {
    let namespace_line =
        at(&document.root, &["metadata", "namespace"]).map(|node| node.span.start.line);
    document
        .remarks
        .iter()
        .filter(move |remark| Some(remark.place.span.start.line) != namespace_line)
}

/// Refuses templates, and objects that follow each other without `---`.
pub(crate) fn refuse(path: &str, text: &str, document: &Document) -> Result<(), Failure> {
    // YAML reads `{{ name }}` as a mapping whose key is another mapping.
    let odd_key = remarks(document).find(|remark| remark.code == Code::OddKey);
    if text.contains("{{")
        && let Some(remark) = odd_key
    {
        let line = remark.place.span.start.line;
        return Err(template(path, &format!("line {line} has a placeholder in place of a value")));
    }
    let Value::Mapping(entries) = &document.root.value else { return Ok(()) };
    let Some((second, _)) = entries.iter().filter(|(key, _)| key.text == "kind").nth(1) else {
        return Ok(());
    };
    let message = format!(
        "{path}:{}: a second object begins without `---` before it",
        second.span.start.line
    );
    Err(Failure::new(
        "RV0650",
        message,
        "write each output of `kubectl` into its own file, and name all of them",
    ))
}

/// Notes duplicate keys, and keys that are not words.
pub(crate) fn note(document: &Document, origin: &Origin, draft: &mut Draft) {
    for remark in remarks(document) {
        let Diagnostic { code, place, .. } = remark;
        let remedy = match code {
            Code::DuplicateKey => "the import reads the first one; remove one of them",
            Code::OddKey => "if this is a template, import what it makes",
            _ => continue,
        };
        let line = origin.offset + place.span.start.line;
        draft.note(
            Fate::Lost,
            (&origin.file, line),
            format!("{}; {remedy}", remark.full_message()),
        );
    }
}
