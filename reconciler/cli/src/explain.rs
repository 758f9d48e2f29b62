//! `rendezvip explain`: the manual's page of one error code, without a browser.
//!
//! In: a code. Out: its cause, remedy and example, from the docs/errors.md that is built into the
//! binary. Not here: which errors exist, and who reports them.

use std::fmt::Write as _;

use clap::Args;

use super::exit::Exit;
use super::terminal;
use rendezvip_core::failure::Failure;

/// The page with a section for each code.
pub const MANUAL: &str = include_str!("../../../docs/errors.md");

/// Lines of prose are no longer than this: a terminal of 80 columns shows them whole.
const WIDTH: usize = 80;

/// Number of codes that are suggested in place of an unknown one.
const SUGGESTIONS: usize = 3;

/// Explain an error code: its cause, its remedy and an example
#[derive(Debug, Args)]
pub struct Explain {
    /// The code, such as RV0215 or 215; without it, all codes are listed
    #[arg(value_name = "CODE")]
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
pub fn run(args: &Explain) -> Exit {
    let Some(asked) = &args.code else {
        terminal::print(&list());
        return Exit::Fine;
    };
    let wanted = canonical(asked);
    if let Some(page) = pages().find(|page| page.code == wanted) {
        terminal::print(&text(&page));
        return Exit::Fine;
    }
    let message = format!("there is no error code `{asked}`");
    let help = format!(
        "the nearest codes are {}; `rendezvip explain` lists all of them",
        nearest(&wanted).join(", ")
    );
    eprintln!("{}", Failure::new("RV0670", message, help));
    Exit::Usage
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
    let upper = asked.trim().to_uppercase();
    let digits = upper.strip_prefix("RV").unwrap_or(&upper);
    format!("RV{digits:0>4}")
}

/// The codes that are the fewest typing errors away, the nearest number first.
fn nearest(wanted: &str) -> Vec<&'static str> {
    let number = |code: &str| code.trim_start_matches("RV").parse::<u32>().unwrap_or_default();
    let mut codes: Vec<&str> = pages().map(|page| page.code).collect();
    codes.sort_by_key(|code| {
        (strsim::osa_distance(wanted, code), number(wanted).abs_diff(number(code)))
    });
    codes.truncate(SUGGESTIONS);
    codes
}

/// A page as plain text: prose in lines of `WIDTH`, code indented.
fn text(page: &Page) -> String {
    let mut out = format!("{}: {}\n", page.code, page.title);
    let (mut paragraph, mut in_code, mut has_example) = (String::new(), false, false);
    // The anchor of the next section follows the last block, and an empty line ends the last
    // paragraph.
    let lines = page.body.lines().filter(|line| !line.starts_with("<a id=")).chain([""]);
    for line in lines {
        if let Some(kind) = line.strip_prefix("```") {
            in_code = !in_code;
            if in_code {
                out.push_str(if has_example && kind == "text" {
                    "\nOutput:\n"
                } else {
                    "\nExample:\n"
                });
                has_example = true;
            }
        } else if in_code {
            out.push_str(format!("    {line}").trim_end());
            out.push('\n');
        } else if !line.is_empty() {
            paragraph = format!("{paragraph} {line}");
        } else if !paragraph.is_empty() {
            out.push_str(&wrapped(&without_markup(&std::mem::take(&mut paragraph))));
        }
    }
    out
}

/// A paragraph behind an empty line, in lines of at most `WIDTH` where its words allow.
fn wrapped(paragraph: &str) -> String {
    let mut lines = vec![String::new()];
    for word in paragraph.split_whitespace() {
        let line = lines.last_mut().expect("there is one from the start");
        if line.is_empty() || line.chars().count() + 1 + word.chars().count() > WIDTH {
            lines.push(word.to_owned());
        } else {
            *line = format!("{line} {word}");
        }
    }
    lines.join("\n") + "\n"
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
