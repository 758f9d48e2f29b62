//! `kind: Node`: a machine that votes and may own VIPs.
//!
//! In: a document. Out: a draft of [`Node`]. Not here: reading by a table (`table`), two nodes with
//! one name (`cross`).

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use serde::{Deserialize, Serialize};

use super::super::addresses;
use super::super::diagnostic::{Code, Location, quoted};
use super::super::field::{Absent, Form, pattern};
use super::super::reader::{Reader, place, text_of};
use super::super::table::{Row, digested, keep, row};
use super::super::tree::{self, Value};
use super::labels;
use rendezvip_types::name::NodeName;
use rendezvip_types::socket_address;
use rendezvip_types::vip::{NotAVip, Vip};

/// The UDP port of gossip where a Node names none.
pub const DEFAULT_PORT: u16 = 7847;

/// Maximum number of `otherAddresses`. Each gets a copy of every heartbeat.
pub const MAX_OTHER_ADDRESSES: usize = 3;

/// `kind: Node`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// `metadata.labels`.
    pub labels: BTreeMap<String, String>,
    /// The address to which the other nodes send datagrams.
    pub address: SocketAddr,
    /// Its addresses on further networks, with the same port.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub others: Vec<IpAddr>,
    /// Share of VIPs, 0 to 100. A node of weight 0 votes and owns nothing.
    pub weight: u8,
    /// The node gives its VIPs away and takes no new ones.
    pub cordon: bool,
}

impl Node {
    /// A node at this address, with the defaults.
    pub const fn at(address: SocketAddr) -> Self {
        Self { labels: BTreeMap::new(), address, others: Vec::new(), weight: 1, cordon: false }
    }

    /// The address of each path to it.
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + '_ {
        std::iter::once(self.address.ip()).chain(self.others.iter().copied())
    }
}

/// A Node as its document has it.
#[derive(Debug)]
pub(in super::super) struct Draft {
    /// The name as the file has it, valid or not.
    pub written_name: String,
    /// The name and its place, if it is valid.
    pub name: Option<(NodeName, Location)>,
    /// The place of the address, if it is valid.
    pub address: Option<Location>,
    /// The places of its other addresses.
    pub others: Vec<Location>,
    /// All other fields. The address is unspecified until one has been read.
    pub fields: Node,
}

impl Default for Draft {
    fn default() -> Self {
        let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, DEFAULT_PORT));
        Self {
            written_name: String::new(),
            name: None,
            address: None,
            others: Vec::new(),
            fields: Node::at(address),
        }
    }
}

/// Every field of a Node. The order of the rows is part of the digest.
pub(in super::super) static FIELDS: &[Row<Draft, Node>] = &[
    row(
        "metadata.name",
        Form::Text(&pattern::NAME),
        Absent::Required,
        "The node's name: the host name in lower case, or `node` in [the node configuration](node.md).",
        "edge-a",
        |r, _, node, draft| {
            text_of(node).clone_into(&mut draft.written_name);
            draft.name = r.name(node, "a Node's name").map(|name| (name, place(r, node.span)));
        },
        // `canonical` adds the name to the digest.
    ),
    digested(
        "spec.address",
        Form::Text(&pattern::PEER),
        Absent::Required,
        "Where the other nodes reach this one. The port is 7847 unless you add another one.",
        "10.99.0.10",
        |r, _, node, draft| {
            if let Some(address) = address(r, node) {
                draft.fields.address = address;
                draft.address = Some(place(r, node.span));
            }
        },
        |node, lines| lines.add("address", node.address),
    ),
    digested(
        "spec.otherAddresses",
        Form::Set(&pattern::ADDRESS),
        Absent::Means("none"),
        "Up to 3 addresses of the node on other networks, such as a direct cable, for [a second \
         path](hosts.md#a-second-path). They have the family and the port of `address`.",
        "[10.98.0.10]",
        other_addresses,
        |node: &Node, lines| lines.add_each("otherAddress", &node.others),
    ),
    digested(
        "metadata.labels",
        Form::Map(&pattern::LABEL),
        Absent::Means("none"),
        "Labels for `nodeSelector` in pools.",
        "{rack: r1}",
        |r, _, node, draft| draft.fields.labels = labels(r, node, "labels"),
        |node, lines| {
            for (key, value) in &node.labels {
                lines.add("label", format_args!("{key}\t{value}"));
            }
        },
    ),
    digested(
        "spec.weight",
        Form::Integer(0, 100),
        Absent::Value("1"),
        "Share of the VIPs, 0 to 100. A node with `0` is a witness: it votes but owns nothing.",
        "2",
        |r, _, node, draft| {
            let weight = r.integer(node, "weight", 0..=100);
            keep(&mut draft.fields.weight, weight.and_then(|weight| u8::try_from(weight).ok()));
        },
        |node, lines| {
            if node.weight != 1 {
                lines.add("weight", node.weight);
            }
        },
    ),
    digested(
        "spec.cordon",
        Form::Boolean,
        Absent::Value("false"),
        "`true` moves all VIPs away from the node and keeps them away, also after a restart.",
        "true",
        |r, _, node, draft| keep(&mut draft.fields.cordon, r.boolean(node, "cordon")),
        |node, lines| lines.flag("cordon", node.cordon),
    ),
];

