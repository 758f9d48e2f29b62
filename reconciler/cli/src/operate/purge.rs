//! `rendezvip purge`: cleans a host whose daemon has stopped for good.

use std::path::PathBuf;

use clap::Args;

use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::node_file;
use crate::terminal;
use crate::workstation::init::here::removal::Removal;
use rendezvip_agent::host::lifecycle::purge::{clear_host, purge};
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_manifest::agent_file::DEFAULT_PATH;

/// Remove the addresses, the fence and the vote of a stopped node
///
/// A stopped daemon leaves VIPs with open connections on the host, behind a fence that also
/// silences other programs. This command removes the addresses first, and then the fence. Their
/// connections end. The node forgets its cluster and its history, and would return as a new node.
#[derive(Debug, Args)]
pub(crate) struct Purge {
    /// The node configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    config: PathBuf,
    /// Stop the node first. Also delete its configuration, keys, manifests.yaml and state, and the
    /// units that `init` installed
    #[arg(long, conflicts_with = "config")]
    all: bool,
    /// Keep the vote and the history, so that the node can return as it was
    #[arg(long, conflicts_with = "all")]
    keep_state: bool,
    /// Skip the confirmation
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
pub(crate) fn run(args: &Purge) -> Exit {
    if args.all {
        return match Removal::prepare() {
            Ok(removal) => confirmed(args, &removal.warning(), || removal.run()),
            Err(error) => terminal::fail(&error),
        };
    }
    if args.keep_state {
        return confirmed(args, "This ends the connections to VIPs on this host.", || {
            clear_host(&node_file(&args.config)?)?;
            Ok("purged: this host has no VIP and no fence\n".to_owned())
        });
    }
    let warning = "This ends the connections to VIPs on this host, and deletes the node's vote.";
    confirmed(args, warning, || {
        purge(&node_file(&args.config)?)?;
        Ok("purged: this host has no VIP, no fence and no vote\n".to_owned())
    })
}

/// Does the work once the operator has agreed, and prints its result.
fn confirmed(
    args: &Purge,
    warning: &str,
    work: impl FnOnce() -> Result<String, CannotRun>,
) -> Exit {
    if !args.yes {
        eprintln!("{warning}");
        if !control::is_confirmed() {
            return terminal::fail(&control::CANCELLED);
        }
    }
    match work() {
        Ok(text) => {
            terminal::print(&text);
            Exit::Fine
        }
        Err(error) => terminal::fail(&error),
    }
}
