//! The recipes of docs/services.md, with the programs of Debian's packages.
//!
//! Each node gets the files of `examples/services/hosts/` and runs the services. The pools are
//! those of the example. Only waits that do not matter here are shorter.

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, Host, ROOT};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::segment::Node;
use rendezvip_stage::stage::Stage;

use crate::in_an_idle_lab;
use crate::support::debian;
use crate::support::privileges;
use crate::support::stages::{NODES, PATIENCE, within};

const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/services");

/// Each service gets as long to start, on a machine that has other work.
const START: Duration = Duration::from_secs(120);

/// A cluster whose hosts run Debian. None once the reason to skip the test is printed.
fn cluster(names: &[&str], agent: String, pools: &[(&str, &str)]) -> Option<Stage> {
    let packages = debian::unpacked("bookworm", "$(cat tests/lab/netns/support/services.txt)")?;
    // With slow heartbeats, no stall of this machine moves a VIP. The hosts have no git.
    let layout = Layout {
        heartbeat: Some(Duration::from_millis(500)),
        directory: true,
        agent,
        ..Layout::default()
    };
    let stage = Stage::new(names, layout, pools).unwrap();
    for node in stage.cluster.segment.nodes() {
        debian::move_in(node.host(), &packages, &node.disk().join("debian"));
    }
    debian::move_in(stage.cluster.segment.client(), &packages, &Path::new(ROOT).join("client"));
    Some(stage)
}

fn example(path: &str) -> String {
    fs::read_to_string(Path::new(EXAMPLE).join(path)).unwrap()
}

/// The keys of an example of the node configuration that follow `source`.
fn agent_keys(text: &str, from: &str) -> String {
    text[text.find(from).expect("the file has this key")..].to_owned()
}

/// Replaces each placeholder `@change me WORD@` with the password `change-me-WORD`.
fn with_passwords(text: &str) -> String {
    let mut parts = text.split("@change me ");
    let start = parts.next().unwrap_or_default().to_owned();
    parts.fold(start, |text, part| text + "change-me-" + &part.replacen('@', "", 1))
}

/// Copies the files of a recipe to a node, changed by `edit`.
fn install(stage: &Stage, name: &str, recipe: &str, edit: impl Fn(String) -> String) {
    let from = Path::new(EXAMPLE).join("hosts").join(recipe);
    let mut folders = vec![from.join("etc")];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap().map(Result::unwrap) {
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let text = edit(with_passwords(&fs::read_to_string(&path).unwrap()));
            let inside = Path::new("/").join(path.strip_prefix(&from).unwrap());
            let mode = fs::metadata(&path).unwrap().permissions();
            stage.cluster.segment.node(name).host().run(move || {
                fs::create_dir_all(inside.parent().unwrap()).unwrap();
                fs::write(&inside, text).unwrap();
                fs::set_permissions(&inside, mode).unwrap();
            });
        }
    }
}

/// Debian's `psql` is a script that looks for a version; this finds the programs themselves.
const PATH: &str = "/usr/lib/postgresql/15/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Runs a shell command on a host as an ordinary user of that name. Also a user who is not root
/// here can do so.
fn shell(user: &str, line: &str) -> Command {
    let mut command = Command::new("/usr/bin/unshare");
    if user != "root" {
        command.args(["--user", &format!("--map-user={user}"), &format!("--map-group={user}")]);
    }
    command.args(["/bin/sh", "-c", line]).env_clear().env("PATH", PATH).env("HOME", "/tmp");
    command
}

/// Starts a service. Its output is in the file `service` of the node's disk.
#[expect(clippy::zombie_processes, reason = "services end with their host")]
fn start(stage: &Stage, name: &str, user: &str, line: &str) {
    let node = stage.cluster.segment.node(name);
    let log =
        fs::File::options().create(true).append(true).open(node.disk().join("service")).unwrap();
    let mut command = shell(user, line);
    command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
    node.host().spawn(command).unwrap();
}

