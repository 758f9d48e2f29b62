//! Facts about this host that `rendezvip doctor` judges, collected without changing anything.
//!
//! In: the node configuration, /proc, /sys, the kernel's answers, some seconds of time. Out:
//! [`Facts`], with [`Seen::Not`] for everything that this user may not see. Not here: whether a
//! fact is good or bad (`judge`).
//!
//! `pulse` measures how late a thread wakes, and `probe` measures round trips to peers. `trial`
//! tests the fence in a network namespace of its own, so that it touches nothing of this host.
//! `service` tries what the daemon will do, as its service.

pub mod judge;
pub mod links;
mod offload;
pub mod probe;
pub mod pulse;
pub mod service;
pub mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::{Ipv6Addr, UdpSocket};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use ipnet::IpNet;
use nix::errno::Errno;
use nix::net::if_::if_nametoindex;
use nix::unistd::{AccessFlags, access};
use serde::{Deserialize, Serialize};

use crate::api::port;
use crate::api::webhook;
use crate::disk::keyfile::KeyFile;
use crate::disk::state;
use crate::host::addresses::solicited::Groups;
use crate::host::netlink::{self, Edit, Netlink};
use crate::host::surroundings::host_watch::MissingAddress;
use crate::host::surroundings::ruleset::{self, SavedTables};
use crate::host_name::node_name;
use crate::segment::round_trips::RoundTripStats;
use crate::segment::sockets;
use crate::shared::state::LoopTiming;
use crate::source::directory;
use crate::source::git::program;
use crate::source::own_cluster::OwnCluster;
use crate::system::cannot_run::CannotRun;
use crate::system::error::{HostCode, HostError};
use crate::system::priority;
use pulse::Pulse;
use rendezvip_manifest::agent_file::{AgentFile, Remote, Source, StatusTarget};
use rendezvip_manifest::desired::{Desired, Failover};
use rendezvip_membership::record::FailoverTime;
use rendezvip_membership::roster::nodes_of;
use rendezvip_source::problem::Code;
use rendezvip_status::Snapshot;
use rendezvip_status::assessment::Silence;
use rendezvip_types::failure::Failure;
use rendezvip_types::git_url::Scheme;
use rendezvip_types::name::{InterfaceName, NodeName};
use rendezvip_types::note::{Note, Reason};
use rendezvip_types::vip::Vip;
use service::Attempts;
use trial::Trial;

/// A fact, or the reason why it is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Seen<T> {
    /// The fact.
    So(T),
    /// Why it is unknown.
    Not(String),
}

/// A problem that prevents the daemon from starting, or an error from the kernel.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// The error code.
    pub code: String,
    /// The problem.
    pub message: String,
    /// The remedy.
    pub help: Option<String>,
}

impl From<&HostError> for Refusal {
    fn from(error: &HostError) -> Self {
        Self {
            code: error.code.code().to_owned(),
            message: error.message(),
            help: Some(error.help().to_owned()),
        }
    }
}

impl Refusal {
    /// All problems that prevent the daemon from starting.
    pub fn all(error: &CannotRun) -> Vec<Self> {
        let one = |code: &str, message: String, help: Option<&String>| Self {
            code: code.to_owned(),
            message,
            help: help.cloned(),
        };
        match error {
            CannotRun::File(diagnostics) => diagnostics
                .iter()
                .map(|it| {
                    one(
                        it.code.as_str(),
                        format!("{}: {}", it.place, it.full_message()),
                        it.help.as_ref(),
                    )
                })
                .collect(),
            CannotRun::Host(error) => vec![error.into()],
            CannotRun::Problem(problem) => {
                let help = format!("`rendezvip explain {}` shows the remedy", problem.code);
                vec![one(&problem.code.to_string(), problem.message.clone(), Some(&help))]
            }
            CannotRun::Keys { path, error } => {
                vec![one(
                    error.fault.code(),
                    format!("{path}:{}: {}", error.line, error.fault),
                    None,
                )]
            }
            CannotRun::Failure(Failure { code, message, help }) => {
                vec![one(code, message.clone(), Some(help))]
            }
        }
    }
}

