//! The lab of one measurement: two hosts with one VIP, their gateway, a client, and a bystander
//! that counts the owners.
//!
//! The forge is a repository on this machine. No fault of the segment affects it, as if it were on
//! a management network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use crate::Fallible;
use crate::contender::{Contender, GATEWAY, Setting, VIP};
use rendezvip_core::status::snapshot::Snapshot;
use rendezvip_lab::cluster::{Cluster, Layout};
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::{Links, Mac};
use rendezvip_lab::namespace::Host;
use rendezvip_lab::routers::shell;
use rendezvip_lab::stage::Stage;
use rendezvip_lab::{bystander, now};

const NODES: [&str; 2] = ["edge-a", "edge-b"];
const CONNECTIONS: usize = 10;
/// Time limit for each step of the setup.
const SETUP: Duration = Duration::from_secs(40);
/// Time for which the client still waits for the VIP at the end of an event.
const GRACE: Duration = Duration::from_secs(10);

/// The result of one measurement.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub struct Outcome {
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

pub struct Pair {
    stage: Stage,
    gateway: Host,
    contender: Contender,
    setting: Setting,
    /// The hosts, the preferred one first.
    order: [&'static str; 2],
    keepalived: BTreeMap<&'static str, Child>,
    connections: Vec<OpenConnections>,
}

impl Pair {
    // ---- Setup ----

    pub fn new(contender: Contender, setting: Setting, round: usize) -> Fallible<Self> {
        let cluster = if contender.has_tie_breaker() { "  tieBreaker: git\n" } else { "" };
        let layout = Layout {
            cluster: cluster.to_owned(),
            gossip_network: setting == Setting::HeartbeatNetwork,
            fast: contender == Contender::Fast,
            ..Layout::default()
        };
        let pair = Self {
            stage: Stage::with(Cluster::new(&NODES, layout)?)?,
            gateway: Host::new("gateway")?,
            contender,
            setting,
            order: [NODES[round % 2], NODES[1 - round % 2]],
            keepalived: BTreeMap::new(),
            connections: Vec::new(),
        };
        pair.connect_gateway()?;
        pair.push_manifests()?;
        for name in NODES {
            pair.prepare_host(name)?;
        }
        Ok(pair)
    }

    fn connect_gateway(&self) -> Fallible<()> {
        let network = self.gateway.network().try_clone()?;
        self.stage.cluster.segment.switch().run(move || {
            let mut links = Links::open()?;
            links.veth("gateway", "eth0", [2, 0, 0, 0, 0, 60], &network)?;
            links.enslave("gateway", "lan")?;
            links.up("gateway")
        })?;
        shell(&self.gateway, &format!("ip link set eth0 up; ip addr add {GATEWAY}/16 dev eth0"))?;
        Ok(())
    }

    fn push_manifests(&self) -> Fallible<()> {
        let cluster = &self.stage.cluster;
        let mut files = cluster.base_manifests();
        files.push(("web.yaml".to_owned(), self.contender.pool(self.order[0], self.setting)));
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        cluster.repository.push("Add the VIP", &files)?;
        if self.contender == Contender::SlowGit {
            cluster.repository.before_each_push("sleep 1")?;
        }
        Ok(())
    }

    fn host(&self, name: &str) -> &Host {
        self.stage.cluster.segment.node(name).host()
    }

    fn prepare_host(&self, name: &str) -> Fallible<()> {
        // keepalived resolves the host's name at its start, and would wait 10 s for a name server.
        let commands = format!(
            "echo 127.0.0.1 localhost {name} > /run/hosts; mount --bind /run/hosts /etc/hosts
             ip route add default via {GATEWAY}"
        );
        shell(self.host(name), &commands)?;
        Ok(serve(self.host(name), server_id(name))?)
    }

    pub fn remove_default_routes(&self) -> Fallible<()> {
        for name in NODES {
            shell(self.host(name), "ip route del default")?;
        }
        Ok(())
    }

    fn state_dir(&self, name: &str) -> String {
        self.stage.cluster.segment.node(name).disk().join("state").display().to_string()
    }

    /// Puts each state directory on a file system that [`Self::fill_disk`] can fill.
    pub fn mount_small_disks(&self) -> Fallible<()> {
        for name in NODES {
            let state = self.state_dir(name);
            let mount = format!("mkdir {state}; mount -t tmpfs -o size=8m,mode=750 disk {state}");
            shell(self.host(name), &mount)?;
        }
        Ok(())
    }

