//! Changes one document in the text of a YAML file, and keeps all other bytes: comments, quotes,
//! block or flow style.
//!
//! An edit returns `None` for a layout that it does not support.
//!
//! Lines end with LF, also the last one.

use std::collections::BTreeSet;
use std::ops::Range;

use rendezvip_manifest::diagnostic::Position;
use rendezvip_manifest::tree::{self, Node, Value};
use rendezvip_types::yaml::scalar;

/// A file's text, and the number of the document to change.
#[derive(Debug)]
pub(crate) struct Document {
    pub text: String,
    pub index: usize,
}

impl Document {
    /// The value at a path of keys.
    pub(crate) fn get(&self, path: &[&str]) -> Option<Node> {
        let root = tree::read(&"".into(), &self.text).documents.into_iter().nth(self.index)?.root;
        path.iter().try_fold(&root, |node, key| node.get(key)).cloned()
    }

    /// The scalars of a list, or the keys of a mapping.
    pub(crate) fn names(&self, path: &[&str]) -> Vec<String> {
        match self.get(path).map(|node| node.value) {
            Some(Value::List(items)) => {
                items.iter().map(|item| text_of(item).unwrap_or_default().to_owned()).collect()
            }
            Some(Value::Mapping(entries)) => entries.into_iter().map(|(key, _)| key.text).collect(),
            _ => Vec::new(),
        }
    }

    /// Whether the file has no other document.
    pub(crate) fn is_alone(&self) -> bool {
        let documents = tree::read(&"".into(), &self.text).documents;
        documents.iter().filter(|document| text_of(&document.root).is_none()).count() == 1
    }

    /// Replaces the value of a key by YAML text, or appends the key to its mapping.
    pub(crate) fn set(&mut self, path: &[&str], value: &str) -> Option<()> {
        let (key, parent) = path.split_last()?;
        let mapping = self.get(parent)?;
        if let Some(old) = mapping.get(key) {
            let range = self.start(old)?..self.end(old)?;
            self.text.get(range.clone())?;
            self.text.replace_range(range, value);
            return Some(());
        }
        let last = self.items(&mapping)?.pop()?;
        if self.is_flow(&mapping) {
            self.text.insert_str(last.end, &format!(", {key}: {value}"));
        } else {
            let line = format!("{}{key}: {value}\n", self.line_before(last.start));
            self.text.insert_str(self.next_line(last.end), &line);
        }
        Some(())
    }

    /// Whether a comment follows a value in its line.
    pub(crate) fn has_comment(&self, path: &[&str]) -> bool {
        let end = self.get(path).and_then(|node| self.end(&node));
        end.is_some_and(|end| {
            self.line_after(end).trim_start_matches([' ', '\t', ',']).starts_with('#')
        })
    }

    /// Removes a key with its value.
    pub(crate) fn unset(&mut self, path: &[&str]) -> Option<()> {
        let (key, parent) = path.split_last()?;
        let at = self.names(parent).iter().position(|name| name == key)?;
        self.remove(parent, at..at + 1)
    }

    /// Removes items of a list or a mapping, and its key if none is left.
    pub(crate) fn remove(&mut self, path: &[&str], which: Range<usize>) -> Option<()> {
        let collection = self.get(path)?;
        let items = self.items(&collection)?;
        let range = match items.get(which)? {
            [] => return Some(()),
            some if some.len() == items.len() => return self.unset(path),
            some => some.first()?.start..some.last()?.end,
        };
        let rest = &self.text[range.end..];
        let range = if self.has_own_lines(&range) {
            self.line_start(range.start)..self.next_line(range.end)
        } else if let Some(next) = rest.trim_start().strip_prefix(',') {
            // In a flow collection, an item goes with the comma after it.
            range.start..self.text.len() - next.trim_start_matches(' ').len()
        } else {
            // The last item goes with the comma before it.
            let comma = self.line_before(range.start).trim_end().strip_suffix(',');
            comma.map_or(range.start, |kept| self.line_start(range.start) + kept.len())..range.end
        };
        self.text.replace_range(range, "");
        Some(())
    }

    /// Removes all items of a list or a mapping but one.
    pub(crate) fn keep_only(&mut self, path: &[&str], at: usize) -> Option<()> {
        self.remove(path, at + 1..self.names(path).len())?;
        self.remove(path, 0..at)
    }

