//! Shared parts of the end-to-end tests of whole clusters: stages, waits, and checks after a fault.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::net::IpAddr;
use std::time::Duration;

use rendezvip_lab::damage::Damage;
use rendezvip_lab::frame::Form;
use rendezvip_lab::link::{Links, Mac};
use rendezvip_lab::local_routes;
use rendezvip_lab::namespace::Host;
use rendezvip_lab::now;
use rendezvip_stage::cluster::Layout;
use rendezvip_stage::stage::{Stage, TWO_AT_ONCE};
use rendezvip_status::snapshot::{MemberState, Snapshot, VipStatus};
use rendezvip_types::time::Instant;

use crate::support::privileges;
use crate::support::repeats::{Miss, assert_no_miss, in_time, stall_before};

pub(crate) const NODES: [&str; 3] = ["edge-a", "edge-b", "edge-c"];

/// An active-active pool, in the words that the last release understands too.
pub(crate) const WEB: &str = "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {name: web}\nspec:\n  handover: {linger: 10h}\n  addresses: \
                   [10.99.0.100-10.99.0.105, \"fd99::100\"]\n  failback: {after: 1s}\n";

/// The longest outage that the manual promises.
pub(crate) const OUTAGE: Duration = Duration::from_millis(300);

/// The manual promises that a node is a member again by then.
const ALIVE: Duration = Duration::from_secs(5);

/// Longer than anything that succeeds.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

pub(crate) fn stage(layout: Layout, pools: &[(&str, &str)]) -> Stage {
    let mut stage = Stage::new(&NODES, layout, pools).unwrap();
    start_up(&mut stage);
    stage
}

/// Starts all daemons, and waits until each knows that the others serve their VIPs. Before that, a
/// successor takes a VIP for one that nobody has had, and probes it for 300 ms.
#[track_caller]
pub(crate) fn start_up(stage: &mut Stage) {
    stage.start_all().unwrap();
    settle(stage);
    let is_known =
        |vip: &VipStatus| vip.actual.is_some() || !stage.wanted().contains_key(&vip.vip.address());
    for name in stage.names() {
        let known =
            stage.cluster.wait_status(&name, PATIENCE, |status| status.vips.iter().all(is_known));
        assert!(known.is_some(), "{name}: {:?}", stage.cluster.status(&name));
    }
    // A node reads its peers' reports twice in a heartbeat.
    std::thread::sleep(Duration::from_millis(60));
}

pub(crate) fn web() -> Stage {
    stage(Layout::default(), &[("pools/web.yaml", WEB)])
}

/// The same with slow heartbeats: no stall of this machine moves a VIP while a test watches
/// something else.
pub(crate) fn calm() -> Stage {
    let layout = Layout { heartbeat: Some(Duration::from_millis(500)), ..Layout::default() };
    stage(layout, &[("pools/web.yaml", WEB)])
}

#[track_caller]
pub(crate) fn settle(stage: &mut Stage) {
    let Err(wrong) = stage.settle(PATIENCE) else { return };
    let logs = stage.logs();
    // Two stalls that cost a node its lease leave it damped.
    let was_damped = stage.resume_all(ALIVE).is_ok() && stage.settle(ALIVE).is_ok();
    if let Some(stall) = expiries(stage).into_iter().find_map(stall_before) {
        in_time!(stall, !was_damped, "{wrong}, until `rendezvip resume` ran\n{logs}");
    }
    panic!("{wrong}\n{logs}");
}

/// The times at which nodes logged the end of their lease.
fn expiries(stage: &Stage) -> Vec<Instant> {
    let logs: String =
        stage.names().iter().flat_map(|name| fs::read_to_string(stage.cluster.log(name))).collect();
    let time = |line: &str| {
        line.split(' ').next()?.parse::<jiff::Timestamp>().ok()?.as_microsecond().try_into().ok()
    };
    logs.lines()
        .filter(|line| line.contains("the lease expired"))
        .filter_map(time)
        .map(Instant::from_micros)
        .collect()
}

/// The same after a node returned for the second time, which damping would delay by minutes.
#[track_caller]
pub(crate) fn resume_and_settle(stage: &mut Stage) {
    stage.resume_all(PATIENCE).unwrap();
    settle(stage);
}

