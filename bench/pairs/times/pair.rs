//! The lab of one measurement: two hosts with one VIP, their gateway, a client, and a bystander
//! that counts the owners.

use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::contender::{Contender, Setting, VIP};
use crate::Fallible;
use crate::site::{SETUP, Site};
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::link::Mac;
use rendezvip_lab::{bystander, now};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::routers::shell;
use rendezvip_stage::server::Server as _;
use rendezvip_stage::stage::Stage;

const NODES: [&str; 2] = ["edge-a", "edge-b"];
const CONNECTIONS: usize = 10;
/// Time for which the client still waits for the VIP at the end of an event.
const GRACE: Duration = Duration::from_secs(10);

/// The result of one measurement.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The longest silence of the VIP; `None` if it lasted to the end.
    pub outage_ms: Option<u128>,
    pub lost_probes: u64,
    /// TCP connections that were reset, or that hung at the end.
    pub broken: usize,
    /// Hosts that answered ARP for the VIP at the end.
    pub owners: usize,
    /// Time for which both hosts answered.
    pub split_ms: u128,
    /// Packets that the owner and the standby send in a second at rest.
    pub packets: [u128; 2],
}

pub(super) struct Pair {
    pub site: Site,
    contender: Contender,
    setting: Setting,
    /// The hosts, the preferred one first.
    order: [&'static str; 2],
    connections: Vec<OpenConnections>,
}

impl Pair {
    // ---- Setup ----

    pub(super) fn new(contender: Contender, setting: Setting, round: usize) -> Fallible<Self> {
        let cluster = if contender.has_tie_breaker() { "  tieBreaker: git\n" } else { "" };
        let layout = Layout {
            cluster: cluster.to_owned(),
            gossip_network: setting == Setting::HeartbeatNetwork,
            fast: contender == Contender::Fast,
            ..Layout::default()
        };
        let mut site = Site::new(&NODES, layout)?;
        let order = [NODES[round % 2], NODES[1 - round % 2]];
        site.push_manifests(vec![("web.yaml".to_owned(), contender.pool(order[0], setting))])?;
        if contender == Contender::SlowGit {
            site.stage.cluster.repository.before_each_push("sleep 1")?;
        }
        for name in NODES {
            if contender.is_keepalived() {
                site.install_keepalived(name, contender.keepalived_conf(name == order[0], setting));
            }
            serve(site.host(name), server_id(name))?;
        }
        Ok(Self { site, contender, setting, order, connections: Vec::new() })
    }

    pub(super) fn remove_default_routes(&self) -> Fallible<()> {
        for name in NODES {
            shell(self.site.host(name), "ip route del default")?;
        }
        Ok(())
    }

    fn state_dir(&self, name: &str) -> String {
        self.site.stage.cluster.segment.node(name).disk().join("state").display().to_string()
    }

    /// Puts each state directory on a file system that [`Self::fill_disk`] can fill.
    pub(super) fn mount_small_disks(&self) -> Fallible<()> {
        for name in NODES {
            let state = self.state_dir(name);
            let mount = format!("mkdir {state}; mount -t tmpfs -o size=8m,mode=750 disk {state}");
            shell(self.site.host(name), &mount)?;
        }
        Ok(())
    }

    /// Starts both daemons, and waits until the pair is at rest.
    pub(super) fn start(&mut self) -> Fallible<()> {
        self.site.stage.bystander.watch(&[VIP].into());
        self.site.start(&self.order, self.contender.has_tie_breaker())?;
        // Without failback, the host that was ready first keeps the VIP.
        let may_be_anywhere =
            self.setting == Setting::NoFailback || self.contender == Contender::SingleInstance;
        let home = self.site.stage.mac(self.order[0]);
        let is_home = |owners: &BTreeMap<_, Mac>| {
            owners.get(&VIP).is_some_and(|mac| may_be_anywhere || *mac == home)
        };
        if self.site.stage.bystander.wait(SETUP, is_home).is_none() {
            return Err(format!("the pair did not start\n{}", self.site.stage.logs()).into());
        }
        Ok(())
    }

    // ---- Faults ----

