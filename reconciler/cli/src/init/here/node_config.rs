//! Changes the source in the text of a node configuration, and keeps all other lines.

use crate::init::settings::unusable;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::agent_file::{DEFAULT_PATH, parse_agent};

/// The text with this value for `source`. Fails if the result is not valid.
pub fn with_source(text: &str, source: &str) -> Result<String, Failure> {
    let mut result = String::new();
    let mut is_in_source = false;
    for line in text.lines() {
        if line.starts_with("source:") {
            is_in_source = true;
            result += &format!("source: {source}\n");
        } else if line.is_empty() || line.starts_with('#') {
            result += &format!("{line}\n");
        } else if !is_in_source || !line.starts_with(' ') {
            is_in_source = false;
            result += &format!("{line}\n");
        }
    }
    if !text.lines().any(|line| line.starts_with("source:")) {
        result += &format!("source: {source}\n");
    }
    if let Err(errors) = parse_agent(result.as_bytes(), DEFAULT_PATH) {
        let reason = errors.first().map_or("", |error| &error.message);
        return Err(unusable(
            &format!("cannot set `source` in the node configuration: {reason}"),
            "check the file with `rendezvip validate --config FILE`; `source:` must start a line",
        ));
    }
    Ok(result)
}
