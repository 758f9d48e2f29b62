//! One event in one lab: connects the clients, lets the event happen, and counts its costs.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::mpsc::channel;
use std::thread::{self, sleep};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::clients::{Client, Fate, failures_in_series, is_new_client_served};
use super::lab::Lab;
use super::rules::counts::{Cost, Counts, Habit};
use super::rules::rows::{Event, Hosts, Service};
use super::settings::{Settings, vip};
use super::{events, hooks};
use crate::{Fallible, labs};
use rendezvip_lab::{now, stalls};
use rendezvip_types::time::Instant;

/// The open connections of each service.
const CLIENTS: [(Habit, usize); 3] = [(Habit::Busy, 4), (Habit::Idle, 10), (Habit::Waiting, 10)];
/// Time in which an event shows its effect. keepalived's default timers need 3.6 s.
const REACTION: Duration = Duration::from_secs(5);
/// Time limit for a failback, which is due after 10 s.
const FAILBACK: Duration = Duration::from_secs(20);
/// Time for the hooks and the announcements that follow a move.
const AFTERMATH: Duration = Duration::from_secs(1);
/// A node that has lost its lease in a stall is only a spare until its failback.
const STALL_EFFECT: Duration = Duration::from_secs(11);

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Trial {
    pub hosts: Hosts,
    pub event: Event,
    pub round: usize,
    pub has_keepalived: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub counts: BTreeMap<Service, Counts>,
    /// The longest time for which the machine ran no daemon, if that can have cost a lease.
    pub stall: Option<Duration>,
    pub logs: String,
}

impl labs::Trial for Trial {
    const KIND: &str = "compare";
    type Outcome = Outcome;

    fn measure(&self) -> Fallible<Outcome> {
        let settings = Settings::new(self.hosts, self.hosts.services(), self.round);
        let mut lab = Lab::new(settings, self.has_keepalived)?;
        events::prepare(self.event, &lab.site)?;
        let (sender, stalls) = channel();
        if !self.has_keepalived {
            stalls::watch(move |stall| sender.send(stall).unwrap_or_default());
        }
        lab.start()?;
        let (counts, Range { start: began, end: ended }) = match self.event {
            Event::LooseCable(up) => count_failed_connections(&lab, up)?,
            _ => self.count_costs(&mut lab)?,
        };
        let logs = format!("event from {} to {}\n{}", utc(began)?, utc(ended)?, lab.logs()?);
        let stalls = stalls.try_iter().filter(|stall| stall.at >= began.before(STALL_EFFECT));
        Ok(Outcome { counts, stall: stalls.map(|stall| stall.length).max(), logs })
    }
}

/// The costs for each service, and the time of the event.
type Measurement = (BTreeMap<Service, Counts>, Range<Instant>);

impl Trial {
    fn count_costs(&self, lab: &mut Lab) -> Fallible<Measurement> {
        let clients = self.connect_clients(lab)?;
        sleep(AFTERMATH);
        self.reset_hooks()?;

        let began = now();
        events::happen(self.event, lab)?;
        let ended = now();
        let mut unserved = unserved_services(lab);
        sleep(REACTION.saturating_sub(now().since(ended)));
        self.wait_for_failback(lab);

        lab.publish();
        clients.values().flatten().for_each(Client::wake);
        unserved.extend(unserved_services(lab));
        hooks::wait_for_last_call()?;
        let mut counts = BTreeMap::new();
        for (service, clients) in clients {
            let mut costs = count(lab, service, clients, began)?;
            costs.add(Cost::Unserved, unserved.iter().filter(|it| **it == service).count());
            counts.insert(service, costs);
        }
        Ok((counts, began..ended))
    }

    fn connect_clients(&self, lab: &Lab) -> Fallible<BTreeMap<Service, Vec<Client>>> {
        let host = lab.site.stage.cluster.segment.client();
        let mut clients: BTreeMap<Service, Vec<Client>> = BTreeMap::new();
        for service in self.hosts.services() {
            for (habit, count) in CLIENTS {
                // A busy client's packets would prove at once that forwarding works.
                if habit == Habit::Busy && self.event == Event::StrayAcks {
                    continue;
                }
                for _ in 0..count {
                    let client = Client::connect(host, vip(service), habit)?;
                    clients.entry(service).or_default().push(client);
                }
            }
        }
        Ok(clients)
    }

