//! Removes all that stopped daemons have left on a host, so that another program can serve the
//! addresses.

use std::net::UdpSocket;

use super::last_connections::restore_saved_settings;
use crate::disk::state::State;
use crate::host::addresses::former_uplinks::FormerUplinks;
use crate::host::addresses::source_routes::SourceRoutes;
use crate::host::addresses::uplink_routes::UplinkRoutes;
use crate::host::connections::table::{ConnectionTable, Content};
use crate::host::fence::Fence;
use crate::host::netlink::Netlink;
use crate::system::cannot_run::CannotRun;
use crate::system::error::{HostCode, HostError};
use rendezvip_manifest::agent_file::AgentFile;

/// Clears the host, and then deletes the node's memory of its cluster.
pub fn purge(file: &AgentFile) -> Result<(), CannotRun> {
    Ok(clear_host(file)?.forget_cluster()?)
}

/// Removes the addresses and routes, and then the fence. Returns the locked state directory. After
/// an error the fence stays, because the host would answer for a remaining address.
pub fn clear_host(file: &AgentFile) -> Result<State, CannotRun> {
    // A running daemon has both the lock and the port, and none can start meanwhile.
    let state = State::open(&file.state_dir)?;
    let bind = file.gossip.bind;
    let _port = UdpSocket::bind(bind)
        .map_err(|error| HostError::bind(format!("UDP {bind} (gossip.bind)"), &error))?;
    match Fence::open() {
        Ok(fence) => clear_kernel(fence)?,
        // A node with such a kernel only votes.
        Err(error) if matches!(error.code, HostCode::NoNfTables | HostCode::NoFence) => {}
        Err(error) => return Err(error.into()),
    }
    restore_saved_settings(&state);
    Ok(state)
}

fn clear_kernel(fence: Fence) -> Result<(), HostError> {
    remove_addresses_and_routes()?;
    remove_connection_tables()?;
    fence.remove()
}

fn remove_connection_tables() -> Result<(), HostError> {
    let mut tables = ConnectionTable::open()?;
    tables.set(&Content::default())?;
    // A kernel that refuses this table has none to remove.
    let _ = tables.clear_timestamps(&Content::default());
    Ok(())
}

fn remove_addresses_and_routes() -> Result<(), HostError> {
    SourceRoutes::open()?.remove_leftovers()?;
    let mut netlink = Netlink::open()?;
    let edits = netlink.edits_to(&[])?;
    if let Some((_, error)) = netlink.apply(&edits).pop() {
        return Err(error);
    }
    UplinkRoutes::remove_leftovers().and(FormerUplinks::remove_leftovers()).map_err(|error| {
        HostError::new(HostCode::Refused, "remove", "the routes of an uplink", error.raw_os_error())
    })
}
