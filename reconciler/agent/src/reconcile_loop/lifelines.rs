//! Keeps the addresses that this node needs to reach git, for the event loop and on disk.

use std::net::IpAddr;
use std::sync::Arc;

use super::ports::Ports;
use crate::host::addresses::lifelines::Lifelines;
use crate::source::git::GitPort;
use rendezvip_status::snapshot::{Snapshot, VipState};

pub(super) struct KnownLifelines {
    ports: Arc<Ports>,
    lifelines: Lifelines,
}

impl KnownLifelines {
    pub(crate) const fn new(ports: Arc<Ports>, lifelines: Lifelines) -> Self {
        Self { ports, lifelines }
    }

    pub(crate) fn start(&self) {
        self.ports.inlet.change_lifelines(self.lifelines.clone());
    }

    /// Notes the addresses through which a new commit came.
    pub(crate) fn learn(&mut self, was_vip: impl Fn(IpAddr) -> bool) {
        let Some(way) = self.ports.git.get().and_then(GitPort::take_way) else { return };
        self.set(self.lifelines.after(way, was_vip));
    }

    /// Forgets the addresses that the cluster serves.
    pub(crate) fn forget_served(&mut self, snapshot: &Snapshot) {
        let is_served = |address| {
            snapshot.vips.iter().any(|it| it.vip.address() == address && it.state == VipState::Held)
        };
        self.set(self.lifelines.without(is_served));
    }

    fn set(&mut self, lifelines: Lifelines) {
        if lifelines != self.lifelines {
            self.lifelines = lifelines.clone();
            self.ports.inlet.change_lifelines(lifelines.clone());
            let consequence = "after a restart, a VIP may keep this node from reaching git";
            self.ports
                .state_writer
                .save(consequence, move |state| state.save_lifelines(&lifelines));
        }
    }
}
