//! The metrics for Prometheus.
//!
//! In: the shared state. Out: OpenMetrics text. Not here: the HTTP server (`http`).
//!
//! The names are an interface. The number of time series depends on the number of pools and of VIPs
//! with a name, not of all VIPs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use super::service_counts;
use crate::host::connections;
use crate::segment::counters::Counters;
use crate::shared::state::{Published, SharedState};
use crate::system::audit::Audit;
use rendezvip_status::assessment::assess;
use rendezvip_status::condition::Truth;
use rendezvip_status::snapshot::{MemberState, Snapshot, VipState};
use rendezvip_types::drift::Part;
use rendezvip_types::note::{Grade, Reason};

/// The current values of all metrics.
pub(crate) fn encode(shared: &SharedState) -> Result<String, fmt::Error> {
    let mut registry = Registry::default();
    registry.register_collector(Box::new(CurrentValues(shared.clone())));
    let mut out = String::new();
    text::encode(&mut out, &registry)?;
    Ok(out)
}

#[derive(Debug)]
struct CurrentValues(SharedState);

impl Collector for CurrentValues {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let build = vec![("version", env!("CARGO_PKG_VERSION"))];
        metric(&mut encoder, "rendezvip_build", "The running build", &Info::new(build))?;
        counters(&mut encoder, &self.0.counters)?;
        match self.0.published() {
            Some(published) => {
                status(&mut encoder, &published).and_then(|()| drift(&mut encoder, &self.0.audit))
            }
            None => Ok(()),
        }
    }
}

fn metric(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    metric: &impl EncodeMetric,
) -> fmt::Result {
    let encoder = encoder.encode_descriptor(name, help, None, metric.metric_type())?;
    metric.encode(encoder)
}

fn gauge(encoder: &mut DescriptorEncoder<'_>, name: &str, help: &str, value: u64) -> fmt::Result {
    metric(encoder, name, help, &ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX)))
}

/// A gauge with one value for each set of labels.
fn gauges<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    values: impl Iterator<Item = (L, usize)>,
) -> fmt::Result {
    let kind = ConstGauge::new(0_i64).metric_type();
    let mut family = encoder.encode_descriptor(name, help, None, kind)?;
    for (labels, value) in values {
        let value = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
        value.encode(family.encode_family(&labels)?)?;
    }
    Ok(())
}

fn counters(encoder: &mut DescriptorEncoder<'_>, counters: &Counters) -> fmt::Result {
    let all: [(&str, &str, &AtomicU64); 6] = [
        ("rendezvip_datagrams_sent", "Datagrams sent to other nodes", &counters.sent),
        (
            "rendezvip_datagrams_received",
            "Datagrams received and authenticated",
            &counters.received,
        ),
        (
            "rendezvip_datagrams_refused",
            "Datagrams dropped as malformed or not authentic",
            &counters.refused,
        ),
        ("rendezvip_frames_sent", "ARP and neighbour discovery frames sent", &counters.frames),
        (
            "rendezvip_beats_late",
            "Rounds of the event loop that started more than 5 ms late",
            &counters.late,
        ),
        ("rendezvip_recorded_bytes", "Size of the current recording", &counters.recorded),
    ];
    for (name, help, counter) in all {
        metric(encoder, name, help, &ConstCounter::new(counter.load(Ordering::Relaxed)))?;
    }
    let help = "1 while this node records its events";
    gauge(encoder, "rendezvip_recording", help, counters.recording.load(Ordering::Relaxed).into())?;
    let help = "Longest delay of a round of the event loop";
    gauge(
        encoder,
        "rendezvip_beat_latest_microseconds",
        help,
        counters.latest.load(Ordering::Relaxed),
    )
}

fn drift(encoder: &mut DescriptorEncoder<'_>, audit: &Audit) -> fmt::Result {
    let ledger = audit.ledger();
    let parts = || Part::ALL.iter().map(|part| (vec![("part", part.as_str())], *part));
    let help =
        "1 while a part of this host differs from what the node sets up, and repairs do not help";
    gauges(
        encoder,
        "rendezvip_host_drift",
        help,
        parts().map(|(label, part)| (label, ledger.drift(part).is_some().into())),
    )?;
    let help = "Times that the node found such a difference and began to repair it";
    let mut family =
        encoder.encode_descriptor("rendezvip_host_repairs", help, None, MetricType::Counter)?;
    for (label, part) in parts() {
        ConstCounter::new(ledger.times_found(part)).encode(family.encode_family(&label)?)?;
    }
    Ok(())
}

