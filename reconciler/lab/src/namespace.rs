//! Namespaces for a lab, which need no root and leave nothing behind.
//!
//! In: a command. Out: that command as a child of a new PID namespace's init, with root rights over
//! network, mounts and processes of its own; and [`Host`], one host of the lab: network, processes,
//! mounts, host name.
//! Not here: links between places (`segment`), the programs in them.
//!
//! A lab has three kinds of processes. [`enter`] creates the namespaces and waits. [`init`] is PID
//! 1 inside: it mounts file systems, runs the command and reaps processes. The kernel kills a PID
//! namespace with its init, and init dies with `enter` (PR_SET_PDEATHSIG), so that `kill -9`
//! half-way leaves no process, no link, no mount and no file. Ctrl-C and SIGTERM end the lab but
//! not `enter`, whose caller restores the terminal. [`init_of_a_place`] is PID 1 of one host, so
//! that a host's death is one signal.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::Mutex;
use std::sync::mpsc;
use std::thread;

use nix::errno::Errno;
use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::sys::socket::SockaddrStorage;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, getegid, geteuid, sethostname};

use super::{LabError, Step};

/// The folder of a lab, on a tmpfs that exists only inside it.
pub const ROOT: &str = "/run/rendezvip-lab";

/// The path of the binary inside the lab.
pub const BINARY: &str = "/run/rendezvip-lab/bin/rendezvip";

/// The hidden command that becomes [`init`].
pub(crate) const INIT: &str = "lab-init";

/// The hidden command that becomes [`enter`] for another program.
pub const ENTER: &str = "lab-enter";

/// The flag of [`INIT`] that names its parent process.
const PARENT: &str = "--parent";

/// The flag of [`INIT`] that makes it [`init_of_a_place`].
pub(crate) const PLACE: &str = "--place";

/// The flag of [`INIT`] that makes it [`probe`].
const PROBE: &str = "--probe";

/// Whether this process runs inside a lab.
pub fn inside() -> bool {
    Path::new(BINARY).exists()
}

/// The reason why this host does not let this user create namespaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denied {
    /// The setting that forbids namespaces, as `name = value`, if one was found.
    setting: Option<&'static str>,
    /// The command that allows namespaces until the next boot.
    remedy: Option<&'static str>,
    /// The error of the kernel.
    errno: Errno,
    /// The denied command with the absolute path of its program; None if root ran it.
    command: Option<String>,
}

/// A kernel setting that can forbid user namespaces.
struct Restriction {
    /// The setting's path below /proc/sys.
    path: &'static str,
    denying_value: &'static str,
    description: &'static str,
    remedy: &'static str,
}

/// The restrictions of the right to create a user namespace.
const RIGHTS: [Restriction; 2] = [
    Restriction {
        path: "kernel/apparmor_restrict_unprivileged_userns",
        denying_value: "1",
        description: "kernel.apparmor_restrict_unprivileged_userns = 1 (the default of Ubuntu \
                      since 24.04)",
        remedy: "sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0",
    },
    Restriction {
        path: "kernel/unprivileged_userns_clone",
        denying_value: "0",
        description: "kernel.unprivileged_userns_clone = 0 (Debian's own setting)",
        remedy: "sudo sysctl -w kernel.unprivileged_userns_clone=1",
    },
];

/// The only restriction that the kernel reports as ENOSPC.
const QUOTA: Restriction = Restriction {
    path: "user/max_user_namespaces",
    denying_value: "0",
    description: "user.max_user_namespaces = 0",
    remedy: "sudo sysctl -w user.max_user_namespaces=10000",
};

impl Denied {
    fn of_this_host(errno: Errno, is_root: bool) -> Self {
        let read = |name: &str| fs::read_to_string(format!("/proc/sys/{name}")).ok();
        let command = if is_root { None } else { Some(own_command()) };
        Self::diagnose(errno, command, read)
    }

    /// The way to run `command` in namespaces all the same, as an instruction.
    pub fn advice(&self, command: &str) -> String {
        if self.command.is_none() {
            return "run the lab outside this container, or in one with --privileged".to_owned();
        }
        // A container also shows the settings of its host, so they do not rule one out.
        format!("run `sudo {command}`; a container also needs --privileged")
    }

