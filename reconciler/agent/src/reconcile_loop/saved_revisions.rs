//! Saves the activated revision and the served ones whenever they change. After a restart the node
//! continues with them, even without its source.

use std::sync::Arc;

use crate::disk::state_writer::StateWriter;
use rendezvip_source::{Load, Source};

/// The state of the source at the last write.
pub(super) struct SavedRevisions {
    activated: Option<Load>,
    served_version: u64,
}

impl SavedRevisions {
    /// For a source that has just read the disk.
    pub(crate) fn new(source: &Source) -> Self {
        Self {
            activated: source.last_activated().cloned(),
            served_version: source.served().version(),
        }
    }

    pub(crate) fn save_changes(&mut self, source: &Source, writer: &StateWriter) {
        let newly_activated = source.last_activated().filter(|load| !self.has(load)).cloned();
        if newly_activated.is_none() && self.served_version == source.served().version() {
            return;
        }
        *self = Self::new(source);
        if let Some(Load { revision, desired, .. }) = newly_activated {
            let consequence = "after a restart, the node needs its source before it can serve";
            writer.save(consequence, move |state| state.save_last_good(&revision, &desired));
        }
        let activated = source.last_activated().map(|load| load.revision.clone());
        let served = source.served().clone();
        let consequence = "after a restart, the node may serve earlier manifests until it fetches";
        writer.save(consequence, move |state| state.save_served(activated, served));
    }

    fn has(&self, load: &Load) -> bool {
        self.activated.as_ref().is_some_and(|saved| {
            saved.revision == load.revision && Arc::ptr_eq(&saved.desired, &load.desired)
        })
    }
}
