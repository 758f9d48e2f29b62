//! Judges the `notify*` scripts that start and stop the service of a pool.

use super::code::Code;
use super::files::Files;
use super::host::instance::Instance;
use super::identity::Named;
use super::notes::{advise, needs_step};
use super::release::Moving;
use super::syntax::Statement;
use crate::draft::{Draft, Fate};
use crate::shell::{branches_for, starts_service, stops_service};

const RESTARTS: &str = "It starts a service after a failed check, but no node calls a script for \
    FAULT, so the service would stay down. Give the service `Restart=always` in systemd, remove \
    the start from the script, and import again.";

const MAY_BE_COLD: &str = "If the scripts start the checked service on the master and stop it on \
    a backup, add `coldStandby: true` to the pool. The status otherwise reports that it has no \
    standby.";

/// Reviews the scripts of the pools that move together.
pub(crate) fn review(files: &dyn Files, group: &Moving<'_>, hosts: &[Named], draft: &mut Draft) {
    let is_database =
        group.pools.iter().any(|it| draft.pools.get(it).is_some_and(|it| it.is_single_instance()));
    for (host, instance) in &group.members {
        let scripts = hosts[*host].host.fault_scripts.iter();
        for script in scripts.filter(|script| script.instances.contains(&instance.name)) {
            // A database may need the script to demote its primary.
            if is_database {
                needs_step(&script.statement, script.difference, draft);
            } else if can_fault(instance) && restarts_after_fault(files, &script.statement) {
                needs_step(&script.statement, RESTARTS, draft);
            } else {
                advise(&script.statement, script.difference, draft);
            }
        }
    }
    if !is_database {
        find_cold_standbys(files, group, hosts, draft);
    }
}

/// Whether a failed check leads to the state FAULT. A weighted one only lowers the priority.
fn can_fault(instance: &Instance) -> bool {
    instance.checks.iter().any(|check| !instance.lowering.contains_key(check))
}

/// The commands that a `notify*` directive runs for a state.
fn code_for(files: &dyn Files, statement: &Statement, state: &str) -> Code {
    let code = Code::read(files, statement.word(1).unwrap_or_default(), &statement.place.file);
    Code { text: branches_for(&code.text, state).unwrap_or_else(|| unless_branched(&code)), ..code }
}

/// A script that has only the branches of other states does nothing for this one.
fn unless_branched(code: &Code) -> String {
    let has_branch = |state: &&str| branches_for(&code.text, state).is_some();
    if ["MASTER", "BACKUP"].iter().any(has_branch) { String::new() } else { code.text.clone() }
}

fn restarts_after_fault(files: &dyn Files, statement: &Statement) -> bool {
    statement.keyword() != "notify_stop"
        && starts_service(&code_for(files, statement, "FAULT").text)
}

/// Marks the pools whose weighted check fails on each backup, because a script stops the service.
fn find_cold_standbys(files: &dyn Files, group: &Moving<'_>, hosts: &[Named], draft: &mut Draft) {
    let (host, instance) = group.members[0];
    let directive = |is_start| {
        let mut calls = hosts[host].host.calls.iter();
        calls.find_map(|call| call.directive(&instance.name, is_start))
    };
    let (Some(on_master), Some(on_backup)) = (directive(true), directive(false)) else { return };
    if instance.lowering.is_empty() {
        return;
    }
    let master = code_for(files, on_master, "MASTER");
    let backup = code_for(files, on_backup, "BACKUP");
    if starts_service(&master.text) && stops_service(&backup.text) && !starts_service(&backup.text)
    {
        for name in &group.pools {
            let Some(pool) = draft.pools.get_mut(name) else { continue };
            pool.is_cold = true;
            let message = format!(
                "{name}: its scripts start and stop a service, so the pool has `coldStandby: \
                 true`; remove that line if the checks should pass on a backup too"
            );
            draft.note(Fate::Differs, on_master.place.at(), message);
        }
    } else if master.is_incomplete || backup.is_incomplete {
        advise(on_backup, MAY_BE_COLD, draft);
    }
}
