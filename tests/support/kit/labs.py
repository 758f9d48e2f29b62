"""Runs the labs of a comparison, each in a process of its own."""

import json
import shutil
import subprocess
import sys
from pathlib import Path


def result_of(logs: Path, row: str, contender: str, limit: str) -> dict | None:
    """Runs this script again with `--lab ROW CONTENDER`, and reads the result.json that it writes.

    Returns None if the lab did not reach its end within the limit, which is in the form of timeout(1).
    """
    own = logs / row / contender
    shutil.rmtree(own, ignore_errors=True)
    own.mkdir(parents=True)
    command = ["setpriv", "--pdeathsig=KILL", "timeout", limit, sys.executable, *sys.argv]
    with (own / "events.log").open("w") as output:
        subprocess.run([*command, "--lab", row, contender], stdout=output, stderr=output, check=False)
    result = own / "result.json"
    return json.loads(result.read_text()) if result.exists() else None
