//! Scripts, processes, files and interfaces that instances track, as checks of a node.
//!
//! A weight changes the priority and so, perhaps, the master. rendezvip has no weights: a node with
//! a failing check releases its VIPs, and takes them only if the check fails everywhere.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Host;
use super::adverts::seconds;
use super::instance::{Instance, Weighted};
use crate::draft::{
    CheckDraft, Draft, Fate, HostDraft, ProbeDraft, ScriptOrigin, free_name, named,
};
use crate::keepalived::directives::{FILE, PROCESS, SCRIPT};
use crate::keepalived::interfaces::Interfaces;
use crate::keepalived::notes::{differs, lost, value};
use crate::keepalived::syntax::{Location, Statement};
use crate::keepalived::{command, probe};
use crate::shell::{hidden_files, quoted};
use rendezvip_types::name::{CheckName, InterfaceName};

/// `weight N [reverse]`. With `reverse`, the script fails the instance, or lowers its priority,
/// while it succeeds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Weight {
    amount: i32,
    is_reverse: bool,
}

impl Weight {
    /// The `weight` of a definition.
    fn read(statement: &Statement, draft: &mut Draft) -> Self {
        let amount = value(statement, "using 0", draft).unwrap_or(0);
        Self { amount, is_reverse: statement.word(2) == Some("reverse") }
    }
}

/// The object of a check. Each kind has its own names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// `vrrp_script`
    Script,
    /// `vrrp_track_process`
    Process,
    /// `track_file`
    File,
    /// An interface.
    Link,
}

/// An entry of a `track_*` block.
#[derive(Debug, Clone)]
pub(crate) struct Tracked {
    kind: Kind,
    /// The name in the file, to which keepalived compares the definitions.
    name: String,
    /// The interface, if the entry tracks one.
    interface: Option<InterfaceName>,
    /// The weight, where the entry has its own.
    amount: Option<i32>,
    /// `reverse` or `noreverse`, where the entry has it.
    is_reverse: Option<bool>,
    /// Whether no definition precedes the entry. keepalived does not look for a later one.
    lacks_definition: bool,
    place: Location,
}

impl Tracked {
    /// The link of an interface.
    pub(crate) fn link(interface: InterfaceName, place: &Location) -> Self {
        Self {
            kind: Kind::Link,
            name: interface.to_string(),
            interface: Some(interface),
            amount: None,
            is_reverse: None,
            lacks_definition: false,
            place: place.clone(),
        }
    }

    /// Whether the entry tracks the link of this interface.
    pub(crate) fn is_link(&self, interface: &InterfaceName) -> bool {
        self.interface.as_ref() == Some(interface)
    }

    /// The definition that the entry needs.
    pub(crate) fn key(&self) -> (Kind, String) {
        (self.kind, self.name.clone())
    }

    /// Sets the weight of an interface to 0, as a sync group does.
    pub(crate) fn clear_link_weight(&mut self) {
        if self.kind == Kind::Link {
            self.amount = None;
        }
    }
}

/// A definition that instances may track.
pub(crate) struct Script {
    /// The name of the resulting check.
    name: CheckName,
    check: CheckDraft,
    /// The path of a file whose number is tested.
    file: Option<String>,
    weight: Weight,
    /// The definition's first line.
    pub place: Location,
}

/// All definitions of a host.
pub(crate) type Scripts = BTreeMap<(Kind, String), Script>;

impl Script {
    /// The check for an entry with this weight.
    fn weighed(&self, weight: Weight) -> CheckDraft {
        let probe = match &self.file {
            Some(path) => number_in(path, weight),
            None if weight.is_reverse => probe::negated(&self.check.probe),
            None => self.check.probe.clone(),
        };
        CheckDraft { probe, ..self.check.clone() }
    }
}

/// The test of a tracked file. Without a weight, a number other than 0 fails the instance. With
/// one, the product of both changes the priority, and the check fails while it is negative. A
/// missing or empty file counts as 0.
fn number_in(path: &str, weight: Weight) -> ProbeDraft {
    let Weight { amount, is_reverse } = weight;
    let path = quoted(path);
    probe::shell(&match (amount, is_reverse) {
        (0, true) => format!("test -s {path} && test \"$(cat {path})\" -ne 0"),
        (0, false) => format!("test ! -s {path} || test \"$(cat {path})\" -eq 0"),
        _ => {
            let test = if (amount > 0) == is_reverse { "-le" } else { "-ge" };
            format!("test ! -s {path} || test \"$(cat {path})\" {test} 0")
        }
    })
}