    /// Finds the reason; `read` gives a setting below /proc/sys.
    fn diagnose(
        errno: Errno,
        command: Option<String>,
        read: impl Fn(&str) -> Option<String>,
    ) -> Self {
        let suspects: &[Restriction] = if errno == Errno::ENOSPC { &[QUOTA] } else { &RIGHTS };
        let found = suspects.iter().find(|suspect| {
            read(suspect.path).is_some_and(|value| value.trim() == suspect.denying_value)
        });
        Self {
            setting: found.map(|found| found.description),
            remedy: found.map(|found| found.remedy),
            errno,
            command,
        }
    }
}

impl fmt::Display for Denied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(command) = &self.command else {
            return write!(
                f,
                "root may not make the namespaces that the lab lives in: {}\n  \
                 = this is a container without the right to (CAP_SYS_ADMIN, or what seccomp allows), as a rule\n  \
                 = help: run it outside the container, or in one that is started with --privileged",
                self.errno
            );
        };
        writeln!(f, "this host lets no user but root make the namespaces that the lab lives in")?;
        match self.setting {
            Some(setting) => writeln!(f, "  = {setting}")?,
            None => writeln!(
                f,
                "  = the kernel said: {} (a container's or seccomp's doing, as a rule)",
                self.errno
            )?,
        }
        write!(
            f,
            "  = help: run it as root, which changes nothing outside the lab: sudo {command}"
        )?;
        if let Some(remedy) = self.remedy {
            write!(f, "\n  = help: or allow it to everybody until the next boot: {remedy}")?;
        }
        Ok(())
    }
}

/// The command line of this process, with a path that needs no PATH.
fn own_command() -> String {
    let binary =
        std::env::current_exe().map_or_else(|_| "rendezvip".into(), PathBuf::into_os_string);
    let words = std::iter::once(binary).chain(std::env::args_os().skip(1));
    words.map(|word| word.to_string_lossy().into_owned()).collect::<Vec<_>>().join(" ")
}

/// Runs `command` as root of namespaces of its own and returns its exit code (128 + n after signal
/// n).
///
/// SIGINT, SIGTERM and the like end the lab and not this process, so that the caller can restore
/// the terminal.
///
/// The process must have a single thread, as at the start of `main`: the kernel denies others a
/// user namespace.
pub fn enter(command: &[OsString]) -> Result<i32, LabError> {
    // The attempt can change the user ID.
    let is_root = geteuid().is_root();
    unshare_all().map_err(|errno| LabError::Denied(Denied::of_this_host(errno, is_root)))?;
    let ending = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM];
    let signals: SigSet = ending.into_iter().chain([Signal::SIGCHLD]).collect();
    signals.thread_block().step(|| "block signals".to_owned())?;
    let signals = SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC)
        .step(|| "make a signalfd".to_owned())?;
    let parent = fs::read_link("/proc/self").step(|| "find itself in /proc".to_owned())?;
    let mut init = Command::new("/proc/self/exe")
        .args([INIT, PARENT])
        .arg(parent)
        .arg("--")
        .args(command)
        // The lab's user may be unable to read the caller's home, and the caller's git
        // configuration must not change the lab.
        .env("HOME", "/nonexistent")
        .env_remove("XDG_CONFIG_HOME")
        .spawn()
        .step(|| "start the init of its process namespace".to_owned())?;
    let mut ended_by = None;
    loop {
        let signal = signals.read_signal().step(|| "wait for a signal".to_owned())?;
        if let Some(signal) =
            ending.into_iter().find(|one| signal.is_some_and(|it| it.ssi_signo == *one as u32))
        {
            ended_by = Some(128 + signal as i32);
            init.kill().step(|| "end".to_owned())?;
        }
        if let Some(status) = init.try_wait().step(|| "wait for its init".to_owned())? {
            return Ok(ended_by
                .or(status.code())
                .unwrap_or_else(|| 128 + status.signal().unwrap_or(0)));
        }
    }
}

