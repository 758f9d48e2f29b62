//! Keeps this node's copy of the roster: takes later ones from the ConfigMap, and saves them.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::ports::Ports;
use crate::disk::state::SavedRoster;
use crate::kubernetes::protocol::ConfigMap;
use rendezvip_manifest::desired::{Desired, Node};
use rendezvip_membership::roster::Roster;
use rendezvip_membership::roster::facts::{Machines, Stored};
use rendezvip_membership::roster::lineage;
use rendezvip_membership::roster::seal::Sealed;
use rendezvip_source::Source;
use rendezvip_types::name::NodeName;
use rendezvip_wire::key::KeyRing;

/// An authentic content of the ConfigMap.
struct Opened {
    roster: Arc<Roster>,
    has_own_seal: bool,
}

pub(super) struct OwnCopy {
    ports: Arc<Ports>,
    ring: KeyRing,
    saved: SavedRoster,
    config_map: ConfigMap,
    opened: Option<Opened>,
}

impl OwnCopy {
    pub(crate) fn new(ports: Arc<Ports>, ring: KeyRing, saved: SavedRoster) -> Self {
        Self { ports, ring, saved, config_map: ConfigMap::default(), opened: None }
    }

    pub(crate) const fn roster(&self) -> Option<&Arc<Roster>> {
        self.saved.roster.as_ref()
    }

    /// The roster, unless it is retired.
    pub(crate) fn in_use(&self) -> Option<&Arc<Roster>> {
        self.roster().filter(|roster| roster.is_in_use())
    }

    /// The nodes of the last view with seats.
    pub(crate) const fn in_force(&self) -> &BTreeMap<NodeName, Node> {
        &self.saved.in_force
    }

    /// Whether the copy was saved under one of the present keys.
    pub(crate) fn has_known_key(&self) -> bool {
        self.ring.ids().any(|id| self.saved.keys.contains(&id.0))
    }

    /// Whether the ConfigMap and these Nodes show that the copy comes from another cluster.
    pub(crate) fn is_foreign(&self, machines: &Machines) -> bool {
        let Some(own) = self.in_use() else { return false };
        let stored = self.opened.as_ref().map(|opened| &*opened.roster);
        let has_other_key = !self.saved.keys.is_empty() && !self.has_known_key();
        lineage::is_foreign(own, stored, machines, has_other_key)
    }

    /// Restarts the daemon with an empty disk.
    pub(crate) fn disown(&mut self) {
        self.saved.is_foreign = true;
        self.save_and_restart();
    }

    /// Restarts the daemon if its gossip needs the other address family. Returns whether it does.
    pub(crate) fn change_family(&mut self, uses_ipv6: bool) -> bool {
        if self.saved.uses_ipv6 == uses_ipv6 {
            return false;
        }
        self.saved.uses_ipv6 = uses_ipv6;
        self.save_and_restart();
        true
    }

    pub(crate) fn set_keys(&mut self, ring: KeyRing) {
        self.ring = ring;
        self.receive(self.config_map.clone());
    }

    pub(crate) fn receive(&mut self, config_map: ConfigMap) {
        let content = &config_map.content;
        self.opened = content.open(&self.ring).map(|roster| Opened {
            roster: Arc::new(roster),
            has_own_seal: content.is_sealed_by(self.ring.sending()),
        });
        self.config_map = config_map;
    }

    /// The ConfigMap that replaces the last received one.
    pub(crate) fn replacement(&self, roster: &Roster) -> ConfigMap {
        let content = Sealed::new(roster, &self.ring);
        ConfigMap { version: self.config_map.version.clone(), content }
    }

    /// Takes the roster of the ConfigMap, unless the own one is later.
    pub(crate) fn synchronize(&mut self, source: &Source) -> Stored {
        if self.config_map.version.is_none() {
            return Stored::Missing;
        }
        let Some(Opened { roster, has_own_seal }) = &self.opened else { return Stored::Unusable };
        let mut names = source.recently_loaded().map(|load| &load.desired.cluster.name);
        if source.loaded().is_some() && !names.any(|name| *name == roster.cluster) {
            return Stored::Unusable;
        }
        if self.roster().is_some_and(|own| own.is_later_than(roster)) {
            return Stored::Older;
        }
        if self.roster() != Some(roster) {
            let first_new = self.roster().map_or(roster.serial, |own| own.serial.saturating_add(1));
            for change in roster.changes.iter().filter(|change| change.serial >= first_new) {
                tracing::info!(node = %change.node, change = change.reason, "the roster changed");
            }
            self.saved.roster = Some(roster.clone());
            self.save();
        }
        let keys: Vec<u32> = self.ring.ids().map(|id| id.0).collect();
        if self.saved.keys != keys {
            self.saved.keys = keys;
            self.save();
        }
        if *has_own_seal { Stored::Current } else { Stored::SealedByOtherKey }
    }

    /// Saves the nodes of a view. After a restart, the peers may still run that generation.
    pub(crate) fn note_in_force(&mut self, desired: &Desired) {
        if desired.has_roster() && desired.nodes != self.saved.in_force {
            self.saved.in_force = desired.nodes.clone();
            self.save();
        }
    }

    /// Without the file, the next daemon would restart again.
    fn save_and_restart(&self) {
        let saved = self.saved.clone();
        let shared = self.ports.shared.clone();
        self.ports.state_writer.save("this node cannot join its cluster", move |state| {
            state.save_roster(&saved)?;
            shared.request_restart();
            Ok(())
        });
    }

    fn save(&self) {
        let saved = self.saved.clone();
        let consequence = "after a restart, this node needs the API server to find its peers";
        self.ports.state_writer.save(consequence, move |state| state.save_roster(&saved));
    }
}
