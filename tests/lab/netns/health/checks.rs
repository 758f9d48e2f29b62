//! Health checks of pools against real services: what they connect to, and what a commit that
//! changes one costs.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use nix::sys::resource::{Resource, setrlimit};
use rendezvip_lab::namespace::{Host, ROOT};
use rendezvip_stage::cluster::{Cluster, Layout};
use rendezvip_status::snapshot::{Snapshot, VipState};

use crate::support::stages::{PATIENCE, within};
use crate::{in_an_idle_lab, needs};

const NODE: &str = "edge-a";

/// A cluster of one node with slow heartbeats. Its daemon does not run yet.
fn single() -> Cluster {
    Cluster::new(&[NODE], Layout { heartbeat: Some(Duration::from_secs(1)), ..Layout::default() })
        .unwrap()
}

/// A pool that has an owner only while its check passes.
fn pool(name: &str, address: &str, check: &str) -> String {
    format!(
        "---\napiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\n\
         spec: {{activeActive: true, addresses: [{address}], attach: none, ifAllFail: release, health: [{{{check}}}]}}\n"
    )
}

fn start(cluster: &mut Cluster, pools: &str, edit: impl Fn(&str) -> String) {
    let mut files = cluster.base_manifests();
    files.push(("pools.yaml".to_owned(), pools.to_owned()));
    let files: Vec<(String, String)> =
        files.into_iter().map(|(path, text)| (path, edit(&text))).collect();
    cluster
        .repository
        .push("Pools", &files.iter().map(|(path, text)| (&**path, &**text)).collect::<Vec<_>>())
        .unwrap();
    fs::write(cluster.config(NODE), edit(&fs::read_to_string(cluster.config(NODE)).unwrap()))
        .unwrap();
    cluster.start(NODE).unwrap();
}

/// Answers each request after `delay`. Returns the number of connections.
fn serve(host: &Host, address: &'static str, delay: Duration) -> Arc<AtomicUsize> {
    let listener = host.run(move || TcpListener::bind(address).unwrap());
    let connections = Arc::new(AtomicUsize::new(0));
    let counted = connections.clone();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            counted.fetch_add(1, Ordering::Relaxed);
            thread::spawn(move || {
                let _ = stream.read(&mut [0; 1024]);
                thread::sleep(delay);
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n");
            });
        }
    });
    connections
}

fn log(cluster: &Cluster) -> String {
    fs::read_to_string(cluster.log(NODE)).unwrap()
}

#[track_caller]
fn await_log(cluster: &Cluster, text: &str) {
    assert!(within(PATIENCE, || log(cluster).contains(text)), "no `{text}` in\n{}", log(cluster));
}

/// Waits until the VIPs of exactly these pools are served.
#[track_caller]
fn await_held(cluster: &Cluster, pools: &[&str]) {
    let is_so = |status: &Snapshot| {
        status
            .vips
            .iter()
            .filter(|vip| vip.state == VipState::Held)
            .map(|vip| vip.pool.as_str())
            .eq(pools.iter().copied())
    };
    assert!(cluster.wait_status(NODE, PATIENCE, is_so).is_some(), "{pools:?}\n{}", log(cluster));
}

/// The service needs 1.5 s. One commit changes the interval of its check, the next one the path.
#[test]
fn changed_check_keeps_the_vip() {
    in_an_idle_lab(|| {
        let mut cluster = single();
        serve(cluster.segment.node(NODE).host(), "127.0.0.1:8080", Duration::from_millis(1_500));
        let web = |path: &str, interval: u8| {
            pool(
                "web",
                "10.99.0.100",
                &format!(
                    "http: \"http://localhost:8080/{path}\", timeout: 9s, interval: {interval}s"
                ),
            )
        };
        start(&mut cluster, &web("a", 2), str::to_owned);
        await_held(&cluster, &["web"]);
        for changed in [web("a", 3), web("b", 3)] {
            let before = cluster.status(NODE).unwrap().digest;
            cluster.repository.push("Another check", &[("pools.yaml", &changed)]).unwrap();
            cluster.tell(NODE, &["reconcile"]).unwrap();
            assert!(
                cluster.wait_status(NODE, PATIENCE, |status| status.digest != before).is_some(),
                "{}",
                log(&cluster)
            );
            await_held(&cluster, &["web"]);
            await_log(&cluster, "took a VIP");
            assert_eq!(log(&cluster).matches("took a VIP").count(), 1, "{}", log(&cluster));
        }
    });
}

#[test]
fn localhost_includes_ipv6() {
    in_an_idle_lab(|| {
        let mut cluster = single();
        serve(cluster.segment.node(NODE).host(), "[::1]:8080", Duration::ZERO);
        let pools = [
            pool("http", "10.99.0.100", "http: \"http://localhost:8080/\", timeout: 9s"),
            pool("tcp", "10.99.0.101", "tcp: \"localhost:8080\", timeout: 9s"),
            pool("v4", "10.99.0.102", "tcp: \"127.0.0.1:8080\""),
        ];
        start(&mut cluster, &pools.concat(), str::to_owned);
        await_log(&cluster, "Connection refused");
        await_held(&cluster, &["http", "tcp"]);
    });
}

