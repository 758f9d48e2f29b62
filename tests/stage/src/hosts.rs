//! What only tests and benchmarks do with a lab's hosts.

use std::io;
use std::thread;
use std::time::Duration;

use nix::errno::Errno;
use nix::sched::{CloneFlags, setns};

use rendezvip_lab::link::Links;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::stalls::{Stall, report_late};

/// Runs `job` on several threads in a host's network at the same time. A thread inside the host can
/// start no other.
pub fn run_on_threads<T: Send>(
    host: &Host,
    count: usize,
    job: impl Fn() -> T + Sync,
) -> io::Result<Vec<T>> {
    let enter_and_run = || setns(host.network(), CloneFlags::CLONE_NEWNET).map(|()| job());
    thread::scope(|scope| {
        let threads: Vec<_> = (0..count).map(|_| scope.spawn(enter_and_run)).collect();
        let results = threads.into_iter().map(|thread| thread.join().unwrap_or(Err(Errno::ESRCH)));
        results.collect::<Result<_, Errno>>().map_err(io::Error::from)
    })
}

/// Whether these shell commands may add an address. Other commands need no wait for local routes,
/// which takes long on a host with thousands of VIPs.
pub fn may_add_address(commands: &str) -> bool {
    ["addr add", "address add", "-batch"].iter().any(|words| commands.contains(words))
}

/// Calls `tell` for each long wait for `rtnl_lock`. All namespaces share this lock, so a thread of
/// another lab that stalls with it keeps every daemon from adding a VIP.
pub fn watch_interface_lock(tell: impl Fn(Stall) + Send + 'static) {
    const INTERVAL: Duration = Duration::from_millis(20);
    let Ok(mut links) = Links::open() else { return };
    thread::spawn(move || report_late(INTERVAL, || drop(links.up("lo")), tell));
}
