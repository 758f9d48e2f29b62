//! Prepares the host at a start and cleans it at a stop. Only VIPs with open connections stay, fenced, until they expire.
//!
//! In: the engine's last state at a stop; whatever the kernel has at a start. Out: a host with nothing else of the agent. Not here: a
//! daemon that dies (`cleanup`), the host while the engine runs (`address_worker`).

use std::collections::BTreeMap;
use std::time::Duration;

use super::address_worker::{AddressWorker, Task};
use super::connection_count;
use super::fence_worker::FenceWorker;
use super::netlink::{Edit, Netlink};
use super::uplink_routes::UplinkRoutes;
use crate::system::clock;
use crate::system::error::HostError;
use rendezvip_core::engine::Engine;
use rendezvip_core::vip::Vip;

/// Time for which a stopping node still accepts new clients of VIPs that it has handed over and that have no connections.
const LINGER_AT_STOP: Duration = Duration::from_secs(2);

/// Time after the goodbye in which peers may still send copies of packets: their tables change a moment later.
const LAST_COPIES: Duration = Duration::from_millis(500);

/// VIPs that stay on the host for their open connections, and for how long.
type Kept = BTreeMap<Vip, Duration>;

/// Takes the host over from an earlier daemon, whether it stopped or crashed. VIPs that it kept get a local route instead of the
/// address, as any VIP that moved away.
pub fn take_over(netlink: &mut Netlink) -> Result<Kept, HostError> {
    if let Err(error) = UplinkRoutes::remove_leftovers() {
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

/// Removes everything that the daemon created on the host, except VIPs with open connections. Returns whether any of them stay.
///
/// Peers send this host copies of packets whose connections are elsewhere, and its kernel resets these unless the tables prevent it.
/// So the tables give up a VIP only when the host no longer accepts its packets, or no longer gets any.
pub fn leave(engine: &Engine, address_worker: AddressWorker, fence: FenceWorker) -> bool {
    address_worker.finish();
    let reported = reported(engine);
    let mut kept = connected(engine, &reported);
    let mut netlink = Netlink::open();
    if let Ok(netlink) = &mut netlink {
        for (edit, error) in netlink.apply(&keeping(&kept)) {
            tracing::warn!(%error, "open connections of the VIP end with this daemon");
            kept.remove(&edit.vip());
        }
        netlink.await_routes(&kept.keys().copied().collect::<Vec<_>>(), LINGER_AT_STOP);
    }
    if engine.lingering().any(|vip| !kept.contains_key(&vip)) {
        std::thread::sleep(LINGER_AT_STOP);
    }
    let mut fence = fence.stop();
    let cleaned = netlink.and_then(|mut netlink| {
        let edits = netlink.edits_to(&keeping(&kept))?;
        netlink.apply(&edits).into_iter().next().map_or(Ok(()), |(_, error)| Err(error))?;
        // With `attach: none` another program has a local route for the VIP, and Linux answers ARP for such addresses.
        Ok(fence.guarded().copied().find(|vip| !kept.contains_key(vip) && netlink.has_route(*vip)))
    });
    let accepts_others = !matches!(cleaned, Ok(None));
    if accepts_others {
        std::thread::sleep(LAST_COPIES);
    }
    address_worker.give(Task::LeaveConnections(if accepts_others { reported } else { kept.clone() }));
    drop(address_worker);
    // As long as an address is left, the fence has to stay closed, or this host would answer beside the new owner.
    match cleaned {
        Ok(None) if !kept.is_empty() => {
            tracing::info!(
                vips = kept.len(),
                "VIPs with open connections stay on this host until `handover.linger` is over; it answers no ARP for them"
            );
            if let Err(error) = fence.expire(&kept) {
                tracing::warn!(%error, "the fence stays closed for all VIPs, not only for as long as connections are open");
            }
        }
        Ok(None) => {
            if let Err(error) = fence.remove() {
                tracing::warn!(%error, "cannot remove the nftables table `rendezvip`; it stays, and blocks the VIPs on this host");
            }
        }
        Ok(Some(vip)) => {
            tracing::info!(%vip, "another program on this host still has a route for the VIP; the fence stays closed");
        }
        Err(error) => {
            tracing::error!(%error, "cannot remove all VIPs from this host; the fence stays closed, so that it does not answer for them");
        }
    }
    !kept.is_empty()
}

/// The VIPs that the goodbye named. Peers send copies for them until the next daemon starts, even if no connection is left here.
fn reported(engine: &Engine) -> Kept {
    let now = clock::now();
    let kept = engine.kept_connections().map(|(vip, until)| (vip, until.since(now)));
    kept.filter(|(_, left)| left.as_secs() > 0).collect()
}

fn connected(engine: &Engine, reported: &Kept) -> Kept {
    let connected = connection_count::connected(engine.in_force().map(|generation| &**generation));
    // If the kernel does not answer, any of them may have connections.
    let is_used = |vip: &Vip| connected.as_ref().map_or(true, |connected| connected.contains(vip));
    reported.iter().filter(|(vip, _)| is_used(vip)).map(|(vip, left)| (*vip, *left)).collect()
}

fn keeping(kept: &Kept) -> Vec<Edit> {
    let seconds = |left: &Duration| u32::try_from(left.as_secs()).unwrap_or(u32::MAX - 1);
    kept.iter().map(|(vip, left)| Edit::Keep { vip: *vip, seconds: seconds(left) }).collect()
}
