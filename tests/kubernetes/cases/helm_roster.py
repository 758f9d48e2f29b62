"""Installs the chart without a node list, as docs/first-service.md and docs/roster.md say."""

import json
from pathlib import Path

from bed import api, client, kubelets, manual, network, release, workers
from bed.network import FAR, SPARES, WORKERS
from bed.nodes import CHART
from bed.processes import attempt, expect, sh, until
from bed.services import Service

from . import helm

PAGE = "first-service.md"
KUBECTL = "kubectl -n kube-system"
NEW = SPARES[0]


def run() -> None:
    kubelets.create()
    sh("kubectl -n shop delete deployment --all")
    sh("kubectl -n shop create deployment web --image none")
    another_load_balancer()
    manual.follow_console(PAGE, "1. Install")
    web = Service("web", ["IPv4"])
    web.pod_ports = [{"name": "", "port": 80}]
    web.set_pods([FAR])
    manual.follow_console(PAGE, "2. Expose a Deployment")
    [address] = web.allocated()
    until("the Service answers", lambda: client.ask(address))
    commands_in_a_pod()
    add_node()

    pods = kubelets.pods()
    expect_refusal("--set seatSelector.role=ingress", "no Node would get both")
    manual.follow("roster.md", "Choose the Nodes")
    release.await_voters(WORKERS)
    release.await_idle([NEW])
    plan = f"{KUBECTL} exec {kubelets.pods(NEW).pop()} -- rendezvip plan /srv/manifests --running"
    until("`plan` refers to a node with a seat", lambda: "has no seat" in attempt(plan).stderr)
    switch_and_return(address)
    expect("no change has restarted a pod", kubelets.pods() == pods)

    helm.uninstall([address])
    expect("the roster is gone", "rendezvip-nodes" not in sh(f"{KUBECTL} get configmaps"))
    expect("no host has a copy", not sh("find case/kubelet-*/lib/rendezvip -name roster"))


def another_load_balancer() -> None:
    """The load balancer of k3s leaves a Node's address, which is no reason to refuse."""
    services = [Service(name, ["IPv4"]).create([FAR]) for name in ("foreign", "k3s")]
    for service, address in zip(services, ("10.99.0.50", "10.99.0.11"), strict=True):
        service.set_addresses([address])
    done = attempt(f"helm install rendezvip {CHART} -n kube-system --set 'addresses={{10.99.0.100}}'")
    output = done.stdout + done.stderr
    is_refused = "renumbers" in output and "shop/foreign" in output and "shop/k3s" not in output
    expect("Helm does not take the Services of another load balancer", done.returncode and is_refused, done)
    sh("helm uninstall rendezvip -n kube-system")
    for service in services:
        api.delete(service.path)


def commands_in_a_pod() -> None:
    plan = kubelets.rendezvip(1, "plan /srv/manifests --running")
    expect("`plan` gets the seats from the daemon", "on 3 nodes" in plan, plan)
    doctor = attempt(f"{KUBECTL} exec {kubelets.pods(1).pop()} -- rendezvip doctor --format json")
    expect("`doctor` knows the peers", "worker-2" in doctor.stdout and "worker-3" in doctor.stdout, doctor)


def add_node() -> None:
    network.add_spare(NEW)
    workers.register(NEW)
    workers.start_proxy(NEW, workers.current_mode())
    kubelets.add([NEW])
    release.await_voters((*WORKERS, NEW))
    manual.follow_console(PAGE, "3. Add a Node")


def expect_refusal(options: str, reason: str) -> None:
    done = attempt(f"helm upgrade rendezvip {CHART} -n kube-system --reset-then-reuse-values {options}")
    expect(f"Helm fails with `{reason}`", done.returncode and reason in done.stdout + done.stderr, done)


def switch_and_return(address: str) -> None:
    Path("case/nodes.yaml").write_text(json.dumps({"declaredNodes": release.declarations(WORKERS)}))
    expect_refusal("-f case/nodes.yaml --set seatSelector=null", "whose defaults differ")
    owner = client.owner(address)
    manual.follow("roster.md", "Return to declared nodes")
    until("the nodes retire the roster", lambda: "roster" not in release.status(1), 180)
    earlier = sh(f"{KUBECTL} get configmap rendezvip -o jsonpath={{.data.earlier-nodes}}")
    expect("new declared nodes would form no second cluster", "(roster)" in earlier, earlier)
    until("the address has the same owner", lambda: client.owner(address) == owner)
    manual.follow("roster.md", "Switch from declared nodes")
    release.await_voters((*WORKERS, NEW))
    until("the strict pool is served", lambda: client.ask(address))
