//! The daemon's user owns the state directory, so root's commands trust nothing in it.

use std::fs;
use std::os::unix::fs::{chown, symlink};
use std::path::PathBuf;
use std::time::Duration;

use rendezvip_agent::disk::state::State;
use rendezvip_stage::cluster::{Cluster, Layout};

use crate::in_an_idle_lab;
use crate::support::privileges;
use crate::support::stages::within;

const NODE: &str = "edge-a";
const PURGE: [&str; 2] = ["purge", "--yes"];
const CONTENT: &str = "only for root";

/// A host without a daemon.
struct Host {
    cluster: Cluster,
    state: PathBuf,
    /// A file outside the state directory, with [`CONTENT`].
    outside: PathBuf,
}

impl Host {
    fn new() -> Self {
        let cluster = Cluster::new(&[NODE], Layout::default()).unwrap();
        let disk = cluster.segment.node(NODE).disk();
        let host = Self { state: disk.join("state"), outside: disk.join("arp_ignore"), cluster };
        fs::create_dir(&host.state).unwrap();
        fs::write(&host.outside, CONTENT).unwrap();
        host
    }

    fn assert_outside_is_unchanged(&self) {
        assert_eq!(fs::read_to_string(&self.outside).unwrap(), CONTENT);
    }
}

#[test]
fn purge_restores_only_its_own_settings() {
    const OWN: &str = "/proc/sys/net/ipv4/conf/eth0/arp_ignore";
    const OTHER: &str = "/proc/sys/net/ipv4/conf/eth0/proxy_arp";
    in_an_idle_lab(|| {
        let host = Host::new();
        let kernel = host.cluster.segment.node(NODE).host();
        kernel.run(|| [OWN, OTHER].map(|path| fs::write(path, "1").unwrap()));
        let outside = host.outside.to_str().unwrap();
        let detour = format!("/proc/sys/net/ipv4/conf/../../../../..{outside}");
        let saved = [(OWN, "1"), (OTHER, "1"), (outside, CONTENT), (&detour, CONTENT)]
            .map(|(path, present)| (path.to_owned(), ("0".to_owned(), present.to_owned())));
        State::open(&host.state).unwrap().save_settings(saved.into()).unwrap();

        host.cluster.tell(NODE, &PURGE).unwrap();
        host.assert_outside_is_unchanged();
        let values = kernel.run(|| [OWN, OTHER].map(|path| fs::read_to_string(path).unwrap()));
        assert_eq!(values, ["0\n", "1\n"]);
    });
}

#[test]
fn purge_follows_no_link() {
    in_an_idle_lab(|| {
        let host = Host::new();
        symlink(&host.outside, host.state.join("lock")).unwrap();
        let result = host.cluster.tell(NODE, &PURGE);
        host.assert_outside_is_unchanged();
        let error = result.unwrap_err().to_string();
        assert!(error.contains("lock cannot be opened: it is not a regular file"), "{error}");
    });
}

#[test]
fn root_writes_no_foreign_state() {
    in_an_idle_lab(|| {
        if privileges::is_user_namespace() {
            return privileges::skip("a directory cannot belong to another user");
        }
        let mut host = Host::new();
        chown(&host.state, Some(4711), None).unwrap();
        fs::hard_link(&host.outside, host.state.join("lock")).unwrap();
        host.cluster.tell(NODE, &PURGE).unwrap();
        host.assert_outside_is_unchanged();

        host.cluster.start(NODE).unwrap();
        let has_refused = || host.cluster.log_tail(NODE).contains("belongs to another user");
        assert!(within(Duration::from_secs(20), has_refused), "{}", host.cluster.log_tail(NODE));
    });
}
