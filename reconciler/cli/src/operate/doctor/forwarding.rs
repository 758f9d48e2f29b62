//! The doctor's check of the forwarding between nodes. The running daemon does the work.

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;

use crate::shared::node_client::NodeClient;
use rendezvip_agent::doctor::Refusal;
use rendezvip_agent::doctor::judge::{Finding, State};
use rendezvip_agent::host::connections::forwarding_watch::TEST_SPAN;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::phrase::some;
use rendezvip_wire::forwarding::findings::{Family, PathState};

const CHECK: &str = "forwarding";
/// The time in which a result of the daemon reaches its status.
const STATUS_DELAY: Duration = Duration::from_millis(500);

#[derive(Debug, Args)]
pub(super) struct ForwardingArgs {
    /// Make this node forget its blocked forwarding paths, after you have removed the obstacle
    #[arg(long)]
    retry_forwarding: bool,
    /// Send the peers test packets from this client address, to find a port filter. Some providers
    /// lock a port that sends from a foreign address
    #[arg(long, value_name = "ADDRESS")]
    forward_from: Option<IpAddr>,
}

impl ForwardingArgs {
    /// Asks the daemon to probe its host, and to carry out the options. Without an option, a
    /// refusal is no problem, because the daemon's last probe counts.
    pub(super) fn send(&self, client: &NodeClient) -> Option<Finding> {
        let Self { retry_forwarding: forget, forward_from: source } = *self;
        let answer = client.send(&ControlCommand::CheckForwarding { forget, source });
        if !forget && source.is_none() {
            return None;
        }
        let (code, message, help) = match answer {
            Ok(Ok(_)) => {
                let test = if source.is_some() { TEST_SPAN } else { Duration::ZERO };
                super::say_progress("Waiting for the daemon's test of the forwarding.");
                std::thread::sleep(test + STATUS_DELAY);
                return None;
            }
            Ok(Err(message)) => ("RV0601", message, "this option needs a running daemon".into()),
            Err(failure) => (failure.code, failure.message, failure.help),
        };
        Some(Finding::refused(CHECK, Refusal { code: code.to_owned(), message, help: Some(help) }))
    }

    /// The daemon's findings. Obstacles are notes, because the node serves its VIPs despite them.
    pub(super) fn findings(&self, status: &Snapshot) -> Vec<Finding> {
        let own = status.members.iter().find(|member| member.node == status.node);
        let Some(seen) = own.and_then(|member| member.forwarding.as_ref()) else {
            return Vec::new();
        };
        let mut findings = Vec::new();
        for note in seen.notes() {
            let help = format!("see `rendezvip explain {}`", note.reason);
            findings.push(finding(State::Note, printable(&note.message).into(), Some(help)));
        }
        for family in Family::ALL {
            let mut peers: Vec<_> = seen.paths.keys().collect();
            peers.retain(|peer| seen.path(peer, family) == Some(&PathState::Works));
            let name = family.name();
            if !peers.is_empty() {
                let message = format!("forwarded {name} packets have reached {}", some(peers, 5));
                findings.push(finding(State::Fine, message, None));
            } else if self.forward_from.map(Family::of) == Some(family) && !seen.has_trouble() {
                let help = format!(
                    "the test needs a running peer, and an {name} VIP with `spread` or a linger"
                );
                findings.push(finding(State::Unseen, "no peer took part".to_owned(), Some(help)));
            }
        }
        if findings.is_empty() {
            let message =
                "no obstacle is known, but no forwarded packet has crossed the switch yet";
            findings.push(finding(State::Fine, message.to_owned(), None));
        }
        findings
    }
}

fn finding(state: State, message: String, help: Option<String>) -> Finding {
    Finding { check: CHECK.to_owned(), state, code: None, message, help }
}