/// Everything known about this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The kernel's release.
    pub kernel: String,
    /// The kernel's preemption modes, with the current one in parentheses. `None` if unknown, or if
    /// the host has several processors.
    pub preemption: Option<String>,
    /// Result of the fence's trial on this kernel.
    pub fence: Seen<Trial>,
    /// Rights of the running daemon, else of its service, else of this user.
    pub rights: Rights,
    /// Abilities of the service, as tried.
    pub service: Seen<Attempts>,
    /// How late a thread wakes on this host.
    pub pulse: Pulse,
    /// State of the clocks.
    pub clock: Clock,
    /// Whether chronyd runs without `maxslewrate` in its configuration.
    pub unlimited_chrony: bool,
    /// Interfaces that speak ARP.
    pub interfaces: Seen<Vec<Interface>>,
    /// Interfaces that the node configuration allows, but that do not exist.
    pub absent: Vec<String>,
    /// The node's address in the repository, if this host lacks it.
    pub missing_address: Option<MissingAddress>,
    /// Files that the daemon needs, and their state.
    pub files: Vec<KeptFile>,
    /// The state directory. `None` without the node configuration.
    pub state: Option<State>,
    /// Ports that the daemon could not bind. `None` while the daemon itself has them.
    pub ports: Option<Vec<Refusal>>,
    /// Missing programs that the node configuration requires.
    pub programs: Vec<Refusal>,
    /// Round trips to the peers.
    pub peers: Peers,
    /// The failover time that the running daemon has chosen, unless the Cluster sets it.
    pub tuned: Option<FailoverTime>,
    /// Peers that told the daemon that their host lacks its declared address, each with that note.
    pub displaced: BTreeMap<NodeName, String>,
    /// VIPs that moved away, and whose traffic this host still accepts.
    pub lingering: BTreeSet<Vip>,
    /// Other programs on this host that answer for addresses.
    pub rivals: Vec<String>,
    /// Saved rulesets that hold the fence's table.
    pub saved_tables: Vec<SavedTables>,
}

/// Capabilities and limits of a process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rights {
    /// Which process.
    pub of: Whose,
    /// Effective capabilities, one bit each (capability.h).
    pub capabilities: u64,
    /// RLIMIT_MEMLOCK in bytes. `None` if there is no limit.
    pub memlock: Option<u64>,
    /// The highest real-time priority that the limit allows.
    pub rtprio: u64,
    /// Whether the kernel grants real-time priority. Its control group may have no budget for it,
    /// whatever the limit says.
    pub real_time: bool,
}

/// The process that has these rights.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Whose {
    /// The running daemon, by its process ID.
    Daemon(u32),
    /// A process that was started as the service starts its daemon.
    Service,
    /// This one.
    Caller,
}

/// Bits of [`Rights::capabilities`] (linux/capability.h).
pub mod capability {
    /// CAP_NET_ADMIN.
    pub(crate) const NET_ADMIN: u32 = 12;
    /// CAP_NET_RAW.
    pub(crate) const NET_RAW: u32 = 13;
    /// CAP_IPC_LOCK.
    pub(crate) const IPC_LOCK: u32 = 14;
    /// CAP_SYS_NICE.
    pub(crate) const SYS_NICE: u32 = 23;
}

/// State of the clocks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Clock {
    /// The wall clock, in seconds since 1970.
    pub realtime: u64,
    /// How far the wall clock was stepped during the measurement, in milliseconds.
    pub stepped_ms: i64,
    /// Whether the kernel considers the clock synchronised (STA_UNSYNC).
    pub synchronised: Seen<bool>,
    /// The kernel's clock source.
    pub source: Seen<String>,
    /// How much faster the kernel runs its clocks while it corrects the time, in parts per million.
    /// Negative if slower.
    pub slew_ppm: i64,
}

/// An interface that speaks ARP.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Interface {
    /// The interface's name.
    pub name: String,
    /// Whether `allow.interfaces` permits it.
    pub allowed: bool,
    /// Whether a pool names it, or a VIP is in its subnet. True if the desired state is unknown.
    pub wanted: bool,
    /// Administratively up.
    pub up: bool,
    /// Has a carrier.
    pub running: bool,
    /// Subnets of its own addresses.
    pub subnets: Vec<IpNet>,
    /// IFF_MULTICAST.
    pub multicast: bool,
    /// IFF_PROMISC.
    pub promiscuous: bool,
    /// Wireless.
    pub wireless: bool,
    /// Shares its parent's MAC address (ipvlan).
    pub shared_mac: bool,
    /// Whether the device added a multicast address to its filter. `None` if that could not be
    /// tested.
    pub filter: Option<bool>,
    /// The effective value: the higher of `all` and the interface.
    pub arp_ignore: u64,
    /// Set for `all` or for the interface.
    pub arp_filter: bool,
    /// The effective value: the higher of `all` and the interface.
    pub rp_filter: u64,
    /// Set for `all` or for the interface.
    pub proxy_arp: bool,
    /// Disabled for the interface, or missing in the kernel.
    pub ipv6_disabled: bool,
    /// A bridge that forwards multicast only to ports that requested it.
    pub snooping: bool,
    /// The device merges incoming packets (large receive offload).
    pub merges_packets: bool,
}

