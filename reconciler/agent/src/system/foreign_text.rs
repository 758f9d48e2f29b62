//! The filter for the messages of other programs. They quote URLs, proxies and arguments, and end
//! up in the log, the status and commits.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::secrets::{redacted, split_scheme};

/// The environment variables that name a proxy, perhaps with a password.
pub const PROXY_VARIABLES: [&str; 4] = ["https_proxy", "http_proxy", "HTTPS_PROXY", "HTTP_PROXY"];

/// Characters that need an escape in credentials. `%` may begin one already.
const RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'%').remove(b':').remove(b'-').remove(b'.').remove(b'_');

/// Maximum number of characters that are quoted from a git server.
const MAX_QUOTE: usize = 300;

/// A program's message without the credentials of URLs and proxies, and without these secrets.
pub fn filtered(printed: &[u8], secrets: &[String]) -> String {
    let mut known = secrets.to_vec();
    for proxy in PROXY_VARIABLES.into_iter().filter_map(|name| std::env::var(name).ok()) {
        if let Some((credentials, _)) = split_scheme(&proxy).1.rsplit_once('@') {
            let password = password_of(credentials);
            known.push(password.to_owned());
            known.push(percent_decode_str(password).decode_utf8_lossy().into_owned());
        }
    }
    redacted(&String::from_utf8_lossy(printed), &known)
}

/// A server's own words in the [`filtered`] output of git, in one line. Banners, progress and
/// commit hashes are left out, so that each attempt gives the same text.
pub fn server_message(printed: &str) -> Option<String> {
    let is_hash = |word: &str| word.len() == 40 && word.bytes().all(|it| it.is_ascii_hexdigit());
    let mut words = Vec::new();
    for line in printed.split(['\n', '\r']).filter_map(|line| line.strip_prefix("remote:")) {
        let line = line.trim().trim_start_matches("error:");
        if line.contains(char::is_alphanumeric) && !is_progress(line) {
            words.extend(line.split_whitespace().filter(|word| !is_hash(word)));
        }
    }
    let mut text = words.join(" ");
    if let Some((end, _)) = text.char_indices().nth(MAX_QUOTE) {
        text.replace_range(end.., "…");
    }
    (!text.is_empty()).then(|| printable(text.trim_end_matches('.')).into_owned())
}

/// `Resolving deltas: 100% (1/1), done.`
fn is_progress(line: &str) -> bool {
    ["% (", ", done.", " objects: ", " (delta "].iter().any(|mark| line.contains(mark))
}

/// The secret part of `user:password` or of a token.
pub(crate) fn password_of(credentials: &str) -> &str {
    credentials.split_once(':').map_or(credentials, |(_, password)| password)
}

/// The address of a proxy with percent-encoded credentials. git would take parts of a password with
/// `/`, `#` or `@` for a host or a path, and print them where no filter can recognise them.
pub(crate) fn with_encoded_credentials(proxy: &str) -> String {
    let (scheme, rest) = split_scheme(proxy);
    let Some((credentials, server)) = rest.rsplit_once('@') else { return proxy.to_owned() };
    format!("{scheme}{}@{server}", utf8_percent_encode(credentials, RESERVED))
}
