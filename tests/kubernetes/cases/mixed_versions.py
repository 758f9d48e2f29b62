"""A pair in which one node runs 0.6.0, which renumbers Services, or 0.7.0. No address goes back and forth."""

import json
import os
import shutil
from pathlib import Path

from bed import alerts, api, machines, nodes, roster, services
from bed.network import FAR
from bed.processes import expect, stop, until
from bed.services import Service

LEDGER = "/api/v1/namespaces/kube-system/configmaps/rendezvip-addresses"
RELEASES = {"0.7.0": "7fca61b", "0.6.0": "c331d11"}


def run() -> None:
    machines.delete_nodes(3)
    roster.declare(nodes.PATIENT, roster.LINUX)
    declare("10.99.0.100-10.99.0.101")
    roster.configure_with_directory()
    for worker in (1, 2):
        start(worker, "0.6.0")
    roster.await_seats([1, 2])
    web = Service("web", ["IPv4"]).create([FAR])
    web.served()
    upgrade_after_renumbering(web)
    new_range_beside("0.6.0", web, "10.99.0.120")
    old_files_beside_0_6_0()
    new_range_beside("0.7.0", web, "10.99.0.130")


def declare(*addresses: str) -> None:
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": addresses})


def start(worker: int, version: str | None) -> None:
    wrapper = f"env PATH={os.environ['RELEASED']}/{RELEASES[version]}:{os.environ['PATH']}" if version else ""
    nodes.start_daemon(worker, wrapper)


def restart(worker: int, version: str | None = None) -> None:
    """Restarts a worker with a release, or with this build."""
    stop(f"rendezvip-{worker}")
    start(worker, version)
    roster.await_seats([1, 2])


def expect_rest(what: str, addresses: dict[str, list[str]]) -> None:
    """Nodes that undo each other's changes of the ledger would move no address, but never rest."""
    services.expect_unchanged(what, addresses)
    before = api.get(LEDGER)["metadata"]["resourceVersion"]
    services.expect_unchanged("it stays so", addresses)
    expect("nobody writes the ledger", api.get(LEDGER)["metadata"]["resourceVersion"] == before)


def upgrade_after_renumbering(web: Service) -> None:
    fixed = Service("fixed", ["IPv4"]).create([FAR], annotations=services.wish(["10.99.0.101"]))
    fixed.served()
    declare("10.99.0.110")
    until("0.6.0 renumbers one Service, and the other is pending", lambda: services.all_addresses() == {"web": ["10.99.0.110"]})
    expect("its ledger has the way back", "displaced" in json.loads(api.get(LEDGER)["data"]["ledger.json"]))
    for worker in (1, 2):
        restart(worker)
    until("the pending Service is still an outage", lambda: alerts.NOT_SERVED in alerts.firing([1, 2]))
    declare("10.99.0.100-10.99.0.102", "10.99.0.110")
    expect("it gets its address with the range", fixed.served() == ["10.99.0.101"])
    services.expect_unchanged("the renumbered Service stays", {"web": ["10.99.0.110"], "fixed": ["10.99.0.101"]})
    # A rebuilt ledger would have forgotten that the first address was ever used.
    new = Service("new", ["IPv4"]).create([FAR])
    expect("this build has read the ledger", new.served() == ["10.99.0.102"])
    for service in (fixed, new):
        api.delete(service.path)


def new_range_beside(version: str, web: Service, address: str) -> None:
    restart(2, version)
    before = services.all_addresses()
    declare(address)
    if version == "0.7.0":
        web.warning(f"{before['web'][0]} is in no pool")
        expect_rest("beside 0.7.0, the Service keeps its address", before)
        web.set_addresses([])
    until("the Service has the new address", lambda: web.addresses() == [address])
    expect_rest(f"beside {version}, it moves only once", {"web": [address]})
    web.served()


def old_files_beside_0_6_0() -> None:
    """Behind a closed port, 0.6.0 lacks the address that this build gives to a new Service."""
    declare("10.99.0.120-10.99.0.121")
    shutil.copytree("case/vips", "case/old")
    machines.reconfigure(2, source={"directory": str(Path("case/old").resolve())})
    restart(2, "0.6.0")
    machines.close_port(2, True)
    until("the pair has no quorum", lambda: not roster.has_quorum(1))
    declare("10.99.0.120-10.99.0.122")
    new = Service("new", ["IPv4"]).create([FAR], annotations=services.wish(["10.99.0.122"]))
    new.allocated()
    expect_rest("the new Service keeps its address", {"web": ["10.99.0.120"], "new": ["10.99.0.122"]})
    api.delete(new.path)
    machines.close_port(2, False)
    machines.reconfigure(2, source={"directory": str(Path("case/vips").resolve())})
