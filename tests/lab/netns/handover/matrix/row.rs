//! One row of the matrix: a cluster in its surroundings, whose VIPs move between two nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use rendezvip_lab::namespace::{BINARY, Host};
use rendezvip_stage::stage::Stage;
use serde_json::Value;

use super::clients::{Clients, Fate, Outcome};
use super::surroundings::Surroundings;
use crate::handover::connections::{await_spread, pool};
use crate::handover::copies::wait_for_owner;
use crate::hosts::drift::slow;
use crate::support::repeats::{Miss, assert_no_miss};
use crate::support::stages::{NODES, PATIENCE, await_status, within};

/// The time from a client's packet to the reply or the reset.
const LIMIT: Duration = Duration::from_secs(1);
/// The limit while the owner has not met the obstacle yet.
const LIMIT_WITH_NEW_OBSTACLE: Duration = Duration::from_secs(5);

const POOL_FILE: &str = "pools/web.yaml";
const CHECKED_PORT: u16 = 5432;

/// A cause for which the VIPs move to the other node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    Drain,
    /// The drained node resumes.
    Failback,
    /// The owner's daemon stops, and stays away while the clients send.
    Stop,
    /// The stopped daemon starts.
    Start,
    /// The owner's daemon stops and starts at once. The VIPs must not fail back.
    Restart,
    /// The pool prefers the other node.
    Commit,
    FailedCheck,
}

/// The outcome of one move.
struct Cell {
    cause: Move,
    limit: Duration,
    outcomes: Vec<Outcome>,
}

pub(super) struct Row {
    stage: Stage,
    surroundings: Surroundings,
    pool: String,
    owner: &'static str,
    standby: &'static str,
    /// The nodes that have had to forward packets, and so know the obstacle.
    experienced: BTreeSet<&'static str>,
    checked_services: BTreeMap<&'static str, TcpListener>,
    cells: Vec<Cell>,
    problems: Vec<String>,
    _containers: Vec<Host>,
}

impl Row {
    /// Starts a cluster whose pool is changed by `edit`. Returns `None` if the test is skipped.
    pub(super) fn start(surroundings: Surroundings, edit: fn(String) -> String) -> Option<Self> {
        let check = format!("  health: [{{tcp: \"node:{CHECKED_PORT}\", fall: 2, rise: 1}}]\n");
        let pool = edit(pool(surroundings.attach(), &check));
        let mut stage = Stage::new(&NODES, slow(), &[(POOL_FILE, &pool)]).unwrap();
        stage.client.pause(true);
        let containers = surroundings.prepare(&mut stage)?;
        let checked_services = NODES.map(|name| (name, listen_for_checks(&stage, name))).into();
        stage.start_all().unwrap();
        wait_for_owner(&mut stage, NODES[0]);
        for name in NODES {
            await_status(&mut stage, name, |status| {
                !status.vips.is_empty() && status.vips.iter().all(|vip| vip.actual.is_some())
            });
        }
        if pool.contains("spread:") && !surroundings.has_obstacle() {
            await_spread(&mut stage);
        }
        Some(Self {
            stage,
            surroundings,
            pool,
            owner: NODES[0],
            standby: NODES[1],
            experienced: BTreeSet::new(),
            checked_services,
            cells: Vec::new(),
            problems: Vec::new(),
            _containers: containers,
        })
    }

    /// Makes each move with fresh connections, and records their fates.
    pub(super) fn make(&mut self, moves: &[Move]) {
        for &cause in moves {
            if self.surroundings.has_obstacle() {
                self.use_fresh_ports();
            }
            let clients = Clients::connect(&self.stage);
            self.trigger(cause);
            std::mem::swap(&mut self.owner, &mut self.standby);
            wait_for_owner(&mut self.stage, self.owner);
            let is_new = self.experienced.insert(self.owner) && self.surroundings.has_obstacle();
            let limit = if is_new { LIMIT_WITH_NEW_OBSTACLE } else { LIMIT };
            self.cells.push(Cell { cause, limit, outcomes: clients.finish() });
        }
    }

    /// A former owner never learns that its clients were reset, and keeps their sockets for a
    /// while. They would catch a client that uses the same port again
    /// (docs/internals/forwarding.md, "Limits").
    fn use_fresh_ports(&self) {
        let first = 40_000 + 100 * self.cells.len();
        let range = format!("{first} {}", first + 99);
        let client = self.stage.cluster.segment.client();
        client
            .run(move || std::fs::write("/proc/sys/net/ipv4/ip_local_port_range", range))
            .unwrap();
    }

