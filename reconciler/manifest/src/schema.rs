//! JSON Schemas of the files that users write, for editors and for pipelines.
//!
//! In: the tables of fields. Out: a schema per kind, and one that switches on `kind`.
//! Not here: reading files (`kinds`, `agent_file`), which is stricter: a schema knows one document
//! alone, and no arithmetic. What a schema refuses, `validate` refuses, unless the file belongs to
//! another program. A test holds every example against both.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::agent_file;
use super::check;
use super::field::{Absent, Field, Form, Pattern, below, is_required, join, keys, pattern, words};
use super::kinds::{API_VERSION, STATUS_KINDS, cluster, node, vip_pool};
use super::selector::Operator;

const DIALECT: &str = "https://json-schema.org/draft/2020-12/schema";

/// A kind that has a schema.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// `kind: Cluster`.
    Cluster,
    /// `kind: Node`.
    Node,
    /// `kind: VipPool`.
    VipPool,
    /// `kind: Agent`.
    Agent,
}

impl Kind {
    /// Every kind.
    pub(crate) const ALL: [Self; 4] = [Self::Cluster, Self::Node, Self::VipPool, Self::Agent];

    /// The kind as files write it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Node => "Node",
            Self::VipPool => "VipPool",
            Self::Agent => "Agent",
        }
    }

    const fn description(self) -> &'static str {
        match self {
            Self::Cluster => "The settings of the cluster: one per repository.",
            Self::Node => "A machine that votes and may own VIPs.",
            Self::VipPool => "Virtual IP addresses that move between nodes.",
            Self::Agent => "The node configuration: /etc/rendezvip/node.yaml, never in git.",
        }
    }

    /// The table of its fields.
    pub fn fields(self) -> Vec<&'static Field> {
        match self {
            Self::Cluster => cluster::FIELDS.iter().map(|row| &row.field).collect(),
            Self::Node => node::FIELDS.iter().map(|row| &row.field).collect(),
            Self::VipPool => vip_pool::FIELDS.iter().map(|row| &row.field).collect(),
            Self::Agent => agent_file::fields::FIELDS.iter().map(|row| &row.field).collect(),
        }
    }
}

/// Every schema by the name of its file in `schemas/`.
pub fn files() -> BTreeMap<String, Value> {
    let mut files: BTreeMap<String, Value> = Kind::ALL
        .into_iter()
        .map(|kind| (format!("{}.json", kind.as_str().to_lowercase()), of(kind)))
        .collect();
    files.insert("manifest.json".into(), of_any_kind());
    files
}

/// The schema of one kind.
pub fn of(kind: Kind) -> Value {
    let mut schema = document(kind);
    schema["$schema"] = json!(DIALECT);
    schema
}

/// One schema for every kind; it looks at `kind` first, so that an editor's complaints are about
/// that kind alone.
pub fn of_any_kind() -> Value {
    // The schema also accepts what the reader skips: generated documents, those of other groups,
    // and empty ones.
    let generated = STATUS_KINDS.into_iter().chain(["PlacementLock"]);
    let names: Vec<&str> = Kind::ALL.into_iter().map(Kind::as_str).chain(generated).collect();
    let branch = |kind: Kind| json!({ "if": { "properties": { "kind": { "const": kind.as_str() } } }, "then": document(kind) });
    json!({
        "$schema": DIALECT,
        "title": "rendezvip",
        "description": "Any document that rendezvip reads, or leaves alone.",
        "type": ["object", "null"],
        "if": {
            "required": ["apiVersion"],
            "properties": { "apiVersion": { "type": "string", "minLength": 1, "not": { "pattern": "^rendezvip(/|$)" } } },
        },
        "else": {
            "properties": { "kind": { "enum": names } },
            "required": ["apiVersion", "kind"],
            "allOf": Kind::ALL.map(branch),
        },
    })
}

fn document(kind: Kind) -> Value {
    let mut schema = mapping(&kind.fields(), "");
    schema["title"] = json!(kind.as_str());
    schema["description"] = json!(kind.description());
    for (key, value) in [("apiVersion", API_VERSION), ("kind", kind.as_str())] {
        schema["properties"][key] = json!({ "type": "string", "const": value });
        if let Some(required) = schema["required"].as_array_mut() {
            required.push(json!(key));
        }
    }
    schema
}

/// The mapping at a path, with all that is below it.
fn mapping(fields: &[&Field], path: &str) -> Value {
    let mut properties = Map::new();
    let mut required = Vec::new();
    for key in keys(fields.iter().copied(), path) {
        let path = join(path, key);
        if is_required(fields.iter().copied(), &path) {
            required.push(key);
        }
        properties.insert(key.to_owned(), value(fields, &path));
    }
    match properties.remove("*") {
        Some(each) => json!({ "type": "object", "additionalProperties": each }),
        None => json!({
            "type": "object", "additionalProperties": false, "properties": properties, "required": required,
        }),
    }
}