/// Adds a definition. keepalived uses the first of those with the same name.
fn define(key: (Kind, String), script: Script, scripts: &mut Scripts, draft: &mut Draft) {
    match scripts.entry(key) {
        Entry::Vacant(free) => {
            free.insert(script);
        }
        Entry::Occupied(first) => {
            let (_, name) = first.key();
            let line = first.get().place.line;
            let message =
                format!("{name}: defined twice; keepalived uses the definition in line {line}");
            draft.note(Fate::Lost, script.place.at(), message);
        }
    }
}

/// The entries of a `track_*` block. `scripts` has the definitions that precede the block.
pub(crate) fn tracked(
    block: &Statement,
    scripts: &Scripts,
    interfaces: &Interfaces,
    draft: &mut Draft,
) -> Vec<Tracked> {
    let kind = match block.keyword() {
        "track_interface" => Kind::Link,
        "track_process" => Kind::Process,
        "track_file" => Kind::File,
        _ => Kind::Script,
    };
    let mut entries = Vec::new();
    for entry in &block.block {
        if entry.word(1).is_some_and(|word| word != "weight") {
            lost(
                entry,
                "keepalived ignores this line, as only `weight` may follow a name; one name a line",
                draft,
            );
            continue;
        }
        let interface: Option<InterfaceName> =
            if kind == Kind::Link { entry.keyword().parse().ok() } else { None };
        if kind == Kind::Link && interface.is_none() {
            lost(entry, "not the name of an interface", draft);
            continue;
        }
        let amount = entry.word(2).and_then(|word| word.parse().ok());
        if entry.word(1).is_some() && amount.is_none() {
            lost(
                entry,
                "its weight is not a valid number; using that of its definition, or 0",
                draft,
            );
        }
        let name = entry.keyword().to_owned();
        entries.push(Tracked {
            kind,
            lacks_definition: kind != Kind::Link && !scripts.contains_key(&(kind, name.clone())),
            name,
            interface: interface.map(|interface| interfaces.underlying(&interface)),
            amount,
            is_reverse: entry.word(3).map(|word| word == "reverse"),
            place: entry.place.clone(),
        });
    }
    entries
}

/// Adds the check for a tracked entry to an instance. With `ignores_weights`, keepalived skips
/// entries that have a weight.
pub(crate) fn track(
    tracked: Tracked,
    ignores_weights: bool,
    scripts: &Scripts,
    instance: &mut Instance,
    own: &mut HostDraft,
    draft: &mut Draft,
) {
    let key = tracked.key();
    let Tracked { kind, name, interface, amount, is_reverse, lacks_definition, place } = tracked;
    let link = interface.map(|interface| link(&interface, &place));
    let Some(script) = link.as_ref().or_else(|| scripts.get(&key)) else {
        let message = format!(
            "{name}: no given file of this host defines this check, so keepalived ignores it; add \
             the file that does, or write the check"
        );
        return draft.note(Fate::Lost, place.at(), message);
    };
    if lacks_definition {
        let (file, line) = script.place.at();
        let message = format!(
            "{name}: not imported, as keepalived ignores a check that is defined later \
             ({file}:{line}); to turn it on, move the definition up and import again"
        );
        return draft.note(Fate::Lost, place.at(), message);
    }
    let mut weight = Weight {
        amount: amount.unwrap_or(script.weight.amount),
        is_reverse: is_reverse.unwrap_or(script.weight.is_reverse),
    };
    // vrrp.c: "Set tracking files to unweighted if weight not explicitly set"; 1 is the default.
    if ignores_weights && kind == Kind::File && weight.amount == 1 {
        weight.amount = 0;
    }
    if ignores_weights && weight.amount != 0 {
        let message = format!(
            "{name}: not imported, as keepalived ignores it here; in a sync group, or with \
             priority 255, only checks with `weight 0` count"
        );
        return draft.note(Fate::Lost, place.at(), message);
    }
    let check = script.weighed(weight);
    if probe::asks_for_keepalived(&check.probe) {
        let message = format!("{name}: left out, as it only asks whether keepalived runs");
        // keepalived always had the bonus, so it still counts for today's owner.
        if let Ok(amount @ 1..) = u16::try_from(weight.amount) {
            instance.weighted.push(Weighted { name: script.name.clone(), amount, is_bonus: true });
        }
        return draft.note(Fate::Differs, place.at(), message);
    }
    // Another entry may use the same script the other way round, so each direction needs its own
    // name.
    let is_as_defined = check == script.weighed(script.weight);
    let prefix = if is_as_defined {
        ""
    } else if weight.is_reverse {
        "no-"
    } else {
        "with-"
    };
    let is_free = |name: &CheckName| own.checks.get(name).is_none_or(|known| *known == check);
    let name = free_name(&format!("{prefix}{}", script.name), "check", is_free);
    if weight.amount != 0 {
        instance.lowering.insert(name.clone(), place.clone());
    }
    if weight.amount != 0 && kind == Kind::File {
        let message = format!(
            "{name}: here a node releases its VIPs while the file lowers the priority, by any \
             amount. A number that raises it has no effect, so check whether `prefer` begins with \
             today's owner"
        );
        draft.note(Fate::Differs, place.at(), message);
    } else if weight.amount != 0 {
        // A positive weight is added while all is well, a negative one is subtracted in trouble.
        // `reverse` exchanges them.
        let is_bonus = (weight.amount > 0) != weight.is_reverse;
        let weighted = Weighted {
            name: name.clone(),
            amount: u16::try_from(weight.amount.unsigned_abs()).unwrap_or(u16::MAX),
            is_bonus,
        };
        instance.weighted.push(weighted);
    }
    own.checks.insert(name.clone(), check);
    instance.checks.insert(name);
}

