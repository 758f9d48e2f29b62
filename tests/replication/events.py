"""Events on one host of a pair. Most of them write a batch while that host is out."""

import os
import time

from kit import network
from kit.host import Host
from kit.pair import BRIDGE, ask
from kit.waiting import until
from lab import KeepalivedLab as Lab
from lab import log

SLOW_UNIT = """[Service]
Type=oneshot
ExecStart=sleep 20
[Install]
WantedBy=multi-user.target
"""
# The check runs every 2 s, and must fail twice. Chance decides whether it notices a shorter fault.
NOTICED_SECONDS = 7


def boot(one: Host) -> None:
    log(f"{one.name} boots")
    one.power_on()
    one.booted()


def reboots(lab: Lab, one: Host) -> None:
    lab.await_may_stop(one)
    one.shut_down()
    lab.write_without(one)
    boot(one)


def reboots_slowly(lab: Lab, one: Host) -> None:
    """An unrelated unit delays multi-user.target."""
    one.path("/etc/systemd/system/slow.service").write_text(SLOW_UNIT)
    one.run("systemctl enable slow")
    reboots(lab, one)
    one.run("systemctl disable slow")


def dies_and_returns(lab: Lab, one: Host) -> None:
    lab.kill(one)
    lab.write_without(one)
    boot(one)


def restarts_daemon(lab: Lab, one: Host) -> None:
    lab.await_may_stop(one)
    one.run(f"systemctl restart {lab.daemon}")


def restarts_daemon_and_redis(lab: Lab, one: Host) -> None:
    lab.await_may_stop(one)
    one.run(f"systemctl stop {lab.daemon} redis-server")
    lab.write_without(one)
    one.run(f"systemctl start redis-server {lab.daemon}")


def maintain_redis(lab: Lab, one: Host) -> None:
    """Restarts Redis too quickly for the check. It is then a master, and misses the next batch."""
    lab.await_master(lab.other(one))
    one.run("systemctl restart redis-server")
    lab.write_without(one)


def drains(lab: Lab, one: Host) -> None:
    lab.await_may_stop(one)
    lab.drain(one)
    maintain_redis(lab, one)
    lab.resume(one)


def is_cordoned(lab: Lab, one: Host) -> None:
    lab.await_may_stop(one)
    lab.cordon(one)
    maintain_redis(lab, one)
    lab.uncordon(one)


def restarts_redis(lab: Lab, one: Host) -> None:
    one.run("systemctl stop redis-server")
    time.sleep(NOTICED_SECONDS)
    lab.write_without(one)
    one.run("systemctl start redis-server")


def has_busy_redis(lab: Lab, one: Host) -> None:
    ask(one.address, f"DEBUG SLEEP {NOTICED_SECONDS}", 30)
    lab.clients.write_batch()


ORDINARY = [
    reboots,
    reboots_slowly,
    dies_and_returns,
    restarts_daemon,
    restarts_daemon_and_redis,
    drains,
    is_cordoned,
    restarts_redis,
    has_busy_redis,
]


def dies(lab: Lab, one: Host) -> None:
    lab.kill(one)
    lab.await_master(lab.other(one))


def is_busy_beside_stale_standby(lab: Lab, one: Host) -> None:
    maintain_redis(lab, lab.other(one))
    # The standby's check must pass again before that of the master fails.
    time.sleep(3)
    ask(one.address, "DEBUG SLEEP 5", 30)
    time.sleep(10)


def restarts_haproxy(_lab: Lab, one: Host) -> None:
    """Eight restarts of 1.5 s each, which begin at different times between two checks."""
    one.run("""mkdir -p /etc/systemd/system/haproxy.service.d; cd $_
        printf '[Service]\nExecStartPre=sleep 1.5\n' >slow.conf; systemctl daemon-reload""")
    for _ in range(8):
        began = time.monotonic()
        one.run("systemctl restart haproxy")
        # On an overloaded machine, a restart can take long enough to justify a move.
        log(f"the restart took {time.monotonic() - began:.1f} s")
        time.sleep(6.6)


def boots_behind_silent_port(lab: Lab, one: Host) -> None:
    """The port has a carrier but forwards nothing, as while spanning tree listens."""
    lab.kill(one)
    lab.write_without(one)
    one.power_on()
    network.ip(None, f"link set v-{one.name} nomaster")
    time.sleep(15)
    network.ip(None, f"link set v-{one.name} master {BRIDGE}")
    one.booted()


def upgrades(lab: Lab, one: Host) -> None:
    lab.upgrade(one)


def returns_with_slow_copy(lab: Lab, one: Host) -> None:
    """The event ends when the copy begins. The transfer takes 20 s, longer than any failback here.

    Redis then loads the copy for 7 s, in which it fails its check.
    """
    lab.kill(one)
    lab.write_without(one)
    commands = [f"SET ballast-{number} {os.urandom(1024).hex()}" for number in range(100)]
    commands.append("CONFIG SET rdb-key-save-delay 200000")
    replies = ask(lab.other(one).address, "\n".join(commands))
    assert replies == "+OK\r\n" * len(commands), replies
    one.power_on()
    until(
        lambda: "\nsync\r" in ask(one.address, "ROLE"), "the copy begins", 90, ignoring=(OSError,)
    )
    # Redis replies to clients each time it has loaded this many bytes.
    settings = "key-load-delay 70000 loading-process-events-interval-bytes 1024"
    assert ask(one.address, f"CONFIG SET {settings}") == "+OK\r\n"


def loses_peer_during_copy(lab: Lab, one: Host) -> None:
    """The writes that only the peer had are lost, but the script must not delay the takeover."""
    returns_with_slow_copy(lab, one)
    dies(lab, lab.other(one))


def boots_without_peer(lab: Lab, one: Host) -> None:
    """The host also restarts its daemon alone, which runs both scripts without a peer."""
    peer = lab.other(one)
    lab.kill(peer)
    lab.kill(one)
    boot(one)
    lab.write_without(peer)
    one.run(f"systemctl restart {lab.daemon}")
    # The master script of the first start must not pass for that of the second.
    one.until("test $(grep -c MASTER /opt/calls) -ge 2", 45)
    lab.write_without(peer)
    boot(peer)


def starts_beside_replica(lab: Lab, one: Host) -> None:
    """Each Redis is a replica of the other when the daemons start."""
    for each in (lab.other(one), one):
        each.run(f"systemctl stop {lab.daemon}")
    ask(one.address, f"REPLICAOF {lab.other(one).address} 6379")
    for each in lab.hosts:
        each.run(f"systemctl start {lab.daemon}")
    lab.clients.write_batch()
