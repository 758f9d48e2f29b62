"""A pair with the chart's defaults loses its quorum: readiness, allocation and advice."""

import time

from bed import machines, network, nodes, release, roster
from bed.network import FAR
from bed.processes import expect, kill, stop, until
from bed.services import Service

IPV4 = ["IPv4"]


def run() -> None:
    machines.delete_nodes(3)
    for worker in (1, 2):
        machines.set_ready(worker, True)
    roster.declare(nodes.PATIENT, roster.LINUX)
    nodes.declare_pool("web", roster.AVAILABLE)
    roster.configure_with_directory()
    for worker in (1, 2):
        nodes.start_daemon(worker)
    roster.await_seats([1, 2])
    web = Service("web", IPV4).create([FAR])
    web.served()
    peer_restarts_behind_a_closed_port()
    survivor_restarts()
    deleted_node_returns(web)


def is_ready(worker: int) -> bool:
    return release.get(worker, "/readyz?idle=ok") == "ok\n"


def peer_restarts_behind_a_closed_port() -> None:
    stop("rendezvip-2")
    until("the quorum is lost", lambda: not roster.has_quorum(1))
    expect("the survivor's pod stays ready", is_ready(1))
    expect("plain /readyz needs a quorum", "no established view" in release.get(1, "/readyz"))
    began = time.monotonic()
    Service("new", IPV4).create([FAR]).allocated()
    print(f"    the survivor has assigned an address after {time.monotonic() - began:.1f} s")
    machines.close_port(2, True)
    nodes.start_daemon(2)
    roster.await_ready(2, "without quorum")
    expect("a pod that has never reached its peer is not ready", not is_ready(2))
    machines.close_port(2, False)
    until("it is once the port is open", lambda: is_ready(2))


def survivor_restarts() -> None:
    machines.power_off(2)
    kill("rendezvip-1")
    nodes.start_daemon(1)
    until("a pod is ready if the other Node is not", lambda: is_ready(1))


def deleted_node_returns(web: Service) -> None:
    web.served()
    earlier = web.warnings()
    machines.delete_nodes(2)
    machines.close_port(2, True)
    network.plug(2)
    nodes.start_daemon(2)
    roster.await_seats([1])
    # A node reports an obstacle after 13 s, and a missing quorum is one after 30 s.
    time.sleep(50)
    web.served()
    expect("the healthy Service gets no warning", web.warnings() == earlier, web.warnings())
    expect("the status does not advise `form`", "rendezvip form" not in str(nodes.status(2)))
