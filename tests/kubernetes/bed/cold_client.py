"""A client that empties its ARP cache before each request. With a warm cache, kube-proxy would
serve it even while no node announces the address."""

import contextlib
import errno
import fcntl
import os
import socket
import struct
import time
from collections.abc import Iterator, Sequence

from kit.background import Background
from kit.connections import connect, new_socket

SIOCDARP = 0x8953
# Shorter than the second after which the kernel repeats an ARP request or a SYN.
TIMEOUT = 0.5


class Probes(Background):
    """New TCP connections to one IPv4 address."""

    def __init__(self, address: str) -> None:
        super().__init__(0.05)
        self.address = address
        self.sent = 0
        self.lost = 0
        self.waiting_since: float | None = None
        # The longest time from a request to the next reply.
        self.longest_ms = 0

    def repeat(self) -> None:
        # On a busy machine, this thread's own delays would count as waiting time.
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        super().repeat()

    def step(self) -> None:
        forget_neighbour(self.address)
        since = self.waiting_since or time.monotonic()
        self.sent += 1
        try:
            connect("client", self.address, 80, TIMEOUT).close()
            self.waiting_since = None
        except OSError as error:
            print(f"{time.strftime('%T')}: lost a probe of {self.address}: {error}")
            self.lost += 1
            self.waiting_since = since
        self.longest_ms = max(self.longest_ms, round((time.monotonic() - since) * 1000))


def forget_neighbour(address: str) -> None:
    # struct arpreq of arp(7), with only the address and the device.
    request = struct.pack("H2x4s44x16s", socket.AF_INET, socket.inet_aton(address), b"eth0")
    with new_socket("client", address, socket.SOCK_DGRAM) as handle:
        try:
            fcntl.ioctl(handle, SIOCDARP, request)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise


def is_reached(address: str) -> bool:
    """Whether one new TCP connection to an IPv4 address opens."""
    forget_neighbour(address)
    try:
        connect("client", address, 80, TIMEOUT).close()
    except OSError:
        return False
    return True


@contextlib.contextmanager
def probing(addresses: Sequence[str]) -> Iterator[list[Probes]]:
    with contextlib.ExitStack() as stack:
        probes = [stack.enter_context(Probes(address)) for address in addresses]
        yield probes
    lost = sum(it.lost for it in probes)
    sent = sum(it.sent for it in probes)
    print(f"Lost {lost} of {sent} probes. Longest wait: {max(it.longest_ms for it in probes)} ms.")
