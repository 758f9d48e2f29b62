"""Finds out which nodes claim a VIP, by the switch ports on which their frames arrive."""

import contextlib
import ctypes
import socket
import struct
import time
from ipaddress import ip_address
from typing import NamedTuple

from network import HOSTS, NODES, addresses, inside, mac

ETH_P_ALL = 3
SO_ATTACH_FILTER = 26
SO_RCVBUFFORCE = 33
SOL_PACKET = 263
PACKET_IGNORE_OUTGOING = 23
ARP = b"\x08\x06"
# Classic BPF for `arp or (icmp6 and ip6[40] == 136)`: ARP and neighbour advertisements.
FILTER = [(40, 0, 0, 12), (21, 5, 0, 0x806), (21, 0, 5, 0x86DD), (48, 0, 0, 20), (21, 0, 3, 58), (48, 0, 0, 54), (21, 0, 1, 136),
          (6, 0, 0, 128), (6, 0, 0, 0)]


class Claim(NamedTuple):
    node: str
    vip: str


def request(network: int, vip: str) -> bytes:
    """The watcher's ARP request or neighbour solicitation."""
    sender = bytes.fromhex(mac("watcher").replace(":", ""))
    v4, v6 = (ip_address(address).packed for address in addresses(network, HOSTS["watcher"]))
    target = ip_address(vip).packed
    if len(target) == 4:
        return b"\xff" * 6 + sender + ARP + bytes.fromhex("0001 0800 06 04 0001") + sender + v4 + bytes(6) + target
    group = ip_address("ff02::1:ff00:0").packed[:13] + target[13:]
    kind, body = b"\x87\x00", bytes(4) + target + b"\x01\x01" + sender
    pseudo_header = v6 + group + struct.pack("!II", 32, socket.IPPROTO_ICMPV6)
    checksum = -int.from_bytes(pseudo_header + kind + body, "big") % 0xFFFF
    headers = b"\x33\x33" + group[12:] + sender + bytes.fromhex("86dd 60000000 0020 3a ff") + v6 + group
    return headers + kind + struct.pack("!H", checksum) + body


class Watcher:
    """Sends its requests from a host of its own, because the replies would repair the client's neighbour cache."""

    def __init__(self, network: int, vips: list[str]) -> None:
        self.requests = {vip: request(network, vip) for vip in vips}
        with inside("watcher"):
            self.sender = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0)
        with inside("switches"):
            self.tap = socket.socket(socket.AF_PACKET, socket.SOCK_RAW | socket.SOCK_NONBLOCK, socket.htons(ETH_P_ALL))
        program = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *step) for step in FILTER))
        self.tap.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, struct.pack("HP", len(FILTER), ctypes.addressof(program)))
        self.tap.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 1 << 28)
        self.tap.setsockopt(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1)

    def claims(self) -> list[Claim]:
        """The claims since the last call of any method, in their order."""
        claims = []
        with contextlib.suppress(BlockingIOError):
            while True:
                frame, (port, *_) = self.tap.recvfrom(128)
                node = port.partition("-")[0]
                claimed = frame[28:32] if frame[12:14] == ARP else frame[62:78]
                if node in NODES and len(claimed) in (4, 16):
                    claims.append(Claim(node, str(ip_address(claimed))))
        return [claim for claim in claims if claim.vip in self.requests]

    def owners(self, wait: float) -> dict[str, str]:
        """For each VIP, the letters of the nodes that reply within so many seconds."""
        self.claims()
        for frame in self.requests.values():
            self.sender.sendto(frame, ("eth0", 0))
        time.sleep(wait)
        claims = set(self.claims())
        return {vip: "".join(node for node in NODES if (node, vip) in claims) for vip in self.requests}
