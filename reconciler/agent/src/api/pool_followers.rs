//! Finds the pools whose names this host relies on. A plan needs them to judge a pool's new name.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use super::backup_scripts::UNITS;
use rendezvip_engine::event::Event;
use rendezvip_manifest::agent_file::Hooks;
use rendezvip_types::name::PoolName;
use rendezvip_types::time::Instant;

/// Interval between two searches.
const INTERVAL: Duration = Duration::from_secs(5);

/// The result of the last search, and the time of the next one.
pub(crate) struct PoolFollowers {
    pools: Option<BTreeSet<PoolName>>,
    next_search: Instant,
}

impl PoolFollowers {
    /// A hook may test for the name of any pool, so a host with one never reports.
    pub(crate) const fn new(hooks: &Hooks) -> Self {
        let has_hooks = !hooks.acquired.is_empty() || !hooks.released.is_empty();
        Self { pools: None, next_search: if has_hooks { Instant::NEVER } else { Instant::ZERO } }
    }

    /// The news for the engine, if there is any.
    pub(crate) fn poll(&mut self, now: Instant) -> Option<Event> {
        if now < self.next_search {
            return None;
        }
        self.next_search = now + INTERVAL;
        let pools = followed(Path::new(UNITS));
        (self.pools.replace(pools.clone()).as_ref() != Some(&pools))
            .then_some(Event::FollowedPools(pools))
    }
}

/// The pools for whose targets a unit is enabled, and those with a backup script.
fn followed(units: &Path) -> BTreeSet<PoolName> {
    let pool_of = |file: &str| {
        let of_target =
            file.strip_prefix("rendezvip-pool@").and_then(|it| it.rsplit_once(".target"));
        let of_backup = || file.strip_prefix("rendezvip-backup-")?.strip_suffix(".service");
        of_target.map(|(pool, _)| pool).or_else(of_backup)?.parse().ok()
    };
    let files = fs::read_dir(units).into_iter().flatten().flatten();
    files.filter_map(|file| pool_of(file.file_name().to_str()?)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_and_backup_scripts_count() {
        let units = tempfile::tempdir().unwrap();
        for name in [
            "rendezvip-pool@web.target.wants",
            "rendezvip-backup-db.service",
            "rendezvip-pool@.target.d",
            "a.service",
        ] {
            fs::create_dir(units.path().join(name)).unwrap();
        }
        assert_eq!(followed(units.path()), ["db", "web"].map(|it| it.parse().unwrap()).into());
    }

    #[test]
    fn host_with_a_hook_reports_nothing() {
        let mut hooks = Hooks::default();
        assert!(PoolFollowers::new(&hooks).poll(Instant::ZERO).is_some());
        hooks.acquired.push("/etc/rendezvip/promote".into());
        assert!(PoolFollowers::new(&hooks).poll(Instant::ZERO).is_none());
    }
}
