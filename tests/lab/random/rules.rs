//! The rules of the verdict. To add one, write its function, list it in [`RULES`], and plant a
//! fault for it in `planted.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::repository::{MAIN, STATUS};
use rendezvip_source::rollout::Order;
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::snapshot::{MemberState, Snapshot};
use rendezvip_types::note::{Grade, Reason};

use crate::kernel::{self, Facts};
use crate::manifests::Pool;
use crate::model::Model;
use crate::observer::{INTERVAL, Round};
use crate::redundancy;
use crate::script::{HOSTS, Host};
use crate::tcp::Connection;
use crate::world::World;

/// When a rule must hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// At every look. The first violation ends the episode.
    Always,
    /// After each step, once the cluster has had time to react.
    Settled,
    /// After each step, at one look when the `Settled` rules hold.
    Afterwards,
    /// At the end, once the healed cluster has had time to react.
    Healed,
}

pub(crate) struct Rule {
    pub name: &'static str,
    pub when: When,
    /// The quick tier leaves out rules that measure time or have to wait long.
    pub is_quick: bool,
    pub check: fn(&Evidence<'_>) -> Vec<Problem>,
}

macro_rules! rule {
    ($check:ident, $when:ident, quick: $is_quick:literal) => {
        Rule { name: stringify!($check), when: When::$when, is_quick: $is_quick, check: $check }
    };
}

/// The verdict names the first broken rule, so causes come before their effects.
pub(crate) const RULES: &[Rule] = &[
    rule!(no_split_brain, Always, quick: true),
    rule!(daemons_run, Always, quick: true),
    rule!(commands_succeed, Always, quick: true),
    rule!(redundant_vips_fail_over, Always, quick: false),
    rule!(no_outage_is_green, Always, quick: false),
    rule!(declared_vips_are_served, Settled, quick: true),
    rule!(only_rightful_owners_answer, Settled, quick: true),
    rule!(nodes_run_the_wanted_commit, Settled, quick: true),
    rule!(nodes_find_each_other, Settled, quick: true),
    rule!(orders_reach_every_disk, Settled, quick: true),
    rule!(status_matches_the_wire, Settled, quick: true),
    rule!(clients_can_connect, Settled, quick: true),
    rule!(served_vips_never_stop, Afterwards, quick: false),
    rule!(connections_survive, Afterwards, quick: true),
    rule!(owners_match_the_plan, Healed, quick: true),
    rule!(spread_uses_every_node, Healed, quick: true),
    rule!(branch_matches_the_wire, Healed, quick: false),
    rule!(nodes_are_ready, Healed, quick: true),
    rule!(kernels_match_a_fresh_cluster, Healed, quick: false),
    rule!(pools_are_redundant, Healed, quick: true),
];

/// Everything that a rule may look at.
pub(crate) struct Evidence<'a> {
    pub model: &'a Model,
    pub world: &'a World,
    /// The observer's rounds since the last verdict.
    pub rounds: &'a [Round],
    /// The status of each running node that replied.
    pub statuses: BTreeMap<Host, Snapshot>,
    /// The error of the last step's command.
    pub error: Option<&'a str>,
    /// The VIPs whose clients must not have noticed the last step.
    pub undisturbed: &'a BTreeSet<IpAddr>,
    /// The VIPs that had `Redundant=True` before the last step killed a node, each with the time in
    /// which it must be served again.
    pub promised: &'a BTreeMap<IpAddr, Duration>,
    /// The connections that must still work.
    pub connections: &'a [Connection],
    /// The owners by `rendezvip plan`, once the cluster is healed.
    pub planned: &'a BTreeMap<IpAddr, String>,
    /// The kernels of a cluster that began with the episode's last commit.
    pub fresh_kernels: &'a BTreeMap<Host, Facts>,
}

impl Evidence<'_> {
    /// The hosts that answer for a VIP now.
    fn owners(&self, vip: IpAddr) -> Vec<Host> {
        self.rounds.last().map(|round| round.owners(vip)).unwrap_or_default()
    }

    fn informed_statuses(&self) -> impl Iterator<Item = (Host, &Snapshot)> {
        self.model.informed().into_iter().filter_map(|host| Some((host, self.statuses.get(host)?)))
    }
}

/// One violation of a rule.
#[derive(Debug)]
pub(crate) struct Problem {
    pub host: Option<Host>,
    pub vip: Option<IpAddr>,
    pub text: String,
}

