//! The connection to the daemon, on standard input and output.

use std::io;

use serde::de::DeserializeOwned;

use rendezvip_agent::kubernetes::protocol::{self, Update};

/// Waits for the next message. Ends the process if the daemon is gone.
pub(crate) fn receive<T: DeserializeOwned>() -> T {
    let mut line = String::new();
    let _ = io::stdin().read_line(&mut line);
    serde_json::from_str(&line).unwrap_or_else(|_| std::process::exit(0))
}

/// Sends an update. Ends the process if the daemon is gone.
pub(crate) fn send(update: &Update) {
    if protocol::write(io::stdout().lock(), update).is_err() {
        std::process::exit(0);
    }
}

/// Sends one kind of update, but only when it changes.
#[derive(Default)]
pub(crate) struct OnChange(Option<Update>);

impl OnChange {
    pub(crate) fn send(&mut self, update: Update) {
        if self.0.as_ref() != Some(&update) {
            send(&update);
            self.0 = Some(update);
        }
    }
}
