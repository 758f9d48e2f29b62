//! Guesses the kind of service behind a pool from the names of its hooks and checks. The importer
//! often lacks the scripts themselves, so it reports each guess.
//!
//! A pool that seems to be neither a router nor a single instance behaves as it did with VRRP. Only
//! the user can declare it active-active: even a proxy may have a local broker behind it.

use super::host::hooks::calls_conntrackd;
use super::host::instance::Weighted;
use super::identity::Named;
use super::release::Moving;
use super::routers::Member;
use crate::draft::{Draft, Fate, PoolDraft, ProbeDraft, Unsolved};
use rendezvip_manifest::desired::PoolKind;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::PoolName;

/// Parts of words that point to a database or a replicated disk.
const OF_DATABASES: [&str; 14] = [
    "promot", "primary", "replica", "slaveof", "postgres", "pg_", "pgsql", "psql", "repmgr",
    "mysql", "maria", "redis", "valkey", "drbd",
];

/// Parts of words that name the role of a database's copy.
const OF_ROLES: [&str; 9] =
    ["replica", "slave", "standby", "secondary", "read", "writ", "primary", "master", "leader"];

/// Parts of words in a check that asks a cluster manager for its leader. 8008 is Patroni's port.
const OF_LEADERS: [&str; 7] =
    ["leader", "primary", "master", "patroni", ":8008", "in_recovery", "sentinel"];

/// Sets the fields of the pool `name` that depend on its service.
pub(crate) fn describe(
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
    pool.unsolved.extend(members.iter().find_map(|(_, instance)| ranked_roles(&instance.weighted)));

    let (_, first_instance) = members[0];
    let place = first_instance.place.at();
    if pool.is_gateway {
        let message =
            format!("{name}: its hook controls conntrackd, so the pool has `gateway: true`");
        draft.note(Fate::Differs, place, message);
    }
    if has_hook && has_database {
        pool.kind = PoolKind::SingleInstance;
        let message = format!(
            "{name}: its hook seems to promote a database, so the pool waits for a silent \
             owner, and a move ends its connections; if several instances may run, choose \
             another kind of service in docs/choose.md"
        );
        draft.note(Fate::Differs, place, message);
    } else if has_hook || has_database || names_database(name) {
        let message = format!(
            "{name}: the import cannot tell whether its service may run twice, and assumes so; \
             otherwise replace any `partition` with `singleInstance: true`, see \
             docs/services.md"
        );
        draft.note(Fate::Differs, place, message);
    }
}

/// Names the field for a check that passes only on a leader. Only the words in a check hint at
/// that, so each other pool with checks gets the same text as a note.
pub(crate) fn explain_leader_checks(
    name: &str,
    members: &[Member<'_>],
    hosts: &[Named],
    pool: &PoolDraft,
    draft: &mut Draft,
) {
    if pool.health.is_empty() || pool.is_gateway || pool.kind == PoolKind::SingleInstance {
        return;
    }
    let mut asks_for_leader = false;
    let mut has_script = false;
    for (host, instance) in members {
        let checks = &hosts[*host].host.own.checks;
        for (name, check) in checks.iter().filter(|(name, _)| instance.checks.contains(*name)) {
            let target = match &check.probe {
                ProbeDraft::Exec(words) if check.script.is_some() => words.join(" "),
                ProbeDraft::Http(target) | ProbeDraft::Tcp(target) => target.clone(),
                ProbeDraft::Exec(_) | ProbeDraft::Process(_) => continue,
            };
            has_script = true;
            let words = format!("{name} {target}").to_lowercase();
            asks_for_leader |= OF_LEADERS.iter().any(|word| words.contains(word));
        }
    }
    let text = "if a check passes only on the leader, as with Patroni, replace `partition` and any \
                `ifAllFail` in the pool with `singleInstance: true`. On two hosts, set \
                `ifAllFail: release` instead. Otherwise the status calls the other hosts faulty, \
                and the VIPs stay on their last owner while the check fails everywhere; see \
                docs/services.md";
    if asks_for_leader {
        draft.advise(format!("In {name}, {text}."));
    } else if has_script {
        let (_, first) = members[0];
        draft.note(Fate::Differs, first.place.at(), format!("{name}: {text}"));
    }
}

/// The pools that the user declares active-active.
#[derive(Debug, Clone, Copy)]
pub enum ActiveActive<'a> {
    /// All pools but those of single instances.
    All,
    /// These pools, which may be none.
    Only(&'a [PoolName]),
}

impl ActiveActive<'_> {
    fn contains(self, pool: &PoolName) -> bool {
        match self {
            Self::All => true,
            Self::Only(pools) => pools.contains(pool),
        }
    }

    /// Refuses a name that would have no effect.
    pub(super) fn check(self, draft: &Draft) -> Result<(), Failure> {
        let Self::Only(names) = self else { return Ok(()) };
        for name in names {
            let Some(pool) = draft.pools.get(name) else {
                let message = format!("--active-active names {name}, which is no imported pool");
                let help = "import without the flag to see the pools";
                return Err(Failure::new("RV0650", message, help));
            };
            if pool.kind == PoolKind::SingleInstance {
                let message =
                    format!("--active-active names {name}, whose hook seems to promote a database");
                let help = "leave the name out, and edit the imported pool if that guess is wrong";
                return Err(Failure::new("RV0650", message, help));
            }
        }
        Ok(())
    }
}

/// Chooses the kind for the pools of a group, unless they belong to a router or a single instance.
pub(crate) fn choose_kind(group: &Moving<'_>, active_active: ActiveActive<'_>, draft: &mut Draft) {
    let (_, first) = group.members[0];
    for name in &group.pools {
        let Some(pool) = draft.pools.get_mut(name) else { continue };
        if pool.is_gateway || pool.kind == PoolKind::SingleInstance {
            continue;
        }
        pool.available = true;
        let explanation = if active_active.contains(name) {
            pool.kind = PoolKind::ActiveActive;
            "imported as active-active, so open connections stay on the former owner for up to \
             10 h after a planned move, while new clients use the new owner"
        } else {
            pool.kind = PoolKind::ActiveStandby;
            "imported as active-standby, so each move ends the open connections. A short pause of \
             the owner moves nothing, and a failover takes about as long as with keepalived. For \
             DNS and proxies, prefer --active-active, which fails over in a fraction of a second \
             and keeps connections open through drains and failbacks; see docs/choose.md"
        };
        draft.note(Fate::Differs, first.place.at(), format!("pool {name}: {explanation}"));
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
        check.amount < heaviest.amount && (names_role(heaviest) || names_role(check))
    })?;
    let reason = format!(
        "weights rank the check {0} above {1}, but a pool expects both to pass; if they exclude \
         each other, remove {1} from `health`, so that the VIPs return to a host that passes {0}",
        heaviest.name, lighter.name
    );
    Some(Unsolved { lacks: "failback", reason })
}

fn names_role(check: &Weighted) -> bool {
    OF_ROLES.iter().any(|word| check.name.as_str().replace("ready", "").contains(word))
}
