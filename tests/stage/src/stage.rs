//! A stage: a cluster, a client that probes its VIPs and a bystander that sees who claims them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self};
use std::net::IpAddr;
use std::thread;
use std::time::Duration;

use super::cluster::{Cluster, Layout};
use rendezvip_agent::system::http_client;
use rendezvip_lab::bystander::{Bystander, Double, Overlap, WATCH};
use rendezvip_lab::client::Client;
use rendezvip_lab::damage::{Blow, Damage};
use rendezvip_lab::link::{Mac, mac_text};
use rendezvip_lab::{LabError, Step, now};
use rendezvip_status::snapshot::MemberState;
use rendezvip_types::time::Instant;

/// A claim older than this has expired: requests since then went unanswered.
const FRESH: Duration = Duration::from_millis(200);

/// The words of [`Stage::logs`] for a VIP with two owners.
pub const TWO_AT_ONCE: &str = "claimed by two at once";

/// A cluster with its client and bystander.
pub struct Stage {
    /// Probes every planned VIP.
    pub client: Client,
    /// Asks for every planned VIP.
    pub bystander: Bystander,
    /// The cluster.
    pub cluster: Cluster,
    wanted: BTreeMap<IpAddr, Mac>,
}

impl Stage {
    /// Creates the cluster and pushes the manifests. No daemon runs yet.
    pub fn new(names: &[&str], layout: Layout, pools: &[(&str, &str)]) -> Result<Self, LabError> {
        let mut stage = Self::with(Cluster::new(names, layout)?)?;
        let base = stage.cluster.base_manifests();
        let mut files: Vec<(&str, &str)> =
            base.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        files.extend(pools);
        stage.cluster.repository.push("Nodes and pools", &files)?;
        stage.replan()?;
        Ok(stage)
    }

    /// A stage for this cluster, whose manifests are not pushed yet.
    pub fn with(cluster: Cluster) -> Result<Self, LabError> {
        let client = Client::start(cluster.segment.client())?;
        let bystander = Bystander::start(
            cluster.segment.bystander(),
            "eth0",
            cluster.segment.bystander_addresses(),
        )?;
        Ok(Self { client, bystander, cluster, wanted: BTreeMap::new() })
    }

    /// Starts every daemon.
    pub fn start_all(&mut self) -> Result<(), LabError> {
        self.names().iter().try_for_each(|name| self.cluster.start(name))
    }

    /// The nodes' names.
    pub fn names(&self) -> Vec<String> {
        self.cluster.segment.nodes().iter().map(|node| node.name().to_owned()).collect()
    }

    /// Reads the plan again and gives its VIPs to client and bystander.
    pub fn replan(&mut self) -> Result<(), LabError> {
        self.wanted = self.cluster.wanted().step(|| "run `rendezvip plan`".to_owned())?;
        self.client.watch(&self.vips());
        self.bystander.watch(&self.vips());
        Ok(())
    }

    /// Runs a `rendezvip` command on a node.
    pub fn command(&self, name: &str, arguments: &[&str]) -> Result<String, LabError> {
        self.cluster
            .tell(name, arguments)
            .step(|| format!("run `rendezvip {}` on {name}", arguments.join(" ")))
    }

