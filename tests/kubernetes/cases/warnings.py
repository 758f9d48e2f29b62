"""A Service works, or an event says why not. The remedy in the event works."""

import re

from bed import api, network, nodes, services, workers
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, kill, sh, until
from bed.services import Service, wish

IPV4 = ["IPv4"]
POOLS = {
    # The first address is the nodes' gateway.
    "web": {"addresses": ["10.99.0.1", "10.99.0.100-10.99.0.119"], "services": {}},
    "elsewhere": {"addresses": ["10.98.0.1-10.98.0.2"], "services": {"autoAssign": False}},
}


def run() -> None:
    nodes.create(POOLS, nodes.PATIENT)
    web = unusable_addresses()
    node_addresses()
    new_range(web)
    excluded_nodes(web)
    lost_quorum(web)
    reboot_without_api_server()


def warnings(service: Service) -> list[str]:
    selector = f"involvedObject.name={service.name},type=Warning"
    events = api.get(f"{services.SHOP}/events?fieldSelector={selector}")
    return [event["message"] for event in events["items"]]


def warning(service: Service, words: str) -> str:
    """Waits for a warning with these words, and returns it."""
    until(f"{service.name} has a warning with `{words}`", lambda: words in str(warnings(service)))
    message = next(message for message in warnings(service) if words in message)
    print(f"    {message}")
    return message


def run_remedy(message: str) -> None:
    sh(re.findall(r"`(kubectl [^`]+)`", message)[0])


def ready_reason() -> str:
    return str(next(it["reason"] for it in nodes.status()["conditions"] if it["type"] == "Ready"))


def unusable_addresses() -> Service:
    for number in (101, 118):
        sh(f"ip -n worker-{FAR} address add 10.99.0.{number}/16 dev eth0")
    spec = {"externalIPs": ["10.99.0.100"], "ports": services.ports(80)}
    api.apply(f"{services.SHOP}/services/external", "Service", spec=spec)
    web = Service("web", IPV4).create([FAR])
    until("a Service gets the first address that works", lambda: web.addresses() == ["10.99.0.102"])
    web.served()

    taken = Service("taken", IPV4).create([FAR], annotations=wish(["10.99.0.118"]))
    far = Service("far", IPV4).create([FAR], annotations=wish(["10.98.0.1"]))
    pool = Service("pool", IPV4).create([FAR], annotations={"metallb.io/address-pool": "elsewhere"})
    warning(taken, "02:99:00:00:00:14 claims it")
    expect("a requested address stays", taken.addresses() == ["10.99.0.118"])
    warning(far, "has a subnet that contains")
    warning(pool, "fits no node")
    expect("a Service that works has no warning", not warnings(web), warnings(web))
    for service in (taken, far, pool):
        api.delete(service.path)
    return web


def node_addresses() -> None:
    """Imitates the load balancer of k3s, on a Node that git does not declare."""
    address = f"10.99.0.1{FAR}"
    path = f"/api/v1/nodes/worker-{FAR}"
    api.apply(path, "Node")
    api.patch(f"{path}/status", status={"addresses": [{"type": "InternalIP", "address": address}]})
    # The unknown pool lets the other load balancer write first.
    ingress = Service("ingress", IPV4).create([FAR], annotations={"metallb.io/address-pool": "none"})
    ingress.set_addresses([address])
    ingress.create([FAR])
    until("a Node's address is replaced", lambda: ingress.addresses() != [address])
    assigned = ingress.served()

    ingress.set_addresses([address])
    message = warning(ingress, "another load balancer")
    expect("the nodes do not write again", ingress.addresses() == [address])
    run_remedy(message)
    expect("the Service gets its address back", ingress.served() == assigned)
    api.delete(ingress.path)


def new_range(web: Service) -> None:
    nodes.declare_pool("web", {"addresses": ["10.99.0.150-10.99.0.159"], "services": {}})
    nodes.push()
    message = warning(web, "is in no pool")
    until("the cluster is not ready", lambda: ready_reason() == "ServiceUnserved")
    expect("a metric counts the Service", nodes.metric(1, 'services{state="unserved"}') == 1)
    wait = "rendezvip wait --repo case/vips --served --timeout"
    until("`wait --served` names the Service", lambda: "shop/web" in attempt(f"{wait} 2s").stderr)
    run_remedy(message)
    expect("the Service is renumbered", web.served() == ["10.99.0.150"])
    sh(f"{wait} 90s")


def excluded_nodes(web: Service) -> None:
    """Each node has another cause."""
    workers.exclude(1, True)
    sh(nodes.on(2, "drain"))
    kill("proxy-3")
    new = Service("new", IPV4).create([FAR])
    warning(new, f"worker-1: the Node has the label {workers.EXCLUDE_LABEL}")
    warning(new, "worker-2: the node is drained")
    warning(new, "worker-3: kube-proxy is not healthy")
    expect("`why` names the label", "the label" in attempt(nodes.on(1, "why shop/new")).stdout)
    workers.exclude(1, False)
    new.served()
    web.served()


def lost_quorum(web: Service) -> None:
    for worker in (2, 3):
        nodes.kill_host(worker)
    warning(web, "no quorum")
    warning(Service("pending", IPV4).create([FAR]), "no quorum, so it assigns no address")


def reboot_without_api_server() -> None:
    kill("apiserver")
    nodes.kill_host(1)
    # The saved offers do not count after a reboot.
    sh("rm case/state-?/offers")
    for worker in WORKERS:
        network.plug(worker)
    nodes.start_all()
    until("nodes that know no Service are not ready", lambda: ready_reason() == "ServiceUnserved")
