//! `rendezvip doctor`: whether this host is fit, what must be fixed, and which heartbeat suits it.
//!
//! In: the node configuration, the host. Out: findings for people or as JSON; exit code 1 if something must be fixed.
//! Not here: collecting facts and judging them (`agent::doctor`).

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use super::args::{Format, time_limit};
use super::exit::Exit;
use super::node_client::{NodeClient, node_file};
use super::paint::Paint;
use super::terminal;
use rendezvip_agent::doctor::judge::{self, Finding, Fits, State};
use rendezvip_agent::doctor::service;
use rendezvip_agent::doctor::{self as host, Facts, Peers, Refusal, Seen};
use rendezvip_agent::host_name::node_name;
use rendezvip_agent::segment::round_trips::RoundTripStats;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_core::failure::Failure;
use rendezvip_core::manifest::agent_file::DEFAULT_PATH;
use rendezvip_core::manifest::desired::TieBreaker;
use rendezvip_core::name::NodeName;
use rendezvip_core::phrase::count as counted;

/// Check this host for problems, and recommend a heartbeat interval
///
/// Checks the kernel, the packet filter, interfaces, permissions, limits, files, clocks and peers, and measures how late
/// the host wakes up a thread. Runs the health checks and asks the git server as the service does. Changes nothing, but
/// for a trial ticket with `tieBreaker: git`. Without root rights it names the checks that it had to skip. Exits with 1 if
/// there is a problem to fix.
#[derive(Debug, Args)]
pub struct Doctor {
    /// The node configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    config: PathBuf,
    /// Duration of the measurement
    #[arg(long = "for", value_name = "SPAN", default_value = "5s", value_parser = time_limit)]
    span: Duration,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// Runs the command.
pub fn run(args: &Doctor) -> Exit {
    let mut refused = Vec::new();
    let file = node_file(&args.config).map_err(|error| refused.push(error)).ok();
    let name = file.as_ref().and_then(|file| node_name(file).map_err(|error| refused.push(error)).ok());
    let refused = refused.iter().flat_map(Refusal::all);
    let mut findings: Vec<Finding> = refused.map(|refusal| Finding::refused("file", refusal)).collect();
    let daemon = file.as_ref().and_then(host::daemon);
    let timing = match file.as_ref().map(|file| NodeClient::of(file).loop_timing()) {
        Some(Ok(timing)) => Some(timing),
        Some(Err(Failure { code, message, help })) if daemon.is_some() => {
            findings.push(Finding::refused("daemon", Refusal { code: code.to_owned(), message, help: Some(help) }));
            None
        }
        _ => None,
    };
    let desired = file.as_ref().and_then(host::desired);
    let declared = host::declared(timing.as_ref(), desired.as_ref().map(|desired| desired.cluster.failover));
    if let Some((file, _)) = file.as_ref().zip(desired.as_ref().filter(|it| it.cluster.tie_breaker == TieBreaker::Git))
    {
        // The daemon pushes a trial ticket during the measurement. Without the right to ask, its last trial counts.
        let _ = NodeClient::of(file).send(&ControlCommand::Reconcile { accept_history: None });
    }
    let service = match &file {
        Some(file) => match std::fs::read(&args.config) {
            Ok(text) => service::run(&text, file),
            Err(error) => Seen::Not(error.to_string()),
        },
        None => Seen::Not("the node configuration has errors".to_owned()),
    };
    let mut facts = host::look(service, file.as_ref(), name.as_ref(), desired.as_ref(), args.span, daemon, timing);
    if let (Some(file), Peers::Daemon { .. }) = (&file, &facts.peers) {
        let status = NodeClient::of(file).status().map(|(status, _)| status).ok();
        facts.displaced = status.as_ref().map(host::displaced).unwrap_or_default();
        findings.extend(status.iter().flat_map(judge::drift));
        findings.extend(status.iter().filter_map(judge::tie));
    }
    let fits = judge::fits(&facts, declared);
    let name = name.as_ref().map(NodeName::as_str);
    findings.extend(judge::judge(&facts, &fits));
    findings.extend(host::links::findings(&facts, desired.as_ref().map(|desired| desired.cluster.failover)));
    let text = match args.format {
        Format::Human => human(name, &facts, &findings, &fits, Paint(terminal::colour())),
        Format::Json => json(name, &facts, &findings, &fits),
    };
    terminal::print(&text);
    if findings.iter().any(|finding| finding.state == State::Mend) { Exit::Bad } else { Exit::Fine }
}

#[derive(Serialize)]
struct JsonReport<'a> {
    node: Option<&'a str>,
    verdict: &'static str,
    kernel: &'a str,
    findings: &'a [Finding],
    heartbeat: &'a Fits,
    pulse: Lateness,
    peers: Vec<&'a RoundTripStats>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Lateness {
    real_time: bool,
    span_ms: u64,
    p50_us: u64,
    p99_us: u64,
    max_us: u64,
}

fn json(node: Option<&str>, facts: &Facts, findings: &[Finding], fits: &Fits) -> String {
    let mend = findings.iter().any(|finding| finding.state == State::Mend);
    let pulse = facts.pulse;
    let report = JsonReport {
        node,
        verdict: if mend { "mend" } else { "fine" },
        kernel: &facts.kernel,
        findings,
        heartbeat: fits,
        pulse: Lateness {
            real_time: pulse.real_time,
            span_ms: pulse.span_ms,
            p50_us: pulse.p50,
            p99_us: pulse.p99,
            max_us: pulse.max,
        },
        peers: facts.peers.round_trips().map(|(trip, _)| trip).collect(),
    };
    serde_json::to_string(&report).unwrap_or_default() + "\n"
}

fn human(node: Option<&str>, facts: &Facts, findings: &[Finding], fits: &Fits, paint: Paint) -> String {
    let mut text = String::new();
    let who = node.map_or_else(|| "this host".to_owned(), str::to_owned);
    let _ = writeln!(text, "{}\n", paint.strong(&format!("{who}, Linux {}", facts.kernel)));
    let widest = findings.iter().map(|finding| finding.check.chars().count()).max().unwrap_or(0);
    for finding in findings {
        let state = format!("{:<6}", finding.state.word());
        let state = match finding.state {
            State::Fine => paint.good(&state),
            State::Note | State::Unseen => paint.fair(&state),
            State::Mend => paint.bad(&state),
        };
        let code = finding.code.as_ref().map_or_else(String::new, |code| format!("{code}: "));
        let _ = writeln!(text, "{state}  {:<widest$}  {code}{}", finding.check, finding.message);
        if let Some(help) = finding.help.as_ref().filter(|help| !help.is_empty()) {
            let _ = writeln!(text, "{:8}{:widest$}  = help: {help}", "", "");
        }
    }
    let count = |state: State| findings.iter().filter(|finding| finding.state == state).count();
    let things = |count| counted(count, "thing");
    let (mend, note, unseen) = (count(State::Mend), count(State::Note), count(State::Unseen));
    text.push('\n');
    let verdict = if mend == 0 {
        paint.good("nothing must be fixed")
    } else {
        paint.bad(&format!("{} must be fixed", things(mend)))
    };
    let _ = write!(text, "{verdict}");
    if note > 0 {
        let _ = write!(text, "; {} worth knowing", things(note));
    }
    if unseen > 0 {
        let _ = write!(text, "; {} could not be checked", things(unseen));
    }
    let _ = writeln!(text, "\n{}", fits.sentence());
    text
}

#[cfg(test)]
mod tests;
