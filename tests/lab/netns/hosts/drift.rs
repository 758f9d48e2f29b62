//! The host differs from what a node has set up: the node repairs it, or is not ready and says why.

use std::fs;
use std::process::Command;
use std::time::Duration;

use rendezvip_agent::host::connections::table::{ConnectionTable, Content};
use rendezvip_agent::host::fence::audit::WantedFence;
use rendezvip_agent::host::fence::{Coverage, Fence, Protection};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::host::netlink::tlv::Channel;
use rendezvip_agent::host::nftables::messages::{DELRULE, DELSETELEM, DELTABLE, Transaction};
use rendezvip_agent::host::nftables::names::CONNECTIONS;
use rendezvip_agent::host::nftables::nfta;
use rendezvip_lab::connections::{OpenConnections, serve};
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::Stage;
use rendezvip_status::condition::{ConditionType, Truth};
use rendezvip_status::snapshot::Snapshot;

use crate::handover::connections::{moved_to, pool};
use crate::kernel::fence;
use crate::support::namespace::{self, host, veth, vip};
use crate::support::stages::{NODES, PATIENCE, on, run, settle, stage, within};
use crate::{in_an_idle_lab, needs};

pub(crate) fn slow() -> Layout {
    Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() }
}

/// Waits until a node's log has this text so many times.
#[track_caller]
pub(crate) fn logs(stage: &mut Stage, name: &str, text: &str, times: usize) {
    let count = || fs::read_to_string(stage.cluster.log(name)).unwrap().matches(text).count();
    assert!(
        within(PATIENCE, || count() >= times),
        "{name} does not log `{text}`\n{}",
        stage.logs()
    );
}

/// Waits until the last node's `Ready` has this status and reason, and returns its message.
#[track_caller]
pub(crate) fn ready(stage: &mut Stage, truth: Truth, reason: &str) -> String {
    let find = |status: &Snapshot| {
        let ready = status.conditions.iter().find(|it| it.kind == ConditionType::Ready)?;
        (ready.status == truth && ready.reason.contains(reason)).then(|| ready.message.clone())
    };
    let status = stage.cluster.wait_status("edge-c", PATIENCE, |status| find(status).is_some());
    let found = status.as_ref().and_then(find);
    found.unwrap_or_else(|| {
        panic!("{:?}\n{}", stage.cluster.status("edge-c").map(|it| it.conditions), stage.logs())
    })
}

fn serve_all(stage: &Stage) {
    for (name, initial) in NODES.into_iter().zip(*b"abc") {
        serve(stage.cluster.segment.node(name).host(), initial).unwrap();
    }
}

/// Another process owns a table with the same name, so the kernel refuses the daemon's until that
/// process ends.
#[test]
#[ignore = "long: takes about 20 s"]
fn refused_connection_table_is_not_ready() {
    in_an_idle_lab(|| {
        if !fence::has_owned_tables() {
            return needs::skip("this kernel has no tables with an owner");
        }
        let spread = pool("interface", "  spread: flows\n");
        let stage = &mut Stage::new(&NODES, slow(), &[("pools/web.yaml", &spread)]).unwrap();
        let rival = stage.cluster.segment.node("edge-a").host().run(|| {
            let mut channel = Channel::open(libc::NETLINK_NETFILTER).unwrap();
            let mut batch = Transaction::new(CONNECTIONS.live, libc::NFPROTO_IPV4 as u8);
            batch.begin(1);
            batch.table(2); // NFT_TABLE_F_OWNER
            batch.commit(&mut channel).map(|()| channel).unwrap()
        });
        serve_all(stage);
        stage.start_all().unwrap();
        settle(stage);
        let message = ready(stage, Truth::False, "HostDrift");
        let manual = include_str!("../../../../docs/errors.md");
        assert!(manual.contains(&format!("Ready=False HostDrift: {message}\n")), "{message}");
        let drift = |stage: &Stage| stage.total("rendezvip_host_drift{part=\"connections\"}");
        assert!(within(PATIENCE, || drift(stage) == 1), "{}", stage.logs());
        let doctor = stage.cluster.ask("edge-a", &["doctor", "--for", "100ms"]).unwrap();
        let said = String::from_utf8_lossy(&doctor.stdout);
        assert!(
            said.lines()
                .any(|line| line.starts_with("fix") && line.contains("RV0360: connections")),
            "{said}"
        );
        let is_on_branch = || {
            let mut git = Command::new("git");
            git.arg("-C").arg(stage.cluster.repository.bare());
            git.args(["grep", "-q", "reason: HostDrift", "rendezvip/status", "--", "*edge-a*"])
                .status()
                .unwrap()
                .success()
        };
        assert!(within(PATIENCE, is_on_branch), "{}", stage.logs());

        drop(rival);
        ready(stage, Truth::True, "");
        assert!(within(PATIENCE, || drift(stage) == 0), "{}", stage.logs());
        let connections =
            OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 30).unwrap();
        assert_eq!(connections.report().by_server.len(), 3, "{}", stage.logs());
    });
}