fn status(encoder: &mut DescriptorEncoder<'_>, published: &Published) -> fmt::Result {
    let snapshot = &published.snapshot;
    let report = &published.report;
    let text = |it: Option<String>| it.unwrap_or_default();
    let cluster = text(snapshot.cluster.as_ref().map(ToString::to_string));
    let node = vec![("node", snapshot.node.to_string()), ("cluster", cluster)];
    metric(encoder, "rendezvip_node", "This node", &Info::new(node))?;
    let help = "1 while the manifests do not declare this node, so that it takes no part";
    gauge(encoder, "rendezvip_idle", help, report.is_idle().into())?;
    metric(
        encoder,
        "rendezvip_lapses",
        "Times that this node lost its lease",
        &ConstCounter::new(report.lapses),
    )?;
    let help = "Times that this node stalled or was cut off, and was back within the patience";
    metric(encoder, "rendezvip_pauses", help, &ConstCounter::new(report.pauses.count))?;
    metric(
        encoder,
        "rendezvip_paused_seconds",
        "Total length of these pauses",
        &ConstCounter::new(report.pauses.total.as_secs_f64()),
    )?;
    let help = "Time after which the peers take over if this node falls silent";
    metric(
        encoder,
        "rendezvip_failover_seconds",
        help,
        &ConstGauge::new(report.failover.0.as_secs_f64()),
    )?;
    let is_down = report.note_of(&report.node, &Reason::PathDown).is_some();
    gauge(
        encoder,
        "rendezvip_path_down",
        "1 while one of several paths to a peer is down",
        is_down.into(),
    )?;
    tie(encoder, published)?;
    let help = "Datagrams dropped as stale or from undeclared nodes";
    metric(encoder, "rendezvip_datagrams_unheard", help, &ConstCounter::new(report.unheard))?;
    gauge(
        encoder,
        "rendezvip_lease_held",
        "1 while this node has a lease and may serve VIPs",
        report.lease.into(),
    )?;
    gauge(encoder, "rendezvip_draining", "1 while this node drains", report.draining.into())?;
    let multicast = report.multicast.unwrap_or_default();
    gauge(
        encoder,
        "rendezvip_multicast",
        "1 while this node's heartbeats use multicast",
        multicast.into(),
    )?;
    let view = snapshot.view.as_ref();
    let number = view.map_or(0, |view| view.number);
    gauge(encoder, "rendezvip_view_number", "Number of the accepted view", number)?;
    let established = view.is_some_and(|view| view.established);
    let help = "1 while a majority has accepted the view";
    gauge(encoder, "rendezvip_view_established", help, established.into())?;
    gauge(
        encoder,
        "rendezvip_view_settled",
        "1 once every member has released its old VIPs",
        report.settled.into(),
    )?;

    peers(encoder, published)?;
    vips(encoder, published)?;

    let conditions = snapshot.conditions.iter().map(|condition| {
        (
            label("type", format!("{:?}", condition.kind)),
            usize::from(condition.status == Truth::True),
        )
    });
    gauges(encoder, "rendezvip_condition", "1 while the condition is true", conditions)?;
    assessment(encoder, snapshot)?;
    redundancy(encoder, snapshot)?;
    services(encoder, published)?;

    let waits = snapshot.rollout.as_ref().is_some_and(|rollout| rollout.waiting.is_some());
    let help = "1 while the newest commit waits for other clusters or for an operator";
    gauge(encoder, "rendezvip_commit_waiting", help, waits.into())?;

    let generation = vec![
        ("revision", text(snapshot.revision.as_ref().map(ToString::to_string))),
        ("digest", text(snapshot.digest.as_ref().map(ToString::to_string))),
    ];
    metric(encoder, "rendezvip_generation", "The running revision", &Info::new(generation))?;
    let help = "Time of this status, in seconds since 1970";
    gauge(encoder, "rendezvip_known_timestamp_seconds", help, snapshot.at.as_millis() / 1000)
}

fn label(key: &'static str, value: String) -> Vec<(&'static str, String)> {
    vec![(key, value)]
}

/// The tie-breaker of a pair.
fn tie(encoder: &mut DescriptorEncoder<'_>, published: &Published) -> fmt::Result {
    let Published { snapshot, report, .. } = published;
    if let Some(tie) = &report.tie
        && let Some(summary) = snapshot.tie()
    {
        let help = "1 while either node of the pair can take over from the other";
        gauge(encoder, "rendezvip_tie_armed", help, summary.is_armed.into())?;
        gauge(
            encoder,
            "rendezvip_tie_won",
            "1 while this node has won the tie",
            tie.decides_alone().into(),
        )?;
        let is_waiting = report.ticket_claimant.is_some() && !report.established;
        let help = "1 while this node waits for a peer that has won the tie";
        gauge(encoder, "rendezvip_tie_waiting", help, is_waiting.into())?;
        if let Some(millis) = tie.push_millis {
            let seconds = ConstGauge::new(f64::from(millis) / 1000.0);
            metric(
                encoder,
                "rendezvip_tie_push_seconds",
                "Time that a push of the ticket takes",
                &seconds,
            )?;
        }
    }
    Ok(())
}

