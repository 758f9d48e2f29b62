"""One Node with only IPv6: events before the first roster, unusable pools, and a new host name."""

from bed import api, imitations, machines, nodes, roster, services
from bed.network import FAR
from bed.processes import expect, kill, until
from bed.services import Service

OWN = "fd99::11"


def run() -> None:
    machines.delete_nodes(2, 3)
    imitations.node("worker-1", OWN, roster.LINUX)
    machines.restart_proxy(1)
    roster.declare(nodes.PATIENT, {"role": "ingress"})
    set_pool(OWN)
    roster.configure_with_directory()
    nodes.start_daemon(1)
    web = Service("web", ["IPv6"]).create([FAR])
    web.warning("no roster exists, and this node cannot create one: `nodesFrom` does not select")
    machines.label(1, "role", "ingress")
    web.warning(f"{OWN} is the address of a Node")
    expect("gossip uses IPv6", roster.read()["seats"]["worker-1"]["address"] == f"[{OWN}]:7847")
    external_addresses(web)
    new_range(web)
    new_host_name(web)


def set_pool(address: str) -> None:
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": [address]})


def external_addresses(web: Service) -> None:
    path = "/api/v1/namespaces/default/services/squatter"
    api.apply(path, "Service", spec={"externalIPs": ["fd99::100"], "ports": services.ports(80)})
    set_pool("fd99::100")
    message = web.warning("blocked by `externalIPs`")
    expect("the event names no Service of another namespace", "squatter" not in message)
    until("the node's status does", lambda: "default/squatter" in str(nodes.status()["services"]))
    api.delete(path)
    web.served()


def new_range(web: Service) -> None:
    set_pool("fd99::101")
    web.warning("fd99::100 is in no pool")
    until("the node is not ready", lambda: nodes.ready()["reason"] == "ServiceUnserved")
    assessment = nodes.status()["assessment"]
    expect("the assessment agrees", assessment["grade"] == "critical", assessment)
    expect("a metric counts the outage", nodes.metric(1, 'services{state="unserved"}') == 1)
    set_pool("fd99::100")
    web.served()


def new_host_name(web: Service) -> None:
    kill("rendezvip-1")
    imitations.node("renamed", OWN, {"role": "ingress"})
    machines.reconfigure(1, node="renamed")
    nodes.start_daemon(1)
    web.warning("kubectl delete node worker-1")
    machines.set_ready(1, False)
    expect("the Service keeps its address", web.served() == ["fd99::100"])
    expect("the new name has the seat", list(roster.read()["seats"]) == ["renamed"])
