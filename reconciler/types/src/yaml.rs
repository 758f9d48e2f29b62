//! Writes YAML in which every parser reads a string as a string. Parsers of YAML 1.1 (PyYAML,
//! Ansible) would read an unquoted `no` as a boolean, and `1:30` as a number. Reads such documents
//! back from files that anybody may have edited.

use std::fmt::Write as _;
use std::net::Ipv6Addr;

use saphyr_parser::{Event, Parser};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_yaml::Value;

/// Plain words with another type than text, in lower case (yaml.org/type).
const WORDS: [&str; 15] = [
    "y", "n", "yes", "no", "on", "off", "true", "false", "null", "~", "=", "<<", ".inf", "-.inf",
    ".nan",
];

/// Maximum depth of a document.
const MAX_DEPTH: usize = 32;

/// Reads a document in a time that is proportional to its size. `None` if it is not a valid `T`, or
/// far more complex than any that [`document`] writes.
pub fn read<T: DeserializeOwned>(text: &str) -> Option<T> {
    if is_too_complex(text) { None } else { serde_yaml::from_str(text).ok() }
}

/// `serde_yaml` needs quadratic time for deep brackets, for aliases and for directives.
fn is_too_complex(text: &str) -> bool {
    // Most documents need no second parser.
    if !text.contains('&') && text.matches(['[', '{', '%']).count() <= MAX_DEPTH {
        return false;
    }
    // The two parsers disagree about these line breaks, which `document` escapes.
    if text.contains(['\u{85}', '\u{2028}', '\u{2029}']) || text.contains("\n%") {
        return true;
    }
    let mut depth = 0;
    for event in Parser::new_from_str(text) {
        match event {
            Ok((Event::SequenceStart(..) | Event::MappingStart(..), _)) => depth += 1,
            Ok((Event::SequenceEnd | Event::MappingEnd, _)) => depth -= 1,
            Ok((Event::Alias(_), _)) | Err(_) => return true,
            Ok(_) => {}
        }
        if depth > MAX_DEPTH {
            return true;
        }
    }
    false
}

/// A scalar for files that people edit. It is safe in flow style, too.
pub fn scalar(text: &str) -> String {
    if is_simple(text) { text.to_owned() } else { double_quoted(text) }
}

/// A document in block style.
pub fn document(value: &impl Serialize) -> String {
    let mut out = String::new();
    write(
        &mut out,
        &serde_yaml::to_value(value).expect("the project's types have a form in YAML"),
        0,
    );
    out
}

/// Writes a value at the end of `out`, and its further lines with `indent`.
fn write(out: &mut String, value: &Value, indent: usize) {
    match value {
        Value::Sequence(items) if !items.is_empty() => {
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.extend(std::iter::repeat_n(' ', indent));
                }
                out.push_str("- ");
                write(out, item, indent + 2);
            }
        }
        Value::Mapping(entries) if !entries.is_empty() => {
            for (at, (key, value)) in entries.iter().enumerate() {
                if at > 0 {
                    out.extend(std::iter::repeat_n(' ', indent));
                }
                let _ = write!(out, "{}:", inline(key));
                let below = match value {
                    Value::Sequence(items) if !items.is_empty() => Some(indent),
                    Value::Mapping(entries) if !entries.is_empty() => Some(indent + 2),
                    _ => None,
                };
                match below {
                    Some(below) => _ = write!(out, "\n{:below$}", ""),
                    None => out.push(' '),
                }
                write(out, value, below.unwrap_or(indent));
            }
        }
        _ => _ = writeln!(out, "{}", inline(value)),
    }
}

/// A value without children.
fn inline(value: &Value) -> String {
    match value {
        Value::String(text) if is_simple(text) => text.clone(),
        Value::String(text) if text.contains(needs_escape) => double_quoted(text),
        Value::String(text) if may_be_other_type(text) => format!("'{text}'"),
        // The library knows which texts need quotes for their syntax.
        _ => serde_yaml::to_string(value)
            .expect("a value serializes")
            .trim_end_matches('\n')
            .to_owned(),
    }
}

