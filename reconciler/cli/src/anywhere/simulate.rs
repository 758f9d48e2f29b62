//! `rendezvip simulate`: a cluster on a simulated LAN and clock, with random faults.
//!
//! In: numbers and a seed. Out: the result as text or JSON. Not here: the simulation (`sim`).

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use serde::Serialize;

use crate::anywhere::replay;
use crate::shared::args::{Format, time_limit};
use crate::shared::exit::Exit;
use crate::terminal;
use rendezvip_manifest::desired::{Failover, Profile, Spread, TieBreaker};
use rendezvip_sim::{Breach, Faults, Options, Outage, Report, Violation, run as simulate};
use rendezvip_types::digest::Digest;
use rendezvip_types::duration::written;
use rendezvip_types::phrase::some;
use rendezvip_types::time::Instant;
use rendezvip_types::vip::Vip;

/// `--explain` begins this long before `--until`.
const EXPLAINED: Duration = Duration::from_secs(600);

/// Simulate a cluster under faults, with the engine that runs on the nodes
///
/// Nodes crash, hang, lose their disks and restart with other builds; datagrams and frames are
/// lost, duplicated and delayed; links fail in one direction or both; commits change pools and
/// nodes, and wait for holds and soaks; clocks run 1 % apart or stop; the git server of a pair
/// loses and delays pushes. A checker outside the nodes verifies that two nodes never answer for
/// one VIP, and that a client reaches a healthy owner of every VIP once the faults end. The same
/// arguments give the same trace. Exits 1 if a check fails.
#[derive(Debug, Args)]
pub(crate) struct Simulate {
    /// Number of nodes
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=16))]
    nodes: u16,
    /// Number of VIPs
    #[arg(long, default_value_t = 6, value_parser = clap::value_parser!(u16).range(1..=10_000))]
    vips: u16,
    /// Simulated time, in hours
    #[arg(long, default_value = "1", value_parser = hours)]
    hours: Span,
    /// Seed of all random numbers; decimal or 0x
    #[arg(long, default_value = "1", value_parser = number)]
    seed: u64,
    /// Loss in per cent, with at most one decimal [default: random for each episode]
    #[arg(long, value_name = "PCT", value_parser = per_mille)]
    loss: Option<u32>,
    /// Kinds of faults
    #[arg(long, value_enum, default_value_t = Kind::All)]
    faults: Kind,
    /// Failover profile
    #[arg(long, value_enum, default_value_t = Speed::Default)]
    profile: Speed,
    /// Heartbeat that the repository declares, such as 100ms [default: the nodes choose shorter
    /// leases where they can]
    #[arg(long, value_name = "DURATION", value_parser = heartbeat)]
    heartbeat: Option<Duration>,
    /// Tie-breaker of the cluster [default: random, and commits change it]
    #[arg(long, value_enum)]
    tie_breaker: Option<Tie>,
    /// Stop at this simulated second, or after a duration such as 10m
    #[arg(long, value_name = "SECONDS", value_parser = seconds)]
    until: Option<Duration>,
    /// Print the decisions of each node; with `--until`, only those of the last ten minutes
    #[arg(long)]
    explain: bool,
    /// Replay a recording of `rendezvip run --record FILE`, and compare the decisions
    ///
    /// Instead of a simulation, the engine of one node takes in the recorded events at the recorded
    /// times. Exits 1 at the first event that leads to other actions, and if the file is
    /// incomplete.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "vips", "hours", "seed", "loss", "faults", "profile", "heartbeat", "tie_breaker", "until"])]
    replay: Option<PathBuf>,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// A time in hours, as the user wrote it.
