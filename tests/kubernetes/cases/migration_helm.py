"""Follows the report of `import metallb --helm` there and back, on real kubelets and without git."""

import json

from bed import kubelets, manual, metallb, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, sh
from bed.services import Service
from kit import Failure

from .migration import PAGE, undisturbed


def run() -> None:
    kubelets.create()
    with metallb.installed():
        addresses = metallb.create_services()
        export, convert = manual.read(PAGE, "With Helm alone")
        manual.run(export)
        plan = json.loads(manual.output_of(f"{convert} --format json"))["plan"]
        for step in plan["steps"]:
            commands = [command for task in step["tasks"] for command in task["commands"]]
            if step["title"].startswith("Move"):
                guards_stop_unready_reader(commands)
            with undisturbed(addresses):
                for command in commands:
                    manual.run(command)
        addresses += Service("new").create([FAR]).served()
        expect("a new Service gets free addresses", len(set(addresses)) == len(addresses))
        other_range()
        with undisturbed(addresses):
            for task in [task for step in plan["back"] for task in step["tasks"]]:
                for command in task["commands"]:
                    manual.run(command)


def refusal(command: str) -> str:
    try:
        manual.run(command)
    except Failure as failure:
        return str(failure)
    return ""


def guards_stop_unready_reader(commands: list[str]) -> None:
    for worker in WORKERS:
        workers.exclude(worker, True)
    for command in commands:
        if "helm upgrade" in command or "patch l2advertisement" in command:
            found = refusal(command.replace("preflight", "preflight --timeout 1s"))
            expect("the step does not run", "ignoreExcludeLabel" in found, found)
    for worker in WORKERS:
        workers.exclude(worker, False)


def other_range() -> None:
    upgrade = "helm upgrade rendezvip $CHART -n kube-system --reuse-values -f changed.yaml"
    show = "kubectl -n kube-system get configmap rendezvip -o jsonpath={.data}"
    before = sh(show)
    manual.run("sed s/10.99.0.100/10.99.0.110/ helm/pools-1.yaml >changed.yaml")
    found = refusal(upgrade)
    expect("Helm names the Service that it strands", "strands" in found and "10.99.0.100 shop/web" in found, found)
    expect("nothing has changed", sh(show) == before)
    manual.run("sed s/10.99.0.119/10.99.0.110/ helm/pools-1.yaml >changed.yaml")
    expect("free addresses may go", not refusal(upgrade))
