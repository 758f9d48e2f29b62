//! Saves the facts of the event loop that a node can lose without harm to safety.

use std::collections::BTreeMap;

use crate::disk::state_writer::StateWriter;
use crate::host::netlink::Setting;
use rendezvip_membership::protocol::Strain;
use rendezvip_placement::Owners;
use rendezvip_types::name::PoolName;
use rendezvip_wire::forwarding::findings::Findings;

pub(super) fn settings(writer: &StateWriter, changed: Vec<Setting>) {
    let changed = changed.into_iter().map(|it| (it.path, (it.old, it.new.to_owned()))).collect();
    let consequence = "after a crash, the kernel settings are not restored";
    writer.save(consequence, |state| state.save_settings(changed));
}

pub(super) fn damped(writer: &StateWriter, damped: BTreeMap<PoolName, u64>) {
    let consequence = "after a restart, this node may take VIPs back too early";
    writer.save(consequence, move |state| state.save_damped(&damped));
}

pub(super) fn strains(writer: &StateWriter, strains: Vec<Strain>) {
    let consequence = "after a restart, this node may choose too short a failover time";
    writer.save(consequence, move |state| state.save_strains(&strains));
}

pub(super) fn forwarding(writer: &StateWriter, findings: Findings) {
    let consequence = "after a restart, this node has to find its blocked paths again";
    writer.save(consequence, move |state| state.save_forwarding(&findings));
}

pub(super) fn owners(writer: &StateWriter, owners: Owners) {
    let consequence = "after a restart, this node may not know which VIPs it owned last";
    writer.save(consequence, move |state| state.save_owners(&owners));
}

pub(super) fn ticket_seen(writer: &StateWriter, serial: u64) {
    let consequence =
        "after a restart, this node may not notice that the git server has lost a ticket";
    writer.save(consequence, move |state| state.save_ticket_seen(serial));
}