/// The members, and the links between them.
fn peers(encoder: &mut DescriptorEncoder<'_>, published: &Published) -> fmt::Result {
    let Published { snapshot, report, .. } = published;
    let states = ["alive", "suspect", "joining", "dead", "left"];
    let members = states.into_iter().map(|state| {
        let count = snapshot.members.iter().filter(|member| member.shown_state() == state).count();
        (label("state", state.to_string()), count)
    });
    gauges(encoder, "rendezvip_members", "Nodes by state, as this node sees them", members)?;
    // Only these nodes have a time series of their own: one for each pair of nodes would be too
    // many.
    let down = snapshot
        .members
        .iter()
        .filter(|member| matches!(member.state, MemberState::Suspect | MemberState::Dead));
    let down = down.map(|member| {
        (vec![("node", member.node.to_string()), ("state", member.shown_state())], 1)
    });
    gauges(
        encoder,
        "rendezvip_member_down",
        "1 for each node that is suspect, joining or dead",
        down,
    )?;

    let help = "Datagrams that this node loses because of its own cable or port, in per cent";
    gauge(
        encoder,
        "rendezvip_cable_loss_percent",
        help,
        report.cable_loss.unwrap_or_default().into(),
    )?;
    let bad_links = report.bad_links.iter().map(|(from, to, percent)| {
        (vec![("from", from.to_string()), ("to", to.to_string())], *percent as usize)
    });
    let help =
        "Datagrams that get lost between two nodes, in per cent. Only bad links have a value";
    gauges(encoder, "rendezvip_link_loss_percent", help, bad_links)
}

/// The VIPs of the cluster, and those of this host.
fn vips(encoder: &mut DescriptorEncoder<'_>, published: &Published) -> fmt::Result {
    let Published { snapshot, report, .. } = published;
    let mut pools: BTreeMap<(&str, VipState), usize> = BTreeMap::new();
    for vip in snapshot.vips.iter() {
        // Each pool has all states, also with the value 0, so that alerts need no `absent()`.
        for state in [
            VipState::Held,
            VipState::Moving,
            VipState::Unowned,
            VipState::Conflict,
            VipState::Refused,
        ] {
            *pools.entry((vip.pool.as_str(), state)).or_default() +=
                usize::from(vip.state == state);
        }
    }
    let pools = pools.into_iter().map(|((pool, state), count)| {
        (vec![("pool", pool.to_owned()), ("state", state.to_string())], count)
    });
    gauges(encoder, "rendezvip_vips", "VIPs by pool and state, as this node sees them", pools)?;
    texts(encoder, snapshot)?;
    let mut unresolved: BTreeMap<&str, usize> = BTreeMap::new();
    for vip in snapshot.vips.iter() {
        let is_unresolved = vip.note.as_ref().is_some_and(|note| note.reason == Reason::Unresolved);
        *unresolved.entry(vip.pool.as_str()).or_default() += usize::from(is_unresolved);
    }
    let unresolved =
        unresolved.into_iter().map(|(pool, count)| (label("pool", pool.to_owned()), count));
    let help = "VIPs that a node serves, and for which another one gets no answer or a wrong one";
    gauges(encoder, "rendezvip_vips_unresolved", help, unresolved)?;
    let generation = report.generation.as_deref();
    if let Ok(counts) = connections::count::count_for_status(report) {
        let pools = generation.into_iter().flat_map(|generation| &generation.desired.pools);
        let pools =
            pools.map(|(name, pool)| (label("pool", name.to_string()), counts.of_pool(pool)));
        gauges(
            encoder,
            "rendezvip_connections",
            "Open TCP connections to VIPs that this host serves",
            pools,
        )?;
    }
    let held = report.attached.len() as u64;
    gauge(encoder, "rendezvip_vips_held", "VIPs that this host serves", held)?;
    let alone = report.held_alone.len() as u64;
    let help =
        "VIPs that this host serves without a majority, so that another host may serve them too";
    gauge(encoder, "rendezvip_vips_served_alone", help, alone)?;
    let foreign = report.foreign.len() as u64;
    gauge(encoder, "rendezvip_foreign_claims", "VIPs that a foreign host claims", foreign)
}

