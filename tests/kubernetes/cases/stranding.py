"""Addresses leave the pools. Their Services keep them and raise an alarm, and the cure passes."""

import subprocess
from pathlib import Path

from bed import alerts, api, cold_client, nodes, services
from bed.network import FAR
from bed.processes import attempt, expect, sh, until
from bed.services import Service

OFFICE = "10.99.0.100-10.99.0.109"
PUBLIC = "10.99.0.200-10.99.0.209"
WRONG = "10.99.0.150-10.99.0.159"
WAIT = "rendezvip wait --repo case/vips --served --timeout"


def run() -> None:
    first = create_cluster()
    file_gets_a_wrong_suffix(first)
    wrong_range_is_reverted(first)
    freed_addresses_are_offered_again(first)


def create_cluster() -> dict[str, list[str]]:
    """Three Services have addresses of the pool `office`, and one requests the pool `public`."""
    pools = {"office": OFFICE, "public": PUBLIC}
    nodes.create({name: {"addresses": [it], "services": {}} for name, it in pools.items()}, nodes.PATIENT)
    for name in ("wiki", "files", "printer"):
        Service(name, ["IPv4"]).create([FAR]).served()
    Service("store", ["IPv4"]).create([FAR], annotations={"metallb.io/address-pool": "public"}).served()
    await_health()
    return services.all_addresses()


def declare_office(addresses: str) -> None:
    nodes.declare_pool("office", {"addresses": [addresses], "services": {}})


def push() -> str:
    """Pushes the working tree, waits until the cluster runs it, and returns the commit."""
    nodes.push()
    sh("rendezvip wait --repo case/vips --timeout 90s")
    return sh("git -C case/vips rev-parse HEAD").strip()


def plan() -> subprocess.CompletedProcess[str]:
    return attempt("cd case/vips; git fetch origin; rendezvip plan . --running --fail-on risk")


def await_health() -> None:
    addresses = [it[0] for it in services.all_addresses().values()]
    until("all Services answer", lambda: all(map(cold_client.is_reached, addresses)))
    until("the status in git has them", lambda: all(it in nodes.status_file("services.yaml") for it in addresses))
    until("`wait --served` passes", lambda: attempt(f"{WAIT} 2s").returncode == 0)
    until("no alert fires", lambda: not alerts.firing())


def await_failing_wait(revision: str) -> None:
    def fails() -> bool:
        done = attempt(f"{WAIT} 2s --revision {revision}")
        return done.returncode == 1 and "no pool has the address of Service shop/files" in done.stderr

    until("`wait --served` fails, and names the Services", fails)


def file_gets_a_wrong_suffix(first: dict[str, list[str]]) -> None:
    sh("mv case/vips/pools/office.yaml{,.bak}")
    red = plan()
    mistake = push()
    services.expect_unchanged("no Service moves to the public pool", first)
    expect("the plan was red", red.returncode == 1 and "strands the Services shop/files" in red.stdout, red)
    expect("the office's clients get no answer", not cold_client.is_reached(first["wiki"][0]))
    Service("wiki").warning("renumber the Service with `kubectl -n shop patch service wiki")
    expect("the healthy Service has no warning", not Service("store").warnings())
    until("the alert fires", lambda: alerts.NOT_SERVED in alerts.firing())
    await_failing_wait(mistake)

    # A refused commit takes the only reason of `Ready`.
    Path("case/vips/pools/office.yaml").write_text("kind: [")
    nodes.push()
    until("the status in git has the refusal", lambda: "refuses" in attempt(f"{WAIT} 10s").stderr)
    await_failing_wait(mistake)

    sh("mv case/vips/pools/office.yaml{.bak,}")
    push()
    await_health()
    expect("each Service has its first address", services.all_addresses() == first)


def wrong_range_is_reverted(first: dict[str, list[str]]) -> None:
    """A new Service has an address of the wrong range, which must not hold up the revert."""
    declare_office(WRONG)
    push()
    late = Service("late", ["IPv4"]).create([FAR])
    [address] = late.served()
    until("the status in git has the new Service", lambda: address in nodes.status_file("services.yaml"))
    declare_office(OFFICE)
    green = plan()
    expect("the revert's plan passes", green.returncode == 0, green)
    expect("it names the only loser", "strands the Service shop/late" in green.stdout, green)
    push()
    late.warning(f"{address} is in no pool")
    api.delete(late.path)
    await_health()
    expect("each Service has its first address", services.all_addresses() == first)


def freed_addresses_are_offered_again(first: dict[str, list[str]]) -> None:
    """The operator shrinks the range on purpose, and empties the statuses."""
    declare_office("10.99.0.105-10.99.0.109")
    push()
    for name in ("wiki", "files", "printer"):
        service = Service(name, ["IPv4"])
        service.set_addresses([])
        expect(f"{name} has another address", service.served() != first[name])
    renumbered = services.all_addresses()
    await_health()
    nodes.declare_pool("freed", {"addresses": ["10.99.0.100-10.99.0.104"], "services": {"autoAssign": False}})
    expect("the plan passes", plan().returncode == 0)
    push()
    services.expect_unchanged("no Service returns to its former address", renumbered)
