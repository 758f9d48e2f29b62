//! `rendezvip doctor`: whether this host is fit, and what must be fixed.

mod forwarding;
mod unit;

use std::fmt::Write as _;
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::shared::args::{Format, time_limit};
use crate::shared::exit::Exit;
use crate::shared::node_client::{NodeClient, node_file};
use crate::shared::paint::Paint;
use crate::terminal;
use crate::workstation::init::here::install;
use rendezvip_agent::doctor::judge::{self, Finding, Fits, State};
use rendezvip_agent::doctor::service;
use rendezvip_agent::doctor::{self as host, Facts, Peers, Refusal, Seen};
use rendezvip_agent::host_name::node_name;
use rendezvip_agent::segment::round_trips::RoundTripStats;
use rendezvip_agent::shared::message::ControlCommand;
use rendezvip_agent::system::cannot_run::CannotRun;
use rendezvip_manifest::agent_file::DEFAULT_PATH;
use rendezvip_manifest::desired::TieBreaker;
use rendezvip_types::failure::Failure;
use rendezvip_types::name::NodeName;
use rendezvip_types::phrase::count as counted;

/// Check this host for problems, and name their remedies
///
/// Checks the kernel, the packet filter, interfaces, permissions, limits, files, clocks and peers,
/// and measures how late the host wakes up a thread. Runs the health checks and asks the git server
/// as the service does. A running daemon repeats its probe of the forwarding, and pushes a trial
/// ticket with `tieBreaker: git`. Nothing else changes unless an option says so. Without
/// root rights it names the checks that it had to skip. Exits with 1 if there is a problem to fix.
#[derive(Debug, Args)]
pub(crate) struct Doctor {
    /// The node configuration
    #[arg(long, value_name = "FILE", default_value = DEFAULT_PATH)]
    config: PathBuf,
    /// Duration of the measurement
    #[arg(long = "for", value_name = "SPAN", default_value = "5s", value_parser = time_limit)]
    span: Duration,
    /// Also show which fixed heartbeats this host could sustain
    #[arg(long)]
    verbose: bool,
    #[command(flatten)]
    forwarding: forwarding::ForwardingArgs,
    /// Output format
    #[arg(long, value_enum, default_value_t)]
    format: Format,
}

/// The value, or `None` after adding the errors of the node configuration to the findings.
fn or_report<T>(result: Result<T, CannotRun>, findings: &mut Vec<Finding>) -> Option<T> {
    if let Err(error) = &result {
        for refusal in Refusal::all(error) {
            findings.push(Finding::refused("file", refusal));
        }
    }
    result.ok()
}

fn no_node_yet() -> Failure {
    let help = "run `rendezvip init --here` on the first host, and `rendezvip init --join` on the \
                others; or run the playbook";
    Failure::new("RV0512", "this host is not a node yet", help)
}

/// Tells an operator what the command waits for. Scripts and logs get only the result.
fn say_progress(sentence: &str) {
    if std::io::stderr().is_terminal() {
        eprintln!("{sentence}");
    }
}

