//! The fence: its table survives changes by other programs.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rendezvip_agent::host::connections::Connections;
use rendezvip_agent::host::fence::audit::WantedFence;
use rendezvip_agent::host::fence::worker::FenceWorker;
use rendezvip_agent::host::fence::{Coverage, Fence, Protection};
use rendezvip_agent::host::netlink::device::Device;
use rendezvip_agent::host::netlink::tlv::Channel;
use rendezvip_agent::host::nftables::messages::{NEWSETELEM, Transaction, put_elements};
use rendezvip_agent::host::nftables::names::FENCE;
use rendezvip_agent::host::nftables::nfta;
use rendezvip_agent::system::clock;
use rendezvip_agent::system::error::HostCode;
use rendezvip_engine::host::{HostState, VirtualMacs};
use rendezvip_lab::now;
use rendezvip_types::name::InterfaceName;
use rendezvip_wire::ethernet::MacAddr;

use crate::support::namespace::{host, ip, veth, vip, vips, within};
use crate::support::stages::{NODES, no_moves, one_owner, run, settle, web};
use crate::support::{debian, privileges};
use crate::{in_a_lab, needs};

const MINUTE: Duration = Duration::from_secs(60);

/// A lease that is still in the ruleset when `nft` lists it. In `tests/kernels`, the clock jumps by
/// minutes while a program loads from the host's disk.
const OUTLASTS_NFT: Duration = Duration::from_secs(3_600);

fn guarded(name: &str, own6: Option<&str>) -> Device {
    Device {
        own6: own6.map(|own| own.parse().unwrap()),
        ..Device::named(InterfaceName::new(name).unwrap())
    }
}

#[test]
#[ignore = "long: takes about 5 s"]
fn living_owner_keeps_its_fence() {
    within(|| {
        veth();
        let both = [vip("10.99.0.100"), vip("fd99::100")];
        let mut fence = Fence::open().unwrap();
        assert_eq!(fence.keeping(), Protection::Owned);
        fence.interfaces(&[guarded("va", Some("fe80::1")), guarded("vb", None)]).unwrap();
        fence.follow(&host(&both, &both, MINUTE)).unwrap();
        assert_eq!(Fence::open().unwrap_err().code, HostCode::FenceOwned);
        drop(fence);
        let fence = Fence::open().unwrap();
        assert!(fence.guarded().eq(&both), "what was guarded stays guarded");
        fence.remove().unwrap();
        assert_eq!(Fence::open().unwrap().guarded().count(), 0);
    });
}

/// The kernel may have a part of what it refused, so the next change writes all.
#[test]
fn refused_change_is_made_good() {
    within(|| {
        let [a, b, c] = ["10.99.0.100", "10.99.0.101", "fd99::100"].map(vip);
        let mut fence = Fence::open_as(Protection::Ordinary, Coverage::AllFrames).unwrap();
        fence.follow(&host(&[a, b], &[a], MINUTE)).unwrap();
        let other = Fence::open().unwrap();
        if other.keeping() == Protection::Owned {
            assert_eq!(
                fence.follow(&host(&[b], &[], MINUTE)).unwrap_err().code,
                HostCode::FenceOwned
            );
        }
        other.remove().unwrap();
        fence.follow(&host(&[b, c], &[], MINUTE)).unwrap();
        drop(fence);
        assert!(Fence::open().unwrap().guarded().eq(&[b, c]));
    });
}

/// Without egress hooks, the fence consists of three tables.
#[test]
fn restart_keeps_all_tables() {
    within(|| {
        let both = [vip("10.99.0.100"), vip("fd99::100")];
        let mut fence = Fence::open_as(Protection::Owned, Coverage::OwnFrames).unwrap();
        fence.follow(&host(&both, &[], MINUTE)).unwrap();
        drop(fence);
        let fence = Fence::open().unwrap();
        assert_eq!((fence.coverage(), fence.guarded().count()), (Coverage::OwnFrames, 2));
        fence.remove().unwrap();
        let Some(_) = needs::program("nftables", "nft") else { return };
        assert_eq!(nft(&["list", "ruleset"]), Ok(String::new()));
        let fence = Fence::open_as(Protection::Ordinary, Coverage::OwnFrames).unwrap();
        drop(fence);
        delete_fence(libc::NFPROTO_INET).unwrap();
        let fence = Fence::open().unwrap();
        assert_eq!(fence.coverage(), Coverage::OwnFrames, "what is missing comes back");
        fence.remove().unwrap();
        let fence = Fence::open_as(Protection::Ordinary, Coverage::OwnFrames).unwrap();
        delete_fence(libc::NFPROTO_ARP).unwrap();
        fence.remove().unwrap();
        assert_eq!(
            nft(&["list", "ruleset"]),
            Ok(String::new()),
            "what is left would silence other programs' addresses"
        );
    });
}

