//! An operator saves the ruleset with `nft list ruleset`, and `nftables.service` loads that file.
//! The host keeps its firewall, each VIP keeps one owner, and connections stay open.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rendezvip_lab::connections::{PORT, serve};
use rendezvip_lab::namespace::{BINARY, Host};
use rendezvip_lab::now;
use rendezvip_stage::stage::Stage;

use super::drift::slow;
use crate::handover::connections::{await_spread, go_on, moved_to, open, pool};
use crate::handover::upgrade::last_release;
use crate::kernel::fence::has_owned_tables;
use crate::kernel::rewrites::refused_daemon;
use crate::support::debian;
use crate::support::stages::{NODES, PATIENCE, one_owner, run, start_up, terminate_these, within};
use crate::{in_an_idle_lab, needs};

const LINGER: &str = "  handover: {linger: 10h}\n";
const SPREAD: &str = "  spread: flows\n";

/// The operator's own table has the name of the fence, which must not matter.
const FIREWALL: &str = "table inet rendezvip { chain input { type filter hook input priority 0 ; \
                        tcp dport 4242 drop ; } ; }";

/// nft of this host, or that of the next Debian.
#[derive(Debug)]
enum Nft {
    Own,
    Unpacked(PathBuf),
}

impl Nft {
    fn all() -> Vec<Self> {
        let newer = debian::unpacked("trixie", "nftables").map(Self::Unpacked);
        std::iter::once(Self::Own).chain(newer).collect()
    }

    #[track_caller]
    fn run(&self, host: &Host, arguments: &[&str]) -> String {
        let mut command = match self {
            Self::Own => Command::new(needs::program("nftables", "nft").unwrap()),
            Self::Unpacked(folder) => debian::program(folder, "usr/sbin/nft"),
        };
        command.args(arguments);
        let output = host.output(command).unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{self:?} {arguments:?}: {error:.1000}");
        String::from_utf8(output.stdout).unwrap()
    }
}

/// A node's ruleset in a file.
struct Saved {
    node: &'static str,
    nft: Nft,
    file: String,
}

impl Saved {
    /// Does what `systemctl reload nftables` does.
    fn reload(&self, stage: &Stage) {
        self.nft.run(host(stage, self.node), &["-f", &self.file]);
        let firewall = self.nft.run(host(stage, self.node), &["list", "ruleset", "inet"]);
        assert!(firewall.contains("dport 4242 drop"), "{}: {firewall}", self.file);
    }

    /// Does what `systemctl restart nftables` does.
    fn restart(&self, stage: &Stage) {
        self.nft.run(host(stage, self.node), &["flush", "ruleset"]);
        self.reload(stage);
    }
}

fn host<'a>(stage: &'a Stage, name: &str) -> &'a Host {
    stage.cluster.segment.node(name).host()
}

/// Saves the ruleset of these nodes, with each version of nft.
fn save(stage: &Stage, nodes: &[&'static str], label: &str) -> Vec<Saved> {
    let mut all = Vec::new();
    for &node in nodes {
        for (number, nft) in Nft::all().into_iter().enumerate() {
            let file = stage.cluster.segment.node(node).disk().join(format!("{label}-{number}"));
            std::fs::write(&file, nft.run(host(stage, node), &["list", "ruleset"])).unwrap();
            all.push(Saved { node, nft, file: file.display().to_string() });
        }
    }
    all
}

/// Three nodes with a firewall and a service each. The first owns both VIPs.
fn cluster(program: &Path, attach: &str, more: &str) -> Option<Stage> {
    needs::program("nftables", "nft")?;
    let mut stage = Stage::new(&NODES, slow(), &[("pools/web.yaml", &pool(attach, more))]).unwrap();
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        stage.cluster.install(name, program);
        if attach == "none" {
            terminate_these(&stage, name, &["10.99.0.104", "fd99::100"]);
        }
        run(host(&stage, name), &format!("nft {FIREWALL}"));
        serve(host(&stage, name), initial).unwrap();
    }
    start_up(&mut stage);
    if more == SPREAD {
        await_spread(&mut stage);
    }
    Some(stage)
}

fn drain_first_node(stage: &mut Stage) {
    stage.command("edge-a", &["drain"]).unwrap();
    moved_to(stage, "edge-b");
}

