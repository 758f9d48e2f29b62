"""Real kubelets, with the controllers and the scheduler that a DaemonSet needs."""

import os
from collections.abc import Sequence
from pathlib import Path

from . import api
from .network import WORKERS
from .processes import sh, start, until

FLAGS = "--kubeconfig=admin.kubeconfig --leader-elect=false --secure-port=0"
CONTROLLERS = "daemonset,job,garbagecollector,root-ca-cert-publisher,serviceaccount-token"


def start_controllers() -> None:
    start("controllers", f"""kube-controller-manager {FLAGS}
        --controllers={CONTROLLERS}
        --root-ca-file=ca.crt --service-account-private-key-file=accounts.key
        --flex-volume-plugin-dir=/run/volumes""")


def create(has_image: bool = True, workers: Sequence[int] = WORKERS) -> None:
    """Starts the kubelets. With `has_image`, they need not pull the release's image."""
    sh("""
        cd case
        umoci init --layout sandbox
        umoci new --image sandbox:1
        umoci insert --image sandbox:1 "$(realpath "$(command -v busybox)")" /sleep
        umoci config --image sandbox:1 --config.cmd /sleep --config.cmd 86400
        skopeo copy oci:sandbox:1 oci-archive:sandbox.tar:localhost/sandbox:1
    """)
    start_controllers()
    start("scheduler", f"kube-scheduler {FLAGS}")
    add(workers, has_image)


def create_first(count: int) -> None:
    """Starts the kubelets of the first workers, and deletes the other Nodes."""
    for worker in WORKERS[count:]:
        api.delete(f"/api/v1/nodes/worker-{worker}")
    create(workers=WORKERS[:count])


def add(workers: Sequence[int], has_image: bool = True) -> None:
    images = str(Path("case/sandbox.tar").resolve())
    if has_image:
        images += f" {os.environ['IMAGE_FILE']}"
    if has_image and os.environ["EARLIER"]:
        images += f" {os.environ['EARLIER']}/image.tar"
    script = Path(__file__).with_name("kubelet")
    for worker in workers:
        start(f"kubelet-{worker}", f"{script} {worker} {images}", f"worker-{worker}")
    until("the kubelets are ready", are_ready, 300)


def are_ready() -> bool:
    for node in api.get("/api/v1/nodes")["items"]:
        conditions = {it["type"]: it["status"] for it in node["status"]["conditions"]}
        if conditions["Ready"] != "True":
            return False
    return True


def delay_starts(seconds: int) -> None:
    """Delays the start of each further daemon, as a slow pull of its image does."""
    Path("case/start-delay").write_text(str(seconds))


def have_manifests() -> bool:
    """Whether the kubelets have delivered the release's manifests to all pods."""
    wanted = api.get("/api/v1/namespaces/kube-system/configmaps/rendezvip")["data"]["manifests.yaml"]
    files = Path("case").glob("kubelet-*/lib/kubelet/pods/*/volumes/*/manifests/manifests.yaml")
    return {file.read_text() for file in files} == {wanted}


def pods(worker: int | None = None) -> set[str]:
    """The names of the DaemonSet's pods, on one worker or on all."""
    query = "labelSelector=app.kubernetes.io/name=rendezvip"
    if worker:
        query += f"&fieldSelector=spec.nodeName=worker-{worker}"
    found = api.get(f"/api/v1/namespaces/kube-system/pods?{query}")["items"]
    return {pod["metadata"]["name"] for pod in found}


def rendezvip(worker: int, arguments: str) -> str:
    """Runs a command in a worker's pod."""
    return sh(f"kubectl -n kube-system exec {pods(worker).pop()} -- rendezvip {arguments}")


def logs() -> str:
    """The output of all containers."""
    return "".join(file.read_text() for file in Path("case").glob("kubelet-*/log/pods/*/*/*.log"))
