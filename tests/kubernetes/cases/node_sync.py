"""`node sync --from-kubernetes`: its edits, its care for the quorum, and its effect on real nodes."""

from pathlib import Path

from bed import api, imitations, nodes
from bed.network import FAR
from bed.processes import attempt, expect, sh, stop, until
from bed.services import Service

FILE = Path("case/vips/all.yaml")
MANIFESTS = """# The shop's cluster.
apiVersion: rendezvip/v1
kind: Cluster
metadata: {name: bed}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: a, labels: {edge: "yes", rack: r1}}
spec:
  address: "10.99.0.21:7900" # by DHCP
  weight: 3
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: b, labels: {edge: "yes"}}
spec: {address: "10.99.0.22:7900"}
---
apiVersion: rendezvip/v1
kind: Node
metadata: {name: c, labels: {edge: "yes"}}
spec: {address: "10.99.0.23:7900"}
---
apiVersion: rendezvip/v1
kind: VipPool
metadata: {name: web}
spec:
  addresses: [10.99.0.100]
  nodeSelector: {matchLabels: {edge: "yes"}}
  prefer: [a, c] # fast cards
  services: {}
"""


def run() -> None:
    running_nodes_follow()
    sh("rm -rf case/vips; mkdir case/vips")
    edits()
    quorum()
    chart()


def sync(*phrases: str, flags: str = "", code: int = 0) -> None:
    done = attempt(f"rendezvip node sync --from-kubernetes --dir case/vips {flags} 2>&1")
    print(done.stdout)
    has_all = all(phrase in done.stdout for phrase in phrases)
    expect(f"sync exits with {code} and says {phrases}", done.returncode == code and has_all)


def reset(**hosts: int) -> None:
    """Restores the manifests, and leaves these Nodes, each with the last byte of its address."""
    FILE.write_text(MANIFESTS)
    api.delete("/api/v1/nodes")
    for name, number in hosts.items():
        labels = {"kubernetes.io/os": "linux", "edge": "yes", "id": name}
        imitations.node(name, f"10.99.0.{number}", labels)


def running_nodes_follow() -> None:
    nodes.create({"web": nodes.WEB}, nodes.PATIENT)
    web = Service("web").create([FAR])
    web.served()
    sync("Nothing to change")
    sync("Keep worker-2, worker-3 running", flags="--node-selector kubernetes.io/hostname=worker-1")
    nodes.push()
    until("one node is left", lambda: len(nodes.status()["view"]["members"]) == 1)
    web.served()
    sync("Adds worker-2 at 10.99.0.12", "Adds worker-3")
    nodes.push()
    until("all nodes are back", nodes.are_all_members)
    web.served()

    # Only the status shows that a daemon is down on a ready Node.
    stop("rendezvip-2")
    until("the status has the stop", lambda: "state: left" in nodes.status_file("nodes/worker-2.yaml").lower())
    sh("git -C case/vips fetch")
    sync("no quorum", "(worker-2)", flags="--node-selector kubernetes.io/hostname!=worker-3", code=1)
    stop("rendezvip-1")
    stop("rendezvip-3")


def edits() -> None:
    reset(a=31, b=22, c=23)
    imitations.node("d", "10.99.0.24", is_ready=False)
    sync("address of a to 10.99.0.31", "Skips d")
    expect("only the address changes", FILE.read_text() == MANIFESTS.replace("0.21", "0.31"), FILE.read_text())

    reset(a=21, b=22, c=23, d=24, e=25)
    sync("Adds d", "Adds e")
    text = FILE.read_text()
    expect("a new node gets the pool's label", '{name: e, labels: {edge: "yes"}}' in text, text)
    expect("it gets the common port", "10.99.0.25:7900" in text, text)
    sync("Removes d", "Removes e", flags="--node-selector 'id in (a,b,c)'")
    expect("the file is as before", FILE.read_text() == MANIFESTS, FILE.read_text())

    reset(a=21, b=22, d=23)
    sync("Adds d", "Removes c")
    expect("`prefer` keeps its comment", "prefer: [a] # fast cards" in FILE.read_text())

    reset(b=22, c=23)
    sync("Nothing to change", flags="--keep a")
    FILE.write_text(MANIFESTS.replace("weight: 3", "weight: 0").replace("[a, c]", "[c]"))
    sync("Keeps a", "Nothing to change")

    reset(a=41, b=42, c=43, d=44)
    sync("all addresses stay", "Skips d", "Nothing to change")


def quorum() -> None:
    reset(a=21, b=22)
    sync("Removes c", "the next failure leaves no majority")
    for hosts in ({"x": 31}, {"a": 21, "b": 32, "c": 33}, {"a": 21}):
        reset(**hosts)
        sync("no quorum", code=1)
        expect("no file changes", FILE.read_text() == MANIFESTS)
    sync("pools stop without a quorum", "run `rendezvip status`", flags="--without-quorum")

    reset(a=21, b=22, c=23, d=24, e=25, f=26)
    others = "--node-selector 'id in (d,e,f)'"
    sync("first of two", "to remove a, b, c", flags=others)
    expect("the old nodes stay at first", FILE.read_text().count("kind: Node") == 6)
    sync("Removes a", "Keep a, b, c running", flags=others)
    sync("no matching Node", flags="--node-selector id=none", code=1)


def chart() -> None:
    reset(a=21, b=22, c=23, d=24)
    sh(f"helm upgrade rendezvip {nodes.CHART} -n kube-system --no-hooks --set-file manifests={FILE}")
    # The bed has no kubelets, so no pod runs.
    sync("3 of 3 nodes down", code=1)
    for name in "abc":
        path = f"/api/v1/namespaces/kube-system/pods/rendezvip-{name}"
        containers = [{"name": "none", "image": "none"}]
        spec = {"nodeName": name, "serviceAccountName": "rendezvip", "containers": containers}
        api.apply(path, "Pod", {"labels": {"app.kubernetes.io/name": "rendezvip"}}, spec=spec)
        api.patch(f"{path}/status", status={"phase": "Running"})
    sync("Adds d", "helm upgrade rendezvip $CHART -n kube-system --reuse-values")
