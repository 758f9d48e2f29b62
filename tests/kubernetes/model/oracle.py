"""Derives from the model why a Service may be down. Each cause is a pattern for a warning.

The only input from the cluster is the address in each Service's status. A cordon in Kubernetes is
never a cause, and neither is the fault of one node while another could serve.
"""

from collections.abc import Iterator

from .state import Fault, Spec, State

Addresses = dict[str, list[str]]


def of_address(state: State, name: str, address: str, assigned: Addresses) -> Iterator[str]:
    spec = state.services[name]
    pool_name = state.pool_of(address)
    if pool_name is None:
        yield f"({'|'.join(assigned[name])}) is in no pool"
        if spec.address or spec.pool:
            yield from of_pending(state, name, assigned)
        return
    pool = state.pools[pool_name]
    carriers = state.carriers(pool)
    candidates = [worker for worker in carriers if not spec.is_local or worker in spec.pods]
    if not state.has_quorum():
        yield f"has no quorum, so {address} is down"
    if state.hosts:
        yield from of_roster(state, spec, candidates)
    if not pool.is_open:
        yield f"pool {pool_name}, which does not list namespace shop"
    if not pool.is_on_segment:
        yield f"no usable interface has a subnet that contains {address}"
    if address == state.foreign:
        yield f"{address}.*02:99:00:00:00:14"
    if ":" in address and not spec.pods_have_ipv6:
        yield "no endpoint has IPv6"
    if not carriers:
        yield f"no node may own pool {pool_name}"
    elif not candidates:
        yield f"Local, and no pod runs on a node of pool {pool_name}"
    if all(state.faults_of(worker) for worker in candidates):
        for worker in candidates:
            for fault in state.faults_of(worker):
                yield f"no node announces {address}; worker-{worker}: .*{fault.value}"
    for worker in carriers:
        if Fault.NO_PROXY in state.faults_of(worker):
            yield f"worker-{worker} announces .*, but its kube-proxy is not healthy"
        if worker not in candidates and other_holders(name, address, assigned):
            yield f"worker-{worker} announces {address} for another Service"


def of_roster(state: State, spec: Spec, candidates: list[int]) -> Iterator[str]:
    """A host that is off or cut off is a cause only if no admitted node could serve."""
    hosts = state.hosts
    if not hosts:
        return
    admitted = set(hosts.joined) - hosts.new
    if spec.is_local and not admitted & set(spec.pods):
        yield "the pods run only on nodes without a seat"
    if any(not state.faults_of(worker) for worker in admitted & set(candidates)):
        return
    if hosts.new & set(candidates):
        for worker in hosts.off:
            yield f"kubectl delete node .*worker-{worker}"
        if state.is_split():
            yield "open the gossip port"
            for worker in hosts.new:
                yield f"worker-{worker}: the node is down or cut off"


def of_pending(state: State, name: str, assigned: Addresses) -> Iterator[str]:
    spec = state.services[name]
    if not state.has_quorum():
        yield "has no quorum, so it assigns no address"
        yield from of_roster(state, spec, state.workers())
    named = state.pool_of(spec.address) if spec.address else spec.pool
    if spec.address and named is None:
        yield f"{spec.address} is in no pool"
    elif named and named not in state.pools:
        yield f"no pool with `services` is named `{named}`"
    elif named and not state.pools[named].is_open:
        yield f"pool {named} does not list namespace shop"
    elif spec.address:
        for holder in other_holders(name, spec.address, assigned):
            if not (spec.shares and state.services[holder].shares):
                yield f"{spec.address} is used by shop/{holder}"
    else:
        automatic = [key for key, it in state.pools.items() if it.is_open and it.auto_assign]
        pools = [named] if named else automatic
        shortages = [list(shortages_of(state, pool, spec, assigned)) for pool in pools]
        if not pools:
            yield "no pool with `services` assigns to namespace shop"
        elif all(shortages):
            for of_pool in shortages:
                yield from of_pool


def shortages_of(state: State, name: str, spec: Spec, assigned: Addresses) -> Iterator[str]:
    pool = state.pools[name]
    unused = set(pool.addresses()).difference(*assigned.values())
    for family in spec.families:
        free = {address for address in unused if (":" in address) == (family == "IPv6")}
        full = f"pool {name} has no free {family} address"
        if not free:
            yield f"{full}(?! that works)"
        elif not pool.is_on_segment:
            yield f"{full} that works: .* fits no node's subnets"
        elif free == {state.foreign}:
            yield f"{full} that works: {state.foreign} belongs to another host"


def other_holders(name: str, address: str, assigned: Addresses) -> list[str]:
    return [other for other, has in assigned.items() if other != name and address in has]