/// The colour of the first line of `rendezvip status`, and its reasons.
fn assessment(encoder: &mut DescriptorEncoder<'_>, snapshot: &Snapshot) -> fmt::Result {
    let assessment = assess(snapshot);
    let present = assessment.grade;
    let grades = [(Grade::Ok, "ok"), (Grade::Warning, "warning"), (Grade::Critical, "critical")];
    let values = grades.map(|(grade, word)| (vec![("grade", word)], usize::from(grade == present)));
    let help = "1 for the grade that this node gives the cluster";
    gauges(encoder, "rendezvip_assessment", help, values.into_iter())?;
    let reasons: BTreeSet<_> = assessment.findings.iter().map(|it| &it.reason).collect();
    let problems = reasons.into_iter().filter(|reason| reason.grade() > Grade::Ok);
    let values = problems.map(|reason| (vec![("reason", reason.as_str())], 1));
    gauges(encoder, "rendezvip_finding", "1 for each reason why the grade is not ok", values)
}

/// The Kubernetes Services and their pools. A node without a current list has no values.
fn services(encoder: &mut DescriptorEncoder<'_>, published: &Published) -> fmt::Result {
    let Published { snapshot, report, .. } = published;
    let Some(generation) = &report.generation else { return Ok(()) };
    if snapshot.services.is_none() || report.note_of(&report.node, &Reason::ApiServer).is_some() {
        return Ok(());
    }
    let services = service_counts::services(snapshot).into_iter();
    gauges(encoder, "rendezvip_services", "Kubernetes Services by state", services)?;
    let addresses = service_counts::addresses(snapshot, &generation.desired).into_iter();
    let help = "Addresses of the pools for Services, by family and state";
    gauges(encoder, "rendezvip_pool_addresses", help, addresses)
}

/// The pools that would survive a failure, and the checks that keep this node from taking over.
fn redundancy(encoder: &mut DescriptorEncoder<'_>, snapshot: &Snapshot) -> fmt::Result {
    let known = snapshot.redundant.iter().filter(|(_, it)| it.status != Truth::Unknown);
    let pools = known.map(|(pool, redundant)| {
        let labels = vec![("pool", pool.as_str()), ("reason", redundant.reason.as_str())];
        (labels, usize::from(redundant.status == Truth::True))
    });
    let help = "1 if the pool would survive the failure of any one node. No value while unknown";
    gauges(encoder, "rendezvip_pool_redundant", help, pools)?;

    let own = snapshot.members.iter().filter(|member| member.node == snapshot.node);
    let failing = own.flat_map(|member| &member.failing_checks);
    let failing = failing.map(|check| (vec![("check", check.as_str())], 1));
    gauges(encoder, "rendezvip_check_failing", "1 for each check that fails on this node", failing)
}

/// Names, descriptions and annotations, as labels of metrics with the value 1. Queries join these
/// with other metrics.
fn texts(encoder: &mut DescriptorEncoder<'_>, snapshot: &Snapshot) -> fmt::Result {
    let description =
        |pool| snapshot.pools.get(pool).map(|about| about.description.clone()).unwrap_or_default();
    let vips = snapshot.vips.iter().filter_map(|vip| {
        let [pool, description] = [vip.pool.to_string(), description(&vip.pool)];
        // Several names would be several series for one VIP, and a query could not join them.
        let name = vip.names.first()?.to_string();
        Some(vec![
            ("vip", vip.vip.to_string()),
            ("pool", pool),
            ("name", name),
            ("description", description),
        ])
    });
    infos(encoder, "rendezvip_vip", "The VIPs that have a name", vips)?;
    let pools = snapshot.pools.iter().map(|(pool, about)| {
        let mut labels = BTreeMap::from([("pool".to_owned(), pool.to_string())]);
        labels.insert("description".to_owned(), about.description.clone());
        for (key, text) in &about.annotations {
            // As kube-state-metrics names them. Of two keys that differ in such a character only,
            // the first counts.
            let key = key.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            labels.entry(format!("annotation_{key}")).or_insert_with(|| text.clone());
        }
        labels.into_iter().collect::<Vec<_>>()
    });
    infos(encoder, "rendezvip_pool", "The pools that have a description or annotations", pools)
}

