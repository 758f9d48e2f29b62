//! The tables of fields in the manual.
//!
//! In: the tables of fields, a page. Out: the page, with the text between its markers regenerated.
//! Not here: reading and writing files (`cli`), the prose around the tables.
//!
//! `<!-- fields: Agent source.git -->` begins a table of all fields below `source.git`, but for
//! those that have a table of their own on the page. `<!-- end of fields -->` ends it.

use std::fmt::Write as _;

use super::field::{Absent, Field, Form, Pattern, below};
use super::kinds::API_VERSION;
use super::schema::Kind;

const BEGIN: &str = "<!-- fields: ";
const END: &str = "<!-- end of fields -->";

/// The page with its tables regenerated, or the marker that is wrong.
pub fn page(text: &str) -> Result<String, String> {
    let markers: Vec<(Kind, &str)> = text
        .lines()
        .filter_map(|line| marker(line.strip_prefix(BEGIN)?.strip_suffix(" -->")?))
        .collect();
    between_markers(text, BEGIN, END, |words| {
        let (kind, section) = marker(words)?;
        let others = markers
            .iter()
            .filter(|(other, path)| *other == kind && *path != section)
            .map(|(_, path)| *path);
        Some(table(kind, section, &others.collect::<Vec<_>>()))
    })
}

/// The page with the text between markers regenerated, or the marker that is wrong. `write` gets
/// the words of each marker.
pub fn between_markers(
    text: &str,
    begin: &str,
    end: &str,
    write: impl Fn(&str) -> Option<String>,
) -> Result<String, String> {
    let mut page = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(begin) {
        let (line, after) = after.split_once('\n').unwrap_or((after, ""));
        let wrong = || format!("{begin}{line}");
        let content = line.strip_suffix(" -->").and_then(&write).ok_or_else(wrong)?;
        let (_, after) = after.split_once(end).ok_or_else(wrong)?;
        let _ = write!(page, "{before}{begin}{line}\n{content}{end}");
        rest = after;
    }
    Ok(page + rest)
}

fn marker(words: &str) -> Option<(Kind, &str)> {
    let (kind, section) = words.split_once(' ').unwrap_or((words, ""));
    Some((Kind::ALL.into_iter().find(|known| known.as_str() == kind)?, section))
}

fn table(kind: Kind, section: &str, others: &[&str]) -> String {
    let mut text = String::from(
        "\n| field | value | default | meaning | example |\n| --- | --- | --- | --- | --- |\n",
    );
    if section.is_empty() {
        for (key, value, meaning) in [
            ("apiVersion", API_VERSION, "The version of the format."),
            ("kind", kind.as_str(), "The kind of the document."),
        ] {
            let _ = writeln!(text, "| `{key}` | `{value}` | required | {meaning} | `{value}` |");
        }
    }
    for field in kind.fields() {
        let Some(path) = below(field.path, section) else { continue };
        // A field of a section below this one.
        if others
            .iter()
            .any(|other| below(other, section).is_some() && below(field.path, other).is_some())
        {
            continue;
        }
        let Field { meaning, example, since, .. } = field;
        let since =
            since.map_or_else(String::new, |level| format!(" **Since {}.**", level.version()));
        let _ = writeln!(
            text,
            "| `{path}` | {} | {} | {meaning}{since} | `{example}` |",
            value(field.form),
            default(field.absent)
        );
    }
    text + "\n"
}

fn default(absent: Absent) -> String {
    match absent {
        Absent::Required => "required".to_owned(),
        Absent::Value(text) => format!("`{text}`"),
        Absent::Means(words) | Absent::Null(words) => words.to_owned(),
    }
}

fn value(form: Form) -> String {
    let list = |pattern: &Pattern| format!("list of {}", pattern.several);
    match form {
        Form::Mapping | Form::OneOf(_) => "mapping".to_owned(),
        Form::Text(pattern) => pattern.one.to_owned(),
        Form::Words(words) => {
            words().iter().map(|(word, _)| format!("`{word}`")).collect::<Vec<_>>().join(", ")
        }
        Form::Boolean => "boolean".to_owned(),
        Form::Integer(low, high) => format!("{low} to {high}"),
        Form::Integers(low, high) => format!("list of {low} to {high}"),
        Form::List(pattern) | Form::Some(pattern) | Form::Set(pattern) => list(pattern),
        Form::Several(pattern) => format!("{} or {}", pattern.one, list(pattern)),
        Form::Checks => "list of names and checks".to_owned(),
        Form::Selectors => "list of label selectors".to_owned(),
        Form::Map(pattern) | Form::MapToSeveral(pattern) => {
            format!("mapping to {}", pattern.several)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_between_markers_is_written_anew() {
        let old = "a\n<!-- fields: Node -->\nold\n<!-- end of fields -->\nb\n";
        let new = page(old).unwrap();
        assert!(
            new.starts_with("a\n<!-- fields: Node -->\n\n| field |")
                && new.ends_with("|\n\n<!-- end of fields -->\nb\n")
        );
        assert!(!new.contains("old") && new.contains("| `spec.weight` | 0 to 100 | `1` |"));
        assert_eq!(page(&new), Ok(new.clone()));
    }

    #[test]
    fn section_leaves_out_fields_of_others() {
        let marker =
            |section: &str| format!("<!-- fields: Agent{section} -->\n<!-- end of fields -->\n");
        let new = page(&(marker("") + &marker(" source.git"))).unwrap();
        assert_eq!(new.matches("`source.git.poll`").count(), 0);
        assert_eq!(new.matches("| `poll` |").count(), 1);
        assert_eq!(new.matches("| `source.directory` |").count(), 1);
    }

    #[test]
    fn wrong_marker_is_named() {
        for wrong in
            ["<!-- fields: Pool -->\n<!-- end of fields -->", "<!-- fields: Node -->\nno end"]
        {
            assert_eq!(page(wrong).unwrap_err(), wrong.lines().next().unwrap());
        }
    }

    #[test]
    fn cells_hold_no_bar() {
        for kind in Kind::ALL {
            for Field { path, meaning, example, .. } in kind.fields() {
                assert!(!meaning.contains('|') && !example.contains('|'), "{path}");
            }
        }
    }
}
