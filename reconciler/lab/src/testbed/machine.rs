//! One running host of a testbed: its namespaces, its interfaces and its daemon.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use super::checks::{self, StandIns};
use super::layout::{HostLayout, Port};
use crate::cables::{connect, shorten_neighbour_queues};
use crate::link::Links;
use crate::namespace::{BINARY, Host, ROOT};
use crate::{LabError, Step};
use rendezvip_types::digest::Digest;

/// The settings that the hosts need beside the kernel's defaults.
const SETTINGS: [(&str, &str); 2] = [
    // A host with two interfaces on one network would reply for its VIPs on both.
    ("/proc/sys/net/ipv4/conf/all/arp_ignore", "1"),
    // A commit can replace the host's address in a subnet.
    ("/proc/sys/net/ipv4/conf/all/promote_secondaries", "1"),
];

/// A host that has power.
pub struct Machine {
    pub namespace: Host,
    pub stand_ins: StandIns,
    /// The interfaces that the host has now.
    ports: Vec<Port>,
    daemon: Option<Child>,
    /// The node configuration, as last written.
    configuration: String,
}

impl Machine {
    /// A host without interfaces and daemon.
    pub(crate) fn new(name: &str) -> Result<Self, LabError> {
        let namespace = Host::new(name)?;
        namespace
            .run(|| SETTINGS.iter().try_for_each(|(path, value)| fs::write(path, value)))
            .step(|| format!("set up the kernel of {name}"))?;
        Ok(Self {
            namespace,
            stand_ins: StandIns::default(),
            ports: Vec::new(),
            daemon: None,
            configuration: String::new(),
        })
    }

    /// Gives the host the interfaces, addresses and routes of its layout.
    pub(crate) fn wire(&mut self, switch: &Host, layout: &HostLayout) -> io::Result<()> {
        for port in &layout.ports {
            match self.ports.iter().find(|old| old.mac == port.mac) {
                Some(old) => self.readdress(old.clone(), port.clone())?,
                None => plug(switch, &self.namespace, port)?,
            }
        }
        self.ports.clone_from(&layout.ports);
        let gateways = layout.gateways.clone();
        self.namespace.run(move || {
            let mut links = Links::open()?;
            gateways.into_iter().try_for_each(|gateway| links.set_default_route(gateway))
        })
    }

    fn readdress(&self, old: Port, new: Port) -> io::Result<()> {
        self.namespace.run(move || {
            let mut links = Links::open()?;
            let (resized, removed): (Vec<_>, Vec<_>) =
                old.addresses.iter().filter(|address| !new.addresses.contains(address)).partition(
                    |address| new.addresses.iter().any(|it| it.addr() == address.addr()),
                );
            // The kernel refuses an IPv6 address with a second prefix length. Other addresses go
            // last, so that the host never lacks a subnet.
            for address in resized {
                links.delete_address(&new.interface, address)?;
            }
            for address in new.addresses.iter().filter(|it| !old.addresses.contains(it)) {
                links.add_address(&new.interface, *address)?;
            }
            removed.into_iter().try_for_each(|it| links.delete_address(&new.interface, it))
        })
    }

    /// Writes the node configuration. True if that has changed, and a running daemon has restarted.
    pub(crate) fn configure(
        &mut self,
        layout: &HostLayout,
        source: &str,
        settings: &str,
    ) -> Result<bool, LabError> {
        let name = &layout.name;
        let configuration = configuration(layout, source) + settings;
        if configuration == self.configuration {
            return Ok(false);
        }
        fs::write(disk(name).join("node.yaml"), &configuration)
            .step(|| format!("write the node configuration of {name}"))?;
        self.configuration = configuration;
        if self.stop_daemon()? { self.start_daemon().map(|()| true) } else { Ok(false) }
    }

    /// Stops the daemon as systemd does. False if none ran.
    pub fn stop_daemon(&mut self) -> Result<bool, LabError> {
        let Some(daemon) = &mut self.daemon else { return Ok(false) };
        let step = || format!("stop the daemon of {}", self.namespace.name());
        if daemon.try_wait().step(step)?.is_some() {
            return Ok(false);
        }
        // A frozen daemon would never end.
        self.namespace.continue_all().step(step)?;
        kill(Pid::from_raw(daemon.id().cast_signed()), Signal::SIGTERM).step(step)?;
        daemon.wait().step(step)?;
        Ok(true)
    }

    pub fn start_daemon(&mut self) -> Result<(), LabError> {
        self.start_daemon_of(Path::new(BINARY))
    }

