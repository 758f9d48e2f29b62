//! Makes the lab's git server slow or refusing, and reads its log.

use std::fs;
use std::io;

use rendezvip_agent::disk::draft::Draft;
use rendezvip_lab::repository::{Repository, STATUS};
use rendezvip_status::message::events_of;

/// The server of a lab's repository.
pub trait Server {
    /// From now on the server runs these shell commands before it takes a push of a node, and
    /// refuses the push if they fail.
    fn before_each_push(&self, commands: &str) -> io::Result<()>;

    /// The events in the messages of the status branch, those of the oldest commit first.
    fn events(&self) -> Vec<String>;
}

impl Server for Repository {
    fn before_each_push(&self, commands: &str) -> io::Result<()> {
        let hooks = self.bare().join("hooks");
        fs::create_dir_all(&hooks)?;
        let script = format!("#!/bin/sh\n{commands}\n");
        Draft::new(&hooks.join("pre-receive"), 0o755, script.as_bytes())?.commit()?;
        // The server of a local path inherits the daemon's configuration, which switches hooks off.
        git2::Config::open(&self.bare().join("config"))
            .and_then(|mut config| config.set_str("core.hooksPath", "hooks"))
            .map_err(io::Error::other)
    }

    fn events(&self) -> Vec<String> {
        let messages = self.messages(STATUS);
        messages.iter().rev().flat_map(|message| events_of(message)).map(str::to_owned).collect()
    }
}
