//! A cluster on a segment: each node has its own agent file, key, disk and daemon; all share a git
//! repository.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output};
use std::thread;
use std::time::Duration;

use serde::Deserialize;

use super::segment::{Node, Segment};
use rendezvip_lab::link::Mac;
use rendezvip_lab::namespace::{BINARY, ROOT, failure};
use rendezvip_lab::repository::Repository;
use rendezvip_lab::{LabError, Step, now};
use rendezvip_status::snapshot::Snapshot;

/// Options of a cluster.
#[derive(Debug, Clone, Default)]
pub struct Layout {
    /// Gossip uses a separate network on eth1.
    pub gossip_network: bool,
    /// `profile: fast`.
    pub fast: bool,
    /// `heartbeat`, if it differs from the default.
    pub heartbeat: Option<Duration>,
    /// Additional lines for the `spec` of the Cluster.
    pub cluster: String,
    /// The nodes have their addresses on eth0, and those on eth1 as `otherAddresses`. This needs
    /// `gossip_network`.
    pub second_path: bool,
    /// Additional lines for the agent file of each node.
    pub agent: String,
    /// Every node reads the operator's clone as a directory instead of following git.
    pub directory: bool,
    /// The cluster's name, and its folder in a repository with several clusters.
    pub site: Option<String>,
}

/// A cluster, its segment and its repository.
pub struct Cluster {
    /// The segment with the nodes.
    pub segment: Segment,
    /// The source of the cluster's manifests.
    pub repository: Repository,
    layout: Layout,
    daemons: BTreeMap<String, Child>,
    /// Nodes that have another build than this one.
    programs: BTreeMap<String, PathBuf>,
}

/// The output of `rendezvip plan --format json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Plan {
    /// Every VIP.
    pub vips: Vec<Planned>,
}

/// One VIP of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Planned {
    /// The VIP.
    pub vip: IpAddr,
    /// The VIP's pool.
    pub pool: String,
    /// The planned owner.
    pub owner: Option<String>,
}

/// Removes a folder of nodes that are powered off. A killed process completes its last system call,
/// which may create a file in the folder. The next attempt removes that file.
fn remove(folder: &Path) -> io::Result<()> {
    let limit = now() + Duration::from_secs(2);
    loop {
        match fs::remove_dir_all(folder) {
            Err(error) if error.kind() == io::ErrorKind::DirectoryNotEmpty && now() < limit => {
                thread::sleep(Duration::from_millis(10));
            }
            done => return done,
        }
    }
}

impl Cluster {
    /// Creates the segment, the agent files and an empty repository. No daemon runs yet.
    pub fn new(names: &[&str], layout: Layout) -> Result<Self, LabError> {
        // Disks and repository of an earlier cluster in the same lab are not reused.
        for old in ["disks", "vips", "vips.git"].map(|folder| Path::new(ROOT).join(folder)) {
            if old.exists() {
                remove(&old).step(|| format!("remove {}", old.display()))?;
            }
        }
        Self::following(Repository::new(Path::new(ROOT))?, names, layout)
    }

    /// Creates another cluster with its own segment in the same lab. Its nodes follow an existing
    /// repository.
    pub fn following(
        repository: Repository,
        names: &[&str],
        layout: Layout,
    ) -> Result<Self, LabError> {
        let segment = Segment::new(names, layout.gossip_network)?;
        let cluster = Self {
            segment,
            repository,
            layout,
            daemons: BTreeMap::new(),
            programs: BTreeMap::new(),
        };
        let key = Command::new(BINARY)
            .arg("keygen")
            .output()
            .and_then(|output| {
                if output.status.success() { Ok(output.stdout) } else { Err(failure(&output)) }
            })
            .step(|| "make a gossip key".to_owned())?;
        for node in cluster.segment.nodes() {
            fs::write(node.disk().join("gossip.key"), &key)
                .and_then(|()| private(&node.disk().join("gossip.key")))
                .and_then(|()| fs::write(cluster.config(node.name()), cluster.agent_file(node)))
                .step(|| format!("write the files of {}", node.name()))?;
        }
        Ok(cluster)
    }

