"""Three hosts in network namespaces, whose VIPs keepalived or rendezvip serves."""

import contextlib
import json
import os
import shutil
import signal
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

from kit import network
from kit.observer import Observer
from kit.waiting import until

BRIDGE = "segment"
CLIENT = ["10.99.0.200", "fd99::200"]
IPV4, IPV6 = VIPS = ["10.99.0.100", "fd99::100"]
# A host's files. Each lab has a /run of its own.
FILES = Path("/run/hosts")

# VRRP advertises one family, so the other one is "excluded". All timers are the defaults.
KEEPALIVED = """global_defs {{
    script_user root
}}
vrrp_instance service {{
    interface eth0
    virtual_router_id 7
    priority {priority}
    virtual_ipaddress {{
        {ipv4}/24
    }}
    virtual_ipaddress_excluded {{
        {ipv6}/64
    }}
    notify_master {hook}
}}
"""
NODE_CONFIGURATION = """apiVersion: rendezvip/v1
kind: Agent
node: {host.name}
source: {{directory: {home}/manifests}}
gossip: {{keyFile: {home}/gossip.key}}
stateDir: {home}/{host.name}
hooks: {{acquired: [{host.hook}]}}
"""
MANIFEST = "apiVersion: rendezvip/v1\nkind: {kind}\nmetadata: {{name: {name}}}\n"


def log(text: str) -> None:
    print(f"{datetime.now(UTC):%H:%M:%S.%f} {text}")


class Host:
    """A network namespace and its processes. It is on at once."""

    def __init__(self, number: int, logs: Path) -> None:
        self.name, self.address = f"host-{number}", f"10.99.0.1{number}"
        self.addresses = [f"{self.address}/24", f"fd99::1{number}/64"]
        self.mac = f"02:99:00:00:00:{number:02}"
        self.log = logs / f"{self.name}.log"
        self.files = FILES / self.name
        self.files.mkdir(parents=True)
        # The daemon runs this script when the host gets a VIP.
        self.hook = self.files / "hook"
        self.hook.write_text("#!/bin/sh\n")
        self.hook.chmod(0o755)
        self.programs: dict[str, tuple[subprocess.Popen, signal.Signals]] = {}
        self.power_on()

    def power_on(self) -> None:
        network.add_host(self.name)
        network.plug(self.name, BRIDGE, self.name, mac=self.mac)
        network.configure(self.name, self.addresses)

    def power_off(self) -> None:
        """Ends the host without a last packet."""
        network.ip(None, f"link set {self.name} nomaster")
        until(lambda: not self.signal_all(signal.SIGKILL), f"{self.name} has no process", 30)
        self.programs.clear()
        network.ip(None, f"link delete {self.name}", f"netns delete {self.name}")
        log(f"{self.name} is off")

    def pause(self, seconds: float) -> None:
        """Stops all processes, and lets the port forward nothing."""
        began = time.monotonic()
        self.signal_all(signal.SIGSTOP)
        network.ip(None, f"link set {self.name} nomaster")
        time.sleep(max(0, began + seconds - time.monotonic()))
        network.ip(None, f"link set {self.name} master {BRIDGE}")
        self.signal_all(signal.SIGCONT)
        log(f"{self.name} has paused for {time.monotonic() - began:.2f} s")

    def signal_all(self, number: signal.Signals) -> int:
        """Signals each process in the namespace, and returns their number."""
        own, count = os.stat(f"/run/netns/{self.name}"), 0
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if os.path.samestat(own, os.stat(process / "ns/net")):
                    os.kill(int(process.name), number)
                    count += 1
        return count

    def start(self, name: str, command: list, stop_signal=signal.SIGTERM, **options) -> None:
        with self.log.open("a") as output, network.inside(self.name):
            process = subprocess.Popen(command, stdout=output, stderr=output, **options)
        self.programs[name] = process, stop_signal

    def stop(self, *names: str) -> None:
        """Stops these programs side by side, as systemd does with unrelated units."""
        programs = [self.programs.pop(name) for name in names]
        for process, stop_signal in programs:
            process.send_signal(stop_signal)
        for process, _ in programs:
            process.wait(60)


