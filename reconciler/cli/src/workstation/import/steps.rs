//! The plan of action after an import: from the written files to the last pool, and the way back.
//!
//! A pool is published just before its move. Published earlier, its VIPs would be free for the
//! nodes whenever the present program fails over, and two hosts could take them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use serde::Serialize;

use super::{helm, kubernetes};
use crate::workstation::plan::Forecast;
use rendezvip_import::draft::{Action, Draft, HostDraft, PoolDraft, Release, URL};
use rendezvip_import::kubernetes::VALUES_FILE;
use rendezvip_import::shell::quoted;
use rendezvip_manifest::diagnostic::printable;
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::phrase::some;

/// The way to the last pool, and what stands against it.
#[derive(Debug, Serialize)]
pub(super) struct Plan {
    /// Addresses that would be worse off than today.
    open: Vec<Open>,
    /// The number of steps, at the start of `steps`, that restore today's behaviour.
    manual: usize,
    /// The steps, in order.
    steps: Vec<Step>,
    /// The steps that return each pool to the present program, the last one first.
    back: Vec<Step>,
    /// The command that installs all pools at once, if the cluster can run without git.
    #[serde(skip)]
    shortcut: Option<String>,
    /// The number of the step that the operator should read, although it blocks nothing.
    #[serde(skip)]
    reading: Option<usize>,
}

/// Addresses without an owner, without a successor, or whose service a hook could not start.
#[derive(Debug, Serialize)]
struct Open {
    addresses: Vec<String>,
    pool: Option<PoolName>,
    /// `owner`, `successor`, `service`, `failback` or `selector`.
    lacks: &'static str,
    reason: String,
}

/// A step: several tasks with one purpose.
#[derive(Debug, Serialize)]
struct Step {
    title: String,
    tasks: Vec<Task>,
}

#[derive(Debug, Serialize)]
struct Task {
    /// The host on which the commands run. Without one, they run in the directory of the manifests.
    node: Option<NodeName>,
    task: String,
    commands: Vec<String>,
}

impl From<&Action> for Task {
    fn from(Action { node, task, commands }: &Action) -> Self {
        Self { node: node.clone(), task: task.clone(), commands: commands.clone() }
    }
}

fn task(task: impl Into<String>, commands: impl IntoIterator<Item = String>) -> Task {
    Task { node: None, task: task.into(), commands: commands.into_iter().collect() }
}

/// Plans the move. `out` is the directory of the manifests, and `is_repository` whether it is a git
/// repository already.
pub(super) fn plan(draft: &Draft, forecast: &Forecast, out: &str, is_repository: bool) -> Plan {
    let mut steps = prepare(draft, out, is_repository);
    let is_from_keepalived =
        !draft.releases.is_empty() && !draft.has_speakers && draft.kubernetes.is_none();
    let mut reading = None;
    if !draft.decisions.is_empty() {
        let tasks = draft.decisions.iter().map(Task::from).collect();
        let place = if draft.helm.is_some() { 0 } else { 1 };
        let title = if is_from_keepalived { "Read and decide" } else { "Decide for your network" };
        steps.insert(place, Step { title: title.to_owned(), tasks });
        reading = is_from_keepalived.then_some(draft.manual_steps.len() + place + 1);
    }
    for (number, release) in (1..).zip(&draft.releases) {
        steps.push(match draft.helm {
            Some(_) => Step::new(&format!("Move {}", names(release)), &helm::take(release, number)),
            None => take(release, draft),
        });
    }
    steps.extend(
        draft
            .end
            .as_ref()
            .map(|end| Step { title: "Clean up".to_owned(), tasks: vec![end.into()] }),
    );
    let mut back = Vec::new();
    if let Some(settings) = &draft.kubernetes
        && !settings.keeps_controller
        && !draft.releases.is_empty()
    {
        let guard = match draft.helm {
            Some(_) => helm::preflight("finish", &[], draft.releases.len()),
            None => "rendezvip preflight finish".to_owned(),
        };
        let actions = kubernetes::take_assignment(settings, &guard);
        steps.push(Step::new("Take over the assignment", &actions));
        back.push(Step::new("Return the assignment", &kubernetes::return_assignment(settings)));
    }
    for (at, release) in draft.releases.iter().enumerate().rev() {
        back.push(match draft.helm {
            Some(_) => {
                Step::new(&format!("Return {}", names(release)), &helm::give_back(release, at + 1))
            }
            None => give_back(release, at == 0, draft),
        });
    }
    if !draft.has_speakers && !back.is_empty() {
        back.push(remove_nodes(draft));
    }
    steps.splice(..0, manual_steps(draft));
    let shortcut = (is_from_keepalived && !draft.has_tie_breaker)
        .then(|| format!("sudo rendezvip init --here --from {}", quoted(out)));
    let manual = draft.manual_steps.len();
    Plan { open: open(draft, forecast), manual, steps, back, shortcut, reading }
}