    fn trigger(&mut self, cause: Move) {
        match cause {
            Move::Drain => _ = self.stage.command(self.owner, &["drain"]).unwrap(),
            Move::Failback => _ = self.stage.command(self.standby, &["resume"]).unwrap(),
            Move::Stop => assert!(self.stage.cluster.stop_daemon(self.owner).unwrap().success()),
            Move::Start => self.stage.cluster.start(self.standby).unwrap(),
            Move::Restart => {
                self.trigger(Move::Stop);
                self.stage.cluster.start(self.owner).unwrap();
            }
            Move::Commit => {
                let pool = self.pool_that_prefers_standby();
                self.stage.push("Move the pool", &[(POOL_FILE, &pool)], self.owner).unwrap();
            }
            Move::FailedCheck => _ = self.checked_services.remove(self.owner),
        }
    }

    fn pool_that_prefers_standby(&self) -> String {
        self.pool.replace("[edge-a, edge-b]", &format!("[{}, {}]", self.standby, self.owner))
    }

    /// The plan for another move must warn if, and only if, the moves so far lost connections.
    pub(super) fn check_plan(&mut self) {
        let mut outcomes = self.cells.iter().flat_map(|cell| &cell.outcomes);
        let must_warn = outcomes.any(|outcome| outcome.fate != Fate::Works);
        let clone = self.stage.cluster.repository.clone_dir();
        std::fs::write(clone.join(POOL_FILE), self.pool_that_prefers_standby()).unwrap();
        let mut command = Command::new(BINARY);
        command.args(["plan", "--running", "--fetch", "--format", "json"]).current_dir(clone);
        let mut plan = Value::Null;
        // The status branch follows the cluster by some seconds.
        let is_right = within(PATIENCE, || {
            std::thread::sleep(Duration::from_millis(500));
            plan = serde_json::from_slice(&command.output().unwrap().stdout).unwrap_or_default();
            let mut risks = plan["risks"].as_array().into_iter().flatten();
            let warns = risks.any(|risk| risk["kind"] == "connections");
            plan["moves"][0]["to"] == self.standby && warns == must_warn
        });
        if !is_right {
            self.problems.push(format!("the plan does not predict these results: {plan}"));
        }
    }

    /// No connection hangs, and only an obstacle or a failed check ends one.
    pub(super) fn assert_fates(&mut self) {
        for Cell { cause, outcomes, .. } in &self.cells {
            let may_reset = self.surroundings.has_obstacle() || *cause == Move::FailedCheck;
            let is_allowed = |fate| fate == Fate::Works || (may_reset && fate == Fate::Reset);
            if !outcomes.iter().all(|outcome| is_allowed(outcome.fate)) {
                self.problems.push(format!("{cause:?} harms clients"));
            }
        }
        print!("{}", self.table());
        assert!(self.problems.is_empty(), "{}\n{}", self.problems.join("\n"), self.stage.logs());
    }

    pub(super) fn assert_times(&mut self) {
        let mut misses = Vec::new();
        for Cell { limit, outcomes, .. } in &self.cells {
            for late in outcomes.iter().filter(|outcome| outcome.longest_wait > *limit) {
                misses.push(Miss::too_long(late.waited_since, late.longest_wait, *limit));
            }
        }
        assert_no_miss(misses, || format!("clients waited too long\n{}", self.stage.logs()));
    }

    /// A line for each move and VIP.
    fn table(&self) -> String {
        let mut text = String::new();
        for Cell { cause, limit, outcomes } in &self.cells {
            for vip in self.stage.vips() {
                let mut fates: BTreeMap<Fate, usize> = BTreeMap::new();
                let mut longest = Duration::ZERO;
                for outcome in outcomes.iter().filter(|outcome| outcome.vip == vip) {
                    *fates.entry(outcome.fate).or_default() += 1;
                    longest = longest.max(outcome.longest_wait);
                }
                text += &format!("{cause:?} {vip}: {fates:?} after {longest:.1?} of {limit:?}\n");
            }
        }
        text
    }
}

/// The listener accepts no connection, so its queue must hold the checks of a whole row.
fn listen_for_checks(stage: &Stage, name: &str) -> TcpListener {
    let host = stage.cluster.segment.node(name).host();
    let listener = host.run(|| TcpListener::bind(("0.0.0.0", CHECKED_PORT))).unwrap();
    socket2::SockRef::from(&listener).listen(4_096).unwrap();
    listener
}
