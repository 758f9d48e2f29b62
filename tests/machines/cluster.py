"""Three nodes with a pool of each kind, and the verdict on what their client sees. The files are in the working directory.

All pools prefer node a, then b.
"""

import json
import subprocess
import time
from pathlib import Path

from client import Client, Flow
from kit.network import ip, run
from kit.waiting import until
from network import HEARTBEAT_NETWORK, HOSTS, NODES, addresses, spawn
from watcher import Watcher

KINDS = {
    "plain": {},
    "virtual-mac": {"virtualMac": "auto"},
    "spread": {"spread": "flows"},
    "loopback": {"attach": "loopback"},
    "unattached": {"attach": "none"},
}
# The interval of the client's pings, and so the resolution of an outage.
PING_MS = 50
# A connection hangs if a reply is overdue by this time.
HANGS_MS = 1500


def manifest(kind: str, name: str, spec: dict) -> str:
    return f"---\napiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {json.dumps(spec)}\n"


class Cluster:
    # The time that nodes have to reply to the watcher, in seconds.
    reply_time = 0.3

    def __init__(self, network: int, kinds: list[str], spec: dict, failback: object) -> None:
        self.network = network
        self.has_default_timing = "failover" not in spec
        self.pools = {kind: addresses(network, 100 + number) for number, kind in enumerate(kinds)}
        self.kind_of = {vip: kind for kind, vips in self.pools.items() for vip in vips}
        self.keepalived_vip = addresses(network, 200)[0]
        self.daemons: dict[str, subprocess.Popen] = {}
        self.faults: list[str] = []
        self.client = Client()
        self.watcher = Watcher(network, list(self.kind_of))

        manifests = manifest("Cluster", "machines", spec)
        for node in NODES:
            manifests += manifest("Node", node, {"address": addresses(HEARTBEAT_NETWORK, HOSTS[node])[0]})
        for kind, vips in self.pools.items():
            manifests += manifest("VipPool", kind, {"addresses": vips, "activeActive": True, "prefer": NODES, "failback": failback, **KINDS[kind]})
        Path("source").mkdir()
        Path("source/all.yaml").write_text(manifests)
        Path("gossip.key").touch(0o600)
        Path("gossip.key").write_text(run("a", "rendezvip keygen"))

    def start(self) -> None:
        for node in NODES:
            self.start_node(node)
        self.wait_for_owner("a")
        for vip in self.kind_of:
            self.client.tell(f"ping {vip} {PING_MS}")

    def start_node(self, node: str) -> None:
        here = Path.cwd()
        Path(node).mkdir()
        Path(f"{node}.yaml").write_text(
            f"apiVersion: rendezvip/v1\nkind: Agent\nnode: {node}\nsource: {{directory: {here}/source}}\n"
            f"stateDir: {here}/{node}\ngossip: {{keyFile: {here}/gossip.key}}\n")
        # With `attach: none`, other software accepts the traffic.
        ip(node, *(f"route add local {vip} dev lo" for vip in self.pools.get("unattached", [])))
        spawn(node, ["probe", "serve", node], "service")
        self.daemons[node] = spawn(node, ["rendezvip", "run", "--config", f"{here}/{node}.yaml"], node)

    def keepalived_configuration(self, device: str) -> str:
        """One more VIP with a virtual MAC address, to compare both programs in the same event."""
        return (f"vrrp_instance compared {{\ninterface {device}\nvirtual_router_id 250\nuse_vmac\n"
                f"virtual_ipaddress {{\n{self.keepalived_vip}\n}}\n}}\n")

    def watch_keepalived(self) -> None:
        """Pings keepalived's VIP as well, and makes the client rely on the virtual MAC addresses of both programs."""
        self.kind_of[self.keepalived_vip] = "keepalived"
        self.client.tell(f"ping {self.keepalived_vip} {PING_MS}")
        # keepalived takes its VIP after 3.6 s, and repeats its announcements 5 s later.
        time.sleep(10)
        until(lambda: all(flow.silent_ms < 500 for flow in self.client.report() if flow.is_ping),
              lambda: f"all VIPs reply beside keepalived: {self.client.report()}", 60, pause=0.5)
        self.client.pin([self.keepalived_vip, *self.pools["virtual-mac"]])

    def compare_with_keepalived(self, flows: list[Flow]) -> None:
        outages = {flow.vip: flow.outage_ms for flow in flows if flow.is_ping}
        ours = max(outages[vip] for vip in self.pools["virtual-mac"])
        # The same outage can cost one series of pings one more request than another.
        extra_pings = round((ours - outages[self.keepalived_vip]) / PING_MS)
        self.expect(extra_pings <= 1, f"virtualMac lost {extra_pings} pings more than keepalived")

    def command(self, node: str, words: str, check: bool = True) -> str:
        return run(node, f"rendezvip {words} --config {Path.cwd()}/{node}.yaml", check=check)

    def ready_condition(self) -> dict:
        status = json.loads(self.command("b", "status --format json", check=False))
        return next(condition for condition in status["conditions"] if condition["type"] == "Ready")

    def expect_ready(self) -> None:
        until(lambda: self.ready_condition()["status"] == "True",
              lambda: f"the cluster is ready: {self.ready_condition()}", 30, pause=2)

    def wait_for_owner(self, node: str) -> None:
        until(lambda: set(self.watcher.owners(self.reply_time).values()) == {node},
              lambda: f"{node} answers for all VIPs: {self.watcher.owners(self.reply_time)}",
              100 * self.reply_time, pause=0.5)

    def connect(self, bulk: bool = False, spread: int = 4) -> list[Flow]:
        """Replaces the client's connections, and starts a new measurement."""
        self.client.tell("close")
        for kind, vips in self.pools.items():
            for vip in vips:
                for _ in range(spread if kind == "spread" else 1):
                    self.client.tell(f"open {vip} 500 32")
                if bulk:
                    self.client.tell(f"open {vip} 900 30000")
        time.sleep(1)
        return self.client.report()

    def expect(self, holds: object, fault: str) -> None:
        if not holds:
            self.faults.append(fault)
            print(f"    FAULT: {fault}")

    def judge(self, event: str, limit_ms: float, owner: str | None) -> list[Flow]:
        """Checks the outages and the connections since the last measurement began, and that each VIP has one owner now."""
        flows = self.client.report()
        outages: dict[str, list[int]] = {}
        for flow in flows:
            if flow.is_ping:
                outages.setdefault(self.kind_of[flow.vip], []).append(flow.outage_ms)
        print(f"  {event}: " + ", ".join(f"{kind} {'/'.join(map(str, times))}" for kind, times in outages.items()) + " ms")
        slow = [kind for kind in self.pools if max(outages[kind]) > limit_ms]
        self.expect(not slow, f"outages above {limit_ms:.0f} ms: {slow}")
        ours = [flow for flow in flows if flow.vip != self.keepalived_vip]
        broken = {(flow.vip, flow.server, flow.error or "hangs") for flow in ours if flow.error or flow.silent_ms > HANGS_MS}
        self.expect(not broken, f"broken flows: {sorted(broken)}")
        allowed = [owner] if owner else NODES
        wrong = {vip: nodes for vip, nodes in self.watcher.owners(self.reply_time).items() if nodes not in allowed}
        self.expect(not wrong, f"wrong owners: {wrong}")
        return flows

    def print_logs(self) -> None:
        print(self.command("b", "status", check=False))
        for log in sorted(Path().glob("*.log")):
            for line in log.read_text(errors="replace").splitlines()[-30:]:
                print(f"    {log.stem}| {line[:240]}")
