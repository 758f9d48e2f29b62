"""The last release's chart and image, this build, and back again, on `--nodes` kubelets."""

import json
import os
import time
from typing import Any

from bed import api, kubelets, release, services
from bed.cold_client import probing
from bed.network import FAR
from bed.nodes import CHART
from bed.processes import expect, sh, until
from bed.services import Service
from kit.connections import Connections

OPTIONS = "-n kube-system --set 'addresses={10.99.0.100-10.99.0.109}'"
LEDGER = "/api/v1/namespaces/kube-system/configmaps/rendezvip-addresses"


def run() -> None:
    size = int(os.environ["NODES"]) or 2
    workers = range(1, size + 1)
    kubelets.create_first(size)
    release.create_secret()
    sh(f"helm install rendezvip {os.environ['EARLIER']}/chart {OPTIONS} --wait")
    release.await_voters(workers)
    addresses = [Service(f"web-{it}", ["IPv4"]).create([FAR]).served()[0] for it in range(4)]
    deleted = Service("deleted", ["IPv4"]).create([FAR])
    former = deleted.served()
    earlier = versions()

    with Connections("client", addresses) as connections, probing(addresses) as probes:
        roll_out(f"helm upgrade rendezvip {CHART} {OPTIONS}")
        expect("all nodes run this build", not versions() & earlier, versions())
        api.delete(deleted.path)
        until("this build has written the ledger", lambda: "shop/deleted" not in ledger()["claims"])
        roll_out("helm rollback rendezvip 1 -n kube-system")
        expect("all nodes run the last release", versions() == earlier, versions())
    expect("no probe is lost", not any(it.lost for it in probes))
    expect("no connection breaks", not connections.lost, connections.lost)

    # A rebuilt ledger would have forgotten that the address was ever used.
    new = Service("new", ["IPv4"]).create([FAR]).served()
    expect("the last release reads this build's ledger", new != former, services.all_addresses())


def roll_out(command: str) -> None:
    print(f"$ {command}")
    sh(f"{command}; kubectl -n kube-system rollout status daemonset rendezvip --timeout 5m")
    time.sleep(3)


def versions() -> set[str]:
    return {member["version"] for member in release.status(1)["members"]}


def ledger() -> Any:
    return json.loads(api.get(LEDGER)["data"]["ledger.json"])
