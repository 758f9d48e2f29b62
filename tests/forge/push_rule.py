"""A company's rule for all branches stops the status. Prometheus, `doctor` and the plan must say so."""

import json
import subprocess
import time
import urllib.request
from pathlib import Path

from load import until
from stories import dns, says
from team import Team, manifest

RULES = Path(__file__).resolve().parents[2] / "ansible/playbooks/files/rendezvip.rules.yml"
PROMETHEUS = "127.0.0.1:9090"


def start_prometheus(team: Team) -> None:
    """The server has the shipped rules and its default intervals. It ends with the test's namespaces."""
    job = {"job_name": "prod", "static_configs": [{"targets": [f"{it.address}:9747" for it in team.nodes]}]}
    (team.home / "prometheus.yml").write_text(json.dumps({"rule_files": [str(RULES)], "scrape_configs": [job]}))
    command = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=series", f"--web.listen-address={PROMETHEUS}"]
    with (team.home / "prometheus.log").open("w") as log:
        subprocess.Popen(command, cwd=team.home, stdout=log, stderr=log)


def is_alerting() -> bool:
    with urllib.request.urlopen(f"http://{PROMETHEUS}/api/v1/alerts") as reply:
        alerts = json.load(reply)["data"]["alerts"]
    return any(it["state"] == "firing" and it["labels"].get("reason") == "StatusNotWritten" for it in alerts)


def doctor(team: Team) -> str:
    node = team.nodes[0]
    command = ["ip", "netns", "exec", node.link, node.rendezvip, "doctor", "--for=100ms", node.config]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout


def push_rule(team: Team) -> None:
    team.create()
    start_prometheus(team)
    # The first rule that matches counts. The people of this test have no keys to sign with.
    team.call("POST", "/branch_protections", rule_name="change-*", enable_push=True)
    team.call("POST", "/branch_protections", rule_name="**", enable_push=True, require_signed_commits=True)
    pull = team.propose("Add a VIP for DNS", {"pools/dns.yaml": dns(team)})
    pull.merge()
    began = time.monotonic()
    until(lambda: "protected from unverified commit" in doctor(team), lambda: doctor(team), seconds=120, pause=10)

    cordon = manifest("Node", "lb1", f"address: {team.ip(11)}, cordon: true")
    says(team.propose("Cordon lb1", {"nodes/lb1.yaml": cordon}).plan("failure"), "status is out of date")

    until(is_alerting, "Prometheus alerts", seconds=began + 900 - time.monotonic(), pause=5)
    print(f"Prometheus alerts after {time.monotonic() - began:.0f} s")

    team.call("PATCH", "/branch_protections/**", require_signed_commits=False)
    team.until_settled(pull.merged)
    until(lambda: not is_alerting(), "the alert ends", pause=5)