/// The steps after which the nodes run without pools.
fn prepare(draft: &Draft, out: &str, is_repository: bool) -> Vec<Step> {
    const START: &str = "Start the nodes, still without VIPs";
    if let Some(values) = &draft.helm {
        return vec![Step::new(START, &helm::install(values, out))];
    }
    let mut steps = vec![complete(draft, out), check(draft), publish(draft, is_repository)];
    if draft.kubernetes.is_some() {
        steps.push(Step::new(START, &kubernetes::install()));
    } else {
        steps.extend([install(draft), start(draft)]);
    }
    steps
}

fn manual_steps(draft: &Draft) -> impl Iterator<Item = Step> {
    draft.manual_steps.iter().map(|((title, text), places)| Step {
        title: format!("{title} ({})", some(places, NAMED)),
        tasks: vec![task(text, [])],
    })
}

/// Addresses that no manifest has, pools that only one node can own, and those whose hooks need
/// root or that the importer could not convert.
fn open(draft: &Draft, forecast: &Forecast) -> Vec<Open> {
    let left_out = draft.left_out.iter().map(|(address, reason)| Open {
        addresses: vec![address.clone()],
        pool: None,
        lacks: "owner",
        reason: reason.clone(),
    });
    let mut open: Vec<Open> = left_out.collect();
    let mut without_owner = BTreeSet::new();
    let mut without_successor = BTreeSet::new();
    for (vip, ranked) in forecast.ranking.vips().iter().enumerate() {
        if forecast.placement.owner(vip).is_none() {
            without_owner.insert(&ranked.pool);
        } else if forecast.placement.backups(vip).next().is_none() {
            without_successor.insert(&ranked.pool);
        }
    }
    for (name, pool) in &draft.pools {
        let lacks = if draft.examples || without_owner.contains(name) {
            "owner"
        } else if without_successor.contains(name) {
            "successor"
        } else {
            continue;
        };
        let reason = if draft.examples {
            "the files in nodes/ are examples".to_owned()
        } else {
            alone(draft, pool)
        };
        open.push(Open {
            addresses: pool.addresses.clone(),
            pool: Some(name.clone()),
            lacks,
            reason,
        });
    }
    for (name, commands) in &draft.without_root {
        let Some(pool) = draft.pools.get(name) else { continue };
        let reason = format!(
            "hooks run without root, so they cannot run {}; name root as the command's user, \
             and import again; see docs/install.md",
            some(commands, NAMED)
        );
        open.push(Open {
            addresses: pool.addresses.clone(),
            pool: Some(name.clone()),
            lacks: "service",
            reason,
        });
    }
    for (name, pool) in &draft.pools {
        open.extend(pool.unsolved.iter().map(|unsolved| Open {
            addresses: pool.addresses.clone(),
            pool: Some(name.clone()),
            lacks: unsolved.lacks,
            reason: unsolved.reason.clone(),
        }));
    }
    open
}

/// Why no second node can own a pool.
pub(super) fn alone(draft: &Draft, pool: &PoolDraft) -> String {
    let selected = draft.nodes.iter().filter(|(_, node)| pool.selects(node));
    let selected: Vec<&str> = selected.map(|(name, _)| name.as_str()).collect();
    match (&selected[..], draft.nodes.len()) {
        ([only], 1) => format!(
            "{only} is the only node; import the files of the other hosts too, or add a Node"
        ),
        ([only], _) => format!(
            "the pool's nodeSelector matches {only} alone; give another Node the same label"
        ),
        _ => "no other node may own the pool".to_owned(),
    }
}