/// The client has lost no probe since its last mark.
#[track_caller]
pub(crate) fn no_loss(stage: &mut Stage) {
    no_loss_except(stage, &BTreeSet::new());
}

/// Since its last mark, the client has lost probes only of these VIPs.
#[track_caller]
pub(crate) fn no_loss_except(stage: &mut Stage, excepted: &BTreeSet<IpAddr>) {
    let since = stage.client.marked();
    let mut misses = Vec::new();
    for (vip, service) in stage.client.report() {
        if service.lost > 0 && !excepted.contains(&vip) {
            misses.push(Miss::too_long(
                service.began.unwrap_or(since),
                service.longest,
                Duration::ZERO,
            ));
        }
    }
    assert_no_miss(misses, || {
        format!(
            "lost probes: {:?}, allowed for {excepted:?}\n{}",
            stage.losses(since),
            stage.logs()
        )
    });
}

/// Since the client's last mark, none of these VIPs was silent for longer than `limit`.
#[track_caller]
pub(crate) fn silent_at_most(stage: &mut Stage, vips: &BTreeSet<IpAddr>, limit: Duration) {
    let since = stage.client.marked();
    let report = stage.client.report();
    let mut misses = Vec::new();
    for service in vips.iter().map(|vip| report[vip]) {
        if service.longest > limit {
            misses.push(Miss::too_long(service.began.unwrap_or(since), service.longest, limit));
        }
    }
    assert_no_miss(misses, || {
        format!("one of {vips:?} was silent for over {limit:?}: {report:?}\n{}", stage.logs())
    });
}

/// Other nodes served the VIPs of the struck one within `outage`, and no other VIP lost a probe.
#[track_caller]
pub(crate) fn survived(stage: &mut Stage, damage: &Damage, outage: Duration) {
    taken_over(stage, damage);
    silent_at_most(stage, &damage.vips, outage);
    // The kernel of a frozen node still answers a client that knows its MAC, so the client's
    // silence can be shorter.
    let takeover = damage.takeover.expect("the struck node had VIPs");
    if takeover > outage {
        assert_no_miss(vec![Miss::too_long(damage.at, takeover, outage)], || {
            format!("{damage:?}\n{}", stage.logs())
        });
    }
    no_loss_except(stage, &damage.vips);
}

/// Other nodes have the VIPs of the struck one. Beside other labs, a probe may get lost, so this
/// counts none.
#[track_caller]
pub(crate) fn taken_over(stage: &mut Stage, damage: &Damage) {
    assert!(damage.taken_over, "nobody took over\n{}", stage.logs());
    assert_eq!(damage.overlaps, [], "{}", stage.logs());
}

/// After a fault all nodes are soon alive, and each VIP moves directly to its planned node.
#[track_caller]
pub(crate) fn returned(stage: &mut Stage, healed: Instant) {
    for name in stage.names() {
        let all = |status: &Snapshot| {
            status.members.iter().all(|member| member.state == MemberState::Alive)
        };
        let status = stage.cluster.wait_status(&name, ALIVE, all);
        in_time!(
            healed,
            status.is_some(),
            "{name}: {:?}\n{}",
            stage.cluster.status(&name).map(|it| it.members),
            stage.logs()
        );
    }
    settle(stage);
    stage.watch();
    let moved = moves(stage, healed);
    let straight = moved.values().all(|times| *times == 1);
    in_time!(healed, straight, "each of these moved so often: {moved:?}\n{}", stage.logs());
}

/// No VIP has moved since then.
#[track_caller]
pub(crate) fn no_moves(stage: &mut Stage, since: Instant) {
    let mut owners = BTreeMap::new();
    for seen in stage.bystander.claims(since) {
        let owner = *owners.entry(seen.claim.address).or_insert(seen.claim.mac);
        // Later moves may follow from the first one, so only that needs a stall.
        if seen.claim.mac != owner {
            assert_no_miss(vec![Miss::at(seen.at)], || {
                format!("these moved so often: {:?}\n{}", moves(stage, since), stage.logs())
            });
        }
    }
}