/// A name, a path or an IPv4 address.
fn is_simple(text: &str) -> bool {
    let starts =
        text.starts_with(|character: char| character.is_ascii_alphabetic() || character == '/');
    // An IPv4 address, range or CIDR is no number: it has more than one dot.
    let is_address = text.starts_with(|character: char| character.is_ascii_digit())
        && text.matches('.').count() > 1;
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte));
    is_plain && (starts || is_address) && !is_word(text)
}

fn is_word(text: &str) -> bool {
    WORDS.iter().any(|word| word.eq_ignore_ascii_case(text))
}

/// Whether a parser may read a boolean, a number in any base, or a time. All IPv6 addresses count,
/// so that they look alike.
fn may_be_other_type(text: &str) -> bool {
    let is_numeric = text
        .starts_with(|character: char| character.is_ascii_digit() || "+-.".contains(character))
        && text.bytes().all(|byte| byte.is_ascii_hexdigit() || b"xXoOtTzZ_,:.+- ".contains(&byte));
    is_word(text.strip_prefix('+').unwrap_or(text))
        || is_numeric
        || text.parse::<Ipv6Addr>().is_ok()
}

/// Control characters, and others that YAML 1.1 takes for line breaks or refuses.
fn needs_escape(character: char) -> bool {
    character.is_control()
        || matches!(character, '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}')
}

fn double_quoted(text: &str) -> String {
    let mut quoted = String::from("\"");
    for character in text.chars() {
        match character {
            '"' | '\\' => quoted.extend(['\\', character]),
            character if character.is_control() => {
                _ = write!(quoted, "\\x{:02x}", u32::from(character))
            }
            character if needs_escape(character) => {
                _ = write!(quoted, "\\u{:04x}", u32::from(character))
            }
            character => quoted.push(character),
        }
    }
    quoted + "\""
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn texts_of_other_types_get_quotes() {
        for text in [
            "yes",
            "No",
            "off",
            "~",
            "<<",
            "1:30",
            "1_000",
            "0o17",
            "017",
            "+.inf",
            "2026-05-04",
            "2001:10::52",
        ] {
            assert_eq!(
                document(&BTreeMap::from([(text, [text])])),
                format!("'{text}':\n- '{text}'\n")
            );
            assert_eq!(scalar(text), format!("\"{text}\""));
        }
        assert_eq!(
            document(&["edge-a", "10.99.0.1", "3 VIPs move"]),
            "- edge-a\n- 10.99.0.1\n- 3 VIPs move\n"
        );
    }

    /// A type ignores unknown keys, however deep their values are.
    #[test]
    fn costly_documents_are_refused() {
        let nested = |depth| "{a: ".repeat(depth) + &"}".repeat(depth);
        let is_read = |text: &str| read::<serde::de::IgnoredAny>(text).is_some();
        assert!(is_read(&nested(MAX_DEPTH)) && is_read(&"- ['a & b']\n".repeat(1_000)));
        assert!(!is_read(&nested(MAX_DEPTH + 1)) && !is_read(&nested(50_000)));
        assert!(!is_read("a: &a [1]\nb: *a\n"));
    }

    proptest! {
        #[test]
        fn any_text_is_read_back(text in r#"([-?:,#&*!|>'"%@` \n\t.0-9eyno\[{\\]|\PC|\p{Cc}|\u{2028}){0,12}"#) {
            let value = BTreeMap::from([(text.clone(), vec![BTreeMap::from([(text.clone(), vec![text.clone()])]), BTreeMap::new()])]);
            // The comment makes both parsers read the document.
            let read = read::<Value>(&(document(&value) + "# &\n"));
            prop_assert_eq!(read, Some(serde_yaml::to_value(value).unwrap()));
            prop_assert_eq!(serde_yaml::from_str::<Vec<String>>(&format!("[{}]", scalar(&text))).ok(), Some(vec![text]));
        }
    }
}
