"""PostgreSQL with two streaming replicas. A host that gets a VIP promotes its replica."""

import contextlib
import shutil
import signal
import socket
import struct
import subprocess
from collections import Counter
from itertools import pairwise

from hosts import IPV4, VIPS, Cluster, Host, log
from kit import network
from kit.waiting import until
from service import (
    ACROSS,
    LIBRARIES,
    PACKAGES,
    TIMEOUT_SECONDS,
    Service,
    Writer,
    await_writes,
)

PROGRAMS = PACKAGES / "usr/lib/postgresql/15/bin"
AS_USER = {"user": "nobody", "env": LIBRARIES, "cwd": "/"}
# All hosts share /dev/shm and /tmp with this machine, so the servers use neither.
SETTINGS = """listen_addresses = '*'
unix_socket_directories = ''
dynamic_shared_memory_type = mmap
shared_buffers = 8MB
"""
ACCESS = "host all all all trust\nhost replication all all trust\n"
# The query is that of examples/services/hosts/promote.
PROMOTE = f"""#!/bin/sh
export LD_LIBRARY_PATH={LIBRARIES["LD_LIBRARY_PATH"]}
{PROGRAMS}/psql -h 127.0.0.1 -U postgres -Atc 'SELECT pg_promote() WHERE pg_is_in_recovery()'
"""
# Replication is asynchronous, so any move can lose the rows of the former primary's last moment.
IN_FLIGHT_SECONDS = 0.25
WINDOW_WRITES = 20


def query(address: str, statement: str, seconds: float = TIMEOUT_SECONDS) -> list[str]:
    """Runs a statement with one column on a new connection. An error is an `OSError`.

    The messages are in PostgreSQL's manual, "Frontend/Backend Protocol". psql would cost several
    times the CPU time.
    """

    def with_length(body: bytes) -> bytes:
        return struct.pack("!I", len(body) + 4) + body

    startup = with_length(b"\0\3\0\0user\0postgres\0\0")
    values = []
    with (
        socket.create_connection((address, 5432), seconds) as connection,
        connection.makefile("rb") as replies,
    ):
        for request in startup, b"Q" + with_length(statement.encode() + b"\0"):
            connection.sendall(request)
            kind = None
            while kind != b"Z":
                header = replies.read(5)
                if len(header) < 5:
                    raise ConnectionResetError
                kind, length = struct.unpack("!cI", header)
                body = replies.read(length - 4)
                if kind == b"E":
                    raise OSError(body.replace(b"\0", b" ").decode())
                if kind == b"D":
                    values.append(body[6:].decode())
        connection.sendall(b"X" + with_length(b""))
    return values


def insert(vip: str, text: str) -> str:
    statement = f"INSERT INTO written VALUES ('{text}') RETURNING current_setting('cluster_name')"
    return query(vip, statement)[0]


def await_result(address: str, statement: str) -> list[str]:
    what = f"{address} has a result for `{statement}`"
    return until(lambda: query(address, statement, 10), what, 90, ignoring=(OSError,))


class Database(Service):
    """Each family has a client that commits rows. All its rows count, not only a window's."""

    def __init__(self, cluster: Cluster, stack: contextlib.ExitStack) -> None:
        super().__init__(cluster, stack)
        primary = cluster.await_owner(IPV4)
        self.create(primary, "initdb --username=postgres --auth=trust --no-sync --wal-segsize=1")
        with (primary.files / "data/postgresql.conf").open("a") as file:
            file.write(SETTINGS)
        (primary.files / "data/pg_hba.conf").write_text(ACCESS)
        self.start(primary)
        query(primary.address, "CREATE TABLE written (value text)", 30)
        for host in cluster.hosts:
            if host is not primary:
                self.boot(host)
            host.hook.write_text(PROMOTE)
        # The daemons started first, to show where the primary belongs. Their hooks run now.
        for host in {cluster.await_owner(vip) for vip in VIPS}:
            network.run(host.name, str(host.hook))
        self.writers = [Writer(vip, insert, 0.5) for vip in VIPS]
        self.writing = stack.enter_context(contextlib.ExitStack())
        for writer in self.writers:
            self.writing.enter_context(writer)
        await_writes(self.writers, 5)

    def create(self, host: Host, command: str) -> None:
        """Replaces the host's data with the result of a command."""
        data = host.files / "data"
        shutil.rmtree(data, ignore_errors=True)
        data.mkdir(0o700)
        shutil.chown(data, AS_USER["user"])
        with network.inside(host.name):
            words = f"{PROGRAMS}/{command} --pgdata={data}".split()
            subprocess.run(words, stdout=subprocess.DEVNULL, check=True, **AS_USER)

    def start(self, host: Host) -> None:
        command = [PROGRAMS / "postgres", "-D", host.files / "data", f"--cluster-name={host.name}"]
        host.start("postgres", command, signal.SIGINT, **AS_USER)
        await_result(host.address, "SELECT 1")

    def boot(self, host: Host) -> None:
        """A former primary starts as a replica of the owner, as docs/services.md demands."""
        source = f"--host={self.cluster.await_owner(IPV4).address} --username=postgres"
        flags = "--write-recovery-conf --checkpoint=fast --no-sync --no-manifest"
        self.create(host, f"pg_basebackup {source} {flags}")
        self.start(host)
        await_result(host.address, "SELECT 1 FROM pg_stat_wal_receiver WHERE status = 'streaming'")

    def prepare_resume(self, host: Host) -> None:
        host.stop("postgres")
        self.boot(host)

    def observe(self) -> None:
        await_writes(self.writers, WINDOW_WRITES)

    def counts(self) -> dict[str, int]:
        self.writing.close()
        kept = {vip: set(await_result(vip, "SELECT value FROM written")) for vip in VIPS}
        counts: Counter[str] = Counter()
        for writer in self.writers:
            counts["rows"] += len(writer.writes)
            ends = [one.at for one, after in pairwise(writer.writes) if one.server != after.server]
            for write in writer.writes:
                missed_at = [vip for vip in VIPS if write.text not in kept[vip]]
                if not missed_at:
                    continue
                log(f"lost row: {write.text} of {write.server} at {missed_at}")
                if any(0 <= end - write.at < IN_FLIGHT_SECONDS for end in ends):
                    counts["rows in flight"] += 1
                else:
                    counts[f"lost rows{'' if writer.vip in missed_at else ACROSS}"] += 1
        return counts
