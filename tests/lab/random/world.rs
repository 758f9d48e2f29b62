//! Carries out operations on real daemons, kernels and a git repository.

use std::collections::BTreeSet;
use std::error::Error;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::link::Links;
use rendezvip_source::orders::Orders;
use rendezvip_source::rollout::Order;
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_stage::segment::Segment;
use rendezvip_status::history::journal::{Journal, LogId};
use rendezvip_status::snapshot::Snapshot;
use serde::{Deserialize, Serialize};

use crate::kernel;
use crate::manifests::{FILE, Manifests};
use crate::model::Model;
use crate::observer::Observer;
use crate::script::{Action, HOSTS, Host, Operation, Step};
use crate::tcp::{Connection, Service};

/// Longer than anything that succeeds. The slowest is a former owner, which keeps a VIP for 30 s.
pub(crate) const PATIENCE: Duration = Duration::from_secs(45);

/// The check `ready` passes while this file exists. Each host has its own /run.
const READY_FILE: &str = "/run/ready";

type Done = Result<(), Box<dyn Error>>;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Binaries {
    pub tested: PathBuf,
    /// The release that `downgrade` installs.
    pub earlier: PathBuf,
}

pub(crate) struct World {
    pub cluster: Cluster,
    pub observer: Observer,
    service: Service,
    binaries: Binaries,
    /// The state after all steps so far, including the secret ones.
    model: Model,
}

impl World {
    /// Starts a cluster with empty disks on the model's newest commit, and observes these VIPs.
    pub(crate) fn start(model: &Model, vips: BTreeSet<IpAddr>, binaries: &Binaries) -> Self {
        let agent = format!("checks: {{ready: {{file: {READY_FILE}, timeout: 1s, rise: 1}}}}\n");
        let cluster = Cluster::new(
            &HOSTS,
            Layout { agent, directory: model.has_directories, ..Layout::default() },
        )
        .unwrap();
        cluster.repository.push("Begin", &[(FILE, &model.tip().to_yaml())]).unwrap();
        let mut world = Self {
            observer: Observer::start(&cluster.segment, vips),
            cluster,
            service: Service::default(),
            binaries: binaries.clone(),
            model: model.clone(),
        };
        for host in HOSTS {
            world.prepare_host(host).unwrap();
            if model.has_directories {
                world.give_own_directory(host).unwrap();
            }
        }
        for host in model.running() {
            world.start_daemon(host).unwrap();
        }
        world
    }

    fn path(&self, host: Host, name: &str) -> PathBuf {
        self.cluster.segment.node(host).disk().join(name)
    }

    fn give_own_directory(&self, host: Host) -> Done {
        let shared = self.cluster.repository.clone_dir().display().to_string();
        let own = self.path(host, "manifests");
        fs::create_dir(&own)?;
        let config = fs::read_to_string(self.cluster.config(host))?;
        fs::write(self.cluster.config(host), config.replace(&shared, &own.display().to_string()))?;
        self.write_files(host, self.model.tip())
    }

    fn write_files(&self, host: Host, manifests: &Manifests) -> Done {
        fs::write(self.path(host, FILE), manifests.to_yaml())?;
        Ok(fs::rename(self.path(host, FILE), self.path(host, "manifests").join(FILE))?)
    }

    /// Copies the state directories for `restore`.
    pub(crate) fn back_up(&self) -> Done {
        for host in self.model.running() {
            copy_state(&self.path(host, "state"), &self.path(host, "backup"))?;
        }
        Ok(())
    }

    pub(crate) fn perform(&mut self, step: &Step) -> Done {
        // A planted fault may be a step that the model refuses.
        let next = self.model.after(step).unwrap_or_else(|| self.model.clone());
        let before = std::mem::replace(&mut self.model, next);
        let forge = self.cluster.repository.bare().to_owned();
        match step.operation {
            Operation::Commit(_) | Operation::Revert => self.commit(&step.line, &before),
            Operation::Draft(host, _) => {
                self.write_files(host, self.model.hosts[host].draft.as_ref().ok_or("no draft")?)
            }
            Operation::ForgeDown => Ok(fs::rename(&forge, forge.with_extension("down"))?),
            Operation::ForgeUp => {
                fs::rename(forge.with_extension("down"), &forge)?;
                self.tell_all("reconcile")
            }
            Operation::On(host, action) => self.act(host, action),
        }
    }

    /// Pushes the newest commit. Then starts added nodes and stops removed ones.
    fn commit(&mut self, subject: &str, before: &Model) -> Done {
        self.cluster.repository.push(subject, &[(FILE, &self.model.tip().to_yaml())])?;
        if self.model.has_directories {
            for host in self.model.running() {
                self.write_files(host, self.model.tip())?;
            }
        }
        let nodes = self.model.nodes();
        for host in nodes.iter().filter(|host| !before.nodes().contains(host)) {
            self.start_daemon(host)?;
        }
        self.tell_all("reconcile")?;
        for host in before.nodes().into_iter().filter(|host| !nodes.contains(host)) {
            self.await_status(nodes[0], "forget the removed node", |status| {
                status.members.len() == nodes.len()
            })?;
            self.stop_daemon(host)?;
        }
        Ok(())
    }