    /// Replaces an item of a list by these scalars, in the same quotes.
    pub(crate) fn replace(&mut self, path: &[&str], at: usize, values: &[String]) -> Option<()> {
        let Some((last, others)) = values.split_last() else {
            return self.remove(path, at..at + 1);
        };
        let item = self.items(&self.get(path)?)?.get(at)?.clone();
        self.text.replace_range(item.clone(), &self.quoted_like(&item, last));
        others.iter().rev().try_for_each(|value| self.insert(path, at, value))
    }

    /// Makes a scalar the first item of a list. If it has a line of its own, its comment moves with
    /// it.
    pub(crate) fn put_first(&mut self, path: &[&str], value: &str) -> Option<()> {
        let names = self.names(path);
        if names.is_empty() {
            return self.set(path, &format!("[{}]", scalar(value)));
        }
        let Some(at) = names.iter().position(|name| name == value) else {
            return self.insert(path, 0, value);
        };
        let list = self.get(path)?;
        let items = self.items(&list)?;
        if at > 0 && self.is_flow(&list) {
            self.remove(path, at..at + 1)?;
            self.insert(path, 0, value)?;
        } else if at > 0 {
            let line: String = self
                .text
                .drain(self.line_start(items[at].start)..self.next_line(items[at].end))
                .collect();
            self.text.insert_str(self.line_start(items[0].start), &line);
        }
        Some(())
    }

    /// Adds a scalar after the last item of a list.
    pub(crate) fn push(&mut self, path: &[&str], value: &str) -> Option<()> {
        let list = self.get(path)?;
        let last = self.items(&list)?.pop()?;
        let value = self.quoted_like(&last, value);
        let is_flow = self.is_flow(&list);
        let has_comma = self.line_after(last.end).trim_start().starts_with(',');
        if is_flow && !(has_comma && self.has_own_lines(&last)) {
            self.text.insert_str(last.end, &format!(", {value}"));
        } else {
            let line = format!(
                "{}{value}{}\n",
                self.line_before(last.start),
                if is_flow { "," } else { "" }
            );
            self.text.insert_str(self.next_line(last.end), &line);
        }
        Some(())
    }

    /// Edits the documents with these numbers. Each edit sees only its own part of the file, which
    /// keeps the time linear.
    pub(crate) fn change_each(
        &mut self,
        numbers: &BTreeSet<usize>,
        change: impl Fn(&mut Self) -> Option<()>,
    ) -> Option<()> {
        let offsets = Offsets::new(&self.text);
        let documents = tree::read(&"".into(), &self.text).documents;
        let mut text = String::new();
        let mut copied = 0;
        for number in numbers {
            let root = &documents.get(*number)?.root;
            let start = self.line_start(offsets.of(root.span.start)?);
            let end = self.next_line(self.end_in(&offsets, root)?);
            let mut part = Self { text: self.text.get(start..end)?.to_owned(), index: 0 };
            change(&mut part)?;
            text += self.text.get(copied..start)?;
            text += &part.text;
            copied = end;
        }
        self.text = text + &self.text[copied..];
        Some(())
    }

    /// Inserts a scalar before an item of a list.
    fn insert(&mut self, path: &[&str], at: usize, value: &str) -> Option<()> {
        let list = self.get(path)?;
        let item = self.items(&list)?.get(at)?.clone();
        let comma = if self.is_flow(&list) { "," } else { "" };
        let gap = if self.has_own_lines(&item) {
            format!("\n{}", self.line_before(item.start))
        } else {
            " ".to_owned()
        };
        self.text
            .insert_str(item.start, &format!("{}{comma}{gap}", self.quoted_like(&item, value)));
        Some(())
    }

    /// The document alone, without the comments around it.
    pub(crate) fn copy(&self) -> Option<Self> {
        Some(Self { text: self.text.get(self.lines()?)?.to_owned(), index: 0 })
    }

    /// Adds another document after this one.
    pub(crate) fn append(&mut self, text: &str) -> Option<()> {
        self.text.insert_str(self.lines()?.end, &format!("---\n{text}"));
        Some(())
    }

    /// Removes the document, from its `---` on. Comments at the top of the file stay.
    pub(crate) fn delete(&mut self) -> Option<()> {
        let Range { start, end } = self.lines()?;
        let above = &self.text[..start];
        let marker =
            above.rfind("\n---").map(|at| at + 1).or(above.starts_with("---").then_some(0));
        let next_marker = if marker.is_none() && self.text[end..].starts_with("---\n") {
            "---\n".len()
        } else {
            0
        };
        self.text.replace_range(marker.unwrap_or(start)..end + next_marker, "");
        Some(())
    }