#[test]
fn fence_holds_ten_thousand_vips() {
    within(|| {
        veth();
        let mut fence = Fence::open().unwrap();
        fence.interfaces(&[guarded("va", None)]).unwrap();
        let all: Vec<_> = vips(10_000).collect();
        fence.follow(&host(&all, &all, MINUTE)).unwrap();
        fence.rebuild().unwrap();
        fence.follow(&host(&all[1..], &all[1..5_000], MINUTE)).unwrap();
        drop(fence);
        let fence = Fence::open().unwrap();
        assert!(fence.guarded().eq(&all[1..]));
    });
}

#[test]
fn interfaces_change_while_the_fence_stands() {
    within(|| {
        veth();
        let mut fence = Fence::open().unwrap();
        for wanted in [
            vec![guarded("va", None)],
            vec![guarded("va", Some("fe80::1")), guarded("vb", None)],
            vec![guarded("vb", Some("fe80::2"))],
            vec![],
            vec![guarded("va", None)],
        ] {
            fence.interfaces(&wanted).unwrap();
        }
    });
}

#[test]
fn fence_survives_ruleset_flush() {
    within(|| {
        veth();
        let mut fence = Fence::open().unwrap();
        fence.follow(&host(&[vip("10.99.0.100")], &[], MINUTE)).unwrap();
        let Some(nft) = needs::program("nftables", "nft") else { return };
        let flushed = Command::new(&nft).args(["flush", "ruleset"]).output().unwrap();
        assert!(flushed.status.success(), "{flushed:?}");
        assert_eq!(delete_fence(libc::NFPROTO_NETDEV), Err(libc::EPERM));
        // The set must still exist, because deleting from a missing set fails.
        fence.follow(&host(&[], &[], MINUTE)).unwrap();
    });
}

/// Without them, an owner resets the connections of all other nodes.
#[test]
fn connection_tables_outlast_a_flush() {
    within(|| {
        let Some(nft) = needs::program("nftables", "nft") else { return };
        let ask = |words: &[&str]| Command::new(&nft).args(words).output().unwrap();
        // A saved ruleset has left a table that everybody may change.
        assert!(ask(&["add", "table", "ip", "rendezvip-connections"]).status.success());
        let mut connections =
            Connections::open([vip("10.99.0.100"), vip("fd99::100")].into()).unwrap();
        let stands =
            || ["ip", "ip6"].map(|family| !ask(&["list", "tables", family]).stdout.is_empty());
        assert_eq!(stands(), [true; 2]);
        assert!(ask(&["flush", "ruleset"]).status.success());
        if Fence::open().unwrap().keeping() == Protection::Ordinary {
            // The event loop notices the flush.
            connections.write_again();
        }
        assert_eq!(stands(), [true; 2]);
        drop(connections);
        Connections::open(BTreeSet::new()).unwrap();
        assert_eq!(stands(), [false; 2], "the next daemon removes what it does not need");
    });
}

