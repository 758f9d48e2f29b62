"""A Service works, or an event says why not. The remedy in the event works."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

from bed import api, client, network, nodes, services, workers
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
    unreported = refused_event()
    web = unusable_addresses()
    unreported.warning("is named `none`")
    node_addresses()
    firewall()
    new_range(web)
    excluded_nodes(web)
    lost_quorum(web)
    reboot_without_api_server()


def run_remedy(message: str) -> None:
    sh(re.findall(r"`(kubectl [^`]+)`", message)[0])


def ready_reason() -> str:
    return nodes.ready()["reason"]


def refused_event() -> Service:
    """Returns a Service whose warning the API server has refused, and would now accept."""
    path = "/apis/rbac.authorization.k8s.io/v1/clusterroles/rendezvip"
    rules = api.get(path)["rules"]
    api.patch(path, rules=[rule for rule in rules if "events" not in rule["resources"]])
    ask = "kubectl auth can-i create events --as system:serviceaccount:kube-system:rendezvip"
    until("the nodes may write no events", lambda: attempt(ask).stdout.startswith("no"))
    service = Service("unreported", IPV4).create([], annotations={"metallb.io/address-pool": "none"})
    log = Path("rendezvip-1.log")
    until("the log has the refusal", lambda: "cannot write a Kubernetes event" in log.read_text())
    expect("the Service has no warning yet", not service.warnings())
    api.patch(path, rules=rules)
    return service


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
    taken.warning("02:99:00:00:00:14 claims it")
    expect("a requested address stays", taken.addresses() == ["10.99.0.118"])
    far.warning("has a subnet that contains")
    pool.warning("fits no node")
    expect("a Service that works has no warning", not web.warnings(), web.warnings())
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
    message = ingress.warning("another load balancer")
    expect("the nodes do not write again", ingress.addresses() == [address])
    run_remedy(message)
    expect("the Service gets its address back", ingress.served() == assigned)
    api.delete(ingress.path)


@contextlib.contextmanager
def filtering(nft: str, family: str, hook: str, rule: str) -> Iterator[None]:
    chain = f"chain wall {{ type filter hook {hook} priority 0; {rule}; }}"
    sh(f"{nft} 'table {family} wall {{ {chain}; }}'")
    try:
        yield
    finally:
        sh(f"{nft} delete table {family} wall")


def firewall() -> None:
    """The switch drops the ARP replies for one Service. A host blocks another's health port."""
    with (
        filtering("nft", "bridge", "forward", "arp saddr ip 10.99.0.110 drop"),
        filtering("ip netns exec worker-2 nft", "inet", "output", "tcp dport 30001 reject with tcp reset"),
    ):
        mute = Service("mute", IPV4).create([2], "Local", wish(["10.99.0.110"]))
        blocked = Service("blocked", IPV4).create([2], "Local", healthCheckNodePort=30001)
        blocked.warning("kube-proxy on worker-2 reports no pod on health port 30001")
        expect("the client gets no ARP reply", not client.announcers("10.99.0.110"))
        mute.warning("clients may not reach 10.99.0.110")
    for service in (mute, blocked):
        service.served()
        api.delete(service.path)


def new_range(web: Service) -> None:
    nodes.declare_pool("web", {"addresses": ["10.99.0.150-10.99.0.159"], "services": {}})
    nodes.push()
    message = web.warning("is in no pool")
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
    new.warning(f"worker-1: the Node has the label {workers.EXCLUDE_LABEL}")
    new.warning("worker-2: the node is drained")
    new.warning("worker-3: kube-proxy is not healthy")
    web.warning("worker-3 announces 10.99.0.150, but its kube-proxy is not healthy")
    expect("`why` names the label", "the label" in attempt(nodes.on(1, "why shop/new")).stdout)
    workers.exclude(1, False)
    new.served()
    web.served()


def lost_quorum(web: Service) -> None:
    for worker in (2, 3):
        nodes.kill_host(worker)
    web.warning("no quorum")
    Service("pending", IPV4).create([FAR]).warning("no quorum, so it assigns no address")


def reboot_without_api_server() -> None:
    kill("apiserver")
    nodes.kill_host(1)
    # The saved offers do not count after a reboot.
    sh("rm case/state-?/offers")
    for worker in WORKERS:
        network.plug(worker)
    nodes.start_all()
    until("nodes that know no Service are not ready", lambda: ready_reason() == "ServiceUnserved")
