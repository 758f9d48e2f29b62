//! Reads and checks `spec.services` of a pool, which lets Kubernetes Services use its addresses.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, Diagnostic, Location, quoted};
use super::reader::{Reader, place};
use super::selector::{Labels, Selector};
use super::tree::Node;
use rendezvip_types::vip::Vip;

/// The last place that `priority` can give to a pool.
pub const MAX_PRIORITY: u32 = 100_000;

/// The rules by which Services get addresses of a pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Services {
    /// Whether a Service gets an address without asking for the address or the pool.
    pub auto_assign: bool,
    /// The namespaces that may use the pool. An empty set allows all.
    pub namespaces: BTreeSet<String>,
    /// Addresses that only one Service may get, with that Service as `namespace/name`.
    pub reserve: BTreeMap<Vip, String>,
    /// A Service gets an address only if one of these matches its labels. An empty set allows all.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub selectors: BTreeSet<Selector>,
    /// The pool's place in the order in which Services try the pools. 1 goes first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u32>,
}

impl Default for Services {
    fn default() -> Self {
        Self {
            auto_assign: true,
            namespaces: BTreeSet::new(),
            reserve: BTreeMap::new(),
            selectors: BTreeSet::new(),
            priority: None,
        }
    }
}

/// Each method takes a Service as `namespace/name`.
impl Services {
    /// Whether the pool restricts neither namespaces nor labels.
    pub fn is_open(&self) -> bool {
        self.namespaces.is_empty() && self.selectors.is_empty()
    }

    /// Whether nodes announce an address of the pool that this Service has. Labels play no part,
    /// so that a change of them causes no outage.
    pub fn serves(&self, service: &str) -> bool {
        self.namespaces.is_empty()
            || self.namespaces.contains(namespace_of(service))
            || self.has_reservation(service)
    }

    /// Why the pool gives this Service no new address, as a phrase that follows the pool's name.
    pub fn exclusion(&self, service: &str, labels: &Labels) -> Option<String> {
        if !self.serves(service) {
            return Some(format!("does not list namespace {}", namespace_of(service)));
        }
        let mut unmet = Vec::new();
        for selector in &self.selectors {
            unmet.push(format!("`{}`", selector.unmet_term(labels)?));
        }
        if unmet.is_empty() || self.has_reservation(service) {
            return None;
        }
        unmet.dedup();
        Some(format!("selects Services by the label {}", unmet.join(" or ")))
    }

    /// Whether the pool may give this Service a new address.
    pub fn admits(&self, service: &str, labels: &Labels) -> bool {
        self.exclusion(service, labels).is_none()
    }

    /// The keys of the labels that `selectors` reads.
    pub fn label_keys(&self) -> impl Iterator<Item = &String> {
        self.selectors.iter().flat_map(|selector| &selector.0).map(|term| &term.key)
    }

    fn has_reservation(&self, service: &str) -> bool {
        self.reserve.values().any(|name| name == service)
    }
}

fn namespace_of(service: &str) -> &str {
    service.split_once('/').map_or("", |(namespace, _)| namespace)
}

/// An entry of `reserve`.
#[derive(Debug)]
pub(super) struct Reservation {
    pub vip: Vip,
    pub service: String,
    pub place: Location,
}

/// Whether Kubernetes accepts the text as the name of a namespace or a Service (RFC 1123).
fn is_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'))
        && !text.starts_with('-')
        && !text.ends_with('-')
}

/// Whether the text has the form `namespace/name`.
pub fn is_service_name(text: &str) -> bool {
    text.split_once('/').is_some_and(|(namespace, name)| is_label(namespace) && is_label(name))
}

pub(super) fn namespaces(r: &mut Reader<'_>, node: &Node) -> BTreeSet<String> {
    let mut seen = BTreeMap::new();
    for item in r.list(node, "namespaces").unwrap_or_default() {
        let Some(text) = r.text(item, "a namespace") else { continue };
        if is_label(text) {
            r.once(&mut seen, text.to_owned(), item.span, "namespaces");
        } else {
            let message = format!("{} is not the name of a namespace", quoted(text));
            r.error(Code::BadServices, item.span, message, "use up to 63 of a-z, 0-9 and `-`");
        }
    }
    seen.into_keys().collect()
}

pub(super) fn reservations(r: &mut Reader<'_>, node: &Node) -> Vec<Reservation> {
    let mut reservations = Vec::new();
    let mut seen = BTreeMap::new();
    let fields = r.open_mapping(node, "reserve", "addresses such as `10.99.0.100: shop/web`");
    for (key, value) in fields.iter().flat_map(|fields| fields.entries()) {
        let vip = match key.text.parse::<Vip>() {
            Ok(vip) => vip,
            Err(why) => {
                let message = format!("{} cannot be reserved: it is {why}", quoted(&key.text));
                r.error(Code::BadAddress, key.span, message, "write a single address of the pool");
                continue;
            }
        };
        let Some(service) = r.text(value, "a Service") else { continue };
        if !is_service_name(service) {
            let message = format!("{} is not the name of a Service", quoted(service));
            r.error(Code::BadServices, value.span, message, "write NAMESPACE/NAME: `shop/web`");
        } else if r.once(&mut seen, vip, key.span, "reserve").is_some() {
            let place = place(r, key.span);
            reservations.push(Reservation { vip, service: service.to_owned(), place });
        }
    }
    reservations
}

