//! Reads typed values from nodes, and reports the place of each that has another type.
//!
//! In: [`Node`]s. Out: checked scalars, lists and mappings. The [`Reader`] collects problems, so
//! that one mistake never hides the next. Not here: the keys of a kind (`field`).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use super::diagnostic::{Code, Diagnostic, Location, Span, meant, one_of, quoted};
use super::field::Word;
use super::tree::{Key, Node, Value};
use rendezvip_types::duration::{self, written};
use rendezvip_types::name::{NameError, NodeName};

/// Collects the problems of one file.
pub(super) struct Reader<'a> {
    pub file: &'a Arc<str>,
    pub out: &'a mut Vec<Diagnostic>,
}

/// A mapping whose keys were checked.
#[derive(Clone, Copy)]
pub(super) struct Fields<'n> {
    entries: &'n [(Key, Node)],
    /// The place of the mapping, for reports of a missing key.
    pub span: Span,
}

impl<'n> Fields<'n> {
    /// The value of a key.
    pub(crate) fn get(&self, key: &str) -> Option<&'n Node> {
        self.entries.iter().find(|(k, _)| k.text == key).map(|(_, value)| value)
    }

    /// A key and its value.
    pub(crate) fn entry(&self, key: &str) -> Option<(&'n Key, &'n Node)> {
        self.entries.iter().find(|(k, _)| k.text == key).map(|(key, value)| (key, value))
    }

    /// All keys and values, in the order of the file.
    pub(crate) fn entries(&self) -> &'n [(Key, Node)] {
        self.entries
    }
}

/// The type of a plain scalar in YAML's core schema (YAML 1.2.2, 10.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Plain {
    Null,
    Boolean(bool),
    Number,
    Text,
}

fn plain(text: &str) -> Plain {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => return Plain::Null,
        "true" | "True" | "TRUE" => return Plain::Boolean(true),
        "false" | "False" | "FALSE" => return Plain::Boolean(false),
        ".nan" | ".NaN" | ".NAN" => return Plain::Number,
        _ => {}
    }
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if matches!(unsigned, ".inf" | ".Inf" | ".INF") {
        return Plain::Number;
    }
    let radix = |prefix: &str, radix: u32| {
        unsigned
            .strip_prefix(prefix)
            .is_some_and(|d| !d.is_empty() && d.chars().all(|c| c.is_digit(radix)))
    };
    let starts = unsigned.trim_start_matches('.').starts_with(|c: char| c.is_ascii_digit());
    let decimal = starts && unsigned.bytes().all(|b| b.is_ascii_digit() || b".eE+-".contains(&b));
    if radix("0x", 16) || radix("0o", 8) || decimal && f64::from_str(unsigned).is_ok() {
        Plain::Number
    } else {
        Plain::Text
    }
}

/// A value in words, for messages.
fn found(node: &Node) -> String {
    match &node.value {
        Value::List(_) => "a list".into(),
        Value::Mapping(_) => "a mapping".into(),
        Value::Scalar { text, plain: false } => format!("the text {}", quoted(text)),
        Value::Scalar { text, .. } => match plain(text) {
            Plain::Null => "nothing".into(),
            Plain::Boolean(_) => format!("the boolean {}", quoted(text)),
            Plain::Number => format!("the number {}", quoted(text)),
            Plain::Text => format!("the text {}", quoted(text)),
        },
    }
}

/// Whether it is an explicit or implicit null.
pub(super) fn is_null(node: &Node) -> bool {
    matches!(&node.value, Value::Scalar { text, plain: true } if plain(text) == Plain::Null)
}