#[test]
fn flushed_ordinary_table_is_rebuilt() {
    within(|| {
        veth();
        let mut fence = Fence::open_as(Protection::Ordinary, Coverage::AllFrames).unwrap();
        let mut watch = fence.watch().unwrap();
        fence.interfaces(&[guarded("va", None)]).unwrap();
        fence.follow(&host(&[vip("10.99.0.100")], &[], OUTLASTS_NFT)).unwrap();
        assert!(!watch.touched(), "our own changes are none of somebody else's");
        let Some(nft) = needs::program("nftables", "nft") else { return };
        let flushed = Command::new(&nft).args(["flush", "ruleset"]).output().unwrap();
        assert!(flushed.status.success(), "{flushed:?}");
        assert!(watch.touched());
        fence.rebuild().unwrap();
        let listed = Command::new(&nft).args(["list", "ruleset", "netdev"]).output().unwrap();
        let listed = String::from_utf8_lossy(&listed.stdout);
        for part in ["10.99.0.100", "ingress-va", "expires"] {
            assert!(listed.contains(part), "{part} is missing:\n{listed}");
        }
        // A change that finds the table missing creates it again.
        Command::new(&nft).args(["flush", "ruleset"]).output().unwrap();
        fence.follow(&host(&[vip("10.99.0.100")], &[], MINUTE)).unwrap();
        assert!(watch.touched());
        drop(fence);
        // After an upgrade of the kernel, the daemon takes ownership of the table and keeps its
        // content.
        let fence = Fence::open().unwrap();
        let best = if has_owned_tables() { Protection::Owned } else { Protection::Ordinary };
        assert_eq!((fence.keeping(), fence.guarded().count()), (best, 1));
    });
}

/// Lost notifications count as a foreign change, after which the daemon writes its tables again.
#[test]
fn own_large_tables_cause_no_rebuild() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let many: Vec<_> = vips(20_000).collect();
        let mut fence = Fence::open_as(Protection::Ordinary, Coverage::AllFrames).unwrap();
        let mut watch = fence.watch().unwrap();
        let mut connections = Connections::open(many.iter().copied().collect()).unwrap();
        if let Err(error) = connections.audit() {
            return privileges::skip(&format!("the kernel refuses a large transaction: {error}"));
        }
        let after_connections = watch.touched();
        fence.follow(&host(&many, &many, MINUTE)).unwrap();
        assert_eq!((after_connections, watch.touched()), (false, false));
        add_element("held4", [10, 0, 0, 1]);
        assert!(watch.touched(), "another program's element counts");
    });
}

/// Runs a program. Returns its output, or its error message.
fn printed(mut command: Command, arguments: &[&str]) -> Result<String, String> {
    let output = command.args(arguments).output().expect("the program is installed");
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Does this kernel have tables that outlast their owner?
pub(crate) fn has_owned_tables() -> bool {
    let release = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> =
        release.split(['.', '-']).take(2).map(|part| part.parse().unwrap()).collect();
    version[..] >= [6, 9][..]
}

/// nft of this host, and a newer one that was unpacked here.
fn versions(newer: Option<&Path>) -> impl Iterator<Item = Command> {
    std::iter::once(Command::new("nft"))
        .chain(newer.map(|folder| debian::program(folder, "usr/sbin/nft")))
}

pub(crate) fn nft(arguments: &[&str]) -> Result<String, String> {
    printed(Command::new("nft"), arguments)
}

/// The part of a listed ruleset that declares a set.
pub(crate) fn set_in<'a>(ruleset: &'a str, name: &str) -> &'a str {
    let (_, rest) = ruleset.split_once(&format!("\tset {name} {{")).expect(ruleset);
    rest.split_once("\n\t}").expect(ruleset).0
}

fn listed_set(name: &str) -> String {
    set_in(&nft(&["list", "ruleset", "netdev"]).unwrap(), name).to_owned()
}

/// Changes a table of the fence as another program would. nft's language cannot name that table.
pub(crate) fn change_fence(family: i32, change: impl FnOnce(&mut Transaction)) -> Result<(), i32> {
    let mut channel = Channel::open(libc::NETLINK_NETFILTER).unwrap();
    let mut batch = Transaction::new(FENCE.live, family as u8);
    batch.begin(1);
    change(&mut batch);
    batch.commit(&mut channel).map_err(|(errno, _)| errno)
}

fn delete_fence(family: i32) -> Result<(), i32> {
    change_fence(family, |batch| batch.remove_table(FENCE.live))
}

pub(crate) fn add_element(set: &str, key: [u8; 4]) {
    let added = change_fence(libc::NFPROTO_NETDEV, |batch| {
        batch.command(NEWSETELEM, |w| {
            w.put_str(nfta::SET_ELEM_LIST_SET, set);
            put_elements(w, [key]);
        });
    });
    added.unwrap();
}

/// People save a ruleset with `nft list ruleset > /etc/nftables.conf`, and the host loads it at
/// boot, after an upgrade from Debian 12 to 13 with a newer nft.
#[test]
fn saved_ruleset_loads_at_boot() {
    within(|| {
        veth();
        crate::support::namespace::ip("link add lan+ type veth peer name lan_1");
        loads_at_boot(Coverage::AllFrames);
        loads_at_boot(Coverage::OwnFrames);
    });
}

