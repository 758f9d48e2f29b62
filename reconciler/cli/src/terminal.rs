//! Writing to stdout and stderr: colour, foreign text, closed pipes, full disks.
//!
//! All output passes [`disarmed`], so no command can forget to. Only [`Own`] makes an escape
//! sequence or a command of GitHub Actions.

use std::fmt::{self, Display, Write as _};
use std::io::{IsTerminal as _, Write as _};
use std::sync::LazyLock;

use crate::shared::exit::Exit;
use rendezvip_manifest::diagnostic::is_unprintable;
use rendezvip_types::failure::Failure;

macro_rules! print {
    ($($format:tt)*) => { $crate::terminal::print(&format!($($format)*)) };
}

#[allow(unused_macros, reason = "a later use must not reach the macro of the standard library")]
macro_rules! println {
    () => { $crate::terminal::print("\n") };
    ($($format:tt)*) => { $crate::terminal::print(&(format!($($format)*) + "\n")) };
}

macro_rules! eprint {
    ($($format:tt)*) => { $crate::terminal::print_error(&format!($($format)*)) };
}

macro_rules! eprintln {
    () => { $crate::terminal::print_error("\n") };
    ($($format:tt)*) => { $crate::terminal::print_error(&(format!($($format)*) + "\n")) };
}

/// Starts each [`Own`]. Foreign text cannot guess it. With its last letter, it is a control
/// sequence, to which tables give no width.
static MARK: LazyLock<String> =
    LazyLock::new(|| format!("\u{1b}[{}", getrandom::u64().unwrap_or_default()));

/// A sequence with an effect that this program intends.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Own {
    /// ESC, for a terminal.
    Escape,
    /// The `::` that starts a command of GitHub Actions.
    Command,
}

impl Display for Own {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Escape => write!(f, "{}y\u{1b}", *MARK),
            Self::Command => write!(f, "{}z", *MARK),
        }
    }
}

/// The text with `\u` and a number for each character that would control a terminal or a CI job. In
/// JSON that is the same text.
fn disarmed(text: &str) -> String {
    let own = [(Own::Escape.to_string(), "\u{1b}"), (Own::Command.to_string(), "::")];
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    let mut begins_line = true;
    loop {
        if !begins_line {
            let is_plain = |byte: u8| matches!(byte, b' '..=b'~') && byte != b'#';
            let plain = rest.bytes().position(|byte| !is_plain(byte)).unwrap_or(rest.len());
            out += &rest[..plain];
            rest = &rest[plain..];
        }
        let Some(sign) = rest.chars().next() else { return out };
        if sign == '\u{1b}'
            && let Some((mark, meant)) = own.iter().find(|(mark, _)| rest.starts_with(mark))
        {
            out += meant;
            rest = &rest[mark.len()..];
            begins_line = false;
            continue;
        }
        let is_command = match sign {
            ':' => begins_line && rest.starts_with("::"),
            // The older form of a command counts anywhere in a line.
            '#' => rest.starts_with("##["),
            _ => false,
        };
        if is_command || is_unprintable(sign) && !matches!(sign, '\n' | '\t') {
            let _ = write!(out, "\\u{:04x}", u32::from(sign));
        } else {
            out.push(sign);
        }
        begins_line = sign == '\n' || begins_line && sign.is_whitespace();
        rest = &rest[sign.len_utf8()..];
    }
}

/// Whether to colour stdout: it is a terminal, and `NO_COLOR` is unset or empty (no-color.org).
pub(crate) fn colour() -> bool {
    let set = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    std::io::stdout().is_terminal()
        && set("NO_COLOR").is_none()
        && set("TERM").is_none_or(|term| term != "dumb")
}

/// Writes to stdout. False if the reader has closed the pipe, as `| head` does; an error on a full
/// disk.
pub(crate) fn write(text: &str) -> Result<bool, Failure> {
    let mut out = std::io::stdout().lock();
    match out.write_all(disarmed(text).as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => {
            let message = format!("cannot write the result: {error}");
            Err(Failure::new("RV0661", message, "free some disk space, or write it elsewhere"))
        }
    }
}

/// Writes to stdout and ends the process where that fails. False if the reader has closed the pipe.
pub(crate) fn write_or_exit(text: &str) -> bool {
    write(text).unwrap_or_else(|failure| {
        eprintln!("{failure}");
        std::process::exit(1);
    })
}

/// Prints the last output of a command; a closed pipe is no error.
pub(crate) fn print(text: &str) {
    write_or_exit(text);
}

/// Writes to stderr. Nobody is left to tell if that fails.
pub(crate) fn print_error(text: &str) {
    let _ = std::io::stderr().write_all(disarmed(text).as_bytes());
}

/// Prints an error to stderr and returns the exit code for it.
pub(crate) fn fail(error: &impl Display) -> Exit {
    eprintln!("{error}");
    Exit::Bad
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::paint::Paint;

    #[test]
    fn only_own_sequences_pass() {
        assert_eq!(
            disarmed(&Paint(true).bad("\u{1b}[0m\r\u{202e}")),
            "\u{1b}[31m\\u001b[0m\\u000d\\u202e\u{1b}[0m"
        );
        assert_eq!(
            disarmed(&format!("{}error::a\n ::error::fd99::1", Own::Command)),
            "::error::a\n \\u003a:error::fd99::1"
        );
    }
}
