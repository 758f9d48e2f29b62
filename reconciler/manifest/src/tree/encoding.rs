//! Decodes the bytes of a file into text and lines, and refuses a file that is not text.

use std::borrow::Cow;
use std::sync::Arc;

use crate::diagnostic::{Code, Diagnostic, Position, Span};
use crate::links::{Filter, Refusal};
use rendezvip_types::text::{Decoded, decode};

/// Maximum size of a file: 65,536 IPv6 addresses, one per line, take 3 MB.
pub const MAX_FILE_BYTES: usize = 4 << 20;

/// The text of a manifest without its byte order mark, or the reason why it is not text.
pub fn text<'a>(file: &Arc<str>, bytes: &'a [u8]) -> Result<Cow<'a, str>, Diagnostic> {
    if let Some(filter) = Filter::of(bytes) {
        return Err(Refusal::Filtered(filter).at(file));
    }
    if bytes.len() > MAX_FILE_BYTES {
        let message = format!("the file has more than {MAX_FILE_BYTES} bytes");
        return Err(Diagnostic::new(Code::TooBig, file, Span::FIRST, message)
            .help("split it, or write ranges and CIDRs instead of single addresses"));
    }
    text_of_any_size(file, bytes)
}

/// Like [`text`], for a file of any size.
pub fn text_of_any_size<'a>(file: &Arc<str>, bytes: &'a [u8]) -> Result<Cow<'a, str>, Diagnostic> {
    let Decoded { text, broken_encoding } = decode(bytes);
    let bad = broken_encoding.map(|encoding| {
        let at = text.find(char::REPLACEMENT_CHARACTER).unwrap_or_default();
        (at, format!("a byte is not {encoding}"))
    });
    let good = &text[..bad.as_ref().map_or(text.len(), |(at, _)| *at)];
    // The scanner takes a NUL as the end of the file, and would ignore the rest without a word.
    let control = |c: char| c.is_control() && !matches!(c, '\t' | '\n' | '\r' | '\u{85}');
    let bad = match good.char_indices().find(|(_, c)| control(*c)) {
        Some((at, c)) => Some((at, format!("control character U+{:04X}", u32::from(c)))),
        None => bad,
    };
    let Some((at, what)) = bad else { return Ok(text) };
    let before = lines(&text[..at]);
    let line = before.len();
    let column = before.last().map_or(0, |line| line.chars().count());
    let start = position(line, column);
    let end = Position { line: start.line, column: start.column + 1 };
    Err(Diagnostic::new(
        Code::NotText,
        file,
        Span { start, end },
        format!("{what}: this is not a text file"),
    )
    .help("save it as UTF-8, or move it into a directory with a `.rendezvipignore`"))
}

/// The lines of a text as YAML counts them: each ends with CR LF, LF or CR (YAML 1.2.2, 5.4).
pub fn lines(text: &str) -> Vec<&str> {
    let mut lines = Vec::new();
    let mut rest = text;
    while let Some(at) = rest.find(['\n', '\r']) {
        lines.push(&rest[..at]);
        let step = if rest[at..].starts_with("\r\n") { 2 } else { 1 };
        rest = &rest[at + step..];
    }
    lines.push(rest);
    lines
}

pub(super) fn position(line: usize, column_from_0: usize) -> Position {
    let number = |n: usize| u32::try_from(n).unwrap_or(u32::MAX - 1);
    Position { line: number(line).max(1), column: number(column_from_0) + 1 }
}