/// Runs the command.
pub(crate) fn run(args: &Doctor) -> Exit {
    let mut findings = Vec::new();
    // The package's example names a key and a repository that nobody has.
    let is_untouched = args.config == Path::new(DEFAULT_PATH) && install::is_untouched();
    let file = if is_untouched { Err(no_node_yet().into()) } else { node_file(&args.config) };
    let file = or_report(file, &mut findings);
    let name = file.as_ref().and_then(|file| or_report(node_name(file), &mut findings));
    let daemon = file.as_ref().and_then(host::daemon);
    // Another configuration may belong to a daemon that the unit does not start.
    if daemon.is_none() && args.config == Path::new(DEFAULT_PATH) {
        findings.extend(unit::finding());
    }
    if args.config == Path::new(DEFAULT_PATH) {
        findings.extend(unit::failed_hooks());
        findings.extend(unit::incomplete_units());
        findings.extend(unit::exposed_hooks());
        findings.extend(unit::hidden_package());
        findings.extend(daemon.and_then(unit::replaced_binary));
    }
    if let Some(failure) = file.as_ref().and_then(|file| NodeClient::of(file).missing_port()) {
        let refusals = Refusal::all(&failure.into());
        findings.extend(refusals.into_iter().map(|refusal| Finding::refused("port", refusal)));
    }
    findings.extend(file.iter().flat_map(crate::shared::check_scripts::findings));
    let timing = match file.as_ref().map(|file| NodeClient::of(file).loop_timing()) {
        Some(Ok(timing)) => Some(timing),
        Some(Err(Failure { code, message, help })) if daemon.is_some() => {
            findings.push(Finding::refused(
                "daemon",
                Refusal { code: code.to_owned(), message, help: Some(help) },
            ));
            None
        }
        _ => None,
    };
    let desired = file.as_ref().and_then(host::desired);
    let declared =
        host::declared(timing.as_ref(), desired.as_ref().map(|desired| desired.cluster.failover));
    if let Some(file) = &file
        && let Some(desired) = &desired
        && desired.cluster.tie_breaker == TieBreaker::Git
    {
        // The daemon pushes a trial ticket during the measurement. Without the right to ask, its
        // last trial counts.
        let _ = NodeClient::of(file).send(&ControlCommand::Reconcile { accept_history: None });
    }
    findings.extend(file.as_ref().and_then(|file| args.forwarding.send(&NodeClient::of(file))));
    if file.is_some() {
        say_progress("Trying the health checks and the git server as the service does.");
    }
    let service = match &file {
        Some(file) => match std::fs::read(&args.config) {
            Ok(text) => service::run(&text, file),
            Err(error) => Seen::Not(error.to_string()),
        },
        None if is_untouched => Seen::Not(no_node_yet().message),
        None => Seen::Not("the node configuration has errors".to_owned()),
    };
    say_progress(&format!(
        "Measuring for {} how late this host wakes up a thread (`--for` sets that time), then \
         pinging the peers.",
        rendezvip_types::duration::written(args.span)
    ));
    let mut facts = host::look(
        service,
        file.as_ref(),
        name.as_ref(),
        desired.as_ref(),
        args.span,
        daemon,
        timing,
    );
    if let (Some(file), Peers::Daemon { .. }) = (&file, &facts.peers) {
        let status = NodeClient::of(file).status().map(|(status, _)| status).ok();
        facts.displaced = status.as_ref().map(host::displaced).unwrap_or_default();
        findings.extend(status.iter().flat_map(judge::drift));
        findings.extend(status.iter().flat_map(judge::recent_faults));
        findings.extend(status.iter().filter_map(judge::tie));
        findings.extend(status.iter().flat_map(|status| args.forwarding.findings(status)));
    }
    if let (Some(file), Some(name), Some(desired)) = (&file, &name, &desired)
        && let Some(refusal) = host::wrong_bind(file, name, desired)
    {
        facts.ports.get_or_insert_default().push(refusal);
        // The bind explains why the peers are silent.
        if let Peers::Daemon { .. } = facts.peers {
            facts.peers = Peers::Unknown("`gossip.bind` does not reach them".to_owned());
        }
    }
    let fits = judge::fits(&facts, declared);
    let name = name.as_ref().map(NodeName::as_str);
    findings.extend(judge::judge(&facts, &fits));
    findings.extend(host::links::findings(
        &facts,
        desired.as_ref().map(|desired| desired.cluster.failover),
    ));
    let text = match args.format {
        Format::Human => {
            let text = human(name, &facts, &findings, Paint(terminal::colour()));
            if args.verbose { format!("{text}\n{}\n", fits.sentence()) } else { text }
        }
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

/// The verdict, and then the findings with the gravest first.
fn human(node: Option<&str>, facts: &Facts, findings: &[Finding], paint: Paint) -> String {
    let host = format!("{} (Linux {})", node.unwrap_or("this host"), facts.kernel);
    let mut text = verdict(&host, findings, paint) + "\n\n";
    let widest = findings.iter().map(|it| it.subject().chars().count()).max().unwrap_or(0);
    for state in [State::Mend, State::Note, State::Unseen, State::Fine] {
        let word = format!("{:<6}", state.word());
        let word = match state {
            State::Fine => paint.good(&word),
            State::Note | State::Unseen => paint.fair(&word),
            State::Mend => paint.bad(&word),
        };
        for finding in findings.iter().filter(|finding| finding.state == state) {
            let code = finding.code.as_ref().map_or_else(String::new, |code| format!("{code}: "));
            let subject = finding.subject();
            let _ = writeln!(text, "{word}  {subject:<widest$}  {code}{}", finding.message);
            if let Some(help) = finding.help.as_ref().filter(|help| !help.is_empty()) {
                let _ = writeln!(text, "{:8}{:widest$}  = help: {help}", "", "");
            }
        }
    }
    text
}

fn verdict(host: &str, findings: &[Finding], paint: Paint) -> String {
    let count = |state: State| findings.iter().filter(|finding| finding.state == state).count();
    let mut text = match count(State::Mend) {
        0 => paint.good("Nothing must be fixed"),
        problems => paint.bad(&format!("{} must be fixed", counted(problems, "problem"))),
    };
    text += &format!(" on {host}");
    for (state, noun) in [(State::Note, "note"), (State::Unseen, "skipped check")] {
        if count(state) > 0 {
            text += &format!("; {}", counted(count(state), noun));
        }
    }
    text + "."
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use rendezvip_agent::doctor::service::Attempts;
    use rendezvip_agent::doctor::trial::Trial;
    use rendezvip_agent::doctor::{
        Clock, Interface, KeptFile, Mode, Rights, State as StateFolder, Whose, pulse::Pulse,
    };
    use rendezvip_agent::host::fence::Coverage;
    use rendezvip_agent::host::surroundings::host_watch::MissingAddress;
    use rendezvip_agent::host::surroundings::ruleset::{Harm, SavedTables};
    use rendezvip_agent::shared::state::LoopTiming;
    use rendezvip_agent::system::error::HostError;
    use rendezvip_manifest::desired::{Failover, Profile};
    use rendezvip_types::name::NodeName;

    fn trip(node: &str, p50: u64, lost: usize) -> RoundTripStats {
        let node = NodeName::new(node).unwrap();
        RoundTripStats {
            node,
            p50,
            p99: p50 * 3,
            max: p50 * 9,
            jitter: p50 / 4,
            samples: 512 - lost,
            lost,
        }
    }

    /// An interface without any problem.
    fn plain() -> Interface {
        Interface {
            allowed: true,
            wanted: true,
            up: true,
            running: true,
            multicast: true,
            filter: Some(true),
            ..Interface::default()
        }
    }

    /// A service that can do everything.
    fn attempts() -> Attempts {
        Attempts {
            user: "rendezvip".to_owned(),
            rights: Rights {
                of: Whose::Service,
                capabilities: 3 << 12,
                memlock: None,
                rtprio: 10,
                real_time: true,
            },
            closed: Default::default(),
            checks: [("https".parse().unwrap(), Ok(()))].into(),
            denied: Default::default(),
            hooks: Default::default(),
            servers: vec![("ssh://git.example/vips.git".to_owned(), Ok(()))],
        }
    }

    fn failed_attempts() -> Attempts {
        let denied = "Permission denied (os error 13)";
        let refused = Refusal {
            code: "RV0405".to_owned(),
            message: "https://git.example/vips.git refuses the credentials".to_owned(),
            help: Some("`rendezvip explain RV0405` shows the remedy".to_owned()),
        };
        let failed = |reason: &str| Err(reason.to_owned());
        Attempts {
            closed: [
                ("/etc/rendezvip/gossip.key".into(), denied.to_owned()),
                ("/run/rendezvip".into(), "Read-only file system".to_owned()),
            ]
            .into(),
            checks: [
                ("db".parse().unwrap(), failed("/srv/check-db: Permission denied (os error 13)")),
                ("https".parse().unwrap(), failed("Connection refused (os error 111)")),
            ]
            .into(),
            denied: ["db".parse().unwrap()].into(),
            hooks: [("/srv/on-acquired".into(), "Permission denied".to_owned())].into(),
            servers: vec![("https://git.example/vips.git".to_owned(), Err(refused))],
            ..attempts()
        }
    }

    fn fit() -> Facts {
        Facts {
            kernel: "6.12.9".to_owned(),
            preemption: Some("none voluntary (full)".to_owned()),
            fence: Seen::So(Trial::Stands {
                owned: true,
                coverage: Coverage::AllFrames,
                renews_by_frames: true,
                denies_rewrites: false,
                missing_modules: Vec::new(),
            }),
            rights: Rights {
                of: Whose::Daemon(812),
                capabilities: u64::MAX,
                memlock: None,
                rtprio: 0,
                real_time: true,
            },
            service: Seen::So(attempts()),
            pulse: Pulse { real_time: true, span_ms: 5000, p50: 61, p99: 140, max: 800 },
            clock: Clock {
                realtime: 1_790_000_000,
                stepped_ms: 0,
                synchronised: Seen::So(true),
                source: Seen::So("tsc".to_owned()),
                slew_ppm: 0,
            },
            unlimited_chrony: false,
            interfaces: Seen::So(vec![Interface {
                name: "eth0".to_owned(),
                subnets: vec!["10.99.0.0/16".parse().unwrap(), "fd99::/64".parse().unwrap()],
                arp_ignore: 1,
                ..plain()
            }]),
            absent: Vec::new(),
            missing_address: None,
            displaced: BTreeMap::new(),
            files: vec![KeptFile {
                field: "gossip.keyFile",
                path: "/etc/rendezvip/gossip.key".to_owned(),
                secret: true,
                mode: Mode::Is(0o600),
            }],
            state: Some(StateFolder {
                path: "/var/lib/rendezvip".to_owned(),
                volatile: false,
                full: false,
            }),
            ports: None,
            programs: Vec::new(),
            peers: Peers::Daemon {
                silent: Default::default(),
                round_trips: vec![trip("edge-b", 310, 0), trip("edge-c", 280, 2)],
                latest_us: 2_100,
                probed: vec![trip("edge-d", 290, 0)],
            },
            lingering: Default::default(),
            tuned: None,
            rivals: Vec::new(),
            saved_tables: Vec::new(),
        }
    }

    fn kept(field: &'static str, mode: Mode) -> KeptFile {
        KeptFile { field, path: "/etc/rendezvip/file".to_owned(), secret: true, mode }
    }

    fn unfit() -> Facts {
        let in_use = std::io::Error::from_raw_os_error(libc::EADDRINUSE);
        Facts {
            kernel: "6.1.0-28-amd64".to_owned(),
            preemption: Some("none (voluntary) full".to_owned()),
            fence: Seen::So(Trial::Stands {
                owned: false,
                coverage: Coverage::AllFrames,
                renews_by_frames: true,
                denies_rewrites: false,
                missing_modules: vec!["nft_dup_ipv6".to_owned(), "nft_hash".to_owned()],
            }),
            rights: Rights {
                of: Whose::Daemon(812),
                capabilities: 1 << 12,
                memlock: Some(8 << 20),
                rtprio: 10,
                real_time: false,
            },
            service: Seen::So(failed_attempts()),
            pulse: Pulse { real_time: true, span_ms: 5000, p50: 90, p99: 12_300, max: 71_000 },
            clock: Clock {
                realtime: 1_790_000_000,
                stepped_ms: -1_200,
                synchronised: Seen::So(false),
                source: Seen::So("jiffies".to_owned()),
                slew_ppm: -83_300,
            },
            unlimited_chrony: true,
            interfaces: Seen::So(vec![
                Interface {
                    name: "eth0.100".to_owned(),
                    subnets: vec!["10.99.0.0/16".parse().unwrap()],
                    multicast: false,
                    arp_ignore: 8,
                    rp_filter: 1,
                    proxy_arp: true,
                    promiscuous: true,
                    arp_filter: true,
                    ipv6_disabled: true,
                    merges_packets: true,
                    ..plain()
                },
                Interface {
                    name: "br0".to_owned(),
                    up: false,
                    subnets: vec!["10.98.0.0/16".parse().unwrap()],
                    snooping: true,
                    shared_mac: true,
                    wireless: true,
                    filter: None,
                    ..plain()
                },
                Interface { name: "eth1".to_owned(), allowed: false, ..plain() },
            ]),
            absent: vec!["eth7".to_owned()],
            missing_address: None,
            displaced: BTreeMap::new(),
            files: vec![
                kept("source.git.credentialsFile", Mode::Is(0o644)),
                kept(
                    "source.git.sshKeyFile",
                    Mode::Missing("No such file or directory (os error 2)".to_owned()),
                ),
                KeptFile {
                    path: "/etc/rendezvip/gossip.key".to_owned(),
                    ..kept("gossip.keyFile", Mode::Is(0o600))
                },
            ],
            state: Some(StateFolder {
                path: "/run/rendezvip".to_owned(),
                volatile: true,
                full: true,
            }),
            ports: Some(vec![Refusal::from(&HostError::bind(
                "UDP 0.0.0.0:7847 (gossip.bind)",
                &in_use,
            ))]),
            programs: Vec::new(),
            peers: Peers::Daemon {
                silent: Default::default(),
                round_trips: vec![trip("edge-b", 900, 60), trip("edge-c", 0, 512)],
                latest_us: 90_000,
                probed: Vec::new(),
            },
            lingering: ["10.99.0.100", "fd99::100"].map(|vip| vip.parse().unwrap()).into(),
            tuned: None,
            rivals: vec!["keepalived".to_owned()],
            saved_tables: vec![SavedTables {
                path: "/etc/nftables.conf".to_owned(),
                lines: vec![(12, 80)],
                harm: Harm::Unloadable,
            }],
        }
    }

    fn shown(facts: &Facts, declared: Option<Failover>) -> String {
        let fits = judge::fits(facts, declared);
        human(Some("edge-a"), facts, &judge::judge(facts, &fits), Paint(false))
    }

    const DECLARED: Failover = Failover::declared(Duration::from_millis(100), Profile::Default);

    #[test]
    fn healthy_host_needs_nothing() {
        insta::assert_snapshot!(shown(&fit(), Some(DECLARED)));
        let fits = judge::fits(&fit(), Some(DECLARED));
        insta::assert_snapshot!(json(Some("edge-a"), &fit(), &judge::judge(&fit(), &fits), &fits));
    }

    #[test]
    fn every_problem_has_a_remedy() {
        insta::assert_snapshot!(shown(&unfit(), Some(DECLARED)));
        let findings = judge::judge(&unfit(), &judge::fits(&unfit(), None));
        let bare = |finding: &&Finding| {
            finding.state == State::Mend && (finding.code.is_none() || finding.help.is_none())
        };
        assert_eq!(findings.iter().find(bare), None);
    }

    /// Checks examples in the manual that no test can take from a real host: its clock would have
    /// to be set back by years, its event loop blocked at real-time priority, its kernel stripped
    /// of modules, or its network card a real one.
    #[test]
    fn manual_shows_findings_of_other_hosts() {
        let unset = Facts { clock: Clock { realtime: 0, ..fit().clock }, ..fit() };
        let late = Facts { pulse: unfit().pulse, ..fit() };
        let manual = include_str!("../../../../../docs/errors.md");
        let slewed = Facts { clock: Clock { slew_ppm: -83_300, ..fit().clock }, ..fit() };
        let lacking = Facts { fence: unfit().fence, ..fit() };
        let Seen::So(mut interfaces) = fit().interfaces else { unreachable!("there is one") };
        interfaces[0].merges_packets = true;
        let merging = Facts { interfaces: Seen::So(interfaces), ..fit() };
        let sandboxed = Facts { service: unfit().service, ..fit() };
        let missing = MissingAddress {
            declared: "10.99.0.10".parse().unwrap(),
            here: vec!["10.99.0.77".parse().unwrap()],
        };
        let moved = Facts { missing_address: Some(missing), ..fit() };
        let hosts = [
            ("RV0350", moved),
            ("RV0323", unset),
            ("RV0320", late),
            ("RV0330", slewed),
            ("RV0331", lacking),
            ("RV0332", merging),
            ("RV0340", sandboxed),
        ];
        for (code, facts) in hosts {
            let shown = shown(&facts, Some(DECLARED));
            let excerpt: Vec<&str> =
                shown.lines().skip_while(|line| !line.contains(code)).take(2).collect();
            assert!(
                manual.contains(&format!("```text\n{}\n```", excerpt.join("\n"))),
                "{}",
                excerpt.join("\n")
            );
        }
    }

    /// DHCP gave another node another address. Its own heartbeats still arrive here, and say so.
    #[test]
    fn silent_peer_without_its_address_is_named() {
        let peers = Peers::Daemon {
            silent: Default::default(),
            round_trips: vec![trip("edge-c", 0, 512)],
            latest_us: 0,
            probed: Vec::new(),
        };
        let missing = MissingAddress {
            declared: "10.99.0.12".parse().unwrap(),
            here: vec!["10.99.0.77".parse().unwrap()],
        };
        let note = format!("{}: {missing}", MissingAddress::CODE);
        let facts = Facts { peers, displaced: [("edge-c".parse().unwrap(), note)].into(), ..fit() };
        let shown = shown(&facts, Some(DECLARED));
        let line = shown.lines().find(|line| line.contains("edge-c")).unwrap();
        assert!(
            line.contains("RV0350: edge-c: the host lacks 10.99.0.12, the address of its Node"),
            "{line}"
        );
    }

    fn lateness(facts: &Facts) -> (State, String) {
        let findings = judge::judge(facts, &judge::fits(facts, Some(DECLARED)));
        let finding = findings.into_iter().find(|finding| finding.check == "lateness").unwrap();
        (finding.state, finding.message)
    }

    #[test]
    fn ordinary_thread_does_not_judge_daemon() {
        let ordinary = Pulse { real_time: false, ..unfit().pulse };
        let (state, message) = lateness(&Facts { pulse: ordinary, ..fit() });
        assert_eq!(
            (state, &*message),
            (State::Fine, "the daemon woke 2.1 ms late at the worst since it started")
        );
        let alone = Facts { pulse: ordinary, peers: Peers::Probed(Vec::new()), ..fit() };
        assert_eq!(lateness(&alone).0, State::Note);
        assert_eq!(lateness(&Facts { pulse: unfit().pulse, ..alone }).0, State::Mend);
    }

    #[test]
    fn adapting_node_needs_no_heartbeat() {
        let stalling = Facts { pulse: unfit().pulse, preemption: unfit().preemption, ..fit() };
        let shown = shown(&stalling, Some(Failover::default()));
        assert!(shown.starts_with("Nothing must be fixed"), "{shown}");
        assert!(!shown.contains("failover.heartbeat"), "{shown}");
    }

    #[test]
    fn missing_margin_is_a_note() {
        let facts = |max| Facts { pulse: Pulse { max, ..fit().pulse }, ..fit() };
        assert_eq!(lateness(&facts(40_000)).0, State::Note);
        assert_eq!(lateness(&facts(15_000)).0, State::Fine);
    }

    #[test]
    fn old_kernel_leaves_other_programs_alone() {
        let stands = Trial::Stands {
            owned: false,
            coverage: Coverage::OwnFrames,
            renews_by_frames: false,
            denies_rewrites: false,
            missing_modules: Vec::new(),
        };
        let facts = Facts { fence: Seen::So(stands), ..fit() };
        let findings = judge::judge(&facts, &judge::fits(&facts, Some(DECLARED)));
        let found: Vec<_> = findings.iter().filter(|it| it.state != State::Fine).collect();
        assert_eq!(
            found.iter().map(|it| (it.check.as_str(), it.state)).collect::<Vec<_>>(),
            [("gate", State::Note), ("renewals", State::Note)]
        );
        assert!(found[1].message.contains("iptables-save"), "{found:?}");
        assert!(found[0].message.contains("other programs can announce VIPs"), "{found:?}");
    }

    #[test]
    fn chrony_without_slew_limit_is_a_note() {
        let facts = Facts { unlimited_chrony: true, ..fit() };
        let findings = judge::judge(&facts, &judge::fits(&facts, Some(DECLARED)));
        let found: Vec<_> = findings.iter().filter(|it| it.state != State::Fine).collect();
        assert_eq!(
            found.iter().map(|it| (it.check.as_str(), it.state)).collect::<Vec<_>>(),
            [("clock", State::Note)]
        );
        assert!(found[0].help.as_ref().unwrap().contains("maxslewrate 5000"), "{found:?}");
    }

    #[test]
    fn running_heartbeat_comes_first() {
        let timing = LoopTiming {
            tuned: None,
            heartbeat_ms: Some(1000),
            late: 0,
            latest_us: 0,
            peers: Vec::new(),
            silent: Default::default(),
        };
        assert_eq!(
            host::declared(Some(&timing), None),
            Some(Failover { heartbeat: Duration::from_secs(1), ..DECLARED })
        );
        assert_eq!(host::declared(None, Some(DECLARED)), Some(DECLARED));
    }

    #[test]
    fn all_saved_tables_are_deleted_at_once() {
        let saved = SavedTables {
            path: "/etc/nftables.conf".to_owned(),
            lines: vec![(1, 9), (12, 40)],
            harm: Harm::NeedsInterfaces,
        };
        let facts = Facts { saved_tables: vec![saved], ..fit() };
        let findings = judge::judge(&facts, &judge::fits(&facts, None));
        let found = findings.iter().find(|it| it.code.as_deref() == Some("RV0329")).unwrap();
        assert!(found.message.contains("refuses the whole file at boot"), "{}", found.message);
        assert!(
            found.help.as_ref().unwrap().starts_with("sed -i '1,9d;12,40d' /etc/nftables.conf"),
            "{:?}",
            found.help
        );
    }

    #[test]
    fn unused_interface_needs_no_fix() {
        let facts = |wanted| {
            let subnets = vec!["10.96.0.0/16".parse().unwrap()];
            let one = Interface {
                name: "dummy0".to_owned(),
                wanted,
                subnets,
                multicast: false,
                ..plain()
            };
            Facts { interfaces: Seen::So(vec![one]), ..fit() }
        };
        let states = |facts: &Facts| {
            let findings = judge::judge(facts, &judge::fits(facts, None));
            let of_it: Vec<_> = findings.into_iter().filter(|it| it.check == "dummy0").collect();
            of_it.into_iter().map(|it| (it.state, it.code)).collect::<Vec<_>>()
        };
        assert_eq!(states(&facts(true)), [(State::Mend, Some("RV0325".to_owned()))]);
        assert_eq!(states(&facts(false)), [(State::Note, None)]);
    }

    #[test]
    fn unknown_facts_are_no_fault() {
        let facts = Facts {
            fence: Seen::Not(
                "this user cannot create a network namespace for the trial; use sudo".to_owned(),
            ),
            rights: Rights {
                of: Whose::Caller,
                capabilities: 0,
                memlock: Some(8 << 20),
                rtprio: 0,
                real_time: false,
            },
            service: Seen::Not(
                "only root can run commands in the service's environment; use sudo".to_owned(),
            ),
            interfaces: Seen::Not(
                "cannot open a netlink socket: Permission denied (EACCES)".to_owned(),
            ),
            peers: Peers::Unknown("no daemon answers".to_owned()),
            files: vec![KeptFile { mode: Mode::Unseen, ..fit().files.remove(0) }],
            ..fit()
        };
        insta::assert_snapshot!(shown(&facts, None));
    }

    #[test]
    fn recommended_heartbeat_has_threefold_margin() {
        for max in [100, 900, 5_000, 30_000, 200_000] {
            let facts = Facts { pulse: Pulse { max, ..fit().pulse }, ..fit() };
            for profile in [Profile::Default, Profile::Fast] {
                let fits = judge::fits(&facts, Some(Failover { profile, ..DECLARED }));
                let heartbeat = Duration::from_millis(fits.shortest_ms.unwrap());
                let again = judge::fits(&facts, Some(Failover::declared(heartbeat, profile)));
                assert!(again.fits && again.survives_us >= 3 * again.worst_us, "{again:?}");
            }
        }
    }
}
