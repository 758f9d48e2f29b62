//! `rendezvip drain`: moves this node's VIPs to other nodes.

use std::time::Duration;

use clap::Args;

use crate::operate::may_stop;
use crate::shared::answer;
use crate::shared::args::{Format, time_limit};
use crate::shared::control;
use crate::shared::exit::Exit;
use crate::shared::node_client::{NodeArgs, NodeClient, POLL_INTERVAL};
use crate::terminal;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_agent::system::clock;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::duration::written;
use rendezvip_types::failure::Failure;

/// Move this node's VIPs to other nodes, and accept none until `resume`
///
/// Clients notice nothing: another node takes over each VIP before this one releases it. A VIP that
/// no other node can own is released as well. The command warns if `may-stop` says no, and drains
/// nevertheless. A restart ends the drain. To drain another node, or across restarts, run
/// `rendezvip node drain` in a clone.
#[derive(Debug, Args)]
pub(crate) struct Drain {
    #[command(flatten)]
    node: NodeArgs,
    /// Return once this node holds no VIP
    #[arg(long)]
    wait: bool,
    /// With --wait: return once no connection to a VIP is open on this host either
    #[arg(long, requires = "wait")]
    connections: bool,
    /// Time limit for --wait
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time_limit, requires = "wait")]
    timeout: Duration,
    #[command(flatten)]
    reason: control::Reason,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub(crate) fn run(args: &Drain) -> Exit {
    // After the drain, the status no longer shows which VIPs were here.
    if let Some(warning) = may_stop::warning(&args.node) {
        eprintln!("{warning}");
    }
    let command = ControlCommand::Drain { reason: args.reason.text() };
    if !args.wait {
        return control::send(&args.node, &command, args.format);
    }
    let node = match args.node.client() {
        Ok(node) => node,
        Err(error) => return terminal::fail(&error),
    };
    match node.send(&command) {
        Ok(Ok(_)) => {}
        Ok(Err(text)) => return terminal::fail(&text),
        Err(failure) => return terminal::fail(&failure),
    }
    match wait(&node, args.timeout, args.connections) {
        Ok(()) => {
            let none = if args.connections { "no VIP, and no connection to one" } else { "no VIP" };
            answer::print(args.format, true, &format!("drained: this node holds {none}"));
            Exit::Fine
        }
        Err(failure) => terminal::fail(&failure),
    }
}

fn wait(node: &NodeClient, limit: Duration, connections: bool) -> Result<(), Failure> {
    let start = clock::now();
    // The status that is published now may be older than the command.
    std::thread::sleep(POLL_INTERVAL);
    loop {
        let (snapshot, _) = node.status()?;
        let held = held(&snapshot);
        let open = if connections { open(&snapshot)? } else { 0 };
        if held == 0 && open == 0 {
            return Ok(());
        }
        if held == 0 && clock::now().since(start) >= limit {
            let message = format!(
                "{} still has {open} open connections after {}",
                snapshot.node,
                written(limit)
            );
            let help = "the drain continues, and they stay open for the pool's `handover.linger`; `ss -tn` lists them";
            return Err(Failure::new("RV0612", message, help));
        }
        if clock::now().since(start) >= limit {
            let message =
                format!("{} still holds {held} VIPs after {}", snapshot.node, written(limit));
            let help = "the drain continues: `rendezvip status` shows the VIPs; `rendezvip resume` cancels the drain";
            return Err(Failure::new("RV0612", message, help));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Open connections to VIPs on this host.
fn open(snapshot: &Snapshot) -> Result<usize, Failure> {
    let member = snapshot.members.iter().find(|member| member.node == snapshot.node);
    member.and_then(|member| member.connections).ok_or_else(|| {
        let message = format!("{} cannot count open connections", snapshot.node);
        Failure::new(
            "RV0310",
            message,
            "its kernel does not list sockets: `ss -tn` on that host names the reason",
        )
    })
}

fn held(snapshot: &Snapshot) -> usize {
    snapshot.vips.iter().filter(|vip| vip.actual.as_ref() == Some(&snapshot.node)).count()
}