/// The reason why this host denies the lab its namespaces, if it does.
///
/// A child process makes the attempt. Ubuntu lets a process enter a user namespace and then denies
/// it everything there, even its own user ID, and no process can leave a user namespace.
pub fn denial() -> Result<Option<Denied>, LabError> {
    let status = Command::new("/proc/self/exe")
        .args([INIT, PROBE])
        .status()
        .step(|| "start a process that tries namespaces".to_owned())?;
    if status.success() {
        return Ok(None);
    }
    // Some seccomp filters kill the caller.
    let errno = status.code().map_or(Errno::EPERM, Errno::from_raw);
    Ok(Some(Denied::of_this_host(errno, geteuid().is_root())))
}

/// The child process of [`denial`]. Returns its exit code: 0, or the number of the kernel's error.
pub fn probe() -> i32 {
    let none: Option<&str> = None;
    // A container with CAP_SYS_ADMIN may still forbid mounts.
    let result = unshare_all()
        .and_then(|()| mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none));
    result.err().map_or(0, |errno| errno as i32)
}

/// Moves this process into the namespaces of a new lab.
fn unshare_all() -> Result<(), Errno> {
    let namespaces = CloneFlags::CLONE_NEWNS
        | CloneFlags::CLONE_NEWNET
        | CloneFlags::CLONE_NEWPID
        | CloneFlags::CLONE_NEWIPC
        | CloneFlags::CLONE_NEWUTS;
    // Root needs no user namespace, which would take real-time priority and large buffers away.
    if geteuid().is_root() && unshare(namespaces).is_ok() {
        return Ok(());
    }
    unshare_as_user(namespaces)
}

/// Becomes root of a new user namespace, and creates `namespaces` there.
fn unshare_as_user(namespaces: CloneFlags) -> Result<(), Errno> {
    let uid = geteuid();
    let gid = getegid();
    unshare(CloneFlags::CLONE_NEWUSER)?;
    let from_io = |error: io::Error| error.raw_os_error().map_or(Errno::EPERM, Errno::from_raw);
    // The kernel requires this before an unprivileged user writes a gid map
    // (user_namespaces(7)).
    fs::write("/proc/self/setgroups", "deny").map_err(from_io)?;
    fs::write("/proc/self/uid_map", format!("0 {uid} 1")).map_err(from_io)?;
    fs::write("/proc/self/gid_map", format!("0 {gid} 1")).map_err(from_io)?;
    unshare(namespaces)
}

/// PID 1 of a lab: mounts file systems, runs `command`, reaps processes and exits with the code of
/// `command`.
///
/// `parent` is the id of its parent process in the /proc that both see.
pub fn init(parent: &str, command: &[OsString]) -> Result<i32, LabError> {
    let tie = || "tie itself to the process that started it".to_owned();
    prctl::set_pdeathsig(Signal::SIGKILL).step(tie)?;
    // The kernel sends no signal for a parent that died earlier, and getppid() is 0 for one outside
    // the namespace.
    let status = fs::read_to_string("/proc/self/status").step(tie)?;
    if !status.lines().any(|line| line.strip_prefix("PPid:\t") == Some(parent)) {
        return Ok(128 + Signal::SIGKILL as i32);
    }
    // `enter` blocked signals to wait for them. The command needs them unblocked.
    SigSet::empty().thread_set_mask().step(|| "unblock signals".to_owned())?;
    let none: Option<&str> = None;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)
        .step(|| "make its mounts private".to_owned())?;
    // The kernel refuses a new /proc where containers cover parts of it. The outer one works too.
    let _ = mount(Some("proc"), "/proc", Some("proc"), MsFlags::empty(), none);
    // Opened by its path: /proc/self/exe refers to a mount of the caller's namespace, which cannot
    // be bound here.
    let binary = std::env::current_exe().and_then(File::open);
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), Some("mode=755"))
        .step(|| "mount a tmpfs on /run".to_owned())?;
    fs::create_dir_all(Path::new(BINARY).parent().unwrap_or(Path::new(ROOT)))
        .and_then(|()| File::create(BINARY).map(drop))
        .step(|| format!("make {ROOT}"))?;
    let step = || "show its binary inside the lab".to_owned();
    if let Ok(binary) = binary {
        let source = format!("/proc/self/fd/{}", binary.as_raw_fd());
        mount(Some(source.as_str()), BINARY, none, MsFlags::MS_BIND, none).step(step)?;
    } else {
        // The binary has no path any more, for example because cargo has just replaced it.
        fs::copy("/proc/self/exe", BINARY).step(step)?;
    }

    let (program, arguments) = command
        .split_first()
        .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidInput))
        .step(|| "start a command: none was named".to_owned())?;
    let child = Command::new(program)
        .args(arguments)
        .spawn()
        .step(|| format!("start `{}`", program.to_string_lossy()))?;
    let main = Pid::from_raw(child.id().cast_signed());
    loop {
        match waitpid(None, None) {
            Ok(WaitStatus::Exited(pid, code)) if pid == main => return Ok(code),
            Ok(WaitStatus::Signaled(pid, signal, _)) if pid == main => {
                return Ok(128 + signal as i32);
            }
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno).step(|| "wait for its command".to_owned()),
        }
    }
}

