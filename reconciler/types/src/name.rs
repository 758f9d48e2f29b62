//! Defines validated names of nodes, pools, clusters, interfaces, checks and hosts. They are cheap
//! to clone, and ordered by their bytes.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use thiserror::Error;

/// Why a text is not a valid name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum NameError {
    /// Nothing was written.
    #[error("a name is missing")]
    Empty,
    /// Longer than the 253 characters of an RFC 1123 subdomain.
    #[error("a name has at most 253 characters")]
    Long,
    /// Not lower-case letters, digits, `-` and `.`, or a label begins or ends with another sign.
    #[error(
        "a name is made of labels of a-z, 0-9 and `-`, joined by `.`; each label starts \
                 and ends with a letter or digit and has at most 63 (RFC 1123)"
    )]
    NotSubdomain,
    /// Not a name that the kernel gives to an interface (`dev_valid_name`, net/core/dev.c).
    #[error(
        "an interface name has 1 to 15 bytes, no `/`, `:`, `%` or white space, and is not `.`, `..`, `all` or \
                 `default`"
    )]
    NotInterface,
    /// A host name with letters that DNS has only in an encoded form (RFC 5890).
    #[error(
        "DNS has such a name in an ASCII form that begins with `xn--`: write that form, which `idn2 NAME` prints"
    )]
    NotAscii,
    /// A host name without a domain.
    #[error("a name in DNS is complete, with its domain, such as `shop.example.com`")]
    NoDomain,
    /// The last label is a number, so programs take the name for an IPv4 address (RFC 1123, section
    /// 2.1).
    #[error("the last part of a host name is no number: it would look like an address")]
    LikeAddress,
}

fn subdomain(text: &str) -> Result<(), NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > 253 {
        return Err(NameError::Long);
    }
    for label in text.split('.') {
        let has_valid_bytes =
            label.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-');
        if !has_valid_bytes
            || !(1..=63).contains(&label.len())
            || label.starts_with('-')
            || label.ends_with('-')
        {
            return Err(NameError::NotSubdomain);
        }
    }
    Ok(())
}

fn host(text: &str) -> Result<(), NameError> {
    if !text.is_ascii() {
        return Err(NameError::NotAscii);
    }
    subdomain(text)?;
    let Some((_, last)) = text.rsplit_once('.') else { return Err(NameError::NoDomain) };
    if last.bytes().all(|b| b.is_ascii_digit()) { Err(NameError::LikeAddress) } else { Ok(()) }
}

fn interface(text: &str) -> Result<(), NameError> {
    // `all` and `default` are directories of the kernel's interface settings, and `%` makes a name
    // a template.
    let fits = (1..=15).contains(&text.len()) && ![".", "..", "all", "default"].contains(&text);
    let refused = |b: u8| b"/:%\0\xa0\x0b".contains(&b) || b.is_ascii_whitespace();
    if fits && !text.bytes().any(refused) { Ok(()) } else { Err(NameError::NotInterface) }
}

/// The first bytes of a name as a number, in the same order. No name contains a zero byte, so
/// shorter names differ too.
fn start_of(text: &str) -> u128 {
    let mut start = [0; 16];
    for (to, from) in start.iter_mut().zip(text.bytes()) {
        *to = from;
    }
    u128::from_be_bytes(start)
}

/// Reads a name without a copy of its text. Each heartbeat names all nodes.
struct Checked<Name>(fn(&str) -> Result<Name, NameError>);

impl<Name> serde::de::Visitor<'_> for Checked<Name> {
    type Value = Name;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<Name, E> {
        self.0(text).map_err(E::custom)
    }
}

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident by $rule:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone)]
        pub struct $name {
            /// Speeds up comparisons, as most names differ here: each step of the engine searches
            /// maps of nodes many times. Names such as `k8s-worker-12` differ only at their end.
            start: u128,
            text: Arc<str>,
        }

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                if self.start != other.start {
                    return self.start.cmp(&other.start);
                }
                let is_all_in_start = self.text.len() < size_of::<u128>();
                if is_all_in_start || Arc::ptr_eq(&self.text, &other.text) {
                    return Ordering::Equal;
                }
                self.text.cmp(&other.text)
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.cmp(other) == Ordering::Equal
            }
        }

        impl Eq for $name {}

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl $name {
            /// The checked name.
            pub fn new(text: &str) -> Result<Self, NameError> {
                $rule(text)?;
                Ok(Self { start: start_of(text), text: text.into() })
            }

            /// The name as text.
            pub fn as_str(&self) -> &str {
                &self.text
            }
        }

        impl FromStr for $name {
            type Err = NameError;

            fn from_str(text: &str) -> Result<Self, NameError> {
                Self::new(text)
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                &self.text
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&self.text)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.text)
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(&self.text)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                deserializer.deserialize_str(Checked(Self::new))
            }
        }
    )*};
}

