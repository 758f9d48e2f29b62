"""The events on the owner of the IPv4 VIP, and the rows that combine them with a service."""

import time
from collections.abc import Callable
from typing import NamedTuple

from database import Database
from hosts import Cluster, Host
from queues import Queues
from service import ACROSS, Service

# Longer than a failback takes, and than an idle client needs to notice a move and to reconnect.
SETTLE_SECONDS = 15


def settle_and_observe(service: Service) -> None:
    time.sleep(SETTLE_SECONDS)
    service.observe()


def no_fault(_cluster: Cluster, service: Service, _owner: Host) -> None:
    service.observe()


def power_cut(cluster: Cluster, service: Service, owner: Host) -> None:
    """The host returns when the clients have reconnected to its successor."""
    owner.power_off()
    cluster.await_takeover(owner)
    settle_and_observe(service)
    owner.power_on()
    service.boot(owner)
    cluster.start_daemon(owner)
    cluster.await_failback(owner)
    settle_and_observe(service)


def reboot(cluster: Cluster, service: Service, owner: Host) -> None:
    """The daemon stops before the services, as rendezvip-shutdown.service makes it."""
    owner.stop("daemon")
    owner.stop(*owner.programs)
    power_cut(cluster, service, owner)


def restart(cluster: Cluster, service: Service, owner: Host) -> None:
    """The daemon restarts, and further subscribers connect meanwhile."""
    owner.stop("daemon")
    cluster.await_takeover(owner)
    service.add_readers()
    cluster.start_daemon(owner)
    cluster.await_failback(owner)
    settle_and_observe(service)


def drain(cluster: Cluster, service: Service, owner: Host) -> None:
    cluster.drain(owner)
    cluster.await_takeover(owner)
    settle_and_observe(service)
    service.add_readers()
    service.prepare_resume(owner)
    cluster.resume(owner)
    cluster.await_failback(owner)
    settle_and_observe(service)


def pause(cluster: Cluster, service: Service, owner: Host) -> None:
    """No VIP needs to move, so no write may be lost at any time."""
    owner.pause(1)
    time.sleep(SETTLE_SECONDS)
    cluster.await_failback(owner)
    service.observe()
    service.observe_all()


def pause_and_death(cluster: Cluster, service: Service, owner: Host) -> None:
    pause(cluster, service, owner)
    owner.power_off()
    cluster.await_takeover(owner)
    service.observe()


class Row(NamedTuple):
    service: type[Service]
    event: Callable[[Cluster, Service, Host], None]
    # The counts in which 0.7.0 must lose more than keepalived. Its VIPs are on two hosts, so it
    # loses writes across families in every row, which says nothing about the event.
    faults_of_0_7: tuple[str, ...]


BOTH = ("lost messages", "lost jobs")
ROWS = {
    "queues/no-fault": Row(Queues, no_fault, tuple(count + ACROSS for count in BOTH)),
    "queues/reboot": Row(Queues, reboot, BOTH),
    "queues/power-cut": Row(Queues, power_cut, BOTH),
    "queues/restart": Row(Queues, restart, ("lost messages",)),
    "queues/pause": Row(Queues, pause, ("lost messages",)),
    "queues/drain": Row(Queues, drain, BOTH),
    "database/no-fault": Row(Database, no_fault, ("lost rows" + ACROSS,)),
    "database/reboot": Row(Database, reboot, ("lost rows" + ACROSS,)),
    "database/power-cut": Row(Database, power_cut, ("lost rows" + ACROSS,)),
    "database/restart": Row(Database, restart, ("lost rows" + ACROSS,)),
    "database/pause-and-death": Row(Database, pause_and_death, ("lost rows",)),
    "database/drain": Row(Database, drain, ("lost rows" + ACROSS,)),
}