/// An info metric with a time series for each set of labels.
fn infos<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder<'_>,
    name: &str,
    help: &str,
    all: impl Iterator<Item = L>,
) -> fmt::Result {
    let mut all = all.peekable();
    if all.peek().is_none() {
        return Ok(());
    }
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Info)?;
    for labels in all {
        family.encode_info(&labels)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use rendezvip_engine::Engine;
    use rendezvip_lease::{OnDisk, Startup};
    use rendezvip_manifest::about::About;
    use rendezvip_membership::timing::Timing;
    use rendezvip_status::snapshot::VipStatus;
    use rendezvip_status::wall_time::WallTime;
    use rendezvip_types::name::NodeName;
    use rendezvip_types::note::Note;
    use rendezvip_types::time::Instant;

    /// A VLAN is missing on a switch: the owner counts as alive, and its VIP as held.
    #[test]
    fn held_vips_without_an_answer_are_counted() {
        let at = Instant::ZERO;
        let me = NodeName::new("edge-a").unwrap();
        let startup = Startup { me, epoch: 1, on_disk: OnDisk::default(), at, without: Vec::new() };
        let report = Engine::new(startup, Timing::default()).report(at);
        let mut snapshot = report.snapshot(WallTime::default(), Vec::new());
        let vip = |pool: &str, address: &str, note| VipStatus {
            vip: address.parse().unwrap(),
            pool: pool.parse().unwrap(),
            planned: None,
            desired: None,
            actual: None,
            because: None,
            by_design: false,
            state: VipState::Held,
            since: WallTime::default(),
            note,
            names: Vec::new(),
        };
        let note = Note::new(Reason::Unresolved, "edge-b gets no answer");
        snapshot.vips =
            Arc::new(vec![vip("web", "10.99.0.100", Some(note)), vip("db", "10.99.0.101", None)]);
        let (shared, _inbox) = SharedState::new();
        let report = Arc::new(report);
        shared.publish(Published {
            snapshot: snapshot.clone().into(),
            report: report.clone(),
            needs_no_quorum: false,
        });
        let text = encode(&shared).unwrap();
        for line in [
            "rendezvip_vips_unresolved{pool=\"web\"} 1",
            "rendezvip_vips_unresolved{pool=\"db\"} 0",
        ] {
            assert!(text.contains(line), "{text}");
        }
        assert!(
            !text.contains("rendezvip_vip_info") && !text.contains("rendezvip_pool_info"),
            "{text}"
        );

        Arc::make_mut(&mut snapshot.vips)[0].names =
            vec!["shop.example.com".parse().unwrap(), "www.example.com".parse().unwrap()];
        let annotations = [("team", "shop"), ("example.com/run-book", "\"a\\b\"")];
        let annotations = annotations.map(|(key, text)| (key.to_owned(), text.to_owned())).into();
        snapshot.pools =
            [("web".parse().unwrap(), About { description: "=1+1 } 5".to_owned(), annotations })]
                .into();
        shared.publish(Published { snapshot: snapshot.into(), report, needs_no_quorum: false });
        let text = encode(&shared).unwrap();
        for line in [
            r#"rendezvip_vip_info{vip="10.99.0.100",pool="web",name="shop.example.com",description="=1+1 } 5"} 1"#,
            r#"rendezvip_pool_info{annotation_example_com_run_book="\"a\\b\"",annotation_team="shop",description="=1+1 } 5",pool="web"} 1"#,
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    /// The alert about nodes that are down must still fire for one that never joins.
    #[test]
    fn joining_node_is_not_counted_as_dead() {
        let at = Instant::ZERO;
        let me = NodeName::new("edge-a").unwrap();
        let startup = Startup { me, epoch: 1, on_disk: OnDisk::default(), at, without: Vec::new() };
        let report = Engine::new(startup, Timing::default()).report(at);
        let snapshot = report.snapshot(WallTime::default(), Vec::new());
        let (shared, _inbox) = SharedState::new();
        shared.publish(Published {
            snapshot: snapshot.into(),
            report: report.into(),
            needs_no_quorum: false,
        });
        let text = encode(&shared).unwrap();
        for line in [
            r#"rendezvip_assessment{grade="critical"} 1"#,
            r#"rendezvip_finding{reason="NothingActivated"} 1"#,
            r#"rendezvip_members{state="dead"} 0"#,
            r#"rendezvip_members{state="joining"} 1"#,
            r#"rendezvip_member_down{node="edge-a",state="joining"} 1"#,
        ] {
            assert!(text.contains(line), "{text}");
        }
    }

    #[test]
    fn counters_exist_before_the_first_status() {
        let (shared, _inbox) = SharedState::new();
        shared.counters.sent.store(3, Ordering::Relaxed);
        insta::assert_snapshot!(encode(&shared).unwrap());
    }
}
