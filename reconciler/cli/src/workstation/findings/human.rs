//! Findings for people: place, code, the line with the fault underlined, and a hint.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::Report;
use crate::shared::paint::Paint;
use rendezvip_manifest::diagnostic::{Diagnostic, Span, printable};
use rendezvip_manifest::tree::lines;
use rendezvip_types::text;

/// Maximum number of characters shown of a line.
const WIDEST: usize = 120;
/// Maximum number of findings that are shown with their line, so that a broken file is not printed
/// whole.
const SHOWN: usize = 200;

/// One paragraph per finding, and a summary at the end.
pub(super) fn render(report: &Report<'_>, colour: bool) -> String {
    let paint = Paint(colour);
    let mut text = String::new();
    let mut split: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (index, diagnostic) in report.diagnostics.iter().enumerate() {
        let mut line = None;
        if index < SHOWN {
            let path = diagnostic.place.file.as_ref();
            let lines = split.entry(path).or_insert_with(|| lines_of(report, path));
            line = line_to_underline(lines, diagnostic.place.span);
        }
        write_finding(&mut text, paint, diagnostic, line);
        text.push('\n');
    }
    if report.diagnostics.len() > SHOWN {
        let _ = writeln!(text, "(lines are shown for the first {SHOWN} alone)\n");
    }
    let _ = writeln!(text, "{}", report.summary());
    text
}

/// The lines of a file. There are none if the report lacks the file, or if it is not text.
fn lines_of(report: &Report<'_>, path: &str) -> Vec<String> {
    let Ok(index) = report.files.binary_search_by_key(&path, |(file, _)| file) else {
        return Vec::new();
    };
    let (_, bytes) = report.files[index];
    let Ok(text) = text::strict(bytes) else { return Vec::new() };
    lines(&text).into_iter().map(str::to_owned).collect()
}

fn line_to_underline(lines: &[String], span: Span) -> Option<&str> {
    let line = lines.get(span.start.line as usize - 1)?;
    if line.trim().is_empty() || span.start == span.end { None } else { Some(line) }
}

fn write_finding(text: &mut String, paint: Paint, diagnostic: &Diagnostic, line: Option<&str>) {
    let severity = format!("{}[{}]", diagnostic.severity.as_str(), diagnostic.code);
    let message = if line.is_some() { diagnostic.headline() } else { diagnostic.full_message() };
    let _ = writeln!(
        text,
        "{}: {}: {}",
        paint.strong(&diagnostic.place.to_string()),
        paint.severity(diagnostic.severity, &severity),
        paint.strong(&message)
    );
    let number = diagnostic.place.span.start.line.to_string();
    let gutter = " ".repeat(number.len());
    if let Some(line) = line {
        let Window { shown, before, width } = window(line, diagnostic.place.span);
        let _ = writeln!(
            text,
            "{} {}",
            paint.quiet(&format!(" {number} |")),
            printable(&shown.replace('\t', " "))
        );
        let carets = paint.severity(diagnostic.severity, &"^".repeat(width));
        let label = diagnostic
            .label
            .as_deref()
            .map(|label| paint.severity(diagnostic.severity, &format!(" {label}")));
        let pad = " ".repeat(before);
        let _ = writeln!(
            text,
            "{} {pad}{carets}{}",
            paint.quiet(&format!(" {gutter} |")),
            label.unwrap_or_default()
        );
    }
    if let Some(help) = &diagnostic.help {
        let _ = writeln!(
            text,
            "{} {}",
            paint.quiet(&format!(" {gutter} =")),
            paint.strong("help:") + " " + help
        );
    }
}

/// The visible part of a line.
struct Window {
    shown: String,
    /// Number of shown characters before the fault.
    before: usize,
    /// Number of shown characters of the fault.
    width: usize,
}

fn window(line: &str, span: Span) -> Window {
    let total = line.chars().count();
    let start = (span.start.column as usize - 1).min(total);
    let end = if span.end.line == span.start.line { span.end.column as usize - 1 } else { total };
    let end = end.clamp(start, total);
    if total <= WIDEST {
        return Window { shown: line.to_owned(), before: start, width: (end - start).max(1) };
    }
    let from = start.saturating_sub(WIDEST / 3);
    let piece: String = line.chars().skip(from).take(WIDEST).collect();
    let head = if from > 0 { "…" } else { "" };
    let tail = if from + WIDEST < total { "…" } else { "" };
    let width = end.min(from + WIDEST) - start;
    let before = head.chars().count() + start - from;
    Window { shown: format!("{head}{piece}{tail}"), before, width: width.max(1) }
}
