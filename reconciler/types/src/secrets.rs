//! Finds passwords and tokens in text that this program did not write, such as the output of git or
//! a broken node configuration.
//!
//! A password may contain any character, so the end of a URL's credentials is often unclear. In
//! doubt, this module hides too much.

use std::ops::Range;

/// A shorter secret is part of too many harmless words.
const SHORTEST_KNOWN: usize = 4;

/// A URL without a scheme can follow these keys, and the quotation mark of git and curl.
const BEFORE_BARE_URL: [&str; 3] = ["url:", "proxy:", "'"];

/// The text with `***` for the credentials and the query of each URL, and for each known secret.
pub fn redacted(text: &str, known: &[String]) -> String {
    let mut hidden = in_urls(text);
    for secret in known.iter().filter(|secret| secret.len() >= SHORTEST_KNOWN) {
        hidden.extend(text.match_indices(secret.as_str()).map(|(at, _)| at..at + secret.len()));
    }
    hidden.sort_by_key(|range| range.start);
    let mut shown = String::new();
    let mut copied = 0;
    for range in hidden {
        if range.start > copied || shown.is_empty() {
            shown += &text[copied..range.start];
            shown += "***";
        }
        copied = copied.max(range.end);
    }
    shown + &text[copied..]
}

/// The places of credentials and queries. They may overlap, and none spans two lines.
pub fn in_urls(text: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut line_end = 0;
    for line in text.split_inclusive(['\n', '\r']) {
        line_end += line.len();
        for (scheme, rest) in urls(line) {
            let start = line_end - rest.len();
            found.extend(length_of_credentials(scheme, rest).map(|length| start..start + length));
            found.extend(query(scheme, rest).map(|it| start + it.start..start + it.end));
        }
    }
    found.retain(|range| !range.is_empty());
    found
}

/// Splits a URL into its scheme with `://`, which may be missing, and the rest.
pub fn split_scheme(url: &str) -> (&str, &str) {
    let after_name = url.trim_start_matches(is_in_scheme);
    let rest = after_name.strip_prefix("://").unwrap_or(url);
    url.split_at(url.len() - rest.len())
}

fn is_in_scheme(sign: char) -> bool {
    sign.is_ascii_alphanumeric() || "+-.".contains(sign)
}

/// Each possible URL of a line: the name of its scheme, and the remainder of the line.
fn urls(line: &str) -> Vec<(&str, &str)> {
    let mut urls = Vec::new();
    for (at, mark) in line.match_indices("://") {
        let start = line[..at].trim_end_matches(is_in_scheme).len();
        urls.push((&line[start..at], &line[at + mark.len()..]));
    }
    for (at, mark) in BEFORE_BARE_URL.iter().flat_map(|mark| line.match_indices(mark)) {
        let mut url = &line[at + mark.len()..];
        if mark.ends_with(':') {
            url = url.trim_start_matches([' ', '\t', '"']);
        }
        if split_scheme(url).0.is_empty() && !url.starts_with(':') {
            urls.push(("", url));
        }
    }
    urls
}

/// The length of `user:password` or of a token at the start of `rest`.
fn length_of_credentials(scheme: &str, rest: &str) -> Option<usize> {
    // A lone name is a user in ssh, whose short form has no scheme. Elsewhere it may be a token.
    let may_be_ssh = matches!(scheme, "" | "ssh");
    let ends_user =
        |sign: char| sign.is_whitespace() || ":/['\"".contains(sign) || (may_be_ssh && sign == '@');
    let Some(after_colon) = rest[rest.find(ends_user).unwrap_or(0)..].strip_prefix(':') else {
        let at_sign = first_word(rest).rfind('@')?;
        return (!may_be_ssh || rest[..at_sign].contains(':')).then_some(at_sign);
    };
    if let Some(at_sign) = rest.rfind('@') {
        return Some(at_sign);
    }
    // Without a port after the colon, the URL was cut short inside its password.
    let after_port = after_colon.trim_start_matches(|sign: char| sign.is_ascii_digit());
    let is_cut = !scheme.is_empty() && after_port.starts_with(char::is_alphabetic);
    is_cut.then(|| rest.trim_end().len())
}

/// The place of the query in `rest`. Forges and health checks take tokens there.
fn query(scheme: &str, rest: &str) -> Option<Range<usize>> {
    if !scheme.starts_with("http") {
        return None;
    }
    let url = first_word(rest).trim_end_matches(['\'', '"', ':', ',', ']', '}']);
    Some(url.find('?')? + 1..url.len())
}

fn first_word(text: &str) -> &str {
    text.split(char::is_whitespace).next().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn only_secrets_are_hidden() {
        for (text, shown) in [
            (
                "Invalid proxy URL 'http://bot:a/b@p:1': no",
                "Invalid proxy URL 'http://***@p:1': no",
            ),
            ("Password for 'https://to/ken@h': no", "Password for 'https://***@h': no"),
            ("access 'https://h/v?token=x': 403", "access 'https://h/v?***': 403"),
            ("cut https://bot:pass wo\nnext", "cut https://***\nnext"),
            ("known-token and known-token!", "*** and ***!"),
        ] {
            assert_eq!(redacted(text, &["known-token".to_owned(), "no".to_owned()]), shown);
        }
        for harmless in [
            "git@h: Permission denied (publickey).",
            "fatal: 'ssh://git@h:22/v' isn't there: ask ops@example.org",
            "unable to access 'https://h/v/': ask ops@example.org",
            "unable to access 'https://[fd99::1]:8443/v/': Failed to connect to h port 8443",
            "!\t1234:refs/heads/main\t[remote rejected] (ask ops@example.org)",
        ] {
            assert_eq!(redacted(harmless, &[]), harmless);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(2000) })]

        #[test]
        fn no_password_shows(
            before in "(fatal: |remote: see https://h:1/a or |it's )?",
            url in "'bot|(https?|socks5h|ssh)://bot|https://(me@example\\.org)?",
            password in "(X|7|%2F|://|[ -/:-@\\[-`{-~é\t]){1,12}",
            after in "(/v\\.git)?('|': ask ops@example\\.org|\r\n)?",
        ) {
            let shown = redacted(&format!("{before}{url}:{password}@host:3128{after}"), &[]);
            let public = format!("{before}{url}\0@host:3128{after}");
            prop_assert!(shown.split("***").all(|part| public.contains(part)), "{shown}");
        }

        #[test]
        fn any_text_can_be_filtered(text in "(url:|://|http|ssh|[@:/?' é\n]|[a-c1]){0,24}") {
            prop_assert_eq!(redacted(&text, &["é:/a".to_owned()]).lines().count(), text.lines().count());
        }
    }
}
