//! Prepares the host when the daemon starts, and cleans it when the daemon stops. Only VIPs with
//! open connections stay, behind the fence, until their connections or their linger end. `cleanup`
//! handles a daemon that dies.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::host::addresses::former_uplinks::FormerUplinks;
use crate::host::addresses::uplink_routes::UplinkRoutes;
use crate::host::addresses::worker::{AddressWorker, Task};
use crate::host::connections;
use crate::host::fence::Fence;
use crate::host::fence::worker::FenceWorker;
use crate::host::netlink::{Edit, Netlink};
use crate::system::clock;
use crate::system::error::HostError;
use rendezvip_engine::Engine;
use rendezvip_manifest::desired::{Attach, Pool};
use rendezvip_types::vip::Vip;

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
pub(crate) fn take_over(netlink: &mut Netlink) -> Result<Kept, HostError> {
    if let Err(error) = UplinkRoutes::remove_leftovers().and(FormerUplinks::remove_leftovers()) {
        tracing::warn!(%error, "cannot remove the routes that an earlier daemon left on an uplink");
    }
    let kept = netlink.kept()?;
    let local_routes: Vec<Edit> = kept.keys().copied().map(Edit::Linger).collect();
    let edits = netlink.edits_to(&local_routes)?;
    let count = edits.iter().filter(|edit| !kept.contains_key(&edit.vip())).count();
    if count > 0 {
        tracing::warn!(count, "removing addresses and routes that an earlier daemon left behind");
    }
    for (_, error) in netlink.apply(&edits) {
        tracing::warn!(%error, "cannot remove an address or route of an earlier daemon; the fence keeps it silent");
    }
    Ok(kept)
}

/// The remains of a stop.
pub(crate) struct Remains {
    /// The VIPs that stay for their connections.
    pub staying: BTreeSet<Vip>,
    /// Whether the host accepts the packets of no other VIP.
    pub accepts_only_kept: bool,
}

/// Removes everything that the daemon created on the host, except VIPs with open connections.
///
/// Peers send this host copies of packets whose connections are elsewhere, and its kernel resets
/// these unless the tables prevent it. So the tables give up a VIP only when the host no longer
/// accepts its packets, or no longer gets any.
pub(crate) fn leave(engine: &Engine, address_worker: AddressWorker, fence: FenceWorker) -> Remains {
    address_worker.finish();
    let reported = reported_in_goodbye(engine);
    let mut kept = with_connections(engine, &reported);
    let mut netlink = Netlink::open();
    if let Ok(netlink) = &mut netlink {
        move_to_loopback(netlink, &mut kept);
    }
    if cuts_linger_short(engine, &kept) {
        std::thread::sleep(LINGER_AT_STOP);
    }

    let fence = fence.stop();
    let cleaned = netlink.and_then(|mut netlink| remove_vips(&mut netlink, &fence, &kept));

    // kube-proxy accepts the packets of Services without an address or a route.
    let accepts_only_kept = matches!(cleaned, Ok(Cleaned::Completely)) && !has_services(engine);
    if accepts_only_kept {
        address_worker.give(Task::LeaveConnections(kept.clone()));
    } else {
        std::thread::sleep(LAST_COPIES);
        address_worker.give(Task::LeaveConnections(reported));
    }
    // This waits until the worker has written the tables.
    drop(address_worker);

    release_fence(fence, cleaned, &kept);
    Remains { staying: kept.into_keys().collect(), accepts_only_kept }
}

/// Those of the `staying` VIPs that can go as soon as no connection has their address. Connections
/// through a gateway never have it, and with `attach: none` another program decides what the host
/// accepts.
pub(crate) fn removable_when_unused(engine: &Engine, staying: &BTreeSet<Vip>) -> BTreeSet<Vip> {
    let mut removable = staying.clone();
    removable.retain(|vip| {
        pool_of(engine, *vip).is_some_and(|pool| !pool.gateway && pool.attach != Attach::None)
    });
    removable
}

