"""Workers that come and go. Worker N, up to 89, has 10.99.0.(10 + N), unless a case changes it."""

import json
from collections.abc import Iterable
from pathlib import Path

from kit import network as namespaces

from . import api, network, nodes, workers
from .network import FAR
from .processes import kill, running, sh, until


def create(worker: int, labels: dict[str, str] | None = None, **fields: object) -> None:
    """Creates a host with kube-proxy, its Node, and its node configuration with these fields."""
    host = f"worker-{worker}"
    number = 10 + worker
    namespaces.add_host(host)
    namespaces.sysctl(host, "ipv6/conf/default/accept_dad", 0)
    namespaces.plug(host, "segment", host, mac=f"02:99:00:00:00:{number}")
    namespaces.configure(host, [f"10.99.0.{number}/16", f"fd99::{number}/64"], network.both(1))
    network.create_pod(worker)
    register(worker)
    for key, value in (labels or {}).items():
        label(worker, key, value)
    own = {
        "node": host,
        "stateDir": str(Path(f"case/state-{worker}").resolve()),
        "control": f"/run/rendezvip-{worker}.sock",
    }
    # The pods of kubelets get their configuration from the chart.
    if Path("case/node-1.yaml").exists():
        config = json.loads(Path("case/node-1.yaml").read_text())
        Path(f"case/node-{worker}.yaml").write_text(json.dumps(config | own | fields))


def add(*new: int) -> None:
    """Creates machines, and starts their daemons."""
    for worker in new:
        create(worker)
        nodes.start_daemon(worker)


def register(worker: int) -> None:
    workers.register(worker)
    restart_proxy(worker)


def restart_proxy(worker: int) -> None:
    """kube-proxy exits when its Node is deleted or gets another address."""
    mode = workers.current_mode()
    if f"proxy-{worker}" in running:
        kill(f"proxy-{worker}")
    workers.start_proxy(worker, mode)
    health = f"ip netns exec worker-{worker} curl -fsS http://127.0.0.1:10256/healthz"
    until(f"kube-proxy runs on worker-{worker}", lambda: sh(health))


def destroy(*lost: int) -> None:
    """Switches machines off at one moment. Their Nodes stay."""
    sh("; ".join(f"ip link set worker-{worker} nomaster" for worker in lost))
    for worker in lost:
        kill(f"rendezvip-{worker}")
        running[f"proxy-{worker}"].kill()


def set_ready(worker: int, is_ready: bool) -> None:
    """Writes the condition Ready, as the kubelet and the node controller do."""
    condition = {"type": "Ready", "status": "True" if is_ready else "Unknown"}
    body = {"status": {"conditions": [condition]}}
    api.request("PATCH", f"/api/v1/nodes/worker-{worker}/status", body, "strategic-merge-patch+json")


def power_off(worker: int) -> None:
    nodes.kill_host(worker)
    # The saved offers do not count after a reboot.
    sh(f"rm -f case/state-{worker}/offers")
    set_ready(worker, False)


def power_on(worker: int) -> None:
    network.plug(worker)
    set_ready(worker, True)
    # A host that was off has no connection that waits for a retransmission.
    sh(f"ip -n worker-{worker} neighbour flush all")
    restart_proxy(worker)
    nodes.start_daemon(worker)


def close_port(worker: int, is_closed: bool) -> None:
    """Sets a firewall on the host that drops the gossip in both directions."""
    nft = f"ip netns exec worker-{worker} nft"
    sh(f"{nft} 'add table inet wall; delete table inet wall'")
    for hook in ("input", "output") if is_closed else ():
        chain = f"chain {hook} {{ type filter hook {hook} priority 0; udp dport 7847 drop; }}"
        sh(f"{nft} 'table inet wall {{ {chain}; }}'")


def reconfigure(worker: int, **fields: object) -> None:
    path = Path(f"case/node-{worker}.yaml")
    path.write_text(json.dumps(json.loads(path.read_text()) | fields))


def delete_nodes(*lost: int) -> None:
    for worker in lost:
        api.delete(f"/api/v1/nodes/worker-{worker}")


def label(worker: int, key: str, value: str | None) -> None:
    api.patch(f"/api/v1/nodes/worker-{worker}", metadata={"labels": {key: value}})


def renumber(worker: int, address: str) -> None:
    """Gives a host another IPv4 address, as DHCP and the kubelet do at a boot."""
    ip = f"ip -4 -n worker-{worker}"
    sh(f"""
        {ip} address flush dev eth0
        {ip} address add {address}/16 dev eth0
        {ip} route add default via 10.99.0.1
        {ip} route add 10.244.{FAR}.0/24 via 10.99.0.1{FAR}
    """)
    addresses = [{"type": "InternalIP", "address": it} for it in (address, f"fd99::{10 + worker}")]
    api.patch(f"/api/v1/nodes/worker-{worker}/status", status={"addresses": addresses})


def cut_off(group: Iterable[int]) -> None:
    """Drops the gossip between these workers and all others, until `network.rejoin_peers`."""
    ports = "{ " + ", ".join(f'"worker-{worker}"' for worker in group) + " }"
    sh(f"""nft 'table bridge cut {{
        chain segment {{
            type filter hook forward priority 0
            iifname {ports} oifname != {ports} udp dport 7847 drop
            oifname {ports} iifname != {ports} udp dport 7847 drop
        }}
    }}'""")
