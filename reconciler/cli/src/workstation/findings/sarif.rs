//! Findings as SARIF 2.1.0, which code scanning tools take.
//!
//! Source: OASIS, "Static Analysis Results Interchange Format (SARIF) Version 2.1.0".

use std::collections::BTreeSet;
use std::fmt::Write as _;

use serde_json::json;

use super::Report;
use crate::anywhere::explain::MANUAL;
use rendezvip_manifest::diagnostic::Code;

const SCHEMA: &str = "https://json.schemastore.org/sarif-2.1.0.json";
/// The manual as the packages install it. SARIF requires absolute URIs.
const DOCS: &str = "file:///usr/share/doc/rendezvip/";

/// A path as a relative URI (RFC 3986, 2.3 and 3.3).
fn uri(path: &str) -> String {
    path.bytes().fold(String::new(), |mut uri, byte| {
        if byte.is_ascii_alphanumeric() || b"-._~/".contains(&byte) {
            uri.push(char::from(byte));
        } else {
            let _ = write!(uri, "%{byte:02X}");
        }
        uri
    })
}

/// The anchor of a code's section in the manual, built from the heading as forges do.
fn anchor(code: Code) -> String {
    let mut heading = format!("{code}: {}", code.title()).to_lowercase();
    heading.retain(|sign| sign.is_alphanumeric() || sign == ' ' || sign == '-');
    heading.replace(' ', "-")
}

/// Replaces each link with its text, because the manual has no address on the web.
fn without_links(markdown: &str) -> String {
    let mut text = String::new();
    let mut rest = markdown;
    while let Some((start, end)) = rest.split_once("](")
        && let Some((before, label)) = start.rsplit_once('[')
        && let Some((_, after)) = end.split_once(')')
    {
        text += before;
        text += label;
        rest = after;
    }
    text + rest
}

/// The `Cause` or the `Remedy` in a code's section of the manual.
fn explanation(code: Code, part: &str) -> String {
    let section = MANUAL
        .split("\n## ")
        .find(|section| section.starts_with(code.as_str()))
        .unwrap_or_default();
    let (_, text) = section.split_once(&format!("**{part}:** ")).unwrap_or_default();
    let paragraph = text.split("\n\n").next().unwrap_or_default();
    without_links(&paragraph.replace('\n', " "))
}

/// Lists only the rules that occur. GitHub requires a full description and a help text for each.
/// Columns count characters (3.14.17).
pub(super) fn render(report: &Report<'_>) -> String {
    let codes: BTreeSet<Code> = report.diagnostics.iter().map(|d| d.code).collect();
    let rules: Vec<_> = codes
        .iter()
        .map(|code| {
            let remedy = explanation(*code, "Remedy");
            json!({
                "id": code.as_str(),
                "shortDescription": { "text": code.title() },
                "fullDescription": { "text": explanation(*code, "Cause") },
                "help": { "text": remedy, "markdown": remedy },
                "helpUri": format!("{DOCS}errors.md#{}", anchor(*code)),
                "defaultConfiguration": { "level": code.severity().as_str() },
            })
        })
        .collect();
    let results: Vec<_> = report
        .diagnostics
        .iter()
        .map(|d| {
            let help = d.help.as_deref().map(|help| format!("\nhelp: {help}")).unwrap_or_default();
            let span = d.place.span;
            json!({
                "ruleId": d.code.as_str(),
                "ruleIndex": codes.iter().position(|code| *code == d.code),
                "level": d.severity.as_str(),
                "message": { "text": format!("{}{help}", d.full_message()) },
                "locations": [{ "physicalLocation": {
                    "artifactLocation": { "uri": uri(&d.place.file) },
                    "region": {
                        "startLine": span.start.line,
                        "startColumn": span.start.column,
                        "endLine": span.end.line,
                        "endColumn": span.end.column,
                    },
                }}],
            })
        })
        .collect();
    let log = json!({
        "$schema": SCHEMA,
        "version": "2.1.0",
        "runs": [{
            "tool": { "driver": {
                "name": "rendezvip",
                "version": env!("CARGO_PKG_VERSION"),
                "informationUri": format!("{DOCS}README.md"),
                "rules": rules,
            }},
            "columnKind": "unicodeCodePoints",
            "results": results,
        }],
    });
    format!("{log:#}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_rule_has_cause_and_remedy() {
        for code in Code::ALL {
            for part in ["Cause", "Remedy"] {
                assert!(
                    !explanation(*code, part).is_empty(),
                    "docs/errors.md has no {part} for {code}"
                );
            }
        }
    }
}