/// Replaces the placeholders.
fn complete(draft: &Draft, out: &str) -> Step {
    let mut tasks = vec![task(
        "All commands without a host run in this directory.",
        [format!("cd {}", quoted(out))],
    )];
    if draft.examples {
        let text = "Replace the example nodes: one file in nodes/ and one in hosts/ for each \
                    host, with its name and address.";
        tasks.push(task(text, []));
    } else {
        let missing = draft.nodes.iter().filter(|(_, node)| node.stand_in);
        let commands: Vec<String> = missing
            .map(|(name, _)| {
                format!("sed -i 's/address: .*/address: ADDRESS/' nodes/{name}.yaml   # the address of {name}")
            })
            .collect();
        if !commands.is_empty() {
            tasks.push(task("Enter the addresses that no file has.", commands));
        }
    }
    let moved: Vec<String> =
        hosts(draft).flat_map(|(name, host)| unhide(draft, name, &host)).collect();
    if !moved.is_empty() {
        let text = "The service sees no files in /home, /root, /tmp and /var/tmp. Copy the \
                    scripts of checks and hooks, and enter their new paths.";
        tasks.push(task(text, moved));
    }
    let mut url = format!("sed -i 's|{URL} .*|URL|' hosts/*.yaml");
    if draft.kubernetes.is_some() {
        url += &format!(" {VALUES_FILE}");
    }
    if draft.url.is_none() {
        tasks
            .push(task("Create an empty git repository on your server, and enter its URL.", [url]));
    }
    Step { title: "Replace the placeholders".to_owned(), tasks }
}

/// Commands that copy a host's hidden files, and correct their paths.
fn unhide(draft: &Draft, name: &NodeName, host: &str) -> Vec<String> {
    let Some(config) = draft.hosts.get(name) else { return Vec::new() };
    let mut commands = Vec::new();
    for path in config.hidden_programs() {
        let to = format!("/usr/local/bin/{}", path.rsplit('/').next().unwrap_or_default());
        let copy = format!("cp -p {} {}", quoted(path), quoted(&to));
        commands.push(ssh(host, &quoted(&copy)));
        commands.push(format!("sed -i {} hosts/{name}.*", quoted(&format!("s|{path}|{to}|g"))));
    }
    commands
}

fn check(draft: &Draft) -> Step {
    let mut own = Vec::new();
    // The chart writes the node configuration of pods.
    if draft.kubernetes.is_none() {
        for name in draft.nodes.keys() {
            own.push(format!("rendezvip validate --config hosts/{name}.yaml"));
        }
    }
    let commands = ["rendezvip validate .".to_owned()]
        .into_iter()
        .chain(own)
        .chain(["rendezvip plan .".to_owned()]);
    let text = "No error and no placeholder may be left. `plan` shows the owner and the \
                successors of each VIP.";
    Step { title: "Check the files".to_owned(), tasks: vec![task(text, commands)] }
}

fn publish(draft: &Draft, is_repository: bool) -> Step {
    let remote = format!(
        "git remote add origin {}",
        draft.url.as_deref().map_or_else(|| "URL".to_owned(), quoted)
    );
    let mut commands = Vec::new();
    if !is_repository {
        commands.extend(["git init -b main --object-format=sha1", &remote]);
    }
    commands.extend(["git add cluster.yaml nodes", "git commit -m 'Import the cluster'", PUSH]);
    let commands = commands.into_iter().map(str::to_owned);
    let text = "The pools follow one by one, so that no node takes a VIP that is still in use. \
                hosts/ stays here: a check may hold a password.";
    Step { title: "Push the cluster and its nodes".to_owned(), tasks: vec![task(text, commands)] }
}

/// Where a node is reached: its address, or its name as long as the address is a placeholder.
fn hosts(draft: &Draft) -> impl Iterator<Item = (&NodeName, String)> {
    draft.nodes.iter().map(|(name, node)| match node.address {
        _ if node.stand_in => (name, name.to_string()),
        IpAddr::V4(address) => (name, address.to_string()),
        IpAddr::V6(address) => (name, format!("[{address}]")),
    })
}

fn install(draft: &Draft) -> Step {
    let keys = [
        "(umask 077 && rendezvip keygen > ../gossip.key)",
        "ssh-keygen -t ed25519 -N '' -f ../id_ed25519   # a deploy key: allow ../id_ed25519.pub \
         to write to the repository",
        "ssh-keyscan SERVER > ../known_hosts   # the git server",
    ];
    let chown = "chown rendezvip: /etc/rendezvip/gossip.key /etc/rendezvip/id_ed25519";
    let mut tasks = vec![
        task("Install the package on every host, see docs/install.md.", []),
        task("Create the keys, which do not belong in the repository.", keys.map(str::to_owned)),
        task("Copy the keys and the node configuration to each host.", copy_files(draft)),
        task("The daemon's user owns the keys.", on_each_host(draft, chown)),
    ];
    let units = install_units(draft);
    if !units.is_empty() {
        tasks.push(task("Enable the units that run commands as root. Do not start them.", units));
    }
    Step { title: "Install rendezvip beside the current software".to_owned(), tasks }
}

/// Unlike scp, ssh takes an IPv6 address without brackets.
fn ssh(host: &str, command: &str) -> String {
    format!("ssh root@{} {command}", host.trim_matches(['[', ']']))
}