fn loads_at_boot(coverage: Coverage) {
    let Some(_) = needs::program("nftables", "nft") else { return };
    let newer = debian::unpacked("trixie", "nftables");
    let versions = || versions(newer.as_deref());
    let both = [vip("10.99.0.100"), vip("fd99::100")];
    let mut fence = Fence::open_as(Protection::Owned, coverage).unwrap();
    let interfaces = ["va", "vb", "lan+", "lan_1"].map(|name| Device {
        index: nix::net::if_::if_nametoindex(name).unwrap(),
        ..guarded(name, Some("fe80::1"))
    });
    // The chains of these interfaces come after the table was built.
    fence.interfaces(&interfaces[..1]).unwrap();
    fence.interfaces(&interfaces).unwrap();
    let state = host(&both, &both, OUTLASTS_NFT);
    fence
        .follow(&HostState { alone: state.lease, may_be_alone: Arc::new(both.into()), ..state })
        .unwrap();
    let folder = tempfile::tempdir().unwrap();
    let mut files = Vec::new();
    for (number, version) in versions().enumerate() {
        let saved = printed(version, &["list", "ruleset"]).unwrap();
        for address in ["10.99.0.100", "fd99::100"] {
            assert!(saved.contains(address), "people find {address}:\n{saved}");
        }
        let file = folder.path().join(number.to_string());
        std::fs::write(&file, saved).unwrap();
        files.push(file.display().to_string());
    }
    // After a boot nobody owns the table.
    fence.remove().unwrap();
    for (saved_by, file) in files.iter().enumerate() {
        for version in versions().skip(saved_by) {
            let text = || std::fs::read_to_string(file).unwrap();
            assert_eq!(printed(version, &["-c", "-f", file]), Ok(String::new()), "\n{}", text());
        }
        for version in versions().skip(saved_by) {
            printed(version, &["-f", file]).unwrap();
            assert_eq!(nft(&["list", "tables"]), Ok(String::new()), "nft skips the tables");
        }
    }
}

/// People check a ruleset that they saved while the daemon runs. The end of the lease is no whole
/// second, as nft prints it.
#[test]
fn ruleset_saved_on_an_owner_passes_checks() {
    within(|| {
        veth();
        let Some(_) = needs::program("nftables", "nft") else { return };
        let newer = debian::unpacked("trixie", "nftables");
        let both = [vip("10.99.0.100"), vip("fd99::100")];
        let mut fence = Fence::open().unwrap();
        fence.interfaces(&[guarded("va", Some("fe80::1"))]).unwrap();
        let state = host(&both, &both, OUTLASTS_NFT);
        let mac = MacAddr([0, 0, 0x5e, 0, 1, 0x33]);
        let macs = VirtualMacs {
            vips: both.into(),
            guarded: [mac].into(),
            held: [mac].into(),
            ..VirtualMacs::default()
        };
        fence.follow(&HostState { alone: state.lease, macs: macs.into(), ..state }).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("saved").display().to_string();
        for (saved_by, version) in versions(newer.as_deref()).enumerate() {
            std::fs::write(&file, printed(version, &["list", "ruleset"]).unwrap()).unwrap();
            for version in versions(newer.as_deref()).skip(saved_by) {
                let saved = std::fs::read_to_string(&file).unwrap();
                assert_eq!(printed(version, &["-c", "-f", &file]), Ok(String::new()), "\n{saved}");
            }
        }
    });
}

