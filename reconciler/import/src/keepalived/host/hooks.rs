//! The programs that keepalived runs on a new master or backup. Those of root become systemd
//! units, and the others hooks of the node configuration.
//!
//! A hook runs once for all VIPs that move together, with these VIPs as arguments. So each command
//! first looks for a VIP of its instance. A single instance is no exception, because a later commit
//! may add a pool.

use std::collections::{BTreeMap, BTreeSet};

use super::Host;
use crate::draft::{Action, Draft, joined};
use crate::keepalived::command;
use crate::keepalived::directives::INSTANCE;
use crate::keepalived::interfaces::Interfaces;
use crate::keepalived::notes::{differs, lost, needs_step, note_hidden};
use crate::keepalived::syntax::Statement;
use crate::shell::{is_program, quoted, without_arguments};
use rendezvip_types::name::{NodeName, PoolName};
use rendezvip_types::vip::Vip;

/// A command, and the instances that it belongs to.
#[derive(Debug, Clone)]
pub(crate) struct Call {
    /// Whether the command runs when the host gets the VIPs, or else when it loses them.
    is_start: bool,
    command: String,
    /// Whether a systemd unit runs the command. A command for which the file names another user
    /// than root stays a hook, so that it gains no privileges.
    is_of_root: bool,
    instances: BTreeSet<String>,
    /// `notify` gets the type and the name of its block, the new state and the priority.
    block: Option<(&'static str, String)>,
    /// The command's statement in the keepalived configuration.
    statement: Statement,
    /// How the imported command differs from the original.
    how: String,
}

/// A script that keepalived calls for FAULT or STOP, where a node runs the backup script.
#[derive(Debug)]
pub(crate) struct FaultScript {
    pub statement: Statement,
    pub instances: BTreeSet<String>,
    /// The explanation for the operator.
    pub difference: &'static str,
}

/// The notes on a command of root, and on that of another user.
const IN_A_UNIT: &str = "runs as root, from a systemd unit in hosts/ that follows the pool";
const IN_A_HOOK: &str = "runs from `hooks` in the node configuration, as the daemon's user";

/// keepalived prefers this user to root if it exists, which no file tells.
const DEFAULT_USER: &str = "; if the host has the user keepalived_script, add that as `User=`";

/// The user that `global_defs` names for all scripts.
pub(crate) fn script_user(statements: &[Statement]) -> Option<String> {
    let globals = statements.iter().filter(|it| it.keyword() == "global_defs");
    let named = globals.flat_map(|it| &it.block).rfind(|it| it.keyword() == "script_user")?;
    named.word(1).map(str::to_owned)
}

impl Call {
    fn has_same_effect(&self, other: &Self) -> bool {
        self.is_start == other.is_start
            && self.command == other.command
            && self.is_of_root == other.is_of_root
            && self.block == other.block
            && self.sets_backup_state() == other.sets_backup_state()
    }

    /// Whether keepalived runs the command each time it enters the state BACKUP, as at its start.
    fn sets_backup_state(&self) -> bool {
        !self.is_start && ["notify", "notify_backup"].contains(&self.statement.keyword())
    }

    /// The command with the arguments that keepalived passes to a `notify` script.
    fn with_arguments(&self, host: &Host) -> String {
        let Some((kind, name)) = &self.block else { return self.command.clone() };
        let state = if self.is_start { "MASTER" } else { "BACKUP" };
        let members = host.instances.iter().filter(|it| self.instances.contains(&it.name));
        let priority = members.map(|instance| instance.priority).max().unwrap_or(0);
        format!("{} {kind} {} {state} {priority}", self.command, quoted(name))
    }

    /// The `notify*` directive, if it runs the command when this instance gets or loses its VIPs.
    pub(crate) fn directive(&self, instance: &str, is_start: bool) -> Option<&Statement> {
        let is_notify = self.statement.keyword().starts_with("notify");
        (self.is_start == is_start && is_notify && self.instances.contains(instance))
            .then_some(&self.statement)
    }

