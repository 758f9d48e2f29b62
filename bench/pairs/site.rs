//! The hosts of one lab, which run either rendezvip or keepalived, and their faults.
//!
//! The forge is a repository on this machine. No fault of the segment affects it, as if it were on
//! a management network.

use std::collections::BTreeMap;
use std::fs;
use std::process::Child;
use std::thread::sleep;
use std::time::Duration;

use ipnet::IpNet;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::{Fallible, keepalived};
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::now;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::routers::shell;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

/// The default gateway of all hosts.
pub(crate) const GATEWAY: &str = "10.99.0.60";
/// Time limit for each step of the setup.
pub(crate) const SETUP: Duration = Duration::from_secs(40);

pub(crate) struct Site {
    pub stage: Stage,
    gateway: Host,
    /// The configuration of each host that runs keepalived instead of rendezvip.
    keepalived_confs: BTreeMap<&'static str, String>,
    keepalived: BTreeMap<&'static str, Child>,
}

impl Site {
    // ---- Setup ----

    pub(crate) fn new(names: &[&str], layout: Layout) -> Fallible<Self> {
        let site = Self {
            stage: Stage::with(Cluster::new(names, layout)?)?,
            gateway: Host::new("gateway")?,
            keepalived_confs: BTreeMap::new(),
            keepalived: BTreeMap::new(),
        };
        site.connect_gateway()?;
        for name in names {
            site.prepare_host(name)?;
        }
        Ok(site)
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

    pub(crate) fn host(&self, name: &str) -> &Host {
        self.stage.cluster.segment.node(name).host()
    }

    fn prepare_host(&self, name: &str) -> Fallible<()> {
        // keepalived resolves the host's name at its start, and would wait 10 s for a name server.
        let commands = format!(
            "echo 127.0.0.1 localhost {name} > /run/hosts; mount --bind /run/hosts /etc/hosts
             ip route add default via {GATEWAY}"
        );
        shell(self.host(name), &commands)?;
        Ok(())
    }

    /// Pushes the lab's cluster and nodes, and these files, which may replace them.
    pub(crate) fn push_manifests(&self, more: Vec<(String, String)>) -> Fallible<()> {
        let mut files = self.stage.cluster.base_manifests();
        files.extend(more);
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        self.stage.cluster.repository.push("Add the VIPs", &files)?;
        Ok(())
    }

    pub(crate) fn install_keepalived(&mut self, name: &'static str, conf: String) {
        self.keepalived_confs.insert(name, conf);
    }

    pub(crate) fn has_keepalived(&self) -> bool {
        !self.keepalived_confs.is_empty()
    }

    /// Starts the daemons, and waits until they are at rest. The first host gets a head start, so
    /// that it also owns the VIPs without failback. The bystander must already watch the VIPs.
    pub(crate) fn start(&mut self, order: &[&'static str], has_tie_breaker: bool) -> Fallible<()> {
        let (&preferred, standbys) = order.split_first().ok_or("the lab has no hosts")?;
        self.start_daemon(preferred)?;
        if self.has_keepalived() {
            self.stage.bystander.wait(SETUP, |owners| !owners.is_empty());
        } else {
            self.stage.cluster.wait_status(preferred, SETUP, |status| status.cluster.is_some());
        }
        for name in standbys {
            self.start_daemon(name)?;
        }
        let deadline = now() + SETUP;
        while !standbys.iter().all(|name| self.is_standing_by(name, has_tie_breaker)) {
            if now() > deadline {
                return Err(format!("the daemons did not start\n{}", self.stage.logs()).into());
            }
            sleep(Duration::from_millis(500));
        }
        // The fault comes at any time between two adverts.
        sleep(Duration::from_micros(2_000_000 + now().as_micros() % 1_000 * 1_000));
        Ok(())
    }

    fn is_standing_by(&self, name: &str, has_tie_breaker: bool) -> bool {
        let cluster = &self.stage.cluster;
        if self.has_keepalived() {
            return cluster.log_tail(name).contains("Entering BACKUP STATE");
        }
        cluster.status(name).is_ok_and(|status| is_ready(&status, has_tie_breaker))
    }

    pub(crate) fn start_daemon(&mut self, name: &'static str) -> Fallible<()> {
        let Some(conf) = self.keepalived_confs.get(name) else {
            return Ok(self.stage.cluster.start(name)?);
        };
        // The child of a killed keepalived needs a second to exit. A service manager waits for it.
        shell(self.host(name), "timeout 5 sh -c 'while [ -e /run/vrrp.pid ]; do sleep 0.1; done'")?;
        let daemon = keepalived::start(&self.stage.cluster, name, conf)?;
        self.keepalived.insert(name, daemon);
        Ok(())
    }

    // ---- Faults ----

    /// Kills the main process. Both programs have a second one, which then releases the VIP.
    pub(crate) fn kill_daemon(&mut self, name: &str) -> Fallible<()> {
        match self.keepalived.remove(name) {
            Some(daemon) => end(daemon, Signal::SIGKILL),
            None => Ok(self.stage.cluster.kill_daemon(name)?),
        }
    }

    pub(crate) fn stop_daemon(&mut self, name: &str) -> Fallible<()> {
        if let Some(daemon) = self.keepalived.remove(name) {
            end(daemon, Signal::SIGTERM)?;
        } else {
            self.stage.cluster.stop_daemon(name)?;
        }
        Ok(())
    }

    /// keepalived has no drain, so its operators stop it.
    pub(crate) fn drain(&mut self, name: &str) -> Fallible<()> {
        if self.has_keepalived() {
            return self.stop_daemon(name);
        }
        self.stage.command(name, &["drain", "--wait"])?;
        Ok(())
    }

    pub(crate) fn shut_down(&mut self, name: &str) -> Fallible<()> {
        self.stop_daemon(name)?;
        self.power_off(name)
    }

    pub(crate) fn power_off(&self, name: &str) -> Fallible<()> {
        // A daemon that saw its link go down could still reach the forge.
        self.host(name).stop_all()?;
        Ok(self.stage.cluster.segment.power_off(name)?)
    }

    pub(crate) fn power_on(&mut self, name: &str) -> Fallible<()> {
        self.stage.cluster.segment.power_on(name)?;
        self.prepare_host(name)
    }

    pub(crate) fn pull_cables(&self, names: &[&str]) -> Fallible<()> {
        Ok(names.iter().try_for_each(|name| self.stage.cluster.segment.pull_cable(name))?)
    }

    pub(crate) fn plug_cables(&self, names: &[&str]) -> Fallible<()> {
        Ok(names.iter().try_for_each(|name| self.stage.cluster.segment.plug_cable(name))?)
    }

    /// Takes the host's own address away for a while, as `netplan apply` does.
    pub(crate) fn remove_address(&self, name: &str, span: Duration) -> Fallible<()> {
        let address = IpNet::new(self.stage.cluster.segment.node(name).seat().v4().into(), 16)?;
        self.host(name).run(move || {
            let mut links = Links::open()?;
            links.delete_address("eth0", address)?;
            sleep(span);
            links.add_address("eth0", address)
        })?;
        shell(self.host(name), &format!("ip route replace default via {GATEWAY}"))?;
        Ok(())
    }

    pub(crate) fn block_port(&mut self, name: &str) -> Fallible<()> {
        for direction in [Direction::Out, Direction::In] {
            self.stage.cluster.segment.lose(name, direction, Frames::All, 100)?;
        }
        Ok(())
    }

    pub(crate) fn open_ports(&mut self) -> Fallible<()> {
        Ok(self.stage.cluster.segment.heal()?)
    }

    /// Makes the firewalls of these hosts drop incoming heartbeats and VRRP adverts.
    pub(crate) fn filter_heartbeats(&self, names: &[&str]) -> Fallible<()> {
        const RULES: &str = "nft 'table inet firewall { chain input { \
            type filter hook input priority 0; udp dport 7847 drop; meta l4proto 112 drop; }; }'";
        for name in names {
            shell(self.host(name), RULES)?;
        }
        Ok(())
    }

    /// Makes every fetch and push fail.
    pub(crate) fn stop_forge(&self) -> Fallible<()> {
        let repository = self.stage.cluster.repository.bare();
        Ok(fs::rename(repository, repository.with_extension("down"))?)
    }

    pub(crate) fn silence_gateway(&self, span: Duration) -> Fallible<()> {
        shell(&self.gateway, &format!("ip addr del {GATEWAY}/16 dev eth0"))?;
        sleep(span);
        shell(&self.gateway, &format!("ip addr add {GATEWAY}/16 dev eth0"))?;
        Ok(())
    }
}

fn is_ready(status: &Snapshot, has_tie_breaker: bool) -> bool {
    let Some(view) = &status.view else { return false };
    let is_armed = status.tie().is_some_and(|tie| tie.is_armed);
    view.established
        && view.members.len() == status.members.len()
        && status.members.iter().all(|member| member.failing_checks.is_empty())
        && (is_armed || !has_tie_breaker)
}

fn end(mut daemon: Child, signal: Signal) -> Fallible<()> {
    kill(Pid::from_raw(daemon.id().cast_signed()), signal)?;
    daemon.wait()?;
    Ok(())
}
