//! The contenders, and how each is set up, struck and repaired.
//!
//! In: a contender, the number and family of its VIPs. Out: three nodes that run it on a segment, a
//! client, a bystander.
//! Not here: rounds (`side_by_side`), measurements (`round`), the report (`report`).

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;

use rendezvip_lab::bystander::{self, Bystander};
use rendezvip_lab::client::{self, Client};
use rendezvip_lab::link::Mac;
use rendezvip_lab::{LabError, now};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::snapshot::MemberState;

use crate::keepalived::{self, TUNED};
use crate::lab::step;
use crate::processes::{family, ran};

/// The nodes.
pub(crate) const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// The compared programs and settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Contender {
    /// rendezvip with an active-active pool, and otherwise its defaults.
    Rendezvip,
    /// rendezvip with `profile: fast`.
    RendezvipFast,
    /// rendezvip with the shortest heartbeat, 20 ms.
    RendezvipShort,
    /// keepalived as a careful operator tunes it: an instance per node, priorities 50 apart,
    /// adverts each 50 ms.
    KeepalivedTuned,
    /// The same with its shortest interval, 10 ms: as many packets as rendezvip with 20 ms.
    KeepalivedShort,
    /// keepalived with its defaults: adverts each second.
    Keepalived,
    /// ucarp with its defaults: a process for each VIP, adverts each second.
    Ucarp,
}

/// No limit for a start that takes seconds, and one announcement of each VIP.
const RESTS_SOON: &str = "  vrrp_version 3\n  vrrp_rt_priority 50\n  vrrp_rlimit_rttime 100000000\n  vrrp_no_swap\n  vrrp_garp_master_repeat 1\n  \
    vrrp_garp_master_delay 0\n  vrrp_garp_lower_prio_repeat 0\n  vrrp_garp_lower_prio_delay 0\n";

/// Maximum number of addresses in a VRRP advertisement. The others follow these.
const ADVERTISED: usize = 20;

impl Contender {
    /// All of them, in the order of the tables.
    pub(crate) const ALL: [Self; 7] = [
        Self::Rendezvip,
        Self::RendezvipFast,
        Self::RendezvipShort,
        Self::KeepalivedTuned,
        Self::KeepalivedShort,
        Self::Keepalived,
        Self::Ucarp,
    ];

    /// Its name in the tables.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Rendezvip => "rendezvip",
            Self::RendezvipFast => "rendezvip, fast",
            Self::RendezvipShort => "rendezvip, 20 ms",
            Self::KeepalivedTuned => "keepalived, tuned",
            Self::KeepalivedShort => "keepalived, 10 ms",
            Self::Keepalived => "keepalived",
            Self::Ucarp => "ucarp",
        }
    }

    /// Whether it is rendezvip.
    pub(crate) const fn is_ours(self) -> bool {
        matches!(self, Self::Rendezvip | Self::RendezvipFast | Self::RendezvipShort)
    }

    /// Whether it takes seconds to detect a fault.
    pub(crate) const fn is_slow(self) -> bool {
        matches!(self, Self::Keepalived | Self::Ucarp)
    }

    /// The version that its program reports; None if it is not installed.
    pub(crate) fn version(self) -> Option<String> {
        let (program, argument) = match self {
            _ if self.is_ours() => return Some(format!("rendezvip {}", env!("CARGO_PKG_VERSION"))),
            Self::KeepalivedTuned | Self::KeepalivedShort | Self::Keepalived => {
                ("keepalived", "--version")
            }
            _ => ("ucarp", "--help"),
        };
        let output = Command::new(program).arg(argument).output().ok()?;
        let said = [output.stdout, output.stderr]
            .map(|text| String::from_utf8_lossy(&text).into_owned())
            .concat();
        said.lines().map(str::trim).find(|line| !line.is_empty()).map(str::to_owned)
    }
}

/// The family of all VIPs of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Family {
    /// IPv4.
    V4,
    /// IPv6.
    V6,
}

