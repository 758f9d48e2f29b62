//! Predicts from the operations alone which commit a cluster must run, and which VIPs it must
//! serve. No report of a node enters the model, so a node cannot excuse itself.
//!
//! Where the manual allows several outcomes, the model either promises nothing, or refuses the
//! operation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::manifests::{Manifests, Pool, QUICK_FAILBACK};
use crate::script::{Action, Edit, HOSTS, Host, Operation, Script, Shape, Step};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) enum Daemon {
    Running,
    #[default]
    Stopped,
    PoweredOff,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct HostState {
    pub daemon: Daemon,
    pub is_drained: bool,
    pub fails_check: bool,
    pub has_earlier_release: bool,
    /// An edit that only this host has, and that must not run.
    pub draft: Option<Manifests>,
    /// The host may not have the commit that the cluster must run.
    missed_commit: bool,
    /// The host may not know of a hold, of an undo, or of their end.
    missed_order: bool,
    /// The commits that the host has certainly run, as indexes of [`Model::commits`].
    ran: BTreeSet<usize>,
}

/// A step, with the state before and after it.
pub(crate) struct Moment {
    pub before: Model,
    pub step: Step,
    pub after: Model,
}

#[derive(Debug, Clone)]
pub(crate) struct Model {
    /// The branch, oldest commit first.
    pub commits: Vec<Manifests>,
    /// The index of the commit that must run: the newest one, except during a hold or an undo.
    wanted: usize,
    pub hosts: BTreeMap<Host, HostState>,
    /// The host that reaches the clients and the forge, but no peer.
    pub isolated: Option<Host>,
    /// A commit reaches only the directories of the running hosts, and no host fetches.
    pub has_directories: bool,
    pub is_forge_up: bool,
    pub is_held: bool,
    pub is_undone: bool,
    /// An operator has run `hold` or `undo` in this episode.
    pub had_order: bool,
    /// The last step left one node of a healthy pair, which must win the tie.
    wins_tie: bool,
    /// A verdict has followed the last step.
    pub is_settled: bool,
    /// The last step left only a stale node, so these VIPs may be silent only with `RolledBack`.
    pub due_unless_rolled_back: BTreeSet<IpAddr>,
}

impl Model {
    /// The state before the first step of a script.
    pub(crate) fn new(script: &Script) -> Result<Self, String> {
        let mut model = Self {
            commits: vec![Manifests::new(script.shape)],
            wanted: 0,
            hosts: HOSTS.map(|host| (host, HostState::default())).into(),
            isolated: None,
            has_directories: script.shape == Shape::DirectoryPair,
            is_forge_up: true,
            is_held: false,
            is_undone: false,
            had_order: false,
            wins_tie: false,
            is_settled: true,
            due_unless_rolled_back: BTreeSet::new(),
        };
        for step in &script.setup {
            let error = format!("`given {}` is neither a valid edit nor a downgrade", step.line);
            match &step.operation {
                Operation::Commit(edit) => {
                    model.commits[0] = model.tip().edited(edit).ok_or(error)?
                }
                Operation::On(host, Action::Downgrade) => {
                    model.host(host).has_earlier_release = true
                }
                _ => return Err(error),
            }
        }
        for host in model.nodes() {
            model.host(host).daemon = Daemon::Running;
        }
        model.catch_up();
        Ok(model)
    }

    pub(crate) fn tip(&self) -> &Manifests {
        self.commits.last().expect("there is a first commit")
    }

    fn before_tip(&self) -> Option<&Manifests> {
        self.commits.iter().nth_back(1)
    }

    pub(crate) fn wanted(&self) -> &Manifests {
        &self.commits[self.wanted]
    }

    pub(crate) fn nodes(&self) -> Vec<Host> {
        self.wanted().nodes.keys().copied().collect()
    }

    pub(crate) fn running(&self) -> Vec<Host> {
        HOSTS.into_iter().filter(|host| self.hosts[host].daemon == Daemon::Running).collect()
    }

    fn connected(&self) -> Vec<Host> {
        self.running().into_iter().filter(|host| self.isolated != Some(host)).collect()
    }

    /// The nodes that reach each other, and know which commit must run.
    pub(crate) fn informed(&self) -> Vec<Host> {
        let mut hosts = self.connected();
        hosts.retain(|host| !self.hosts[host].missed_commit && !self.hosts[host].missed_order);
        hosts
    }

    pub(crate) fn are_all_running_informed(&self) -> bool {
        self.informed() == self.running()
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.informed() == self.nodes()
    }

    pub(crate) fn has_quorum(&self) -> bool {
        self.informed().len() * 2 > self.nodes().len()
    }

    /// Whether commits and orders take effect.
    pub(crate) fn follows_git(&self) -> bool {
        self.has_quorum() || (self.wanted().is_available_pair() && !self.informed().is_empty())
    }

    pub(crate) fn is_eligible(&self, host: Host, pool: &Pool) -> bool {
        let state = &self.hosts[host];
        let is_unhealthy =
            pool.is_broken() || (state.fails_check && pool.says("health", "[ready]"));
        self.wanted().may_own(host, pool) && !state.is_drained && !is_unhealthy
    }

    /// The VIPs that must be served.
    pub(crate) fn due(&self) -> BTreeSet<IpAddr> {
        let informed = self.informed();
        // A quorum that needs a stale node may run that node's commit.
        let has_stale_voter = informed != self.connected();
        let mut due = BTreeSet::new();
        for pool in self.wanted().pools.values() {
            let may_serve =
                self.follows_git() || self.wins_tie || (pool.is_available() && !has_stale_voter);
            if may_serve && informed.iter().any(|host| self.is_eligible(host, pool)) {
                due.extend(&pool.vips);
            }
        }
        due
    }

    /// Whether a pair that never needed a quorum runs, and only its commit is uncertain.
    fn is_stale_available_pair(&self) -> bool {
        self.commits.iter().all(Manifests::is_available_pair)
            && self.informed().is_empty()
            && !self.running().is_empty()
            && self.isolated.is_none()
            && !self.had_order
    }

    /// The VIPs that a stale pair must serve, whichever node serves and whichever commit it runs.
    pub(crate) fn due_with_any_commit(&self) -> BTreeSet<IpAddr> {
        if !self.is_stale_available_pair() {
            return BTreeSet::new();
        }
        let mut due = self.wanted().vips();
        for commit in &self.commits {
            for host in self.running() {
                let can_serve = |pool: &Pool| {
                    commit.may_own(host, pool)
                        && self.is_eligible(host, pool)
                        && !pool.has("suspend")
                };
                due.retain(|vip| commit.pool_of(*vip).is_some_and(can_serve));
            }
        }
        due
    }

    /// Whether a pool of a healed cluster can do without any one node.
    pub(crate) fn is_redundant(&self, pool: &Pool) -> bool {
        let owners = self.nodes().into_iter().filter(|host| self.is_eligible(host, pool)).count();
        owners > 1 && (pool.is_available() || self.nodes().len() > 2 || self.is_armed_pair())
    }

    /// The VIPs whose clients must not notice this step.
    pub(crate) fn undisturbed_by(&self, step: &Step) -> BTreeSet<IpAddr> {
        if !self.is_settled || self.isolated.is_some() || step.operation.is_disruptive() {
            return BTreeSet::new();
        }
        let mut first_half = step.clone();
        if let Operation::On(_, action @ (Action::Restart | Action::Upgrade | Action::Downgrade)) =
            &mut first_half.operation
        {
            *action = Action::Stop;
        }
        self.after(&first_half).map(|next| &self.due() & &next.due()).unwrap_or_default()
    }

    /// The state after a step. None if the step is impossible, or has no certain outcome.
    pub(crate) fn after(&self, step: &Step) -> Option<Self> {
        let mut next = self.clone();
        match &step.operation {
            Operation::Commit(_) if self.is_undone => return None,
            Operation::Commit(edit) => next.commit(self.tip().edited(edit)?)?,
            Operation::Draft(host, edit) => next.draft(host, edit)?,
            Operation::Revert => next.commit(self.before_tip()?.clone())?,
            Operation::ForgeDown => switch(&mut next.is_forge_up, false)?,
            Operation::ForgeUp => switch(&mut next.is_forge_up, true)?,
            Operation::On(host, action) => next.act(host, *action)?,
        }
        // A node that has missed an order follows git, unless a peer can tell it of the order.
        let is_order_missed = next.nodes().iter().any(|host| next.hosts[host].missed_order);
        require(!is_order_missed || (next.follows_git() && next.isolated.is_none()))?;

        next.due_unless_rolled_back.clear();
        if self.is_settled && self.isolated.is_none() && next.is_stale_available_pair() {
            next.due_unless_rolled_back = self.due();
        }
        next.wins_tie = self.is_armed_pair() && self.is_settled && next.running().len() == 1;
        next.is_settled = !step.overlaps_next;
        if next.is_settled {
            next.catch_up();
        }
        Some(next)
    }

    /// Whether either node of a pair could win the tie.
    pub(crate) fn is_armed_pair(&self) -> bool {
        let is_git_pair = self.wanted().git_breaks_ties && self.nodes().len() == 2;
        is_git_pair && self.is_complete() && self.is_forge_up
    }

    fn host(&mut self, host: Host) -> &mut HostState {
        self.hosts.get_mut(host).expect("every host has a state")
    }

    fn draft(&mut self, host: Host, edit: &Edit) -> Option<()> {
        require(self.has_directories && self.is_settled && self.is_complete())?;
        require(self.nodes().contains(&host) && self.hosts.values().all(|it| it.draft.is_none()))?;
        self.host(host).draft = Some(self.tip().edited(edit)?);
        Some(())
    }

    fn copy_files(&mut self, host: Host) {
        self.host(host).draft = None;
        self.host(host).missed_commit = false;
    }

    fn commit(&mut self, manifests: Manifests) -> Option<()> {
        require(self.is_forge_up && self.follows_git())?;
        if self.has_directories {
            for host in self.running() {
                // An edit would wait for a peer that has only just died, and a draft waits already.
                require(self.is_settled && self.hosts[host].draft.as_ref() != Some(&manifests))?;
                self.copy_files(host);
            }
        }
        let removes_node = self.nodes().iter().any(|host| !manifests.nodes.contains_key(host));
        if manifests.differs_in_quorum(self.tip()) {
            require(self.is_complete() && self.is_settled && !self.is_held)?;
            for host in HOSTS {
                if manifests.nodes.contains_key(host) {
                    self.host(host).daemon = Daemon::Running;
                } else {
                    self.host(host).daemon = Daemon::Stopped;
                    self.host(host).is_drained = false;
                }
            }
        }
        self.commits.push(manifests);
        if self.is_undone {
            self.is_undone = false;
            self.give_order()?;
        }
        if !self.is_held {
            self.want(self.commits.len() - 1);
        }
        // Otherwise the commit may wait for a successor, and the removed node stays a member.
        require(!removes_node || self.can_serve_all_pools())
    }

    fn can_serve_all_pools(&self) -> bool {
        let nodes = self.nodes();
        let has_owner = |pool| nodes.iter().any(|host| self.is_eligible(host, pool));
        self.wanted().pools.values().all(has_owner)
    }

    fn want(&mut self, commit: usize) {
        let informed = self.informed();
        self.wanted = commit;
        for host in self.nodes() {
            self.host(host).missed_commit = !informed.contains(&host);
        }
    }

    fn give_order(&mut self) -> Option<()> {
        require(self.is_settled && self.follows_git() && self.are_all_running_informed())?;
        self.had_order = true;
        for host in self.nodes() {
            let state = self.host(host);
            state.missed_order = state.daemon != Daemon::Running;
        }
        Some(())
    }

    fn act(&mut self, host: Host, action: Action) -> Option<()> {
        let needed = match action {
            Action::Start => Daemon::Stopped,
            Action::Boot | Action::Reinstall | Action::Restore => Daemon::PoweredOff,
            _ => Daemon::Running,
        };
        require(self.nodes().contains(&host) && self.hosts[host].daemon == needed)?;
        match action {
            Action::Hold => {
                require(!self.is_undone)?;
                switch(&mut self.is_held, true)?;
                self.give_order()?;
            }
            Action::Pass => {
                require(self.is_forge_up && (self.is_held || self.is_undone))?;
                self.give_order()?;
                self.is_held = false;
                self.is_undone = false;
                self.want(self.commits.len() - 1);
            }
            Action::Undo => self.undo(host)?,
            Action::Drain => switch(&mut self.host(host).is_drained, true)?,
            Action::Resume => switch(&mut self.host(host).is_drained, false)?,
            Action::Stop | Action::Kill => self.host(host).daemon = Daemon::Stopped,
            Action::PowerOff => self.host(host).daemon = Daemon::PoweredOff,
            Action::Start | Action::Boot | Action::Restart => self.start(host),
            Action::Reinstall | Action::Restore => {
                require(self.has_directories && self.follows_git())?;
                self.host(host).draft = None;
                self.host(host).missed_commit = self.commits[0] != *self.wanted();
                self.start(host);
            }
            Action::CopyFiles => {
                let state = &self.hosts[host];
                require(self.has_directories && self.is_settled)?;
                require(state.missed_commit || state.draft.is_some())?;
                self.copy_files(host);
            }
            Action::Upgrade | Action::Downgrade => {
                switch(&mut self.host(host).has_earlier_release, action == Action::Downgrade)?;
                self.start(host);
            }
            Action::Isolate => require(self.isolated.replace(host).is_none())?,
            Action::Rejoin => require(self.isolated.take() == Some(host))?,
            Action::FailCheck => switch(&mut self.host(host).fails_check, true)?,
            Action::PassCheck => switch(&mut self.host(host).fails_check, false)?,
            // The end of a pause would end the partition too.
            Action::Pause(_) => require(self.isolated.is_none())?,
            Action::Flap(_) | Action::FlushRuleset => {}
            Action::ClosePort | Action::HideFromObserver | Action::LeaveAddress => return None,
        }
        Some(())
    }

    fn start(&mut self, host: Host) {
        // A stale node may have had to take over meanwhile. The cluster then runs its commit,
        // unless it needs no quorum.
        self.host(host).daemon = Daemon::Stopped;
        let has_stale_peer = self.connected().iter().any(|peer| self.hosts[peer].missed_commit);
        let returns_to_latest = self.commits.iter().all(Manifests::is_available_pair);
        if has_stale_peer && !self.follows_git() && !returns_to_latest {
            for node in self.nodes() {
                self.host(node).missed_commit = true;
            }
        }
        self.host(host).daemon = Daemon::Running;
        self.host(host).is_drained = false;
    }

    fn undo(&mut self, host: Host) -> Option<()> {
        require(!self.is_held && !self.is_undone)?;
        let previous = self.wanted.checked_sub(1)?;
        require(self.hosts[host].ran.is_superset(&[previous, self.wanted].into()))?;
        self.give_order()?;
        if self.has_just_reverted_harm() {
            return Some(());
        }
        let earlier = &self.commits[previous];
        let has_effect = earlier.load()?.digest != self.tip().load()?.digest;
        require(has_effect && self.is_tip_new() && !earlier.differs_in_quorum(self.tip()))?;
        self.is_undone = true;
        self.want(previous);
        Some(())
    }

    /// Whether the newest commit reverts one that broke a pool. An undo must then change nothing.
    pub(crate) fn has_just_reverted_harm(&self) -> bool {
        let [.., good, bad, tip] = &self.commits[..] else { return false };
        good == tip
            && bad.pools.values().any(Pool::is_broken)
            && !tip.pools.values().any(Pool::is_broken)
    }

    /// Whether the newest commit is the first with some VIP or field, and so cannot be a revert.
    fn is_tip_new(&self) -> bool {
        let earlier = &self.commits[..self.commits.len() - 1];
        let pools: Vec<&Pool> = earlier.iter().flat_map(|it| it.pools.values()).collect();
        self.tip().pools.values().any(|pool| {
            pool.vips.iter().any(|vip| pools.iter().all(|it| !it.vips.contains(vip)))
                || pool.fields.keys().any(|field| pools.iter().all(|it| !it.has(field)))
        })
    }

    /// Nodes learn of orders from their peers, and fetch commits from the forge.
    fn catch_up(&mut self) {
        let mut next = self.clone();
        for host in self.connected() {
            if (self.is_forge_up && !self.has_directories) || !self.hosts[host].missed_commit {
                let state = next.host(host);
                state.missed_commit = false;
                state.missed_order = false;
                state.ran.insert(self.wanted);
            }
        }
        // A node need not save a commit that it has only fetched.
        if next.follows_git() {
            *self = next;
        }
    }

    /// The next step towards a healthy cluster whose owners do not depend on its past.
    pub(crate) fn next_repair(&self) -> Option<Step> {
        let mut lines = vec!["forge-up".to_owned()];
        for verb in ["boot", "start", "rejoin", "pass-check", "resume", "upgrade", "copy-files"] {
            lines.extend(HOSTS.map(|host| format!("{verb} {host}")));
        }
        if self.is_undone {
            lines.push("revert".to_owned());
        }
        lines.extend(HOSTS.map(|host| format!("pass {host}")));
        for (name, pool) in &self.tip().pools {
            if pool.is_broken() {
                lines.push(format!("unset {name} health"));
            }
            lines.push(format!("unset {name} suspend"));
            lines.push(format!("set {name} failback {QUICK_FAILBACK}"));
        }
        lines.iter().map(|line| Step::parse(line).unwrap()).find(|step| self.after(step).is_some())
    }
}

fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

/// Sets a flag. None if it has this value already.
fn switch(flag: &mut bool, value: bool) -> Option<()> {
    require(std::mem::replace(flag, value) != value)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_pair_still_owes_its_vips() {
        let script = Script::parse(include_str!("scripts/stale_peer_takes_over.txt")).unwrap();
        let mut model = Model::new(&script).unwrap();
        for step in &script.steps {
            model = model.after(step).unwrap();
        }
        assert_eq!(model.due(), model.tip().vips());
        let stop = Step::parse(&format!("stop {}", model.informed()[0])).unwrap();
        model = model.after(&stop).unwrap();
        assert_eq!(model.due_with_any_commit(), model.commits[0].vips());
        assert_eq!(model.due_unless_rolled_back, model.tip().vips());
    }

    #[test]
    fn removal_needs_a_successor() {
        let script = Script::parse("cluster trio\ndrain a\ncordon b\n").unwrap();
        let removal = Step::parse("remove-node c").unwrap();
        let mut model = Model::new(&script).unwrap();
        for step in &script.steps {
            assert!(model.after(&removal).is_some());
            model = model.after(step).unwrap();
        }
        assert!(model.after(&removal).is_none());
    }
}
