//! Removes the VIPs that a stopped daemon has left on `lo`, each when its last connection ends.
//! Until then, the host's own programs reach the local service instead of the VIP's owner. The
//! cleanup helper does this, and then removes the fence and settings that kept the VIPs silent.

use std::collections::BTreeSet;
use std::path::Path;

use crate::disk::state::State;
use crate::host::connections;
use crate::host::fence::Fence;
use crate::host::netlink::{Edit, LOOPBACK, Netlink, restore_settings};
use crate::system::error::HostError;
use rendezvip_types::vip::Vip;

/// Returns when all of these VIPs are gone. They also go when their linger is over, and when the
/// next daemon takes them over. The result says whether this call removed the last one.
pub(crate) fn remove_when_unused(mut vips: BTreeSet<Vip>) -> Result<bool, HostError> {
    let mut netlink = Netlink::open()?;
    loop {
        std::thread::sleep(connections::count::INTERVAL);
        // Without a count, every VIP may have connections.
        let connected = connections::count::connected(None).unwrap_or_else(|_| vips.clone());
        // Counting takes a while, so the addresses are read afterwards.
        let kept = match netlink.kept() {
            Err(error) if error.errno == Some(libc::EINTR) => continue,
            other => other?,
        };
        vips.retain(|vip| kept.contains_key(vip));
        let unused = vips.difference(&connected);
        let removals: Vec<Edit> =
            unused.map(|&vip| Edit::Remove { vip, interface: LOOPBACK }).collect();
        if let Some((_, error)) = netlink.apply(&removals).pop() {
            return Err(error);
        }
        vips.retain(|vip| connected.contains(vip));
        if vips.is_empty() {
            return Ok(!removals.is_empty());
        }
    }
}

/// Removes the fence and restores the settings, unless another daemon has started. The tables of
/// connections stay, because the owner still asks this host before it resets a client.
pub(crate) fn finish_stop(state_dir: &Path) -> Result<(), HostError> {
    if !state_dir.is_dir() {
        return Ok(());
    }
    // A daemon takes this lock before it changes the host.
    let Ok(state) = State::open(state_dir) else { return Ok(()) };
    let has_other_vips = !Netlink::open()?.edits_to(&[])?.is_empty();
    if has_other_vips {
        return Ok(());
    }
    Fence::open()?.remove()?;
    restore_saved_settings(&state);
    Ok(())
}

/// Restores the kernel settings that the daemon has changed.
pub(crate) fn restore_saved_settings(state: &State) {
    let settings = state.settings();
    restore_settings(
        settings.iter().map(|(path, (old, new))| (path.as_str(), old.as_str(), new.as_str())),
    );
    state.delete_settings();
}
