//! Runs one script inside a lab: each step with its verdict, the healing, and a last failover.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use crate::kernel::{self, Facts};
use crate::known;
use crate::manifests::{Manifests, Pool};
use crate::model::{Model, Moment};
use crate::observer::Round;
use crate::redundancy;
use crate::rules::{Evidence, Problem, RULES, Rule, When};
use crate::script::{HOSTS, Host, Script, Step};
use crate::tcp::Connection;
use crate::world::{Binaries, PATIENCE, World};

const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// The rules must hold at this many looks in a row, which take longer than a failover.
const CALM_LOOKS: usize = 4;
/// No rule waits for a stale or isolated node. It gets this many looks to do its harm.
const WARY_LOOKS: usize = 14;
/// A host with other files shares no generation with its peer, and acts only after about 11 s.
const NEWCOMER_LOOKS: usize = 30;
/// After a failed push, a node does not write the status branch for a minute.
const HEALING_TIME: Duration = Duration::from_secs(90);
/// The client opens this many connections to each VIP before a step.
const CONNECTIONS: usize = 8;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Job {
    pub script: String,
    pub binaries: Binaries,
    pub is_quick: bool,
}

/// A broken rule. It ends the episode, because the model no longer describes the cluster.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub rule: String,
    pub description: String,
    pub known_fault: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Outcome {
    /// The number of steps that ran, including those of the healing.
    pub steps: usize,
    pub finding: Option<Finding>,
}

struct Violation {
    rule: &'static Rule,
    problems: Vec<Problem>,
}

pub(crate) fn run(job: &Job) -> Result<Outcome, String> {
    let script = Script::parse(&job.script)?;
    let first = Model::new(&script)?;
    let moments = predict(&first, script.steps)?;
    let last = moments.last().map_or(&first, |moment| &moment.after);

    let mut fresh_kernels = BTreeMap::new();
    if !job.is_quick {
        let mut fresh = Episode::start(job, last, last.tip().vips());
        match fresh.read_kernels_at_rest() {
            Ok(kernels) => fresh_kernels = kernels,
            Err(violation) => return Ok(fresh.report(&violation, "in a fresh cluster", &[])),
        }
    }

    let hosts = moments.iter().flat_map(|moment| moment.after.hosts.values());
    let drafts = hosts.filter_map(|host| host.draft.as_ref());
    let vips = last.commits.iter().chain(drafts).flat_map(Manifests::vips).collect();
    let mut episode = Episode::start(job, &first, vips);
    episode.fresh_kernels = fresh_kernels;
    if let Err(violation) = episode.settle(&[When::Settled]) {
        return Ok(episode.report(&violation, "at the start", &[]));
    }
    episode.world.back_up().map_err(|error| format!("cannot back the disks up: {error}"))?;
    for (index, moment) in moments.iter().enumerate() {
        if let Err(violation) = episode.take_step(moment) {
            let place = format!("after step {}, `{}`", index + 1, moment.step.line);
            return Ok(episode.report(&violation, &place, &moments[..=index]));
        }
    }
    if let Err(violation) = episode.finish() {
        return Ok(episode.report(&violation, "after the healing", &moments));
    }
    let death = episode.death_of_an_owner(job.script.len());
    if let Err(violation) = episode.take_step(&death) {
        let place = format!("after the healing and `{}`", death.step.line);
        return Ok(episode.report(&violation, &place, &moments));
    }
    Ok(Outcome { steps: moments.len() + 1, finding: None })
}

/// The steps of a script and of its healing, each with the state before and after it.
fn predict(first: &Model, steps: Vec<Step>) -> Result<Vec<Moment>, String> {
    let mut steps = steps.into_iter();
    let mut model = first.clone();
    let mut moments = Vec::new();
    while let Some(step) = steps.next().or_else(|| model.next_repair()) {
        let before = model.clone();
        if !step.is_secret {
            model = model.after(&step).ok_or_else(|| {
                format!("`{}` is impossible here, or has no certain outcome", step.line)
            })?;
        }
        moments.push(Moment { before, step, after: model.clone() });
    }
    Ok(moments)
}

/// A running cluster, and the evidence about it. [`Evidence`] explains the fields.
struct Episode {
    world: World,
    model: Model,
    is_quick: bool,
    rounds: Vec<Round>,
    error: Option<String>,
    undisturbed: BTreeSet<IpAddr>,
    promised: BTreeMap<IpAddr, Duration>,
    connections: Vec<Connection>,
    planned: BTreeMap<IpAddr, String>,
    fresh_kernels: BTreeMap<Host, Facts>,
}

impl Episode {
    fn start(job: &Job, model: &Model, vips: BTreeSet<IpAddr>) -> Self {
        trace("a new cluster starts");
        Self {
            world: World::start(model, vips, &job.binaries),
            model: model.clone(),
            is_quick: job.is_quick,
            rounds: Vec::new(),
            error: None,
            undisturbed: BTreeSet::new(),
            promised: BTreeMap::new(),
            connections: Vec::new(),
            planned: BTreeMap::new(),
            fresh_kernels: BTreeMap::new(),
        }
    }

    fn take_step(&mut self, moment: &Moment) -> Result<(), Violation> {
        let Moment { before, step, after } = moment;
        self.undisturbed = if step.is_secret { before.due() } else { before.undisturbed_by(step) };
        self.prepare_connections(moment);
        self.promised = redundancy::promises(&self.world, moment);
        // The last round stays, because a split brain may have begun in it.
        self.rounds.drain(..self.rounds.len().saturating_sub(1));

        trace(&step.line);
        if !self.promised.is_empty() {
            trace(&format!("  promised: {:?}", self.promised));
        }
        self.error = self.world.perform(step).err().map(|error| error.to_string());
        self.model = after.clone();
        if step.overlaps_next {
            return self.look(&[When::Always]);
        }
        self.settle(&[When::Settled])?;
        self.look(&[When::Always, When::Afterwards])
    }