/// Refuses reservations that no Service could get from a pool with these VIPs.
pub(super) fn check_reservations(
    reservations: &[Reservation],
    vips: &[Vip],
    out: &mut Vec<Diagnostic>,
) {
    let mut families = BTreeSet::new();
    for Reservation { vip, service, place } in reservations {
        let mut refuse = |message: String, help: &str| {
            let error = Diagnostic::new(Code::BadServices, &place.file, place.span, message);
            out.push(error.help(help));
        };
        if vips.binary_search(vip).is_err() {
            refuse(
                format!("`{vip}` is reserved, but is not an address of this pool"),
                "add it to `addresses`, or reserve it in its own pool",
            );
        } else if !families.insert((service, vip.is_ipv4())) {
            refuse(
                format!("`{vip}` is the second address of its family for `{service}`"),
                "reserve at most one IPv4 and one IPv6 address for a Service",
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::{Attach, Pool};
    use crate::{Loaded, SourceFile, load};

    fn loaded(fields: &str) -> Loaded {
        let pool = format!("addresses: [10.0.0.100-10.0.0.101], {fields}");
        let mut text = String::new();
        for (kind, spec) in [("Cluster", ""), ("Node", "address: 10.0.0.1"), ("VipPool", &pool)] {
            text += &format!("---\napiVersion: rendezvip/v1\nkind: {kind}\n");
            text += &format!("metadata: {{name: a}}\nspec: {{{spec}}}\n");
        }
        load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into() }])
    }

    #[test]
    fn pool_is_unattached_and_survives_storage() {
        let fields = "services: {reserve: {10.0.0.100: shop/web}, selectors: [{matchLabels: {a: b}}], \
                      priority: 3}, spread: flows";
        let pool = loaded(fields).desired.unwrap().pools.into_values().next().unwrap();
        assert_eq!(pool.attach, Attach::None);
        let stored = serde_json::to_string(&pool).unwrap();
        assert_eq!(serde_json::from_str::<Pool>(&stored).unwrap(), pool);
    }

    fn rules(fields: &str) -> Services {
        let desired = loaded(&format!("services: {{{fields}}}")).desired.unwrap();
        desired.pools.into_values().next().unwrap().services.unwrap()
    }

    #[test]
    fn admission_needs_namespace_and_labels() {
        let rules = rules(
            "namespaces: [shop], reserve: {10.0.0.100: bank/vault}, selectors: [\
             {matchLabels: {exposure: internal}, matchExpressions: [{key: tier, operator: NotIn, values: [test]}]}, \
             {matchExpressions: [{key: vpn, operator: Exists}]}]",
        );
        let exclusion = |service, labels: &[(&str, &str)]| {
            let labels = labels.iter().map(|(key, value)| ((*key).into(), (*value).into()));
            rules.exclusion(service, &labels.collect()).unwrap_or_default()
        };
        let internal = ("exposure", "internal");
        assert_eq!(exclusion("shop/web", &[internal]), "");
        assert_eq!(exclusion("shop/web", &[("vpn", "")]), "");
        assert_eq!(exclusion("bank/vault", &[]), "");
        assert_eq!(exclusion("bank/web", &[internal]), "does not list namespace bank");
        assert!(exclusion("shop/web", &[]).ends_with("`exposure=internal` or `vpn`"));
        assert!(exclusion("shop/web", &[internal, ("tier", "test")]).contains("tier notin (test)"));
        assert!(rules.serves("shop/web") && !rules.serves("bank/web"));
    }

    #[test]
    fn spellings_of_a_selector_are_equal() {
        assert_eq!(
            rules("selectors: [{matchLabels: {a: b}}, {matchLabels: {c: d}}]"),
            rules(
                "selectors: [{matchLabels: {c: d}}, {matchExpressions: [{key: a, operator: In, values: [b]}]}]"
            )
        );
    }

    #[test]
    fn mistyped_selector_opens_no_pool() {
        for (selectors, code) in [
            ("[]", Code::BadServices),
            ("[{}]", Code::BadServices),
            ("[{matchLabels: {}}]", Code::BadServices),
            ("[{matchLabel: {a: b}}]", Code::UnknownKey),
            ("[{a: b}]", Code::UnknownKey),
            ("{matchLabels: {a: b}}", Code::WrongType),
            ("", Code::WrongType),
            ("[{matchLabels: {a: true}}]", Code::WrongType),
            ("[{matchExpressions: [{key: a, operator: NotIn}]}]", Code::BadServices),
            ("[{matchExpressions: [{key: a, operator: Exists, values: [b]}]}]", Code::BadServices),
            ("[{matchExpressions: [{key: a, operator: in, values: [b]}]}]", Code::UnknownWord),
            ("[{matchExpressions: [{key: a, operator: In, values: ['b,c']}]}]", Code::BadLabel),
            ("[{matchExpressions: [{operator: Exists}]}]", Code::MissingKey),
        ] {
            let found = loaded(&format!("services: {{selectors: {selectors}}}")).diagnostics;
            assert_eq!(found.iter().map(|it| it.code).collect::<Vec<_>>(), [code], "{selectors}");
        }
    }

    #[test]
    fn contradictions_are_refused() {
        for fields in [
            "services: {}, attach: interface",
            "services: {}, together: true",
            "services: {}, gateway: true",
            "services: {}, singleInstance: true",
            "services: {}, virtualMac: auto",
            "services: {namespaces: [Shop]}",
            "services: {reserve: {10.0.0.100: web}}",
            "services: {reserve: {10.0.0.9: shop/web}}",
            "services: {reserve: {10.0.0.100: shop/web, 10.0.0.101: shop/web}}",
        ] {
            let codes: Vec<Code> = loaded(fields).diagnostics.iter().map(|it| it.code).collect();
            assert_eq!(codes, [Code::BadServices], "{fields}");
        }
    }
}
