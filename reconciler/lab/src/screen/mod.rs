//! The live page of `rendezvip lab`: a cluster with a key for each fault. The page shows the nodes,
//! the owner and the last silence of each VIP, the nodes' own verdict, and their commits.

mod follower;
mod page;
mod terminal;
mod verdict;

use std::path::Path;
use std::time::Duration;

use git2::Oid;

use super::narrator::span;
use super::owners::{self, Owners};
use super::rehearsal::manifests::Input;
use super::rehearsal::{self, Plan};
use super::repository::STATUS;
use super::stalls::Stalls;
use super::testbed::layout::Layout;
use super::testbed::{Hosts, Namespaces};
use super::{LabError, Step, now};
use follower::{Change, Follower};
use page::{Health, NodeRow, Page, VipRow};
use rendezvip_manifest::desired::Desired;
use rendezvip_types::phrase::{count, some};
use rendezvip_types::time::Instant;
use terminal::Terminal;
use verdict::Verdict;

/// Shows the cursor again and returns to the shell's screen.
pub const LEAVE: &str = "\x1b[?25h\x1b[?1049l";

/// The time between two looks at the user's directory, and for two owners.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);

/// The cluster on the live page, and its surroundings.
pub struct Live<'a> {
    /// The source of the manifests.
    pub input: &'a Input,
    /// The owners while all is well.
    pub plan: Plan,
    /// The directory for the lab's repository. Other terminals can read one outside the lab's own.
    pub root: &'a Path,
    /// Quotes a text for a shell.
    pub quote: fn(&str) -> String,
    /// The path of this binary outside the lab.
    pub program: &'a str,
}

/// Shows a cluster live until `q`, and then its log. Stdin and stdout must be a terminal.
pub fn show_cluster(live: &Live<'_>) -> Result<(), LabError> {
    let terminal = Terminal::open().step(|| "set the terminal up".to_owned())?;
    let mut screen = Screen::begin(live)?;
    screen.run()?;
    drop(terminal);
    screen.await_status();
    let repository = &screen.follower.repository;
    match screen.status_before_change {
        Some(before) => print!("{}", repository.review_since(before)),
        None => print!("{}", repository.review_newest()),
    }
    Ok(())
}

struct Screen<'a> {
    live: &'a Live<'a>,
    follower: Follower<'a>,
    hosts: Namespaces,
    verdict: Verdict,
    page: Page,
    shows_help: bool,
    began: Instant,
    planned: Owners,
    /// The latest owner of each VIP.
    owners: Owners,
    /// The newest status commit on the page.
    status_tip: Option<Oid>,
    /// The status commit before the user's last action, if that changed the manifests.
    status_before_change: Option<Oid>,
    /// The stalls of this machine, until the page has called it busy.
    stalls: Option<Stalls>,
}

impl<'a> Screen<'a> {
    fn begin(live: &'a Live<'a>) -> Result<Self, LabError> {
        let follower = Follower::new(live.input, live.root)?;
        let desired = follower.manifests.runnable()?;
        let mut screen = Self {
            live,
            hosts: Namespaces::new(Layout::default(), follower.repository.source())?
                .with_quick_commits(),
            follower,
            verdict: Verdict::default(),
            page: Page::default(),
            shows_help: false,
            began: now(),
            planned: Owners::new(),
            owners: Owners::new(),
            status_tip: None,
            status_before_change: None,
            stalls: Some(Stalls::watch()),
        };
        screen.prepare_for(&desired)?;
        "The nodes are starting.".clone_into(&mut screen.page.verdict);
        if let Some(supplement) = screen.follower.manifests.supplement() {
            screen.event(supplement);
        }
        if let Input::Directory(path, _) = live.input {
            screen.event(format!("Save or commit a change in {}.", path.display()));
        }
        Ok(screen)
    }

