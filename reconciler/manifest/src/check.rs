//! Health checks: a probe, and how often and how patiently it is made.
//!
//! In: a mapping of the node configuration, or an entry of `health` in a pool. Out: a [`Check`].
//! Not here: running it (`agent`), the effect of a failing one (`engine`).
//!
//! A check of the repository connects only to the node itself or asks its next hop, and names no
//! program. Whoever can push must not reach further than that.

use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::ops::Not;
use std::path::PathBuf;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::diagnostic::{Code, one_of, quoted};
use super::reader::{Reader, absolute_path, text_of};
use super::tree::{Node, Value};
use rendezvip_types::digest::Digest;
use rendezvip_types::name::{CheckName, InterfaceName};
use rendezvip_types::socket_address;
use rendezvip_types::vip::{NotAVip, Vip};

/// Maximum number of different checks that the pools of a cluster declare. A node may have to run
/// all of them.
pub const MAX_DECLARED: usize = 2_000;

/// A health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    /// The probe.
    pub probe: Probe,
    /// The time from one start to the next; default 1 s.
    pub interval: Duration,
    /// How long an answer may take; default 500 ms.
    pub timeout: Duration,
    /// Number of failures in a row after which the check fails; default 2.
    pub fall: u32,
    /// Number of successes in a row after which the check passes; default 3.
    pub rise: u32,
    /// The host is `localhost`, so the service may listen on `::1` instead of `127.0.0.1`. The text
    /// and the name of a `tcp` check do not show this, because all builds have to agree on them.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub is_localhost: bool,
}

/// The probe of a check.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Probe {
    /// Passes if a connection is accepted.
    Tcp(SocketAddr),
    /// Passes if a GET is answered by 200 to 399.
    Http {
        /// The address of the server.
        address: SocketAddr,
        /// The `Host` header: the authority as the file has it.
        host: String,
        /// Path and query, from `/` on.
        path: String,
        /// The URL begins with `https://`.
        #[serde(default, skip_serializing_if = "Not::not")]
        tls: bool,
    },
    /// Passes if the program exits 0. There is no shell, and the first entry is an absolute path.
    Exec(Vec<String>),
    /// Passes while the file exists.
    File(PathBuf),
    /// Passes while a process of this name (`/proc/PID/comm`) runs.
    Process(String),
    /// Passes if a neighbour answers ARP or neighbour discovery.
    NextHop(NextHop),
}

/// The neighbour that a check asks.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NextHop {
    /// The default gateway of IPv4, or else of IPv6.
    Default,
    /// The next hop of the host's route to this address, which may be the address itself.
    Towards(IpAddr),
    /// This address on this interface, whatever routes the host has.
    On(IpAddr, InterfaceName),
}

impl NextHop {
    fn parse(text: &str) -> Option<Self> {
        let host = |text: &str| {
            text.parse().ok().filter(|it| matches!(Vip::new(*it), Ok(_) | Err(NotAVip::LinkLocal)))
        };
        match text.split_once('%') {
            Some((address, interface)) => Some(Self::On(host(address)?, interface.parse().ok()?)),
            None if text == "default" => Some(Self::Default),
            None => host(text)
                .filter(|it| !Vip::new(*it).is_ok_and(Vip::is_link_local))
                .map(Self::Towards),
        }
    }
}

impl fmt::Display for NextHop {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Default => f.write_str("default"),
            Self::Towards(address) => address.fmt(f),
            Self::On(address, interface) => write!(f, "{address}%{interface}"),
        }
    }
}

/// A check has exactly one of these keys.
pub(crate) const PROBES: [&str; 6] = ["tcp", "http", "exec", "file", "process", "nextHop"];

/// Hosts that have a name in a check. No other name is looked up.
type Hosts = &'static [(&'static str, Ipv4Addr)];

/// The host names that a check in a node configuration may use.
pub(super) const IN_FILE: Hosts = &[("localhost", Ipv4Addr::LOCALHOST)];

/// The host names that a check in the repository may use. Each node replaces `node` with its own
/// address.
const IN_REPOSITORY: Hosts = &[("localhost", Ipv4Addr::LOCALHOST), ("node", Ipv4Addr::UNSPECIFIED)];

