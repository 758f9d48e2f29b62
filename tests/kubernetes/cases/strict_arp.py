"""Without `strictARP`, a Node in IPVS mode answers for every Service. An event names the remedy."""

from bed import client, nodes, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, kill, until
from bed.services import Service, wish

ADDRESS = "10.99.0.110"


def run() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    workers.register(FAR)
    workers.start_proxy(FAR, "ipvs", has_strict_arp=False)
    web = Service("web", ["IPv4"]).create([], annotations=wish([ADDRESS]))
    until("the undeclared Node answers", lambda: client.announcers(ADDRESS) == {FAR})
    web.set_pods([FAR])
    until("an event names the setting", lambda: "`strictARP: true`" in str(web.events()))
    expect("no declared node answers too", client.announcers(ADDRESS) == {FAR})

    kill(f"proxy-{FAR}")
    workers.start_proxy(FAR, "ipvs")
    until("with the setting, a declared node takes over", lambda: client.owner(ADDRESS) in WORKERS)
    web.served()
