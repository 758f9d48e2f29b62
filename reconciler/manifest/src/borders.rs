//! `spec.borders` of a Cluster: directories of teams, each with the addresses that it may use.
//!
//! The files in a border may declare only pools, and nothing that reaches beyond those pools. A
//! border's addresses belong to its directory alone. So a mistyped or renamed directory is an
//! error, and does not silently lift the rules.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::about::About;
use super::addresses::{self, Range};
use super::diagnostic::{Code, Location, quoted};
use super::listing::target;
use super::reader::{Reader, place};
use super::tree::Node;
use rendezvip_types::name::PoolName;
use rendezvip_types::phrase::some;

/// The annotation that names a pool's border in the status.
pub const ANNOTATION: &str = "rendezvip/border";

/// Maximum number of borders, and of the ranges of each.
const MAX_ENTRIES: usize = 1_000;

/// The borders of a cluster. A border's name is also that of its first pool.
pub type Borders = BTreeMap<PoolName, Border>;

/// The directory and the addresses of one team.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Border {
    /// The path from the directory of the Cluster's file.
    pub directory: String,
    /// The ranges, in the order of the file.
    pub addresses: Vec<Range>,
}

impl Border {
    /// The ranges, for a message.
    pub fn ranges_in_words(&self, most: usize) -> String {
        some(&self.addresses, most)
    }
}

/// A border with its place in the Cluster.
#[derive(Debug)]
pub(super) struct Written {
    pub name: PoolName,
    pub border: Border,
    pub place: Location,
}

/// The name of the border that a pool is in.
pub fn of_pool(about: &About) -> Option<&str> {
    about.annotations.get(ANNOTATION).map(String::as_str)
}

/// Reads `spec.borders`.
pub(super) fn read(r: &mut Reader<'_>, node: &Node) -> Vec<Written> {
    let Some(fields) = r.open_mapping(node, "borders", "a name for each team") else {
        return Vec::new();
    };
    if fields.entries().len() > MAX_ENTRIES {
        let message = format!("a Cluster has at most {MAX_ENTRIES} borders");
        r.error(Code::OutOfRange, node.span, message, "let some teams share one");
        return Vec::new();
    }
    let mut borders = Vec::new();
    for (key, value) in fields.entries() {
        let border = read_border(r, value);
        match PoolName::new(&key.text) {
            Ok(name) => {
                let place = place(r, key.span);
                borders.extend(border.map(|border| Written { name, border, place }));
            }
            Err(why) => {
                let message = format!("a border cannot be named {}", quoted(&key.text));
                r.error(Code::BadName, key.span, message, why.to_string());
            }
        }
    }
    borders
}

fn read_border(r: &mut Reader<'_>, node: &Node) -> Option<Border> {
    let fields = r.mapping(node, "a border", &["directory", "addresses"])?;
    let directory = r.require(&fields, "directory", "a border").and_then(|it| directory(r, it));
    let addresses = r.require(&fields, "addresses", "a border").and_then(|it| ranges(r, it));
    Some(Border { directory: directory?, addresses: addresses? })
}

fn directory(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    let text = r.text(node, "directory")?;
    let path = target("", text);
    if path.is_none() {
        let message = format!("{} is not a relative path", quoted(text));
        let help = "write a path relative to the directory of this file, such as `teams/shop`";
        r.error(Code::BadBorder, node.span, message, help);
    }
    path
}

fn ranges(r: &mut Reader<'_>, node: &Node) -> Option<Vec<Range>> {
    let items = r.list(node, "addresses")?;
    if !(1..=MAX_ENTRIES).contains(&items.len()) {
        let message = format!("a border needs 1 to {MAX_ENTRIES} entries in `addresses`");
        r.error(Code::OutOfRange, node.span, message, "write ranges, such as `10.99.1.0/28`");
        return None;
    }
    let mut ranges = Vec::new();
    for item in items {
        let Some(text) = r.text(item, "an entry of addresses") else { continue };
        match addresses::parse_any_size(text) {
            Ok(range) => ranges.push(range),
            Err(fault) => r.error(fault.code, item.span, fault.message, fault.help),
        }
    }
    (ranges.len() == items.len()).then_some(ranges)
}