    fn act(&mut self, host: Host, action: Action) -> Done {
        let segment = &mut self.cluster.segment;
        match action {
            Action::Hold => self.tell(host, &["rollout", "hold"])?,
            Action::Pass => self.tell(host, &["rollout", "pass"])?,
            Action::Undo if self.model.is_undone => self.tell(host, &["undo", "--yes"])?,
            // The model expects no effect, so the command may refuse.
            Action::Undo => _ = self.cluster.ask(host, &["undo", "--yes"])?,
            Action::Drain => self.tell(host, &["drain"])?,
            Action::Resume => self.tell(host, &["resume"])?,
            Action::Stop => self.stop_daemon(host)?,
            Action::Start => self.start_daemon(host)?,
            Action::Restart | Action::Upgrade | Action::Downgrade => {
                self.stop_daemon(host)?;
                self.start_daemon(host)?;
            }
            Action::Kill => self.cluster.kill_daemon(host)?,
            Action::PowerOff => {
                segment.power_off(host)?;
                // This waits until the dead daemon has released the lock on its disk.
                self.cluster.kill_daemon(host)?;
            }
            Action::Boot => {
                segment.power_on(host)?;
                self.observer.find_ports(segment);
                self.prepare_host(host)?;
                self.start_daemon(host)?;
            }
            Action::Reinstall | Action::Restore => {
                fs::remove_dir_all(self.path(host, "state"))?;
                if action == Action::Restore {
                    copy_state(&self.path(host, "backup"), &self.path(host, "state"))?;
                }
                self.write_files(host, &self.model.commits[0])?;
                self.act(host, Action::Boot)?;
            }
            Action::CopyFiles => self.write_files(host, self.model.wanted())?,
            Action::Pause(span) => segment.pause(host, span)?,
            Action::Flap(span) => {
                segment.pull_cable(host)?;
                sleep(span);
                segment.plug_cable(host)?;
            }
            Action::Isolate => {
                let others: Vec<Host> = HOSTS.into_iter().filter(|it| *it != host).collect();
                segment.partition(&[host], &others)?;
            }
            Action::Rejoin => segment.heal()?,
            Action::FailCheck => self.on(host, || fs::remove_file(READY_FILE))?,
            Action::PassCheck => self.on(host, || fs::write(READY_FILE, ""))?,
            Action::FlushRuleset => self.on(host, kernel::flush_ruleset)?,
            Action::ClosePort => self.service.close(host),
            Action::HideFromObserver => {
                segment.lose(host, Direction::In, Frames::From(Segment::bystander_mac()), 100)?;
            }
            Action::LeaveAddress => self.on(host, || {
                Links::open()?.add_address("lo", IpAddr::from([10, 99, 0, 200]).into())
            })?,
        }
        Ok(())
    }

    fn prepare_host(&mut self, host: Host) -> Done {
        self.service.listen(&self.cluster.segment, host);
        if self.model.hosts[host].fails_check {
            return Ok(());
        }
        self.act(host, Action::PassCheck)
    }

    fn start_daemon(&mut self, host: Host) -> Done {
        let Binaries { tested, earlier } = &self.binaries;
        let binary = if self.model.hosts[host].has_earlier_release { earlier } else { tested };
        self.cluster.install(host, binary);
        self.cluster.start(host)?;
        self.await_status(host, "start", |_| true)
    }

    fn stop_daemon(&mut self, host: Host) -> Done {
        let status = self.cluster.stop_daemon(host)?;
        if status.success() { Ok(()) } else { Err(format!("{host} stopped with {status}").into()) }
    }

    fn tell(&self, host: Host, arguments: &[&str]) -> Done {
        self.cluster.tell(host, arguments)?;
        Ok(())
    }

    /// Runs a `rendezvip` command on each running node.
    pub(crate) fn tell_all(&self, command: &str) -> Done {
        self.model.running().into_iter().try_for_each(|host| self.tell(host, &[command]))
    }

    /// Runs a function in the namespaces of a host.
    pub(crate) fn on<T: Send + 'static>(&self, host: Host, job: fn() -> T) -> T {
        self.cluster.segment.node(host).host().run(job)
    }

    pub(crate) fn connect(&self, vip: IpAddr) -> io::Result<Connection> {
        self.service.connect(&self.cluster.segment, vip)
    }

    /// Reads a node's status by HTTP, which costs much less than a process for each poll.
    pub(crate) fn status(&self, host: Host) -> io::Result<Snapshot> {
        let mut stream = self.on(host, || TcpStream::connect("127.0.0.1:9747"))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(b"GET /status HTTP/1.0\r\n\r\n")?;
        let mut reply = String::new();
        stream.read_to_string(&mut reply)?;
        let (_, body) = reply.split_once("\r\n\r\n").unwrap_or_default();
        Ok(serde_json::from_str(body)?)
    }

    fn await_status(&self, host: Host, goal: &str, is_reached: impl Fn(Snapshot) -> bool) -> Done {
        let began = Instant::now();
        while !self.status(host).is_ok_and(&is_reached) {
            if began.elapsed() > PATIENCE {
                return Err(format!("{host} did not {goal}:\n{}", self.log(host)).into());
            }
            sleep(Duration::from_millis(100));
        }
        Ok(())
    }

    /// The order that a node would obey after a power failure.
    pub(crate) fn saved_order(&self, host: Host) -> Option<Order> {
        const CHECKSUM_BYTES: usize = 32;
        let file = fs::read(self.cluster.segment.node(host).disk().join("state/history")).ok()?;
        let log = LogId { node: host.parse().ok()?, epoch: 0 };
        Orders::of(&Journal::restore(log, file.get(CHECKSUM_BYTES..)?)).current()
    }

    pub(crate) fn log(&self, host: Host) -> String {
        fs::read_to_string(self.cluster.log(host)).unwrap_or_default()
    }
}

/// Copies the files of a state directory, except those that the daemon is still writing.
fn copy_state(from: &Path, to: &Path) -> Done {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.path().extension().is_none() && entry.file_type()?.is_file() {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}

impl Drop for World {
    /// Waits for the daemons, so that their CPU time counts as that of the test.
    fn drop(&mut self) {
        for host in self.model.running() {
            let _ = self.cluster.segment.node(host).host().kill_all();
            let _ = self.cluster.kill_daemon(host);
        }
    }
}
