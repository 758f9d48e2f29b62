//! Writes the events that `kubectl describe service` shows, with MetalLB's reasons.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use k8s_openapi::api::core::v1;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{ApiResource, DynamicObject, PostParams};
use serde_json::json;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::time::{Instant, sleep};

use crate::client;
use crate::daemon::{self, OnChange};
use crate::objects::{Service, split_name};
use rendezvip_agent::kubernetes::protocol::Update;
use rendezvip_types::digest::Digest;

/// Maximum number of waiting events of each type. Further ones are dropped.
const MAX_QUEUED: usize = 2_048;
/// The pause between two events, so that a failover of many VIPs does not flood the API server.
const PAUSE: Duration = Duration::from_millis(50);
/// The API server deletes events after an hour, so lasting warnings are sent again.
const REPEAT: Duration = Duration::from_secs(1_800);
/// Minimum time before another attempt to write a warning.
const RETRY: Duration = Duration::from_secs(5);
/// Maximum length of a message. It leaves room for a command with the longest names.
const MAX_CHARACTERS: usize = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reason {
    IpAllocated,
    ClearAssignment,
    NodeAssigned,
    AllocationFailed,
    AdditionalAssignFailed,
    AnnounceFailed,
}

impl Reason {
    /// MetalLB's spelling, which users' alerts match.
    fn word(self) -> &'static str {
        match self {
            Self::IpAllocated => "IPAllocated",
            Self::ClearAssignment => "ClearAssignment",
            Self::NodeAssigned => "nodeAssigned",
            Self::AllocationFailed => "AllocationFailed",
            Self::AdditionalAssignFailed => "AdditionalAssignFailed",
            Self::AnnounceFailed => "announceFailed",
        }
    }
}

/// The content of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Notice {
    pub reason: Reason,
    pub message: String,
}

impl Notice {
    pub(crate) fn new(reason: Reason, message: String) -> Self {
        let line = message.lines().next().unwrap_or_default();
        Self { reason, message: line.chars().take(MAX_CHARACTERS).collect() }
    }
}

struct Queued {
    client: Client,
    /// The name of the Event object.
    name: String,
    service: String,
    uid: String,
    notice: Notice,
    at: Timestamp,
    has_failed: Arc<AtomicBool>,
}

/// The latest attempt to write a warning.
struct Attempt {
    queued_at: Instant,
    has_failed: Arc<AtomicBool>,
}

impl Attempt {
    fn is_outdated(&self, now: Instant) -> bool {
        now >= self.queued_at + if self.has_failed.load(Ordering::Relaxed) { RETRY } else { REPEAT }
    }
}

/// A handle to the task that writes events. Nothing ever waits for it.
pub(crate) struct Events {
    normal: Sender<Queued>,
    warnings: Sender<Queued>,
    /// The current warnings, by the Service's UID and the message.
    warned: BTreeMap<(String, String), Attempt>,
}

impl Events {
    pub(crate) fn start(node: String) -> Self {
        let (normal, queued_normal) = channel(MAX_QUEUED);
        let (warnings, queued_warnings) = channel(MAX_QUEUED);
        tokio::spawn(write_all(node, queued_warnings, queued_normal));
        Self { normal, warnings, warned: BTreeMap::new() }
    }

    /// Reports something that has happened.
    pub(crate) fn record(&self, client: &Client, service: &Service, notice: Notice) {
        let occasion = Timestamp::now().to_string();
        let _ = self.normal.try_send(Queued::new(client, service, notice, &occasion));
    }

    /// Replaces the lasting problems, and reports the new ones. A problem that returns gets a new
    /// event, because the time of its old one says that it is past.
    pub(crate) fn warn(
        &mut self,
        now: Instant,
        client: &Client,
        problems: Vec<(&Service, Notice)>,
    ) {
        let mut earlier = std::mem::take(&mut self.warned);
        let second = Timestamp::now().as_second().to_string();
        for (service, notice) in problems {
            let key = (service.uid.clone(), notice.message.clone());
            if self.warned.contains_key(&key) {
                continue;
            }
            let attempt = earlier.remove(&key);
            let is_new = attempt.is_none();
            if let Some(attempt) = attempt.filter(|attempt| !attempt.is_outdated(now)) {
                self.warned.insert(key, attempt);
                continue;
            }
            let line = format!("Service {}: {}", service.name, notice.message);
            let event = Queued::new(client, service, notice, &second);
            let attempt = Attempt { queued_at: now, has_failed: event.has_failed.clone() };
            if self.warnings.try_send(event).is_ok() {
                self.warned.insert(key, attempt);
                if is_new {
                    daemon::send(&Update::Warning(line));
                }
            }
        }
    }
}

impl Queued {
    /// Events with the same content and `occasion` get the same name on all nodes, so the API
    /// server keeps only one.
    fn new(client: &Client, service: &Service, notice: Notice, occasion: &str) -> Self {
        let content = format!("{} {} {occasion}", service.uid, notice.message);
        let digest = Digest::of(content.as_bytes());
        let number = digest.0[..8].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        let (_, name) = split_name(&service.name);
        Self {
            client: client.clone(),
            name: format!("{name}.{number:016x}"),
            service: service.name.clone(),
            uid: service.uid.clone(),
            notice,
            at: Timestamp::now(),
            has_failed: Arc::default(),
        }
    }

    async fn write(&self, node: &str, severity: &str) -> kube::Result<()> {
        let (namespace, name) = split_name(&self.service);
        let time = format!("{:.0}", self.at);
        let content = json!({
            "involvedObject": {
                "apiVersion": "v1",
                "kind": "Service",
                "namespace": namespace,
                "name": name,
                "uid": self.uid,
            },
            "type": severity,
            "reason": self.notice.reason.word(),
            "message": self.notice.message,
            "source": {"component": "rendezvip", "host": node},
            "firstTimestamp": time,
            "lastTimestamp": time,
            "count": 1,
        });
        let event = DynamicObject::new(&self.name, &ApiResource::erase::<v1::Event>(&()));
        let api = client::within::<v1::Event>(&self.client, namespace);
        api.create(&PostParams::default(), &event.data(content)).await?;
        Ok(())
    }
}

async fn write_all(node: String, mut warnings: Receiver<Queued>, mut normal: Receiver<Queued>) {
    let mut log = OnChange::default();
    loop {
        let (event, severity) = tokio::select! {
            biased;
            Some(event) = warnings.recv() => (event, "Warning"),
            Some(event) = normal.recv() => (event, "Normal"),
            else => return,
        };
        if let Err(error) = event.write(&node, severity).await
            && !client::is_conflict(&error)
        {
            event.has_failed.store(true, Ordering::Relaxed);
            let error = client::describe(&error);
            log.send(Update::Warning(format!("cannot write a Kubernetes event: {error}")));
        }
        sleep(PAUSE).await;
    }
}
