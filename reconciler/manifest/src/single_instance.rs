//! Finds pools that contradict `singleInstance`, or that imply it without saying so.

use super::desired::{Cluster, Partition, Spread};
use super::diagnostic::{Code, Diagnostic, quoted};
use super::kinds::vip_pool::Draft;
use rendezvip_types::duration::written;

/// Refuses settings with which two nodes could serve a single-instance pool at the same time.
pub(super) fn refuse_second_instance(pool: &Draft, out: &mut Vec<Diagnostic>) {
    let Some(place) = &pool.single_instance_place else { return };
    let mut refuse = |setting: &str, help: &str| {
        let message = format!(
            "pool {} has `singleInstance`, but `{setting}` lets two nodes serve it",
            quoted(&pool.written_name)
        );
        let error = Diagnostic::new(Code::SecondInstance, &place.file, place.span, message);
        out.push(error.help(help));
    };
    if pool.fields.partition == Partition::Available {
        let help = "remove `partition`; two nodes then need a witness or `tieBreaker: git`";
        refuse("partition: available", help);
    }
    if pool.fields.spread != Spread::None {
        refuse("spread", "remove `spread`, or `singleInstance` if the service may run twice");
    }
}

/// Warns if the VIPs of a single-instance pool can have different owners.
pub(super) fn warn_of_several_owners(pool: &Draft, out: &mut Vec<Diagnostic>) {
    let Some(place) = &pool.single_instance_place else { return };
    let has_several_vips = pool.entries.len() > 1
        || pool.entries.iter().any(|entry| entry.range.first != entry.range.last);
    if pool.fields.together || !has_several_vips {
        return;
    }
    let message = format!(
        "pool {} has `singleInstance`, but its VIPs can have different owners",
        quoted(&pool.written_name)
    );
    let help = "add `together: true`, or give each service a pool of its own";
    out.push(Diagnostic::new(Code::SeveralInstances, &place.file, place.span, message).help(help));
}

/// Warns if `handover` makes a pool wait for a silent owner, and the pool does not ask for that.
pub(super) fn warn_of_implied_wait(pool: &Draft, cluster: &Cluster, out: &mut Vec<Diagnostic>) {
    let Some(place) = &pool.handover_place else { return };
    let fields = &pool.fields;
    let is_deliberate = fields.single_instance || fields.patience.is_some();
    if is_deliberate || !fields.is_single_instance() || cluster.failover.patience.is_zero() {
        return;
    }
    let setting = if fields.linger().is_zero() { "linger: 0s" } else { "finish" };
    let patience = written(cluster.failover.patience);
    let message = format!(
        "with `{setting}`, pool {} fails over only after {patience}",
        quoted(&pool.written_name)
    );
    let mut help = format!("add `failover: {{patience: {patience}}}` to confirm the wait");
    if fields.partition == Partition::Strict && fields.spread == Spread::None {
        help += ", or `singleInstance: true` if the service must not run twice";
    }
    out.push(Diagnostic::new(Code::SlowFailover, &place.file, place.span, message).help(help));
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::desired::{Failback, IfAllFail, Pool};
    use crate::{Loaded, SourceFile, load};

    /// Loads one node and one pool, with these fields of the cluster and of the pool.
    fn loaded(cluster: &str, pool: &str) -> Loaded {
        let pool = format!("addresses: [10.0.0.100], {pool}");
        let mut text = String::new();
        for (kind, spec) in
            [("Cluster", cluster), ("Node", "address: 10.0.0.1"), ("VipPool", &pool)]
        {
            text += &format!("---\napiVersion: rendezvip/v1\nkind: {kind}\n");
            text += &format!("metadata: {{name: a}}\nspec: {{{spec}}}\n");
        }
        load(&[SourceFile { path: "all.yaml".to_owned(), text: text.into() }])
    }

    fn pool(fields: &str) -> Pool {
        loaded("", fields).desired.unwrap().pools.into_values().next().unwrap()
    }

    fn codes(cluster: &str, pool: &str) -> Vec<Code> {
        loaded(cluster, pool).diagnostics.iter().map(|found| found.code).collect()
    }

    #[test]
    fn field_changes_three_defaults() {
        let spelled_out = pool("handover: {linger: 0s}, ifAllFail: release, failback: manual");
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
            assert_eq!(
                codes("", &format!("handover: {{linger: 0s}}, {setting}")),
                [Code::SlowFailover]
            );
        }
    }

    #[test]
    fn only_an_unasked_wait_is_reported() {
        for handover in ["handover: {linger: 0s}", "handover: {finish: 5s}"] {
            assert_eq!(codes("", handover), [Code::SlowFailover]);
            assert_eq!(codes("failover: {patience: 0s}", handover), []);
            for remedy in ["singleInstance: true", "failover: {patience: 3s}"] {
                assert_eq!(codes("", &format!("{handover}, {remedy}")), []);
            }
        }
        assert_eq!(codes("", "handover: {linger: 5s}"), []);
    }
}
