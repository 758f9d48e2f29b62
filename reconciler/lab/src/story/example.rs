//! The lab's own example on a testbed: its hosts, its repository and its plan.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::thread;
use std::time::Duration;

use crate::bystander::Bystander;
use crate::client::Client;
use crate::link::Mac;
use crate::namespace::ROOT;
use crate::owners::{self, Owners};
use crate::rehearsal::Plan;
use crate::rehearsal::manifests::{FIRST_COMMIT, Input, Manifests, NODES, file};
use crate::repository::Repository;
use crate::testbed::layout::Layout;
use crate::testbed::{Guest, Hosts as _, Namespaces};
use crate::{LabError, now, wall_time};
use rendezvip_status::snapshot::{MemberState, Snapshot};

/// The index of the only network.
const LAN: usize = 0;

/// The time between two looks at git or at a node's status. The latter starts a process.
const GLANCE: Duration = Duration::from_millis(200);

/// Three hosts on one network.
pub(super) struct Example {
    pub(super) hosts: Namespaces,
    pub(super) repository: Repository,
    /// The owners according to the plan of the latest valid commit.
    pub(super) planned: Owners,
    manifests: Manifests,
    plan: Plan,
}

impl Example {
    /// Commits the first manifests. No host runs yet.
    pub(super) fn new(plan: Plan) -> Result<Self, LabError> {
        let manifests = Input::Example.read_again()?;
        let repository = Input::Example.repository(Path::new(ROOT), &manifests)?;
        let hosts = Namespaces::new(Layout::default(), repository.source())?.with_quick_commits();
        let mut example = Self { hosts, repository, planned: Owners::new(), manifests, plan };
        example.commit(FIRST_COMMIT)?;
        Ok(example)
    }

    /// Commits a new file, or removes one if the text is empty.
    pub(super) fn push(&mut self, message: &str, path: &str, text: &str) -> Result<(), LabError> {
        let files = &mut self.manifests.listing.files;
        files.retain(|file| file.path != path);
        files.extend((!text.is_empty()).then(|| file(path, text)));
        self.commit(message)
    }

    fn commit(&mut self, message: &str) -> Result<(), LabError> {
        self.repository.replace_at(wall_time(), message, &self.manifests.listing.files)?;
        if let Some(desired) = self.manifests.load().desired {
            self.hosts.change(Layout::of(&desired, self.hosts.layout()))?;
            self.planned = (self.plan)(&desired, None);
        }
        Ok(())
    }

    pub(super) fn guest(&self) -> &Guest {
        self.hosts.guest(LAN)
    }

    pub(super) fn client(&self) -> &Client {
        &self.guest().client
    }

    pub(super) fn bystander(&self) -> &Bystander {
        &self.guest().bystander
    }

    pub(super) fn vips(&self) -> BTreeSet<IpAddr> {
        self.planned.keys().copied().collect()
    }

    /// The VIPs that are planned on a node.
    pub(super) fn vips_of(&self, name: &str) -> BTreeSet<IpAddr> {
        self.planned.iter().filter(|(_, owner)| *owner == name).map(|(vip, _)| *vip).collect()
    }

    pub(super) fn mac(&self, name: &str) -> Mac {
        self.hosts.layout().host(name).expect("the example has this node").ports[LAN].mac
    }

    /// The number of probes that were lost since the client's last mark.
    pub(super) fn lost(&self) -> u64 {
        self.client().report().values().map(|service| service.lost).sum()
    }

    /// Waits until every VIP replies from its planned node, and all nodes are members. The error
    /// names what is still wrong.
    pub(super) fn settle(&self, limit: Duration) -> Result<(), String> {
        let planned: BTreeMap<IpAddr, Mac> =
            self.planned.iter().map(|(vip, owner)| (*vip, self.mac(owner))).collect();
        if self.bystander().wait(limit, |claimants| *claimants == planned).is_none() {
            owners::compare(&self.hosts.claimed(), &self.planned)?;
        }
        if !self.client().answered(&self.vips(), limit) {
            return Err(format!("no reply to the client: {:?}", self.client().report()));
        }
        let is_whole =
            |status: &Snapshot| status.members.iter().all(|it| it.state == MemberState::Alive);
        let status = self.await_status(NODES[0], limit, is_whole);
        status.map(drop).ok_or_else(|| format!("{} does not see all nodes alive", NODES[0]))
    }

    /// The status of a node, as soon as it satisfies `condition`. None if `limit` passes first.
    pub(super) fn await_status(
        &self,
        name: &str,
        limit: Duration,
        condition: impl Fn(&Snapshot) -> bool,
    ) -> Option<Snapshot> {
        retry(limit, || self.hosts.status(name).filter(&condition).ok_or(())).ok()
    }

    /// Waits until the status branch names the current claimants and the newest commit of `main`.
    /// The error names what is still wrong.
    pub(super) fn await_commit(&self, limit: Duration) -> Result<(), String> {
        retry(limit, || owners::check_status(&self.repository, &self.hosts.claimed()))
    }
}

/// The first success, or the latest error once `limit` has passed.
fn retry<T, E>(limit: Duration, attempt: impl Fn() -> Result<T, E>) -> Result<T, E> {
    let start = now();
    loop {
        let result = attempt();
        if result.is_ok() || now().since(start) >= limit {
            return result;
        }
        thread::sleep(GLANCE);
    }
}
