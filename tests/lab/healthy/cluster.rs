//! The running nodes of a set-up.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::process::Output;
use std::thread;
use std::time::Duration;

use nix::mount::{MsFlags, mount};
use rendezvip_lab::namespace::BINARY;
use rendezvip_lab::now;
use rendezvip_lab::testbed::layout::Layout;
use rendezvip_lab::testbed::{Hosts as _, Namespaces, disk};
use rendezvip_manifest::desired::Desired;
use tempfile::TempDir;

use crate::metrics::{self, Scrape};
use crate::set_ups::SetUp;
use crate::workstation::{Workstation, outcome};

/// Longer than anything that succeeds on a busy machine.
const PATIENCE: Duration = Duration::from_secs(180);

/// The time between two tries of a condition, and between two probes of a VIP.
const GLANCE: Duration = Duration::from_secs(1);

pub(crate) struct Cluster {
    pub workstation: Workstation,
    pub hosts: Namespaces,
    pub desired: Desired,
    pub nodes: Vec<String>,
    _disks: TempDir,
}

/// 0.7.0 does not know `activeActive`. Pools that name no kind change their meaning in the upgrade.
const FOR_THE_LAST_RELEASE: &str = "
    git grep -l activeActive -- '*.yaml' |
        xargs -r sed -i 's/activeActive: true/handover: {linger: 10h}/'
    git commit -qa --allow-empty -m 'Keep the proxies as they are'
    git push -q";

impl Cluster {
    /// Starts this binary on each host. The checks of a single-instance pool pass only on the
    /// set-up's sole owner, and those of a pool with cold standbys only on the first node.
    pub(crate) fn start(set_up: &SetUp, binary: &Path) -> Self {
        let disks = mount_disks();
        let workstation = Workstation::new(set_up);
        if binary != Path::new(BINARY) {
            workstation.run(FOR_THE_LAST_RELEASE);
        }
        let desired = workstation.desired();
        let layout = Layout::of(&desired, &Layout::default());
        let mut hosts = Namespaces::new(layout, workstation.source()).unwrap();
        hosts.pace_clients(GLANCE);
        let nodes: Vec<String> = desired.nodes.keys().map(ToString::to_string).collect();
        for node in &nodes {
            hosts.power_on(node).unwrap();
        }
        for pool in desired.pools.values().filter(|it| it.single_instance || it.cold_standby) {
            let owner = set_up.sole_owner.unwrap_or(&nodes[0]);
            for replica in nodes.iter().filter(|node| *node != owner) {
                for check in &pool.health {
                    hosts.fail_named_check(replica, pool.check_label(check)).unwrap();
                }
            }
        }
        for node in &nodes {
            hosts.machine(node).unwrap().start_daemon_of(binary).unwrap();
        }
        let mut cluster = Self { workstation, hosts, desired, nodes, _disks: disks };
        cluster.settle();
        cluster
    }

    /// Pushes the commits that these shell commands make, and waits until they are in effect.
    pub(crate) fn change(&mut self, script: &str) {
        self.workstation.run(script);
        self.workstation.run("git push -q origin main");
        self.desired = self.workstation.desired();
        self.hosts.change(Layout::of(&self.desired, self.hosts.layout())).unwrap();
        self.hosts.pace_clients(GLANCE);
        for node in self.nodes.clone() {
            self.ask(&node, "reconcile").unwrap();
        }
        self.settle();
    }

