//! Explains mistakes in the syntax of a YAML file. The parser often names only a later symptom.

use std::sync::Arc;

use saphyr_parser::ScanError;

use super::encoding::{lines, position};
use super::{Document, MAX_DEPTH, at};
use crate::diagnostic::{Code, Diagnostic, Position, Span};

/// The scanner notices a key without its `: ` only in a later line. So the search for the cause of
/// a syntax error includes this many lines above it.
const LINES_ABOVE_SYNTAX_ERROR: u32 = 2;

/// Names causes that do not show in the line of an error: an item that is indented too far, and a
/// character that only looks like a space. Web pages, chats and word processors put such characters
/// into copied text, and for YAML they are letters.
pub(crate) fn explain_layout(text: &str, diagnostics: &mut [Diagnostic]) {
    let has_false_spaces = text.contains(is_false_space);
    let spans_lines = |it: &Diagnostic| it.place.span.start.line < it.place.span.end.line;
    if diagnostics.is_empty() || !(has_false_spaces || diagnostics.iter().any(spans_lines)) {
        return;
    }
    let lines = lines(text);
    for diagnostic in diagnostics.iter_mut().filter(|diagnostic| spans_lines(diagnostic)) {
        let first_line = diagnostic.place.span.start.line as usize;
        let second_line = first_line + 1;
        let indent_of = |number: usize| item_indent(lines.get(number - 1)?);
        if let Some(above) = indent_of(first_line)
            && let Some(below) = indent_of(second_line)
            && below > above
        {
            diagnostic.help = Some(format!(
                "line {second_line} belongs to this item: indent its `-` like the one above"
            ));
        }
    }
    if !has_false_spaces {
        return;
    }
    for diagnostic in diagnostics.iter_mut().filter(|diagnostic| diagnostic.is_error()) {
        let at = diagnostic.place.span.start.line;
        let before = if diagnostic.code == Code::Syntax { LINES_ABOVE_SYNTAX_ERROR } else { 0 };
        let found = (at.saturating_sub(before).max(1)..=at).rev().find_map(|number| {
            let line = lines.get(number as usize - 1)?;
            let code = line.split(" #").next().unwrap_or(line);
            let (column, sign) =
                code.chars().enumerate().find(|(_, sign)| is_false_space(*sign))?;
            Some((number, column + 1, sign))
        });
        if let Some((line, column, sign)) = found {
            let name = if sign == '\u{a0}' { "a non-breaking space" } else { "a special space" };
            diagnostic.help = Some(format!(
                "line {line}, column {column} has {name} (U+{:04X}), which YAML takes for a letter: replace it with a space",
                u32::from(sign)
            ));
        }
    }
}

/// The indentation of a line that begins an item of a list.
fn item_indent(line: &str) -> Option<usize> {
    let item = line.trim_start();
    item.starts_with("- ").then(|| line.len() - item.len())
}

/// Spaces of typography, and characters without a width.
fn is_false_space(sign: char) -> bool {
    matches!(
        sign,
        '\u{a0}' | '\u{2000}'
            ..='\u{200b}' | '\u{202f}' | '\u{205f}' | '\u{2060}' | '\u{3000}' | '\u{feff}'
    )
}

