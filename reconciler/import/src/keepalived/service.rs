//! Guesses the kind of service behind a pool from the names of its hooks and checks. The importer
//! does not have the scripts themselves, so it reports each guess.

use super::host::hooks::calls_conntrackd;
use super::host::instance::Weighted;
use super::identity::Named;
use super::routers::Member;
use crate::draft::{Draft, Fate, PoolDraft, Unsolved};

/// Parts of words that point to a database or a replicated disk.
const OF_DATABASES: [&str; 14] = [
    "promot", "primary", "replica", "slaveof", "postgres", "pg_", "pgsql", "psql", "repmgr",
    "mysql", "maria", "redis", "valkey", "drbd",
];

/// Parts of words that name the role of a database's copy.
const OF_REPLICAS: [&str; 5] = ["replica", "slave", "standby", "secondary", "reader"];

/// Sets the fields of the pool `name` that depend on its service.
pub fn describe(
    name: &str,
    members: &[Member<'_>],
    hosts: &[Named],
    pool: &mut PoolDraft,
    draft: &mut Draft,
) {
    let mut has_hook = false;
    let mut has_database = false;
    for (host, instance) in members {
        let calls = hosts[*host].host.calls.iter();
        for command in calls.filter_map(|call| call.on_new_master(&instance.name)) {
            if calls_conntrackd(command) {
                pool.is_gateway = true;
            } else {
                has_hook = true;
                // As a last argument, `primary` is merely another word for VRRP's state MASTER.
                has_database |= names_database(command.trim_end_matches(" primary"));
            }
        }
        has_database |= instance.checks.iter().any(|check| names_database(check.as_str()));
    }
    pool.is_single_instance = has_hook && has_database;
    pool.unsolved.extend(members.iter().find_map(|(_, instance)| ranked_roles(&instance.weighted)));

    let place = members[0].1.place.at();
    if pool.is_gateway {
        let message =
            format!("{name}: its hook controls conntrackd, so the pool has `gateway: true`");
        draft.note(Fate::Differs, place, message);
    }
    if pool.is_single_instance {
        let message = format!(
            "{name}: its hook seems to promote a database, so the pool waits 3 s for a silent \
             owner, and a move ends its connections; remove `singleInstance` or `handover` if \
             several instances may run"
        );
        draft.note(Fate::Differs, place, message);
    } else if has_hook || has_database || names_database(name) {
        let message = format!(
            "{name}: the import cannot tell whether its service may run twice, and assumes so; \
             otherwise set `singleInstance: true`, see docs/services.md"
        );
        draft.note(Fate::Differs, place, message);
    }
}

fn names_database(text: &str) -> bool {
    let text = text.to_lowercase();
    OF_DATABASES.iter().any(|word| text.contains(word))
}

/// Finds weights that seem to rank roles, such as +10 for a replica and +5 for the writer. A pool
/// only counts failing checks, so such hosts would be equally unhealthy.
fn ranked_roles(checks: &[Weighted]) -> Option<Unsolved> {
    let heaviest = checks.iter().max_by_key(|check| check.amount)?;
    let lighter = checks.iter().find(|check| {
        let are_rewards = heaviest.is_bonus && check.is_bonus;
        check.amount < heaviest.amount
            && (are_rewards || names_replica(heaviest) || names_replica(check))
    })?;
    let reason = format!(
        "weights rank the check {0} above {1}, but a pool expects both to pass; if they exclude \
         each other, remove {1} from `health`, so that the VIPs return to a host that passes {0}",
        heaviest.name, lighter.name
    );
    Some(Unsolved { lacks: "failback", reason })
}

fn names_replica(check: &Weighted) -> bool {
    OF_REPLICAS.iter().any(|word| check.name.as_str().contains(word))
}
