//! Hashes everything that an engine shows to the outside. Equal digests prove that a refactoring
//! changed no behaviour.

use rendezvip_engine::action::Action;
use rendezvip_engine::host::{HostState, VipsOnHost};
use rendezvip_engine::readiness::{Readiness, Surroundings};
use rendezvip_engine::report::Report;
use rendezvip_engine::{Engine, Step};
use rendezvip_status::wall_time::WallTime;
use rendezvip_types::time::Instant;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

/// About one step in this number adds the node's status, which costs as much as dozens of steps.
const STEPS_PER_STATUS: u64 = 251;

/// Adds a step that the engine has just taken.
pub(super) fn add_step(trace: &mut Sha256, now: Instant, engine: &Engine, step: &Step) {
    add(trace, &(engine.next_deadline(), engine.frames_may_wait(), engine.full_steps()));
    add_host(trace, &step.host);
    for action in &step.actions {
        add_action(trace, action);
    }
    if now.as_micros().is_multiple_of(STEPS_PER_STATUS) {
        add_report(trace, &engine.report(now));
    }
}

fn add(trace: &mut Sha256, value: &impl Serialize) {
    trace.update(postcard::to_vec(value).expect("the engine's output serializes"));
}

fn add_host(trace: &mut Sha256, host: &HostState) {
    // Without `..`, a new field does not compile until it is hashed.
    let HostState {
        lease,
        alone,
        guarded,
        may_be_alone,
        on_loopback,
        vips,
        expected_back,
        abandoned,
        connections,
        senders,
        uplinks,
        macs,
    } = host;
    add(
        trace,
        &(
            lease,
            alone,
            guarded,
            may_be_alone,
            on_loopback,
            expected_back,
            abandoned,
            connections,
            senders,
            uplinks,
            macs,
        ),
    );
    for vip in vips.changed_since(&VipsOnHost::default()) {
        add(trace, &(vip, vips.get(vip)));
    }
}

fn add_action(trace: &mut Sha256, action: &Action) {
    match action {
        Action::Persist(on_disk) => add(trace, on_disk),
        Action::Send(datagram) => add(trace, datagram),
        Action::Gossip(datagram) => add(trace, datagram),
        Action::Multicast(datagram) => add(trace, datagram),
        Action::Transmit(frames) | Action::Beacons(frames) => add(trace, frames),
        Action::Fetch(digest) => add(trace, digest),
        Action::Left => trace.update("left"),
        Action::Note(note) => trace.update(format!("{note:?}")),
        Action::Damped(damped) => add(trace, damped),
        Action::Owners(owners) => add(trace, owners),
        Action::Strains(strains) => add(trace, strains),
        Action::Ticket(cluster, request) => add(trace, &(cluster, request)),
        Action::TicketSeen(serial) => add(trace, serial),
    }
}

fn add_report(trace: &mut Sha256, report: &Report) {
    let Readiness { conditions, .. } =
        Readiness::of(report, Surroundings::default(), WallTime::default());
    let snapshot = report.snapshot(WallTime::default(), conditions);
    trace.update(serde_json::to_vec(&snapshot).expect("a status serializes"));
    for status in snapshot.vips.iter() {
        add(trace, &report.ranking(status.vip));
    }
    add(
        trace,
        &(&report.refused, &report.bad_links, report.cable_loss, report.unheard, report.lags.len()),
    );
    for known in report.nodes.values() {
        add(trace, &(known.epoch, known.leased, known.awaited, known.heard_at));
    }
}
