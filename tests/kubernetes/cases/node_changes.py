"""Nodes are cordoned, come and go, and start pods."""

import time

from bed import api, client, nodes, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, until
from bed.services import Service, ports
from kit.connections import connect, exchange

IPV4 = ["IPv4"]


def run() -> None:
    nodes.create({"web": nodes.WEB | {"prefer": ["worker-2", "worker-1"]}}, nodes.PATIENT)
    address = Service("web", IPV4).create([FAR]).served()[0]
    until("the preferred node has the address", lambda: client.owner(address) == 2)
    pod_links()
    cordons(address)
    census()


def pod_links() -> None:
    """Imitates the routed links of Calico, Cilium and the plugin `ptp`."""
    before = egress_chains()
    for number in range(10):
        for name in (f"cali{number:011x}", f"lxc{number:012x}", f"veth{number:08x}"):
            add_link(name)
        sh(f"ip -n worker-2 address add 10.245.0.1/32 dev veth{number:08x}")
    add_link("veth1")
    add_link("vethabcdef12")
    sh("ip -n worker-2 address add 10.246.0.1/24 dev vethabcdef12")
    others = {"egress-veth1", "egress-vethabcdef12"}
    until("links that may lead to a segment get the fence", lambda: others <= egress_chains())
    new = egress_chains() - before
    expect("the links of 30 pods get none", new == others, new)


def add_link(name: str) -> None:
    sh(f"""
        ip -n worker-2 link add {name} up type veth peer name {name} netns pod-2
        ip -n pod-2 link set {name} up
    """)


def egress_chains() -> set[str]:
    fence = sh("ip netns exec worker-2 nft list ruleset netdev")
    return {word for word in fence.split() if word.startswith("egress-")}


def cordons(address: str) -> None:
    # The other nodes are spares for this address, but could serve only one of its Services.
    key = {"metallb.io/allow-shared-ip": "key"}
    shared = Service("local", IPV4).create([3], "Local", key).served()[0]
    sharer = Service("sharer", IPV4).create([3], annotations=key, ports=ports(53))
    expect("two Services share an address", sharer.allocated() == [shared])
    with connect("client", address, 80, 10) as connection:
        exchange(connection)
        for worker in (2, 3):
            workers.cordon(worker, True)
        until("a cordoned node hands its address over", lambda: client.owner(address) == 1)
        expect("an open connection survives", exchange(connection))
    until("the status shows the cordon", lambda: "Unschedulable" in nodes.notes(3))
    time.sleep(2)
    expect("an address without a successor stays", client.owner(shared) == 3)

    workers.cordon(1, True)
    until("the last node is cordoned", lambda: "Unschedulable" in nodes.notes(1))
    until("a cordon of all nodes stops nothing", lambda: client.is_served([address, shared]))
    workers.cordon(3, False)
    until("an uncordoned node takes the address", lambda: client.owner(address) == 3)
    for worker in WORKERS:
        workers.cordon(worker, False)
    until("the address returns", lambda: client.owner(address) == 2)


def census() -> None:
    workers.register(FAR)
    nodes.kill_host(3)
    api.delete("/api/v1/nodes/worker-3")
    until("a peer names the missing Node", lambda: "worker-3" in nodes.notes(1, 2)["NodesMissing"])
    expect("it names the undeclared Node", "worker-4" in nodes.notes(1, 2)["NodesUndeclared"])
    status = sh(nodes.on(2, "status"))
    print(status)
    expect("the status has the remedy", "rendezvip node sync --from-kubernetes" in status)

    api.delete(f"/api/v1/nodes/worker-{FAR}")
    sh("rm case/vips/nodes/worker-3.yaml")
    nodes.push()
    until("the notes end", lambda: not {"NodesMissing", "NodesUndeclared"} & set(nodes.notes(1)))