    /// The command, if a `notify*` directive runs it on the new master of this instance.
    pub(crate) fn on_new_master(&self, instance: &str) -> Option<&str> {
        self.directive(instance, true).map(|_| self.command.as_str())
    }
}

/// Whether a command controls conntrackd, whose package ships the script `primary-backup.sh`.
pub(crate) fn calls_conntrackd(command: &str) -> bool {
    command.contains("conntrackd") || command.contains("primary-backup.sh")
}

/// The block that a `notify*` belongs to.
pub(crate) struct Block<'a> {
    /// `vrrp_instance` or `vrrp_sync_group`.
    pub within: &'static str,
    /// The block's name.
    pub name: &'a str,
    /// The block's instances.
    pub instances: BTreeSet<String>,
}

/// Programs that do nothing without root. The service has no way to get it, so `sudo` fails as
/// well.
const OF_ROOT: [&str; 12] = [
    "systemctl",
    "service",
    "rc-service",
    "initctl",
    "sudo",
    "su",
    "runuser",
    "mount",
    "umount",
    "docker",
    "conntrackd",
    "drbdadm",
];

/// Does a command of this text need root?
fn needs_root(text: &str) -> bool {
    let mut is_start = true;
    text.split_whitespace().any(|word| {
        let program =
            word.trim_start_matches(['(', '`', '!']).rsplit('/').next().unwrap_or_default();
        let found = is_start && OF_ROOT.contains(&program.trim_end_matches([';', ')']));
        is_start = word.ends_with(';') || ["&&", "||", "|", "&", "!", "("].contains(&word);
        found
    })
}

/// Whether keepalived runs this directive with the state FAULT when a reload removes its instance.
pub(crate) fn is_farewell(statement: &Statement) -> bool {
    ["notify", "notify_fault"].contains(&statement.keyword())
}

/// Reads the `notify*` directives of a block.
pub(crate) fn notify(
    block: &Block<'_>,
    statements: &[&Statement],
    host: &mut Host,
    draft: &mut Draft,
) {
    /// In order of preference. `notify_backup` runs when another node takes over.
    const RELEASED: [&str; 4] = ["notify_backup", "notify_fault", "notify_stop", "notify_deleted"];
    // `notify_deleted` alone changes only what other scripts are told.
    let with_command =
        |name: &&str| statements.iter().find(|it| it.keyword() == *name && it.words.len() > 1);
    let released = RELEASED.iter().find_map(with_command);
    for (at, statement) in statements.iter().enumerate() {
        if let Some(first) = statements[..at].iter().find(|it| it.keyword() == statement.keyword())
        {
            let why = format!(
                "keepalived ignores it, as line {} has a `{}` already",
                first.place.line,
                first.keyword()
            );
            lost(statement, &why, draft);
            continue;
        }
        let command = statement.word(1).unwrap_or_default();
        let user = statement.word(2).or(host.script_user.as_deref());
        let is_of_root = user.is_none_or(|user| user == "root");
        let runs = match user {
            None => format!("{IN_A_UNIT}{DEFAULT_USER}"),
            Some("root") => IN_A_UNIT.to_owned(),
            Some(_) => IN_A_HOOK.to_owned(),
        };
        if !command.is_empty() {
            require_review(statement, statements, user, draft);
            if let Some(difference) = missing_states(statement, statements) {
                let instances = block.instances.clone();
                let statement = (*statement).clone();
                host.fault_scripts.push(FaultScript { statement, instances, difference });
            }
        }
        let (starts, how): (&[bool], String) = match statement.keyword() {
            "notify_master" => (
                &[true],
                format!("{runs}; it runs once more when the node takes over from keepalived"),
            ),
            "notify" => (
                &[true, false],
                format!("{runs}; its state is MASTER or BACKUP, never FAULT or STOP"),
            ),
            keyword if released.is_some_and(|it| it.keyword() == keyword) => (
                &[false],
                format!(
                    "{runs}; it runs whenever the node loses the VIPs, also at a stop or a fault"
                ),
            ),
            keyword if RELEASED.contains(&keyword) => {
                if let Some(chosen) =
                    released.filter(|it| !command.is_empty() && it.word(1) != Some(command))
                {
                    let why = format!(
                        "a hook does not know why the VIPs leave, so only `{}` is carried over",
                        chosen.keyword()
                    );
                    lost(statement, &why, draft);
                }
                continue;
            }
            _ => {
                host.note(block.within, statement, draft);
                continue;
            }
        };
        if statement.keyword() != "notify"
            && let Some(user) = statement.word(2)
        {
            let how = format!(
                "`{user}` is the user here, not an argument; put a command with arguments in \
                 quotes"
            );
            differs(statement, &how, draft);
        }
        let command = command::read(statement, command, draft);
        // A program without a path is found by its name.
        let program = command.program();
        if program.is_empty() || program.contains('/') && !program.starts_with('/') {
            lost(statement, "a hook needs an absolute path; add it to `hooks` in hosts/", draft);
            needs_step(statement, "Give the script an absolute path, and import again.", draft);
            continue;
        }
        let command = command.text();
        let kind = if block.within == INSTANCE { "INSTANCE" } else { "GROUP" };
        for is_start in starts {
            host.calls.push(Call {
                is_start: *is_start,
                command: command.clone(),
                is_of_root,
                instances: block.instances.clone(),
                block: (statement.keyword() == "notify").then(|| (kind, block.name.to_owned())),
                statement: (*statement).clone(),
                how: how.clone(),
            });
        }
        if !is_of_root {
            note_hidden(&command, statement.place.at(), draft);
        }
    }
}

