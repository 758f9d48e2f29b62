//! The interfaces of one host, under the names that its keepalived.conf has for them.
//!
//! In: the statements of a host. Out: the default interface, and the one below each interface that
//! keepalived makes. Not here: which VIPs are on an interface (`instance`).
//!
//! With `use_vmac` or `use_ipvlan`, keepalived makes an interface on top of the instance's own, and
//! removes it when it ends.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::syntax::Statement;
use rendezvip_core::name::InterfaceName;

/// keepalived's name for the default interface, unless `default_interface` has another.
const DEFAULT: &str = "eth0";

/// Maximum number of interfaces on top of each other. It ends circles.
const DEPTH: usize = 8;

/// The interfaces of a host.
#[derive(Debug)]
pub struct Interfaces {
    /// The interface of VIPs for which the file names none.
    pub default: InterfaceName,
    /// The interface below each that keepalived makes.
    below: BTreeMap<InterfaceName, InterfaceName>,
}

impl Interfaces {
    /// Finds them in the statements of a host, in any order.
    pub fn read(statements: &[Statement]) -> Self {
        let blocks = |keyword: &'static str| {
            statements.iter().filter(move |block| block.keyword() == keyword)
        };
        let global = |keyword: &str| {
            let all = blocks("global_defs").flat_map(|block| &block.block);
            all.filter(|it| it.keyword() == keyword).filter_map(|it| it.word(1)).next_back()
        };
        let default = global("default_interface").unwrap_or(DEFAULT).parse();
        let default: InterfaceName = default.unwrap_or_else(|_| DEFAULT.parse().expect("a name"));
        let prefix = global("vmac_prefix").unwrap_or("vrrp");
        let mut below = BTreeMap::new();
        for instance in blocks("vrrp_instance") {
            let value =
                |keyword: &str| instance.block.iter().find(|it| it.keyword() == keyword)?.word(1);
            let own = value("interface")
                .and_then(|name| name.parse().ok())
                .unwrap_or_else(|| default.clone());
            for made in instance
                .block
                .iter()
                .filter(|it| ["use_vmac", "use_ipvlan"].contains(&it.keyword()))
            {
                let unnamed =
                    || format!("{prefix}.{}", value("virtual_router_id").unwrap_or_default());
                let name = name_of(made).map_or_else(unnamed, str::to_owned);
                if let Ok(name) = name.parse() {
                    below.entry(name).or_insert_with(|| own.clone());
                }
            }
        }
        Self { default, below }
    }

    /// The interface that is there without keepalived too.
    pub fn lasting(&self, name: &InterfaceName) -> InterfaceName {
        // One of them may be on top of another.
        let below = std::iter::successors(Some(name), |name| {
            self.below.get(*name).filter(|below| below != name)
        });
        below.take(DEPTH).last().unwrap_or(name).clone()
    }
}

/// The name in `use_vmac` or `use_ipvlan`, among addresses and options.
fn name_of(statement: &Statement) -> Option<&str> {
    let mut words = statement.words[1..].iter().map(String::as_str);
    while let Some(word) = words.next() {
        let is_address = word.contains(':')
            || word.split('/').next().is_some_and(|it| it.parse::<IpAddr>().is_ok());
        match word {
            "group" => drop(words.next()),
            "name" => return words.next(),
            "netlink_notify_msg" | "bridge" | "private" | "vepa" => {}
            _ if is_address => {}
            _ => return Some(word),
        }
    }
    None
}