/// A file that the node configuration names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeptFile {
    /// The field that names the file.
    pub field: &'static str,
    /// The file's path.
    pub path: String,
    /// Whether it is a secret, which others must not read.
    pub secret: bool,
    /// The file's mode, or why there is none.
    pub mode: Mode,
}

/// The state of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Mode {
    /// The file exists, with these permission bits.
    Is(u32),
    /// The file does not exist, for this reason.
    Missing(String),
    /// The daemon would not start with the file.
    Refused(Refusal),
    /// This user may not look at the file.
    Unseen,
}

/// The state directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct State {
    /// The directory's path.
    pub path: String,
    /// Whether it is, or will be, in memory alone.
    pub volatile: bool,
    /// Whether its file system has no room for a commit.
    pub full: bool,
}

/// Round trips to the peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Peers {
    /// Measured by the running daemon.
    Daemon {
        /// Round trips.
        round_trips: Vec<RoundTripStats>,
        /// Round trips to nodes that the daemon hardly ever asks, measured by echo requests.
        probed: Vec<RoundTripStats>,
        /// The nodes that do not answer.
        silent: BTreeMap<NodeName, Silence>,
        /// Longest delay of the daemon's event loop, in microseconds.
        latest_us: u64,
    },
    /// Measured by echo requests.
    Probed(Vec<RoundTripStats>),
    /// Not measured, for this reason.
    Unknown(String),
}

impl Peers {
    /// All round trips, and whether heartbeats measured them.
    pub fn round_trips(&self) -> impl Iterator<Item = (&RoundTripStats, bool)> {
        let (by_heartbeats, by_echo): (&[_], &[_]) = match self {
            Self::Daemon { round_trips, probed, .. } => (round_trips, probed),
            Self::Probed(probed) => (&[], probed),
            Self::Unknown(_) => (&[], &[]),
        };
        by_heartbeats
            .iter()
            .map(|trip| (trip, true))
            .chain(by_echo.iter().map(|trip| (trip, false)))
    }
}

/// Heartbeats that tell enough about the round trip to a peer.
const ENOUGH: usize = 20;

/// Collects the facts. `span` is the duration of the measurement, `timing` what a running daemon
/// reports.
pub fn look(
    service: Seen<Attempts>,
    file: Option<&AgentFile>,
    me: Option<&NodeName>,
    desired: Option<&Desired>,
    span: Duration,
    daemon: Option<u32>,
    timing: Option<LoopTiming>,
) -> Facts {
    // Manifests with `nodesFrom` name no peers before the first roster.
    let others: Option<Vec<_>> = desired.filter(|it| !it.nodes.is_empty()).map(|desired| {
        let others = desired.nodes.iter().filter(|(node, _)| Some(*node) != me);
        others.map(|(node, it)| (node.clone(), it.address.ip())).collect()
    });
    let tuned = timing.as_ref().and_then(|timing| timing.tuned.clone());
    let runs = timing.is_some() || daemon.is_some();
    // Try the fence first. Its process must not run beside the thread that is measured.
    let fence = trial::run();
    let (pulse, clock) = pulse::feel(span);
    let peers = match timing {
        Some(LoopTiming { peers, silent, latest_us, .. }) => {
            // By multicast, nodes hardly ever ask each other. In pairs, one of them asks.
            let is_measured =
                |trip: &RoundTripStats| trip.samples == 0 || trip.samples + trip.lost >= ENOUGH;
            let mut others = others.unwrap_or_default();
            others.retain(|(node, _)| {
                !peers.iter().any(|trip| trip.node == *node && is_measured(trip))
            });
            let probed = probe::ask(&others).unwrap_or_default();
            let is_probed =
                |trip: &RoundTripStats| probed.iter().any(|other| other.node == trip.node);
            let round_trips = peers.into_iter().filter(|trip| !is_probed(trip)).collect();
            Peers::Daemon { round_trips, probed, silent, latest_us }
        }
        None => match others {
            None => Peers::Unknown(
                "no daemon answers, and no desired state can be read here that names peers"
                    .to_owned(),
            ),
            Some(others) => probe::ask(&others).map_or_else(Peers::Unknown, Peers::Probed),
        },
    };
    Facts {
        kernel: kernel(),
        preemption: preemption(),
        fence,
        rights: match &service {
            Seen::So(attempts) if daemon.is_none() => attempts.rights.clone(),
            _ => rights(daemon),
        },
        service,
        pulse,
        clock,
        unlimited_chrony: unlimited_chrony(),
        interfaces: interfaces(file, desired),
        absent: file.map(absent).unwrap_or_default(),
        missing_address: missing_address(me, desired),
        displaced: BTreeMap::new(),
        files: file.map(files).unwrap_or_default(),
        state: file.map(state),
        ports: if runs { None } else { file.map(ports) },
        programs: file.map(programs).unwrap_or_default(),
        peers,
        tuned,
        lingering: lingering(),
        rivals: rivals(),
        saved_tables: ruleset::saved(),
    }
}