/// Adds a step for a `notify*` script that runs as another user, or on more occasions than today.
fn require_review(
    statement: &Statement,
    block: &[&Statement],
    user: Option<&str>,
    draft: &mut Draft,
) {
    if let Some(user) = user.filter(|user| *user != "root") {
        let task = format!(
            "It runs as the user rendezvip instead of {user}, and only when VIPs move: no backup \
             script runs at boot. If either matters, name root as its user, import again, and add \
             `User={user}` to the units in hosts/."
        );
        needs_step(statement, &task, draft);
    }
    let is_for_faults =
        ["notify_fault", "notify_stop", "notify_deleted"].contains(&statement.keyword());
    if is_for_faults && backup_script(block).is_none() {
        let task = "A node runs one script whenever it loses the VIPs, whatever the cause, and \
                    none when a backup fails or stops. Make that script `notify_backup`, and \
                    import again. For alerts, use `hooks.incident`.";
        needs_step(statement, task, draft);
    }
}

fn backup_script<'a>(block: &[&'a Statement]) -> Option<&'a str> {
    block.iter().find(|it| it.keyword() == "notify_backup")?.word(1)
}

/// Explains what replaces a script's calls for FAULT and STOP, if the backup script does.
fn missing_states(statement: &Statement, block: &[&Statement]) -> Option<&'static str> {
    match (statement.keyword(), backup_script(block)) {
        ("notify", _) => Some(
            "It never gets FAULT or STOP. A master that fails or stops gets BACKUP instead, so \
             that case must do all that is needed. For alerts, use `hooks.incident`.",
        ),
        ("notify_fault" | "notify_stop", Some(backup)) if Some(backup) != statement.word(1) => {
            Some(
                "No node runs it. A master that fails or stops runs `notify_backup` instead, so that \
             script must do all that is needed. For alerts, use `hooks.incident`.",
            )
        }
        _ => None,
    }
}

/// Marks the routes and rules that hooks add, so that `ip route del` matches none of the host's
/// own. The daemon itself uses 118 and 119, and removes routes with those numbers.
const MARK: &str = "protocol 120 ";

