"""1,000 Services and 20 endpoint changes a second. Needs a release build and an idle machine."""

import time
from concurrent.futures import ThreadPoolExecutor

from bed import client, nodes, services, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, until
from bed.services import Service

COUNT = 1000
CHANGES_PER_SECOND = 20
SECONDS = 30
POOLS = {
    "many": {"addresses": ["10.99.4.0/22"], "services": {}},
    "fixed": {"addresses": ["10.99.0.100-10.99.0.108"], "attach": "none"},
}


def run() -> None:
    nodes.create(POOLS)
    cluster = [Service(f"cluster-{number}", ["IPv4"]) for number in range(COUNT - 100)]
    local = [Service(f"local-{number}", ["IPv4"]) for number in range(100)]
    for service in cluster:
        service.create([FAR])
    for service in local:
        service.create([1], "Local")
    until("all addresses are held", lambda: len(owners()) == COUNT + 9, 600)
    addresses = services.all_addresses()
    expect("each Service has its own", len({it[0] for it in addresses.values()}) == COUNT)
    until("each kube-proxy has its rules", lambda: workers.have_rules(addresses["local-99"][0]))
    until("the status in git is at rest", is_status_at_rest, 300)
    before = owners()
    commit = nodes.status_commit()

    churn(cluster, [[FAR, 1], [FAR, 2]])
    expect("no VIP moved", owners() == before, owners().items() - before.items())
    expect("nothing was committed", is_status_at_rest() and nodes.status_commit() == commit)

    churn(local, [[2], [3]])
    moving = {addresses[service.name][0] for service in local}
    until("Local Services follow their pods", lambda: all(client.ask(it).pod == 3 for it in moving))
    moved = {vip for vip, _ in before.items() - owners().items()}
    expect("no other VIP moved", moved <= moving, moved - moving)
    for worker in WORKERS:
        expect(f"worker-{worker} lost no lease", nodes.metric(worker, "lapses_total") == 0)
    memory = [nodes.memory_mib(worker) for worker in WORKERS]
    expect(f"the nodes need {memory} MiB, at most 100 each", max(memory) <= 100)


def owners() -> dict[str, tuple[str, str]]:
    """The owner of each held VIP, and since when. The time reveals a move there and back."""
    held = [vip for vip in nodes.status()["vips"] if vip["state"] == "held"]
    return {vip["vip"]: (vip["actual"], vip["since"]) for vip in held}


def is_status_at_rest() -> bool:
    commit = nodes.status_commit()
    # A busy scribe commits every 15 s.
    time.sleep(17)
    return nodes.status_commit() == commit


def churn(changing: list[Service], turns: list[list[int]]) -> None:
    """Changes one Service at a time. Each pass over the Services gives them the next pods."""
    began = time.monotonic()
    changes = []
    with ThreadPoolExecutor(8) as threads:
        for number in range(CHANGES_PER_SECOND * SECONDS):
            time.sleep(max(0, began + number / CHANGES_PER_SECOND - time.monotonic()))
            turn, index = divmod(number, len(changing))
            changes.append(threads.submit(changing[index].set_pods, turns[turn % len(turns)]))
    for change in changes:
        change.result()
    rate = len(changes) / (time.monotonic() - began)
    expect(f"{rate:.1f} endpoint changes a second", rate > CHANGES_PER_SECOND - 1)
