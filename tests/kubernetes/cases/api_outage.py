"""Without the API server, or with a refused token, addresses stay served and fail over."""

import json
import time

from bed import api, client, network, nodes, workers
from bed.network import FAR, WORKERS
from bed.processes import expect, kill, until
from bed.services import Service


def run() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    addresses = Service("web").create([FAR]).served()
    addresses += Service("local").create(WORKERS, "Local").served()
    until("each kube-proxy has its rules", lambda: all(map(workers.have_rules, addresses)))
    time.sleep(3)

    print("The API server refuses the token.")
    api.delete(nodes.ACCOUNT)
    survive(addresses)
    api.apply(nodes.ACCOUNT, "ServiceAccount")
    nodes.renew_token()
    recover("new-token")

    print("The API server is down.")
    kill("apiserver")
    survive(addresses)
    api.start_server()
    recover("new-server")


def nodes_out_of_sync() -> int:
    return sum("ApiServer" in json.dumps(member) for member in nodes.status()["members"])


def survive(addresses: list[str]) -> None:
    with client.Silence(addresses) as silence:
        until("each node reports the problem", lambda: nodes_out_of_sync() == 3)
        until("so does git", lambda: "ApiServer" in nodes.status_file("nodes/worker-1.yaml"))
        # After 30 s, a node that is out of sync yields to any peer that is in sync.
        time.sleep(35)
    expect("all addresses stay announced", silence.longest_ms < 1000, silence.longest_ms)

    # In the last round, both survivors have restarted without the API server.
    for worker in WORKERS:
        nodes.kill_host(worker)
        until(f"all is served without worker-{worker}", lambda: client.is_served(addresses))
        network.plug(worker)
        nodes.start_daemon(worker)
        until("the node is back", nodes.are_all_members)


def recover(name: str) -> None:
    until("the nodes are in sync again", lambda: nodes_out_of_sync() == 0)
    Service(name).create([FAR]).served()
