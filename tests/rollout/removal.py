#!/usr/bin/env python3
"""A node that is removed while a client is connected leaves nothing, and keepalived serves there.

    tests/rollout/removal.py DEB RPM FOLDER [CASE...]

FOLDER keeps the Debian that the hosts boot. The cases are `deb`, `rpm`, `broken_config`,
`playbook` and `playbook_with_binary`. Run it as root, with Ansible in PATH.
"""

import contextlib
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

import echo
from kit import debian, host, network
from kit.connections import connect, exchange
from kit.host import Host
from kit.isolation import isolate, mount_tmpfs
from kit.waiting import until

COLLECTION = Path(__file__).resolve().parents[2] / "ansible"
BRIDGE = "segment"
ADDRESS = "10.99.0.10"
VIP = "10.99.0.100"
host.CGROUP = f"rendezvip-removal-{os.environ.setdefault('REMOVAL_RUN', str(os.getpid()))}"

# With slow heartbeats, no stall of this machine matters.
MANIFESTS = f"""
{{apiVersion: rendezvip/v1, kind: Cluster, metadata: {{name: lab}}, spec: {{failover: {{heartbeat: 500ms}}}}}}
---
{{apiVersion: rendezvip/v1, kind: Node, metadata: {{name: lb1}}, spec: {{address: {ADDRESS}}}}}
---
{{apiVersion: rendezvip/v1, kind: VipPool, metadata: {{name: web}}, spec: {{addresses: [{VIP}], activeActive: true}}}}
"""
NODE = "{apiVersion: rendezvip/v1, kind: Agent, source: {directory: /srv/vips}}"
KEEPALIVED = f"""vrrp_instance web {{
    interface eth0
    virtual_router_id 7
    advert_int 0.2
    virtual_ipaddress {{
        {VIP}/24
    }}
}}
"""
KERNEL = """
until [ -z "$(ip -o address show tentative)" ]; do sleep 0.1; done
ip -o link; ip -o address; ip route show table all; ip rule; ip -6 rule; nft list tables
grep -rH . /proc/sys/net/ipv4/conf; pgrep -a rendezvip || true
"""


