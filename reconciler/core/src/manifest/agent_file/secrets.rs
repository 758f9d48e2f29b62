//! Passwords and tokens in URLs of the node configuration, and how they stay out of every message.
//!
//! In: a URL, or the text of the file. Out: the same without user and password. Not here: handing a
//! password to git (`agent`).

use std::ops::Range;

use super::super::diagnostic::Diagnostic;

/// Pieces of a password from this length on are removed from messages. Shorter ones are also parts
/// of words.
const SHORTEST: usize = 3;

/// A URL without user and password, for logs, status and messages: there may be a token.
pub fn without_credentials(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    let end = if hides_password(url) { rest.len() } else { rest.find('/').unwrap_or(rest.len()) };
    match rest[..end].rfind('@') {
        // The user of ssh is no secret, but a password is.
        Some(_)
            if matches!(scheme, "ssh://" | "")
                && rest.split('@').next().is_some_and(|it| !it.contains(':')) =>
        {
            url.to_owned()
        }
        Some(at) => format!("{scheme}{}", &rest[at + 1..]),
        None => url.to_owned(),
    }
}

/// Whether git would take a password in the URL for something else, such as a port and a path, and
/// so pass it on in its arguments.
pub(super) fn hides_password(url: &str) -> bool {
    let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
    if scheme == "file" || url.starts_with('/') {
        return false;
    }
    let Some((before, after)) = rest.rsplit_once('@') else {
        return false;
    };
    let authority = before.split('/').next().unwrap_or(before);
    if scheme.is_empty() {
        return !authority.starts_with('[')
            && authority.split('@').next().is_some_and(|user| user.contains(':'))
            && after.contains([':', '/']);
    }
    if authority.len() == before.len() {
        return scheme == "ssh" && before.contains(':');
    }
    // The last `@` follows a `/`. It is part of the path only if what precedes it reads as a
    // server.
    let place = authority.rsplit('@').next().unwrap_or(authority);
    let port = place.rsplit(']').next().unwrap_or(place).split_once(':');
    let is_server = port.is_none_or(|(_, port)| port.parse::<u16>().is_ok());
    let may_be_user = authority.contains(':') || !authority.contains('.');
    !is_server || may_be_user && after.contains('/')
}

/// The place of user and password in a line of the file, which need not be valid YAML.
fn credentials_in(line: &str, from: usize) -> Option<Range<usize>> {
    let after = |mark: &str| line[from..].find(mark).map(|at| from + at + mark.len());
    let start = ["url:", "proxy:", "://"].into_iter().filter_map(after).min()?;
    let start = line.len() - line[start..].trim_start_matches([' ', '\t', '"', '\'']).len();
    let word = line[start..].split_whitespace().next().unwrap_or_default();
    let scheme = word
        .find("://")
        .filter(|at| !word[..*at].contains(['@', ':']))
        .map_or(0, |at| at + "://".len());
    // A password may contain a space.
    let has_password = word[scheme..].split('/').next().and_then(|it| it.split_once(':'));
    let has_password =
        scheme > 0 && has_password.is_some_and(|(_, port)| port.parse::<u16>().is_err());
    let at_sign = match word.rfind('@') {
        None if has_password => line[start..].find('@'),
        found => found,
    };
    let end = at_sign.unwrap_or(scheme).max(scheme);
    let is_ssh_user =
        !line[..start + scheme].ends_with("://") || line[..start + scheme].ends_with("ssh://");
    let found = start + scheme..start + end;
    Some(if is_ssh_user && !line[found.clone()].contains(':') {
        found.end..found.end
    } else {
        found
    })
}

fn all_credentials(line: &str) -> impl Iterator<Item = Range<usize>> {
    std::iter::successors(credentials_in(line, 0), |last| credentials_in(line, last.end))
}

/// The file with a `*` for each character of a user and a password, so that lines and columns stay.
pub fn masked(text: &str) -> String {
    let mut masked = String::new();
    for line in text.split_inclusive('\n') {
        let hidden: Vec<Range<usize>> = all_credentials(line).collect();
        for (at, sign) in line.char_indices() {
            let is_hidden = hidden.iter().any(|range| range.contains(&at));
            masked.push(if is_hidden { '*' } else { sign });
        }
    }
    masked
}

/// Removes the passwords of a file from the problems with it. YAML may have split one into a value
/// and keys, which messages quote.
pub(super) fn remove_from(diagnostics: &mut [Diagnostic], text: &str) {
    let secrets = text.lines().flat_map(|line| all_credentials(line).map(|range| &line[range]));
    let pieces: Vec<&str> =
        secrets.flat_map(|secret| secret.split(|sign: char| !sign.is_alphanumeric())).collect();
    for diagnostic in diagnostics {
        // Only the odd parts are quotations.
        let mut parts: Vec<String> = diagnostic.message.split('`').map(str::to_owned).collect();
        for part in parts.iter_mut().skip(1).step_by(2) {
            if part.contains(['@', '…']) || part.contains("://") || pieces.contains(&part.as_str())
            {
                *part = without_pieces(part, &pieces);
            }
        }
        diagnostic.message = parts.join("`");
    }
}

/// A quotation with `***` for each piece of a password, also for a piece that `…` cuts short.
fn without_pieces(quotation: &str, pieces: &[&str]) -> String {
    let mut cleaned = String::new();
    for part in quotation.split_inclusive(|sign: char| !sign.is_alphanumeric()) {
        let word = part.trim_end_matches(|sign: char| !sign.is_alphanumeric());
        let separator = &part[word.len()..];
        let is_piece = !word.is_empty() && pieces.contains(&word);
        let is_cut_piece = separator == "…"
            && word.len() >= SHORTEST
            && pieces.iter().any(|piece| piece.starts_with(word));
        cleaned += if is_piece || is_cut_piece { "***" } else { word };
        cleaned += separator;
    }
    cleaned
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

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
            ("ssh://git:pw@git.example/a.git", "ssh://git.example/a.git", true),
            ("https://bot:PASS/WORD@git.example/a.git", "https://git.example/a.git", true),
            ("https://bot:123/WORD@git.example/a.git", "https://git.example/a.git", true),
            ("https://bot:P@SS/WORD@git.example/a.git", "https://git.example/a.git", true),
            ("https://TO/KEN@git.example/a.git", "https://git.example/a.git", true),
            ("bot:PASS/WORD@git.example:a.git", "git.example:a.git", true),
            ("https:/bot:PASS@git.example/a.git", "git.example/a.git", true),
        ] {
            assert_eq!(
                (without_credentials(url).as_str(), hides_password(url)),
                (shown, is_refused),
                "{url}"
            );
        }
    }

    #[test]
    fn mask_covers_only_credentials() {
        let line = "{url: \"https://é:a b@h/v\", proxy: http://u:p@p:1, author: {email: me@example.org}}\n";
        assert_eq!(
            masked(line),
            "{url: \"https://*****@h/v\", proxy: http://***@p:1, author: {email: me@example.org}}\n"
        );
        let plain = "url: ssh://git@h:22/v\nurl: git@h:v\n{url: \"https://h:8443/v\", email: a@b}";
        assert_eq!(masked(plain), plain);
    }

    proptest! {
        #[test]
        fn mask_keeps_all_columns(text in "(url:|://|ssh|[@:/ \"é\n]|[a-c]){0,24}") {
            prop_assert_eq!(masked(&text).chars().count(), text.chars().count());
            without_credentials(&text);
        }
    }
}