class Cluster:
    """The hosts and their daemons."""

    def __init__(self, logs: Path) -> None:
        self.hosts = [Host(number, logs) for number in (1, 2, 3)]

    def start_daemon(self, host: Host) -> None:
        raise NotImplementedError

    def is_ready(self) -> bool:
        """Whether the VIPs are where they will stay, and each host could take over."""
        raise NotImplementedError

    def start(self) -> None:
        for host in self.hosts:
            self.start_daemon(host)
        until(lambda: all(map(self.owner, VIPS)) and self.is_ready(), "the cluster is ready", 90)
        log(", ".join(f"{self.await_owner(vip).name} has {vip}" for vip in VIPS))

    def owner(self, vip: str) -> Host | None:
        """The host that alone answers for the VIP."""
        with Observer(None, BRIDGE, CLIENT) as observer:
            macs = {reply.mac for reply in observer.replies(vip, 0.5)}
        return next((host for host in self.hosts if macs == {host.mac}), None)

    def await_owner(self, vip: str) -> Host:
        return until(lambda: self.owner(vip), f"one host answers for {vip}", 30)

    def await_takeover(self, former: Host) -> None:
        def has_moved() -> bool:
            return all(self.owner(vip) not in (None, former) for vip in VIPS)

        until(has_moved, f"the VIPs have left {former.name}", 30)
        log(f"the VIPs have left {former.name}")

    def await_failback(self, host: Host) -> None:
        until(lambda: self.owner(IPV4) is host, f"{IPV4} is on {host.name}", 60)
        log(f"{IPV4} is on {host.name}")


class Keepalived(Cluster):
    """keepalived's only way to drain a host is to stop."""

    def start_daemon(self, host: Host) -> None:
        priority = 150 - 10 * self.hosts.index(host)
        directory = host.files / "keepalived"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        text = KEEPALIVED.format(priority=priority, ipv4=IPV4, ipv6=IPV6, hook=host.hook)
        (directory / "conf").write_text(text)
        files = f"--use-file={directory}/conf --pid={directory}/pid --vrrp_pid={directory}/vrrp"
        flags = "--dont-fork --log-console --no-syslog --vrrp"
        host.start("daemon", f"keepalived {flags} {files}".split())

    def is_ready(self) -> bool:
        return all(self.owner(vip) is self.hosts[0] for vip in VIPS)

    def drain(self, host: Host) -> None:
        host.stop("daemon")

    resume = start_daemon


class Rendezvip(Cluster):
    """`fields` are further lines for the pool, which otherwise has only `addresses`."""

    def __init__(self, logs: Path, binary: Path, home: Path, fields: list[str]) -> None:
        super().__init__(logs)
        self.binary = binary
        (home / "gossip.key").touch(0o600)
        (home / "gossip.key").write_bytes(subprocess.check_output([binary, "keygen"]))
        documents = [MANIFEST.format(kind="Cluster", name="lab")]
        for host in self.hosts:
            node = MANIFEST.format(kind="Node", name=host.name)
            documents.append(f"{node}spec: {{address: {host.address}}}\n")
            (host.files / "node.yaml").write_text(NODE_CONFIGURATION.format(host=host, home=home))
        spec = ", ".join([f"addresses: {VIPS}", *fields])
        documents.append(MANIFEST.format(kind="VipPool", name="service") + f"spec: {{{spec}}}\n")
        (home / "manifests").mkdir()
        (home / "manifests/cluster.yaml").write_text("---\n".join(documents))

    def start_daemon(self, host: Host) -> None:
        host.start("daemon", [self.binary, "run", "--config", host.files / "node.yaml"])

    def command(self, host: Host, words: str) -> str:
        return network.run(host.name, f"{self.binary} {words} --config {host.files}/node.yaml")

    def is_ready(self) -> bool:
        for host in self.hosts:
            self.command(host, "may-stop --wait")
        # If a node starts late, a peer serves its VIPs until the failback.
        status = json.loads(self.command(self.hosts[0], "status --format json"))
        if any(vip.get("planned", vip["desired"]) != vip["actual"] for vip in status["vips"]):
            return False
        # After such a failback, the next one would wait for three minutes.
        for host in self.hosts:
            self.resume(host)
        return True

    def drain(self, host: Host) -> None:
        self.command(host, "drain --wait")

    def resume(self, host: Host) -> None:
        self.command(host, "resume")
