//! A cluster of engines on a simulated LAN and clock, with faults, and checkers outside the nodes.
//!
//! [`run`] takes [`Options`] with a seed, and returns a [`Report`] of violations and figures. A
//! [`Script`] lets a test choose the faults instead. The crate knows no real network and no kernel
//! (`agent`, `lab`).
//!
//! The seed determines everything, including the rates of the faults. A run is a series of
//! episodes. An episode begins with faults, during which no two nodes may answer for one VIP, and
//! no outage may last longer than the manual says. Then
//! the faults end, and a client must reach a healthy owner of every VIP.

mod addresses;
mod attacks;
mod builds;
mod checker;
mod clients;
mod commits;
mod disk;
mod everyday;
mod failbacks;
mod faults;
mod flows;
mod network;
mod node;
pub mod operator;
mod pools;
mod random;
mod report;
mod site;
mod tickets;
mod trace;
mod world;

pub use attacks::Attack;
pub use commits::draw_commits;
pub use node::FIRST_WALL_MILLIS;
pub use report::{Breach, Excuse, Finding, Outage, Report, Violation};
pub use site::{Firewall, Port, Site};
pub use tickets::{GitServer, Tickets};
pub use world::copies::BusyClients;
pub use world::crowd::Crowd;
pub use world::directories::{Backup, Files};
pub use world::returns::Outing;
pub use world::status_branch::{BranchFlaw, StatusBranch, WritingMistake};
pub use world::{ManualScript, Observation, Script, Wiring};

use std::time::Duration;

use rendezvip_lease::Rule;
use rendezvip_manifest::desired::{Failover, Spread, TieBreaker};
use rendezvip_types::time::Instant;

use world::World;

/// Parameters of a simulation.
#[derive(Debug, Clone)]
pub struct Options {
    /// Number of nodes, 1 to 16. With [`Faults::Churn`], the first and the maximum number.
    pub nodes: usize,
    /// Number of VIPs. The seventh is link-local. If there are six, some runs with all faults add
    /// it.
    pub vips: usize,
    /// Simulated time.
    pub span: Duration,
    /// The seed of all draws.
    pub seed: u64,
    /// The trace covers all output of the engines, and not only views and owners. This slows the
    /// run.
    pub full_trace: bool,
    /// A full step follows each routine step of an engine, and the run panics if it decides
    /// anything.
    pub verify_routine_steps: bool,
    /// Loss in per mille; drawn for each episode if not set.
    pub loss: Option<u32>,
    /// One VIP in this number belongs to a pool with `partition: available`, 0 is none; drawn if
    /// not set.
    pub available: Option<usize>,
    /// The kinds of faults.
    pub faults: Faults,
    /// The failover that the first commit declares.
    pub failover: Failover,
    /// The tie-breaker that the first commit declares. If not set, runs with all faults draw one,
    /// and later commits change it.
    pub tie_breaker: Option<TieBreaker>,
    /// How the pools distribute their clients.
    pub spread: Spread,
    /// Rules of the protocol that no node follows.
    pub without: Vec<Rule>,
    /// Stop at the first violation.
    pub stop_at_violation: bool,
    /// Print the decisions from this instant on.
    pub explain_from: Option<Instant>,
    /// Record each incarnation of this node.
    pub record: Option<usize>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            nodes: 3,
            vips: 6,
            span: Duration::from_secs(3600),
            seed: 1,
            full_trace: false,
            verify_routine_steps: false,
            loss: None,
            available: None,
            faults: Faults::All,
            failover: Failover::default(),
            tie_breaker: None,
            spread: Spread::None,
            without: Vec::new(),
            stop_at_violation: false,
            explain_from: None,
            record: None,
        }
    }
}

/// The kinds of faults in a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Faults {
    /// Every kind, at random times and aimed at changes of views and voters, and attacks.
    All,
    /// The counter-examples to the protocol's rules, drawn for each episode, or always the same
    /// one.
    Attacks(Option<Attack>),
    /// Deaths, reboots, dead and late ports, and the like, one or two at a time.
    Everyday,
    /// Commits, holds and undos while hosts are off or lack git, and then the death of a host.
    Revisions,
    /// Rosters add, remove and replace hosts all the time, with and without other faults.
    Churn,
    /// One node at a time crashes and comes back, to measure outages.
    Crashes,
    /// One node at a time stops as planned and comes back.
    Leaves,
    /// The cable of one node loses datagrams for minutes, again and again.
    Cables,
    /// Single nodes stand still for moments, some often and some seldom.
    Stalls,
    /// Only loss.
    None,
}

/// Runs the simulation to its end.
pub fn run(options: &Options) -> Report {
    World::new(options).run()
}
