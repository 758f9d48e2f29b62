//! Parses a file into a tree of YAML nodes with their places.
//!
//! In: bytes. Out: [`Document`]s of [`Node`]s. Anchors, tags, tabs and duplicate keys become
//! remarks of a document, as only manifests may not have them. Not here: the meaning of the nodes
//! (`reader`).
//!
//! Limits apply before memory is used: the size before decoding, depth and number of nodes during
//! parsing. Nothing recurses.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle, ScanError};

use super::diagnostic::{Code, Diagnostic, Position, Span, quoted};
use super::links::{Filter, Refusal};

/// Maximum size of a file: 65,536 IPv6 addresses, one per line, take 3 MB.
pub const MAX_FILE_BYTES: usize = 4 << 20;
/// Maximum nesting. Manifests need 6 levels; documents of other programs are skipped, and may be
/// deeper.
const MAX_DEPTH: usize = 128;
/// Maximum number of YAML nodes in a file.
const MAX_NODES: usize = 400_000;
/// Maximum number of documents in a file.
const MAX_DOCUMENTS: usize = 20_000;

/// A value and its place.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// The value.
    pub value: Value,
    /// Its place in the file.
    pub span: Span,
}

impl Node {
    /// The value of a key, if this is a mapping that has it.
    pub fn get(&self, key: &str) -> Option<&Self> {
        let Value::Mapping(entries) = &self.value else { return None };
        entries.iter().find(|(written, _)| written.text == key).map(|(_, value)| value)
    }
}

/// A YAML value, its text not yet interpreted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value {
    /// A scalar. It is text unless it is plain.
    Scalar {
        /// The text without quotes and escapes.
        text: String,
        /// Neither quoted nor a block.
        plain: bool,
    },
    /// A sequence.
    List(Vec<Node>),
    /// A mapping, in the order of the file.
    Mapping(Vec<(Key, Node)>),
}

/// A key of a mapping.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Key {
    /// The key.
    pub text: String,
    /// Its place in the file.
    pub span: Span,
}

/// One YAML document.
#[derive(Debug)]
pub struct Document {
    /// Its value.
    pub root: Node,
    /// Problems that count only if it is a manifest.
    pub remarks: Vec<Diagnostic>,
    /// Its first and last line.
    lines: (u32, u32),
}

/// The readable part of a file.
#[derive(Debug, Default)]
pub struct Tree {
    /// The documents before the first unreadable one.
    pub documents: Vec<Document>,
    /// Why the rest is unreadable.
    pub broken: Option<Diagnostic>,
}

/// The first byte that is not text: its place in the decoded text, and a description.
type Undecodable = (usize, String);

/// Decodes a file, without its byte order mark. Bytes that are not text become U+FFFD.
///
/// A byte order mark tells UTF-16 from UTF-8 (YAML 1.2.2, 5.2). Windows PowerShell writes UTF-16 at
/// `>`.
pub fn decode(bytes: &[u8]) -> (Cow<'_, str>, Option<Undecodable>) {
    match bytes {
        [0xff, 0xfe, units @ ..] => decode_utf16(units, u16::from_le_bytes),
        [0xfe, 0xff, units @ ..] => decode_utf16(units, u16::from_be_bytes),
        _ => {
            let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
            let bad = std::str::from_utf8(bytes).err().map(|error| error.valid_up_to());
            let bad = bad.map(|at| (at, format!("byte 0x{:02x} is not UTF-8", bytes[at])));
            (String::from_utf8_lossy(bytes), bad)
        }
    }
}

