"""Times the commands, the routes and the page with 10, 100 and 1,000 Services.

`--benchmark` names the binary of `cargo bench --bench interfaces`, which measures and judges. Needs
a release build and an idle machine.
"""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

from bed import nodes, workers
from bed.network import FAR
from bed.processes import attempt, expect, running, sh, until
from bed.services import Service

COUNTS = (10, 100, 1000)


def run() -> None:
    nodes.create({"many": {"addresses": ["10.99.4.0/22"], "services": {}}})
    sh("cd case/vips; echo 'The VIPs.' >README.md")
    nodes.push()
    existing = 0
    for count in COUNTS:
        with ThreadPoolExecutor(4) as threads:
            services = list(threads.map(create, range(existing, count)))
        existing = count
        wait_for_rest(count, services[-1])
        measure(count)


def create(number: int) -> Service:
    """Every tenth Service has the policy Local."""
    service = Service(f"service-{number}", ["IPv4"])
    return service.create([1, 2], "Local") if number % 10 == 0 else service.create([FAR])


def wait_for_rest(count: int, last: Service) -> None:
    def held(status: str) -> int:
        return sh(status).count('"state":"held"')

    on_node = nodes.on(1, "status --format json")
    in_git = "rendezvip status --repo case/vips --fetch --format json"
    until("all addresses are held", lambda: held(on_node) == count, 600)
    until("each kube-proxy has its rules", lambda: workers.have_rules(last.allocated()[0]))
    until("the nodes report", lambda: attempt("rendezvip wait --repo case/vips").returncode == 0)
    until("the status in git has them", lambda: held(in_git) == count, 300)


def measure(count: int) -> None:
    daemon = str(running["rendezvip-1"].pid)
    command = ["ip", "netns", "exec", "worker-1", os.environ["BENCHMARK"]]
    command += ["--table", "case/table.json", "--services", "case/node-1.yaml", daemon, "case/vips"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if count == COUNTS[-1]:
        print(done.stdout)
    expect(f"the costs with {count} Services are in bounds", done.returncode == 0, done.stderr)