fn problem(
    host: impl Into<Option<Host>>,
    vip: impl Into<Option<IpAddr>>,
    text: impl ToString,
) -> Problem {
    Problem { host: host.into(), vip: vip.into(), text: text.to_string() }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(host) = self.host {
            write!(f, "host {host}: ")?;
        }
        if let Some(vip) = self.vip {
            write!(f, "{vip}: ")?;
        }
        f.write_str(&self.text)
    }
}

/// A handover can fall between the requests of one round, so only two rounds in a row count.
fn no_split_brain(seen: &Evidence<'_>) -> Vec<Problem> {
    for pair in seen.rounds.windows(2) {
        for (&vip, owners) in pair[0].replies.iter().filter(|(_, owners)| owners.len() > 1) {
            let mut pools = seen.model.commits.iter().filter_map(|commit| commit.pool_of(vip));
            if pair[1].replies.get(&vip) == Some(owners) && !pools.any(Pool::is_available) {
                return vec![problem(None, vip, format!("{owners:?} answered at the same time"))];
            }
        }
    }
    Vec::new()
}

fn daemons_run(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for host in HOSTS {
        if seen.world.log(host).contains("panicked at") {
            problems.push(problem(host, None, "the log has a panic"));
        }
        if seen.model.running().contains(&host) && !seen.statuses.contains_key(host) {
            problems.push(problem(host, None, "the daemon reports no status"));
        }
    }
    problems
}

fn commands_succeed(seen: &Evidence<'_>) -> Vec<Problem> {
    seen.error.iter().map(|error| problem(None, None, error)).collect()
}

fn redundant_vips_fail_over(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (&vip, &limit) in seen.promised {
        let silent = seen.rounds.iter().filter(|it| !it.was_late && !it.replies.contains_key(&vip));
        if INTERVAL * silent.count() as u32 > limit {
            problems.push(problem(None, vip, format!("no host answered for over {limit:?}")));
        }
    }
    problems
}

/// A node's own list says which VIPs it wants, and since when it has believed in their owners.
fn no_outage_is_green(seen: &Evidence<'_>) -> Vec<Problem> {
    /// Longer than a failover together with the patience for a paused owner.
    const DETECTION: Duration = Duration::from_secs(8);
    let mut problems = Vec::new();
    for (&host, status) in &seen.statuses {
        let Some(assessment) = status.assessment.as_ref().filter(|it| it.grade == Grade::Ok) else {
            continue;
        };
        for row in status.vips.iter() {
            let vip = row.vip.address();
            let silent = seen.rounds.iter().rev().take_while(|it| !it.replies.contains_key(&vip));
            let silence = INTERVAL * silent.filter(|round| !round.was_late).count() as u32;
            // The status is newer than the last round, so an outage may just have ended.
            let age = status.at.as_millis().saturating_sub(row.since.as_millis());
            if silence.min(Duration::from_millis(age)) > DETECTION {
                let text = format!("says `{}` after {silence:?} of silence", assessment.headline);
                problems.push(problem(host, vip, text));
            }
        }
    }
    problems
}

fn declared_vips_are_served(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut due = seen.model.due();
    due.extend(seen.promised.keys());
    due.extend(seen.model.due_with_any_commit());
    if !seen.statuses.values().any(shows_rollback) {
        due.extend(&seen.model.due_unless_rolled_back);
    }
    let silent = due.into_iter().filter(|vip| seen.owners(*vip).is_empty());
    silent.map(|vip| problem(None, vip, "no host answers")).collect()
}

fn shows_rollback(status: &Snapshot) -> bool {
    let mut notes = status.members.iter().flat_map(|it| it.note.iter().chain(&it.more_notes));
    notes.any(|note| note.reason == Reason::RolledBack)
        || status.conditions.iter().any(|it| it.reason == "RolledBack")
}

fn only_rightful_owners_answer(seen: &Evidence<'_>) -> Vec<Problem> {
    let Some(round) = seen.rounds.last() else { return Vec::new() };
    let mut problems = Vec::new();
    for (&vip, owners) in &round.replies {
        if owners.iter().filter(|host| seen.model.isolated != Some(host)).count() > 1 {
            problems.push(problem(None, vip, format!("{owners:?} answer and reach each other")));
        }
        for &host in owners {
            if let Some(reason) = objection_to_owner(seen.model, host, vip) {
                problems.push(problem(host, vip, format!("answers although {reason}")));
            }
        }
    }
    problems
}