/// Runs a command to its end and returns its output.
fn run(host: &Host, user: &str, line: &str) -> Result<String, String> {
    let output = host.output(shell(user, line)).unwrap();
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// The last lines of all services and daemons.
fn logs(stage: &Stage) -> String {
    let tail = |node: &Node| {
        let text = fs::read_to_string(node.disk().join("service")).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        let last = lines[lines.len().saturating_sub(25)..].join("\n");
        format!(
            "services of {}:\n{last}\nits daemon:\n{}\n",
            node.name(),
            stage.cluster.log_tail(node.name())
        )
    };
    stage.cluster.segment.nodes().iter().map(tail).collect()
}

/// Sends these lines from the client and returns all that the server answers until it closes the
/// connection.
fn ask(stage: &Stage, address: &str, lines: &str) -> io::Result<String> {
    let [address, lines] = [address, lines].map(str::to_owned);
    stage.cluster.segment.client().run(move || {
        let mut stream =
            TcpStream::connect_timeout(&address.parse().unwrap(), Duration::from_secs(1))?;
        stream.set_read_timeout(Some(Duration::from_secs(2)))?;
        stream.write_all(lines.replace('\n', "\r\n").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).map(|_| answer)
    })
}

/// Writes one row through the VIP after another. Knows which of them the server confirmed, and
/// which node that was.
struct Writer {
    address: &'static str,
    password: &'static str,
    confirmed: Vec<(u32, String)>,
    next: u32,
}

impl Writer {
    fn new(address: &'static str, password: &'static str) -> Self {
        Self { address, password, confirmed: Vec::new(), next: 0 }
    }

    fn sql(&self, stage: &Stage, sql: &str) -> Result<String, String> {
        let line = format!(
            "PGCONNECT_TIMEOUT=2 PGPASSWORD={} psql -h {} -U postgres -v ON_ERROR_STOP=1 -qAtc \"{sql}\"",
            self.password, self.address
        );
        run(stage.cluster.segment.client(), "root", &line)
    }

    /// Writes until `right` holds for the node that confirmed the last row, and returns its name.
    #[track_caller]
    fn until(&mut self, stage: &Stage, right: impl Fn(&str) -> bool) -> String {
        let mut answer = String::new();
        let done = within(START, || {
            self.next += 1;
            let sql = format!(
                "INSERT INTO rows VALUES ({}); SELECT pg_read_file('/etc/hostname')",
                self.next
            );
            match self.sql(stage, &sql) {
                Ok(name) => {
                    self.confirmed.push((self.next, name.trim().to_owned()));
                    right(name.trim())
                }
                Err(error) => {
                    answer = error;
                    false
                }
            }
        });
        assert!(done, "{answer}\n{}", logs(stage));
        self.confirmed.last().unwrap().1.clone()
    }

    /// Every confirmed row is there.
    #[track_caller]
    fn check(&self, stage: &Stage) {
        let rows = self.sql(stage, "SELECT id FROM rows").unwrap();
        let rows: BTreeSet<u32> = rows.lines().map(|line| line.parse().unwrap()).collect();
        let lost: Vec<_> = self.confirmed.iter().filter(|(row, _)| !rows.contains(row)).collect();
        assert!(lost.is_empty(), "these confirmed rows are lost: {lost:?}\n{}", logs(stage));
    }
}

/// Patroni moves the primary at a switchover and after the power of its host goes. The VIP follows,
/// and no confirmed row is lost.
#[test]
#[ignore = "long: starts real services"]
fn vip_follows_the_primary_of_patroni() {
    in_an_idle_lab(|| {
        let pool = example("pools/postgresql.yaml");
        let Some(mut stage) = cluster(&NODES, String::new(), &[("pools/postgresql.yaml", &pool)])
        else {
            return;
        };
        stage.start_all().unwrap();
        let times = [
            ("ttl: 30", "ttl: 10"),
            ("loop_wait: 10", "loop_wait: 1"),
            ("retry_timeout: 10", "retry_timeout: 4"),
        ];
        for name in NODES {
            let own = stage.cluster.segment.node(name).seat().v4().to_string();
            install(&stage, name, "postgresql", |text| {
                if text.contains("PATRONI_NAME") {
                    return text.replace("edge-a", name).replace("10.99.0.10", &own);
                }
                times.iter().fold(text, |text, (long, short)| text.replace(long, short))
            });
            stage
                .cluster
                .segment
                .node(name)
                .host()
                .run(|| fs::create_dir_all("/run/postgresql").unwrap());
            start(
                &stage,
                name,
                "postgres",
                "set -a; . /etc/patroni_env.conf; exec patroni /etc/patroni/config.yml",
            );
        }
        let patronictl = |stage: &Stage, name: &str, line: &str| {
            run(
                stage.cluster.segment.node(name).host(),
                "postgres",
                &format!("patronictl -c /etc/patroni/config.yml {line}"),
            )
        };
        let has_replicas = || {
            let list = patronictl(&stage, "edge-a", "list").unwrap_or_default();
            list.contains("Leader")
                && list.contains("Sync Standby")
                && list.matches("running").count() == 3
        };
        assert!(
            within(START, has_replicas),
            "{:?}\n{}",
            patronictl(&stage, "edge-a", "list"),
            logs(&stage)
        );

        let mut writer = Writer::new("10.99.0.100", "change-me-superuser");
        let created = within(START, || {
            writer.sql(&stage, "CREATE TABLE IF NOT EXISTS rows (id int)").is_ok()
        });
        assert!(created, "{}", logs(&stage));
        let first = writer.until(&stage, |_| true);

        let switched = patronictl(&stage, &first, "switchover vips --force");
        assert!(switched.is_ok(), "{switched:?}\n{}", logs(&stage));
        let second = writer.until(&stage, |name| name != first);
        writer.check(&stage);

        let has_standby =
            || patronictl(&stage, &second, "list").is_ok_and(|list| list.contains("Sync Standby"));
        assert!(within(START, has_standby), "{}", logs(&stage));
        writer.until(&stage, |_| true);
        stage.cluster.segment.power_off(&second).unwrap();
        writer.until(&stage, |name| name != second);
        writer.check(&stage);
    });
}

/// The commonest hand-made database fail-over with keepalived, as the import carries it over: a
/// check that passes on the primary and has a weight, and a `notify_master` that promotes.
const KEEPALIVED: &str = "vrrp_script chk {
    script /etc/rendezvip/is-primary
    interval 2
    weight 20
}
vrrp_instance DB {
    state MASTER
    interface eth0
    virtual_router_id 51
    priority 110
    virtual_ipaddress {
        10.99.0.100/24
    }
    track_script {
        chk
    }
    notify_master /etc/rendezvip/promote rendezvip
}
";

