"""Compares what a client and `kubectl describe` see with the causes that the oracle knows."""

import re
import time
from collections import Counter
from typing import NamedTuple

from bed import api, client, services
from bed.network import WORKERS
from bed.processes import sh
from kit import Failure, waiting

from . import oracle
from .state import Fault, Spec, State

# An address may still answer for a moment after the change that stops it.
SETTLE_SECONDS = 2
# Nodes wait 10 s before they warn, and kube-proxy gets another 15 s to restart.
LIMIT_SECONDS = 60
# For this time after a fault has ended, a node may not have noticed that.
GRACE_SECONDS = 20


class Event(NamedTuple):
    # The revision of etcd, which orders events and changes without a clock.
    revision: int
    service: str
    message: str


def current_revision() -> int:
    return int(api.get(f"{services.SHOP}/events?limit=1")["metadata"]["resourceVersion"])


def warnings() -> list[Event]:
    items = api.get(f"{services.SHOP}/events?fieldSelector=type=Warning")["items"]
    return sorted(
        Event(int(it["metadata"]["resourceVersion"]), it["involvedObject"]["name"], it["message"])
        for it in items
    )


def answers(spec: Spec, address: str) -> bool:
    """Whether a current pod replies. Outdated rules may lead to a former one."""
    try:
        return client.ask(address, port=spec.port, wait=0.4).pod in spec.pods
    except (OSError, LookupError):
        return False


class Judge:
    def __init__(self, state: State) -> None:
        self.state = state
        self.before_change = current_revision()
        # For each Service and cause, the revision before it became true. Older events do not count.
        self.onsets: dict[tuple[str, str], int] = {}
        # The onsets at the end of the last check. A cause may end and return during a check, and its warning is then still current.
        self.settled_onsets = self.onsets
        self.fault_seen_at: dict[tuple[int, Fault], float] = {}
        self.judged: set[Event] = set()
        self.last_faults: set[tuple[int, Fault]] = set()
        # How often an address answered, or which kind of warning explained it.
        self.tally: Counter[str] = Counter()

    def check(self) -> None:
        """Waits until each Service with a ready endpoint answers or has a true, current warning."""
        time.sleep(SETTLE_SECONDS)
        what = "each Service answers, or has a current warning with the true cause"
        waiting.until(self.is_explained, what, LIMIT_SECONDS, 1, ignoring=(UnexplainedError,))
        self.settled_onsets = self.onsets
        self.before_change = current_revision()

    def is_explained(self) -> bool:
        sh("ip -n client neighbour flush all")
        events = warnings()
        self.refuse_false_blame(events)
        causes = self.update_causes()
        verdicts = []
        for (name, address), true in causes.items():
            spec = self.state.services[name]
            if not spec.pods:
                continue
            if address and answers(spec, address):
                verdicts.append("answers")
                continue
            own = [event for event in events if event.service == name]
            named = [cause for cause in true if any(self.names(event, cause) for event in own)]
            if not named:
                since = {cause: self.onsets[name, cause] for cause in true}
                lines = [f"{name} at {address}", f"true causes: {since}", *own, self.state]
                raise UnexplainedError("\n".join(map(str, lines)))
            verdicts.append(re.sub(r"\(?(10\.9|fd9|worker-|shop/|pool-)[^ ;*]*", "X", named[0]))
        self.tally.update(verdicts)
        return True

    def update_causes(self) -> dict[tuple[str, str | None], list[str]]:
        """The true causes for each Service and address. A pending Service has the address None."""
        assigned = services.all_addresses()
        self.refuse_duplicates(assigned)
        causes: dict[tuple[str, str | None], list[str]] = {}
        for name in self.state.services:
            if name not in assigned:
                causes[name, None] = list(oracle.of_pending(self.state, name, assigned))
            for address in assigned.get(name, []):
                causes[name, address] = list(oracle.of_address(self.state, name, address, assigned))
        keys = [(name, cause) for (name, _), true in causes.items() for cause in true]
        self.onsets = {key: self.settled_onsets.get(key, self.before_change) for key in keys}
        return causes

    def refuse_duplicates(self, assigned: oracle.Addresses) -> None:
        """An edit that ends the sharing leaves a duplicate until a node allocates."""
        for name, addresses in assigned.items():
            if self.state.services[name].shares or not self.state.has_quorum():
                continue
            if any(oracle.other_holders(name, address, assigned) for address in addresses):
                raise UnexplainedError(f"{name} shares an address: {assigned}")

    def names(self, event: Event, cause: str) -> bool:
        is_current = event.revision > self.onsets[event.service, cause]
        return is_current and re.search(cause, event.message) is not None

    def refuse_false_blame(self, events: list[Event]) -> None:
        """Otherwise, nodes that list every possible fault would pass."""
        now = time.monotonic()
        new = set(events) - self.judged
        self.judged |= new
        # A change can take long, and a fault may have lasted until its end.
        self.fault_seen_at |= dict.fromkeys(self.last_faults, now)
        self.last_faults.clear()
        for worker in WORKERS:
            for fault in Fault:
                is_cut_off = fault == Fault.STOPPED and self.state.may_seem_down(worker)
                if fault in self.state.faults_of(worker) or is_cut_off:
                    self.fault_seen_at[worker, fault] = now
                    self.last_faults.add((worker, fault))
                seen_at = self.fault_seen_at.get((worker, fault))
                if seen_at is not None and now < seen_at + GRACE_SECONDS:
                    continue
                for event in new:
                    if re.search(f"worker-{worker}.*{fault.value}", event.message):
                        raise Failure(f"a warning names a false cause: {event}\n{self.state}")


class UnexplainedError(Failure):
    """A Service is down, and no current warning names a true cause."""