    /// The bytes of the document.
    fn lines(&self) -> Option<Range<usize>> {
        let root = self.get(&[])?;
        if self.is_flow(&root) {
            return Some(self.start(&root)?..self.next_line(self.end(&root)?));
        }
        let items = self.items(&root)?;
        Some(self.line_start(items.first()?.start)..self.next_line(items.last()?.end))
    }

    /// The bytes of each item of a list, or of each key with its value.
    fn items(&self, collection: &Node) -> Option<Vec<Range<usize>>> {
        let offsets = Offsets::new(&self.text);
        let start = |position: Position| offsets.of(position);
        match &collection.value {
            Value::List(items) => items
                .iter()
                .map(|it| Some(start(it.span.start)?..self.end_in(&offsets, it)?))
                .collect(),
            Value::Mapping(entries) => entries
                .iter()
                .map(|(key, it)| Some(start(key.span.start)?..self.end_in(&offsets, it)?))
                .collect(),
            Value::Scalar { .. } => None,
        }
    }

    fn start(&self, node: &Node) -> Option<usize> {
        Offsets::new(&self.text).of(node.span.start)
    }

    fn end(&self, node: &Node) -> Option<usize> {
        self.end_in(&Offsets::new(&self.text), node)
    }

    /// The byte after a value. The parser's span may also cover the spaces and the comment that
    /// follow.
    fn end_in(&self, offsets: &Offsets, node: &Node) -> Option<usize> {
        let start = offsets.of(node.span.start)?;
        let last = match &node.value {
            Value::List(items) => items.last(),
            Value::Mapping(entries) => entries.last().map(|(_, value)| value),
            Value::Scalar { plain: false, .. } if self.text[start..].starts_with(['"', '\'']) => {
                return closing_quote(&self.text[start..]).map(|at| start + at + 1);
            }
            Value::Scalar { .. } => {
                return Some(self.text[..offsets.of(node.span.end)?].trim_end().len());
            }
        };
        let mut end = last.map_or(Some(start + 1), |last| self.end_in(offsets, last))?;
        if !self.is_bracket(node, start) {
            return Some(end);
        }
        // Find the closing bracket, and skip those in comments.
        loop {
            end += self.text.get(end..)?.find([']', '}', '#'])?;
            if !self.text[end..].starts_with('#') {
                return Some(end + 1);
            }
            end = self.next_line(end);
        }
    }

    fn is_flow(&self, collection: &Node) -> bool {
        self.start(collection).is_some_and(|start| self.is_bracket(collection, start))
    }

    /// The span of a list without indentation starts after its first dash.
    fn is_bracket(&self, collection: &Node, start: usize) -> bool {
        self.text[start..].starts_with(if matches!(collection.value, Value::List(_)) {
            '['
        } else {
            '{'
        })
    }

    /// Whether only a dash, a comma and a comment share the lines of these bytes.
    fn has_own_lines(&self, range: &Range<usize>) -> bool {
        let rest = self.line_after(range.end).trim_start_matches([' ', '\t', ',']);
        matches!(self.line_before(range.start).trim(), "" | "-")
            && (rest.is_empty() || rest.starts_with('#'))
    }

    /// `value` is a name or an address, so it needs no escapes.
    fn quoted_like(&self, item: &Range<usize>, value: &str) -> String {
        match self.text[item.start..].chars().next() {
            Some(quote @ ('"' | '\'')) => format!("{quote}{value}{quote}"),
            _ => scalar(value),
        }
    }

    fn line_start(&self, at: usize) -> usize {
        self.text[..at].rfind('\n').map_or(0, |end| end + 1)
    }

    fn next_line(&self, at: usize) -> usize {
        (at + self.line_after(at).len() + 1).min(self.text.len())
    }

    fn line_before(&self, at: usize) -> &str {
        &self.text[self.line_start(at)..at]
    }

    fn line_after(&self, at: usize) -> &str {
        self.text[at..].split('\n').next().unwrap_or_default()
    }
}

/// Converts the lines and columns of a text to bytes, in constant time even for a long line.
struct Offsets {
    /// The first byte of each character, and the end of the text.
    characters: Vec<usize>,
    /// The number of characters before each line.
    lines: Vec<usize>,
}

impl Offsets {
    fn new(text: &str) -> Self {
        let mut characters = Vec::with_capacity(text.len() + 1);
        let mut lines = vec![0];
        for (at, sign) in text.char_indices() {
            characters.push(at);
            if sign == '\n' {
                lines.push(characters.len());
            }
        }
        characters.push(text.len());
        Self { characters, lines }
    }

