"""A pair of hosts whose scripts set the roles of Redis, under keepalived or under rendezvip."""

import contextlib
import re
import time
from collections.abc import Callable
from datetime import UTC, datetime
from pathlib import Path

import clients
from kit import Failure
from kit.host import Host
from kit.pair import KeepalivedPair, ask
from kit.waiting import until

MANUAL = Path(__file__).resolve().parents[2] / "docs/services.md"

KEEPALIVED = """global_defs {{
    script_user root
    {setup.global_setting}
}}
vrrp_script {setup.check_name} {{
    script "{setup.check}"
    interval 2
    {setup.check_setting}
}}
vrrp_instance web {{
    state BACKUP
    interface eth0
    virtual_router_id 7
    priority {priority}
    virtual_ipaddress {{
        10.99.0.100/24
    }}
    track_script {{
        {setup.check_name}
    }}
    {setup.preemption}
    notify_master "/etc/keepalived/role.sh MASTER"
    notify_backup "/etc/keepalived/role.sh BACKUP"
}}
"""
# Redis keeps each write on disk, and starts as a master.
REDIS = """bind 0.0.0.0
protected-mode no
dir /var/lib/redis
appendonly yes
save ""
repl-diskless-sync-delay 0
replica-announce-ip {address}
enable-debug-command yes
"""
# The usual script, which only starts the copy.
PLAIN_SCRIPT = """#!/bin/sh
peer=PEER
case $1 in
MASTER) redis-cli replicaof no one ;;
BACKUP) redis-cli replicaof $peer 6379 ;;
esac
"""
# The configuration calls this script, which logs each call of the real one.
RECORDER = """#!/bin/sh
echo "$1" >>/opt/calls
logger -t role "$1 begins"
/etc/keepalived/redis-role "$1"
status=$?
echo "$1 $status" >>/opt/ends
logger -t role "$1 ends with $status"
exit $status
"""


def script_of_manual() -> str:
    section = MANUAL.read_text().split("\n## Redis that scripts promote\n")[1]
    return re.search(r"```sh\n(.*?)```", section, re.DOTALL)[1]


def log(text: str) -> None:
    """The time has the format of the hosts' journals."""
    print(f"{datetime.now(UTC):%H:%M:%S.%f} {text}")


def happens(condition: Callable[[], object], seconds: float) -> bool:
    with contextlib.suppress(Failure):
        return bool(until(condition, "", seconds, pause=0.25, ignoring=(OSError,)))
    return False


class KeepalivedLab(KeepalivedPair):
    """The operations that events need. keepalived's only way to drain a host is to stop."""

    daemon = "keepalived"

    def __init__(self, setup, binary: Path, root: Path, home: Path, logs: Path) -> None:
        super().__init__(binary, root, home)
        self.setup, self.logs = setup, logs
        self.clients = clients.Clients()
        self.calls: dict[str, list[str]] = {}

    def start(self) -> bool:
        """Makes the first host the master. Returns False if an import says "Not ready"."""
        script = script_of_manual() if self.setup.waits_for_copy else PLAIN_SCRIPT
        if self.setup.ordinary_script:
            script = "#!/bin/sh\n"
        for one, priority in zip(self.hosts, (150, 140)):
            one.booted()
            self.configure(one, KEEPALIVED.format(setup=self.setup, priority=priority))
            own_script = re.sub(r"(?m)^peer=\S+", f"peer={self.other(one).address}", script)
            one.path("/etc/keepalived/redis-role").write_text(own_script)
            one.path("/etc/keepalived/role.sh").write_text(RECORDER)
            one.path("/etc/redis/redis.conf").write_text(REDIS.format(address=one.address))
            one.run("chmod 700 /etc/keepalived/*role*; systemctl restart redis-server")
        for one in self.hosts:
            one.run("systemctl start keepalived")
        self.await_start()
        return True

    def await_start(self) -> None:
        self.await_owner(self.hosts[0])
        if not self.setup.ordinary_script:
            until(self.has_replica, "the standby is a replica", 60, ignoring=(OSError,))
        for one in self.hosts:
            one.run(": >/opt/calls")

    def await_may_stop(self, one: Host) -> None:
        """Waits as a careful operator does before planned work. keepalived offers no such test."""

    def drain(self, one: Host) -> None:
        one.run("systemctl stop keepalived")

    def resume(self, one: Host) -> None:
        one.run("systemctl start keepalived")

    cordon, uncordon = drain, resume

    def upgrade(self, one: Host) -> None:
        one.run("systemctl restart keepalived")

    def master(self) -> Host:
        address = until(clients.master, "the VIP accepts writes", clients.OUTAGE_SECONDS)
        [found] = [one for one in self.hosts if one.address == address]
        return found

    def await_master(self, one: Host) -> None:
        what = f"{one.name} accepts writes at the VIP"
        until(lambda: clients.master() == one.address, what, clients.OUTAGE_SECONDS)

    def write_without(self, one: Host) -> None:
        """Writes a batch to the other host."""
        self.await_master(self.other(one))
        self.clients.write_batch()

    def has_replica(self) -> bool:
        address = clients.master()
        standbys = [one for one in self.hosts if one.address != address]
        return len(standbys) == 1 and "\nconnected\r" in ask(standbys[0].address, "ROLE", 1)

    def settle(self) -> list[str]:
        """Waits for a replica and for the failback, and returns what did not come."""
        if not happens(self.has_replica, 40):
            return ["replica"]
        missing = []
        if self.setup.preemption != "nopreempt":
            if happens(lambda: clients.master() == self.hosts[0].address, 30):
                self.forget_failback()
            else:
                missing.append("failback")
        # A move that an event has only just begun ends within this time.
        time.sleep(1)
        return missing if happens(self.has_replica, 40) else [*missing, "replica"]

    def forget_failback(self) -> None:
        """Lets the next failback come as early as the first. keepalived's always does."""

    def keep_logs(self, one: Host) -> None:
        """Saves the journal of all boots and the calls of the script, while the host still runs."""
        journal = one.run(
            "journalctl --output short-precise; rendezvip status --verbose", check=False
        )
        (self.logs / f"{one.name}.log").write_text(journal)
        self.calls[one.name] = one.run("cat /opt/calls", check=False).split()

    def kill(self, one: Host) -> None:
        self.keep_logs(one)
        one.power_off()
        log(f"{one.name} is dead")