fn text(path: impl AsRef<Path>) -> Option<String> {
    fs::read_to_string(path).ok().map(|text| text.trim().to_owned())
}

fn number(path: impl AsRef<Path>) -> u64 {
    text(path).and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// The kernel's release.
fn kernel() -> String {
    text("/proc/sys/kernel/osrelease").unwrap_or_else(|| "unknown".to_owned())
}

/// The kernel's preemption modes, such as `none (voluntary) full`, on a host with one processor. On
/// others the event loop moves away from a long system call. Only root can read them, and only if
/// the kernel lets the administrator choose one (PREEMPT_DYNAMIC).
fn preemption() -> Option<String> {
    let has_one = std::thread::available_parallelism().is_ok_and(|count| count.get() == 1);
    if has_one { text("/sys/kernel/debug/sched/preempt") } else { None }
}

/// Process ID of the daemon that runs with this state directory.
pub fn daemon(file: &AgentFile) -> Option<u32> {
    let pid = state::peek_process(&file.state_dir)?;
    // A daemon that has exited leaves its process ID in the file, and another program may have it
    // by now.
    let ours = text(format!("/proc/{pid}/comm")).is_some_and(|name| name == "rendezvip");
    let command = fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    (ours && command.split(|byte| *byte == 0).any(|word| word == b"run")).then_some(pid)
}

/// A value from a process's status file.
fn status(process: &str, key: &str) -> Option<String> {
    let status = text(format!("/proc/{process}/status"))?;
    status.lines().find_map(|line| line.strip_prefix(key)).map(|value| value.trim().to_owned())
}

/// Capabilities and limits of the daemon, or of this process if no daemon runs.
pub(crate) fn rights(daemon: Option<u32>) -> Rights {
    let process = daemon.map_or_else(|| "self".to_owned(), |pid| pid.to_string());
    let capabilities =
        status(&process, "CapEff:").and_then(|hex| u64::from_str_radix(&hex, 16).ok()).unwrap_or(0);
    let limits = text(format!("/proc/{process}/limits")).unwrap_or_default();
    let soft = |name: &str| {
        let rest = limits.lines().find_map(|line| line.strip_prefix(name))?;
        rest.split_whitespace().next().map(str::to_owned)
    };
    let memlock = match soft("Max locked memory").as_deref() {
        Some("unlimited") => None,
        other => Some(other.and_then(|text| text.parse().ok()).unwrap_or(0)),
    };
    let rtprio = soft("Max realtime priority").and_then(|text| text.parse().ok()).unwrap_or(0);
    let of = daemon.map_or(Whose::Caller, Whose::Daemon);
    let real_time = match daemon {
        Some(pid) => is_real_time(pid),
        // The priority ends with the thread.
        None => std::thread::spawn(|| priority::raise().is_ok()).join().unwrap_or(false),
    };
    Rights { of, capabilities, memlock, rtprio, real_time }
}

/// Whether the event loop of a daemon has real-time priority: SCHED_RR in the field `policy` of
/// proc_pid_stat(5).
fn is_real_time(pid: u32) -> bool {
    let threads = fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten();
    let mut stats = threads.filter_map(|thread| text(thread.path().join("stat")));
    let stat = stats.find(|stat| stat.contains(" (event_loop) "));
    let policy = stat.and_then(|stat| stat.rsplit_once(") ")?.1.split(' ').nth(38)?.parse().ok());
    policy == Some(libc::SCHED_RR)
}

/// This node's manifests, with the seats of its roster.
pub fn desired(file: &AgentFile) -> Option<Desired> {
    let manifests = manifests(file)?;
    if manifests.has_roster()
        && let Some(roster) = state::peek_roster(&file.state_dir).and_then(|saved| saved.roster)
    {
        return Some(manifests.with_nodes(nodes_of(&roster.seats)));
    }
    Some(manifests)
}

/// The last good state, or what the directory asks for, if this user may read either.
fn manifests(file: &AgentFile) -> Option<Desired> {
    if let Some(good) = state::peek(&file.state_dir) {
        return Some(good.desired);
    }
    match &file.source {
        Source::Directory(path) => {
            let desired =
                OwnCluster::new(node_name(file).ok()?, None).load(directory::read(path)).ok()?;
            Some(Arc::unwrap_or_clone(desired))
        }
        Source::Git(_) => None,
    }
}

/// Interfaces that the node configuration allows, but that do not exist.
fn absent(file: &AgentFile) -> Vec<String> {
    let allowed = file.allow.interfaces.iter().flatten().map(ToString::to_string);
    allowed.filter(|name| if_nametoindex(name.as_str()).is_err()).collect()
}

/// The address of this node in the repository, if the host lacks it.
fn missing_address(me: Option<&NodeName>, desired: Option<&Desired>) -> Option<MissingAddress> {
    let declared = desired?.nodes.get(me?)?.address.ip();
    MissingAddress::find(
        declared,
        &Netlink::open().and_then(|mut netlink| netlink.snapshot()).ok()?,
    )
}

/// The interfaces that speak ARP.
pub fn interfaces(file: Option<&AgentFile>, desired: Option<&Desired>) -> Seen<Vec<Interface>> {
    let snapshot = match Netlink::open().and_then(|mut netlink| netlink.snapshot()) {
        Ok(snapshot) => snapshot,
        Err(error) => return Seen::Not(error.message()),
    };
    let uses_arp = |it: &&netlink::Interface| {
        !it.loopback && it.mac.is_some() && it.flags & libc::IFF_NOARP == 0 && !it.port
    };
    let allowed = file.and_then(|file| file.allow.interfaces.as_ref());
    Seen::So(
        snapshot
            .interfaces
            .values()
            .filter(uses_arp)
            .map(|it| interface(it, allowed, desired))
            .collect(),
    )
}

fn interface(
    it: &netlink::Interface,
    allowed: Option<&Vec<InterfaceName>>,
    desired: Option<&Desired>,
) -> Interface {
    let name = &it.name;
    let own = it.addresses.values().filter(|address| !address.is_ours());
    let subnets: Vec<IpNet> = own
        .filter(|address| !matches!(address.address, std::net::IpAddr::V6(v6) if v6.is_unicast_link_local()))
        .filter_map(|address| IpNet::new(address.address, address.prefix).ok())
        .map(|net| net.trunc())
        .collect();
    let allowed = allowed.is_none_or(|allowed| allowed.contains(name));
    let near = |address| subnets.iter().any(|subnet| subnet.contains(&address));
    let wanted = desired.is_none_or(|desired| {
        let mut pools = desired.pools.values();
        pools.any(|pool| {
            pool.interfaces.contains(name) || pool.addresses.iter().any(|vip| near(vip.address()))
        })
    });
    let sys = format!("/sys/class/net/{name}");
    let conf = |family: &str, key: &str| {
        let of = |which: &str| number(format!("/proc/sys/net/{family}/conf/{which}/{key}"));
        of("all").max(of(name.as_str()))
    };
    let kind = text(format!("{sys}/uevent")).unwrap_or_default();
    Interface {
        name: name.to_string(),
        allowed,
        wanted,
        up: it.up,
        running: it.running,
        multicast: it.flags & libc::IFF_MULTICAST != 0,
        promiscuous: it.flags & libc::IFF_PROMISC != 0,
        wireless: Path::new(&format!("{sys}/wireless")).exists() || kind.contains("DEVTYPE=wlan"),
        shared_mac: kind.contains("DEVTYPE=ipvlan"),
        filter: if allowed && !subnets.is_empty() { filter(name, it.index) } else { None },
        subnets,
        arp_ignore: conf("ipv4", "arp_ignore"),
        arp_filter: conf("ipv4", "arp_filter") > 0,
        rp_filter: conf("ipv4", "rp_filter"),
        proxy_arp: conf("ipv4", "proxy_arp") > 0,
        ipv6_disabled: number(format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6")) > 0
            || !Path::new("/proc/sys/net/ipv6").exists(),
        // Without a querier Linux forwards multicast to all ports.
        snooping: ["multicast_snooping", "multicast_querier"]
            .iter()
            .all(|key| number(format!("{sys}/bridge/{key}")) > 0),
        merges_packets: offload::merges_packets(name.as_str()),
    }
}

/// Joins an unused group and checks whether the device added it to its filter. Closing the socket
/// leaves the group.
fn filter(name: &InterfaceName, index: u32) -> Option<bool> {
    // A documentation address (RFC 3849).
    let mut groups = Groups::default();
    groups.join(index, Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0xff, 0xfe76, 0x7078)).ok()?;
    let list = text("/proc/net/dev_mcast")?;
    Some(list.lines().any(|line| {
        let mut words = line.split_whitespace().skip(1);
        words.next() == Some(name.as_str()) && words.last() == Some("3333ff767078")
    }))
}

/// Looks up the mode of the file that `field` names.
fn inspect_file(field: &'static str, path: &Path, secret: bool) -> KeptFile {
    KeptFile {
        field,
        path: path.display().to_string(),
        secret,
        mode: match fs::metadata(path) {
            Ok(it) => Mode::Is(it.mode() & 0o7777),
            Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => Mode::Unseen,
            Err(error) => Mode::Missing(error.to_string()),
        },
    }
}

/// Inspects a secret file. `check` is the result of the daemon's own check, which does not count
/// if this user may not read the file.
fn inspect_secret(field: &'static str, path: &Path, check: Result<(), CannotRun>) -> KeptFile {
    let refused = match check {
        Err(error) if access(path, AccessFlags::R_OK) != Err(Errno::EACCES) => {
            Refusal::all(&error).pop()
        }
        _ => None,
    };
    let kept = inspect_file(field, path, true);
    KeptFile { mode: refused.map_or(kept.mode, Mode::Refused), ..kept }
}

/// The files that a git remote uses.
fn remote_files(remote: &Remote, fields: [&'static str; 4]) -> Vec<KeptFile> {
    let [key_field, known_hosts_field, credentials_field, ca_field] = fields;
    let mut files = Vec::new();
    if remote.git_url().scheme() == Scheme::Ssh {
        files.push(inspect_file(key_field, &remote.ssh_key_file, true));
        files.push(inspect_file(known_hosts_field, &remote.known_hosts_file, false));
    }
    if let Some(path) = &remote.credentials_file {
        files.push(inspect_file(credentials_field, path, true));
    }
    if let Some(path) = &remote.ca_file {
        files.push(inspect_file(ca_field, path, false));
    }
    files
}

/// The files that the node configuration names.
fn files(file: &AgentFile) -> Vec<KeptFile> {
    let key = &file.gossip.key_file;
    let mut files = vec![inspect_secret("gossip.keyFile", key, KeyFile::new(key).read().map(drop))];
    if let Source::Git(git) = &file.source {
        files.extend(remote_files(
            &git.remote,
            [
                "source.git.sshKeyFile",
                "source.git.knownHostsFile",
                "source.git.credentialsFile",
                "source.git.caFile",
            ],
        ));
        let hook = git.webhook.iter().map(|hook| &hook.secret_file);
        files.extend(hook.map(|path| {
            inspect_secret("source.git.webhook.secretFile", path, webhook::check_secret(path))
        }));
    }
    if let Some(StatusTarget::Git(git)) = &file.status {
        files.extend(remote_files(
            &git.remote,
            [
                "status.git.sshKeyFile",
                "status.git.knownHostsFile",
                "status.git.credentialsFile",
                "status.git.caFile",
            ],
        ));
    }
    // The status usually goes to the repository of the source, with the same files.
    let mut seen = BTreeSet::new();
    files.retain(|file| seen.insert(file.path.clone()));
    files
}

/// The state directory. If it does not exist yet, the nearest existing parent shows where it will
/// be.
fn state(file: &AgentFile) -> State {
    /// A file system with fewer free blocks counts as full: about a megabyte.
    const MIN_BLOCKS: u64 = 256;
    let place = file.state_dir.ancestors().find_map(|folder| nix::sys::statfs::statfs(folder).ok());
    let full = place.is_some_and(|it| it.blocks() > 0 && it.blocks_available() < MIN_BLOCKS);
    let kind = place.map(|it| it.filesystem_type());
    let volatile =
        kind.is_some_and(|kind| kind == nix::sys::statfs::TMPFS_MAGIC || kind.0 == RAMFS_MAGIC);
    State { path: file.state_dir.display().to_string(), volatile, full }
}

/// linux/magic.h
const RAMFS_MAGIC: libc::__fsword_t = 0x8584_58f6;

/// Ports that the daemon needs, but could not bind.
fn ports(file: &AgentFile) -> Vec<Refusal> {
    let gossip = UdpSocket::bind(file.gossip.bind).map(drop).map_err(|error| {
        HostError::bind(format!("UDP {} (gossip.bind)", file.gossip.bind), &error).into()
    });
    let hook = match &file.source {
        Source::Git(git) => git.webhook.as_ref(),
        Source::Directory(_) => None,
    };
    let listen = |field, address| port::listen(field, address).map_err(CannotRun::Failure);
    let hook = hook.map_or(Ok(()), |hook| listen(webhook::ADDRESS_FIELD, hook.bind).map(drop));
    let tried = [gossip, listen("http", file.http).map(drop), hook];
    tried.into_iter().filter_map(Result::err).flat_map(|error| Refusal::all(&error)).collect()
}

/// The problem of a `gossip.bind` that cannot reach the address family of a Node.
pub fn wrong_bind(file: &AgentFile, me: &NodeName, desired: &Desired) -> Option<Refusal> {
    let bind = file.gossip.bind;
    // A roster also chooses the family for an explicit 0.0.0.0.
    if file.gossip.follows_family || (desired.has_roster() && bind.ip().is_unspecified()) {
        return None;
    }
    Some(Refusal {
        code: HostCode::Refused.code().to_owned(),
        message: Note::wrong_bind(&sockets::wrong_family(bind, me, desired)?).message,
        help: Some(Note::BIND_REMEDY.to_owned()),
    })
}

/// Missing programs that the daemon would call, each with its package.
fn programs(file: &AgentFile) -> Vec<Refusal> {
    let missing = program::missing(file, &std::env::var_os("PATH").unwrap_or_default());
    let refusal = |(name, package)| Refusal {
        code: Code::HelperFailed.to_string(),
        message: format!("the program `{name}` is missing on this host"),
        help: Some(format!("install the package `{package}`")),
    };
    missing.into_iter().map(refusal).collect()
}

/// VIPs that moved away, and whose traffic this host still accepts: those with a local route and no
/// address.
fn lingering() -> BTreeSet<Vip> {
    // Without an answer there is nothing to say about them.
    let left = Netlink::open().and_then(|mut netlink| netlink.edits_to(&[])).unwrap_or_default();
    let (routes, addresses): (Vec<Edit>, Vec<Edit>) =
        left.into_iter().partition(|edit| matches!(edit, Edit::StopLingering(_)));
    let addresses: BTreeSet<Vip> = addresses.into_iter().map(Edit::vip).collect();
    routes.into_iter().map(Edit::vip).filter(|vip| !addresses.contains(vip)).collect()
}

/// Running programs that answer for addresses, as rendezvip does.
fn rivals() -> Vec<String> {
    running(&[
        "keepalived",
        "kube-vip",
        "vrrpd",
        "ucarp",
        "corosync",
        "pacemakerd",
        "speaker",
        "cilium-agent",
    ])
}

/// Which of these programs run on this host.
fn running(programs: &[&str]) -> Vec<String> {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut found: Vec<String> = processes
        .filter(|entry| {
            entry.file_name().to_string_lossy().bytes().all(|byte| byte.is_ascii_digit())
        })
        .filter_map(|entry| text(entry.path().join("comm")))
        .filter(|name| programs.contains(&name.as_str()))
        .collect();
    found.sort();
    found.dedup();
    found
}

/// Whether chronyd runs without `maxslewrate` in its configuration.
fn unlimited_chrony() -> bool {
    !running(&["chronyd"]).is_empty() && lacks_slew_limit(Path::new("/etc"))
}

/// Whether chrony's configuration has no `maxslewrate`. False if there is no configuration.
fn lacks_slew_limit(etc: &Path) -> bool {
    let parts = fs::read_dir(etc.join("chrony/conf.d"))
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let files = [etc.join("chrony/chrony.conf"), etc.join("chrony.conf")].into_iter().chain(parts);
    let texts: Vec<String> = files.filter_map(text).collect();
    let mut lines = texts.iter().flat_map(|text| text.lines());
    !texts.is_empty() && !lines.any(|line| line.trim_start().starts_with("maxslewrate"))
}

/// Nodes that report that their host lacks its declared address.
pub fn displaced(status: &Snapshot) -> BTreeMap<NodeName, String> {
    let notes =
        status.members.iter().flat_map(|member| member.notes().map(|note| (&member.node, note)));
    let missing = notes.filter(|(_, note)| note.reason == Reason::AddressMissing);
    missing.map(|(node, note)| (node.clone(), note.message.clone())).collect()
}

/// The heartbeat of the running daemon, or else the declared one.
pub fn declared(timing: Option<&LoopTiming>, failover: Option<Failover>) -> Option<Failover> {
    let Some(timing) = timing else { return failover };
    let Some(heartbeat) = timing.heartbeat_ms.map(Duration::from_millis) else { return failover };
    let profile = failover.map(|failover| failover.profile).unwrap_or_default();
    // The daemon also reports a heartbeat that the repository leaves at its default.
    let is_default =
        failover.is_some_and(|failover| failover.adapts && failover.heartbeat == heartbeat);
    Some(Failover {
        adapts: is_default || timing.tuned.is_some(),
        ..Failover::declared(heartbeat, profile)
    })
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::net::TcpListener;
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;
    use rendezvip_manifest::agent_file::parse_agent;

    /// A node's own file, with its key file and state in `folder`.
    fn agent(folder: &Path, more: &str) -> AgentFile {
        let folder = folder.display();
        let text = format!(
            "apiVersion: rendezvip/v1\nkind: Agent\nsource: {{directory: {folder}}}\nstateDir: {folder}/state/of/it\n{more}"
        );
        parse_agent(text.as_bytes(), "node.yaml").unwrap()
    }

    #[test]
    fn running_default_heartbeat_is_not_declared() {
        let mut timing: LoopTiming = serde_json::from_str(
            r#"{"heartbeatMs": 100, "late": 0, "latestUs": 0, "peers": [], "silent": {}}"#,
        )
        .unwrap();
        assert_eq!(declared(Some(&timing), Some(Failover::default())), Some(Failover::default()));
        assert!(!declared(Some(&timing), None).unwrap().adapts);
        timing.tuned = Some(FailoverTime::new(Duration::from_millis(200), "no multicast"));
        assert!(
            declared(Some(&timing), None).unwrap().adapts,
            "only a node without a declared heartbeat tunes itself"
        );
    }

    fn codes(refused: &[Refusal]) -> Vec<&str> {
        refused.iter().map(|refusal| refusal.code.as_str()).collect()
    }

    #[test]
    fn node_file_problems_have_positions() {
        let text = b"apiVersion: rendezvip/v1\nkind: Agent\nsource: {directory: here}\nhttp: 9747\nstate: /x\n";
        let refused = Refusal::all(&CannotRun::File(parse_agent(text, "node.yaml").unwrap_err()));
        let places: Vec<&str> =
            refused.iter().map(|it| it.message.split_once(": ").unwrap().0).collect();
        assert_eq!(places, ["node.yaml:3:21", "node.yaml:4:7", "node.yaml:5:1"]);
    }

    #[test]
    fn key_file_content_is_checked() {
        let folder = tempfile::tempdir().unwrap();
        let key = folder.path().join("key");
        let file = agent(folder.path(), &format!("gossip: {{keyFile: {}}}\n", key.display()));
        fs::write(&key, "rubbish\n").unwrap();
        fs::set_permissions(&key, Permissions::from_mode(0o600)).unwrap();
        let kept = files(&file).remove(0);
        assert!(
            matches!(&kept.mode, Mode::Refused(refusal) if refusal.code == "RV0702"),
            "{kept:?}"
        );
    }

    #[test]
    fn unavailable_ports_are_reported() {
        let taken = TcpListener::bind("127.0.0.1:0").unwrap();
        let http = taken.local_addr().unwrap();
        // A documentation address (RFC 5737), which no host has.
        let more = format!("http: {http}\ngossip: {{bind: \"192.0.2.7:7847\"}}\n");
        assert_eq!(codes(&ports(&agent(Path::new("/"), &more))), ["RV0310", "RV0602"]);
    }

    #[test]
    fn missing_state_directory_uses_nearest_parent() {
        let on = |folder: &str| state(&agent(Path::new(folder), "")).volatile;
        assert!(!on("/proc"));
        if text("/proc/self/mounts").unwrap_or_default().contains(" /dev/shm tmpfs ") {
            assert!(on("/dev/shm"));
        }
    }

    #[test]
    fn chrony_slew_limit_is_found() {
        let etc = tempfile::tempdir().unwrap();
        let lacks_limit = || lacks_slew_limit(etc.path());
        assert!(!lacks_limit());
        fs::create_dir_all(etc.path().join("chrony/conf.d")).unwrap();
        fs::write(etc.path().join("chrony/chrony.conf"), "makestep 1 3\n# maxslewrate 5000\n")
            .unwrap();
        assert!(lacks_limit());
        fs::write(etc.path().join("chrony/conf.d/slew.conf"), "maxslewrate 5000\n").unwrap();
        assert!(!lacks_limit());
    }
}
