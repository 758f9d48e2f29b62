"""Objects without their software: Nodes without hosts, and the traces of platforms."""

import contextlib
from collections.abc import Iterator

from . import api


def node(name: str, address: str, labels: dict[str, str] | None = None, is_ready: bool = True) -> None:
    api.apply(f"/api/v1/nodes/{name}", "Node", {"labels": labels or {}})
    status = {
        "addresses": [{"type": "InternalIP", "address": address}],
        "conditions": [{"type": "Ready", "status": "True" if is_ready else "Unknown"}],
    }
    api.patch(f"/api/v1/nodes/{name}/status", status=status)


@contextlib.contextmanager
def config_map(name: str, data: dict[str, str]) -> Iterator[None]:
    path = f"/api/v1/namespaces/kube-system/configmaps/{name}"
    api.apply(path, "ConfigMap", data=data)
    try:
        yield
    finally:
        api.delete(path)


@contextlib.contextmanager
def daemon_set(name: str, pods: int = 3, **container: object) -> Iterator[None]:
    path = f"/apis/apps/v1/namespaces/kube-system/daemonsets/{name}"
    labels = {"app": name}
    containers = [{"name": name, "image": "none", **container}]
    template = {"metadata": {"labels": labels}, "spec": {"containers": containers}}
    api.apply(path, "DaemonSet", spec={"selector": {"matchLabels": labels}, "template": template})
    api.patch(f"{path}/status", status={"desiredNumberScheduled": pods})
    try:
        yield
    finally:
        api.delete(path)


def cilium() -> contextlib.AbstractContextManager[None]:
    return config_map("cilium-config", {"kube-proxy-replacement": "true"})


def ipvs(is_strict: bool) -> contextlib.AbstractContextManager[None]:
    config = f"mode: ipvs\nipvs:\n  strictARP: {str(is_strict).lower()}\n"
    return config_map("kube-proxy", {"config.conf": config})
