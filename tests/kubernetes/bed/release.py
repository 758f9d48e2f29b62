"""The chart's release with plain values, on real kubelets."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from . import kubelets
from .nodes import CHART
from .processes import sh, until

ADDRESSES = [f"10.99.0.{number}" for number in range(100, 105)]


def create_secret(name: str = "rendezvip") -> None:
    create = f"kubectl -n kube-system create secret generic {name}"
    sh(f"rendezvip keygen | {create} --from-file gossip.key=/dev/stdin")


def names(workers: Sequence[int]) -> list[str]:
    return [f"worker-{worker}" for worker in workers]


def declarations(workers: Sequence[int]) -> list[dict[str, str]]:
    return [{"name": f"worker-{it}", "address": f"10.99.0.1{it}"} for it in workers]


def arguments(declared: Sequence[int], **more: object) -> str:
    """Writes the values, and returns the arguments for Helm."""
    values = {
        "declaredNodes": declarations(declared),
        "pools": [{"name": "web", "addresses": ADDRESSES}],
    }
    Path("case/values.json").write_text(json.dumps(values | more))
    return f"rendezvip {CHART} -n kube-system -f case/values.json"


def upgrade(declared: Sequence[int], options: str = "--wait", **more: object) -> None:
    print(f"$ helm upgrade, with the workers {declared}")
    sh(f"helm upgrade --install {arguments(declared, **more)} {options}")


def get(worker: int, path: str) -> str:
    return sh(f"ip netns exec worker-{worker} curl -sS 'http://127.0.0.1:9747{path}'")


def status(worker: int) -> Any:
    text = get(worker, "/status")
    return json.loads(text) if text.startswith("{") else {}


def ready_message(worker: int) -> str:
    return str(status(worker)["conditions"][0]["message"])


def await_voters(workers: Sequence[int]) -> None:
    def is_done() -> bool:
        view = status(workers[0])["view"] or {}
        members = [member.split("@")[0] for member in view["members"]]
        return bool(view["established"]) and view["voters"] == members == names(workers)

    until(f"the workers {workers} are the voters", is_done, 180)


def await_idle(workers: Sequence[int]) -> None:
    def are_idle() -> bool:
        return all(get(worker, "/readyz?idle=only") == "idle\n" for worker in workers)

    until(f"the workers {workers} are idle", are_idle)


def wipe(workers: Sequence[int]) -> None:
    """Gives the workers empty state directories and new pods, as on reinstalled machines."""
    for worker in workers:
        # The running pod keeps the directory that it has mounted.
        sh(f'cd case/kubelet-{worker}/lib; mv rendezvip "$(mktemp -d -p .)"')
    pods = [pod for worker in workers for pod in kubelets.pods(worker)]
    sh(f"kubectl -n kube-system delete pod {' '.join(pods)}")
    until("the new pods run", lambda: all(status(worker)["cluster"] for worker in workers))
