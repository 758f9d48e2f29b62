"""Pools choose their Services by `selectors` and `priority`, first beside a node of the last release."""

import os
import time
from pathlib import Path

from bed import api, nodes, services
from bed.cold_client import probing
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, sh, stop, until
from bed.services import Service, wish

IPV4 = ["IPv4"]
INTERNAL = {"exposure": "internal"}
BY_LABEL = {"selectors": [{"matchLabels": INTERNAL}]}
# The open pool has the first name, so only its rules keep private Services out.
FIRST = {"a-public": 100, "private": 110, "bank": 120, "gold": 130, "silver": 140, "twin": 150, "best": 160, "office": 170}


def run() -> None:
    same_assignments_as_last_release()
    commit_waits_for_upgrade()
    wiki = label_chooses_the_pool()
    requests_need_admission()
    address_outlasts_its_label(wiki)
    full_pool_keeps_its_services_pending()
    priorities_order_the_pools()
    namespaces_stay_a_fence()


def declare(pool: str, size: int = 5, **rules: object) -> None:
    addresses = f"10.99.0.{FIRST[pool]}-10.99.0.{FIRST[pool] + size - 1}"
    nodes.declare_pool(pool, {"addresses": [addresses], "services": rules})


def push() -> None:
    nodes.push()
    sh("rendezvip wait --repo case/vips --timeout 90s")


def plan() -> tuple[int, str]:
    done = attempt("cd case/vips; git fetch; rendezvip plan --running --fail-on risk")
    return done.returncode, done.stdout + done.stderr


def create(name: str, labels: dict[str, str] | None = None, annotations: dict[str, str] | None = None) -> Service:
    return Service(name, IPV4).create([FAR], annotations=annotations, labels=labels)


def pool_of(service: Service) -> str:
    number = int(service.allocated()[0].split(".")[-1])
    return next(name for name, first in FIRST.items() if first == number - number % 10)


def recreate(service: Service, labels: dict[str, str] | None = None) -> Service:
    api.delete(service.path)
    return create(service.name, labels)


def why(service: Service, words: str) -> None:
    until(f"`why` says `{words}`", lambda: words in sh(nodes.on(1, f"why shop/{service.name}")))
    print(sh(nodes.on(1, f"why shop/{service.name}")).split("\n10.")[0])


def start(*of_last_release: int) -> None:
    for worker in WORKERS:
        path = f"env PATH={os.environ['RELEASED']}/7fca61b:{os.environ['PATH']}"
        nodes.start_daemon(worker, path if worker in of_last_release else "")
    until("the nodes have a quorum", nodes.are_all_members)


def same_assignments_as_last_release() -> None:
    """B11."""
    nodes.declare_cluster({}, nodes.PATIENT)
    declare("a-public")
    declare("office", 2, namespaces=["shop"])
    declare("bank", namespaces=["bank"])
    declare("gold", autoAssign=False)
    nodes.create_repository()
    nodes.push()
    nodes.grant_access()
    nodes.configure(kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve())})
    results = []
    for of_last_release in WORKERS, ():
        start(*of_last_release)
        for number in range(4):
            create(f"web-{number}").allocated()
        create("asking", annotations={"metallb.io/address-pool": "gold"}).allocated()
        recreate(Service("web-0", IPV4)).allocated()
        results.append(services.all_addresses())
        for worker in WORKERS:
            stop(f"rendezvip-{worker}")
        services.delete_all()
        api.delete("/api/v1/namespaces/kube-system/configmaps/rendezvip-addresses")
    expect("both releases give the same addresses", results[0] == results[1], results)
    sh("cd case/vips; git rm pools/office.yaml pools/gold.yaml")
    nodes.push()


def commit_waits_for_upgrade() -> None:
    """B12."""
    start(3)
    web = create("web")
    with probing(web.served()) as probes:
        declare("private", 3, **BY_LABEL)
        nodes.push()
        done = attempt("rendezvip wait --repo case/vips --timeout 20s")
        expect("the commit waits", done.returncode != 0 and "private" not in nodes.status()["usage"], done)
        print(f"    {nodes.ready()['message']}")
    stop("rendezvip-3")
    nodes.start_daemon(3)
    until("the commit runs after the upgrade", lambda: "private" in nodes.status()["usage"])
    # It rejoins after 10 s, and would warn each Service that appears between its view and its lease.
    until("the upgraded node has a lease", lambda: nodes.metric(3, "lease_held") == 1)
    until("the nodes have a quorum", nodes.are_all_members)
    expect("the old pools are served meanwhile", not probes[0].lost)


