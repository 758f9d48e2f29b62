//! `rendezvip explain`: every page of the manual of errors, as text for a terminal.

use crate::run;
use crate::sections::sections;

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
        for part in [&*section.heading, "\n\nCause: ", "\n\nRemedy: ", "\n\nExample:\n"] {
            assert!(page.contains(part), "{part:?} is missing:\n{page}");
        }
        for line in page.lines().filter(|line| !line.starts_with("    ")) {
            assert!(
                !["<a ", "**", "](", "```"].iter().any(|markup| line.contains(markup)),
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