fn decode_utf16(
    units: &[u8],
    unit: fn([u8; 2]) -> u16,
) -> (Cow<'static, str>, Option<Undecodable>) {
    let (pairs, rest) = units.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    let mut bad = None;
    for sign in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        let sign = sign.unwrap_or_else(|error| {
            bad.get_or_insert_with(|| {
                (text.len(), format!("0x{:04x} is not UTF-16", error.unpaired_surrogate()))
            });
            char::REPLACEMENT_CHARACTER
        });
        text.push(sign);
    }
    if let [byte] = rest {
        bad.get_or_insert_with(|| {
            (text.len(), format!("byte 0x{byte:02x} is half a character of UTF-16"))
        });
    }
    (text.into(), bad)
}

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
    text_of(file, bytes)
}

/// Like [`text`], for a file of any size.
pub fn text_of<'a>(file: &Arc<str>, bytes: &'a [u8]) -> Result<Cow<'a, str>, Diagnostic> {
    let (text, bad) = decode(bytes);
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

/// Names causes that do not show in the line of an error: an item that is indented too far, and a
/// character that only looks like a space. Web pages, chats and word processors put such characters
/// into copied text, and for YAML they are letters.
pub fn explain_layout(text: &str, diagnostics: &mut [Diagnostic]) {
    let has_false_spaces = text.contains(is_false_space);
    let spans_lines = |it: &Diagnostic| it.place.span.start.line < it.place.span.end.line;
    if diagnostics.is_empty() || !(has_false_spaces || diagnostics.iter().any(spans_lines)) {
        return;
    }
    let lines = lines(text);
    for diagnostic in diagnostics.iter_mut().filter(|diagnostic| spans_lines(diagnostic)) {
        let next = diagnostic.place.span.start.line as usize;
        if let [Some(above), Some(below)] =
            [next - 1, next].map(|at| lines.get(at).and_then(|line| item_indent(line)))
            && below > above
        {
            diagnostic.help = Some(format!(
                "line {} belongs to this item: indent its `-` like the one above",
                next + 1
            ));
        }
    }
    if !has_false_spaces {
        return;
    }
    for diagnostic in diagnostics.iter_mut().filter(|diagnostic| diagnostic.is_error()) {
        let at = diagnostic.place.span.start.line;
        // The scanner notices a key without its `: ` only in a later line.
        let before = if diagnostic.code == Code::Syntax { 2 } else { 0 };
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

fn position(line: usize, column_from_0: usize) -> Position {
    let number = |n: usize| u32::try_from(n).unwrap_or(u32::MAX - 1);
    Position { line: number(line).max(1), column: number(column_from_0) + 1 }
}

fn at(mark: Marker) -> Position {
    position(mark.line(), mark.col())
}

fn span(span: saphyr_parser::Span) -> Span {
    Span { start: at(span.start), end: at(span.end).max(at(span.start)) }
}

enum Open {
    List { items: Vec<Node>, start: Position, anchor: usize },
    Mapping(OpenMapping),
}

struct OpenMapping {
    entries: Vec<(Key, Node)>,
    /// The key whose value comes next.
    key: Option<Key>,
    /// The positions of the merge keys in `entries`. A quoted `"<<"` is an ordinary key.
    merge_keys: Vec<usize>,
    start: Position,
    anchor: usize,
}

/// A value with an anchor. Importers read aliases of it; in a manifest, each is an error.
struct Anchored {
    node: Node,
    size: Size,
}

/// The size of a value.
#[derive(Default)]
struct Size {
    nodes: usize,
    /// Length of its texts.
    bytes: usize,
    /// Its levels.
    depth: usize,
}

struct Builder<'a> {
    file: &'a Arc<str>,
    documents: Vec<Document>,
    open: Vec<Open>,
    root: Option<Node>,
    remarks: Vec<Diagnostic>,
    first_line: u32,
    nodes: usize,
    /// The size of everything that anchors, aliases and merge keys have copied.
    copied: Size,
    /// Values with an anchor, by its number.
    anchors: BTreeMap<usize, Anchored>,
    /// Quoted and block scalars, in order. A `#` inside one begins no comment.
    scalars: Vec<Span>,
}

/// Reads one file.
pub fn read(file: &Arc<str>, text: &str) -> Tree {
    let mut builder = Builder {
        file,
        documents: Vec::new(),
        open: Vec::new(),
        root: None,
        remarks: Vec::new(),
        first_line: 1,
        nodes: 0,
        copied: Size::default(),
        anchors: BTreeMap::new(),
        scalars: Vec::new(),
    };
    let mut broken = None;
    for event in Parser::new_from_str(text) {
        let step = match event {
            Ok((event, place)) => builder.event(event, span(place)),
            Err(error) => Err(syntax(file, text, &error)),
        };
        if let Err(diagnostic) = step {
            broken = Some(diagnostic);
            break;
        }
    }
    let Builder { mut documents, scalars, .. } = builder;
    if text.contains('\t') {
        remark_tabs(file, text, &scalars, &mut documents);
    }
    explain_layout(text, broken.as_mut_slice());
    Tree { documents, broken }
}

impl Builder<'_> {
    fn event(&mut self, event: Event<'_>, span: Span) -> Result<(), Diagnostic> {
        match event {
            Event::Nothing | Event::StreamStart | Event::StreamEnd => {}
            Event::DocumentStart(_) => {
                self.first_line = span.start.line;
                if self.documents.len() >= MAX_DOCUMENTS {
                    return Err(self
                        .too_big(span, format!("more than {MAX_DOCUMENTS} documents in a file")));
                }
            }
            Event::DocumentEnd => {
                if let Some(root) = self.root.take() {
                    let lines = (self.first_line, span.start.line);
                    self.documents.push(Document {
                        root,
                        remarks: std::mem::take(&mut self.remarks),
                        lines,
                    });
                }
            }
            Event::Alias(anchor) => {
                self.remark(
                    Code::Anchor,
                    span,
                    "an alias (`*`) is not allowed",
                    "write the value out",
                );
                let value = self.aliased(anchor, span)?;
                self.push(Node { value, span })?;
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.decorations(anchor, tag.is_some(), span);
                let plain = style == ScalarStyle::Plain;
                if !plain {
                    self.scalars.push(span);
                }
                let node = Node { value: Value::Scalar { text: text.into_owned(), plain }, span };
                self.keep(anchor, &node)?;
                self.push(node)?;
            }
            Event::SequenceStart(anchor, tag) => {
                self.decorations(anchor, tag.is_some(), span);
                self.deeper(Open::List { items: Vec::new(), start: span.start, anchor }, span)?;
            }
            Event::MappingStart(anchor, tag) => {
                self.decorations(anchor, tag.is_some(), span);
                let mapping = OpenMapping {
                    entries: Vec::new(),
                    key: None,
                    merge_keys: Vec::new(),
                    start: span.start,
                    anchor,
                };
                self.deeper(Open::Mapping(mapping), span)?;
            }
            Event::SequenceEnd | Event::MappingEnd => match self.open.pop() {
                Some(Open::List { items, start, anchor }) => {
                    let end = end_of(span, items.last().map(|item| item.span.end), start);
                    let node = Node { value: Value::List(items), span: Span { start, end } };
                    self.keep(anchor, &node)?;
                    self.push(node)?;
                }
                Some(Open::Mapping(OpenMapping { mut entries, merge_keys, start, anchor, .. })) => {
                    let end = end_of(span, entries.last().map(|(_, value)| value.span.end), start);
                    self.keys(&entries);
                    self.merge(&mut entries, &merge_keys)?;
                    let node = Node { value: Value::Mapping(entries), span: Span { start, end } };
                    self.keep(anchor, &node)?;
                    self.push(node)?;
                }
                None => {}
            },
        }
        Ok(())
    }

    fn too_big(&self, span: Span, message: String) -> Diagnostic {
        Diagnostic::new(Code::TooBig, self.file, span, message)
            .help("if this file is not a manifest, put `.rendezvipignore` into its directory")
    }

    fn remark(&mut self, code: Code, span: Span, message: impl Into<String>, help: &str) {
        self.remarks.push(Diagnostic::new(code, self.file, span, message).help(help));
    }

    /// Keeps a value for the aliases of its anchor; 0 is none.
    fn keep(&mut self, anchor: usize, node: &Node) -> Result<(), Diagnostic> {
        if anchor > 0 {
            let size = size(node);
            self.count_copy(&size, node.span)?;
            self.anchors.insert(anchor, Anchored { node: node.clone(), size });
        }
        Ok(())
    }

    /// Each anchor, alias and merge key copies a value.
    fn count_copy(&mut self, size: &Size, span: Span) -> Result<(), Diagnostic> {
        self.copied.nodes += size.nodes;
        self.copied.bytes += size.bytes;
        if self.copied.nodes > MAX_NODES || self.copied.bytes > MAX_FILE_BYTES {
            let message = format!(
                "its aliases and merge keys stand for more than {MAX_NODES} values or \
                 {MAX_FILE_BYTES} bytes"
            );
            return Err(self.too_big(span, message));
        }
        Ok(())
    }

    /// The value of an alias. It counts towards the limits as if it were written out.
    fn aliased(&mut self, anchor: usize, span: Span) -> Result<Value, Diagnostic> {
        // An alias inside its own anchor has no value yet.
        let Some(Anchored { node, size }) = self.anchors.remove(&anchor) else {
            return Ok(Value::Scalar { text: String::new(), plain: false });
        };
        self.nodes += size.nodes;
        if self.nodes > MAX_NODES {
            return Err(self.too_big(span, format!("more than {MAX_NODES} values in a file")));
        }
        if self.open.len() + size.depth > MAX_DEPTH {
            return Err(self.too_big(span, format!("nested more than {MAX_DEPTH} deep")));
        }
        self.count_copy(&size, span)?;
        let value = node.value.clone();
        self.anchors.insert(anchor, Anchored { node, size });
        Ok(value)
    }

    /// Adds the entries that merge keys bring into a mapping, except for keys that it has itself.
    ///
    /// The merge keys keep their values, so each of several nested merges doubles the size.
    fn merge(
        &mut self,
        entries: &mut Vec<(Key, Node)>,
        merge_keys: &[usize],
    ) -> Result<(), Diagnostic> {
        if merge_keys.is_empty() {
            return Ok(());
        }
        let mut seen: BTreeSet<&str> = entries.iter().map(|(key, _)| key.text.as_str()).collect();
        let mut brought = Vec::new();
        for (merge_key, value) in merge_keys.iter().filter_map(|index| entries.get(*index)) {
            self.count_copy(&size(value), merge_key.span)?;
            let sources = match &value.value {
                Value::List(items) => items,
                _ => std::slice::from_ref(value),
            };
            for source in sources {
                let Value::Mapping(inner) = &source.value else { continue };
                brought.extend(inner.iter().filter(|(key, _)| seen.insert(&key.text)).cloned());
            }
        }
        entries.extend(brought);
        Ok(())
    }

    fn decorations(&mut self, anchor: usize, tag: bool, span: Span) {
        if anchor > 0 {
            self.remark(
                Code::Anchor,
                span,
                "an anchor (`&`) is not allowed",
                "write the value out where it is needed",
            );
        }
        if tag {
            self.remark(
                Code::Tag,
                span,
                "a tag (`!`) is not allowed",
                "leave it out; quotes make text of a value",
            );
        }
    }

    fn deeper(&mut self, open: Open, span: Span) -> Result<(), Diagnostic> {
        if self.open.len() >= MAX_DEPTH {
            return Err(self.too_big(span, format!("nested more than {MAX_DEPTH} deep")));
        }
        self.open.push(open);
        Ok(())
    }

    fn push(&mut self, mut node: Node) -> Result<(), Diagnostic> {
        self.nodes += 1;
        if self.nodes > MAX_NODES {
            return Err(self.too_big(node.span, format!("more than {MAX_NODES} values in a file")));
        }
        match self.open.last_mut() {
            None => self.root = Some(node),
            Some(Open::List { items, .. }) => items.push(node),
            Some(Open::Mapping(OpenMapping { entries, key, merge_keys, .. })) => match key.take() {
                Some(key) => {
                    // The value is missing, and the scanner gives the place of the next token.
                    if matches!(&node.value, Value::Scalar { text, plain: true } if text.is_empty())
                    {
                        node.span = key.span;
                    }
                    entries.push((key, node));
                }
                None => match node.value {
                    Value::Scalar { text, plain } => {
                        let is_merge_key = plain && text == "<<";
                        *key = Some(Key { text, span: node.span });
                        if is_merge_key {
                            merge_keys.push(entries.len());
                            self.remark(
                                Code::Anchor,
                                node.span,
                                "a merge key (`<<`) is not allowed",
                                "write the values out",
                            );
                        }
                    }
                    Value::List(_) | Value::Mapping(_) => {
                        *key = Some(Key { text: String::new(), span: node.span });
                        let help = "a text with `{`, `[` or `: ` in it needs quotes";
                        self.remark(
                            Code::OddKey,
                            node.span,
                            "a list or mapping cannot be a key",
                            help,
                        );
                    }
                },
            },
        }
        Ok(())
    }

    fn keys(&mut self, entries: &[(Key, Node)]) {
        let mut seen: BTreeMap<&str, Span> = BTreeMap::new();
        for (key, _) in entries {
            if let Some(first) = seen.get(key.text.as_str()) {
                let Position { line, column } = first.start;
                let remark = Diagnostic::new(
                    Code::DuplicateKey,
                    self.file,
                    key.span,
                    format!("key {} is there twice", quoted(&key.text)),
                );
                let remark = remark.label(format!("first at line {line}, column {column}"));
                self.remarks
                    .push(remark.help("readers differ in which of the two they take: remove one"));
            } else {
                seen.insert(&key.text, key.span);
            }
        }
    }
}

