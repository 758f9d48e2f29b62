"""The backup scripts that most people have, and the events and counts for them.

They set no role, so each host's Redis is a master that only tells which host has the VIP.
"""

import re
import time

from kit.host import Host
from lab import KeepalivedLab as Lab
from lab import happens, log

LOGS = "logger became a backup"
FAILS = "echo became a backup | mail root"
ENDS_WITH_A_TEST = '[ "$1" = MASTER ] && logger became the master'
RESTARTS = "systemctl restart haproxy"
RESTARTS_LATER = "systemctl --no-block restart haproxy"
# Longer than systemd gives a service to stop, and than the daemon waits for that.
TAKES_LONG = "sleep 130"

SLOW_START = """mkdir -p /etc/systemd/system/haproxy.service.d; cd $_
    printf '[Service]\nExecStartPre=sleep 8\n' >slow.conf; systemctl daemon-reload"""
# A script that its own restart starts again does so within this time.
QUIET_SECONDS = 20
COUNTS = (
    "backup runs",
    "runs cut short",
    "events without a failback",
    "events without a standby",
    "wrong statuses",
)


def installs_script(lab: Lab, _one: Host) -> None:
    """The migration has had a script that does nothing."""
    for one in lab.hosts:
        one.run(SLOW_START)
        script = f'#!/bin/sh\n[ "$1" = BACKUP ] || exit 0\n{lab.setup.ordinary_script}\n'
        one.path("/etc/keepalived/redis-role").write_text(script)
        one.run(": >/opt/calls; : >/opt/ends")


def dies_and_runs_script(lab: Lab, one: Host) -> None:
    """systemd may count the script as part of the boot, so this does not wait for the boot's end."""
    lab.kill(one)
    lab.await_master(lab.other(one))
    one.power_on()
    one.until("grep BACKUP /opt/calls")


def stops_haproxy(lab: Lab, one: Host) -> None:
    """The former owner's script starts the service again."""
    one.run("systemctl stop haproxy")
    lab.await_master(lab.other(one))


def runs(one: Host) -> tuple[int, int]:
    """The numbers of the runs that have begun, and of those that have reached their end."""
    return tuple(one.path(f"/opt/{name}").read_text().count("BACKUP") for name in ("calls", "ends"))


def has_failed(one: Host) -> bool:
    """Whether the host's last run has failed by more than its last test."""
    codes = re.findall(r"BACKUP (\d+)", one.path("/opt/ends").read_text())
    return bool(codes) and int(codes[-1]) >= 100


def is_running(one: Host) -> bool:
    return bool(one.run("pgrep -f '[r]ole.sh BACKUP'", check=False).strip())


def status(lab: Lab) -> str:
    return lab.hosts[0].run("rendezvip status", check=False) if lab.daemon == "rendezvip" else ""


def settle(lab: Lab) -> list[str]:
    """Waits until no script has run for a while. Returns the counts that the event has raised."""
    faults: set[str] = set()
    last, since = None, time.monotonic()
    # Two slow scripts may follow each other. One that repeats itself never ends.
    deadline = since + (330 if lab.setup.ordinary_script == TAKES_LONG else 90)
    while time.monotonic() < min(since + QUIET_SECONDS, deadline):
        now = [runs(one) for one in lab.hosts]
        if now != last or any(is_running(one) for one in lab.hosts):
            last, since = now, time.monotonic()
            if "RV0360" in status(lab):
                faults.add("drift")
        time.sleep(2)
    missing = []
    if happens(lambda: lab.master() == lab.hosts[0], 30):
        lab.forget_failback()
    else:
        missing.append("failback")
    if lab.daemon == "rendezvip":
        if not happens(lambda: lab.master().run("rendezvip may-stop && echo yes"), 20):
            missing.append("standby")
        is_named = "rendezvip-backup-web.service failed" in status(lab)
        if is_named != any(has_failed(one) for one in lab.hosts):
            faults.add("failure")
    log(f"runs: {last}; wrong in the status: {sorted(faults)}")
    return missing + ["true status"] * len(faults)


def counts(lab: Lab, missing: list[str]) -> dict[str, int]:
    begun, ended = (sum(numbers) for numbers in zip(*(runs(one) for one in lab.hosts)))
    return {
        "backup runs": begun,
        "runs cut short": begun - ended,
        "events without a failback": missing.count("failback"),
        "events without a standby": missing.count("standby"),
        "wrong statuses": missing.count("true status"),
    }
