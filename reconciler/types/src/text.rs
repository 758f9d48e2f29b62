//! Turns the bytes of a user's file into text. A byte order mark tells UTF-16 from UTF-8, and is no
//! part of the text. Windows PowerShell writes UTF-16 at `>`.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// The text of a file.
pub struct Decoded<'a> {
    /// The text, with U+FFFD for each malformed sequence.
    pub text: Cow<'a, str>,
    /// The name of the encoding, if the file does not keep to it.
    pub broken_encoding: Option<&'static str>,
}

/// Decodes a file.
pub fn decode(bytes: &[u8]) -> Decoded<'_> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    Decoded { text, broken_encoding: is_malformed.then(|| encoding.name()) }
}

/// The text of a file, with U+FFFD for each malformed sequence.
pub fn lossy(bytes: &[u8]) -> Cow<'_, str> {
    decode(bytes).text
}

/// The text of a file. The error completes a sentence about the file.
pub fn strict(bytes: &[u8]) -> Result<Cow<'_, str>, String> {
    match decode(bytes) {
        Decoded { text, broken_encoding: None } => Ok(text),
        Decoded { broken_encoding: Some(encoding), .. } => Err(format!("is not {encoding}")),
    }
}

/// Whether a file begins with a byte order mark.
pub fn has_mark(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}