def label_chooses_the_pool() -> Service:
    """B1, B6 and B7."""
    wiki = create("wiki", INTERNAL)
    expect("the label's pool goes before the open one", pool_of(wiki) == "private")
    files = create("files", INTERNAL)
    former = files.allocated()
    expect("a Service returns to its address", recreate(files, INTERNAL).allocated() == former)
    expect("without the label it gets another pool", pool_of(recreate(files)) == "a-public")
    expect("with the label it leaves the open pool again", pool_of(recreate(files, INTERNAL)) == "private")
    api.delete(files.path)
    why(wiki, "of pool private")
    return wiki


def requests_need_admission() -> None:
    """B2, B3 and B8."""
    by_name = create("by-name", annotations={"metallb.io/address-pool": "private"})
    by_address = create("by-address", annotations=wish(["10.99.0.112"]))
    declare("bank", namespaces=["bank"], **BY_LABEL)
    push()
    wrong_namespace = create("wrong-namespace", INTERNAL, {"metallb.io/address-pool": "bank"})
    for service in by_name, by_address:
        service.warning("exposure=internal")
    wrong_namespace.warning("does not list namespace shop")
    why(by_name, "pool bank does not list namespace shop")
    expect("all three stay pending", not any(it.addresses() for it in (by_name, by_address, wrong_namespace)))
    began = time.monotonic()
    by_address.set_labels(**INTERNAL)
    by_address.allocated()
    seconds = time.monotonic() - began
    expect(f"a pending Service that gets the label has its address within 1 s: {seconds:.2f} s", seconds <= 1)
    for service in by_name, by_address, wrong_namespace:
        api.delete(service.path)


def address_outlasts_its_label(wiki: Service) -> None:
    """B5."""
    addresses = wiki.served()
    with probing(addresses) as probes:
        wiki.set_labels(exposure=None)
        why(wiki, "It keeps its address, although pool private selects")
        wiki.set_labels(**INTERNAL)
        until("the status has the label", lambda: "exposure: internal" in nodes.status_file("services.yaml"))
        declare("private", 3, selectors=[{"matchLabels": {"exposure": "vpn"}}])
        code, text = plan()
        note = "1 Service keeps an address that pool private would no longer give it: shop/wiki"
        expect("the plan is green, and names the Service", code == 0 and note in text, text)
        push()
        why(wiki, "patch service wiki --subresource status")
        expect("nothing raises an alarm", nodes.ready()["status"] == "True" and not wiki.warnings())
    expect("the Service keeps its address, and loses no probe", wiki.addresses() == addresses and not probes[0].lost)
    declare("private", 3, **BY_LABEL)
    push()


def full_pool_keeps_its_services_pending() -> None:
    for number in range(2):
        create(f"private-{number}", INTERNAL).allocated()
    late = create("late", INTERNAL)
    expect("the event names both pools", "pool a-public" in late.warning("pool private has no free"))
    expect("the Service stays pending", not late.addresses())
    api.patch(late.path, metadata={"annotations": {"metallb.io/address-pool": "a-public"}})
    expect("it gets the open pool on request", pool_of(late) == "a-public")


def priorities_order_the_pools() -> None:
    """B4 and B9."""
    declare("gold", 1, priority=1)
    declare("twin", 1, priority=100)
    declare("silver", 1, priority=100)
    push()
    pools = [pool_of(create(f"ranked-{number}")) for number in range(4)]
    expect("pools go by priority, and then by name", pools == ["gold", "silver", "twin", "a-public"], pools)
    before = services.all_addresses()
    declare("gold", 1, priority=2)
    declare("best", priority=1)
    push()
    services.expect_unchanged("a better pool moves no Service", before)


def namespaces_stay_a_fence() -> None:
    """B10. `helm_seats` has Helm's refusal."""
    declare("private", 3, namespaces=["bank"], **BY_LABEL)
    code, text = plan()
    expect("the plan is red", code == 1 and "no longer allows" in text, text)
    nodes.push()
    Service("wiki", IPV4).warning("does not list namespace shop")
    until("the cluster raises the alarm", lambda: nodes.ready()["reason"] == "ServiceUnserved")
