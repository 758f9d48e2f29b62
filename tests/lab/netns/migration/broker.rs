//! An imported pool in front of Mosquitto. Each host has a broker of its own, so a message arrives
//! only if publisher and subscriber use the same host.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, Host, ROOT};
use rendezvip_stage::stage::Stage;
use rendezvip_status::snapshot::Snapshot;

use crate::hosts::drift::slow;
use crate::support::routers::{PAIR, assert_owner};
use crate::support::stages::{NODES, PATIENCE, no_loss, start_up, within};
use crate::{in_a_patient_lab, needs};

const VIP: &str = "10.99.0.100";

/// The shortest keep-alive interval of `mosquitto_sub`. An idle subscriber learns only from its
/// next ping that the connection has ended.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// The nodes, their brokers, and a client.
struct Site {
    stage: Stage,
    published: u32,
}

impl Site {
    /// Starts these hosts with the unedited pool of an import. Returns `None` without Mosquitto.
    fn start(names: &[&str], flags: &[&str]) -> Option<Self> {
        needs::program("mosquitto", "mosquitto")?;
        needs::program("mosquitto-clients", "mosquitto_sub")?;
        let pool = import(names, flags);
        let mut stage = Stage::new(names, slow(), &[("pools/mqtt.yaml", &pool)]).unwrap();
        for node in stage.cluster.segment.nodes() {
            start_broker(node.host());
        }
        start_up(&mut stage);
        Some(Self { stage, published: 0 })
    }

    /// Starts the subscriber, and waits for its first message.
    fn subscribe(&mut self) {
        let mut command = Command::new("mosquitto_sub");
        command.args(["-h", VIP, "-t", "numbers", "-k", &KEEP_ALIVE.as_secs().to_string()]);
        command.stdout(File::create(path("received")).unwrap());
        spawn(self.stage.cluster.segment.client(), command);
        assert!(within(PATIENCE, || self.delivers(VIP)), "{}", self.stage.logs());
    }

    /// Reboots the preferred host, subscribes meanwhile, and waits for the failback.
    fn subscribe_during_a_reboot(&mut self) {
        self.stage.cluster.stop_daemon("edge-a").unwrap();
        self.stage.cluster.segment.power_off("edge-a").unwrap();
        assert!(within(PATIENCE, || self.publish(VIP)), "{}", self.stage.logs());
        self.subscribe();

        let cluster = &mut self.stage.cluster;
        cluster.segment.power_on("edge-a").unwrap();
        start_broker(cluster.segment.node("edge-a").host());
        cluster.start("edge-a").unwrap();
        assert_owner(cluster, "edge-a");
    }

    /// Publishes the next number on a new connection. Returns whether a broker confirmed it.
    fn publish(&mut self, address: &str) -> bool {
        self.published += 1;
        let mut command = Command::new("timeout");
        command.args(["5", "mosquitto_pub", "-h", address, "-t", "numbers", "-q", "1"]);
        command.args(["-m", &self.published.to_string()]);
        self.stage.cluster.segment.client().output(command).unwrap().status.success()
    }

    fn has_last_message_arrived(&self) -> bool {
        let received = fs::read_to_string(path("received")).unwrap();
        received.lines().any(|line| line.parse() == Ok(self.published))
    }

    /// Whether a message to the broker at this address reaches the subscriber.
    fn delivers(&mut self, address: &str) -> bool {
        self.publish(address) && within(Duration::from_secs(1), || self.has_last_message_arrived())
    }

    /// Waits for the subscriber to reconnect. From then on, every message must arrive.
    #[track_caller]
    fn assert_recovery(&mut self) {
        let before = self.published;
        assert!(
            within(PATIENCE, || self.delivers(VIP)),
            "no message arrives\n{}",
            self.stage.logs()
        );
        println!("lost messages, at one a second: {}", self.published - before - 1);
        for _ in 0..30 {
            assert!(self.publish(VIP), "{}", self.stage.logs());
            assert!(within(PATIENCE, || self.has_last_message_arrived()), "{}", self.stage.logs());
        }
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(ROOT).join(name)
}

/// Imports one instance whose first host is the master, and returns the pool.
fn import(names: &[&str], flags: &[&str]) -> String {
    let mut text = "vrrp_instance MQTT {\ninterface eth0\nvirtual_router_id 51\n".to_owned();
    for (rank, name) in names.iter().enumerate() {
        text += &format!("@{name} priority {}\n", 150 - rank);
    }
    text += &format!("virtual_ipaddress {{\n{VIP}\n}}\n}}\n");
    fs::write(path("keepalived.conf"), text).unwrap();
    let mut command = Command::new(BINARY);
    command.args(["import", "keepalived", "keepalived.conf", "--out", "out"]).args(flags);
    let output = command.current_dir(ROOT).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    fs::read_to_string(path("out/pools/mqtt.yaml")).unwrap()
}

fn start_broker(host: &Host) {
    let config = path(&format!("{}.mosquitto", host.name()));
    // A user namespace has no other user to change to.
    fs::write(&config, "user root\nlistener 1883\nallow_anonymous true\nlog_type error\n").unwrap();
    let mut command = Command::new("mosquitto");
    command.arg("-c").arg(config);
    spawn(host, command);
}

#[expect(clippy::zombie_processes, reason = "programs end with their host")]
fn spawn(host: &Host, mut command: Command) {
    command.stdin(Stdio::null());
    host.spawn(command).unwrap();
}

#[test]
#[ignore = "long: waits for a failback"]
fn subscriber_follows_a_failback() {
    in_a_patient_lab(|| {
        let Some(mut site) = Site::start(&PAIR, &[]) else { return };
        site.subscribe_during_a_reboot();
        site.assert_recovery();
        assert!(site.delivers("10.99.0.10"), "the subscriber is not on the preferred host");
    });
}

/// The flag keeps connections on the former owner, which is wrong for a broker.
#[test]
#[ignore = "long: waits for a failback"]
fn active_active_leaves_the_subscriber_behind() {
    in_a_patient_lab(|| {
        let Some(mut site) = Site::start(&PAIR, &["--active-active"]) else { return };
        site.subscribe_during_a_reboot();
        assert!(!within(2 * KEEP_ALIVE, || site.delivers("10.99.0.10")), "{}", site.stage.logs());
        assert!(within(PATIENCE, || site.delivers("10.99.0.11")), "{}", site.stage.logs());
    });
}

/// kolla-ansible stops all backups before it restarts the master.
#[test]
#[ignore = "long: starts real services"]
fn owner_serves_without_both_backups() {
    in_a_patient_lab(|| {
        let Some(mut site) = Site::start(&NODES, &[]) else { return };
        site.subscribe();
        site.stage.client.mark();
        for name in ["edge-b", "edge-c"] {
            site.stage.cluster.stop_daemon(name).unwrap();
        }
        let is_alone =
            |status: &Snapshot| status.conditions.iter().any(|it| it.reason == "ServedAlone");
        let status = site.stage.cluster.wait_status("edge-a", PATIENCE, is_alone);
        assert!(status.is_some(), "the owner does not serve alone\n{}", site.stage.logs());
        site.assert_recovery();
        no_loss(&mut site.stage);
    });
}
