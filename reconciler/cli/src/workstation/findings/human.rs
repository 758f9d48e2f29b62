//! Findings for people: place, code, the line with the fault underlined, and a hint.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};

use super::Report;
use crate::shared::paint::Paint;
use rendezvip_manifest::diagnostic::{Diagnostic, Severity, Span, printable};
use rendezvip_manifest::tree::lines;
use rendezvip_types::text;

/// Maximum number of columns of a quoted line.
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
    let level = if diagnostic.severity == Severity::Error { Level::ERROR } else { Level::WARNING };
    let span = diagnostic.place.span;
    let line = line.map(|line| printable(&line.replace('\t', " ")).into_owned());
    let snippet = line.as_deref().map(|line| {
        let mark = AnnotationKind::Primary.span(bytes_of(span, line));
        Snippet::source(line)
            .line_start(span.start.line as usize)
            .annotation(mark.label(diagnostic.label.as_deref().map(printable)))
    });
    if let Some(snippet) = snippet {
        let renderer = if paint.0 { Renderer::styled() } else { Renderer::plain() };
        let group = Group::with_level(level).element(snippet);
        let quote = renderer.term_width(WIDEST).render(&[group]);
        let _ = writeln!(text, "{}", Paint::as_own(&quote));
    }
    if let Some(help) = &diagnostic.help {
        let gutter = " ".repeat(span.start.line.to_string().len());
        let _ = writeln!(text, "{gutter} {} {} {help}", paint.quiet("="), paint.strong("help:"));
    }
}

/// The part of a line that a span covers. Its columns count characters.
fn bytes_of(span: Span, line: &str) -> Range<usize> {
    let byte_at = |column: u32| {
        line.char_indices().nth(column as usize - 1).map_or(line.len(), |(byte, _)| byte)
    };
    let start = byte_at(span.start.column);
    let end = if span.end.line == span.start.line { byte_at(span.end.column) } else { line.len() };
    start..end.max(start)
}