    /// Forgets the calls of the start. Without any, a count of zero would prove nothing.
    fn reset_hooks(&self) -> Fallible<()> {
        for service in self.hosts.services() {
            if hooks::calls(vip(service))? == 0 {
                return Err(format!("no hook ran at the start of {}", service.name()).into());
            }
        }
        Ok(hooks::clear_log()?)
    }

    /// A VIP that does not return shows in the fate of its connections.
    fn wait_for_failback(&self, lab: &Lab) {
        if self.event.owner_returns() {
            let mut services = self.hosts.services();
            // In a tie, the lab waits for a failback that must not come.
            services.retain(|&service| self.hosts.has_failback(service) || self.hosts.is_tied());
            lab.wait_for_preferred_host(&services, FAILBACK);
            sleep(AFTERMATH);
        }
    }
}

/// Sends a series of new clients to each service while the owner's cable is loose.
fn count_failed_connections(lab: &Lab, up: Duration) -> Fallible<Measurement> {
    let host = lab.site.stage.cluster.segment.client();
    let services = &lab.settings.services;
    // This fills the client's ARP cache. With an empty cache, attempts would wait for the takeover
    // instead of failing, and a race with the cable would decide that for each contender.
    if !unserved_services(lab).is_empty() {
        return Err("a VIP does not answer before the event".into());
    }
    let began = now();
    let (event, series) = thread::scope(|scope| {
        let series = scope.spawn(|| {
            labs::side_by_side(services, services.len(), |&it| failures_in_series(host, vip(it)))
        });
        (events::loosen_cable(&lab.site, lab.preferred(), up), series.join())
    });
    event?;
    let mut counts = BTreeMap::new();
    for (&service, failures) in services.iter().zip(series.map_err(|_| "a client panicked")?) {
        let mut costs = Counts::default();
        for half in failures? {
            costs.add(Cost::Failed(half), 1);
        }
        let has_two_owners = !lab.double_replies(vip(service), began).is_empty();
        if service == Service::SingleInstance && has_two_owners {
            costs.add(Cost::SplitBrain, 1);
        }
        counts.insert(service, costs);
    }
    Ok((counts, began..now()))
}

/// Sends a new client to each service at once, and returns the services that did not answer.
fn unserved_services(lab: &Lab) -> Vec<Service> {
    let host = lab.site.stage.cluster.segment.client();
    let services = &lab.settings.services;
    let results = labs::side_by_side(services, services.len(), |&service| {
        if is_new_client_served(host, vip(service)) { None } else { Some(service) }
    });
    results.into_iter().flatten().collect()
}

fn count(lab: &Lab, service: Service, clients: Vec<Client>, began: Instant) -> Fallible<Counts> {
    let vip = vip(service);
    let mut counts = Counts::default();
    let mut servers = Vec::new();
    for client in clients {
        let habit = client.habit;
        match client.fate()? {
            Fate::Open(server) => servers.push(server),
            Fate::Reset => counts.add(Cost::Lost(habit), 1),
            Fate::Hung => {
                counts.add(Cost::Lost(habit), 1);
                counts.add(Cost::Hung(habit), 1);
            }
        }
    }
    let owners = lab.owners(vip, began);
    if service != Service::ActiveActive {
        let stranded = servers.iter().filter(|&server| Some(server) != owners.last());
        counts.add(Cost::Stranded, stranded.count());
    }
    counts.add(Cost::Move, owners.len() - 1);
    counts.add(Cost::Hook, hooks::calls(vip)?);
    let since =
        if service == Service::SingleInstance { began } else { now().before(AFTERMATH / 2) };
    if !lab.double_replies(vip, since).is_empty() {
        counts.add(Cost::SplitBrain, 1);
    }
    Ok(counts)
}

fn utc(time: Instant) -> Fallible<jiff::Timestamp> {
    Ok(jiff::Timestamp::from_microsecond(time.as_micros().cast_signed())?)
}
