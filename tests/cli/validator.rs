//! Validates values against the files in `schemas/`. The network tests use this file too.

use std::path::Path;

use regex::Regex;
use serde_json::{Value, json};

/// Validates a value for the keywords that our schemas use. An unknown keyword fails, so that none
/// is ignored. CI also runs an independent validator.
#[expect(clippy::too_many_lines, reason = "one arm for each keyword")]
fn check(root: &Value, schema: &Value, value: &Value, path: &str, problems: &mut Vec<String>) {
    let Value::Object(keywords) = schema else { panic!("{path}: {schema} is no schema") };
    let mut problem = |what: String| problems.push(format!("{path}: {what}"));
    let passes = |schema: &Value| {
        let mut inner = Vec::new();
        check(root, schema, value, path, &mut inner);
        inner
    };
    for (keyword, rule) in keywords {
        match keyword.as_str() {
            "$schema" | "$defs" | "title" | "description" | "default" | "format" | "then"
            | "else" => {}
            "$ref" => {
                let pointer =
                    rule.as_str().and_then(|r| r.strip_prefix('#')).expect("a local reference");
                passes(root.pointer(pointer).expect("it is defined"))
                    .into_iter()
                    .for_each(&mut problem);
            }
            "type" => {
                let name = match value {
                    Value::Null => "null",
                    Value::Bool(_) => "boolean",
                    Value::Number(_) => "integer",
                    Value::String(_) => "string",
                    Value::Array(_) => "array",
                    Value::Object(_) => "object",
                };
                if rule != name
                    && !rule.as_array().is_some_and(|names| names.contains(&json!(name)))
                {
                    problem(format!("{name} is not {rule}"));
                }
            }
            "const" if value != rule => problem(format!("{value} is not {rule}")),
            "const" => {}
            "enum" if !rule.as_array().expect("a list").contains(value) => {
                problem(format!("{value} is not of {rule}"))
            }
            "enum" => {}
            "pattern" => {
                let pattern = Regex::new(rule.as_str().expect("a text")).expect("a pattern");
                if value.as_str().is_some_and(|text| !pattern.is_match(text)) {
                    problem(format!("{value} does not match {rule}"));
                }
            }
            "minimum" | "maximum" => {
                let (bound, value) =
                    (rule.as_i64().expect("a number"), value.as_i64().unwrap_or_default());
                if (keyword == "minimum" && value < bound)
                    || (keyword == "maximum" && value > bound)
                {
                    problem(format!("{value} is out of bounds"));
                }
            }
            "minItems" | "minProperties" | "maxProperties" | "minLength" | "maxLength" => {
                let size = match value {
                    Value::Array(items) => items.len(),
                    Value::Object(keys) => keys.len(),
                    Value::String(text) => text.chars().count(),
                    _ => continue,
                };
                let bound = rule.as_u64().expect("a number") as usize;
                if (keyword.starts_with("min") && size < bound)
                    || (keyword.starts_with("max") && size > bound)
                {
                    problem(format!("its size {size} is out of bounds"));
                }
            }
            "uniqueItems" => {
                let items = value.as_array().map(Vec::as_slice).unwrap_or_default();
                if items.iter().enumerate().any(|(index, item)| items[..index].contains(item)) {
                    problem("an item twice".into());
                }
            }
            "required" => {
                for key in rule.as_array().expect("a list").iter().filter_map(Value::as_str) {
                    if value.as_object().is_some_and(|keys| !keys.contains_key(key)) {
                        problem(format!("no {key}"));
                    }
                }
            }
            "properties" | "additionalProperties" | "items" => {}
            "allOf" => {
                for schema in rule.as_array().expect("a list") {
                    passes(schema).into_iter().for_each(&mut problem);
                }
            }
            "anyOf" | "oneOf" => {
                let fit = rule
                    .as_array()
                    .expect("a list")
                    .iter()
                    .filter(|schema| passes(schema).is_empty())
                    .count();
                if fit == 0 || (keyword == "oneOf" && fit > 1) {
                    problem(format!("{fit} of {keyword} fit {value}"));
                }
            }
            "if" => {
                let branch = keywords.get(if passes(rule).is_empty() { "then" } else { "else" });
                branch.into_iter().flat_map(passes).for_each(&mut problem);
            }
            "not" if passes(rule).is_empty() => problem(format!("{value} is {rule}")),
            "not" => {}
            other => panic!("keyword `{other}` is not known to this test"),
        }
    }
    match value {
        Value::Object(keys) => {
            for (key, value) in keys {
                let path = format!("{path}/{key}");
                if let Some(schema) =
                    keywords.get("properties").and_then(|properties| properties.get(key))
                {
                    check(root, schema, value, &path, problems);
                } else {
                    match keywords.get("additionalProperties") {
                        Some(Value::Bool(false)) => problems.push(format!("{path}: unknown key")),
                        Some(schema) => check(root, schema, value, &path, problems),
                        None => {}
                    }
                }
            }
        }
        Value::Array(items) => {
            for (index, item) in items.iter().enumerate() {
                if let Some(schema) = keywords.get("items") {
                    check(root, schema, item, &format!("{path}/{index}"), problems);
                }
            }
        }
        _ => {}
    }
}

pub(super) fn problems(schema: &str, value: &Value) -> Vec<String> {
    let schemas = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../schemas");
    let text = std::fs::read_to_string(schemas.join(schema)).expect("it is checked in");
    let schema: Value = serde_json::from_str(&text).expect("it is JSON");
    let mut problems = Vec::new();
    check(&schema, &schema, value, "", &mut problems);
    problems
}

/// Panics unless a YAML file of the status matches its schema. Other files pass.
pub(super) fn assert_status_file(path: &str, text: &str) {
    if path.ends_with(".yaml") {
        let document = serde_yaml::from_str(text).expect("it is YAML");
        assert_eq!(problems("status.json", &document), [""; 0], "{path}:\n{text}");
    }
}
