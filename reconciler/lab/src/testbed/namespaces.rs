//! Runs a layout in network namespaces, with a bridge for each network and a daemon on each host.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::net::IpAddr;
use std::os::unix::fs::OpenOptionsExt as _;
use std::process::Command;
use std::thread;
use std::time::Duration;

use super::guest::Guest;
use super::layout::{HostLayout, Layout};
use super::machine::{self, Machine, bridge, disk};
use super::{Hosts, Observations, checks};
use crate::faults::{self, Fault};
use crate::link::{Links, Mac, mac_text};
use crate::namespace::{BINARY, Host, failure};
use crate::owners::Owners;
use crate::{LabError, Step, now};
use rendezvip_status::snapshot::Snapshot;
use rendezvip_types::time::Instant;

/// Real hosts. Dropping them ends all of their processes.
pub struct Namespaces {
    layout: Layout,
    /// `source` of the node configurations.
    source: String,
    /// Further lines of the node configurations.
    settings: String,
    switch: Host,
    /// The clients, by the index of their network.
    guests: BTreeMap<usize, Guest>,
    /// The hosts that have power.
    machines: BTreeMap<String, Machine>,
    /// The checks that the user has failed, by host.
    failing: BTreeMap<String, BTreeSet<String>>,
    /// The faults that the switch has now.
    faults: Vec<Fault>,
    /// The start of the current observations.
    marked: Instant,
}

impl Namespaces {
    /// Creates the networks with their clients. No host runs yet.
    pub fn new(layout: Layout, source: String) -> Result<Self, LabError> {
        write_key().step(|| "make a gossip key".to_owned())?;
        let mut hosts = Self {
            layout: Layout::default(),
            source,
            settings: String::new(),
            switch: Host::new("switch")?,
            guests: BTreeMap::new(),
            machines: BTreeMap::new(),
            failing: BTreeMap::new(),
            faults: Vec::new(),
            marked: now(),
        };
        hosts.change(layout)?;
        Ok(hosts)
    }

    /// Lets the nodes commit each event at once.
    pub(crate) fn with_quick_commits(mut self) -> Self {
        self.settings = crate::quick_commits();
        self
    }

    /// Changes the networks and the running hosts to fit a later layout. New hosts do not boot.
    /// Returns the hosts whose daemons have restarted for another node configuration.
    pub fn change(&mut self, layout: Layout) -> Result<Vec<String>, LabError> {
        let new_lans = self.layout.lans.len()..layout.lans.len();
        self.switch
            .run(move || {
                let mut links = Links::open()?;
                new_lans.into_iter().try_for_each(|lan| links.bridge(&bridge(lan)))
            })
            .step(|| "create the bridges".to_owned())?;
        self.layout = layout;
        self.place_guests()?;
        let mut restarted = Vec::new();
        for name in Vec::from_iter(self.machines.keys().cloned()) {
            if self.layout.host(&name).is_none() {
                self.power_off(&name)?;
            } else if self.equip(&name)? {
                restarted.push(name);
            }
        }
        Ok(restarted)
    }

    fn place_guests(&mut self) -> Result<(), LabError> {
        let interval = self.layout.probe_interval();
        for (index, lan) in self.layout.lans.iter().enumerate() {
            if self.guests.get(&index).is_some_and(|guest| guest.addresses() != lan.client)
                && let Some(outdated) = self.guests.remove(&index)
            {
                machine::unplug(&self.switch, outdated.port())
                    .step(|| format!("unplug the client of network {index}"))?;
            }
            if !self.guests.contains_key(&index) && !lan.client.is_empty() {
                self.guests.insert(index, Guest::new(&self.switch, index, lan)?);
            }
            if let Some(guest) = self.guests.get_mut(&index) {
                guest.watch(lan, interval);
            }
        }
        Ok(())
    }

    /// Lets the clients probe each VIP at this interval, until the layout changes.
    pub fn pace_clients(&mut self, interval: Duration) {
        for (index, guest) in &mut self.guests {
            guest.watch(&self.layout.lans[*index], interval);
        }
    }

    /// Boots a host without starting its daemon.
    pub fn power_on(&mut self, host: &str) -> Result<&mut Machine, LabError> {
        fs::create_dir_all(disk(host)).step(|| format!("make the disk of {host}"))?;
        self.machines.insert(host.to_owned(), Machine::new(host)?);
        self.equip(host)?;
        self.machine(host)
    }