#[derive(Debug, Clone)]
struct Span {
    hours: serde_json::Number,
    span: Duration,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Kind {
    /// Every kind, at random times and aimed at view changes, and attacks
    All,
    /// Scripted counter-examples to the protocol's rules
    Attacks,
    /// Deaths, reboots, dead ports and the like, one or two at a time
    Everyday,
    /// Commits, holds and undos while hosts are off or lack git
    Revisions,
    /// Hosts are added, removed and replaced all the time, up to `--nodes`
    Churn,
    /// One node at a time crashes
    Crashes,
    /// One node at a time stops as planned
    Leaves,
    /// The cable of one node loses datagrams for minutes, again and again
    Cables,
    /// Single nodes stall, mostly for a short time
    Stalls,
    /// Only loss
    None,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Speed {
    Default,
    Fast,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Tie {
    None,
    Git,
    Gateway,
}

/// A decimal with at most six places, in millionths.
fn millionths(text: &str) -> Result<u64, String> {
    let wrong = || format!("`{text}` is not a number such as 2 or 0.5");
    let (whole, part) = text.split_once('.').unwrap_or((text, "0"));
    if part.is_empty() || part.len() > 6 || !part.bytes().all(|b| b.is_ascii_digit()) {
        return Err(wrong());
    }
    let whole: u64 = whole.parse().map_err(|_| wrong())?;
    let part: u64 = format!("{part:0<6}").parse().map_err(|_| wrong())?;
    whole.checked_mul(1_000_000).and_then(|whole| whole.checked_add(part)).ok_or_else(wrong)
}

fn hours(text: &str) -> Result<Span, String> {
    let micros =
        millionths(text)?.checked_mul(3600).filter(|micros| *micros > 0 && *micros <= 1 << 56);
    let span = Duration::from_micros(micros.ok_or("more than 0 hours, and fewer than a million")?);
    Ok(Span { hours: text.parse().map_err(|_| format!("`{text}` is not a number"))?, span })
}

fn seconds(text: &str) -> Result<Duration, String> {
    millionths(text.trim_end_matches('s')).map(Duration::from_micros).or_else(|_| time_limit(text))
}

fn heartbeat(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_millis(20)..=Duration::from_secs(10);
    let heartbeat = time_limit(text)?;
    if !allowed.contains(&heartbeat) {
        return Err("a heartbeat is 20ms to 10s".to_owned());
    }
    Ok(heartbeat)
}

fn per_mille(text: &str) -> Result<u32, String> {
    let per_mille = millionths(text)? / 100_000;
    u32::try_from(per_mille)
        .ok()
        .filter(|loss| *loss <= 1000)
        .ok_or_else(|| "a loss is 0 to 100".to_owned())
}

fn number(text: &str) -> Result<u64, String> {
    let parsed = match text.strip_prefix("0x") {
        Some(hex) => u64::from_str_radix(hex, 16),
        None => text.parse(),
    };
    parsed.map_err(|error| format!("a seed is a whole number: {error}"))
}

/// The JSON output. Scripts rely on its keys.
#[derive(Serialize)]
struct Found {
    seed: u64,
    hours: serde_json::Number,
    violations: usize,
    unanswered: usize,
    restless: usize,
    too_many_views: usize,
    breaches: usize,
    lost_flows: usize,
    hung_flows: usize,
    needless_moves: usize,
    overlaps: u64,
    formed_by_hand: u64,
    takeovers: u64,
    false_takeovers: u64,
    short_leases: u64,
    outage_ms: Percentiles,
    packets_per_node_s: serde_json::Number,
    trace: Digest,
    speedup: u64,
}

#[derive(Serialize)]
struct Percentiles {
    p50: u64,
    p99: u64,
    max: u64,
}

impl From<Outage> for Percentiles {
    fn from(outage: Outage) -> Self {
        Self { p50: outage.p50, p99: outage.p99, max: outage.max }
    }
}

/// Runs the simulation and prints the result.
#[expect(
    clippy::disallowed_methods,
    reason = "the speed is shown to people, and is no part of the simulation"
)]
pub(crate) fn run(args: &Simulate) -> Exit {
    if let Some(recording) = &args.replay {
        return replay::run(recording, args.explain, matches!(args.format, Format::Json));
    }
    let profile = match args.profile {
        Speed::Default => Profile::Default,
        Speed::Fast => Profile::Fast,
    };
    let failover = Failover { profile, ..Failover::default() };
    let options = Options {
        nodes: usize::from(args.nodes),
        vips: usize::from(args.vips),
        span: args.until.unwrap_or(args.hours.span).min(args.hours.span),
        seed: args.seed,
        loss: args.loss,
        available: None,
        full_trace: false,
        verify_routine_steps: false,
        faults: match args.faults {
            Kind::All => Faults::All,
            Kind::Attacks => Faults::Attacks(None),
            Kind::Everyday => Faults::Everyday,
            Kind::Revisions => Faults::Revisions,
            Kind::Churn => Faults::Churn,
            Kind::Crashes => Faults::Crashes,
            Kind::Leaves => Faults::Leaves,
            Kind::Cables => Faults::Cables,
            Kind::Stalls => Faults::Stalls,
            Kind::None => Faults::None,
        },
        failover: args
            .heartbeat
            .map_or(failover, |heartbeat| Failover::declared(heartbeat, profile)),
        tie_breaker: args.tie_breaker.map(|tie| match tie {
            Tie::None => TieBreaker::None,
            Tie::Git => TieBreaker::Git,
            Tie::Gateway => TieBreaker::Gateway,
        }),
        spread: Spread::None,
        without: Vec::new(),
        stop_at_violation: true,
        explain_from: args
            .explain
            .then(|| Instant::ZERO + args.until.unwrap_or_default().saturating_sub(EXPLAINED)),
        record: None,
    };
    let started = std::time::Instant::now();
    let report = simulate(&options);
    let took = started.elapsed().as_micros().max(1);
    let found = Found {
        seed: args.seed,
        hours: args.hours.hours.clone(),
        violations: report.violations.len(),
        unanswered: report.unanswered.len(),
        restless: report.restless.len(),
        too_many_views: report.too_many_views.len(),
        breaches: report.breaches.len(),
        lost_flows: report.lost_flows.len(),
        hung_flows: report.hung_flows.len(),
        needless_moves: report.needless_moves.len(),
        overlaps: report.overlaps,
        formed_by_hand: report.formed_by_hand,
        takeovers: report.takeovers,
        false_takeovers: report.false_takeovers,
        short_leases: report.short_leases,
        outage_ms: report.outage().into(),
        packets_per_node_s: hundredths(report.packets_per_node_centi()),
        trace: report.trace,
        speedup: (report.span.as_micros() / took) as u64,
    };
    let text = match args.format {
        Format::Json => serde_json::to_string_pretty(&found).unwrap_or_default() + "\n",
        Format::Human => human(args, &report, &found),
    };
    if let Err(failure) = terminal::write(&text) {
        eprintln!("{failure}");
        return Exit::Bad;
    }
    if report.is_clean() { Exit::Fine } else { Exit::Bad }
}

fn hundredths(value: u64) -> serde_json::Number {
    format!("{}.{:02}", value / 100, value % 100).parse().unwrap_or_else(|_| 0.into())
}

/// The line for findings that do not fail the run.
fn counted_findings(report: &Report) -> String {
    let moves = report.needless_moves.len() as u64;
    let overlaps = report.overlaps;
    let rate = hundredths((moves * 10_000).checked_div(overlaps).unwrap_or(0));
    format!(
        "needless moves, overlapping faults {moves} in {overlaps} overlaps, {rate} per 100{}\n",
        first_time(report.needless_moves.first())
    )
}

fn first_time(first: Option<&Violation>) -> String {
    match first {
        Some(first) => format!(" (first at {} s)", first.at.since(Instant::ZERO).as_secs()),
        None => String::new(),
    }
}

fn human(args: &Simulate, report: &Report, found: &Found) -> String {
    use std::fmt::Write as _;

    let mut text = String::new();
    let _ = writeln!(
        text,
        "seed {:#x}: {} nodes, {} VIPs, {} h in {} episodes, {} times faster than real time",
        args.seed, args.nodes, args.vips, found.hours, report.episodes, found.speedup
    );
    let verdict = |count: usize| {
        if count == 0 { "never".to_owned() } else { format!("BROKEN, {count} times") }
    };
    let _ =
        writeln!(text, "two nodes answered for one VIP     {}", verdict(report.violations.len()));
    let _ =
        writeln!(text, "a VIP unanswered after healing     {}", verdict(report.unanswered.len()));
    let _ = writeln!(text, "a VIP went back and forth          {}", verdict(report.restless.len()));
    for (kind, promise) in [
        (Breach::Unavailable, "an outage lasted too long         "),
        (Breach::Unreached, "a client sent to a former owner   "),
        (Breach::Unhealthy, "an unhealthy node kept a VIP      "),
        (Breach::Unexplained, "a VIP moved without a reason      "),
        (Breach::Impatient, "a VIP did not sit out a pause     "),
        (Breach::Premature, "a commit ran before it was allowed"),
        (Breach::FalseReady, "a green status hid an outage      "),
        (Breach::FalseRedundant, "Redundant=True, but no failover   "),
        (Breach::Dropped, "an order or a start stopped a VIP "),
        (Breach::SilentRollback, "the status hid a rollback         "),
        (Breach::UnsafeStop, "may-stop allowed an outage        "),
        (Breach::RefusedStop, "may-stop refused a safe stop      "),
        (Breach::EarlyHook, "a hook ran too early              "),
        (Breach::LostLease, "too many leases were lost         "),
        (Breach::StuckVoters, "the voters did not follow a roster"),
        (Breach::Unforgotten, "a node remembered a former host   "),
    ] {
        let _ = writeln!(
            text,
            "{promise} {}",
            verdict(report.breaches.iter().filter(|(it, _)| *it == kind).count())
        );
    }
    let first =
        report.too_many_views.first().map(|(at, views)| format!(": {views} views until {at:?}"));
    let too_many = verdict(report.too_many_views.len()) + &first.unwrap_or_default();
    let _ = writeln!(text, "too many views after healing       {too_many}");
    if matches!(args.faults, Kind::Leaves | Kind::None) {
        let lost = verdict(report.lost_flows.len());
        let _ = writeln!(text, "connections that a planned move ended {lost}");
        let _ = writeln!(
            text,
            "clients of a dead node without a reset {}",
            verdict(report.hung_flows.len())
        );
    }
    if matches!(args.faults, Kind::Everyday) {
        text += &counted_findings(report);
    }
    if matches!(args.faults, Kind::Revisions) {
        let _ = writeln!(text, "VIPs watched through operations    {}", report.protected_vips);
        let _ = writeln!(text, "redundant VIPs tested by a death   {}", report.promised_failovers);
    }
    if matches!(args.faults, Kind::Churn) {
        let Report { replacements, rosters, hosts, .. } = report;
        let _ = writeln!(
            text,
            "voters replaced                    {replacements} ({rosters} rosters, {hosts} hosts)"
        );
    }
    if report.formed_by_hand > 0 {
        let _ =
            writeln!(text, "lost disks needed `rendezvip form` {} times", report.formed_by_hand);
    }
    let outage = &found.outage_ms;
    let _ = writeln!(
        text,
        "VIPs taken over from dead owners   {} (outage p50 {} ms, p99 {} ms, max {} ms)",
        report.takeovers, outage.p50, outage.p99, outage.max
    );
    let lost = report.false_takeovers;
    let short = report.short_leases;
    let _ =
        writeln!(text, "leases lost for no reason          {lost}, of these {short} short ones");
    let _ = writeln!(text, "datagrams a node sends, a second   {}", found.packets_per_node_s);
    let _ = writeln!(text, "trace                              {}", found.trace);
    text + &first_findings(args, report, found)
}

/// The first broken promises, each with the command that replays it.
fn first_findings(args: &Simulate, report: &Report, found: &Found) -> String {
    use std::fmt::Write as _;

    let mut text = String::new();
    let names = |broken: &Violation| broken.nodes.map(|node| char::from(b'a' + node as u8));
    let answers =
        report.violations.iter().chain(&report.unanswered).map(|broken| match names(broken) {
            [one, other] if one == other => (broken, format!("nobody answers for {}", broken.vip)),
            [one, other] => {
                (broken, format!("nodes {one} and {other} both answer for {}", broken.vip))
            }
        });
    let lost = report.lost_flows.iter().map(|broken| {
        let [one, other] = names(broken);
        (broken, format!("node {other} does not pass a connection to {} on to {one}", broken.vip))
    });
    let hung = report.hung_flows.iter().map(|broken| {
        let [one, other] = names(broken);
        (
            broken,
            format!(
                "node {one} cannot reset a connection to {}, as {other} says nothing about it",
                broken.vip
            ),
        )
    });
    let breaches = report.breaches.iter().map(|(kind, broken)| {
        let [node, _] = names(broken);
        (broken, describe_breach(*kind, node, broken.vip))
    });
    for (broken, what) in answers.chain(lost).chain(hung).chain(breaches).take(5) {
        let seconds = broken.at.as_micros() / 1_000_000;
        let replay = replay_command(args, found, seconds + 1);
        let _ = writeln!(text, "at {seconds} s: {what}\n  replay: {replay}");
    }
    if !report.is_clean() && report.has_only_open_faults() {
        let names = some(BTreeSet::from_iter(&report.open_faults), usize::MAX);
        let _ = writeln!(text, "each finding has the cause of an open fault: {names}");
    }
    text
}

fn describe_breach(kind: Breach, node: char, vip: Vip) -> String {
    match kind {
        Breach::Unreached => {
            format!("the client does not send to node {node}, which owns {vip}")
        }
        Breach::Unavailable => format!("{vip} stays down although node {node} could serve it"),
        Breach::Unhealthy => format!("node {node} owns {vip} although its check fails"),
        Breach::Unexplained => format!("{vip} moves to node {node} without a reason"),
        Breach::Impatient => format!("{vip} moves to node {node} within the patience"),
        Breach::Premature => format!("node {node} runs a commit that has to wait"),
        Breach::FalseReady => {
            format!("node {node} has a green status or Ready=True although {vip} stays unreachable")
        }
        Breach::FalseRedundant => {
            format!("{vip} had Redundant=True, and stays down after the death of node {node}")
        }
        Breach::Dropped => {
            format!("an operation on node {node} stops {vip}, which git still declares")
        }
        Breach::SilentRollback => {
            format!("node {node} runs manifests without {vip}, and does not say RolledBack")
        }
        Breach::UnsafeStop => {
            format!("may-stop said yes on node {node}, and its stop leaves {vip} unreachable")
        }
        Breach::RefusedStop => format!("may-stop says no on node {node} of a healthy cluster"),
        Breach::EarlyHook => format!("node {node} runs a hook for {vip} within the patience"),
        Breach::StuckVoters => format!("node {node} does not follow the newest roster"),
        Breach::Unforgotten => format!("node {node} still names a host that is long gone"),
        Breach::StaleOwner => format!("node {node} takes {vip} with stale data"),
        Breach::DemotedOwner => format!("node {node} runs the backup script with {vip}"),
        Breach::LostLease => {
            format!("node {node} loses a lease, and the faults do not explain that many")
        }
    }
}

/// The command that repeats this simulation up to the second `until`, with explanations.
fn replay_command(args: &Simulate, found: &Found, until: u64) -> String {
    let mut command = format!(
        "rendezvip simulate --nodes {} --vips {} --hours {} --seed {:#x}",
        args.nodes, args.vips, found.hours, args.seed
    );
    if let Some(loss) = args.loss {
        command += &format!(" --loss {}.{}", loss / 10, loss % 10);
    }
    if matches!(args.profile, Speed::Fast) {
        command += " --profile fast";
    }
    if let Some(heartbeat) = args.heartbeat {
        command += &format!(" --heartbeat {}", written(heartbeat));
    }
    if let Some(tie) = args.tie_breaker.and_then(|tie| tie.to_possible_value()) {
        command += &format!(" --tie-breaker {}", tie.get_name());
    }
    if !matches!(args.faults, Kind::All)
        && let Some(kind) = args.faults.to_possible_value()
    {
        command += &format!(" --faults {}", kind.get_name());
    }
    format!("{command} --until {until} --explain")
}
