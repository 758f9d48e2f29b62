//! A namespace for each test, which runs the test binary again under `unshare`.

use std::fs::File;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use nix::ifaddrs::getifaddrs;
use rendezvip_agent::system::clock;
use rendezvip_engine::host::{HostState, VipOnHost};
use rendezvip_lab::link::Links;
use rendezvip_lab::local_routes;
use rendezvip_manifest::desired::Attach;
use rendezvip_types::name::InterfaceName;
use rendezvip_types::vip::Vip;

use crate::Turn;

const INSIDE: &str = "RENDEZVIP_NETNS_TEST";

const ROLE: &str = "RENDEZVIP_NETNS_ROLE";

/// The environment that gives a process a role.
pub(crate) fn role(words: &str) -> [(&'static str, String); 1] {
    [(ROLE, words.to_owned())]
}

/// The role of this process.
pub(crate) fn played() -> Option<String> {
    std::env::var(ROLE).ok()
}

/// Arguments of `unshare` that work here: with root rights like the daemon, else with a user
/// namespace.
fn launcher() -> Option<Vec<&'static str>> {
    [vec!["--net"], vec!["--user", "--map-root-user", "--net"]].into_iter().find(|arguments| {
        Command::new("unshare")
            .args(arguments)
            .arg("true")
            .output()
            .is_ok_and(|output| output.status.success())
    })
}

/// Runs `body` inside new namespaces.
pub(crate) fn within(body: impl FnOnce()) {
    run(Turn::HALF, body);
}

/// The same while no other test runs, for a body that keeps all CPUs busy.
pub(crate) fn alone_within(body: impl FnOnce()) {
    run(Turn::MOST, body);
}

fn run(share: usize, body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    let thread = std::thread::current();
    let name = thread.name().expect("the test harness names its threads");
    // This creates and removes namespaces too.
    let _turn = Turn::take(share);
    let Some(arguments) = launcher() else {
        return crate::needs::skip(crate::needs::NO_NAMESPACES);
    };
    let output = Command::new("unshare")
        .args(arguments)
        .arg(std::env::current_exe().expect("the test binary has a path"))
        .args([name, "--exact", "--include-ignored", "--nocapture", "--test-threads=1"])
        .env(INSIDE, name)
        .env("PATH", crate::needs::search_path())
        .output()
        .expect("unshare runs");
    let text = format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
    let skipped = crate::pass_on_skips(&text);
    assert!(output.status.success() && (skipped || text.contains("1 passed")), "{text}");
    print!("{text}");
}

/// Runs `ip` with the words of `line`. Without iproute2 it ends the calling test as skipped, which
/// has this process to itself (`within`).
pub(crate) fn ip(line: &str) {
    let Some(ip) = crate::needs::program("iproute2", "ip") else { std::process::exit(0) };
    let output = Command::new(ip).args(line.split_whitespace()).output().expect("ip starts");
    assert!(output.status.success(), "ip {line}: {}", String::from_utf8_lossy(&output.stderr));
    if rendezvip_stage::hosts::may_add_address(line) {
        local_routes::wait().unwrap();
    }
}

/// Creates a veth pair: `va` is the node's interface, with 10.99.0.10/16 and fd99::10/64. Returns
/// its index.
pub(crate) fn veth() -> u32 {
    let here = File::open("/proc/self/ns/net").expect("a network namespace");
    let lay = || {
        let mut links = Links::open()?;
        links.veth("va", "vb", [2, 0, 0, 0, 0, 0x0b], &here)?;
        ["lo", "va", "vb"].iter().try_for_each(|link| links.up(link))?;
        ["10.99.0.10/16", "fd99::10/64"]
            .iter()
            .try_for_each(|own| links.add_address("va", own.parse().expect("an address")))
    };
    lay().expect("a veth pair");
    // The kernel adds the link-local address a moment after the carrier, and tests count the
    // notices that follow.
    let has_link_local = || {
        let mut addresses =
            getifaddrs().expect("addresses").filter(|one| one.interface_name == "va");
        addresses.any(|one| {
            one.address.is_some_and(|it| {
                it.as_sockaddr_in6().is_some_and(|v6| v6.ip().is_unicast_link_local())
            })
        })
    };
    assert!(crate::support::stages::within(Duration::from_secs(10), has_link_local));
    nix::net::if_::if_nametoindex("va").expect("va exists")
}

/// A VIP.
pub(crate) fn vip(text: &str) -> Vip {
    text.parse().expect("a VIP")
}

/// A host that guards some VIPs, and answers for others among them as long as a lease lasts.
pub(crate) fn host(guarded: &[Vip], served: &[Vip], lease: Duration) -> HostState {
    let guarded = Some(Arc::new(guarded.iter().copied().collect()));
    let mut host = HostState { guarded, lease: Some(clock::now() + lease), ..HostState::default() };
    served.iter().for_each(|vip| host.vips.set(*vip, Some(serving(Attach::Interface))));
    host
}

/// A VIP on `va`.
pub(crate) fn serving(attach: Attach) -> VipOnHost {
    VipOnHost::Serving { interface: InterfaceName::new("va").expect("a name"), attach, start: 1 }
}

/// The first `count` addresses of 10.100.0.0/16.
pub(crate) fn vips(count: u16) -> impl Iterator<Item = Vip> {
    (1..=count).map(|number| vip(&format!("10.100.{}.{}", number >> 8, number & 255)))
}
