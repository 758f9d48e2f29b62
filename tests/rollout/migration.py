#!/usr/bin/env python3
"""Moves pairs with systemd from Debian's keepalived to an unedited import, and back.

    tests/rollout/migration.py BINARY FOLDER [CASE...]

FOLDER keeps the Debian that the hosts boot. The cases are `redis`, `ansible`, `reboots`, `calls`,
`root_check`, `election`, `late_port`, `direct_routing`, `failed_service` and `ipv6_only`. Run it as
root on Debian 12, with Ansible in PATH.
"""

import contextlib
import json
import os
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import pairwise
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from kit import debian, host, network
from kit.host import Host
from kit.isolation import isolate, mount_tmpfs
from kit.pair import BRIDGE, CLIENT, VIP, KeepalivedPair, ask
from kit.waiting import until
from probes import Probes

COLLECTION = Path(__file__).resolve().parents[2] / "ansible"
host.CGROUP = f"rendezvip-migration-{os.environ.setdefault('MIGRATION_RUN', str(os.getpid()))}"

CONFIG = """global_defs {{
    script_user root
    {settings}
}}
vrrp_script {name} {{
    script "{check}"
    interval 1
    timeout 5
    fall 2
}}
vrrp_instance web {{
    state BACKUP
    interface eth0
    virtual_router_id 7
    priority {priority}
    nopreempt
    virtual_ipaddress {{
        10.99.0.100/24
    }}
    track_script {{
        {name}
    }}
    {notify}
}}
"""
BY_STATE = """notify_master "/etc/keepalived/role - - MASTER"
    notify_backup "/etc/keepalived/role - - BACKUP"
"""
ROLE = """#!/bin/sh
case $3 in
MASTER) redis-cli replicaof no one ;;
BACKUP) [ ! -e /opt/failing ] || exit 1; [ ! -e /opt/slow ] || sleep 600; redis-cli replicaof {peer} 6379 ;;
esac
echo "$*" >>/opt/calls
"""
HEALING = """#!/bin/sh
test ! -e /opt/broken || exit 1
systemctl is-active redis-server || systemctl start redis-server
"""
POOL_SERVICE = """[Unit]
PartOf=rendezvip-pool@web.target
[Service]
{}
[Install]
WantedBy=rendezvip-pool@web.target
"""
SERVICES = {
    "reports": "ExecStart=sleep infinity",
    "relay": "ExecStart=sh -c 'test ! -e /opt/broken && exec sleep infinity'\nRestart=always\nRestartSec=1500ms",
    "backfill": "Type=oneshot\nExecStart=true",
}
PLAIN_VIP = "10.99.0.101"
PLAIN_POOL = f"""apiVersion: rendezvip/v1
kind: VipPool
metadata: {{name: plain}}
spec: {{addresses: [{PLAIN_VIP}], partition: available}}
"""
# A cache: a host that boots is an empty master.
REDIS = 'bind 0.0.0.0\nprotected-mode no\nsave ""\nrepl-diskless-sync-delay 0\ndir /run/redis\n'


def take_calls(one: Host) -> list[str]:
    """The arguments of the script's runs since the last call."""
    return one.run("touch /opt/calls; cat /opt/calls; : >/opt/calls").splitlines()


def take_states(one: Host) -> list[str]:
    """The states in these calls, without the STOP of keepalived."""
    return [call.split()[2] for call in take_calls(one) if "STOP" not in call]