/// The servers have a self-signed certificate for another name. They ask for a client certificate,
/// as the API server of Kubernetes does.
#[test]
fn checks_speak_tls() {
    in_an_idle_lab(|| {
        let Some(openssl) = needs::program("openssl", "openssl") else { return };
        let openssl = |arguments: &str| {
            let mut command = Command::new(&openssl);
            command
                .args(arguments.split(' '))
                .current_dir(ROOT)
                .stdout(Stdio::null())
                .stderr(Stdio::null());
            command
        };
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -keyout tls.key -out tls.pem";
        assert!(openssl(request).status().unwrap().success());
        fs::write(Path::new(ROOT).join("up"), "HTTP/1.0 200 OK\r\n\r\n").unwrap();
        fs::write(Path::new(ROOT).join("down"), "HTTP/1.0 503 Down\r\n\r\n").unwrap();
        let mut cluster = single();
        let host = cluster.segment.node(NODE).host();
        let mut servers = ["443 -tls1_3", "6443 -tls1_2"].map(|more| {
            host.spawn(openssl(&format!(
                "s_server -cert tls.pem -key tls.key -verify 1 -HTTP -accept {more}"
            )))
            .unwrap()
        });
        serve(host, "127.0.0.1:8080", Duration::ZERO);
        let urls = [
            ("down", "node:6443/down"),
            ("plain", "localhost:8080/"),
            ("tls12", "node:6443/up"),
            ("tls13", "localhost/up"),
        ];
        let pools = urls.iter().zip(100..).map(|((name, url), last)| {
            pool(
                name,
                &format!("10.99.0.{last}"),
                &format!("http: \"https://{url}\", timeout: 9s, rise: 1"),
            )
        });
        let is_up =
            |port: u16| host.run(move || std::net::TcpStream::connect(("127.0.0.1", port)).is_ok());
        assert!(within(PATIENCE, || is_up(443) && is_up(6443)));
        start(&mut cluster, &pools.collect::<String>(), str::to_owned);
        await_log(&cluster, "HTTP 503");
        await_log(&cluster, "TLS handshake failed");
        await_held(&cluster, &["tls12", "tls13"]);
        servers.iter_mut().for_each(|server| _ = server.kill().and_then(|()| server.wait()));
    });
}

/// The Node has the address of the lab's bystander by mistake, on a host that lets programs bind
/// any address.
#[test]
fn check_stays_on_its_host() {
    in_an_idle_lab(|| {
        for family in 0..2 {
            let mut cluster = single();
            let node = cluster.segment.node(NODE);
            for setting in ["ipv4", "ipv6"].map(|it| format!("/proc/sys/net/{it}/ip_nonlocal_bind"))
            {
                node.host().run(move || fs::write(setting, "1")).unwrap();
            }
            let connections = serve(cluster.segment.bystander(), "[::]:8080", Duration::ZERO);
            let own = format!("{}:7847", node.seat().v4());
            let other =
                std::net::SocketAddr::new(cluster.segment.bystander_addresses()[family], 7847)
                    .to_string();
            start(
                &mut cluster,
                &pool("web", "10.99.0.100", "http: \"http://node:8080/\""),
                |text| text.replace(&own, &other),
            );
            await_log(&cluster, "health check");
            await_log(&cluster, "is not an address of this host");
            assert_eq!(connections.load(Ordering::Relaxed), 0);
        }
    });
}

#[test]
fn allow_limits_checks() {
    in_an_idle_lab(|| {
        let mut cluster = single();
        let host = cluster.segment.node(NODE).host();
        let services = ["127.0.0.1:8080", "127.0.0.1:8081", "127.0.0.1:8082"]
            .map(|at| serve(host, at, Duration::ZERO));
        let pools = [
            pool("allowed", "10.99.0.100", "tcp: \"localhost:8080\", timeout: 9s"),
            pool("other-port", "10.99.0.101", "tcp: \"localhost:8081\""),
            pool("other-prefix", "10.98.0.100", "tcp: \"localhost:8082\""),
        ];
        start(&mut cluster, &pools.concat(), |text| {
            text.replace("allow: {", "allow: {checkPorts: [8080, 8082], ")
        });
        await_log(&cluster, "port 8081 is not in `allow.checkPorts`");
        await_held(&cluster, &["allowed"]);
        let [allowed, others @ ..] = &services;
        assert!(within(PATIENCE, || allowed.load(Ordering::Relaxed) >= 2));
        assert_eq!(others.each_ref().map(|count| count.load(Ordering::Relaxed)), [0, 0]);
    });
}

/// The service accepts connections and never answers, so each check keeps its descriptor until its
/// time is over.
#[test]
fn many_checks_leave_descriptors() {
    in_an_idle_lab(|| {
        const POOLS: usize = 300;
        let mut cluster = single();
        let _silent =
            cluster.segment.node(NODE).host().run(|| TcpListener::bind("127.0.0.1:8080").unwrap());
        let pools = (0..POOLS).map(|number| {
            let address = format!("10.99.{}.{}", 32 + number / 200, number % 200 + 1);
            pool(
                &format!("p{number}"),
                &address,
                &format!("http: \"http://localhost:8080/{number}\""),
            )
        });
        setrlimit(Resource::RLIMIT_NOFILE, 256, 256).unwrap();
        start(&mut cluster, &pools.collect::<String>(), str::to_owned);
        assert!(
            within(PATIENCE, || log(&cluster).matches("health check fails").count() == POOLS),
            "{}",
            cluster.log_tail(NODE)
        );
        assert_eq!(log(&cluster).matches("Too many open files").count(), 0);
    });
}
