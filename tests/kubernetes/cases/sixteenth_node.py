"""A8: a full roster gets a sixteenth Node, which replaces the Node of a Local Service's only pod."""

import time

from bed import client, machines, nodes, roster, workers
from bed.cold_client import probing
from bed.network import FAR, WORKERS
from bed.processes import expect, stop, until
from bed.services import Service

FIRST = [*WORKERS, *range(5, 17)]
NEW = 17


def run() -> None:
    roster.declare({"failover": {"heartbeat": "1s"}})
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": ["10.99.0.100-10.99.0.199"]})
    roster.configure_with_directory()
    for worker in FIRST[len(WORKERS) :]:
        machines.create(worker)
    for worker in FIRST:
        nodes.start_daemon(worker)
    roster.await_seats(FIRST)
    old = FIRST[-1]
    web = Service("web", ["IPv4"]).create([old], "Local")
    others = [Service(f"other-{it}", ["IPv4"]).create([FAR]) for it in range(60)]
    by_owner = {client.owner(service.allocated()[0]): service.served()[0] for service in others}
    expect("every seat owns an address", set(by_owner) == set(FIRST), sorted(by_owner))

    with probing([*web.served(), *by_owner.values()]) as probes:
        serial = roster.read()["serial"]
        machines.add(NEW)
        time.sleep(15)
        expect("a sixteenth Node changes no seat", roster.read()["serial"] == serial)
        workers.cordon(old, True)
        web.set_pods([old], starting=[NEW])
        until("the new pod has a seat before it is ready", lambda: NEW in roster.seats())
        time.sleep(30)
        web.set_pods([NEW], terminating=[old])
        time.sleep(5)
        web.set_pods([NEW])
        stop(f"rendezvip-{old}")
        machines.delete_nodes(old)
        roster.await_seats([*FIRST[:-1], NEW])
        expect("all seats are permanent again", not roster.temporary_seats())
        time.sleep(12)
    print("\n".join(f"    {it['node']}: {it['reason']}" for it in roster.read()["changes"][15:]))
    expect("no Service loses a probe", not any(it.lost for it in probes))