/// Reads a check that may have these keys and hosts.
pub(super) fn read(r: &mut Reader<'_>, node: &Node, known: &[&str], hosts: Hosts) -> Option<Check> {
    let fields = r.mapping(node, "a check", known)?;
    let probes: Vec<&str> = PROBES.into_iter().filter(|key| known.contains(key)).collect();
    let given: Vec<(&str, &Node)> =
        probes.iter().filter_map(|key| fields.get(key).map(|node| (*key, node))).collect();
    let probe = match given.as_slice() {
        [(key, node)] => probe(r, key, node, hosts),
        _ => {
            let message = if given.is_empty() {
                "a check has no target"
            } else {
                "a check has more than one target"
            };
            r.error(
                Code::BadCheck,
                node.span,
                message,
                format!("give it exactly one of {}", one_of(&probes)),
            );
            None
        }
    };
    let mut time = |key: &str, low: u64, high: u64, default: Duration| match fields.get(key) {
        Some(node) => {
            r.duration_within(node, key, Duration::from_millis(low), Duration::from_millis(high))
        }
        None => Some(default),
    };
    let interval = time("interval", 50, 3_600_000, DEFAULT_INTERVAL);
    let timeout = time("timeout", 10, 600_000, DEFAULT_TIMEOUT);
    let mut count = |key: &str, default: u32| match fields.get(key) {
        Some(node) => r.integer(node, key, 1..=1_000),
        None => Some(default),
    };
    let fall = count("fall", DEFAULT_FALL);
    let rise = count("rise", DEFAULT_RISE);
    let probe = probe?;
    let is_localhost = match &probe {
        Probe::Tcp(_) => given.iter().any(|(_, node)| text_of(node).starts_with("localhost")),
        Probe::Http { host, .. } => host.starts_with("localhost"),
        Probe::Exec(_) | Probe::File(_) | Probe::Process(_) | Probe::NextHop(_) => false,
    };
    Some(Check {
        probe,
        interval: interval?,
        timeout: timeout?,
        fall: fall?,
        rise: rise?,
        is_localhost,
    })
}

fn probe(r: &mut Reader<'_>, key: &str, node: &Node, hosts: Hosts) -> Option<Probe> {
    match key {
        "tcp" => {
            let text = r.text(node, "tcp")?;
            let address = socket_address(text, None, hosts);
            if address.is_none() {
                let message = format!("tcp cannot be {}", quoted(text));
                r.error(
                    Code::BadCheck,
                    node.span,
                    message,
                    "write IP:port or localhost:port; names are not looked up",
                );
            }
            address.map(Probe::Tcp)
        }
        "http" => http_probe(r, node, hosts),
        "exec" => exec_probe(r, node),
        "nextHop" => {
            let text = r.text(node, "nextHop")?;
            let hop = NextHop::parse(text);
            if hop.is_none() {
                let help = "write `default`, an address, or ADDRESS%INTERFACE; a link-local address needs the interface";
                r.error(
                    Code::BadCheck,
                    node.span,
                    format!("nextHop cannot be {}", quoted(text)),
                    help,
                );
            }
            hop.map(Probe::NextHop)
        }
        "file" => absolute_path(r, node, "file").map(Probe::File),
        _ => {
            let text = r.text(node, "process")?;
            if text.is_empty() || text.contains('/') || text.len() > 15 {
                let help = "write the name as in /proc/PID/comm: at most 15 bytes, no path";
                r.error(
                    Code::BadCheck,
                    node.span,
                    format!("process cannot be {}", quoted(text)),
                    help,
                );
                return None;
            }
            Some(Probe::Process(text.to_owned()))
        }
    }
}

fn exec_probe(r: &mut Reader<'_>, node: &Node) -> Option<Probe> {
    // The help does not repeat the command, whose arguments may be secret.
    let help = "write an absolute path and each argument as items, such as \
                `[/usr/bin/pgrep, -x, nginx]`; there is no shell";
    let Value::List(items) = &node.value else {
        r.wrong_type(node, "exec", "a list", help);
        return None;
    };
    let words: Vec<String> = items.iter().filter_map(|item| argument(r, item)).collect();
    if words.len() != items.len() {
        return None;
    }
    if !words.first().is_some_and(|program| program.starts_with('/')) {
        r.error(Code::BadCheck, node.span, "exec does not begin with an absolute path", help);
        return None;
    }
    Some(Probe::Exec(words))
}

