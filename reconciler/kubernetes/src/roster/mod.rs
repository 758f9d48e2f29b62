//! The process's part in the roster. It reports the Nodes, the ConfigMap and the pods of Local
//! Services, and writes what the daemon has decided and sealed.

mod store;

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::mpsc::{Sender, channel};
use tokio::task::JoinHandle;

use crate::daemon::OnChange;
use crate::events::{Notice, Reason};
use crate::objects::{Objects, Service, Slice};
use rendezvip_agent::kubernetes::protocol::{ConfigMap, Declared, RosterNews, Update};
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_membership::roster::facts::LocalService;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::some;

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

/// The warning for a Local Service whose pods are all on Nodes without a seat for its pool. A seat
/// that drains serves no pool. `reasons` says why Nodes that should have a seat have none.
pub(crate) fn lacks_seat(
    service: &Service,
    slices: &[&Slice],
    declared: &Declared,
    reasons: &BTreeMap<String, String>,
) -> Option<Notice> {
    let nodes: BTreeSet<String> = slices.iter().flat_map(|it| &it.serving).cloned().collect();
    let mut pools = declared.pools.iter();
    let pool = pools.find(|pool| service.addresses.iter().any(|it| pool.addresses.contains(it)))?;
    if !service.is_local || nodes.is_empty() || !nodes.is_disjoint(&pool.nodes) {
        return None;
    }
    if !nodes.is_disjoint(&declared.nodes) {
        let message = format!(
            "the traffic policy is Local, and no pod runs on a node of pool {}; move a pod, or give \
             its Node the labels of `nodesFrom` and of the pool's `nodeSelector`",
            pool.name
        );
        // Moving a pod does not help if the pool has no node, or refuses the namespace.
        let is_usable = !pool.nodes.is_empty() && service.may_use(pool);
        return is_usable.then(|| Notice::new(Reason::AnnounceFailed, message));
    }
    let reason = nodes.iter().find_map(|node| reasons.get(node)).map_or(
        "a Node needs the labels of `nodesFrom` and of the pool's `nodeSelector`, and no exclude \
         label",
        String::as_str,
    );
    let message = format!(
        "the traffic policy is Local, and the pods run only on nodes without a seat ({}): {reason}",
        some(&nodes, 3)
    );
    Some(Notice::new(Reason::AnnounceFailed, message))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{pool, service, slice};

    #[test]
    fn pod_on_a_draining_seat_gets_advice_about_labels() {
        let nodes = ["here", "draining"].map(str::to_owned).into();
        let declared = Declared { pools: vec![pool("lan", "10.0.0.1")], nodes };
        let web = Service { is_local: true, ..service("web", "10.0.0.1") };
        let with_pod_on = |node| {
            let notice = lacks_seat(&web, &[&slice("web", &[node], &[])], &declared, &[].into());
            notice.map(|notice| notice.message)
        };
        assert_eq!(with_pod_on("here"), None);
        assert!(with_pod_on("idle").unwrap().contains("without a seat (idle)"));
        assert!(with_pod_on("draining").unwrap().contains("give its Node the labels"));
    }
}
