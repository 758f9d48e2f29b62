//! Prepares the start of a daemon from what the last one has learned about its Node and its disk.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use crate::disk::state::{SavedRoster, State};
use rendezvip_manifest::agent_file::{AgentFile, Source, VerifyMode};
use rendezvip_source::problem::Problem;
use rendezvip_wire::key::KeyRing;

/// The daemon's settings and saved state for the roster.
pub(crate) struct RosterSetup {
    pub ring: KeyRing,
    /// The address for gossip.
    pub bind: SocketAddr,
    /// Whether `gossip.bind` leaves the address family to the Node.
    pub follows_family: bool,
    pub demands_signatures: bool,
    pub saved: SavedRoster,
}

impl RosterSetup {
    /// Deletes the state of another cluster, so it must run before anything else reads `state`.
    pub(crate) fn prepare(file: &AgentFile, ring: KeyRing, state: &State) -> Result<Self, Problem> {
        let mut saved = state.roster();
        if saved.is_foreign {
            state.forget_cluster()?;
            saved = SavedRoster::default();
        }
        let mut bind = file.gossip.bind;
        let follows_family = bind.ip() == Ipv4Addr::UNSPECIFIED;
        if follows_family && saved.uses_ipv6 {
            bind.set_ip(Ipv6Addr::UNSPECIFIED.into());
        }
        let demands_signatures = match &file.source {
            Source::Git(git) => git.verify.mode != VerifyMode::None,
            Source::Directory(_) => false,
        };
        Ok(Self { ring, bind, follows_family, demands_signatures, saved })
    }
}
