//! The configuration of one host: its instances, groups and scripts.

mod adverts;
pub(crate) mod checks;
pub(crate) mod hooks;
pub(crate) mod instance;

use std::collections::{BTreeMap, BTreeSet};

use super::directives::{GLOBAL, GROUP, SETTINGS, TOP, manual_step};
use super::interfaces::Interfaces;
use super::notes::{differs, lost, needs_step, unknown, value};
use super::syntax::{Location, Statement};
use crate::draft::{Draft, Fate, HostDraft};
use crate::outcome::{Outcome, find};
use adverts::{Adverts, seconds};
use checks::{Kind, Scripts, Tracked};
use hooks::{Block, Call};
use instance::Instance;
use rendezvip_types::name::InterfaceName;

/// One host.
#[derive(Debug)]
pub(crate) struct Host {
    /// `router_id`.
    pub router_id: Option<String>,
    /// VRRP instances.
    pub instances: Vec<Instance>,
    /// The first line of each instance, by its name.
    pub lines: BTreeMap<String, u32>,
    /// Sync groups.
    pub groups: Vec<Group>,
    /// Content of the node configuration.
    pub own: HostDraft,
    /// The host's interfaces.
    pub interfaces: Interfaces,
    /// Commands that run when VIPs start or stop on the host.
    pub calls: Vec<Call>,
    /// Scripts that lose their calls for FAULT and STOP.
    pub fault_scripts: Vec<hooks::FaultScript>,
    /// The defaults for the timing of instances.
    adverts: Adverts,
    /// `script_user`.
    script_user: Option<String>,
    /// Positions of the groups that each instance is in.
    group_positions: BTreeMap<String, Vec<usize>>,
    /// Directives that have nothing to carry over.
    idle: Vec<(Location, String)>,
}

/// A `vrrp_sync_group`.
#[derive(Debug)]
pub(crate) struct Group {
    /// The group's name.
    pub name: String,
    /// The group's first line.
    pub place: Location,
    /// [`Statement::is_range`]
    pub is_range: bool,
    /// Names of the group's instances.
    pub members: Vec<String>,
    /// Scripts, processes and interfaces that the whole group tracks.
    tracked: Vec<Tracked>,
    /// `sync_group_tracking_weight`, or its old name `global_tracking`: weights of its instances'
    /// scripts count.
    has_weights: bool,
}

/// Reads the statements of a host. Statements without a counterpart become notes of `draft`.
pub(crate) fn read(statements: &[Statement], draft: &mut Draft) -> Host {
    let mut host = Host {
        router_id: None,
        instances: Vec::new(),
        lines: BTreeMap::new(),
        groups: Vec::new(),
        own: HostDraft::default(),
        interfaces: Interfaces::read(statements),
        calls: Vec::new(),
        fault_scripts: Vec::new(),
        adverts: Adverts::default(),
        script_user: hooks::script_user(statements),
        group_positions: BTreeMap::new(),
        idle: Vec::new(),
    };
    let mut scripts = Scripts::default();
    for statement in statements {
        match statement.keyword() {
            "global_defs" => globals(statement, &mut host, draft),
            "vrrp_script" => checks::script(statement, &mut scripts, &mut host, draft),
            "vrrp_track_process" | "track_process" => {
                checks::process(statement, &mut scripts, &mut host, draft)
            }
            "track_file" | "vrrp_track_file" => {
                checks::file(statement, &mut scripts, &mut host, draft)
            }
            "vrrp_sync_group" => group(statement, &scripts, &mut host, draft),
            "vrrp_instance" => instance::read(statement, &scripts, &mut host, draft),
            _ => host.note(TOP, statement, draft),
        }
    }
    let mut used = BTreeSet::new();
    let mut instances = std::mem::take(&mut host.instances);
    checks::name_checks(&mut scripts);
    for instance in &mut instances {
        used.extend(add_checks(instance, &scripts, &mut host, draft));
    }
    host.instances = instances;
    note_missing_members(&host, draft);
    for ((_, name), script) in scripts.iter().filter(|(key, _)| !used.contains(*key)) {
        let message =
            format!("{name}: not imported, as no instance tracks it and keepalived ignores it");
        draft.note(Fate::Lost, script.place.at(), message);
    }
    if let Some((place, _)) = host.idle.first() {
        let names: BTreeSet<&str> = host.idle.iter().map(|(_, name)| name.as_str()).collect();
        let names = names.into_iter().collect::<Vec<_>>().join(", ");
        let message = format!("not needed, as they affect only keepalived itself: {names}");
        draft.note(Fate::Differs, place.at(), message);
    }
    host
}

