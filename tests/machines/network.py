"""Network namespaces as hosts and switches, and their addresses."""

import contextlib
import ctypes
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

NODES = ["a", "b", "c"]
# The last part of each host's addresses.
HOSTS = {"client": 2, "watcher": 3, "a": 10, "b": 11, "c": 12}
# The number of a network is also its VLAN id.
HEARTBEAT_NETWORK = 10
ISOLATED = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]

libc = ctypes.CDLL(None, use_errno=True)


class Failure(Exception):
    """A case cannot continue."""


def enter(descriptor: int) -> None:
    if libc.setns(descriptor, 0) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


@contextlib.contextmanager
def inside(host: str) -> Iterator[None]:
    """Sockets and processes that the block creates belong to the host."""
    with open("/proc/thread-self/ns/net") as outer, open(f"/run/netns/{host}") as inner:
        enter(inner.fileno())
        try:
            yield
        finally:
            enter(outer.fileno())


def run(host: str, command: str, text: str = "", check: bool = True) -> str:
    with inside(host):
        done = subprocess.run(command.split(), input=text, text=True, capture_output=True, check=False)
    if check and done.returncode != 0:
        raise Failure(f"`{command}` failed on {host}: {done.stdout}{done.stderr}{text}")
    return done.stdout


def spawn(host: str, command: list[str], log: str) -> subprocess.Popen:
    with inside(host), open(f"{log}.log", "a") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def ip(host: str, *lines: str) -> str:
    return run(host, "ip -batch -", "\n".join(lines) + "\n")


def sysctl(host: str, name: str, value: object) -> None:
    with inside(host):
        Path("/proc/sys/net", name).write_text(str(value))


def wait_until(condition: Callable[[], object], seconds: float, pause: float = 0.5) -> bool:
    end = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > end:
            return False
        time.sleep(pause)
    return True


def addresses(network: int, last: int) -> list[str]:
    return [f"10.99.{network}.{last}", f"fd99:{network}::{last}"]


def mac(host: str, card: int = 0) -> str:
    return f"02:99:00:00:{HOSTS[host]:02x}:{card:02x}"


def configure(host: str, device: str, network: int) -> None:
    v4, v6 = addresses(network, HOSTS[host])
    ip(host, f"link set {device} up", f"address add {v4}/24 dev {device}", f"address add {v6}/64 dev {device} nodad")


def port(host: str, card: int = 0) -> str:
    """The name of the switch port of a host's card."""
    return f"{host}-{card}"


def plug(host: str, card: int = 0, switch: str = "switch0") -> None:
    name = port(host, card)
    ip("switches", f"link add name {name} type veth peer name eth{card} address {mac(host, card)} netns {host}",
       f"link set {name} master {switch}", f"link set {name} up")


def create(network: int) -> None:
    """Creates all hosts, and connects the client and the watcher to the network. With two switches, a stale MAC table entry matters."""
    os.makedirs("/run/netns", exist_ok=True)
    subprocess.run(["mount", "-t", "tmpfs", "netns", "/run/netns"], check=True)
    for host in ["switches", *HOSTS]:
        subprocess.run(["ip", "netns", "add", host], check=True)
        ip(host, "link set lo up")
    sysctl("switches", "ipv6/conf/default/disable_ipv6", 1)
    ip("switches", "link add trunk0 type veth peer name trunk1")
    for side in 0, 1:
        ip("switches", f"link add switch{side} up type bridge", f"link set trunk{side} master switch{side} up")
    for host in "client", "watcher":
        plug(host)
        configure(host, "eth0", network)
