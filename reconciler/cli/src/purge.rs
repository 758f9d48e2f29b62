//! `rendezvip purge`: cleans a host whose daemon has stopped for good.

use std::path::PathBuf;

use clap::Args;

use super::control;
use super::exit::Exit;
use super::node_client::node_file;
use super::terminal;
use rendezvip_agent::host::purge::purge;
use rendezvip_core::manifest::agent_file::DEFAULT_PATH;

/// Remove the addresses, the fence and the vote of a stopped node
///
/// A stopped daemon leaves VIPs with open connections on the host, behind a fence that also
/// silences other programs. This command removes the addresses first, and then the fence. Their
/// connections end. The node forgets its cluster and its history, and would return as a new node.
#[derive(Debug, Args)]
pub struct Purge {
    /// The node configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    config: PathBuf,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
pub fn run(args: &Purge) -> Exit {
    if !args.yes {
        eprintln!("This ends the connections to VIPs on this host, and deletes the node's vote.");
        if !control::is_confirmed() {
            return terminal::fail(&control::CANCELLED);
        }
    }
    match node_file(&args.config).and_then(|file| purge(&file)) {
        Ok(()) => {
            println!("purged: this host has no VIP, no fence and no vote");
            Exit::Fine
        }
        Err(error) => terminal::fail(&error),
    }
}
