"""`rendezvip preflight` refuses each step of a migration that would stop a Service."""

from pathlib import Path

from bed import api, imitations, nodes, workers
from bed.network import FAR, WORKERS
from bed.processes import attempt, expect, kill, sh, until
from bed.services import Service, ports

PREFLIGHT = "rendezvip preflight --dir case/vips --config case/node-1.yaml"


def run() -> None:
    web = Service("web", ["IPv4"]).create([FAR])
    web.set_addresses(["10.99.0.100"])
    nodes.declare_cluster({"web": nodes.WEB}, nodes.PATIENT)
    nodes.create_repository()
    nodes.push("cluster.yaml nodes")
    nodes.grant_access()
    nodes.configure(kubernetes={"kubeconfig": str(Path("case/kubeconfig").resolve()), "allocate": False})
    new_nodes_lack_kube_proxy()
    passes("push web")
    with imitations.cilium():
        refuses("push web", "waitForKubeProxy: false")
    with imitations.ipvs(is_strict=False):
        refuses("push web", "strictARP: true")
    unfit_services()
    refuses("release web", "do not run pool web")

    # An undeclared host announces the address, as a speaker would.
    sh(f"ip -n worker-{FAR} address add 10.99.0.100/32 dev eth0")
    nodes.push()
    passes("release web")
    refuses("finish", "claims it")
    sh(f"ip -n worker-{FAR} address del 10.99.0.100/32 dev eth0")
    passes("finish")
    web.served()
    Service("forgotten", ["IPv4"]).create([FAR]).set_addresses(["10.99.0.200"])
    refuses("finish", "shop/forgotten: no pool has 10.99.0.200")
    passes("release web")
    shared_address(web)


def passes(step: str) -> None:
    expect(f"`{step}` is safe", "checked 1 VIP" in sh(f"{PREFLIGHT} {step} --timeout 90s"))


def refuses(step: str, cause: str, timeout: str = "1s") -> None:
    done = attempt(f"{PREFLIGHT} {step} --timeout {timeout}")
    expect(f"`{step}` is refused: {cause}", done.returncode == 1 and cause in done.stderr, done)


def new_nodes_lack_kube_proxy() -> None:
    """The API shows no cause, and the nodes have not yet reported one when the command starts."""
    mode = workers.current_mode()
    for worker in WORKERS:
        kill(f"proxy-{worker}")
    nodes.start_all()
    refuses("push web", "kube-proxy is not healthy", timeout="30s")
    for worker in WORKERS:
        workers.start_proxy(worker, mode)


def unfit_services() -> None:
    local = Service("local", ["IPv4"]).create([FAR], "Local")
    classed = Service("classed", ["IPv4"]).create([FAR], loadBalancerClass="lab.example/other")
    routed = Service("routed", ["IPv4"]).create([FAR])
    nodes.declare_pool("web", {"addresses": [*nodes.RANGES, "10.98.0.1"], "services": {}})
    for service, address, cause in (
        (local, "10.99.0.101", "no pod runs on a node of the pool"),
        (classed, "10.99.0.102", "loadBalancerClass"),
        (routed, "10.98.0.1", "no interface fits"),
    ):
        service.set_addresses([address])
        refuses("push web", cause)
        api.delete(service.path)
    nodes.declare_pool("web", {"addresses": nodes.RANGES, "services": {"namespaces": ["other"]}})
    refuses("push web", "lacks the namespace")
    nodes.declare_pool("web", nodes.WEB)


def shared_address(web: Service) -> None:
    """Each Service has a node that could serve it, but no node can serve both."""
    web.create([1], "Local")
    Service("mail", ["IPv4"]).create([2], "Local", ports=ports(25)).set_addresses(web.addresses())
    until("the status branch knows", lambda: "isStranded" in nodes.status_file("services.yaml"))
    refuses("release web", "the owner of a shared address has no endpoint")
