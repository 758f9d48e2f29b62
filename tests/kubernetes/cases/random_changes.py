"""Random changes to Services, pools and Nodes, from `--seed`, `--changes` and `--nodes`.

After each, every Service with a ready endpoint answers, or has a warning that names a true cause
and is newer than that cause.
"""

import os
import time

from bed import api, network, nodes, services
from bed.processes import expect, sh
from kit import Failure
from model.changes import RANGES, Changes, pool_spec
from model.judge import Judge, answers
from model.roster_changes import RosterChanges
from model.state import Fault, Pool, State


def run() -> None:
    seed = int(os.environ["SEED"])
    print(f"seed {seed}")
    state = State({name: Pool(first) for name, (first, _) in RANGES.items()})
    changes = start_cluster(state, seed, int(os.environ["NODES"]))
    judge = Judge(state)
    for _ in range(2):
        print(changes.create_service())
    judge.check()
    while not (served := find_served(state)):
        print(changes.delete_service())
        print(changes.create_service())
        judge.check()
    expect_judge_to_fail(judge, *served)
    print(changes.fill_pool())
    judge.check()
    began = time.monotonic()
    for number in range(1, int(os.environ["CHANGES"]) + 1):
        print(f"{number}, at {time.monotonic() - began:.0f} s: {changes.make_one()}")
        judge.check()
        refuse_loops()
    for verdict, count in judge.tally.most_common():
        print(f"{count:6}  {verdict}")
    expect("Services both answered and failed", "answers" in judge.tally and len(judge.tally) > 1)
    expect("a Service waited for a full pool", any("has no free" in it for it in judge.tally))


def find_served(state: State) -> tuple[str, str] | None:
    """A Service that answers, with its address. A random one may rightly have a warning instead."""
    for name, addresses in services.all_addresses().items():
        for address in addresses:
            if answers(state.services[name], address):
                return name, address
    return None


def expect_judge_to_fail(judge: Judge, name: str, address: str) -> None:
    """Plants a silent outage and a false warning. A judge that misses them proves nothing."""
    sh(f"ip -n client route add blackhole {address}")
    expect_failure("an outage without a warning", f"{name} at {address}", judge)
    sh(f"ip -n client route delete blackhole {address}")

    event = f"{services.SHOP}/events/planted"
    subject = {"kind": "Service", "namespace": "shop", "name": name}
    blame = f"worker-1: {Fault.NO_PROXY.value}"
    api.apply(event, "Event", type="Warning", involvedObject=subject, message=blame)
    expect_failure("a warning with a false cause", "names a false cause", judge)
    api.delete(event)


def expect_failure(what: str, words: str, judge: Judge) -> None:
    try:
        judge.is_explained()
    except Failure as failure:
        expect(f"the judge notices {what}", words in str(failure))
    else:
        raise Failure(f"the judge misses {what}")


def refuse_loops() -> None:
    """Saves the workers' rules at the change after which packets have looped."""
    if network.is_fuse_intact():
        return
    for worker in network.WORKERS:
        sh(f"ip netns exec worker-{worker} timeout 60 nft list ruleset >case/rules-{worker}.nft")
    raise Failure("packets looped between the workers; see rules-N.nft")


def start_cluster(state: State, seed: int, seats: int) -> Changes:
    if seats:
        changes = RosterChanges(state, seed, seats)
        changes.start_cluster()
        return changes
    pools = {name: pool_spec(pool) for name, pool in state.pools.items()}
    nodes.create(pools, nodes.PATIENT | {"allowEmpty": True})
    return Changes(state, seed)
