//! The git server of a new cluster: how the nodes reach it, and which forge it is.
//!
//! In: a URL. Out: [`Remote`]. Not here: which URLs a node accepts (`manifest::agent_file`).

use std::net::{IpAddr, ToSocketAddrs as _};

use clap::ValueEnum;
use serde_json::json;

use rendezvip_manifest::agent_file::parse_agent;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_types::git_url::{GitUrl, Scheme};

/// A repository that the nodes can follow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Remote {
    pub url: String,
    pub transport: Transport,
    /// The forge that the host name suggests.
    pub forge: Forge,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Transport {
    Ssh { host: String, port: u16 },
    Https,
    Path,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Forge {
    Github,
    Gitlab,
    #[value(alias = "forgejo")]
    Gitea,
    None,
}

impl Remote {
    /// Parses a URL. The error never repeats it, because it may contain a password.
    pub(crate) fn parse(url: &str) -> Result<Self, &'static str> {
        const FORMS: &str =
            "write ssh://user@host/path, user@host:path, https://host/path or an absolute path";
        const PASSWORD: &str =
            "the URL would be committed, so remove the password or token, and any user name";
        let file =
            json!({"apiVersion": "rendezvip/v1", "kind": "Agent", "source": {"git": {"url": url}}});
        let parts = GitUrl::new(url);
        let has_secret = match parts.scheme() {
            Scheme::Https => url.contains('@') && !has_only_user_name(parts),
            _ => parts.exposes_password(),
        };
        if has_secret || parts.has_parameters() {
            return Err(PASSWORD);
        }
        if parse_agent(file.to_string().as_bytes(), "").is_err() {
            return Err(FORMS);
        }
        let host = parts.host();
        let transport = match parts.scheme() {
            Scheme::Https => Transport::Https,
            Scheme::Ssh => {
                let port = parts.port().map_or(Ok(22), str::parse).map_err(|_| FORMS)?;
                Transport::Ssh { host: host.to_owned(), port }
            }
            _ => Transport::Path,
        };
        Ok(Self { url: url.to_owned(), transport, forge: Forge::of_host(host) })
    }

    /// Whether the server is Azure DevOps, which accepts no other ssh keys than RSA.
    pub(crate) fn needs_rsa(&self) -> bool {
        matches!(GitUrl::new(&self.url).host(), "ssh.dev.azure.com" | "vs-ssh.visualstudio.com")
    }

    /// The usual address of the repository's page on a forge. `None` if a link to it would need
    /// escaping.
    pub(crate) fn web_page(&self) -> Option<String> {
        let url = GitUrl::new(&self.url);
        let page = if url.scheme() == Scheme::Ssh { url.usual_web_page() } else { url.web_page()? };
        let is_plain = page.chars().all(|it| it.is_ascii_alphanumeric() || "-._~:/".contains(it));
        is_plain.then_some(page)
    }

    /// Whether the server is a third machine: it has neither the name of one of these nodes nor one
    /// of their addresses or VIPs. A name that does not resolve here counts as another machine. The
    /// nodes check the whole way themselves.
    pub(crate) fn is_third_machine(&self, desired: &Desired) -> bool {
        let host = GitUrl::new(&self.url).host();
        let first_label = |name: &str| name.split('.').next().map(str::to_lowercase);
        let is_node =
            desired.nodes.keys().any(|name| first_label(name.as_str()) == first_label(host));
        if self.transport == Transport::Path || is_node {
            return false;
        }
        let is_ours = |address: IpAddr| {
            let mut vips = desired.pools.values().flat_map(|pool| &pool.addresses);
            address.is_loopback()
                || desired.nodes.values().flat_map(Node::addresses).any(|own| own == address)
                || vips.any(|vip| vip.address() == address)
        };
        let mut resolved = (host, 0).to_socket_addrs().into_iter().flatten();
        !resolved.any(|place| is_ours(place.ip()))
    }
}

/// Whether the text before the URL's `@` is a name. Most servers also accept a token of any length
/// there. Azure DevOps repeats the name in the path, and Bitbucket takes tokens only as passwords.
fn has_only_user_name(url: GitUrl<'_>) -> bool {
    const SHORTEST_TOKEN: usize = 20;
    let Some(user) = url.credentials() else { return false };
    let is_plain = user.chars().all(|it| it.is_ascii_alphanumeric() || "-._".contains(it));
    let is_in_path = url.path().split('/').any(|part| part == user);
    let is_of_bitbucket = url.host().starts_with("bitbucket.") && user.len() < SHORTEST_TOKEN;
    is_plain && (is_in_path || is_of_bitbucket) && !url.path().contains('@')
}

impl Forge {
    fn of_host(host: &str) -> Self {
        let known = |label: &str| match label {
            "github" => Some(Self::Github),
            "gitlab" => Some(Self::Gitlab),
            "gitea" | "forgejo" | "codeberg" => Some(Self::Gitea),
            _ => None,
        };
        host.split(['.', '-']).find_map(known).unwrap_or(Self::None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn url_names_server_and_forge() {
        let ssh = |host: &str, port| Transport::Ssh { host: host.to_owned(), port };
        for (url, transport, forge) in [
            ("git@github.com:ops/vips.git", ssh("github.com", 22), Forge::Github),
            (
                "ssh://git@gitlab.example:2222/ops/vips.git",
                ssh("gitlab.example", 2222),
                Forge::Gitlab,
            ),
            ("ssh://git@[fd99::1]:2222/github.git", ssh("fd99::1", 2222), Forge::None),
            ("git.example:ops/vips.git", ssh("git.example", 22), Forge::None),
            ("https://codeberg.org/ops/vips", Transport::Https, Forge::Gitea),
            ("https://ada@bitbucket.org/ops/vips.git", Transport::Https, Forge::None),
            (
                "https://a-company-with-a-long-name@dev.azure.com/a-company-with-a-long-name/ops/_git/v",
                Transport::Https,
                Forge::None,
            ),
            ("/srv/vips.git", Transport::Path, Forge::None),
            ("file:///srv/vips.git", Transport::Path, Forge::None),
        ] {
            assert_eq!(Remote::parse(url), Ok(Remote { url: url.to_owned(), transport, forge }));
        }
        for url in [
            "vips",
            "http://git.example/vips",
            "ssh://git.example:x/vips",
            "https://a:b/c@git.example/v",
            "a:b@c/v",
            "https://0123456789abcdefghij@bitbucket.org/v",
        ] {
            assert!(Remote::parse(url).is_err(), "{url}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]
        #[test]
        fn password_is_never_committed(scheme in "(https|ssh)://", password in "[ -~é]{1,12}") {
            let url = format!("{scheme}bot:{password}@git.example/bot/vips");
            prop_assert!(Remote::parse(&url).is_err());
        }

        #[test]
        fn accepted_url_stays_as_typed(url in "(ssh://|https://)?[a@:/\\[\\]2é\"]{0,12}") {
            prop_assert!(Remote::parse(&url).ok().is_none_or(|remote| remote.url == url));
        }
    }
}
