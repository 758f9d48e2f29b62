"""Three nodes with the chart's defaults, each with its own files: a closed port, and new ranges."""

import shutil
import time
from collections.abc import Sequence
from pathlib import Path

from bed import client, cold_client, machines, nodes, roster, services
from bed.network import FAR, WORKERS
from bed.processes import expect, until
from bed.services import Service

FIRST = "10.99.0.100-10.99.0.119"
TYPO = "10.99.0.200-10.99.0.219"
# Longer than the last allocator waits for its turn.
QUIET_SECONDS = 12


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
    typo_and_revert_in_a_split(first)
    typo_on_one_node(first)
    survivor_with_old_files()


def directory(worker: int) -> Path:
    return Path(f"case/vips-{worker}")


def deliver(addresses: str, workers: Sequence[int]) -> None:
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": [addresses]})
    for worker in workers:
        shutil.copytree("case/vips", directory(worker), dirs_exist_ok=True)


def stay(what: str, addresses: dict[str, list[str]]) -> None:
    end = time.monotonic() + QUIET_SECONDS
    while time.monotonic() < end and services.all_addresses() == addresses:
        time.sleep(0.1)
    expect(what, services.all_addresses() == addresses, services.all_addresses())


def await_answers() -> None:
    def all_answer() -> bool:
        return all(cold_client.is_reached(it[0]) for it in services.all_addresses().values())

    until("all Services answer", all_answer)


def await_range(prefix: str) -> dict[str, list[str]]:
    def have_moved() -> bool:
        return all(it[0].startswith(prefix) for it in services.all_addresses().values())

    until(f"all Services have addresses in {prefix}xx", have_moved)
    await_answers()
    return services.all_addresses()


def services_arrive_in_a_split() -> dict[str, list[str]]:
    """The cut node answers for each new address, which the others must not take for a conflict."""
    machines.close_port(3, True)
    until("worker-3 has no quorum", lambda: not roster.has_quorum(3))
    first = {}
    for number in range(12):
        first[f"web-{number}"] = Service(f"web-{number}", ["IPv4"]).create([FAR]).allocated()
        time.sleep(0.5)
    stay("no Service changes its address during the split", first)
    await_answers()
    machines.close_port(3, False)
    roster.await_seats(WORKERS)
    stay("or after it", first)
    until("each address has one owner", lambda: client.is_served([it[0] for it in first.values()]))
    return first


def bad_files(first: dict[str, list[str]]) -> None:
    deliver("10.99.0.200-10.99.0.300", WORKERS)
    stay("invalid manifests renumber nothing", first)
    for worker in WORKERS:
        (directory(worker) / "pools/web.yaml").unlink()
    stay("a missing file renumbers nothing", first)
    deliver(FIRST, WORKERS)


def typo_and_revert_in_a_split(first: dict[str, list[str]]) -> None:
    machines.close_port(3, True)
    until("worker-3 has no quorum", lambda: not roster.has_quorum(3))
    deliver(TYPO, [3])
    renumbered = await_range("10.99.0.2")
    message = f"Released IP {first['web-0'][0]} for {renumbered['web-0'][0]}, because no pool has"
    until("an event names both addresses", lambda: message in Service("web-0").events()["ClearAssignment"])
    stay("a quorum with old files renumbers nothing", renumbered)
    deliver(TYPO, [1, 2])
    time.sleep(3)
    deliver(FIRST, [1, 2])
    expect("the revert restores each address", await_range("10.99.0.1") == first)
    stay("a node that missed the revert renumbers nothing", first)
    deliver(FIRST, [3])
    machines.close_port(3, False)
    roster.await_seats(WORKERS)
    await_answers()


def typo_on_one_node(first: dict[str, list[str]]) -> None:
    """The quorum never sees the typo, and its node rejoins before the revert."""
    machines.close_port(3, True)
    until("worker-3 has no quorum", lambda: not roster.has_quorum(3))
    deliver(TYPO, [3])
    await_range("10.99.0.2")
    machines.close_port(3, False)
    until("worker-3 has a quorum", lambda: roster.has_quorum(3))
    deliver(FIRST, [3])
    expect("the revert restores each address", await_range("10.99.0.1") == first)


def survivor_with_old_files() -> None:
    machines.power_off(3)
    deliver(TYPO, [1, 2])
    renumbered = await_range("10.99.0.2")
    for worker in (1, 2):
        machines.power_off(worker)
    machines.power_on(3)
    stay("a host that was off renumbers nothing", renumbered)
    deliver(TYPO, [3])
    await_answers()