class RendezvipLab(KeepalivedLab):
    """The same pair, after it has moved to the import of `binary`."""

    daemon = "rendezvip"
    # The binary that `upgrade` installs.
    next_binary: Path

    def start(self) -> bool:
        super().start()
        report = self.convert()
        (self.logs / "import.txt").write_text(report)
        if "Ready to migrate" not in report:
            assert "Not ready" in report, report
            return False
        self.init()
        for one in reversed(self.hosts):
            one.run("systemctl disable --now keepalived")
        self.hosts[0].until("grep -x MASTER /opt/calls", 60)
        self.await_start()
        self.forget_failback()
        return True

    def forget_failback(self) -> None:
        # A pool returns only once in three minutes, which would hide a failback that comes too
        # early. The host is the master, so `resume` runs no script.
        self.resume(self.hosts[0])

    def await_may_stop(self, one: Host) -> None:
        one.run("rendezvip may-stop --wait")

    def drain(self, one: Host) -> None:
        one.run("rendezvip drain --wait")

    def resume(self, one: Host) -> None:
        one.run("rendezvip resume")

    def cordon(self, one: Host) -> None:
        self.edit_manifests(f"node cordon {one.name}")
        one.until(f"rendezvip status | grep '^{one.name} .*cordon'", 60)

    def uncordon(self, one: Host) -> None:
        self.edit_manifests(f"node uncordon {one.name}")
        one.until(f"! rendezvip status | grep '^{one.name} .*cordon'", 60)

    def edit_manifests(self, command: str) -> None:
        for one in self.hosts:
            one.run(f"""set -e; cp -rT /etc/rendezvip/manifests /opt/draft
                rendezvip {command} --dir /opt/draft; cp -rT /opt/draft /etc/rendezvip/manifests""")

    def upgrade(self, one: Host) -> None:
        """Replaces the files that a package has. Those of the import must stay as they are."""
        imported = f"""set -e; cat /etc/rendezvip/node.yaml; cd /srv/vips/hosts
            for file in {one.name}.*.service; do cat /etc/systemd/system/${{file#*.}}; done"""
        before = one.run(imported)
        one.put(self.next_binary, "/opt/rendezvip")
        one.run("/opt/rendezvip init --here --update")
        assert one.run(imported) == before, "the upgrade has changed imported files"
        one.run("rendezvip may-stop --wait && systemctl restart rendezvip")
        one.run("cmp /opt/rendezvip /proc/$(systemctl show -P MainPID rendezvip)/exe")