/// Opens ten connections to each VIP.
fn connect(stage: &Stage) -> Vec<TcpStream> {
    let vips = stage.vips();
    stage.cluster.segment.client().run(move || {
        let connect = |vip| {
            let mut stream = TcpStream::connect((vip, PORT)).unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            stream.read_exact(&mut [0]).unwrap();
            stream
        };
        vips.into_iter().flat_map(|vip| [vip; 10]).map(connect).collect()
    })
}

/// Sends a request on each connection every 2 ms while `work` runs. Returns the number of
/// connections that broke.
fn broken_during(streams: Vec<TcpStream>, work: impl FnOnce()) -> usize {
    static IS_DONE: AtomicBool = AtomicBool::new(false);
    let talk = |mut stream: TcpStream| -> io::Result<()> {
        while !IS_DONE.load(Ordering::Relaxed) {
            stream.write_all(b"x")?;
            stream.read_exact(&mut [0])?;
            std::thread::sleep(Duration::from_millis(2));
        }
        Ok(())
    };
    let clients: Vec<_> =
        streams.into_iter().map(|stream| std::thread::spawn(move || talk(stream))).collect();
    work();
    IS_DONE.store(true, Ordering::Relaxed);
    clients.into_iter().map(|client| client.join().unwrap()).filter(Result::is_err).count()
}

/// Each node loads the files that it saved before and after a move, while the former owner has
/// connections.
fn reloads_cost_nothing(attach: &str, more: &str) {
    if !has_owned_tables() {
        return needs::skip("this kernel has no tables with an owner");
    }
    let Some(stage) = &mut cluster(BINARY.as_ref(), attach, more) else { return };
    let streams = connect(stage);
    let mut files = save(stage, &NODES, "before");
    drain_first_node(stage);
    files.extend(save(stage, &NODES, "after"));
    let start = now();
    stage.bystander.pace(Duration::from_millis(5));
    let broken = broken_during(streams, || {
        for saved in &files {
            saved.reload(stage);
            saved.restart(stage);
        }
        // A script may save the ruleset again at once.
        for saved in save(stage, &["edge-b"], "again") {
            saved.restart(stage);
        }
    });
    let doubles = stage.bystander.doubles(start).len();
    println!(
        "measured: {attach}, {}: {broken} connections broke, {doubles} requests got two answers",
        more.trim()
    );
    assert_eq!(broken, 0, "{}", stage.logs());
    one_owner(stage, start);
    assert!(!stage.logs().contains("outdated nftables tables"), "{}", stage.logs());
}

#[test]
fn saved_firewall_reloads_under_traffic() {
    in_an_idle_lab(|| reloads_cost_nothing("interface", LINGER));
}

#[test]
#[ignore = "long: takes about 10 s"]
fn reloads_with_vips_on_loopback() {
    in_an_idle_lab(|| reloads_cost_nothing("loopback", LINGER));
}

#[test]
#[ignore = "long: takes about 10 s"]
fn reloads_with_unattached_vips() {
    in_an_idle_lab(|| reloads_cost_nothing("none", LINGER));
}

#[test]
#[ignore = "long: takes about 10 s"]
fn reloads_with_spread() {
    in_an_idle_lab(|| reloads_cost_nothing("interface", SPREAD));
}

/// The hung node still has the VIPs on its interface, and its file says that it holds them.
#[test]
#[ignore = "long: takes about 10 s"]
fn hung_node_stays_silent() {
    in_an_idle_lab(|| {
        if !has_owned_tables() {
            return needs::skip("this kernel has no tables with an owner");
        }
        let Some(stage) = &mut cluster(BINARY.as_ref(), "interface", LINGER) else { return };
        let files = save(stage, &["edge-a"], "owner");
        host(stage, "edge-a").stop_all().unwrap();
        moved_to(stage, "edge-b");
        let start = now();
        for saved in &files {
            saved.restart(stage);
        }
        run(host(stage, "edge-a"), "nft flush ruleset");
        stage.watch();
        println!("measured: {} requests got two answers", stage.bystander.doubles(start).len());
        one_owner(stage, start);
    });
}

/// Before Linux 6.9 a flush removes the daemon's tables. A reload leaves them alone.
#[test]
#[ignore = "long: takes about 15 s"]
fn older_kernel_keeps_its_firewall() {
    in_an_idle_lab(|| {
        let Some(program) = refused_daemon("owner") else { return };
        let Some(stage) = &mut cluster(&program, "interface", SPREAD) else { return };
        // Such a kernel accepts an owner for the temporary tables of probes.
        let ruleset = run(host(stage, "edge-a"), "nft list ruleset");
        let fence = ruleset.split("table netdev rendezvip-live").nth(1).expect(&ruleset);
        assert!(!fence.contains("flags owner"), "{ruleset}");
        let streams = connect(stage);
        let files = save(stage, &NODES, "before");
        drain_first_node(stage);
        let start = now();
        let broken = broken_during(streams, || files.iter().for_each(|saved| saved.reload(stage)));
        assert_eq!(broken, 0, "{}", stage.logs());
        one_owner(stage, start);
        files.iter().for_each(|saved| saved.restart(stage));
        moved_to(stage, "edge-b");
        let repaired = now();
        stage.watch();
        one_owner(stage, repaired);
    });
}

