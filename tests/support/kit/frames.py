"""Frames of ARP (RFC 826) and neighbour discovery (RFC 4861), on packet sockets."""

import socket
import struct
from dataclasses import dataclass
from ipaddress import ip_address

from .network import Namespace, inside

# The protocols that a packet socket can receive.
NOTHING = 0
EVERYTHING = 3
ARP = 0x0806
IPV6 = 0x86DD

ICMPV6 = 58
SOLICITATION = 135
ADVERTISEMENT = 136
SOURCE_MAC_OPTION = b"\x01\x01"
TARGET_MAC_OPTION = b"\x02\x01"
SOLICITED_AND_OVERRIDE = 0x60
BROADCAST = b"\xff" * 6


@dataclass
class Message:
    """A request for the address `subject`, or a reply that claims it."""

    is_request: bool
    subject: str
    sender: str
    sender_mac: bytes
    # False for the solicitations of duplicate address detection.
    names_mac: bool = True


def listen(host: Namespace, protocol: int, device: str = "eth0") -> socket.socket:
    with inside(host):
        link = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, NOTHING)
    link.bind((device, protocol))
    return link


def parse(frame: bytes) -> Message | None:
    mac = frame[6:12]
    protocol = int.from_bytes(frame[12:14], "big")
    if protocol == ARP and len(frame) >= 42:
        is_request = frame[21] == 1
        sender = str(ip_address(frame[28:32]))
        target = str(ip_address(frame[38:42]))
        return Message(is_request, target if is_request else sender, sender, mac)
    if protocol != IPV6 or len(frame) < 78:
        return None
    if frame[20] != ICMPV6 or frame[54] not in (SOLICITATION, ADVERTISEMENT):
        return None
    sender = str(ip_address(frame[22:38]))
    target = str(ip_address(frame[62:78]))
    names_mac = frame[78:80] in (SOURCE_MAC_OPTION, TARGET_MAC_OPTION)
    return Message(frame[54] == SOLICITATION, target, sender, mac, names_mac)


def request(mac: bytes, sender: str, subject: str) -> bytes:
    source = ip_address(sender).packed
    target = ip_address(subject).packed
    if len(target) == 4:
        return BROADCAST + mac + arp(1, mac + source + bytes(6) + target)
    group = ip_address("ff02::1:ff00:0").packed[:13] + target[13:]
    body = bytes(4) + target + SOURCE_MAC_OPTION + mac
    return b"\x33\x33" + group[12:] + mac + icmpv6(SOLICITATION, source, group, body)


def reply(mac: bytes, to: Message) -> bytes:
    subject = ip_address(to.subject).packed
    receiver = ip_address(to.sender).packed
    if len(subject) == 4:
        return to.sender_mac + mac + arp(2, mac + subject + to.sender_mac + receiver)
    body = bytes([SOLICITED_AND_OVERRIDE, 0, 0, 0]) + subject + TARGET_MAC_OPTION + mac
    return to.sender_mac + mac + icmpv6(ADVERTISEMENT, subject, receiver, body)


def arp(operation: int, addresses: bytes) -> bytes:
    return struct.pack("!HHHBBH", ARP, 1, 0x0800, 6, 4, operation) + addresses


def icmpv6(kind: int, source: bytes, destination: bytes, body: bytes) -> bytes:
    length = 4 + len(body)
    summed = source + destination + struct.pack("!HHBx", length, ICMPV6, kind) + body
    checksum = -int.from_bytes(summed, "big") % 0xFFFF
    header = struct.pack("!HIHBB", IPV6, 6 << 28, length, ICMPV6, 255) + source + destination
    return header + struct.pack("!BxH", kind, checksum) + body