/// PID 1 of one host of a lab: reaps orphans, and signals every other process of the host on
/// request.
///
/// Each command is one byte on stdin: `K` kill, `S` stop, `C` continue. One byte on stdout confirms
/// it. `kill(-1)` from inside the namespace reaches all its processes at once, except this init.
/// The process ends when stdin ends.
pub fn init_of_a_place() -> Result<i32, LabError> {
    let none: Option<&str> = None;
    let _ = mount(Some("proc"), "/proc", Some("proc"), MsFlags::empty(), none);
    let mut mask = SigSet::empty();
    mask.add(Signal::SIGCHLD);
    mask.thread_block().step(|| "block SIGCHLD".to_owned())?;
    let children = SignalFd::with_flags(&mask, SfdFlags::SFD_NONBLOCK)
        .step(|| "make a signalfd".to_owned())?;
    let mut stdin = io::stdin();
    let mut stdout = io::stdout();
    let mut answer = |byte: u8| stdout.write_all(&[byte]).and_then(|()| stdout.flush());
    answer(b'.').step(|| "tell that it is there".to_owned())?;
    loop {
        let mut fds = [
            PollFd::new(stdin.as_fd(), PollFlags::POLLIN),
            PollFd::new(children.as_fd(), PollFlags::POLLIN),
        ];
        match poll(&mut fds, PollTimeout::NONE) {
            Ok(_) | Err(Errno::EINTR) => {}
            Err(errno) => return Err(errno).step(|| "wait for a command".to_owned()),
        }
        let readable = fds[0].any().unwrap_or(true);
        if fds[1].any().unwrap_or(false) {
            while let Ok(Some(_)) = children.read_signal() {}
            while let Ok(status) = waitpid(None, Some(WaitPidFlag::WNOHANG)) {
                if status == WaitStatus::StillAlive {
                    break;
                }
            }
        }
        if !readable {
            continue;
        }
        let mut byte = [0; 1];
        if stdin.read(&mut byte).step(|| "read a command".to_owned())? == 0 {
            return Ok(0);
        }
        let signal = match byte[0] {
            b'K' => Signal::SIGKILL,
            b'S' => Signal::SIGSTOP,
            b'C' => Signal::SIGCONT,
            _ => continue,
        };
        // ESRCH only means that there is no other process.
        let _ = kill(Pid::from_raw(-1), signal);
        answer(byte[0]).step(|| "tell that it is done".to_owned())?;
    }
}

type Job = Box<dyn FnOnce() + Send>;

/// One host of the lab: network, processes, mounts and host name of its own.
///
/// A thread runs inside, and everything that it opens or starts belongs to the host. A socket
/// belongs to the network namespace of the thread that created it, and a process inherits the
/// namespaces of its parent thread.
#[derive(Debug)]
pub struct Host {
    name: String,
    jobs: mpsc::Sender<Job>,
    network: File,
    init: Mutex<Init>,
}

#[derive(Debug)]
struct Init {
    process: Child,
    ask: ChildStdin,
    answer: ChildStdout,
}

