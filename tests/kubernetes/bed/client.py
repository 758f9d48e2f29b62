"""The view of a client on the segment: who answers, gaps, and lost connections."""

import contextlib
import os
import socket
import struct
import time
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple

from kit import Failure
from kit.background import Background
from kit.connections import connect, exchange, new_socket
from kit.observer import Observer

from .network import CLIENT

TCP_ESTABLISHED = b"\x01"


class Reply(NamedTuple):
    pod: int
    # The client's address as the pod sees it.
    client: str


def ask(address: str, kind: int = socket.SOCK_STREAM, port: int = 80, wait: float = 1) -> Reply:
    with connect("client", address, port, wait, kind) as connection:
        words = exchange(connection).decode().split()
    return Reply(int(words[0]), words[1])


def is_served(addresses: Sequence[str]) -> bool:
    """Whether each address has one announcer, and a pod replies by TCP and UDP."""
    for address in addresses:
        owner(address)
        ask(address)
        ask(address, socket.SOCK_DGRAM)
    return bool(addresses)


def announcers(address: str, wait: float = 0.3) -> set[int]:
    """The workers that reply to one ARP request or neighbour solicitation."""
    with Observer("client", "eth0", CLIENT) as observer:
        # A worker's MAC address ends like its IPv4 address.
        return {int(claim.mac[-2:]) - 10 for claim in observer.replies(address, wait)}


def owner(address: str) -> int:
    """The only announcer. Repeats the request, as a kernel does, in case the VIP is moving."""
    for _ in range(5):
        found = announcers(address, wait=1)
        if len(found) == 1:
            return found.pop()
    raise Failure(f"{address} is announced by the workers {sorted(found)}")


class Outages(Background):
    """Probes of addresses, and the longest time for which those of one address failed."""

    def __init__(self, addresses: Sequence[str], interval: float) -> None:
        super().__init__(interval)
        self.addresses = addresses
        self.failing_since: dict[str, float] = {}
        self.longest_ms = 0

    def record(self, address: str, sent: float, has_passed: bool) -> None:
        since = self.failing_since.setdefault(address, sent)
        self.longest_ms = max(self.longest_ms, round((sent - since) * 1000))
        if has_passed:
            del self.failing_since[address]


class Silence(Outages):
    """The time without a reply to ARP or neighbour discovery, which only new clients notice."""

    def __init__(self, addresses: Sequence[str]) -> None:
        super().__init__(addresses, 0.05)

    def step(self) -> None:
        for address in self.addresses:
            sent = time.monotonic()
            self.record(address, sent, bool(announcers(address, wait=0.15)))


class Gap(Outages):
    """The time in which new TCP connections do not open within a quarter of a second."""

    def __init__(self, addresses: Sequence[str], interval: float = 0.01) -> None:
        super().__init__(addresses, interval)
        self.opening: deque[tuple[float, str, socket.socket]] = deque()

    def repeat(self) -> None:
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        super().repeat()
        time.sleep(0.25)
        while self.opening:
            self.judge_oldest()

    def step(self) -> None:
        for address in self.addresses:
            probe = new_socket("client", address, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
            # Closing with a reset leaves no socket behind.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            probe.connect_ex((address, 80))
            self.opening.append((time.monotonic(), address, probe))
        while self.opening and self.opening[0][0] < time.monotonic() - 0.25:
            self.judge_oldest()

    def judge_oldest(self) -> None:
        sent, address, probe = self.opening.popleft()
        state = probe.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)
        self.record(address, sent, state == TCP_ESTABLISHED)
        probe.close()
