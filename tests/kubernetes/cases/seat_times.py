"""Twenty daemons with the default heartbeat: the time until a ready pod without a seat answers."""

import statistics
import time

from bed import roster
from bed.processes import expect, until
from bed.services import Service

from . import seats

GOAL_SECONDS = 3
# A former seat stops its heartbeats after 10 s.
REST_SECONDS = 12


def run() -> None:
    seats.found_cluster({})
    web = Service("web", seats.IPV4).create([], "Local", seats.IN_STRICT_POOL)
    times = []
    for worker in seats.idle_workers():
        times.append(seats.time_first_reply(web, worker))
        time.sleep(3)
        web.set_pods([])
        until("the seat is free again", lambda: len(roster.seats()) == 11)
        time.sleep(REST_SECONDS)
        seats.await_leaving_the_group(worker)
    median = statistics.median(times)
    expect(f"the median is at most {GOAL_SECONDS} s: {median} s of {times}", median <= GOAL_SECONDS)
