//! Free-form texts about a pool and its VIPs: a description, annotations, names in DNS.
//!
//! In: the values of these fields. Out: [`About`], and the names of each VIP. Not here: names of
//! other pools and addresses outside the pool (`cross`).
//!
//! No decision depends on these texts, and the digest of the desired state leaves them out: a new
//! text moves no VIP and makes no new generation.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, Location, Span, printable, quoted};
use super::reader::{Reader, is_label_key, place};
use super::tree::{Node, Value};
use rendezvip_types::name::HostName;
use rendezvip_types::vip::Vip;

/// Maximum number of characters of a description or an annotation. Each node keeps them, and
/// Prometheus stores them as labels.
pub const MAX_TEXT: usize = 1_024;
/// Maximum number of annotations of a pool.
pub(crate) const MAX_ANNOTATIONS: usize = 32;
/// Maximum number of names of a VIP.
pub const MAX_NAMES: usize = 16;

/// The description and the annotations of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct About {
    /// `spec.description`, in one line. Empty if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// `metadata.annotations`: texts in one line, such as the team.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

impl About {
    /// Whether the pool has neither a description nor annotations.
    pub fn is_empty(&self) -> bool {
        self.description.is_empty() && self.annotations.is_empty()
    }

    /// `Web shop (runbook: https://…, team: shop)`, with each text as `write` has it.
    pub fn in_words(&self, write: impl Fn(&str) -> String) -> String {
        let annotations =
            self.annotations.iter().map(|(key, text)| format!("{}: {}", write(key), write(text)));
        let annotations = annotations.collect::<Vec<_>>().join(", ");
        match (self.description.as_str(), annotations.is_empty()) {
            (description, true) => write(description),
            ("", false) => annotations,
            (description, false) => format!("{} ({annotations})", write(description)),
        }
    }
}

/// The names of one VIP, with their places in the file.
#[derive(Debug, Clone)]
pub(super) struct Named {
    pub place: Location,
    pub vip: Vip,
    pub names: Vec<(HostName, Location)>,
}

/// A text in one line. White space around it is dropped: a folded text of YAML ends with a line
/// break.
pub(super) fn line(r: &mut Reader<'_>, node: &Node, what: &str) -> Option<String> {
    let text = r.text(node, what)?.trim();
    let length = text.chars().count();
    if length > MAX_TEXT {
        let message = format!("{what} has {length} characters, and at most {MAX_TEXT} are allowed");
        r.error(Code::BadText, node.span, message, "shorten it, or link to a page with the rest");
        return None;
    }
    if printable(text) != text {
        let message =
            format!("{what} is {}, with a line break or another control character", quoted(text));
        r.error(
            Code::BadText,
            node.span,
            message,
            "write it in one line: after `description: >-`, YAML joins lines",
        );
        return None;
    }
    Some(text.to_owned())
}

/// `metadata.annotations`.
pub(super) fn annotations(r: &mut Reader<'_>, node: &Node) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::new();
    let Some(fields) = r.open_mapping(node, "annotations", "texts such as `team: shop`") else {
        return annotations;
    };
    for (key, value) in fields.entries() {
        if !is_label_key(&key.text) {
            let message = format!("{} cannot be an annotation's key", quoted(&key.text));
            let rule =
                "at most 63 letters, digits, `-`, `_` and `.`, a letter or digit first and last";
            r.error(Code::BadLabel, key.span, message, rule);
        } else if let Some(text) = line(r, value, &format!("annotation {}", quoted(&key.text))) {
            annotations.insert(key.text.clone(), text);
        }
    }
    if let Some((key, _)) = fields.entries().get(MAX_ANNOTATIONS) {
        let message =
            format!("a pool has at most {MAX_ANNOTATIONS} annotations, and this is one more");
        r.error(
            Code::OutOfRange,
            key.span,
            message,
            "leave some out, or link to a page with the rest",
        );
    }
    annotations
}

