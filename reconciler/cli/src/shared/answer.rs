//! The one-line result of commands that change a node or wait for it, as text or JSON.

use serde::Serialize;

use crate::shared::args::Format;
use crate::shared::exit::Exit;
use crate::terminal;
use rendezvip_types::failure::Failure;

#[derive(Serialize)]
struct JsonAnswer<'a> {
    ok: bool,
    message: &'a str,
}

/// Prints the line that a command ends with.
pub(crate) fn print(format: Format, ok: bool, message: &str) {
    match format {
        Format::Human => terminal::print(&format!("{message}\n")),
        Format::Json => {
            let line = serde_json::to_string(&JsonAnswer { ok, message }).unwrap_or_default();
            terminal::print(&format!("{line}\n"));
        }
    }
}

/// Prints a failure to stderr, and with `--format json` to stdout too, where programs read it.
pub(crate) fn fail(format: Format, failure: &Failure) -> Exit {
    if matches!(format, Format::Json) {
        print(format, false, &failure.message);
    }
    terminal::fail(failure)
}
