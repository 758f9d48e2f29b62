//! The manifests that an installed release would have with the value `pools` of a file.

use std::path::Path;

use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::unsafe_step;
use rendezvip_agent::disk::text_file;
use rendezvip_manifest::desired::Desired;
use rendezvip_manifest::kinds::API_VERSION;
use rendezvip_manifest::{SourceFile, load};
use rendezvip_types::failure::Failure;

/// Other values could change the nodes, which this command takes as they run.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Values {
    pools: Vec<Map<String, Value>>,
}

/// Replaces the pools in the manifests `installed` by those of the file.
pub(super) fn desired(path: &Path, installed: &str) -> Result<Desired, Failure> {
    if installed.is_empty() {
        return Err(unsafe_step(
            "the release follows git",
            "run this in a clone, without --values",
        ));
    }
    let text = text_file::read(path).map_err(|error| error.to_string());
    text.and_then(|text| combine(&text, installed)).map_err(|error| {
        let help = "name a file with only the value `pools`, as `import metallb --helm` writes it";
        unsafe_step(format!("cannot use {}: {error}", path.display()), help)
    })
}

fn combine(values: &str, installed: &str) -> Result<Desired, String> {
    let values: Values = serde_yaml::from_str(values).map_err(|error| error.to_string())?;
    let mut documents = Vec::new();
    for document in serde_yaml::Deserializer::from_str(installed) {
        let document = Value::deserialize(document).map_err(|error| error.to_string())?;
        if document.is_object() && document["kind"] != "VipPool" {
            documents.push(document);
        }
    }
    documents.extend(values.pools.into_iter().map(pool_document));
    let text: String = documents.iter().map(|document| format!("---\n{document}\n")).collect();
    let loaded = load(&[SourceFile { path: "values.yaml".to_owned(), text: text.into_bytes() }]);
    loaded.desired.ok_or_else(|| {
        let errors = loaded.diagnostics.iter().filter(|diagnostic| diagnostic.is_error());
        errors.map(|error| error.message.clone()).collect::<Vec<_>>().join("; ")
    })
}

/// Divides an entry into `metadata` and `spec`, as the chart does.
fn pool_document(mut spec: Map<String, Value>) -> Value {
    let mut metadata = Map::new();
    for key in ["name", "labels", "annotations"] {
        metadata.extend(spec.remove_entry(key));
    }
    spec.entry("services").or_insert(json!({}));
    json!({"apiVersion": API_VERSION, "kind": "VipPool", "metadata": metadata, "spec": spec})
}

#[cfg(test)]
mod tests {
    use super::*;

    const INSTALLED: &str = "\n---\napiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: a}\n\
                             spec: {nodesFrom: {kubernetes: {}}}\n---\nkind: VipPool\n";

    #[test]
    fn file_replaces_the_installed_pools() {
        let desired = combine("pools: [{name: web, addresses: [10.0.0.1]}]", INSTALLED).unwrap();
        assert!(desired.has_roster() && desired.pools.len() == 1);
        assert!(desired.pools.values().all(|pool| pool.is_on_demand()));
    }

    #[test]
    fn bad_values_name_their_fault() {
        for (values, fault) in [
            ("pools: [{name: web, addresses: [10.0.0.300]}]", "10.0.0.300"),
            ("pools: []\nseatSelector: {a: b}", "seatSelector"),
            ("pools: 1", "line 1"),
        ] {
            let error = combine(values, INSTALLED).unwrap_err();
            assert!(error.contains(fault), "{error}");
        }
    }
}