/// The kernel announces neither change to the event loop. The metric marks an address as the
/// daemon's.
#[test]
fn routes_and_addresses_are_repaired() {
    in_an_idle_lab(|| {
        let stage = &mut stage(slow(), &[("pools/web.yaml", &pool("interface", ""))]);
        serve_all(stage);
        let _connections =
            OpenConnections::open(stage.cluster.segment.client(), stage.vips(), 1).unwrap();
        stage.command("edge-a", &["drain"]).unwrap();
        moved_to(stage, "edge-b");
        let repairs = |stage: &Stage, part: &str| {
            stage.total(&format!("rendezvip_host_repairs_total{{part=\"{part}\"}}"))
        };
        for part in rendezvip_types::drift::Part::ALL {
            assert_eq!(repairs(stage, part.as_str()), 0, "a move is no drift\n{}", stage.logs());
        }
        let former = stage.cluster.segment.node("edge-a").host();
        run(former, "ip route del local 10.99.0.104 dev lo table local");
        run(former, "ip address add 10.99.0.150/32 dev eth0 metric 784700118");
        let is_repaired = || {
            run(former, "ip route show table local").contains("local 10.99.0.104 dev lo")
                && !on(stage, "edge-a", "eth0").contains(&"10.99.0.150".parse().unwrap())
        };
        assert!(within(PATIENCE, is_repaired), "{}", stage.logs());
        assert!(within(PATIENCE, || repairs(stage, "addresses") > 0), "{}", stage.logs());
        ready(stage, Truth::True, "");
    });
}

/// A change of the fence by another program.
#[derive(Debug, Clone, Copy)]
enum Change {
    FlushChain(&'static str),
    FlushSet(&'static str),
    MakeDormant,
    Delete,
}

impl Change {
    fn apply(self) {
        let changed = fence::change_fence(libc::NFPROTO_NETDEV, |batch| match self {
            Self::FlushChain(name) => batch.command(DELRULE, |w| w.put_str(nfta::RULE_CHAIN, name)),
            Self::FlushSet(name) => {
                batch.command(DELSETELEM, |w| w.put_str(nfta::SET_ELEM_LIST_SET, name));
            }
            Self::MakeDormant => batch.table(1), // NFT_TABLE_F_DORMANT
            Self::Delete => batch.command(DELTABLE, |_| ()),
        });
        assert_eq!(changed, Ok(()), "{self:?}");
    }
}

#[test]
fn changed_fence_differs() {
    namespace::within(|| {
        let index = veth();
        let interfaces = vec![Device {
            index,
            own6: "fe80::1".parse().ok(),
            ..Device::named("va".parse().unwrap())
        }];
        let vips = [vip("10.99.0.100"), vip("fd99::100"), vip("10.99.0.101")];
        let state = host(&vips, &vips[..2], PATIENCE);
        for coverage in [Coverage::AllFrames, Coverage::OwnFrames] {
            let mut fence = Fence::open_as(Protection::Ordinary, coverage).unwrap();
            fence.interfaces(&interfaces).unwrap();
            fence.follow(&state).unwrap();
            let wanted = WantedFence::new(&state, interfaces.clone(), fence.coverage());
            for held in [&vips[1..], &vips[1..2], &vips] {
                let other = WantedFence::new(
                    &host(&vips, held, PATIENCE),
                    interfaces.clone(),
                    fence.coverage(),
                );
                let comparison = other.compare(None);
                assert!(
                    comparison.as_ref().is_err_and(|it| it.contains("held4")),
                    "{held:?}: {comparison:?}"
                );
            }
            for (change, part) in [
                (Change::FlushChain("ingress-va"), "ingress-va"),
                (Change::FlushSet("guarded6"), "guarded6"),
                (Change::FlushSet("held4"), "held4"),
                (Change::MakeDormant, "lacks rules"),
                (Change::Delete, "lacks rules"),
            ] {
                assert_eq!(wanted.compare(None), Ok(()), "{coverage:?}, before {change:?}");
                change.apply();
                let comparison = wanted.compare(Some(&wanted));
                assert!(
                    comparison.as_ref().is_err_and(|it| it.contains(part)),
                    "{change:?}: {comparison:?}"
                );
                fence.rebuild().unwrap();
            }
            fence.remove().unwrap();
        }
    });
}

#[test]
fn sets_of_an_owned_fence_are_read_once_after_each_change() {
    namespace::within(|| {
        if !fence::has_owned_tables() {
            return needs::skip("this kernel has no tables with an owner");
        }
        let vips = [vip("10.99.0.100"), vip("10.99.0.101")];
        let mut fence = Fence::open().unwrap();
        fence.follow(&host(&vips, &vips[..1], PATIENCE)).unwrap();
        let [present, other] = [&vips[..1], &vips].map(|held| {
            WantedFence::new(&host(&vips, held, PATIENCE), Vec::new(), fence.coverage())
        });
        assert_eq!(present.compare(None), Ok(()));
        assert!(other.compare(Some(&present)).is_err_and(|it| it.contains("held4")));
        assert_eq!(
            other.compare(Some(&other)),
            Ok(()),
            "reading the sets would show the difference"
        );
    });
}

/// Only their owner can change the tables, so this compares them with another content.
#[test]
fn other_connection_table_differs() {
    namespace::within(|| {
        let content = |vips: &[&str]| Content {
            vips: vips.iter().map(|it| vip(it)).collect(),
            ..Content::default()
        };
        let (both, mut table) =
            (content(&["10.99.0.100", "fd99::100"]), ConnectionTable::open().unwrap());
        table.set(&both).unwrap();
        assert_eq!(table.compare(&both), Ok(()));
        assert!(table.compare(&content(&["10.99.0.100", "fd99::101"])).is_err());
        assert!(
            ConnectionTable::open().unwrap().compare(&both).is_err(),
            "this socket wrote no rules"
        );
    });
}