/// The check of a link: the kernel writes 1 into `carrier` while it is up.
fn link(interface: &InterfaceName, place: &Location) -> Script {
    let carrier = format!("/sys/class/net/{interface}/carrier");
    let probe = ProbeDraft::Exec(["/bin/grep", "-q", "1", &carrier].map(str::to_owned).into());
    let second = Duration::from_secs(1);
    let check =
        CheckDraft { probe, interval: second, timeout: second / 2, fall: 1, rise: 1, script: None };
    let name = named(&format!("link-{interface}"), "link");
    Script { name, check, file: None, weight: Weight::default(), place: place.clone() }
}

/// Gives each definition a name that no other has. keepalived tells `up_1` from `up-1`, and the
/// name of a check has no `_`.
pub(crate) fn name_checks(scripts: &mut Scripts) {
    let mut taken: BTreeSet<CheckName> = BTreeSet::new();
    for ((kind, name), script) in scripts {
        let is_free = |name: &CheckName| !taken.contains(name);
        if !is_free(&script.name) {
            script.name = free_name(&format!("{kind:?}-{name}"), "check", is_free);
        }
        taken.insert(script.name.clone());
    }
}

/// Reads a `vrrp_script`.
pub(crate) fn script(block: &Statement, scripts: &mut Scripts, host: &mut Host, draft: &mut Draft) {
    let name = block.word(1).unwrap_or_default();
    let mut interval = Duration::from_secs(1);
    let mut timeout = None;
    let mut fall = 1;
    let mut rise = 1;
    let mut command = None;
    let mut user = host.script_user.clone();
    let mut weight = Weight::default();
    for statement in &block.block {
        match statement.keyword() {
            "script" => {
                let is_blank = statement.words[1..].iter().all(|word| word.trim().is_empty());
                command = if is_blank { None } else { Some(statement) };
            }
            "interval" => {
                interval = time(statement, "using 1 s", INTERVAL, draft).unwrap_or(interval)
            }
            "timeout" => timeout = time(statement, "using the interval", TIMEOUT, draft),
            "fall" => fall = value(statement, "using 1", draft).unwrap_or(fall),
            "rise" => rise = value(statement, "using 1", draft).unwrap_or(rise),
            "weight" => weight = Weight::read(statement, draft),
            "user" => {
                user = statement.word(1).map(str::to_owned);
                host.note(SCRIPT, statement, draft);
            }
            _ => host.note(SCRIPT, statement, draft),
        }
    }
    let Some(statement) = command else {
        return lost(
            block,
            "without a command, keepalived ignores it; write the check in hosts/ if you need it",
            draft,
        );
    };
    if statement.words.len() > 2 {
        differs(
            statement,
            "keepalived ignores the arguments, as the command has no quotes; here they count",
            draft,
        );
    }
    let command = command::read(statement, &statement.command(), draft);
    let timeout = timeout.unwrap_or(interval.min(TIMEOUT[1]));
    let fall = u32::clamp(fall, 1, MAX_RUNS);
    let rise = u32::clamp(rise, 1, MAX_RUNS);
    let probe = probe::of(&probe::without_signals(command));
    let (file, line) = block.place.at();
    let origin = ScriptOrigin { file: file.to_owned(), line, user };
    let check = CheckDraft { probe, interval, timeout, fall, rise, script: Some(origin) };
    let script = Script {
        name: named(name, "script"),
        check,
        file: None,
        weight,
        place: block.place.clone(),
    };
    define((Kind::Script, name.to_owned()), script, scripts, draft);
}