/// Kernels before late 2026 place the network header wrongly on some VLAN interfaces, so that
/// announcements would leave without a lease. `frames::fence_filters_packet_sockets` sends such
/// frames where the kernel has VLANs.
#[test]
fn fence_reads_frames_from_their_first_byte() {
    within(|| {
        veth();
        let Some(_) = needs::program("nftables", "nft") else { return };
        let mut fence = Fence::open().unwrap();
        fence.interfaces(&[guarded("va", Some("fe80::1"))]).unwrap();
        let rules = nft(&["--debug=netlink", "list", "ruleset", "netdev"]).unwrap();
        let (mut chain, mut offsets) = ("", 0);
        for line in rules.lines() {
            if let Some(rule) = line.strip_prefix(&format!("netdev {} ", FENCE.live)) {
                chain = rule.split(' ').next().unwrap();
            }
            // Packets that come in have passed the kernel's checks. Writes let no frame pass, and
            // later kernels dictate their headers.
            if line.contains("payload load") && !chain.starts_with("ingress-") {
                // The flags of TCP, in packets that are no claims.
                let is_right =
                    line.contains("@ link header +") || line.contains("@ transport header + 13 ");
                assert!(is_right, "{chain}: {line}");
                offsets += 1;
            }
        }
        assert!(offsets > 20, "{rules}");
    });
}

/// A late renewal must not revive a lease that has ended: another node may own its VIPs by then.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn late_renewal_opens_nothing() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        ip("link set lo up");
        let worker = FenceWorker::start(Fence::open().unwrap(), || ()).unwrap();
        let leased =
            |millis| worker.follow(&host(&[], &[], Duration::from_millis(millis))).unwrap();
        let is_open = || listed_set("lease").contains("expires");
        leased(200);
        assert!(is_open());
        leased(500);
        // Rules of another program keep the kernel busy until the lease has ended.
        let busy = worker.lock();
        leased(500);
        std::thread::sleep(Duration::from_millis(550));
        drop(busy);
        std::thread::sleep(Duration::from_millis(50));
        assert!(!is_open());
        for _ in 0..100 {
            leased(60_000);
            leased(61_000);
            worker.follow(&HostState::default()).unwrap();
        }
        std::thread::sleep(Duration::from_millis(50));
        assert!(!is_open(), "a renewal came after the end");
        assert_eq!(worker.failure(), None);
        leased(60_000);
        assert!(is_open());
        worker.stop().remove().unwrap();
    });
}

/// A timer counts from when the kernel gets it. If that is after the lease's end, a wall clock that
/// is set back could revive the lease.
#[test]
fn slow_transaction_leaves_no_timer() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        let mut fence = Fence::open().unwrap();
        let mut left_by = Vec::new();
        for operation in ["follow", "renew", "rebuild"] {
            fence.clock = clock::lease_end;
            fence.follow(&host(&[], &[], Duration::from_millis(200))).unwrap();
            fence.clock = |end| {
                let end = clock::lease_end(end)?;
                std::thread::sleep(end.remaining);
                // The timer must not expire by itself before the test looks.
                Some(clock::LeaseEnd { remaining: MINUTE, ..end })
            };
            match operation {
                "follow" => fence.follow(&host(&[], &[], Duration::from_millis(100))).unwrap(),
                "renew" => fence.renew().unwrap(),
                _ => fence.rebuild().unwrap(),
            }
            if listed_set("lease").contains("expires") {
                left_by.push(operation);
            }
        }
        assert!(left_by.is_empty(), "{left_by:?}");
        fence.remove().unwrap();
    });
}

/// Waking a second thread for each renewal would cost CPU time at rest. The worker is needed only
/// when frames fail.
#[test]
fn worker_renews_only_when_frames_fail() {
    within(|| {
        let Some(_) = needs::program("nftables", "nft") else { return };
        ip("link set lo up");
        let mut fence = Fence::open().unwrap();
        if !fence.renews_by_frames() {
            return needs::skip("this kernel has no egress hook");
        }
        static BY_WORKER: AtomicBool = AtomicBool::new(false);
        fence.clock = |end| {
            BY_WORKER.fetch_or(std::thread::current().name() == Some("fence"), Ordering::SeqCst);
            clock::lease_end(end)
        };
        let worker = FenceWorker::start(fence, || ()).unwrap();
        let lease = |seconds| worker.follow(&host(&[], &[], Duration::from_secs(seconds))).unwrap();
        let last_slot = || {
            let listed = listed_set("lease-slots");
            listed.split('"').skip(1).step_by(2).max().map(str::to_owned)
        };
        lease(60);
        let first = last_slot();
        lease(64);
        let second = last_slot();
        assert!(second > first && !BY_WORKER.load(Ordering::SeqCst), "{first:?} {second:?}");

        ip("link set lo down");
        lease(68);
        let until = now() + MINUTE;
        while last_slot() <= second {
            assert!(now() < until, "no transaction follows the lost frames");
        }
        assert!(BY_WORKER.load(Ordering::SeqCst));
        worker.stop().remove().unwrap();
    });
}