    /// Starts the daemon of another binary, such as an earlier release.
    pub fn start_daemon_of(&mut self, binary: &Path) -> Result<(), LabError> {
        let name = self.namespace.name();
        let step = || format!("start the daemon of {name}");
        let log =
            File::options().create(true).append(true).open(disk(name).join("log")).step(step)?;
        let mut command = self.command_of(binary, &["run"]);
        command.stdout(log.try_clone().step(step)?).stderr(log);
        self.daemon = Some(self.namespace.spawn(command).step(step)?);
        Ok(())
    }

    /// Kills the daemon with SIGKILL, without the processes that it started.
    pub(crate) fn kill_daemon(&mut self) -> io::Result<()> {
        let Some(daemon) = &mut self.daemon else { return Ok(()) };
        daemon.kill()?;
        daemon.wait().map(drop)
    }

    /// The exit status of the daemon, if it has exited.
    pub(crate) fn exit_status(&mut self) -> Option<ExitStatus> {
        self.daemon.as_mut()?.try_wait().ok().flatten()
    }

    /// `rendezvip` with these arguments and the node configuration.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(Path::new(BINARY), arguments)
    }

    fn command_of(&self, binary: &Path, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary);
        command.args(arguments).arg("--config").arg(disk(self.namespace.name()).join("node.yaml"));
        command.stdin(Stdio::null());
        command
    }

    /// The number of frames that the host has sent.
    pub(crate) fn frames_sent(&self, switch: &Host) -> io::Result<u64> {
        let ports: Vec<String> = self.ports.iter().map(switch_port).collect();
        switch.run(move || {
            let mut links = Links::open()?;
            ports.iter().map(|port| Ok(links.counters(port)?.received)).sum()
        })
    }

    /// Plugs all cables in, or pulls them.
    pub(crate) fn set_cables(&self, switch: &Host, is_plugged: bool) -> io::Result<()> {
        let ports: Vec<String> = self.ports.iter().map(switch_port).collect();
        switch.run(move || {
            let mut links = Links::open()?;
            let set = if is_plugged { Links::up } else { Links::down };
            ports.iter().try_for_each(|port| set(&mut links, port))
        })
    }

    /// Takes the links down and kills all processes at the same instant.
    pub(crate) fn power_off(mut self, switch: &Host) -> io::Result<()> {
        self.set_cables(switch, false)?;
        self.namespace.power_off()?;
        if let Some(daemon) = &mut self.daemon {
            daemon.wait()?;
        }
        // The host boots with new interfaces.
        self.ports.iter().try_for_each(|port| unplug(switch, port))
    }
}

fn configuration(layout: &HostLayout, source: &str) -> String {
    // A host may be called `1`, which is a number in YAML. JSON is YAML, and quotes every text.
    let disk = disk(&layout.name);
    let mut gossip = serde_json::json!({"keyFile": key_file()});
    if let Some(bind) = layout.bind {
        gossip["bind"] = bind.to_string().into();
    }
    let mut text = format!(
        "apiVersion: rendezvip/v1\nkind: Agent\nnode: {}\nsource: {source}\ngossip: {gossip}\n\
         stateDir: {}\nchecks: {}\n",
        serde_json::json!(layout.name),
        disk.join("state").display(),
        checks::definitions(layout),
    );
    if !layout.allowed.is_empty() {
        text += &format!("allow: {{interfaces: {}}}\n", serde_json::json!(layout.allowed));
    }
    text
}

/// The gossip key of all nodes.
pub(crate) fn key_file() -> PathBuf {
    Path::new(ROOT).join("gossip.key")
}

/// The directory of a host that survives its death. The path of its control socket has room for
/// 107 bytes (unix(7)).
pub fn disk(host: &str) -> PathBuf {
    let name = if host.len() > 32 { Digest::of(host.as_bytes()).short() } else { host.to_owned() };
    Path::new(ROOT).join("disks").join(name)
}

/// The name of a network's bridge.
pub(crate) fn bridge(lan: usize) -> String {
    format!("net-{lan}")
}

/// The name of the switch's end of a cable.
pub(crate) fn switch_port(port: &Port) -> String {
    let [.., lan, seat, _] = port.mac;
    format!("p{lan}-{seat}")
}

/// Gives a host a new interface on the switch.
pub(crate) fn plug(switch: &Host, host: &Host, port: &Port) -> io::Result<()> {
    let Port { lan, interface, mac, addresses } = port.clone();
    connect(switch, host, &bridge(lan), &switch_port(port), &interface, mac, addresses)?;
    host.run(move || shorten_neighbour_queues(&interface))
}

/// Removes an interface with its cable.
pub(crate) fn unplug(switch: &Host, port: &Port) -> io::Result<()> {
    let port = switch_port(port);
    switch.run(move || Links::open()?.delete(&port))
}