impl Family {
    /// Its name.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::V4 => "IPv4",
            Self::V6 => "IPv6",
        }
    }

    /// The first of `count` VIPs, and the last.
    pub(crate) fn range(self, count: usize) -> (IpAddr, IpAddr) {
        (self.vip(0), self.vip(count.saturating_sub(1)))
    }

    fn vip(self, number: usize) -> IpAddr {
        let number = u32::try_from(number).unwrap_or_default();
        match self {
            Self::V4 => Ipv4Addr::from_bits(Ipv4Addr::new(10, 99, 4, 1).to_bits() + number).into(),
            Self::V6 => {
                let first = Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 4, 1);
                Ipv6Addr::from_bits(first.to_bits() + u128::from(number)).into()
            }
        }
    }
}

/// A fault of the node that has most VIPs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The node loses power.
    HostDeath,
    /// `kill -9` of the process that was started.
    KillDaemon,
    /// `kill -9` of it and all its descendants at once.
    KillAll,
    /// SIGSTOP to all of these.
    Hang,
    /// The cable is unplugged, and plugged in again.
    Cable,
    /// SIGTERM.
    Stop,
    /// `rendezvip drain`.
    Drain,
    /// A commit prefers another node.
    Move,
    /// Every cable is unplugged, as when the switch restarts, and plugged in again.
    Switch,
}

impl Fault {
    /// All of them; host death is measured most often.
    pub(crate) const ALL: [Self; 9] = [
        Self::HostDeath,
        Self::KillDaemon,
        Self::KillAll,
        Self::Hang,
        Self::Cable,
        Self::Stop,
        Self::Drain,
        Self::Move,
        Self::Switch,
    ];

    /// Its name in the tables.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::HostDeath => "host death",
            Self::KillDaemon => "kill -9 of the daemon",
            Self::KillAll => "kill -9 of everything",
            Self::Hang => "SIGSTOP of everything",
            Self::Cable => "cable out and back",
            Self::Stop => "graceful stop",
            Self::Drain => "drain",
            Self::Move => "planned move",
            Self::Switch => "switch restarts",
        }
    }

    /// Whether the contender supports it.
    pub(crate) const fn strikes(self, contender: Contender) -> bool {
        match self {
            Self::HostDeath => true,
            // The faults that a shorter heartbeat affects.
            _ if matches!(contender, Contender::RendezvipShort | Contender::KeepalivedShort) => {
                false
            }
            Self::Drain | Self::Move => contender.is_ours(),
            _ => true,
        }
    }
}

/// A contender on its segment.
pub(crate) struct Runner {
    /// The contender.
    pub contender: Contender,
    /// The family of its VIPs.
    pub family: Family,
    /// Its VIPs.
    pub vips: BTreeSet<IpAddr>,
    /// The client.
    pub client: Client,
    /// The bystander.
    pub bystander: Bystander,
    /// The segment, and the daemons of rendezvip.
    pub cluster: Cluster,
    /// The processes of keepalived and ucarp; rendezvip's are the cluster's.
    peers: BTreeMap<&'static str, Vec<Child>>,
    moves: usize,
    /// See [`Runner::resting`].
    rests_soon: bool,
}

impl Runner {
    /// Creates the segment and starts the contender on all nodes.
    pub(crate) fn new(
        contender: Contender,
        count: usize,
        family: Family,
    ) -> Result<Self, LabError> {
        Self::start_all(contender, count, family, false)
    }

    /// The same for a cluster that no fault will strike, with settings that bring thousands of VIPs
    /// to rest within seconds. rendezvip would repeat its announcements for 20 minutes. The nodes
    /// of keepalived would miss advertisements while they add addresses, and take the VIPs from
    /// each other without end.
    pub(crate) fn resting(contender: Contender, count: usize) -> Result<Self, LabError> {
        Self::start_all(contender, count, Family::V4, count > ADVERTISED * NODES.len())
    }

