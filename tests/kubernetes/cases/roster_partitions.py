"""Partitions and lost majorities: when the nodes form a cluster again, and when they must not."""

import re
import time

from bed import api, client, machines, network, nodes, roster
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, until
from bed.services import Service

SELECTED = {"role": "ingress"}


def run() -> None:
    roster.declare(nodes.PATIENT, SELECTED)
    nodes.declare_pool("web", nodes.WEB)
    roster.configure_with_directory()
    for worker in WORKERS:
        machines.label(worker, "role", "ingress")
    nodes.start_all()
    roster.await_seats(WORKERS)
    address = Service("web", ["IPv4"]).create([FAR]).served()[0]
    new_nodes_behind_a_cut(address)
    strict_pool_needs_an_operator(address)

    nodes.declare_pool("web", roster.AVAILABLE)
    for worker in (1, 2):
        machines.label(worker, "role", "ingress")
    roster.await_seats([1, 2, 7])
    deleted_majority_behind_a_cut(address)
    all_seats_vanish(address)


def new_nodes_behind_a_cut(address: str) -> None:
    """The nodes would not write this roster themselves, so the case does."""
    new = (5, 6, 7)
    machines.cut_off(WORKERS)
    seats = {}
    for worker in new:
        machines.create(worker, SELECTED)
        nodes.start_daemon(worker)
        node = api.get(f"/api/v1/nodes/worker-{worker}")["metadata"]
        seat = {"uid": node["uid"], "labels": node["labels"], "draining": False}
        seats[node["name"]] = seat | {"address": f"10.99.0.{10 + worker}:7847"}
    for worker in WORKERS:
        machines.label(worker, "role", None)
    time.sleep(2)
    roster.write(roster.read() | {"serial": 100, "seats": seats})
    roster.await_ready(5, "no automatic recovery, because a pool is strict")
    expect("the new nodes form no cluster", not any(map(roster.has_quorum, new)))
    owners = client.announcers(address)
    expect("one old node answers", len(owners) == 1 and owners <= set(WORKERS), owners)
    network.rejoin_peers()
    roster.await_seats(new)
    until("a new node answers", lambda: client.owner(address) in new)


def strict_pool_needs_an_operator(address: str) -> None:
    machines.destroy(5, 6)
    machines.delete_nodes(5, 6)
    sentence = roster.await_ready(7, "no automatic recovery, because a pool is strict")
    expect("the strict address is down", not client.announcers(address))
    sh(nodes.on(7, re.findall("`rendezvip (form .*)`", sentence)[0] + " --yes"))
    roster.await_seats([7])
    until("the printed command brings it back", lambda: client.is_served([address]))


def deleted_majority_behind_a_cut(address: str) -> None:
    machines.cut_off([7])
    roster.await_ready(7, "worker-1, worker-2 may still run")
    machines.delete_nodes(1, 2)
    roster.await_seats([7])
    expect("two clusters run", roster.has_quorum(1))
    until("the old one says so", lambda: "later voters" in nodes.notes(1)["RosterStuck"])
    network.rejoin_peers()
    until("the old cluster ends", lambda: not roster.has_quorum(1) and not roster.has_quorum(2))
    for worker in (1, 2):
        machines.register(worker)
        machines.label(worker, "role", "ingress")
    roster.await_seats([1, 2, 7])
    until("the address has one owner", lambda: client.is_served([address]))


def all_seats_vanish(address: str) -> None:
    machines.destroy(1, 2, 7)
    machines.delete_nodes(1, 2, 7)
    for worker in (8, 9):
        machines.create(worker, SELECTED)
        nodes.start_daemon(worker)
    roster.await_seats([8, 9])
    until("two new machines serve", lambda: client.is_served([address]))
    recoveries = [it for it in roster.read()["changes"] if it["reason"].startswith("recovered")]
    expect("each recovery had one winner", len(recoveries) == 2, recoveries)