    /// Gives a host the interfaces, the services and the node configuration of its layout. True if
    /// its daemon has restarted.
    fn equip(&mut self, host: &str) -> Result<bool, LabError> {
        let (Some(machine), Some(layout)) = (self.machines.get_mut(host), self.layout.host(host))
        else {
            return Ok(false);
        };
        machine.wire(&self.switch, layout).step(|| format!("connect {host}"))?;
        let failing = self.failing.entry(host.to_owned()).or_default();
        machine
            .stand_ins
            .provide(&machine.namespace, layout, failing)
            .step(|| format!("provide the services of {host}"))?;
        let has_restarted = machine.configure(layout, &self.source, &self.settings)?;
        self.silence_routers().step(|| "drop the frames of a router".to_owned())?;
        if has_restarted {
            self.await_daemon(host);
        }
        Ok(has_restarted)
    }

    /// Waits until a daemon is a member again, so that the next restart leaves a quorum.
    fn await_daemon(&self, host: &str) {
        const LIMIT: Duration = Duration::from_secs(5);
        let start = now();
        let is_member =
            || self.status(host).is_some_and(|it| it.view.is_some_and(|view| view.established));
        while !is_member() && now().since(start) < LIMIT {
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    fn silence_routers(&mut self) -> io::Result<()> {
        let mut faults = Vec::new();
        for host in self.layout.hosts.iter().filter(|it| self.machines.contains_key(&it.name)) {
            if let Some(failing) = self.failing.get(&host.name) {
                faults.extend(checks::silent_routers(host, failing));
            }
        }
        if faults == self.faults {
            return Ok(());
        }
        self.faults.clone_from(&faults);
        self.switch.run(move || faults::set(&faults))
    }

    /// Fails the first check of a host that still passes, and returns its name.
    pub(crate) fn fail_check(&mut self, host: &str) -> Result<Option<String>, LabError> {
        let failing = self.failing.entry(host.to_owned()).or_default();
        let mut checks = self.layout.host(host).into_iter().flat_map(|it| it.checks.keys());
        let Some(check) = checks.find(|check| !failing.contains(*check)).cloned() else {
            return Ok(None);
        };
        failing.insert(check.clone());
        self.equip(host)?;
        Ok(Some(check))
    }

    /// Fails the check of a host that has this name in messages.
    pub fn fail_named_check(&mut self, host: &str, check: String) -> Result<(), LabError> {
        self.failing.entry(host.to_owned()).or_default().insert(check);
        self.equip(host).map(drop)
    }

    /// Lets all checks of a host pass again.
    pub fn pass_checks(&mut self, host: &str) -> Result<(), LabError> {
        self.failing.remove(host);
        self.equip(host).map(drop)
    }

    /// The number of checks that the user has failed on a host.
    pub fn failing_checks(&self, host: &str) -> usize {
        self.failing.get(host).map_or(0, BTreeSet::len)
    }

    /// A host that has power.
    pub fn machine(&mut self, host: &str) -> Result<&mut Machine, LabError> {
        let machine = self.machines.get_mut(host);
        machine.ok_or_else(|| io::Error::other("it has no power")).step(|| format!("reach {host}"))
    }

    /// Plugs all cables of a host in, or pulls them.
    pub fn set_cables(&self, host: &str, is_plugged: bool) -> Result<(), LabError> {
        let Some(machine) = self.machines.get(host) else { return Ok(()) };
        machine.set_cables(&self.switch, is_plugged).step(|| format!("change the cables of {host}"))
    }

    /// Runs `rendezvip` on a host, and returns its output.
    pub(crate) fn ask(&self, host: &str, arguments: &[&str]) -> Result<String, LabError> {
        let run = || {
            let machine = self.machines.get(host).ok_or(io::ErrorKind::NotFound)?;
            let output = machine.namespace.output(machine.command(arguments))?;
            if !output.status.success() {
                return Err(failure(&output));
            }
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        };
        run().step(|| format!("run `rendezvip {}` on {host}", arguments.join(" ")))
    }

    /// The client of the network with this index.
    pub(crate) fn guest(&self, lan: usize) -> &Guest {
        &self.guests[&lan]
    }

    /// The number of frames that a host has sent since its boot.
    pub(crate) fn frames_sent(&self, host: &str) -> Result<u64, LabError> {
        let Some(machine) = self.machines.get(host) else { return Ok(0) };
        machine.frames_sent(&self.switch).step(|| format!("count the frames of {host}"))
    }

    /// The end of the log of each daemon whose host has power.
    pub(crate) fn logs(&mut self) -> String {
        const LINES: usize = 10;
        let mut text = String::new();
        for (name, machine) in &mut self.machines {
            let exit = machine.exit_status().map(|status| format!(" (ended: {status})"));
            text += &format!("the end of the log of {name}{}:\n", exit.unwrap_or_default());
            let log = fs::read_to_string(disk(name).join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(LINES)..];
            text.extend(last.iter().map(|line| format!("  | {line}\n")));
        }
        text
    }

    /// The host that claims each VIP now.
    pub fn claimed(&self) -> Owners {
        let mut owners = Owners::new();
        for (lan, guest) in &self.guests {
            let mut names: BTreeMap<Mac, String> = BTreeMap::new();
            for (vip, mac) in guest.claimants() {
                let name = names.entry(mac).or_insert_with(|| self.name_of(*lan, mac));
                owners.insert(vip, name.clone());
            }
        }
        owners
    }

    /// The VIPs that do not reply to pings now.
    pub(crate) fn silent(&self) -> BTreeSet<IpAddr> {
        self.guests.values().flat_map(Guest::silent).collect()
    }

    /// Forgets the outages so far.
    pub(crate) fn reset_outages(&self) {
        self.guests.values().for_each(Guest::mark);
    }

    /// Forgets the outage of one VIP.
    pub(crate) fn reset_outage(&mut self, vip: IpAddr) {
        for guest in self.guests.values_mut() {
            guest.mark_one(vip);
        }
    }

    /// The longest outages since they were last reset.
    pub(crate) fn outages(&self) -> BTreeMap<IpAddr, Duration> {
        self.guests.values().flat_map(Guest::outages).collect()
    }

    /// Each VIP that two hosts have claimed at once since `since`, in words.
    pub(crate) fn split_brains(&self, since: Instant) -> Vec<String> {
        let mut cases = BTreeMap::new();
        for (lan, guest) in &self.guests {
            for overlap in guest.overlaps(since) {
                cases.entry(overlap.vip).or_insert_with(|| {
                    let [one, other] =
                        [overlap.mac, overlap.other].map(|it| self.name_of(*lan, it));
                    format!("{}: {one} and {other}", overlap.vip)
                });
            }
        }
        cases.into_values().collect()
    }

    /// The host with a MAC address, or the address itself. A virtual one belongs to the host at
    /// the same port of the bridge.
    fn name_of(&self, lan: usize, mac: Mac) -> String {
        let has = |host: &HostLayout, mac: Mac| host.ports.iter().any(|port| port.mac == mac);
        let hosts = &self.layout.hosts;
        let host = hosts.iter().find(|host| has(host, mac)).or_else(|| {
            let own = self.mac_beside(lan, mac)?;
            hosts.iter().find(|host| has(host, own))
        });
        host.map_or_else(|| mac_text(mac), |host| host.name.clone())
    }

    /// The MAC address of the interface behind which the bridge has learnt a virtual one.
    fn mac_beside(&self, lan: usize, virtual_mac: Mac) -> Option<Mac> {
        let ports = self.layout.hosts.iter().flat_map(|host| &host.ports);
        let ports: Vec<_> = ports.filter(|port| port.lan == lan).cloned().collect();
        self.switch.run(move || {
            let index = Links::open().ok()?.port_of(&bridge(lan), virtual_mac).ok()?;
            let has_index = |port| {
                nix::net::if_::if_nametoindex(machine::switch_port(port).as_str()) == Ok(index)
            };
            ports.iter().find(|port| has_index(port)).map(|port| port.mac)
        })
    }
}

impl Hosts for Namespaces {
    fn layout(&self) -> &Layout {
        &self.layout
    }

    fn boot(&mut self, host: &str) -> Result<(), LabError> {
        self.power_on(host)?.start_daemon()
    }

    fn power_off(&mut self, host: &str) -> Result<(), LabError> {
        let Some(machine) = self.machines.remove(host) else { return Ok(()) };
        machine
            .power_off(&self.switch)
            .and_then(|()| self.silence_routers())
            .step(|| format!("power {host} off"))
    }

    fn resume(&mut self, host: &str) {
        // A daemon that is starting takes no command. The caller tries again.
        let _ = self.ask(host, &["resume"]);
    }

    fn now(&self) -> Instant {
        now()
    }

    fn wait(&mut self, span: Duration) -> Result<(), LabError> {
        thread::sleep(span);
        Ok(())
    }

    fn served(&self) -> Owners {
        let silent = self.silent();
        let mut owners = self.claimed();
        owners.retain(|vip, host| self.machines.contains_key(host) && !silent.contains(vip));
        owners
    }

    fn status(&self, host: &str) -> Option<Snapshot> {
        serde_json::from_str(&self.ask(host, &["status", "--format", "json"]).ok()?).ok()
    }

    fn take_observations(&mut self) -> Observations {
        let since = std::mem::replace(&mut self.marked, now());
        let observations =
            Observations { outages: self.outages(), split_brains: self.split_brains(since) };
        self.reset_outages();
        observations
    }
}

fn write_key() -> io::Result<()> {
    let key = Command::new(BINARY).arg("keygen").output()?;
    let mut options = File::options();
    options.write(true).create(true).truncate(true).mode(0o600);
    options.open(machine::key_file())?.write_all(&key.stdout)
}
