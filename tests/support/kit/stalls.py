"""Stalls of this machine, found by a process on each processor that only sleeps, with real-time priority.

A daemon that gets no processor time for the length of its lease rightly loses it.
"""

import os
import subprocess
import sys

# Higher than the priority of the event loops (reconciler/agent/src/system/priority.rs), so that they do not count as stalls.
PRIORITY = 50
NAP, LATE = 0.005, 0.05

SLEEPER = f"""
import os, time
os.sched_setaffinity(0, [PROCESSOR])
try:
    os.sched_setscheduler(0, os.SCHED_RR, os.sched_param({PRIORITY}))
except PermissionError:
    pass  # The daemons have no real-time priority either.
print("up", flush=True)
before = time.time()
while True:
    time.sleep({NAP})
    now = time.time()
    if now - before > {NAP + LATE}:
        print(before, now, flush=True)
    before = now
"""


class Stalls:
    """Watches the machine until `stop`."""

    def __init__(self):
        self._sleepers = [
            subprocess.Popen([sys.executable, "-c", SLEEPER.replace("PROCESSOR", str(processor))], stdout=subprocess.PIPE, text=True)
            for processor in os.sched_getaffinity(0)]
        for sleeper in self._sleepers:
            assert sleeper.stdout.readline() == "up\n", "a process that watches for stalls did not start"

    def stop(self) -> list[tuple[float, float]]:
        """Returns begin and end of each stall, by the wall clock."""
        found = []
        for sleeper in self._sleepers:
            sleeper.kill()
            lines = sleeper.stdout.read().splitlines()
            sleeper.wait()
            found += [tuple(map(float, line.split())) for line in lines if len(line.split()) == 2]
        return sorted(found)