/// The value at a path.
fn value(fields: &[&Field], path: &str) -> Value {
    let has_keys = fields.iter().any(|field| below(field.path, path).is_some());
    let Some(field) = fields.iter().find(|field| field.path == path) else {
        return mapping(fields, path);
    };
    let mut schema = match field.form {
        Form::Mapping => mapping(fields, path),
        Form::OneOf(choices) => {
            let mut schema = mapping(fields, path);
            schema["oneOf"] = choices.iter().map(|key| json!({ "required": [key] })).collect();
            schema
        }
        // A word in place of the mapping.
        form if has_keys => json!({ "anyOf": [scalar(form), mapping(fields, path)] }),
        form => scalar(form),
    };
    // Any scalar is an argument of a command.
    if path == "checks.*.exec" {
        schema["items"]["type"] = json!(["string", "number", "boolean", "null"]);
    }
    match field.absent {
        // The defaults of a mapping belong to its keys.
        Absent::Value(text) if text.starts_with('{') => {}
        Absent::Value(text) => schema["default"] = written(field.form, text),
        Absent::Null(_) => {
            schema["default"] = Value::Null;
            schema["type"] = json!([schema["type"], "null"]);
        }
        Absent::Required | Absent::Means(_) => {}
    }
    schema["description"] = json!(without_links(field.meaning));
    schema
}

/// Text of the manual without its links, which lead nowhere from an editor.
fn without_links(text: &str) -> String {
    let mut plain = String::new();
    let mut rest = text;
    while let Some((before, link)) = rest.split_once('[')
        && let Some((label, target)) = link.split_once("](")
        && let Some((_, after)) = target.split_once(')')
    {
        plain.extend([before, label]);
        rest = after;
    }
    plain + rest
}

/// A value as a file has it, as JSON.
fn written(form: Form, text: &str) -> Value {
    match form {
        Form::Boolean | Form::Integer(..) => serde_json::from_str(text).unwrap_or_default(),
        _ => json!(text),
    }
}

fn scalar(form: Form) -> Value {
    let list = |pattern| json!({ "type": "array", "items": text(pattern) });
    match form {
        Form::Mapping | Form::OneOf(_) => json!({ "type": "object" }),
        Form::Text(pattern) => text(pattern),
        Form::Words(words) => {
            let word = |(word, meaning)| json!({ "const": word, "description": meaning });
            json!({ "type": "string", "oneOf": words().into_iter().map(word).collect::<Vec<_>>() })
        }
        Form::Boolean => json!({ "type": "boolean" }),
        Form::Integer(low, high) => json!({ "type": "integer", "minimum": low, "maximum": high }),
        Form::Integers(low, high) => {
            json!({ "type": "array", "items": scalar(Form::Integer(low, high)) })
        }
        Form::List(pattern) => list(pattern),
        Form::Some(pattern) => {
            let mut schema = list(pattern);
            schema["minItems"] = json!(1);
            schema
        }
        Form::Set(pattern) => {
            let mut schema = list(pattern);
            schema["uniqueItems"] = json!(true);
            schema
        }
        Form::Several(pattern) => json!({ "anyOf": [text(pattern), scalar(Form::Some(pattern))] }),
        Form::Checks => {
            let declared = json!({
                "type": "object", "additionalProperties": false, "properties": declared_check(),
                "oneOf": [{ "required": ["tcp"] }, { "required": ["http"] }, { "required": ["nextHop"] }],
            });
            json!({ "type": "array", "uniqueItems": true, "items": { "anyOf": [text(&pattern::NAME), declared] } })
        }
        Form::Selectors => json!({ "type": "array", "minItems": 1, "items": selector() }),
        Form::Map(pattern) => json!({ "type": "object", "additionalProperties": text(pattern) }),
        Form::MapToSeveral(pattern) => {
            json!({ "type": "object", "additionalProperties": { "anyOf": [text(pattern), list(pattern)] } })
        }
    }
}

fn selector() -> Value {
    let expression = json!({
        "type": "object", "additionalProperties": false, "required": ["key", "operator"],
        "properties": {
            "key": text(&pattern::TEXT),
            "operator": scalar(Form::Words(words::<Operator>)),
            "values": scalar(Form::List(&pattern::LABEL)),
        },
    });
    json!({
        "type": "object", "additionalProperties": false, "minProperties": 1,
        "properties": {
            "matchLabels": scalar(Form::Map(&pattern::LABEL)),
            "matchExpressions": { "type": "array", "items": expression },
        },
    })
}

/// The fields of a check in the repository: some of those in a node configuration, and another
/// host.
fn declared_check() -> Map<String, Value> {
    let fields = Kind::Agent.fields();
    let mut properties = Map::new();
    for key in check::OF_REPOSITORY {
        let mut schema = value(&fields, &join("checks.*", key));
        if let Some(pattern) =
            schema["pattern"].as_str().filter(|pattern| pattern.contains("localhost"))
        {
            schema["pattern"] = json!(pattern.replace("localhost", "localhost|node"));
        }
        properties.insert(key.to_owned(), schema);
    }
    properties
}

fn text(pattern: &Pattern) -> Value {
    if pattern.regex.is_empty() {
        return json!({ "type": "string" });
    }
    json!({ "type": "string", "pattern": pattern.regex })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_become_plain_text() {
        assert_eq!(without_links("See [a `b`](c.md#d), and [e](f)."), "See a `b`, and e.");
        assert_eq!(without_links("No link."), "No link.");
    }
}