fn other_addresses(r: &mut Reader<'_>, _: &tree::Key, node: &tree::Node, draft: &mut Draft) {
    let items = r.list(node, "otherAddresses").unwrap_or_default();
    if items.len() > MAX_OTHER_ADDRESSES {
        let message = format!("otherAddresses has more than {MAX_OTHER_ADDRESSES} addresses");
        return r.error(
            Code::OutOfRange,
            node.span,
            message,
            "name one address for each further network",
        );
    }
    let mut found = Vec::new();
    for item in items {
        let Some(text) = r.text(item, "an address") else { continue };
        let is_usable = |address: &IpAddr| Vip::new(*address).is_ok_and(|it| !it.is_link_local());
        match text.parse::<IpAddr>().ok().filter(is_usable) {
            Some(address) => found.push((address, place(r, item.span))),
            None => {
                let message = format!("otherAddresses cannot have {}", quoted(text));
                r.error(
                    Code::BadNodeAddress,
                    item.span,
                    message,
                    "write a unicast address without a port, such as 10.98.0.10",
                );
            }
        }
    }
    found.sort_by_key(|(address, _)| *address);
    (draft.fields.others, draft.others) = found.into_iter().unzip();
}

fn address(r: &mut Reader<'_>, node: &tree::Node) -> Option<SocketAddr> {
    let form = "write IP:port or IP, an IPv6 address in brackets and quotes: 10.0.0.1:7847, \"[fd00::1]:7847\"";
    if let Value::List(_) | Value::Mapping(_) = &node.value {
        let message = "address is a text, not a list or a mapping";
        r.error(
            Code::WrongType,
            node.span,
            message,
            "an IPv6 address in brackets needs quotes: \"[fd00::1]:7847\"",
        );
        return None;
    }
    let text = r.text(node, "address")?;
    let address = socket_address::parse(text, Some(DEFAULT_PORT))
        .filter(|address| address.is_ipv6() || !text.starts_with('['));
    let mut refuse = |message: String, help: String| {
        r.error(Code::BadNodeAddress, node.span, message, help);
        None
    };
    let Some(address) = address else {
        let help = addresses::leading_zeros(text).unwrap_or_else(|| form.to_owned());
        return refuse(format!("address cannot be {}", quoted(text)), help);
    };
    let zeros = text.rsplit_once(':').is_some_and(|(host, port)| {
        (host.ends_with(']') || !host.contains(':')) && port.len() > 1 && port.starts_with('0')
    });
    if zeros {
        return refuse(
            format!("address {} has a port with leading zeros", quoted(text)),
            form.to_owned(),
        );
    }
    // `fd00::10:7847` is a valid address, but hardly the one that its writer meant.
    if !text.ends_with(']')
        && address.is_ipv6()
        && !text.starts_with('[')
        && text.ends_with(":7847")
    {
        let ip = text.trim_end_matches(":7847");
        let help =
            format!("write \"[{ip}]:7847\" if the end is the port, or \"[{text}]\" if it is not");
        return refuse(format!("address {} can be read in two ways", quoted(text)), help);
    }
    let scope = matches!(address, SocketAddr::V6(v6) if v6.scope_id() != 0);
    let why = match Vip::new(address.ip()) {
        _ if scope => "it has a zone".to_owned(),
        _ if address.port() == 0 => "port 0 is no port".to_owned(),
        Err(NotAVip::Mapped) => "write the IPv4 address itself".to_owned(),
        Err(why) => format!("it is {why}"),
        Ok(it) if it.is_link_local() => "it is a link-local address (fe80::/10)".to_owned(),
        Ok(_) => return Some(address),
    };
    let help = "a Node's address is the unicast address that its peers reach it by";
    refuse(format!("address cannot be {}: {why}", quoted(text)), help.to_owned())
}
