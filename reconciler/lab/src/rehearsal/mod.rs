//! `rendezvip lab DIR` without a terminal, and `import --try`: a user's cluster starts, and each
//! host fails once and returns. The owners on the wire must be those of the plan.

mod demands;
pub mod manifests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use super::interrupts::Interrupts;
use super::namespace::ROOT;
use super::narrator::{Narrator, span};
use super::owners::{self, Owners};
use super::repository::Repository;
use super::simulated::{self, Site};
use super::stalls::Stalls;
use super::testbed::layout::Layout;
use super::testbed::rounds::{self, Event, Outcome};
use super::testbed::{Hosts, Namespaces};
use super::{LabError, kept, wall_time};
use manifests::{FIRST_COMMIT, Input, Manifests};
use rendezvip_manifest::desired::{Desired, Failback};
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::time::Instant;
use rendezvip_types::vip;

/// The time that a round may take beside the waits that the manifests declare. It is long enough
/// for a busy machine.
const ROUND_LIMIT: Duration = Duration::from_secs(90);

/// The owner of each VIP according to `rendezvip plan`, while one host is off, or none.
pub(crate) type Plan = fn(&Desired, Option<&str>) -> BTreeMap<IpAddr, String>;

/// The owners at the start, or after the failure of a host.
pub struct Round<'a> {
    /// The host that is off.
    pub dead: Option<&'a str>,
    /// The host that served each VIP before the failure.
    pub before: &'a Owners,
    /// The host that serves each VIP now.
    pub after: &'a Owners,
    /// The owners according to the plan.
    pub planned: &'a Owners,
    /// The nodes' explanations, if a planned VIP is not served.
    pub notes: BTreeMap<IpAddr, String>,
}

