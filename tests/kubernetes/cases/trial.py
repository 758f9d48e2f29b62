"""A trial on a spare range, while another load balancer still assigns addresses to the same Services."""

from pathlib import Path

from bed import alerts, machines, nodes, services
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, stop, until
from bed.services import Service
from kit.background import Background

OTHER_RANGE = [f"10.99.0.{number}" for number in range(50, 60)]


class OtherAllocator(Background):
    """Imitates MetalLB's controller: a Service outside its range gets the first free address."""

    def __init__(self) -> None:
        super().__init__(0.1)
        self.writes = 0

    def step(self) -> None:
        assigned = services.all_addresses()
        free = [address for address in OTHER_RANGE if [address] not in assigned.values()]
        for name, [address] in assigned.items():
            if address not in OTHER_RANGE:
                Service(name).set_addresses([free.pop(0)])
                self.writes += 1


def run() -> None:
    # Deleted Services have left gaps, so a second allocation would give other addresses.
    for number in (50, 52, 53, 55, 56):
        Service(f"web-{number}", ["IPv4"]).create([FAR]).set_addresses([f"10.99.0.{number}"])
    first = services.all_addresses()
    with OtherAllocator() as other:
        nodes.create({"spare": {"addresses": ["10.99.0.100-10.99.0.109"], "services": {}}}, nodes.PATIENT)
        services.expect_unchanged("each Service keeps the other load balancer's address", first)
    expect("the other allocator had nothing to write", other.writes == 0, other.writes)
    allocation_is_left_to_the_other()


def allocation_is_left_to_the_other() -> None:
    """With `allocate: false`, as during a migration, the other's Services are no outage."""
    for worker in WORKERS:
        stop(f"rendezvip-{worker}")
        machines.reconfigure(worker, kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve()), "allocate": False})
    nodes.start_all()
    until("the status in git says so", lambda: "leave it to the load balancer" in nodes.status_file("services.yaml"))
    until("`wait --served` passes", lambda: attempt("rendezvip wait --repo case/vips --served --timeout 2s").returncode == 0)
    until("no alert fires", lambda: not alerts.firing())
