"""While one pod can run, every Service answers, or has an event with the true cause."""

import time
from collections import Counter
from collections.abc import Callable

from bed import cold_client, services
from bed.network import FAR
from bed.processes import expect
from bed.services import Service, wish
from kit import Failure, waiting
from kit.background import Background

from .helm_changes import FIRST, REQUESTED, Release
from .judge import LIMIT_SECONDS, UnexplainedError, current_revision, warnings

FIXED = "fixed"
NAMES = ("web-1", "web-2", "web-3", FIXED)

# The longest silence without a cause. A new address waits for the allocator and for kube-proxy.
SILENCE_SECONDS = 5
RENUMBERING_SECONDS = 20


def create_services() -> None:
    for name in NAMES:
        annotations = wish([REQUESTED]) if name == FIXED else None
        Service(name, ["IPv4"]).create([FAR], annotations=annotations).served()


class Silences(Background):
    """The longest time for which each Service did not answer at the address in its status."""

    def __init__(self) -> None:
        super().__init__(0.2)
        self.since: dict[str, float] = {}
        self.longest = dict.fromkeys(NAMES, 0.0)

    def step(self) -> None:
        assigned = services.all_addresses()
        for name in NAMES:
            since = self.since.setdefault(name, time.monotonic())
            if name in assigned and cold_client.is_reached(assigned[name][0]):
                del self.since[name]
            else:
                self.longest[name] = max(self.longest[name], time.monotonic() - since)


class Judge:
    def __init__(self, release: Release) -> None:
        self.release = release
        self.first_addresses = services.all_addresses()
        # For each Service that has a cause to be down, the revision before that became true.
        self.onsets: dict[str, int] = {}
        self.tally: Counter[str] = Counter()

    def watch(self, change: Callable[[], None]) -> None:
        """Makes a change, and judges what a client sees during it and after it."""
        release = self.release
        numbers = release.running.numbers
        # A Service with a true cause before or after the change is judged by its warning instead.
        excused = set(self.onsets)
        revision = current_revision()
        with Silences() as silences:
            change()
            if release.size == 1 and not release.values.can_start():
                self.tally["no pod can run"] += 1
                return
            what = "each Service answers, or has a current warning with the true cause"
            waiting.until(lambda: self.is_explained(revision), what, LIMIT_SECONDS, 1, (UnexplainedError,))
        longest = max((it for name, it in silences.longest.items() if name not in excused | set(self.onsets)), default=0)
        print(f"    longest silence: {longest:.1f} s")
        # The only pod is away while it restarts.
        if release.size > 1:
            limit = SILENCE_SECONDS if release.running.numbers == numbers else RENUMBERING_SECONDS
            expect("no Service was dark without a cause", longest <= limit, silences.longest)
        self.tally.update("explained" if name in self.onsets else "answers" for name in NAMES)

    def is_explained(self, before_change: int) -> bool:
        assigned = services.all_addresses()
        used = [address for addresses in assigned.values() for address in addresses]
        if len(used) != len(set(used)):
            raise Failure(f"two Services have one address: {assigned}")
        if self.release.running.numbers == FIRST and assigned != self.first_addresses:
            raise UnexplainedError(f"the first range is back, but not the first addresses: {assigned}")
        onsets = {}
        for name in NAMES:
            address = assigned.get(name, [None])[0]
            if address in self.release.running.addresses():
                if not cold_client.is_reached(address):
                    raise UnexplainedError(f"{name} does not answer at {address}")
                continue
            cause = self.true_cause(name, address, used)
            onsets[name] = self.onsets.get(name, before_change)
            own = [it for it in warnings() if it.service == name and it.revision > onsets[name]]
            if not any(cause in event.message for event in own):
                raise UnexplainedError(f"no warning of {name} says `{cause}`: {own}")
        self.onsets = onsets
        return True

    def true_cause(self, name: str, address: str | None, used: list[str]) -> str:
        """The words for the only reason why a Service may have no address of the range."""
        addresses = self.release.running.addresses()
        if name == FIXED and address is None and REQUESTED not in addresses:
            return f"{REQUESTED} is in no pool"
        if name != FIXED and set(addresses) <= set(used):
            return "has no free IPv4 address"
        raise UnexplainedError(f"{name} has {address}, and the range is {addresses}")
