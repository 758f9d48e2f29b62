"""One segment of network namespaces. Each host 10.99.0.N also has fd99::N.

    10.99.0.1    the bed's own namespace: bridge, API server, git, a gateway that forwards nothing
    10.99.0.2    the client
    10.99.0.3    the bed's own namespace in a guest
    10.99.0.1N   worker-N, which routes to pod-N at 10.244.N.2

worker-4 has only a pod, and never fails. With a Service's endpoint there, the death of a host
measures the announcer and not a lost endpoint.
"""

import sys
from pathlib import Path

from kit import network

from . import cni
from .processes import sh, start

WORKERS = (1, 2, 3)
FAR = 4
# Further workers without a pod, for cases that add them.
SPARES = (5, 6)
CLIENT = ["10.99.0.2", "fd99::2"]
HOSTS = {"client": 2} | {f"worker-{worker}": 10 + worker for worker in (*WORKERS, FAR)}

# Limits the packets for VIPs between workers. A forwarding loop would stall the whole machine.
FUSE = """
table bridge fuse {
    chain vips {
        limit rate over 2000/second burst 3000 packets counter drop
    }
    chain segment {
        type filter hook forward priority 0
        iifname != client ip daddr 10.99.0.100-10.99.255.254 jump vips
        iifname != client ip6 daddr fd99::100-fd99::ffff jump vips
    }
}
"""


def both(number: int) -> list[str]:
    """An address of the segment in each family."""
    return [f"10.99.0.{number}", f"fd99::{number}"]


def create_segment() -> None:
    Path("fuse.nft").write_text(FUSE)
    sh("""
        # Daemons that run as another user create their sockets there.
        chmod 1777 /run
        if [ -e /etc/resolv.conf ]; then
            echo 'nameserver 127.0.0.1' >resolv.conf
            mount --bind resolv.conf /etc/resolv.conf
        fi
    """)
    network.add_bridge("segment", ["10.99.0.1/16", "fd99::1/64"], "mcast_snooping 0")
    network.sysctl(None, "ipv4/ip_forward", 0)


def create_hosts(plugin: str | None = None) -> None:
    """Creates the client, the workers and their pods. A CNI plugin may connect the pods."""
    sh("nft -f fuse.nft")
    for host, number in HOSTS.items():
        network.add_host(host)
        network.sysctl(host, "ipv6/conf/default/accept_dad", 0)
        network.plug(host, "segment", host, mac=f"02:99:00:00:00:{number:02}")
        network.configure(host, [f"10.99.0.{number}/16", f"fd99::{number}/64"], both(1))
    for worker in (*WORKERS, FAR):
        create_pod(worker, plugin)


def create_pod(worker: int, plugin: str | None = None) -> None:
    host = f"worker-{worker}"
    pod = f"pod-{worker}"
    ipv4 = f"10.244.{worker}."
    ipv6 = f"fd44:0:0:{worker}::"
    network.add_host(pod)
    network.sysctl(host, "ipv4/ip_forward", 1)
    network.sysctl(host, "ipv6/conf/all/forwarding", 1)
    if plugin:
        cni.add(plugin, host, pod, [f"{ipv4}0/24", f"{ipv6}/64"])
    else:
        network.ip(host, f"link add cni0 type veth peer name eth0 netns {pod}")
        network.configure(host, [f"{ipv4}1/24", f"{ipv6}1/64"], device="cni0")
        network.configure(pod, [f"{ipv4}2/24", f"{ipv6}2/64"], [f"{ipv4}1", f"{ipv6}1"])
    for other in {*WORKERS, FAR} - {worker}:
        sh(f"""
            ip -n {host} route add 10.244.{other}.0/24 via 10.99.0.1{other}
            ip -n {host} route add fd44:0:0:{other}::/64 via fd99::1{other}
        """)
    start(pod, f"{sys.executable} -I {Path(__file__).with_name('pod.py')} {worker}", pod)


def add_spare(worker: int) -> None:
    host = f"worker-{worker}"
    network.add_host(host)
    network.sysctl(host, "ipv6/conf/default/accept_dad", 0)
    network.sysctl(host, "ipv4/ip_forward", 1)
    network.plug(host, "segment", host, mac=f"02:99:00:00:00:1{worker}")
    network.configure(host, [f"10.99.0.1{worker}/16", f"fd99::1{worker}/64"], both(1))
    network.ip(host, f"route add 10.244.{FAR}.0/24 via 10.99.0.1{FAR}")


def remove_hosts() -> None:
    for worker in range(FAR + 1, 90):
        if Path(f"/run/netns/pod-{worker}").exists():
            sh(f"ip netns delete pod-{worker}")
        if Path(f"/run/netns/worker-{worker}").exists():
            sh(f"ip link delete worker-{worker}; ip netns delete worker-{worker}")
    for host in HOSTS:
        sh(f"ip link delete {host}")
    for name in [*HOSTS, *(f"pod-{worker}" for worker in (*WORKERS, FAR))]:
        sh(f"ip netns delete {name}")
    sh("nft delete table bridge fuse")


def is_fuse_intact() -> bool:
    return "counter packets 0 " in sh("nft list chain bridge fuse vips")


def unplug(worker: int) -> None:
    sh(f"ip link set worker-{worker} nomaster")


def plug(worker: int) -> None:
    sh(f"ip link set worker-{worker} master segment")


def cut_from_peers(worker: int) -> None:
    """Drops the gossip of rendezvip and MetalLB. The client and the API server stay reachable."""
    rule = "meta l4proto { tcp, udp } th dport { 7847, 7946 } drop"
    sh(f"""nft 'table bridge cut {{
        chain segment {{
            type filter hook forward priority 0
            iifname worker-{worker} {rule}
            oifname worker-{worker} {rule}
        }}
    }}'""")


def rejoin_peers() -> None:
    sh("nft add table bridge cut; nft delete table bridge cut")
