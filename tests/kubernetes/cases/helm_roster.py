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
    """A trial on a spare range strands no Service, so Helm's check lets it pass."""
    foreign = Service("foreign", ["IPv4"]).create([FAR])
    foreign.set_addresses(["10.99.0.50"])
    # Without its Secret no daemon starts, so the trial leaves no state on the hosts.
    options = "--set 'addresses={10.99.0.100}' --set existingSecret=missing"
    sh(f"helm install rendezvip {CHART} -n kube-system {options}")
    sh("helm uninstall rendezvip -n kube-system --cascade foreground --wait")
    api.delete(foreign.path)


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
