"""A pair whose kernels cannot copy packets, as with Talos. Needs a dynamically linked binary."""

from pathlib import Path

from bed import machines, nodes, roster
from bed.network import FAR
from bed.processes import TOP, expect, sh, until
from bed.services import Service

from .small_cluster import pings_do_not_loop


def run() -> None:
    library = Path("case/refuse.so").resolve()
    sh(f"cc -shared -fPIC {TOP}/tests/lab/netns/support/refuse_rewrites.c -o {library}")
    machines.delete_nodes(3)
    roster.declare(nodes.PATIENT, roster.LINUX)
    nodes.declare_pool("web", roster.AVAILABLE)
    roster.configure_with_directory()
    for worker in (1, 2):
        nodes.start_daemon(worker, f"env REFUSE=copies LD_PRELOAD={library}")
    roster.await_seats([1, 2])
    Service("web").create([FAR]).served()
    until("both nodes lack the modules", lambda: all("RV0331" in str(nodes.notes(it)) for it in (1, 2)))
    pings_do_not_loop()
    until("the cluster has no problem", lambda: nodes.status()["assessment"]["grade"] == "ok", 30)
    status = sh(nodes.on(1, "status"))
    print(status)
    expect("the status names the limit once", status.count("RV0331") == 1)
