//! Disturbances that are no fault: a host pauses, the switch hiccups or drops multicast, a port is
//! full.
//!
//! In: a healthy contender. Out: a row with broken connections, moves and the outage. Not here:
//! faults (`round`), the report (`report`).

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::net::{IpAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_lab::faults::{Direction, Frames};
use rendezvip_lab::{LabError, now};
use rendezvip_types::time::Instant;

use crate::contender::{NODES, Runner};
use crate::lab::step;
use crate::results::Row;
use crate::round::{CLOSE_AFTER, micros, out_of_step};

/// Open connections to the VIPs of the disturbed node.
const CONNECTIONS: usize = 200;
/// How long a port stays full, or multicast gets lost.
const LASTS: Duration = Duration::from_secs(15);
/// Time after a disturbance in which clients repeat their packets, and nodes record an incident.
const AFTER: Duration = Duration::from_secs(7);
const UPLOAD_PORT: u16 = 7003;

/// A disturbance of the node with most VIPs, or of all.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Disturbance {
    /// The host pauses for so many milliseconds.
    Pause(u64),
    /// The switch forwards nothing for so many milliseconds.
    Hiccup(u64),
    /// A TCP upload fills a queue of 120 ms at the node's port.
    FullPort,
    /// The switch drops 30 % of the node's multicast.
    StormControl,
}

impl Disturbance {
    /// All of them, in the order of `report::DISTURBANCES`.
    pub(crate) const ALL: [Self; 8] = [
        Self::Pause(100),
        Self::Pause(300),
        Self::Pause(1_000),
        Self::Pause(2_500),
        Self::Hiccup(150),
        Self::Hiccup(1_000),
        Self::FullPort,
        Self::StormControl,
    ];

    fn apply(self, runner: &mut Runner, victim: &'static str, vip: IpAddr) -> io::Result<()> {
        let segment = &mut runner.cluster.segment;
        match self {
            Self::Pause(millis) => segment.pause(victim, Duration::from_millis(millis)),
            Self::Hiccup(millis) => segment.hiccup(Duration::from_millis(millis)),
            Self::StormControl => {
                segment.lose(victim, Direction::Out, Frames::Multicast, 30)?;
                thread::sleep(LASTS);
                segment.heal()
            }
            Self::FullPort => {
                let mut limit = Command::new("tc");
                limit.args([
                    "qdisc",
                    "add",
                    "dev",
                    &segment.node(victim).port(),
                    "root",
                    "tbf",
                    "rate",
                    "20mbit",
                ]);
                limit.args(["burst", "32kb", "latency", "120ms"]);
                let limited = segment.switch().output(limit)?;
                if !limited.status.success() {
                    return Err(io::Error::other(
                        String::from_utf8_lossy(&limited.stderr).into_owned(),
                    ));
                }
                let listener = segment
                    .node(victim)
                    .host()
                    .run(|| TcpListener::bind(("0.0.0.0", UPLOAD_PORT)))?;
                thread::spawn(move || {
                    listener.accept().and_then(|(mut from, _)| io::copy(&mut from, &mut io::sink()))
                });
                let mut upload =
                    segment.client().run(move || TcpStream::connect((vip, UPLOAD_PORT)))?;
                upload.set_write_timeout(Some(LASTS))?;
                let end = now() + LASTS;
                // A move may end the upload, and the row shows that move.
                while now() < end && upload.write_all(&[0; 65_536]).is_ok() {}
                Ok(())
            }
        }
    }
}

/// How often a VIP got another owner since then, for all VIPs together.
fn moves(runner: &Runner, mut owners: BTreeMap<IpAddr, [u8; 6]>, since: Instant) -> u64 {
    let claims = runner.bystander.claims(since).into_iter();
    claims
        .filter(|one| owners.insert(one.claim.address, one.claim.mac) != Some(one.claim.mac))
        .count() as u64
}

/// Disturbs a contender that has just started, so that it has learned nothing from earlier rounds.
pub(crate) fn round(
    runner: &mut Runner,
    disturbance: Disturbance,
    case: &str,
    number: usize,
) -> Result<Row, LabError> {
    let row =
        Row::new(runner.contender.name(), case, runner.vips.len(), runner.family.name(), number);
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        serve(runner.cluster.segment.node(name).host(), initial)?;
    }
    if runner.contender.is_ours() {
        thread::sleep(CLOSE_AFTER);
    }
    let victim = runner.busiest();
    let hit: BTreeSet<IpAddr> = runner.vips_of(victim);
    let Some(vip) = hit.first().copied() else { return Ok(row.with("never", 1)) };
    let connections = OpenConnections::open(runner.cluster.segment.client(), [vip], CONNECTIONS)?;
    thread::sleep(out_of_step(number));
    let owners = runner.bystander.claimants(now().before(runner.fresh()));
    runner.client.mark();
    let start = now();
    step(case, disturbance.apply(runner, victim, vip))?;
    thread::sleep(AFTER);
    let outage =
        runner.client.report().values().map(|one| micros(one.longest)).max().unwrap_or_default();
    let row =
        row.with("open", CONNECTIONS as u64).with("broken", connections.report().lost() as u64);
    let row = row.with("outage_us", outage).with("moves", moves(runner, owners, start));
    if !runner.contender.is_ours() {
        return Ok(row);
    }
    let history =
        step("read the history", runner.cluster.tell(victim, &["history", "--format", "json"]))?;
    let incidents = history.replace(' ', "").matches("\"level\":\"incident\"").count();
    Ok(row.with("incidents", incidents as u64))
}
