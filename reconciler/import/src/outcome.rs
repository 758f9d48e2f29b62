//! The outcome of each setting of another program: the source of the notes in a report, and of the
//! tables in the manual.

use std::fmt::Write as _;

use crate::{keepalived, metallb, netbox};
use rendezvip_manifest::reference::between_markers;

/// The outcome of a setting.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The manifests have the setting, in the form that the text names.
    Kept(&'static str),
    /// Something else replaces the setting. The report says so.
    Differs(&'static str),
    /// The setting is missing. The report says so, and what to do.
    Lost(&'static str),
    /// The setting affects only the other program itself. The report lists such settings in one
    /// line.
    Idle,
}

/// Settings with the same outcome.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    /// The block or kind that the settings belong to.
    pub within: &'static str,
    /// The settings' names, separated by commas. `x_*` stands for all names that begin with `x_`.
    names: &'static str,
    /// The settings' outcome.
    pub outcome: Outcome,
}

impl Row {
    pub(crate) fn names(&self) -> impl Iterator<Item = &'static str> {
        self.names.split(", ")
    }
}

/// A row of a table.
pub(crate) const fn row(within: &'static str, names: &'static str, outcome: Outcome) -> Row {
    Row { within, names, outcome }
}

/// The outcome of a setting, if the rows have it.
pub(crate) fn find(rows: &[Row], within: &str, name: &str) -> Option<Outcome> {
    let matches_name = |known: &str| match known.strip_suffix('*') {
        Some(start) => name.starts_with(start),
        None => known == name,
    };
    rows.iter()
        .find(|row| row.within == within && row.names().any(matches_name))
        .map(|row| row.outcome)
}

const BEGIN: &str = "<!-- imported: ";
const END: &str = "<!-- end of imported -->";

/// A page of the manual with its tables of settings updated, or the marker that is wrong.
pub fn page(text: &str) -> Result<String, String> {
    between_markers(text, BEGIN, END, |program| match program {
        "keepalived" => Some(table(keepalived::SETTINGS)),
        "metallb" => Some(table(metallb::SETTINGS)),
        "netbox" => Some(table(netbox::SETTINGS)),
        _ => None,
    })
}

fn table(rows: &[Row]) -> String {
    let mut text = String::new();
    let mut last = "";
    for row in rows {
        if row.within != last {
            let _ = write!(
                text,
                "\n**{}**\n\n| setting | import |  |\n| --- | --- | --- |\n",
                row.within
            );
            last = row.within;
        }
        let names: Vec<String> = row.names().map(|name| format!("`{name}`")).collect();
        let (fate, explanation) = match row.outcome {
            Outcome::Kept(text) => ("carried over", text),
            Outcome::Differs(text) => ("works differently", text),
            Outcome::Lost(text) => ("not carried over", text),
            Outcome::Idle => ("not needed", "affects only the other software itself"),
        };
        let _ = writeln!(text, "| {} | {fate} | {explanation} |", names.join(", "));
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_are_written_between_markers() {
        let old = "a\n<!-- imported: metallb -->\nold\n<!-- end of imported -->\nb\n";
        let new = page(old).unwrap();
        assert!(
            new.starts_with("a\n<!-- imported: metallb -->\n\n**IPAddressPool**")
                && new.ends_with("\n\n<!-- end of imported -->\nb\n")
        );
        assert_eq!(page(&new).as_deref(), Ok(new.as_str()));
        assert!(page("<!-- imported: other -->\n<!-- end of imported -->").is_err());
    }

    #[test]
    fn settings_appear_once() {
        for rows in [keepalived::SETTINGS, metallb::SETTINGS, netbox::SETTINGS] {
            let names = rows.iter().flat_map(|row| row.names().map(|name| (row.within, name)));
            let mut all: Vec<_> = names.collect();
            all.sort_unstable();
            let double: Vec<_> = all.windows(2).filter(|two| two[0] == two[1]).collect();
            assert!(double.is_empty(), "{double:?}");
        }
    }
}
