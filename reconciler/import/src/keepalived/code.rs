//! Reads the scripts that a command of keepalived.conf runs.

use std::path::Path;

use super::files::{self, Files};

/// A command, followed by its scripts.
pub(crate) struct Code {
    pub text: String,
    /// Whether a script is neither beside the configuration nor on this machine.
    pub is_incomplete: bool,
}

impl Code {
    /// `configuration` is the path of the file that has the command.
    pub(crate) fn read(files: &dyn Files, command: &str, configuration: &str) -> Self {
        let home = Path::new(configuration).parent().unwrap_or(Path::new(""));
        let mut code = Self { text: command.to_owned(), is_incomplete: false };
        let arguments = command.split_whitespace().enumerate();
        for (_, path) in arguments.filter(|(index, word)| is_own_script(word, *index == 0)) {
            let mut copies = files::beside(files, home, Path::new(path));
            copies.push(path.into());
            match files.read(&copies[0]) {
                Ok(script) => code.text += &format!("\n{script}"),
                Err(_) => code.is_incomplete = true,
            }
        }
        code
    }
}

/// Whether a word of a command names a script that somebody wrote for this host.
fn is_own_script(word: &str, is_program: bool) -> bool {
    let is_packaged =
        ["/bin/", "/sbin/", "/usr/bin/", "/usr/sbin/"].iter().any(|it| word.starts_with(it));
    word.starts_with('/') && (word.ends_with(".sh") || (is_program && !is_packaged))
}