/// Turns an error of the parser into a diagnostic with its likely cause.
pub(super) fn syntax(file: &Arc<str>, text: &str, error: &ScanError) -> Diagnostic {
    let start = at(*error.marker());
    let end = Position { line: start.line, column: start.column + 1 };
    let place = Span { start, end };
    let lines = lines(text);
    let line = lines.get(start.line as usize - 1).copied().unwrap_or_default();
    let info = error.info();
    if info.contains("unknown anchor") {
        return Diagnostic::new(Code::Anchor, file, place, "an alias (`*`) is not allowed")
            .help("write the value out; a text that begins with `*` needs quotes");
    }
    if info.contains("recursion limit") {
        return Diagnostic::new(
            Code::TooBig,
            file,
            place,
            format!("nested more than {MAX_DEPTH} deep"),
        )
        .help("if this file is not a manifest, put `.rendezvipignore` into its directory");
    }
    let has_marker = |line: &&str| line.starts_with("<<<<<<< ") || line.starts_with(">>>>>>> ");
    if let Some(number) = lines.iter().position(has_marker) {
        let start = position(number + 1, 0);
        let place = Span { start, end: Position { line: start.line, column: 8 } };
        return Diagnostic::new(Code::Syntax, file, place, "not valid YAML: this line marks a merge conflict").help(
            "choose one of the versions, and remove the lines that begin with `<<<<<<<`, `=======` and `>>>>>>>`",
        );
    }
    let indent: &str = &line[..line.len() - line.trim_start().len()];
    if info.contains("tab") || info.contains("valid YAML whitespace") || indent.contains('\t') {
        // The scanner may stop at the end of the line before.
        let mut rest = lines.iter().enumerate().skip(start.line as usize - 1).take(2);
        let tab = rest
            .find_map(|(number, line)| Some((number + 1, line.chars().position(|c| c == '\t')?)));
        if let Some((number, column)) = tab {
            let start = position(number, column);
            let place =
                Span { start, end: Position { line: start.line, column: start.column + 1 } };
            return Diagnostic::new(
                Code::Tab,
                file,
                place,
                "a tab: YAML is indented by spaces alone",
            )
            .help("replace tabs with spaces");
        }
    }
    if info == "invalid indentation"
        && let Some(bracket @ (']' | '}')) = line.trim_start().chars().next()
    {
        let message = format!("not valid YAML: this `{bracket}` is not indented more than its key");
        let help = "indent it further, or move it to the end of the line above";
        return Diagnostic::new(Code::Syntax, file, place, message).help(help);
    }
    let help = if line.contains("{{") || line.contains("{%") {
        "this looks like a template: point `source.git.path` elsewhere, or put `.rendezvipignore` into its directory"
    } else if line.trim_start().starts_with("```") {
        "remove this line: it marks code in Markdown, and was copied along with the YAML"
    } else if line.contains("::") {
        "an IPv6 address needs quotes: \"fd99::1\", \"[fd99::1]:7847\""
    } else {
        "look at quotes, brackets and indentation here and on the line above"
    };
    Diagnostic::new(Code::Syntax, file, place, format!("not valid YAML: {info}")).help(help)
}

/// Reports tabs before the end of a line's values. YAML allows them between values and in quotes,
/// but editors do not show them.
pub(super) fn remark_tabs(file: &Arc<str>, text: &str, documents: &mut [Document]) {
    let mut document = 0;
    for (index, line) in lines(text).into_iter().enumerate() {
        let values = without_comment(line);
        let Some(column) = values.trim_end().chars().position(|c| c == '\t') else { continue };
        let here = position(index + 1, column);
        while document < documents.len() && documents[document].lines.1 < here.line {
            document += 1;
        }
        if let Some(document) = documents.get_mut(document).filter(|d| d.lines.0 <= here.line) {
            let place =
                Span { start: here, end: Position { line: here.line, column: here.column + 1 } };
            let remark = Diagnostic::new(Code::Tab, file, place, "a tab is not allowed here");
            document.remarks.push(remark.help("replace tabs with spaces"));
        }
    }
}

/// A line up to the first `#` that may begin a comment.
fn without_comment(line: &str) -> &str {
    let mut signs = line.match_indices('#').map(|(at, _)| &line[..at]);
    signs.find(|before| before.is_empty() || before.ends_with([' ', '\t'])).unwrap_or(line)
}

#[cfg(test)]
mod tests {
    use crate::tree::read;

    /// The scanner names the line before, or a place without the cause.
    #[test]
    fn syntax_errors_name_their_cause() {
        let place = |text: &str| {
            let broken = read(&"a.yaml".into(), text).broken.unwrap();
            let start = broken.place.span.start;
            format!("{} {}:{} {}", broken.code.as_str(), start.line, start.column, broken.message)
        };
        let tab = "a tab: YAML is indented by spaces alone";
        assert_eq!(place("a: 1\nb:\n  c: 2\n\td: 3\n"), format!("RV0104 4:1 {tab}"));
        let between_values = read(&"a.yaml".into(), "a: 1\nb:\t2\n");
        assert_eq!(between_values.documents[0].remarks[0].code.as_str(), "RV0104");
        assert_eq!(
            place("a:\n  b: [\n    \"c\",\n  ]\n"),
            "RV0101 4:3 not valid YAML: this `]` is not indented more than its key"
        );
        let merged = "a: 1\n<<<<<<< HEAD\nb: 2\n=======\nb: 3\n>>>>>>> feature\n";
        assert_eq!(place(merged), "RV0101 2:1 not valid YAML: this line marks a merge conflict");
    }
}
