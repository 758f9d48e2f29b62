//! Parses a file into a tree of YAML nodes with their places.
//!
//! `encoding` turns the bytes into text, this file builds the [`Document`]s, and `advice` explains
//! mistakes in the syntax. Anchors, tags, tabs and duplicate keys become *remarks* of a document,
//! because they are errors only in manifests. `reader` gives the nodes their meaning.
//!
//! Limits apply before memory is used: the size before decoding, and the depth and the number of
//! nodes during parsing. The depth also bounds the recursion of `Clone` and `Drop`.

mod advice;
mod encoding;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use saphyr_parser::{Event, Marker, Parser, ScalarStyle};

use super::diagnostic::{Code, Diagnostic, Position, Span, quoted};
pub(crate) use advice::explain_layout;
use advice::{remark_tabs, syntax};
use encoding::position;
pub use encoding::{MAX_FILE_BYTES, lines, text, text_of_any_size};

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

fn at(mark: Marker) -> Position {
    position(mark.line(), mark.col())
}

fn span(span: saphyr_parser::Span) -> Span {
    Span { start: at(span.start), end: at(span.end).max(at(span.start)) }
}

/// A collection whose end has not been read yet.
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
    let mut documents = builder.documents;
    if text.contains('\t') {
        remark_tabs(file, text, &mut documents);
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
                self.remark_anchor_and_tag(anchor, tag.is_some(), span);
                let plain = style == ScalarStyle::Plain;
                let node = Node { value: Value::Scalar { text: text.into_owned(), plain }, span };
                self.keep(anchor, &node)?;
                self.push(node)?;
            }
            Event::SequenceStart(anchor, tag) => {
                self.remark_anchor_and_tag(anchor, tag.is_some(), span);
                self.deeper(Open::List { items: Vec::new(), start: span.start, anchor }, span)?;
            }
            Event::MappingStart(anchor, tag) => {
                self.remark_anchor_and_tag(anchor, tag.is_some(), span);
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
                Some(Open::Mapping(OpenMapping {
                    mut entries, merge_keys, start, anchor, ..
                })) => {
                    let end = end_of(span, entries.last().map(|(_, value)| value.span.end), start);
                    self.remark_duplicate_keys(&entries);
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

    fn remark_anchor_and_tag(&mut self, anchor: usize, tag: bool, span: Span) {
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

    fn remark_duplicate_keys(&mut self, entries: &[(Key, Node)]) {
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
///
/// The parser's `event` does not name the style. It covers one character if there is a bracket.
fn end_of(event: Span, last: Option<Position>, start: Position) -> Position {
    let has_bracket =
        event.end.line == event.start.line && event.end.column == event.start.column + 1;
    match last {
        Some(last) if !has_bracket || event.start < last => last,
        None if !has_bracket => start,
        _ => event.end,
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