names! {
    /// The name of a cluster: an RFC 1123 subdomain.
    ClusterName by subdomain;
    /// The name of a node: an RFC 1123 subdomain, by default the host's name in lower case.
    NodeName by subdomain;
    /// The name of a pool: an RFC 1123 subdomain.
    PoolName by subdomain;
    /// The name of a check that a node configuration defines: an RFC 1123 subdomain.
    CheckName by subdomain;
    /// The name of a VIP in DNS: complete, in lower case and without the last dot.
    HostName by host;
    /// The name of a network interface, as the kernel takes it.
    InterfaceName by interface;
}

impl NodeName {
    /// The other node, if `nodes` are exactly two and this node is one of them.
    pub fn other_in_pair<'a>(&self, nodes: impl IntoIterator<Item = &'a Self>) -> Option<&'a Self> {
        let mut nodes = nodes.into_iter();
        match (nodes.next()?, nodes.next()?, nodes.next()) {
            (first, second, None) if first == self => Some(second),
            (first, second, None) if second == self => Some(first),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_rfc_1123_subdomains() {
        for good in ["a", "edge-a", "edge-a.rack1.example", "0", &"a".repeat(63)] {
            assert!(NodeName::new(good).is_ok(), "{good}");
        }
        for bad in
            ["", "A", "a_b", "-a", "a-", "a..b", ".a", "é", &"a".repeat(64), &"a.".repeat(130)]
        {
            assert!(NodeName::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn names_are_ordered_by_their_bytes() {
        let texts = [
            "a",
            "a-b",
            "a.b",
            "ab",
            "edge-worker-aaa",
            "edge-worker-aaaa",
            "edge-worker-aaaa1",
            "edge-worker-aaaab",
            "edge-worker-aab",
            "z",
        ];
        let names = texts.map(|text| NodeName::new(text).unwrap());
        for (name, text) in names.iter().zip(texts) {
            let order = texts.map(|other| text.cmp(other));
            assert_eq!(names.each_ref().map(|other| name.cmp(other)), order, "{name}");
            assert_eq!(NodeName::new(text).as_ref(), Ok(name));
        }
    }

    #[test]
    fn host_names_look_like_no_address() {
        for good in [
            "shop.lan",
            "shop.example.com",
            "xn--bcher-kva.example",
            "3com.example",
            "0.pool.ntp.example",
        ] {
            assert!(HostName::new(good).is_ok(), "{good}");
        }
        for (bad, why) in [
            ("b\u{fc}cher.example", NameError::NotAscii),
            ("10.99.0.100", NameError::LikeAddress),
            ("shop.1", NameError::LikeAddress),
            ("shop", NameError::NoDomain),
            ("*.example.com", NameError::NotSubdomain),
            ("shop.example.com.", NameError::NotSubdomain),
        ] {
            assert_eq!(HostName::new(bad), Err(why), "{bad}");
        }
    }

    #[test]
    fn interface_names_follow_the_kernel() {
        for good in ["eth0", "br-lan.10", "é"] {
            assert!(InterfaceName::new(good).is_ok(), "{good}");
        }
        for bad in ["", ".", "..", "all", "default", "a%d", "a/b", "a:b", "a b", "sixteen-letters-"]
        {
            assert!(InterfaceName::new(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn only_a_pair_has_one_other_node() {
        let [a, b, c] = &["a", "b", "c"].map(|name| NodeName::new(name).unwrap());
        assert_eq!(a.other_in_pair([a, b]), Some(b));
        assert_eq!(b.other_in_pair([a, b]), Some(a));
        assert_eq!(c.other_in_pair([a, b]), None);
        assert_eq!(a.other_in_pair([a]), None);
        assert_eq!(a.other_in_pair([a, b, c]), None);
    }
}