    fn start_all(
        contender: Contender,
        count: usize,
        family: Family,
        rests_soon: bool,
    ) -> Result<Self, LabError> {
        let short = contender == Contender::RendezvipShort;
        let layout = Layout {
            fast: contender == Contender::RendezvipFast,
            heartbeat: short.then_some(Duration::from_millis(20)),
            agent: if rests_soon {
                "announce: {refresh: 3000/s}\n".to_owned()
            } else {
                String::new()
            },
            ..Layout::default()
        };
        let cluster = Cluster::new(&NODES, layout)?;
        let client = Client::start(cluster.segment.client())?;
        let bystander = Bystander::start(
            cluster.segment.bystander(),
            "eth0",
            cluster.segment.bystander_addresses(),
        )?;
        let vips: BTreeSet<IpAddr> = (0..count).map(|number| family.vip(number)).collect();
        let peers = BTreeMap::new();
        let mut runner = Self {
            contender,
            family,
            vips,
            client,
            bystander,
            cluster,
            peers,
            moves: 0,
            rests_soon,
        };
        if !rests_soon {
            runner.focus(&runner.vips);
        }
        if contender.is_ours() {
            let mut files = runner.cluster.base_manifests();
            files.push(("pools/web.yaml".to_owned(), runner.pool(None)));
            let files: Vec<(&str, &str)> =
                files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
            runner.cluster.repository.push("The VIPs", &files)?;
        }
        for name in NODES {
            runner.start(name)?;
        }
        Ok(runner)
    }

    /// The only pool. Failback is manual, so that rounds need not wait for it.
    fn pool(&self, prefer: Option<&str>) -> String {
        let (first, last) = self.family.range(self.vips.len());
        let prefer = prefer.map_or_else(String::new, |name| format!("  prefer: [{name}]\n"));
        format!(
            "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: web}}\nspec:\n  \
             activeActive: true\n  addresses: [\"{first}-{last}\"]\n  failback: manual\n{prefer}"
        )
    }

    /// Makes client and bystander watch only these VIPs, as often as the machine can.
    pub(crate) fn focus(&self, vips: &BTreeSet<IpAddr>) {
        self.client.pace(
            client::INTERVAL
                .max(Duration::from_micros(60) * u32::try_from(vips.len()).unwrap_or(1)),
        );
        self.bystander.pace(self.pace(vips.len()));
        self.client.watch(vips);
        self.bystander.watch(vips);
    }

    fn pace(&self, vips: usize) -> Duration {
        bystander::INTERVAL.max(Duration::from_micros(500) * u32::try_from(vips).unwrap_or(1))
    }

    /// A claim older than this has expired.
    pub(crate) fn fresh(&self) -> Duration {
        self.pace(self.vips.len()) * 5
    }

    fn start(&mut self, name: &'static str) -> Result<(), LabError> {
        let children = match self.contender {
            Contender::Rendezvip | Contender::RendezvipFast | Contender::RendezvipShort => {
                return self.cluster.start(name);
            }
            Contender::KeepalivedTuned | Contender::KeepalivedShort | Contender::Keepalived => {
                let started = keepalived::start(&self.cluster, name, &self.keepalived_conf(name));
                vec![step("start keepalived", started)?]
            }
            Contender::Ucarp => self.start_ucarp(name)?,
        };
        for mut old in self.peers.insert(name, children).into_iter().flatten() {
            let _ = old.try_wait();
        }
        Ok(())
    }

    fn start_ucarp(&self, name: &str) -> Result<Vec<Child>, LabError> {
        let log = File::options().create(true).append(true).open(self.cluster.log(name));
        let log = step("open a log", log)?;
        let mut children = Vec::new();
        for mut command in self.ucarp(name)? {
            let out = step("share the log", log.try_clone())?;
            let err = step("share the log", log.try_clone())?;
            command.stdin(Stdio::null()).stdout(out).stderr(err);
            let started = self.cluster.segment.node(name).host().spawn(command);
            children.push(step("start ucarp", started)?);
        }
        Ok(children)
    }

    /// VIPs by their preferred node, a third each.
    fn shares(&self) -> Vec<Vec<IpAddr>> {
        let vips: Vec<IpAddr> = self.vips.iter().copied().collect();
        let mut shares: Vec<Vec<IpAddr>> =
            vips.chunks(vips.len().div_ceil(NODES.len()).max(1)).map(<[IpAddr]>::to_vec).collect();
        shares.resize(NODES.len(), Vec::new());
        shares
    }

    /// The rank of a node for a share; 0 is its preferred owner.
    fn rank(name: &str, share: usize) -> usize {
        let own = NODES.iter().position(|node| *node == name).unwrap_or_default();
        (own + NODES.len() - share) % NODES.len()
    }

