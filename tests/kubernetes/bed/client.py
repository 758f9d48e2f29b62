"""The view of a client on the segment: who answers, gaps, and lost connections."""

import contextlib
import os
import select
import socket
import struct
import threading
import time
from collections import deque
from collections.abc import Sequence
from typing import NamedTuple, Self

from . import frames
from .network import CLIENT, socket_on
from .processes import Failure

TCP_ESTABLISHED = b"\x01"


class Reply(NamedTuple):
    pod: int
    # The client's address as the pod sees it.
    client: str


def new_socket(address: str, kind: int = socket.SOCK_STREAM) -> socket.socket:
    return socket_on("client", socket.AF_INET6 if ":" in address else socket.AF_INET, kind)


def exchange(connection: socket.socket) -> Reply:
    connection.sendall(b"?")
    words = connection.recv(1000).decode().split()
    if not words:
        raise ConnectionResetError
    return Reply(int(words[0]), words[1])


def ask(address: str, kind: int = socket.SOCK_STREAM, port: int = 80, wait: float = 1) -> Reply:
    with new_socket(address, kind) as connection:
        connection.settimeout(wait)
        connection.connect((address, port))
        return exchange(connection)


def is_served(addresses: Sequence[str]) -> bool:
    """Whether each address has one announcer, and a pod replies by TCP and UDP."""
    for address in addresses:
        owner(address)
        ask(address)
        ask(address, socket.SOCK_DGRAM)
    return bool(addresses)


def announcers(address: str, wait: float = 0.3) -> set[int]:
    """The workers that reply to one ARP request or neighbour solicitation.

    Waits `wait` seconds for the first reply, and a tenth of a second for each further one.
    """
    is_ipv6 = ":" in address
    found = set()
    with frames.listen("client", frames.IPV6 if is_ipv6 else frames.ARP) as link:
        mac = link.getsockname()[4]
        link.send(frames.request(mac, CLIENT[1] if is_ipv6 else CLIENT[0], address))
        end = time.monotonic() + wait
        while select.select([link], [], [], max(0, end - time.monotonic()))[0]:
            frame = link.recv(2000)
            message = frames.parse(frame)
            if not message or message.is_request or not frame.startswith(mac):
                continue
            if message.subject == address:
                found.add(message.sender_mac[-1] & 0xF)
                end = time.monotonic() + 0.1
    return found


def owner(address: str) -> int:
    """The only announcer. Repeats the request, as a kernel does, in case the VIP is moving."""
    for _ in range(5):
        found = announcers(address, wait=1)
        if len(found) == 1:
            return found.pop()
    raise Failure(f"{address} is announced by the workers {sorted(found)}")


class Background:
    """Calls `step` in a thread, for the duration of a `with` block."""

    def __init__(self, interval: float) -> None:
        self.interval = interval
        self.is_over = threading.Event()
        self.thread = threading.Thread(target=self.repeat, daemon=True)

    def step(self) -> None:
        raise NotImplementedError

    def repeat(self) -> None:
        while not self.is_over.wait(self.interval):
            self.step()

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        if not self.thread.is_alive():
            raise Failure(f"the thread of {type(self).__name__} ended early")
        self.is_over.set()
        self.thread.join()


class Connections(Background):
    """Open connections, each with a request in every interval. Counts those that break."""

    def __init__(self, addresses: Sequence[str], each: int = 10, interval: float = 0.2) -> None:
        super().__init__(interval)
        self.open: dict[socket.socket, str] = {}
        self.lost: list[str] = []
        self.count = each * len(addresses)
        for address in list(addresses) * each:
            connection = new_socket(address)
            connection.settimeout(15)
            connection.connect((address, 80))
            exchange(connection)
            self.open[connection] = address

    def step(self) -> None:
        end = time.monotonic() + 30
        for connection, address in list(self.open.items()):
            try:
                connection.settimeout(max(0.5, end - time.monotonic()))
                exchange(connection)
            except OSError as error:
                self.lost.append(f"{address}: {type(error).__name__}")
                del self.open[connection]
                connection.close()

    def __exit__(self, *_: object) -> None:
        super().__exit__()
        self.step()
        for connection in self.open:
            connection.close()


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
            probe = new_socket(address, socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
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