    pub(super) fn power_on(&mut self, name: &str) -> Fallible<()> {
        self.site.power_on(name)?;
        Ok(serve(self.site.host(name), server_id(name))?)
    }

    /// Takes the carrier of both hosts away for a while. The outage counts from its return.
    pub(super) fn restart_switch(&self, downtime: Duration) -> Fallible<()> {
        self.site.pull_cables(&NODES)?;
        sleep(downtime);
        self.restart_probes();
        self.site.plug_cables(&NODES)
    }

    pub(super) fn fill_disk(&self, name: &str) -> Fallible<()> {
        let filler = format!("{}/filler", self.state_dir(name));
        shell(self.site.host(name), &format!("! head -c 9M /dev/zero > {filler}"))?;
        Ok(())
    }

    // ---- Measurement ----

    /// Forgets the outages and the connections so far, and opens new connections.
    pub(super) fn begin_measurement(&mut self) -> Fallible<()> {
        self.site.stage.client.watch(&[VIP].into());
        self.connections.clear();
        self.open_connections()?;
        self.site.stage.client.mark();
        Ok(())
    }

    pub(super) fn open_connections(&mut self) -> Fallible<()> {
        self.site.stage.client.answered(&[VIP].into(), SETUP);
        let client = self.site.stage.cluster.segment.client();
        self.connections.push(OpenConnections::open(client, [VIP], CONNECTIONS)?);
        Ok(())
    }

    /// Forgets an ongoing outage, during which no host could have served.
    pub(super) fn restart_probes(&self) {
        self.site.stage.client.watch(&BTreeSet::new());
        self.site.stage.client.watch(&[VIP].into());
    }

    /// The host that has accepted the client's latest connections, and the other host.
    pub(super) fn roles(&self) -> Fallible<[&'static str; 2]> {
        let servers = self.connections.last().ok_or("no connection is open")?.report().by_server;
        let [first, second] = NODES;
        let is_first = servers.contains_key(&char::from(server_id(first)));
        Ok(if is_first { [first, second] } else { [second, first] })
    }

    /// Counts all frames of both hosts while no client runs.
    pub(super) fn count_packets(&self) -> Fallible<Outcome> {
        let segment = &self.site.stage.cluster.segment;
        self.site.stage.bystander.pause(true);
        // Both programs repeat their announcements after a start.
        sleep(Duration::from_secs(10));
        let start = now();
        let before = [segment.counters(self.order[0])?, segment.counters(self.order[1])?];
        sleep(Duration::from_secs(10));
        let millis = now().since(start).as_millis();
        let mut outcome = Outcome::default();
        for (position, name) in self.order.into_iter().enumerate() {
            let sent = u128::from(segment.counters(name)?.sent - before[position].sent);
            outcome.packets[position] = (sent * 1_000 + millis / 2) / millis;
        }
        Ok(outcome)
    }

    pub(super) fn outcome(&self) -> Outcome {
        let Stage { client, bystander, .. } = &self.site.stage;
        let is_served = client.answered(&[VIP].into(), GRACE);
        let served_at = now();
        sleep(Duration::from_millis(500));
        // A handover also shows two hosts, but their claims do not alternate.
        let is_split = !bystander.overlaps(served_at).is_empty();
        let owners =
            if is_split { 2 } else { usize::from(!bystander.claims(served_at).is_empty()) };
        // TCP retransmits at growing intervals, so a connection may recover long after the VIP.
        let is_any_waiting = || self.connections.iter().any(|open| open.report().unanswered > 0);
        while is_served && is_any_waiting() && now() < served_at + GRACE {
            sleep(Duration::from_millis(200));
        }
        let service = client.report()[&VIP];
        let double_replies = bystander.doubles(client.marked()).len() as u128;
        Outcome {
            outage_ms: is_served.then_some(service.longest.as_millis()),
            lost_probes: service.lost,
            broken: self.connections.iter().map(|open| open.report().lost()).sum(),
            owners,
            split_ms: double_replies * bystander::INTERVAL.as_millis(),
            packets: [0; 2],
        }
    }
}

/// The byte with which a host's server greets its clients.
fn server_id(name: &str) -> u8 {
    name.bytes().last().unwrap_or_default()
}