    fn of(&self, position: Position) -> Option<usize> {
        let line = self.lines.get((position.line as usize).checked_sub(1)?)?;
        self.characters.get(line + (position.column as usize).checked_sub(1)?).copied()
    }
}

/// The text of a scalar.
pub(super) fn text_of(node: &Node) -> Option<&str> {
    match &node.value {
        Value::Scalar { text, .. } => Some(text),
        _ => None,
    }
}

/// The place of the quote that ends the scalar at the start of `text` (YAML 1.2.2, 7.3).
fn closing_quote(text: &str) -> Option<usize> {
    let bytes = text.as_bytes();
    let mut at = 1;
    loop {
        match (bytes[0], *bytes.get(at)?, bytes.get(at + 1)) {
            (b'"', b'\\', _) | (b'\'', b'\'', Some(b'\'')) => at += 2,
            (quote, byte, _) if quote == byte => return Some(at),
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(text: &str, index: usize, change: impl Fn(&mut Document) -> Option<()>) -> String {
        let mut document = Document { text: text.to_owned(), index };
        change(&mut document).expect("the layout is supported");
        document.text
    }

    #[test]
    fn new_key_follows_the_style() {
        for (before, after) in [
            ("s:\n    a: 1 # é\n# z\nt: 2\n", "s:\n    a: 1 # é\n    k: v\n# z\nt: 2\n"),
            ("s: {é: 'it''s' } # }\n", "s: {é: 'it''s', k: v } # }\n"),
            ("s: {a: \"\\\"\" # x\n  }\n", "s: {a: \"\\\"\", k: v # x\n  }\n"),
            (
                "s:\n  a: >\n    x\n    # y\n\nt: 2\n",
                "s:\n  a: >\n    x\n    # y\n  k: v\n\nt: 2\n",
            ),
            (
                "s:\n  a:\n  - {b: 1}\n  - c: 2\nt: 2\n",
                "s:\n  a:\n  - {b: 1}\n  - c: 2\n  k: v\nt: 2\n",
            ),
            ("s:\n  a:\n  - {b: 1}\n  - x\n", "s:\n  a:\n  - {b: 1}\n  - x\n  k: v\n"),
            ("s:\n  a: [\n    1, # ]\n   ]\n", "s:\n  a: [\n    1, # ]\n   ]\n  k: v\n"),
        ] {
            assert_eq!(changed(before, 0, |it| it.set(&["s", "k"], "v")), after);
            assert_eq!(changed(after, 0, |it| it.unset(&["s", "k"])), before);
        }
    }

    #[test]
    fn items_keep_their_comments() {
        let parts = ["x".to_owned(), "z".to_owned()];
        for [before, without, split, reordered] in [
            ["l: [a, 'b'] # c\n", "l: [a] # c\n", "l: [a, 'x', 'z'] # c\n", "l: [b, a] # c\n"],
            [
                "l:\n- a # 1\n- \"b\" # 2\n",
                "l:\n- a # 1\n",
                "l:\n- a # 1\n- \"x\"\n- \"z\" # 2\n",
                "l:\n- \"b\" # 2\n- a # 1\n",
            ],
            [
                "l: [\n  a, # 1\n  b\n ]\n",
                "l: [\n  a, # 1\n ]\n",
                "l: [\n  a, # 1\n  x,\n  z\n ]\n",
                "l: [\n  b,\n  a, # 1\n ]\n",
            ],
        ] {
            assert_eq!(changed(before, 0, |it| it.remove(&["l"], 1..2)), without);
            assert_eq!(changed(before, 0, |it| it.replace(&["l"], 1, &parts)), split);
            assert_eq!(changed(before, 0, |it| it.put_first(&["l"], "b")), reordered);
        }
        assert_eq!(changed("l: [a, b, c]\n", 0, |it| it.keep_only(&["l"], 1)), "l: [b]\n");
        assert_eq!(changed("l: []\n", 0, |it| it.put_first(&["l"], "no")), "l: [\"no\"]\n");
    }

    #[test]
    fn other_documents_stay() {
        let text = "# top\na: 1\n---\n# about b\nb: 2\n# next\n--- {c: 3}\n";
        assert_eq!(
            changed(text, 0, Document::delete),
            "# top\n# about b\nb: 2\n# next\n--- {c: 3}\n"
        );
        assert_eq!(changed(text, 1, Document::delete), "# top\na: 1\n# next\n--- {c: 3}\n");
        assert_eq!(
            changed(text, 2, Document::delete),
            "# top\na: 1\n---\n# about b\nb: 2\n# next\n"
        );
    }
}
