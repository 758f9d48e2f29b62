//! `rendezvip explain`: every error code and every reason in the status, as text for a terminal.

use std::collections::BTreeSet;
use std::fs;

use regex::Regex;
use rendezvip_engine::redundancy::RedundancyReason;
use rendezvip_source::problem;
use rendezvip_status::capacity::StopReason;
use rendezvip_types::note::Reason;

use crate::sections::sections;
use crate::{run, top};

/// The output of a run that succeeds.
fn printed(arguments: &[&str]) -> String {
    let shown = run(arguments);
    let stdout = shown
        .strip_prefix("exit: 0\n----- stdout -----\n")
        .unwrap_or_else(|| panic!("{arguments:?}: {shown}"));
    stdout
        .strip_suffix("----- stderr -----\n")
        .unwrap_or_else(|| panic!("{arguments:?}: {shown}"))
        .to_owned()
}

#[test]
fn explain_prints_cause_remedy_and_example() {
    insta::assert_snapshot!(printed(&["explain", "RV0211"]));
}

#[test]
fn explain_accepts_short_codes() {
    let page = printed(&["explain", "RV0215"]);
    for code in ["rv0215", "0215", "215"] {
        assert_eq!(printed(&["explain", code]), page, "{code}");
    }
}

#[test]
fn explain_lists_every_code_with_its_title() {
    let listed = printed(&["explain"]);
    let expected: Vec<String> =
        sections().iter().map(|section| section.heading.replacen(": ", "  ", 1)).collect();
    assert_eq!(listed.lines().collect::<Vec<_>>(), expected);
}

/// Each page has all parts and no markup, and fits the width of a terminal, except for the output
/// of programs.
#[test]
fn every_page_is_plain_text() {
    for section in sections() {
        let page = printed(&["explain", section.code()]);
        for part in [&*section.heading, "\n\nCause: ", "\n\nRemedy: ", "\n\nExample message:\n"] {
            assert!(page.contains(part), "{part:?} is missing:\n{page}");
        }
        for line in page.lines().filter(|line| !line.starts_with("    ")) {
            assert!(
                !["<a ", "**", "](", "```", "| ---"].iter().any(|markup| line.contains(markup)),
                "markup: {line}"
            );
            assert!(line.chars().count() <= 80, "more than 80 columns: {line}");
        }
    }
}

#[test]
fn unknown_code_gets_the_nearest_codes() {
    insta::assert_snapshot!(run(&["explain", "RV0251"]));
    assert!(run(&["explain", "nonsense"]).starts_with("exit: 64\n"));
}

/// The reasons of conditions are strings, so this collects the CamelCase literals of the modules
/// that set conditions.
fn reasons_of_conditions() -> BTreeSet<String> {
    let literal = Regex::new(r#""((?:[A-Z][a-z]+)+)""#).unwrap();
    let mut paths = Vec::from(
        ["agent", "engine", "source", "status"]
            .map(|name| top().join("reconciler").join(name).join("src")),
    );
    let mut reasons = BTreeSet::new();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = fs::read_to_string(path).unwrap();
            let code = text.split("\nmod tests {").next().unwrap();
            if code.contains("Condition::new") || code.contains("HELD") {
                reasons.extend(literal.captures_iter(code).map(|found| found[1].to_owned()));
            }
        }
    }
    // `PoolStatus`, `NodeStatus` and `ClusterState` are kinds of documents.
    reasons.retain(|word| !word.ends_with("Status") && word != "ClusterState");
    reasons
}

#[test]
fn every_reason_is_explained() {
    let mut reasons = reasons_of_conditions();
    reasons.extend(Reason::ALL.iter().map(ToString::to_string));
    reasons.extend(RedundancyReason::ALL.iter().map(ToString::to_string));
    reasons.extend(StopReason::ALL.iter().map(ToString::to_string));
    reasons.retain(|reason| problem::Code::ALL.iter().all(|code| code.reason() != reason));
    let page = fs::read_to_string(top().join("docs/reasons.md")).unwrap();
    let headings = page.lines().filter_map(|line| line.strip_prefix("### "));
    let documented: BTreeSet<String> = headings.map(str::to_owned).collect();
    let differences: Vec<_> = reasons.symmetric_difference(&documented).collect();
    assert!(differences.is_empty(), "docs/reasons.md and the source differ in {differences:?}");

    for reason in reasons {
        let text = printed(&["explain", &reason]);
        assert!(text.starts_with(&format!("{reason}\n\n")), "{text}");
        assert!(!["#", "**", "]("].iter().any(|markup| text.contains(markup)), "{text}");
    }
    for code in problem::Code::ALL {
        assert!(printed(&["explain", code.reason()]).starts_with(code.as_str()), "{code}");
        let row = format!("| `{}` | [{code}]", code.reason());
        assert!(page.contains(&row), "docs/reasons.md lacks the row {row}");
    }
}

/// The tables of `status` print states such as `unowned` in lower case.
#[test]
fn case_of_a_reason_is_ignored() {
    assert_eq!(printed(&["explain", "unowned"]), printed(&["explain", "Unowned"]));
}

#[test]
fn unknown_reason_gets_the_nearest_reasons() {
    let shown = run(&["explain", "NoQourum"]);
    assert!(shown.starts_with("exit: 64\n"), "{shown}");
    assert!(shown.contains("the nearest reasons are NoQuorum, "), "{shown}");
}
