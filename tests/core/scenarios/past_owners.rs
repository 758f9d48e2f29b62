//! `why --at` agrees with the simulator, from the history of each node and from the status branch.
//! The engines run during each fault and for five minutes after it. Then only the wall clocks advance.

use std::collections::BTreeMap;
use std::time::Duration;

use chacha20::ChaCha8Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use rendezvip_manifest::desired::{Failover, Profile};
use rendezvip_sim::{Options, Script, StatusBranch};
use rendezvip_status::WallTime;
use rendezvip_status::history::tenure::{State, Tenures};
use rendezvip_status::history::{Journal, files};
use rendezvip_status::snapshot::Snapshot;

use crate::everyday::available_pair;

const VIPS: usize = 6;
const SECOND: Duration = Duration::from_secs(1);
const HOUR: Duration = Duration::from_secs(3_600);

/// The default heartbeat would take too long.
const HEARTBEAT: Duration = Duration::from_secs(2);

/// The time for which a fault lasts, and after which the cluster is at rest again.
const PHASE_SECONDS: u32 = 150;

/// The history dates a change within this time. Moments that are closer to one are drawn again.
const PRECISION: Duration = Duration::from_secs(8);

/// The node that answers for each VIP.
type Owners = [Option<usize>; VIPS];

struct Run {
    nodes: usize,
    script: Script,
    branch: StatusBranch,
    random: ChaCha8Rng,
    /// The owners from each time on, as the simulated kernels have them.
    truth: BTreeMap<WallTime, Owners>,
    /// The times at which faults began.
    faults: Vec<WallTime>,
}

impl Run {
    /// Two nodes have an available pool, and three a strict one.
    fn new(nodes: usize, seed: u64) -> Self {
        let failover = Failover::declared(HEARTBEAT, Profile::Default);
        let pair = Options { vips: VIPS, failover, ..available_pair(seed) };
        let options = if nodes == 2 { pair } else { Options { nodes, available: Some(0), ..pair } };
        let mut script = Script::new(&options);
        script.judge_only_safety();
        let (branch, random) = (StatusBranch::default(), ChaCha8Rng::seed_from_u64(seed));
        let mut run =
            Self { nodes, script, branch, random, truth: BTreeMap::new(), faults: Vec::new() };
        // A script begins at rest, so the history would lack the first owners.
        (0..nodes).for_each(|node| run.script.power_cycle(node, SECOND));
        run.watch(PHASE_SECONDS);
        run
    }

    fn pick(&mut self, count: u64) -> u64 {
        self.random.next_u64() % count
    }

    fn note_owners(&mut self) {
        let owners: Owners = std::array::from_fn(|vip| self.script.server(vip));
        if self.truth.values().next_back() != Some(&owners) {
            self.truth.insert(StatusBranch::now(&self.script), owners);
        }
    }

    fn watch(&mut self, seconds: u32) {
        for _ in 0..seconds {
            self.branch.run(&mut self.script, SECOND);
            self.note_owners();
        }
    }

    /// A fault or an order, and its end.
    fn episode(&mut self) {
        let nodes = self.nodes;
        let node = self.pick(nodes as u64) as usize;
        let down = SECOND * PHASE_SECONDS;
        let kind = self.pick(7);
        self.faults.push(StatusBranch::now(&self.script));
        match kind {
            0 => self.script.power_cycle(node, down),
            1 => self.script.stop(node, down),
            2 => self.script.kill_daemon(node, down),
            3 => self.script.set_drained(node, true),
            // Both nodes of a pair would serve, so that there is no single truth.
            4 | 5 if nodes == 2 => self.script.power_cycle(node, down),
            4 => (1..3).for_each(|step| self.script.cut(node, (node + step) % 3)),
            // The quorum is lost.
            5 => (0..2).for_each(|step| self.script.power_cycle((node + step) % 3, down)),
            _ => self.script.push_cordons(&[node]),
        }
        self.watch(PHASE_SECONDS);
        match kind {
            3 => self.script.set_drained(node, false),
            4 if nodes == 3 => {
                (1..3).for_each(|step| self.script.reconnect(node, (node + step) % 3))
            }
            6 => self.script.push_cordons(&[]),
            _ => {}
        }
        self.watch(PHASE_SECONDS * 2);
    }

