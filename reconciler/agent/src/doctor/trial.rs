//! Tests whether this kernel can enforce a lease and pass packets of open connections on, by
//! building the real tables in a network namespace of its own.
//!
//! In: nothing. Out: [`Trial`]. Not here: the fence (`fence`), the tables of connections
//! (`connections::table`).
//!
//! The binary starts itself again, because a process that enters a namespace must have one thread.
//! Everything that the child creates there ends with it.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sched::{CloneFlags, unshare};
use serde::{Deserialize, Serialize};

use super::{Refusal, Seen};
use crate::host::connections::table::{ConnectionTable, Content, NextHop, PeerPath, Spread};
use crate::host::fence::{Coverage, Fence, Protection};
use crate::host::netlink::device::Device;
use crate::host::nftables::rewrites;
use crate::system::child::Run;
use crate::system::clock;
use crate::system::error::{HostCode, HostError};
use rendezvip_engine::host::{HostState, VipOnHost};
use rendezvip_manifest::desired::Attach;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;
use rendezvip_wire::ethernet::MacAddr;

/// The hidden command that runs the trial.
pub(crate) const COMMAND: &str = "__trial";
/// Time limit. A kernel that takes longer does not answer at all.
const TIMEOUT: Duration = Duration::from_secs(5);
const NO_NAMESPACE: &str = "this user cannot create a network namespace for the trial; use sudo";

/// The result of the trial.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Trial {
    /// The kernel accepts the fence.
    Stands {
        /// Whether the table survives `nft flush ruleset` and its owner's death.
        owned: bool,
        /// The outgoing frames that pass the fence.
        coverage: Coverage,
        /// Whether the daemon can renew its lease without an nftables transaction.
        renews_by_frames: bool,
        /// Whether this host is a container in which no rule may rewrite packets.
        denies_rewrites: bool,
        /// Kernel modules that open connections need after a move, and that the kernel does not
        /// have.
        missing_modules: Vec<String>,
    },
    /// The kernel refuses the fence.
    Refused(Refusal),
}

/// Runs the trial in a child process.
pub(crate) fn run() -> Seen<Trial> {
    let run = Run { limit: TIMEOUT, ..Run::default() };
    let output =
        match run.output(Command::new("/proc/self/exe").arg(COMMAND).stdout(Stdio::piped())) {
            Ok(output) => output,
            Err(reason) => return Seen::Not(format!("the trial gave no answer: {reason}")),
        };
    match serde_json::from_slice(&output) {
        Ok(Ok(trial)) => Seen::So(trial),
        Ok(Err(why)) => Seen::Not(why),
        Err(_) => Seen::Not("the trial gave no answer".to_owned()),
    }
}

/// The child process: enters a namespace, runs the trial and prints the result.
pub fn main() {
    println!("{}", serde_json::to_string(&attempt()).unwrap_or_default());
}

/// Enters a namespace and builds the fence. Fails if this user can create no namespace.
fn attempt() -> Result<Trial, String> {
    // A user namespace that only this trial enters says nothing about the daemon.
    let is_container = rewrites::is_user_namespace();
    let privileged = unshare(CloneFlags::CLONE_NEWNET);
    let entered =
        privileged.or_else(|_| unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET));
    entered.map_err(|_| NO_NAMESPACE.to_owned()).and_then(|()| answer(lease(is_container)))
}

fn answer(lease: Result<Trial, HostError>) -> Result<Trial, String> {
    match lease {
        Ok(trial) => Ok(trial),
        // AppArmor on Ubuntu refuses this even in a new namespace. The reason is then the user's
        // rights, not the kernel.
        Err(error) if error.code == HostCode::NoNetAdmin => Err(NO_NAMESPACE.to_owned()),
        Err(error) => Ok(Trial::Refused(Refusal::from(&error))),
    }
}

/// Each table needs one module more than those before it.
fn missing_modules() -> Vec<String> {
    let hop = NextHop {
        interface: 1,
        mac: MacAddr::ZERO,
        v4: Ipv4Addr::LOCALHOST,
        v6: Ipv6Addr::LOCALHOST,
    };
    let vips = |text: &str| text.parse::<Vip>().into_iter().collect::<BTreeSet<Vip>>();
    let copies = |vips: BTreeSet<Vip>| {
        let holder = PeerPath { hops: vec![hop], vips: vips.clone() };
        Content { vips, holders: vec![holder], ..Content::default() }
    };
    let spread = Spread {
        vips: vips("192.0.2.1"),
        to: vec![Some(hop)],
        before: vec![vec![Some(hop)]],
        ..Spread::default()
    };
    let tables = [
        ("nft_dup_ipv4", copies(vips("192.0.2.1"))),
        ("nft_dup_ipv6", copies(vips("2001:db8::1"))),
        ("nft_hash", Content { spread: vec![spread], ..Content::default() }),
    ];
    let Ok(mut table) = ConnectionTable::open() else { return Vec::new() };
    // The kernel has no such expression. A host without IPv6 needs no module for it.
    let mut lacks = |content: &Content| {
        table.set(content).is_err_and(|error| error.errno == Some(libc::ENOENT))
    };
    let mut missing: Vec<String> = tables
        .iter()
        .filter(|(_, content)| lacks(content))
        .map(|(module, _)| (*module).to_owned())
        .collect();
    if table.clear_timestamps(&copies(BTreeSet::new())) == Err(libc::ENOENT) {
        missing.push("nft_fwd_netdev".to_owned());
    }
    let _ = table.clear_timestamps(&Content::default());
    let _ = table.set(&Content::default());
    missing
}

fn lease(is_container: bool) -> Result<Trial, HostError> {
    let mut fence = Fence::open()?;
    let mut state =
        HostState { lease: Some(clock::now() + Duration::from_secs(1)), ..HostState::default() };
    if let (Ok(interface), Ok(vip)) = (InterfaceName::new("lo"), "192.0.2.1".parse()) {
        fence.interfaces(&[Device::named(interface.clone())])?;
        state.guarded = Some(Arc::new([vip].into()));
        state.vips.set(vip, Some(VipOnHost::Serving { interface, attach: Attach::None, start: 0 }));
    }
    fence.follow(&state)?;
    let found = Trial::Stands {
        owned: fence.keeping() == Protection::Owned,
        coverage: fence.coverage(),
        renews_by_frames: fence.renews_by_frames(),
        denies_rewrites: is_container && rewrites::are_denied(),
        missing_modules: missing_modules(),
    };
    fence.remove()?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_rights_do_not_blame_kernel() {
        let refused = |errno| answer(Err(HostError::admin("open", "the fence", errno)));
        assert_eq!(refused(libc::EPERM), Err(NO_NAMESPACE.to_owned()));
        assert!(matches!(refused(libc::EOPNOTSUPP), Ok(Trial::Refused(_))));
    }
}