    /// The manifests of cluster and nodes, as a repository's first files.
    pub fn base_manifests(&self) -> Vec<(String, String)> {
        let profile = if self.layout.fast { "fast" } else { "default" };
        let heartbeat = match self.layout.heartbeat {
            Some(heartbeat) => format!(", heartbeat: {}ms", heartbeat.as_millis()),
            None => String::new(),
        };
        let name = self.layout.site.as_deref().unwrap_or("lab");
        let cluster = format!(
            "apiVersion: rendezvip/v1\nkind: Cluster\nmetadata: {{name: {name}}}\nspec:\n  \
             failover: {{profile: {profile}{heartbeat}}}\n{}",
            self.layout.cluster
        );
        let mut files = vec![("cluster.yaml".to_owned(), cluster)];
        for node in self.segment.nodes() {
            files.push((format!("nodes/{}.yaml", node.name()), self.node_manifest(node)));
        }
        if let Some(site) = &self.layout.site {
            for (path, _) in &mut files {
                *path = format!("{site}/{path}");
            }
        }
        files
    }

    fn node_manifest(&self, node: &Node) -> String {
        let front = node.seat().v4();
        let back = node.seat().back();
        let (address, more) = match (self.layout.gossip_network, self.layout.second_path) {
            (true, true) => (front, format!(", otherAddresses: [{back}]")),
            (true, false) => (back, String::new()),
            (false, _) => (front, String::new()),
        };
        format!(
            "apiVersion: rendezvip/v1\nkind: Node\nmetadata: {{name: {}}}\nspec: {{address: \"{address}:7847\"{more}}}\n",
            node.name()
        )
    }

    fn agent_file(&self, node: &Node) -> String {
        let name = node.name();
        let disk = node.disk();
        let disk = disk.display();
        let more = &self.layout.agent;
        let source = if self.layout.directory {
            format!("directory: {}", self.repository.clone_dir().display())
        } else {
            format!("git: {{url: {}}}", self.repository.bare().display())
        };
        format!(
            "apiVersion: rendezvip/v1\nkind: Agent\nnode: {name}\nsource: {{{source}}}\n\
             gossip: {{keyFile: {disk}/gossip.key}}\nstateDir: {disk}/state\n\
             allow: {{prefixes: [10.99.0.0/16, \"fd99::/64\"], interfaces: [eth0]}}\n{more}"
        )
    }

    /// The agent file of a node.
    pub fn config(&self, name: &str) -> PathBuf {
        self.segment.node(name).disk().join("node.yaml")
    }

    /// The log file of a node's daemon.
    pub fn log(&self, name: &str) -> PathBuf {
        self.segment.node(name).disk().join("log")
    }

    /// The last lines of the log of a node's daemon.
    pub fn log_tail(&self, name: &str) -> String {
        /// Enough for a dozen lines.
        const TAIL: u64 = 2_048;
        let read = || -> io::Result<String> {
            let mut file = File::open(self.log(name))?;
            let length = file.metadata()?.len();
            file.seek(SeekFrom::Start(length.saturating_sub(TAIL)))?;
            let mut bytes = Vec::new();
            file.read_to_end(&mut bytes)?;
            Ok(String::from_utf8_lossy(&bytes).into_owned())
        };
        read().unwrap_or_else(|error| format!("no log: {error}"))
    }

    /// Installs another build on a node, for its next start and its commands.
    pub fn install(&mut self, name: &str, program: &Path) {
        self.programs.insert(name.to_owned(), program.to_owned());
    }

    fn command(&self, name: &str) -> Command {
        Command::new(self.programs.get(name).map_or(Path::new(BINARY), PathBuf::as_path))
    }

    /// Starts a node's daemon, as its service manager would.
    pub fn start(&mut self, name: &str) -> Result<(), LabError> {
        self.start_with(name, &[])
    }

    /// Starts a node's daemon with additional arguments.
    pub fn start_with(&mut self, name: &str, arguments: &[&str]) -> Result<(), LabError> {
        let node = self.segment.node(name);
        let step = || format!("start the daemon of {name}");
        let log = File::options().create(true).append(true).open(self.log(name)).step(step)?;
        let mut command = self.command(name);
        command
            .arg("run")
            .arg("--config")
            .arg(self.config(name))
            .args(arguments)
            .stdin(std::process::Stdio::null());
        command.stdout(log.try_clone().step(step)?).stderr(log);
        let daemon = node.host().spawn(command).step(step)?;
        if let Some(mut old) = self.daemons.insert(name.to_owned(), daemon) {
            // Reap the daemon that was started before; the caller has ended it.
            let _ = old.try_wait();
        }
        Ok(())
    }

    /// The process id of a node's daemon, if one was started.
    pub fn process(&self, name: &str) -> Option<u32> {
        self.daemons.get(name).map(Child::id)
    }

