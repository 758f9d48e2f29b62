"""A host: Debian with systemd as PID 1, in namespaces, on a bridge that all hosts share.

A host ends with the namespaces of the test. Only an empty cgroup remains, which `sweep` removes.
"""

import os
import shlex
import signal
import subprocess
from pathlib import Path

from . import Failure, network
from .isolation import mount_tmpfs
from .waiting import until

CGROUP = "rendezvip-rollout"

# The start of PID 1, in the new namespaces.
BOOT = r"""
set -e
mountpoint -q {place} || mount -t tmpfs tmpfs {place}
mkdir -p {place}/upper {place}/work {place}/root
mount -t overlay overlay -o lowerdir={lower},upperdir={place}/upper,workdir={place}/work {place}/root
cd {place}/root
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=1777 tmpfs tmp
mount -t tmpfs -o mode=755 tmpfs dev
for device in null zero full random urandom tty; do touch dev/$device; mount --bind /dev/$device dev/$device; done
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
touch dev/console
mount --bind {console} dev/console
hostname {name}
echo {name} > etc/hostname
mkdir .outside
pivot_root . .outside
umount -l .outside
rmdir .outside
exec env -i container=rollout PATH=/usr/sbin:/usr/bin:/sbin:/bin /lib/systemd/systemd --unit=multi-user.target
"""

# Lists everything that rendezvip could leave behind, without logs, caches and other files that change by themselves.
STATE = r"""
# Addresses of a link that has just come up are tentative for a second (RFC 4862, section 5.4).
until [ -z "$(ip -o address show tentative)" ]; do sleep 0.1; done
for file in passwd group shadow gshadow; do sed "s/^/$file /" /etc/$file | sort; done
dpkg --list | awk '$1 ~ /^[a-z][a-zA-Z]$/ {print "package", $1, $2, $3}'
systemctl list-unit-files --no-legend | sed 's/^/unit /'
systemctl list-units --all --no-legend --plain --type=service,socket,timer | awk '{print "runs", $1, $3, $4}' |
    grep -v -e 'session-' -e 'user@' -e 'ssh@' -e user-runtime-dir@
ip -o address | sed -e 's/ valid_lft.*//' -e 's/^/address /'
ip route show table all | sed 's/^/route /'
nft list ruleset | sed -e 's/counter packets [0-9]* bytes [0-9]*/counter/' -e 's/^/filter /'
grep -rH . /proc/sys/net/ipv4/conf /proc/sys/net/ipv6/conf 2>/dev/null | grep -v stable_secret | sed 's/^/sysctl /'
ss -Hlntu | awk '{print "listens", $1, $5}'
find /etc /usr /var /opt /root /srv /boot -xdev \
    -not -path '/var/log*' -not -path '/var/cache/*' -not -path '/var/lib/apt*' -not -path '/var/lib/dpkg*' \
    -not -path '/var/tmp*' -not -path '/var/lib/systemd/*' -not -path '*/.ansible*' -not -path '*/__pycache__*' \
    -not -name '*-' -not -name '*.xml.old' -not -name '.updated' -not -name ld.so.cache -not -type d \
    -printf 'file %p %m %u %g %l %s\n' | sort
find /etc /usr /var /opt /root /srv -xdev -type d -not -path '/var/tmp/*' -not -path '*/.ansible*' -not -path '/var/log/*' \
    -not -path '/var/cache/apt/*' -not -path '/var/lib/apt/*' \
    -not -path '/var/lib/systemd/*' -not -path '*/__pycache__*' -printf 'folder %p %m %u %g\n' | sort
find /etc -xdev -type f -not -name '*-' -not -name '*.xml.old' -not -name .updated -not -name ld.so.cache -exec sha256sum {} + | sed 's/^/content /' | sort
find /run -maxdepth 1 -not -name motd.dynamic -printf 'run %p %m %u\n' | sort
"""


