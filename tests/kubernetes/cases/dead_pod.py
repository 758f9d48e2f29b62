"""A pod dies with its host. Kubernetes lists it as ready until it notices the dead Node."""

from bed import client, nodes
from bed.network import WORKERS
from bed.processes import expect, until
from bed.services import Service

IPV4 = ["IPv4"]
ATTEMPTS = 40


def run() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    local = Service("local", IPV4).create(WORKERS, "Local")
    victim = client.owner(local.served()[0])
    survivors = [worker for worker in WORKERS if worker != victim]
    cluster = Service("cluster", IPV4).create(WORKERS)
    single = Service("single", IPV4).create([victim], "Local")
    cluster.served()
    single.served()

    nodes.kill_host(victim)
    local.served()
    expect("a Local Service with other pods refuses no client", failures(local) == 0)
    cluster.served()
    failed = failures(cluster)
    expect(f"policy Cluster loses some connections: {failed} of {ATTEMPTS}", 0 < failed < ATTEMPTS)
    expect("nobody announces for a sole Local pod", not client.announcers(single.addresses()[0]))

    cluster.set_pods(survivors)
    until("without the dead endpoint, no connection fails", lambda: failures(cluster) == 0)
    single.set_pods(survivors[:1])
    single.served()


def failures(service: Service) -> int:
    [address] = service.addresses()
    count = 0
    for _ in range(ATTEMPTS):
        try:
            client.ask(address)
        except OSError:
            count += 1
    return count