/// An argument as the file spells it, so `-0` is no number and `true` no boolean.
fn argument(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    match &node.value {
        Value::Scalar { text, .. } if !text.is_empty() => Some(text.clone()),
        _ => r.text(node, "an argument").map(str::to_owned),
    }
}

/// An address and a port.
fn socket_address(authority: &str, default_port: Option<u16>, hosts: Hosts) -> Option<SocketAddr> {
    let (host, port) = authority.split_at(authority.find(':').unwrap_or(authority.len()));
    let known = hosts.iter().find(|(name, _)| *name == host);
    let authority =
        known.map_or_else(|| authority.to_owned(), |(_, address)| format!("{address}{port}"));
    let address = socket_address::parse(&authority, default_port)?;
    (address.port() != 0).then_some(address)
}

fn http_probe(r: &mut Reader<'_>, node: &Node, hosts: Hosts) -> Option<Probe> {
    let text = r.text(node, "http")?;
    let probe = http(text, hosts);
    if probe.is_none() {
        let help = "write http://IP:port/path or https://IP:port/path; names other than localhost are not looked up";
        r.error(Code::BadCheck, node.span, format!("http cannot be {}", quoted(text)), help);
    }
    probe
}

/// The port of a URL that names none.
pub const fn default_port(tls: bool) -> u16 {
    if tls { 443 } else { 80 }
}

fn http(url: &str, hosts: Hosts) -> Option<Probe> {
    let (tls, rest) = match url.split_once("://")? {
        ("http", rest) => (false, rest),
        ("https", rest) => (true, rest),
        _ => return None,
    };
    let end = rest.find(['/', '?']).unwrap_or(rest.len());
    let (authority, path) = rest.split_at(end);
    let path = if path.starts_with('/') { path.to_owned() } else { format!("/{path}") };
    let printable = path.bytes().all(|b| b.is_ascii_graphic()) && !path.contains('#');
    if !printable {
        return None;
    }
    let address = socket_address(authority, Some(default_port(tls)), hosts)?;
    Some(Probe::Http { address, host: authority.to_owned(), path, tls })
}

/// Keys of a check in the repository.
pub(crate) const OF_REPOSITORY: [&str; 7] =
    ["tcp", "http", "nextHop", "interval", "timeout", "fall", "rise"];

const DEFAULT_INTERVAL: Duration = Duration::from_secs(1);
const DEFAULT_TIMEOUT: Duration = Duration::from_millis(500);
const DEFAULT_FALL: u32 = 2;
const DEFAULT_RISE: u32 = 3;

/// An entry of `health` that is a check itself: its name, which follows from its content, and the
/// check.
pub(super) fn read_declared(r: &mut Reader<'_>, node: &Node) -> Option<(CheckName, Check)> {
    let is_only_for_nodes = |key: &&str| !OF_REPOSITORY.contains(key) && node.get(key).is_some();
    if let Some(key) = PROBES.into_iter().find(is_only_for_nodes) {
        let help = "define it under `checks` in each host's node.yaml, and write its name here";
        r.error(
            Code::BadCheck,
            node.span,
            format!("a pool cannot define a check with `{key}`"),
            help,
        );
        return None;
    }
    let mut check = read(r, node, &OF_REPOSITORY, IN_REPOSITORY)?;
    let is_here = check
        .address()
        .is_none_or(|address| address.ip().is_loopback() || address.ip().is_unspecified());
    if !is_here {
        let message = "a check of the repository connects to another host";
        r.error(
            Code::BadCheck,
            node.span,
            message,
            "use `localhost`, or `node` for the address of the node that runs it",
        );
        return None;
    }
    // Equal checks have equal texts.
    if let Probe::Http { address, host, .. } = &mut check.probe
        && !host.ends_with(&format!(":{}", address.port()))
    {
        let _ = write!(host, ":{}", address.port());
    }
    let name = check.name();
    Some((name, check))
}

impl Check {
    /// The address that `tcp` and `http` connect to. `0.0.0.0` stands for the node's own.
    pub const fn address(&self) -> Option<SocketAddr> {
        match self.probe {
            Probe::Tcp(address) | Probe::Http { address, .. } => Some(address),
            Probe::Exec(_) | Probe::File(_) | Probe::Process(_) | Probe::NextHop(_) => None,
        }
    }