class Host:
    """A host, which boots at once. With `keeps_disk`, its files survive `power_off`."""

    def __init__(self, name: str, address: str, lower: Path, folder: Path, bridge: str, keeps_disk: bool = False):
        self.name, self.address = name, address
        place = folder / name
        place.mkdir(parents=True)
        if keeps_disk:
            mount_tmpfs(place)
        self.console = folder / f"{name}.console"
        self.console.touch()
        self._boot = BOOT.format(place=place, lower=lower, name=name, console=self.console)
        self._bridge = bridge
        self._mac: str | None = None
        self.power_on()

    def power_on(self):
        cgroup = _cgroup2() / CGROUP / self.name
        cgroup.mkdir(parents=True, exist_ok=True)
        enter = f"echo $$ > {cgroup}/cgroup.procs && exec unshare --fork --kill-child=KILL --pid --mount --net --uts --ipc --cgroup bash -c "
        self._outer = subprocess.Popen(["bash", "-c", enter + shlex.quote(self._boot)], stdin=subprocess.DEVNULL,
                                       stdout=self.console.open("w"), stderr=subprocess.STDOUT)
        self.pid = self._wait(self._child, "has a PID 1")
        self._wait(self._own_network, "has a network namespace")
        network.ip(self.pid, "link set lo up")
        network.plug(self.pid, self._bridge, f"v-{self.name}", mac=self._mac)
        network.configure(self.pid, [f"{self.address}/{64 if ':' in self.address else 24}"])
        # Until then, a command would still see the files of this machine.
        self._wait(lambda: Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n", "runs systemd")

    def power_off(self):
        """Ends the host without a last packet."""
        self._remember_mac()
        network.ip(None, f"link set v-{self.name} nomaster")
        os.kill(self.pid, signal.SIGKILL)
        self._await_end()

    def shut_down(self):
        """Lets systemd stop all services, and end the host."""
        self._remember_mac()
        # systemd(1) starts poweroff.target on this signal.
        os.kill(self.pid, signal.SIGRTMIN + 4)
        self._await_end()

    def finish_reboot(self) -> None:
        """Starts a host again that has run `reboot`, which only ends its namespaces."""
        self._await_end()
        self.power_on()

    def is_on(self) -> bool:
        return self._outer.poll() is None

    def _remember_mac(self):
        self._mac = self.path("/sys/class/net/eth0/address").read_text().strip()

    def _await_end(self):
        self._outer.wait()
        network.run(None, f"ip link delete v-{self.name}", check=False)
        sweep(self.name)

    def _child(self):
        children = Path(f"/proc/{self._outer.pid}/task/{self._outer.pid}/children").read_text().split()
        return int(children[0]) if children else None

    def _own_network(self):
        return os.readlink(f"/proc/{self.pid}/ns/net") != os.readlink("/proc/self/ns/net")

    def _wait(self, ask, what):
        def describe():
            return f"{self.name} {what}:\n{self.console.read_text()[-3000:]}"

        def ask_running_host():
            if self._outer.poll() is not None:
                raise Failure(f"the host ended during the wait until {describe()}")
            return ask()

        return until(ask_running_host, describe, 60, ignoring=(OSError,))

    def booted(self):
        """Waits until systemd has finished the boot."""
        self._wait(lambda: self.run("systemctl is-system-running", check=False).strip() in ("running", "degraded"), "has booted")
        self._remember_mac()
        return self

    def run(self, script: str, check=True) -> str:
        """Runs a shell script on the host and returns its output."""
        command = ["nsenter", "--target", str(self.pid), "--mount", "--pid", "--net", "--uts", "--ipc", "--cgroup",
                   "env", "-i", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin", "bash", "-c", script]
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
        if check and done.returncode != 0:
            raise Failure(f"{self.name}: `{script}` ended with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def until(self, script: str, seconds=120):
        """Repeats a shell script on the host until it succeeds."""
        def succeeds():
            self.run(script)
            return True

        def describe():
            return f"a script succeeds:\n{self.run('journalctl --lines 60 --no-pager')}"

        until(succeeds, describe, seconds, pause=0.25, ignoring=(Failure,))

    def path(self, inside: str) -> Path:
        """The path by which this process reaches a file of the host."""
        return Path(f"/proc/{self.pid}/root{inside}")

    def put(self, source: Path, directory: str):
        """Copies a file or a directory to the host."""
        subprocess.run(["cp", "--archive", source, self.path(directory)], check=True)

    def state(self) -> list[str]:
        """Lists the state of the host, to compare it later."""
        return self.run(STATE).splitlines()


def _cgroup2() -> Path:
    for line in Path("/proc/self/mounts").read_text().splitlines():
        _, where, kind, *_ = line.split()
        if kind == "cgroup2":
            return Path(where)
    raise SystemExit("no cgroup2 file system is mounted: systemd cannot run without")


def sweep(name: str = ""):
    """Removes the empty cgroups of earlier hosts, or of one."""
    top = _cgroup2() / CGROUP / name
    for folder, _, _ in os.walk(top, topdown=False):
        try:
            os.rmdir(folder)
        except OSError:
            pass  # Another run still uses it.