    /// Waits until each node runs the newest commit with all its peers, and clients find each VIP.
    pub(crate) fn settle(&mut self) {
        let head = self.workstation.run("git rev-parse HEAD");
        for node in self.nodes.clone() {
            self.until(|cluster| cluster.ask(&node, &format!("wait --served --revision {head}")));
        }
        let alive = self.nodes.len();
        self.until_all_report(r#"rendezvip_members{state="alive"}"#, alive);
        self.until_all_report("rendezvip_view_settled{}", 1);
        self.until(|cluster| {
            let claimed = cluster.hosts.claimed();
            let is_whole = claimed.len() == cluster.desired.vips();
            is_whole.then_some(()).ok_or(format!("the clients find only {claimed:?}"))
        });
    }

    /// Waits until a series has this value on each node whose daemon runs.
    pub(crate) fn until_all_report(&mut self, series: &str, value: usize) {
        let value = f64::from(u32::try_from(value).unwrap());
        self.until(|cluster| {
            let scrape = cluster.scrape();
            let found: Vec<_> = scrape.nodes.values().flatten().map(|it| it.get(series)).collect();
            let is_reached = found.iter().all(|found| *found == Some(&value));
            is_reached.then_some(()).ok_or(format!("{series} is {found:?} instead of {value}"))
        });
    }

    /// Waits until no VIP is on its way and the findings stay the same for some heartbeats, and
    /// returns the metrics. A passing state must not be stretched over hours.
    pub(crate) fn until_steady(&mut self) -> Scrape {
        self.until(|cluster| {
            cluster.move_cold_services();
            let before = cluster.scrape();
            thread::sleep(GLANCE * 3);
            let after = cluster.scrape();
            let [old, new] = [&before, &after].map(Scrape::troubles);
            let is_moving = new.iter().any(|(_, series)| series.starts_with("rendezvip_vips{"));
            if old != new || is_moving {
                return Err(format!("the cluster is not steady: {old:?}, and then {new:?}"));
            }
            Ok(after)
        })
    }

    /// Plays the hooks of pools with cold standbys, which run the checked service only on the owner.
    fn move_cold_services(&mut self) {
        let claimed = self.hosts.claimed();
        for pool in self.desired.pools.values().filter(|it| it.cold_standby) {
            let Some(owner) = claimed.get(&pool.addresses[0].address()) else { continue };
            self.hosts.pass_checks(owner).unwrap();
            for standby in self.nodes.iter().filter(|node| *node != owner) {
                for check in &pool.health {
                    self.hosts.fail_named_check(standby, pool.check_label(check)).unwrap();
                }
            }
        }
    }

    /// Repeats an attempt until it succeeds.
    pub(crate) fn until<T>(
        &mut self,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> T {
        let began = now();
        loop {
            match attempt(self) {
                Ok(result) => return result,
                Err(error) => assert!(now().since(began) < PATIENCE, "{error}\n{}", self.logs()),
            }
            thread::sleep(GLANCE);
        }
    }

    /// Runs `rendezvip` with these words on a node. The error describes its failure.
    pub(crate) fn ask(&mut self, node: &str, words: &str) -> Result<String, String> {
        outcome(&format!("{node}$ rendezvip {words}"), &self.output(node, words))
    }

    /// Like [`Self::ask`], whatever the exit code is.
    pub(crate) fn output(&mut self, node: &str, words: &str) -> Output {
        let machine = self.hosts.machine(node).unwrap();
        let command = machine.command(&Vec::from_iter(words.split_whitespace()));
        machine.namespace.output(command).unwrap()
    }

    /// The present metrics of all nodes.
    pub(crate) fn scrape(&mut self) -> Scrape {
        let mut scrape = Scrape { at: now(), nodes: BTreeMap::new() };
        for node in &self.nodes {
            let host = &self.hosts.machine(node).unwrap().namespace;
            scrape.nodes.insert(node.clone(), metrics::read(host));
        }
        scrape
    }

    /// The end of each daemon's log.
    fn logs(&self) -> String {
        let mut text = String::new();
        for node in &self.nodes {
            let log = fs::read_to_string(disk(node).join("log")).unwrap_or_default();
            let lines: Vec<&str> = log.lines().collect();
            text += &format!("{node}:\n{}\n", lines[lines.len().saturating_sub(10)..].join("\n"));
        }
        text
    }
}

/// Puts the hosts' disks on a real one. `doctor` rightly rejects the lab's tmpfs.
fn mount_disks() -> TempDir {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let disks = disk("any").parent().unwrap().to_owned();
    fs::create_dir(&disks).unwrap();
    mount(Some(directory.path()), &disks, None::<&str>, MsFlags::MS_BIND, None::<&str>).unwrap();
    directory
}
