//! Finds settings that contradict the kind of their pool.

use super::desired::{Cluster, Partition, Spread};
use super::diagnostic::{Code, Diagnostic, quoted};
use super::kinds::pool_kind::has_active_active_defaults;
use super::kinds::vip_pool::Draft;
use rendezvip_types::duration::written;

/// Refuses settings with which two nodes could serve a pool whose kind rules that out.
pub(super) fn refuse_second_instance(pool: &Draft, out: &mut Vec<Diagnostic>) {
    let (kind, place) = match (&pool.single_instance_place, &pool.active_active) {
        (Some(place), _) => ("singleInstance", place),
        (None, Some((false, place))) => ("activeActive: false", place),
        _ => return,
    };
    let mut refuse = |setting: &str, help: &str| {
        let message = format!(
            "pool {} has `{kind}`, but `{setting}` lets two nodes serve it",
            quoted(&pool.written_name)
        );
        let error = Diagnostic::new(Code::SecondInstance, &place.file, place.span, message);
        out.push(error.help(help));
    };
    let fields = &pool.fields;
    if fields.single_instance && fields.partition == Partition::Available {
        let help = "remove `partition`; two nodes then need a witness or `tieBreaker: git`";
        refuse("partition: available", help);
    }
    for (setting, is_set) in
        [("spread", fields.spread != Spread::None), ("activeActive", fields.active_active)]
    {
        if is_set {
            refuse(
                setting,
                &format!("remove `{setting}`, or `{kind}` if the service may run twice"),
            );
        }
    }
}

/// Warns if `handover` makes an active-active pool wait for a silent owner, and the pool does not
/// ask for that.
pub(super) fn warn_of_implied_wait(pool: &Draft, cluster: &Cluster, out: &mut Vec<Diagnostic>) {
    let Some(place) = &pool.handover_place else { return };
    let fields = &pool.fields;
    let is_deliberate =
        !has_active_active_defaults(pool) || fields.single_instance || fields.patience.is_some();
    if is_deliberate || !fields.is_single_instance() || cluster.failover.patience.is_zero() {
        return;
    }
    let setting = if fields.linger().is_zero() { "linger: 0s" } else { "finish" };
    let patience = written(cluster.failover.patience);
    let message = format!(
        "with `{setting}`, pool {} fails over only after {patience}",
        quoted(&pool.written_name)
    );
    let help = format!("add `failover: {{patience: {patience}}}` to confirm the wait");
    out.push(Diagnostic::new(Code::SlowFailover, &place.file, place.span, message).help(help));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::desired::{Failback, IfAllFail, Pool};
    use crate::fixture::{codes, pool};

    #[test]
    fn field_changes_two_further_defaults() {
        let spelled_out = pool("ifAllFail: release, failback: manual");
        assert_eq!(pool("singleInstance: true"), Pool { single_instance: true, ..spelled_out });
    }

    #[test]
    fn explicit_fields_win_in_any_order() {
        let own = "handover: {linger: 5s}, ifAllFail: keep, failback: {after: 10s}";
        for fields in
            [format!("singleInstance: true, {own}"), format!("{own}, singleInstance: true")]
        {
            let pool = pool(&fields);
            assert_eq!(pool.linger(), Duration::from_secs(5));
            assert_eq!(pool.if_all_fail, IfAllFail::Keep);
            assert_eq!(pool.failback, Failback::After(Duration::from_secs(10)));
            assert!(pool.is_single_instance());
        }
    }

    #[test]
    fn field_survives_the_state_directory() {
        let pool = pool("singleInstance: true");
        let stored = serde_json::to_string(&pool).unwrap();
        assert_eq!(serde_json::from_str::<Pool>(&stored).unwrap(), pool);
    }

    #[test]
    fn second_instance_is_refused() {
        for setting in ["partition: available", "spread: flows"] {
            assert_eq!(
                codes("", &format!("singleInstance: true, {setting}")),
                [Code::SecondInstance]
            );
        }
    }

    #[test]
    fn only_an_unasked_wait_is_reported() {
        for handover in ["handover: {linger: 0s}", "handover: {finish: 5s}"] {
            assert_eq!(codes("", handover), []);
            for kind in ["activeActive: true", "spread: flows"] {
                let fields = format!("{kind}, {handover}");
                assert_eq!(codes("", &fields), [Code::SlowFailover]);
                assert_eq!(codes("failover: {patience: 0s}", &fields), []);
                assert_eq!(codes("", &format!("{fields}, failover: {{patience: 3s}}")), []);
            }
        }
        assert_eq!(codes("", "handover: {linger: 5s}"), []);
    }
}
