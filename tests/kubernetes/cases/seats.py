"""Twenty daemons: the seats follow the pods of Local Services."""

import os
import re
import statistics
import time
from collections import Counter
from pathlib import Path

from bed import api, client, cold_client, machines, nodes, roster, workers
from bed.cold_client import probing
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, until
from bed.services import Service
from kit import waiting
from kit.connections import Connections

IPV4 = ["IPv4"]
ALL = [*WORKERS, *range(5, 22)]
STRICT = {"addresses": ["10.99.0.150-10.99.0.159"], "services": {"autoAssign": False}}
IN_STRICT_POOL = {"metallb.io/address-pool": "strict"}
# In seconds. With a shorter one, a change of twelve voters on two cores costs them their leases.
HEARTBEAT = 1
# The goal for a new seat is 3 s with the default heartbeat, and its steps are counted in heartbeats.
SEATING = 30 * HEARTBEAT


def run() -> None:
    others = found_cluster({"failover": {"heartbeat": f"{HEARTBEAT}s"}})
    web = Service("web", IPV4).create([], "Local", IN_STRICT_POOL)
    with Connections("client", others, each=3) as connections:
        times = only_pod_on_new_nodes(web)
        daemon_set_changes_no_seat()
        gaps = pod_keeps_moving(web)
        at_rest = requests_at_rest()
        print(f"    requests at rest: {dict(at_rest)}")
    expect(f"other Services lose no connection: {connections}", not connections.lost, connections.lost)
    failover_without_api_server(web)
    sixteen_services()
    # These depend on the machine's load, so they come last.
    expect("the API server gets no request at rest", not at_rest, at_rest)
    expect(f"a pod without a seat is served within 30 heartbeats: {times}", max(times) <= SEATING)
    expect(f"a replaced pod loses no probe: {gaps}", not any(gaps))


def found_cluster(cluster: dict[str, object]) -> list[str]:
    """Returns the addresses of Services with the policy Cluster."""
    roster.declare(cluster)
    nodes.declare_pool("web", roster.AVAILABLE | {"addresses": ["10.99.0.100-10.99.0.139"]})
    nodes.declare_pool("strict", STRICT)
    nodes.create_repository()
    nodes.push()
    nodes.grant_access()
    nodes.configure(kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve())})
    for worker in ALL[len(WORKERS) :]:
        machines.create(worker)
    for worker in ALL:
        nodes.start_daemon(worker)
    until("eleven Nodes found the cluster", lambda: len(roster.seats()) == 11)
    roster.await_seats(sorted(roster.seats()))
    services = [Service(f"other-{it}", IPV4).create([FAR], "Cluster", IN_STRICT_POOL if it % 2 else {}) for it in range(12)]
    addresses = [service.served()[0] for service in services]
    time.sleep(15)
    return addresses


def idle_workers() -> list[int]:
    return sorted(set(ALL) - roster.seats(), reverse=True)


def answers_from(address: str, worker: int) -> bool:
    cold_client.forget_neighbour(address)
    return client.ask(address, wait=0.05).pod == worker


def time_first_reply(service: Service, worker: int) -> float:
    """Makes the only pod ready on this worker. Returns the seconds until a client has its reply."""
    address = service.allocated()[0]
    began = time.monotonic()
    service.set_pods([worker])
    waiting.until(lambda: answers_from(address, worker), f"worker-{worker} serves", 90, pause=0.02, ignoring=(OSError,))
    return round(time.monotonic() - began, 2)


def await_leaving_the_group(worker: int) -> None:
    until("a former seat leaves the multicast group", lambda: "239.255." not in sh(f"ip -n worker-{worker} maddress"))


def former_seat_is_quiet(worker: int) -> None:
    await_leaving_the_group(worker)
    warnings = re.findall(r"WARN.*(?:lease expired|unreachable).*", Path(f"rendezvip-{worker}.log").read_text())
    expect("a former seat reports no fault", not warnings, warnings)


def only_pod_on_new_nodes(web: Service) -> list[float]:
    """A1. Returns the seconds from a pod's readiness to its first reply."""
    times = []
    hosts = idle_workers()[:3]
    for worker in hosts:
        times.append(time_first_reply(web, worker))
        until("the former seat is free", lambda: roster.temporary_seats() == {worker})  # noqa: B023
        time.sleep(3)
    print(f"    seconds until the first reply: median {statistics.median(times)}, all {times}")
    sentence = f"worker-{worker} has a temporary seat for shop/web"
    for command in "status", "why shop/web":
        expect(f"`{command}` names the seat", sentence in sh(nodes.on(1, command)))
    needed = rf"neededBy:\s+worker-{worker}:\s+- shop/web"
    until("roster.yaml names the Service", lambda: re.search(needed, nodes.status_file("roster.yaml")))
    expect("the Service has had no warning", not web.warnings(), web.warnings())
    expect("the cluster is ready", nodes.ready()["status"] == "True", nodes.ready())
    plan = sh("cd case/vips; git fetch; rendezvip plan --running --fail-on risk")
    expect("a plan foresees no move to the temporary seat", "Moves" not in plan, plan)
    former_seat_is_quiet(hosts[0])
    return times


