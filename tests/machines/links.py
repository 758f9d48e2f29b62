"""Clusters on each layout of links. One guest runs this script, with all nodes, switches and clients as namespaces.

A case is LAYOUT:STEP,STEP... The guest's clock counts instructions, so the limits hold however busy the host is.
"""

import json
import math
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from cluster import KINDS, PING_MS, Cluster
from kit import Failure
from kit.isolation import UNSHARE
from kit.network import ip, run
from layouts import LAYOUTS, Layout, active_port
from network import HEARTBEAT_NETWORK, port, spawn

QUICK = ["vlan-bond:serve,cable,drain,hang"]
CASES = [
    "vlan:serve,drain,hang",
    "bond:serve,compare,drain,death",
    *QUICK,
    "lacp:serve,cable,drain,hang",
    "proxmox:serve,cable,drain,hang",
    "ovs:serve,drain,hang",
    "bond-mac:cable,drain",
    "bond-downdelay:cable",
    "bond-downdelay:untuned,doctor",
    "alb:doctor",
    "vrf:doctor",
    "ovs:doctor",
]
# A planned move may lose one ping.
PLANNED_MS = 1.5 * PING_MS
CABLE_MS = 500


def failover_limit_ms(cluster: Cluster) -> int:
    return 600 if cluster.has_default_timing else 1000


def serve(cluster: Cluster, layout: Layout) -> None:
    """All VIPs reply, and every node serves a share of `spread`."""
    cluster.expect_ready()
    flows = cluster.connect(spread=24)
    servers = {flow.server for flow in flows if flow.vip in cluster.pools["spread"] and not flow.is_ping}
    cluster.expect(servers == {"a", "b", "c"}, f"the servers of spread are {servers}")
    cluster.judge("at rest", PLANNED_MS, "a")


def drain(cluster: Cluster, layout: Layout) -> None:
    """Connections and bulk transfers survive a drain and a resume. Their packets stay off the heartbeats' VLAN."""
    run("switches", "nft -f -", f"""table bridge stray {{
        chain count {{
            type filter hook prerouting priority 0
            vlan id {HEARTBEAT_NETWORK} ip protocol tcp counter
            vlan id {HEARTBEAT_NETWORK} ip6 nexthdr tcp counter
        }}
    }}\n""")
    for command, owner in ("drain", "b"), ("resume", "a"):
        cluster.connect(bulk=True)
        cluster.command("a", command)
        cluster.wait_for_owner(owner)
        time.sleep(2.5)
        cluster.judge(command, PLANNED_MS, owner)
    counters = run("switches", "nft list table bridge stray")
    cluster.expect(counters.count("packets 0 ") == 2, f"clients' packets crossed the heartbeats' VLAN: {counters}")


def cable(cluster: Cluster, layout: Layout) -> None:
    """The owner's bond loses its active cable, and no VIP moves. The cluster has the heartbeat that `doctor` advises."""
    cluster.connect()
    cluster.watcher.claims()
    pulled = active_port("a")
    ip("switches", f"link set {pulled} down")
    time.sleep(2.5)
    moved = {claim.vip for claim in cluster.watcher.claims() if claim.node != "a"}
    cluster.expect(not moved, f"VIPs moved: {moved}")
    flows = cluster.judge("cable", CABLE_MS, "a")
    if cluster.keepalived_vip in cluster.kind_of:
        cluster.compare_with_keepalived(flows)
    ip("switches", f"link set {pulled} up")


def untuned(cluster: Cluster, layout: Layout) -> None:
    """The owner's bond loses its active cable. With default timing the VIPs may move and return, but connections survive."""
    cluster.connect()
    ip("switches", f"link set {active_port('a')} down")
    time.sleep(4)
    cluster.judge("cable", CABLE_MS, None)


def compare(cluster: Cluster, layout: Layout) -> None:
    """The bond's failover costs `virtualMac` no more than it costs keepalived."""
    configuration = Path("keepalived.conf").absolute()
    configuration.write_text(cluster.keepalived_configuration(layout.device(layout.vip_network)))
    spawn("a", ["keepalived", "--dont-fork", "--log-console", "--vrrp", "--use-file", str(configuration)], "keepalived")
    cluster.watch_keepalived()
    cable(cluster, layout)


