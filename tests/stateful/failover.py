"""The outage after the owner's power cut."""

import contextlib
import os
import random
import socket
import time
from itertools import pairwise

from hosts import IPV4, VIPS, Cluster
from kit import network
from kit.background import Background
from kit.waiting import until

LIMIT_SECONDS = 3.3
# Nodes choose their failover time ten seconds after the last one has joined.
STEADY_SECONDS = 11


class Pings(Background):
    """Sends an echo request to each VIP every 10 ms, and records the times of the replies."""

    def __init__(self) -> None:
        super().__init__(interval=0.01)
        network.sysctl(None, "ipv4/ping_group_range", "0 0")
        self.sockets = {
            VIPS[0]: socket.socket(socket.AF_INET, socket.SOCK_DGRAM, socket.IPPROTO_ICMP),
            VIPS[1]: socket.socket(socket.AF_INET6, socket.SOCK_DGRAM, socket.IPPROTO_ICMPV6),
        }
        self.replies: dict[str, list[float]] = {vip: [] for vip in VIPS}

    def repeat(self) -> None:
        # Other load must not lengthen the gaps.
        with contextlib.suppress(PermissionError):
            os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
        super().repeat()

    def step(self) -> None:
        for vip, own in self.sockets.items():
            echo_request = bytes([8 if vip == IPV4 else 128]) + bytes(7)
            with contextlib.suppress(OSError):
                own.sendto(echo_request, socket.MSG_DONTWAIT, (vip, 0))
                while own.recv(64, socket.MSG_DONTWAIT):
                    self.replies[vip].append(time.monotonic())

    def await_replies(self) -> None:
        since = time.monotonic()

        def have_all_replied() -> bool:
            return all(times and times[-1] > since for times in self.replies.values())

        until(have_all_replied, "each VIP replies", 30, pause=0.5)


def outage(cluster: Cluster) -> float:
    """The longest gap between two replies of a VIP. The cut comes at a random phase."""
    owner = cluster.await_owner(IPV4)
    time.sleep(STEADY_SECONDS)
    with Pings() as pings:
        pings.await_replies()
        time.sleep(random.random())
        owner.power_off()
        pings.await_replies()
    return max(after - one for times in pings.replies.values() for one, after in pairwise(times))
