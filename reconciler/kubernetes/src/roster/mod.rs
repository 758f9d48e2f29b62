//! The process's part in the roster. It reports the Nodes, the ConfigMap and the pods of Local
//! Services, and writes what the daemon has decided and sealed.

mod store;

use std::collections::BTreeSet;

use tokio::sync::mpsc::{Sender, channel};
use tokio::task::JoinHandle;

use crate::daemon::OnChange;
use crate::events::{Notice, Reason};
use crate::objects::{Objects, Service, Slice};
use rendezvip_agent::kubernetes::protocol::{ConfigMap, Declared, RosterNews, Update};
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

/// A handle to the task that watches and writes. Dropping it ends the task.
pub(crate) struct RosterTask {
    task: JoinHandle<()>,
    writes: Sender<ConfigMap>,
    local_servers: OnChange,
}

impl RosterTask {
    pub(crate) fn start(settings: &Kubernetes) -> Self {
        let (writes, queue) = channel(1);
        let task = tokio::spawn(store::run(settings.kubeconfig.clone(), queue));
        Self { task, writes, local_servers: OnChange::default() }
    }

    /// Starts a compare-and-swap, unless one waits already. The daemon repeats a lost one.
    pub(crate) fn write(&self, config_map: ConfigMap) {
        let _ = self.writes.try_send(config_map);
    }

    pub(crate) fn report_local_servers(&mut self, objects: &Objects) {
        let mut servers = BTreeSet::new();
        for (_, slices) in objects.our_services().filter(|(service, _)| service.is_local) {
            let nodes = slices.iter().flat_map(|slice| &slice.serving);
            servers.insert(nodes.filter_map(|name| NodeName::new(name).ok()).collect());
        }
        self.local_servers.send(Update::Roster(RosterNews::LocalServers(servers)));
    }
}

impl Drop for RosterTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The warning for a Local Service whose pods are all on nodes without a seat.
pub(crate) fn lacks_seat(
    service: &Service,
    slices: &[&Slice],
    declared: &Declared,
) -> Option<Notice> {
    let nodes: BTreeSet<String> = slices.iter().flat_map(|it| &it.serving).cloned().collect();
    let mut pools = declared.pools.iter();
    let is_in_pool =
        pools.any(|pool| service.addresses.iter().any(|it| pool.addresses.contains(it)));
    if !service.is_local || !is_in_pool || nodes.is_empty() || !nodes.is_disjoint(&declared.nodes) {
        return None;
    }
    let message = format!(
        "the traffic policy is Local, and the pods run only on nodes without a seat ({}); move a \
         pod, or see `rendezvip status` there for the reason",
        some(&nodes, 3)
    );
    Some(Notice::new(Reason::AnnounceFailed, message))
}
