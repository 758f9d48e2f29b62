//! No commit cuts the nodes off from the next one. The git server is a host of the lab, and the
//! nodes fetch over https.

use std::io::{BufRead as _, BufReader};
use std::net::IpAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use git2::Oid;
use rendezvip_lab::namespace::Host;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::git::sites::runs;
use crate::segment::routed_clients::{behind, plug};
use crate::support::stages::{NODES, PATIENCE, WEB, run, settle, within};
use crate::{in_an_idle_lab, needs};

const ROUTER: &str = "10.99.0.60";
const SERVER: &str = "10.72.0.2";

/// A running cluster whose git server is behind a router that is not the default gateway.
struct Site {
    stage: Stage,
    _hosts: [Host; 2],
    /// The server ends with its standard input.
    _server: Child,
}

impl Site {
    /// None if a program is missing.
    fn start() -> Option<Self> {
        let (python, openssl) =
            (needs::program("python3", "python3")?, needs::program("openssl", "openssl")?);
        let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
        let mut stage = Stage::new(&NODES, layout, &[("pools/web.yaml", WEB)]).unwrap();
        let router = Host::new("router").unwrap();
        plug(&stage.cluster.segment, &router, "lan0", 60);
        run(&router, &format!("ip address add {ROUTER}/16 dev lan0"));
        let host = behind(&router, "server", "office0", 72);

        let bare = stage.cluster.repository.bare().to_owned();
        let [certificate, key] = ["certificate", "key"].map(|name| bare.with_file_name(name));
        let mut make = Command::new(openssl);
        make.args(["req", "-x509", "-newkey", "ed25519", "-nodes", "-subj", "/CN=git", "-addext"]);
        make.arg(format!("subjectAltName=IP:{SERVER}"))
            .arg("-out")
            .arg(&certificate)
            .arg("-keyout")
            .arg(&key);
        assert!(make.output().unwrap().status.success());
        let mut serve = Command::new(python);
        serve
            .arg("-c")
            .arg(include_str!("../../../agent/git/server.py"))
            .arg(bare.parent().unwrap());
        serve.args(["--listen", SERVER, "8443", "--tls"]).args([&certificate, &key]);
        serve.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut server = host.spawn(serve).unwrap();
        BufReader::new(server.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();

        for name in NODES {
            run(
                stage.cluster.segment.node(name).host(),
                &format!("ip route add 10.72.0.0/24 via {ROUTER}"),
            );
            let file = std::fs::read_to_string(stage.cluster.config(name)).unwrap();
            let url =
                format!("\"https://{SERVER}:8443/vips.git\", caFile: {}", certificate.display());
            let file =
                file.replace(bare.to_str().unwrap(), &url).replace("10.99.0.0/16", "10.0.0.0/8");
            std::fs::write(stage.cluster.config(name), file).unwrap();
        }
        stage.start_all().unwrap();
        settle(&mut stage);
        Some(Self { stage, _hosts: [router, host], _server: server })
    }

    /// Pushes a pool with these fields, or removes it. Waits until every node runs the commit.
    #[track_caller]
    fn push(&mut self, fields: Option<&str>) -> Oid {
        let head = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: new}\n";
        let pool = fields
            .map(|fields| format!("{head}spec: {{activeActive: true, {fields}}}\n"))
            .unwrap_or_default();
        let commit =
            self.stage.cluster.repository.push("Change", &[("pools/new.yaml", &pool)]).unwrap();
        NODES.iter().for_each(|name| _ = self.stage.command(name, &["reconcile"]).unwrap());
        NODES.iter().for_each(|name| self.wait(name, runs(commit)));
        commit
    }

    #[track_caller]
    fn wait(&mut self, name: &str, condition: impl Fn(&Snapshot) -> bool) {
        let status = self.stage.cluster.wait_status(name, PATIENCE, condition);
        assert!(status.is_some(), "{:?}\n{}", self.stage.cluster.status(name), self.stage.logs());
    }

    fn ip(&self, name: &str, arguments: &str) -> String {
        run(self.stage.cluster.segment.node(name).host(), &format!("ip {arguments}"))
    }

    /// Waits until a node has the harmless address of the pool on `lo`. The lifelines would have
    /// come with it.
    #[track_caller]
    fn assert_lifelines_are_off_loopback(&self, name: &str) {
        let on_loopback = || self.ip(name, "-4 address show dev lo");
        assert!(within(PATIENCE, || on_loopback().contains("10.99.0.61/")), "{}", on_loopback());
        assert!(
            !on_loopback().contains(SERVER) && !on_loopback().contains(ROUTER),
            "{name}: {}",
            on_loopback()
        );
    }
}

fn refuses(vip: &str, why: &'static str) -> impl Fn(&Snapshot) -> bool {
    let vip: IpAddr = vip.parse().unwrap();
    move |status| {
        let notes = status
            .vips
            .iter()
            .filter(|it| it.vip.address() == vip)
            .filter_map(|it| it.note.as_ref());
        notes.into_iter().any(|note| note.message.contains(why))
    }
}

/// A pool with `attach: loopback` includes the git server and the router in front of it.
#[test]
fn revert_arrives_after_declaring_the_server() {
    in_an_idle_lab(|| {
        let Some(mut site) = Site::start() else { return };
        let commit = site
            .push(Some(&format!("addresses: [{ROUTER}-10.99.0.61, {SERVER}], attach: loopback")));
        NODES.iter().for_each(|name| site.assert_lifelines_are_off_loopback(name));
        site.wait(NODES[0], refuses(SERVER, "the git server of this node"));
        site.wait(NODES[0], refuses(ROUTER, "a router through which this node reaches git"));

        // The last good state declares both, and the node loads it before it fetches.
        site.stage.cluster.stop_daemon(NODES[2]).unwrap();
        site.stage.cluster.start(NODES[2]).unwrap();
        site.wait(NODES[2], runs(commit));
        site.assert_lifelines_are_off_loopback(NODES[2]);
        site.push(None);
    });
}

/// No route leads from the server back to the VIP from which its owner sends.
#[test]
fn revert_arrives_despite_unroutable_source() {
    in_an_idle_lab(|| {
        let Some(mut site) = Site::start() else { return };
        site.push(Some("addresses: [10.55.0.1], interfaces: [eth0], source: {to: any}"));
        let sends = |name: &&str| site.ip(name, "route get 10.72.0.3").contains("src 10.55.0.1");
        assert!(within(PATIENCE, || NODES.iter().any(sends)), "nobody sends from the VIP");
        for name in NODES {
            let route = site.ip(name, &format!("route get {SERVER}"));
            assert!(!route.contains("src 10.55.0.1"), "{name}: {route}");
        }
        site.push(None);
    });
}
