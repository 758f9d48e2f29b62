//! Watches all Nodes and the roster's ConfigMap, and replaces that by compare-and-swap.
//!
//! These watches are separate from those of the Services, so a missing permission stops no offer.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt as _};
use k8s_openapi::api::core::v1;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, PostParams};
use kube::runtime::watcher::{self, Event, watcher};
use serde_json::json;
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep, sleep_until};

use crate::client::{self, WATCH_SECONDS};
use crate::daemon;
use crate::objects::Node;
use crate::watch::{PAGE_SIZE, describe};
use rendezvip_agent::kubernetes::protocol::{ConfigMap, RosterNews, Update};
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_membership::roster::CONFIG_MAP;
use rendezvip_membership::roster::facts::{Machine, Machines};
use rendezvip_membership::roster::seal::Sealed;
use rendezvip_types::name::NodeName;

const ROSTER_KEY: &str = "roster.json";
const SEALS_KEY: &str = "seals";

/// The chart gives its pods the name of their release in this variable.
const RELEASE_VARIABLE: &str = "RENDEZVIP_HELM_RELEASE";
/// Names the release that wrote the roster. No other release deletes it when it is uninstalled.
const RELEASE_ANNOTATION: &str = "rendezvip/release";

/// The taints with which the Cluster Autoscaler and Karpenter announce the removal of a machine.
const REMOVAL_TAINTS: [&str; 2] = ["ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"];

/// Changes of Nodes within this time are reported together.
const BATCH_TIME: Duration = Duration::from_millis(50);

const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(5);

type Watch = BoxStream<'static, watcher::Result<Event<DynamicObject>>>;

pub(crate) async fn run(settings: Kubernetes, mut writes: Receiver<ConfigMap>) {
    let mut pause = FIRST_PAUSE;
    loop {
        let began = Instant::now();
        let Err(error) = follow(&settings, &mut writes).await;
        send(RosterNews::Lost(error));
        pause = if began.elapsed() > MAX_PAUSE { FIRST_PAUSE } else { MAX_PAUSE.min(pause * 2) };
        sleep(pause).await;
    }
}

fn send(news: RosterNews) {
    daemon::send(&Update::Roster(news));
}

async fn follow(
    settings: &Kubernetes,
    writes: &mut Receiver<ConfigMap>,
) -> Result<Infallible, String> {
    let client = match &settings.kubeconfig {
        Some(path) => client::with_kubeconfig(Some(path)).await?,
        None => client::in_pod()?,
    };
    let config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(PAGE_SIZE);
    let api = client::within::<v1::ConfigMap>(&client, client.default_namespace());
    let only_roster = config.clone().fields(&format!("metadata.name={CONFIG_MAP}"));
    let mut config_maps = watcher(api.clone(), only_roster).boxed();
    let mut nodes = watcher(client::all::<v1::Node>(&client), config).boxed();

    // The Nodes come second, so that they are at least as new as the seats.
    let mut stored = ConfigMap::default();
    list(&mut config_maps, |object| stored = read_config_map(object)).await?;
    let mut machines = Machines::new();
    list(&mut nodes, |object| _ = update(&mut machines, object, true, settings)).await?;
    // A write that has waited through an outage rests on outdated facts.
    while writes.try_recv().is_ok() {}
    send(RosterNews::ConfigMap(stored));

    let mut report_at = Some(Instant::now());
    loop {
        tokio::select! {
            change = next_change(&mut config_maps) => {
                let (object, exists) = change?;
                let stored = if exists { read_config_map(&object) } else { ConfigMap::default() };
                send(RosterNews::ConfigMap(stored));
            }
            change = next_change(&mut nodes) => {
                let (object, exists) = change?;
                if update(&mut machines, &object, exists, settings) {
                    report_at.get_or_insert(Instant::now() + BATCH_TIME);
                }
            }
            () = sleep_until(report_at.unwrap_or_else(Instant::now)), if report_at.is_some() => {
                report_at = None;
                send(RosterNews::Machines(machines.clone()));
            }
            Some(config_map) = writes.recv() => {
                tokio::spawn(write(api.clone(), config_map));
            }
        }
    }
}

async fn next_event(watch: &mut Watch) -> Result<Event<DynamicObject>, String> {
    watch.next().await.ok_or("a watch has ended")?.map_err(describe)
}

async fn list(watch: &mut Watch, mut read: impl FnMut(&DynamicObject)) -> Result<(), String> {
    loop {
        match next_event(watch).await? {
            Event::InitApply(object) => read(&object),
            Event::InitDone => return Ok(()),
            _ => {}
        }
    }
}

/// The next changed object, and whether it still exists.
async fn next_change(watch: &mut Watch) -> Result<(DynamicObject, bool), String> {
    match next_event(watch).await? {
        Event::Apply(object) => Ok((object, true)),
        Event::Delete(object) => Ok((object, false)),
        _ => Err("a watch has expired".to_owned()),
    }
}

/// Returns whether `machines` has changed. No daemon can run under an invalid name.
fn update(
    machines: &mut Machines,
    object: &DynamicObject,
    exists: bool,
    settings: &Kubernetes,
) -> bool {
    let Ok(name) = NodeName::new(&object.name_any()) else { return false };
    if !exists {
        return machines.remove(&name).is_some();
    }
    let node = Node::read(object);
    let mut taints = object.data["spec"]["taints"].as_array().into_iter().flatten();
    let is_tainted = taints.any(|taint| REMOVAL_TAINTS.iter().any(|key| taint["key"] == *key));
    let mut conditions = object.data["status"]["conditions"].as_array().into_iter().flatten();
    let machine = Machine {
        uid: object.uid().unwrap_or_default(),
        created: object.creation_timestamp().map_or(0, |time| time.0.as_second()),
        is_excluded: node.exclusion(settings.ignore_exclude_label).is_some(),
        addresses: node.addresses,
        labels: object.labels().clone(),
        is_marked: node.is_cordoned || is_tainted,
        is_unready: conditions.any(|it| it["type"] == "Ready" && it["status"] != "True"),
    };
    machines.insert(name, machine.clone()) != Some(machine)
}

fn read_config_map(object: &DynamicObject) -> ConfigMap {
    let text = |key: &str| object.data["data"][key].as_str().unwrap_or_default().to_owned();
    let content = Sealed { roster: text(ROSTER_KEY), seals: text(SEALS_KEY) };
    ConfigMap { version: object.resource_version(), content }
}

/// The watch reports the winner of a race, so a conflict is no failure.
async fn write(api: Api<DynamicObject>, ConfigMap { version, content }: ConfigMap) {
    let mut object = DynamicObject::new(CONFIG_MAP, &ApiResource::erase::<v1::ConfigMap>(&()))
        .data(json!({"data": {ROSTER_KEY: content.roster, SEALS_KEY: content.seals}}));
    if let Ok(release) = std::env::var(RELEASE_VARIABLE) {
        object.annotations_mut().insert(RELEASE_ANNOTATION.to_owned(), release);
    }
    object.metadata.resource_version = version;
    let result = match object.metadata.resource_version {
        Some(_) => api.replace(CONFIG_MAP, &PostParams::default(), &object).await,
        None => api.create(&PostParams::default(), &object).await,
    };
    if let Err(error) = result
        && !client::is_conflict(&error)
    {
        send(RosterNews::WriteFailed(client::describe(&error)));
    }
}
