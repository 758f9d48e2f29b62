"""The clients of Redis, and the count of acknowledged writes that it has lost.

Replication is asynchronous, and a continuous client writes more in a slower run. To keep chance out
of the result, the clients write in two ways:

- A batch has a fixed size, and gets time to reach the replica. Each of its writes counts.
- The stream never pauses, so it covers the moves. It counts the events in which it lost writes.
"""

import contextlib
import re
import time
from itertools import pairwise
from typing import NamedTuple

from kit.background import Background
from kit.pair import VIP, ask
from kit.waiting import until

BATCH = 100
# Any move can lose the writes of the former master's last moment.
IN_FLIGHT_SECONDS = 0.25
# Less than a backup script's time limit, so that a master script that waits for that limit fails.
OUTAGE_SECONDS = 45
# Each host has its own address in this setting.
WHICH_HOST = "CONFIG GET replica-announce-ip"


class Write(NamedTuple):
    """An acknowledged write of the stream."""

    member: str
    event: str
    server: str
    at: float


def write(members: list[str], seconds: float, then: str = "PING") -> str | None:
    """Adds members to a set at the VIP. Returns the address of the host that acknowledged all."""
    commands = [f"SADD written {member}" for member in members]
    with contextlib.suppress(OSError):
        replies = ask(VIP, "\n".join([*commands, WHICH_HOST, then]), seconds)
        if found := re.match(
            rf"(?::[01]\r\n){{{len(members)}}}\*2\s.*?\n([\d.]+)\r", replies, re.DOTALL
        ):
            return found[1]
    return None


def master() -> str | None:
    """The address of the host that accepts writes at the VIP."""
    return write(["probe"], 1)


class Clients(Background):
    """Writes the stream for the duration of a `with` block."""

    def __init__(self) -> None:
        super().__init__(interval=0.1)
        self.event = "start"
        self.batches: dict[str, str] = {}
        self.stream: list[Write] = []
        self.attempts = 0

    def step(self) -> None:
        self.attempts += 1
        member = f"stream-{self.attempts}"
        if server := write([member], 0.5):
            self.stream.append(Write(member, self.event, server, time.monotonic()))

    def write_batch(self) -> None:
        members = [f"batch-{len(self.batches) + number}" for number in range(BATCH)]
        until(
            lambda: write(members, 3, then="WAIT 1 1000"), "the VIP accepts writes", OUTAGE_SECONDS
        )
        self.batches |= dict.fromkeys(members, self.event)

    def moves(self) -> list[Write]:
        """The last write of each master that had a successor."""
        return [one for one, after in pairwise(self.stream) if one.server != after.server]

    def losses(self) -> tuple[list[str], list[str], int]:
        """The events of the lost writes of batches and of the stream, and the number in flight."""
        reply = until(
            lambda: ask(VIP, "SMEMBERS written"), "the VIP replies", 20, ignoring=(OSError,)
        )
        kept = set(reply.split())
        of_batches = [event for member, event in self.batches.items() if member not in kept]
        missing = [one for one in self.stream if one.member not in kept]
        ends = [last.at for last in self.moves()]
        of_stream = [
            one.event
            for one in missing
            if not any(0 <= end - one.at < IN_FLIGHT_SECONDS for end in ends)
        ]
        return of_batches, of_stream, len(missing) - len(of_stream)