    /// Half of the moments are during faults, which fill only a small part of the time.
    fn moment(&mut self, is_during_fault: bool) -> (WallTime, Owners) {
        let first = self.faults[0].as_millis();
        let span = StatusBranch::now(&self.script).as_millis() - first;
        let margin = PRECISION.as_millis() as u64;
        loop {
            let at = if is_during_fault {
                let fault = self.pick(self.faults.len() as u64) as usize;
                self.faults[fault].as_millis() + self.pick(u64::from(PHASE_SECONDS) * 2_000)
            } else {
                first + self.pick(span)
            };
            let [from, at, to] = [at - margin, at, at + margin].map(WallTime::from_millis);
            if self.truth.range(from..=to).next().is_none() {
                return (at, *self.truth.range(..at).next_back().unwrap().1);
            }
        }
    }
}

/// Returns the number of moments at which the VIP had no owner.
fn compare(
    source: &str,
    journal: &Journal,
    status: &Snapshot,
    moments: &[(WallTime, Owners)],
) -> usize {
    let tenures = Tenures::new(journal, status);
    let mut unserved = 0;
    for (index, (at, owners)) in moments.iter().enumerate() {
        let vip = Script::vip(index % VIPS);
        let tenure = tenures.at(vip, *at);
        let owner = owners[index % VIPS].map(|node| ["a", "b", "c"][node]);
        let state = if owner.is_some() { State::Served } else { State::Unserved };
        let near =
            journal.newest().filter(|it| it.at.as_millis().abs_diff(at.as_millis()) < 400_000);
        assert_eq!(
            (tenure.state, tenure.owner.as_ref().map(|it| it.as_str())),
            (state, owner),
            "{source}: {tenure:#?}\n{}",
            near.map(|it| serde_json::to_string(it).unwrap() + "\n").collect::<String>()
        );
        assert!(!tenure.cause.is_empty() && !tenure.cause.contains("rebalanced"), "{tenure:?}");
        unserved += usize::from(owner.is_none());
    }
    let too_early = tenures.at(status.vips[0].vip, WallTime::from_millis(1));
    assert!(too_early.state == State::Unknown && too_early.cause.contains("reaches back only"));
    unserved
}

fn agrees_with_the_simulator(mut run: Run, episodes: usize, pause: Duration) {
    for _ in 0..episodes {
        run.episode();
        StatusBranch::skip(&mut run.script, pause);
        run.watch(10);
    }
    run.watch(PHASE_SECONDS);
    let moments: Vec<_> = (0..1_000).map(|index| run.moment(index % 12 < 6)).collect();
    for node in 0..run.nodes {
        let (journal, status) = run.branch.history_of(node).unwrap();
        compare(&format!("node {node}"), journal, status, &moments);
    }
    let days = run.branch.files.iter().filter(|(path, _)| path.starts_with(files::FOLDER));
    let journal = files::parse(days.map(|(_, text)| text));
    let unserved = compare("the branch", &journal, &run.branch.read(), &moments);
    println!("{} changes of owners; {unserved} of 1,000 moments had no owner", run.truth.len());
}

#[test]
fn history_knows_past_owners() {
    agrees_with_the_simulator(Run::new(3, 1), 2, HOUR);
}

#[test]
#[ignore = "long: has 30 faults"]
fn history_knows_the_owners_of_a_month() {
    agrees_with_the_simulator(Run::new(3, 2), 30, HOUR * 24);
}

/// The survivor of a pair has no view.
#[test]
#[ignore = "long: has 30 faults"]
fn history_knows_the_owners_of_a_pair() {
    agrees_with_the_simulator(Run::new(2, 3), 30, HOUR * 24);
}
