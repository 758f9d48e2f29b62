"""`Ready`, `wait --served` and the metrics count exactly the Services with a ready endpoint."""

from bed import api, client, nodes, services
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, sh, until
from bed.services import Service, wish

ADDRESS = "10.99.0.110"
SHARED = wish([ADDRESS]) | {"metallb.io/allow-shared-ip": "key"}
WAIT = "rendezvip wait --repo case/vips --served --timeout"


def run() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    shared_address()
    terminating_pod()


def shared_address() -> None:
    web = Service("web", ["IPv4"]).create([2], "Local", SHARED)
    web.served()
    mail = Service("mail", ["IPv4"]).create([FAR], "Local", SHARED, ports=services.ports(25))
    is_reported(mail)
    expect("the other Service answers", client.is_served([ADDRESS]))
    mail.warning(f"worker-2 announces {ADDRESS} for another Service")
    mail.set_pods([2])
    until("the remedy works", lambda: client.ask(ADDRESS, port=25))
    all_is_well()
    for service in (web, mail):
        api.delete(service.path)


def terminating_pod() -> None:
    sh(nodes.on(1, "drain"))
    last = Service("last", ["IPv4"]).create([1], "Local")
    is_reported(last)
    last.set_pods([], terminating=[1])
    all_is_well()


def is_reported(service: Service) -> None:
    until("each node counts one unserved Service", lambda: verdicts() == {("False", 1)}, 30)
    name = f"shop/{service.name}"
    until(f"`wait --served` names {name}", lambda: name in attempt(f"{WAIT} 2s").stderr)


def all_is_well() -> None:
    until("each node is ready", lambda: verdicts() == {("True", 0)}, 30)
    sh(f"{WAIT} 90s")


def verdicts() -> set[tuple[str, float]]:
    """The nodes' values of `Ready`, each with the number of unserved Services."""
    unserved = 'services{state="unserved"}'
    return {(nodes.ready(worker)["status"], nodes.metric(worker, unserved)) for worker in WORKERS}
