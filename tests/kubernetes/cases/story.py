"""The life of two Services. Nothing here depends on the speed of the machine."""

from bed import client, nodes
from bed.network import CLIENT, FAR, both
from bed.processes import attempt, expect, sh, until
from bed.services import Service, wish


def run() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    web = Service("web").create([FAR])
    local = Service("local").create([2], "Local", wish(both(110)))
    addresses = web.served()
    expect("a Service gets the addresses that it requests", local.served() == both(110))
    until("a Local Service's pod sees the client", lambda: replies(local) == from_pod(2))
    expect("nobody announces a free address", not any(map(client.announcers, both(119))))

    local.set_pods([3])
    until("the addresses follow the pod", lambda: replies(local) == from_pod(3))

    until("the status in git has the address", lambda: addresses[0] in services_file())
    expect("the status in git names the Service", "shop/web" in services_file())
    until("`why` knows the Service", lambda: addresses[0] in sh(nodes.on(1, "why shop/web")))
    nodes.declare_pool("web", nodes.WEB | {"addresses": both(110)})
    until("a plan that removes a used address fails, and names the Service", is_plan_red)

    nodes.kill_host(client.owner(addresses[0]))
    expect("the Service survives its owner's host", web.served() == addresses)
    web.set_pods([])
    until("without endpoints nobody announces", lambda: not any(map(client.announcers, addresses)))


def replies(service: Service) -> list[client.Reply]:
    return [client.ask(address) for address in service.addresses()]


def from_pod(pod: int) -> list[client.Reply]:
    return [client.Reply(pod, address) for address in CLIENT]


def services_file() -> str:
    return nodes.status_file("services.yaml")


def is_plan_red() -> bool:
    plan = attempt("cd case/vips; git fetch origin; rendezvip plan . --running --fail-on risk")
    return plan.returncode == 1 and "shop/web" in plan.stdout
