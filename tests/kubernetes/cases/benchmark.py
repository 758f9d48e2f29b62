"""MetalLB and rendezvip with their defaults, in the same lab. Prints and writes `table.md`.

Without `--metallb`, the table keeps MetalLB's published column, and says so.
"""

import os
import random
import statistics
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from bed import client, metallb, network, nodes, published, services
from bed.network import FAR, WORKERS, both
from bed.processes import attempt, expect, kill, sh, stop, until
from bed.published import HOST_DEATH
from bed.services import Service, wish
from kit.connections import Connections

DEATHS = 5
RESTARTS = 3
# Each pair of nodes occurs in both directions, because both tools rank the nodes.
POD_MOVES = (2, 3, 1, 3, 2, 1)
POOLS = {
    "web": {"addresses": ["10.99.0.100-10.99.0.118", "fd99::100-fd99::118"], "services": {}},
    "spread": {"addresses": both(119), "services": {"autoAssign": False}, "spread": "flows"},
}

Rows = dict[str, list[int]]


@dataclass
class Tool:
    process: str
    start: Callable[[int], None]

    def await_failback(self, worker: int, address: str) -> None:
        def has_returned() -> bool:
            if self.process == "rendezvip":
                # Repeated failures would delay the failback by minutes.
                attempt(nodes.on(worker, "resume"))
            return client.owner(address) == worker

        until(f"{address} is back on worker-{worker}", has_returned, 200)
        time.sleep(4)


def run() -> None:
    theirs = measure_metallb() if metallb.directory else published.metallb_cells()
    nodes.create(POOLS)
    ours = measure(Tool("rendezvip", nodes.start_daemon))

    peer = "MetalLB" if metallb.directory else "MetalLB, from an earlier run"
    build = sh("rendezvip --version").strip()
    table = f"| median (range) | {peer} | {build} |\n| --- | --- | --- |\n"
    for row in ours:
        table += f"| {row} | {theirs[row]} | {ours[row]} |\n"
    Path("case/table.md").write_text(table)
    print(f"\n{table}")
    print(f"Load average: {os.getloadavg()[1]:.1f} on {os.cpu_count()} CPUs\n")
    ratio = published.death_median_ms(theirs) / published.death_median_ms(ours)
    expect(f"host death costs 1/{ratio:.0f} of MetalLB's outage, at most 1/30", ratio >= 30)


def measure_metallb() -> dict[str, str]:
    with metallb.installed():
        cells = measure(Tool("speaker", metallb.start_speaker))
    for name in ["controller", *(f"speaker-{worker}" for worker in WORKERS)]:
        stop(name)
    services.delete_all()
    sh("ip -n client neighbour flush all")
    return cells


def cell(values: list[int]) -> str:
    if min(values) == max(values):
        return f"{values[0]:,}"
    return f"{statistics.median(values):,.0f} ({min(values):,} to {max(values):,})"


def measure(tool: Tool) -> dict[str, str]:
    far = Service("far").create([FAR], annotations=wish(both(100))).served()
    single = Service("single").create([1], "Local", wish(both(101)))
    single.served()
    rows = new_services() | serving_pods() | lost_endpoints(single) | terminating_pods(single)
    rows |= deaths(tool, far) | restart(tool, far) | sole_restart(tool, single.served())
    rows |= split(far[0])
    return {title: cell(values) for title, values in rows.items()}


def new_services() -> Rows:
    return {"A new Service: ms from first endpoint to reply": list(map(new_service, range(5)))}


def new_service(number: int) -> int:
    service = Service(f"new-{number}").create([])
    addresses = service.allocated()
    # kube-proxy delays changes that follow each other within a second.
    time.sleep(2)
    service.set_pods([FAR])
    took = until("the pod replies", lambda: all(client.ask(it, wait=0.05) for it in addresses))
    return round(took * 1000)


def serving_pods() -> Rows:
    addresses = Service("everywhere").create(WORKERS, "Local", wish(both(119))).served()
    time.sleep(3)
    pods = {client.ask(addresses[0]).pod for _ in range(60)}
    return {"Local, a pod on each node: pods that serve (rendezvip with `spread`)": [len(pods)]}


def lost_endpoints(service: Service) -> Rows:
    addresses = service.addresses()
    gaps = []
    for new in POD_MOVES:
        old = client.owner(addresses[0])
        with client.Gap(addresses) as gap:
            service.set_pods([old, new])
            time.sleep(2)
            service.set_pods([new])
            time.sleep(2)
            service.served()
        gaps.append(gap.longest_ms)
    return {"Local, a second pod becomes ready and the first one goes: gap in ms": gaps}


def terminating_pods(service: Service) -> Rows:
    addresses = service.addresses()
    lost = 0
    total = 0
    for new in POD_MOVES:
        old = client.owner(addresses[0])
        with Connections("client", addresses) as connections:
            service.set_pods([new], terminating=[old])
            time.sleep(4)
        lost += len(connections.lost)
        total += connections.count
        service.set_pods([new])
        time.sleep(1)
        service.served()
    return {f"Local, a pod terminates: broken connections of {total}": [lost]}


def deaths(tool: Tool, addresses: list[str]) -> Rows:
    gaps = []
    lost = 0
    total = 0
    for _ in range(DEATHS):
        owner = client.owner(addresses[0])
        with client.Gap(addresses) as gap:
            time.sleep(1 + random.random())
            network.unplug(owner)
            kill(f"{tool.process}-{owner}")
            time.sleep(4)
            until("another node serves", lambda: not gap.failing_since)
        gaps.append(gap.longest_ms)
        with Connections("client", addresses) as connections:
            network.plug(owner)
            tool.start(owner)
            tool.await_failback(owner, addresses[0])
        lost += len(connections.lost)
        total += connections.count
    return {HOST_DEATH: gaps, f"The host returns: broken connections of {total}": [lost]}


def restart(tool: Tool, addresses: list[str]) -> Rows:
    owner = client.owner(addresses[0])
    with Connections("client", addresses, 20) as before:
        stop(f"{tool.process}-{owner}")
        time.sleep(6)
        with Connections("client", addresses, 20) as between:
            tool.start(owner)
            tool.await_failback(owner, addresses[0])
    row = f"The announcer restarts: broken connections of {before.count + between.count}"
    return {row: [len(before.lost + between.lost)]}


def sole_restart(tool: Tool, addresses: list[str]) -> Rows:
    owner = client.owner(addresses[0])
    gaps = []
    silences = []
    for _ in range(RESTARTS):
        with client.Gap(addresses) as gap, client.Silence(addresses[:1]) as silence:
            time.sleep(1)
            stop(f"{tool.process}-{owner}")
            time.sleep(3)
            tool.start(owner)
            until("the node announces again", lambda: client.is_served(addresses))
            time.sleep(4)
        gaps.append(gap.longest_ms)
        silences.append(silence.longest_ms)
    event = "Local, one pod, and its announcer is away for 3 s"
    return {f"{event}: gap in ms": gaps, f"{event}: ms without an ARP reply": silences}


def split(address: str) -> Rows:
    network.cut_from_peers(client.owner(address))
    time.sleep(12)
    count = len(client.announcers(address))
    network.rejoin_peers()
    return {"The owner is cut off from its peers: nodes that answer": [count]}