fn size(node: &Node) -> Size {
    let mut size = Size::default();
    let mut left = vec![(node, 1)];
    while let Some((node, level)) = left.pop() {
        size.nodes += 1;
        size.depth = size.depth.max(level);
        match &node.value {
            Value::Scalar { text, .. } => size.bytes += text.len(),
            Value::List(items) => left.extend(items.iter().map(|item| (item, level + 1))),
            Value::Mapping(entries) => {
                size.bytes += entries.iter().map(|(key, _)| key.text.len()).sum::<usize>();
                left.extend(entries.iter().map(|(_, value)| (value, level + 1)));
            }
        }
    }
    size
}

/// The end of a collection: its bracket in flow style, its last value in block style.
fn end_of(event: Span, last: Option<Position>, start: Position) -> Position {
    let bracket = event.end > event.start
        && event.end.line == event.start.line
        && event.end.column == event.start.column + 1;
    match last {
        Some(last) if !bracket || event.start < last => last,
        None if !bracket => start,
        _ => event.end,
    }
}

fn syntax(file: &Arc<str>, text: &str, error: &ScanError) -> Diagnostic {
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

/// Reports tabs outside comments. YAML allows them between values and in quotes, but editors do not
/// show them.
fn remark_tabs(file: &Arc<str>, text: &str, scalars: &[Span], documents: &mut [Document]) {
    let in_scalar = |here: Position| {
        let after = scalars.partition_point(|span| span.start <= here);
        scalars[..after].last().is_some_and(|span| here < span.end)
    };
    let mut document = 0;
    for (index, line) in lines(text).into_iter().enumerate() {
        if !line.contains('\t') {
            continue;
        }
        let mut before = ' ';
        for (column, c) in line.chars().enumerate() {
            let here = position(index + 1, column);
            if c == '#' && before.is_whitespace() && !in_scalar(here) {
                break;
            }
            if c == '\t' {
                while document < documents.len() && documents[document].lines.1 < here.line {
                    document += 1;
                }
                if let Some(document) =
                    documents.get_mut(document).filter(|d| d.lines.0 <= here.line)
                {
                    let place = Span {
                        start: here,
                        end: Position { line: here.line, column: here.column + 1 },
                    };
                    let remark =
                        Diagnostic::new(Code::Tab, file, place, "a tab is not allowed here");
                    document.remarks.push(remark.help("replace tabs with spaces"));
                }
                break;
            }
            before = c;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(text: &str) -> Tree {
        read(&"a.yaml".into(), text)
    }

    /// Each line refers to the one before ten times. Written out, the last would have ten million
    /// values.
    #[test]
    fn aliases_count_towards_limits() {
        let line = |level: usize| {
            format!("l{level}: &l{level} [{}]\n", vec![format!("*l{}", level - 1); 10].join(", "))
        };
        let text = "l0: &l0 x\n".to_owned() + &(1..=7).map(line).collect::<String>();
        assert_eq!(tree(&text).broken.map(|why| why.code), Some(Code::TooBig));
        let deep =
            |level: usize| format!("d{level}: &d{level} [[[[[[[[[[*d{}]]]]]]]]]]\n", level - 1);
        let text = "d0: &d0 x\n".to_owned() + &(1..=20).map(deep).collect::<String>();
        assert_eq!(tree(&text).broken.map(|why| why.code), Some(Code::TooBig));
    }

    /// A few hundred kilobytes would stand for gigabytes.
    #[test]
    fn aliases_of_long_texts_are_bounded() {
        let text =
            format!("a: &a \"{}\"\nb: [{}]\n", "x".repeat(500_000), vec!["*a"; 100_000].join(", "));
        assert_eq!(tree(&text).broken.map(|why| why.code), Some(Code::TooBig));
    }

    /// These 221 bytes have no anchor, and stand for millions of values.
    #[test]
    fn nested_merges_count_towards_limits() {
        let text = "{<<: {a: ".repeat(20) + "x" + &"}}".repeat(20);
        assert_eq!(tree(&text).broken.map(|why| why.code), Some(Code::TooBig));
    }

    #[test]
    fn quoted_key_merges_nothing() {
        assert_eq!(tree("\"<<\": {a: 1}").documents[0].root.get("a"), None);
    }

    /// The scanner names the line before, or a place without the cause.
    #[test]
    fn syntax_errors_name_their_cause() {
        let place = |text: &str| {
            let broken = tree(text).broken.unwrap();
            let start = broken.place.span.start;
            format!("{} {}:{} {}", broken.code.as_str(), start.line, start.column, broken.message)
        };
        let tab = "a tab: YAML is indented by spaces alone";
        assert_eq!(place("a: 1\nb:\n  c: 2\n\td: 3\n"), format!("RV0104 4:1 {tab}"));
        assert_eq!(place("a: 1\nb:\t2\n"), format!("RV0104 2:3 {tab}"));
        let merged = "a: 1\n<<<<<<< HEAD\nb: 2\n=======\nb: 3\n>>>>>>> feature\n";
        assert_eq!(place(merged), "RV0101 2:1 not valid YAML: this line marks a merge conflict");
    }

    #[test]
    fn aliases_stand_for_their_values() {
        let text = "base: &base {a: 1, b: 2}\nitem: {<<: *base, b: 3}\n";
        let tree = tree(text);
        let Value::Mapping(entries) = &tree.documents[0].root.value else { panic!("no mapping") };
        let Value::Mapping(item) = &entries[1].1.value else { panic!("no mapping") };
        let keys: Vec<&str> = item.iter().map(|(key, _)| key.text.as_str()).collect();
        assert_eq!(keys, ["<<", "b", "a"]);
        assert_eq!(item[1].1.value, Value::Scalar { text: "3".to_owned(), plain: true });
    }
}
