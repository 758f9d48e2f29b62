//! Carries out an allocation on the API server: first the ledger, then the statuses.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use k8s_openapi::api::core::v1;
use kube::Client;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::allocation::{self, Plan, Restrictions, Write};
use crate::events::{Notice, Reason};
use crate::ledger::Ledger;
use crate::objects::{Service, Services, split_name};
use crate::{client, nodes};
use rendezvip_agent::kubernetes::protocol::Declared;
use rendezvip_types::vip::Vip;

/// The ConfigMap with the ledger, in the namespace of the pod or of the kubeconfig's context.
const LEDGER_NAME: &str = "rendezvip-addresses";
const LEDGER_KEY: &str = "ledger.json";
const PARALLEL_REQUESTS: usize = 8;
/// Minimum time between two rounds, which batches a burst of new Services.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
const FAILURE_PAUSE: Duration = Duration::from_secs(3);
/// Each rank waits this much longer for the Services to come to rest.
const RANK_DELAY: Duration = Duration::from_secs(1);
const MAX_RANK: u32 = 5;
/// Maximum time for which a round waits until the watch shows the writes of the round before.
const WATCH_PATIENCE: Duration = Duration::from_secs(5);
/// A round ends after this number of conflicts, which mean that another allocator is ahead.
const MAX_CONFLICTS: usize = PARALLEL_REQUESTS;

/// The time of this node's next round.
///
/// The first node allocates at once. The others follow later and normally find nothing to do, so
/// allocation needs no election that could fail.
#[derive(Debug, Default)]
pub(crate) struct Turn {
    /// The first and the latest change since the last round began.
    changes: Option<(Instant, Instant)>,
    not_before: Option<Instant>,
    /// The Services that the last round wrote, and that the watch still shows unchanged. Another
    /// round would write them again, in vain.
    unseen: BTreeSet<String>,
}

impl Turn {
    pub(crate) fn changed(&mut self, now: Instant) {
        let first = self.changes.map_or(now, |(first, _)| first);
        self.changes = Some((first, now));
    }

    /// Notes a change of one Service. `is_assignment` shows that some allocator is at work, so the
    /// later ranks need not step in.
    pub(crate) fn service_changed(&mut self, now: Instant, name: &str, is_assignment: bool) {
        self.unseen.remove(name);
        if is_assignment {
            self.changes = None;
        }
        self.changed(now);
    }

    pub(crate) fn due(&self, rank: usize) -> Option<Instant> {
        let (first, latest) = self.changes?;
        let delay = RANK_DELAY * u32::try_from(rank).unwrap_or(MAX_RANK).min(MAX_RANK);
        // Services that never come to rest must not postpone the round forever.
        let due = (latest + delay).min(first + delay * 10);
        let Some(not_before) = self.not_before else { return Some(due) };
        let for_watch = if self.unseen.is_empty() { Duration::ZERO } else { WATCH_PATIENCE };
        Some(due.max(not_before + for_watch))
    }

    pub(crate) fn begin(&mut self) {
        self.changes = None;
    }

    pub(crate) fn end(&mut self, now: Instant, outcome: Option<&Outcome>, services: &Services) {
        self.unseen.clear();
        for Write { service, .. } in outcome.iter().flat_map(|outcome| &outcome.written) {
            if services.get(&service.name).is_some_and(|seen| seen.version == service.version) {
                self.unseen.insert(service.name.clone());
            }
        }
        let has_failed = outcome.is_some_and(|outcome| outcome.failure.is_some());
        self.not_before = Some(now + if has_failed { FAILURE_PAUSE } else { ROUND_PAUSE });
        if has_failed || outcome.is_none() {
            self.changed(now);
        }
    }
}

/// The result of a round.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The statuses that this node has written.
    pub written: Vec<Write>,
    /// Why Services lack what they request, by name.
    pub problems: BTreeMap<String, Notice>,
    /// A request that failed. The round must be repeated.
    pub failure: Option<String>,
    /// [`Restrictions::is_of_node`] for the next round.
    pub is_of_node: BTreeMap<Vip, bool>,
}

impl Outcome {
    fn fail(&mut self, service: &Service, message: String) {
        self.failure = Some(message.clone());
        self.problems.insert(service.name.clone(), Notice::new(Reason::AllocationFailed, message));
    }
}

/// Runs one round. `None` means that another allocator was faster, or that `services` is outdated.
pub(crate) async fn round(
    client: Client,
    declared: Arc<Declared>,
    services: Services,
    mut restrictions: Restrictions,
) -> Option<Outcome> {
    let lookup =
        find_node_addresses(&client, &declared, &services, &mut restrictions.is_of_node).await;
    // Most Services do not depend on the Nodes' addresses, so the round continues without them.
    let mut outcome = allocate(&client, &declared, &services, &restrictions).await?;
    if let Err(error) = lookup {
        outcome.failure = Some(format!("cannot list the Nodes: {}", client::describe(&error)));
    }
    outcome.is_of_node = restrictions.is_of_node;
    Some(outcome)
}