fn on_each_host(draft: &Draft, command: &str) -> Vec<String> {
    hosts(draft).map(|(_, host)| ssh(&host, command)).collect()
}

fn copy_files(draft: &Draft) -> Vec<String> {
    let mut commands = Vec::new();
    for (name, host) in hosts(draft) {
        let directory = format!("root@{host}:/etc/rendezvip");
        commands.push(format!("scp ../gossip.key ../id_ed25519 ../known_hosts {directory}/"));
        let config = draft.hosts.get(name);
        let mode = if config.is_some_and(HostDraft::has_own_commands) { 640 } else { 644 };
        let mut files = vec![("yaml", "node.yaml", mode)];
        files.extend(config.iter().flat_map(|it| it.scripts()).map(|(hook, _)| (hook, hook, 750)));
        for (ending, file, mode) in files {
            // scp would keep the mode of an existing file, such as the package's example.
            let path = format!("/etc/rendezvip/{file}");
            commands.push(format!("scp hosts/{name}.{ending} {directory}/{file}.new"));
            let install = format!(
                "'chown :rendezvip {path}.new && chmod {mode} {path}.new && mv {path}.new {path}'"
            );
            commands.push(ssh(&host, &install));
        }
    }
    commands
}

fn install_units(draft: &Draft) -> Vec<String> {
    let mut commands = Vec::new();
    for (name, host) in hosts(draft) {
        let Some(own) = draft.hosts.get(name) else { continue };
        for (unit, text) in own.unit_files(&draft.pools) {
            let is_unit = unit.ends_with(".service");
            let directory = if is_unit { "/etc/systemd/system" } else { "/etc/rendezvip" };
            commands.push(format!("scp hosts/{name}.{unit} root@{host}:{directory}/{unit}"));
            if is_unit && text.contains("\n[Install]\n") {
                commands.push(ssh(&host, &format!("systemctl enable {unit}")));
            }
        }
    }
    commands
}

fn start(draft: &Draft) -> Step {
    let mut text = "Repair what `doctor` reports.".to_owned();
    if draft.hosts.values().any(|own| !own.checks.is_empty()) {
        text += " It also runs each check as the service does. A node takes no VIPs while one of \
                 their checks fails.";
    }
    if draft.hosts.values().any(|own| !own.check_units.is_empty()) {
        text += " The checks of --root-checks fail until the node has started.";
    }
    if draft.pools.values().any(|pool| pool.takes_over) {
        text += " A check that passes on the master alone, such as one for the primary of a \
                 database, fails on the others: leave it so.";
    }
    let mut tasks = vec![task(text, on_each_host(draft, "rendezvip doctor"))];
    tasks.push(task("Start the nodes.", on_each_host(draft, "systemctl start rendezvip")));
    tasks.push(task(
        "All nodes must be alive.",
        on_each_host(draft, "rendezvip status").into_iter().take(1),
    ));
    Step { title: "Start the nodes, still without VIPs".to_owned(), tasks }
}

/// Maximum number of pools or addresses that a line names.
const NAMED: usize = 6;

fn pools(names: &[PoolName]) -> String {
    format!("pool{} {}", if names.len() == 1 { "" } else { "s" }, some(names, NAMED))
}

fn names(release: &Release) -> String {
    pools(&release.pools)
}

fn files(release: &Release) -> String {
    release.pools.iter().map(|name| format!("pools/{name}.yaml")).collect::<Vec<_>>().join(" ")
}

const PUSH: &str = "git push origin HEAD:main";
const WAIT: &str = "rendezvip wait --repo . --revision $(git rev-parse HEAD) --timeout 2m";

const STATUS: &str = "rendezvip status --repo . --fetch";

fn take(release: &Release, draft: &Draft) -> Step {
    let names = names(release);
    let guarded = |step: &str, command: &str| match draft.kubernetes {
        Some(_) => kubernetes::guarded(step, &release.pools, command),
        None => command.to_owned(),
    };
    let push = [
        format!("git add {}", files(release)),
        format!("git commit -m 'Add {names}'"),
        guarded("push", PUSH),
        WAIT.to_owned(),
    ];
    let status = || [STATUS.to_owned()];
    let seen = "Each VIP that somebody serves must now be `refused`, with the MAC address that \
                claims it: the nodes wait for it.";
    let switch = "The push moves the addresses: each node silences MetalLB's speaker on its host. \
                  Connections to an address that changes its node are reset.";
    let mut tasks = if draft.has_speakers {
        vec![task(switch, push)]
    } else {
        vec![
            task("Push the manifests. No node takes a VIP that another program answers for.", push),
            task(seen, status()),
        ]
    };
    for action in &release.actions {
        let commands = action.commands.iter().map(|command| guarded("release", command)).collect();
        tasks.push(Task { commands, ..action.into() });
    }
    tasks.push(task("Within 10 s, each VIP is `held` by a node. Continue only then.", status()));
    Step { title: format!("Move {names}"), tasks }
}

