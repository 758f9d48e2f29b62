//! Reads this host's node configuration, and changes one field in its text.

use std::path::Path;

use super::system::failure;
use crate::shared::node_client::node_file;
use crate::workstation::init::settings::unusable;
use rendezvip_agent::disk::text_file;
use rendezvip_manifest::agent_file::{AgentFile, DEFAULT_PATH, parse_agent};
use rendezvip_types::failure::Failure;
use rendezvip_types::yaml::scalar;

pub(super) fn load() -> Result<AgentFile, Failure> {
    node_file(Path::new(DEFAULT_PATH)).map_err(|_| {
        let help = "run the command on a node; `rendezvip doctor` names errors in the file";
        failure(format!("{DEFAULT_PATH} is missing or not valid"), help)
    })
}

/// The text of the file. `with_ansible` is the remedy for a host that the playbook manages.
pub(super) fn text(with_ansible: &str) -> Result<String, Failure> {
    let text = text_file::read(DEFAULT_PATH).map_err(|error| {
        failure(format!("cannot read {DEFAULT_PATH}: {error}"), "run the command on a node")
    })?;
    if text.starts_with("# Ansible managed") {
        return Err(failure(format!("Ansible manages {DEFAULT_PATH}"), with_ansible));
    }
    Ok(text)
}

/// The value of `source` for a repository with the default settings.
pub(super) fn git_source(url: &str) -> String {
    format!("{{git: {{url: {}}}}}", scalar(url))
}

pub(super) fn has_commands(text: &str) -> bool {
    value(text, "checks").is_some() || value(text, "hooks").is_some()
}

/// The text after a top-level field's colon, with its indented lines.
pub(super) fn value(text: &str, field: &str) -> Option<String> {
    let start = format!("{field}:");
    let mut lines = text.lines().filter(|line| !is_filler(line));
    let mut value = lines.find_map(|line| line.strip_prefix(&start))?.trim().to_owned();
    for line in lines.take_while(|line| line.starts_with(' ')) {
        value += &format!("\n{line}");
    }
    Some(value)
}

/// The text with this value for a top-level field. Fails if the result is not valid.
pub(super) fn with(text: &str, field: &str, value: &str) -> Result<String, Failure> {
    let start = format!("{field}:");
    let mut result = String::new();
    let mut is_in_field = false;
    for line in text.lines() {
        if line.starts_with(&start) {
            is_in_field = true;
            result += &format!("{start} {value}\n");
        } else if is_filler(line) {
            result += &format!("{line}\n");
        } else if !is_in_field || !line.starts_with(' ') {
            is_in_field = false;
            result += &format!("{line}\n");
        }
    }
    if !text.lines().any(|line| line.starts_with(&start)) {
        result += &format!("{start} {value}\n");
    }
    if let Err(errors) = parse_agent(result.as_bytes(), DEFAULT_PATH) {
        let reason = errors.first().map_or("", |error| &error.message);
        return Err(unusable(
            &format!("cannot set `{field}` in the node configuration: {reason}"),
            &format!(
                "check it with `rendezvip validate --config FILE`; `{start}` must start a line"
            ),
        ));
    }
    Ok(result)
}

fn is_filler(line: &str) -> bool {
    line.is_empty() || line.starts_with('#')
}
