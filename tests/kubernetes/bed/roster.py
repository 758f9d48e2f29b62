"""A cluster with `nodesFrom`, and its ConfigMap."""

import hashlib
import hmac
import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from . import api, nodes
from .processes import until

PATH = "/api/v1/namespaces/kube-system/configmaps/rendezvip-nodes"
AVAILABLE = nodes.WEB | {"partition": "available"}
LINUX = {"kubernetes.io/os": "linux"}


def declare(cluster: dict[str, Any], labels: dict[str, str] | None = None) -> None:
    selection = {"kubernetes": {"matchLabels": labels} if labels else {}}
    spec = cluster | {"placement": "rendezvous", "nodesFrom": selection}
    nodes.declare("cluster.yaml", "Cluster", "bed", spec)


def configure_with_directory() -> None:
    nodes.grant_access()
    nodes.configure(
        source={"directory": str(Path("case/vips").resolve())},
        kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve())},
    )


def read() -> Any:
    return json.loads(api.get(PATH)["data"]["roster.json"])


def write(roster: object) -> None:
    """Stores a roster with the seal of the first gossip key, as a node would."""
    text = json.dumps(roster)
    words = Path("case/gossip.key").read_text().split()
    _, key_id, secret = next(word for word in words if word.startswith("rvkey1:")).split(":")
    extracted = hmac.digest(b"rendezvip derived key", bytes.fromhex(secret), "sha256")
    purpose = f"roster sha256:{hashlib.sha256(text.encode()).hexdigest()}"
    tag = hmac.digest(extracted, purpose.encode() + b"\x01", "sha256")
    api.patch(PATH, data={"roster.json": text, "seals": f"{key_id}:{tag.hex()}"})


def names(workers: Iterable[int]) -> set[str]:
    return {f"worker-{worker}" for worker in workers}


def seats(document: Any = None) -> set[int]:
    """The workers with a seat, in the ConfigMap or in this roster."""
    return {int(name.removeprefix("worker-")) for name in (document or read())["seats"]}


def temporary_seats() -> set[int]:
    return seats({"seats": [name for name, seat in read()["seats"].items() if seat.get("temporary")]})


def has_quorum(worker: int) -> bool:
    view = nodes.status(worker)["view"]
    return bool(view and view["established"])


def await_seats(workers: Sequence[int], seconds: float = 90) -> float:
    """Waits until exactly these workers have seats, vote and are members."""

    def is_done() -> bool:
        roster = read()
        voters = roster["voters"]["current"] if roster["voters"] else []
        if not set(roster["seats"]) == set(voters) == names(workers):
            return False
        views = [nodes.status(worker)["view"] for worker in workers]
        return all(it and it["established"] and len(it["members"]) == len(workers) for it in views)

    return until(f"the workers {list(workers)} have the seats", is_done, seconds)


def ready(worker: int) -> str:
    """The reason and the message of a node's condition `Ready`."""
    condition = {it["type"]: it for it in nodes.status(worker)["conditions"]}["Ready"]
    return f"{condition['reason']}: {condition['message']}"


def await_ready(worker: int, words: str) -> str:
    until(f"worker-{worker} says `{words}`", lambda: words in ready(worker))
    sentence = ready(worker)
    print(f"    {sentence}")
    return sentence


def why_no_seat(worker: int, seen_by: int) -> str:
    return str(nodes.status(seen_by)["roster"]["withoutSeat"][f"worker-{worker}"])