    fn run(&mut self) -> Result<(), LabError> {
        let mut looked = now();
        loop {
            self.update_vips();
            self.update_nodes();
            self.update_log();
            if now().since(looked) > LOOK_INTERVAL {
                self.report_split_brains(looked);
                looked = now();
                if let Some(evidence) = self.stalls.as_ref().and_then(Stalls::evidence) {
                    self.stalls = None;
                    self.event(format!("{evidence}. The nodes take that for faults."));
                }
                if let Some(change) = self.follower.look() {
                    let applied = self.apply(change);
                    self.report(applied);
                }
            }
            let (rows, columns) = terminal::size();
            let lines = if self.shows_help {
                // The terminal wraps a long command, which can then still be copied.
                page::fit(&self.help(columns), rows, usize::MAX)
            } else {
                self.page.lines(rows, columns)
            };
            terminal::draw(&lines).step(|| "draw the page".to_owned())?;
            match terminal::key().step(|| "read a key".to_owned())? {
                Some(b'q') => return Ok(()),
                Some(_) if self.shows_help => self.shows_help = false,
                Some(key) => {
                    let pressed = self.press(key);
                    self.report(pressed);
                }
                None => {}
            }
        }
    }

    fn event(&mut self, text: impl Into<String>) {
        self.page.event(now().since(self.began), text);
    }

    /// Shows a failed action as an event. The lab continues.
    fn report(&mut self, result: Result<(), LabError>) {
        if let Err(error) = result {
            self.event(error.to_string().lines().next().unwrap_or_default());
        }
    }

    // The page.

    fn update_vips(&mut self) {
        let claimed = self.hosts.claimed();
        let silent = self.hosts.silent();
        let before = self.owners.clone();
        for (vip, owner) in claimed.iter().filter(|(vip, _)| !silent.contains(vip)) {
            // The time before a VIP's first owner is no outage.
            if self.owners.insert(*vip, owner.clone()).is_none() {
                self.hosts.reset_outage(*vip);
            }
        }
        if self.owners != before {
            self.event(owners::moves(&before, &self.owners));
        }
        let mut outages = self.hosts.outages();
        outages.retain(|vip, _| self.owners.contains_key(vip));
        let rows = self.hosts.layout().vips().map(|vip| VipRow {
            vip,
            owner: claimed.get(&vip).cloned(),
            planned: self.planned.get(&vip).cloned(),
            silence: outages.get(&vip).copied().unwrap_or_default(),
            is_silent: silent.contains(&vip),
        });
        self.page.vips = rows.collect();
    }

    fn update_nodes(&mut self) {
        for index in 0..self.page.nodes.len() {
            let node = &mut self.page.nodes[index];
            node.failing_checks = self.hosts.failing_checks(&node.name);
            if node.health.runs()
                && let Some(status) =
                    self.hosts.machine(&node.name).ok().and_then(|it| it.exit_status())
            {
                node.health = Health::Killed;
                let text = format!("{}: the daemon exited: {status}", node.name);
                self.event(text);
            }
        }
        let Some(host) = self.running_node() else {
            return "No node runs.".clone_into(&mut self.page.verdict);
        };
        if let Some(verdict) = self.verdict.poll(&mut self.hosts, &host) {
            self.page.verdict = verdict;
        }
    }

    fn update_log(&mut self) {
        let repository = &self.follower.repository;
        let tip = repository.tip(STATUS);
        if tip != self.status_tip
            && let Ok(log) = repository.fetch_status().and_then(|()| repository.status_log())
        {
            self.status_tip = tip;
            let line = |(id, subject): &(Oid, String)| {
                format!("{:.7} {}", id.to_string(), subject.trim_end_matches(" [skip ci]"))
            };
            self.page.commits = log.iter().map(line).collect();
        }
    }

    fn report_split_brains(&mut self, since: Instant) {
        // The judge needs the claims before an overlap too.
        for case in self.hosts.split_brains(since.before(LOOK_INTERVAL)) {
            self.event(format!("TWO OWNERS of {case}"));
        }
    }