impl Host {
    /// Creates a host called `name`, with `lo` as its only link.
    pub fn new(name: &str) -> Result<Self, LabError> {
        let (jobs, incoming) = mpsc::channel::<Job>();
        let (ready, made) = mpsc::channel();
        let inside = name.to_owned();
        thread::Builder::new()
            .name(format!("place-{name}"))
            .spawn(move || {
                let _ = ready.send(move_in(&inside));
                for job in incoming {
                    job();
                }
            })
            .step(|| format!("start a thread for {name}"))?;
        let (network, init) = made
            .recv()
            .map_err(|_| io::Error::other("its thread ended"))
            .step(|| format!("make the host {name}"))??;
        Ok(Self { name: name.to_owned(), jobs, network, init: Mutex::new(init) })
    }

    /// The host's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The host's network namespace, for moving a link into it.
    pub fn network(&self) -> &File {
        &self.network
    }

    /// Runs `job` inside and returns its result.
    pub fn run<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        let (done, result) = mpsc::channel();
        let job = move || {
            // The caller waits below, unless the whole lab is ending.
            let _ = done.send(job());
        };
        self.jobs
            .send(Box::new(job))
            .unwrap_or_else(|_| panic!("the thread inside {} ended", self.name));
        result.recv().unwrap_or_else(|_| panic!("a job inside {} panicked", self.name))
    }

    /// Starts a program inside.
    pub fn spawn(&self, mut command: Command) -> io::Result<Child> {
        self.run(move || command.spawn())
    }

    /// Runs a program inside until it exits, and returns its output.
    pub fn output(&self, mut command: Command) -> io::Result<std::process::Output> {
        // The thread inside starts the program, and the caller waits for it, so that the thread is
        // free for other jobs.
        let child = self.run(move || {
            command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
        })?;
        child.wait_with_output()
    }

    /// The addresses of an interface.
    pub fn addresses(&self, interface: &str) -> io::Result<BTreeSet<IpAddr>> {
        let all = self.run(|| nix::ifaddrs::getifaddrs().map(Vec::from_iter))?;
        let own = all.into_iter().filter(|it| it.interface_name == interface);
        let ip = |address: SockaddrStorage| {
            let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
        };
        Ok(own.filter_map(|it| ip(it.address?)).collect())
    }

    /// Sends SIGKILL to every process here at once. Links, addresses and nftables stay.
    pub fn kill_all(&self) -> io::Result<()> {
        self.command(b'K')
    }

    /// Sends SIGSTOP to every process here at once.
    pub fn stop_all(&self) -> io::Result<()> {
        self.command(b'S')
    }

    /// Sends SIGCONT to every process here at once.
    pub fn continue_all(&self) -> io::Result<()> {
        self.command(b'C')
    }

    /// Powers the host off: kills every process at once, and none can be started again.
    pub fn power_off(&self) -> io::Result<()> {
        let mut init = self.init.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        init.process.kill()
        // Does not wait for the init. The kernel keeps an init until the parents of all processes
        // in its namespace have reaped them, and this process is one of the parents.
    }

    fn command(&self, byte: u8) -> io::Result<()> {
        let mut init = self.init.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        init.ask.write_all(&[byte])?;
        init.ask.flush()?;
        init.answer.read_exact(&mut [0; 1])
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        let _ = self.power_off();
    }
}

