"""Takes one pair through a boot, a failed service and a death, under keepalived or after its import."""

import contextlib
import json
import time
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

from kit import Failure
from kit.host import Host
from kit.pair import VIP, KeepalivedPair
from kit.waiting import until
from set_ups import SetUp

HAPROXY = """defaults
    mode http
    timeout client 5s
frontend web
    bind :80
    http-request return status 200 content-type text/plain string {name}
"""
SECOND_CARD = """[Unit]
Before=network.target network-online.target
[Service]
Type=oneshot
ExecStart=sh -c 'ip link add eth1 up type veth peer name switch1; ip link set switch1 up'
[Install]
WantedBy=multi-user.target
"""
# Either tool has reacted to any of the events by then, even on a busy machine.
OUTAGE_SECONDS = 25
# Longer than a failback, and than a finding about a past event lasts.
ALARM_SECONDS = 60
UNSERVED, ALARMS = "events without service", "lasting alarms"


def server() -> str:
    with build_opener(ProxyHandler({})).open(f"http://{VIP}/", timeout=1) as reply:
        return reply.read().decode()


def happens(condition, seconds: float) -> bool:
    with contextlib.suppress(Failure):
        return bool(until(condition, "", seconds, pause=0.25, ignoring=(OSError, Failure)))
    return False


class Lab(KeepalivedPair):
    def __init__(self, set_up: SetUp, binary: Path, root: Path, home: Path) -> None:
        super().__init__(binary, root, home)
        self.set_up, self.has_moved = set_up, False
        self.counts = {UNSERVED: 0, ALARMS: 0}

    def start(self) -> None:
        for one, priority in zip(self.hosts, (150, 140)):
            one.booted()
            self.configure(one, self.set_up.configuration(priority))
            for name, text in self.set_up.scripts.items():
                for path in one.path(f"/etc/keepalived/{name}"), self.home / name:
                    path.write_text(f"#!/bin/sh\n{text}\n")
                    path.chmod(0o755)
            one.path("/etc/haproxy/haproxy.cfg").write_text(HAPROXY.format(name=one.name))
            one.path("/etc/systemd/system/card.service").write_text(SECOND_CARD)
            one.run("systemctl enable --now card; systemctl restart haproxy")
            if self.set_up.is_cold:
                one.run("systemctl disable --now haproxy")
        for one in self.hosts:
            one.run("systemctl start keepalived")
        self.await_owner(self.hosts[0])

    def migrate(self) -> bool:
        """Moves to the unedited import, whatever its verdict. Returns whether that is "Ready"."""
        report = self.convert()
        print(report)
        self.init()
        for one in reversed(self.hosts):
            one.run("systemctl disable --now keepalived")
        self.has_moved = True
        self.await_owner(self.hosts[0])
        return "Ready to migrate" in report

    def play(self) -> None:
        first, second = self.hosts
        self.expect_rest("the start", first)
        first.shut_down()
        self.expect_service("the master's shutdown")
        first.power_on()
        first.booted()
        # The check of a cold standby fails, so it takes nothing back.
        owner = second if self.set_up.is_cold else first
        self.expect_rest("its boot", owner)
        # Only a script can end the second failure.
        for one in owner, self.other(owner):
            one.run("systemctl stop haproxy")
            self.expect_service(f"a failed service on {one.name}")
            time.sleep(5)
        for one in [first] if self.set_up.is_cold else self.hosts:
            one.run("systemctl start haproxy")
        self.expect_rest("the repair", first)
        first.power_off()
        self.expect_service("the master's death")
        print(second.run("journalctl --output short-precise", check=False))

    def expect_service(self, event: str) -> None:
        began = time.monotonic()
        is_served = happens(server, OUTAGE_SECONDS)
        self.counts[UNSERVED] += not is_served
        print(f"after {event}: {'served' if is_served else 'NO SERVICE'} after {time.monotonic() - began:.1f} s")

    def expect_rest(self, event: str, owner: Host) -> None:
        """The host serves, and a pair that is healthy to keepalived raises no alarm."""
        if self.has_moved:
            # A second failback within three minutes would wait.
            owner.until("rendezvip resume")
        if not happens(lambda: server() == owner.name, ALARM_SECONDS):
            self.counts[UNSERVED] += 1
            print(f"after {event}: NO SERVICE on {owner.name}")
        if self.has_moved and not happens(lambda: is_quiet(owner), ALARM_SECONDS):
            self.counts[ALARMS] += 1
            print(f"after {event}: ALARM\n{owner.run('rendezvip status; rendezvip may-stop', check=False)}")


def is_quiet(one: Host) -> bool:
    one.run("rendezvip may-stop")
    return json.loads(one.run("rendezvip status --format json"))["assessment"]["grade"] == "ok"
