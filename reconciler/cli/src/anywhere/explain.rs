//! `rendezvip explain`: prints the manual's section on an error code, or on a reason in the status.
//! The binary contains both pages, so the command works without a browser.

use std::fmt::Write as _;

use clap::Args;

use crate::shared::exit::Exit;
use crate::terminal;
use rendezvip_source::problem;
use rendezvip_types::columns::wrap;
use rendezvip_types::failure::Failure;

/// The page with a section for each code.
pub(crate) const MANUAL: &str = include_str!("../../../../docs/errors.md");

/// The page with a section for each reason that has no error code.
const REASONS: &str = include_str!("../../../../docs/reasons.md");

/// Lines of prose are no longer than this: a terminal of 80 columns shows them whole.
const WIDTH: usize = 80;

/// Number of codes or reasons that are suggested in place of an unknown one.
const SUGGESTIONS: usize = 3;

/// Explain an error code or a reason in the status, with its remedy
#[derive(Debug, Args)]
pub(crate) struct Explain {
    /// A code such as RV0215 or 215, or a reason such as NoQuorum; without it, all codes are listed
    #[arg(value_name = "CODE|REASON")]
    code: Option<String>,
}

/// One section of the manual.
struct Page {
    code: &'static str,
    title: &'static str,
    /// Markdown below the heading.
    body: &'static str,
}

/// Runs the command.
pub(crate) fn run(args: &Explain) -> Exit {
    let Some(asked) = &args.code else {
        terminal::print(&list());
        return Exit::Fine;
    };
    match explanation(asked.trim()) {
        Some(text) => {
            terminal::print(&text);
            Exit::Fine
        }
        None => {
            eprintln!("{}", unknown(asked.trim()));
            Exit::Usage
        }
    }
}

fn explanation(asked: &str) -> Option<String> {
    if let Some((reason, body)) = reasons().find(|(reason, _)| reason.eq_ignore_ascii_case(asked)) {
        return Some(text(reason, body));
    }
    let code = match problem::Code::ALL.iter().find(|it| it.reason().eq_ignore_ascii_case(asked)) {
        Some(code) => code.to_string(),
        None => canonical(asked),
    };
    let page = pages().find(|page| page.code == code)?;
    Some(text(&format!("{}: {}", page.code, page.title), page.body))
}

fn unknown(asked: &str) -> Failure {
    if asked.contains(|letter: char| letter.is_ascii_digit()) {
        let help = format!(
            "the nearest codes are {}; `rendezvip explain` lists all of them",
            nearest_codes(&canonical(asked)).join(", ")
        );
        return Failure::new("RV0670", format!("there is no error code `{asked}`"), help);
    }
    let help = format!("the nearest reasons are {}", nearest_reasons(asked).join(", "));
    Failure::new("RV0670", format!("the status has no reason `{asked}`"), help)
}

/// Each reason in [`REASONS`], with the Markdown below its heading.
fn reasons() -> impl Iterator<Item = (&'static str, &'static str)> {
    REASONS
        .split("\n## ")
        .flat_map(|group| group.split("\n### ").skip(1))
        .filter_map(|section| section.split_once('\n'))
}

fn pages() -> impl Iterator<Item = Page> {
    MANUAL.split("\n## ").filter_map(|section| {
        let (heading, body) = section.split_once('\n')?;
        let (code, title) = heading.split_once(": ")?;
        code.starts_with("RV").then_some(Page { code, title, body })
    })
}

fn list() -> String {
    pages().fold(String::new(), |mut list, page| {
        let _ = writeln!(list, "{}  {}", page.code, page.title);
        list
    })
}

/// `rv0215`, `215` and `RV0215` name one code.
fn canonical(asked: &str) -> String {
    let upper = asked.to_uppercase();
    let digits = upper.strip_prefix("RV").unwrap_or(&upper);
    format!("RV{digits:0>4}")
}

/// The codes that are the fewest typing errors away, the nearest number first.
fn nearest_codes(wanted: &str) -> Vec<&'static str> {
    let number = |code: &str| code.trim_start_matches("RV").parse::<u32>().unwrap_or_default();
    let mut codes: Vec<&str> = pages().map(|page| page.code).collect();
    codes.sort_by_key(|code| {
        (strsim::osa_distance(wanted, code), number(wanted).abs_diff(number(code)))
    });
    codes.truncate(SUGGESTIONS);
    codes
}

/// The reasons that are the fewest typing errors away.
fn nearest_reasons(asked: &str) -> Vec<&'static str> {
    let asked = asked.to_lowercase();
    let mut names: Vec<&str> = reasons().map(|(reason, _)| reason).collect();
    names.extend(problem::Code::ALL.iter().map(|code| code.reason()));
    names.sort_by_cached_key(|name| strsim::osa_distance(&asked, &name.to_lowercase()));
    names.truncate(SUGGESTIONS);
    names
}

/// A section as plain text: prose in lines of `WIDTH`, code indented.
fn text(heading: &str, body: &str) -> String {
    let mut out = format!("{heading}\n");
    let mut paragraph = String::new();
    let mut in_code = false;
    // The anchor of the next section follows the last block, and an empty line ends the last
    // paragraph.
    let lines = body.lines().filter(|line| !line.starts_with("<a id=")).chain([""]);
    for line in lines {
        if line.starts_with("```") {
            in_code = !in_code;
            if in_code {
                out.push_str("\nExample message:\n");
            }
        } else if in_code {
            out.push_str(format!("    {line}").trim_end());
            out.push('\n');
        } else if !line.is_empty() {
            let _ = writeln!(paragraph, "{line}");
        } else if paragraph.starts_with('|') {
            out.push_str(&table(&without_markup(&std::mem::take(&mut paragraph))));
        } else if !paragraph.is_empty() {
            out.push_str(&wrapped(&without_markup(&std::mem::take(&mut paragraph))));
        }
    }
    out
}

/// A Markdown table as one paragraph for each row. Each cell follows the title of its column.
fn table(markdown: &str) -> String {
    let mut rows = markdown.lines().map(|row| row.trim_matches('|').split('|').map(str::trim));
    let titles: Vec<&str> = rows.next().into_iter().flatten().collect();
    let mut out = String::new();
    // The row after the titles has only dashes.
    for row in rows.skip(1) {
        out.push('\n');
        for (title, cell) in titles.iter().zip(row) {
            out.push_str(wrapped(&format!("{title}: {cell}")).trim_start());
        }
    }
    out
}

/// A paragraph behind an empty line, in lines of at most `WIDTH` where its words allow.
fn wrapped(paragraph: &str) -> String {
    format!("\n{}\n", wrap(paragraph, WIDTH).join("\n"))
}

/// Links become their text, and bold text becomes plain.
fn without_markup(markdown: &str) -> String {
    let mut out = String::new();
    let mut rest = markdown;
    while let Some((before, after)) = rest.split_once("](") {
        let (text, link) = before.rsplit_once('[').unwrap_or(("", before));
        out.push_str(text);
        out.push_str(link);
        rest = after.split_once(')').map_or("", |(_, behind)| behind);
    }
    out.push_str(rest);
    out.replace("**", "")
}
