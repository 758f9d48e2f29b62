//! Takes the URL of a git repository or a proxy apart, and shows it without its password.
//!
//! The forms are those of git-clone(1): `scheme://user:password@host:port/path`, the short form
//! `user@host:path` of ssh, and a path. Any text can be read, so that an error can name its flaw.

use std::fmt;

use crate::secrets::split_scheme;

/// The way in which git reaches a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    /// `ssh://`, or the short form.
    Ssh,
    /// `https://`.
    Https,
    /// `http://`.
    Http,
    /// `git://`.
    Git,
    /// `file://`, or a path.
    File,
    /// Any other scheme.
    Unknown,
}

/// A URL and its parts. `Display` leaves out passwords and tokens.
#[derive(Clone, Copy)]
pub struct GitUrl<'a> {
    scheme: Scheme,
    /// The scheme with its `://`. Empty for a path and for the short form.
    prefix: &'a str,
    /// Everything after the prefix.
    rest: &'a str,
    /// `user:password@host:port`.
    authority: &'a str,
    path: &'a str,
}

impl<'a> GitUrl<'a> {
    /// Reads the URL of a repository.
    pub fn new(text: &'a str) -> Self {
        let url = Self::of_server(text);
        if url.scheme == Scheme::File {
            return Self { authority: "", path: url.rest, ..url };
        }
        if url.names_scheme() {
            return url;
        }
        // A colon before the first slash marks the short form.
        match split_at_colon(url.authority) {
            Some((authority, _)) => {
                Self { scheme: Scheme::Ssh, authority, path: &text[authority.len() + 1..], ..url }
            }
            None => Self { scheme: Scheme::File, authority: "", path: text, ..url },
        }
    }

    /// Reads the address of a proxy or a jump host, in which `host:3128` names a port.
    pub fn of_server(text: &'a str) -> Self {
        let (prefix, rest) = split_scheme(text);
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let scheme = match prefix {
            "ssh://" => Scheme::Ssh,
            "https://" => Scheme::Https,
            "http://" => Scheme::Http,
            "git://" => Scheme::Git,
            "file://" => Scheme::File,
            _ => Scheme::Unknown,
        };
        Self { scheme, prefix, rest, authority, path }
    }

    /// The way in which git reaches the repository.
    pub const fn scheme(self) -> Scheme {
        self.scheme
    }

    /// Whether the URL begins with `scheme://`.
    pub const fn names_scheme(self) -> bool {
        !self.prefix.is_empty()
    }

    /// Whether git uses HTTP, with or without TLS.
    pub const fn is_web(self) -> bool {
        matches!(self.scheme, Scheme::Https | Scheme::Http)
    }

    /// `user`, `user:password` or a token, still percent-encoded.
    pub fn credentials(self) -> Option<&'a str> {
        self.authority.rsplit_once('@').map(|(credentials, _)| credentials)
    }

    /// The name or the address of the server, without brackets. Empty for a path.
    pub fn host(self) -> &'a str {
        let place = self.host_and_port();
        split_at_colon(place).map_or(place, |(host, _)| host).trim_matches(['[', ']'])
    }

    /// The port as written, which need not be a number.
    pub fn port(self) -> Option<&'a str> {
        split_at_colon(self.host_and_port()).map(|(_, port)| port)
    }

    /// `scheme://host:port`.
    pub fn server(self) -> String {
        format!("{}{}", self.prefix, self.host_and_port())
    }

    /// The path of the repository on its server.
    pub const fn path(self) -> &'a str {
        self.path
    }

    /// The path of a repository on this host.
    pub fn local_path(self) -> Option<&'a str> {
        (self.scheme == Scheme::File).then_some(self.path)
    }

    /// Whether the URL has a query or a fragment. Forges take tokens there too.
    pub fn has_parameters(self) -> bool {
        !self.is_absolute_path() && self.rest.contains(['?', '#'])
    }

    /// Whether a node accepts the URL: it is complete, uses no unencrypted protocol, and exposes no
    /// password.
    pub fn is_supported(self) -> bool {
        let is_complete = match self.scheme {
            Scheme::Http | Scheme::Git | Scheme::Unknown => return false,
            _ if self.names_scheme() => {
                !self.rest.trim_matches('/').is_empty() && !self.is_cut_short()
            }
            Scheme::File => self.is_absolute_path(),
            _ => !self.authority.is_empty() && !self.path.is_empty(),
        };
        is_complete && !self.rest.contains(char::is_whitespace) && !self.exposes_password()
    }

    /// Whether the URL seems to end inside its password, as where YAML takes ` #` for a comment.
    fn is_cut_short(self) -> bool {
        // git accepts an IPv6 address without brackets.
        let is_port = |port: &str| port.contains(':') || port.bytes().all(|it| it.is_ascii_digit());
        let has_password = self.credentials().is_some_and(|it| it.contains(':'));
        self.port().is_some_and(|port| !is_port(port)) || (has_password && self.path.is_empty())
    }

    /// The page of the repository in a browser, if the URL uses HTTP.
    pub fn web_page(self) -> Option<String> {
        let shown = self.to_string();
        if !self.is_web() || GitUrl::new(&shown).has_parameters() {
            return None;
        }
        Some(without_git_suffix(&shown).to_owned())
    }

    /// The page that a repository with an ssh URL usually has. A forge may use another port.
    pub fn usual_web_page(self) -> String {
        format!("https://{}/{}", self.host(), without_git_suffix(self.path.trim_start_matches('/')))
    }

    /// Whether git would take a password for something else, such as a port and a path, and so pass
    /// it on in its arguments.
    pub fn exposes_password(self) -> bool {
        if self.prefix == "file://" || self.prefix.starts_with('/') || self.is_absolute_path() {
            return false;
        }
        let Some((before, after)) = self.rest.rsplit_once('@') else { return false };
        if !self.names_scheme() {
            let user = before.split(['/', '@']).next().unwrap_or_default();
            return !user.starts_with('[') && user.contains(':') && after.contains([':', '/']);
        }
        if !before.contains('/') {
            return self.scheme == Scheme::Ssh && before.contains(':');
        }
        // The last `@` follows a `/`. It is part of the path only if the text before that `/` reads
        // as a server.
        let has_bad_port = self.port().is_some_and(|port| port.parse::<u16>().is_err());
        let may_be_user = self.authority.contains(':') || !self.authority.contains('.');
        has_bad_port || (may_be_user && after.contains('/'))
    }

    fn is_absolute_path(self) -> bool {
        !self.names_scheme() && self.rest.starts_with('/')
    }

    fn host_and_port(self) -> &'a str {
        self.authority.rsplit_once('@').map_or(self.authority, |(_, place)| place)
    }

    /// The part after the prefix that is no secret.
    fn public_rest(self) -> &'a str {
        let rest = self.rest;
        // The user of ssh is no secret, but a password is.
        let has_password = rest.split_once('@').is_some_and(|(user, _)| user.contains(':'));
        if matches!(self.prefix, "ssh://" | "") && !has_password {
            return rest;
        }
        let searched = match rest.split_once('/') {
            Some((authority, _)) if !self.exposes_password() => authority,
            _ => rest,
        };
        searched.rfind('@').map_or(rest, |at| &rest[at + 1..])
    }
}

