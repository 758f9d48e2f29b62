//! Converts the files with allowed keys into the form that `ssh-keygen` and `gpgv` read.
//!
//! In: an allowed signers file or a keyring from an administrator. Out: the same keys in a form
//! that the two programs accept. Not here: checking signatures (`signature`).
//!
//! `ssh-keygen` requires quotes around the value of each option, and reads times in the local time
//! zone. Earlier versions accepted files without quotes and with a `Z` after times. `gpgv` reads no
//! armoured files, which is the usual form of exported keys.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rendezvip_types::text;

/// An RSA key of 2048 bits has 372 characters in base64. Shorter keys are no longer trusted (NIST
/// SP 800-131A).
const SHORTEST_RSA: usize = 372;

/// Rewrites an allowed signers file line by line. An invalid line is an error, because its author
/// expects it to have an effect.
pub(crate) fn allowed_signers(text: &str) -> Result<String, String> {
    let lines = (1..).zip(text.lines()).map(|(number, line)| {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            return Ok("#\n".to_owned());
        }
        allowed(line).ok_or_else(|| {
            format!("line {number}: expected principals, options if any, a key type and a key (ssh-keygen(1), ALLOWED SIGNERS)")
        })
    });
    lines.collect()
}

fn allowed(line: &str) -> Option<String> {
    let words: Vec<&str> =
        split(line, char::is_whitespace).into_iter().filter(|word| !word.is_empty()).collect();
    let is_type = |word: &&str| {
        word.starts_with("ssh-") || word.starts_with("ecdsa-sha2-") || word.starts_with("sk-")
    };
    let at = words.iter().skip(1).position(is_type)? + 1;
    let kind = words[at];
    let key = words.get(at + 1)?;
    if kind == "ssh-rsa" && key.len() < SHORTEST_RSA {
        return Some("#\n".to_owned());
    }
    let options = words[1..at]
        .iter()
        .flat_map(|words| split(words, |c| c == ','))
        .filter(|option| !option.is_empty());
    let options = options.map(option).collect::<Vec<_>>().join(",");
    let space = if options.is_empty() { "" } else { " " };
    Some(format!("{}{space}{options} {kind} {key}\n", words[0]))
}

fn option(option: &str) -> String {
    let Some((name, value)) = option.split_once('=') else { return option.to_owned() };
    let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).unwrap_or(value);
    let is_time = name.to_ascii_lowercase().starts_with("valid-");
    let value = if is_time { value.strip_suffix('Z').unwrap_or(value) } else { value };
    format!("{name}=\"{value}\"")
}

/// Splits the line, except within quotes.
fn split(text: &str, at: impl Fn(char) -> bool) -> Vec<&str> {
    let mut is_quoted = false;
    text.split(|c: char| {
        is_quoted ^= c == '"';
        !is_quoted && at(c)
    })
    .collect()
}

/// The packets of a keyring: those of all armoured blocks, or the unchanged file.
pub(crate) fn keyring(file: &[u8]) -> Result<Vec<u8>, String> {
    let text = &*text::strict(file).unwrap_or_default();
    let packets = if text.contains("-----BEGIN PGP ") {
        armoured(text).ok_or("it holds a block that is no public key, or a damaged one")?
    } else {
        file.to_vec()
    };
    // RFC 9580, section 4.2: the first packet is a public key. Its header has one of two formats.
    match packets.first() {
        Some(0x98..=0x9b | 0xc6) => Ok(packets),
        _ => Err("it holds no OpenPGP key".to_owned()),
    }
}

/// RFC 9580, section 6.2.
fn armoured(text: &str) -> Option<Vec<u8>> {
    let mut packets = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once("-----BEGIN PGP ") {
        let (body, after) = after
            .strip_prefix("PUBLIC KEY BLOCK-----")?
            .split_once("-----END PGP PUBLIC KEY BLOCK-----")?;
        // The headers end with an empty line. A line that begins with `=` is a checksum.
        let lines = body.lines().map(str::trim).skip(1).skip_while(|line| line.contains(": "));
        let digits: String = lines.filter(|line| !line.starts_with('=')).collect();
        packets.extend(BASE64_STANDARD.decode(digits).ok()?);
        rest = after;
    }
    Some(packets)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn options_get_their_quotes() {
        let key = "ssh-ed25519 AAAA";
        for (line, right) in [
            (format!("a@x {key} comment"), format!("a@x {key}\n")),
            (
                format!("a@x valid-before=20270101Z {key}"),
                format!("a@x valid-before=\"20270101\" {key}\n"),
            ),
            (
                format!(
                    "\"a@x,*@y\" namespaces=\"file,git*\",valid-after=\"20260101\" cert-authority {key}"
                ),
                format!(
                    "\"a@x,*@y\" namespaces=\"file,git*\",valid-after=\"20260101\",cert-authority {key}\n"
                ),
            ),
            ("a@x ssh-rsa AAAA".to_owned(), "#\n".to_owned()),
            (String::new(), String::new()),
        ] {
            assert_eq!(allowed_signers(&line), Ok(right), "{line}");
        }
    }

    #[test]
    fn wrong_line_is_named() {
        let error = allowed_signers("# x\nsomebody").unwrap_err();
        assert!(error.starts_with("line 2: expected principals"), "{error}");
    }

    #[test]
    fn keyring_may_be_armoured_or_not() {
        let armoured = include_bytes!("../../../../../tests/vectors/signatures/keyring.asc");
        let binary = include_bytes!("../../../../../tests/vectors/signatures/keyring.gpg");
        assert!(keyring(armoured).unwrap().len() > binary.len());
        assert_eq!(keyring(binary).unwrap(), binary);
        for wrong in [
            &include_bytes!("../../../../../tests/vectors/signatures/alice.asc")[..],
            b"",
            b"hello",
        ] {
            assert!(keyring(wrong).is_err());
        }
    }

    proptest! {
        #[test]
        fn no_text_panics(text in ".*", bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
            let _ = allowed_signers(&text);
            let _ = keyring(&bytes);
            let _ = keyring(format!("-----BEGIN PGP PUBLIC KEY BLOCK-----\n{text}\n-----END PGP PUBLIC KEY BLOCK-----").as_bytes());
        }
    }
}