fn objection_to_owner(model: &Model, host: Host, vip: IpAddr) -> Option<&'static str> {
    if !model.running().contains(&host) {
        return Some("its daemon does not run");
    }
    if !model.follows_git() {
        return None;
    }
    let pool = model.wanted().pool_of(vip);
    if model.isolated == Some(host) && pool.is_some_and(|pool| !pool.is_available()) {
        return Some("it has no quorum");
    }
    if !model.are_all_running_informed() {
        return None;
    }
    let Some(pool) = pool else { return Some("the VIP is not declared") };
    if pool.is_broken() && pool.says("ifAllFail", "release") {
        return Some("the pool's check fails");
    }
    let must_hand_over = model.due().contains(&vip) && !pool.has("suspend");
    (must_hand_over && !model.is_eligible(host, pool)).then_some("it is not eligible")
}

fn nodes_run_the_wanted_commit(seen: &Evidence<'_>) -> Vec<Problem> {
    if !seen.model.follows_git() {
        return Vec::new();
    }
    let wanted = seen.model.wanted().load().expect("all commits are valid");
    let mut problems = Vec::new();
    for (host, status) in seen.informed_statuses() {
        let own = status.members.iter().find(|member| member.node == status.node);
        // A node may load a draft, as long as that does not run.
        let has_draft = seen.model.hosts[host].draft.is_some();
        if !has_draft && own.and_then(|member| member.digest) != Some(wanted.digest) {
            problems.push(problem(host, None, "has loaded other manifests"));
        } else if seen.model.has_quorum() && !status.runs(&wanted) {
            problems.push(problem(host, None, "runs other manifests"));
        }
    }
    problems
}

fn nodes_find_each_other(seen: &Evidence<'_>) -> Vec<Problem> {
    if !seen.model.has_quorum() {
        return Vec::new();
    }
    let mut problems = Vec::new();
    for (host, status) in seen.informed_statuses() {
        for peer in seen.model.informed() {
            let member = status.members.iter().find(|member| member.node.as_str() == peer);
            let is_alive = member.is_some_and(|member| member.state == MemberState::Alive);
            let mut voters = status.view.iter().flat_map(|view| &view.voters);
            if !is_alive || !voters.any(|voter| voter.as_str() == peer) {
                problems.push(problem(host, None, format!("does not list {peer} as a live voter")));
            }
        }
    }
    problems
}

fn orders_reach_every_disk(seen: &Evidence<'_>) -> Vec<Problem> {
    if !seen.model.had_order {
        return Vec::new();
    }
    let must_hold = seen.model.is_held || seen.model.is_undone;
    let mut problems = Vec::new();
    for host in seen.model.informed() {
        let order = seen.world.saved_order(host);
        if matches!(order, Some(Order::Hold(_) | Order::Undo(_))) != must_hold {
            problems.push(problem(host, None, format!("has saved the order {order:?}")));
        }
    }
    problems
}

fn status_matches_the_wire(seen: &Evidence<'_>) -> Vec<Problem> {
    if !seen.model.has_quorum() {
        return Vec::new();
    }
    let mut problems = Vec::new();
    for vip in seen.model.wanted().vips() {
        let mut owners = seen.owners(vip);
        owners.retain(|host| seen.model.isolated != Some(host));
        for (host, status) in seen.informed_statuses() {
            let row = status.vips.iter().find(|row| row.vip.address() == vip);
            let reported = row.and_then(|row| row.actual.as_ref()).map(|node| node.as_str());
            if reported.as_slice() != owners {
                problems.push(problem(host, vip, format!("reports {reported:?}, not {owners:?}")));
            }
        }
    }
    problems
}

fn clients_can_connect(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for vip in seen.model.due() {
        let pool = seen.model.wanted().pool_of(vip).expect("a due VIP is declared");
        // Clients may follow the other side of a split, even after that side has stopped.
        let is_split = pool.is_available() && seen.model.isolated.is_some();
        if is_split || !pool.accepts_connections() {
            continue;
        }
        match seen.world.connect(vip) {
            Err(error) => problems.push(problem(None, vip, error)),
            Ok(Connection { host, .. }) => {
                let is_spread = seen.model.wanted().spread_pool_of(vip).is_some();
                if !is_spread && !seen.owners(vip).contains(&host) {
                    problems.push(problem(host, vip, "serves new clients, and is not the owner"));
                }
            }
        }
    }
    problems
}

