"""A pool names a card that has no address, as with a VLAN only for the addresses of Services."""

from bed import client, nodes
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, until
from bed.services import Service
from kit import network

RANGES = ["10.98.0.100-10.98.0.109", "fd98::100-fd98::109"]


def run() -> None:
    network.add_bridge("services", options="mcast_snooping 0")
    for host in ("client", *(f"worker-{it}" for it in WORKERS)):
        network.plug(host, "services", f"{host}-1", device="eth1")
        network.configure(host, [], device="eth1")
        # The replies leave by the nodes' first card.
        for device in ("all", "eth0", "eth1"):
            network.sysctl(host, f"ipv4/conf/{device}/rp_filter", 0)
    network.ip("client", "route add 10.98.0.0/24 dev eth1", "route add fd98::/64 dev eth1")
    nodes.create({"web": {"addresses": RANGES, "interfaces": ["eth1"], "services": {}}}, nodes.PATIENT)
    addresses = Service("web").create([FAR]).allocated()

    def answer() -> bool:
        sh("ip -n client neighbour flush dev eth1")
        return all(client.ask(address) for address in addresses)

    until("the Service answers in both families", answer)
    until("the status finds no problem", lambda: nodes.status()["assessment"]["grade"] == "ok")
    owner = int(nodes.status()["vips"][0]["actual"][-1])
    sh(f"ip link set worker-{owner}-1 down")
    until("another node takes over from a card without a link", answer)
    others = [it["actual"] for it in nodes.status()["vips"]]
    expect("that card serves nothing", f"worker-{owner}" not in others, others)
    sh("ip link delete services")
    for host in ("client", *(f"worker-{it}" for it in WORKERS)):
        sh(f"ip link delete {host}-1")
