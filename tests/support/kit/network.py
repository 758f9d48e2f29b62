"""Network namespaces as hosts, and the bridges between them."""

import contextlib
import ctypes
import subprocess
import zlib
from collections.abc import Iterator, Sequence
from pathlib import Path

from . import Failure

# A name of `ip netns`, the ID of a process in the namespace, or None for the test's own namespace.
Namespace = str | int | None

CLONE_NEWNET = 0x40000000
libc = ctypes.CDLL(None, use_errno=True)


@contextlib.contextmanager
def inside(host: Namespace) -> Iterator[None]:
    """Sockets and processes that this thread creates in the block belong to the host."""
    if host is None:
        yield
        return
    path = f"/proc/{host}/ns/net" if isinstance(host, int) else f"/run/netns/{host}"
    with open("/proc/thread-self/ns/net") as outer, open(path) as inner:
        enter(inner.fileno())
        try:
            yield
        finally:
            enter(outer.fileno())


def enter(descriptor: int) -> None:
    if libc.setns(descriptor, CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


def run(host: Namespace, command: str, text: str = "", check: bool = True) -> str:
    """Runs a command without a shell, with `text` as its input, and returns its output."""
    words = command.split()
    with inside(host):
        done = subprocess.run(words, input=text, text=True, capture_output=True, check=False)
    if check and done.returncode != 0:
        place = host or "the test's own network"
        raise Failure(f"`{command}` failed on {place}: {done.stdout}{done.stderr}{text}")
    return done.stdout


def ip(host: Namespace, *lines: str) -> str:
    return run(host, "ip -batch -", "\n".join(lines) + "\n")


def sysctl(host: Namespace, name: str, value: object) -> None:
    """Writes a file below /proc/sys/net."""
    with inside(host):
        Path("/proc/sys/net", name).write_text(str(value))


def add_host(name: str) -> None:
    run(None, f"ip netns add {name}")
    ip(name, "link set lo up")


def add_bridge(
    name: str, addresses: Sequence[str] = (), options: str = "", switch: Namespace = None
) -> None:
    """Creates a bridge in the namespace `switch`."""
    # A bridge without a MAC address of its own changes it with its ports.
    mac = "02:00:" + zlib.crc32(name.encode()).to_bytes(4, "big").hex(":")
    ip(switch, f"link add name {name} address {mac} type bridge {options}")
    configure(switch, addresses, device=name)


def plug(
    host: str | int,
    bridge: str,
    port: str,
    device: str = "eth0",
    mac: str | None = None,
    switch: Namespace = None,
) -> None:
    """Connects a new device of the host to a new port of the bridge. The device stays down."""
    address = f"address {mac}" if mac else ""
    ip(
        switch,
        f"link add name {port} type veth peer name {device} {address} netns {host}",
        f"link set dev {port} master {bridge}",
        f"link set dev {port} up",
    )


def configure(
    host: Namespace, addresses: Sequence[str], gateways: Sequence[str] = (), device: str = "eth0"
) -> None:
    """Brings a device up, with addresses such as `10.99.0.1/24`, which are usable at once."""
    lines = [f"link set dev {device} up"]
    for address in addresses:
        flags = "nodad" if ":" in address else ""
        lines.append(f"address add {address} dev {device} {flags}")
    lines += [f"route add default via {gateway}" for gateway in gateways]
    ip(host, *lines)
