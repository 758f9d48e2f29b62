//! Measures one call: its time, and the CPU time and memory of the command and the daemon.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::thread;
use std::time::Duration;

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike as _;
use nix::time::{ClockId, clock_gettime};
use nix::unistd::Pid;
use serde::{Deserialize, Serialize};

use rendezvip_lab::namespace::{Host, failure};
use rendezvip_lab::now;

/// A call that takes longer has failed.
const LIMIT: Duration = Duration::from_secs(20);
/// The node's default HTTP address.
pub(crate) const HTTP: &str = "127.0.0.1:9747";

/// The cost of one call.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Cost {
    pub time: Duration,
    /// Of the command and the daemon, without the daemon's CPU time at rest.
    pub cpu: Duration,
    /// The command's peak, and the growth of the daemon.
    pub peak_kib: u64,
    /// The result of [`yardstick`] right after the call.
    pub yardstick: Duration,
}

/// The CPU time of a fixed job. The speed of a virtual machine can halve from one minute to the
/// next, so costs are compared as multiples of this time.
pub(crate) fn yardstick() -> io::Result<Duration> {
    let clock = || clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from);
    let start = clock()?;
    let texts = (0..5_000_u32).map(|number| number.wrapping_mul(2_654_435_761).to_string());
    std::hint::black_box(texts.collect::<std::collections::BTreeSet<String>>());
    Ok(clock()? - start)
}

pub(crate) type Outcome = io::Result<Cost>;

/// The median of each figure. A slow call is measured once.
pub(crate) fn median(rounds: usize, mut measure: impl FnMut() -> Outcome) -> Outcome {
    let mut costs = vec![measure()?];
    while costs.len() < rounds && costs.iter().map(|it| it.time).sum::<Duration>() < LIMIT / 10 {
        costs.push(measure()?);
    }
    fn middle<T: Ord + Copy>(values: impl Iterator<Item = T>) -> T {
        let mut values: Vec<T> = values.collect();
        values.sort_unstable();
        values[(values.len() - 1) / 2]
    }
    Ok(Cost {
        time: middle(costs.iter().map(|cost| cost.time)),
        cpu: middle(costs.iter().map(|cost| cost.cpu)),
        peak_kib: middle(costs.iter().map(|cost| cost.peak_kib)),
        yardstick: middle(costs.iter().map(|cost| cost.yardstick)),
    })
}

/// The CPU time of these processes, with their threads and children that have ended.
pub(crate) fn cpu_time(processes: &[u32]) -> io::Result<Duration> {
    /// The unit of `cutime` and `cstime` in `proc_pid_stat(5)`.
    const TICK: Duration = Duration::from_millis(10);
    let mut sum = Duration::ZERO;
    for process in processes {
        let clock = ClockId::pid_cpu_clock_id(Pid::from_raw(process.cast_signed()))?;
        sum += Duration::from(clock_gettime(clock)?);
        let stat = fs::read_to_string(format!("/proc/{process}/stat"))?;
        let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
        sum += TICK * fields.skip(13).take(2).filter_map(|it| it.parse::<u32>().ok()).sum();
    }
    Ok(sum)
}

/// The CPU time of this process's children that have ended.
fn cpu_of_commands() -> io::Result<Duration> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    let micros = (usage.user_time() + usage.system_time()).num_microseconds();
    Ok(Duration::from_micros(micros.unsigned_abs()))
}

/// A field of a process's status, in KiB.
pub(crate) fn memory(process: u32, field: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(field));
    line.and_then(|line| line.split_whitespace().next()?.parse().ok()).unwrap_or_default()
}

/// A node that is asked, and a clone of its repository.
pub(crate) struct Target<'a> {
    binary: &'static str,
    /// `None` if the node is this host.
    host: Option<&'a Host>,
    pub config: PathBuf,
    pub clone: PathBuf,
    /// The daemons whose CPU time counts. The first one is the node's.
    daemons: Vec<u32>,
    /// Their share of a core at rest.
    resting: f64,
}

