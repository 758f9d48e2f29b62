"""A pair in which one node runs the last release. No address goes back and forth."""

import os

from bed import api, machines, nodes, roster, services
from bed.network import FAR
from bed.processes import expect, stop, until
from bed.services import Service

LEDGER = "/api/v1/namespaces/kube-system/configmaps/rendezvip-addresses"


def run() -> None:
    machines.delete_nodes(3)
    roster.declare(nodes.PATIENT, roster.LINUX)
    declare("10.99.0.100-10.99.0.101")
    roster.configure_with_directory()
    for worker in (1, 2):
        nodes.start_daemon(worker, f"env PATH={os.environ['RELEASED']}/7fca61b:{os.environ['PATH']}")
    roster.await_seats([1, 2])
    web = Service("web", ["IPv4"]).create([FAR])
    web.served()
    stop("rendezvip-1")
    nodes.start_daemon(1)
    roster.await_seats([1, 2])

    before = services.all_addresses()
    declare("10.99.0.130")
    web.warning(f"{before['web'][0]} is in no pool")
    expect_rest("the Service keeps its address", before)
    web.set_addresses([])
    until("the Service has the new address", lambda: web.addresses() == ["10.99.0.130"])
    expect_rest("it moves only once", {"web": ["10.99.0.130"]})
    web.served()


def declare(*addresses: str) -> None:
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": addresses})


def expect_rest(what: str, addresses: dict[str, list[str]]) -> None:
    """Nodes that undo each other's changes of the ledger would move no address, but never rest."""
    services.expect_unchanged(what, addresses)
    before = api.get(LEDGER)["metadata"]["resourceVersion"]
    services.expect_unchanged("it stays so", addresses)
    expect("nobody writes the ledger", api.get(LEDGER)["metadata"]["resourceVersion"] == before)
