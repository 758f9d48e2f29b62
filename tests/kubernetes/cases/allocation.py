"""Requests, reservations and shared addresses. No fault gives one address to two Services."""

from bed import api, client, network, nodes, services
from bed.network import FAR, WORKERS, both
from bed.processes import expect, kill, until
from bed.services import Service, ports, wish

POOLS = {
    "web": nodes.WEB | {"services": {"reserve": {"10.99.0.100": "shop/reserved"}}},
    "manual": {"addresses": both(130), "services": {"autoAssign": False}},
    "office": {"addresses": both(140), "services": {"namespaces": ["office"]}},
}


def run() -> None:
    nodes.create(POOLS, nodes.PATIENT)
    other = Service("other").create([FAR], loadBalancerClass="lab.example/other")
    requests()
    sharing()
    faults()
    expect("a Service of another class is left alone", not other.addresses() and not other.events())


def requests() -> None:
    plain = Service("plain").create([FAR])
    expect("a reserved address is skipped", "10.99.0.100" not in plain.allocated())
    until("an event reports the address", lambda: "IPAllocated" in plain.events())
    reserved = Service("reserved", ["IPv4"]).create([FAR])
    expect("its Service gets the reserved address", reserved.served() == ["10.99.0.100"])
    field = Service("field", ["IPv4"]).create([FAR], loadBalancerIP="10.99.0.118")
    expect("spec.loadBalancerIP works", field.allocated() == ["10.99.0.118"])
    stays_pending(Service("foreign").create([FAR], annotations=wish(both(140))))

    named = {"metallb.universe.tf/address-pool": "manual"}
    first = Service("first").create([FAR], annotations=named)
    expect("the older annotation names a pool", first.allocated() == both(130))
    second = Service("second").create([FAR], annotations=named)
    stays_pending(second)
    until("a metric counts pending Services", lambda: metric("services", state="pending") == 2)
    for pool, counts in {"manual": [1, 0, 0], "web": [2, 1, 17]}.items():
        states = ("used", "reserved", "free")
        found = [metric("pool_addresses", pool=pool, family="ipv4", state=it) for it in states]
        expect(f"a metric counts the addresses of {pool}", found == counts, found)
    api.delete(first.path)
    expect("a waiting Service gets the freed addresses", second.served() == both(130))


def metric(name: str, **labels: str) -> float:
    pairs = ",".join(f'{key}="{value}"' for key, value in labels.items())
    return nodes.metric(1, f"{name}{{{pairs}}}")


def stays_pending(service: Service) -> None:
    until(f"an event says why {service.name} waits", lambda: service.events()["AllocationFailed"])
    expect(service.events()["AllocationFailed"], not service.addresses())


def sharing() -> None:
    shared = wish(both(119)) | {"metallb.io/allow-shared-ip": "key"}
    Service("http").create([1], annotations=shared).served()
    dns = Service("dns").create([2], annotations=shared, ports=ports(53))
    until("two Services share an address", lambda: client.ask("10.99.0.119", port=53).pod == 2)
    clash = Service("clash").create([3], annotations=shared)
    stays_pending(clash)
    api.delete(clash.path)
    api.delete(dns.path)


def faults() -> None:
    before = services.all_addresses()
    # One of the three is the allocator, and still reaches the API server.
    for worker in WORKERS:
        network.cut_from_peers(worker)
        new = [Service(f"split-{worker}-{number}").create([FAR]) for number in range(3)]
        for service in new:
            service.allocated()
        network.rejoin_peers()
        until("the split has healed", nodes.are_all_members)
    for worker in WORKERS:
        kill(f"rendezvip-{worker}")
    api.delete("/api/v1/namespaces/kube-system/configmaps/rendezvip-addresses")
    restart = Service("after-restart").create([FAR])
    for worker in WORKERS:
        nodes.start_daemon(worker)
    restart.served()

    after = services.all_addresses()
    expect("no Service was renumbered", after | before == after, after)
    used = [address for addresses in after.values() for address in addresses]
    expect("no address was assigned twice", len(used) == len(set(used)), after)
