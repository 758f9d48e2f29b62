//! The three kinds of pool, and the defaults that follow from a pool's kind.
//!
//! A pool that names no kind is active-standby, because that loses no data whatever the service is.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::vip_pool::{Draft, Pool, Spread};

/// How the service behind a pool may run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum PoolKind {
    /// Different clients may use different nodes at the same time.
    ActiveActive,
    /// The service runs on every node, but all clients must use the same one.
    #[default]
    ActiveStandby,
    /// The service must not run twice.
    SingleInstance,
}

impl fmt::Display for PoolKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::ActiveActive => "active-active",
            Self::ActiveStandby => "active-standby",
            Self::SingleInstance => "single-instance",
        })
    }
}

/// Gives `together` and `linger` the defaults of the pool's kind, unless the document has them.
pub(super) fn apply_defaults(draft: &mut Draft) {
    let is_active_active = has_active_active_defaults(draft);
    let pool = &mut draft.fields;
    pool.together = draft.together.unwrap_or(pool.single_instance || !is_active_active);
    if pool.single_instance || !is_active_active {
        pool.linger = Some(draft.linger.unwrap_or(Duration::ZERO));
    } else {
        pool.linger = draft.linger;
    }
}

/// Whether the document says that several nodes may serve at once, by `activeActive` or by a field
/// that makes sense only then.
pub(crate) fn has_active_active_defaults(draft: &Draft) -> bool {
    if let Some((is_active_active, _)) = draft.active_active {
        return is_active_active;
    }
    let Pool { services, spread, gateway, .. } = &draft.fields;
    let keeps_connections = draft.linger.is_some_and(|linger| !linger.is_zero());
    services.is_some() || *spread != Spread::None || *gateway || keeps_connections
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnostic::Code;
    use crate::fixture::{codes, desired, pool};
    use crate::kinds::vip_pool::LINGER;
    use PoolKind::{ActiveActive, ActiveStandby, SingleInstance};

    #[test]
    fn kind_decides_together_and_linger() {
        let minute = Duration::from_secs(60);
        for (fields, expected) in [
            ("", (ActiveStandby, true, Duration::ZERO)),
            ("activeActive: false", (ActiveStandby, true, Duration::ZERO)),
            ("handover: {linger: 0s}", (ActiveStandby, true, Duration::ZERO)),
            ("handover: {finish: 5s}", (ActiveStandby, true, Duration::ZERO)),
            ("together: false", (ActiveStandby, false, Duration::ZERO)),
            ("gateway: true, activeActive: false", (ActiveStandby, true, Duration::ZERO)),
            ("activeActive: true", (ActiveActive, false, LINGER)),
            ("activeActive: true, together: true", (ActiveActive, true, LINGER)),
            ("handover: {linger: 1m}", (ActiveActive, false, minute)),
            ("services: {}", (ActiveActive, false, LINGER)),
            ("spread: flows", (ActiveActive, false, LINGER)),
            ("gateway: true", (ActiveActive, false, LINGER)),
            ("singleInstance: true", (SingleInstance, true, Duration::ZERO)),
            ("singleInstance: true, gateway: true", (SingleInstance, true, Duration::ZERO)),
            ("singleInstance: true, handover: {linger: 1m}", (SingleInstance, true, minute)),
            ("singleInstance: true, together: false", (SingleInstance, false, Duration::ZERO)),
        ] {
            let pool = pool(fields);
            assert_eq!((pool.kind(), pool.together, pool.linger()), expected, "{fields}");
        }
    }

    /// A broker runs on every node, so a standby whose check fails deserves an alarm.
    #[test]
    fn bare_pool_waits_and_expects_a_standby() {
        let desired = desired("");
        let pool = desired.pools.values().next().unwrap();
        assert_eq!(desired.wait(pool), Duration::from_secs(3));
        assert!(!desired.follows_primary(pool));
        assert_eq!(codes("", ""), []);
    }

    #[test]
    fn spelling_out_the_defaults_changes_nothing() {
        assert_eq!(desired("").digest, desired("together: true, handover: {linger: 0s}").digest);
    }

    #[test]
    fn contradicting_kinds_are_refused() {
        assert_eq!(codes("", "activeActive: true, singleInstance: true"), [Code::SecondInstance]);
        assert_eq!(codes("", "activeActive: false, spread: flows"), [Code::SecondInstance]);
        assert_eq!(codes("", "activeActive: false, services: {}"), [Code::BadServices]);
    }
}