/// The files are from the owner, from a daemon that stopped with connections, and from one that
/// crashed.
#[test]
#[ignore = "long: takes about 20 s"]
fn saved_firewall_loads_at_boot() {
    in_an_idle_lab(|| {
        let Some(stage) = &mut cluster(BINARY.as_ref(), "interface", SPREAD) else { return };
        let connections = open(stage);
        let of_owner = save(stage, &["edge-a"], "owner");
        assert!(stage.cluster.stop_daemon("edge-a").unwrap().success());
        let mut files = save(stage, &["edge-a"], "stopped");
        of_owner.iter().for_each(|saved| saved.reload(stage));
        stage.cluster.start("edge-a").unwrap();
        stage.resume_all(PATIENCE).unwrap();
        moved_to(stage, "edge-a");
        go_on(stage, "a reload without a daemon", &[&connections]);
        crash(stage, "edge-a");
        files.extend(save(stage, &["edge-a"], "crashed"));

        stage.cluster.segment.power_off("edge-a").unwrap();
        stage.cluster.segment.power_on("edge-a").unwrap();
        for saved in &of_owner {
            saved.restart(stage);
            assert_eq!(run(host(stage, "edge-a"), "nft list tables"), "table inet rendezvip\n");
        }
        files.iter().for_each(|saved| saved.restart(stage));
        stage.cluster.start("edge-a").unwrap();
        stage.resume_all(PATIENCE).unwrap();
        moved_to(stage, "edge-a");
    });
}

/// nft 1.0.6 crashes on sets that a later version has loaded, so the caller chooses the version.
fn has_plain_fence(stage: &Stage, name: &str, nft: &Nft) -> bool {
    let tables = nft.run(host(stage, name), &["list", "tables"]);
    tables.lines().any(|line| line == "table netdev rendezvip")
}

/// Kills a daemon, and waits until its cleanup helper has finished.
fn crash(stage: &mut Stage, name: &str) {
    stage.cluster.kill_daemon(name).unwrap();
    assert!(within(PATIENCE, || has_plain_fence(stage, name, &Nft::Own)), "{}", stage.logs());
}

/// The tables of 0.7.0 have plain names. The owner changes its version with open connections, loads
/// files from before the upgrade, and goes back after a crash.
#[test]
#[ignore = "long: takes about a minute"]
fn plain_names_upgrade_and_return() {
    in_an_idle_lab(|| {
        let Some(earlier) = last_release() else { return };
        let Some(stage) = &mut cluster(&earlier, "interface", LINGER) else { return };
        let (start, connections) = (now(), open(stage));
        let files = save(stage, &["edge-a"], "earlier");
        let start_with = |stage: &mut Stage, program: &Path| {
            stage.cluster.install("edge-a", program);
            stage.cluster.start("edge-a").unwrap();
            stage.resume_all(PATIENCE).unwrap();
            moved_to(stage, "edge-a");
        };
        for program in [BINARY.as_ref(), earlier.as_path(), BINARY.as_ref()] {
            assert!(stage.cluster.stop_daemon("edge-a").unwrap().success());
            moved_to(stage, "edge-b");
            start_with(stage, program);
            go_on(stage, &program.display().to_string(), &[&connections]);
        }
        for saved in &files {
            saved.restart(stage);
            let is_deleted = within(PATIENCE, || !has_plain_fence(stage, "edge-a", &saved.nft));
            assert!(is_deleted, "{}", stage.logs());
            moved_to(stage, "edge-a");
        }
        go_on(stage, "files of the earlier version", &[&connections]);
        assert!(run(host(stage, "edge-a"), "nft list tables").contains("table inet rendezvip\n"));

        crash(stage, "edge-a");
        moved_to(stage, "edge-b");
        start_with(stage, &earlier);
        assert!(!run(host(stage, "edge-a"), "nft list tables").contains("-live"));
        one_owner(stage, start);
    });
}
