//! Hosts for any cluster, with a client on each network.
//!
//! A [`layout::Layout`] describes the hosts. [`Namespaces`] runs them with real daemons, and
//! `simulated::site` on the simulator. Both are [`Hosts`], on which `rounds` plays its events.

mod checks;
mod guest;
pub mod layout;
mod machine;
mod namespaces;
mod networks;
pub mod rounds;
mod services;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

pub(crate) use guest::Guest;
pub use machine::disk;
pub use namespaces::Namespaces;

use crate::LabError;
use crate::owners::Owners;
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::time::Instant;

/// The hosts of a cluster, real or simulated.
pub trait Hosts {
    /// The description of the hosts.
    fn layout(&self) -> &layout::Layout;

    /// Boots a host, and starts its daemon.
    fn boot(&mut self, host: &str) -> Result<(), LabError>;

    /// Takes a host's links down and kills all its processes at the same instant.
    fn power_off(&mut self, host: &str) -> Result<(), LabError>;

    /// Ends a node's wait for a failback, as `rendezvip resume` does.
    fn resume(&mut self, host: &str);

    /// The hosts' clock.
    fn now(&self) -> Instant;

    /// Lets time pass.
    fn wait(&mut self, span: Duration) -> Result<(), LabError>;

    /// The host that claims each VIP, and replies to the client there.
    fn served(&self) -> Owners;

    /// The status according to a node, if its daemon replies.
    fn status(&self, host: &str) -> Option<Snapshot>;

    /// The observations since the last call.
    fn take_observations(&mut self) -> Observations;
}

/// The observations of the clients.
#[derive(Debug, Default)]
pub struct Observations {
    /// The longest time without replies, for each VIP that lost a probe.
    pub outages: BTreeMap<IpAddr, Duration>,
    /// Each case of split brain, in words.
    pub split_brains: Vec<String>,
}