    /// The page that `?` shows.
    fn help(&self, columns: usize) -> Vec<String> {
        let Live { quote, program, .. } = self.live;
        let repository = &self.follower.repository;
        let clone = quote(&repository.cluster_directory().to_string_lossy());
        let program = quote(program);
        let vip = self.page.vips.first().map_or("VIP".to_owned(), |row| row.vip.to_string());
        let mut lines = vec![
            "While the lab runs, another terminal of this user can read its status branch:"
                .to_owned(),
            String::new(),
            format!("  cd {clone}"),
            format!("  {program} status --repo ."),
            format!("  {program} why {vip} --repo ."),
            format!("  {program} diff --repo ."),
            format!("  git log --patch main..origin/{STATUS} -- status/pools"),
            String::new(),
        ];
        let text = "The lab's nodes commit each event at once: they have `commitInterval: 1s`.\n"
            .to_owned()
            + &rehearsal::surroundings(&self.follower.manifests, self.hosts.layout());
        lines.extend(text.lines().flat_map(|line| rendezvip_types::columns::wrap(line, columns)));
        lines.extend([String::new(), "Press a key to return.".to_owned()]);
        lines
    }

    /// A node whose daemon runs. One with a VIP comes first, because it certainly is a member.
    fn running_node(&self) -> Option<String> {
        let running = self.page.nodes.iter().filter(|node| node.health.runs());
        let is_owner = |name| self.page.vips.iter().any(|row| row.owner.as_ref() == Some(name));
        running.map(|node| &node.name).min_by_key(|name| !is_owner(*name)).cloned()
    }

    // Changes of the manifests.

    fn apply(&mut self, change: Change) -> Result<(), LabError> {
        let (subject, desired) = match change {
            Change::Commit { subject, desired } => (subject, desired),
            Change::AlreadySaved(subject) => {
                self.event(format!("Your commit \"{subject}\" has the files that the lab has."));
                return self.push(&subject);
            }
            Change::Skipped(reason) => {
                self.event(format!("The lab skips this change: {reason}"));
                return Ok(());
            }
        };
        self.hosts.reset_outages();
        self.event(format!("A commit in the lab's repository: {subject}"));
        match &desired {
            Ok(desired) => self.prepare_for(desired)?,
            Err(problem) => self.event(format!("Invalid: {problem}")),
        }
        self.status_before_change = self.follower.repository.tip(STATUS);
        self.push(&subject)
    }

    fn push(&mut self, subject: &str) -> Result<(), LabError> {
        self.follower.commit(subject)?;
        let Some(host) = self.running_node() else { return Ok(()) };
        // As a webhook would. A daemon that is starting takes no command, but fetches anyway.
        let _ = self.hosts.ask(&host, &["reconcile"]);
        Ok(())
    }

    /// Provides the hosts and networks for a desired state, as an operator does before the commit.
    fn prepare_for(&mut self, desired: &Desired) -> Result<(), LabError> {
        let layout = Layout::of(desired, self.hosts.layout());
        let names: Vec<String> = layout.hosts.iter().map(|host| host.name.clone()).collect();
        self.page.title = format!(
            "rendezvip lab: {}, and a client that probes each VIP every {}",
            count(names.len(), "node"),
            span(layout.probe_interval())
        );
        self.owners.retain(|vip, _| layout.lans.iter().any(|lan| lan.vips.contains(vip)));
        let known = self.hosts.layout().describe();
        for assumption in layout.describe().into_iter().filter(|it| !known.contains(it)) {
            self.event(assumption);
        }
        let restarted = self.hosts.change(layout)?;
        if !restarted.is_empty() {
            self.event(format!(
                "This change needs another node configuration, so the lab has restarted {}, one at a time.",
                some(restarted, 3)
            ));
        }
        self.planned = (self.live.plan)(desired, None);
        self.page.nodes.retain(|node| names.contains(&node.name));
        for name in names {
            if !self.page.nodes.iter().any(|node| node.name == name) {
                self.page.nodes.push(NodeRow {
                    name: name.clone(),
                    health: Health::Up,
                    failing_checks: 0,
                });
                self.hosts.boot(&name)?;
            }
        }
        self.page.chosen = self.page.chosen.min(self.page.nodes.len() - 1);
        Ok(())
    }

    // Keys.