def daemon_set_changes_no_seat() -> None:
    """A4."""
    serial = roster.read()["serial"]
    everywhere = Service("everywhere", IPV4).create(ALL, "Local")
    cluster = Service("cluster", IPV4).create([FAR])
    for service in everywhere, cluster:
        service.served()
    cluster.set_pods(idle_workers()[:1])
    time.sleep(5)
    expect("a DaemonSet and the policy Cluster change no seat", roster.read()["serial"] == serial)
    api.delete(cluster.path)


def pod_keeps_moving(web: Service) -> list[int]:
    """A2 and A5. Returns the lost probes of each move."""
    address = web.addresses()[0]
    lost = []
    for move in range(max(2, int(os.environ["CHANGES"]) // 100)):
        old = client.owner(address)
        new = idle_workers()[move % 8]
        with probing([address]) as probes:
            web.set_pods([old], starting=[new])
            time.sleep(SEATING)
            web.set_pods([new], terminating=[old])
            time.sleep(5 * HEARTBEAT)
            web.set_pods([new])
            time.sleep(3)
        lost.append(probes[0].lost)
        expect("only the new pod's node answers", client.announcers(address) == {new})
    return lost


def requests() -> Counter[str]:
    """The requests for the kinds that the daemons use. Watches count when they end."""
    counters = re.findall(r"^apiserver_request_total{(.*)} (\d+)$", api.get("/metrics"), re.MULTILINE)
    # The API server reads its own Service and that Service's EndpointSlice all the time.
    kinds = re.compile(r'resource="(configmaps|nodes|events)"|resource="(services|endpointslices)".*(subresource="status"|verb="LIST")')
    return Counter({labels: int(count) for labels, count in counters if kinds.search(labels) and "WATCH" not in labels})


def requests_at_rest() -> Counter[str]:
    until("the former seat is free", lambda: len(roster.temporary_seats()) == 1)
    time.sleep(SEATING)
    before = requests()
    time.sleep(40)
    return requests() - before


def failover_without_api_server(web: Service) -> None:
    """A3."""
    address = web.addresses()[0]
    pods = set(idle_workers()[:2])
    web.set_pods(sorted(pods))
    until("both pods have seats", lambda: roster.temporary_seats() == pods)
    roster.await_seats(sorted(roster.seats()))
    time.sleep(SEATING)
    owner = client.owner(address)
    (survivor,) = pods - {owner}
    sh("nft 'table inet api { chain input { type filter hook input priority 0; iifname segment tcp dport 6443 drop; }; }'")
    try:
        nodes.kill_host(owner)
        until("the other pod serves without the API server", lambda: answers_from(address, survivor), 10 * HEARTBEAT)
    finally:
        sh("nft delete table inet api")
    api.delete(web.path)
    machines.delete_nodes(owner)
    ALL.remove(owner)


def sixteen_services() -> None:
    """A6. The Nodes that cannot announce give way first."""
    excluded = min(roster.seats())
    workers.exclude(excluded, True)
    hosts = [worker for worker in reversed(ALL) if worker != excluded][:16]
    services = [Service(f"local-{worker}", IPV4).create([worker], "Local") for worker in hosts]
    addresses = {service.allocated()[0]: service for service in services}

    def unserved() -> list[Service]:
        return [service for address, service in addresses.items() if not cold_client.is_reached(address)]

    until("15 Services are served", lambda: roster.seats() <= set(hosts) and len(unserved()) == 1, 600)
    (dark,) = unserved()
    dark.warning("more than 15 Nodes are needed at once")
    seat = min(roster.seats())
    expect("the cluster raises the alarm", nodes.ready(seat)["reason"] == "ServiceUnserved", nodes.ready(seat))
    # A new seat reports an outage only once it has seen it for 10 s.
    until("`why` names the cause", lambda: "more than 15 Nodes" in sh(nodes.on(seat, f"why shop/{dark.name}")), 20)
    serial = roster.read()["serial"]
    time.sleep(30)
    expect("the seats come to rest", roster.read()["serial"] == serial and unserved() == [dark])
    api.delete(next(service for service in services if service is not dark).path)
    until("a freed seat ends the outage", lambda: cold_client.is_reached(dark.addresses()[0]))
