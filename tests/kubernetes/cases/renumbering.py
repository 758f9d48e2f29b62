"""Three nodes with the chart's defaults, each with its own files: nothing in a split renumbers a Service."""

import re
import shutil
import time
from collections.abc import Sequence
from pathlib import Path

from bed import api, client, cold_client, machines, network, nodes, roster, services
from bed.network import FAR, WORKERS
from bed.processes import expect, until
from bed.services import Service

FIRST = "10.99.0.100-10.99.0.119"
TYPO = "10.99.0.200-10.99.0.219"


def run() -> None:
    roster.declare(nodes.PATIENT, roster.LINUX)
    roster.configure_with_directory()
    deliver(FIRST, WORKERS)
    for worker in WORKERS:
        machines.reconfigure(worker, source={"directory": str(directory(worker).resolve())})
        nodes.start_daemon(worker)
    roster.await_seats(WORKERS)
    first = services_arrive_in_a_split()
    bad_files(first)
    typo_in_a_split(first)
    deleted_node_returns()


def directory(worker: int) -> Path:
    return Path(f"case/vips-{worker}")


def deliver(addresses: str, workers: Sequence[int]) -> None:
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": [addresses]})
    for worker in workers:
        shutil.copytree("case/vips", directory(worker), dirs_exist_ok=True)


def await_answers() -> None:
    def all_answer() -> bool:
        return all(cold_client.is_reached(it[0]) for it in services.all_addresses().values())

    until("all Services answer", all_answer)


def services_arrive_in_a_split() -> dict[str, list[str]]:
    """The cut node answers for each new address, which the others must not take for a conflict."""
    machines.close_port(3, True)
    until("worker-3 has no quorum", lambda: not roster.has_quorum(3))
    first = {}
    for number in range(12):
        first[f"web-{number}"] = Service(f"web-{number}", ["IPv4"]).create([FAR]).allocated()
        time.sleep(0.5)
    services.expect_unchanged("no Service changes its address during the split", first)
    await_answers()
    machines.close_port(3, False)
    roster.await_seats(WORKERS)
    services.expect_unchanged("or after it", first)
    until("each address has one owner", lambda: client.is_served([it[0] for it in first.values()]))
    return first


def bad_files(first: dict[str, list[str]]) -> None:
    deliver("10.99.0.200-10.99.0.300", WORKERS)
    services.expect_unchanged("invalid manifests renumber nothing", first)
    for worker in WORKERS:
        (directory(worker) / "pools/web.yaml").unlink()
    services.expect_unchanged("a missing file renumbers nothing", first)
    deliver(FIRST, WORKERS)


def typo_in_a_split(first: dict[str, list[str]]) -> None:
    """Only the cut node gets the typo. The quorum serves all Services meanwhile."""
    machines.close_port(3, True)
    until("worker-3 has no quorum", lambda: not roster.has_quorum(3))
    deliver(TYPO, [3])
    services.expect_unchanged("a node with other files renumbers nothing", first)
    await_answers()
    warnings = Service("web-0").warnings()
    expect("no event advises renumbering", "renumber" not in str(warnings), warnings)
    deliver(FIRST, [3])
    machines.close_port(3, False)
    roster.await_seats(WORKERS)
    await_answers()


def deleted_node_returns() -> None:
    """The host has its old disk and a closed port, so its peers look like strangers with its addresses."""
    machines.power_off(3)
    machines.delete_nodes(3)
    roster.await_seats([1, 2])
    await_answers()
    api.delete(f"{services.SHOP}/events")
    machines.close_port(3, True)
    network.plug(3)
    machines.register(3)
    machines.power_on(3)
    web = Service("web-0")
    until("the node has warned of the address", lambda: "claims it" in str(web.warnings()))
    time.sleep(services.QUIET_SECONDS)
    for warning in web.warnings():
        is_right = "open the gossip port" in warning and not re.search("renumber|no node announces", warning)
        expect("a warning says only that the node is cut off", is_right, warning)
    await_answers()