/// Finds out which addresses belong to Nodes: those of Services outside the pools, and those of the
/// pools while a Service needs one. The list of a large cluster is expensive, so only an address
/// that `is_of_node` lacks causes a request.
async fn find_node_addresses(
    client: &Client,
    declared: &Declared,
    services: &Services,
    is_of_node: &mut BTreeMap<Vip, bool>,
) -> kube::Result<()> {
    let mut relevant = BTreeSet::new();
    let mut is_address_needed = false;
    for service in services.values().filter(|service| service.is_ours) {
        relevant.extend(service.addresses.iter().copied().filter(|vip| !declared.has(*vip)));
        is_address_needed |= needs_address(declared, service);
    }
    is_of_node.retain(|vip, _| relevant.contains(vip) || declared.has(*vip));
    if is_address_needed {
        relevant.extend(declared.pools.iter().flat_map(|pool| pool.addresses.iter().copied()));
    }
    if relevant.iter().any(|vip| !is_of_node.contains_key(vip)) {
        let nodes = nodes::fetch(client, None).await?;
        let taken: BTreeSet<_> = nodes.into_iter().flat_map(|node| node.addresses).collect();
        is_of_node.extend(relevant.into_iter().map(|vip| (vip, taken.contains(&vip.address()))));
    }
    Ok(())
}

/// Whether a Service lacks an address, or requests another pool than it has.
fn needs_address(declared: &Declared, service: &Service) -> bool {
    let current = &service.addresses;
    let pool = declared.pools.iter().find(|it| service.requested_pool.as_ref() == Some(&it.name));
    current.len() < service.families.len()
        || pool.is_some_and(|pool| current.iter().any(|vip| !pool.addresses.contains(vip)))
}

async fn allocate(
    client: &Client,
    declared: &Declared,
    services: &Services,
    restrictions: &Restrictions,
) -> Option<Outcome> {
    match claim(client, declared, services, restrictions).await {
        Ok(plan) => Some(write_statuses(client, plan?).await),
        Err(error) if client::is_conflict(&error) => None,
        Err(error) => {
            let message = format!(
                "cannot update the ConfigMap {}/{LEDGER_NAME}: {}",
                client.default_namespace(),
                client::describe(&error)
            );
            // This plan only shows which Services the failure affects.
            let plan =
                allocation::plan(&declared.pools, services, &Ledger::default(), restrictions);
            let mut outcome = Outcome { problems: plan.problems, ..Outcome::default() };
            for write in &plan.writes {
                outcome.fail(&write.service, message.clone());
            }
            outcome.failure = Some(message);
            Some(outcome)
        }
    }
}

/// Returns a plan whose claims are in the stored ledger, or `None` if `services` is outdated.
async fn claim(
    client: &Client,
    declared: &Declared,
    services: &Services,
    restrictions: &Restrictions,
) -> kube::Result<Option<Plan>> {
    let api = client::within::<v1::ConfigMap>(client, client.default_namespace());
    let stored = api.get_opt(LEDGER_NAME).await?;
    let ledger = stored.as_ref().and_then(read_ledger).unwrap_or_default();
    let plan = allocation::plan(&declared.pools, services, &ledger, restrictions);
    if plan.ledger == ledger {
        return Ok(Some(plan));
    }
    let mut confirmations = stream::iter(ledger.changed_claims(&plan.ledger))
        .map(|name| is_current(client, services, name))
        .buffer_unordered(PARALLEL_REQUESTS);
    while let Some(is_current) = confirmations.next().await {
        if !is_current? {
            return Ok(None);
        }
    }
    let text = serde_json::to_string(&plan.ledger).map_err(kube::Error::SerdeError)?;
    let data = json!({"data": {LEDGER_KEY: text}});
    match stored {
        // The object has its `resourceVersion`, so this is a compare-and-swap.
        Some(stored) => {
            api.replace(LEDGER_NAME, &PostParams::default(), &stored.data(data)).await?
        }
        None => {
            let new = DynamicObject::new(LEDGER_NAME, &ApiResource::erase::<v1::ConfigMap>(&()));
            api.create(&PostParams::default(), &new.data(data)).await?
        }
    };
    Ok(Some(plan))
}