fn served_vips_never_stop(seen: &Evidence<'_>) -> Vec<Problem> {
    /// Shorter than a failover.
    const MAX_SILENCE: Duration = Duration::from_millis(700);
    /// In a handover, the former owner serves its clients while nobody answers ARP. A new client
    /// sends its last request after this time. The new owner can need a second on a busy machine.
    const MAX_HANDOVER: Duration = Duration::from_secs(2);
    let mut problems = Vec::new();
    for &vip in seen.undisturbed {
        let mut last_owners = None;
        let mut silence = Duration::ZERO;
        for round in seen.rounds {
            let owners = round.replies.get(&vip);
            if owners.is_some() {
                let limit = if owners == last_owners { MAX_SILENCE } else { MAX_HANDOVER };
                if silence > limit {
                    problems.push(problem(None, vip, format!("no host answered for {silence:?}")));
                }
                last_owners = owners;
                silence = Duration::ZERO;
            } else if !round.was_late {
                silence += INTERVAL;
            }
        }
    }
    problems
}

fn connections_survive(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    for connection @ &Connection { host, vip, .. } in seen.connections {
        // Each hanging connection takes a timeout, so one for each host and VIP has to do.
        if !problems.contains_key(&(host, vip))
            && let Err(error) = connection.exchange()
        {
            problems.insert((host, vip), problem(host, vip, error));
        }
    }
    problems.into_values().collect()
}

fn owners_match_the_plan(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (&vip, planned) in seen.planned {
        let owners = seen.owners(vip);
        if owners != [planned.as_str()] {
            problems.push(problem(None, vip, format!("is on {owners:?}, not on {planned}")));
        }
    }
    problems
}

fn spread_uses_every_node(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (host, status) in seen.informed_statuses() {
        let shares = serde_json::json!(status.shares);
        for (name, pool) in &seen.model.wanted().pools {
            let must_serve = pool.has("spread") && seen.model.is_eligible(host, pool);
            if must_serve && shares[name][host].is_null() {
                problems.push(problem(host, None, format!("serves no clients of {name}")));
            }
        }
    }
    problems
}

fn branch_matches_the_wire(seen: &Evidence<'_>) -> Vec<Problem> {
    if seen.model.has_directories {
        return Vec::new();
    }
    let mut reported = BTreeSet::new();
    for (path, content) in seen.world.cluster.repository.files(STATUS) {
        let Some(file) = path.strip_prefix("status/pools/") else { continue };
        let document: serde_yaml::Value = serde_yaml::from_slice(&content).unwrap_or_default();
        for row in document["status"]["vips"].as_sequence().into_iter().flatten() {
            let [vip, owner] = ["vip", "actual"].map(|key| row[key].as_str().unwrap_or_default());
            reported.insert(format!("{file}: {vip} on {owner}"));
        }
    }
    let mut actual = BTreeSet::new();
    for (name, pool) in &seen.model.wanted().pools {
        for &vip in &pool.vips {
            actual.insert(format!("{name}.yaml: {vip} on {}", seen.owners(vip).join(" and ")));
        }
    }
    if reported == actual {
        return Vec::new();
    }
    vec![problem(None, None, format!("the status branch has {reported:?}, not {actual:?}"))]
}

fn nodes_are_ready(seen: &Evidence<'_>) -> Vec<Problem> {
    let tip = seen.world.cluster.repository.tip(MAIN).map(|commit| commit.to_string());
    let mut problems = Vec::new();
    for (host, status) in seen.informed_statuses() {
        let ready = status.conditions.iter().find(|it| it.kind == ConditionType::Ready);
        if ready.is_none_or(|ready| ready.status != Truth::True) {
            problems.push(problem(host, None, format!("is not ready: {ready:?}")));
        }
        if !seen.model.has_directories
            && status.revision.as_ref().map(|revision| revision.hex()) != tip
        {
            problems.push(problem(host, None, "does not report the newest commit"));
        }
    }
    problems
}

fn kernels_match_a_fresh_cluster(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (&host, fresh) in seen.fresh_kernels {
        let facts = match seen.world.on(host, kernel::read) {
            Ok(facts) => facts,
            Err(error) => return vec![problem(host, None, error)],
        };
        for fact in facts.symmetric_difference(fresh) {
            let verb = if fresh.contains(fact) { "lacks" } else { "still has" };
            problems.push(problem(host, fact.address, format!("{verb} {}", fact.text)));
        }
    }
    problems
}

/// Without this rule, a status that never promises a failover would pass.
fn pools_are_redundant(seen: &Evidence<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (host, status) in seen.informed_statuses() {
        for (name, pool) in &seen.model.wanted().pools {
            if redundancy::is_shown(status, name) != seen.model.is_redundant(pool) {
                let text = format!("is wrong about {name}: {:?}", status.redundant);
                problems.push(problem(host, None, text));
            }
        }
    }
    problems
}