/// Reads `virtual_routes` or `virtual_rules` of an instance.
pub(crate) fn routes(block: &Statement, instance: &str, host: &mut Host, draft: &mut Draft) {
    let (object, add) =
        if block.keyword() == "virtual_routes" { ("route", "prepend") } else { ("rule", "add") };
    for entry in &block.block {
        let Some(words) = arguments(entry, object, &host.interfaces) else {
            needs_step(entry, "Set it in a hook of the node configuration.", draft);
            lost(
                entry,
                &format!(
                    "not imported; set it with `ip {object}` in a hook of the node configuration"
                ),
                draft,
            );
            continue;
        };
        let is_ipv6 = words.contains(':') || entry.words.iter().any(|word| word == "inet6");
        let family = if is_ipv6 { " -6" } else { "" };
        let mut how =
            "`hooks` in the node configuration set it while the node has the VIPs".to_owned();
        // A routing daemon may select routes by the protocol that the entry names.
        let has_protocol = entry.words.iter().any(|word| word == "proto" || word == "protocol");
        let mark = if has_protocol { "" } else { MARK };
        if has_protocol {
            how += &format!(
                "; if the host has the same {object} with this protocol, they delete that too"
            );
        }
        // The kernel may have removed a route with its address or link, which is no incident.
        for (is_start, verb, ending) in [(true, add, ""), (false, "del", " || true")] {
            host.calls.push(Call {
                is_start,
                command: format!("ip{family} {object} {verb} {mark}{words}{ending}"),
                is_of_root: false,
                instances: BTreeSet::from([instance.to_owned()]),
                block: None,
                statement: entry.clone(),
                how: how.clone(),
            });
        }
    }
}

/// The arguments for ip(8), whose syntax keepalived has extended.
fn arguments(entry: &Statement, object: &str, interfaces: &Interfaces) -> Option<String> {
    let is_plain = |word: &str| {
        !word.is_empty()
            && word.chars().all(|sign| sign.is_ascii_alphanumeric() || ".:/_-%".contains(sign))
    };
    let mut words: Vec<String> = Vec::new();
    let mut all = entry.words.iter().map(String::as_str);
    while let Some(word) = all.next() {
        match word {
            // ip(8) has an option for the family.
            "no_track" | "inet" | "inet6" => {}
            "track_group" => {
                all.next();
            }
            // An old form of two next hops, and ways to add a route.
            "or" | "add" | "append" => return None,
            "gw" => words.push("via".to_owned()),
            "dev" | "iif" | "oif" => {
                let name = all.next()?;
                let underlying = name.parse().map_or_else(
                    |_| name.to_owned(),
                    |name| interfaces.underlying(&name).to_string(),
                );
                words.extend([word.to_owned(), underlying]);
            }
            _ => words.push(word.to_owned()),
        }
    }
    if words.is_empty() || !words.iter().all(|word| is_plain(word)) {
        return None;
    }
    // The VIP brings no route to its subnet, so the kernel would refuse a gateway there.
    let has = |word: &str| words.iter().any(|known| known == word);
    if object == "route" && has("via") && has("dev") && !has("nexthop") && !has("onlink") {
        words.push("onlink".to_owned());
    }
    Some(words.join(" "))
}

/// One VIP of each pool that triggers a command. The other VIPs of the pool move with it.
type Triggers<'a> = BTreeMap<&'a PoolName, Vip>;