/// Moves the calling thread into new namespaces and starts the init of the PID namespace.
fn move_in(name: &str) -> Result<(File, Init), LabError> {
    let none: Option<&str> = None;
    unshare(
        CloneFlags::CLONE_FS
            | CloneFlags::CLONE_NEWNS
            | CloneFlags::CLONE_NEWNET
            | CloneFlags::CLONE_NEWPID
            | CloneFlags::CLONE_NEWUTS,
    )
    .step(|| format!("make the namespaces of {name}"))?;
    sethostname(name).step(|| format!("name the host {name}"))?;
    mount(none, "/", none, MsFlags::MS_REC | MsFlags::MS_PRIVATE, none)
        .step(|| format!("make the mounts of {name} private"))?;
    let network =
        File::open("/proc/thread-self/ns/net").step(|| format!("open the network of {name}"))?;
    // A separate /run for pid files and control sockets, with the lab's folder still visible.
    let root = File::open(ROOT).step(|| format!("open {ROOT}"))?;
    let kept = PathBuf::from(format!("/proc/thread-self/fd/{}", root.as_raw_fd()));
    mount(Some("tmpfs"), "/run", Some("tmpfs"), MsFlags::empty(), Some("mode=755"))
        .step(|| format!("mount a tmpfs on /run of {name}"))?;
    fs::create_dir(ROOT).step(|| format!("make {ROOT} in {name}"))?;
    mount(Some(&kept), ROOT, none, MsFlags::MS_BIND | MsFlags::MS_REC, none)
        .step(|| format!("show {ROOT} in {name}"))?;
    // sysfs shows the network namespace in which it was mounted. Some containers refuse it, and the
    // lab works without.
    let _ = mount(Some("sysfs"), "/sys", Some("sysfs"), MsFlags::empty(), none);

    let mut process = Command::new(BINARY)
        .args([INIT, PLACE])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .step(|| format!("start the init of {name}"))?;
    let pipes = process.stdin.take().zip(process.stdout.take());
    let (ask, mut answer) = pipes
        .ok_or_else(|| io::Error::from(io::ErrorKind::BrokenPipe))
        .step(|| format!("reach the init of {name}"))?;
    answer.read_exact(&mut [0; 1]).step(|| format!("hear from the init of {name}"))?;
    Ok((network, Init { process, ask, answer }))
}

/// The error of a program that has failed, with its output.
pub fn failure(output: &std::process::Output) -> io::Error {
    let message = [&output.stdout, &output.stderr]
        .map(|text| String::from_utf8_lossy(text).trim().to_owned())
        .join("\n");
    io::Error::other(format!("{}: {}", output.status, message.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn denial_names_setting_and_remedy() {
        let command = || Some("/src/target/release/rendezvip lab --script".to_owned());
        let ubuntu = |name: &str| {
            (name == "kernel/apparmor_restrict_unprivileged_userns").then(|| "1\n".to_owned())
        };
        insta::assert_snapshot!(LabError::Denied(Denied::diagnose(Errno::EACCES, command(), ubuntu)), @r"
        error[RV0380]: this host lets no user but root make the namespaces that the lab lives in
          = kernel.apparmor_restrict_unprivileged_userns = 1 (the default of Ubuntu since 24.04)
          = help: run it as root, which changes nothing outside the lab: sudo /src/target/release/rendezvip lab --script
          = help: or allow it to everybody until the next boot: sudo sysctl -w kernel.apparmor_restrict_unprivileged_userns=0
        ");
        let both =
            |name: &str| Some(if name.starts_with("user/") { "0\n" } else { "1\n" }.to_owned());
        insta::assert_snapshot!(LabError::Denied(Denied::diagnose(Errno::ENOSPC, command(), both)), @r"
        error[RV0380]: this host lets no user but root make the namespaces that the lab lives in
          = user.max_user_namespaces = 0
          = help: run it as root, which changes nothing outside the lab: sudo /src/target/release/rendezvip lab --script
          = help: or allow it to everybody until the next boot: sudo sysctl -w user.max_user_namespaces=10000
        ");
        insta::assert_snapshot!(LabError::Denied(Denied::diagnose(Errno::EPERM, command(), |_| None)), @r"
        error[RV0380]: this host lets no user but root make the namespaces that the lab lives in
          = the kernel said: EPERM: Operation not permitted (a container's or seccomp's doing, as a rule)
          = help: run it as root, which changes nothing outside the lab: sudo /src/target/release/rendezvip lab --script
        ");
        insta::assert_snapshot!(LabError::Denied(Denied::diagnose(Errno::EPERM, None, ubuntu)), @r"
        error[RV0380]: root may not make the namespaces that the lab lives in: EPERM: Operation not permitted
          = this is a container without the right to (CAP_SYS_ADMIN, or what seccomp allows), as a rule
          = help: run it outside the container, or in one that is started with --privileged
        ");
    }
}
