//! Starts keepalived on a host of the lab, in the same way for all benchmarks.

use std::fs::{self, File};
use std::io;
use std::process::{Child, Command, Stdio};

use rendezvip_stage::cluster::Cluster;

/// The global settings of "tuned" keepalived: adverts below a second, and the real-time priority
/// and locked memory that rendezvip has by default.
pub(crate) const TUNED: &str =
    "vrrp_version 3\nvrrp_rt_priority 50\nvrrp_rlimit_rttime 1000000\nvrrp_no_swap\n";

/// Starts keepalived with the configuration `text`. It appends to the host's log.
pub(crate) fn start(cluster: &Cluster, name: &str, text: &str) -> io::Result<Child> {
    let node = cluster.segment.node(name);
    let config = node.disk().join("keepalived.conf");
    fs::write(&config, text)?;
    let log = File::options().create(true).append(true).open(cluster.log(name))?;
    let mut command = Command::new("keepalived");
    command.args(["--dont-fork", "--log-console", "--vrrp", "--pid=/run/keepalived.pid"]);
    command.args(["--vrrp_pid=/run/vrrp.pid", "--use-file"]).arg(config);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    node.host().spawn(command)
}
