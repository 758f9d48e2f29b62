//! Prepares the host when the daemon starts, and cleans it when the daemon stops. Only VIPs with
//! open connections stay, behind the fence, until they expire. `cleanup` handles a daemon that
//! dies.

use std::collections::BTreeMap;
use std::time::Duration;

use super::address_worker::{AddressWorker, Task};
use super::connection_count;
use super::fence_worker::FenceWorker;
use super::former_uplinks::FormerUplinks;
use super::netlink::{Edit, Netlink};
use super::nft::Fence;
use super::uplink_routes::UplinkRoutes;
use crate::system::clock;
use crate::system::error::HostError;
use rendezvip_core::engine::Engine;
use rendezvip_core::vip::Vip;

/// Time for which a stopping node still accepts new clients of VIPs that it has handed over and
/// that have no connections.
const LINGER_AT_STOP: Duration = Duration::from_secs(2);

/// Time after the goodbye in which peers may still send copies of packets: their tables change a
/// moment later.
const LAST_COPIES: Duration = Duration::from_millis(500);

/// VIPs that stay on the host for their open connections, and for how long.
type Kept = BTreeMap<Vip, Duration>;

/// Takes the host over from an earlier daemon, whether it stopped or crashed. VIPs that it kept get
/// a local route instead of the address, as any VIP that moved away.
pub fn take_over(netlink: &mut Netlink) -> Result<Kept, HostError> {
    if let Err(error) = UplinkRoutes::remove_leftovers().and(FormerUplinks::remove_leftovers()) {
        tracing::warn!(%error, "cannot remove the routes that an earlier daemon left on an uplink");
    }
    let kept = netlink.kept()?;
    let edits = netlink.edits_to(&kept.keys().map(|vip| Edit::Linger(*vip)).collect::<Vec<_>>())?;
    let count = edits.iter().filter(|edit| !kept.contains_key(&edit.vip())).count();
    if count > 0 {
        tracing::warn!(count, "removing addresses and routes that an earlier daemon left behind");
    }
    for (_, error) in netlink.apply(&edits) {
        tracing::warn!(%error, "cannot remove an address or route of an earlier daemon; the fence keeps it silent");
    }
    Ok(kept)
}

/// Removes everything that the daemon created on the host, except VIPs with open connections.
/// Returns whether any of them stay.
///
/// Peers send this host copies of packets whose connections are elsewhere, and its kernel resets
/// these unless the tables prevent it. So the tables give up a VIP only when the host no longer
/// accepts its packets, or no longer gets any.
pub fn leave(engine: &Engine, address_worker: AddressWorker, fence: FenceWorker) -> bool {
    address_worker.finish();
    let reported = reported(engine);
    let mut kept = connected(engine, &reported);
    let mut netlink = Netlink::open();
    if let Ok(netlink) = &mut netlink {
        for (edit, error) in netlink.apply(&edits_to_keep(&kept)) {
            tracing::warn!(%error, "open connections of the VIP end with this daemon");
            kept.remove(&edit.vip());
        }
        netlink.await_routes(&kept.keys().copied().collect::<Vec<_>>(), LINGER_AT_STOP);
    }
    // kube-proxy accepts the clients of a Service without this daemon.
    let is_service = |vip| engine.in_force().is_some_and(|generation| generation.is_on_demand(vip));
    if engine.lingering().any(|vip| !kept.contains_key(&vip) && !is_service(vip)) {
        std::thread::sleep(LINGER_AT_STOP);
    }
    let mut fence = fence.stop();
    let cleaned = netlink.and_then(|mut netlink| remove_vips(&mut netlink, &fence, &kept));
    // kube-proxy accepts the packets of Services without an address or a route.
    let has_services = engine.in_force().is_some_and(|generation| {
        generation.desired.pools.values().any(|pool| pool.is_on_demand())
    });
    let accepts_others = has_services || !matches!(cleaned, Ok(Cleaned::Completely));
    if accepts_others {
        std::thread::sleep(LAST_COPIES);
    }
    address_worker.give(Task::LeaveConnections(if accepts_others {
        reported
    } else {
        kept.clone()
    }));
    drop(address_worker);
    // As long as an address is left, the fence has to stay closed, or this host would answer beside
    // the new owner.
    match cleaned {
        Ok(Cleaned::Completely) if !kept.is_empty() => {
            tracing::info!(
                vips = kept.len(),
                "VIPs with open connections stay on this host until `handover.linger` is over; it answers no ARP for them"
            );
            if let Err(error) = fence.expire(&kept) {
                tracing::warn!(%error, "the fence stays closed for all VIPs, not only for as long as connections are open");
            }
        }
        Ok(Cleaned::Completely) => {
            if let Err(error) = fence.remove() {
                tracing::warn!(%error, "cannot remove the nftables table `rendezvip`; it stays, and blocks the VIPs on this host");
            }
        }
        Ok(Cleaned::ExceptForeignRoute(vip)) => {
            tracing::info!(%vip, "another program on this host still has a route for the VIP; the fence stays closed");
        }
        Err(error) => {
            tracing::error!(%error, "cannot remove all VIPs from this host; the fence stays closed, so that it does not answer for them");
        }
    }
    !kept.is_empty()
}

/// The result of removing the VIPs that have no open connections.
enum Cleaned {
    /// The host accepts no traffic for the removed VIPs.
    Completely,
    /// Another program has a local route for this VIP, as with `attach: none`. Linux answers ARP
    /// for such addresses.
    ExceptForeignRoute(Vip),
}

/// Removes all addresses and local routes of the agent, except for the `kept` VIPs.
fn remove_vips(netlink: &mut Netlink, fence: &Fence, kept: &Kept) -> Result<Cleaned, HostError> {
    let edits = netlink.edits_to(&edits_to_keep(kept))?;
    if let Some((_, error)) = netlink.apply(&edits).into_iter().next() {
        return Err(error);
    }
    for &vip in fence.guarded() {
        if !kept.contains_key(&vip) && netlink.has_route(vip) {
            return Ok(Cleaned::ExceptForeignRoute(vip));
        }
    }
    Ok(Cleaned::Completely)
}

/// The VIPs that the goodbye named. Peers send copies for them until the next daemon starts, even
/// if no connection is left here.
fn reported(engine: &Engine) -> Kept {
    let now = clock::now();
    let kept = engine.kept_connections().map(|(vip, until)| (vip, until.since(now)));
    kept.filter(|(_, left)| left.as_secs() > 0).collect()
}

/// The reported VIPs that still have connections. If the kernel does not reply, all of them may
/// have some.
fn connected(engine: &Engine, reported: &Kept) -> Kept {
    let mut kept = reported.clone();
    if let Ok(connected) =
        connection_count::connected(engine.in_force().map(|generation| &**generation))
    {
        kept.retain(|vip, _| connected.contains(vip));
    }
    kept
}

fn edits_to_keep(kept: &Kept) -> Vec<Edit> {
    let mut edits = Vec::new();
    for (&vip, remaining) in kept {
        // The kernel would keep an address with a lifetime of `u32::MAX` forever.
        let seconds = u32::try_from(remaining.as_secs()).unwrap_or(u32::MAX - 1);
        edits.push(Edit::Keep { vip, seconds });
    }
    edits
}
