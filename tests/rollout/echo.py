"""A service on each host that repeats what it receives, and open connections to it."""

import contextlib
import shlex
from collections.abc import Collection, Iterator

from kit.connections import Connections
from kit.host import Host

PORT = 80
UNIT = "repeat"
SERVER = f"""
import asyncio

async def repeat(reader, writer):
    while data := await reader.read(64):
        writer.write(data)
    writer.close()

async def serve():
    server = await asyncio.start_server(repeat, "0.0.0.0", {PORT}, backlog=1024)
    await server.serve_forever()

asyncio.run(serve())
"""


def install_checked_service(one: Host) -> None:
    """Runs the service on the port that the tutorials check, also after a boot."""
    server = SERVER.replace(f'"0.0.0.0", {PORT},', '["0.0.0.0", "::"], 443,')
    unit = "[Service]\nExecStart=python3 /srv/checked.py\n[Install]\nWantedBy=multi-user.target"
    one.run(f"echo {shlex.quote(server)} >/srv/checked.py")
    one.run(f"echo '{unit}' >/etc/systemd/system/checked.service; systemctl enable --now checked")
    one.until("ss -Hltn | grep ':443 '")


@contextlib.contextmanager
def connections(hosts: Collection[Host], vips: list[str], count: int) -> Iterator[Connections]:
    """Runs the service, and keeps so many connections to the VIPs busy."""
    for one in hosts:
        one.run(f"systemd-run --quiet --collect --unit {UNIT} python3 -c {shlex.quote(SERVER)}")
        one.until(f"ss -Hltn | grep ':{PORT} '")
    with Connections(None, vips, count // len(vips), interval=0.5, patience=5) as opened:
        yield opened
    for one in hosts:
        one.run(f"systemctl stop {UNIT}")