/// `None` if the ledger is damaged. The statuses then rebuild it.
fn read_ledger(config_map: &DynamicObject) -> Option<Ledger> {
    let ledger: Ledger =
        serde_json::from_str(config_map.data["data"][LEDGER_KEY].as_str()?).ok()?;
    // Names become parts of URLs.
    let is_label = |text: &str| {
        !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let mut names = ledger.claims.keys().map(|name| split_name(name));
    names.all(|(namespace, name)| is_label(namespace) && is_label(name)).then_some(ledger)
}

/// Whether `services` has the same version of a Service as the API server, or both have none.
async fn is_current(client: &Client, services: &Services, full_name: String) -> kube::Result<bool> {
    let (namespace, name) = split_name(&full_name);
    let object = client::within::<v1::Service>(client, namespace).get_opt(name).await?;
    let live = object.and_then(|object| Service::read(&object, None));
    Ok(live.as_ref().map(|it| &it.version) == services.get(&full_name).map(|it| &it.version))
}

async fn write_statuses(client: &Client, plan: Plan) -> Outcome {
    let mut outcome = Outcome { problems: plan.problems, ..Outcome::default() };
    let mut waiting = plan.writes.into_iter();
    let mut running = FuturesUnordered::new();
    let mut conflicts = 0;
    loop {
        while running.len() < PARALLEL_REQUESTS
            && conflicts < MAX_CONFLICTS
            && let Some(write) = waiting.next()
        {
            running.push(async move { (write_status(client, &write).await, write) });
        }
        let Some((result, write)) = running.next().await else { break };
        match result {
            Ok(()) => outcome.written.push(write),
            // The Service has changed or is gone, so the watch starts another round.
            Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => conflicts += 1,
            Err(error) => {
                let message = format!("cannot write the status: {}", client::describe(&error));
                outcome.fail(&write.service, message);
            }
        }
    }
    outcome
}

async fn write_status(client: &Client, write: &Write) -> kube::Result<()> {
    let ingress: Vec<Value> = write.addresses.iter().map(|vip| json!({"ip": vip})).collect();
    let patch = Patch::Merge(json!({
        "metadata": {
            "resourceVersion": write.service.version,
            "annotations": {"metallb.io/ip-allocated-from-pool": write.pool},
        },
        "status": {"loadBalancer": {"ingress": ingress}},
    }));
    let (namespace, name) = split_name(&write.service.name);
    let parameters =
        PatchParams { field_manager: Some("rendezvip".to_owned()), ..PatchParams::default() };
    client::within::<v1::Service>(client, namespace)
        .patch_status(name, &parameters, &patch)
        .await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{by_name, pool, service};

    /// The new pool may include the address of a Node.
    #[test]
    fn change_of_pool_needs_an_address() {
        let declared = Declared { pools: vec![pool("lan", "10.0.0.1")], ..Declared::default() };
        for (address, is_needed) in [("", true), ("10.0.0.1", false), ("10.9.0.1", true)] {
            let web = Service { requested_pool: Some("lan".to_owned()), ..service("web", address) };
            assert_eq!(needs_address(&declared, &web), is_needed);
        }
    }

    #[test]
    fn later_ranks_wait_but_not_forever() {
        let start = Instant::now();
        let mut turn = Turn::default();
        turn.changed(start);
        assert_eq!(turn.due(0), Some(start));
        assert_eq!(turn.due(2), Some(start + RANK_DELAY * 2));
        turn.changed(start + RANK_DELAY * 60);
        assert_eq!(turn.due(1), Some(start + RANK_DELAY * 10));
    }

    #[test]
    fn only_unfinished_rounds_are_repeated() {
        let now = Instant::now();
        let mut turn = Turn::default();
        turn.end(now, Some(&Outcome::default()), &Services::new());
        assert_eq!(turn.due(0), None);
        turn.end(now, None, &Services::new());
        assert_eq!(turn.due(0), Some(now + ROUND_PAUSE));
    }

    #[test]
    fn later_ranks_leave_a_busy_allocator_alone() {
        let start = Instant::now();
        let later = start + RANK_DELAY * 60;
        let mut turn = Turn::default();
        turn.changed(start);
        turn.service_changed(later, "shop/web", true);
        assert_eq!(turn.due(1), Some(later + RANK_DELAY));
    }

    #[test]
    fn round_waits_for_its_own_writes() {
        let now = Instant::now();
        let services = by_name(&[service("web", "")]);
        let service = services["shop/web"].clone();
        let write = Write { service, addresses: Vec::new(), picked: Vec::new(), pool: None };
        let mut turn = Turn::default();
        turn.end(now, Some(&Outcome { written: vec![write], ..Outcome::default() }), &services);
        turn.service_changed(now, "shop/other", false);
        assert_eq!(turn.due(0), Some(now + ROUND_PAUSE + WATCH_PATIENCE));
        turn.service_changed(now, "shop/web", true);
        assert_eq!(turn.due(0), Some(now + ROUND_PAUSE));
    }
}