/// The greatest `fall` and `rise` of a check.
pub(crate) const MAX_RUNS: u32 = 1000;

/// The shortest and the longest `interval` and `timeout` of a check.
const INTERVAL: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(3600)];
const TIMEOUT: [Duration; 2] = [Duration::from_millis(10), Duration::from_secs(600)];

fn time(
    statement: &Statement,
    instead: &str,
    [least, most]: [Duration; 2],
    draft: &mut Draft,
) -> Option<Duration> {
    let Some(time) = statement.word(1).and_then(seconds) else {
        lost(statement, &format!("not a time in seconds; {instead}"), draft);
        return None;
    };
    let possible = time.clamp(least, most);
    if possible != time {
        differs(statement, &format!("a check can have {} s here", possible.as_secs_f64()), draft);
    }
    Some(possible)
}

/// Reads a `vrrp_track_process`.
pub(crate) fn process(
    block: &Statement,
    scripts: &mut Scripts,
    host: &mut Host,
    draft: &mut Draft,
) {
    const WHOLE: &str = "the check finds the process by its name only; an `exec` check with `pgrep -f` can look at the whole command";
    let name = block.word(1).unwrap_or_default();
    let mut process = name;
    let mut weight = Weight::default();
    // The least and the greatest number of processes.
    let mut least: u16 = 1;
    let mut most: Option<u16> = None;
    let mut fall = 1;
    let mut rise = 1;
    for statement in &block.block {
        match statement.keyword() {
            "process" => {
                process = statement.word(1).unwrap_or(name).rsplit('/').next().unwrap_or_default();
                if statement.words.len() > 2 {
                    lost(statement, WHOLE, draft);
                }
            }
            "weight" => weight = Weight::read(statement, draft),
            "quorum" => least = value(statement, "using 1", draft).unwrap_or(1),
            "quorum_max" => most = value(statement, "any number is enough", draft),
            "terminate_delay" => fall = runs_to_outlast(statement, draft),
            "fork_delay" => rise = runs_to_outlast(statement, draft),
            "delay" => {
                fall = runs_to_outlast(statement, draft);
                rise = fall;
            }
            _ => host.note(PROCESS, statement, draft),
        }
    }
    if let Some(number) = most.filter(|most| (1..least).contains(most)) {
        lost(
            block,
            &format!("keepalived ignores `quorum_max {number}`, as it is less than the quorum"),
            draft,
        );
        most = None;
    }
    let second = Duration::from_secs(1);
    let check = CheckDraft {
        probe: probe::processes(process, least, most),
        interval: second,
        timeout: second / 2,
        fall,
        rise,
        script: None,
    };
    let script = Script {
        name: named(name, "process"),
        check,
        file: None,
        weight,
        place: block.place.clone(),
    };
    define((Kind::Process, name.to_owned()), script, scripts, draft);
}

/// The number of runs, one a second, of which the last comes after a delay of a process.
fn runs_to_outlast(statement: &Statement, draft: &mut Draft) -> u32 {
    let delay: f64 = value(statement, "using 0", draft).unwrap_or(0.0);
    (delay.ceil() as u32).min(MAX_RUNS - 1) + 1
}

/// Reads a `track_file`.
pub(crate) fn file(block: &Statement, scripts: &mut Scripts, host: &mut Host, draft: &mut Draft) {
    let mut path = None;
    let mut weight = Weight { amount: 1, is_reverse: false };
    for statement in &block.block {
        match statement.keyword() {
            "file" => {
                path = statement.word(1).filter(|path| path.starts_with('/')).map(str::to_owned)
            }
            "weight" => weight = Weight::read(statement, draft),
            _ => host.note(FILE, statement, draft),
        }
    }
    let Some(path) = path else {
        return lost(block, "without the absolute path of a file, keepalived ignores it", draft);
    };
    if !hidden_files(&path).is_empty() {
        let message = format!(
            "{path}: the service does not see this directory, so the file would count as 0; let \
             its writer use /run, and enter that path in hosts/"
        );
        let task = "The service does not see it. Let its writer use /run, and correct hosts/.";
        draft.require(block.place.at(), format!("Move the tracked file {path}"), task);
        draft.note(Fate::Lost, block.place.at(), message);
    }
    let second = Duration::from_secs(1);
    let probe = number_in(&path, weight);
    let check =
        CheckDraft { probe, interval: second, timeout: second / 2, fall: 1, rise: 1, script: None };
    let name = block.word(1).unwrap_or_default();
    let script = Script {
        name: named(name, "file"),
        check,
        file: Some(path),
        weight,
        place: block.place.clone(),
    };
    define((Kind::File, name.to_owned()), script, scripts, draft);
}
