"""The parts that all services share: their programs, and clients that connect for each write."""

import contextlib
import os
import time
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from hosts import Cluster, Host
from kit.background import Background
from kit.waiting import until

# The unpacked packages are mounted here, where the user of PostgreSQL can reach them.
PACKAGES = Path("/run/packages")
LIBRARIES = {"LD_LIBRARY_PATH": f"{PACKAGES}/usr/lib/{os.uname().machine}-linux-gnu"}
# A client gives up a write after this time, and continues with the next one.
TIMEOUT_SECONDS = 2
# The suffix of the counts whose writer and reader use different VIPs.
ACROSS = " across families"


class Write(NamedTuple):
    """A write that a server has acknowledged."""

    text: str
    at: float
    # The server's name, if its reply has one.
    server: str


class Writer(Background):
    """Calls `send` with a VIP and a new text. It returns None unless the server acknowledged."""

    def __init__(self, vip: str, send: Callable[[str, str], str | None], interval: float) -> None:
        super().__init__(interval)
        self.vip, self.send = vip, send
        self.attempts = 0
        self.writes: list[Write] = []

    def step(self) -> None:
        self.attempts += 1
        text = f"{self.vip}-{self.attempts}"
        with contextlib.suppress(OSError):
            if (server := self.send(self.vip, text)) is not None:
                self.writes.append(Write(text, time.monotonic(), server))


def await_writes(writers: list[Writer], count: int) -> dict[Writer, list[Write]]:
    """Returns the next writes of each writer. A VIP that accepts none thus cannot pass."""
    first = {writer: len(writer.writes) for writer in writers}

    def has_all() -> bool:
        return all(len(writer.writes) >= first[writer] + count for writer in writers)

    until(has_all, f"each VIP acknowledges {count} writes", 90)
    return {writer: writer.writes[first[writer] :][:count] for writer in writers}


class Service:
    """Servers on all hosts, and their clients. The clients end with `stack`."""

    def __init__(self, cluster: Cluster, stack: contextlib.ExitStack) -> None:
        self.cluster, self.stack = cluster, stack

    def boot(self, host: Host) -> None:
        """Starts the servers on a host that was off."""
        raise NotImplementedError

    def prepare_resume(self, host: Host) -> None:
        """Does what an operator must do before a drained host resumes."""

    def add_readers(self) -> None:
        """Connects further clients that stay connected."""

    def observe(self) -> None:
        """Waits for a fixed number of writes, which all count."""
        raise NotImplementedError

    def observe_all(self) -> None:
        """Lets all writes since the start count."""

    def counts(self) -> dict[str, int]:
        """Ends the writes. The counts that begin with "lost" decide."""
        raise NotImplementedError
