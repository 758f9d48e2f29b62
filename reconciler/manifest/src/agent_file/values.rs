//! How single values of a node configuration are read.
//!
//! In: a value of the document. Out: the same as a path, an address, a reference, or a problem. Not
//! here: which field takes which form (`fields`).

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use ipnet::IpNet;

use super::super::check::{self, Check};
use super::super::diagnostic::{Code, quoted};
use super::super::field::keys;
use super::super::reader::{Reader, absolute_path, is_null};
use super::super::tree::{Key, Node, Value};
use super::fields::FIELDS;
use rendezvip_types::git_url::{GitUrl, Scheme};
use rendezvip_types::name::CheckName;
use rendezvip_types::socket_address;

/// A value for which `null` may stand.
pub(crate) fn optional<T>(
    r: &mut Reader<'_>,
    node: &Node,
    read: impl FnOnce(&mut Reader<'_>, &Node) -> Option<T>,
) -> Option<T> {
    if is_null(node) { None } else { read(r, node) }
}

/// A path below `stateDir`, or an absolute one.
pub(crate) fn relative_path(r: &mut Reader<'_>, node: &Node, what: &str) -> Option<PathBuf> {
    let text = r.text(node, what)?;
    if !text.is_empty() && text.split('/').all(|part| part != "..") {
        return Some(PathBuf::from(text));
    }
    r.error(
        Code::BadPath,
        node.span,
        format!("{what} cannot be {}", quoted(text)),
        "write a path without `..`; it is relative to stateDir",
    );
    None
}

/// Absolute paths of programs.
pub(crate) fn programs(r: &mut Reader<'_>, key: &Key, node: &Node) -> Vec<PathBuf> {
    if let Value::Scalar { text, .. } = &node.value
        && text.contains(' ')
    {
        let help = "write `[/path/to/script]`; a hook takes no arguments, and there is no shell";
        r.wrong_type(node, &key.text, "a list", help);
        return Vec::new();
    }
    let items = r.list(node, &key.text).unwrap_or_default();
    items.iter().filter_map(|item| absolute_path(r, item, "a hook")).collect()
}

/// An address and a port.
pub(crate) fn listen(
    r: &mut Reader<'_>,
    node: &Node,
    what: &str,
    default_port: Option<u16>,
) -> Option<SocketAddr> {
    let text = r.spelled(node, what)?;
    let help = "write IP:port, an IPv6 address in brackets and quotes, such as 127.0.0.1:9747 or \"[::1]:9747\"";
    match socket_address::parse(text, default_port) {
        Some(address) if address.port() != 0 => Some(address),
        _ => {
            r.error(
                Code::BadListen,
                node.span,
                format!("{what} is {}, not an address and a port", quoted(text)),
                help,
            );
            None
        }
    }
}

/// The name of a branch or a tag, which may begin with `folder`.
pub(crate) fn reference(
    r: &mut Reader<'_>,
    node: &Node,
    what: &str,
    folder: &str,
) -> Option<String> {
    let text = r.text(node, what)?;
    // git-check-ref-format(1)
    let bad_part = |part: &str| part.is_empty() || part.starts_with('.') || part.ends_with(".lock");
    let bad_char = |c: char| c.is_control() || " ~^:?*[\\".contains(c);
    let name = text.strip_prefix(folder).unwrap_or(text);
    let bad = name.split('/').any(bad_part)
        || name.contains(bad_char)
        || name.contains("..")
        || name.contains("@{")
        || name.ends_with('.')
        || name.starts_with('-')
        || name == "@";
    if bad {
        r.error(
            Code::BadBranch,
            node.span,
            format!("{what} cannot be {}", quoted(text)),
            "git-check-ref-format(1) has the rules",
        );
        return None;
    }
    Some(name.to_owned())
}

/// The full hash of a commit.
pub(crate) fn commit(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    let text = r.text(node, "commit")?;
    if text.len() == 40
        && text.bytes().all(|byte| byte.is_ascii_digit() || (b'a'..=b'f').contains(&byte))
    {
        return Some(text.to_owned());
    }
    let message = format!("commit cannot be {}", quoted(text));
    r.error(
        Code::BadBranch,
        node.span,
        message,
        "write the 40 digits of its hash, as `git rev-parse` prints them",
    );
    None
}

/// Reports a tag beside a branch or a commit. A tag takes the place of both.
pub(crate) fn one_revision(r: &mut Reader<'_>, git: &Node) {
    let Some(tag) = git.get("tag") else { return };
    if let Some(other) = git.get("branch").or_else(|| git.get("commit")) {
        let message = "source.git follows a `tag` and something else";
        let help = "give it `tag` alone, or `branch` and perhaps `commit`";
        r.error(Code::BadSource, tag.span.max(other.span), message, help);
    }
}

/// Reports a source or a place for the status that is not exactly one of `git` and `directory`.
pub(crate) fn one_place(r: &mut Reader<'_>, node: &Node, what: &str) {
    let message = match (node.get("git"), node.get("directory")) {
        (Some(_), Some(_)) => format!("{what} has both `git` and `directory`"),
        (None, None) if matches!(node.value, Value::Mapping(_)) => {
            format!("{what} has neither `git` nor `directory`")
        }
        _ => return,
    };
    r.error(Code::BadSource, node.span, message, "give it exactly one of them");
}

/// The URL of a repository.
pub(crate) fn url(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    let text = r.text(node, "url")?;
    let url = GitUrl::new(text);
    if url.is_supported() {
        return Some(text.to_owned());
    }
    let help = match url.scheme() {
        Scheme::Http | Scheme::Git => "this protocol is not encrypted: use ssh or https",
        _ if url.exposes_password() => {
            "git would show the password: put it into `credentialsFile`, or write an `@` of the path as `%40`"
        }
        _ if !url.names_scheme() => "write ssh://…, https://…, file://… or an absolute path",
        _ => "write ssh://user@host/path, https://host/path, file:///path or an absolute path",
    };
    r.error(Code::BadUrl, node.span, format!("url cannot be {}", quoted(text)), help);
    None
}

/// A proxy with a password belongs into the environment, as other users may read this file.
pub(crate) fn proxy(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    let text = r.text(node, "proxy")?;
    let url = GitUrl::of_server(text);
    let is_only_server = !url.host().is_empty()
        && url.credentials().is_none()
        && matches!(url.path(), "" | "/")
        && !url.has_parameters();
    if url.is_web() && is_only_server && !text.contains(char::is_whitespace) {
        return Some(text.to_owned());
    }
    let message = format!("proxy cannot be {}", quoted(text));
    let help =
        "write http://host:port; user and password only in the environment, as `https_proxy`";
    r.error(Code::BadUrl, node.span, message, help);
    None
}

/// A directory of the repository; the empty path is all of it.
pub(crate) fn repository_path(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    let text = r.text(node, "path")?;
    let parts: Vec<&str> =
        text.split('/').filter(|part| !part.is_empty() && *part != ".").collect();
    if text.starts_with('/') || parts.contains(&"..") {
        r.error(
            Code::BadPath,
            node.span,
            format!("path cannot be {}", quoted(text)),
            "write a path inside the repository, without `..`",
        );
        return None;
    }
    Some(parts.join("/"))
}

/// The name or the address of an author.
pub(crate) fn author(r: &mut Reader<'_>, key: &Key, node: &Node) -> Option<String> {
    let text = r.text(node, &key.text)?;
    // git removes these characters from a signature (ident.c), and refuses an empty one.
    if text.trim().is_empty() || text.contains(['<', '>', '\n']) {
        let message = format!("{} cannot be {}", key.text, quoted(text));
        r.error(
            Code::BadSource,
            node.span,
            message,
            "write it as `git config user.name` and `user.email` have it",
        );
        return None;
    }
    Some(text.to_owned())
}

/// The text in front of the messages of status commits.
pub(crate) fn message_prefix(r: &mut Reader<'_>, node: &Node) -> Option<String> {
    let text = r.text(node, "messagePrefix")?.trim();
    if text.is_empty() || text.contains(char::is_control) {
        let message = format!("messagePrefix cannot be {}", quoted(text));
        r.error(
            Code::BadSource,
            node.span,
            message,
            "write one line, such as the number of a ticket",
        );
        return None;
    }
    Some(text.to_owned())
}

/// A network.
pub(crate) fn prefix(r: &mut Reader<'_>, node: &Node) -> Option<IpNet> {
    let text = r.text(node, "a prefix")?;
    let Ok(net) = text.parse::<IpNet>() else {
        let help = match text.parse::<IpAddr>() {
            Ok(IpAddr::V4(_)) => format!("write `{text}/32`"),
            Ok(IpAddr::V6(_)) => format!("write \"{text}/128\""),
            Err(_) => "write address/length, such as 10.99.0.0/16 or fd99::/64".to_owned(),
        };
        r.error(Code::BadPrefix, node.span, format!("a prefix cannot be {}", quoted(text)), help);
        return None;
    };
    if net.trunc() != net {
        r.error(
            Code::BadPrefix,
            node.span,
            format!("prefix {} has host bits", quoted(text)),
            format!("write `{}`", net.trunc()),
        );
        return None;
    }
    Some(net)
}

/// The checks of the node, by name.
pub(crate) fn checks(r: &mut Reader<'_>, node: &Node) -> BTreeMap<CheckName, Check> {
    let mut checks = BTreeMap::new();
    let Some(fields) = r.open_mapping(node, "checks", "a name for each check") else {
        return checks;
    };
    let known = keys(FIELDS.iter().map(|row| &row.field), "checks.*");
    for (key, value) in fields.entries() {
        let check = check::read(r, value, &known, check::IN_FILE);
        match CheckName::new(&key.text) {
            Ok(name) => checks.extend(check.map(|check| (name, check))),
            Err(why) => {
                let message = format!("a check cannot be named {}", quoted(&key.text));
                r.error(Code::BadName, key.span, message, why.to_string());
            }
        }
    }
    checks
}

/// A number of frames a second.
pub(crate) fn rate(r: &mut Reader<'_>, key: &Key, node: &Node) -> Option<u32> {
    let text = r.spelled(node, &key.text)?;
    let rate = text
        .strip_suffix("/s")
        .filter(|n| n.bytes().all(|b| b.is_ascii_digit()) && !n.starts_with('0'));
    let rate = rate.and_then(|number| number.parse::<u32>().ok()).filter(|rate| *rate <= 1_000_000);
    if rate.is_none() {
        let message = format!("{} {} is not a rate", key.text, quoted(text));
        r.error(
            Code::BadRate,
            node.span,
            message,
            "write an integer from 1 to 1000000 and /s, such as `15/s`",
        );
    }
    rate
}
