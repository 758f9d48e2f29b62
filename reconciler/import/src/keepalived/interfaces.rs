//! Maps the interface names in a host's keepalived.conf to interfaces that exist without
//! keepalived.
//!
//! With `use_vmac` or `use_ipvlan`, keepalived creates a virtual interface on top of the instance's
//! own, and deletes it when it stops. The manifests must name the parent instead.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::syntax::Statement;
use rendezvip_types::name::InterfaceName;

/// keepalived's name for the default interface, unless `default_interface` has another.
const DEFAULT: &str = "eth0";

/// Maximum number of stacked interfaces. A wrong file can stack them in a cycle.
const DEPTH: usize = 8;

/// The interfaces of a host.
#[derive(Debug)]
pub(crate) struct Interfaces {
    /// The interface of VIPs for which the file names none.
    pub default: InterfaceName,
    /// The parent of each virtual interface that keepalived creates.
    parents: BTreeMap<InterfaceName, InterfaceName>,
}

impl Interfaces {
    /// Reads the interfaces from the top-level statements of a host.
    pub(crate) fn read(statements: &[Statement]) -> Self {
        let default: InterfaceName = global_value(statements, "default_interface")
            .and_then(|name| name.parse().ok())
            .unwrap_or_else(|| DEFAULT.parse().expect("the default is a valid name"));
        let prefix = global_value(statements, "vmac_prefix").unwrap_or("vrrp");

        let mut parents = BTreeMap::new();
        for instance in statements.iter().filter(|block| block.keyword() == "vrrp_instance") {
            let parent = first_value(instance, "interface")
                .and_then(|name| name.parse().ok())
                .unwrap_or_else(|| default.clone());
            for name in virtual_interfaces(instance, prefix) {
                parents.entry(name).or_insert_with(|| parent.clone());
            }
        }
        Self { default, parents }
    }

    /// The interface below a virtual interface of keepalived. Any other name stays as it is.
    pub(crate) fn underlying(&self, name: &InterfaceName) -> InterfaceName {
        let mut current = name;
        for _ in 1..DEPTH {
            let Some(parent) = self.parents.get(current) else { break };
            current = parent;
        }
        current.clone()
    }
}

/// The last value of a directive in `global_defs`.
fn global_value<'a>(statements: &'a [Statement], keyword: &str) -> Option<&'a str> {
    let blocks = statements.iter().filter(|block| block.keyword() == "global_defs");
    let directives = blocks.flat_map(|block| &block.block);
    directives.rev().filter(|it| it.keyword() == keyword).find_map(|it| it.word(1))
}

fn first_value<'a>(instance: &'a Statement, keyword: &str) -> Option<&'a str> {
    instance.block.iter().find(|directive| directive.keyword() == keyword)?.word(1)
}

/// The interfaces that keepalived creates for an instance.
fn virtual_interfaces(instance: &Statement, prefix: &str) -> Vec<InterfaceName> {
    let router = first_value(instance, "virtual_router_id").unwrap_or_default();
    let default_name = format!("{prefix}.{router}");
    let mut names = Vec::new();
    for directive in &instance.block {
        if matches!(directive.keyword(), "use_vmac" | "use_ipvlan")
            && let Ok(name) = written_name(directive).unwrap_or(&default_name).parse()
        {
            names.push(name);
        }
    }
    names
}

/// The interface name among the addresses and options of `use_vmac` or `use_ipvlan`.
fn written_name(directive: &Statement) -> Option<&str> {
    let mut words = directive.words[1..].iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "name" => return words.next(),
            "group" => {
                let _group = words.next();
            }
            "netlink_notify_msg" | "bridge" | "private" | "vepa" => {}
            _ if is_address(word) => {}
            _ => return Some(word),
        }
    }
    None
}

/// Whether a word is a MAC address, or an IP address with or without a prefix length.
fn is_address(word: &str) -> bool {
    let (address, _) = word.split_once('/').unwrap_or((word, ""));
    word.contains(':') || address.parse::<IpAddr>().is_ok()
}