/// The number of moves of each VIP that moved.
pub(crate) fn moves(stage: &Stage, since: Instant) -> BTreeMap<IpAddr, usize> {
    let mut claimants: BTreeMap<IpAddr, Vec<Mac>> = BTreeMap::new();
    for one in stage.bystander.claims(since) {
        let macs = claimants.entry(one.claim.address).or_default();
        if macs.last() != Some(&one.claim.mac) {
            macs.push(one.claim.mac);
        }
    }
    claimants
        .into_iter()
        .map(|(vip, macs)| (vip, macs.len() - 1))
        .filter(|(_, times)| *times > 0)
        .collect()
}

/// No VIP had two owners at once.
#[track_caller]
pub(crate) fn one_claimant(stage: &Stage, since: Instant) {
    let found = stage.overlaps(since);
    assert!(found.is_empty(), "{TWO_AT_ONCE}: {found:#?}");
}

/// Waits until `right` returns true. False if `limit` passes first.
pub(crate) fn within(limit: Duration, mut right: impl FnMut() -> bool) -> bool {
    let start = now();
    while !right() {
        if now().since(start) > limit {
            return false;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    true
}

/// Waits until the status of a node fulfils a condition, and returns that status.
///
/// A status lags behind the wire, the status branch and the status of other nodes. So the condition
/// must contain everything that the test expects.
#[track_caller]
pub(crate) fn await_status(
    stage: &mut Stage,
    name: &str,
    condition: impl Fn(&Snapshot) -> bool,
) -> Snapshot {
    match stage.cluster.wait_status(name, PATIENCE, condition) {
        Some(status) => status,
        None => panic!("{name}: {:?}\n{}", stage.cluster.status(name), stage.logs()),
    }
}

pub(crate) fn announced(stage: &Stage, by: Mac, since: Instant) -> BTreeSet<IpAddr> {
    let claims = stage.bystander.claims(since);
    let told =
        claims.iter().filter(|one| one.claim.form == Form::Announcement && one.claim.mac == by);
    told.map(|one| one.claim.address).collect()
}

/// The node that owns the IPv6 VIP.
pub(crate) fn owner_of_v6(stage: &Stage) -> String {
    let v6 =
        stage.wanted().iter().find(|(vip, _)| vip.is_ipv6()).expect("the pool has an IPv6 VIP");
    stage.name(*v6.1)
}

pub(crate) fn on_node<T: Send + 'static>(
    stage: &Stage,
    name: &str,
    work: impl FnOnce(&mut Links) -> T + Send + 'static,
) -> T {
    stage.cluster.segment.node(name).host().run(move || work(&mut Links::open().unwrap()))
}

/// The addresses in the lab's VIP ranges on an interface of a node.
pub(crate) fn on(stage: &Stage, name: &str, interface: &'static str) -> BTreeSet<IpAddr> {
    let found = stage.cluster.segment.node(name).host().run(move || -> Vec<IpAddr> {
        let addresses =
            nix::ifaddrs::getifaddrs().unwrap().filter(|one| one.interface_name == interface);
        let address = |one: nix::ifaddrs::InterfaceAddress| {
            let address = one.address?;
            let v4 = address.as_sockaddr_in().map(|v4| IpAddr::from(v4.ip()));
            v4.or_else(|| address.as_sockaddr_in6().map(|v6| IpAddr::from(v6.ip())))
        };
        addresses.filter_map(address).collect()
    });
    let vip = |address: &IpAddr| match address {
        IpAddr::V4(v4) => matches!(v4.octets(), [10, 98 | 99, ..]),
        IpAddr::V6(v6) => v6.segments()[0] == 0xfd99,
    };
    found.into_iter().filter(vip).collect()
}

/// Two VIPs for each attach mode and node, one of each family.
const EVERY_MODE: [(&str, &str, [&str; 6]); 3] = [
    (
        "web",
        "interface",
        ["10.99.0.101", "10.99.0.107", "10.99.0.109", "fd99::102", "fd99::106", "fd99::108"],
    ),
    (
        "inside",
        "loopback",
        ["10.99.0.115", "10.99.0.116", "10.99.0.118", "fd99::113", "fd99::114", "fd99::118"],
    ),
    (
        "other",
        "none",
        ["10.99.0.121", "10.99.0.125", "10.99.0.129", "fd99::120", "fd99::128", "fd99::129"],
    ),
];

/// The manifest of one of these pools. Callers may append to its spec.
pub(crate) fn pool_of_every_mode(name: &str) -> String {
    let (_, attach, addresses) =
        EVERY_MODE.iter().find(|(one, ..)| *one == name).expect("one of these pools");
    format!(
        "apiVersion: rendezvip/v1\nkind: VipPool\nmetadata: {{name: {name}}}\nspec:\n  activeActive: true\n  addresses: {addresses:?}\n  \
         attach: {attach}\n  failback: {{after: 1s}}\n"
    )
}

pub(crate) fn every_mode() -> Stage {
    every_mode_on(|_| ())
}

/// The same on hosts that are prepared first.
pub(crate) fn every_mode_on(prepare: impl Fn(&Host)) -> Stage {
    let pools =
        EVERY_MODE.map(|(name, ..)| (format!("pools/{name}.yaml"), pool_of_every_mode(name)));
    let files: Vec<(&str, &str)> =
        pools.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
    let mut stage = Stage::new(&NODES, Layout::default(), &files).unwrap();
    NODES.iter().for_each(|name| terminate(&stage, name));
    NODES.iter().for_each(|name| prepare(stage.cluster.segment.node(name).host()));
    start_up(&mut stage);
    for name in NODES {
        for (pool, _, addresses) in EVERY_MODE {
            let its = stage.vips_of(name);
            let vips = || {
                addresses
                    .iter()
                    .map(|text| text.parse::<IpAddr>().unwrap())
                    .filter(|vip| its.contains(vip))
            };
            let families: BTreeSet<bool> = vips().map(|vip| vip.is_ipv4()).collect();
            assert_eq!(families.len(), 2, "{name} has VIPs of both families of {pool}");
        }
    }
    stage
}

/// Accepts the traffic of `attach: none`, which rendezvip leaves to other software: here the
/// kernel, by a local route. The kernel must not answer ARP for these VIPs, even while no daemon
/// runs.
pub(crate) fn terminate(stage: &Stage, name: &str) {
    terminate_these(stage, name, &EVERY_MODE[2].2);
}

/// The same for other VIPs.
pub(crate) fn terminate_these(stage: &Stage, name: &str, vips: &[&str]) {
    let place = stage.cluster.segment.node(name).host();
    place.run(|| fs::write("/proc/sys/net/ipv4/conf/eth0/arp_ignore", "1")).unwrap();
    for address in vips {
        run(place, &format!("ip route add local {address} dev lo"));
    }
}

/// Runs a command on a host and returns its output. If [`run_or_skip`] skips the command, this
/// function ends the calling test, which has this process to itself.
#[track_caller]
pub(crate) fn run(place: &Host, line: &str) -> String {
    let Some(output) = run_or_skip(place, line) else { std::process::exit(0) };
    output
}

/// Runs a command on a host and returns its output. Prints the reason and returns None if the
/// program is missing, or if it loads a ruleset that is too large for an ordinary user.
#[track_caller]
pub(crate) fn run_or_skip(place: &Host, line: &str) -> Option<String> {
    let mut words = line.split_whitespace();
    let name = words.next().unwrap();
    let package = match name {
        "ip" | "bridge" | "ss" | "tc" => "iproute2",
        "nft" => "nftables",
        "sysctl" => "procps",
        _ => name,
    };
    let program = crate::needs::program(package, name)?;
    let mut command = std::process::Command::new(program);
    command.args(words);
    let output = place.output(command).unwrap();
    if String::from_utf8_lossy(&output.stderr).contains("Message too long")
        && privileges::is_user_namespace()
    {
        privileges::skip(&format!(
            "the kernel denies {name} the buffer for a large ruleset (SO_SNDBUFFORCE)"
        ));
        return None;
    }
    assert!(output.status.success(), "{line}: {output:?}");
    if rendezvip_stage::hosts::may_add_address(line) {
        place.run(local_routes::wait).unwrap();
    }
    Some(String::from_utf8(output.stdout).unwrap())
}

/// No host ever answered for a VIP beside its owner.
#[track_caller]
pub(crate) fn one_owner(stage: &Stage, since: Instant) {
    one_claimant(stage, since);
    let found = stage.bystander.doubles(since);
    assert!(found.is_empty(), "{TWO_AT_ONCE}, as both answered a question: {found:?}");
}