    /// Kills the daemon alone with SIGKILL, without the processes that it started.
    pub fn kill_daemon(&mut self, name: &str) -> io::Result<()> {
        let daemon =
            self.daemons.get_mut(name).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        daemon.kill()?;
        daemon.wait().map(drop)
    }

    /// Stops the daemon with SIGTERM, as a service manager does, and waits until it has exited.
    pub fn stop_daemon(&mut self, name: &str) -> io::Result<std::process::ExitStatus> {
        let daemon =
            self.daemons.get_mut(name).ok_or_else(|| io::Error::from(io::ErrorKind::NotFound))?;
        nix::sys::signal::kill(
            nix::unistd::Pid::from_raw(daemon.id().cast_signed()),
            nix::sys::signal::Signal::SIGTERM,
        )?;
        daemon.wait()
    }

    /// The exit status of a node's daemon, if it has exited.
    pub fn ended(&mut self, name: &str) -> Option<std::process::ExitStatus> {
        self.daemons.get_mut(name)?.try_wait().ok().flatten()
    }

    /// Runs `rendezvip` with these arguments and `--config` inside a node.
    pub fn ask(&self, name: &str, arguments: &[&str]) -> io::Result<Output> {
        let mut command = self.command(name);
        command.args(arguments).arg("--config").arg(self.config(name));
        self.segment.node(name).host().output(command)
    }

    /// Runs `rendezvip` like [`Self::ask`] and returns its output, or an error if the command
    /// fails.
    pub fn tell(&self, name: &str, arguments: &[&str]) -> io::Result<String> {
        let output = self.ask(name, arguments)?;
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into_owned())
        } else {
            Err(failure(&output))
        }
    }

    /// `rendezvip status --format json` inside a node.
    pub fn status(&self, name: &str) -> io::Result<Snapshot> {
        serde_json::from_str(&self.tell(name, &["status", "--format", "json"])?)
            .map_err(io::Error::other)
    }

    /// `rendezvip plan --format json` over the operator's clone.
    pub fn plan(&self) -> io::Result<Plan> {
        let mut command = Command::new(BINARY);
        command.arg("plan").arg(self.repository.clone_dir()).args(["--format", "json"]);
        if let Some(site) = &self.layout.site {
            command.args(["--cluster", site]);
        }
        let output = command.output()?;
        if !output.status.success() {
            return Err(failure(&output));
        }
        serde_json::from_slice(&output.stdout).map_err(io::Error::other)
    }

    /// The MAC address of the planned owner of each VIP.
    pub fn wanted(&self) -> io::Result<BTreeMap<IpAddr, Mac>> {
        let mac = |owner: &str| self.segment.node(owner).seat().mac();
        Ok(self
            .plan()?
            .vips
            .iter()
            .filter_map(|one| Some((one.vip, mac(one.owner.as_deref()?))))
            .collect())
    }

    /// The subset of `vips` that a node has on eth0.
    pub fn on_interface(
        &self,
        name: &str,
        vips: &BTreeSet<IpAddr>,
    ) -> io::Result<BTreeSet<IpAddr>> {
        Ok(&self.segment.node(name).host().addresses("eth0")? & vips)
    }

    /// Polls the status of a node until `condition` holds, and returns the status. None if `limit`
    /// passes first.
    pub fn wait_status(
        &self,
        name: &str,
        limit: Duration,
        condition: impl Fn(&Snapshot) -> bool,
    ) -> Option<Snapshot> {
        /// Interval between polls, each of which starts a process.
        const PAUSE: Duration = Duration::from_millis(200);
        let start = now();
        loop {
            if let Some(status) = self.status(name).ok().filter(&condition) {
                return Some(status);
            }
            if now().since(start) > limit {
                return None;
            }
            thread::sleep(PAUSE);
        }
    }
}

fn private(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    fs::set_permissions(path, fs::Permissions::from_mode(0o600))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A killed daemon that still writes its state must not make the removal fail.
    #[test]
    fn killed_writer_does_not_block_removal() {
        let folder = tempfile::tempdir().unwrap();
        let disk = folder.path().join("disks/edge-a");
        fs::create_dir_all(&disk).unwrap();
        let first = disk.join("0");
        let writer = thread::spawn(move || {
            let last = now() + Duration::from_millis(100);
            let writes =
                |number: &u32| now() < last && File::create(disk.join(number.to_string())).is_ok();
            (0..).take_while(writes).count()
        });
        while !first.exists() {
            thread::sleep(Duration::from_millis(1));
        }
        remove(&folder.path().join("disks")).unwrap();
        assert!(!folder.path().join("disks").exists());
        assert!(writer.join().unwrap() > 0);
    }
}