/// Puts a host's commands into its node configuration. `pools` has the pool of each VIP.
pub(crate) fn finish(
    node: &NodeName,
    host: &Host,
    pools: &BTreeMap<Vip, PoolName>,
    draft: &mut Draft,
) {
    let mut by_instance: BTreeMap<&str, Triggers<'_>> = BTreeMap::new();
    for instance in &host.instances {
        for vip in instance.vips.keys() {
            if let Some(pool) = pools.get(vip) {
                by_instance.entry(&instance.name).or_default().entry(pool).or_insert(*vip);
            }
        }
    }

    let mut merged: Vec<(Call, Triggers<'_>)> = Vec::new();
    let mut without_vips = Vec::new();
    for call in &host.calls {
        let triggers = triggers_of(call, host, &by_instance);
        if triggers.is_empty() {
            without_vips.push(call);
            continue;
        }
        note_call(call, &triggers, draft);
        match merged.iter_mut().find(|(known, _)| known.has_same_effect(call)) {
            Some((known, known_triggers)) => {
                known.instances.extend(call.instances.iter().cloned());
                known_triggers.extend(triggers);
            }
            None => merged.push((call.clone(), triggers)),
        }
    }
    note_calls_without_vips(node, &without_vips, draft);

    // A hook's programs run last, because they may need its routes.
    merged.sort_by_key(|(call, _)| !call.is_of_root && is_program(&call.with_arguments(host)));
    for (call, triggers) in merged {
        let command = call.with_arguments(host);
        let config = draft.hosts.entry(node.clone()).or_default();
        if call.is_of_root {
            let units = if calls_conntrackd(&command) {
                &mut config.conntrackd
            } else {
                &mut config.root_hooks
            };
            for pool in triggers.into_keys() {
                let roles = units.entry(pool.clone()).or_default();
                let commands = if call.is_start { &mut roles.primary } else { &mut roles.backup };
                commands.push(command.clone());
                if call.sets_backup_state() {
                    roles.standby.push(command.clone());
                    roles.has_check =
                        draft.pools.get(pool).is_some_and(|pool| !pool.health.is_empty());
                }
            }
            continue;
        }
        let command = only_for(&triggers, &command);
        let hook = if call.is_start { &mut config.acquired } else { &mut config.released };
        if !hook.contains(&command) {
            hook.push(command);
        }
    }
}

fn triggers_of<'a>(
    call: &Call,
    host: &Host,
    by_instance: &BTreeMap<&str, Triggers<'a>>,
) -> Triggers<'a> {
    let mut triggers = Triggers::new();
    for instance in &call.instances {
        // An instance without VIPs moves with the other members of its sync group.
        let members = host.groups_of(instance).flat_map(|group| &group.members);
        let mut candidates = std::iter::once(instance).chain(members);
        if let Some(found) = candidates.find_map(|name| by_instance.get(name.as_str())) {
            triggers.extend(found);
        }
    }
    triggers
}

/// Wraps a command so that it runs only if one of these VIPs is among the hook's arguments.
fn only_for(triggers: &Triggers<'_>, command: &str) -> String {
    let patterns: Vec<String> = triggers.values().map(|vip| format!("*\" {vip} \"*")).collect();
    format!("case \" $* \" in {}) {command} ;; esac", patterns.join("|"))
}

fn note_call(call: &Call, triggers: &Triggers<'_>, draft: &mut Draft) {
    differs(&call.statement, &call.how, draft);
    if !call.is_of_root && (needs_root(&call.command) || calls_conntrackd(&call.command)) {
        for &pool in triggers.keys() {
            let commands = draft.without_root.entry(pool.clone()).or_default();
            commands.insert(format!("`{}`", without_arguments(&call.command)));
        }
    }
}

fn note_calls_without_vips(node: &NodeName, calls: &[&Call], draft: &mut Draft) {
    if calls.is_empty() {
        return;
    }
    let mut commands = BTreeSet::new();
    for Call { command, statement, .. } in calls {
        let why = "no VIP here moves with it, so no node runs it; keep keepalived for it";
        lost(statement, why, draft);
        needs_step(statement, "Its instance has no VIP, so keep keepalived running for it.", draft);
        let command = without_arguments(command);
        commands.insert(format!("`{command}` ({}:{})", statement.place.file, statement.place.line));
    }
    let task = format!(
        "keep keepalived with the instances that run {}: they have no VIP that a node could serve.",
        joined(commands)
    );
    draft.decisions.push(Action { node: Some(node.clone()), task, commands: Vec::new() });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn programs_of_root_are_found() {
        for (text, wanted) in [
            ("/usr/bin/systemctl start nfs-server", true),
            ("test -e /run/a && sudo /opt/up", true),
            ("/opt/tell service down", false),
            ("ip route prepend default via 10.0.0.1", false),
        ] {
            assert_eq!(needs_root(text), wanted, "{text}");
        }
    }
}
