"""While one pod can run, each client reaches the address that it knows, or there is an alarm with the true cause."""

import time
from collections import Counter
from collections.abc import Callable

from bed import alerts, cold_client, services
from bed.network import FAR
from bed.processes import expect
from bed.services import Service, wish
from kit import Failure, waiting
from kit.background import Background

from .helm_changes import FIXED, REQUESTED, Release
from .judge import LIMIT_SECONDS, UnexplainedError, current_revision, warnings

NAMES = ("web-1", "web-2", "web-3", FIXED)

# The longest silence without a cause.
SILENCE_SECONDS = 5


def create_services() -> None:
    for name in NAMES:
        annotations = wish([REQUESTED]) if name == FIXED else None
        Service(name, ["IPv4"]).create([FAR], annotations=annotations).served()


class Silences(Background):
    """The longest time for which each Service did not answer at the address that its client knows."""

    def __init__(self, known: dict[str, str]) -> None:
        super().__init__(0.2)
        self.known = known
        self.since: dict[str, float] = {}
        self.longest = dict.fromkeys(NAMES, 0.0)

    def step(self) -> None:
        for name in NAMES:
            since = self.since.setdefault(name, time.monotonic())
            if cold_client.is_reached(self.known[name]):
                del self.since[name]
            else:
                self.longest[name] = max(self.longest[name], time.monotonic() - since)


class Judge:
    def __init__(self, release: Release) -> None:
        self.release = release
        # The address that each Service's client calls. It changes only after the operator's command.
        self.known = {name: address for name, [address] in services.all_addresses().items()}
        # For each Service that has a cause to be down, the revision before that became true.
        self.onsets: dict[str, int] = {}
        self.tally: Counter[str] = Counter()

    def watch(self, change: Callable[[], None]) -> None:
        """Makes a change, and judges what a client sees during it and after it."""
        release = self.release
        # A Service with a true cause before or after the change is judged by its warning instead.
        excused = set(self.onsets)
        revision = current_revision()
        with Silences(self.known) as silences:
            change()
            if release.size == 1 and not release.values.can_start():
                self.tally["no pod can run"] += 1
                return
            what = "each client gets an answer, or an alert fires and a current warning has the true cause"
            waiting.until(lambda: self.is_explained(revision), what, LIMIT_SECONDS, 1, (UnexplainedError,))
        longest = max((it for name, it in silences.longest.items() if name not in excused | set(self.onsets)), default=0)
        print(f"    longest silence: {longest:.1f} s")
        # The only pod is away while it restarts.
        if release.size > 1:
            expect("no Service was dark without a cause", longest <= SILENCE_SECONDS, silences.longest)
        self.tally.update("explained" if name in self.onsets else "answers" for name in NAMES)

    def is_explained(self, before_change: int) -> bool:
        assigned = {name: address for name, [address] in services.all_addresses().items()}
        if len(assigned) != len(set(assigned.values())):
            raise Failure(f"two Services have one address: {assigned}")
        self.publish_new_addresses(assigned)
        dark = self.dark_services()
        self.check_alerts(dark)
        for name in set(NAMES) - self.release.renumbered:
            if assigned.get(name) != self.known[name]:
                raise Failure(f"the address of {name} has changed by itself: {self.known}, now {assigned}")
        onsets = {}
        for name in dark:
            cause = self.true_cause(name, assigned)
            onsets[name] = self.onsets.get(name, before_change)
            own = [it for it in warnings() if it.service == name and it.revision > onsets[name]]
            if not any(cause in event.message for event in own):
                raise UnexplainedError(f"no warning of {name} says `{cause}`: {own}")
        self.onsets = onsets
        return True

    def publish_new_addresses(self, assigned: dict[str, str]) -> None:
        """The operator tells the clients of renumbered Services, as an update of DNS does."""
        for name in self.release.renumbered & set(assigned):
            if assigned[name] not in self.release.running.addresses():
                raise UnexplainedError(f"the manual's command has left {name} at {assigned[name]}")
            self.known[name] = assigned[name]
            self.release.renumbered.remove(name)

    def dark_services(self) -> set[str]:
        """The Services whose clients get no answer, once the nodes follow the range."""
        dark = set(self.release.renumbered)
        for name in set(NAMES) - dark:
            address = self.known[name]
            answers = cold_client.is_reached(address)
            if answers != (address in self.release.running.addresses()):
                raise UnexplainedError(f"{name} {'still answers' if answers else 'does not answer'} at {address}")
            if not answers:
                dark.add(name)
        return dark

    def check_alerts(self, dark: set[str]) -> None:
        workers = range(1, self.release.size + 1)
        firing = alerts.firing(workers)
        stranded = dark - self.release.renumbered
        if (dark and not firing) or (stranded and alerts.NOT_SERVED not in firing):
            raise UnexplainedError(f"the clients of {sorted(dark)} are dark, but the alerts are {sorted(firing)}")
        # The alert for one Service must not hide that others are dark in silence.
        if (counted := alerts.unserved_services(workers)) < len(stranded):
            raise UnexplainedError(f"the clients of {sorted(dark)} are dark, but the alert counts {counted} Services")
        if not dark and firing & {alerts.NOT_SERVED, alerts.PENDING}:
            raise UnexplainedError(f"all clients get answers, but the alerts are {sorted(firing)}")

    def true_cause(self, name: str, assigned: dict[str, str]) -> str:
        """The words for the only reason why a Service may have no address of the range."""
        if name in assigned:
            return f"{assigned[name]} is in no pool"
        if set(self.release.running.addresses()) <= set(assigned.values()):
            return "has no free IPv4 address"
        raise UnexplainedError(f"{name} is pending, although the range has a free address")
