//! Reads a document by the table of its kind.
//!
//! In: the tree of a document and a table of [`Row`]s. Out: a draft with all values that could be
//! read, and a problem for each that could not. Not here: the tables (a file per kind), the
//! documents held against each other (`cross`).

use std::fmt::{Display, Write as _};

use super::field::{Absent, Field, Form, Word, below, is_required, join, keys};
use super::reader::{Fields, Reader, is_null};
use super::tree::{Key, Node, Value};
use rendezvip_wire::level::Level;

/// A field of a kind: what users read about it, how its value comes into the draft `D`, and how the
/// checked value `V` is digested.
pub(crate) struct Row<D: 'static, V: 'static> {
    /// The values that users may write.
    pub field: Field,
    /// Takes a value into the draft, or reports a problem. For a mapping with rows of its own:
    /// called before theirs.
    pub read: fn(&mut Reader<'_>, &Key, &Node, &mut D),
    /// Writes the value into the canonical form, unless it is the default: so a program that knows
    /// more fields gives old repositories the digest that they had. The order of the rows is that
    /// of the lines, and part of the digest.
    pub digest: fn(&V, &mut Lines),
    /// Whether a value uses the field, if `field.since` is set.
    pub is_later: fn(&V) -> bool,
}

impl<D, V> Row<D, V> {
    /// A later level added this field. `is_used` finds it in a value.
    #[must_use]
    pub(crate) const fn since(mut self, level: Level, is_used: fn(&V) -> bool) -> Self {
        self.field.since = Some(level);
        self.is_later = is_used;
        self
    }
}

/// A field that is not digested. The texts are those of the manual's columns: path, values,
/// default, meaning, example.
pub(crate) const fn row<D, V>(
    path: &'static str,
    form: Form,
    absent: Absent,
    meaning: &'static str,
    example: &'static str,
    read: fn(&mut Reader<'_>, &Key, &Node, &mut D),
) -> Row<D, V> {
    digested(path, form, absent, meaning, example, read, |_, _| {})
}

/// A field that is digested.
pub(crate) const fn digested<D, V>(
    path: &'static str,
    form: Form,
    absent: Absent,
    meaning: &'static str,
    example: &'static str,
    read: fn(&mut Reader<'_>, &Key, &Node, &mut D),
    digest: fn(&V, &mut Lines),
) -> Row<D, V> {
    Row {
        field: Field { path, form, absent, meaning, example, since: None },
        read,
        digest,
        is_later: |_| false,
    }
}

/// The canonical form: a line for each value that is not a default.
#[derive(Debug)]
pub(crate) struct Lines {
    /// Most lines.
    pub main: String,
    /// The lines that are hashed in a second round, each with its position among the others.
    pub appendix: String,
}

impl Lines {
    /// Adds a line. No value holds a tab or a line break: names, labels and interfaces cannot.
    pub(crate) fn add(&mut self, key: &str, value: impl Display) {
        let _ = writeln!(self.main, "{key}\t{value}");
    }

    /// Adds a line for each value.
    pub(crate) fn add_each(&mut self, key: &str, values: impl IntoIterator<Item = impl Display>) {
        for value in values {
            self.add(key, value);
        }
    }

    /// Adds a line to the appendix. New fields use [`Self::add`].
    pub(crate) fn append(&mut self, key: &str, value: impl Display) {
        let _ = writeln!(self.appendix, "{}\t{key}\t{value}", self.main.len());
    }

    /// Adds a word, unless it is the default.
    pub(crate) fn word<T: Word + Default>(&mut self, key: &str, value: T) {
        if value != T::default() {
            self.add(key, value.word());
        }
    }

    /// Adds a line if the flag is set.
    pub(crate) fn flag(&mut self, key: &str, value: bool) {
        if value {
            self.add(key, value);
        }
    }
}

/// Replaces a default by a value that could be read.
pub(crate) fn keep<T>(slot: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *slot = value;
    }
}

/// Reads the keys of one mapping, and all that is below them. `called` is its name in messages,
/// `path` the one in the table.
pub(crate) fn read<D, V>(
    r: &mut Reader<'_>,
    mapping: &Fields<'_>,
    called: &str,
    path: &str,
    table: &[Row<D, V>],
    draft: &mut D,
) {
    let fields = table.iter().map(|row| &row.field);
    for key in keys(fields.clone(), path) {
        let path = join(path, key);
        let Some((written, value)) = mapping.entry(key) else {
            if is_required(fields.clone(), &path) {
                r.require(mapping, key, called);
            }
            continue;
        };
        let row = table.iter().find(|row| row.field.path == path);
        let keys = keys(fields.clone().filter(|field| below(field.path, &path).is_some()), &path);
        let is_mapping = match row {
            None => true,
            Some(row) if matches!(row.field.absent, Absent::Null(_)) && is_null(value) => false,
            // Some fields take a word instead of a mapping, such as `failback: manual`.
            Some(row) => {
                let is_mapping = matches!(row.field.form, Form::Mapping | Form::OneOf(_));
                // Keys of the user's choice are read by the mapping's own row.
                let is_whole = keys.is_empty() || keys == ["*"];
                let in_place =
                    is_whole || !is_mapping && matches!(value.value, Value::Scalar { .. });
                if is_mapping || in_place {
                    (row.read)(r, written, value, draft);
                }
                !in_place
            }
        };
        if is_mapping && let Some(inner) = r.mapping(value, &path, &keys) {
            read(r, &inner, &path, &path, table, draft);
        }
    }
}