impl Reader<'_> {
    /// Reports a problem.
    pub(crate) fn report(&mut self, diagnostic: Diagnostic) {
        self.out.push(diagnostic);
    }

    /// Reports a problem with its remedy.
    pub(crate) fn error(
        &mut self,
        code: Code,
        span: Span,
        message: impl Into<String>,
        help: impl Into<String>,
    ) {
        self.out.push(Diagnostic::new(code, self.file, span, message).help(help));
    }

    /// Reports that a value has another type than `wanted`.
    pub(crate) fn wrong_type(
        &mut self,
        node: &Node,
        what: &str,
        wanted: &str,
        help: impl Into<String>,
    ) {
        self.error(
            Code::WrongType,
            node.span,
            format!("{what} is {wanted}, not {}", found(node)),
            help,
        );
    }

    /// A mapping with no other keys than `known`.
    pub(crate) fn mapping<'n>(
        &mut self,
        node: &'n Node,
        what: &str,
        known: &[&str],
    ) -> Option<Fields<'n>> {
        let fields = self.open_mapping(node, what, &one_of_keys(known))?;
        for (key, _) in fields.entries.iter().filter(|(key, _)| !known.contains(&key.text.as_str()))
        {
            let help = match meant(&key.text, known) {
                Some(meant) => format!("did you mean `{meant}`?"),
                None => format!("{what} has {}", one_of_keys(known)),
            };
            self.error(
                Code::UnknownKey,
                key.span,
                format!("unknown key {} in {what}", quoted(&key.text)),
                help,
            );
        }
        Some(fields)
    }

    /// A mapping with keys that the user chooses.
    pub(crate) fn open_mapping<'n>(
        &mut self,
        node: &'n Node,
        what: &str,
        keys: &str,
    ) -> Option<Fields<'n>> {
        match &node.value {
            Value::Mapping(entries) => Some(Fields { entries, span: node.span }),
            _ => {
                self.wrong_type(
                    node,
                    what,
                    "a mapping",
                    format!("write it as `key: value`, with {keys}"),
                );
                None
            }
        }
    }

    /// The value of a required key.
    pub(crate) fn require<'n>(
        &mut self,
        fields: &Fields<'n>,
        key: &str,
        what: &str,
    ) -> Option<&'n Node> {
        let value = fields.get(key);
        if value.is_none() {
            let end = super::diagnostic::Position {
                column: fields.span.start.column + 1,
                ..fields.span.start
            };
            let span = Span { start: fields.span.start, end };
            self.error(
                Code::MissingKey,
                span,
                format!("{what} has no `{key}`"),
                format!("write `{key}: …`; it has no default"),
            );
        }
        value
    }

    /// A list.
    pub(crate) fn list<'n>(&mut self, node: &'n Node, what: &str) -> Option<&'n [Node]> {
        match &node.value {
            Value::List(items) => Some(items),
            Value::Scalar { text, .. } if !is_null(node) && fits_in_brackets(text) => {
                self.wrong_type(
                    node,
                    what,
                    "a list",
                    format!("write `[{}]`", printable_short(text)),
                );
                None
            }
            _ => {
                self.wrong_type(node, what, "a list", "write its items, such as `[one, two]`");
                None
            }
        }
    }

    /// A text. Numbers and booleans need quotes.
    pub(crate) fn text<'n>(&mut self, node: &'n Node, what: &str) -> Option<&'n str> {
        match &node.value {
            Value::Scalar { text, plain: false } => Some(text),
            Value::Scalar { text, .. } => match plain(text) {
                Plain::Text => Some(text),
                Plain::Null => {
                    self.wrong_type(node, what, "a text", "write a value, or leave the key out");
                    None
                }
                _ => {
                    self.wrong_type(
                        node,
                        what,
                        "a text",
                        format!("put it in quotes: \"{}\"", printable_short(text)),
                    );
                    None
                }
            },
            Value::List(_) | Value::Mapping(_) => {
                self.wrong_type(
                    node,
                    what,
                    "a text",
                    "a text with `[`, `{` or `: ` in it, or a `:` at its end, needs quotes",
                );
                None
            }
        }
    }

    /// A text with a form of its own, such as `15/s`. A bare number passes, as its error should
    /// name the form and not the quotes.
    pub(crate) fn spelled<'n>(&mut self, node: &'n Node, what: &str) -> Option<&'n str> {
        match &node.value {
            Value::Scalar { text, plain: true } if plain(text) == Plain::Number => Some(text),
            _ => self.text(node, what),
        }
    }

    /// `true` or `false`, but not the other words of YAML 1.1.
    pub(crate) fn boolean(&mut self, node: &Node, what: &str) -> Option<bool> {
        if let Value::Scalar { text, plain: true } = &node.value
            && let Plain::Boolean(value) = plain(text)
        {
            return Some(value);
        }
        let yes = matches!(&node.value, Value::Scalar { text, .. } if matches!(text.to_lowercase().as_str(), "yes" | "on" | "y" | "true"));
        let no = matches!(&node.value, Value::Scalar { text, .. } if matches!(text.to_lowercase().as_str(), "no" | "off" | "n" | "false"));
        let help = match (yes, no) {
            (true, _) => "write `true`, without quotes",
            (_, true) => "write `false`, without quotes",
            _ => "write `true` or `false`",
        };
        self.wrong_type(node, what, "a boolean", help);
        None
    }

    /// A decimal integer within bounds.
    pub(crate) fn integer(
        &mut self,
        node: &Node,
        what: &str,
        bounds: std::ops::RangeInclusive<u32>,
    ) -> Option<u32> {
        let low = *bounds.start();
        let high = *bounds.end();
        let Value::Scalar { text, plain: true } = &node.value else {
            let help = match &node.value {
                Value::Scalar { text, .. } if text.parse::<u32>().is_ok() => {
                    "leave the quotes out".to_owned()
                }
                _ => format!("write a number from {low} to {high}"),
            };
            self.wrong_type(node, what, "an integer", help);
            return None;
        };
        let digits = text.strip_prefix('-').unwrap_or(text);
        if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
            self.wrong_type(
                node,
                what,
                "an integer",
                format!("write a decimal number from {low} to {high}"),
            );
            return None;
        }
        if digits.len() > 1 && digits.starts_with('0') {
            let help = "some readers take a leading zero as octal: leave it out";
            self.error(
                Code::WrongType,
                node.span,
                format!("{what} {} has a leading zero", quoted(text)),
                help,
            );
            return None;
        }
        match text.parse::<u32>() {
            Ok(number) if bounds.contains(&number) => Some(number),
            _ => {
                let message = format!("{what} is {}, out of bounds", quoted(text));
                self.error(
                    Code::OutOfRange,
                    node.span,
                    message,
                    format!("write a number from {low} to {high}"),
                );
                None
            }
        }
    }

    /// A duration with a unit.
    pub(crate) fn duration(&mut self, node: &Node, what: &str) -> Option<Duration> {
        let help = duration::HELP;
        let text = match &node.value {
            Value::Scalar { text, plain: true } if plain(text) == Plain::Number => {
                let message = format!("{what} {} has no unit", quoted(text));
                let digits = text.bytes().all(|b| b.is_ascii_digit());
                let help =
                    if digits { format!("write `{text}s` or `{text}ms`") } else { help.to_owned() };
                self.error(Code::BadDuration, node.span, message, help);
                return None;
            }
            _ => self.text(node, what)?,
        };
        match duration(text) {
            Ok(duration) => Some(duration),
            Err(why) => {
                self.error(
                    Code::BadDuration,
                    node.span,
                    format!("{what} {} {why}", quoted(text)),
                    help,
                );
                None
            }
        }
    }

    /// A duration within bounds.
    pub(crate) fn duration_within(
        &mut self,
        node: &Node,
        what: &str,
        low: Duration,
        high: Duration,
    ) -> Option<Duration> {
        let duration = self.duration(node, what)?;
        if (low..=high).contains(&duration) {
            return Some(duration);
        }
        let message = format!("{what} is {}, out of bounds", written(duration));
        let help = format!("write a duration from {} to {}", written(low), written(high));
        self.error(Code::OutOfRange, node.span, message, help);
        None
    }

    /// A text of which only some values are valid. A null, a boolean or a number in quotes would be
    /// none of them, so the help names these values.
    pub(crate) fn word_text<'n>(
        &mut self,
        node: &'n Node,
        what: &str,
        help: &str,
    ) -> Option<&'n str> {
        match &node.value {
            Value::Scalar { text, plain: true } if plain(text) != Plain::Text => {
                self.wrong_type(node, what, "a text", help);
                None
            }
            _ => self.text(node, what),
        }
    }

    /// One of the words of a type.
    pub(crate) fn word<T: Word>(&mut self, node: &Node, what: &str) -> Option<T> {
        let names: Vec<&str> = T::WORDS.iter().map(|(word, ..)| *word).collect();
        let text = self.word_text(node, what, &format!("write {}", one_of(&names)))?;
        if let Some((_, value, _)) = T::WORDS.iter().find(|(word, ..)| *word == text) {
            return Some(*value);
        }
        let help = match meant(text, &names) {
            Some(meant) => format!("did you mean `{meant}`?"),
            None => format!("write {}", one_of(&names)),
        };
        self.error(
            Code::UnknownWord,
            node.span,
            format!("{what} cannot be {}", quoted(text)),
            help,
        );
        None
    }

    /// A name by the rules of its type.
    pub(crate) fn name<T: FromStr<Err = NameError>>(
        &mut self,
        node: &Node,
        what: &str,
    ) -> Option<T> {
        let text = self.text(node, what)?;
        match text.parse() {
            Ok(name) => Some(name),
            Err(why) => {
                let lower = text.to_lowercase().replace('_', "-");
                let code =
                    if why == NameError::NotInterface { Code::BadInterface } else { Code::BadName };
                let diagnostic = Diagnostic::new(
                    code,
                    self.file,
                    node.span,
                    format!("{what} cannot be {}", quoted(text)),
                );
                let better = code == Code::BadName && lower.parse::<T>().is_ok();
                let help = if better { format!("write `{lower}`; {why}") } else { why.to_string() };
                self.report(diagnostic.help(help));
                None
            }
        }
    }

    /// A list of names, each once.
    pub(crate) fn names<T: FromStr<Err = NameError> + Ord + Clone + std::fmt::Display>(
        &mut self,
        node: &Node,
        what: &str,
        item: &str,
    ) -> Vec<(T, Span)> {
        let mut names = Vec::new();
        let mut seen = BTreeMap::new();
        for node in self.list(node, what).unwrap_or_default() {
            let name = self
                .name::<T>(node, item)
                .and_then(|name| self.once(&mut seen, name, node.span, what));
            names.extend(name);
        }
        names
    }

    /// An item of a list that was not `seen` yet. Reports one that was.
    pub(crate) fn once<T: Ord + Clone + std::fmt::Display>(
        &mut self,
        seen: &mut BTreeMap<T, Span>,
        item: T,
        span: Span,
        what: &str,
    ) -> Option<(T, Span)> {
        let first = match seen.entry(item.clone()) {
            Entry::Vacant(entry) => return Some((item, *entry.insert(span))),
            Entry::Occupied(entry) => *entry.get(),
        };
        let message = format!("`{item}` is twice in {what}");
        let label = format!("first at line {}, column {}", first.start.line, first.start.column);
        self.report(
            Diagnostic::new(Code::TwiceInList, self.file, span, message)
                .label(label)
                .help("write it once"),
        );
        None
    }
}