    /// Commits, pushes and reads the plan again. The node `fetching`, if any, fetches at once, as
    /// after a webhook.
    pub fn push<'a>(
        &mut self,
        message: &str,
        files: &[(&str, &str)],
        fetching: impl Into<Option<&'a str>>,
    ) -> Result<(), LabError> {
        self.cluster.repository.push(message, files)?;
        self.replan()?;
        if let Some(node) = fetching.into() {
            self.command(node, &["reconcile"])?;
        }
        Ok(())
    }

    /// Every VIP of the plan.
    pub fn vips(&self) -> BTreeSet<IpAddr> {
        self.wanted.keys().copied().collect()
    }

    /// The planned owner of each VIP.
    pub const fn wanted(&self) -> &BTreeMap<IpAddr, Mac> {
        &self.wanted
    }

    /// The VIPs that are planned on a node.
    pub fn vips_of(&self, name: &str) -> BTreeSet<IpAddr> {
        let mac = self.mac(name);
        self.wanted.iter().filter(|(_, owner)| **owner == mac).map(|(vip, _)| *vip).collect()
    }

    /// A node's MAC address on the segment.
    pub fn mac(&self, name: &str) -> Mac {
        self.cluster.segment.node(name).seat().mac()
    }

    /// The name of the node with a MAC address, or the address itself.
    pub fn name(&self, mac: Mac) -> String {
        self.cluster.segment.who(mac).map_or_else(|| mac_text(mac), |node| node.name().to_owned())
    }

    /// The current claimant of each VIP.
    pub fn claimed(&self) -> BTreeMap<IpAddr, Mac> {
        self.bystander.claimants(now().before(FRESH))
    }

    /// Waits until every VIP answers from its planned node, and the first node sees all others
    /// alive.
    ///
    /// The error names what is still wrong.
    pub fn settle(&mut self, limit: Duration) -> Result<(), String> {
        /// Interval between checks that the daemons are running.
        const GLANCE: Duration = Duration::from_secs(1);
        let vips = self.vips();
        let start = now();
        while self.bystander.wait(GLANCE, |who| *who == self.wanted).is_none() {
            for name in self.names() {
                if let Some(status) = self.cluster.ended(&name) {
                    return Err(format!("the daemon of {name} ended: {status}"));
                }
            }
            if now().since(start) < limit {
                continue;
            }
            let claimed = self.claimed();
            let wrong = self
                .wanted
                .iter()
                .filter(|(vip, mac)| claimed.get(*vip) != Some(*mac))
                .map(|(vip, mac)| {
                    let has =
                        claimed.get(vip).map_or_else(|| "nobody".to_owned(), |mac| self.name(*mac));
                    format!("{vip} is at {has} instead of {}", self.name(*mac))
                });
            return Err(wrong.collect::<Vec<_>>().join("; "));
        }
        if !self.client.answered(&vips, limit) {
            return Err(format!("no answer to the client: {:?}", self.client.report()));
        }
        let first = self.cluster.segment.nodes().first().map_or("", super::segment::Node::name);
        let alive = self.cluster.wait_status(first, limit, |status| {
            status.members.iter().all(|member| member.state == MemberState::Alive)
        });
        alive.map(drop).ok_or_else(|| match self.cluster.status(first) {
            Ok(status) => format!(
                "not everybody is alive: {:?}",
                status.members.iter().map(|one| (&one.node, one.state)).collect::<Vec<_>>()
            ),
            Err(error) => format!("{first} does not tell its status: {error}"),
        })
    }

    /// Runs `rendezvip resume` on every node. Without it, a node that returns twice within minutes
    /// gets no VIPs for a while (damping).
    pub fn resume_all(&self, limit: Duration) -> Result<(), LabError> {
        for name in self.names() {
            // A daemon that is starting takes no command.
            self.cluster.wait_status(&name, limit, |status| status.view.is_some());
            self.command(&name, &["resume"])?;
        }
        Ok(())
    }

    /// Strikes a node, and watches until other nodes have its VIPs and for [`WATCH`] after that.
    pub fn strike(
        &mut self,
        victim: &str,
        limit: Duration,
        blow: impl FnOnce(&mut Cluster) -> io::Result<()>,
    ) -> Result<Damage, LabError> {
        self.client.mark();
        let fault = Blow { at: now(), victim: self.mac(victim), vips: self.vips_of(victim) };
        blow(&mut self.cluster).step(|| format!("strike {victim}"))?;
        Ok(fault.damage(&self.client, &self.bystander, limit))
    }

    /// Waits for [`WATCH`], to see that something does *not* happen.
    pub fn watch(&self) {
        thread::sleep(WATCH);
    }

    /// Probes lost of all VIPs since the client's last mark.
    pub fn lost(&self) -> u64 {
        self.client.report().values().map(|one| one.lost).sum()
    }

    /// Lost probes in words: the VIP, and the time from `since` until the silence began.
    pub fn losses(&self, since: Instant) -> Vec<String> {
        self.client.losses(since)
    }

    /// VIPs that two hosts claimed at once, in words.
    pub fn overlaps(&self, since: Instant) -> Vec<String> {
        let mut lines = Vec::new();
        for Overlap { vip, at, mac, other, .. } in self.bystander.overlaps(since) {
            let hosts = format!("{} and {}", self.name(mac), self.name(other));
            lines.push(format!("{hosts} for {vip}, {} ms in", at.since(since).as_millis()));
        }
        lines
    }

    /// Late wake-ups of all event loops so far. If the number grows, the machine is too busy.
    pub fn late_beats(&self) -> u64 {
        self.total("rendezvip_beats_late_total")
    }

    /// The sum of a counter over all nodes that report it.
    pub fn total(&self, metric: &str) -> u64 {
        let count =
            |name: &String| self.metric(name, metric).and_then(|count| count.parse::<u64>().ok());
        self.names().iter().filter_map(count).sum::<u64>()
    }

    fn metric(&self, name: &str, metric: &str) -> Option<String> {
        let asked = self.cluster.segment.node(name).host().run(|| {
            http_client::block_on(Duration::from_secs(1), async {
                let stream = tokio::net::TcpStream::connect("127.0.0.1:9747").await?;
                http_client::get(stream, "localhost", "/metrics", usize::MAX).await
            })
        });
        let answer = asked.ok()?.body;
        answer.lines().find_map(|line| line.strip_prefix(metric)).map(str::trim).map(str::to_owned)
    }

    /// How late a node's event loop woke up, which shows whether a busy machine broke a promise.
    fn lateness(&self, name: &str) -> String {
        let of = |metric: &str| self.metric(name, metric);
        match (of("rendezvip_beats_late_total"), of("rendezvip_beat_latest_microseconds")) {
            (Some(count), Some(latest)) => format!(", {count} beats late, by {latest} us at most"),
            _ => String::new(),
        }
    }

    /// Requests for a VIP that two nodes answered so far, as [`TWO_AT_ONCE`], and the end of every
    /// daemon's log.
    pub fn logs(&mut self) -> String {
        /// Enough to see why.
        const LINES: usize = 10;
        let tell = |one: &Double| {
            let names: Vec<String> = one.macs.iter().map(|mac| self.name(*mac)).collect();
            format!("{TWO_AT_ONCE}: {} by {} at {:?}\n", one.vip, names.join(" and "), one.at)
        };
        let mut text: String = self.bystander.doubles(Instant::ZERO).iter().map(tell).collect();
        for name in self.names() {
            let ended = match self.cluster.ended(&name) {
                Some(status) => format!(" (ended: {status})"),
                None => self.lateness(&name),
            };
            let tail = self.cluster.log_tail(&name);
            let lines: Vec<&str> = tail.lines().collect();
            let last = lines[lines.len().saturating_sub(LINES)..].join("\n  | ");
            text.push_str(&format!("the end of the log of {name}{ended}:\n  | {last}\n"));
        }
        text
    }
}