fn give_back(release: &Release, is_last: bool, draft: &Draft) -> Step {
    let names = names(release);
    // The nodes refuse a commit that takes away every VIP, unless the Cluster allows it. `spec` is
    // the last key of the file.
    let empty = is_last.then(|| "echo '  allowEmpty: true' >> cluster.yaml".to_owned());
    let push = [
        format!("git rm {}", files(release)),
        format!("git commit -a -m 'Remove {names}'"),
        PUSH.to_owned(),
        WAIT.to_owned(),
    ];
    let remove = empty.into_iter().chain(push);
    let mut tasks: Vec<Task> = release.reverse.iter().map(Task::from).collect();
    if draft.has_speakers {
        tasks.push(task("Remove the pool. Until then, the nodes silence the speakers.", remove));
    } else {
        let text = "Remove the pool first: the other software does not check whether its \
                    addresses are free.";
        tasks.insert(0, task(text, remove));
    }
    Step { title: format!("Return {names}"), tasks }
}

fn remove_nodes(draft: &Draft) -> Step {
    let text = "After the last pool. Without `purge`, a stopped node may keep blocking its VIPs.";
    let command = "'systemctl disable --now rendezvip && rendezvip purge --yes'";
    Step {
        title: "Remove the nodes".to_owned(),
        tasks: vec![task(text, on_each_host(draft, command))],
    }
}

impl Plan {
    /// The plan as text.
    pub(super) fn human(&self) -> String {
        let mut text = String::new();
        if self.open.is_empty() && self.manual == 0 {
            text += "\nReady to migrate: every VIP has an owner and a successor.\n";
        } else if !self.open.is_empty() {
            text += "\nSolve first, or leave these addresses where they are\n";
        }
        let mut alike: BTreeMap<(&str, &str), Vec<&Open>> = BTreeMap::new();
        for open in &self.open {
            alike.entry((open.lacks, &open.reason)).or_default().push(open);
        }
        for ((lacks, reason), all) in alike {
            let addresses: Vec<String> =
                all.iter().flat_map(|open| open.addresses.iter().cloned()).collect();
            let names: Vec<PoolName> = all.iter().filter_map(|open| open.pool.clone()).collect();
            let names =
                if names.is_empty() { String::new() } else { format!(" ({})", pools(&names)) };
            text += &format!(
                "  {}{names}: no {lacks}: {}\n",
                printable(&some(&addresses, NAMED)),
                printable(reason)
            );
        }
        if self.manual > 0 {
            let steps = match self.manual {
                1 => "step 1".to_owned(),
                last => format!("steps 1 to {last}"),
            };
            text += &format!(
                "\nNot ready: the hosts would behave differently. Begin with {steps}, also before `init --here`.\n"
            );
        }
        if let Some(number) = self.reading {
            text += &format!(
                "\nRead step {number} before any host changes. It has what the files do not show, \
                 and blocks nothing.\n"
            );
        }
        if let Some(command) = &self.shortcut {
            text += &format!(
                "\nThe steps below use git, and move one pool at a time. To move all pools at once \
                 without git,\nrun `{}` on one of the hosts (docs/pair-from-keepalived.md).\n",
                printable(command)
            );
        }
        text += "\nNext steps\n";
        for (number, step) in (1..).zip(&self.steps) {
            text += &step.human(&format!("{number}. "));
        }
        if !self.back.is_empty() {
            text += "\nTo roll back at any time, return the pools that have moved, in this order\n";
        }
        for step in &self.back {
            text += &step.human("- ");
        }
        text
    }
}

impl Step {
    fn new(title: &str, actions: &[Action]) -> Self {
        Self { title: title.to_owned(), tasks: actions.iter().map(Task::from).collect() }
    }

    fn human(&self, bullet: &str) -> String {
        let mut text = format!("  {bullet}{}\n", printable(&self.title));
        for Task { node, task, commands } in &self.tasks {
            let node = node.as_ref().map_or_else(String::new, |node| format!("On {node}: "));
            text += &format!("     {node}{}\n", printable(task));
            for command in commands {
                text += &format!("         {}\n", printable(command));
            }
        }
        text
    }
}