fn one_of_keys(known: &[&str]) -> String {
    match known {
        [one] => format!("the key `{one}`"),
        _ => format!("the keys {}", one_of(known).replace("` or `", "` and `")),
    }
}

/// Whether a text makes the intended list when it is put in brackets as it is.
fn fits_in_brackets(text: &str) -> bool {
    let is_item = |item: &str| {
        !item.ends_with(':') && !item.contains(|c: char| c.is_whitespace() || "[]{}#".contains(c))
    };
    printable_short(text) == text && text.split(',').map(str::trim).all(is_item)
}

fn printable_short(text: &str) -> String {
    let quoted = quoted(text);
    quoted.trim_matches('`').to_owned()
}

/// Parses a duration of at most a year.
pub(crate) fn duration(text: &str) -> Result<Duration, &'static str> {
    const YEAR: Duration = Duration::from_hours(366 * 24);
    let parsed = duration::parse(text)?;
    if parsed > YEAR { Err("is longer than a year") } else { Ok(parsed) }
}

/// The location of a span in the file that is being read.
pub(super) fn place(r: &Reader<'_>, span: Span) -> Location {
    Location { file: r.file.clone(), span }
}

/// The text of a scalar, valid or not; nothing for a list or a mapping.
pub(super) fn text_of(node: &Node) -> &str {
    match &node.value {
        Value::Scalar { text, .. } => text,
        Value::List(_) | Value::Mapping(_) => "",
    }
}