/// Converts everything that an instance or its sync groups track into checks. Returns the keys of
/// the tracked definitions.
fn add_checks(
    instance: &mut Instance,
    scripts: &Scripts,
    host: &mut Host,
    draft: &mut Draft,
) -> Vec<(Kind, String)> {
    let groups: Vec<&Group> = host.groups_of(&instance.name).collect();
    let group_ignores_weights = !groups.is_empty() && groups.iter().all(|it| !it.has_weights);
    let ignores_weights = instance.priority == u8::MAX || group_ignores_weights;

    let mut own = std::mem::take(&mut instance.tracked);
    let mut shared: Vec<Tracked> = groups.iter().flat_map(|it| it.tracked.clone()).collect();
    // `links` has the instance's own interface if that needs a check.
    own.retain(|tracked| !tracked.is_link(&instance.interface));
    shared.retain(|tracked| !tracked.is_link(&instance.interface));
    shared.append(&mut instance.links);
    let keys = own.iter().chain(&shared).map(Tracked::key).collect();

    for mut tracked in own {
        if group_ignores_weights {
            tracked.clear_link_weight();
        }
        checks::track(tracked, ignores_weights, scripts, instance, &mut host.own, draft);
    }
    for tracked in shared {
        checks::track(tracked, false, scripts, instance, &mut host.own, draft);
    }
    keys
}

impl Host {
    /// The sync groups that an instance is in.
    pub(crate) fn groups_of(&self, instance: &str) -> impl Iterator<Item = &Group> {
        self.group_positions.get(instance).into_iter().flatten().map(|at| &self.groups[*at])
    }

    /// Notes what becomes of a directive, unless its meaning is carried over.
    pub(crate) fn note(&mut self, within: &str, statement: &Statement, draft: &mut Draft) {
        if let Some(task) = manual_step(statement.keyword()) {
            needs_step(statement, task, draft);
        }
        match find(SETTINGS, within, statement.keyword()) {
            Some(Outcome::Kept(_)) => {}
            Some(Outcome::Differs(how)) => differs(statement, how, draft),
            Some(Outcome::Lost(why)) => lost(statement, why, draft),
            Some(Outcome::Idle) => {
                self.idle.push((statement.place.clone(), statement.keyword().to_owned()))
            }
            None => unknown(statement, draft),
        }
    }
}

/// Notes instances that a sync group names and no file defines: their addresses would not move with
/// the group.
fn note_missing_members(host: &Host, draft: &mut Draft) {
    let defined: BTreeSet<&String> = host.instances.iter().map(|instance| &instance.name).collect();
    for group in &host.groups {
        let is_missing = |name: &&String| !defined.contains(name);
        for name in group.members.iter().filter(is_missing) {
            let message = format!(
                "vrrp_sync_group {}: no given file defines its instance {name}; look for a typo, \
                 or add the file",
                group.name
            );
            draft.note(Fate::Lost, group.place.at(), message);
        }
    }
}

fn globals(block: &Statement, host: &mut Host, draft: &mut Draft) {
    for statement in &block.block {
        host.adverts.read(statement, draft);
        match statement.keyword() {
            // The name in the sample that every package installs says nothing.
            "router_id" | "lvs_id" => {
                let id = statement.word(1).filter(|id| !id.contains('$') && *id != "LVS_DEVEL");
                host.router_id = id.map(str::to_owned);
            }
            "default_interface" => drop(value::<InterfaceName>(statement, "using eth0", draft)),
            "vrrp_startup_delay" | "vrrp_delay_after_boot" => {
                match statement.word(1).and_then(seconds) {
                    Some(delay) => host.own.start_delay = host.own.start_delay.max(Some(delay)),
                    None => {
                        let task = "It is no positive number of seconds. If the host must wait at \
                                    boot, correct it and import again.";
                        needs_step(statement, task, draft);
                    }
                }
                host.note(GLOBAL, statement, draft);
            }
            _ => host.note(GLOBAL, statement, draft),
        }
    }
}

fn group(block: &Statement, scripts: &Scripts, host: &mut Host, draft: &mut Draft) {
    if let Some(first) = host.groups.iter().find(|group| Some(group.name.as_str()) == block.word(1))
    {
        let why = format!(
            "keepalived skips this block, as line {} defines a group of this name",
            first.place.line
        );
        return lost(block, &why, draft);
    }
    let mut notify = Vec::new();
    let mut group = Group {
        name: block.word(1).unwrap_or_default().to_owned(),
        place: block.place.clone(),
        is_range: block.is_range,
        members: Vec::new(),
        tracked: Vec::new(),
        has_weights: false,
    };
    for statement in &block.block {
        match statement.keyword() {
            "group" => {
                let words = statement.words[1..]
                    .iter()
                    .chain(statement.block.iter().flat_map(|inner| &inner.words));
                group.members.extend(words.cloned());
            }
            "track_script" | "track_process" | "track_file" | "track_interface" => {
                group.tracked.extend(checks::tracked(statement, scripts, &host.interfaces, draft))
            }
            "sync_group_tracking_weight" | "global_tracking" => group.has_weights = true,
            keyword if keyword.starts_with("notify") => notify.push(statement),
            _ => host.note(GROUP, statement, draft),
        }
    }
    let instances = group.members.iter().cloned().collect();
    hooks::notify(&Block { within: GROUP, name: &group.name, instances }, &notify, host, draft);
    for member in &group.members {
        host.group_positions.entry(member.clone()).or_default().push(host.groups.len());
    }
    host.groups.push(group);
}
