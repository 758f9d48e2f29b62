"""Two hosts with keepalived and Redis, which can move to an unedited import."""

import re
import socket
import subprocess
from pathlib import Path

from .host import Host
from .observer import Observer
from .waiting import until

BRIDGE = "segment"
CLIENT = "10.99.0.200"
VIP = "10.99.0.100"


def ask(address: str, commands: str, seconds: float = 5) -> str:
    """Sends commands to Redis, one on each line, and returns all replies."""
    with socket.create_connection((address, 6379), seconds) as connection:
        connection.sendall(f"{commands}\nQUIT\n".encode())
        with connection.makefile("rb") as replies:
            return replies.read().decode().removesuffix("+OK\r\n")


class KeepalivedPair:
    """The hosts boot at once, on `BRIDGE`. The first one has the higher priority."""

    def __init__(self, binary: Path, root: Path, home: Path, prefix: str = "10.99.0.") -> None:
        self.binary, self.home = binary, home
        self.hosts = [Host(f"db{n}", f"{prefix}1{n}", root, home, BRIDGE, True) for n in (1, 2)]

    def configure(self, one: Host, config: str) -> None:
        """Gives a keepalived.conf to the host, and keeps a copy for the import."""
        (self.home / f"{one.name}.conf").write_text(config)
        one.path("/etc/keepalived/keepalived.conf").write_text(config)

    def convert(self, *flags: str) -> str:
        """Copies the import's files to the hosts, and returns its report."""
        nodes = ",".join(f"{one.name}={one.address}" for one in self.hosts)
        command = f"import keepalived db1.conf db2.conf --nodes {nodes} --out vips".split()
        report = subprocess.check_output([self.binary, *command, *flags], cwd=self.home, text=True)
        for one in self.hosts:
            one.put(self.home / "vips", "/srv")
        return report

    def init(self) -> None:
        """Starts the nodes beside keepalived, as docs/pair-from-keepalived.md says."""
        first, second = self.hosts
        for one in self.hosts:
            one.put(self.binary, "/usr/local/bin/rendezvip")
        steps = first.run("cd /opt; rendezvip init --here --from /srv/vips")
        [join] = re.findall(r"rendezvip init --join .*", steps)
        second.put(first.path("/opt/rendezvip.join"), "/opt")
        assert "keepalived still runs" in second.run(f"cd /opt; {join}")

    def other(self, one: Host) -> Host:
        return self.hosts[1 - self.hosts.index(one)]

    def owners(self) -> list[Host]:
        with Observer(None, BRIDGE, [CLIENT]) as observer:
            macs = {reply.mac for reply in observer.replies(VIP, 0.5)}
        paths = {one: one.path("/sys/class/net/eth0/address") for one in self.hosts}
        return [
            one for one, path in paths.items() if path.exists() and path.read_text().strip() in macs
        ]

    def await_owner(self, one: Host) -> None:
        until(lambda: self.owners() == [one], f"{one.name} alone answers for the VIP", 60)