/// Whether the text is `[prefix/]name`, the key of a label or an annotation.
pub(super) fn is_label_key(text: &str) -> bool {
    let name = match text.split_once('/') {
        Some((prefix, name)) if NodeName::new(prefix).is_ok() => name,
        Some(_) => "",
        None => text,
    };
    !name.is_empty() && is_label(name)
}

/// The path of a file.
pub(super) fn absolute_path(r: &mut Reader<'_>, node: &Node, what: &str) -> Option<PathBuf> {
    let text = r.text(node, what)?;
    if text.starts_with('/') {
        return Some(PathBuf::from(text));
    }
    let message = format!("{what} is {}, not an absolute path", quoted(text));
    r.error(
        Code::BadPath,
        node.span,
        message,
        "begin it with `/`: the daemon has no working directory",
    );
    None
}

pub(super) fn is_label(text: &str) -> bool {
    let edge = |c: Option<char>| c.is_none_or(|c| c.is_ascii_alphanumeric());
    text.len() <= 63
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
        && edge(text.chars().next())
        && edge(text.chars().last())
}

/// Labels as Kubernetes has them: `[prefix/]name`, 63 characters of letters, digits, `-`, `_` and
/// `.`.
pub(crate) fn labels(r: &mut Reader<'_>, node: &Node, what: &str) -> BTreeMap<String, String> {
    let mut labels = BTreeMap::new();
    let Some(fields) = r.open_mapping(node, what, "labels such as `rack: r1`") else {
        return labels;
    };
    for (key, value) in fields.entries() {
        let rule = "at most 63 letters, digits, `-`, `_` and `.`, a letter or digit first and last";
        if !is_label_key(&key.text) {
            r.error(
                Code::BadLabel,
                key.span,
                format!("{} cannot be a label's key", quoted(&key.text)),
                rule,
            );
            continue;
        }
        let Some(text) = r.text(value, &format!("label {}", quoted(&key.text))) else { continue };
        if !is_label(text) {
            r.error(
                Code::BadLabel,
                value.span,
                format!("{} cannot be a label's value", quoted(text)),
                rule,
            );
            continue;
        }
        labels.insert(key.text.clone(), text.to_owned());
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn duration_is_at_most_a_year() {
        assert_eq!(duration("366d"), Ok(Duration::from_hours(366 * 24)));
        assert_eq!(duration("9000h"), Err("is longer than a year"));
    }

    #[test]
    fn plain_scalars_follow_yaml_1_2() {
        for number in ["1", "-1", "010", "1.5", "1e3", "0x1f", "0o17", ".5", "-.inf", ".nan"] {
            assert_eq!(plain(number), Plain::Number, "{number}");
        }
        for text in [
            "yes",
            "no",
            "on",
            "10.0.0.1",
            "2024-01-01",
            "1s",
            "nan",
            "inf",
            "0x",
            "e5",
            "1:20",
            "-",
        ] {
            assert_eq!(plain(text), Plain::Text, "{text}");
        }
    }
}
