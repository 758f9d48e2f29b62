#!/usr/bin/env python3
"""At a reboot, the VIP leaves its owner before the service behind it stops.

    tests/rollout/shutdown.py PROGRAM FOLDER      as root; FOLDER keeps the hosts' Debian between runs
"""

import subprocess
import sys
import time
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "support"))

from kit import debian, host, network
from kit.connections import connect
from kit.isolation import isolate

PACKAGING = Path(__file__).resolve().parents[2] / "packaging"
NODES = {"edge-a": "10.99.0.10", "edge-b": "10.99.0.11", "edge-c": "10.99.0.12"}
VIP = "10.99.0.100"
SERVER = """import socket
server = socket.create_server(("", 80))
while True:
    with server.accept()[0] as client:
        client.send(socket.gethostname().encode())
"""
# Without help, systemd always stops a service with this order before the daemon.
UNIT = """[Unit]
After=rendezvip.service
[Service]
ExecStart=python3 /srv/server.py
[Install]
WantedBy=multi-user.target
"""
AGENT = "{apiVersion: rendezvip/v1, kind: Agent, source: {directory: /srv/vips}}"


def manifest(kind: str, name: str, spec: str) -> str:
    return f"---\n{{apiVersion: rendezvip/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"


def install(one: host.Host, program: Path, key: bytes) -> None:
    one.run("mkdir /etc/rendezvip /srv/vips /usr/libexec/rendezvip")
    one.put(program, "/usr/bin/rendezvip")
    one.put((PACKAGING / "follow-pools").resolve(), "/usr/libexec/rendezvip")
    one.put(PACKAGING / "rendezvip.sysusers", "/usr/lib/sysusers.d/rendezvip.conf")
    for unit in [PACKAGING / "rendezvip.service", *PACKAGING.glob("rendezvip-*")]:
        one.put(unit.resolve(), "/etc/systemd/system")
    # With slow heartbeats, no stall of this machine moves the VIP.
    manifests = manifest("Cluster", "lab", "failover: {heartbeat: 500ms}")
    manifests += "".join(manifest("Node", name, f"address: {address}") for name, address in NODES.items())
    manifests += manifest("VipPool", "web", f"addresses: [{VIP}], activeActive: true")
    one.path("/srv/vips/lab.yaml").write_text(manifests)
    one.path("/srv/server.py").write_text(SERVER)
    one.path("/etc/systemd/system/web.service").write_text(UNIT)
    one.path("/etc/rendezvip/node.yaml").write_text(AGENT)
    one.path("/etc/rendezvip/gossip.key").write_bytes(key)
    one.run("systemd-sysusers && chown rendezvip: /etc/rendezvip/gossip.key && chmod 600 /etc/rendezvip/gossip.key && "
            "systemctl enable --quiet --now --no-block rendezvip web")


def ask() -> str:
    """Returns the name of the host that serves the VIP."""
    with connect(None, VIP, 80, timeout=5) as connection:
        return connection.recv(100).decode()


def check(program: Path, root: Path, folder: Path) -> None:
    network.add_bridge("lan", ["10.99.0.1/24"])
    key = subprocess.run([program, "keygen"], check=True, capture_output=True).stdout
    hosts = {name: host.Host(name, address, root, folder, "lan") for name, address in NODES.items()}
    for one in hosts.values():
        install(one.booted(), program, key)
    for one in hosts.values():
        one.until(f"ss -Hltn sport 80 | grep . && rendezvip may-stop && rendezvip status | grep '{VIP}.* held'")

    owner = ask()
    main_pid = "systemctl show --property=MainPID rendezvip"
    before = hosts[owner].run(main_pid)
    hosts[owner].run("systemctl try-restart rendezvip-shutdown")
    assert hosts[owner].run(main_pid) == before, "the daemon stopped without a shutdown"

    hosts[owner].run("systemd-run --quiet --on-active=0.5 --timer-property=AccuracySec=1ms systemctl start reboot.target")
    answers: list[str] = []
    end = time.monotonic() + 60
    while hosts[owner].path("/").exists():
        assert time.monotonic() < end, f"{owner} does not shut down:\n{hosts[owner].console.read_text()[-3000:]}"
        try:
            answers.append(ask())
        except ConnectionRefusedError:
            answers.append("refused")
        except (ConnectionResetError, TimeoutError):
            pass  # A reboot ends the connections that the old owner has accepted.
        time.sleep(0.002)
    print(f"the reboot of {owner} refused {answers.count('refused')} of {len(answers)} connections")
    assert "refused" not in answers and ask() != owner


def main() -> None:
    program, keep = (Path(argument).resolve() for argument in sys.argv[1:])
    root = debian.root(keep)
    check(program, root, isolate(afterwards=host.sweep))


if __name__ == "__main__":
    main()
