"""Changes of the chart's release, by each route that users have. The model asks no node."""

import json
import os
import time
from dataclasses import dataclass, replace
from enum import Enum
from pathlib import Path
from random import Random

from bed import api, kubelets, manual, release, services
from bed.processes import attempt, expect, sh, until

KUBECTL = "kubectl -n kube-system"
DAEMON_SET = "/apis/apps/v1/namespaces/kube-system/daemonsets/rendezvip"

# The last parts of the addresses. The Service FIXED requests the last address of the first range.
FIRST = range(100, 110)
RANGES = (FIRST, range(120, 130), range(102, 109), range(130, 132))
FIXED = "fixed"
REQUESTED = "10.99.0.109"

# Longer than a readiness probe takes to fail, and than a rollout takes to continue with a next pod.
SLOW_START_SECONDS = 40


class Flaw(Enum):
    """A mistake in the values."""

    NONE = "good values"
    IMAGE = "an image that does not exist"
    CONFIG = "an unknown field in the node configuration"
    KEY = "another gossip key"
    MANIFESTS = "an invalid address"


class Route(Enum):
    UPGRADE = "helm upgrade"
    NO_HOOKS = "helm upgrade --no-hooks"
    TEMPLATE = "helm template | kubectl apply"


@dataclass(frozen=True)
class Values:
    numbers: range = FIRST
    flaw: Flaw = Flaw.NONE
    # Another number restarts the pods.
    restart: int = 0

    def addresses(self) -> list[str]:
        return [f"10.99.0.{number}" for number in self.numbers]

    def can_start(self) -> bool:
        return self.flaw not in (Flaw.IMAGE, Flaw.CONFIG)

    def arguments(self) -> str:
        values = {
            "addresses": self.addresses() + ["10.99.0.300"] * (self.flaw == Flaw.MANIFESTS),
            "podAnnotations": {"restart": str(self.restart)},
            "image": "localhost/missing:1" if self.flaw == Flaw.IMAGE else "",
            "config": {"unknown": 1} if self.flaw == Flaw.CONFIG else {},
            "existingSecret": "other" if self.flaw == Flaw.KEY else "rendezvip",
        }
        Path("case/values.json").write_text(json.dumps(values))
        return f"rendezvip {os.environ['CHART']} -n kube-system -f case/values.json"

    def __str__(self) -> str:
        return f".{self.numbers[0]} to .{self.numbers[-1]}, {self.flaw.value}, restart {self.restart}"


class Release:
    """A release with the chart's defaults."""

    def __init__(self, size: int, seed: int) -> None:
        self.size = size
        self.random = Random(seed)
        self.values = Values()
        # The latest values with valid manifests that a pod has seen.
        self.running = self.values
        # The values of each revision that Helm has applied.
        self.history: dict[int, Values] = {}
        self.restarts = 0
        # The Services that the operator has renumbered, and whose clients lack the new address.
        self.renumbered: set[str] = set()

    def install(self) -> None:
        release.create_secret()
        release.create_secret("other")
        sh(f"helm install {self.values.arguments()} --wait")
        self.history[1] = self.values
        release.await_voters(range(1, self.size + 1))

    def change_at_random(self) -> None:
        if self.values.flaw == Flaw.NONE and self.stranded() and self.random.random() < 0.3:
            self.renumber()
            return
        kind = self.random.choices(["restart", "range", "flaw", "rollback"], [3, 4, 3, 2])[0]
        route = self.random.choice(list(Route))
        values = replace(self.values, flaw=Flaw.NONE)
        if kind == "restart":
            self.restart(route, is_slow=self.random.random() < 0.7)
        elif kind == "range":
            numbers = self.random.choice([it for it in RANGES if it != values.numbers])
            self.apply(replace(self.random.choice([values, self.values]), numbers=numbers), route)
        elif kind == "flaw":
            self.apply(replace(values, flaw=self.random.choice(list(Flaw)[1:])), route)
        else:
            self.roll_back(self.random.choice(list(self.history)))

    def stranded(self) -> set[str]:
        """The Services whose addresses are outside the running range."""
        addresses = self.running.addresses()
        return {name for name, [address] in services.all_addresses().items() if address not in addresses}

    def renumber(self) -> None:
        self.renumbered |= self.stranded() - {FIXED}
        manual.follow("kubernetes-pools.md", "Renumber all stranded Services")

    def restart(self, route: Route, is_slow: bool) -> None:
        self.restarts += 1
        if is_slow:
            print(f"Each pod needs {SLOW_START_SECONDS} s to start.")
        kubelets.delay_starts(SLOW_START_SECONDS * is_slow)
        self.apply(replace(self.values, flaw=Flaw.NONE, restart=self.restarts), route)
        kubelets.delay_starts(0)

    def apply(self, values: Values, route: Route) -> None:
        print(f"$ {route.value}: {values}")
        arguments = values.arguments()
        if route == Route.TEMPLATE:
            sh(f"set -o pipefail; helm template --no-hooks {arguments} | {KUBECTL} apply -f -")
            return self.await_rest(values)
        # A Job without its image would wait until its deadline.
        timeout = "20s" if values.flaw == Flaw.IMAGE else "2m"
        must_refuse = route == Route.UPGRADE and self.strands(values)
        done = attempt(f"{route.value} {arguments} --force-conflicts --timeout {timeout}")
        if done.returncode != 0:
            return self.check_refusal(values, route, done.stdout + done.stderr)
        expect("values that Helm accepts strand no more Services than they cure", not must_refuse)
        self.note_revision(values)
        return self.await_rest(values)

    def strands(self, values: Values) -> bool:
        """Whether more Services would be outside the range than now. Helm cannot tell after invalid manifests."""
        used = [address for [address] in services.all_addresses().values()]
        before = sum(address in self.values.addresses() for address in used)
        after = sum(address in values.addresses() for address in used)
        return self.values.flaw != Flaw.MANIFESTS and after < before

    def check_refusal(self, values: Values, route: Route, output: str) -> None:
        is_flaw_found = values.flaw == Flaw.IMAGE or "10.99.0.300" in output
        strands = "strands" in output and self.strands(values)
        is_right = route == Route.UPGRADE and (is_flaw_found or strands)
        expect("Helm refuses the values for a true reason", is_right, output)
        sh(f"{KUBECTL} delete jobs --all --cascade=foreground")

    def roll_back(self, revision: int) -> None:
        values = self.history[revision]
        print(f"$ helm rollback {revision}: {values}")
        sh(f"helm rollback rendezvip {revision} -n kube-system --force-conflicts")
        self.note_revision(values)
        self.await_rest(values)

    def note_revision(self, values: Values) -> None:
        latest = json.loads(sh("helm history rendezvip -n kube-system -o json"))[-1]
        self.history[latest["revision"]] = values

    def await_rest(self, values: Values) -> None:
        """Waits until the rollout has ended or is stuck, and the pods have the manifests."""
        self.values = values
        has_pod = self.size > 1 or values.can_start()
        if has_pod and values.flaw != Flaw.MANIFESTS:
            self.running = values
        if values.can_start() and (values.flaw != Flaw.KEY or self.size == 1):
            sh(f"{KUBECTL} rollout status daemonset rendezvip --timeout 6m")
        else:
            time.sleep(SLOW_START_SECONDS)
            status = api.get(DAEMON_SET)["status"]
            has_stopped = status["updatedNumberScheduled"] == 1 and status["numberReady"] == self.size - 1
            expect("the rollout stops at the first bad pod", has_stopped, status)
        until("each pod has the manifests", kubelets.have_manifests)