    fn press(&mut self, key: u8) -> Result<(), LabError> {
        let nodes = self.page.nodes.len();
        match key {
            b'1'..=b'9' if usize::from(key - b'1') < nodes => {
                self.page.chosen = usize::from(key - b'1');
            }
            b'\t' => self.page.chosen = (self.page.chosen + 1) % nodes,
            b'?' => self.shows_help = true,
            b'p' => {
                let change = self.follower.toggle_extra_pool();
                self.apply(change)?;
            }
            b'k' | b'h' | b'c' | b'o' | b'd' | b'f' | b'r' => {
                let NodeRow { name, health, .. } = self.page.nodes[self.page.chosen].clone();
                if key != b'r' && !health.runs() {
                    return Ok(());
                }
                // Before the action: a command returns only after clients have noticed it.
                self.hosts.reset_outages();
                self.status_before_change = None;
                let (health, event) = match key {
                    b'r' => (Health::Up, self.recover(&name, health)?.to_owned()),
                    b'f' => (health, self.fail_check(&name)?),
                    _ => {
                        self.strike(key, &name).map(|(health, event)| (health, event.to_owned()))?
                    }
                };
                self.page.nodes[self.page.chosen].health = health;
                self.event(format!("{name}: {event}"));
            }
            _ => {}
        }
        Ok(())
    }

    /// Injects the fault of a key, and returns it in words.
    fn strike(&mut self, key: u8, name: &str) -> Result<(Health, &'static str), LabError> {
        let step = || format!("signal the processes of {name}");
        Ok(match key {
            b'k' => {
                self.hosts.machine(name)?.kill_daemon().step(step)?;
                (Health::Killed, "kill -9 of the daemon")
            }
            b'h' => {
                self.hosts.machine(name)?.namespace.stop_all().step(step)?;
                (Health::Hung, "SIGSTOP to all processes")
            }
            b'c' => {
                self.hosts.set_cables(name, false)?;
                (Health::Cut, "cable unplugged")
            }
            b'o' => {
                self.hosts.power_off(name)?;
                (Health::Off, "power off")
            }
            _ => {
                self.hosts.ask(name, &["drain"])?;
                (Health::Drained, "rendezvip drain")
            }
        })
    }

    fn fail_check(&mut self, name: &str) -> Result<String, LabError> {
        Ok(match self.hosts.fail_check(name)? {
            Some(check) => format!("the check {check} fails"),
            None => "no check is left to fail; a pool's `health` declares them".to_owned(),
        })
    }

    /// Ends a node's fault, and returns the remedy in words.
    fn recover(&mut self, name: &str, health: Health) -> Result<&'static str, LabError> {
        let had_failing_checks = self.hosts.failing_checks(name) > 0;
        self.hosts.pass_checks(name)?;
        Ok(match health {
            Health::Killed => {
                self.hosts.machine(name)?.start_daemon()?;
                "daemon started"
            }
            Health::Hung => {
                let continued = self.hosts.machine(name)?.namespace.continue_all();
                continued.step(|| format!("continue {name}"))?;
                "SIGCONT to all processes"
            }
            Health::Cut => {
                self.hosts.set_cables(name, true)?;
                "cable plugged in"
            }
            Health::Off => {
                self.hosts.boot(name)?;
                "power on"
            }
            Health::Up if had_failing_checks => "its checks pass again",
            Health::Up | Health::Drained => {
                self.hosts.ask(name, &["resume"])?;
                "rendezvip resume"
            }
        })
    }

    /// Waits for the nodes to commit the last event, and says so.
    fn await_status(&self) {
        /// A node writes a move in progress after 10 s.
        const LIMIT: Duration = Duration::from_secs(20);
        let check = || owners::current_status(&self.follower.repository, &self.hosts.claimed());
        if check().is_ok() {
            return;
        }
        println!("Waiting up to {} for the nodes to commit the last event ...", span(LIMIT));
        let start = now();
        while let Err(difference) = check() {
            if now().since(start) > LIMIT {
                return println!("The status in git is not up to date: {difference}");
            }
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}