    /// keepalived with an instance per share, each with its master on another node.
    fn keepalived_conf(&self, name: &str) -> String {
        let (advert, global) = match self.contender {
            Contender::KeepalivedTuned if self.rests_soon => ("0.05", RESTS_SOON),
            Contender::KeepalivedTuned => ("0.05", TUNED),
            Contender::KeepalivedShort => ("0.01", TUNED),
            // VRRP of IPv6 is version 3.
            _ if self.family == Family::V6 => ("1", "vrrp_version 3\n"),
            _ => ("1", "vrrp_version 2\n"),
        };
        let mut text = format!("global_defs {{\n  router_id {name}\n{global}}}\n");
        for (share, vips) in
            self.shares().into_iter().enumerate().filter(|(_, vips)| !vips.is_empty())
        {
            // 50 apart: the skew of VRRP keeps two backups from taking over at once.
            let rank = Self::rank(name, share);
            let (priority, state, id) =
                (200 - 50 * rank, if rank == 0 { "MASTER" } else { "BACKUP" }, 51 + share);
            let mut addresses: Vec<String> = vips
                .iter()
                .map(|vip| if vip.is_ipv4() { format!("{vip}/16") } else { format!("{vip}/64") })
                .collect();
            if self.family == Family::V6 {
                // RFC 5798, section 5.2.9: the first is link-local.
                addresses.insert(0, format!("fe80::{id}/64"));
            }
            let excluded = addresses.split_off(addresses.len().min(ADVERTISED)).join("\n    ");
            let addresses = addresses.join("\n    ");
            text.push_str(&format!(
                "vrrp_instance v{share} {{\n  state {state}\n  interface eth0\n  virtual_router_id {id}\n  \
                 priority {priority}\n  advert_int {advert}\n  virtual_ipaddress {{\n    {addresses}\n  }}\n"
            ));
            // A backup at rest does nothing with them.
            if !excluded.is_empty() && (rank == 0 || !self.rests_soon) {
                text.push_str(&format!("  virtual_ipaddress_excluded {{\n    {excluded}\n  }}\n"));
            }
            text.push_str("}\n");
        }
        text
    }