/// Runs the cluster with real daemons, inside the lab's namespaces. True if all went as planned.
pub fn run(
    input: &Input,
    plan: Plan,
    mut narrator: Narrator<'_>,
    watch: &mut dyn FnMut(&Round<'_>),
) -> Result<bool, LabError> {
    let manifests = input.read_again()?;
    let desired = manifests.runnable()?;
    let layout = Layout::of(&desired, &Layout::default());
    narrator.write(&format!(
        "{} The daemons, packets and times are real.\n{}",
        overview(&desired),
        surroundings(&manifests, &layout)
    ))?;
    let repository = input.repository(Path::new(ROOT), &manifests)?;
    repository.replace_at(wall_time(), FIRST_COMMIT, &manifests.listing.files)?;
    let hosts = &mut Namespaces::new(layout, repository.source())?.with_quick_commits();
    let rehearsal = Rehearsal::new(narrator.strict(true), hosts, &repository, &desired, plan, "");
    Rehearsal { stalls: Stalls::watch(), ..rehearsal }.play(watch)
}

/// Like [`run`] on simulated hosts. `real_lab` tells the reader how to get real packets, and
/// `keep` is an empty directory for the repository.
pub fn simulate(
    input: &Input,
    plan: Plan,
    mut narrator: Narrator<'_>,
    real_lab: &str,
    keep: Option<&Path>,
) -> Result<bool, LabError> {
    let manifests = input.read_again()?;
    let desired = manifests.runnable()?;
    let layout = Layout::of(&desired, &Layout::default());
    narrator.write(&format!(
        "A simulated lab. {}\n{}{real_lab}\n{}",
        overview(&desired),
        simulated::SCOPE,
        surroundings(&manifests, &layout)
    ))?;
    let interrupts = Interrupts::hold()?;
    let root = simulated::temporary_directory()?;
    let repository = input.repository(root.path(), &manifests)?;
    let site = &mut Site::new(root.path(), repository.clone(), layout, &interrupts);
    site.replace(FIRST_COMMIT, &manifests.listing.files)?;
    let has_passed = Rehearsal::new(narrator, site, &repository, &desired, plan, " (simulated)")
        .play(&mut |_| ())?;
    if let Some(directory) = keep {
        kept::save(&repository, directory)?;
    }
    Ok(has_passed)
}

fn overview(desired: &Desired) -> String {
    format!(
        "Cluster {} has {}, {} and {}.",
        desired.cluster.name,
        count(desired.nodes.len(), "node"),
        count(desired.pools.len(), "pool"),
        vip::count(desired.vips())
    )
}

/// Lines about everything that the lab adds to the manifests.
pub(crate) fn surroundings(manifests: &Manifests, layout: &Layout) -> String {
    let mut lines = Vec::from_iter(manifests.supplement());
    lines.extend(layout.describe());
    let checks: BTreeSet<&String> =
        layout.hosts.iter().flat_map(|host| host.checks.keys()).collect();
    if !checks.is_empty() {
        lines.push(format!("The lab lets all checks pass: {}.", some(checks, 6)));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

struct Rehearsal<'a, 'n> {
    narrator: Narrator<'n>,
    hosts: &'a mut dyn Hosts,
    repository: &'a Repository,
    desired: &'a Desired,
    plan: Plan,
    /// Follows each time in the report.
    remark: &'static str,
    names: Vec<String>,
    /// The owners after the previous event.
    owners: Owners,
    /// The VIPs that had another owner than the plan after the previous event.
    off_plan: BTreeSet<IpAddr>,
    stalls: Stalls,
    /// Whether the report has said that the machine is busy.
    is_busy: bool,
}

impl<'a, 'n> Rehearsal<'a, 'n> {
    fn new(
        narrator: Narrator<'n>,
        hosts: &'a mut dyn Hosts,
        repository: &'a Repository,
        desired: &'a Desired,
        plan: Plan,
        remark: &'static str,
    ) -> Self {
        let names = desired.nodes.keys().map(ToString::to_string).collect();
        Self {
            narrator,
            hosts,
            repository,
            desired,
            plan,
            remark,
            names,
            owners: Owners::new(),
            off_plan: BTreeSet::new(),
            stalls: Stalls::default(),
            is_busy: false,
        }
    }

    fn play(mut self, watch: &mut dyn FnMut(&Round<'_>)) -> Result<bool, LabError> {
        self.narrator.open("The nodes start")?;
        let reserved = self.hosts.layout().reserved_vip();
        self.narrator.check("the hosts can serve each VIP", reserved.map_or(Ok(()), Err))?;
        self.round(Event::Start, watch)?;
        for host in &self.names.clone() {
            // Later rounds would only repeat the finding.
            if self.narrator.broken() > 0 {
                break;
            }
            self.narrator.open(&format!("{host} loses power"))?;
            self.round(Event::Failure(host), watch)?;
            self.round(Event::Return(host), &mut |_| ())?;
        }
        self.narrator.end(self.repository, &self.stalls.all())
    }

    /// Plays an event, reports it, and checks its promises.
    fn round(
        &mut self,
        event: Event<'_>,
        watch: &mut dyn FnMut(&Round<'_>),
    ) -> Result<(), LabError> {
        if self.narrator.broken() > 0 {
            return Ok(());
        }
        let planned = (self.plan)(self.desired, event.dead());
        let desired = self.desired;
        let limit = ROUND_LIMIT + declared_waits(desired);
        let is_expected = |owners: &Owners| *owners == allow_for_history(desired, &planned, owners);
        let outcome = rounds::play(self.hosts, &self.names, event, limit, &is_expected)?;
        if !self.is_busy
            && let Some(evidence) = self.stalls.evidence()
        {
            self.is_busy = true;
            self.narrator.line(&format!("({evidence}. The nodes take that for faults.)"))?;
        }
        let after = &outcome.owners;
        let is_as_expected = is_expected(after);
        let notes =
            if is_as_expected { BTreeMap::new() } else { rounds::notes(self.hosts, &self.names) };
        let comparison = self.compare(&planned, &outcome, &notes);
        watch(&Round { dead: event.dead(), before: &self.owners, after, planned: &planned, notes });
        self.tell(event, &planned, &outcome)?;

        let demands = demands::check(desired, event.dead(), &planned);
        self.narrator.check("the plan follows the manifests", demands)?;
        self.narrator.check("each VIP is served as planned", comparison)?;
        if self.is_busy {
            self.narrator.allow_for_stalls(Instant::ZERO..self.hosts.now());
        }
        let split_brains = &outcome.observations.split_brains;
        let result = if split_brains.is_empty() { Ok(()) } else { Err(some(split_brains, 3)) };
        self.narrator.check("no VIP has two owners at once", result)?;
        self.owners = outcome.owners;
        // Without a quorum, no node may write the owners.
        let is_whole = self.owners.len() == self.desired.vips();
        if is_whole || event.dead().is_none() { self.check_status() } else { Ok(()) }
    }

    /// The error names the first VIP that is not as planned, with the nodes' own explanation.
    fn compare(
        &self,
        planned: &Owners,
        outcome: &Outcome,
        notes: &BTreeMap<IpAddr, String>,
    ) -> Result<(), String> {
        let expected = allow_for_history(self.desired, planned, &outcome.owners);
        if let Err(mut difference) = owners::compare(&outcome.owners, &expected) {
            let mut wrong = expected.iter().filter(|(vip, it)| outcome.owners.get(vip) != Some(it));
            // On a busy machine, the nodes' explanation is about a link that has no fault.
            if let Some(note) = wrong.next().and_then(|(vip, _)| notes.get(vip))
                && !self.is_busy
            {
                difference += &format!(": {}", printable(note));
            }
            return Err(difference);
        }
        if outcome.has_settled { Ok(()) } else { Err("a node did not join".to_owned()) }
    }

    fn tell(
        &mut self,
        event: Event<'_>,
        planned: &Owners,
        outcome: &Outcome,
    ) -> Result<(), LabError> {
        let owners = &outcome.owners;
        let is_off_plan = |vip: &&IpAddr| owners.get(vip) != planned.get(vip);
        let off_plan = owners.keys().chain(planned.keys()).filter(is_off_plan).copied().collect();
        let earlier = std::mem::replace(&mut self.off_plan, off_plan);
        let newly_off_plan: Vec<IpAddr> = self.off_plan.difference(&earlier).copied().collect();
        let is_as_planned = outcome.has_settled && newly_off_plan.is_empty();
        let verdict = if is_as_planned { ", as planned" } else { "" };
        if let Event::Start = event {
            for host in &self.names {
                let own = owners.iter().filter(|(_, owner)| *owner == host).map(|(vip, _)| vip);
                let own = some(own, 6);
                let own = if own.is_empty() { "no VIP" } else { &own };
                self.narrator.line(&format!("{host} serves {own}."))?;
            }
        } else {
            let cause = if event.dead().is_some() { "" } else { "The host boots: " };
            let mut before = self.owners.clone();
            before.retain(|vip, _| owners.contains_key(vip));
            let moves = owners::moves(&before, owners);
            let noticed = self.noticed(outcome);
            self.narrator.line(&format!("{cause}{moves}{verdict}. {noticed}"))?;
        }
        if outcome.has_settled && !newly_off_plan.is_empty() {
            self.narrator.line(&format!(
                "The plan has another owner for {}, but there is no automatic failback.",
                some(newly_off_plan, 3)
            ))?;
        }
        for (name, pool) in &self.desired.pools {
            if let Some(reason) = demands::reason_to_stop(self.desired, pool, event.dead())
                && !matches!(event, Event::Return(_))
            {
                self.narrator.line(&format!("Pool {name} stops by design: {reason}."))?;
            }
        }
        Ok(())
    }

    /// A sentence about the outages of the VIPs that were served before the event.
    fn noticed(&self, outcome: &Outcome) -> String {
        let lost = self.owners.keys().filter(|vip| !outcome.owners.contains_key(vip)).count();
        let outages = outcome.observations.outages.iter();
        let longest = outages
            .filter(|(vip, _)| self.owners.contains_key(vip) && outcome.owners.contains_key(vip))
            .map(|(_, outage)| *outage)
            .max();
        match (lost, longest) {
            (0, None) if self.owners.len() < outcome.owners.len() => {
                "Clients reach the stopped VIPs again.".to_owned()
            }
            (0, None) => "The client saw no outage.".to_owned(),
            (0, Some(longest)) => {
                format!("The client's longest outage was {}{}.", span(longest), self.remark)
            }
            (lost, _) => format!("New clients cannot reach {}.", vip::count(lost)),
        }
    }

    /// Waits until the status branch names the owners on the wire.
    fn check_status(&mut self) -> Result<(), LabError> {
        if self.narrator.broken() > 0 {
            return Ok(());
        }
        let start = self.hosts.now();
        let result = loop {
            let result = owners::current_status(self.repository, &self.hosts.served());
            if result.is_ok() || self.hosts.now().since(start) > ROUND_LIMIT {
                break result.map(drop);
            }
            self.hosts.wait(Duration::from_millis(200))?;
        };
        self.narrator.check("the status in git names the owners", result)?;
        // The wait belongs to no event, but two owners would count at any time.
        let split_brains = self.hosts.take_observations().split_brains;
        if split_brains.is_empty() {
            return Ok(());
        }
        self.narrator.check("no VIP has two owners at once", Err(some(split_brains, 3)))
    }
}

/// The planned owners, except that any owner will do for a pool without an automatic failback. The
/// plan does not know the order in which the hosts have started.
fn allow_for_history(desired: &Desired, planned: &Owners, found: &Owners) -> Owners {
    let mut expected = planned.clone();
    for pool in desired.pools.values().filter(|it| it.effective_failback() == Failback::Manual) {
        for vip in pool.addresses.iter().map(|vip| vip.address()) {
            if let (Some(expected), Some(found)) = (expected.get_mut(&vip), found.get(&vip)) {
                expected.clone_from(found);
            }
        }
    }
    expected
}

/// The longest time for which the manifests let a move wait.
fn declared_waits(desired: &Desired) -> Duration {
    let finish = desired.pools.values().map(|pool| pool.finish).max().unwrap_or_default();
    desired.longest_patience() + finish + desired.cluster.failover.heartbeat * 20
}