/// The audit waits until the fence is placed. Otherwise it would report a slow kernel as drift.
#[test]
fn worker_tells_when_the_fence_is_placed() {
    within(|| {
        veth();
        let worker = FenceWorker::start(Fence::open().unwrap(), || ()).unwrap();
        let state = host(&vips(10_000).collect::<Vec<_>>(), &[], MINUTE);
        worker.follow(&state).unwrap();
        for name in ["va", "vb", "va"] {
            let interfaces = vec![guarded(name, None)];
            let wanted = WantedFence::new(&state, interfaces.clone(), worker.coverage());
            let busy = worker.lock();
            // With this many VIPs, a rebuild keeps the worker in the kernel for a while.
            worker.rebuild();
            worker.place(interfaces);
            assert!(worker.is_placing() && wanted.compare(None).is_err());
            drop(busy);
            let until = now() + MINUTE;
            while worker.is_placing() {
                assert!(now() < until, "the worker never finishes");
                std::thread::yield_now();
            }
            assert_eq!(wanted.compare(None), Ok(()), "{name}");
        }
        worker.stop().remove().unwrap();
    });
}

/// A rollout of firewall rules to all hosts at once. The kernel runs one nftables transaction at a
/// time in a namespace.
#[test]
#[ignore = "long: its time limits need an idle machine"]
fn large_ruleset_costs_no_vip() {
    in_a_lab(|| {
        let stage = &mut web();
        let folder = stage.cluster.segment.node(NODES[0]).disk().to_path_buf();
        let rules = folder.join("rules.nft");
        let ranges: Vec<String> = (0..60_000_u32)
            .map(|number| {
                format!(
                    "{}-{}",
                    Ipv4Addr::from(0x1400_0000 + number * 8),
                    Ipv4Addr::from(0x1400_0004 + number * 8)
                )
            })
            .collect();
        let text = format!(
            "table inet big {{\nset s {{\ntype ipv4_addr; flags interval\nelements = {{ {} }}\n}}\n}}\n",
            ranges.join(",")
        );
        std::fs::write(&rules, text).unwrap();
        let (lapses, start) = (stage.total("rendezvip_lapses_total"), now());
        let line = format!("nft -f {}", rules.display());
        let namespace = |name: &str| stage.cluster.segment.node(name).host();
        std::thread::scope(|scope| {
            NODES.iter().for_each(|name| drop(scope.spawn(|| run(namespace(name), &line))))
        });
        std::thread::sleep(Duration::from_secs(1));
        assert_eq!(stage.total("rendezvip_lapses_total"), lapses, "{}", stage.logs());
        no_moves(stage, start);
        one_owner(stage, start);
        settle(stage);
    });
}

fn timed(what: &str, work: impl FnOnce()) {
    let start = std::time::Instant::now();
    work();
    println!("{what}: {:?}", start.elapsed());
}

#[test]
#[ignore = "long: its time limits need an idle machine"]
fn lease_renewal_takes_milliseconds() {
    within(|| {
        veth();
        let mut fence = Fence::open().unwrap();
        let all: Vec<_> = vips(10_000).collect();
        timed("put on an interface", || {
            fence.interfaces(&[guarded("va", Some("fe80::1"))]).unwrap()
        });
        timed("guard 10,000", || fence.follow(&host(&all, &[], MINUTE)).unwrap());
        let mut state = host(&all, &all[..3_333], MINUTE);
        timed("hold 3,333", || fence.follow(&state).unwrap());
        let mut times: Vec<Duration> = (0..1_000)
            .map(|_| {
                let start = std::time::Instant::now();
                state.lease = Some(clock::now() + Duration::from_millis(160));
                fence.follow(&state).unwrap();
                start.elapsed()
            })
            .collect();
        times.sort_unstable();
        println!("renewal: p50 {:?}, p99 {:?}, max {:?}", times[500], times[990], times[999]);
        assert!(times[500] < Duration::from_millis(5), "{:?}", times[500]);
        timed("rebuild", || fence.rebuild().unwrap());
        timed("release 3,333", || fence.follow(&host(&all, &[], MINUTE)).unwrap());
    });
}
