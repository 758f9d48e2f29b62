"""The workers as Kubernetes knows them: Node objects, and real kube-proxy."""

from . import api
from .network import WORKERS, both
from .processes import attempt, running, start, until

MODES = ("iptables", "nftables")
# IPVS runs only on request, because not every kernel has it.
ALL_MODES = (*MODES, "ipvs")
EXCLUDE_LABEL = "node.kubernetes.io/exclude-from-external-load-balancers"


def create(mode: str) -> None:
    for worker in WORKERS:
        register(worker)
        start_proxy(worker, mode)
    until(f"kube-proxy runs in {mode} mode", lambda: have_rules("10.96.0.1"))


def register(worker: int) -> None:
    name = f"worker-{worker}"
    labels = {"kubernetes.io/os": "linux", "kubernetes.io/hostname": name}
    addresses = [{"type": "InternalIP", "address": address} for address in both(10 + worker)]
    api.apply(f"/api/v1/nodes/{name}", "Node", {"labels": labels})
    api.patch(f"/api/v1/nodes/{name}/status", status={"addresses": addresses})
    # A controller would remove the taint `not-ready` of a new Node.
    api.patch(f"/api/v1/nodes/{name}", spec={"taints": None})


def start_proxy(worker: int, mode: str, has_strict_arp: bool = True) -> None:
    # Without --conntrack-max-per-core=0, kube-proxy writes limits that the whole machine shares.
    command = f"""kube-proxy --kubeconfig=admin.kubeconfig --hostname-override=worker-{worker}
        --proxy-mode={mode} --cluster-cidr=10.244.0.0/16,fd44::/48
        --conntrack-max-per-core=0 --oom-score-adj=0"""
    if mode == "ipvs" and has_strict_arp:
        command += " --ipvs-strict-arp"
    start(f"proxy-{worker}", command, f"worker-{worker}")


def current_mode() -> str:
    return next(it for it in ALL_MODES if f"--proxy-mode={it}" in str(running["proxy-1"].args))


def have_rules(address: str) -> bool:
    """Whether kube-proxy on each worker has rules for the address."""
    family = "ip6" if ":" in address else "ip"
    if current_mode() == "iptables":
        command = f"{family}tables-save -t nat"
    elif current_mode() == "ipvs":
        command = "ipvsadm --save --numeric"
    else:
        command = f"nft list table {family} kube-proxy"
    for worker in WORKERS:
        script = f"ip netns exec worker-{worker} timeout 60 {command} | grep -qwF {address}"
        if attempt(script).returncode != 0:
            return False
    return True


def exclude(worker: int, is_excluded: bool) -> None:
    labels = {EXCLUDE_LABEL: "" if is_excluded else None}
    api.patch(f"/api/v1/nodes/worker-{worker}", metadata={"labels": labels})


def cordon(worker: int, is_cordoned: bool) -> None:
    api.patch(f"/api/v1/nodes/worker-{worker}", spec={"unschedulable": is_cordoned})
