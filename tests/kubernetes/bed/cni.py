"""Pod networks from the CNI project's plugins, which the bed calls as a container runtime does."""

import json
import os
from pathlib import Path

from kit import network

PLUGINS: dict[str, dict[str, object]] = {
    "bridge": {"isGateway": True, "hairpinMode": True},
    "ptp": {},
}


def add(plugin: str, host: str, pod: str, subnets: list[str]) -> None:
    """Connects a pod to its host. The host gets address 1 of each subnet, and the pod address 2."""
    if plugin == "bridge":
        # kube-proxy needs to see the packets between the pods of a bridge.
        network.sysctl(host, "bridge/bridge-nf-call-iptables", 1)
        network.sysctl(host, "bridge/bridge-nf-call-ip6tables", 1)
    config = {
        "cniVersion": "1.0.0",
        "name": "pods",
        "type": plugin,
        "ipMasq": True,
        "ipam": {
            "type": "host-local",
            "ranges": [[{"subnet": subnet}] for subnet in subnets],
            "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}],
            "dataDir": str(Path("case/cni", host).resolve()),
        },
    }
    command = f"""env CNI_COMMAND=ADD CNI_CONTAINERID={pod} CNI_NETNS=/run/netns/{pod}
        CNI_IFNAME=eth0 {os.environ["CNI_PATH"]}/{plugin}"""
    network.run(host, command, json.dumps(config | PLUGINS[plugin]))