    /// The address to try if [`Check::address`] does not accept the connection.
    pub fn fallback(&self) -> Option<SocketAddr> {
        if !self.is_localhost {
            return None;
        }
        Some((Ipv6Addr::LOCALHOST, self.address()?.port()).into())
    }

    /// Whether its host is `localhost` and [`Check::text`] does not show that.
    pub(crate) const fn hides_localhost(&self) -> bool {
        self.is_localhost && matches!(self.probe, Probe::Tcp(_))
    }

    /// Whether it asks a next hop.
    pub const fn is_for_next_hop(&self) -> bool {
        matches!(self.probe, Probe::NextHop(_))
    }

    /// Whether it connects to the node's own address, which works from other hosts, too.
    pub fn is_for_node(&self) -> bool {
        self.address().is_some_and(|address| address.ip().is_unspecified())
    }

    /// The same check on a node with this address.
    #[must_use]
    pub fn on(mut self, node: IpAddr) -> Self {
        match &mut self.probe {
            Probe::Tcp(address) if address.ip().is_unspecified() => address.set_ip(node),
            Probe::Http { address, host, .. } if address.ip().is_unspecified() => {
                address.set_ip(node);
                *host = address.to_string();
            }
            _ => {}
        }
        self
    }

    /// The target of a check of the repository, as a URL.
    pub fn target(&self) -> String {
        match &self.probe {
            Probe::Tcp(address) if address.ip().is_unspecified() => {
                format!("tcp://node:{}", address.port())
            }
            Probe::Tcp(address) => format!("tcp://{address}"),
            Probe::Http { host, path, tls, .. } => {
                format!("{}://{host}{path}", if *tls { "https" } else { "http" })
            }
            Probe::NextHop(hop) => format!("nexthop://{hop}"),
            Probe::Exec(_) | Probe::File(_) | Probe::Process(_) => String::new(),
        }
    }

    /// A check of the repository in one line, without defaults. Equal checks have equal texts.
    pub fn text(&self) -> String {
        let mut text = self.target();
        for (key, value, default) in [
            ("interval", self.interval, DEFAULT_INTERVAL),
            ("timeout", self.timeout, DEFAULT_TIMEOUT),
        ] {
            if value != default {
                let _ = write!(text, " {key}={}", value.as_millis());
            }
        }
        for (key, value, default) in
            [("fall", self.fall, DEFAULT_FALL), ("rise", self.rise, DEFAULT_RISE)]
        {
            if value != default {
                let _ = write!(text, " {key}={value}");
            }
        }
        text
    }

    /// The name of a check of the repository, such as `http-node-8008-primary`. Equal checks have
    /// one name, others never share one: a text that the name cannot show whole adds its digest.
    pub fn name(&self) -> CheckName {
        let text = self.text();
        let bare = text.strip_suffix('/').unwrap_or(&text).replacen("://", "-", 1);
        let is_plain = bare
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b"-.:/".contains(&b));
        let is_unambiguous = bare.matches('-').count() == 1;
        if is_plain
            && is_unambiguous
            && let Ok(name) = CheckName::new(&bare.replace([':', '/'], "-"))
        {
            return name;
        }
        let scheme = text.split(':').next().unwrap_or_default();
        let digest = Digest::of(text.as_bytes()).short();
        CheckName::new(&format!("{scheme}-{digest}")).expect("letters, digits and one hyphen")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::{Desired, IfAllFail, Pool};
    use crate::{SourceFile, load};

