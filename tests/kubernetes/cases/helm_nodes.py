"""`helm upgrade` removes and replaces nodes on five real kubelets, while a client probes."""

import time
from collections.abc import Sequence

from bed import client, kubelets, network, release, workers
from bed.cold_client import Probes, probing
from bed.network import FAR, SPARES, WORKERS
from bed.processes import attempt, expect, sh, until
from bed.release import ADDRESSES
from bed.services import Service, wish

ALL = (*WORKERS, *SPARES)
OTHERS = (3, *SPARES)


def run() -> None:
    for worker in SPARES:
        network.add_spare(worker)
        workers.register(worker)
        workers.start_proxy(worker, workers.current_mode())
    kubelets.create(workers=ALL)
    release.create_secret()
    release.upgrade(ALL)
    release.await_voters(ALL)
    for number, address in enumerate(ADDRESSES):
        Service(f"web-{number}", ["IPv4"]).create([FAR], annotations=wish([address])).served()
    pods = kubelets.pods()
    restrict_namespaces()

    removals = change_to((1, 2)) + change_to((1,))
    replacements = change_to(OTHERS) + change_to((1,))
    sh("kubectl -n kube-system wait pod --all --for condition=Ready")
    expect("all pods are ready, and none was replaced", kubelets.pods() == pods)
    replacements += replace_behind_partition()
    # These depend on the machine's load, so they come last.
    expect("a removal loses no probe", not any(it.lost for it in removals))
    expect("other nodes take over within 1 s", all(it.longest_ms <= 1000 for it in replacements))


def restrict_namespaces() -> None:
    for namespace, is_refused in ("shpo", True), ("shop", False):
        pools = [{"name": "web", "addresses": ADDRESSES, "services": {"namespaces": [namespace]}}]
        done = attempt(f"helm upgrade {release.arguments(ALL, pools=pools)}")
        names_loser = f"{ADDRESSES[0]} shop/web-0" in done.stdout + done.stderr
        expect(f"Helm judges the namespace {namespace}", (done.returncode != 0) == names_loser == is_refused, done)


def owners() -> set[int]:
    """Do not call this beside the probes, whose replies would keep it waiting for more."""
    return {client.owner(address) for address in ADDRESSES}


def change_to(declared: Sequence[int]) -> list[Probes]:
    expect("a node that leaves has an address", owners() - set(declared))
    with probing(ADDRESSES) as probes:
        release.upgrade(declared)
        await_handover(declared)
    expect("only declared nodes announce", owners() <= set(declared))
    return probes


def await_handover(declared: Sequence[int]) -> None:
    release.await_voters(declared)
    release.await_idle([worker for worker in ALL if worker not in declared])
    time.sleep(3)


def replace_behind_partition() -> list[Probes]:
    """The new machines have no state, and first start with manifests that declare only them."""
    for worker in (1, 2):
        network.cut_from_peers(worker)
    release.wipe(OTHERS)
    release.upgrade(OTHERS, options="")
    until("the new nodes wait", lambda: all(map(waits_for_earlier_nodes, OTHERS)))
    release.wipe(OTHERS)
    # Nodes that may form a cluster do so within 10 s.
    end = time.monotonic() + 20
    announcers: set[int] = set()
    while time.monotonic() < end:
        announcers.update(*map(client.announcers, ADDRESSES))
    expect("only the old node announces", announcers == {1}, announcers)
    expect("no second cluster forms", all(map(waits_for_earlier_nodes, OTHERS)))
    with probing(ADDRESSES) as probes:
        network.rejoin_peers()
        await_handover(OTHERS)
    expect("only the new nodes announce", owners() <= set(OTHERS))
    return probes


def waits_for_earlier_nodes(worker: int) -> bool:
    return "earlier manifests declared other nodes" in release.ready_message(worker)
