"""A new Service answers within 2 s of its first ready endpoint, but never before kube-proxy."""

import time
from collections.abc import Sequence

from bed import client, nodes, workers
from bed.processes import expect, kill, until
from bed.services import Service


def run() -> None:
    nodes.create({"web": nodes.WEB})
    Service("first").create([1]).served()
    for policy in ("Cluster", "Local"):
        for families in (["IPv4"], ["IPv6"], ["IPv6", "IPv4"]):
            measure(policy, families)

    mode = workers.current_mode()
    kill("proxy-2")
    late = Service("late").create([2], "Local")
    address = late.allocated()[0]
    time.sleep(3)
    expect("a node without kube-proxy announces no new address", not client.announcers(address))
    workers.start_proxy(2, mode)
    late.served()


def measure(policy: str, families: Sequence[str]) -> None:
    service = Service("-".join([policy, *families]).lower(), families).create([], policy)
    addresses = service.allocated()
    service.set_pods([2])
    took = until("the pod replies", lambda: all(client.ask(it, wait=0.1) for it in addresses))
    expect(f"{service.name} answers within 2 s", took <= 2, took)
    service.served()
