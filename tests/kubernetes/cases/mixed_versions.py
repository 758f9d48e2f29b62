"""A pair renumbers no Service while one of its nodes runs the last release."""

import os

from bed import machines, nodes, roster
from bed.network import FAR
from bed.processes import expect, stop, until
from bed.services import Service


def run() -> None:
    machines.delete_nodes(3)
    roster.declare(nodes.PATIENT, roster.LINUX)
    nodes.declare_pool("web", roster.AVAILABLE)
    roster.configure_with_directory()
    nodes.start_daemon(1)
    nodes.start_daemon(2, f"env PATH={os.environ['EARLIER']}:{os.environ['PATH']}")
    roster.await_seats([1, 2])
    web = Service("web", ["IPv4"]).create([FAR])
    first = web.served()
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": ["10.99.0.200"]})
    web.warning("only once you have upgraded worker-2")
    expect("the Service keeps its address", web.addresses() == first)
    stop("rendezvip-2")
    nodes.start_daemon(2)
    until("the upgrade renumbers the Service", lambda: web.addresses() == ["10.99.0.200"])
    web.served()
