//! Makes a host's health checks pass or fail, without changing the manifests that declare them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::PathBuf;

use super::layout::{self, HostLayout, StandIn};
use super::machine::{disk, switch_port};
use super::services::Servers;
use crate::faults::{Direction, Fault, Frames};
use crate::namespace::Host;

/// The port of the daemon's status page, which a check finds without the lab's help.
const DAEMON_PORT: u16 = 9747;

/// The files and servers that the checks of one host look for.
#[derive(Default)]
pub struct StandIns {
    servers: Option<Servers>,
}

impl StandIns {
    /// Provides the subject of each check that is not `failing`.
    pub(crate) fn provide(
        &mut self,
        host: &Host,
        layout: &HostLayout,
        failing: &BTreeSet<String>,
    ) -> io::Result<()> {
        let mut ports = BTreeSet::new();
        for (check, stand_in) in &layout.checks {
            match stand_in {
                StandIn::File => set_file(layout, check, !failing.contains(check))?,
                StandIn::Server(port) if *port != DAEMON_PORT => _ = ports.insert(*port),
                StandIn::Server(_) | StandIn::Router(_) => {}
            }
        }
        for check in failing {
            if let Some(StandIn::Server(port)) = layout.checks.get(check) {
                ports.remove(port);
            }
        }
        if self.servers.is_none() && !ports.is_empty() {
            self.servers = Some(Servers::start()?);
        }
        self.servers.as_ref().map_or(Ok(()), |servers| servers.listen_on(host, &ports))
    }
}

fn set_file(layout: &HostLayout, check: &str, exists: bool) -> io::Result<()> {
    let path = file(layout, check);
    if exists {
        fs::write(path, "")
    } else if path.exists() {
        fs::remove_file(path)
    } else {
        Ok(())
    }
}

fn file(layout: &HostLayout, check: &str) -> PathBuf {
    disk(&layout.name).join(format!("passes-{check}"))
}

/// `checks` of the node configuration.
pub(crate) fn definitions(layout: &HostLayout) -> serde_json::Value {
    let named = layout.checks.iter().filter(|(_, stand_in)| **stand_in == StandIn::File);
    let definitions: BTreeMap<&String, _> = named
        .map(|(check, _)| (check, serde_json::json!({"file": file(layout, check), "rise": 1})))
        .collect();
    serde_json::json!(definitions)
}

/// The faults that silence the next hops of a host's `failing` checks.
pub(crate) fn silent_routers(layout: &HostLayout, failing: &BTreeSet<String>) -> Vec<Fault> {
    let mut faults = Vec::new();
    for port in &layout.ports {
        let router = StandIn::Router(port.lan);
        if failing.iter().any(|check| layout.checks.get(check) == Some(&router)) {
            let frames = Frames::From(layout::mac(port.lan, 0));
            let port = switch_port(port);
            faults.push(Fault { port, direction: Direction::In, frames, percent: 100 });
        }
    }
    faults
}