impl fmt::Display for GitUrl<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rest = self.public_rest();
        // A query may contain a token. Its `?` stays, to show that there is one.
        let query = rest.find('?').filter(|_| self.is_web());
        write!(f, "{}{}", self.prefix, query.map_or(rest, |at| &rest[..=at]))
    }
}

/// Splits at the first colon outside the brackets of an IPv6 address.
fn split_at_colon(text: &str) -> Option<(&str, &str)> {
    let mut is_in_brackets = false;
    for (at, sign) in text.char_indices() {
        match sign {
            '[' => is_in_brackets = text[at..].contains(']'),
            ']' => is_in_brackets = false,
            ':' if !is_in_brackets => return Some((&text[..at], &text[at + 1..])),
            _ => {}
        }
    }
    None
}

fn without_git_suffix(text: &str) -> &str {
    text.trim_end_matches('/').trim_end_matches(".git")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_has_its_parts() {
        use Scheme::{File, Https, Ssh};
        for (text, parts) in [
            ("https://me:p@ss@forge:8443/a@b", (Https, "forge", Some("8443"), "/a@b")),
            ("ssh://git@[fd99::1]:2222/vips", (Ssh, "fd99::1", Some("2222"), "/vips")),
            ("git@[fd99::1]:vips", (Ssh, "fd99::1", None, "vips")),
            ("git@10.99.0.7:a@b/vips", (Ssh, "10.99.0.7", None, "a@b/vips")),
            ("/srv/vips", (File, "", None, "/srv/vips")),
            ("file:///srv/vips", (File, "", None, "/srv/vips")),
            ("./a:b", (File, "", None, "./a:b")),
        ] {
            let url = GitUrl::new(text);
            assert_eq!((url.scheme(), url.host(), url.port(), url.path()), parts, "{text}");
        }
        let proxy = GitUrl::of_server("me:secret@proxy.example:3128");
        assert_eq!((proxy.host(), proxy.port()), ("proxy.example", Some("3128")));
    }

    #[test]
    fn url_is_shown_without_credentials() {
        for (url, shown, is_refused) in [
            ("https://token@git.example/a.git", "https://git.example/a.git", false),
            ("https://u:p@x@git.example/a@b.git", "https://git.example/a@b.git", false),
            ("https://git.example:8443/a@b.git", "https://git.example:8443/a@b.git", false),
            ("https://git.example/a@b/c.git", "https://git.example/a@b/c.git", false),
            ("ssh://git@[fd99::1]:22/a.git", "ssh://git@[fd99::1]:22/a.git", false),
            ("git@git.example:a@b/c.git", "git@git.example:a@b/c.git", false),
            ("/srv/a:x@b/c.git", "/srv/a:x@b/c.git", false),
            ("https://git.example/a?token=T", "https://git.example/a?", false),
            ("ssh://git:pw@git.example/a.git", "ssh://git.example/a.git", true),
            ("https://bot:PASS/WORD@git.example/a.git", "https://git.example/a.git", true),
            ("https://bot:123/WORD@git.example/a.git", "https://git.example/a.git", true),
            ("https://bot:P@SS/WORD@git.example/a.git", "https://git.example/a.git", true),
            ("https://TO/KEN@git.example/a.git", "https://git.example/a.git", true),
            ("bot:PASS/WORD@git.example:a.git", "git.example:a.git", true),
            ("https:/bot:PASS@git.example/a.git", "git.example/a.git", true),
        ] {
            assert_eq!(
                (GitUrl::new(url).to_string().as_str(), GitUrl::new(url).exposes_password()),
                (shown, is_refused),
                "{url}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_can_be_shown(text in "(://|ssh|https|[@:/ \\[\\]éa2]){0,16}") {
            proptest::prop_assert!(GitUrl::new(&text).to_string().len() <= text.len());
        }

        #[test]
        fn password_is_never_shown(scheme in "(https://|ssh://)?", signs in "[@:/\\[\\]a2]{0,6}") {
            let text = format!("{scheme}bot:SECRET{signs}SECRET@git.example/vips.git");
            proptest::prop_assert!(!GitUrl::new(&text).to_string().contains("SECRET"));
        }
    }
}