    /// ucarp for each VIP, set up as its manual does: two scripts, a preferred master that takes
    /// its VIP back.
    fn ucarp(&self, name: &str) -> Result<Vec<Command>, LabError> {
        use std::os::unix::fs::PermissionsExt as _;
        let node = self.cluster.segment.node(name);
        let script = |verb: &str| {
            let path = node.disk().join(format!("vip-{verb}.sh"));
            let text = format!("#!/bin/sh\nexec ip address {verb} \"$2/32\" dev \"$1\"\n");
            let written = fs::write(&path, text)
                .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o755)));
            step("write a script of ucarp", written.map(|()| path))
        };
        let (up, down) = (script("add")?, script("del")?);
        let shares = self.shares();
        let all = shares
            .iter()
            .enumerate()
            .flat_map(|(share, vips)| vips.iter().map(move |vip| (share, vip)));
        let commands = all.zip(1..).map(|((share, vip), id)| {
            let mut command = Command::new("ucarp");
            command.args(["--interface=eth0", "--pass=secret", "--preempt", "--shutdown"]);
            command.args([
                format!("--srcip={}", node.seat().v4()),
                format!("--vhid={id}"),
                format!("--addr={vip}"),
            ]);
            command.arg(format!("--advskew={}", 50 * Self::rank(name, share)));
            command.args([
                format!("--upscript={}", up.display()),
                format!("--downscript={}", down.display()),
            ]);
            command
        });
        Ok(commands.collect())
    }

    /// A node's hardware address.
    pub(crate) fn mac(&self, name: &str) -> Mac {
        self.cluster.segment.node(name).seat().mac()
    }

    fn claimants(&self) -> BTreeMap<IpAddr, Mac> {
        self.bystander.claimants(now().before(self.fresh()))
    }

    /// The node that has most VIPs.
    pub(crate) fn busiest(&self) -> &'static str {
        let claimed = self.claimants();
        let holds = |name: &&&str| claimed.values().filter(|mac| **mac == self.mac(name)).count();
        NODES.iter().max_by_key(holds).copied().unwrap_or(NODES[0])
    }

    /// The failover time that a node of rendezvip has chosen, according to its status.
    pub(crate) fn failover_millis(&self, name: &str) -> Option<u32> {
        let status = self.cluster.status(name).ok()?;
        let member = status.members.iter().find(|member| member.node.as_str() == name)?;
        Some(member.failover.as_ref()?.millis)
    }

    /// The VIPs that a node has.
    pub(crate) fn vips_of(&self, name: &str) -> BTreeSet<IpAddr> {
        let mac = self.mac(name);
        self.claimants()
            .into_iter()
            .filter(|(_, owner)| *owner == mac)
            .map(|(vip, _)| vip)
            .collect()
    }

    /// Waits until other nodes than `victim` answer for these VIPs.
    ///
    /// A victim may still answer, so any claim by another node counts.
    pub(crate) fn moved(&self, hit: &BTreeSet<IpAddr>, victim: &str, limit: Duration) -> bool {
        let (mac, start) = (self.mac(victim), now());
        let everywhere = || {
            let claims = self.bystander.claims(start);
            let others: BTreeSet<IpAddr> = claims
                .iter()
                .filter(|one| one.claim.mac != mac)
                .map(|one| one.claim.address)
                .collect();
            hit.is_subset(&others)
        };
        while !everywhere() {
            if now().since(start) > limit {
                return false;
            }
            thread::sleep(Duration::from_millis(20));
        }
        self.client.answered(hit, limit)
    }

    /// Waits until all nodes are healthy and every VIP has had the same owner for a second.
    pub(crate) fn settle(&self, limit: Duration) -> bool {
        let start = now();
        let mut last = (BTreeMap::new(), start);
        while now().since(start) < limit {
            let claimed = self.claimants();
            if claimed != last.0 || claimed.len() < self.vips.len() {
                last = (claimed, now());
            } else if now().since(last.1) > self.calm() && self.everybody_is_well(&claimed) {
                return self.client.answered(&self.vips, limit);
            }
            thread::sleep(Duration::from_millis(50));
        }
        false
    }

    /// Longer than the time between two moves of a contender that is still settling.
    const fn calm(&self) -> Duration {
        Duration::from_millis(if self.contender.is_slow() { 4_000 } else { 1_000 })
    }

    fn everybody_is_well(&self, claimed: &BTreeMap<IpAddr, Mac>) -> bool {
        if self.contender.is_ours() {
            let alive = |name: &&str| {
                self.cluster.status(name).is_ok_and(|status| {
                    status.members.iter().all(|member| member.state == MemberState::Alive)
                })
            };
            return NODES.iter().all(alive);
        }
        // The others have no list of members. A node is back when it has its own share again.
        let has_its_own = |(name, vips): (&&str, &Vec<IpAddr>)| {
            let mac = self.mac(name);
            vips.iter().all(|vip| claimed.get(vip) == Some(&mac))
        };
        NODES.iter().zip(&self.shares()).all(has_its_own)
    }

    /// Frames that the busiest node sends within `over` on an idle segment.
    pub(crate) fn frames(&self, over: Duration) -> Result<u64, LabError> {
        /// Neighbours verify each other for some seconds after the last question (delay and probes,
        /// RFC 4861 section 7.3.3).
        const QUIET: Duration = Duration::from_secs(9);
        self.client.pause(true);
        self.bystander.pause(true);
        thread::sleep(QUIET);
        let sent = || -> Result<Vec<u64>, LabError> {
            let one =
                |name: &&str| self.cluster.segment.counters(name).map(|counters| counters.sent);
            step("count frames", NODES.iter().map(one).collect())
        };
        let before = sent()?;
        thread::sleep(over);
        let after = sent()?;
        self.client.pause(false);
        self.bystander.pause(false);
        Ok(before.iter().zip(after).map(|(before, after)| after - before).max().unwrap_or_default())
    }

    /// The CPU time that the programs of all nodes take from now on, in nanoseconds. `None` if one
    /// of them ends or does nothing: the kernel answers for the VIPs of a dead keepalived, too.
    pub(crate) fn cpu_time_in(&self, span: Duration) -> Option<u64> {
        let look = || {
            NODES.map(|name| {
                let peers = self.peers.get(name).into_iter().flatten().map(Child::id);
                let processes = peers.chain(self.cluster.process(name)).flat_map(family);
                processes.map(|process| (process, ran(&[process]))).collect::<BTreeMap<_, _>>()
            })
        };
        let before = look();
        std::thread::sleep(span);
        let spent = |(before, after): (&BTreeMap<u32, u64>, BTreeMap<u32, u64>)| {
            let spent = after.values().sum::<u64>().saturating_sub(before.values().sum());
            (before.keys().eq(after.keys()) && spent > 0).then_some(spent)
        };
        before.iter().zip(look()).map(spent).sum()
    }

    /// Strikes the victim.
    pub(crate) fn strike(&mut self, fault: Fault, victim: &'static str) -> Result<(), LabError> {
        let host = self.cluster.segment.node(victim).host();
        let done = match fault {
            Fault::HostDeath => self.cluster.segment.power_off(victim),
            Fault::KillAll => host.kill_all(),
            Fault::Hang => host.stop_all(),
            Fault::Cable => self.cluster.segment.pull_cable(victim),
            Fault::Switch => {
                NODES.iter().try_for_each(|name| self.cluster.segment.pull_cable(name))
            }
            Fault::Drain => self.cluster.tell(victim, &["drain"]).map(drop),
            Fault::Move => return self.prefer(victim),
            Fault::KillDaemon if self.contender.is_ours() => self.cluster.kill_daemon(victim),
            Fault::Stop if self.contender.is_ours() => self.cluster.stop_daemon(victim).map(drop),
            Fault::KillDaemon | Fault::Stop => {
                use nix::sys::signal::{Signal, kill};
                let signal = if fault == Fault::Stop { Signal::SIGTERM } else { Signal::SIGKILL };
                let peers = self.peers.entry(victim).or_default();
                let told = peers.iter().try_for_each(|peer| {
                    kill(nix::unistd::Pid::from_raw(peer.id().cast_signed()), signal)
                        .map_err(io::Error::from)
                });
                told.and_then(|()| peers.iter_mut().try_for_each(|peer| peer.wait().map(drop)))
            }
        };
        step(fault.name(), done)
    }

    /// Commits a preference of all VIPs for another node than the victim, and notifies a node like
    /// a webhook.
    fn prefer(&mut self, victim: &str) -> Result<(), LabError> {
        let others: Vec<&str> = NODES.iter().copied().filter(|name| *name != victim).collect();
        let to = others[self.moves % others.len()];
        self.moves += 1;
        self.commit(&format!("Prefer {to}"), &self.pool(Some(to)))
    }

    fn commit(&self, message: &str, pool: &str) -> Result<(), LabError> {
        self.cluster.repository.push(message, &[("pools/web.yaml", pool)])?;
        step("tell a node to fetch", self.cluster.tell(NODES[0], &["reconcile"]).map(drop))
    }

    /// Ends the fault.
    pub(crate) fn mend(&mut self, fault: Fault, victim: &'static str) -> Result<(), LabError> {
        match fault {
            Fault::HostDeath => {
                self.cluster.segment.power_on(victim)?;
                self.start(victim)
            }
            Fault::KillDaemon | Fault::KillAll | Fault::Stop => self.start(victim),
            Fault::Hang => {
                step("continue", self.cluster.segment.node(victim).host().continue_all())
            }
            Fault::Cable => step("plug in", self.cluster.segment.plug_cable(victim)),
            Fault::Switch => step(
                "plug in",
                NODES.iter().try_for_each(|name| self.cluster.segment.plug_cable(name)),
            ),
            Fault::Drain => step("resume", self.cluster.tell(victim, &["resume"]).map(drop)),
            Fault::Move => self.commit("Prefer nobody", &self.pool(None)),
        }
    }

    /// The end of all logs.
    pub(crate) fn log_tails(&self) -> String {
        NODES.map(|name| format!("-- {name}\n{}", self.cluster.log_tail(name))).join("\n")
    }
}
