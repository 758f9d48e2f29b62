"""A7: `helm upgrade` of the last release with a full roster, on 18 kubelets. Takes twenty minutes."""

import json
import os
import time
from pathlib import Path

from bed import api, client, cold_client, kubelets, machines, release, roster, services
from bed.cold_client import probing
from bed.network import FAR, WORKERS
from bed.nodes import CHART, PATIENT
from bed.processes import attempt, expect, sh, until
from bed.services import Service
from kit.connections import Connections

ALL = [*WORKERS, *range(5, 20)]
VALUES = {"addresses": ["10.99.0.100-10.99.0.179"], "cluster": PATIENT}


def run() -> None:
    for worker in ALL[len(WORKERS) :]:
        machines.create(worker)
    kubelets.create(workers=ALL)
    release.create_secret()
    sh(f"helm install {arguments(os.environ['EARLIER'] + '/chart')} --wait")
    until("the roster is full", lambda: len(roster.seats()) == 15, 180)
    time.sleep(15)
    created = [Service(f"web-{it}", ["IPv4"]).create([FAR]) for it in range(45)]
    by_owner = {client.owner(service.served()[0]): service.addresses()[0] for service in created}
    addresses = services.all_addresses()
    seats = roster.seats()
    web = Service("local", ["IPv4"]).create([max(set(ALL) - seats)], "Local")
    web.warning("without a seat")
    web.set_pods([])

    with Connections("client", list(by_owner.values()), each=2) as connections, probing(list(by_owner.values())[:6]) as probes:
        sh(f"helm upgrade {arguments(CHART)}")
        while "successfully" not in attempt("kubectl -n kube-system rollout status daemonset rendezvip --watch=false").stdout:
            is_unchanged = roster.seats() == seats and not roster.temporary_seats()
            if seats & earlier_workers():
                expect("the seats stay until the last one is upgraded", is_unchanged)
            time.sleep(5)
        until("four seats hand over their addresses", lambda: len(roster.read()["changes"]) >= 19, 420)
        time.sleep(20)
        print(f"    {len(roster.seats())} seats, of which these wait for connections: {roster.temporary_seats()}")
    expect(f"no connection breaks: {connections}", not connections.lost, connections.lost)
    expect("every Service keeps its address", addresses.items() <= services.all_addresses().items())
    until("the seats leave once their connections have ended", lambda: len(roster.seats()) == 11, 180)
    web.set_pods([max(set(ALL) - roster.seats())])
    until("a pod without a seat is served", lambda: cold_client.is_reached(web.addresses()[0]))
    expect(f"no probe is lost: {[it.lost for it in probes]}", not any(it.lost for it in probes))
    helm_knows_selectors()


def earlier_workers() -> set[int]:
    """The workers whose pods still have the image of the last release."""
    pods = api.get("/api/v1/namespaces/kube-system/pods")["items"]
    version = sh("rendezvip --version").split()[1]
    earlier = [it["spec"] for it in pods if not it["spec"]["containers"][0]["image"].endswith(version)]
    return {int(spec["nodeName"].removeprefix("worker-")) for spec in earlier if "nodeName" in spec}


def arguments(chart: object, **more: object) -> str:
    Path("case/values.json").write_text(json.dumps(VALUES | more))
    return f"rendezvip {chart} -n kube-system -f case/values.json"


def helm_knows_selectors() -> None:
    """B10 for Helm, and the new fields as values."""

    def upgrade(rules: dict[str, object]) -> str:
        pools = [{"name": "private", "addresses": ["10.99.0.200-10.99.0.209"], "services": rules}]
        done = attempt(f"helm upgrade {arguments(CHART, pools=pools)}")
        return done.stdout + done.stderr if done.returncode else ""

    selectors = [{"matchLabels": {"exposure": "internal"}}]
    expect("Helm refuses an empty selector", "would admit every Service" in upgrade({"selectors": [{}]}))
    expect("Helm takes both fields", not upgrade({"selectors": selectors, "priority": 100000}))
    until("the nodes run the new pool", lambda: "private" in release.status(min(roster.seats()))["usage"], 180)
    wiki = Service("wiki", ["IPv4"]).create([FAR], labels={"exposure": "internal"})
    expect("the label chooses the pool", wiki.served() == ["10.99.0.200"])
    expect("Helm refuses to drop the namespace", "shop/wiki" in upgrade({"selectors": selectors, "namespaces": ["bank"]}))
    expect("Helm takes another selector", not upgrade({"selectors": [{"matchLabels": {"a": "b"}}]}))