fn pool_of(engine: &Engine, vip: Vip) -> Option<&Pool> {
    engine.in_force()?.pool_of(vip)
}

fn has_services(engine: &Engine) -> bool {
    let Some(generation) = engine.in_force() else { return false };
    generation.desired.pools.values().any(Pool::is_on_demand)
}

/// Whether the stop removes a VIP to which neighbours may still send new clients.
fn cuts_linger_short(engine: &Engine, kept: &Kept) -> bool {
    engine.lingering().any(|vip| {
        // kube-proxy accepts the clients of a Service without this daemon.
        let is_service = pool_of(engine, vip).is_some_and(Pool::is_on_demand);
        !is_service && !kept.contains_key(&vip)
    })
}

/// Gives each VIP an address on `lo` that expires. VIPs that the kernel refuses leave `kept`, and
/// so do those that another program has there, whose address must not expire.
fn move_to_loopback(netlink: &mut Netlink, kept: &mut Kept) {
    let snapshot = netlink.snapshot().unwrap_or_default();
    let loopbacks = snapshot.interfaces.values().filter(|interface| interface.loopback);
    for foreign in loopbacks.flat_map(|interface| interface.host_addresses()) {
        kept.retain(|vip, _| vip.address() != foreign.address);
    }
    for (edit, error) in netlink.apply(&edits_to_keep(kept)) {
        tracing::warn!(%error, "open connections of the VIP end with this daemon");
        kept.remove(&edit.vip());
    }
    let vips: Vec<Vip> = kept.keys().copied().collect();
    netlink.await_routes(&vips, LINGER_AT_STOP);
}

/// Removes the fence, or lets it expire with the `kept` VIPs. As long as any other address is left,
/// the fence stays closed, or this host would answer beside the new owner.
fn release_fence(mut fence: Fence, cleaned: Result<Cleaned, HostError>, kept: &Kept) {
    match cleaned {
        Ok(Cleaned::Completely) if !kept.is_empty() => {
            tracing::info!(
                vips = kept.len(),
                "VIPs with open connections stay on this host until `handover.linger` is over; it answers no ARP for them"
            );
            if let Err(error) = fence.expire(kept) {
                tracing::warn!(
                    %error,
                    "this host keeps blocking ARP for all VIPs, not only for those with open \
                     connections"
                );
            }
        }
        Ok(Cleaned::Completely) => {
            if let Err(error) = fence.remove() {
                tracing::warn!(%error, "cannot remove the nftables table `rendezvip`; it stays, and blocks the VIPs on this host");
            }
        }
        Ok(Cleaned::ExceptForeignRoute(vip)) => {
            tracing::info!(%vip, "another program on this host still has a route for the VIP; the fence stays closed");
            leave_closed(&mut fence);
        }
        Err(error) => {
            tracing::error!(%error, "cannot remove all VIPs from this host; the fence stays closed, so that it does not answer for them");
            leave_closed(&mut fence);
        }
    }
}

fn leave_closed(fence: &mut Fence) {
    if let Err(error) = fence.leave() {
        tracing::warn!(%error, "the fence stays as the nftables table `rendezvip-live`, which only this version or a later one takes over");
    }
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
fn reported_in_goodbye(engine: &Engine) -> Kept {
    let now = clock::now();
    let mut reported = Kept::new();
    for (vip, until) in engine.kept_connections() {
        let remaining = until.since(now);
        // The lifetime of an address is a number of whole seconds.
        if remaining >= Duration::from_secs(1) {
            reported.insert(vip, remaining);
        }
    }
    reported
}

/// The reported VIPs that still have connections. If the kernel does not reply, all of them may
/// have some.
fn with_connections(engine: &Engine, reported: &Kept) -> Kept {
    let mut kept = reported.clone();
    let generation = engine.in_force().map(AsRef::as_ref);
    if let Ok(connected) = connections::count::connected(generation) {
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