    fn repository(pool: &str) -> Result<Desired, String> {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: lab}}\n---\napiVersion: rendezvip/v1\nkind: Node\nmetadata: \
             {{name: edge-a}}\nspec: {{address: 10.99.0.10}}\n---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: db}}\n\
             spec: {{addresses: [10.99.0.100], {pool}}}\n"
        );
        let loaded = load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into_bytes() }]);
        loaded
            .desired
            .ok_or_else(|| loaded.diagnostics.iter().map(|it| it.message.clone()).collect())
    }

    #[test]
    fn declared_check_keeps_its_name_and_form() {
        let health = "health: [https, {http: \"http://node:8008/primary\"}, {tcp: \"localhost:5432\", fall: 3, interval: 2s}]";
        let desired = repository(health).unwrap();
        let pool = desired.pools.values().next().unwrap();
        let names: Vec<&str> = pool.health.iter().map(CheckName::as_str).collect();
        assert_eq!(names[..2], ["http-node-8008-primary", "https"]);
        let here: Vec<String> = desired
            .checks_on(&"edge-a".parse().unwrap(), |_| true)
            .values()
            .map(|it| format!("{:?}", it.probe))
            .collect();
        assert!(
            here[0].contains("10.99.0.10:8008") && here[1].contains("127.0.0.1:5432"),
            "{here:?}"
        );
    }

    #[test]
    fn localhost_differs_from_its_address() {
        let [named, numbered] = ["localhost", "127.0.0.1"]
            .map(|host| repository(&format!("health: [{{tcp: \"{host}:80\"}}]")).unwrap());
        assert_ne!(named.digest, numbered.digest);
        assert!(named.may_be_stored_as(numbered.other_digest().unwrap()));
        let fallback = |desired: &Desired| {
            desired
                .checks_on(&"edge-a".parse().unwrap(), |_| true)
                .values()
                .find_map(Check::fallback)
        };
        assert_eq!(
            (fallback(&named), fallback(&numbered)),
            (Some("[::1]:80".parse().unwrap()), None)
        );
    }

    #[test]
    fn stored_pool_keeps_its_checks() {
        let fields = "health: [a, {http: \"https://localhost:1/x\", fall: 9}], ifAllFail: takeOver, gateway: true";
        let desired = repository(fields).unwrap();
        let pool = desired.pools.values().next().unwrap();
        assert_eq!(
            (pool.if_all_fail, pool.checks.len(), pool.gateway),
            (IfAllFail::TakeOver, 1, true)
        );
        assert_eq!(
            &serde_json::from_str::<Pool>(&serde_json::to_string(pool).unwrap()).unwrap(),
            pool
        );
    }

    #[test]
    fn different_checks_have_different_names() {
        let mut names = std::collections::BTreeSet::new();
        let checks = [
            "http: \"http://node/a-b\"",
            "http: \"http://node/a/b\"",
            "http: \"http://node/A/b\"",
            "http: \"http://node/\"",
            "http: \"http://node//\"",
            "tcp: \"node:80\"",
            "http: \"https://node:80/\"",
            "http: \"http://node/80/a\"",
            "http: \"http://node/a\"",
            "http: \"http://node/a\", fall: 3",
            "http: \"http://localhost/a\"",
            "http: \"http://[::1]/a\"",
        ];
        for check in checks {
            let desired = repository(&format!("health: [{{{check}}}]")).unwrap();
            let name = desired.pools.values().next().unwrap().health[0].clone();
            assert!(names.insert(name.clone()), "{check} is {name}");
        }
    }

    fn exec(value: &str) -> Result<Probe, String> {
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Agent\nsource: {{directory: /srv}}\n\
             checks:\n  proxy:\n    exec: {value}\n"
        );
        match crate::agent_file::parse_agent(text.as_bytes(), "node.yaml") {
            Ok(file) => Ok(file.checks.into_values().next().unwrap().probe),
            Err(problems) => Err(problems[0].help.clone().unwrap()),
        }
    }

    #[test]
    fn arguments_keep_their_spelling() {
        let words = ["/usr/bin/killall", "-0", "010", "1.50", "true", "null"];
        let expected = Probe::Exec(words.map(str::to_owned).to_vec());
        assert_eq!(exec(&format!("[{}]", words.join(", "))), Ok(expected));
    }

    #[test]
    fn help_for_a_command_line_works() {
        let help = exec("/usr/bin/pgrep nginx").unwrap_err();
        let example = help.split('`').nth(1).unwrap();
        let words = ["/usr/bin/pgrep", "-x", "nginx"];
        assert_eq!(exec(example), Ok(Probe::Exec(words.map(str::to_owned).to_vec())));
    }

    #[test]
    fn repository_reaches_no_other_host_and_no_program() {
        for (check, message) in [
            ("{tcp: \"192.0.2.1:80\"}", "a check of the repository connects to another host"),
            ("{http: \"http://192.0.2.1/\"}", "a check of the repository connects to another host"),
            ("{exec: [/bin/true]}", "exec"),
            ("{file: /etc/passwd}", "file"),
        ] {
            let refused = repository(&format!("health: [{check}]")).unwrap_err();
            assert!(refused.contains(message), "{refused}");
        }
    }
}