def hang(cluster: Cluster, layout: Layout) -> None:
    """The owner's daemon stops. Connections continue, and its kernel claims no VIP once the successor does. A last step."""
    cluster.connect()
    cluster.watcher.claims()
    cluster.daemons["a"].send_signal(signal.SIGSTOP)
    stopped_at = time.monotonic()
    taken_after_ms: dict[str, float] = {}
    while time.monotonic() < stopped_at + 3:
        time.sleep(0.02)
        for claim in cluster.watcher.claims():
            if claim.node == "a":
                cluster.expect(claim.vip not in taken_after_ms, f"the hung node claimed {claim.vip} after its successor")
            else:
                taken_after_ms.setdefault(claim.vip, 1000 * (time.monotonic() - stopped_at))
    # Pings hide a late takeover, because the hung host replies until then, except at a virtual MAC address.
    takeover_ms = max(taken_after_ms.values(), default=math.inf)
    limit_ms = failover_limit_ms(cluster)
    print(f"  takeover: {takeover_ms:.0f} ms")
    cluster.expect(takeover_ms <= limit_ms, f"the takeover took more than {limit_ms} ms")
    cluster.judge("hang", limit_ms, "b")


def death(cluster: Cluster, layout: Layout) -> None:
    """The owner loses all cables. A last step."""
    cluster.client.tell("close")
    cluster.client.report()
    ip("switches", *(f"link set {port('a', card)} down" for card in layout.cards))
    time.sleep(2)
    cluster.judge("death", failover_limit_ms(cluster), "b")


def doctor(cluster: Cluster, layout: Layout) -> None:
    """`doctor` names the setting that harms VIPs."""
    setting = "VRF" if layout.vrf else "balance-alb" if "alb" in layout.bond else "downdelay"
    if layout.open_vswitch:
        setting = "Open vSwitch"
    report = json.loads(cluster.command("a", "doctor --for 100ms --format json", check=False))
    findings = [finding for finding in report["findings"] if setting in finding["message"]]
    for finding in findings:
        print(f"  {finding['state']} {finding['check']}: {finding['message']}; {finding['help']}")
    cluster.expect(findings, f"doctor does not mention {setting}")


STEPS = {step.__name__: step for step in (serve, drain, cable, untuned, compare, hang, death, doctor)}


def run_case(case: str) -> bool:
    name, _, steps = case.partition(":")
    layout = LAYOUTS[name]
    os.chdir(tempfile.mkdtemp())
    layout.build()
    is_tuned = "cable" in steps or "compare" in steps
    spec = {"failover": {"heartbeat": layout.advised_heartbeat}} if is_tuned else {}
    cluster = Cluster(layout.vip_network, list(KINDS), spec, {"after": "1s"})
    try:
        if steps == "doctor":
            cluster.start_node("a")
            time.sleep(2)
        else:
            cluster.start()
            # With default timing, a node reaches its shortest failover time after ten calm seconds.
            time.sleep(2 if is_tuned else 11)
        for step in steps.split(","):
            STEPS[step](cluster, layout)
    except Failure as failure:
        cluster.expect(False, str(failure))
    if cluster.faults:
        cluster.print_logs()
    return not cluster.faults


def run_guest() -> None:
    print(f"Linux {os.uname().release} on {os.uname().machine}, with pages of {os.sysconf('SC_PAGE_SIZE') // 1024} KiB")
    subprocess.run(["modprobe", "bonding", "max_bonds=0"], check=True)
    # With one emulated CPU, loading a module in the middle of a takeover would stall all nodes.
    modules = "nf_tables nft_ct nft_dup_ipv4 nft_dup_ipv6 nft_fwd_netdev nft_hash macvlan tcp_diag"
    if os.uname().release.startswith("6.1."):
        modules += " nft_objref"
    subprocess.run(["modprobe", "--all", *modules.split()], check=True)
    for case in os.environ["cases"].split("+"):
        print(case)
        done = subprocess.run([*UNSHARE, sys.executable, "-u", __file__, case], check=False)
        print("passed" if done.returncode == 0 else "FAILED", case)
    # The serial port needs a moment for the last line.
    time.sleep(1)
    Path("/proc/sysrq-trigger").write_text("o")
    signal.pause()


if __name__ == "__main__":
    if len(sys.argv) > 1:
        sys.exit(0 if run_case(sys.argv[1]) else 1)
    run_guest()
