//! Invented hosts, and the output about them.

use std::collections::BTreeMap;

use super::*;
use rendezvip_agent::doctor::service::Attempts;
use rendezvip_agent::doctor::trial::Trial;
use rendezvip_agent::doctor::{Clock, Interface, KeptFile, Mode, Rights, State as StateFolder, Whose, pulse::Pulse};
use rendezvip_agent::host::host_watch::MissingAddress;
use rendezvip_agent::host::nft::Coverage;
use rendezvip_agent::host::ruleset::SavedTables;
use rendezvip_agent::shared::state::LoopTiming;
use rendezvip_agent::system::error::HostError;
use rendezvip_core::manifest::desired::{Failover, Profile};
use rendezvip_core::name::NodeName;

fn trip(node: &str, p50: u64, lost: usize) -> RoundTripStats {
    let node = NodeName::new(node).unwrap();
    RoundTripStats { node, p50, p99: p50 * 3, max: p50 * 9, jitter: p50 / 4, samples: 512 - lost, lost }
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
        rights: Rights { of: Whose::Service, capabilities: 3 << 12, memlock: None, rtprio: 10, real_time: true },
        closed: Default::default(),
        checks: [("https".parse().unwrap(), Ok(()))].into(),
        pass_outside: Default::default(),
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
        pass_outside: ["db".parse().unwrap()].into(),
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
        rights: Rights { of: Whose::Daemon(812), capabilities: u64::MAX, memlock: None, rtprio: 0, real_time: true },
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
        state: Some(StateFolder { path: "/var/lib/rendezvip".to_owned(), volatile: false, full: false }),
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
            kept("source.git.sshKeyFile", Mode::Missing("No such file or directory (os error 2)".to_owned())),
            KeptFile { path: "/etc/rendezvip/gossip.key".to_owned(), ..kept("gossip.keyFile", Mode::Is(0o600)) },
        ],
        state: Some(StateFolder { path: "/run/rendezvip".to_owned(), volatile: true, full: true }),
        ports: Some(vec![Refusal::from(&HostError::bind("UDP 0.0.0.0:7847 (gossip.bind)", &in_use))]),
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
            unloadable: true,
        }],
    }
}

fn shown(facts: &Facts, declared: Option<Failover>) -> String {
    let fits = judge::fits(facts, declared);
    human(Some("edge-a"), facts, &judge::judge(facts, &fits), &fits, Paint(false))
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
    let bare = |finding: &&Finding| finding.state == State::Mend && (finding.code.is_none() || finding.help.is_none());
    assert_eq!(findings.iter().find(bare), None);
}

/// Checks examples in the manual that no test can take from a real host: its clock would have to be set back by years, its event
/// loop blocked at real-time priority, its kernel stripped of modules, or its network card a real one.
#[test]
fn manual_shows_findings_of_other_hosts() {
    let unset = Facts { clock: Clock { realtime: 0, ..fit().clock }, ..fit() };
    let late = Facts { pulse: unfit().pulse, ..fit() };
    let manual = include_str!("../../../../docs/errors.md");
    let slewed = Facts { clock: Clock { slew_ppm: -83_300, ..fit().clock }, ..fit() };
    let lacking = Facts { fence: unfit().fence, ..fit() };
    let Seen::So(mut interfaces) = fit().interfaces else { unreachable!("there is one") };
    interfaces[0].merges_packets = true;
    let merging = Facts { interfaces: Seen::So(interfaces), ..fit() };
    let sandboxed = Facts { service: unfit().service, ..fit() };
    let missing = MissingAddress { declared: "10.99.0.10".parse().unwrap(), here: vec!["10.99.0.77".parse().unwrap()] };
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
        let excerpt: Vec<&str> = shown.lines().skip_while(|line| !line.contains(code)).take(2).collect();
        assert!(manual.contains(&format!("```text\n{}\n```", excerpt.join("\n"))), "{}", excerpt.join("\n"));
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
    let missing = MissingAddress { declared: "10.99.0.12".parse().unwrap(), here: vec!["10.99.0.77".parse().unwrap()] };
    let note = format!("{}: {missing}", MissingAddress::CODE);
    let facts = Facts { peers, displaced: [("edge-c".parse().unwrap(), note)].into(), ..fit() };
    let shown = shown(&facts, Some(DECLARED));
    let line = shown.lines().find(|line| line.contains("edge-c")).unwrap();
    assert!(line.contains("RV0350: edge-c: the host lacks 10.99.0.12, the address of its Node"), "{line}");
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
        (State::Fine, "the daemon's event loop woke 2.1 ms late at the worst since it started")
    );
    let alone = Facts { pulse: ordinary, peers: Peers::Probed(Vec::new()), ..fit() };
    assert_eq!(lateness(&alone).0, State::Note);
    assert_eq!(lateness(&Facts { pulse: unfit().pulse, ..alone }).0, State::Mend);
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
    assert_eq!(found.iter().map(|it| (it.check.as_str(), it.state)).collect::<Vec<_>>(), [("clock", State::Note)]);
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
    assert_eq!(host::declared(Some(&timing), None), Some(Failover { heartbeat: Duration::from_secs(1), ..DECLARED }));
    assert_eq!(host::declared(None, Some(DECLARED)), Some(DECLARED));
}

#[test]
fn all_saved_tables_are_deleted_at_once() {
    let saved = SavedTables { path: "/etc/nftables.conf".to_owned(), lines: vec![(1, 9), (12, 40)], unloadable: false };
    let facts = Facts { saved_tables: vec![saved], ..fit() };
    let findings = judge::judge(&facts, &judge::fits(&facts, None));
    let found = findings.iter().find(|it| it.code.as_deref() == Some("RV0329")).unwrap();
    assert!(found.message.contains("refuses the whole file while the daemon runs"), "{}", found.message);
    assert!(found.help.as_ref().unwrap().starts_with("sed -i '1,9d;12,40d' /etc/nftables.conf"), "{:?}", found.help);
}

#[test]
fn unused_interface_needs_no_fix() {
    let facts = |wanted| {
        let subnets = vec!["10.96.0.0/16".parse().unwrap()];
        let one = Interface { name: "dummy0".to_owned(), wanted, subnets, multicast: false, ..plain() };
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
        fence: Seen::Not("this user cannot create a network namespace for the trial; use sudo".to_owned()),
        rights: Rights { of: Whose::Caller, capabilities: 0, memlock: Some(8 << 20), rtprio: 0, real_time: false },
        service: Seen::Not("only root can run commands in the service's environment; use sudo".to_owned()),
        interfaces: Seen::Not("cannot open a netlink socket: Permission denied (EACCES)".to_owned()),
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