    /// Opens further connections, and closes those that the step may end.
    fn prepare_connections(&mut self, Moment { before, after, .. }: &Moment) {
        let mut vips = self.undisturbed.clone();
        for model in [before, after] {
            vips.retain(|vip| model.wanted().pool_of(*vip).is_some_and(Pool::keeps_connections));
        }
        for &vip in &vips {
            self.connections.extend((0..CONNECTIONS).map_while(|_| self.world.connect(vip).ok()));
        }
        self.connections.retain(|it| {
            let may_end = !after.nodes().contains(&it.host) || after.hosts[it.host].fails_check;
            vips.contains(&it.vip) && !may_end
        });
    }

    fn finish(&mut self) -> Result<(), Violation> {
        self.connections.clear();
        let plan = self.world.cluster.plan().expect("all commits are valid");
        self.planned =
            plan.vips.into_iter().map(|it| (it.vip, it.owner.unwrap_or_default())).collect();
        self.settle(&[When::Settled, When::Healed])
    }

    /// A power failure of an owner in the healed cluster. Any number will do for `choice`.
    fn death_of_an_owner(&self, choice: usize) -> Moment {
        let owner = self.planned.values().cycle().nth(choice).expect("a VIP is declared");
        let step = Step::parse(&format!("power-off {owner}")).expect("each VIP has an owner");
        let after = self.model.after(&step).expect("all nodes run");
        Moment { before: self.model.clone(), step, after }
    }

    fn read_kernels_at_rest(&mut self) -> Result<BTreeMap<Host, Facts>, Violation> {
        self.finish()?;
        // A VIP that moved during the start lingers on its first owner for a while.
        let mut claims = BTreeSet::new();
        for (vip, owners) in self.rounds.iter().flat_map(|round| &round.replies) {
            claims.extend(owners.iter().map(|host| (vip, host)));
        }
        if claims.len() > self.planned.len() {
            sleep(PATIENCE);
        }
        let nodes = self.model.nodes().into_iter();
        Ok(nodes.map(|host| (host, self.world.on(host, kernel::read).unwrap())).collect())
    }

    /// Waits until the rules of these kinds hold, and continue to hold.
    fn settle(&mut self, kinds: &[When]) -> Result<(), Violation> {
        let needed = if self.model.are_all_running_informed() {
            CALM_LOOKS
        } else if self.model.has_directories {
            NEWCOMER_LOOKS
        } else {
            WARY_LOOKS
        };
        let limit = if kinds.contains(&When::Healed) { HEALING_TIME } else { PATIENCE };
        let began = Instant::now();
        let mut calm_looks = 0;
        while calm_looks < needed {
            sleep(LOOK_INTERVAL);
            let Err(violation) = self.look(&[&[When::Always], kinds].concat()) else {
                calm_looks += 1;
                continue;
            };
            if violation.rule.when == When::Always || began.elapsed() > limit {
                return Err(violation);
            }
            calm_looks = 0;
            if matches!(violation.rule.name, "owners_match_the_plan" | "spread_uses_every_node") {
                // A node that has returned twice would wait minutes for its VIPs.
                self.error = self.world.tell_all("resume").err().map(|error| error.to_string());
            }
            if violation.rule.when == When::Healed {
                // These waits are long, and each look costs CPU time.
                sleep(LOOK_INTERVAL * 3);
            }
        }
        Ok(())
    }

    /// Applies the rules of these kinds once.
    fn look(&mut self, kinds: &[When]) -> Result<(), Violation> {
        for round in self.world.observer.take_rounds() {
            if self.rounds.last().is_none_or(|last| last.replies != round.replies) {
                println!("{:.3}   owners: {:?}", round.at, round.replies);
            }
            self.rounds.push(round);
        }
        let running = self.model.running().into_iter();
        let evidence = Evidence {
            model: &self.model,
            world: &self.world,
            rounds: &self.rounds,
            statuses: running.filter_map(|it| Some((it, self.world.status(it).ok()?))).collect(),
            error: self.error.as_deref(),
            undisturbed: &self.undisturbed,
            promised: &self.promised,
            connections: &self.connections,
            planned: &self.planned,
            fresh_kernels: &self.fresh_kernels,
        };
        for rule in RULES {
            if kinds.contains(&rule.when) && (rule.is_quick || !self.is_quick) {
                let problems = (rule.check)(&evidence);
                if !problems.is_empty() {
                    return Err(Violation { rule, problems });
                }
            }
        }
        Ok(())
    }

    /// Prints each node's status and log, and describes the violation.
    fn report(&self, violation: &Violation, place: &str, past: &[Moment]) -> Outcome {
        for host in HOSTS {
            let status = self.world.cluster.tell(host, &["status"]).unwrap_or_default();
            println!("--- host {host}\n{status}{}", self.world.log(host));
        }
        let rule = violation.rule.name;
        let mut description = format!("{rule} is broken {place}");
        for problem in &violation.problems {
            description += &format!("\n  {problem}");
        }
        let known_fault = known::explain(rule, &violation.problems, past).map(str::to_owned);
        let finding = Finding { rule: rule.to_owned(), description, known_fault };
        Outcome { steps: past.len(), finding: Some(finding) }
    }
}

/// Prints a line with the time, in the form of the daemons' logs.
fn trace(text: &str) {
    println!("{:.3} {text}", jiff::Timestamp::now());
}
