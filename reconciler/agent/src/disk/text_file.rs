//! Reads a text file that a user may have saved with any editor.

use std::path::Path;
use std::{fs, io};

use rendezvip_types::text;

/// Like [`fs::read_to_string`], for all encodings of [`text`].
pub fn read(path: impl AsRef<Path>) -> io::Result<String> {
    match text::strict(&fs::read(path)?) {
        Ok(text) => Ok(text.into_owned()),
        Err(why) => Err(io::Error::new(io::ErrorKind::InvalidData, format!("it {why}"))),
    }
}
