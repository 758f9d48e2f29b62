"""With default heartbeats: hosts die, all machines are replaced, and then most of them vanish."""

import random
import statistics
import time
from pathlib import Path

from bed import client, machines, network, nodes, published, roster, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, until
from bed.services import Service


def run() -> None:
    roster.declare({})
    nodes.declare_pool("web", roster.AVAILABLE)
    nodes.create_repository()
    nodes.push()
    nodes.grant_access()
    nodes.configure(kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve())})
    nodes.start_all()
    roster.await_seats(WORKERS)
    addresses = Service("web").create([FAR]).served() + Service("mail").create([FAR]).served()

    death = host_deaths(addresses[0])
    sh("mv case/vips.git case/forge-is-down.git")
    replacement = replace_all(addresses)
    local = local_service_on_new_node()
    loss, allocation = most_nodes_vanish(addresses)

    # The limits come last, so that a busy machine still shows all figures.
    metallb_ms = published.death_median_ms(published.metallb_cells())
    expect(f"a host's death costs a thirtieth of MetalLB's: {death} ms", death <= metallb_ms / 30)
    expect(f"a replacement costs at most 1 s: {replacement} ms", replacement <= 1000)
    expect(f"a new node's Local Service answers within 15 s: {local:.1f} s", local <= 15)
    expect(f"the loss of most nodes costs at most 1 s: {loss} ms", loss <= 1000)
    expect(f"allocation resumes within a minute: {allocation:.1f} s", allocation <= 60)


def host_deaths(address: str) -> int:
    gaps: list[int] = []
    while len(gaps) - gaps.count(0) < 5:
        time.sleep(5)
        with client.Gap([address]) as gap:
            time.sleep(1 + random.random())
            # A failback may have moved the address just now.
            owner = client.owner(address)
            nodes.kill_host(owner)
            time.sleep(2)
            until("another node serves", lambda: client.is_served([address]))
        gaps.append(gap.longest_ms)
        # Without a gap, the address had left before the death. Such a round does not count.
        expect("at most two deaths have missed the owner", gaps.count(0) <= 2, gaps)
        network.plug(owner)
        nodes.start_daemon(owner)
        roster.await_seats(WORKERS)
    print(f"    gaps in ms: {gaps}")
    return statistics.median_high(gap for gap in gaps if gap > 0)


def replace_all(addresses: list[str]) -> int:
    """Cluster API adds a machine, cordons an old one, destroys it, and then deletes its Node."""
    with client.Gap(addresses, 0.02) as gap:
        for old, new in zip(WORKERS, (5, 6, 7), strict=True):
            machines.add(new)
            # Cluster API does not wait for a seat. Here only the second new node has one in time.
            time.sleep(15 if old == 2 else 2)
            workers.cordon(old, True)
            time.sleep(2)
            machines.destroy(old)
            time.sleep(2)
            machines.delete_nodes(old)
            roster.await_seats([*range(old + 1, 4), *range(5, new + 1)])
            print(f"    longest gap so far: {gap.longest_ms} ms")
        until("the new machines serve", lambda: client.is_served(addresses))
    expect("no recovery was needed", "recovered" not in str(roster.read()["changes"]))
    return gap.longest_ms


def local_service_on_new_node() -> float:
    machines.create(8)
    address = Service("local", ["IPv4"]).create([8], "Local").allocated()[0]
    nodes.start_daemon(8)
    return until("the new node's pod answers", lambda: client.ask(address, wait=0.2).pod == 8)


def most_nodes_vanish(addresses: list[str]) -> tuple[int, float]:
    machines.add(9)
    roster.await_seats([5, 6, 7, 8, 9])
    time.sleep(5)
    with client.Gap(addresses, 0.02) as gap:
        began = time.monotonic()
        machines.destroy(5, 6, 7)
        time.sleep(5)
        print(f"    longest gap before the recovery: {gap.longest_ms} ms")
        machines.delete_nodes(5, 6, 7)
        # The entries of the dead hosts would expire at a random time.
        sh("ip -n worker-8 neighbour flush all")
        late = Service("late").create([FAR])
        late.allocated()
        allocation = time.monotonic() - began
        late.served()
        roster.await_seats([8, 9])
        until("the old Services are served", lambda: client.is_served(addresses))
    counters = sh("ip netns exec worker-8 nstat -asz UdpSndbufErrors").split()
    dropped = counters[counters.index("UdpSndbufErrors") + 1]
    expect("datagrams for dead hosts block no heartbeat", dropped == "0", dropped)
    print(f"    longest gap: {gap.longest_ms} ms; allocation after {allocation:.1f} s")
    return gap.longest_ms, allocation
