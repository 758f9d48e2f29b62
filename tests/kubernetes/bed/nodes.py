"""rendezvip on the workers' hosts, with a git repository and the permissions of the chart."""

import contextlib
import json
import re
from pathlib import Path
from typing import Any

from kit import Failure

from . import api, network
from .network import WORKERS
from .processes import TOP, attempt, family, kill, running, sh, start, until

CHART = TOP / "packaging/helm/rendezvip"
ACCOUNT = "/api/v1/namespaces/kube-system/serviceaccounts/rendezvip"
RANGES = ["10.99.0.100-10.99.0.119", "fd99::100-fd99::119"]
WEB = {"addresses": RANGES, "services": {}}

# For cases that measure no time: a stall of the machine must not move a VIP.
PATIENT = {"failover": {"heartbeat": "500ms"}}


def create(pools: dict[str, Any], cluster: dict[str, Any] | None = None) -> None:
    """Commits a cluster with these pools to the clone `case/vips`, and starts its nodes."""
    declare_cluster(pools, cluster or {})
    create_repository()
    push()
    grant_access()
    configure(kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve())})
    start_all()


def create_repository() -> None:
    sh("""
        git init --bare -b main case/vips.git
        git init -b main case/vips
        git -C case/vips remote add origin "$PWD/case/vips.git"
    """)


def grant_access() -> None:
    sh(f"helm upgrade --install rendezvip {CHART} -n kube-system --set daemonSet=false")
    renew_token()


def renew_token() -> None:
    token = api.request("POST", f"{ACCOUNT}/token", {"spec": {"expirationSeconds": 36000}})
    api.write_kubeconfig("case/kubeconfig", token["status"]["token"], "kube-system")


def configure(**fields: object) -> None:
    """Writes the key, and the node configurations with these further fields."""
    here = Path("case").resolve()
    sh("umask 077; rendezvip keygen >case/gossip.key")
    for worker in WORKERS:
        config = {
            "apiVersion": "rendezvip/v1",
            "kind": "Agent",
            "node": f"worker-{worker}",
            "source": {"git": {"url": f"{here}/vips.git"}},
            "gossip": {"keyFile": f"{here}/gossip.key"},
            "stateDir": f"{here}/state-{worker}",
            # The path of a socket has at most 108 bytes.
            "control": f"/run/rendezvip-{worker}.sock",
        }
        (here / f"node-{worker}.yaml").write_text(json.dumps(config | fields))


def start_all(wrapper: str = "") -> None:
    for worker in WORKERS:
        start_daemon(worker, wrapper)
    until("the nodes have a quorum", are_all_members)


def start_daemon(worker: int, wrapper: str = "") -> None:
    command = f"{wrapper} rendezvip run --config case/node-{worker}.yaml"
    start(f"rendezvip-{worker}", command, f"worker-{worker}")


def declare(
    file: str, kind: str, name: str, spec: dict[str, Any], labels: dict[str, str] | None = None
) -> None:
    path = Path("case/vips") / file
    path.parent.mkdir(parents=True, exist_ok=True)
    metadata = {"name": name, "labels": labels} if labels else {"name": name}
    head = {"apiVersion": "rendezvip/v1", "kind": kind, "metadata": metadata}
    path.write_text(json.dumps(head | {"spec": spec}, indent=2))


def declare_cluster(pools: dict[str, Any], cluster: dict[str, Any]) -> None:
    declare("cluster.yaml", "Cluster", "bed", cluster)
    for worker in WORKERS:
        name = f"worker-{worker}"
        declare(f"nodes/{name}.yaml", "Node", name, {"address": f"10.99.0.1{worker}"})
    for name, spec in pools.items():
        declare_pool(name, spec)


def declare_pool(name: str, spec: dict[str, Any]) -> None:
    declare(f"pools/{name}.yaml", "VipPool", name, spec)


def push(paths: str = ".") -> None:
    sh(f"cd case/vips; git add {paths}; git commit -m Change; git push origin HEAD:main")


def on(worker: int, command: str) -> str:
    """The command line that runs a command of rendezvip on a worker."""
    return f"ip netns exec worker-{worker} rendezvip {command} --config case/node-{worker}.yaml"


def status(worker: int = 1) -> Any:
    done = attempt(on(worker, "status --format json"))
    if not done.stdout:
        raise Failure(done.stderr)
    return json.loads(done.stdout)


def notes(worker: int, seen_by: int = 1) -> dict[str, str]:
    """The messages of a node's notes, by reason."""
    member = {it["node"]: it for it in status(seen_by)["members"]}[f"worker-{worker}"]
    found = [member.get("note"), *member.get("moreNotes", [])]
    return {note["reason"]: note["message"] for note in found if note}


def ready(worker: int = 1) -> dict[str, str]:
    """A node's condition `Ready`."""
    return {it["type"]: it for it in status(worker)["conditions"]}["Ready"]


def are_all_members() -> bool:
    views = [status(worker).get("view") for worker in WORKERS]
    return all(view and view["established"] and len(view["members"]) == 3 for view in views)


def status_file(name: str) -> str:
    return sh(f"git -C case/vips.git show rendezvip/status:status/{name}")


def status_commit() -> str:
    return sh("git -C case/vips.git rev-parse rendezvip/status").strip()


def metric(worker: int, name: str) -> float:
    text = sh(f"ip netns exec worker-{worker} curl -sS http://127.0.0.1:9747/metrics")
    return float(re.findall(rf"^rendezvip_{name}\S* (\S+)$", text, re.MULTILINE)[0])


def memory_mib(worker: int) -> int:
    """The resident memory of a daemon and its children. Shared pages count for each of them."""
    pages = 0
    for pid in family(running[f"rendezvip-{worker}"].pid):
        with contextlib.suppress(OSError):
            pages += int(Path(f"/proc/{pid}/statm").read_text().split()[1])
    return pages // 256


def kill_host(worker: int) -> None:
    """The port goes dead first, so that no goodbye leaves."""
    network.unplug(worker)
    kill(f"rendezvip-{worker}")
