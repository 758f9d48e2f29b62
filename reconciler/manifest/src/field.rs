//! The fields of the manifests, as data: one [`Field`] for each field of each kind.
//!
//! In: nothing; each kind has its table (`kinds`, `agent_file`). Out: the keys that a mapping may
//! have. The JSON schemas (`schema`) and the tables of the manual (`reference`) come from the same
//! rows.
//! Not here: reading values (`reader`).

use rendezvip_wire::level::Level;

/// One field of a manifest.
#[derive(Debug)]
pub struct Field {
    /// Its keys from the top of the document, joined by dots. `*` stands for a name that the user
    /// chooses.
    pub path: &'static str,
    /// The values that it takes.
    pub form: Form,
    /// The effect of leaving it out.
    pub absent: Absent,
    /// Its effect, for the manual and for editors.
    pub meaning: &'static str,
    /// A value as written in a file. Tests parse every example.
    pub example: &'static str,
    /// The level that added it, if nodes of the last release refuse it.
    pub since: Option<Level>,
}

/// The values that a field takes.
#[derive(Debug, Clone, Copy)]
pub enum Form {
    /// A mapping whose keys have rows of their own.
    Mapping,
    /// A mapping with exactly one of these keys.
    OneOf(&'static [&'static str]),
    /// A text.
    Text(&'static Pattern),
    /// One of a few words, each with its meaning.
    Words(fn() -> Vec<(&'static str, &'static str)>),
    /// `true` or `false`.
    Boolean,
    /// An integer within bounds, both included.
    Integer(u32, u32),
    /// A list of integers within bounds. The list may be empty.
    Integers(u32, u32),
    /// A list of texts that may be empty.
    List(&'static Pattern),
    /// A list of at least one text.
    Some(&'static Pattern),
    /// A list of texts without duplicates.
    Set(&'static Pattern),
    /// A text, or a list of at least one.
    Several(&'static Pattern),
    /// A list of names of checks and of mappings that are checks themselves.
    Checks,
    /// A list of at least one label selector of Kubernetes.
    Selectors,
    /// A mapping from names of the user's choice to texts.
    Map(&'static Pattern),
    /// A mapping from names of the user's choice to a text or to a list of texts.
    MapToSeveral(&'static Pattern),
}

/// The effect of leaving a field out.
#[derive(Debug, Clone, Copy)]
pub enum Absent {
    /// The file is refused.
    Required,
    /// The field has this value, as written in a file.
    Value(&'static str),
    /// An effect that no value of the field has, in words.
    Means(&'static str),
    /// Like [`Absent::Means`], for a field that also takes `null`.
    Null(&'static str),
}

/// The form of a text. The reader is stricter where a regular expression cannot express the rule.
#[derive(Debug)]
pub struct Pattern {
    /// The noun for one such text.
    pub one: &'static str,
    /// The noun for several.
    pub several: &'static str,
    /// A regular expression of ECMA 262, as JSON Schema requires; empty if any text is valid.
    pub regex: &'static str,
}

macro_rules! patterns {
    ($($name:ident = $one:literal, $several:literal, $regex:literal;)*) => {
        /// The forms of texts.
        pub mod pattern {
            use super::Pattern;
            $(#[doc = $one] pub static $name: Pattern = Pattern { one: $one, several: $several, regex: $regex };)*
        }
    };
}

patterns! {
    TEXT = "text", "texts", "";
    // One line. The reader drops white space around it, such as the line break after a folded text.
    LINE = "text", "texts", r"^\s*[^\r\n]*\s*$";
    // RFC 1123, section 2.1: labels of a-z, 0-9 and `-`, joined by dots.
    NAME = "name", "names", r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)*$";
    HOST = "host name", "host names", r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?(\.[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?)+$";
    NAMESPACE = "namespace", "namespaces", r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$";
    SERVICE = "Service", "Services", r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?/[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$";
    DURATION = "duration", "durations", r"^([0-9]+([.,][0-9]+)? ?(ms|s|m|h|d|w)[a-z]*,? ?)+$";
    RATE = "frames a second", "rates", r"^[1-9][0-9]*/s$";
    INTERFACE = "interface", "interfaces", r"^[^\s/:%]{1,15}$";
    LABEL = "label", "labels", r"^([A-Za-z0-9]([-A-Za-z0-9_.]{0,61}[A-Za-z0-9])?)?$";
    ADDRESSES = "address, range or CIDR", "addresses, ranges and CIDRs", r"^[0-9A-Fa-f:.]+(/[0-9]{1,3}| *- *[0-9A-Fa-f:.]+)?$";
    ADDRESS = "address", "addresses", r"^[0-9A-Fa-f:.]+$";
    MAC = "MAC address", "MAC addresses", r"^[0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){5}$";
    MAC_OR_AUTO = "`auto` or MAC address", "MAC addresses", r"^(auto|[0-9A-Fa-f]{2}(:[0-9A-Fa-f]{2}){5})$";
    PEER = "IP or IP:port", "addresses", r"^([0-9.]+(:[0-9]{1,5})?|[0-9A-Fa-f:.]*::?[0-9A-Fa-f:.]*|\[[0-9A-Fa-f:.]+\](:[0-9]{1,5})?)$";
    LISTEN = "IP:port", "addresses", r"^([0-9.]+|\[[0-9A-Fa-f:.]+\]):[0-9]{1,5}$";
    PATH = "absolute path", "absolute paths", r"^/";
    RELATIVE = "relative path", "relative paths", r"^[^/]";
    NETWORK = "CIDR", "CIDRs", r"^[0-9A-Fa-f:.]+/[0-9]{1,3}$";
    TARGET = "network", "networks", r"^(any|[0-9A-Fa-f:.]+(/[0-9]{1,3})?)$";
    GIT_URL = "URL or path", "URLs", r"^((ssh|https|file)://\S+|/\S*|[^/:\s]+:\S+)$";
    PROXY = "URL", "URLs", r"^https?://[^/@?#\s]+/?$";
    COMMIT = "commit hash", "commit hashes", r"^[0-9a-f]{40}$";
    AUTHOR = "text", "texts", r"^[^<>]*[^<>\s][^<>]*$";
    PREFIX = "text", "texts", r"^[^\r\n]*\S[^\r\n]*$";
    TCP = "IP:port", "addresses", r"^(localhost|[0-9.]+|\[[0-9A-Fa-f:.]+\]):[0-9]{1,5}$";
    HTTP = "URL", "URLs", r"^https?://(localhost|[0-9.]+|\[[0-9A-Fa-f:.]+\])(:[0-9]{1,5})?([/?]|$)";
    NEXT_HOP = "`default`, IP or IP%interface", "next hops", r"^(default|[0-9A-Fa-f:.]+(%[^\s/:%]{1,15})?)$";
    PROCESS = "process name", "process names", r"^[\s\S]{1,15}$";
}

/// A type whose values files write as words.
pub trait Word: Copy + PartialEq + 'static {
    /// Each word, its value and its meaning.
    const WORDS: &'static [(&'static str, Self, &'static str)];

    /// The word for a value.
    fn word(self) -> &'static str {
        Self::WORDS.iter().find(|(_, value, _)| *value == self).map_or("", |(word, ..)| word)
    }
}

/// The words of a type with their meanings, for [`Form::Words`].
pub(crate) fn words<T: Word>() -> Vec<(&'static str, &'static str)> {
    T::WORDS.iter().map(|(word, _, meaning)| (*word, *meaning)).collect()
}

/// The rest of a path below a mapping; the top of the document is the empty path.
pub(crate) fn below<'a>(path: &'a str, mapping: &str) -> Option<&'a str> {
    if mapping.is_empty() { Some(path) } else { path.strip_prefix(mapping)?.strip_prefix('.') }
}

/// The path of a key of a mapping.
pub(crate) fn join(mapping: &str, key: &str) -> String {
    if mapping.is_empty() { key.to_owned() } else { format!("{mapping}.{key}") }
}

/// The keys that a mapping may have, in the order of the table.
pub(crate) fn keys<'a>(
    fields: impl IntoIterator<Item = &'a Field>,
    mapping: &str,
) -> Vec<&'static str> {
    let mut keys = Vec::new();
    for field in fields {
        let path: &'static str = field.path;
        let key = below(path, mapping).and_then(|rest| rest.split('.').next());
        if let Some(key) = key.filter(|key| !keys.contains(key)) {
            keys.push(key);
        }
    }
    keys
}

/// Must a file have a value at this path? A mapping without its own row is required if one of its
/// fields is.
pub(crate) fn is_required<'a>(
    fields: impl IntoIterator<Item = &'a Field> + Clone,
    path: &str,
) -> bool {
    match fields.clone().into_iter().find(|field| field.path == path) {
        Some(field) => matches!(field.absent, Absent::Required),
        None => keys(fields.clone(), path)
            .iter()
            .any(|key| is_required(fields.clone(), &join(path, key))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use chacha20::ChaCha8Rng;
    use chacha20::rand_core::{Rng as _, SeedableRng as _};

    use super::*;
    use crate::agent_file::parse_agent;
    use crate::check::PROBES;
    use crate::desired::Desired;
    use crate::diagnostic::Diagnostic;
    use crate::schema::Kind;
    use crate::{SourceFile, load};
    use rendezvip_types::digest::Digest;

    /// Builds nested mappings in flow style from paths and values.
    fn flow(pairs: &[(&str, &str)], mapping: &str) -> String {
        let mut written: Vec<String> = Vec::new();
        for (path, _) in pairs {
            let Some(key) = below(path, mapping).and_then(|rest| rest.split('.').next()) else {
                continue;
            };
            let path = join(mapping, key);
            let value = pairs
                .iter()
                .find(|(other, _)| *other == path)
                .map(|(_, value)| (*value).to_owned());
            let entry = format!(
                "{}: {}",
                key.replace('*', "a"),
                value.unwrap_or_else(|| flow(pairs, &path))
            );
            if !written.contains(&entry) {
                written.push(entry);
            }
        }
        format!("{{{}}}", written.join(", "))
    }

    /// The smallest valid document with this value at the path, or without the field.
    fn document(kind: Kind, path: &str, value: Option<&str>) -> String {
        document_with(kind, path, value, None)
    }

    /// The same with a second field.
    fn document_with(
        kind: Kind,
        path: &str,
        value: Option<&str>,
        other: Option<(&str, &str)>,
    ) -> String {
        let fields = kind.fields();
        let parent = |path: &str| {
            path.rsplit_once('.').map_or_else(String::new, |(parent, _)| parent.to_owned())
        };
        let has_row = |path: &str| fields.iter().any(|field| field.path == path);
        let is_present = |mapping: &str| !has_row(mapping) || below(path, mapping).is_some();
        let mut pairs: Vec<(&str, &str)> = fields
            .iter()
            .filter(|field| {
                matches!(field.absent, Absent::Required) && is_present(&parent(field.path))
            })
            .filter(|field| field.path != path && below(path, field.path).is_none())
            .map(|field| (field.path, field.example))
            .collect();
        if let Some(key) = below(path, "checks.*").filter(|key| !PROBES.contains(key)) {
            assert!(has_row(path), "{key}");
            pairs.push(("checks.*.tcp", "127.0.0.1:443"));
        }
        pairs.extend(value.map(|value| (path, value)).into_iter().chain(other));
        let text = flow(&pairs, "");
        let head = format!("{{apiVersion: rendezvip/v1, kind: {}", kind.as_str());
        text.replacen('{', &format!("{head}, "), 1)
    }

    /// Reads a document together with valid ones of the other kinds.
    fn repository(kind: Kind, text: &str) -> Result<Desired, Vec<Diagnostic>> {
        let others = [
            (Kind::Cluster, "{apiVersion: rendezvip/v1, kind: Cluster, metadata: {name: lab}}"),
            (
                Kind::Node,
                "{apiVersion: rendezvip/v1, kind: Node, metadata: {name: edge-a, labels: {rack: r1}}, spec: {address: 10.99.0.10}}",
            ),
        ];
        let others = others
            .into_iter()
            .filter(|(other, _)| *other != kind && !text.contains("nodesFrom"))
            .map(|(_, text)| text);
        let text = others.chain([text]).collect::<Vec<_>>().join("\n---\n");
        let shared =
            SourceFile { path: "../common/shared.yaml".into(), text: "# for `include`\n".into() };
        let loaded = load(&[SourceFile { path: "all.yaml".into(), text: text.into() }, shared]);
        loaded.desired.ok_or(loaded.diagnostics)
    }

    /// The same with the default of `linger` spelled out.
    fn spelled_out(mut desired: Desired) -> Desired {
        for pool in desired.pools.values_mut() {
            pool.linger = Some(pool.linger());
        }
        let readings = Default::default();
        Desired { digest: Digest::default(), readings, ..desired }
    }

    /// The content of a document.
    fn read(kind: Kind, text: &str) -> Result<String, Vec<Diagnostic>> {
        if kind == Kind::Agent {
            return parse_agent(text.as_bytes(), "node.yaml").map(|file| format!("{file:?}"));
        }
        repository(kind, text).map(|desired| format!("{:?}", spelled_out(desired)))
    }

    /// Everything that a running cluster reads. `allowEmpty`, `borders` and `rollout` only decide
    /// whether a commit is loaded.
    fn behaviour(desired: Desired) -> Desired {
        let mut desired = spelled_out(desired);
        desired.cluster.allow_empty = false;
        desired.cluster.borders.clear();
        desired.cluster.rollout = Default::default();
        for pool in desired.pools.values_mut() {
            pool.about = Default::default();
            pool.names.clear();
        }
        desired
    }

    /// Values for a field, with the defaults of all releases. The reader refuses those that do not
    /// fit.
    fn values(field: &Field) -> Vec<String> {
        let mut values: Vec<String> = match field.form {
            Form::Words(words) => words().iter().map(|(word, _)| (*word).to_owned()).collect(),
            Form::Checks => {
                let probes =
                    ["localhost", "127.0.0.1", "[::1]", "node"].into_iter().flat_map(|host| {
                        [
                            format!("tcp: \"{host}:80\""),
                            format!("http: \"http://{host}\""),
                            format!("http: \"https://{host}:80\""),
                        ]
                    });
                let more = ["", ", fall: 3", ", rise: 2", ", interval: 2s", ", timeout: 2s"];
                probes.flat_map(|probe| more.map(|more| format!("[{{{probe}{more}}}]"))).collect()
            }
            _ => ["true", "false", "0", "1", "0s", "100ms", "10s", "30s", "10h"]
                .map(str::to_owned)
                .into(),
        };
        values.push(field.example.to_owned());
        values.extend(if let Absent::Value(text) = field.absent {
            Some(text.to_owned())
        } else {
            None
        });
        values
    }

    /// Every field alone with each of its values, and then random pairs of fields.
    #[test]
    fn equal_digests_mean_equal_behaviour() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut seen: BTreeMap<Digest, (Desired, String)> = BTreeMap::new();
        let mut equal = 0;
        for kind in [Kind::Cluster, Kind::Node, Kind::VipPool] {
            let all = kind
                .fields()
                .into_iter()
                .flat_map(|it| values(it).into_iter().map(|value| (it.path, value)));
            let all: Vec<(&str, String)> = all.collect();
            let is_valid = |(path, value): &&(&str, String)| {
                repository(kind, &document(kind, path, Some(value))).is_ok()
            };
            let valid: Vec<(&str, &str)> =
                all.iter().filter(is_valid).map(|(path, value)| (*path, &**value)).collect();
            let mut pick = || valid[random.next_u32() as usize % valid.len()];
            let pairs = (0..500).map(|_| (pick(), Some(pick())));
            for ((path, value), other) in valid.iter().map(|one| (*one, None)).chain(pairs) {
                let text = document_with(kind, path, Some(value), other);
                let Ok(desired) = repository(kind, &text) else { continue };
                let digest = desired.digest;
                let behaviour = behaviour(desired);
                let (known, its_text) =
                    seen.entry(digest).or_insert_with(|| (behaviour.clone(), text.clone()));
                assert_eq!(*known, behaviour, "one digest:\n{its_text}\n{text}");
                equal += usize::from(*its_text != text);
            }
        }
        assert!(seen.len() > 200 && equal > 200, "{} digests, {equal} other spellings", seen.len());
    }

    #[test]
    fn every_example_is_valid() {
        for kind in Kind::ALL {
            for field in kind.fields() {
                let text = document(kind, field.path, Some(field.example));
                assert!(read(kind, &text).is_ok(), "{text}: {:?}", read(kind, &text));
            }
        }
    }

    /// The manual and the schemas show the documented defaults, so these must match the code.
    #[test]
    fn every_documented_default_holds() {
        let mut tried = 0;
        for kind in Kind::ALL {
            for field in kind.fields() {
                let default = match field.absent {
                    Absent::Value(text) => text,
                    Absent::Null(_) => "null",
                    Absent::Required | Absent::Means(_) => continue,
                };
                let written = document(kind, field.path, Some(default));
                // An empty `kubernetes` differs from none.
                let absent = if field.path.starts_with("kubernetes.") {
                    document(kind, "kubernetes", Some("{}"))
                } else {
                    document(kind, field.path, None)
                };
                assert_eq!(
                    read(kind, &written).expect(&written),
                    read(kind, &absent).expect(&absent),
                    "{written}"
                );
                tried += 1;
            }
        }
        assert!(tried > 30, "{tried}");
    }
}
