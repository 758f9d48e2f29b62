"""`init --from-kubernetes` with real kubectl. Platforms exist only as their objects in the API."""

import json
import sys
from pathlib import Path

from bed import api, imitations, nodes, workers
from bed.network import FAR, WORKERS
from bed.processes import TOP, attempt, expect, kill, sh, start, until
from bed.services import Service

TASKS = "Before you install"
NO_WAIT = "waitForKubeProxy: false # "


def run() -> None:
    credentials()
    kube_proxy()
    with imitations.daemon_set("kube-proxy"):
        load_balancers()
        labels_and_kernels()
    k3s()
    result_serves()
    output = init(environment="PATH=/nonexistent")
    for phrase in ("nodes/10.99.0.13.yaml", "ignoreExcludeLabel: true", "checks did not run"):
        expect(f"without kubectl, init says `{phrase}`", phrase in output, output)


def init(flags: str = "--vips 10.99.0.100", environment: str = "") -> str:
    """The output, followed by the chart's values."""
    return sh(f"""
        cd case
        rm -rf vips .config
        {environment} ../bin/rendezvip init vips --from-kubernetes {flags}
        rendezvip validate vips
        cat vips/helm/values.yaml
    """)


def finds(*phrases: str, without: str | None = None) -> None:
    output = init()
    for phrase in phrases:
        expect(f"init says `{phrase}`", phrase in output, output)
    if without:
        expect(f"init does not say `{without}`", without not in output, output)


def init_with(user: object, cluster: dict[str, str]) -> str:
    config = json.loads(Path("admin.kubeconfig").read_text())
    config["users"][0]["user"] = user
    config["clusters"][0]["cluster"] |= cluster
    Path("case/other").write_text(json.dumps(config))
    return init("--vips 10.99.0.100 --kubeconfig other")


def credentials() -> None:
    certificate = sh("""
        cd case
        openssl req -newkey rsa:2048 -noenc -subj /O=system:masters/CN=admin -keyout v1.key |
            openssl x509 -req -CA ../ca.crt -CAkey ../ca.key -out v1.crt
        openssl x509 -in v1.crt -noout -text
    """)
    expect("the certificate has version 1", "Version: 1" in certificate)
    output = init_with({"client-certificate": "v1.crt", "client-key": "v1.key"}, {})
    expect("an X.509 v1 certificate works", "nodes/worker-3.yaml" in output)

    start("tunnel", f"{sys.executable} {TOP}/tests/kubernetes/bed/tunnel.py")
    until("the proxy listens", lambda: sh("ss -Hltn sport = 3128"))
    # Nothing listens on this port, so only the proxy leads to the server.
    cluster = {"server": "https://10.99.0.1:1", "proxy-url": "http://127.0.0.1:3128"}
    expect("`proxy-url` works", "nodes/worker-3.yaml" in init_with({"token": api.TOKEN}, cluster))

    nodes.grant_access()
    output = init("--vips 10.99.0.100 --kubeconfig kubeconfig")
    expect("missing permissions are named", "cannot list configmaps, daemonsets, pods" in output, output)
    done = attempt("rendezvip init case/none --from-kubernetes --vips 10.99.0.100 --node-selector '!'")
    expect("a failure creates nothing", "RV0680" in done.stderr and not Path("case/none").exists(), done)


def kube_proxy() -> None:
    finds("no kube-proxy is visible", without=NO_WAIT)
    with imitations.daemon_set("kube-proxy"):
        with imitations.ipvs(is_strict=False):
            finds("strictARP: true")
        with imitations.ipvs(is_strict=True):
            finds(without=TASKS)
        with imitations.cilium():
            finds(without=NO_WAIT)
    with imitations.daemon_set("kube-proxy", command=["kube-proxy", "--proxy-mode=ipvs"]):
        finds("--ipvs-strict-arp")
    for platform in (
        imitations.cilium(),
        imitations.daemon_set("kube-proxy", pods=0),
        imitations.daemon_set("ovnkube-node"),
        imitations.daemon_set("kube-router", args=["--run-service-proxy=true"]),
        imitations.config_map("kubeadm-config", {"ClusterConfiguration": "proxy: {disabled: true}"}),
    ):
        with platform:
            finds(NO_WAIT, without=TASKS)


def load_balancers() -> None:
    with (
        imitations.daemon_set("speaker", image="quay.io/metallb/speaker:v0.15.2"),
        imitations.daemon_set("kube-vip", env=[{"name": "svc_enable", "value": "true"}]),
        imitations.config_map("cilium-config", {"enable-l2-announcements": "true"}),
    ):
        finds("MetalLB also serves", "kube-vip also serves", "Cilium also serves")
    service = Service("old").create([FAR])
    service.set_addresses(["10.99.0.200"])
    finds("has given addresses to shop/old")
    api.delete(service.path)


def labels_and_kernels() -> None:
    for worker, kernel in zip(WORKERS, ("4.19.0-27", "5.15.0-91-generic", "5.14.0-427.el9.x86_64"), strict=True):
        api.patch(f"/api/v1/nodes/worker-{worker}/status", status={"nodeInfo": {"kernelVersion": kernel}})
    workers.exclude(1, True)
    finds("5.10 on worker-1, which", "5.16 on worker-2, where", "6.9 on worker-3, so", without="no failover")
    workers.exclude(2, True)
    imitations.node("windows", "10.99.0.30", {"kubernetes.io/os": "windows"})
    finds("off worker-1, worker-2, so there is no failover", without="windows")


def k3s() -> None:
    def server(arguments: str) -> None:
        annotations = {"k3s.io/node-args": json.dumps(["server", *arguments.split()])}
        api.patch("/api/v1/nodes/worker-1", metadata={"annotations": annotations})

    api.patch("/api/v1/nodes/worker-1/status", status={"nodeInfo": {"kubeletVersion": "v1.34.1+k3s1"}})
    server("")
    finds("--disable servicelb", without="no kube-proxy")
    server("--disable traefik,servicelb --kube-proxy-arg proxy-mode=ipvs")
    finds("strict ARP", without="servicelb")
    server("--disable-kube-proxy")
    finds(NO_WAIT)


def result_serves() -> None:
    """The Nodes are named by their addresses and have the exclude label, and the pool is a /64."""
    web = Service("web", ["IPv6"]).create([FAR])
    web.set_addresses(["fd99::1:0"])
    # The rules of kube-proxy outlast it, and stand in for Cilium.
    until("kube-proxy has the rules", lambda: workers.have_rules("fd99::1:0"))
    for worker in WORKERS:
        kill(f"proxy-{worker}")
    api.delete("/api/v1/nodes")
    for worker in WORKERS:
        imitations.node(f"10.99.0.1{worker}", f"10.99.0.1{worker}", {workers.EXCLUDE_LABEL: ""})
    with imitations.cilium():
        print(init("--vips fd99::/64"))
    config = sh(f"""
        set -o pipefail
        rendezvip init --bundle case/vips |
            helm template rendezvip {nodes.CHART} -f case/vips/helm/values.yaml \
                --set-file manifests=- -s templates/configmap.yaml |
            kubectl label --local -f - read=true -o 'jsonpath={{.data.node\\.yaml}}' |
            kubectl label --local -f - read=true -o 'jsonpath={{.kubernetes}}'
    """)
    kubernetes = json.loads(config) | {"kubeconfig": str(Path("case/kubeconfig").resolve())}
    nodes.configure(kubernetes=kubernetes, source={"directory": str(Path("case/vips").resolve())})
    sh("""sed -i 's/"worker-/"10.99.0.1/' case/node-?.yaml""")
    nodes.start_all()
    web.served()
