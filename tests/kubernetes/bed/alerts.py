"""Evaluates the shipped alert rules with promtool, on the present metrics of the workers."""

import json
import re
from collections.abc import Iterable
from pathlib import Path

from kit import Failure

from .network import WORKERS
from .processes import TOP, attempt

RULES = TOP / "ansible/playbooks/files/rendezvip.rules.yml"
NOT_SERVED = "RendezvipServiceNotServed"
PENDING = "RendezvipServicePending"
# Longer than the alerts about Services wait.
MINUTES = 6


def firing(workers: Iterable[int] = WORKERS) -> set[str]:
    """The alerts that fire if the metrics stay as they are."""
    test = {
        "interval": "1m",
        "input_series": [series for worker in workers for series in scrape(worker)],
        # promtool prints the result of a query only if it differs from the expected one.
        "promql_expr_test": [{"expr": 'ALERTS{alertstate="firing"}', "eval_time": f"{MINUTES}m"}],
    }
    Path("case/alerts.json").write_text(json.dumps({"rule_files": [str(RULES)], "tests": [test]}))
    done = attempt("promtool test rules case/alerts.json")
    output = done.stdout + done.stderr
    names = set(re.findall(r'alertname="(\w+)"', output))
    if done.returncode != 0 and not names:
        raise Failure(f"promtool has failed: {output}")
    return names


def unserved_services(workers: Iterable[int]) -> int:
    """The highest number of Services that a worker counts as unserved."""
    series = [series for worker in workers for series in scrape(worker)]
    counts = [it["values"] for it in series if re.match(r'rendezvip_services{.*state="unserved"', it["series"])]
    return max((int(count.split("+")[0]) for count in counts), default=0)


def scrape(worker: int) -> list[dict[str, str]]:
    """The series of a worker. A worker without a daemon has none."""
    text = attempt(f"ip netns exec worker-{worker} curl -fsS http://127.0.0.1:9747/metrics").stdout
    series = []
    for name, labels, value in re.findall(r"^(rendezvip_\w+)(?:{(.*)})? (\S+)$", text, re.MULTILINE):
        labels = f'job="bed",instance="worker-{worker}",{labels}'
        series.append({"series": f"{name}{{{labels}}}", "values": f"{value}+0x{MINUTES}"})
    return series
