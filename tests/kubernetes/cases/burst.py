"""3,000 new Services get distinct addresses, and the nodes write few statuses in vain."""

import re
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from bed import api, nodes, services
from bed.network import WORKERS
from bed.processes import expect, kill
from kit import waiting

COUNT = 3000
MAX_CONFLICTS = 0.05


def run() -> None:
    nodes.create({"many": {"addresses": ["10.99.16.0/20"], "services": {}}}, nodes.PATIENT)
    # Allocation does not need kube-proxy, which would take most of the CPU time.
    for worker in WORKERS:
        kill(f"proxy-{worker}")
    before = status_writes()
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(create, range(COUNT)))
    waiting.until(lambda: (status_writes() - before)[200] >= COUNT, "all have a status", 600, 5)
    addresses = {it[0] for it in services.all_addresses().values()}
    expect("each Service has its own address", len(addresses) == COUNT)
    writes = status_writes() - before
    share = writes[409] / writes.total()
    expect(f"few conflicts: {writes[409]} of {writes.total()} writes", share <= MAX_CONFLICTS)


def create(number: int) -> None:
    spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "ports": [{"port": 80}]}
    service = {"metadata": {"name": f"new-{number}"}, "spec": spec}
    api.request("POST", f"{services.SHOP}/services", service)


def status_writes() -> Counter[int]:
    """The API server's own count of the writes, by HTTP status."""
    labels = r'code="(\d+)".*resource="services".*subresource="status",verb="PATCH".*'
    found = re.findall(rf"apiserver_request_total{{{labels}}} (\d+)", api.get("/metrics"))
    return Counter({int(code): int(count) for code, count in found})