    /// Starts both daemons, and waits until the pair is at rest.
    pub fn start(&mut self) -> Fallible<()> {
        let [preferred, other] = self.order;
        self.stage.bystander.watch(&[VIP].into());
        self.start_daemon(preferred)?;
        if self.contender.is_keepalived() {
            self.stage.bystander.wait(SETUP, |owners| !owners.is_empty());
        }
        self.start_daemon(other)?;
        let have_met = self.contender.is_keepalived()
            || self.stage.cluster.wait_status(preferred, SETUP, |it| self.is_ready(it)).is_some();
        // Without failback, the host that was ready first keeps the VIP.
        let may_be_anywhere =
            self.setting == Setting::NoFailback || self.contender == Contender::SingleInstance;
        let home = self.stage.mac(preferred);
        let is_home = |owners: &BTreeMap<_, Mac>| {
            owners.get(&VIP).is_some_and(|mac| may_be_anywhere || *mac == home)
        };
        if !have_met || self.stage.bystander.wait(SETUP, is_home).is_none() {
            return Err(format!("the pair did not start\n{}", self.stage.logs()).into());
        }
        // The fault comes at any time between two adverts.
        sleep(Duration::from_micros(2_000_000 + now().as_micros() % 1_000 * 1_000));
        let log = fs::read_to_string(self.stage.cluster.log(other))?;
        if self.contender.is_keepalived() && !log.contains("Entering BACKUP STATE") {
            return Err(format!("the standby did not start\n{log}").into());
        }
        Ok(())
    }

    fn is_ready(&self, status: &Snapshot) -> bool {
        let is_armed = status.tie().is_some_and(|tie| tie.is_armed);
        status.view.as_ref().is_some_and(|view| view.established && view.members.len() == 2)
            && status.members.iter().all(|member| member.failing_checks.is_empty())
            && (is_armed || !self.contender.has_tie_breaker())
    }

    pub fn start_daemon(&mut self, name: &'static str) -> Fallible<()> {
        if !self.contender.is_keepalived() {
            return Ok(self.stage.cluster.start(name)?);
        }
        let config = self.stage.cluster.segment.node(name).disk().join("keepalived.conf");
        fs::write(&config, self.contender.keepalived_conf(name == self.order[0], self.setting))?;
        let log = File::create(self.stage.cluster.log(name))?;
        // The child of a killed keepalived needs a second to exit. A service manager waits for it.
        shell(self.host(name), "timeout 5 sh -c 'while [ -e /run/vrrp.pid ]; do sleep 0.1; done'")?;
        let mut command = Command::new("keepalived");
        command.args(["--dont-fork", "--log-console", "--vrrp", "--pid=/run/keepalived.pid"]);
        command.args(["--vrrp_pid=/run/vrrp.pid", "--use-file"]).arg(config);
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let daemon = self.host(name).spawn(command)?;
        self.keepalived.insert(name, daemon);
        Ok(())
    }

    // ---- Faults ----

    /// Kills the main process. Both programs have a second one, which then releases the VIP.
    pub fn kill_daemon(&mut self, name: &str) -> Fallible<()> {
        match self.keepalived.remove(name) {
            Some(daemon) => end(daemon, Signal::SIGKILL),
            None => Ok(self.stage.cluster.kill_daemon(name)?),
        }
    }

    pub fn shut_down(&mut self, name: &str) -> Fallible<()> {
        if let Some(daemon) = self.keepalived.remove(name) {
            end(daemon, Signal::SIGTERM)?;
        } else {
            self.stage.cluster.stop_daemon(name)?;
        }
        self.power_off(name)
    }

    pub fn power_off(&self, name: &str) -> Fallible<()> {
        // A daemon that saw its link go down could still reach the forge.
        self.host(name).stop_all()?;
        Ok(self.stage.cluster.segment.power_off(name)?)
    }

    pub fn power_on(&mut self, name: &str) -> Fallible<()> {
        self.stage.cluster.segment.power_on(name)?;
        self.prepare_host(name)
    }

