"""Runs the report of `import metallb` without --services: the pools move there and back."""

import json
import time
from typing import Any

from bed import client, manual, metallb, nodes
from bed.processes import expect, sh, until


def run() -> None:
    with metallb.installed():
        addresses = metallb.create_services()
        report = sh("""
            cd case
            kubectl get ipaddresspools,l2advertisements,services,nodes -A -o yaml >metallb.yaml
            rendezvip import metallb metallb.yaml --out vips --format json
            echo '  failover: {heartbeat: 500ms}' >>vips/cluster.yaml
        """)
        plan = json.loads(report)["plan"]
        nodes.create_repository()
        nodes.push("cluster.yaml nodes")
        nodes.configure()
        nodes.start_all()
        manual.run("cd vips")
        follow([step for step in plan["steps"] if step["title"].startswith("Move")], addresses)
        follow(plan["back"], addresses)
        expect("rendezvip serves nothing any more", not nodes.status()["vips"])


def follow(steps: list[Any], addresses: list[str]) -> None:
    [step] = steps
    with client.Silence(addresses[:1]) as silence:
        for task in step["tasks"]:
            for command in task["commands"]:
                manual.run(command)
        # The speakers need a moment to follow their advertisement.
        time.sleep(2)
        until("all Services are served", lambda: client.is_served(addresses))
    expect(f"ARP had no reply for {silence.longest_ms} ms", silence.longest_ms < 5000)