class Pair(KeepalivedPair):
    """A pair whose Redis has no disk, with the keys that it has acknowledged."""

    def __init__(self, binary: Path, root: Path, home: Path, prefix: str) -> None:
        super().__init__(binary, root, home, prefix)
        self.keys: list[str] = []

    def start_keepalived(
        self, check: str = "/usr/bin/redis-cli ping", notify: str = BY_STATE, settings: str = "", name: str = "alive"
    ) -> None:
        """Makes the second host the master. With the `name` of a database for its check, the pool is a single instance."""
        first, second = self.hosts
        for one, peer, priority in ((second, first, 100), (first, second, 150)):
            one.booted()
            config = CONFIG.format(check=check, notify=notify, priority=priority, settings=settings, name=name)
            self.configure(one, config)
            one.path("/etc/keepalived/role").write_text(ROLE.format(peer=peer.address))
            one.path("/etc/keepalived/heal").write_text(HEALING)
            one.path("/etc/redis/redis.conf").write_text(REDIS)
            one.run("chmod 700 /etc/keepalived/{role,heal}; systemctl restart redis-server")
            one.run("systemctl start keepalived")
            self.await_owner(second)
        self.await_master(second)

    def convert(self, *flags: str) -> str:
        report = super().convert(*flags)
        for one in self.hosts:
            take_calls(one)
        return report

    def play(self, playbook: str) -> None:
        command = ["ansible-playbook", "-i", "inventory.json", f"rendezvip.rendezvip.{playbook}"]
        environment = os.environ | {
            "ANSIBLE_HOME": str(self.home),
            "ANSIBLE_PIPELINING": "1",
            "PYTHONPYCACHEPREFIX": str(self.home / "bytecode"),
            "ANSIBLE_SSH_ARGS": "-F none -i key -o StrictHostKeyChecking=accept-new "
                                "-o UserKnownHostsFile=known -o ControlMaster=auto -o ControlPersist=60",
        }
        done = subprocess.run(command, cwd=self.home, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr

    def install_with_ansible(self) -> None:
        collections = self.home / "collections/ansible_collections/rendezvip"
        collections.mkdir(parents=True)
        (collections / "rendezvip").symlink_to(COLLECTION)
        subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", self.home / "key"], check=True)
        for one in self.hosts:
            one.put(self.home / "key.pub", "/opt")
            one.run("install -D /opt/key.pub ~root/.ssh/authorized_keys")
        variables = {
            "ansible_become": False,
            "ansible_python_interpreter": "/usr/bin/python3",
            "node_binary_src": str(self.binary),
            "node_gossip_key": subprocess.check_output([self.binary, "keygen"], text=True),
            "node_source": {"directory": "/srv/vips"},
            "node_import_dir": str(self.home / "vips"),
        }
        hosts = {one.name: {"ansible_host": one.address} for one in self.hosts}
        (self.home / "inventory.json").write_text(json.dumps({"all": {"hosts": hosts, "vars": variables}}))
        self.play("install")

    def switch(self, master: Host) -> None:
        """Stops keepalived, on the backup first. The VIP must stay on its host."""
        self.other(master).run("systemctl disable --now keepalived")
        with self.writing("the switch from keepalived"):
            master.run("systemctl disable --now keepalived")
            until(self.owners, "a node takes the VIP", 60)
        assert self.owners() == [master], "the VIP has moved"
        master.until("systemctl is-active rendezvip-hooks-web")
        self.await_master(master)

    def await_master(self, one: Host, has_replica: bool = True) -> None:
        """Waits until the host is the only master, and each host has all acknowledged keys."""
        self.await_owner(one)
        one.until("redis-cli role | grep -x master", 90)
        if has_replica:
            self.other(one).until("redis-cli role | grep -x connected", 30)
        for each in self.hosts if has_replica else [one]:
            each.until(f"test $(redis-cli exists none {' '.join(self.keys)}) = {len(self.keys)}", 10)

    def write(self, seconds: float = 5) -> bool:
        key = f"k{len(self.keys)}"
        with contextlib.suppress(OSError):
            if ask(VIP, f"SET {key} 1", seconds) == "+OK\r\n":
                self.keys.append(key)
                return True
        return False

    @contextlib.contextmanager
    def writing(self, event: str) -> Iterator[None]:
        """Writes keys during an event, and prints the longest time without a success."""
        times = [time.monotonic()]
        is_over = threading.Event()

        def write() -> None:
            while not is_over.wait(0.02):
                if self.write(0.1):
                    times.append(time.monotonic())

        writer = threading.Thread(target=write)
        writer.start()
        try:
            yield
            count = len(times)
            until(lambda: len(times) > count + 20, "writes succeed", 30)
        finally:
            is_over.set()
            writer.join()
        print(f"{event}: no write for {max(b - a for a, b in pairwise(times)):.2f} s")


def reboot(one: Host) -> None:
    one.power_off()
    one.power_on()
    one.booted()


def keeps_keys(pair: Pair, install: Callable[[], None]) -> None:
    first, second = pair.hosts
    pair.convert()
    install()
    pair.switch(second)
    assert (take_states(first), take_states(second)) == (["BACKUP"], ["MASTER"])

    with pair.writing("a port that is silent for 1 s"):
        network.ip(None, f"link set v-{second.name} nomaster")
        time.sleep(1)
        network.ip(None, f"link set v-{second.name} master {BRIDGE}")
        time.sleep(5)
    assert (take_states(first), take_states(second)) == ([], [])
    first.run("systemctl restart rendezvip")
    first.until("grep BACKUP /opt/calls")
    second.until("rendezvip may-stop")
    pair.await_master(second)
    assert (take_states(first), take_states(second)) == (["BACKUP"], [])

    reboot(first)
    second.until("rendezvip may-stop")
    assert all(pair.write() for _ in range(100))
    pair.await_master(second)
    second.power_off()
    pair.await_master(first, has_replica=False)
    second.power_on()
    pair.await_master(first)
    assert (take_states(first), take_states(second)) == (["BACKUP", "MASTER"], ["BACKUP"])
    print(f"both hosts have all {len(pair.keys)} keys")


def assert_private_commands(one: Host) -> None:
    """The arguments of a script may be passwords."""
    units = "rendezvip-hooks-web rendezvip-backup-web"
    assert "keepalived/role" not in one.run(f"systemctl show {units}; systemctl cat {units}")
    modes = one.run("grep -rl keepalived/role /etc/rendezvip | xargs stat -c '%U %a'")
    assert set(modes.splitlines()) == {"root 400"}, modes


def redis(pair: Pair) -> None:
    """No key is lost in the switch, a short silence, or a failover to a rebooted standby."""
    pair.start_keepalived(name="redis")
    keeps_keys(pair, pair.init)

    first, second = pair.hosts
    assert_private_commands(second)
    # An operator starts the unit on the wrong host.
    first.run("systemctl start rendezvip-backup-web")
    assert not take_calls(first)

    # A host whose backup script has failed is no standby, until an operator runs the script again.
    for retry in ("rendezvip resume", "systemctl start rendezvip-backup-web"):
        second.run("touch /opt/failing; systemctl restart rendezvip")
        first.until("rendezvip status | grep 'rendezvip-backup-web.service failed'")
        first.run("rendezvip status --verbose | grep Redundant=False && ! rendezvip may-stop")
        second.run(f"rm /opt/failing; {retry}")
        first.until("rendezvip may-stop")

    # A backup script that hangs is stopped when its host gets the VIP.
    for one in pair.hosts:
        one.run("touch /opt/slow; : >/opt/calls")
    # systemd may count the script as part of the boot, so this does not wait for the boot's end.
    second.power_off()
    second.power_on()
    second.until("pgrep -fx 'sleep 600'")
    first.until("rendezvip status | grep 'waits for the backup script'")
    first.run("! rendezvip may-stop && rendezvip drain --wait")
    second.until("grep MASTER /opt/calls", 20)
    second.run("! pgrep -fx 'sleep 600'")
    second.until("! systemctl is-failed rendezvip-backup-web")

    # So is that of a former owner.
    first.until("pgrep -fx 'sleep 600' && systemctl is-active rendezvip-backup-web | grep activating")
    first.run("rendezvip resume")
    second.power_off()
    first.until("grep MASTER /opt/calls", 20)
    first.run("! pgrep -fx 'sleep 600'")
    first.until("! systemctl is-failed rendezvip-backup-web && test ! -e /run/rendezvip-pools/.failed-web")
    second.power_on()
    second.until("rendezvip status | grep 'waits for the backup script'")

    # The script also runs if the daemon crashes, and the next daemon lets it finish.
    second.until("pkill -fx 'sleep 600'")
    first.until("rendezvip may-stop")
    first.run("systemctl kill -s KILL --kill-whom=main rendezvip")
    first.until("pgrep -fx 'sleep 600'")
    sleeper = first.run("pgrep -fx 'sleep 600'")
    first.until("ls /run/rendezvip/backups | grep web")
    # A new run would begin within this time.
    time.sleep(3)
    assert first.run("pgrep -fx 'sleep 600'") == sleeper


def ansible(pair: Pair) -> None:
    """The same with the role, and without a check that tells when Redis has started."""
    pair.start_keepalived(check="/bin/true", notify="notify /etc/keepalived/role")
    keeps_keys(pair, pair.install_with_ansible)
    for one in pair.hosts:
        assert_private_commands(one)
    pair.play("uninstall")
    for one in pair.hosts:
        assert not one.run("find /etc -name 'rendezvip-*.service' -o -name 'rendezvip-*.env'")


def reboots(pair: Pair) -> None:
    """The playbook reboots the standby and then the master, whose Redis has no disk."""
    first, second = pair.hosts
    pair.start_keepalived()
    pair.convert()
    for one in pair.hosts:
        one.path("/srv/vips/plain.yaml").write_text(PLAIN_POOL)
    pair.install_with_ansible()
    pair.switch(second)
    probes = Probes([VIP, PLAIN_VIP])
    with ThreadPoolExecutor() as pool:
        play = pool.submit(pair.play, "reboot")
        for one in pair.hosts:
            until(lambda one=one: play.done() or not one.is_on(), f"{one.name} shuts down", 300)
            assert not play.done(), play.exception()
            assert all(pair.write() for _ in range(100))
            one.finish_reboot()
        play.result()
    seen = probes.stop(lambda _: [])
    pair.await_master(first)
    print(f"both hosts have all {len(pair.keys)} keys; {seen}")
    assert seen[PLAIN_VIP].lost == 0
    # The pool of Redis never has two hosts that answer, so its move has a gap. A failover would take 3 s.
    assert seen[VIP].silence < 0.5


def record_calls(pair: Pair, program: str) -> dict[str, list[list[str]]]:
    """The calls on both hosts for each event. The second host is the master before and after."""
    first, second = pair.hosts
    found = {}

    def note(event: str, master: Host) -> None:
        pair.await_master(master)
        # Surplus calls would come within this time.
        time.sleep(4)
        found[event] = [take_calls(one) for one in pair.hosts]
        print(f"{program}, {event}: {found[event]}")

    for one in pair.hosts:
        take_calls(one)
    reboot(first)
    note("the backup boots", second)
    first.run("systemctl stop redis-server; sleep 5; systemctl start redis-server")
    note("the backup's check fails and recovers", second)
    second.run("systemctl stop redis-server")
    pair.await_master(first, has_replica=False)
    second.run("systemctl start redis-server")
    note("the master's check fails and recovers", first)
    first.power_off()
    pair.await_master(second, has_replica=False)
    first.power_on()
    note("the master dies and boots", second)
    # Redis has no disk here, so no key outlives both hosts.
    pair.keys.clear()
    first.power_off()
    reboot(second)
    second.until("grep MASTER /opt/calls")
    first.power_on()
    note("both boot in turn", second)
    return found


def calls(pair: Pair) -> None:
    """One `notify` script gets the same calls, apart from FAULT, which the import reports."""
    pair.start_keepalived(notify="notify /etc/keepalived/role")
    expected = record_calls(pair, "keepalived")
    for of_hosts in expected.values():
        of_hosts[:] = [[call for call in own if "FAULT" not in call] for own in of_hosts]
    expected["the master's check fails and recovers"][1].insert(0, "INSTANCE web BACKUP 100")
    # Without a master to copy from, a host that boots runs no backup script.
    del expected["both boot in turn"][1][0]
    pair.convert()
    pair.init()
    pair.switch(pair.hosts[1])
    assert record_calls(pair, "rendezvip") == expected


def root_check(pair: Pair) -> None:
    """A check that only root can run heals its service. Without a fresh success, the VIP moves."""
    first, second = pair.hosts
    pair.start_keepalived(check="/etc/keepalived/heal 'with an argument'")
    pair.convert("--root-checks=alive")
    pair.init()
    pair.switch(second)
    # The check may start Redis before it has stopped. systemd then cancels the stop, and systemctl fails.
    process = "systemctl show --value --property MainPID redis-server"
    stopped = second.run(process).strip()
    second.run("systemctl stop redis-server", check=False)
    second.until(f"[ $({process}) != {stopped} ] && systemctl is-active redis-server", 20)
    assert pair.owners() == [second]
    second.run("! runuser -u rendezvip -- touch /run/rendezvip-check-alive/passes")
    unit = "rendezvip-check-alive"
    for owner, fault, repair in (
        (second, "touch /opt/broken", "rm /opt/broken"),
        (first, f"systemctl kill -s STOP {unit}", f"systemctl kill -s CONT {unit}"),
        (second, f"systemctl stop {unit}", f"systemctl start {unit}"),
    ):
        owner.until("rendezvip may-stop")
        owner.run(fault)
        pair.await_owner(pair.other(owner))
        owner.run(repair)
    first.run("echo 'true || systemctl stop keepalived' >>/etc/keepalived/heal")
    first.run("rendezvip doctor --for 1s | grep 'alive stops keepalived'")


def assert_backup_script_spares(master: Host) -> None:
    """A start of the daemon runs no backup script on the host where keepalived has the VIP."""
    master.run("systemctl restart rendezvip")
    master.until("systemctl status rendezvip | grep '2 of 2 nodes alive'")
    # The call would come within this time.
    time.sleep(3)
    assert not take_calls(master)


def assert_no_node_served(pair: Pair) -> None:
    for one in pair.hosts:
        one.run("! journalctl -u rendezvip -u rendezvip-hooks-web | grep -E ' took |Starting.*Hooks'")


def election(pair: Pair) -> None:
    """keepalived fails over, boots and restarts beside the nodes. Later it returns after a purge."""
    first, second = pair.hosts
    pair.start_keepalived()
    pair.convert("--active-active")
    pair.init()
    assert_backup_script_spares(second)
    reboot(first)
    for master in (second, first):
        pair.await_master(master)
        master.run("systemctl stop keepalived; sleep 8; systemctl start keepalived")
    pair.await_master(second)
    assert_no_node_served(pair)

    for one in pair.hosts:
        one.power_off()
    for one in pair.hosts:
        one.power_on()
    until(pair.owners, "keepalived elects a master after the boot", 90)
    for one in pair.hosts:
        one.booted().until("systemctl is-active rendezvip")
    second.until("journalctl -b -u keepalived | grep 'Entering BACKUP'")
    first.run("systemctl stop keepalived")
    pair.await_owner(second)
    assert_no_node_served(pair)

    first.run("/etc/keepalived/role - - BACKUP")
    second.run("systemctl restart keepalived")
    pair.await_master(second)
    assert_no_node_served(pair)
    pair.switch(second)

    with socket.create_connection((VIP, 6379), 5):
        time.sleep(3)
        for one in (second, first):
            one.run("systemctl disable --now rendezvip")
        second.run(f"ip address show dev lo | grep -F {VIP} && systemctl start keepalived")
        second.until(f"ip address show dev eth0 | grep -F {VIP}", 30)
        # The node would remove its fence within this time.
        time.sleep(5)
        assert not pair.owners(), "a stopped node has removed its fence"
        second.run("rendezvip purge --yes && systemctl restart keepalived")
        pair.await_master(second)
        until(pair.write, "keepalived serves new clients", 30)


def late_port(pair: Pair) -> None:
    """The standby boots behind a silent port. `vrrp_startup_delay` keeps it from becoming a master."""
    first, second = pair.hosts
    pair.start_keepalived(settings="vrrp_startup_delay 20")
    pair.convert()
    pair.init()
    pair.switch(second)
    second.until("rendezvip may-stop")
    assert take_states(first) == ["BACKUP"]
    first.power_off()
    first.power_on()
    network.ip(None, f"link set v-{first.name} nomaster")
    first.until("systemctl is-active redis-server", 60)
    time.sleep(15)
    network.ip(None, f"link set v-{first.name} master {BRIDGE}")
    second.until("rendezvip may-stop", 60)
    pair.await_master(second)
    assert take_states(first) == ["BACKUP"]


def direct_routing(pair: Pair) -> None:
    """Both hosts have the VIP on `lo`. The way back starts keepalived before the nodes stop."""
    first, second = pair.hosts
    for one in pair.hosts:
        one.booted().run(f"sysctl net.ipv4.conf.all.arp_ignore=1; ip address add {VIP}/32 dev lo")
    pair.start_keepalived()
    pair.convert("--active-active")
    pair.init()
    pair.switch(second)
    with socket.create_connection((VIP, 6379), 5):
        time.sleep(3)
        second.run("systemctl stop rendezvip")
        pair.await_master(first)
        second.run("systemctl start keepalived; sleep 5")
        for one in pair.hosts:
            one.run("systemctl disable --now rendezvip && rendezvip purge --yes")
            one.run(f"ip -o address show dev lo | grep '{VIP}.*valid_lft forever'")
        for one in pair.hosts:
            one.run("systemctl restart keepalived")
        pair.await_master(first)
        until(pair.write, "keepalived serves new clients", 30)


def failed_service(pair: Pair) -> None:
    """The status names a service of the pool that has failed on the owner, and nothing else."""
    first, second = pair.hosts
    pair.start_keepalived()
    pair.convert()
    pair.init()
    pair.switch(second)
    for one in pair.hosts:
        for name, settings in SERVICES.items():
            one.path(f"/etc/systemd/system/{name}.service").write_text(POOL_SERVICE.format(settings))
            one.run(f"systemctl enable {name}")
    second.run(f"systemctl start {' '.join(SERVICES)}")
    first.run("systemctl start reports; systemctl kill -s KILL reports")
    second.run("systemctl kill -s KILL relay")
    first.until("rendezvip may-stop")
    # A wrong note would come within this time.
    time.sleep(10)
    first.run("systemctl is-failed reports && ! rendezvip status | grep failed")

    for name, fault, repair in (
        ("reports", "systemctl kill -s KILL reports", "systemctl start reports"),
        ("relay", "touch /opt/broken; systemctl restart relay", "rm /opt/broken"),
    ):
        second.run(fault)
        first.until(f"rendezvip status | grep '{second.name}.*{name}.service failed'", 30)
        print(first.run("rendezvip status", check=False))
        assert pair.owners() == [second]
        second.run(repair)
        first.until("! rendezvip status | grep failed", 30)


def ipv6_only(pair: Pair) -> None:
    """The role installs an import on hosts without IPv4, and the pair fails over."""
    first, second = pair.hosts
    vip = "fd99::100"
    for one, priority in ((first, 150), (second, 100)):
        assert not one.booted().run("ip -4 address show scope global")
        config = CONFIG.format(check="/bin/true", notify="", priority=priority, settings="", name="alive")
        pair.configure(one, config.replace(f"{VIP}/24", f"{vip}/64"))
        one.path("/etc/redis/redis.conf").write_text(REDIS.replace("0.0.0.0", "::"))
        one.run("systemctl restart redis-server")
    pair.convert()
    pair.install_with_ansible()
    for owner in (first, second):
        owner.until(f"rendezvip status | grep '{vip} .* held  *{owner.name}'", 60)
        until(lambda: ask(vip, "PING") == "+PONG\r\n", "the VIP replies", 30, ignoring=(OSError,))
        if owner is first:
            first.until("rendezvip may-stop")
            first.power_off()
    first.power_on()
    second.until("rendezvip may-stop")


def main() -> None:
    every = (redis, ansible, reboots, calls, root_check, election, late_port, direct_routing, failed_service, ipv6_only)
    cases = {it.__name__: it for it in every}
    if len(sys.argv) < 3 or not set(sys.argv[3:]) <= set(cases):
        raise SystemExit(__doc__)
    root = debian.root_with_services(Path(sys.argv[2]).resolve(), "migration", ["keepalived", "redis-server"])
    home = isolate(afterwards=host.sweep)
    mount_tmpfs(home)
    network.add_bridge(BRIDGE, [f"{CLIENT}/24", "fd99::200/64"])
    for name in sys.argv[3:] or cases:
        pair = Pair(Path(sys.argv[1]).resolve(), root, home / name, "fd99::" if name == "ipv6_only" else "10.99.0.")
        try:
            cases[name](pair)
        except BaseException:
            for one in pair.hosts:
                print(one.run("rendezvip status; journalctl -n 40 -u 'rendezvip*' -u keepalived", check=False))
            raise
        for one in pair.hosts:
            one.power_off()
        network.ip(None, f"neighbour flush dev {BRIDGE}")
        print(f"passed: {name}")


if __name__ == "__main__":
    main()
