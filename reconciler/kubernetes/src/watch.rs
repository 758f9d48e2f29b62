//! Follows Services, EndpointSlices and this host's Node.
//!
//! After any error, all three start again with a new client and new lists. That reads a replaced
//! kubeconfig, and shows exactly when the node is in sync again. An incomplete list never leaves
//! this module.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt as _};
use k8s_openapi::api::{core, discovery};
use kube::Client;
use kube::api::DynamicObject;
use kube::runtime::watcher::{self, Event, watcher};
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep};

use crate::client::{self, WATCH_SECONDS};
use crate::objects::{Node, Objects, Service, Slice, external_addresses, full_name};
use rendezvip_manifest::agent_file::Kubernetes;
use rendezvip_types::vip::Vip;

/// Objects in one page of a list. Only one page is in memory in full.
pub(crate) const PAGE_SIZE: u32 = 100;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const MAX_PAUSE: Duration = Duration::from_secs(5);
/// Watches that last for this time have worked, so their end is no lasting problem yet.
const STABLE: Duration = Duration::from_secs(2);

/// A message of the watches.
pub(crate) enum News {
    /// All lists are complete.
    Listed(Client, Objects),
    /// An object has changed since the lists.
    Changed(Change),
    /// The watches have ended. A single failure has no text, because watches expire routinely.
    Lost(Option<String>),
    /// The watches work.
    Stable,
}

/// The new state of an object. `None` means that it is gone or irrelevant.
pub(crate) enum Change {
    /// Also has `spec.externalIPs`, which count for Services of any type.
    Service(String, Option<Arc<Service>>, Vec<Vip>),
    Slice(String, Option<Slice>),
    Node(Option<Node>),
}

impl Change {
    /// Whether the change gives a pending Service of our class its addresses.
    pub(crate) fn is_assignment(&self, objects: &Objects) -> bool {
        let Self::Service(name, Some(new), _) = self else { return false };
        let was_pending = objects.services.get(name).is_some_and(|old| old.addresses.is_empty());
        new.is_ours && was_pending && !new.addresses.is_empty()
    }

    /// Returns whether the change can affect a Service of type LoadBalancer.
    pub(crate) fn apply(self, objects: &mut Objects) -> bool {
        match self {
            Self::Service(name, service, external) => {
                let has_other_external =
                    objects.external.remove(&name).unwrap_or_default() != external;
                if !external.is_empty() {
                    objects.external.insert(name.clone(), external);
                }
                let Some(service) = service else {
                    return objects.services.remove(&name).is_some() || has_other_external;
                };
                objects.services.insert(name, service);
                true
            }
            Self::Slice(name, new) => {
                let old = objects.slices.remove(&name);
                let is_used = |slice: &Slice| objects.services.contains_key(&slice.service);
                let is_relevant = old != new && old.iter().chain(&new).any(is_used);
                if let Some(slice) = new {
                    objects.slices.insert(name, slice);
                }
                is_relevant
            }
            Self::Node(node) => std::mem::replace(&mut objects.node, node) != objects.node,
        }
    }
}

#[derive(Clone, Copy)]
enum Kind {
    Node,
    Service,
    Slice,
}

type Watch = BoxStream<'static, (Kind, watcher::Result<Event<DynamicObject>>)>;

/// The task that watches.
pub(crate) struct Watches {
    node: String,
    settings: Kubernetes,
    news: Sender<News>,
    /// Failed attempts since the watches last worked.
    failures: u32,
}

impl Watches {
    pub(crate) fn new(node: String, settings: Kubernetes, news: Sender<News>) -> Self {
        Self { node, settings, news, failures: 0 }
    }

    pub(crate) async fn run(mut self) {
        loop {
            let Err(problem) = self.follow().await;
            let _ = self.news.send(News::Lost((self.failures > 0).then_some(problem))).await;
            let pause = FIRST_PAUSE.saturating_mul(2_u32.saturating_pow(self.failures));
            self.failures = self.failures.saturating_add(1);
            sleep(pause.min(MAX_PAUSE)).await;
        }
    }

    async fn follow(&mut self) -> Result<Infallible, String> {
        let client = match &self.settings.kubeconfig {
            Some(path) => client::with_kubeconfig(Some(path)).await?,
            None => client::in_pod()?,
        };
        // The lists run one at a time, so that each attempt fails with the same message.
        let mut objects = Objects::default();
        let mut watches = stream::SelectAll::new();
        for kind in [Kind::Node, Kind::Service, Kind::Slice] {
            let mut watch = self.open(&client, kind);
            while let Some((_, event)) = watch.next().await {
                match event.map_err(describe)? {
                    Event::InitApply(object) => _ = self.read(kind, &object).apply(&mut objects),
                    Event::InitDone => break,
                    _ => {}
                }
            }
            watches.push(watch);
        }
        let _ = self.news.send(News::Listed(client, objects)).await;

        let stable_at = Instant::now() + STABLE;
        let mut is_stable = false;
        loop {
            let news = tokio::select! {
                () = tokio::time::sleep_until(stable_at), if !is_stable => {
                    is_stable = true;
                    self.failures = 0;
                    News::Stable
                }
                next = watches.next() => {
                    let (kind, event) = next.ok_or("the watches have ended")?;
                    match event.map_err(describe)? {
                        Event::Apply(object) => News::Changed(self.read(kind, &object)),
                        Event::Delete(object) => News::Changed(removal(kind, &object)),
                        _ => return Err("a watch has expired".to_owned()),
                    }
                }
            };
            let _ = self.news.send(news).await;
        }
    }

    fn open(&self, client: &Client, kind: Kind) -> Watch {
        let config = watcher::Config::default().timeout(WATCH_SECONDS).page_size(PAGE_SIZE);
        let (api, config) = match kind {
            Kind::Node => (
                client::all::<core::v1::Node>(client),
                config.fields(&format!("metadata.name={}", self.node)),
            ),
            Kind::Service => (client::all::<core::v1::Service>(client), config),
            Kind::Slice => (
                client::all::<discovery::v1::EndpointSlice>(client),
                config.labels("!service.kubernetes.io/headless"),
            ),
        };
        watcher(api, config).map(move |event| (kind, event)).boxed()
    }

    fn read(&self, kind: Kind, object: &DynamicObject) -> Change {
        match kind {
            Kind::Node => Change::Node(Some(Node::read(object))),
            Kind::Service => {
                let service = Service::read(object, self.settings.class.as_deref());
                Change::Service(
                    full_name(object),
                    service.map(Arc::new),
                    external_addresses(object),
                )
            }
            Kind::Slice => Change::Slice(full_name(object), Slice::read(object)),
        }
    }
}

fn removal(kind: Kind, object: &DynamicObject) -> Change {
    match kind {
        Kind::Node => Change::Node(None),
        Kind::Service => Change::Service(full_name(object), None, Vec::new()),
        Kind::Slice => Change::Slice(full_name(object), None),
    }
}

pub(crate) fn describe(error: watcher::Error) -> String {
    match error {
        watcher::Error::InitialListFailed(error)
        | watcher::Error::WatchStartFailed(error)
        | watcher::Error::WatchFailed(error) => client::describe(&error),
        watcher::Error::WatchError(status) => client::describe(&kube::Error::Api(status)),
        watcher::Error::NoResourceVersion => error.to_string(),
    }
}