const PAIR: [&str; 2] = ["edge-a", "edge-b"];

/// Starts PostgreSQL with the scripts and the role of the recipe. edge-a is the primary.
fn start_primary_and_replica(stage: &Stage) {
    let manual = example("../../docs/services.md");
    let role = manual.split("```sql\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let standby = "pg_basebackup -D /var/lib/db -h 10.99.0.10 -U postgres -R -X stream -c fast";
    let first = "initdb -D /var/lib/db -U postgres --auth=trust >/dev/null && echo 'host all,replication all samenet trust' >>/var/lib/db/pg_hba.conf";
    let schema = format!("{role} CREATE TABLE rows (id int)");
    for (name, create, sql) in [("edge-a", first, &*schema), ("edge-b", standby, "SELECT 1")] {
        install(stage, name, "promote", |text| text);
        let host = stage.cluster.segment.node(name).host();
        host.run(|| fs::create_dir_all("/run/postgresql").unwrap());
        run(host, "postgres", create).unwrap();
        start(stage, name, "postgres", "exec postgres -D /var/lib/db -c listen_addresses='*'");
        assert!(within(PATIENCE, || local_sql(stage, name, sql).is_ok()), "{}", logs(stage));
    }
    let has_replica = || local_sql(stage, "edge-a", "SELECT state FROM pg_stat_replication");
    assert!(within(PATIENCE, || has_replica().is_ok_and(|state| state.trim() == "streaming")));
}

fn local_sql(stage: &Stage, name: &str, sql: &str) -> Result<String, String> {
    let line = format!("psql -U postgres -v ON_ERROR_STOP=1 -Atc '{sql}'");
    run(stage.cluster.segment.node(name).host(), "root", &line)
}

/// Whether edge-b is still the replica.
fn is_replica(stage: &Stage) -> bool {
    local_sql(stage, "edge-b", "SELECT pg_is_in_recovery()").is_ok_and(|it| it.trim() == "t")
}

/// The VIP of another pool promotes nothing, and a former primary accepts no writes.
#[test]
#[ignore = "long: starts real services"]
fn recipe_keeps_one_primary() {
    const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\n\
                       spec: {addresses: [10.99.0.101], prefer: [edge-b]}\n";
    in_an_idle_lab(|| {
        let pool = example("hosts/promote/pool.yaml");
        let agent = agent_keys(&example("hosts/promote/node.yaml"), "\nchecks:");
        let pools = [("pools/db.yaml", pool.as_str()), ("pools/web.yaml", WEB)];
        let Some(mut stage) = cluster(&PAIR, agent, &pools) else { return };
        start_primary_and_replica(&stage);
        // After a power failure, the check may find the primary before its replica has connected.
        for sql in
            ["ALTER SYSTEM SET default_transaction_read_only = on", "SELECT pg_reload_conf()"]
        {
            local_sql(&stage, "edge-a", sql).unwrap();
        }
        stage.start_all().unwrap();
        let mut writer = Writer::new("10.99.0.100", "none");
        writer.until(&stage, |name| name == "edge-a");
        let web = Writer::new("10.99.0.101", "none");
        assert!(within(PATIENCE, || web.sql(&stage, "SELECT 1").is_ok()), "{}", logs(&stage));
        // A wrong promotion would come within this time.
        std::thread::sleep(Duration::from_secs(3));
        assert!(is_replica(&stage), "{}", logs(&stage));

        let is_read_only =
            |answer: Result<String, String>| answer.is_err_and(|it| it.contains("read-only"));
        stage.cluster.tell("edge-a", &["drain"]).unwrap();
        writer.until(&stage, |name| name == "edge-b");
        let write = "DELETE FROM rows WHERE false";
        assert!(within(PATIENCE, || is_read_only(local_sql(&stage, "edge-a", write))));
        stage.cluster.tell("edge-a", &["resume"]).unwrap();

        // The new primary has no replica, and a pause must not make it read-only.
        std::thread::sleep(Duration::from_secs(7));
        stage.cluster.segment.pause("edge-b", Duration::from_millis(1_500)).unwrap();
        std::thread::sleep(Duration::from_secs(3));
        assert_eq!(writer.until(&stage, |_| true), "edge-b");
        writer.check(&stage);

        stage.cluster.tell("edge-b", &["drain"]).unwrap();
        let host = || writer.sql(&stage, "SELECT pg_read_file('/etc/hostname')");
        assert!(within(PATIENCE, || host().is_ok_and(|name| name.trim() == "edge-a")));
        assert!(is_read_only(writer.sql(&stage, write)), "{}", logs(&stage));
    });
}

/// A service with a published password would be open to everybody.
#[test]
#[ignore = "long: starts real services"]
fn placeholders_start_no_service() {
    in_an_idle_lab(|| {
        let Some(stage) = cluster(&["edge-a"], String::new(), &[]) else { return };
        let host = stage.cluster.segment.node("edge-a").host();
        for (file, command, error) in [
            ("redis/etc/redis/redis.conf", "redis-server /tmp/it", "wrong number of arguments"),
            ("redis/etc/redis/sentinel.conf", "redis-server /tmp/it --sentinel", "wrong number"),
            ("postgresql/etc/patroni/config.yml", "patroni /tmp/it", "found character '@'"),
        ] {
            let text = example(&format!("hosts/{file}"));
            host.run(|| {
                fs::create_dir_all("/var/lib/redis").and_then(|()| fs::write("/tmp/it", text))
            })
            .unwrap();
            let output = run(host, "root", &format!("timeout 60 {command}")).unwrap_err();
            assert!(output.contains(error), "{output}");
        }
    });
}

#[test]
#[ignore = "long: starts real services"]
fn imported_hook_promotes_a_replica() {
    in_an_idle_lab(|| {
        let folder = Path::new(ROOT).join("import");
        fs::create_dir(&folder).unwrap();
        let backup = KEEPALIVED.replace("MASTER", "BACKUP").replace("110", "100");
        for (name, text) in [("edge-a", KEEPALIVED), ("edge-b", backup.as_str())] {
            fs::write(folder.join(name).with_extension("conf"), text).unwrap();
        }
        let mut import = Command::new(BINARY);
        import
            .args(["import", "keepalived", "edge-a.conf", "edge-b.conf", "--out", "out"])
            .current_dir(&folder);
        import.args(["--nodes", "edge-a=10.99.0.10,edge-b=10.99.0.11"]);
        let import = import.output().unwrap();
        assert!(import.status.success(), "{import:?}");
        let read = |path: &str| fs::read_to_string(folder.join("out").join(path)).unwrap();
        let agent = agent_keys(&read("hosts/edge-a.yaml"), "\nchecks:");
        let Some(mut stage) = cluster(&PAIR, agent, &[("pools/db.yaml", &read("pools/db.yaml"))])
        else {
            return;
        };

        for name in PAIR {
            let hook = read(&format!("hosts/{name}.acquired"));
            let write = format!(
                "mkdir -p /etc/rendezvip; cd /etc/rendezvip; cat >acquired <<'END'\n{hook}END\nchmod 750 acquired"
            );
            run(stage.cluster.segment.node(name).host(), "root", &write).unwrap();
        }
        start_primary_and_replica(&stage);
        stage.start_all().unwrap();
        let mut writer = Writer::new("10.99.0.100", "none");
        writer.until(&stage, |name| name == "edge-a");
        let copied = || {
            run(
                stage.cluster.segment.node("edge-b").host(),
                "root",
                "psql -U postgres -Atc 'SELECT count(*) FROM rows'",
            )
        };
        assert!(within(PATIENCE, || copied()
            .is_ok_and(|count| count.trim() == writer.confirmed.len().to_string())));

        for is_hiccup in [false, true] {
            // Silences add up until a host has been steady for a patience of 3 s. With these slow
            // heartbeats, it first needs 2 s to get its lease back.
            std::thread::sleep(Duration::from_secs(7));
            let (segment, span) = (&mut stage.cluster.segment, Duration::from_millis(1_500));
            if is_hiccup { segment.hiccup(span) } else { segment.pause("edge-a", span) }.unwrap();
            assert_eq!(writer.until(&stage, |_| true), "edge-a", "{}", logs(&stage));
        }
        std::thread::sleep(Duration::from_secs(3));
        assert!(is_replica(&stage), "{}", logs(&stage));

        let death = rendezvip_lab::now();
        stage.cluster.segment.power_off("edge-a").unwrap();
        assert!(within(START, || !is_replica(&stage)), "{}", logs(&stage));
        println!("the replica was promoted after {:?}", rendezvip_lab::now().since(death));
        writer.until(&stage, |name| name == "edge-b");
        writer.check(&stage);
    });
}

/// Redis, HAProxy with nginx, and Unbound answer at their VIPs, also after the power of the node
/// with the Redis primary goes.
#[test]
#[ignore = "long: starts real services"]
fn services_answer_at_their_vips() {
    in_an_idle_lab(|| {
        let pools = ["redis", "proxy", "dns"]
            .map(|name| (format!("pools/{name}.yaml"), example(&format!("pools/{name}.yaml"))));
        let pools = pools.each_ref().map(|(path, text)| (path.as_str(), text.as_str()));
        let agent = agent_keys(&example("hosts/redis/node.yaml"), "checks:");
        let Some(mut stage) = cluster(&NODES, agent, &pools) else { return };
        for name in NODES {
            let own = stage.cluster.segment.node(name).seat().v4().to_string();
            let config = stage.cluster.config(name);
            let text = fs::read_to_string(&config).unwrap();
            fs::write(
                &config,
                text.replace("redis-primary, 10.99.0.10]", &format!("redis-primary, {own}]")),
            )
            .unwrap();
            install(&stage, name, "redis", |text| {
                let text = text.replace(
                    "down-after-milliseconds vips 5000",
                    "down-after-milliseconds vips 2000",
                );
                if name == "edge-a" { text.replace("\nreplicaof ", "\n# ") } else { text }
            });
            // HAProxy and Unbound cannot change their user here.
            install(&stage, name, "proxy", |text| {
                text.replace(
                    "    user haproxy\n    group haproxy\n    chroot /var/lib/haproxy\n",
                    "",
                )
            });
            install(&stage, name, "dns", |text| {
                text.replace("server:", "server:\n    username: \"\"")
            });
            stage.cluster.segment.node(name).host().run(|| {
                fs::create_dir_all("/var/lib/redis").unwrap();
                // The package's trust anchor comes from a script that runs at installation.
                fs::remove_file("/etc/unbound/unbound.conf.d/root-auto-trust-anchor-file.conf")
                    .unwrap();
            });
            for line in [
                "redis-server /etc/redis/redis.conf",
                "redis-server /etc/redis/sentinel.conf --sentinel",
                "nginx -g 'daemon off;'",
                "haproxy -db -f /etc/haproxy/haproxy.cfg",
                "unbound -d -p",
            ] {
                start(&stage, name, "www-data", &format!("exec {line}"));
            }
        }
        stage.start_all().unwrap();

        let redis = |stage: &Stage, line: &str| {
            ask(stage, "10.99.0.101:6379", &format!("AUTH change-me-redis\n{line}\nQUIT\n"))
        };
        let web = |stage: &Stage| ask(stage, "10.99.0.102:80", "GET / HTTP/1.0\n\n");
        let answers = |stage: &Stage, key: &str| {
            let written = within(START, || {
                redis(stage, &format!("SET {key} 1"))
                    .is_ok_and(|answer| answer == "+OK\r\n+OK\r\n+OK\r\n")
            });
            assert!(written, "{:?}\n{}", redis(stage, "INFO replication"), logs(stage));
            assert!(
                within(PATIENCE, || web(stage).is_ok_and(|page| page.contains("edge-"))),
                "{:?}\n{}",
                web(stage),
                logs(stage)
            );
            assert!(
                within(PATIENCE, || resolve(stage).is_ok()),
                "{:?}\n{}",
                resolve(stage),
                logs(stage)
            );
        };
        answers(&stage, "first");
        // Sentinel chooses among the replicas that it knows, and looks for them every 10 s.
        let knows_replicas = |name: &str| {
            let info = run(
                stage.cluster.segment.node(name).host(),
                "root",
                "REDISCLI_AUTH=change-me-sentinel redis-cli -p 26379 info sentinel",
            );
            info.is_ok_and(|info| info.contains("slaves=2,sentinels=3"))
        };
        let ready = within(START, || ["edge-b", "edge-c"].into_iter().all(knows_replicas));
        assert!(ready, "{}", logs(&stage));
        stage.cluster.segment.power_off("edge-a").unwrap();
        answers(&stage, "second");
    });
}

/// Asks the DNS server for `localhost`. The socket accepts an answer only from the address that it
/// asked.
fn resolve(stage: &Stage) -> io::Result<()> {
    stage.cluster.segment.client().run(|| {
        let query = b"\x12\x34\x01\0\0\x01\0\0\0\0\0\0\x09localhost\0\0\x01\0\x01";
        let socket = UdpSocket::bind("0.0.0.0:0")?;
        socket.connect("10.99.0.104:53")?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        socket.send(query)?;
        let mut answer = [0; 512];
        let length = socket.recv(&mut answer)?;
        assert!(answer[..length].ends_with(&[127, 0, 0, 1]), "{:?}", &answer[..length]);
        Ok(())
    })
}

/// Mail leaves from the VIP before, during and after a planned move.
#[test]
#[ignore = "long: starts real services"]
fn mail_leaves_from_the_vip() {
    in_an_idle_lab(|| {
        // An ordinary user has a single user id here.
        if privileges::is_user_namespace() {
            return privileges::skip("a namespace has only one user ID, and Postfix needs several");
        }
        let pool = example("pools/mail.yaml");
        let Some(mut stage) = cluster(&NODES, String::new(), &[("pools/mail.yaml", &pool)]) else {
            return;
        };
        for name in NODES {
            let settings = format!(
                "compatibility_level = 3.6\nqueue_directory = /var/spool/postfix\nmaillog_file = /var/log/mail.log\nalias_maps =\n{}",
                example("hosts/mail/settings")
            );
            stage
                .cluster
                .segment
                .node(name)
                .host()
                .run(|| fs::write("/etc/postfix/main.cf", settings))
                .unwrap();
            let folders = "active bounce corrupt defer deferred flush hold incoming maildrop private public saved trace";
            let prepare = format!(
                "cp /usr/share/postfix/master.cf.dist /etc/postfix/master.cf; mkdir -p /var/lib/postfix /var/spool/postfix/pid
                 cd /var/spool/postfix && mkdir -p {folders} && chown postfix {folders} /var/lib/postfix"
            );
            run(stage.cluster.segment.node(name).host(), "root", &prepare).unwrap();
            start(&stage, name, "root", "exec /usr/lib/postfix/sbin/master -d");
        }
        stage.start_all().unwrap();
        let (arrived, messages) = mpsc::channel();
        let (release, released) = mpsc::channel::<()>();
        let exchange =
            stage.cluster.segment.client().run(|| TcpListener::bind("10.99.0.240:25")).unwrap();
        std::thread::spawn(move || {
            for stream in exchange.incoming().map(Result::unwrap) {
                let _ = receive(stream, &arrived, &released);
            }
        });
        let send = |stage: &Stage| {
            let mail = "EHLO client\nMAIL FROM:<a@example.com>\nRCPT TO:<b@example.org>\nDATA\nSubject: x\n\ntext\n.\nQUIT\n";
            let sent = within(START, || {
                ask(stage, "10.99.0.105:25", mail).is_ok_and(|answer| answer.contains("queued as"))
            });
            assert!(sent, "{}", logs(stage));
            messages
                .recv_timeout(PATIENCE)
                .unwrap_or_else(|_| panic!("no mail arrived\n{}", logs(stage)))
        };
        assert_eq!(send(&stage), "10.99.0.105");
        let vip: IpAddr = "10.99.0.105".parse().unwrap();
        let owner = || stage.claimed().get(&vip).map(|mac| stage.name(*mac));
        let mut former = None;
        let has_owner = within(PATIENCE, || {
            former = owner();
            former.is_some()
        });
        assert!(has_owner, "{}", logs(&stage));
        let former = former.unwrap();
        stage.command(&former, &["drain", "--wait"]).unwrap();
        assert!(
            within(PATIENCE, || owner().is_some_and(|name| name != former)),
            "{}",
            logs(&stage)
        );
        // The message is still on its way, from the node that no longer owns the VIP.
        release.send(()).unwrap();
        assert_eq!(messages.recv_timeout(PATIENCE).unwrap(), "delivered", "{}", logs(&stage));
        assert_eq!(send(&stage), "10.99.0.105");
        release.send(()).unwrap();
        assert_eq!(messages.recv_timeout(PATIENCE).unwrap(), "delivered", "{}", logs(&stage));
    });
}

/// Plays the mail server that the relay sends to. Reports the sender's address, confirms the
/// message once `released` says so, and reports whether the sender is still there.
fn receive(
    mut stream: TcpStream,
    arrived: &mpsc::Sender<String>,
    released: &mpsc::Receiver<()>,
) -> io::Result<()> {
    let sender = stream.peer_addr()?.ip().to_string();
    let mut lines = BufReader::new(stream.try_clone()?).lines();
    stream.write_all(b"220 mail\r\n")?;
    while let Some(line) = lines.next().transpose()? {
        let answer: &[u8] = match line.to_uppercase().as_str() {
            "DATA" => b"354 go on\r\n",
            "." => {
                arrived.send(sender.clone()).map_err(io::Error::other)?;
                released.recv().map_err(io::Error::other)?;
                b"250 done\r\n"
            }
            "QUIT" => {
                arrived.send("delivered".to_owned()).map_err(io::Error::other)?;
                return Ok(());
            }
            command if ["EHLO", "MAIL", "RCPT"].iter().any(|word| command.starts_with(word)) => {
                b"250 fine\r\n"
            }
            _ => continue,
        };
        stream.write_all(answer)?;
    }
    Ok(())
}
