"""Mosquitto and Redis. Each host has its own, so writers and readers must use the same host."""

import contextlib
import socket
import subprocess
import time
from collections import Counter
from pathlib import Path

from hosts import FILES, VIPS, Cluster, Host, log
from kit import Failure
from kit.background import Background
from kit.waiting import until
from service import (
    ACROSS,
    LIBRARIES,
    PACKAGES,
    TIMEOUT_SECONDS,
    Service,
    Write,
    Writer,
    await_writes,
)

MQTT_PORT, REDIS_PORT = 1883, 6379
MOSQUITTO = f"listener {MQTT_PORT}\nallow_anonymous true\nlog_type error\n"
# The shortest interval of `mosquitto_sub`. An idle subscriber learns only from its next ping that
# the VIP has moved, unless the former owner resets the connection.
KEEP_ALIVE_SECONDS = 5
WINDOW_WRITES = 50

# MQTT 3.1.1, sections 3.1 to 3.4 and 3.14. The session is clean, and the packet's ID is 1.
CONNECT = b"\x10\x0c\x00\x04MQTT\x04\x02\x00\x3c\x00\x00"
CONNACK, PUBACK, DISCONNECT = b"\x20\x02\x00\x00", b"\x40\x02\x00\x01", b"\xe0\x00"


def publish(vip: str, text: str) -> str | None:
    """Publishes with QoS 1, as `mosquitto_pub -q 1` does at many times the CPU time."""
    body = b"\x00\x04news\x00\x01" + text.encode()
    with (
        socket.create_connection((vip, MQTT_PORT), TIMEOUT_SECONDS) as connection,
        connection.makefile("rb") as replies,
    ):
        for request, reply in (CONNECT, CONNACK), (bytes([0x32, len(body)]) + body, PUBACK):
            connection.sendall(request)
            if replies.read(len(reply)) != reply:
                return None
        connection.sendall(DISCONNECT)
    return ""


def enqueue(vip: str, text: str) -> str | None:
    """Adds a job to the queue of each VIP's worker."""
    with (
        socket.create_connection((vip, REDIS_PORT), TIMEOUT_SECONDS) as connection,
        connection.makefile("rb") as replies,
    ):
        connection.sendall("".join(f"LPUSH {queue} {text}\n" for queue in VIPS).encode())
        return "" if all(replies.readline().startswith(b":") for _ in VIPS) else None


class Subscriber:
    """`mosquitto_sub`, which reconnects by itself."""

    def __init__(self, vip: str, output: Path) -> None:
        self.vip, self.output = vip, output
        command = f"mosquitto_sub -h {vip} -t news -q 1 -k {KEEP_ALIVE_SECONDS}"
        with output.open("w") as file:
            self.process = subprocess.Popen(command.split(), stdout=file)
        until(self.received, f"a subscriber of {vip} gets a message", 30)
        self.since = time.monotonic()

    def received(self) -> set[str]:
        if self.process.poll() is not None:
            raise Failure(f"a subscriber of {self.vip} has ended with {self.process.returncode}")
        return set(self.output.read_text().split())


class Worker(Background):
    """Waits for jobs on one connection, and reconnects a second after an error or a timeout."""

    def __init__(self, vip: str) -> None:
        super().__init__(interval=1)
        self.vip, self.since = vip, time.monotonic()
        self.jobs: list[str] = []

    def step(self) -> None:
        with (
            contextlib.suppress(OSError),
            socket.create_connection((self.vip, REDIS_PORT), KEEP_ALIVE_SECONDS) as connection,
            connection.makefile() as replies,
        ):
            while not self.is_over.is_set():
                connection.sendall(f"BRPOP {self.vip} 2\n".encode())
                header = replies.readline()
                if header == "*2\n":
                    *_, job = [replies.readline() for _ in range(4)]
                    self.jobs.append(job.strip())
                elif header != "*-1\n":
                    return

    def received(self) -> set[str]:
        return set(self.jobs)


class Queues(Service):
    """Each family has a publisher, a subscriber, a producer of jobs and a worker."""

    def __init__(self, cluster: Cluster, stack: contextlib.ExitStack) -> None:
        super().__init__(cluster, stack)
        for host in cluster.hosts:
            self.boot(host)
        self.writers = {
            kind: [stack.enter_context(Writer(vip, send, 0.2)) for vip in VIPS]
            for kind, send in (("messages", publish), ("jobs", enqueue))
        }
        self.all_writers = self.writers["messages"] + self.writers["jobs"]
        self.readers = {"messages": [], "jobs": [stack.enter_context(Worker(vip)) for vip in VIPS]}
        self.add_readers()
        self.observed: dict[Writer, set[Write]] = {writer: set() for writer in self.all_writers}
        await_writes(self.all_writers, 5)

    def boot(self, host: Host) -> None:
        (host.files / "mosquitto.conf").write_text(MOSQUITTO)
        host.start("mosquitto", ["mosquitto", "-c", host.files / "mosquitto.conf"])
        redis = [PACKAGES / "usr/bin/redis-server", "--protected-mode", "no", "--dir", host.files]
        host.start("redis", redis, env=LIBRARIES)
        for port in MQTT_PORT, REDIS_PORT:
            until(
                lambda port=port: socket.create_connection((host.address, port), 1).close() or True,
                f"{host.name} listens on port {port}",
                60,
                ignoring=(OSError,),
            )

    def add_readers(self) -> None:
        subscribers = self.readers["messages"]
        for vip in VIPS:
            subscribers.append(Subscriber(vip, FILES / f"subscriber-{len(subscribers)}"))

    def observe(self) -> None:
        log("a window begins")
        for writer, writes in await_writes(self.all_writers, WINDOW_WRITES).items():
            self.observed[writer].update(writes)
        log("the window ends")

    def observe_all(self) -> None:
        for writer in self.all_writers:
            self.observed[writer].update(writer.writes)

    def counts(self) -> dict[str, int]:
        acknowledged = {writer: list(writer.writes) for writer in self.all_writers}
        # The last writes get time to arrive.
        await_writes(self.all_writers, 15)
        counts: Counter[str] = Counter()
        for kind, writers in self.writers.items():
            received = {reader: reader.received() for reader in self.readers[kind]}
            for writer in writers:
                counts[kind] += len(self.observed[writer])
                for write in acknowledged[writer]:
                    missed_at = {
                        reader.vip
                        for reader, texts in received.items()
                        if reader.since < write.at and write.text not in texts
                    }
                    if not missed_at:
                        continue
                    log(f"lost {kind}: {write.text} at {sorted(missed_at)}")
                    if write not in self.observed[writer]:
                        counts[f"{kind} missed outside the windows"] += 1
                    else:
                        counts[f"lost {kind}{'' if writer.vip in missed_at else ACROSS}"] += 1
        return counts
