"""Upgrades that the chart refuses, and the remedies that nodes print, on real kubelets."""

import re
from collections.abc import Sequence

from bed import kubelets, network, release
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, sh, until
from bed.services import Service

KUBECTL = "kubectl -n kube-system"
FORM = re.compile(r"run `rendezvip (form --nodes \S+)` on (.*)")


def run() -> None:
    kubelets.create()
    release.create_secret()
    web = Service("web", ["IPv4"]).create([FAR])
    install_without_one_node()
    web.served()
    lose_state([2, 3])
    web.served()
    refusals()
    change_without_lookup()
    lose_state(WORKERS)
    web.served()
    remove_in_two_steps()
    web.served()


def follow_remedy(running: Sequence[int]) -> None:
    command = f"--nodes {','.join(release.names(running))}`"
    until("the status has the remedy", lambda: command in release.ready_message(running[-1]))
    status = kubelets.rendezvip(running[-1], "status")
    print(status)
    dead = {int(it) for it in re.findall(r"^worker-(\d) +down", status, re.MULTILINE)}
    expect("no running node is called dead", not dead & set(running))
    [(command, places)] = FORM.findall(status)
    hosts = [int(it) for it in re.findall(r"worker-(\d)", places)]
    while hosts:
        answer = kubelets.rendezvip(hosts.pop(0), f"{command} --yes")
        named = re.findall(r"worker-\d", answer.partition("same command on")[2])
        expect("`form` names the nodes that are left", named == release.names(hosts), answer)
        if hosts:
            await_instruction(hosts)
    release.await_voters(running)


def await_instruction(hosts: Sequence[int]) -> None:
    """A node learns of its peer's vote from a heartbeat, and the next command could be quicker."""
    places = " and on ".join(release.names(hosts))
    until(
        "the next node's status names the nodes that are left",
        lambda: f"` on {places}" in release.ready_message(hosts[0]),
    )


def install_without_one_node() -> None:
    network.cut_from_peers(3)
    release.upgrade(WORKERS, options="")
    follow_remedy([1, 2])
    network.rejoin_peers()
    release.await_voters(WORKERS)


def lose_state(workers: Sequence[int]) -> None:
    # The cut keeps a new pod from learning the voters from one that has not stopped yet.
    for worker in workers:
        network.cut_from_peers(worker)
    release.wipe(workers)
    network.rejoin_peers()
    follow_remedy(WORKERS)


def expect_refusal(reason: str, declared: Sequence[int], **values: object) -> None:
    show = f"{KUBECTL} get configmap,daemonset rendezvip -o 'jsonpath={{..data}}{{..spec}}'"
    before = sh(show)
    done = attempt(f"helm upgrade {release.arguments(declared, **values)}")
    is_refused = done.returncode != 0 and reason in done.stdout + done.stderr
    expect(f"Helm fails with `{reason}`", is_refused, done)
    expect("nothing has changed", sh(show) == before)


def refusals() -> None:
    expect_refusal("10.99.0.300", WORKERS, pools=[{"name": "web", "addresses": ["10.99.0.300"]}])
    expect_refusal("no VIP is declared", WORKERS, pools=[])
    expect_refusal("would get a pod", [7, 8, 9])
    sh(f"{KUBECTL} wait pod {' '.join(kubelets.pods())} --for condition=Ready")
    expect_refusal("would lose its pod", [1, 2], nodes=release.names([1, 2]))
    expect_refusal("would lose its pod", [1], nodeSelector={"kubernetes.io/hostname": "worker-1"})
    purge = attempt(f"{KUBECTL} exec daemonset/rendezvip -- rendezvip purge --yes")
    expect("`purge` refuses beside a daemon", "RV0411" in purge.stderr, purge)


def change_without_lookup() -> None:
    """Argo CD renders the chart with `helm template`, and runs the hooks itself."""
    job = "job/rendezvip-check-manifests"
    for is_founded, result in ((False, "Failed"), (True, "Complete")):
        render = f"helm template {release.arguments([1], founded=is_founded)}"
        sh(f"""
            {KUBECTL} delete {job} configmap/rendezvip-check --ignore-not-found --cascade=foreground
            {render} -s templates/checks.yaml | {KUBECTL} apply -f -
            {KUBECTL} wait {job} --for condition={result} --timeout 2m
        """)
        asks = "set the value founded" in sh(f"{KUBECTL} logs {job}")
        expect(f"with founded={is_founded}, the check is {result}", asks != is_founded)
    release.upgrade(WORKERS, founded=True)


def remove_in_two_steps() -> None:
    release.upgrade([1])
    release.await_idle([2, 3])
    status = kubelets.rendezvip(3, "status")
    expect("an idle pod says so", status.startswith("worker-3 is idle"), status)
    release.upgrade([1], nodes=["worker-1"])
    sh(f"{KUBECTL} rollout status daemonset rendezvip --timeout 3m")
    until("the idle pods are gone", lambda: kubelets.pods() == kubelets.pods(1))
    release.await_voters([1])