impl<'a> Target<'a> {
    /// Measures the daemons at rest, which takes a moment.
    pub(crate) fn new(
        binary: &'static str,
        host: Option<&'a Host>,
        config: &Path,
        daemons: &[u32],
        clone: &Path,
    ) -> io::Result<Self> {
        const SPAN: Duration = Duration::from_millis(500);
        // The quietest span has no fetch and no audit.
        let mut least = Duration::MAX;
        for _ in 0..3 {
            let before = cpu_time(daemons)?;
            thread::sleep(SPAN);
            least = least.min(cpu_time(daemons)? - before);
        }
        Ok(Self {
            binary,
            host,
            config: config.canonicalize()?,
            clone: clone.canonicalize()?,
            daemons: daemons.to_vec(),
            resting: least.div_duration_f64(SPAN),
        })
    }

    /// Runs a job in the node's network.
    pub(crate) fn on_node<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        match self.host {
            Some(host) => host.run(job),
            None => job(),
        }
    }

    /// The cost of a job. The job returns the peak memory of its command in KiB, or zero.
    pub(crate) fn measure(&self, job: impl FnOnce() -> io::Result<u64>) -> Outcome {
        let daemon = self.daemons[0];
        // This resets the peak (proc_pid_clear_refs(5)). Only root may, in a daemon that hides its memory.
        let can_reset = fs::write(format!("/proc/{daemon}/clear_refs"), "5").is_ok();
        let size = memory(daemon, if can_reset { "VmRSS:" } else { "VmHWM:" });
        let before = cpu_time(&self.daemons)? + cpu_of_commands()?;
        let start = now();
        let peak_kib = job()?;
        let time = now().since(start);
        let cpu = cpu_time(&self.daemons)? + cpu_of_commands()? - before;
        Ok(Cost {
            time,
            cpu: cpu.saturating_sub(time.mul_f64(self.resting)),
            peak_kib: peak_kib + memory(daemon, "VmHWM:").saturating_sub(size),
            yardstick: yardstick()?,
        })
    }

    /// The daemon's CPU time in a second of rest, and all its memory.
    pub(crate) fn rest(&self) -> Outcome {
        let cpu = Duration::from_secs(1).mul_f64(self.resting);
        Ok(Cost {
            time: Duration::ZERO,
            cpu,
            peak_kib: memory(self.daemons[0], "VmRSS:"),
            yardstick: yardstick()?,
        })
    }

    /// Runs `rendezvip` on the node, in the clone. Returns its output and its peak memory in KiB.
    ///
    /// Linux would count this process's memory for its own child, so GNU time is between them.
    pub(crate) fn run(&self, arguments: &[String]) -> io::Result<(Output, u64)> {
        let mut command = Command::new("timeout");
        command.arg(LIMIT.as_secs().to_string()).args(["time", "--quiet", "--format=%M"]);
        command.arg(self.binary).args(arguments).current_dir(&self.clone);
        let output = self.on_node(move || command.output())?;
        let errors = String::from_utf8_lossy(&output.stderr);
        match errors.lines().last().and_then(|line| line.parse().ok()) {
            Some(peak_kib) => Ok((output, peak_kib)),
            None if output.status.code() == Some(124) => Err(io::ErrorKind::TimedOut.into()),
            None => Err(failure(&output)),
        }
    }

    /// Sends a request, and returns the connection for its reply.
    pub(crate) fn request(&self, route: &str) -> io::Result<TcpStream> {
        let mut stream = self.on_node(|| TcpStream::connect(HTTP))?;
        stream.set_read_timeout(Some(LIMIT))?;
        stream.write_all(format!("GET {route} HTTP/1.0\r\n\r\n").as_bytes())?;
        Ok(stream)
    }

    /// Waits until the daemons need little more CPU time than at rest.
    pub(crate) fn wait_until_idle(&self) -> io::Result<()> {
        const SPAN: Duration = Duration::from_millis(50);
        let start = now();
        while now().since(start) < LIMIT {
            let before = cpu_time(&self.daemons)?;
            thread::sleep(SPAN);
            if cpu_time(&self.daemons)? - before < SPAN.mul_f64(self.resting + 0.2) {
                return Ok(());
            }
        }
        Err(io::Error::other("the daemon stays busy"))
    }

    /// Runs a shell command on the node.
    pub(crate) fn shell(&self, text: &str) -> io::Result<()> {
        let mut command = Command::new("sh");
        command.args(["-c", text]).env("DAEMON", self.daemons[0].to_string());
        command.env("CONFIG", &self.config).env("CLONE", &self.clone);
        self.on_node(move || command.status()).map(drop)
    }
}