/// `spec.names`: a name or a list of names for each address.
pub(super) fn names(r: &mut Reader<'_>, node: &Node) -> Vec<Named> {
    let mut all: Vec<Named> = Vec::new();
    let Some(fields) =
        r.open_mapping(node, "names", "addresses such as `10.99.0.100: shop.example.com`")
    else {
        return all;
    };
    let mut lines = BTreeMap::new();
    for (key, value) in fields.entries() {
        let vip = match key.text.parse::<Vip>() {
            Ok(vip) => vip,
            Err(why) => {
                let message = format!("{} cannot have a name: it is {why}", quoted(&key.text));
                r.error(Code::BadAddress, key.span, message, "write a single address of the pool");
                continue;
            }
        };
        if let Some(line) = lines.get(&vip) {
            let message = format!("`{vip}` is twice in names");
            r.error(
                Code::TwiceInList,
                key.span,
                message,
                format!("add the name to the list in line {line}"),
            );
            continue;
        }
        let names: Vec<(HostName, Span)> = match &value.value {
            Value::List(items) => {
                if let Some(item) = items.get(MAX_NAMES) {
                    let message =
                        format!("a VIP has at most {MAX_NAMES} names, and this is one more");
                    r.error(
                        Code::OutOfRange,
                        item.span,
                        message,
                        "keep the names that people and certificates use",
                    );
                }
                r.names(value, "names", "a host name")
            }
            _ => r.name(value, "a host name").map(|name| (name, value.span)).into_iter().collect(),
        };
        let names = names.into_iter().map(|(name, span)| (name, place(r, span))).collect();
        lines.insert(vip, key.span.start.line);
        all.push(Named { place: place(r, key.span), vip, names });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::{Desired, Pool};
    use crate::{Loaded, SourceFile, load};

    const BASE: &str = "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {name: lab}\n---\n\
                        apiVersion: rendezvip/v1\nkind: Node\nmetadata: {name: edge-a}\nspec: {address: 10.99.0.10}\n---\n";

    /// A pool with these fields in its metadata and in its spec.
    fn read(metadata: &str, spec: &str) -> Loaded {
        let text = format!(
            "{BASE}apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web{metadata}}}\n\
             spec: {{addresses: [10.99.0.100, \"fd99::1\"]{spec}}}\n"
        );
        load(&[SourceFile { path: "all.yaml".into(), text: text.into() }])
    }

    fn desired(metadata: &str, spec: &str) -> Desired {
        let loaded = read(metadata, spec);
        loaded.desired.unwrap_or_else(|| panic!("{:?}", loaded.diagnostics))
    }

    #[test]
    fn texts_make_no_new_generation() {
        let bare = desired("", "");
        let written = desired(
            ", annotations: {team: shop, example.com/runbook: \"https://wiki.example/a#b\"}",
            ", description: \" Web shop \", names: {10.99.0.100: [shop.example.com, www.example.com], \"FD99:0::1\": shop.example.com}",
        );
        assert_eq!(written.digest, bare.digest);
        let pool = written.pools.values().next().unwrap();
        assert_eq!(
            pool.about.in_words(str::to_owned),
            "Web shop (example.com/runbook: https://wiki.example/a#b, team: shop)"
        );
        assert_eq!(
            format!("{:?}", pool.names),
            "{10.99.0.100: [shop.example.com, www.example.com], fd99::1: [shop.example.com]}"
        );
        // A node keeps them over a restart.
        assert_eq!(
            &serde_json::from_str::<Pool>(&serde_json::to_string(pool).unwrap()).unwrap(),
            pool
        );
    }

    #[test]
    fn wrong_texts_have_a_remedy() {
        let long = "x".repeat(MAX_TEXT + 1);
        let many: String = (0..=MAX_ANNOTATIONS).map(|number| format!("a{number}: b, ")).collect();
        let names: String = (0..=MAX_NAMES).map(|number| format!("a{number}.example, ")).collect();
        for (metadata, spec, code, help) in [
            ("", ", description: \"a\\nb\"".to_owned(), Code::BadText, "in one line"),
            ("", ", description: \"\\e[2Jb\"".to_owned(), Code::BadText, "in one line"),
            ("", ", description: \"a\\u202eb\"".to_owned(), Code::BadText, "in one line"),
            ("", format!(", description: {long}"), Code::BadText, "shorten it"),
            ("", ", description: 5".to_owned(), Code::WrongType, "quotes"),
            (", annotations: {\"a b\": c}", String::new(), Code::BadLabel, "at most 63"),
            (
                &format!(", annotations: {{{many}}}"),
                String::new(),
                Code::OutOfRange,
                "leave some out",
            ),
            (
                "",
                ", names: {10.99.0.100: Shop.example.com}".to_owned(),
                Code::BadName,
                "write `shop.example.com`",
            ),
            ("", ", names: {10.99.0.100: b\u{fc}cher.example}".to_owned(), Code::BadName, "xn--"),
            ("", ", names: {10.99.0.100: shop}".to_owned(), Code::BadName, "with its domain"),
            (
                "",
                format!(", names: {{10.99.0.100: [{names}]}}"),
                Code::OutOfRange,
                "keep the names",
            ),
            (
                "",
                ", names: {10.99.0.100-10.99.0.101: a.example}".to_owned(),
                Code::BadAddress,
                "a single address",
            ),
            (
                "",
                ", names: {10.99.0.101: a.example}".to_owned(),
                Code::NamesOther,
                "add it to `addresses`",
            ),
            (
                "",
                ", names: {fd99::1: a.example, FD99::1: b.example}".to_owned(),
                Code::TwiceInList,
                "list in line",
            ),
        ] {
            let found = read(metadata, &spec).diagnostics;
            let [problem] = &found[..] else { panic!("{metadata}{spec}: {found:?}") };
            assert_eq!(problem.code, code, "{problem}");
            assert!(problem.help.as_ref().is_some_and(|it| it.contains(help)), "{problem:?}");
        }
    }

    /// One name may have an address of each family in different pools.
    #[test]
    fn name_in_two_pools_is_a_warning() {
        let pool = |name: &str, address: &str| {
            format!(
                "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\n\
                 spec: {{addresses: [\"{address}\"], names: {{\"{address}\": a.example}}}}\n"
            )
        };
        let found = |other: &str| {
            let text = BASE.trim_end_matches("---\n").to_owned()
                + &pool("a", "10.99.0.100")
                + &pool("b", other);
            let loaded = load(&[SourceFile { path: "all.yaml".into(), text: text.into() }]);
            assert!(loaded.desired.is_some());
            let codes: Vec<Code> = loaded
                .diagnostics
                .iter()
                .map(|it| it.code)
                .filter(|it| *it != Code::OneOwner)
                .collect();
            codes
        };
        assert_eq!(found("fd99::1"), []);
        assert_eq!(found("10.99.0.101"), [Code::NameShared]);
    }
}