class Site:
    """A host with an echo service, and the files that install rendezvip there."""

    def __init__(self, root: Path, home: Path, deb: Path, rpm: Path) -> None:
        home.mkdir()
        self.home = home
        self.deb = deb
        subprocess.run(["dpkg-deb", "--extract", deb, home / "package"], check=True)
        self.binary = home / "package/usr/bin/rendezvip"
        self.key = subprocess.check_output([self.binary, "keygen"], text=True)
        self.host = Host("lb1", ADDRESS, root, home, BRIDGE).booted()
        self.host.put(deb, "/opt/rendezvip.deb")
        self.host.put(rpm, "/opt/rendezvip.rpm")
        self.host.run("mkdir /srv/vips")
        self.host.path("/srv/vips/lab.yaml").write_text(MANIFESTS)
        self.host.path("/srv/echo.py").write_text(echo.SERVER)
        self.host.run("systemd-run --quiet python3 /srv/echo.py")
        self.untouched = set(self.host.run(KERNEL).splitlines())

    def start_node(self) -> None:
        self.host.path("/etc/rendezvip/node.yaml").write_text(NODE)
        self.host.path("/etc/rendezvip/gossip.key").write_text(self.key)
        self.host.run("cd /etc/rendezvip; chown rendezvip: gossip.key; chmod 600 gossip.key; systemctl start rendezvip")

    def write_inventory(self, **source: str) -> None:
        collections = self.home / "collections/ansible_collections/rendezvip"
        collections.mkdir(parents=True)
        (collections / "rendezvip").symlink_to(COLLECTION)
        subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-f", self.home / "key"], check=True)
        self.host.put(self.home / "key.pub", "/opt")
        self.host.run("install -D /opt/key.pub ~root/.ssh/authorized_keys")
        variables = {
            "ansible_host": ADDRESS,
            "ansible_become": False,
            "ansible_python_interpreter": "/usr/bin/python3",
            "node_gossip_key": self.key,
            "node_source": {"directory": "/srv/vips"},
        }
        (self.home / "inventory.json").write_text(json.dumps({"all": {"hosts": {"lb1": variables | source}}}))

    def play(self, playbook: str) -> None:
        command = ["ansible-playbook", "-i", "inventory.json", f"rendezvip.rendezvip.{playbook}"]
        environment = os.environ | {
            "ANSIBLE_HOME": str(self.home),
            "ANSIBLE_PIPELINING": "1",
            "ANSIBLE_SSH_ARGS": "-F none -i key -o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=known "
                                "-o ControlMaster=auto -o ControlPersist=60",
        }
        done = subprocess.run(command, cwd=self.home, env=environment, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr

    @contextlib.contextmanager
    def removal(self) -> Iterator[None]:
        """Keeps a client connected during the block. Then judges the host."""
        await_service("the node")
        with connect(None, VIP, echo.PORT, 10) as connection:
            exchange(connection)
            yield
            changed = set(self.host.run(KERNEL).splitlines()) ^ self.untouched
            assert not changed, "the removal has left:\n" + "\n".join(sorted(changed))
            self.host.path("/etc/keepalived/keepalived.conf").write_text(KEEPALIVED)
            self.host.run("systemctl start keepalived")
            await_service("keepalived")


def await_service(server: str) -> None:
    """Waits until a client without an ARP entry is served."""
    def is_served() -> bool:
        network.ip(None, f"neigh flush dev {BRIDGE}")
        with connect(None, VIP, echo.PORT, 2) as connection:
            return bool(exchange(connection))

    until(is_served, f"{server} serves the VIP", 60, pause=0.25, ignoring=(OSError,))


def deb(site: Site) -> None:
    """The state survives, so the node can return."""
    site.host.run("dpkg --install /opt/rendezvip.deb")
    site.start_node()
    with site.removal():
        site.host.run("dpkg --remove rendezvip && test -s /var/lib/rendezvip/desired")
    site.host.run("systemctl stop keepalived; dpkg --install /opt/rendezvip.deb; systemctl start rendezvip")
    with site.removal():
        site.host.run("dpkg --purge rendezvip && ! id rendezvip && test ! -e /var/lib/rendezvip")


def rpm(site: Site) -> None:
    site.host.run("rpm --install --nodeps /opt/rendezvip.rpm")
    site.start_node()
    with site.removal():
        site.host.run("rpm --erase rendezvip && test -s /var/lib/rendezvip/desired")


def broken_config(site: Site) -> None:
    site.host.run("dpkg --install /opt/rendezvip.deb")
    site.start_node()
    with site.removal():
        site.host.run("echo '[' >>/etc/rendezvip/node.yaml; dpkg --remove rendezvip")


def playbook(site: Site) -> None:
    site.write_inventory(node_package_src=str(site.deb))
    site.play("install")
    with site.removal():
        site.play("uninstall")


def playbook_with_binary(site: Site) -> None:
    """A second run finds nothing to do."""
    site.write_inventory(node_binary_src=str(site.binary))
    site.play("install")
    with site.removal():
        site.play("uninstall")
    site.play("uninstall")


def main(usage: str, functions: list[Callable[[Site], None]]) -> None:
    cases = {function.__name__: function for function in functions}
    if len(sys.argv) < 4 or not set(sys.argv[4:]) <= set(cases):
        raise SystemExit(usage)
    deb_file, rpm_file, keep = (Path(argument).resolve() for argument in sys.argv[1:4])
    root = debian.root_with_services(keep, "removal", ["keepalived", "rpm"])
    home = isolate(afterwards=host.sweep)
    mount_tmpfs(home)
    network.add_bridge(BRIDGE, ["10.99.0.200/24"])
    for name in sys.argv[4:] or cases:
        site = Site(root, home / name, deb_file, rpm_file)
        cases[name](site)
        site.host.power_off()
        print(f"{name}: fine")


if __name__ == "__main__":
    main(__doc__, [deb, rpm, broken_config, playbook, playbook_with_binary])