    pub fn block_port(&mut self, name: &str) -> Fallible<()> {
        for direction in [Direction::Out, Direction::In] {
            self.stage.cluster.segment.lose(name, direction, Frames::All, 100)?;
        }
        Ok(())
    }

    pub fn open_ports(&mut self) -> Fallible<()> {
        Ok(self.stage.cluster.segment.heal()?)
    }

    /// Takes the carrier of both hosts away for a while. The outage counts from its return.
    pub fn restart_switch(&self, downtime: Duration) -> Fallible<()> {
        let segment = &self.stage.cluster.segment;
        NODES.iter().try_for_each(|name| segment.pull_cable(name))?;
        sleep(downtime);
        self.restart_probes();
        Ok(NODES.iter().try_for_each(|name| segment.plug_cable(name))?)
    }

    /// Makes the firewalls of these hosts drop incoming heartbeats and VRRP adverts.
    pub fn filter_heartbeats(&self, names: &[&str]) -> Fallible<()> {
        const RULES: &str = "nft 'table inet firewall { chain input { \
            type filter hook input priority 0; udp dport 7847 drop; meta l4proto 112 drop; }; }'";
        for name in names {
            shell(self.host(name), RULES)?;
        }
        Ok(())
    }

    /// Makes every fetch and push fail.
    pub fn stop_forge(&self) -> Fallible<()> {
        let repository = self.stage.cluster.repository.bare();
        Ok(fs::rename(repository, repository.with_extension("down"))?)
    }

    pub fn fill_disk(&self, name: &str) -> Fallible<()> {
        let filler = format!("{}/filler", self.state_dir(name));
        shell(self.host(name), &format!("! head -c 9M /dev/zero > {filler}"))?;
        Ok(())
    }

    pub fn silence_gateway(&self, span: Duration) -> Fallible<()> {
        shell(&self.gateway, &format!("ip addr del {GATEWAY}/16 dev eth0"))?;
        sleep(span);
        shell(&self.gateway, &format!("ip addr add {GATEWAY}/16 dev eth0"))?;
        Ok(())
    }

    // ---- Measurement ----

    /// Forgets the outages and the connections so far, and opens new connections.
    pub fn begin_measurement(&mut self) -> Fallible<()> {
        self.stage.client.watch(&[VIP].into());
        self.connections.clear();
        self.open_connections()?;
        self.stage.client.mark();
        Ok(())
    }

    pub fn open_connections(&mut self) -> Fallible<()> {
        self.stage.client.answered(&[VIP].into(), SETUP);
        let client = self.stage.cluster.segment.client();
        self.connections.push(OpenConnections::open(client, [VIP], CONNECTIONS)?);
        Ok(())
    }

    /// Forgets an ongoing outage, during which no host could have served.
    pub fn restart_probes(&self) {
        self.stage.client.watch(&BTreeSet::new());
        self.stage.client.watch(&[VIP].into());
    }

    /// The host that has accepted the client's latest connections, and the other host.
    pub fn roles(&self) -> Fallible<[&'static str; 2]> {
        let servers = self.connections.last().ok_or("no connection is open")?.report().by_server;
        let [first, second] = NODES;
        let is_first = servers.contains_key(&char::from(server_id(first)));
        Ok(if is_first { [first, second] } else { [second, first] })
    }

    /// Counts all frames of both hosts while no client runs.
    pub fn count_packets(&self) -> Fallible<Outcome> {
        let segment = &self.stage.cluster.segment;
        self.stage.bystander.pause(true);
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

    pub fn outcome(&self) -> Outcome {
        let Stage { client, bystander, .. } = &self.stage;
        let is_served = client.answered(&[VIP].into(), GRACE);
        let served_at = now();
        sleep(Duration::from_millis(500));
        let claims = bystander.claims(served_at);
        let owners: BTreeSet<Mac> = claims.iter().map(|seen| seen.claim.mac).collect();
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
            owners: owners.len(),
            split_ms: double_replies * bystander::INTERVAL.as_millis(),
            packets: [0; 2],
        }
    }
}

/// The byte with which a host's server greets its clients.
fn server_id(name: &str) -> u8 {
    name.bytes().last().unwrap_or_default()
}

fn end(mut daemon: Child, signal: Signal) -> Fallible<()> {
    kill(Pid::from_raw(daemon.id().cast_signed()), signal)?;
    daemon.wait()?;
    Ok(())
}
