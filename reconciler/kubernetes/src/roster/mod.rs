//! The process's part in the roster. It reports the Nodes, the ConfigMap and the pods of Local
//! Services, and writes what the daemon has decided and sealed.

mod store;

use std::collections::BTreeSet;

use tokio::sync::mpsc::{Sender, channel};
use tokio::task::JoinHandle;

use crate::daemon::OnChange;
use crate::objects::{Objects, Service, Slice};
use rendezvip_agent::kubernetes::protocol::{ConfigMap, RosterNews, Update};
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_membership::roster::facts::LocalService;
use rendezvip_types::name::NodeName;

/// A handle to the task that watches and writes. Dropping it ends the task.
pub(crate) struct RosterTask {
    task: JoinHandle<()>,
    writes: Sender<ConfigMap>,
    local_services: OnChange,
}

impl RosterTask {
    pub(crate) fn start(settings: &Kubernetes) -> Self {
        let (writes, queue) = channel(1);
        let task = tokio::spawn(store::run(settings.clone(), queue));
        Self { task, writes, local_services: OnChange::default() }
    }

    /// Starts a compare-and-swap, unless one waits already. The daemon repeats a lost one.
    pub(crate) fn write(&self, config_map: ConfigMap) {
        let _ = self.writes.try_send(config_map);
    }

    pub(crate) fn report_local_services(&mut self, objects: &Objects) {
        let mut local: Vec<_> = objects.our_services().filter(|(it, _)| it.is_local).collect();
        local.sort_by_key(|(service, _)| service.created);
        let services = local.iter().map(|(service, slices)| local_service(service, slices));
        self.local_services.send(Update::Roster(RosterNews::LocalServices(services.collect())));
    }
}

impl Drop for RosterTask {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn local_service(service: &Service, slices: &[&Slice]) -> LocalService {
    let nodes = |of_slice: fn(&Slice) -> &BTreeSet<String>| -> BTreeSet<NodeName> {
        let names = slices.iter().flat_map(|slice| of_slice(slice));
        names.filter_map(|name| NodeName::new(name).ok()).collect()
    };
    let ready = nodes(|slice| &slice.ready);
    LocalService {
        name: service.name.clone(),
        addresses: service.addresses.clone(),
        starting: &nodes(|slice| &slice.starting) - &ready,
        terminating: &nodes(|slice| &slice.serving) - &ready,
        ready,
    }
}
