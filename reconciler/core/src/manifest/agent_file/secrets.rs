//! Keeps the passwords in the text of a node configuration out of every message. The text need not
//! be valid YAML, so this file looks for anything that resembles a URL.

use std::ops::Range;

use super::super::diagnostic::Diagnostic;

/// A message may shorten a quotation with `…`. The word before that counts as the start of a
/// password from this length on, because shorter ones begin many harmless words too.
const SHORTEST_CUT_PIECE: usize = 3;

/// The places of `user:password` or a token in a line.
fn credentials_in(line: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut searched = 0;
    while let Some(start) = next_authority(line, searched) {
        searched = start;
        let Some(length) = length_of_credentials(&line[start..]) else { continue };
        searched += length;
        // A lone name is a token in HTTP. In ssh, whose short form has no scheme, it is a user.
        let may_be_ssh = line[..start].ends_with("ssh://") || !line[..start].ends_with("://");
        if !may_be_ssh || line[start..searched].contains(':') {
            found.push(start..searched);
        }
    }
    found
}

/// Finds the next URL in `line[from..]`. Returns the position after its scheme, or its start if it
/// has none.
fn next_authority(line: &str, from: usize) -> Option<usize> {
    let end_of = |mark: &str| line[from..].find(mark).map(|at| from + at + mark.len());
    let after_mark = ["url:", "proxy:", "://"].into_iter().filter_map(end_of).min()?;
    let url = line[after_mark..].trim_start_matches([' ', '\t', '"', '\'']);
    let authority = match url.split_once("://") {
        Some((scheme, rest)) if !scheme.contains(['@', ':', ' ', '\t']) => rest,
        _ => url,
    };
    Some(line.len() - authority.len())
}

/// The position of the `@` that ends the credentials. `rest` is a URL without its scheme, and the
/// remainder of its line.
fn length_of_credentials(rest: &str) -> Option<usize> {
    let mut words = rest.split_inclusive(char::is_whitespace);
    let first_word = words.next()?;
    let Some((_, after_colon)) = first_word.split_once(':') else { return first_word.rfind('@') };

    // The colon may begin a password with spaces. So the URL extends to the next key or comment.
    let is_key_or_comment = |word: &str| word.trim_end().ends_with(':') || word.starts_with('#');
    let more: usize = words.take_while(|word| !is_key_or_comment(word)).map(str::len).sum();
    if let Some(at_sign) = rest[..first_word.len() + more].rfind('@') {
        return Some(at_sign);
    }

    // Unless the colon begins a port, even that key or comment may be part of a password.
    let port = after_colon.split('/').next()?.trim_end();
    if port.parse::<u16>().is_ok() { None } else { rest.find('@') }
}

/// The file with a `*` for each character of a user and a password, so that lines and columns stay.
pub fn masked(text: &str) -> String {
    let mut masked = String::new();
    for line in text.split_inclusive('\n') {
        let hidden = credentials_in(line);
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
    let mut pieces: Vec<&str> = Vec::new();
    for line in text.lines() {
        for credentials in credentials_in(line) {
            pieces.extend(line[credentials].split(|sign: char| !sign.is_alphanumeric()));
        }
    }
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
            && word.len() >= SHORTEST_CUT_PIECE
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
    fn mask_covers_only_credentials() {
        let line = "{url: \"https://é:a b@h/v\", proxy: http://u:p@p:1, author: {email: me@example.org}}\n";
        assert_eq!(
            masked(line),
            "{url: \"https://*****@h/v\", proxy: http://***@p:1, author: {email: me@example.org}}\n"
        );
        let plain = "url: ssh://git@h:22/v\nurl: git@h:v\n{url: \"https://h:8443/v\", email: a@b}";
        assert_eq!(masked(plain), plain);
    }

    #[test]
    fn address_in_a_comment_stays_visible() {
        let plain = "url: git@h:v  # ask ops@example.org\nproxy: http://p:3128  # or git@h:v\n";
        assert_eq!(masked(plain), plain);
    }

    proptest! {
        #[test]
        fn any_password_is_masked(
            key in "url: \"?(https://|ssh://)|proxy: (http://)?",
            password in "[X1][X1@/, ]{0,8}",
        ) {
            let shown = masked(&format!("{key}bot:{password}@host/path"));
            prop_assert!(!shown.contains(['X', '1']), "{shown}");
        }

        #[test]
        fn mask_keeps_all_columns(text in "(url:|://|ssh|[@:/ \"é\n]|[a-c]){0,24}") {
            prop_assert_eq!(masked(&text).chars().count(), text.chars().count());
        }
    }
}
