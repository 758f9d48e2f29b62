"""Finds out which hosts claim an address by ARP or neighbour discovery."""

import contextlib
import ctypes
import select
import socket
import struct
import time
from collections.abc import Collection, Sequence
from typing import NamedTuple, Self

from . import frames
from .network import Namespace, inside

SO_ATTACH_FILTER = 26
SO_RCVBUFFORCE = 33
SOL_PACKET = 263
PACKET_IGNORE_OUTGOING = 23
# Classic BPF for `arp or (icmp6 and ip6[40] == 136)`: ARP and neighbour advertisements.
FILTER = [
    (40, 0, 0, 12), (21, 5, 0, frames.ARP), (21, 0, 5, frames.IPV6),
    (48, 0, 0, 20), (21, 0, 3, frames.ICMPV6),
    (48, 0, 0, 54), (21, 0, 1, frames.ADVERTISEMENT),
    (6, 0, 0, 128), (6, 0, 0, 0),
]


class Claim(NamedTuple):
    """A frame whose sender says that it has the address."""

    address: str
    mac: str
    # The interface on which the frame arrived.
    port: str
    # False for announcements, and for replies to other hosts.
    is_reply: bool


class Observer:
    """Sends requests from a host's device, whose own addresses are `sources`.

    With `switch`, it listens on all ports in that namespace instead of on the device. The port
    tells hosts apart even if they share a virtual MAC address.
    """

    def __init__(
        self, host: Namespace, device: str, sources: Sequence[str], switch: str | None = None
    ) -> None:
        self.sources = sources
        if switch:
            self.link = frames.listen(host, frames.NOTHING, device)
            with inside(switch):
                protocol = socket.htons(frames.EVERYTHING)
                self.tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, protocol)
        else:
            self.link = frames.listen(host, frames.EVERYTHING, device)
            self.tap = self.link
        self.mac: bytes = self.link.getsockname()[4]
        receive_only_claims(self.tap)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.link.close()
        self.tap.close()

    def claims(self) -> list[Claim]:
        """The claims since the last call of any method, in their order."""
        claims = []
        with contextlib.suppress(BlockingIOError):
            while True:
                frame, (port, *_) = self.tap.recvfrom(128, socket.MSG_DONTWAIT)
                message = frames.parse(frame)
                if message and message.sender_mac != self.mac:
                    address = message.sender if message.is_request else message.subject
                    is_reply = not message.is_request and frame.startswith(self.mac)
                    claims.append(Claim(address, message.sender_mac.hex(":"), port, is_reply))
        return claims

    def ask(self, addresses: Collection[str], seconds: float) -> list[Claim]:
        """Sends one request for each address, and returns all their claims within that time."""
        self.request(addresses)
        time.sleep(seconds)
        return [claim for claim in self.claims() if claim.address in addresses]

    def replies(self, address: str, seconds: float) -> list[Claim]:
        """Sends one request. Waits `seconds` for the first reply, and 0.1 s for each other one."""
        self.request([address])
        replies = []
        end = time.monotonic() + seconds
        while select.select([self.tap], [], [], max(0, end - time.monotonic()))[0]:
            for claim in self.claims():
                if claim.is_reply and claim.address == address:
                    replies.append(claim)
                    end = time.monotonic() + 0.1
        return replies

    def request(self, addresses: Collection[str]) -> None:
        """Discards earlier claims, and sends the requests."""
        self.claims()
        for address in addresses:
            [source] = [source for source in self.sources if (":" in source) == (":" in address)]
            self.link.send(frames.request(self.mac, source, address))


def receive_only_claims(tap: socket.socket) -> None:
    steps = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in FILTER))
    program = struct.pack("HP", len(FILTER), ctypes.addressof(steps))
    tap.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, program)
    tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 28)
    tap.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)
