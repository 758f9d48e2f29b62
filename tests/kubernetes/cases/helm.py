"""Installs the chart on real kubelets as docs/kubernetes.md says, restarts it and uninstalls it."""

import time

from bed import client, kubelets, manual
from bed.network import FAR, WORKERS
from bed.processes import expect, sh, until
from bed.services import Service, wish
from kit.connections import Connections

KUBECTL = "kubectl -n kube-system"


def run() -> None:
    kubelets.create()
    sh("kubectl -n shop delete deployment --all")
    sh("kubectl -n shop create deployment web --image none")
    commands = manual.follow("kubernetes.md", "Install with Helm")
    expect("the manual needs at most five commands", len(commands) <= 5)
    web = Service("web", ["IPv4"])
    web.pod_ports = [{"name": "", "port": 80}]
    web.set_pods([FAR])
    addresses = web.allocated()
    until("the Service answers", lambda: client.ask(addresses[0]))
    addresses += Service("single", ["IPv4"]).create([2], "Local").served()
    manual.follow("kubernetes.md", "See the state")

    pods = kubelets.pods()
    sh("sed -i s/10.99.0.119/10.99.0.150/ case/vips/pools/web.yaml")
    manual.follow("kubernetes.md", "Change the manifests")
    Service("added", ["IPv4"]).create([FAR], annotations=wish(["10.99.0.150"])).served()
    expect("new manifests restart no pod", kubelets.pods() == pods)

    with Connections("client", addresses) as connections, client.Gap(addresses, 0.05) as gap:
        sh(f"{KUBECTL} rollout restart daemonset rendezvip")
        sh(f"{KUBECTL} rollout status daemonset rendezvip --timeout 5m")
        time.sleep(5)
    expect("all pods were replaced", not pods & kubelets.pods())
    print(f"The longest gap for new connections was {gap.longest_ms} ms.")
    expect("the restart breaks no connection", not connections.lost, connections.lost)
    expect("no pod complains about its container", "RV03" not in kubelets.logs())
    uninstall(addresses)


def uninstall(addresses: list[str]) -> None:
    """Open connections make the stopping daemons leave their fences behind."""
    with Connections("client", addresses):
        time.sleep(3)
        manual.follow("kubernetes.md", "Uninstall")
    for worker in WORKERS:
        host = f"ip netns exec worker-{worker}"
        left = sh(f"{host} nft list tables; {host} ip address; {host} ip route show table all")
        is_clean = not any(word in left for word in ("rendezvip", *addresses))
        expect(f"worker-{worker} has no table and no VIP", is_clean, left)
        sh(f"{host} ip address add {addresses[0]}/32 dev eth0")
    until("the next tool can answer", lambda: client.announcers(addresses[0]) == set(WORKERS))
    expect("no vote is left", not sh("find case/kubelet-*/lib/rendezvip -name phase"))
